//! Holds the versions that a reader has copied out of a memtable, so that it can release the lock.
//!
//! All keys share one buffer, which is reused for the next chunk. A scan therefore allocates nothing per key,
//! however long its keys are.

use std::collections::VecDeque;

use crate::table::Version;

/// A queue of versions with their keys.
#[derive(Debug, Default)]
pub(crate) struct Chunk {
    /// The keys of `versions`, concatenated, from `first_key_at` on.
    keys: Vec<u8>,
    first_key_at: usize,
    /// Each version, with the end of its key in `keys`.
    versions: VecDeque<(usize, Version)>,
}

impl Chunk {
    /// Drops the keys of an empty chunk, and makes room for `count` versions with keys of `key_bytes` each.
    pub(super) fn restart(&mut self, count: usize, key_bytes: usize) {
        assert!(self.is_empty(), "{} versions of the last chunk are unread", self.len());
        self.keys.clear();
        self.first_key_at = 0;
        self.keys.reserve(count * key_bytes);
        self.versions.reserve(count);
    }

    #[inline(always)] // Spares a scan one copy of each version.
    pub(super) fn push(&mut self, key: &[u8], version: Version) {
        self.keys.extend_from_slice(key);
        self.versions.push_back((self.keys.len(), version));
    }

    pub(crate) fn len(&self) -> usize {
        self.versions.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.versions.is_empty()
    }

    pub(crate) fn front(&self) -> Option<(&[u8], &Version)> {
        let (end, version) = self.versions.front()?;
        Some((&self.keys[self.first_key_at..*end], version))
    }

    #[inline(always)] // Spares a scan one copy of each version.
    pub(crate) fn pop_front(&mut self) -> Option<(&[u8], Version)> {
        let (end, version) = self.versions.pop_front()?;
        Some((&self.keys[std::mem::replace(&mut self.first_key_at, end)..end], version))
    }
}
