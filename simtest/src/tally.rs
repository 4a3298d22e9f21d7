//! Statistics of a history, for reports.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::history::{History, Outcome};
use crate::op::Request;

/// Counts of the clients' requests, outcomes and watch events.
#[derive(Debug, Default, Serialize)]
pub struct Tally {
    /// Number of operations that succeeded.
    pub answered: u64,
    /// Number of operations that the store rejected.
    pub refused: u64,
    /// Number of operations with an unknown outcome.
    pub unknown: u64,
    /// Number of operations of each request type.
    pub kinds: BTreeMap<&'static str, u64>,
    /// Number of errors with each message.
    pub refusals: BTreeMap<String, u64>,
    /// How far the store's revision advanced.
    pub revisions: i64,
    watch_streams: u64,
    /// Number of watches that were resumed on a new stream.
    pub watch_resumed: u64,
    watch_messages: u64,
    /// Number of events that watch clients received, excluding the witness.
    pub watch_events: u64,
}

impl Tally {
    /// Adds the counts of `history`.
    pub fn add(&mut self, history: &History) {
        for operation in &history.operations {
            *self.kinds.entry(kind(&operation.request)).or_default() += 1;
            let refusal = match &operation.outcome {
                Outcome::Answered(_) => {
                    self.answered += 1;
                    continue;
                }
                Outcome::Unknown(refusal) => {
                    self.unknown += 1;
                    refusal
                }
                Outcome::Refused(refusal) => {
                    self.refused += 1;
                    refusal
                }
            };
            *self.refusals.entry(refusal.text.clone()).or_default() += 1;
        }
        self.revisions += history.final_revision.unwrap_or(history.first_revision) - history.first_revision;
        self.watch_streams += history.streams.len() as u64;
        self.watch_resumed += history.resumed.len() as u64;
        for (_, message) in history.streams.iter().flat_map(|stream| &stream.messages) {
            self.watch_messages += 1;
            self.watch_events += message.events.len() as u64;
        }
    }
}

fn kind(request: &Request) -> &'static str {
    match request {
        Request::Range(_) => "range",
        Request::RangeStream(_) => "range_stream",
        Request::Put(_) => "put",
        Request::Delete(_) => "delete",
        Request::Txn(_) => "txn",
        Request::Compact { .. } => "compact",
        Request::Grant { .. } => "lease_grant",
        Request::Revoke { .. } => "lease_revoke",
        Request::KeepAlive { .. } => "lease_keep_alive",
        Request::TimeToLive { .. } => "lease_time_to_live",
        Request::Leases => "lease_leases",
        Request::Hash { .. } => "hash_kv",
        Request::Status => "status",
        Request::Alarms => "alarm",
        Request::Members { .. } => "member_list",
    }
}
