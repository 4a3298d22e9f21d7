//! Implements the replicated lock table for cross-group transactions.
//!
//! The home leader coordinates such a transaction. It asks each other group involved to lock the keys that
//! the transaction reads or writes. A lock is an entry in that group's log, after which the group does not
//! change those keys until the home log records the end of the transaction. Leaders may change on either
//! side: a new home leader's first batch (its fence) aborts all unfinished transactions of its predecessor.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use bytes::Bytes;
use engine::KeyRange;
use engine::log::GroupId;
use serde::{Deserialize, Serialize};

use crate::state::order::Order;
use crate::types::{Lock, TxnId};

/// Tracks finished cross-group transactions, and the locks of unfinished ones.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Locks {
    /// The locks that a cut has covered, each with its group. All earlier writes of that group have been
    /// assigned revisions.
    standing: Vec<(GroupId, Lock)>,
    /// The lease locks that a cut has covered, as group, transaction and lease ID. Each accompanies a lock on
    /// keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    leases: Vec<(GroupId, TxnId, i64)>,
    /// The numbers, at or above `live`, of the transactions that have finished under the current fence.
    over: BTreeSet<u64>,
    /// All transactions with lower numbers are finished.
    live: u64,
}

impl Locks {
    /// Whether a transaction is committed or aborted, so that it can have no further effect. `order` is the
    /// home group's.
    pub fn is_over(&self, txn: TxnId, order: &Order) -> bool {
        match (txn.term, txn.generation).cmp(&(order.term, order.generation)) {
            Ordering::Less => true,
            Ordering::Equal => txn.number < self.live || self.over.contains(&txn.number),
            // This member has not applied the fence yet.
            Ordering::Greater => false,
        }
    }

    /// Records a group's lock, unless its transaction is finished.
    pub(crate) fn stand(&mut self, group: GroupId, lock: Lock, order: &Order) {
        if !self.is_over(lock.txn, order) {
            self.standing.push((group, lock));
        }
    }

    /// Records a group's lock on a lease, unless its transaction is finished.
    pub(crate) fn stand_on_lease(&mut self, group: GroupId, txn: TxnId, lease: i64, order: &Order) {
        if !self.is_over(txn, order) {
            self.leases.push((group, txn, lease));
        }
    }

    /// The leases that a group has locked, each with its transaction.
    pub fn leases_of(&self, group: GroupId) -> impl Iterator<Item = (TxnId, i64)> {
        self.leases.iter().filter(move |(of, ..)| *of == group).map(|(_, txn, lease)| (*txn, *lease))
    }

    /// Finishes transaction `number` of the current fence, and all transactions with numbers below `live`.
    pub fn end(&mut self, number: u64, live: u64) {
        self.standing.retain(|(_, lock)| lock.txn.number != number);
        self.leases.retain(|(_, txn, _)| txn.number != number);
        self.over.insert(number);
        self.live = self.live.max(live);
        self.over.retain(|number| *number >= live);
    }

    /// Aborts all transactions, at a new fence.
    pub(crate) fn end_all(&mut self) {
        *self = Locks::default();
    }

    /// Drops the locks, but keeps the record of finished transactions.
    pub(crate) fn forget_standing(&mut self) {
        self.standing.clear();
        self.leases.clear();
    }

    /// The key locks that `group` holds.
    pub fn of(&self, group: GroupId) -> impl Iterator<Item = &Lock> {
        self.standing.iter().filter(move |(of, _)| *of == group).map(|(_, lock)| lock)
    }

    /// The group and the transaction of every held key lock.
    pub fn held(&self) -> BTreeSet<(GroupId, TxnId)> {
        self.standing.iter().map(|(group, lock)| (*group, lock.txn)).collect()
    }

    /// Whether a group holds a lock for a transaction.
    pub fn stands(&self, group: GroupId, txn: TxnId) -> bool {
        self.of(group).any(|lock| lock.txn == txn)
    }
}

/// Whether two intervals have a key in common.
pub fn meet(a: &KeyRange, b: &KeyRange) -> bool {
    let before = |a: &KeyRange, b: &KeyRange| a.end.as_ref().is_some_and(|end| *end <= b.start);
    !a.is_empty() && !b.is_empty() && !before(a, b) && !before(b, a)
}

/// A set of latched keys and key ranges.
#[derive(Debug, Default)]
pub struct Latches {
    keys: BTreeSet<Bytes>,
    intervals: Vec<KeyRange>,
}

impl Latches {
    /// Latches a key range. There is no way to release a single latch.
    pub fn take(&mut self, keys: &KeyRange) {
        if is_single(keys) {
            self.keys.insert(keys.start.clone());
        } else if self.intervals.last() != Some(keys) {
            self.intervals.push(keys.clone());
        }
    }

    /// Whether any key in `keys` is latched.
    pub fn meets(&self, keys: &KeyRange) -> bool {
        let is_taken = if is_single(keys) {
            self.keys.contains(&keys.start)
        } else {
            self.keys.range(keys.start.clone()..).next().is_some_and(|key| keys.contains(key))
        };
        is_taken || self.intervals.iter().any(|interval| meet(interval, keys))
    }
}

/// Whether a key range covers exactly one key.
pub fn is_single(keys: &KeyRange) -> bool {
    keys.end.as_ref().is_some_and(|end| end.split_last() == Some((&0, &keys.start[..])))
}

#[cfg(test)]
mod tests {
    use engine::batch::{Encoder, Header};

    use super::*;
    use crate::state::{BodyAt, Effects, HomeState, Note};

    fn keys(start: &'static str, end: &'static str) -> KeyRange {
        let bytes = |text: &'static str| Bytes::from_static(text.as_bytes());
        match end {
            "" => KeyRange::single(start.as_bytes()),
            end => KeyRange { start: bytes(start), end: Some(bytes(end)) },
        }
    }

    #[test]
    fn what_is_taken_meets_what_has_a_key_of_it() {
        let mut latches = Latches::default();
        latches.take(&keys("b", ""));
        latches.take(&keys("f", "h"));
        for (asked, want, why) in [
            (keys("a", ""), false, "another key"),
            (keys("b", ""), true, "the key"),
            (keys("a", "b"), false, "ends before it"),
            (keys("a", "c"), true, "around it"),
            (keys("c", "f"), false, "between"),
            (keys("g", ""), true, "in the interval"),
            (keys("g", "z"), true, "overlaps it"),
            (keys("h", "z"), false, "behind it"),
        ] {
            assert_eq!(latches.meets(&asked), want, "{asked:?}: {why}");
        }
    }

    #[test]
    fn a_lock_stands_until_its_transaction_is_over() {
        let mut locks = Locks::default();
        let order = Order { term: 2, generation: 1, seq: 9 };
        let txn = |generation, number| TxnId { term: 2, generation, number };
        let lock = |txn| Lock { txn, keys: vec![keys("a", "")] };
        for (txn, over, why) in [
            (txn(0, 7), true, "of an older fence"),
            (txn(1, 1), false, "live"),
            (txn(1, 2), false, "live"),
            (txn(2, 0), false, "of a fence that is still to come"),
        ] {
            locks.stand(1, lock(txn), &order);
            assert_eq!(locks.stands(1, txn), !over, "{why}");
        }
        locks.end(2, 1);
        assert!(locks.stands(1, txn(1, 1)) && !locks.stands(1, txn(1, 2)));
        locks.stand(1, lock(txn(1, 2)), &order);
        assert!(!locks.stands(1, txn(1, 2)), "a lock that comes after the end");
        locks.end(1, 3);
        assert!(locks.is_over(txn(1, 0), &order), "below all that live");
        assert!(!locks.is_over(txn(2, 0), &order), "numbers begin anew with each fence");
        let read: Locks =
            serde_json::from_str(&serde_json::to_string(&locks).expect("plain")).expect("read back");
        assert_eq!(read, locks);
    }

    #[test]
    fn a_fence_ends_the_transactions_of_the_previous_one() {
        let mut state = HomeState::default();
        state.locks.stand(1, Lock { txn: TxnId::default(), keys: vec![keys("a", "")] }, &state.order);
        state.locks.end(1, 0);
        assert_eq!(state.locks.held().len(), 1);
        let mut encoder = Encoder::new(64);
        encoder.note(&Note::Fence.encode());
        let fence = encoder.finish(&Header { fence_term: 1, ..Header::default() });
        let at = BodyAt { segment: 0, offset: 0 };
        state.apply((1, 1), fence, at, false, &mut Effects::default()).expect("well-formed");
        assert_eq!(state.locks, Locks::default());
    }
}
