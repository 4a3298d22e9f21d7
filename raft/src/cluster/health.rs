//! Collects what each member reports about its own health. The report is the [`Monitor`]'s, and opaque here.
//! This module adds what only the transport knows: which peers a member reaches, and how its clock differs.
//!
//! The request is a [`kinds::ACTIVITY`] with the field `health`.
//!
//! [`Monitor`]: crate::Monitor

use bytes::Bytes;
use futures_util::future::{join, join_all};
use serde::{Deserialize, Serialize};

use super::MemberState;
use super::activity::Activity;
use crate::types::{Boxed, HealthDetail, boxed};

/// One member's response to [`crate::Store::member_health`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberHealth {
    /// The result of its [`crate::Monitor::health`].
    pub report: Option<String>,
    /// The members that did not respond to it within a second.
    pub unreachable: Vec<u64>,
    /// How far its clock is at least ahead of this member's, or behind if negative.
    pub clock_offset_ms: Option<i64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct HealthRequest {
    pub(super) health: HealthDetail,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HealthResponse {
    report: Option<String>,
    unreachable: Vec<u64>,
    /// The wall time when the request arrived, and when the response was ready.
    times_ms: Option<(u64, u64)>,
}

impl Activity {
    /// The health of this member, and of the others if `with_peers`. An error says why a member's is missing.
    pub(crate) fn gather_health(
        &self,
        health: HealthDetail,
        with_peers: bool,
    ) -> Boxed<'_, Vec<(u64, Result<MemberHealth, String>)>> {
        boxed(async move {
            let request = &Bytes::from(serde_json::to_vec(&HealthRequest { health }).expect("plain data"));
            let peers = self.peers().filter(|_| with_peers).map(|member| async move {
                let sent_ms = (self.wall_clock)();
                let response = self.request(member, request.clone()).await;
                let health = |HealthResponse { report, unreachable, times_ms }| {
                    let offset = |theirs| clock_offset_ms((sent_ms, (self.wall_clock)()), theirs);
                    MemberHealth { report, unreachable, clock_offset_ms: times_ms.map(offset) }
                };
                (member, response.map(health))
            });
            let (mut all, HealthResponse { report, unreachable, .. }) =
                join(join_all(peers), self.own_health(health)).await;
            let own = MemberHealth { report, unreachable, clock_offset_ms: Some(0) };
            all.push((self.links.us.member_id, Ok(own)));
            all
        })
    }

    pub(super) async fn own_health(&self, detail: HealthDetail) -> HealthResponse {
        let received_ms = (self.wall_clock)();
        // An idle connection stays open when its link fails, so each peer gets a request.
        let probes = self.peers().map(|member| async move {
            MemberState::fetch(&self.links, member, false).await.is_err().then_some(member)
        });
        let unreachable = join_all(probes).await.into_iter().flatten().collect();
        let report = self.counters.monitor.get().and_then(|monitor| monitor.health(detail));
        HealthResponse { report, unreachable, times_ms: Some((received_ms, (self.wall_clock)())) }
    }

    fn peers(&self) -> impl Iterator<Item = u64> {
        self.applied.member_ids().into_iter().filter(|member| *member != self.links.us.member_id)
    }
}

/// The smallest offset of a peer's clock with which the request arrived after it was sent, and the response
/// too. So a slow link is never taken for a wrong clock.
fn clock_offset_ms((sent, returned): (u64, u64), (received, responded): (u64, u64)) -> i64 {
    let difference = |a: u64, b: u64| a.wrapping_sub(b).cast_signed();
    difference(received, sent).min(0).max(difference(responded, returned))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_certain_clock_offset_is_reported() {
        for (theirs, want, why) in [
            ((1400, 1600), 0, "a slow link"),
            ((1900, 1990), 0, "a link that is slow in one direction"),
            ((6010, 6990), 4990, "ahead"),
            ((10, 990), -990, "behind"),
        ] {
            assert_eq!(clock_offset_ms((1000, 2000), theirs), want, "{why}");
        }
    }
}
