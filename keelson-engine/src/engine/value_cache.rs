//! Caches short values by keeping 16 KiB pages of their files in the block cache, within that cache's memory
//! budget. Only the embedded API reads this way.
//!
//! Loading a page costs as much as several reads of a single value. So once the cache has been filled, only
//! one miss in 64 loads its page. A popular page is still cached soon, while uniformly random reads of a
//! large store rarely pay for a page or evict index blocks.
//!
//! INVARIANTS
//! * A returned value has its own allocation. A slice would keep a whole commit, page or read in memory for
//!   as long as the caller likes.
//! * A page is keyed by [`FileId`], which changes when a segment file is reused. A page holds only synced
//!   bytes.
//! * A page has no checksum. Each value is verified whenever it is copied out; on a mismatch the page is
//!   evicted, and the uncached read reports the corruption or finds it repaired.

use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::Engine;
use crate::error::Result;
use crate::log::Location;
use crate::table::reader::Cached;
use crate::types::{FileId, Pointer, Value};

const PAGE_BYTES: u64 = 16 << 10;
/// Longest stored value that is cached. For longer ones, the system call is the smaller part of a read.
const VALUE_BYTES_MAX: u32 = 2 << 10;
/// Misses per loaded page, once the cache has been filled.
const MISSES_PER_LOAD: u64 = 64;
/// Separates the cache keys of pages from those of tables.
const PAGE_KEY: u64 = 1 << 63;

/// Unverified bytes of a file: a page, or one value in the log's tail.
pub(super) struct Window {
    file: FileId,
    start: u64,
    bytes: Bytes,
}

impl Window {
    fn get(&self, pointer: &Pointer) -> Option<&[u8]> {
        let from = u64::from(pointer.offset).checked_sub(self.start).filter(|_| pointer.file == self.file)?;
        self.bytes.get(from as usize..)?.get(..pointer.len as usize)
    }
}

impl Engine {
    /// As [`Engine::value`], through the cache.
    pub(crate) fn cached_value(&self, value: Value) -> Result<Bytes> {
        match value {
            Value::Inline(bytes) => Ok(bytes),
            Value::Pointer(pointer) => match self.stored_if_cached(&pointer, &mut None) {
                Some(stored) => self.copy_or_decompress(&pointer, stored),
                None => self.value(&value).map(|bytes| unshared(&bytes)),
            },
        }
    }

    /// # Errors
    /// [`Error::Corrupt`](crate::Error::Corrupt) if the value does not decompress.
    pub(super) fn copy_or_decompress(&self, pointer: &Pointer, stored: &[u8]) -> Result<Bytes> {
        match pointer.compression() {
            Some(compression) => {
                self.noted(self.values.dictionaries.decompress(stored, compression, &mut None))
            }
            None => Ok(Bytes::copy_from_slice(stored)),
        }
    }

    /// A value's verified bytes in `window`, which is replaced if it lacks them. `None` if the caller must read them from their file.
    pub(super) fn stored_if_cached<'w>(
        &self,
        pointer: &Pointer,
        window: &'w mut Option<Window>,
    ) -> Option<&'w [u8]> {
        if window.as_ref().is_none_or(|window| window.get(pointer).is_none()) {
            *window = self.window(pointer);
        }
        let stored = window.as_ref()?.get(pointer)?;
        if !pointer.leads_to(stored) {
            self.cache.remove(&page_key(pointer));
            return None;
        }
        Some(stored)
    }

    /// Finds a value in the log's tail or in a page, which this may load.
    fn window(&self, pointer: &Pointer) -> Option<Window> {
        let (key @ (_, start), offset) = (page_key(pointer), u64::from(pointer.offset));
        if pointer.len > VALUE_BYTES_MAX || offset + u64::from(pointer.len) > start + PAGE_BYTES {
            return None;
        }
        let page = if let Some(Cached::Page(page)) = self.cache.get(&key) {
            page
        } else {
            let (file, synced_len) = match self.values.locate(pointer)? {
                Location::Memory(bytes) => {
                    return Some(Window { file: pointer.file, start: offset, bytes });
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
        Some(Window { file: pointer.file, start, bytes: page })
    }

    fn admits_page(&self) -> bool {
        let misses = self.counters.page_misses.fetch_add(1, Ordering::Relaxed);
        let spare_bytes = || self.options.block_cache_bytes.saturating_sub(self.view().table_bytes());
        misses.is_multiple_of(MISSES_PER_LOAD)
            || misses < self.options.block_cache_bytes / PAGE_BYTES && misses < spare_bytes() / PAGE_BYTES
    }
}

/// The file and offset of the page in which a value starts.
fn page_key(pointer: &Pointer) -> (u64, u64) {
    (PAGE_KEY | u64::from(pointer.file.encode()), u64::from(pointer.offset) / PAGE_BYTES * PAGE_BYTES)
}

/// Copies a value, unless it was read or decompressed alone.
pub(super) fn unshared(value: &Bytes) -> Bytes {
    if value.is_unique() { value.clone() } else { Bytes::copy_from_slice(value) }
}
