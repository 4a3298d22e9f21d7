//! The leases, once all batches in flight are applied, and when each is to be revoked.
//!
//! The revocations of expired leases that wait for locks are bounded, so that a group without a leader delays only the leases that need it.
//! Leases that need the same groups share a queue. Of each queue [`RUNNING_MAX`] are revoked at a time, and none while one of its
//! groups is silent.
//!
//! Requests come before expiries. Under steady load a request is always waiting, so expiries get one batch after [`EXPIRY_DELAY_MAX`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use engine::log::GroupId;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::time::Instant;

use crate::state::{ExpiringLeases, Leases, TTL_SECONDS_MAX};
use crate::types::request::LeaseGrant;
use crate::types::{Error, Result};

/// While there are leases, lease time is recorded at least this often: a crash loses at most so much of it.
const LEASE_TIME_EVERY: Duration = Duration::from_secs(1);
/// How long requests may take every batch while a lease has expired.
const EXPIRY_DELAY_MAX: Duration = Duration::from_millis(100);
/// Each running revocation repeats its lock requests until it times out.
const RUNNING_MAX: usize = 64;

/// The groups that a revocation needs locks from.
pub(super) type Needed = BTreeSet<GroupId>;

/// Grants, renews and expires leases. Times in milliseconds are lease time.
pub(crate) struct Lessor {
    /// An expired lease is suspended here while its revocation waits.
    leases: ExpiringLeases,
    /// Since when an expired lease has waited for a batch.
    due_since: Option<Instant>,
    ttl_seconds_min: i64,
    random: SmallRng,
    queues: BTreeMap<Needed, Queue>,
    running: BTreeMap<i64, Needed>,
    silent: BTreeSet<GroupId>,
}

/// What the lessor needs from the evaluator next.
#[derive(Debug, Default)]
pub(crate) struct LeaseWork {
    /// When the first lease expires, or lease time must be recorded.
    pub(crate) batch_at: Option<Instant>,
    /// Whether that batch comes before waiting requests.
    pub(crate) is_urgent: bool,
    /// When [`Lessor::next_work`] must be called again, if that is within [`LEASE_TIME_EVERY`].
    pub(crate) scan_at: Option<Instant>,
}

#[derive(Default)]
struct Queue {
    running: usize,
    /// A lease that was renewed or revoked since is skipped.
    waiting: VecDeque<i64>,
}

impl Lessor {
    pub(crate) fn new(ttl_seconds_min: i64, seed: u64) -> Lessor {
        let (due_since, queues, running, silent) = Default::default();
        let leases = ExpiringLeases::new(Leases::default());
        let random = SmallRng::seed_from_u64(seed ^ 0x6c65_6173_6573);
        Lessor { leases, due_since, ttl_seconds_min, random, queues, running, silent }
    }

    /// Takes over the applied leases. Revocations go on after a fence within a term.
    pub(crate) fn fence(&mut self, leases: Leases) {
        self.leases = ExpiringLeases::new(leases);
    }

    /// Leadership or a proposal is lost.
    pub(crate) fn reset(&mut self) {
        (self.due_since, self.queues, self.running, self.silent) = Default::default();
    }

    pub(crate) fn exists(&self, id: i64) -> bool {
        self.leases.contains(id)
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
        self.leases.grant(id, ttl_seconds, now_ms);
        Ok(LeaseGrant { id, ttl_seconds })
    }

    /// Returns the time to live in seconds; `None` if there is no such lease.
    pub(crate) fn renew(&mut self, id: i64, now_ms: u64) -> Option<i64> {
        self.leases.renew(id, now_ms)
    }

    pub(crate) fn end(&mut self, id: i64) {
        self.leases.end(id);
    }

    /// Takes a step of the scan for expiring leases, if one is due. `now` is called only if there are leases.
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
        let expires = deadline.map(|(deadline_ms, _)| now + left(deadline_ms));
        self.due_since = (expires == Some(now)).then(|| self.due_since.unwrap_or(now));
        let (record, scan) = (last_proposal + LEASE_TIME_EVERY, left(self.leases.next_scan_ms()));
        LeaseWork {
            batch_at: Some(self.due_since.or(expires).map_or(record, |expires| record.min(expires))),
            is_urgent: self.due_since.is_some_and(|since| last_proposal >= since + EXPIRY_DELAY_MAX),
            scan_at: (scan <= LEASE_TIME_EVERY).then(|| now + scan),
        }
    }

    /// Expiries get a batch now.
    pub(crate) fn begin_expiries(&mut self) {
        self.due_since = None;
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
        for (now_ms, is_paused, wait_ms) in [(500, false, 1000), (2400, false, 100), (2400, true, 1000)] {
            let next = lessor.next_work(now, is_paused, || (now_ms, now));
            assert_eq!(next.batch_at, Some(now + Duration::from_millis(wait_ms)));
        }
        assert_eq!((lessor.expired(2499), lessor.expired(2500)), (None, Some(granted.id)));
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
        assert_eq!(lessor.expired(5_000), Some(first_queued + 1), "one that was not renewed is due");
        lessor.end(first_queued + 1);
        assert_eq!((lessor.expired(5_999), lessor.expired(6_000)), (None, Some(first_queued)));
    }
}
