//! A split-block bloom filter: does a table or memtable hold any version of this key?
//!
//! A key sets one bit in each of the eight words of one 32-byte block, so a question costs one cache line.
//! About ten bits a key give one false yes in a hundred. There is no false no.
//!
//! LAYOUT: blocks of eight words u32, little-endian; their number is a power of two.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::encoding::fields::Reason;
use crate::types::Space;

/// Odd numbers that spread one 32-bit hash over eight words (those of Apache Parquet).
const SALT: [u32; 8] =
    [0x47b6_137b, 0x4497_4d91, 0x8824_ad5b, 0xa2b7_289d, 0x7054_95c7, 0x2df1_424b, 0x9efc_4947, 0x5c6b_fb31];
const BLOCK_BYTES: usize = 32;
const BITS_PER_KEY: u64 = 10;
/// Maximum number of blocks in a bloom filter: 128 MiB, enough for 100 million keys. With more keys, the false positive rate grows.
const BLOCKS_MAX: u64 = 1 << 22;

/// The hash of a key, used both to build and to query a filter.
pub(crate) fn hash(space: Space, key: &[u8]) -> u64 {
    xxh3_64_with_seed(key, space as u64)
}

/// A bloom filter of a table's keys.
#[derive(Debug)]
pub(crate) struct Filter {
    /// The filter in its on-disk encoding, so that startup copies nothing. Invariant: the number of blocks is a power of two.
    bytes: Bytes,
}

/// A bloom filter to which keys can be added, for a memtable. The default one has no size, and admits every key.
#[derive(Debug, Default)]
pub(crate) struct MutableFilter {
    blocks: Vec<[u32; 8]>,
}

/// Builds the encoded bloom filter for the keys with these hashes. Inserting them all in one loop lets the cache misses overlap.
pub(crate) fn build(hashes: &[u64]) -> Vec<u8> {
    let mut filter = MutableFilter::new(hashes.len() as u64);
    hashes.iter().for_each(|hash| filter.insert_hash(*hash));
    filter.blocks.iter().flatten().flat_map(|word| word.to_le_bytes()).collect()
}

impl MutableFilter {
    /// Creates an empty filter for about this many keys. More keys raise the false positive rate.
    pub(crate) fn new(keys: u64) -> Self {
        MutableFilter { blocks: vec![[0; 8]; usize::try_from(blocks_for(keys)).expect("bounded")] }
    }

    #[inline]
    pub(crate) fn insert(&mut self, space: Space, key: &[u8]) {
        if !self.blocks.is_empty() {
            self.insert_hash(hash(space, key));
        }
    }

    #[inline]
    pub(crate) fn may_contain(&self, space: Space, key: &[u8]) -> bool {
        self.blocks.is_empty() || {
            let hash = hash(space, key);
            has_bits(self.blocks[block_of(hash, self.blocks.len())], hash)
        }
    }

    fn insert_hash(&mut self, hash: u64) {
        let index = block_of(hash, self.blocks.len());
        for (word, mask) in self.blocks[index].iter_mut().zip(masks(hash)) {
            *word |= mask;
        }
    }
}

impl Filter {
    /// Decodes a bloom filter. Fails if its size is invalid.
    pub(crate) fn decode(bytes: Bytes) -> Result<Self, Reason> {
        if bytes.len() < BLOCK_BYTES || !bytes.len().is_power_of_two() {
            return Err("invalid filter size");
        }
        Ok(Filter { bytes })
    }

    /// Whether the table may contain the key with this hash.
    #[inline]
    pub(crate) fn may_contain(&self, hash: u64) -> bool {
        let (blocks, _) = self.bytes.as_chunks::<BLOCK_BYTES>();
        let (words, _) = blocks[block_of(hash, blocks.len())].as_chunks();
        has_bits(words.iter().copied().map(u32::from_le_bytes), hash)
    }
}

#[inline]
fn has_bits(words: impl IntoIterator<Item = u32>, hash: u64) -> bool {
    // Without branches, so that the CPU can overlap the cache misses of several keys.
    words.into_iter().zip(masks(hash)).fold(0, |missing, (word, mask)| missing | mask & !word) == 0
}

fn block_of(hash: u64, blocks: usize) -> usize {
    usize::try_from(((hash >> 32) * blocks as u64) >> 32).expect("below the number of blocks")
}

fn blocks_for(keys: u64) -> u64 {
    keys.saturating_mul(BITS_PER_KEY)
        .div_ceil(8 * BLOCK_BYTES as u64)
        .clamp(1, BLOCKS_MAX)
        .next_power_of_two()
}

fn masks(hash: u64) -> impl Iterator<Item = u32> {
    let low = hash as u32;
    SALT.into_iter().map(move |salt| 1 << (low.wrapping_mul(salt) >> 27))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_is_no_false_no_and_few_false_yeses() {
        for (keys, why) in [(1u32, "one key"), (1000, "many blocks")] {
            let bytes = build(&(0..keys).map(|key| hash(Space::Kv, &key.to_le_bytes())).collect::<Vec<_>>());
            assert!(bytes.len() as u64 <= 4 * (u64::from(keys) * BITS_PER_KEY / 8 + 32), "{why}");
            let filter = Filter::decode(bytes.into()).unwrap();
            for key in 0..keys {
                assert!(filter.may_contain(hash(Space::Kv, &key.to_le_bytes())), "{why}: {key}");
            }
            let wrong = (keys..keys + 10_000)
                .filter(|key| filter.may_contain(hash(Space::Kv, &key.to_le_bytes())))
                .count();
            assert!(wrong < 400, "{why}: {wrong} of 10000");
        }
    }

    #[test]
    fn a_mutable_filter_admits_the_keys_that_were_added() {
        for (mut filter, want, why) in [
            (MutableFilter::new(1000), 1000..1100, "few others"),
            (MutableFilter::default(), 10_000..10_001, "all, without a size"),
        ] {
            (0..1000u32).for_each(|key| filter.insert(Space::Kv, &key.to_le_bytes()));
            let is_admitted = |key: &u32| filter.may_contain(Space::Kv, &key.to_le_bytes());
            assert!((0..1000).all(|key| is_admitted(&key)), "{why}");
            assert!(want.contains(&(0..10_000).filter(is_admitted).count()), "{why}");
        }
    }

    #[test]
    fn spaces_differ_and_wrong_sizes_are_refused() {
        assert_ne!(hash(Space::Kv, b"a"), hash(Space::Lease, b"a"));
        for len in [0, 31, 33, 96] {
            assert!(Filter::decode(vec![0; len].into()).is_err(), "{len} bytes");
        }
    }
}
