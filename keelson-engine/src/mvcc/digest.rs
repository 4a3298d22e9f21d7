//! Computes a hash of the history, for comparing replicas. Stores with the same history and compaction
//! revision have the same hash, whatever their file layout.
//!
//! It is a CRC-32 over every uncompacted version of the user keys, in key order: the key, revisions, version,
//! lease and the value's checksum. The index has all of these, so one incremental scan suffices, without
//! reading values, sorting or buffering.
//!
//! Transfers of keys between stores (see `engine::transfer`) are included, except those at the last hashed
//! revision, where more may follow. Once a transfer has been compacted, each version that it brought into
//! this store is hashed as an ordinary change at its original revision, because a store that was built from a
//! raft snapshot has the version in that form.

use std::sync::Arc;

use crc32fast::Hasher;

use super::pages::everything;
use super::rule::Rule;
use super::view::View;
use crate::error::Result;
use crate::table::Version;
use crate::table::versions::MergedVersions;
use crate::types::{Revision, Value};

/// An incremental hash of the history, for comparing replicas.
#[derive(Debug)]
pub struct Digest {
    versions: MergedVersions,
    compacted: i64,
    to: i64,
    rule: Rule,
    key: Vec<u8>,
    hasher: Hasher,
}

impl Digest {
    /// Starts a hash of the versions up to main revision `to` that survive a compaction at `compacted`.
    pub(crate) fn new(view: &Arc<View>, compacted: i64, to: i64) -> Result<Self> {
        let versions = everything(view, to)?;
        Ok(Digest {
            versions,
            compacted,
            to,
            rule: Rule::new(compacted),
            key: Vec::new(),
            hasher: Hasher::new(),
        })
    }

    /// The compaction revision of the hash: versions that it makes obsolete are not hashed.
    #[must_use]
    pub fn compacted(&self) -> i64 {
        self.compacted
    }

    /// Hashes about `versions` more versions. Returns the final hash once all versions are hashed, and `None`
    /// until then.
    ///
    /// # Errors
    /// [`crate::Error::Corrupt`] and [`crate::Error::Io`] from a table.
    pub fn step(&mut self, versions: usize) -> Result<Option<u32>> {
        for _ in 0..versions {
            let Some((key, version)) = self.versions.peek() else {
                self.end_key();
                return Ok(Some(self.hasher.clone().finalize()));
            };
            let version = version.clone();
            if self.key != key {
                let next = key.to_vec();
                self.end_key();
                self.key = next;
            }
            if let Some(kept) = self.rule.push(version).filter(|kept| !kept.is_after(self.to)) {
                if kept.is_transfer() {
                    self.hasher.update(&kept.main.to_le_bytes());
                }
                self.add(&kept);
            }
            self.versions.advance()?;
        }
        Ok(None)
    }

    fn end_key(&mut self) {
        if let Some(kept) = self.rule.end_key(true) {
            self.add(&kept);
        }
    }

    fn add(&mut self, version: &Version) {
        let Version { create, version: number, lease, value, .. } = version;
        // Stores may number the transfers of one revision differently, so their sub-revisions are not hashed.
        let revision = version.modified().min(Revision::first_transfer(version.main));
        let value = match value {
            None => 0,
            Some(Value::Inline(bytes)) => 1 << 32 | u64::from(crc32fast::hash(bytes)),
            Some(Value::Pointer(pointer)) => 1 << 32 | u64::from(pointer.crc),
        };
        let hasher = &mut self.hasher;
        hasher.update(&(self.key.len() as u64).to_le_bytes());
        hasher.update(&self.key);
        for number in [revision.main, i64::from(revision.sub), *create, *number, *lease, value.cast_signed()]
        {
            hasher.update(&number.to_le_bytes());
        }
    }
}
