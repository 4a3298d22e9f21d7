//! Holds the leader's lease table, including the effects of the batches in flight, and the scheduling of
//! lease expiry.
//!
//! Revoking an expired lease may need locks in other groups. Such revocations are queued, with one queue for
//! each combination of groups, so that a group without a leader delays only the leases that need it. Each
//! queue runs at most [`RUNNING_MAX`] revocations at a time, and none while one of its groups is
//! unresponsive.
//!
//! A lease expires only after the leader has processed the renewals that reached it before the deadline. So
//! expiry takes a ROUND of three steps:
//!
//! 1. A batch commits a lease time (the replicated clock of lease deadlines) at or past the deadline, which
//!    shows that renewals can commit.
//! 2. The leader waits for [`GRACE`], or longer after an outage, so that renewals can get from the sockets to
//!    the evaluator's queue.
//! 3. A barrier passes through that queue. The leases that are still due at that lease time are revoked.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use engine::log::GroupId;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::time::Instant;

use crate::replica::LEASE_TIME_EVERY;
use crate::state::{ExpiringLeases, Leases, TTL_SECONDS_MAX};
use crate::types::request::LeaseGrant;
use crate::types::{Error, Result};

/// The grace period before a lease expires: the time for a renewal to get from a socket to the evaluator's
/// queue.
const GRACE: Duration = Duration::from_millis(100);
/// Maximum number of concurrent revocations per queue. They are limited because each repeats its lock
/// requests until it times out.
const RUNNING_MAX: usize = 64;

/// The groups that a revocation needs locks from.
pub(super) type Needed = BTreeSet<GroupId>;

/// Grants, renews and expires leases. Times in milliseconds are lease time.
pub(crate) struct Lessor {
    /// The leases and their deadlines. An expired lease is suspended here while its revocation waits.
    leases: ExpiringLeases,
    expiry: Expiry,
    ttl_seconds_min: i64,
    random: SmallRng,
    queues: BTreeMap<Needed, Queue>,
    running: BTreeMap<i64, Needed>,
    silent: BTreeSet<GroupId>,
}

/// The lease work that the evaluator must do next, and when it is due.
#[derive(Debug, Default)]
pub(crate) struct LeaseWork {
    /// When the first lease expires, or lease time must be recorded.
    pub(crate) batch_at: Option<Instant>,
    /// The lease time of a barrier that must be queued now, for [`Lessor::pass_barrier`].
    pub(crate) barrier_ms: Option<u64>,
    /// When [`Lessor::next_work`] must be called again. Set only if that time is within [`LEASE_TIME_EVERY`],
    /// or an expiry round is waiting for it.
    pub(crate) wake_at: Option<Instant>,
}

/// The progress of lease expiry: for each step of a round (see the module comment), the latest lease time
/// that has reached it. The times descend in field order.
#[derive(Default)]
struct Expiry {
    proposed_ms: u64,
    applied_ms: u64,
    /// The lease time that is in its grace period, and the end of that period.
    waiting: Option<(u64, Instant)>,
    queued_ms: u64,
    expired_ms: u64,
    /// After an outage, grace periods are extended until this time.
    held_until: Option<Instant>,
}

#[derive(Default)]
struct Queue {
    running: usize,
    /// Expired leases that await revocation. A lease that was renewed or revoked since is skipped.
    waiting: VecDeque<i64>,
}

impl Lessor {
    pub(crate) fn new(ttl_seconds_min: i64, seed: u64) -> Lessor {
        let (expiry, queues, running, silent) = Default::default();
        let leases = ExpiringLeases::new(Leases::default());
        let random = SmallRng::seed_from_u64(seed ^ 0x6c65_6173_6573);
        Lessor { leases, expiry, ttl_seconds_min, random, queues, running, silent }
    }

    /// Reloads the lease table from the applied `leases` at a new fence. Revocations continue across a fence
    /// within a term.
    pub(crate) fn fence(&mut self, leases: Leases) {
        self.leases = ExpiringLeases::new(leases);
    }

    /// Clears the expiry state, after the loss of leadership or of a proposal.
    pub(crate) fn reset(&mut self) {
        (self.expiry, self.queues, self.running, self.silent) = Default::default();
    }

    pub(crate) fn exists(&self, id: i64) -> bool {
        self.leases.contains(id)
    }

    /// Grants a lease, and returns its ID and actual time to live.
    pub(crate) fn grant(&mut self, grant: LeaseGrant, now_ms: u64) -> Result<LeaseGrant> {
        if grant.ttl_seconds > TTL_SECONDS_MAX {
            return Err(Error::LeaseTtlTooLarge);
        }
        let mut id = grant.id;
        while id == 0 || (grant.id == 0 && self.exists(id)) {
            id = self.random.random_range(1..=i64::MAX);
        }
        if self.exists(id) {
            return Err(Error::LeaseExists);
        }
        let ttl_seconds = grant.ttl_seconds.max(self.ttl_seconds_min);
        self.leases.grant(id, ttl_seconds, now_ms);
        Ok(LeaseGrant { id, ttl_seconds })
    }

    /// Renews a lease, and returns its time to live in seconds; `None` if there is no such lease.
    pub(crate) fn renew(&mut self, id: i64, now_ms: u64) -> Option<i64> {
        self.leases.renew(id, now_ms)
    }

    pub(crate) fn end(&mut self, id: i64) {
        self.leases.end(id);
    }

    /// Advances the expiry round and the scan for expiring leases, and returns the work that is due. `now` is
    /// called only if there are leases.
    pub(crate) fn next_work(
        &mut self,
        last_proposal: Instant,
        is_expiry_paused: bool,
        now: impl FnOnce() -> (u64, Instant),
    ) -> LeaseWork {
        if self.leases.is_empty() {
            return LeaseWork::default();
        }
        let (now_ms, now) = now();
        self.leases.scan_step(now_ms);
        let left = |until_ms: u64| Duration::from_millis(until_ms.saturating_sub(now_ms));
        let deadline = self.leases.next_deadline().filter(|_| !is_expiry_paused);
        let (mut batch_at, scan) = (last_proposal + LEASE_TIME_EVERY, left(self.leases.next_scan_ms()));
        let expiry = &mut self.expiry;
        match deadline.map(|(deadline_ms, _)| deadline_ms) {
            Some(ms) if ms <= expiry.expired_ms => batch_at = now,
            Some(ms) if ms <= expiry.queued_ms => {}
            Some(ms) if ms <= expiry.applied_ms => {
                _ = expiry.waiting.get_or_insert((expiry.applied_ms, now + GRACE))
            }
            Some(ms) if ms > expiry.proposed_ms => batch_at = batch_at.min(now + left(ms)),
            _ => {}
        }
        let grace_end = expiry.waiting.and_then(|(_, end)| expiry.held_until.max(Some(end)));
        let barrier_ms = expiry.waiting.take_if(|_| grace_end <= Some(now)).map(|(ms, _)| ms);
        expiry.queued_ms = barrier_ms.unwrap_or(expiry.queued_ms);
        let scan_at = (scan <= LEASE_TIME_EVERY).then(|| now + scan);
        LeaseWork {
            batch_at: Some(batch_at),
            barrier_ms,
            wake_at: scan_at.into_iter().chain(grace_end).min(),
        }
    }

    pub(crate) fn note_proposed(&mut self, lease_time_ms: u64) {
        self.expiry.proposed_ms = lease_time_ms;
    }

    pub(crate) fn note_applied(&mut self, lease_time_ms: u64) {
        self.expiry.applied_ms = lease_time_ms;
    }

    /// Delays lease expiry until `until`, after an outage.
    pub(crate) fn hold_expiries(&mut self, until: Instant) {
        self.expiry.held_until = Some(until);
    }

    /// Records that all renewals that arrived before lease time `upto_ms` have been evaluated. A barrier from
    /// before a reset does not count.
    pub(crate) fn pass_barrier(&mut self, upto_ms: u64) {
        self.expiry.expired_ms = upto_ms.min(self.expiry.queued_ms);
    }

    /// The next lease to revoke or suspend.
    pub(crate) fn expired(&self) -> Option<i64> {
        let (deadline_ms, id) = self.leases.next_deadline()?;
        (deadline_ms <= self.expiry.expired_ms).then_some(id)
    }

    /// Suspends an expired lease while its revocation runs or is queued.
    pub(crate) fn suspend(&mut self, id: i64) {
        self.leases.suspend(id);
    }

    /// Whether the revocation of a suspended lease may start now. If not, the lease is queued.
    pub(crate) fn admit(&mut self, lease: i64, needed: Needed) -> bool {
        let queue = self.queues.entry(needed.clone()).or_default();
        if queue.running >= RUNNING_MAX || !needed.is_disjoint(&self.silent) {
            queue.waiting.push_back(lease);
            return false;
        }
        queue.running += 1;
        self.running.insert(lease, needed);
        true
    }

    /// Records that a revocation has ended, with or without effect.
    pub(crate) fn finish(&mut self, lease: i64) {
        if let Some(needed) = self.running.remove(&lease) {
            self.queues.get_mut(&needed).expect("it was admitted").running -= 1;
        }
        self.resume();
        // If the lease has expired and still exists, its revocation is retried.
        self.leases.resume(lease);
    }

    pub(crate) fn set_silent(&mut self, silent: BTreeSet<GroupId>) {
        self.silent = silent;
        self.resume();
    }

    /// Makes queued expired leases eligible for revocation again, up to `RUNNING_MAX` per queue. Skips queues
    /// that need an unresponsive group.
    pub(crate) fn resume(&mut self) {
        self.queues.retain(|needed, queue| {
            let mut room = if needed.is_disjoint(&self.silent) { RUNNING_MAX - queue.running } else { 0 };
            while room > 0
                && let Some(lease) = queue.waiting.pop_front()
            {
                room -= usize::from(self.leases.resume(lease));
            }
            queue.running > 0 || !queue.waiting.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_expires_its_ttl_after_the_last_renewal() {
        let (mut lessor, now) = (Lessor::new(2, 0), Instant::now());
        let granted = lessor.grant(LeaseGrant::default(), 0).unwrap();
        assert_eq!(lessor.grant(granted, 0), Err(Error::LeaseExists));
        assert_eq!(lessor.renew(granted.id, 500), Some(2), "the shortest time to live");
        for (now_ms, is_paused, wait_ms) in [(500, false, 1000), (2400, false, 100), (2400, true, 1000)] {
            let next = lessor.next_work(now, is_paused, || (now_ms, now));
            assert_eq!(next.batch_at, Some(now + Duration::from_millis(wait_ms)));
        }
        let barrier = |lessor: &mut Lessor, graces| {
            lessor.next_work(now, false, || (9000, now + GRACE * graces)).barrier_ms
        };
        lessor.note_applied(2499);
        assert_eq!([0, 1].map(|graces| barrier(&mut lessor, graces)), [None; 2], "no commit has passed it");
        lessor.note_applied(2500);
        assert_eq!([2, 3, 4].map(|graces| barrier(&mut lessor, graces)), [None, Some(2500), None]);
        assert_eq!(lessor.expired(), None, "a renewal may be queued");
        lessor.pass_barrier(2500);
        assert_eq!(lessor.expired(), Some(granted.id));
    }

    #[test]
    fn a_full_queue_delays_only_leases_that_need_the_same_groups() {
        let (mut lessor, first_queued) = (Lessor::new(1, 0), RUNNING_MAX as i64 + 1);
        for id in 1..first_queued + 3 {
            lessor.grant(LeaseGrant { id, ttl_seconds: 1 }, 0).unwrap();
            lessor.suspend(id);
            assert_eq!(lessor.admit(id, [1, 2].into()), id < first_queued, "lease {id}");
        }
        assert!(lessor.admit(-1, [1].into()), "group 2 may be the unavailable one");
        lessor.resume();
        lessor.expiry.expired_ms = 5_999;
        assert_eq!(lessor.expired(), None, "no room");
        lessor.renew(first_queued, 5_000);
        lessor.finish(1);
        lessor.end(1);
        assert_eq!(lessor.expired(), Some(first_queued + 1), "one that was not renewed is due");
        lessor.end(first_queued + 1);
        assert_eq!(lessor.expired(), None);
        lessor.expiry.expired_ms = 6_000;
        assert_eq!(lessor.expired(), Some(first_queued));
    }
}
