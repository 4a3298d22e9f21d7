//! Pauses the heartbeats of a leader that has lost its quorum.
//!
//! openraft's leader does not step down, and a follower that hears it votes for no other member. A majority that needs this follower could
//! never elect a leader. openraft's own `quorum_loss_probe_interval` pauses as soon as the leader lease ends, after half an election
//! timeout, so one late response would cause an election.
//!
//! Only liveness depends on this: a heartbeat that is not sent is like one that is lost.

use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use tokio::time::Instant;

use super::Group;

/// The length of a pause, in election timeouts. It allows for several rounds of an election.
const PAUSE_TIMEOUTS: u32 = 4;
/// With fewer voters, the leader and any follower that it reaches are a quorum.
const VOTERS_MIN: usize = 4;

/// The state of the check in one term.
#[derive(Default)]
pub(super) struct CheckQuorum {
    /// When the newest message that a quorum has acknowledged was sent.
    acked: Option<Instant>,
    /// Time since `acked` changed or a pause ended. It adds up heartbeat intervals, so that time in which the leader did not run is left out.
    silence: Duration,
}

impl CheckQuorum {
    /// Starts or ends a pause. To be called once per heartbeat `interval` while this member leads in `term`.
    pub(super) fn tick(&mut self, group: &Group, term: u64, interval: Duration) {
        let acked = group.data.borrow_watched().last_quorum_acked.map(|at| at.into_inner().real);
        let limit = group.silence_max();
        self.silence += interval;
        if acked != self.acked || self.silence > limit + group.election * PAUSE_TIMEOUTS {
            *self = CheckQuorum { acked, silence: Duration::ZERO };
        }
        let is_paused = self.silence > limit && group.possible_voters().len() >= VOTERS_MIN;
        group.paused_term.store(if is_paused { term } else { 0 }, Ordering::Relaxed);
    }
}

impl Group {
    /// Whether this member, as the leader of `term`, must send no heartbeat now, not even for a read.
    pub(super) fn are_heartbeats_paused(&self, term: u64) -> bool {
        self.paused_term.load(Ordering::Relaxed) == term
    }
}
