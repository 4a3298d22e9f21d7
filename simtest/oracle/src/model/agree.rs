//! Compares a response with the model's, allowing for what etcd leaves unspecified.
//!
//! That is the order of pairs that sort as equal, and thus which of them a limit cuts off; the order of
//! leases and of a lease's keys; and the remaining TTL.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::op::{Answer, OpAnswer, RangeAnswer, TxnAnswer};

/// Whether `seen` is a valid response when the model returns `expected`.
#[must_use]
pub fn answers(expected: &Answer, seen: &Answer) -> bool {
    match (expected, seen) {
        (Answer::Range(expected), Answer::Range(seen)) => ranges(expected, seen),
        (Answer::Txn(expected), Answer::Txn(seen)) => transactions(expected, seen),
        (
            Answer::TimeToLive { ttl, granted_ttl, keys, .. },
            Answer::TimeToLive { ttl: seen_ttl, granted_ttl: seen_granted, keys: seen_keys, .. },
        ) => {
            // A lease that has expired but is not yet revoked has a negative remaining TTL.
            let left = if *ttl < 0 { seen_ttl == ttl } else { seen_ttl <= ttl };
            left && granted_ttl == seen_granted && same_set(keys, seen_keys)
        }
        (Answer::Leases { ids, .. }, Answer::Leases { ids: seen, .. }) => same_set(ids, seen),
        (Answer::KeepAlive { ttl, .. }, Answer::KeepAlive { ttl: seen, .. }) => ttl == seen,
        (Answer::Grant { id, ttl, .. }, Answer::Grant { id: seen_id, ttl: seen_ttl, .. }) => {
            // If the request has id 0, the server chooses the id.
            ttl == seen_ttl && (id == seen_id || (*id == 0 && *seen_id > 0))
        }
        _ => expected == seen,
    }
}

fn same_set<T: Ord>(expected: &[T], seen: &[T]) -> bool {
    expected.len() == seen.len() && expected.iter().collect::<BTreeSet<_>>() == seen.iter().collect()
}

fn transactions(expected: &TxnAnswer, seen: &TxnAnswer) -> bool {
    expected.revision == seen.revision
        && expected.succeeded == seen.succeeded
        && expected.responses.len() == seen.responses.len()
        && expected.responses.iter().zip(&seen.responses).all(|pair| match pair {
            (OpAnswer::Range(expected), OpAnswer::Range(seen)) => ranges(expected, seen),
            (OpAnswer::Txn(expected), OpAnswer::Txn(seen)) => transactions(expected, seen),
            (expected, seen) => expected == seen,
        })
}

fn ranges(expected: &RangeAnswer, seen: &RangeAnswer) -> bool {
    if (expected.revision, expected.more, expected.count) != (seen.revision, seen.more, seen.count) {
        return false;
    }
    if expected.ties.is_empty() || expected.kvs == seen.kvs {
        return expected.kvs == seen.kvs;
    }
    // Each pair must have the rank that is expected at its position, and may appear only once.
    let mut used: BTreeSet<&Bytes> = BTreeSet::new();
    expected.kvs.len() == seen.kvs.len()
        && expected.ties.iter().zip(&seen.kvs).all(|(place, pair)| {
            used.insert(&pair.key)
                && expected.ties.iter().any(|tie| tie.rank == place.rank && tie.pair == *pair)
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::op::{KeyValue, PutAnswer, Tie};

    fn pair(key: &str, version: i64) -> KeyValue {
        KeyValue { key: Bytes::copy_from_slice(key.as_bytes()), version, ..KeyValue::default() }
    }

    fn list(kvs: &[(&str, i64)]) -> RangeAnswer {
        let kvs: Vec<_> = kvs.iter().map(|(key, version)| pair(key, *version)).collect();
        RangeAnswer { revision: 5, count: 3, more: true, kvs, ties: Vec::new() }
    }

    /// The first two of the keys a, b and c, sorted by version. `ranks` gives their versions.
    fn sorted(ranks: [usize; 3]) -> RangeAnswer {
        let ties = ["a", "b", "c"].into_iter().zip(ranks);
        let ties = ties.map(|(key, rank)| Tie { rank, pair: pair(key, rank as i64) }).collect();
        RangeAnswer { ties, ..list(&[("a", ranks[0] as i64), ("b", ranks[1] as i64)]) }
    }

    #[test]
    fn ranges_agree_up_to_the_order_that_is_left_open() {
        let plain = list(&[("a", 1), ("b", 1)]);
        for (expected, seen, well, why) in [
            (plain.clone(), plain.clone(), true, "the same"),
            (plain.clone(), list(&[("b", 1), ("a", 1)]), false, "keys have one order"),
            (plain.clone(), RangeAnswer { revision: 6, ..plain.clone() }, false, "another revision"),
            (plain.clone(), RangeAnswer { count: 2, ..plain.clone() }, false, "another count"),
            (plain.clone(), RangeAnswer { more: false, ..plain }, false, "more is there"),
            (sorted([0, 0, 1]), list(&[("b", 0), ("a", 0)]), true, "equals in any order"),
            (sorted([0, 0, 1]), list(&[("a", 0), ("a", 0)]), false, "but none twice"),
            (sorted([0, 0, 1]), list(&[("a", 0), ("c", 1)]), false, "c comes after b"),
            (sorted([0, 1, 1]), list(&[("a", 0), ("c", 1)]), true, "the limit cuts either of two equals"),
            (sorted([0, 1, 1]), list(&[("a", 0), ("c", 2)]), false, "another pair"),
            (sorted([0, 0, 1]), list(&[("a", 0)]), false, "one is missing"),
        ] {
            assert_eq!(answers(&Answer::Range(expected), &Answer::Range(seen)), well, "{why}");
        }
    }

    #[test]
    fn leases_agree_up_to_what_time_does() {
        let left = |ttl, keys: &[&str]| Answer::TimeToLive {
            revision: 1,
            ttl,
            granted_ttl: 10,
            keys: keys.iter().map(|key| Bytes::copy_from_slice(key.as_bytes())).collect(),
        };
        let grant = |id, ttl| Answer::Grant { revision: 1, id, ttl };
        let leases = |ids: &[i64]| Answer::Leases { revision: 1, ids: ids.to_vec() };
        let put = |revision| Answer::Put(PutAnswer { revision, prev_kv: None });
        for (expected, seen, well, why) in [
            (left(10, &["a", "b"]), left(3, &["b", "a"]), true, "time goes, keys have no order"),
            (left(10, &["a"]), left(11, &["a"]), false, "more than was granted"),
            (left(10, &["a"]), left(10, &["b"]), false, "another key"),
            (left(-1, &[]), left(0, &[]), false, "a lease that is gone has -1"),
            (grant(0, 5), grant(77, 5), true, "the server chooses an id"),
            (grant(7, 5), grant(8, 5), false, "the client chose one"),
            (grant(0, 5), grant(77, 4), false, "another TTL"),
            (leases(&[1, 2]), leases(&[2, 1]), true, "in any order"),
            (leases(&[1, 2]), leases(&[1, 1]), false, "each once"),
            (put(3), put(4), false, "another revision"),
            (put(3), leases(&[]), false, "another kind"),
        ] {
            assert_eq!(answers(&expected, &seen), well, "{why}");
        }
    }
}
