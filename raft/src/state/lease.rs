//! Leases as replicated state: ids, times to live and deadlines, in lease time.
//!
//! LEASE TIME is carried by the entries of the home group. It is what the leader's clock added to it while
//! there was a leader, so it stands still while there is none: a lease never ends early for want of somebody
//! who could have renewed it, and a change of leader keeps every deadline (etcd starts them anew).
//!
//! WHAT IS NOT HERE: which keys a lease holds; that is a keyspace of the engine ([`engine::Space::Lease`]).
//!
//! INVARIANT: `by_deadline` holds exactly the pairs (deadline, id) of `leases`.

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::cow_map::{CowMap, first, from_pairs};
use super::id_map::IdMap;

/// etcd's largest time to live, seconds.
pub(crate) const TTL_SECONDS_MAX: i64 = 9_000_000_000;

/// A deadline that no time to live reaches.
const SUSPENDED: u64 = u64::MAX;

/// One lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lease {
    /// Seconds granted.
    pub(crate) ttl_seconds: i64,
    /// When it ends unless renewed: lease time, milliseconds.
    pub(crate) deadline_ms: u64,
}

/// All leases, by id and by deadline. Serialized as a map in the order of ids.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Leases {
    leases: IdMap<Lease>,
    by_deadline: CowMap<(u64, i64), ()>,
}

impl Leases {
    pub(crate) fn get(&self, id: i64) -> Option<&Lease> {
        self.leases.get(id)
    }

    pub(crate) fn len(&self) -> usize {
        self.by_deadline.len()
    }

    /// Begins or renews a lease at `now_ms` of lease time.
    pub(crate) fn start(&mut self, id: i64, ttl_seconds: i64, now_ms: u64) {
        let ttl_ms = u64::try_from(ttl_seconds).unwrap_or(0).saturating_mul(1000);
        self.set(id, Lease { ttl_seconds, deadline_ms: now_ms.saturating_add(ttl_ms) });
    }

    /// In a leader's copy: takes an expired lease out of the order of deadlines until it is resumed or renewed.
    pub(crate) fn suspend(&mut self, id: i64) {
        if let Some(&lease) = self.leases.get(id) {
            self.set(id, Lease { deadline_ms: SUSPENDED, ..lease });
        }
    }

    /// Makes a suspended lease due again. Returns whether it was suspended.
    pub(crate) fn resume(&mut self, id: i64) -> bool {
        let Some(&lease) = self.leases.get(id).filter(|lease| lease.deadline_ms == SUSPENDED) else {
            return false;
        };
        self.set(id, Lease { deadline_ms: 0, ..lease });
        true
    }

    /// Begins a lease with less time left than it was granted, at 0 of lease time.
    pub(crate) fn start_with(&mut self, id: i64, ttl_seconds: i64, left_seconds: i64) {
        self.start(id, left_seconds, 0);
        if let Some(&lease) = self.leases.get(id) {
            self.leases.insert(id, Lease { ttl_seconds, ..lease });
        }
    }

    /// Renews a lease at `now_ms`; nothing happens to one that is not there.
    pub(crate) fn renew(&mut self, id: i64, now_ms: u64) {
        if let Some(&Lease { ttl_seconds, .. }) = self.leases.get(id) {
            self.start(id, ttl_seconds, now_ms);
        }
    }

    /// Ends a lease; whether it was there.
    pub(crate) fn end(&mut self, id: i64) -> bool {
        let Some(lease) = self.leases.remove(id) else { return false };
        assert!(
            self.by_deadline.remove_cow(&(lease.deadline_ms, id)).is_some(),
            "lease {id} without its deadline"
        );
        true
    }

    /// The lease that ends first, with its deadline.
    pub(crate) fn next_deadline(&self) -> Option<(u64, i64)> {
        first(&self.by_deadline).copied()
    }

    /// All of them, by id. Sorts them first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (i64, &Lease)> {
        self.leases.sorted()
    }

    /// Ids, soonest deadline first.
    pub(crate) fn ids_by_deadline(&self) -> Vec<i64> {
        self.by_deadline.into_iter().map(|((_, id), ())| *id).collect()
    }

    fn set(&mut self, id: i64, lease: Lease) {
        if let Some(before) = self.leases.insert(id, lease) {
            self.by_deadline.remove_cow(&(before.deadline_ms, id));
        }
        self.by_deadline.insert_cow((lease.deadline_ms, id), ());
    }
}

impl Serialize for Leases {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.leases.sorted())
    }
}

impl<'de> Deserialize<'de> for Leases {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(LeasesVisitor)
    }
}

struct LeasesVisitor;

impl<'de> Visitor<'de> for LeasesVisitor {
    type Value = Leases;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a map of leases by id")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Leases, A::Error> {
        let (mut leases, mut deadlines) = (IdMap::default(), Vec::new());
        while let Some((id, lease)) = map.next_entry::<i64, Lease>()? {
            if leases.insert(id, lease).is_some() {
                return Err(serde::de::Error::custom(format!("lease {id} appears twice")));
            }
            deadlines.push(((lease.deadline_ms, id), ()));
        }
        // Sorted input fills one chunk after the other.
        deadlines.sort_unstable();
        Ok(Leases { leases, by_deadline: from_pairs(deadlines) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlines_follow_grants_renewals_and_ends() {
        let mut leases = Leases::default();
        leases.start(1, 10, 0);
        leases.start(2, 5, 0);
        assert_eq!(leases.next_deadline(), Some((5_000, 2)), "the shorter one ends first");
        leases.renew(2, 9_000);
        assert_eq!(leases.next_deadline(), Some((10_000, 1)), "a renewed lease ends later");
        leases.renew(3, 0);
        assert_eq!(leases.ids_by_deadline().len(), 2, "renewing what is not there grants nothing");
        assert!(leases.end(1));
        assert!(!leases.end(1), "a lease ends once");
        assert_eq!(leases.ids_by_deadline(), [2]);
        let text = serde_json::to_string(&leases).unwrap();
        assert_eq!(serde_json::from_str::<Leases>(&text).unwrap(), leases, "deadlines survive a flush");
    }

    #[test]
    fn a_copy_shares_its_memory_and_misses_later_changes() {
        let mut leases = Leases::default();
        (0..500).for_each(|id| leases.start(id * 7919 % 500, 10, 0));
        let copy = leases.clone();
        assert_eq!(copy.by_deadline.strong_count(), 2);
        (1..500).for_each(|id| assert!(leases.end(id)));
        leases.renew(0, 5);
        assert_eq!(
            (copy.ids_by_deadline(), copy.next_deadline()),
            (Vec::from_iter(0..500), Some((10_000, 0)))
        );
        assert_eq!(
            serde_json::to_string(&leases).unwrap(),
            r#"{"0":{"ttl_seconds":10,"deadline_ms":10005}}"#
        );
    }

    #[test]
    fn the_longest_lease_does_not_overflow() {
        let mut leases = Leases::default();
        leases.start(1, i64::MAX, u64::MAX - 1);
        assert_eq!(leases.next_deadline(), Some((u64::MAX, 1)));
    }
}
