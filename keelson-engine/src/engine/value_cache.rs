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
//! * `places` has exactly the `locations` of all chunks.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};

use parking_lot::{RwLock, RwLockReadGuard};

use crate::types::Pointer;

/// Maximum size of a chunk, bytes. Offsets in a chunk have 16 bits.
const CHUNK_BYTES_MAX: u64 = 64 << 10;
/// Minimum number of chunks in the budget that the cache shares with the index.
const CHUNKS_MIN: u64 = 16;
/// Approximate memory of a value's entries in `places` and `locations`, bytes.
const ENTRY_BYTES: u64 = 40;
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
    /// Fingerprints of recent misses, each in the set that its hash selects.
    misses: OnceLock<Box<[[AtomicU16; SET_MISSES]]>>,
    /// Number of misses that were recorded, as the source of randomness.
    recorded: AtomicU64,
}

/// The cached values.
#[derive(Debug, Default)]
pub(super) struct Content {
    places: HashMap<u64, Place, BuildHasherDefault<LocationHasher>>,
    /// Oldest first.
    chunks: VecDeque<Chunk>,
    /// The number of the oldest chunk. Numbers wrap around.
    first_chunk: u32,
    /// Memory of the chunks and entries. Invariant: bytes <= bytes_max.
    bytes: u64,
    bytes_max: u64,
}

#[derive(Debug)]
struct Chunk {
    values: Vec<u8>,
    locations: Vec<u64>,
}

#[derive(Debug, Clone, Copy)]
struct Place {
    chunk: u32,
    offset: u16,
    len: u16,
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
        let mut content = self.content.write();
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
        let is_short = (1..=self.chunk_bytes() / 4).contains(&stored.len());
        if is_short && (!self.is_full.load(Ordering::Relaxed) || self.has_missed_before(pointer)) {
            let mut content = self.content.write();
            content.insert(pointer.location(), stored, self.chunk_bytes());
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
        if set.iter().any(|slot| slot.load(Ordering::Relaxed) == hash as u16) {
            return true;
        }
        // A random slot: values that are read in a cycle could otherwise displace each other for ever.
        let random = mix(hash ^ self.recorded.fetch_add(1, Ordering::Relaxed));
        set[random as usize % SET_MISSES].store(hash as u16, Ordering::Relaxed);
        false
    }

    fn evict(&self, content: &mut Content) {
        while content.bytes > content.bytes_max {
            let chunk = content.chunks.pop_front().expect("only chunks take memory");
            content.first_chunk = content.first_chunk.wrapping_add(1);
            content.bytes -= self.chunk_bytes() as u64 + ENTRY_BYTES * chunk.locations.len() as u64;
            for location in &chunk.locations {
                content.places.remove(location);
            }
            self.is_full.store(true, Ordering::Relaxed);
        }
    }
}

impl Content {
    /// The stored bytes of a value, if they are cached.
    #[inline]
    pub(super) fn get(&self, pointer: &Pointer) -> Option<&[u8]> {
        let place = self.places.get(&pointer.location()).filter(|place| pointer.len == place.len.into())?;
        let chunk = &self.chunks[place.chunk.wrapping_sub(self.first_chunk) as usize];
        Some(&chunk.values[place.offset.into()..][..place.len.into()])
    }

    fn insert(&mut self, location: u64, stored: &[u8], chunk_bytes: usize) {
        let Entry::Vacant(entry) = self.places.entry(location) else { return };
        if self.chunks.back().is_none_or(|chunk| chunk.values.len() + stored.len() > chunk_bytes) {
            self.chunks.push_back(Chunk { values: Vec::with_capacity(chunk_bytes), locations: Vec::new() });
            self.bytes += chunk_bytes as u64;
        }
        let number = self.first_chunk.wrapping_add(self.chunks.len() as u32 - 1);
        let chunk = self.chunks.back_mut().expect("there is a chunk with room");
        entry.insert(Place { chunk: number, offset: chunk.values.len() as u16, len: stored.len() as u16 });
        chunk.values.extend_from_slice(stored);
        chunk.locations.push(location);
        self.bytes += ENTRY_BYTES;
    }
}

/// Hashes a location with one multiplication.
#[derive(Debug, Default)]
struct LocationHasher(u64);

impl Hasher for LocationHasher {
    fn write(&mut self, _: &[u8]) {
        unreachable!("a location is a u64")
    }

    #[inline]
    fn write_u64(&mut self, location: u64) {
        self.0 = mix(location);
    }

    #[inline]
    fn finish(&self) -> u64 {
        self.0
    }
}

#[inline]
fn mix(location: u64) -> u64 {
    let product = u128::from(location) * 0x9e37_79b9_7f4a_7c15;
    (product >> 64) as u64 ^ product as u64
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
            let pointer = Pointer { file, offset, len: value.len() as u32, crc: 0 };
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
        cache.content.write().first_chunk = u32::MAX - 3;
        for bytes_max in [BYTES, BYTES / 4, 0, BYTES / 2] {
            cache.resize(bytes_max);
            assert!(cache.read().bytes <= bytes_max);
            misses(&cache, 0..10_000);
            let content = cache.read();
            assert!((bytes_max / 2..=bytes_max).contains(&content.bytes), "{} of {bytes_max}", content.bytes);
            let locations: usize = content.chunks.iter().map(|chunk| chunk.locations.len()).sum();
            assert_eq!(content.places.len(), locations);
        }
    }
}
