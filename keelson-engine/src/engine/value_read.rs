//! Reads single values through the value cache, and divides the cache budget between values and the index.
//! Only the embedded API reads this way.
//!
//! INVARIANTS
//! * A returned value has its own allocation. A slice would keep a whole commit or read in memory for as long
//!   as the caller likes.
//! * A value is verified before it is returned or cached. If a read fails or does not match its checksum,
//!   [`Engine::value`] repeats it, and reports the corruption or finds it repaired.
//! * No caller's code runs under the cache's lock.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use smallvec::SmallVec;

use super::Engine;
use super::value_cache::ValueCache;
use crate::disk::File;
use crate::error::Result;
use crate::log::Location;
use crate::table::key::owned;
use crate::types::{Pointer, Value};

/// Maximum size of a cached value that is lent from the stack, bytes.
const STACK_BYTES: usize = 2 << 10;
/// Maximum stored size of a value whose read warms the system's page cache, bytes.
const WARMING_VALUE_BYTES_MAX: u32 = 2 << 10;
/// Size of the extent that is read ahead around a short value that misses the system's page cache, bytes.
const EXTENT_BYTES: u64 = 128 << 10;
/// Limit on the total bytes of extents read since the store was opened, in multiples of the block cache's
/// size. Those reads are wasted if the store exceeds memory.
const WARMED_CACHES: u64 = 16;

impl Engine {
    /// Makes the value cache share the block cache's budget.
    pub(crate) fn enable_value_cache(&mut self) {
        self.value_cache = ValueCache::new(self.options.block_cache_bytes);
        self.divide_cache();
    }

    /// Gives the block cache room for all tables, up to three quarters of the budget, and values the rest. The
    /// index comes first because one block serves many keys. Call it when the tables have changed.
    pub(super) fn divide_cache(&self) {
        let budget = self.value_cache.budget_bytes();
        if budget > 0 {
            // The margin is for the block cache's shards, which fill unevenly.
            let index_bytes = (self.view().table_bytes() + budget / 16).min(budget / 4 * 3);
            self.cache.set_capacity(index_bytes);
            self.value_cache.resize(budget - index_bytes);
        }
    }

    /// Reads and decompresses a value, using the value cache.
    ///
    /// # Errors
    /// As [`Engine::value`].
    pub(crate) fn cached_value(&self, value: Value) -> Result<Bytes> {
        let pointer = match value {
            Value::Inline(bytes) => return Ok(bytes),
            Value::Pointer(pointer) => pointer,
        };
        let cached = self.value_cache.read().get(&pointer).map(owned);
        match cached {
            Some(stored) => Ok(self.decompressed(&pointer, &stored)?.unwrap_or(stored)),
            None => self.missed_value(&pointer),
        }
    }

    /// As [`Engine::cached_value`], but lends the value to `read`. A short cached value needs no allocation.
    pub(crate) fn lend_value<T>(&self, value: &Value, read: impl FnOnce(&[u8]) -> T) -> Result<T> {
        let pointer = match value {
            Value::Inline(bytes) => return Ok(read(bytes)),
            Value::Pointer(pointer) => pointer,
        };
        let mut stored = SmallVec::<[u8; STACK_BYTES]>::new();
        let is_cached =
            self.value_cache.read().get(pointer).map(|cached| stored.extend_from_slice(cached)).is_some();
        let value =
            if is_cached { self.decompressed(pointer, &stored)? } else { Some(self.missed_value(pointer)?) };
        Ok(read(value.as_deref().unwrap_or(&stored)))
    }

    /// Reads and decompresses a value that has missed the cache, and offers it to the cache.
    pub(super) fn missed_value(&self, pointer: &Pointer) -> Result<Bytes> {
        let Some(stored) = self.read_stored(pointer).filter(|stored| pointer.leads_to(stored)) else {
            return self.value(&Value::Pointer(*pointer)).map(|bytes| owned(&bytes));
        };
        self.value_cache.offer(pointer, &stored);
        Ok(self.decompressed(pointer, &stored)?.unwrap_or(stored))
    }

    /// Decompresses a value's verified bytes; `None` if they are not compressed.
    ///
    /// # Errors
    /// [`Error::Corrupt`](crate::Error::Corrupt) if they do not decompress.
    #[inline]
    pub(super) fn decompressed(&self, pointer: &Pointer, stored: &[u8]) -> Result<Option<Bytes>> {
        let Some(compression) = pointer.compression() else { return Ok(None) };
        self.noted(self.values.dictionaries.decompress(stored, compression, &mut None)).map(Some)
    }

    /// The unverified bytes of a value, from the log's tail or a file; `None` if they cannot be read.
    fn read_stored(&self, pointer: &Pointer) -> Option<Bytes> {
        match self.values.locate(pointer)? {
            Location::Memory(bytes) => Some(owned(&bytes)),
            Location::File { file, synced_len } => {
                let offset = u64::from(pointer.offset);
                if offset + u64::from(pointer.len) > synced_len {
                    return None;
                }
                let mut stored = vec![0; pointer.len as usize];
                self.read_warming(&*file, synced_len, offset, &mut stored).ok()?;
                Some(stored.into())
            }
        }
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
        if value.len() <= WARMING_VALUE_BYTES_MAX as usize && warmed.load(Ordering::Relaxed) < budget {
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
}

#[cfg(test)]
mod tests {
    use std::io::{self, IoSlice};
    use std::sync::Arc;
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
