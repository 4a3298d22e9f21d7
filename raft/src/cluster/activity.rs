//! Collects every member's statistics on requests, watchers and watch events into one activity report.
//!
//! All members are queried directly and in parallel, so no leader is needed. A member that does not respond
//! in time is listed with the reason, and the report covers the remaining members.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engine::KeyRange;
use futures_util::future::join_all;
use serde::de::DeserializeOwned;

use super::events::{EventLog, member_name};
use super::health::HealthRequest;
use crate::accounting::{Part, Recorder, TICK, merge};
use crate::replica::AppliedState;
use crate::transport::{Lane, Links, kinds};
use crate::types::activity::{DEPTH_MAX, KEY_BYTES_MAX, Query, ROWS_MAX, Report, WatcherLag, printable};
use crate::types::{Boxed, Counters, boxed};
use crate::watch::{Lag, Sources};

/// Timeout for the other members' responses.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Builds activity reports from this member's statistics and its peers'.
pub(crate) struct Activity {
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) events: EventLog,
    pub(crate) watches: Arc<Sources>,
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) links: Arc<Links>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) wall_clock: fn() -> u64,
}

impl Activity {
    /// Drives the recorder and the event log, for ever.
    pub(crate) async fn run(&self) {
        loop {
            tokio::time::sleep(TICK).await;
            self.recorder.tick();
            self.events.tick();
        }
    }

    /// Collects all members' activity into one report.
    pub(crate) fn gather<'a>(&'a self, query: &'a Query) -> Boxed<'a, Report> {
        boxed(async move {
            let query = &clamped(query);
            let request = &Bytes::from(serde_json::to_vec(query).expect("plain data"));
            self.events.tick();
            let others =
                self.applied.members().into_iter().filter(|member| member.id != self.links.us.member_id);
            let mut parts = join_all(others.map(|member| async move {
                let part = self.request(member.id, request.clone()).await;
                part.unwrap_or_else(|reason| {
                    Part::missing(member.id, member_name(member.id, &member.name), reason)
                })
            }))
            .await;
            parts.push(self.own_part(query).await);
            merge(parts, query)
        })
    }

    /// Responds to [`kinds::ACTIVITY`]; `None` if the request is malformed.
    pub(crate) async fn serve(&self, request: &[u8]) -> Option<Bytes> {
        if let Ok(HealthRequest { health }) = serde_json::from_slice(request) {
            return Some(serde_json::to_vec(&self.own_health(health).await).expect("plain data").into());
        }
        let query = clamped(&serde_json::from_slice(request).ok()?);
        self.events.tick();
        Some(serde_json::to_vec(&self.own_part(&query).await).expect("plain data").into())
    }

    async fn own_part(&self, query: &Query) -> Part {
        let name = self.events.own_name();
        let survey = self.watches.hubs.survey(&query.prefix, query.limit as usize).await;
        let mut part = self.recorder.part(query, self.links.us.member_id, &name);
        (part.watcher_count, part.lagging_watcher_count) = (survey.watchers, survey.lagging);
        part.watchers = survey.furthest_behind.iter().map(|lag| self.watcher(lag, &name)).collect();
        part.events = self.events.recent();
        part
    }

    /// Sends a request to another member. The error says why there is no response.
    pub(super) async fn request<T: DeserializeOwned>(&self, member: u64, body: Bytes) -> Result<T, String> {
        if self.links.connected_since(member).is_none() {
            return Err("not connected".to_owned());
        }
        let link = self.links.to(member, Lane::Requests);
        let response = tokio::time::timeout(TIMEOUT, link.call(kinds::ACTIVITY, vec![body])).await;
        let response = response.map_err(|_| format!("no response within {} s", TIMEOUT.as_secs()))?;
        let response = response.map_err(|error| error.to_string())?;
        serde_json::from_slice(&response).map_err(|_| "it rejected the request; see its log".to_owned())
    }

    fn watcher(&self, lag: &Lag, member: &str) -> WatcherLag {
        let range_end: &[u8] = match &lag.range.end {
            _ if lag.range == KeyRange::single(&lag.range.start) => &[],
            Some(end) => end,
            None => &[0],
        };
        WatcherLag {
            member: member.to_owned(),
            key: printable(&lag.range.start, KEY_BYTES_MAX),
            range_end: printable(range_end, KEY_BYTES_MAX),
            client: self.recorder.origins.sender(lag.owner.connection, &lag.owner.caller).connection_name(),
            lag_revisions: lag.revisions,
            queued_bytes: lag.queued_bytes as u64,
            reads_history: lag.reads_history,
        }
    }
}

fn clamped(query: &Query) -> Query {
    Query { limit: query.limit.clamp(1, ROWS_MAX), depth: query.depth.min(DEPTH_MAX), ..query.clone() }
}
