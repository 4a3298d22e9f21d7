//! Tracks the locks that the home leader keeps on contended keys.
//!
//! A cross-group write takes three commits in a row: its locks, their cut, and its decision. If clients compete
//! for the same keys, only one of them succeeds in that time. So a write whose comparison fails under its locks
//! responds, but keeps its locks and claims for a moment. Its retry and its rivals need no locks of their own,
//! and take one commit each.
//!
//! INVARIANTS
//! * A write under kept locks reads only keys that they cover, and changes only keys that are claimed for
//!   writing. The claims stay as long as the locks, so these keys do not move meanwhile.
//! * Using a kept lock does not extend it, so it delays other requests by at most [`KEPT_FOR`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use engine::KeyRange;
use tokio::time::Instant;

use super::Transaction;

/// How long locks are kept: enough for a few reads and retries of a client at the same site.
const KEPT_FOR: Duration = Duration::from_millis(20);
/// Maximum number of transactions that keep their locks at once. Each cross-group write searches all of them.
const KEPT_MAX: usize = 32;

/// The running transactions that have responded and only keep their locks, by number.
#[derive(Default)]
pub(super) struct KeptLocks(BTreeMap<u64, Kept>);

struct Kept {
    until: Instant,
    keys: BTreeSet<Bytes>,
    written: BTreeSet<Bytes>,
}

impl KeptLocks {
    /// Keeps the locks of a write on single keys. Returns `false` if too many are kept already.
    pub(super) fn keep(&mut self, number: u64, txn: &Transaction, now: Instant) -> bool {
        if self.0.len() >= KEPT_MAX {
            return false;
        }
        let set = |keys: &[KeyRange]| keys.iter().map(|key| key.start.clone()).collect();
        self.0.insert(
            number,
            Kept { until: now + KEPT_FOR, keys: set(&txn.keys), written: set(txn.exclusive_keys()) },
        );
        true
    }

    pub(super) fn remove(&mut self, number: u64) {
        self.0.remove(&number);
    }

    /// Stops all use of the locks, because a fence has released them.
    pub(super) fn invalidate(&mut self) {
        for kept in self.0.values_mut() {
            (kept.keys, kept.written) = Default::default();
        }
    }

    pub(super) fn may_read(&self, key: &[u8]) -> bool {
        self.0.values().any(|kept| kept.keys.contains(key))
    }

    pub(super) fn may_write(&self, key: &[u8]) -> bool {
        self.0.values().any(|kept| kept.written.contains(key))
    }

    /// When a transaction must release its locks; `None` if it does not keep them.
    pub(super) fn until(&self, number: u64) -> Option<Instant> {
        self.0.get(&number).map(|kept| kept.until)
    }

    /// The first time after `now` at which locks must be released.
    pub(super) fn release_at(&self, now: Instant) -> Option<Instant> {
        self.0.values().map(|kept| kept.until).filter(|until| *until > now).min()
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }
}
