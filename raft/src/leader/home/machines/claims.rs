//! Decides whether a cross-group transaction must wait for earlier ones before it requests its locks.
//!
//! Locks only keep the groups' own writes away. The home leader evaluates its transactions in sequence, each on
//! the effects of those before it. So most writes can OVERLAP: they lock the same keys at once, and share the
//! round trips for their locks. A transaction waits if it could not see the effects of another:
//!
//! * With several sets, a write that reads a range or a past revision. Only single fetched rows are kept current.
//! * A range deletion, which may take many batches.
//! * A revocation, which needs its lease exclusively. Revocations share keys with each other, since each deletes
//!   only the keys of its own lease.
//! * A move, and a change of users.
//!
//! Even these share the keys that they only read. A large revocation claims no keys, but excludes all moves and
//! changes of users.
//!
//! INVARIANTS
//! * When a write takes effect, its keys are as it has read them.
//! * No transaction overtakes an earlier write of a key that it reads, unless both may overlap or a revocation
//!   is involved. For a group's own writes, `group::lock_queue` ensures that.

use std::collections::BTreeSet;

use super::Transaction;
use crate::state::Latches;
use crate::types::Write;
use crate::types::request::{DeleteRange, Txn, TxnOp};

/// How a transaction accesses its keys, from the simplest to the most demanding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Shape {
    /// A write that needs only the newest rows of single keys.
    Points,
    /// A write that also reads ranges, counts or history.
    RangeReads,
    /// A transaction that never overlaps.
    Exclusive,
}

/// The keys and leases that earlier transactions have claimed.
#[derive(Default)]
pub(super) struct Claims {
    overlapping: KeyClaims,
    revocations: KeyClaims,
    others: KeyClaims,
    revoked_leases: BTreeSet<i64>,
    /// The leases that writes may attach keys to.
    used_leases: BTreeSet<i64>,
    has_large_revocation: bool,
    has_reconfiguration: bool,
}

#[derive(Default)]
struct KeyClaims {
    exclusive: Latches,
    /// All keys of the transactions that share some of theirs.
    shared: Latches,
}

impl Shape {
    pub(super) fn of(write: &Write) -> Shape {
        match write {
            Write::Put(_) => Shape::Points,
            Write::DeleteRange(delete) => Shape::of_deletion(delete),
            Write::Txn(txn) => Shape::of_txn(txn),
        }
    }

    fn of_deletion(delete: &DeleteRange) -> Shape {
        if delete.range_end.is_empty() { Shape::Points } else { Shape::Exclusive }
    }

    fn of_txn(txn: &Txn) -> Shape {
        let read = |is_point| if is_point { Shape::Points } else { Shape::RangeReads };
        let compares =
            txn.compare.iter().map(|compare| read(compare.range_end.is_empty() && compare.since().is_none()));
        let ops = txn.success.iter().chain(&txn.failure).map(|op| match op {
            TxnOp::Range(range) => {
                read(range.range_end.is_empty() && range.revision == 0 && !range.count_only)
            }
            TxnOp::DeleteRange(delete) => Shape::of_deletion(delete),
            TxnOp::Txn(nested) => Shape::of_txn(nested),
            TxnOp::Put(_) | TxnOp::Unknown => Shape::Points,
        });
        compares.chain(ops).fold(Shape::Points, Shape::max)
    }
}

impl Claims {
    pub(super) fn add(&mut self, txn: &Transaction) {
        let revokes = txn.revokes().is_some();
        if revokes { &mut self.revoked_leases } else { &mut self.used_leases }.extend(&txn.leases);
        self.has_reconfiguration |= is_reconfiguration(txn);
        if txn.is_large_revocation() {
            self.has_large_revocation = true;
        } else if revokes {
            self.revocations.add(txn);
        } else if txn.overlaps {
            self.overlapping.add(txn);
        } else {
            self.others.add(txn);
        }
    }

    /// Adds the claims of a transaction that must wait, so that later ones cannot starve it. Behind a large
    /// revocation, a move or a change of users claims no keys yet: their writes would wait just as long.
    pub(super) fn add_waiting(&mut self, txn: &Transaction) {
        if self.has_large_revocation && is_reconfiguration(txn) {
            self.has_reconfiguration = true;
        } else {
            self.add(txn);
        }
    }

    pub(super) fn conflict_with(&self, txn: &Transaction) -> bool {
        let revokes = txn.revokes().is_some();
        let is_claimed =
            |lease| self.revoked_leases.contains(lease) || revokes && self.used_leases.contains(lease);
        if txn.leases.iter().any(is_claimed) {
            return true;
        }
        if txn.is_large_revocation() {
            return self.has_reconfiguration;
        }
        self.has_large_revocation && is_reconfiguration(txn)
            || self.others.conflict_with(txn)
            || !txn.overlaps && self.overlapping.conflict_with(txn)
            || !revokes && self.revocations.conflict_with(txn)
    }
}

impl KeyClaims {
    fn add(&mut self, txn: &Transaction) {
        txn.exclusive_keys().iter().for_each(|keys| self.exclusive.take(keys));
        if txn.written.is_some() {
            txn.keys.iter().for_each(|keys| self.shared.take(keys));
        }
    }

    fn conflict_with(&self, txn: &Transaction) -> bool {
        txn.keys.iter().any(|keys| self.exclusive.meets(keys))
            || txn.exclusive_keys().iter().any(|keys| self.shared.meets(keys))
    }
}

/// Whether a transaction changes the owner of keys, or the permissions for them.
fn is_reconfiguration(txn: &Transaction) -> bool {
    txn.command.as_write().is_none() && txn.revokes().is_none() && !txn.keys.is_empty()
}
