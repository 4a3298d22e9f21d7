//! Implements the engine's side of a transfer: a move of keys between two stores that share one revision
//! sequence.
//!
//! A transfer takes no revision. It happens while the revision is M, and its versions sort after all changes
//! of M, from [`Revision::FIRST_TRANSFER_SUB`] on. The source *releases* the keys: it gives [`Engine::apply`]
//! tombstones at such a position. The target *adopts* their live versions, which go on reporting the revision
//! that wrote them, their *origin*. History does not move.
//!
//! | operation | sees the transfers at M |
//! | --- | --- |
//! | get, scan, count | from M on |
//! | compaction, image, digest | above M: they may be applied after one at M |
//! | history | never; its pages have an adopted version once compaction has passed it |
//!
//! This module does not know the other store, or whether a read at M ran during a transfer at M. Such a read
//! may see a part of it; the engine's owner discards the result.

use super::Engine;
use crate::error::Result;
use crate::mvcc::{KeyMeta, KeyRange, Write};
use crate::types::Revision;

impl Engine {
    /// Indexes live versions of keys that do not exist here, in either space, at position `at`. A write's own revision is its origin,
    /// which reads report as [`crate::KeyMeta::modified`]. Each adds one key, whatever its weight says.
    ///
    /// # Panics
    /// If `at` is no transfer at [`Engine::revision`], or below an earlier transfer of one of the keys; if a write is a tombstone, or
    /// its revision is not that of a change before `at`.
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

    /// The first `limit` of the users' keys in `range` as of `revision`, before its transfers. Stores that have all reached that revision
    /// then have each key once, however many of its transfers each has applied.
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
