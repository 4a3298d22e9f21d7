//! The leases, once all batches in flight are applied, and when each is to be revoked.
//!
//! The revocations of expired leases that wait for locks are bounded, so that a group without a leader delays only the leases that need it.
//! Leases that need the same groups share a queue. Of each queue [`RUNNING_MAX`] are revoked at a time, and none while one of its
//! groups is silent.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use engine::log::GroupId;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::time::Instant;

use crate::state::{Leases, TTL_SECONDS_MAX};
use crate::types::request::LeaseGrant;
use crate::types::{Error, Result};

/// While there are leases, lease time is recorded at least this often: a crash loses at most so much of it.
const LEASE_TIME_EVERY: Duration = Duration::from_secs(1);
/// Each running revocation repeats its lock requests until it times out.
const RUNNING_MAX: usize = 64;

/// The groups that a revocation needs locks from.
pub(super) type Needed = BTreeSet<GroupId>;

/// Grants, renews and expires leases. Times in milliseconds are lease time.
pub(crate) struct Lessor {
    /// An expired lease is suspended here while its revocation waits.
    leases: Leases,
    ttl_seconds_min: i64,
    random: SmallRng,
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

impl Lessor {
    pub(crate) fn new(ttl_seconds_min: i64, seed: u64) -> Lessor {
        let (leases, queues, running, silent) = Default::default();
        let random = SmallRng::seed_from_u64(seed ^ 0x6c65_6173_6573);
        Lessor { leases, ttl_seconds_min, random, queues, running, silent }
    }

    /// Takes over the applied leases. Revocations go on after a fence within a term.
    pub(crate) fn fence(&mut self, leases: Leases) {
        self.leases = leases;
    }

    /// Leadership or a proposal is lost.
    pub(crate) fn reset(&mut self) {
        (self.queues, self.running, self.silent) = Default::default();
    }

    pub(crate) fn exists(&self, id: i64) -> bool {
        self.leases.get(id).is_some()
    }

    /// Returns the ID and the time to live that are granted.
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
        self.leases.start(id, ttl_seconds, now_ms);
        Ok(LeaseGrant { id, ttl_seconds })
    }

    /// Returns the time to live in seconds; `None` if there is no such lease.
    pub(crate) fn renew(&mut self, id: i64, now_ms: u64) -> Option<i64> {
        let ttl_seconds = self.leases.get(id)?.ttl_seconds;
        self.leases.renew(id, now_ms);
        Some(ttl_seconds)
    }

    pub(crate) fn end(&mut self, id: i64) {
        self.leases.end(id);
    }

    /// When the first lease expires, or lease time must be recorded. `now` is called only if there are leases.
    pub(crate) fn next_work(
        &self,
        last_proposal: Instant,
        is_expiry_paused: bool,
        now: impl FnOnce() -> (u64, Instant),
    ) -> Option<Instant> {
        let (deadline_ms, _) = self.leases.next_deadline()?;
        let record = last_proposal + LEASE_TIME_EVERY;
        if is_expiry_paused {
            return Some(record);
        }
        let (now_ms, now) = now();
        let left = Duration::from_millis(deadline_ms.saturating_sub(now_ms));
        // A lease may outlive the range of `Instant`.
        Some(now.checked_add(left).map_or(record, |expires| record.min(expires)))
    }

    /// The next lease to revoke or suspend.
    pub(crate) fn expired(&self, now_ms: u64) -> Option<i64> {
        self.leases.next_deadline().filter(|(deadline_ms, _)| *deadline_ms <= now_ms).map(|(_, id)| id)
    }

    /// The revocation of an expired lease runs or is queued.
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

    /// A revocation has ended, with or without effect.
    pub(crate) fn finish(&mut self, lease: i64) {
        if let Some(needed) = self.running.remove(&lease) {
            self.queues.get_mut(&needed).expect("it was admitted").running -= 1;
        }
        self.resume();
        // If it has expired and is not revoked now, that is tried again.
        self.leases.resume(lease);
    }

    pub(crate) fn set_silent(&mut self, silent: BTreeSet<GroupId>) {
        self.silent = silent;
        self.resume();
    }

    /// Resumes as many queued leases as there is room for.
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
        assert_eq!((lessor.expired(2499), lessor.expired(2500)), (None, Some(granted.id)));
        for (now_ms, is_paused, wait_ms) in [(500, false, 1000), (2400, false, 100), (2400, true, 1000)] {
            let next = lessor.next_work(now, is_paused, || (now_ms, now));
            assert_eq!(next, Some(now + Duration::from_millis(wait_ms)));
        }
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
        assert_eq!(lessor.expired(5_000), None, "no room");
        lessor.renew(first_queued, 5_000);
        lessor.finish(1);
        lessor.end(1);
        let due = lessor.leases.ids_by_deadline();
        assert_eq!(due[..3], [first_queued + 1, first_queued, 2], "one that was not renewed is due");
    }
}
