//! Finds expired leases, in the leader's copy of the lease table. Times are milliseconds of lease time.
//!
//! Most leases are renewed or revoked long before their deadline, so only those that are about to expire are
//! kept sorted, in `soon`. For the others, `bounds` holds a lower bound of the deadlines in each shard of the
//! lease map, and a shard is scanned shortly before that time. A grant, a renewal and a change of leader thus
//! cost the same with any number of leases.
//!
//! INVARIANTS
//! * Each pair in `soon` is a lease's deadline and id.
//! * Every other lease has a deadline at or above its shard's entry in `bounds`, and `lowest_bound` is the
//!   least of those entries.

use std::collections::BTreeSet;

use super::id_map::{IdMap, SHARDS, shard_of};
use super::lease::{Lease, Leases};

/// How long before its earliest possible deadline a shard of the lease map is scanned, in milliseconds. This
/// is enough to scan all shards at one step per timer tick.
const SCAN_LEAD_MS: u64 = 750;
/// A scan collects the leases that expire within this time.
const SOON_MS: u64 = 1750;
/// A scan step stops at the end of a shard once it has visited this many leases.
const STEP_LEASES: usize = 2048;
/// The sentinel deadline of a suspended lease. No TTL reaches it.
const SUSPENDED: u64 = u64::MAX;

/// All leases by ID, with an index by deadline of the leases that expire soon.
pub struct ExpiringLeases {
    leases: IdMap<Lease>,
    soon: BTreeSet<(u64, i64)>,
    bounds: Vec<u64>,
    lowest_bound: u64,
}

impl ExpiringLeases {
    pub fn new(Leases { leases }: Leases) -> Self {
        ExpiringLeases { leases, soon: BTreeSet::new(), bounds: vec![0; SHARDS], lowest_bound: 0 }
    }

    pub fn is_empty(&self) -> bool {
        self.leases.len() == 0
    }

    pub fn contains(&self, id: i64) -> bool {
        self.leases.get(id).is_some()
    }

    /// Adds a lease, which must not exist yet.
    pub fn grant(&mut self, id: i64, ttl_seconds: i64, now_ms: u64) {
        let lease = Lease::new(ttl_seconds, now_ms);
        assert!(self.leases.insert(id, lease).is_none(), "lease {id} is granted twice");
        self.schedule(id, lease.deadline_ms, now_ms);
    }

    /// Renews a lease, and returns its time to live in seconds; `None` if there is no such lease, or its
    /// session has ended.
    pub fn renew(&mut self, id: i64, now_ms: u64) -> Option<i64> {
        let lease = self.leases.get_mut(id).filter(|lease| !lease.is_session_ended)?;
        self.soon.remove(&(lease.deadline_ms, id));
        let renewed = Lease::new(lease.ttl_seconds, now_ms);
        *lease = renewed;
        self.schedule(id, renewed.deadline_ms, now_ms);
        Some(renewed.ttl_seconds)
    }

    pub fn end(&mut self, id: i64) {
        if let Some(lease) = self.leases.remove(id) {
            self.soon.remove(&(lease.deadline_ms, id));
        }
    }

    /// Removes an expired lease from the deadline index until it is resumed or renewed.
    pub fn suspend(&mut self, id: i64) {
        if let Some(lease) = self.leases.get_mut(id) {
            self.soon.remove(&(lease.deadline_ms, id));
            lease.deadline_ms = SUSPENDED;
        }
    }

    /// Makes a suspended lease due again. Returns whether it was suspended.
    pub fn resume(&mut self, id: i64) -> bool {
        let Some(lease) = self.leases.get_mut(id).filter(|lease| lease.deadline_ms == SUSPENDED) else {
            return false;
        };
        lease.deadline_ms = 0;
        self.soon.insert((0, id))
    }

    /// The earliest deadline in the index of leases that expire soon, and that lease's ID.
    pub fn next_deadline(&self) -> Option<(u64, i64)> {
        self.soon.first().copied()
    }

    /// The lease time at which [`Self::scan_step`] next has a shard to scan.
    pub fn next_scan_ms(&self) -> u64 {
        self.lowest_bound.saturating_sub(SCAN_LEAD_MS)
    }

    /// Scans some of the shards that are due, the most urgent first.
    pub fn scan_step(&mut self, now_ms: u64) {
        if now_ms < self.next_scan_ms() {
            return;
        }
        let is_due = |shard: &usize| self.bounds[*shard] <= now_ms + SCAN_LEAD_MS;
        let mut due: Vec<usize> = (0..SHARDS).filter(is_due).collect();
        due.sort_by_key(|shard| self.bounds[*shard]);
        let mut visited = 0;
        for shard in due {
            visited += self.scan(shard, now_ms);
            if visited >= STEP_LEASES {
                break;
            }
        }
        self.lowest_bound = self.bounds.iter().copied().min().expect("there are shards");
    }

    /// Adds the shard's leases that expire soon to `soon`, and updates its bound. Returns the number of
    /// leases in the shard.
    fn scan(&mut self, shard: usize, now_ms: u64) -> usize {
        let collected_below = std::mem::replace(&mut self.bounds[shard], u64::MAX);
        for (id, &Lease { deadline_ms, .. }) in self.leases.shard(shard) {
            if deadline_ms > now_ms + SOON_MS {
                self.bounds[shard] = self.bounds[shard].min(deadline_ms);
            } else if deadline_ms >= collected_below {
                self.soon.insert((deadline_ms, id));
            }
        }
        self.leases.shard(shard).len()
    }

    fn schedule(&mut self, id: i64, deadline_ms: u64, now_ms: u64) {
        if deadline_ms <= now_ms + SOON_MS {
            self.soon.insert((deadline_ms, id));
        } else {
            let bound = &mut self.bounds[shard_of(id)];
            *bound = deadline_ms.min(*bound);
            self.lowest_bound = self.lowest_bound.min(deadline_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_new_leader_scans_in_small_steps_and_a_renewal_leaves_nothing_in_order() {
        let mut applied = Leases::default();
        (0..20_000).for_each(|id| applied.start(id, 10, 0));
        let mut leases = ExpiringLeases::new(applied);
        while leases.next_scan_ms() <= 9_000 {
            let before = leases.soon.len();
            leases.scan_step(9_000);
            assert!(leases.soon.len() - before < STEP_LEASES + 100, "one more shard at most");
        }
        assert_eq!(leases.soon.len(), 20_000);
        (0..20_000).for_each(|id| assert_eq!(leases.renew(id, 9_000), Some(10)));
        assert_eq!((leases.next_deadline(), leases.next_scan_ms()), (None, 19_000 - SCAN_LEAD_MS));
    }

    proptest! {
        #![proptest_config(tiers::proptest(256))]
        #[test]
        fn exactly_the_expired_leases_are_found(
            steps in proptest::collection::vec((0..6_u8, 0..8_usize, 1..6_i64, 0..900_u64), 0..80),
        ) {
            let ids: Vec<i64> = (1..).filter(|id| shard_of(*id) < 2).take(8).collect();
            let (mut leases, mut model) = (ExpiringLeases::new(Leases::default()), BTreeMap::<i64, Lease>::new());
            let mut now_ms = 0;
            for (operation, index, ttl_seconds, passed_ms) in steps {
                let id = ids[index];
                match (operation, model.get_mut(&id)) {
                    (_, None) => {
                        leases.grant(id, ttl_seconds, now_ms);
                        model.insert(id, Lease::new(ttl_seconds, now_ms));
                    }
                    (0, Some(_)) => {
                        leases.end(id);
                        model.remove(&id);
                    }
                    (1, Some(lease)) => {
                        leases.suspend(id);
                        lease.deadline_ms = SUSPENDED;
                    }
                    (2, Some(lease)) => {
                        prop_assert_eq!(leases.resume(id), lease.deadline_ms == SUSPENDED);
                        if lease.deadline_ms == SUSPENDED {
                            lease.deadline_ms = 0;
                        }
                    }
                    (_, Some(lease)) => {
                        prop_assert_eq!(leases.renew(id, now_ms), Some(lease.ttl_seconds));
                        *lease = Lease::new(lease.ttl_seconds, now_ms);
                    }
                }
                now_ms += passed_ms;
                leases.scan_step(now_ms);
                let all: BTreeSet<_> = model.iter().map(|(id, lease)| (lease.deadline_ms, *id)).collect();
                let near = ..=(now_ms + SCAN_LEAD_MS, i64::MAX);
                prop_assert!(leases.soon.is_subset(&all) && leases.soon.range(near).eq(all.range(near)));
            }
        }
    }
}
