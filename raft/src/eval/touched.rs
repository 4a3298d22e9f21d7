//! Collects the keys and leases that a write request may access, in both branches of a transaction. They
//! determine which raft group evaluates it.

use bytes::Bytes;
use engine::KeyRange;

use super::range::{RowFilter, key_range};
use crate::types::Write;
use crate::types::request::{Txn, TxnOp};

/// The keys and leases that a request may access.
#[derive(Debug, Default)]
pub(crate) struct Touched {
    /// The key ranges that the request may access. For a transaction, this includes both branches and nested
    /// transactions.
    pub(crate) keys: Vec<KeyRange>,
    /// The request reads at an explicit revision or with revision filters, so only the home group can
    /// determine its outcome.
    pub(crate) needs_home: bool,
    /// The leases that the request may attach keys to.
    pub(crate) leases: Vec<i64>,
    /// The oldest revision in any compare that tests whether a range is unchanged since a revision; `None`
    /// without such a compare.
    pub(crate) since: Option<i64>,
    /// The newest revision in such a compare, ignoring probes for support; 0 without one.
    pub(crate) required_revision: i64,
}

impl Touched {
    pub(crate) fn by(write: &Write) -> Touched {
        let mut touched = Touched::default();
        match write {
            Write::Put(put) => touched.put(&put.key, put.lease),
            Write::DeleteRange(delete) => touched.add(&delete.key, &delete.range_end),
            Write::Txn(txn) => touched.txn(txn),
        }
        touched
    }

    /// The keys that `write` may put or delete.
    pub(crate) fn written_by(write: &Write) -> Vec<KeyRange> {
        fn of_txn(txn: &Txn) -> Vec<KeyRange> {
            let of_op = |op: &TxnOp| match op {
                TxnOp::Put(put) => vec![KeyRange::single(&put.key)],
                TxnOp::DeleteRange(delete) => vec![key_range(&delete.key, &delete.range_end)],
                TxnOp::Txn(nested) => of_txn(nested),
                TxnOp::Range(_) | TxnOp::Unknown => Vec::new(),
            };
            txn.success.iter().chain(&txn.failure).flat_map(of_op).collect()
        }
        if let Write::Txn(txn) = write { of_txn(txn) } else { Touched::by(write).keys }
    }

    fn txn(&mut self, txn: &Txn) {
        for compare in &txn.compare {
            self.add(&compare.key, &compare.range_end);
            self.since = self.since.into_iter().chain(compare.since()).min();
            self.required_revision = self.required_revision.max(compare.required_revision());
        }
        for op in txn.success.iter().chain(&txn.failure) {
            match op {
                TxnOp::Range(range) => {
                    self.needs_home |= range.revision != 0 || !RowFilter::of(range).is_open();
                    self.add(&range.key, &range.range_end);
                }
                TxnOp::Put(put) => self.put(&put.key, put.lease),
                TxnOp::DeleteRange(delete) => self.add(&delete.key, &delete.range_end),
                TxnOp::Txn(nested) => self.txn(nested),
                TxnOp::Unknown => {}
            }
        }
    }

    fn put(&mut self, key: &Bytes, lease: i64) {
        if lease != 0 {
            self.leases.push(lease);
        }
        self.add(key, &Bytes::new());
    }

    fn add(&mut self, key: &Bytes, range_end: &Bytes) {
        self.keys.push(key_range(key, range_end));
    }
}
