//! Tells a group's network whether this member leads, and which heartbeats it has paused.
//!
//! openraft lets a request run until it has a response, even after the leadership has ended. So the network
//! decides by itself whether a heartbeat is still worth repeating. Only liveness depends on these values.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// This member's leadership of one group. The task that triggers the heartbeats writes it.
#[derive(Debug, Default)]
pub(super) struct Leading {
    /// The term in which this member leads; 0 if it does not.
    term: AtomicU64,
    /// The term in which all heartbeats are paused; 0 if none.
    paused_term: AtomicU64,
    /// The learners that get no heartbeats, because this leader has lost its quorum.
    paused_learners: Mutex<BTreeSet<u64>>,
}

impl Leading {
    pub(super) fn set_term(&self, term: Option<u64>) {
        self.term.store(term.unwrap_or(0), Ordering::Relaxed);
    }

    pub(super) fn leads(&self) -> bool {
        self.term.load(Ordering::Relaxed) != 0
    }

    /// Pauses all heartbeats of `term`, if one is given, and those to `learners`. Resumes the others.
    pub(super) fn pause(&self, term: Option<u64>, learners: BTreeSet<u64>) {
        self.paused_term.store(term.unwrap_or(0), Ordering::Relaxed);
        *self.paused_learners.lock() = learners;
    }

    /// Whether the leader of `term` must send no heartbeat now, not even for a read.
    pub(super) fn is_paused(&self, term: u64) -> bool {
        self.paused_term.load(Ordering::Relaxed) == term
    }

    pub(super) fn is_learner_paused(&self, member: u64) -> bool {
        self.paused_learners.lock().contains(&member)
    }

    /// Whether a heartbeat of `term` that `member` has not acknowledged may be sent again.
    pub(super) fn may_repeat(&self, term: u64, member: u64) -> bool {
        self.term.load(Ordering::Relaxed) == term && !self.is_paused(term) && !self.is_learner_paused(member)
    }
}
