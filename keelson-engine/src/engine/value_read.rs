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

/// Maximum stored size of a short value, bytes. It is read without an allocation of its own, and its read warms
/// the system's page cache.
pub(super) const SHORT_BYTES_MAX: usize = 2 << 10;
/// After this many short values in a row were in the system's page cache, only one read in this many tests for
/// that. A plain read is a cheaper system call.
const READS_PER_TEST: u64 = 16;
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
            let (table_bytes, index_bytes_max) = (self.view().table_bytes(), budget / 4 * 3);
            // The block cache's shards fill unevenly, so they need a margin. Only the blocks of replaced tables
            // can take memory for it, until their last reader ends.
            self.cache.set_capacity((table_bytes + table_bytes / 2 + budget / 16).min(index_bytes_max));
            self.value_cache.resize(budget - table_bytes.min(index_bytes_max));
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

    /// As [`Engine::cached_value`], but lends the value to `read`. A short value needs no allocation.
    pub(crate) fn lend_value<T>(&self, value: &Value, read: impl FnOnce(&[u8]) -> T) -> Result<T> {
        let pointer = match value {
            Value::Inline(bytes) => return Ok(read(bytes)),
            Value::Pointer(pointer) => pointer,
        };
        let mut stored = SmallVec::<[u8; SHORT_BYTES_MAX]>::new();
        let mut is_stored =
            self.value_cache.read().get(pointer).map(|cached| stored.extend_from_slice(cached)).is_some();
        if !is_stored {
            stored.resize(pointer.len as usize, 0);
            is_stored = self.read_stored(pointer, &mut stored);
        }
        let value =
            if is_stored { self.decompressed(pointer, &stored)? } else { Some(self.reread(pointer)?) };
        Ok(read(value.as_deref().unwrap_or(&stored)))
    }

    /// Reads and decompresses a value that has missed the cache.
    pub(super) fn missed_value(&self, pointer: &Pointer) -> Result<Bytes> {
        let mut stored = vec![0; pointer.len as usize];
        if !self.read_stored(pointer, &mut stored) {
            return self.reread(pointer);
        }
        Ok(self.decompressed(pointer, &stored)?.unwrap_or_else(|| stored.into()))
    }

    /// Reads a value's stored bytes from the log's tail or a file, verifies them, and offers them to the cache.
    /// Returns `false` if that fails.
    pub(super) fn read_stored(&self, pointer: &Pointer, stored: &mut [u8]) -> bool {
        let offset = u64::from(pointer.offset);
        let is_read = match self.values.locate(pointer) {
            Some(Location::Memory(bytes)) => {
                stored.copy_from_slice(&bytes);
                true
            }
            Some(Location::File { file, synced_len }) => {
                offset + u64::from(pointer.len) <= synced_len
                    && self.read_warming(&*file, synced_len, offset, stored).is_ok()
            }
            None => false,
        };
        let is_verified = is_read && pointer.leads_to(stored);
        if is_verified {
            self.value_cache.offer(pointer, stored);
        }
        is_verified
    }

    /// Repeats a read that has failed, in the way that reports the cause.
    #[cold]
    pub(super) fn reread(&self, pointer: &Pointer) -> Result<Bytes> {
        self.value(&Value::Pointer(*pointer)).map(|bytes| owned(&bytes))
    }

    /// Decompresses a value's verified bytes; `None` if they are not compressed.
    ///
    /// # Errors
    /// [`Error::Corrupt`](crate::Error::Corrupt) if they do not decompress.
    #[inline]
    pub(super) fn decompressed(&self, pointer: &Pointer, stored: &[u8]) -> Result<Option<Bytes>> {
        let Some(compression) = pointer.compression else { return Ok(None) };
        self.noted(self.values.dictionaries.decompress(stored, compression, &mut None)).map(Some)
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
        if value.len() <= SHORT_BYTES_MAX && warmed.load(Ordering::Relaxed) < budget {
            let warm_reads = self.counters.warm_reads.fetch_add(1, Ordering::Relaxed);
            if warm_reads > READS_PER_TEST && !warm_reads.is_multiple_of(READS_PER_TEST) {
                return file.read_at(offset, value);
            }
            if file.read_cached_at(offset, value)? {
                return Ok(());
            }
            self.counters.warm_reads.store(0, Ordering::Relaxed);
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

    use std::sync::Arc;

    use super::*;
    use crate::disk::observed::ObservedDisk;
    use crate::disk::{Disk as _, MemoryDisk};
    use crate::engine::Options;

    #[test]
    fn cold_short_values_load_their_extents_within_a_budget() {
        let options = Options { block_cache_bytes: 2 * EXTENT_BYTES / WARMED_CACHES, ..Options::default() };
        let engine = Engine::open(Arc::new(MemoryDisk::new()), options).unwrap().engine;
        let disk = ObservedDisk::cold();
        disk.memory.put_file("file", vec![7; 2 * EXTENT_BYTES as usize]);
        let file = disk.open("file").unwrap();
        for (offset, len, extra, why) in [
            (10, 5000, 0, "a long value"),
            (10, 100, EXTENT_BYTES, "a short value"),
            (EXTENT_BYTES + 10, 100, 500, "the synced part ends early"),
            (10, 100, 0, "the budget is used up"),
        ] {
            let mut value = vec![0; len];
            engine.read_warming(&*file, EXTENT_BYTES + 500, offset, &mut value).unwrap();
            assert_eq!((disk.take_reads().bytes, value), (len as u64 + extra, vec![7; len]), "{why}");
        }
    }
}
