//! Leases as replicated state: ids, times to live and deadlines, in lease time.
//!
//! LEASE TIME is carried by the entries of the home group. It advances by the leader's clock, and stops while there is
//! no leader. So a lease never expires just because no leader was there to renew it, and a leader change keeps every
//! deadline (etcd resets them).
//!
//! WHAT IS NOT HERE: which keys a lease holds; that is a keyspace of the engine ([`engine::Space::Lease`]).
//!
//! There is no index by deadline, which every member would update at every renewal. The leader finds expired leases with `expiry`.

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::id_map::{IdMap, SHARDS};

/// etcd's largest time to live, seconds.
pub const TTL_SECONDS_MAX: i64 = 9_000_000_000;

/// A lease's TTL and deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// The granted TTL, seconds.
    pub ttl_seconds: i64,
    /// Expiry time, in milliseconds of lease time.
    pub deadline_ms: u64,
    /// Whether the lease is from before a restore or a recovery, and cannot be renewed. Its holder may have lost a lock with the lost
    /// writes, and learns that from the failed renewal. Its keys stay until the deadline.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_session_ended: bool,
}

impl Lease {
    /// A lease that is granted or renewed at `now_ms` of lease time.
    pub(super) fn new(ttl_seconds: i64, now_ms: u64) -> Lease {
        let ttl_ms = u64::try_from(ttl_seconds).unwrap_or(0).saturating_mul(1000);
        Lease { ttl_seconds, deadline_ms: now_ms.saturating_add(ttl_ms), is_session_ended: false }
    }
}

/// All leases. Serialized as a map in the order of ids.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Leases {
    pub(super) leases: IdMap<Lease>,
}

impl Leases {
    pub fn get(&self, id: i64) -> Option<&Lease> {
        self.leases.get(id)
    }

    pub fn len(&self) -> usize {
        self.leases.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Grants or renews a lease at `now_ms` of lease time.
    pub fn start(&mut self, id: i64, ttl_seconds: i64, now_ms: u64) {
        self.leases.insert(id, Lease::new(ttl_seconds, now_ms));
    }

    /// Grants a lease with only `left_seconds` of its TTL remaining, at lease time 0.
    pub fn start_with(&mut self, id: i64, ttl_seconds: i64, left_seconds: i64) {
        self.leases.insert(id, Lease { ttl_seconds, ..Lease::new(left_seconds, 0) });
    }

    /// Renews a lease at `now_ms`; an unknown lease is ignored.
    pub fn renew(&mut self, id: i64, now_ms: u64) {
        if let Some(lease) = self.leases.get_mut(id) {
            *lease = Lease::new(lease.ttl_seconds, now_ms);
        }
    }

    /// Makes the leases that `ends` selects by ID impossible to renew.
    pub fn end_sessions(&mut self, ends: impl Fn(i64) -> bool) {
        let ended = Vec::from_iter(self.iter().filter(|(id, _)| ends(*id)).map(|(id, lease)| (id, *lease)));
        for (id, lease) in ended {
            self.leases.insert(id, Lease { is_session_ended: true, ..lease });
        }
    }

    /// Removes a lease. Returns whether it existed.
    pub fn end(&mut self, id: i64) -> bool {
        self.leases.remove(id).is_some()
    }

    /// All leases, by ID. Costs a sort.
    pub fn iter(&self) -> impl Iterator<Item = (i64, &Lease)> {
        self.leases.sorted()
    }

    /// Lease IDs, soonest deadline first. Each call sorts them.
    pub(crate) fn ids_by_deadline(&self) -> Vec<i64> {
        let leases = (0..SHARDS).flat_map(|shard| self.leases.shard(shard));
        let mut deadlines: Vec<_> = leases.map(|(id, lease)| (lease.deadline_ms, id)).collect();
        deadlines.sort_unstable();
        deadlines.into_iter().map(|(_, id)| id).collect()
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
        let mut leases = IdMap::default();
        while let Some((id, lease)) = map.next_entry::<i64, Lease>()? {
            if leases.insert(id, lease).is_some() {
                return Err(serde::de::Error::custom(format!("lease {id} appears twice")));
            }
        }
        Ok(Leases { leases })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Leases {
        fn next_deadline(&self) -> Option<(u64, i64)> {
            self.ids_by_deadline().first().map(|&id| (self.get(id).unwrap().deadline_ms, id))
        }
    }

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
        assert!(std::ptr::eq(copy.get(7).unwrap(), leases.get(7).unwrap()));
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
