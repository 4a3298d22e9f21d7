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
//! * A page is keyed by [`FileId`](crate::FileId), which changes when a segment file is reused. A page holds
//!   only synced bytes.
//! * A page has no checksum. Each value is verified whenever it is copied out; on a mismatch the page is
//!   evicted, and the uncached read reports the corruption or finds it repaired.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::Engine;
use crate::disk::File;
use crate::error::Result;
use crate::log::Location;
use crate::table::key::owned;
use crate::table::reader::Cached;
use crate::types::{Pointer, Value};

const PAGE_BYTES: u64 = 16 << 10;
/// Maximum stored size of a cached value, bytes. For longer values, the system call that the cache saves is a
/// minor part of the read cost.
const VALUE_BYTES_MAX: u32 = 2 << 10;
/// Once the cache has been filled, only one in this many misses loads its page.
const MISSES_PER_LOAD: u64 = 64;
/// Size of the extent that is read ahead around a short value that misses the system's page cache, bytes.
const EXTENT_BYTES: u64 = 128 << 10;
/// Limit on the total bytes of extents read since the store was opened, in multiples of the block cache's
/// size. Those reads are wasted if the store exceeds memory.
const WARMED_CACHES: u64 = 16;
/// A bit that is set in the cache keys of value pages, to distinguish them from those of table blocks.
const PAGE_KEY: u64 = 1 << 63;

/// Unverified bytes of a file: a page, or one value in the log's tail.
#[derive(Debug)]
pub(super) struct Window {
    /// Offset in the file.
    pub(super) start: u64,
    pub(super) bytes: Bytes,
}

/// The place to read a value from.
#[derive(Debug)]
pub(super) enum Source {
    Memory(Window),
    File { file: Arc<dyn File>, synced_len: u64 },
}

impl Window {
    /// The bytes of a value in the same file; `None` if they are outside the window.
    pub(super) fn get(&self, pointer: &Pointer) -> Option<&[u8]> {
        let from = u64::from(pointer.offset).checked_sub(self.start)?;
        self.bytes.get(from as usize..)?.get(..pointer.len as usize)
    }
}

impl Engine {
    /// Reads and decompresses a value, using the value cache.
    pub(crate) fn cached_value(&self, value: Value) -> Result<Bytes> {
        match value {
            Value::Inline(bytes) => Ok(bytes),
            Value::Pointer(pointer) => self.value_from(&pointer, self.source(&pointer)),
        }
    }

    /// Reads and verifies a value from `source`. On failure, falls back to [`Engine::value`], which retries
    /// and reports the cause.
    pub(super) fn value_from(&self, pointer: &Pointer, source: Option<Source>) -> Result<Bytes> {
        match source.map(|source| self.admit(pointer, source)) {
            Some(Source::Memory(window)) => match window.get(pointer) {
                Some(stored) if pointer.leads_to(stored) => return self.copy_or_decompress(pointer, stored),
                _ => drop(self.cache.remove(&page_key(pointer))),
            },
            Some(Source::File { file, synced_len }) if end(pointer) <= synced_len => {
                let mut stored = vec![0; pointer.len as usize];
                if self.read_warming(&*file, synced_len, pointer.offset.into(), &mut stored).is_ok()
                    && pointer.leads_to(&stored)
                {
                    return match pointer.compression() {
                        None => Ok(stored.into()),
                        Some(_) => self.copy_or_decompress(pointer, &stored),
                    };
                }
            }
            _ => {}
        }
        self.value(&Value::Pointer(*pointer)).map(|bytes| Bytes::copy_from_slice(&bytes))
    }

    /// # Errors
    /// [`Error::Corrupt`](crate::Error::Corrupt) if the value does not decompress.
    #[inline]
    pub(super) fn copy_or_decompress(&self, pointer: &Pointer, stored: &[u8]) -> Result<Bytes> {
        match pointer.compression() {
            Some(compression) => {
                self.noted(self.values.dictionaries.decompress(stored, compression, &mut None))
            }
            None => Ok(owned(stored)),
        }
    }

    /// Finds a value in a cached page, the log's tail or a file, without I/O. `None` if its file is missing.
    pub(super) fn source(&self, pointer: &Pointer) -> Option<Source> {
        let key @ (_, start) = page_key(pointer);
        if fits_in_page(pointer)
            && let Some(Cached::Page(bytes)) = self.cache.get(&key)
        {
            return Some(Source::Memory(Window { start, bytes }));
        }
        Some(match self.values.locate(pointer)? {
            Location::Memory(bytes) => Source::Memory(Window { start: pointer.offset.into(), bytes }),
            Location::File { file, synced_len } => Source::File { file, synced_len },
        })
    }

    /// Loads the value's page into the cache if the admission policy allows. Returns the cached page, or else
    /// `source`.
    pub(super) fn admit(&self, pointer: &Pointer, source: Source) -> Source {
        let key @ (_, start) = page_key(pointer);
        if let Source::File { file, synced_len } = &source
            && fits_in_page(pointer)
            && start + PAGE_BYTES <= *synced_len
        {
            // A neighbour may have loaded the page since the lookup.
            if self.admits_page() && !self.cache.contains_key(&key) {
                let mut page = vec![0; PAGE_BYTES as usize];
                // A bad sector elsewhere in the page must not fail this value.
                if file.read_at(start, &mut page).is_ok() {
                    let bytes = Bytes::from(page);
                    self.cache.insert(key, Cached::Page(bytes.clone()));
                    return Source::Memory(Window { start, bytes });
                }
            }
        }
        source
    }

    /// Reads a value from a file that is synced up to `synced_len`. If a short value misses the system's page
    /// cache, this reads its whole extent, so that a cold store needs one disk read for hundreds of values.
    fn read_warming(
        &self,
        file: &dyn File,
        synced_len: u64,
        offset: u64,
        value: &mut [u8],
    ) -> std::io::Result<()> {
        let (warmed, budget) =
            (&self.counters.warmed_bytes, self.options.block_cache_bytes.saturating_mul(WARMED_CACHES));
        if value.len() <= VALUE_BYTES_MAX as usize && warmed.load(Ordering::Relaxed) < budget {
            if file.read_cached_at(offset, value)? {
                return Ok(());
            }
            warmed.fetch_add(EXTENT_BYTES, Ordering::Relaxed);
            let start = offset / EXTENT_BYTES * EXTENT_BYTES;
            // A bad sector elsewhere in the extent must not fail this value.
            let _ = file.read_at(start, &mut vec![0; EXTENT_BYTES.min(synced_len - start) as usize]);
        }
        file.read_at(offset, value)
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

/// Whether a value is short enough for the cache, and lies within one page.
fn fits_in_page(pointer: &Pointer) -> bool {
    pointer.len <= VALUE_BYTES_MAX && end(pointer) <= page_key(pointer).1 + PAGE_BYTES
}

fn end(pointer: &Pointer) -> u64 {
    u64::from(pointer.offset) + u64::from(pointer.len)
}

#[cfg(test)]
mod tests {
    use std::io::{self, IoSlice};
    use std::sync::atomic::AtomicU64;

    use super::*;
    use crate::disk::MemoryDisk;
    use crate::engine::Options;

    /// A file that is never in the page cache, and counts the bytes that are read.
    #[derive(Debug, Default)]
    struct Cold(AtomicU64);

    impl File for Cold {
        fn read_at(&self, _: u64, buf: &mut [u8]) -> io::Result<()> {
            self.0.fetch_add(buf.len() as u64, Ordering::Relaxed);
            buf.fill(7);
            Ok(())
        }
        fn read_cached_at(&self, _: u64, _: &mut [u8]) -> io::Result<bool> {
            Ok(false)
        }
        fn write_at(&self, _: u64, _: &[IoSlice<'_>]) -> io::Result<()> {
            unreachable!()
        }
        fn sync(&self) -> io::Result<()> {
            unreachable!()
        }
        fn len(&self) -> io::Result<u64> {
            unreachable!()
        }
        fn set_len(&self, _: u64) -> io::Result<()> {
            unreachable!()
        }
    }

    #[test]
    fn cold_short_values_load_their_extents_within_a_budget() {
        let options = Options { block_cache_bytes: 2 * EXTENT_BYTES / WARMED_CACHES, ..Options::default() };
        let engine = Engine::open(Arc::new(MemoryDisk::new()), options).unwrap().engine;
        for (offset, len, extra, why) in [
            (10, 5000, 0, "a long value"),
            (10, 100, EXTENT_BYTES, "a short value"),
            (EXTENT_BYTES + 10, 100, 500, "the synced part ends early"),
            (10, 100, 0, "the budget is used up"),
        ] {
            let (file, mut value) = (Cold::default(), vec![0; len]);
            engine.read_warming(&file, EXTENT_BYTES + 500, offset, &mut value).unwrap();
            assert_eq!((file.0.into_inner(), value), (len as u64 + extra, vec![7; len]), "{why}");
        }
    }
}
