//! Authorizes a request, with etcd's permission checks in etcd's order.
//!
//! All operations of a transaction are checked, including nested ones and the branch that will not run:
//! otherwise the result could reveal information about keys that the caller may not read. Attaching a key to
//! a lease requires write permission for all keys of that lease, since revoking it deletes them all.

use engine::{Engine, KeyRange};

use super::attached::first_attached;
use crate::state::Auth;
use crate::types::auth::{Access, Caller};
use crate::types::request::{DeleteRange, Put, Txn, TxnOp};
use crate::types::{Result, Write};

/// Maximum number of a lease's keys that one scan reads. Starting a scan costs about as much as reading that many.
const SCAN_KEYS_MAX: usize = 32;

/// A caller, with the state needed to check its permissions.
#[derive(Clone, Copy)]
pub(crate) struct Permit<'a> {
    pub(crate) auth: &'a Auth,
    pub(crate) caller: &'a Caller,
    pub(crate) engine: &'a Engine,
}

impl Permit<'_> {
    /// Checks the caller's permissions for `write`.
    ///
    /// # Errors
    /// Any error of [`Auth::check_keys`].
    pub(crate) fn write(self, write: &Write) -> Result<()> {
        match write {
            Write::Put(put) => self.put(put),
            Write::DeleteRange(delete) => self.delete_range(delete),
            Write::Txn(txn) => {
                // Checked even for an empty transaction.
                self.auth.check_somebody(self.caller)?;
                self.txn(txn)
            }
        }
    }

    pub(crate) fn txn(self, txn: &Txn) -> Result<()> {
        for compare in &txn.compare {
            self.keys(Access::Read, &compare.key, &compare.range_end)?;
        }
        for op in txn.success.iter().chain(&txn.failure) {
            match op {
                TxnOp::Range(range) => self.keys(Access::Read, &range.key, &range.range_end)?,
                TxnOp::Put(put) => self.put(put)?,
                TxnOp::DeleteRange(delete) => self.delete_range(delete)?,
                TxnOp::Txn(nested) => self.txn(nested)?,
                TxnOp::Unknown => unreachable!("it was refused"),
            }
        }
        Ok(())
    }

    fn put(self, put: &Put) -> Result<()> {
        self.keys(Access::Write, &put.key, b"")?;
        if put.lease != 0 {
            self.lease(Access::Write, put.lease)?;
        }
        if put.prev_kv { self.keys(Access::Read, &put.key, b"") } else { Ok(()) }
    }

    fn delete_range(self, delete: &DeleteRange) -> Result<()> {
        self.keys(Access::Write, &delete.key, &delete.range_end)?;
        if delete.prev_kv { self.keys(Access::Read, &delete.key, &delete.range_end) } else { Ok(()) }
    }

    fn keys(self, access: Access, key: &[u8], range_end: &[u8]) -> Result<()> {
        self.auth.check_keys(self.caller, access, key, range_end)
    }

    /// Checks that the caller has `access` to every key attached to a lease. Attachments in batches in flight
    /// are ignored, as if this request came first.
    ///
    /// # Errors
    /// Those of [`Auth::check_keys`], and of reading the index.
    pub(crate) fn lease(self, access: Access, lease: i64) -> Result<()> {
        if self.auth.check_root(self.caller).is_ok() {
            return Ok(());
        }
        let (revision, mut rest, mut limit) = (self.engine.revision(), KeyRange::all(), 1);
        loop {
            let keys = first_attached(self.engine, lease, &rest, revision, limit)?;
            for key in &keys {
                // One key stands for all others in the same permitted range, so the number of keys does not matter.
                if rest.contains(key) {
                    let Some(end) = self.auth.permitted_until(self.caller, access, key)? else {
                        return Ok(());
                    };
                    rest.start = end;
                }
            }
            if keys.len() < limit {
                return Ok(());
            }
            limit = (2 * limit).min(SCAN_KEYS_MAX);
        }
    }
}
