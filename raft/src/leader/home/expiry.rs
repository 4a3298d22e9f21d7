//! Bounds the revocations of expired leases that wait for locks, so that a group without a leader delays only the leases that need it.
//!
//! Leases that need the same groups share a queue. Of each queue [`RUNNING_MAX`] are revoked at a time, and none while one of its
//! groups is silent.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use engine::log::GroupId;

use crate::state::Leases;

/// Each running revocation repeats its lock requests until it times out.
const RUNNING_MAX: usize = 64;

/// The groups that a revocation needs locks from.
pub(super) type Needed = BTreeSet<GroupId>;

/// See the module's text.
#[derive(Default)]
pub(super) struct Expiry {
    queues: BTreeMap<Needed, Queue>,
    running: BTreeMap<i64, Needed>,
    silent: BTreeSet<GroupId>,
}

#[derive(Default)]
struct Queue {
    running: usize,
    /// A lease that was renewed or revoked since is skipped.
    waiting: VecDeque<i64>,
}

impl Expiry {
    /// Whether the revocation of a suspended lease may start now. If not, the lease is queued.
    pub(super) fn admit(&mut self, lease: i64, needed: Needed) -> bool {
        let queue = self.queues.entry(needed.clone()).or_default();
        if queue.running >= RUNNING_MAX || !needed.is_disjoint(&self.silent) {
            queue.waiting.push_back(lease);
            return false;
        }
        queue.running += 1;
        self.running.insert(lease, needed);
        true
    }

    /// A revocation has ended, with or without effect.
    pub(super) fn finish(&mut self, lease: i64) {
        if let Some(needed) = self.running.remove(&lease) {
            self.queues.get_mut(&needed).expect("it was admitted").running -= 1;
        }
    }

    pub(super) fn set_silent(&mut self, silent: BTreeSet<GroupId>, leases: &mut Leases) {
        self.silent = silent;
        self.resume(leases);
    }

    /// Resumes as many queued leases as there is room for.
    pub(super) fn resume(&mut self, leases: &mut Leases) {
        self.queues.retain(|needed, queue| {
            let mut room = if needed.is_disjoint(&self.silent) { RUNNING_MAX - queue.running } else { 0 };
            while room > 0
                && let Some(lease) = queue.waiting.pop_front()
            {
                room -= usize::from(leases.resume(lease));
            }
            queue.running > 0 || !queue.waiting.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_delays_only_leases_that_need_the_same_groups() {
        let (mut expiry, mut leases) = (Expiry::default(), Leases::default());
        let first_queued = RUNNING_MAX as i64;
        for id in 0..first_queued + 3 {
            leases.start(id, 1, 0);
            leases.suspend(id);
            assert_eq!(expiry.admit(id, [1, 2].into()), id < first_queued, "lease {id}");
        }
        assert!(expiry.admit(-1, [1].into()), "group 2 may be the unavailable one");
        expiry.resume(&mut leases);
        assert_eq!(leases.next_deadline().map(|(deadline_ms, _)| deadline_ms), Some(u64::MAX), "no room");
        leases.renew(first_queued, 5_000);
        expiry.finish(0);
        expiry.resume(&mut leases);
        assert_eq!(
            leases.ids_by_deadline()[..3],
            [first_queued + 1, first_queued, 0],
            "one that was not renewed is due"
        );
    }
}
