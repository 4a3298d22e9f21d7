//! Transfers: keys that move between stores which share one sequence of revisions.
//!
//! A transfer takes no revision. It happens while the revision is M, and its versions sort after all changes of M, from
//! [`Revision::FIRST_TRANSFER_SUB`] on. The source *releases* the keys, with tombstones; the target *adopts* their live versions, which
//! go on reporting the revision that wrote them, their *origin*. History does not move.
//!
//! | who | sees the transfers at M |
//! | --- | --- |
//! | get, scan, count | from M on |
//! | compaction, image, digest | above M: they may be applied after one at M |
//! | history | never; its pages have an adopted version once compaction has passed it |
//!
//! WHAT IT DOES NOT KNOW: the other store, and whether a read at M ran during a transfer at M. Such a read may see a part of it; the
//! owner discards the result.

use bytes::Bytes;

use super::Engine;
use crate::error::Result;
use crate::mvcc::{Direction, KeyRange, Write};
use crate::types::{Revision, Space};

impl Engine {
    /// Indexes live versions of keys that do not exist here, in either space, at position `at`. A write's own revision is its origin,
    /// which reads report as [`crate::KeyMeta::modified`]. Each adds one key, whatever its weight says.
    ///
    /// # Panics
    /// If `at` is no transfer at [`Engine::revision`], or below an earlier transfer of one of the keys; if a write is a tombstone, or
    /// its revision is not that of a change before `at`.
    pub fn adopt(&self, writes: &[Write], at: Revision) {
        let _applying = self.applying.lock();
        self.assert_transfer(at);
        let wrong = writes.iter().find(|Write { revision, value, .. }| {
            value.is_none() || revision.main > at.main || revision.sub >= Revision::FIRST_TRANSFER_SUB
        });
        assert!(wrong.is_none(), "adopted at {at:?}: {wrong:?}");
        self.view().active.adopt(writes, at);
    }

    /// Puts tombstones at position `at` on all of the users' keys in `keys`, and on their entries in [`Space::Lease`]. Returns the number
    /// of keys. Reads the index of the range, and holds all its keys in memory.
    ///
    /// # Errors
    /// [`crate::Error::Corrupt`] and [`crate::Error::Io`] from a table; nothing is released then.
    ///
    /// # Panics
    /// If `at` is no transfer at [`Engine::revision`], or below an earlier transfer of one of the keys.
    pub fn release(&self, keys: &KeyRange, at: Revision) -> Result<u64> {
        let _applying = self.applying.lock();
        self.assert_transfer(at);
        // Not `view_at`: while the log is applied again after a start, the compaction revision may be ahead.
        let view = self.view();
        let mut live = Vec::new();
        self.noted(view.scan(Space::Kv, keys, at.main, Direction::Forward, usize::MAX, &mut live))?;
        let tombstone = |space, key| Write {
            space,
            key,
            revision: at,
            create: 0,
            version: 0,
            lease: 0,
            weight: -1,
            value: None,
        };
        let mut writes = Vec::with_capacity(live.len());
        for meta in &live {
            writes.push(tombstone(Space::Kv, meta.key.clone()));
            if meta.lease != 0 {
                let entry = Bytes::from([&meta.lease.to_be_bytes()[..], &meta.key].concat());
                if self.noted(view.get(Space::Lease, &entry, at.main))?.is_some() {
                    writes.push(tombstone(Space::Lease, entry));
                }
            }
        }
        view.active.apply(&writes);
        Ok(live.len() as u64)
    }

    fn assert_transfer(&self, at: Revision) {
        let latest = self.revision();
        let is_transfer = at.main == latest && at.sub >= Revision::FIRST_TRANSFER_SUB;
        assert!(is_transfer, "a transfer at {at:?}, the latest revision is {latest}");
    }
}
