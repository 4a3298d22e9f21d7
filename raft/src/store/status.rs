//! Implements the store's accessors for this member's IDs, raft status and metrics. None of it needs a
//! leader.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use engine::KeyRange;

use super::Store;
use crate::eval::{EngineView, View};
use crate::transport::{PeerMessages, PeerTraffic};
use crate::types::Monitor;
use crate::types::request::Status;

/// A snapshot of the store's counters and gauges.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[allow(missing_docs, reason = "the names say it")]
pub struct Metrics {
    pub proposals_applied: u64,
    pub proposals_pending: u64,
    pub proposals_failed: u64,
    pub leader_changes: u64,
    pub puts: u64,
    pub deletes: u64,
    pub ranges: u64,
    pub txns: u64,
    pub events: u64,
    pub watchers: u64,
    pub watch_streams: u64,
    pub slow_watchers: u64,
    pub leases_granted: u64,
    pub leases_revoked: u64,
    pub leases_renewed: u64,
    pub leases_expired: u64,
    /// Number of peer connections and messages that were rejected, as malformed or as coming from a peer that may not connect.
    pub peer_refusals: u64,
    /// Number of corrupt values and log entries that were repaired from other members.
    pub mended: u64,
    /// Number of times that this member, as leader, found a member's data to differ from the others'.
    pub members_differ: u64,
    /// Number of cross-group transactions that this member decided as home leader.
    pub across_decided: u64,
    /// Number of cross-group transactions that were aborted, without effect, because this member lost leadership.
    pub across_lost: u64,
    /// Number of live keys.
    pub keys: u64,
}

impl Store {
    /// Newest revision applied.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.parts.engine.revision()
    }

    /// Term of the home group.
    #[must_use]
    pub fn raft_term(&self) -> u64 {
        self.home().known_term()
    }

    /// This member's id.
    #[must_use]
    pub fn member_id(&self) -> u64 {
        self.parts.config.member.id
    }

    /// The cluster's id.
    #[must_use]
    pub fn cluster_id(&self) -> u64 {
        self.parts.config.identity.origin.cluster_id
    }

    /// The member that leads the home group, unless it has been silent for an election timeout. Unlike [`Store::status`], this walks no files.
    #[must_use]
    pub fn leader(&self) -> Option<u64> {
        Some(self.home().status().leader).filter(|leader| *leader != 0)
    }

    /// The leader to report to clients. Unlike [`Store::leader`], it is the outgoing leader during a
    /// leadership transfer, until the successor is known or an election timeout has passed.
    #[must_use]
    pub fn reported_leader(&self) -> Option<u64> {
        Some(self.home().reported_status().leader).filter(|leader| *leader != 0)
    }

    /// Returns this member's status, without contacting other members.
    #[must_use]
    pub fn status(&self) -> Status {
        let group = self.home().status();
        let stats = self.parts.engine.stats();
        let in_use_bytes = self.parts.engine.retained_bytes().min(stats.db_size_bytes);
        let state = self.parts.applied.summary();
        Status {
            db_size: i64::try_from(stats.db_size_bytes).unwrap_or(i64::MAX),
            db_size_in_use: i64::try_from(in_use_bytes).unwrap_or(i64::MAX),
            log_held_bytes: stats.log_held_bytes,
            leader: group.leader,
            raft_term: group.term,
            raft_index: group.committed.max(state.index),
            raft_applied_index: state.index,
            revision: state.revision,
            compacted: state.compacted.max(0),
            is_learner: self.is_learner(),
            alarms: state.alarms,
        }
    }

    /// The traffic between this member and each peer since this member started.
    #[must_use]
    pub fn peer_traffic(&self) -> Vec<PeerTraffic> {
        self.parts.links.us.traffic.read()
    }

    /// The messages that this member has sent to the others since the start.
    #[must_use]
    pub fn peer_messages(&self) -> PeerMessages {
        self.parts.links.us.traffic.messages()
    }

    /// Each raft group's number, and how many of its entries this member knows to be committed. The home group is first.
    #[must_use]
    pub fn committed_entries(&self) -> Vec<(u32, u64)> {
        self.parts.groups.all().iter().map(|group| (group.id(), group.status().committed)).collect()
    }

    /// The raft groups whose leadership this member is transferring.
    #[must_use]
    pub fn transferring_groups(&self) -> Vec<u32> {
        self.parts.groups.all().iter().filter(|it| it.is_handing_over()).map(|it| it.id()).collect()
    }

    /// Returns the current metrics. Counts the live keys.
    #[must_use]
    pub fn metrics(&self) -> Metrics {
        let counters = &self.parts.counters;
        let of = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let view = EngineView::latest(&self.parts.engine);
        let all = KeyRange { start: Bytes::new(), end: None };
        Metrics {
            proposals_applied: of(&counters.proposals_applied),
            proposals_pending: of(&counters.proposals_pending),
            proposals_failed: of(&counters.proposals_failed),
            leader_changes: of(&counters.leader_changes),
            puts: of(&counters.puts),
            deletes: of(&counters.deletes),
            ranges: of(&counters.ranges),
            txns: of(&counters.txns),
            events: of(&counters.events),
            watchers: of(&counters.watchers),
            watch_streams: of(&counters.watch_streams),
            slow_watchers: of(&counters.slow_watchers),
            leases_granted: of(&counters.leases_granted),
            leases_revoked: of(&counters.leases_revoked),
            leases_renewed: of(&counters.leases_renewed),
            leases_expired: of(&counters.leases_expired),
            peer_refusals: of(&counters.peer_refusals),
            mended: of(&counters.mended),
            members_differ: of(&counters.members_differ),
            across_decided: of(&counters.across_decided),
            across_lost: of(&counters.across_lost),
            keys: view.count(&all, view.revision()).map_or(0, |count| count.max(0).cast_unsigned()),
        }
    }

    /// The number of events that are queued for this member's watchers. It excludes the backlog that a lagging watcher has yet to read from
    /// the log.
    #[must_use]
    pub fn pending_events(&self) -> u64 {
        self.parts.watch_sources.hubs.queued_events()
    }

    /// Sets the store's monitor. Later calls have no effect.
    pub fn set_monitor(&self, monitor: Box<dyn Monitor>) {
        self.parts.counters.monitor.get_or_init(|| monitor);
    }

    /// The number of key versions that were superseded since this member started, and have since been compacted.
    #[must_use]
    pub fn compacted_versions(&self) -> u64 {
        self.parts.counters.superseded.lock().compacted
    }

    /// Returns the number of corrupt values and entries repaired from peers, and the number of times that this member,
    /// as leader, found members' data to differ.
    #[must_use]
    pub fn damages(&self) -> (u64, u64) {
        let counters = &self.parts.counters;
        (counters.mended.load(Ordering::Relaxed), counters.members_differ.load(Ordering::Relaxed))
    }

    /// Returns the number of cross-group transactions that this member decided as home leader, and the number aborted
    /// because it lost leadership.
    #[must_use]
    pub fn across_groups(&self) -> (u64, u64) {
        let counters = &self.parts.counters;
        (counters.across_decided.load(Ordering::Relaxed), counters.across_lost.load(Ordering::Relaxed))
    }
}
