//! Holds the key-value pairs (rows) that a group's leader has written, and that have no revision yet. Later
//! writes are evaluated on top of them, so one key can change many times before the home group assigns the
//! revisions.
//!
//! A pending row's value, version and lease are known. Its modification revision is a placeholder, and so is
//! its creation revision if the write created it. The logged effects of a write contain the creation
//! revision, but not the modification revision.
//!
//! INVARIANTS
//! * A write never compares, returns or logs the placeholder of another write: see
//!   [`PendingRows::dependence`].
//! * Only a write that is logged depends on pending rows. It follows their writes in the same sequence of
//!   batches (see `state::order`), so it takes effect only if they do.

use bytes::Bytes;
use engine::KeyRange;

use crate::eval::{Layered, Overlay, Row, Touched, View, key_range};
use crate::state::BEFORE;
use crate::types::Write;
use crate::types::request::{CompareTarget, Txn, TxnOp};

/// The rows of the batches that have no cut yet.
#[derive(Default)]
pub(super) struct PendingRows {
    /// The pending rows, versioned by batch sequence number in place of a revision.
    overlay: Overlay,
}

/// How a write depends on the pending rows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Dependence {
    None,
    /// The write needs only the pending rows' contents, so it can be evaluated. Unless it then has effects,
    /// it must wait: the rows may never commit, and no read sees them yet.
    Contents,
    /// The write needs the pending rows' revisions, so it must wait.
    Revisions,
}

impl PendingRows {
    /// Records a key's row after batch `seq`; `None` for a deletion.
    pub(super) fn put(&mut self, seq: u64, key: &Bytes, row: Option<Row>) {
        self.overlay.put(key, seq.cast_signed(), row);
    }

    /// Forgets the rows of the batches up to `seq`, which must be in the index.
    pub(super) fn settle(&mut self, seq: u64) {
        self.overlay.settle(seq.cast_signed());
    }

    pub(super) fn clear(&mut self) {
        self.overlay.clear();
    }

    /// A view of `applied` with the pending rows on top. `applied` may have some of the pending rows already.
    pub(super) fn over<'a, V: View>(&'a self, applied: &'a V) -> Layered<'a, V> {
        Layered::new(applied, &self.overlay, BEFORE)
    }

    /// How `write` depends on the pending rows. Both branches of a transaction count.
    pub(super) fn dependence(&self, write: &Write, touched: &Touched) -> Dependence {
        let mut rows = touched.keys.iter().flat_map(|keys| self.rows(keys)).peekable();
        if rows.peek().is_none() {
            return Dependence::None;
        }
        let needs_revisions = rows.flatten().any(|row| row.create > BEFORE)
            || match write {
                Write::Put(put) => put.prev_kv,
                Write::DeleteRange(delete) => delete.prev_kv,
                Write::Txn(txn) => self.are_revisions_read_by(txn),
            };
        if needs_revisions { Dependence::Revisions } else { Dependence::Contents }
    }

    fn are_revisions_read_by(&self, txn: &Txn) -> bool {
        let is_pending = |key: &Bytes, end: &Bytes| self.rows(&key_range(key, end)).next().is_some();
        txn.compare.iter().any(|compare| {
            (matches!(compare.target, CompareTarget::Mod(_)) || compare.since().is_some())
                && is_pending(&compare.key, &compare.range_end)
        }) || txn.success.iter().chain(&txn.failure).any(|op| match op {
            TxnOp::Range(range) => is_pending(&range.key, &range.range_end),
            TxnOp::Put(put) => put.prev_kv && is_pending(&put.key, &Bytes::new()),
            TxnOp::DeleteRange(delete) => delete.prev_kv && is_pending(&delete.key, &delete.range_end),
            TxnOp::Txn(nested) => self.are_revisions_read_by(nested),
            TxnOp::Unknown => false,
        })
    }

    /// The newest pending row of each key in `keys`; `None` for a deletion.
    pub(super) fn rows(&self, keys: &KeyRange) -> impl Iterator<Item = &Option<Row>> {
        self.overlay.changes(keys, BEFORE).map(|(_, row)| row)
    }
}
