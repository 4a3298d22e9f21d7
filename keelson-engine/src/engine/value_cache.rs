//! Reads short values through pages of their files, which share the block cache and its budget. Only the embedded API reads this way.
//!
//! A page costs several reads of one value. So once the cache has been filled, few misses load their page: a popular page still gets in
//! soon, and uniform reads of a large store neither pay for pages nor evict the index.
//!
//! INVARIANTS
//! * A returned value has its own allocation. A slice would keep a whole commit, page or read in memory for as long as the caller likes.
//! * A page is keyed by [`FileId`](crate::types::FileId), which a reused segment file does not keep, and holds only synced bytes.
//! * A page has no checksum. Each value is verified whenever it is copied out; on a mismatch the page is evicted, and the uncached read
//!   reports the corruption or finds it repaired.

use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::Engine;
use crate::error::Result;
use crate::log::Location;
use crate::table::reader::Cached;
use crate::types::{Pointer, Value};

const PAGE_BYTES: u64 = 16 << 10;
/// Longest stored value that is cached. For longer ones, the system call is the smaller part of a read.
const VALUE_BYTES_MAX: u32 = 2 << 10;
/// Misses per loaded page, once the cache has been filled.
const MISSES_PER_LOAD: u64 = 64;
/// Separates the cache keys of pages from those of tables.
const PAGE_KEY: u64 = 1 << 63;

impl Engine {
    /// As [`Engine::value`], through the cache.
    pub(crate) fn cached_value(&self, value: Value) -> Result<Bytes> {
        match value {
            Value::Inline(bytes) => Ok(bytes),
            Value::Pointer(pointer) => self
                .value_if_cached(&pointer)?
                .map_or_else(|| self.value(&value).map(|bytes| unshared(&bytes)), Ok),
        }
    }

    /// As [`Engine::values`], each in its own allocation.
    pub(crate) fn unshared_values<'v>(
        &self,
        values: impl Iterator<Item = &'v Value> + Clone,
    ) -> Result<Vec<Bytes>> {
        // All slices of a read live to the end, so that the last one does not look unique.
        Ok(self.values(values)?.iter().map(unshared).collect())
    }

    /// A value from the log's tail or from a page, which this may load. `None` if the caller must read it from its file.
    ///
    /// # Errors
    /// [`Error::Corrupt`](crate::Error::Corrupt) if it does not decompress.
    pub(crate) fn value_if_cached(&self, pointer: &Pointer) -> Result<Option<Bytes>> {
        match (self.stored_if_cached(pointer), pointer.compression()) {
            (Some(stored), Some(compression)) => {
                self.noted(self.values.dictionaries.decompress(&stored, compression, &mut None)).map(Some)
            }
            (stored, _) => Ok(stored),
        }
    }

    fn stored_if_cached(&self, pointer: &Pointer) -> Option<Bytes> {
        let from = u64::from(pointer.offset) % PAGE_BYTES;
        let (start, to) = (u64::from(pointer.offset) - from, from + u64::from(pointer.len));
        if pointer.len > VALUE_BYTES_MAX || to > PAGE_BYTES {
            return None;
        }
        let key = (PAGE_KEY | u64::from(pointer.file.encode()), start);
        let page = if let Some(Cached::Page(page)) = self.cache.get(&key) {
            page
        } else {
            let (file, synced_len) = match self.values.locate(pointer)? {
                Location::Memory(bytes) => {
                    return pointer.leads_to(&bytes).then(|| Bytes::copy_from_slice(&bytes));
                }
                Location::File { file, synced_len } => (file, synced_len),
            };
            if start + PAGE_BYTES > synced_len || !self.admits_page() {
                return None;
            }
            let mut page = vec![0; PAGE_BYTES as usize];
            // A bad sector elsewhere in the page must not fail this value.
            file.read_at(start, &mut page).ok()?;
            let page = Bytes::from(page);
            self.cache.insert(key, Cached::Page(page.clone()));
            page
        };
        let stored = Bytes::copy_from_slice(&page[from as usize..to as usize]);
        if !pointer.leads_to(&stored) {
            self.cache.remove(&key);
            return None;
        }
        Some(stored)
    }

    fn admits_page(&self) -> bool {
        let misses = self.counters.page_misses.fetch_add(1, Ordering::Relaxed);
        let spare_bytes = || self.options.block_cache_bytes.saturating_sub(self.view().table_bytes());
        misses.is_multiple_of(MISSES_PER_LOAD)
            || misses < self.options.block_cache_bytes / PAGE_BYTES && misses < spare_bytes() / PAGE_BYTES
    }
}

/// Copies a value, unless it was read or decompressed alone.
fn unshared(value: &Bytes) -> Bytes {
    if value.is_unique() { value.clone() } else { Bytes::copy_from_slice(value) }
}
