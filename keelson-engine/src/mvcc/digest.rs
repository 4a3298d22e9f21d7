//! A sum over the history, to compare stores by: equal on every node with the same history and the same compaction revision,
//! whatever tables and files it lies in.
//!
//! CRC-32 over every version of users' keys that compaction leaves, key by key: key, revisions, version, lease, and the checksum of
//! the value, which the index has. So no value is read, and nothing is sorted or kept: the index is walked once, bit by bit.

use std::sync::Arc;

use crc32fast::Hasher;

use super::pages::everything;
use super::rule::Rule;
use super::view::View;
use crate::error::Result;
use crate::table::Version;
use crate::table::versions::MergedVersions;
use crate::types::Value;

/// A sum being made; see the module's text.
#[derive(Debug)]
pub struct Digest {
    versions: MergedVersions,
    compacted: i64,
    rule: Rule,
    key: Vec<u8>,
    hasher: Hasher,
}

impl Digest {
    /// Begins with the versions up to main revision `to` that compaction at `compacted` leaves.
    pub(crate) fn new(view: &Arc<View>, compacted: i64, to: i64) -> Result<Self> {
        let versions = everything(view, to)?;
        Ok(Digest { versions, compacted, rule: Rule::new(compacted), key: Vec::new(), hasher: Hasher::new() })
    }

    /// The compaction revision that decided which versions count.
    #[must_use]
    pub fn compacted(&self) -> i64 {
        self.compacted
    }

    /// Takes in about `versions` more versions; gives the sum once that was the last.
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
            if let Some(kept) = self.rule.push(version) {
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
        let Version { revision, create, version: number, lease, value, .. } = version;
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
