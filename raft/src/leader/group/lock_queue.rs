//! Orders a group's lock requests behind its blocked writes. Transactions that only read a key hold their
//! locks on it at the same time, so without this order a write of that key might never find it unlocked.
//!
//! A blocked write has a BARRIER: the newest transaction that had requested a lock when the write began to
//! wait. It holds back the locks that newer transactions request on its keys.
//!
//! INVARIANT: a lock waits only for older transactions, so no cycle of waits spans several groups. A
//! revocation keeps its locks while it takes more under a newer number. A write that waits for one, directly
//! or behind another write, therefore has no barrier.

use std::collections::BTreeMap;

use engine::KeyRange;

use crate::state::Latches;
use crate::types::{Lock, TxnId};

/// The locks that are requested and not taken yet.
#[derive(Default)]
pub(super) struct LockQueue {
    /// The requested locks by transaction, each with the lease that the transaction revokes, if any.
    requests: BTreeMap<TxnId, (Lock, Option<i64>)>,
    /// The newest transaction that has requested a lock, or holds one.
    newest: TxnId,
    /// The keys of this turn's blocked writes that have a barrier.
    barriers: Vec<(TxnId, Vec<KeyRange>)>,
    /// The keys that lease revocations have locked, and the keys of this turn's writes that wait for a
    /// revocation.
    behind_revocations: Latches,
}

impl LockQueue {
    /// Starts a turn in which the group holds `locks`, of which those in `leases` belong to revocations.
    pub(super) fn start_turn(&mut self, locks: &BTreeMap<TxnId, Lock>, leases: &BTreeMap<TxnId, i64>) {
        self.newest = locks.keys().next_back().map_or(self.newest, |txn| self.newest.max(*txn));
        self.barriers.clear();
        self.behind_revocations = Latches::default();
        for keys in leases.keys().filter_map(|txn| locks.get(txn)).flat_map(|lock| &lock.keys) {
            self.behind_revocations.take(keys);
        }
    }

    pub(super) fn request(&mut self, lock: Lock, lease: Option<i64>) {
        self.newest = self.newest.max(lock.txn);
        self.requests.insert(lock.txn, (lock, lease));
    }

    /// Records a write that stays blocked in this turn, and returns its barrier: lock requests of newer
    /// transactions on its keys must wait behind it. `barrier` is the result from the previous turn. A write
    /// that waits for a lease revocation has no barrier.
    pub(super) fn block(
        &mut self,
        keys: Vec<KeyRange>,
        has_locked_lease: bool,
        barrier: Option<TxnId>,
    ) -> Option<TxnId> {
        if has_locked_lease || keys.iter().any(|keys| self.behind_revocations.meets(keys)) {
            keys.iter().for_each(|keys| self.behind_revocations.take(keys));
            return None;
        }
        let barrier = barrier.unwrap_or(self.newest);
        self.barriers.push((barrier, keys));
        Some(barrier)
    }

    /// Ends a turn: removes and returns the lock requests that no blocked write holds back. If `has_barriers`
    /// is false, returns all requests.
    pub(super) fn end_turn(&mut self, has_barriers: bool) -> Vec<(Lock, Option<i64>)> {
        self.barriers.sort_by_key(|(barrier, _)| *barrier);
        let (mut barriers, mut awaited) = (self.barriers.iter().peekable(), Latches::default());
        let passes = |txn: &TxnId, (lock, _): &mut (Lock, Option<i64>)| {
            while let Some((_, keys)) = barriers.next_if(|(barrier, _)| has_barriers && barrier < txn) {
                keys.iter().for_each(|keys| awaited.take(keys));
            }
            !lock.keys.iter().any(|keys| awaited.meets(keys))
        };
        self.requests.extract_if(.., passes).map(|(_, request)| request).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(names: &str) -> Vec<KeyRange> {
        names.bytes().map(|name| KeyRange::single(&[name])).collect()
    }

    fn lock(number: u64, names: &str) -> Lock {
        Lock { txn: TxnId { term: 1, generation: 0, number }, keys: keys(names) }
    }

    #[test]
    fn a_blocked_write_holds_back_newer_locks_on_its_keys() {
        let held = lock(5, "a");
        for (request, revokes, passes, why) in [
            (lock(6, "a"), None, false, "a newer reader of the key"),
            (lock(6, "b"), None, false, "the second write waits behind the first"),
            (lock(6, "c"), None, true, "another key"),
            (lock(4, "a"), None, true, "transaction 5 may wait for it in another group"),
            (lock(6, "a"), Some(7), true, "it may be the revocation's second phase"),
            (lock(6, "b"), Some(7), true, "the second write waits for the revocation too"),
        ] {
            let mut queue = LockQueue::default();
            let leases = revokes.into_iter().map(|lease| (held.txn, lease)).collect();
            queue.start_turn(&[(held.txn, held.clone())].into(), &leases);
            for write in ["ab", "b"] {
                queue.block(keys(write), false, None);
            }
            queue.request(request, None);
            assert_eq!(queue.end_turn(true).len(), usize::from(passes), "{why}");
            queue.start_turn(&BTreeMap::new(), &BTreeMap::new());
            assert_eq!(queue.end_turn(true).len(), usize::from(!passes), "{why}: after the writes");
        }
    }
}
