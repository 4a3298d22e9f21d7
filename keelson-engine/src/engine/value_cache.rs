//! Caches single values for the embedded API. It knows no files: `value_read` fills it.
//!
//! Values are appended to CHUNKS, and the oldest chunk is evicted as a whole. So a value costs no allocation,
//! and a hit writes nothing but the lock. A scan looks many values up under one acquisition of the lock,
//! which lets their misses of the CPU's cache overlap.
//!
//! Until the cache is full, it admits every value. Then it admits a value only if that has missed shortly
//! before. A hot set thus gets in within a few passes, while a long scan evicts next to nothing.
//!
//! INVARIANTS
//! * A cached value has passed its checksum. It is kept as it is stored, so it may be compressed.
//! * A value is keyed by its [location](Pointer::location). File IDs are never reused, so the values of a
//!   released file cannot be mistaken for others; they stay until their chunk is evicted.
//! * `places` has exactly the records of all chunks.
//!
//! LAYOUT of a record in a chunk (little-endian): `| location u64 | len u16 | stored bytes |`

mod places;

use std::collections::VecDeque;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};

use parking_lot::{RwLock, RwLockReadGuard};

use self::places::{PLACE_BITS, Places};
use crate::table::key::prefetch;
use crate::types::Pointer;

/// Maximum number of values to prefetch at once.
pub(super) const PREFETCHED_MAX: usize = 32;
/// The low bits of a record's place, which are its offset in its chunk. The others number the chunk.
const OFFSET_BITS: u32 = 16;
const CHUNK_BYTES_MAX: u64 = 1 << OFFSET_BITS;
/// Chunk numbers wrap around at this one.
const CHUNKS_MAX: u64 = 1 << (PLACE_BITS - OFFSET_BITS);
const HEADER_BYTES: usize = 10;
/// Minimum number of chunks in the budget that the cache shares with the index.
const CHUNKS_MIN: u64 = 16;
/// Average memory of a record's entry in `places`, bytes.
const ENTRY_BYTES: u64 = 16;
/// One miss is remembered for each this many bytes of the budget.
const BYTES_PER_MISS: u64 = 1 << 10;
/// Misses in one set of `misses`.
const SET_MISSES: usize = 4;

/// A cache of verified values. The default one admits nothing.
#[derive(Debug, Default)]
pub(super) struct ValueCache {
    content: RwLock<Content>,
    /// The budget that the cache shares with the index, bytes.
    budget_bytes: u64,
    /// Whether a chunk was evicted since the capacity last grew.
    is_full: AtomicBool,
    /// Fingerprints of recent misses, each in the set that its hash selects; 0 in an empty slot.
    misses: OnceLock<Box<[[AtomicU16; SET_MISSES]]>>,
    /// Number of fingerprints that were replaced, as the source of randomness.
    replaced: AtomicU64,
}

/// The cached values.
#[derive(Debug, Default)]
pub(super) struct Content {
    places: Places,
    /// The records, oldest first.
    chunks: VecDeque<Vec<u8>>,
    /// Number of chunks that were evicted.
    evicted: u64,
    /// Memory of the chunks and entries. Invariant: bytes <= bytes_max.
    bytes: u64,
    bytes_max: u64,
}

impl ValueCache {
    /// Creates a cache without capacity. [`ValueCache::resize`] gives it a part of `budget_bytes`.
    pub(super) fn new(budget_bytes: u64) -> Self {
        ValueCache { budget_bytes, ..ValueCache::default() }
    }

    pub(super) fn budget_bytes(&self) -> u64 {
        self.budget_bytes
    }

    /// Sets the capacity, and evicts what exceeds it.
    pub(super) fn resize(&self, bytes_max: u64) {
        let (mut content, bytes_max) =
            (self.content.write(), bytes_max.min(CHUNKS_MAX / 2 * CHUNK_BYTES_MAX));
        if bytes_max > content.bytes_max {
            self.is_full.store(false, Ordering::Relaxed);
        }
        content.bytes_max = bytes_max;
        self.evict(&mut content);
    }

    /// Locks the cache for lookups. Insertions wait meanwhile, so copy the values out and drop the guard.
    #[inline]
    pub(super) fn read(&self) -> RwLockReadGuard<'_, Content> {
        self.content.read()
    }

    /// Reports a miss with the value's verified bytes, and caches them if the admission policy allows.
    #[inline]
    pub(super) fn offer(&self, pointer: &Pointer, stored: &[u8]) {
        let is_short = HEADER_BYTES + stored.len() <= self.chunk_bytes() / 4;
        if is_short && (!self.is_full.load(Ordering::Relaxed) || self.has_missed_before(pointer)) {
            let mut content = self.content.write();
            content.insert(pointer, stored, self.chunk_bytes());
            self.evict(&mut content);
        }
    }

    fn chunk_bytes(&self) -> usize {
        (self.budget_bytes / CHUNKS_MIN).min(CHUNK_BYTES_MAX) as usize
    }

    /// Whether an earlier miss of this value is still remembered. If not, records this one.
    fn has_missed_before(&self, pointer: &Pointer) -> bool {
        let sets = self.misses.get_or_init(|| {
            (0..=self.budget_bytes / BYTES_PER_MISS / SET_MISSES as u64).map(|_| Default::default()).collect()
        });
        let hash = mix(pointer.location());
        let set = &sets[((u128::from(hash) * sets.len() as u128) >> 64) as usize];
        let slot_with = |fingerprint| set.iter().find(|slot| slot.load(Ordering::Relaxed) == fingerprint);
        let fingerprint = ((hash >> 16) as u16).max(1);
        if let Some(slot) = slot_with(fingerprint) {
            slot.store(0, Ordering::Relaxed);
            return true;
        }
        // In any fixed order of replacement, values that are read in a cycle could displace each other for ever.
        let random =
            || &set[(mix(self.replaced.fetch_add(1, Ordering::Relaxed)) >> 32) as usize % SET_MISSES];
        slot_with(0).unwrap_or_else(random).store(fingerprint, Ordering::Relaxed);
        false
    }

    fn evict(&self, content: &mut Content) {
        while content.bytes > content.bytes_max {
            content.evict_chunk(self.chunk_bytes());
            self.is_full.store(true, Ordering::Relaxed);
        }
    }
}

impl Content {
    /// The stored bytes of a value, if they are cached.
    #[inline]
    pub(super) fn get(&self, pointer: &Pointer) -> Option<&[u8]> {
        let wanted = (pointer.location(), pointer.len as usize);
        self.candidates(pointer)
            .find(|record| header(record) == Some(wanted))
            .map(|record| &record[HEADER_BYTES..])
    }

    /// Loads up to [`PREFETCHED_MAX`] values into the CPU's cache. No load depends on a record's bytes, so the misses overlap.
    #[inline]
    pub(super) fn prefetch<'p>(&self, pointers: impl Iterator<Item = &'p Pointer> + Clone) {
        pointers.clone().for_each(|pointer| self.places.prefetch(mix(pointer.location())));
        let mut records = [&[][..]; PREFETCHED_MAX];
        for (record, pointer) in records.iter_mut().zip(pointers) {
            *record = self.candidates(pointer).next().unwrap_or_default();
        }
        records.into_iter().filter(|record| !record.is_empty()).for_each(prefetch);
    }

    /// The bytes that may be the record of a value.
    #[inline]
    fn candidates(&self, pointer: &Pointer) -> impl Iterator<Item = &[u8]> {
        let len = HEADER_BYTES + pointer.len as usize;
        self.places.find(mix(pointer.location())).filter_map(move |place| {
            let chunk = (place >> OFFSET_BITS).wrapping_sub(self.evicted) % CHUNKS_MAX;
            self.chunks[chunk as usize][(place % CHUNK_BYTES_MAX) as usize..].get(..len)
        })
    }

    fn insert(&mut self, pointer: &Pointer, stored: &[u8], chunk_bytes: usize) {
        if self.get(pointer).is_some() {
            return;
        }
        if self.chunks.back().is_none_or(|chunk| chunk.len() + HEADER_BYTES + stored.len() > chunk_bytes) {
            self.chunks.push_back(Vec::with_capacity(chunk_bytes));
            self.bytes += chunk_bytes as u64;
        }
        let number = self.evicted + self.chunks.len() as u64 - 1;
        let chunk = self.chunks.back_mut().expect("there is a chunk with room");
        self.places.insert(mix(pointer.location()), place(number, chunk.len()));
        chunk.extend_from_slice(&pointer.location().to_le_bytes());
        chunk.extend_from_slice(&u16::try_from(stored.len()).expect("it fits in a chunk").to_le_bytes());
        chunk.extend_from_slice(stored);
        self.bytes += ENTRY_BYTES;
    }

    fn evict_chunk(&mut self, chunk_bytes: usize) {
        let (chunk, mut offset) = (self.chunks.pop_front().expect("only chunks take memory"), 0);
        while let Some((location, len)) = header(&chunk[offset..]) {
            self.places.remove(mix(location), place(self.evicted, offset));
            self.bytes -= ENTRY_BYTES;
            offset += HEADER_BYTES + len;
        }
        self.evicted += 1;
        self.bytes -= chunk_bytes as u64;
    }
}

/// The location and the value's length of the record at the start of `bytes`; `None` if they are empty.
#[inline]
fn header(bytes: &[u8]) -> Option<(u64, usize)> {
    let (location, rest) = bytes.split_first_chunk()?;
    Some((u64::from_le_bytes(*location), u16::from_le_bytes(*rest.first_chunk()?).into()))
}

fn place(chunk: u64, offset: usize) -> u64 {
    (chunk % CHUNKS_MAX) << OFFSET_BITS | offset as u64
}

/// Hashes a number.
#[inline]
fn mix(number: u64) -> u64 {
    let product = u128::from(number) * 0x9e37_79b9_7f4a_7c15;
    ((product >> 64) as u64 ^ product as u64).wrapping_mul(0xbf58_476d_1ce4_e5b9)
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use crate::types::FileId;

    const BYTES: u64 = 1 << 20;

    fn cache() -> ValueCache {
        let cache = ValueCache::new(BYTES);
        cache.resize(BYTES);
        cache
    }

    /// Reads these values through the cache, and returns the number of misses.
    fn misses(cache: &ValueCache, numbers: Range<u32>) -> usize {
        let misses = numbers.filter(|number| {
            let value = number.to_le_bytes().repeat(20 + *number as usize % 40);
            let (file, offset) = (FileId::segment(number % 7), number * 300);
            let pointer = Pointer::new(file, offset, value.len() as u32, 0);
            let is_hit = cache.read().get(&pointer).inspect(|cached| assert_eq!(*cached, value)).is_some();
            if !is_hit {
                cache.offer(&pointer, &value);
            }
            !is_hit
        });
        misses.count()
    }

    #[test]
    fn a_hot_set_enters_a_full_cache_and_outlasts_a_scan() {
        let cache = cache();
        misses(&cache, 1000..20_000);
        let passes = [(); 10].map(|()| misses(&cache, 0..1000));
        assert!(passes[0] == 1000 && passes[9] == 0, "{passes:?}");
        misses(&cache, 20_000..60_000);
        assert_eq!(misses(&cache, 0..1000), 0);
    }

    #[test]
    fn the_cache_follows_its_capacity() {
        let cache = cache();
        cache.content.write().evicted = CHUNKS_MAX - 3;
        for bytes_max in [BYTES, BYTES / 4, 0, BYTES / 2] {
            cache.resize(bytes_max);
            assert!(cache.read().bytes <= bytes_max);
            misses(&cache, 0..10_000);
            let content = cache.read();
            assert!((bytes_max / 2..=bytes_max).contains(&content.bytes), "{} of {bytes_max}", content.bytes);
        }
    }
}
