//! Implements the engine's side of a transfer: a move of keys between two stores that share one revision
//! sequence.
//!
//! A transfer does not create a revision. If it happens while the store is at revision M, its versions get
//! the main revision M and a sub-revision from [`Revision::FIRST_TRANSFER_SUB`] on, so they sort after all
//! changes of M. The source store *releases* the keys, by passing tombstones with such a revision to
//! [`Engine::apply`]. The target store *adopts* the keys' live versions. Reads of an adopted version still
//! report the revision that originally wrote it, its *origin*. Older versions stay in the source store.
//!
//! | operation | sees the transfers at M |
//! | --- | --- |
//! | get, scan, count | at revision M or later |
//! | compaction, raft snapshot, hash | only above M, since a transfer at M may follow such an operation at M |
//! | history | never; but `mvcc::pages` returns an adopted version once the store is compacted above M |
//!
//! This module does not communicate with the other store. Nor does it detect a read at M that runs during a
//! transfer at M. Such a read may see only a part of the transfer, so the engine's owner discards the result.

use super::Engine;
use crate::error::Result;
use crate::mvcc::{KeyMeta, KeyRange, Write};
use crate::types::Revision;

impl Engine {
    /// Adds keys transferred from another store to the index, in either key space, at position `at`. The keys
    /// must not exist here. Each write keeps its original revision, which reads report as
    /// [`crate::KeyMeta::modified`], and counts as one new key regardless of its weight.
    ///
    /// # Panics
    /// If `at` is not a transfer position at [`Engine::revision`], or precedes an earlier transfer of one of
    /// the keys. Also if a write is a tombstone, or its revision is not that of an ordinary change before
    /// `at`.
    pub fn adopt(&self, writes: &[Write], at: Revision) {
        let _applying = self.applying.lock();
        let latest = self.revision();
        let is_transfer = at.main == latest && at.sub >= Revision::FIRST_TRANSFER_SUB;
        assert!(is_transfer, "a transfer at {at:?}, the latest revision is {latest}");
        let wrong = writes.iter().find(|Write { revision, value, .. }| {
            value.is_none() || revision.main > at.main || revision.sub >= Revision::FIRST_TRANSFER_SUB
        });
        assert!(wrong.is_none(), "adopted at {at:?}: {wrong:?}");
        self.view().active.adopt(writes, at);
    }

    /// The first `limit` user keys in `range` as of `revision`, before that revision's transfers. Across
    /// stores that have all reached the revision, each key then appears exactly once, however many of the
    /// transfers each store has applied.
    ///
    /// # Errors
    /// As [`Engine::get`].
    pub fn keys_before_transfers(
        &self,
        range: &KeyRange,
        revision: i64,
        limit: usize,
    ) -> Result<Vec<KeyMeta>> {
        self.damages.noted(self.view_at(revision)?.keys_before_transfers(range, revision, limit))
    }
}
