//! Key comparisons that avoid misses of the CPU's cache.
//!
//! Reading a key through a pointer usually misses the cache. So short keys are stored in place, and a search
//! first compares *heads*: eight bytes of each key, as a number.

use std::ops::Range;

use smallvec::SmallVec;

/// An owned key, which needs no allocation if it is short.
pub(crate) type Key = SmallVec<[u8; 32]>;

/// Number of 8-byte key prefixes (heads) in one CPU cache line.
const LINE_HEADS: usize = 8;
/// Maximum number of 8-byte key prefixes to search linearly, by cache line. More are binary-searched.
const SCANNED_HEADS_MAX: usize = 17 * LINE_HEADS;

/// The first eight bytes as a number that sorts as they do. A shorter key is padded with zeros.
#[inline]
pub(crate) fn head(key: &[u8]) -> u64 {
    match key.first_chunk() {
        Some(bytes) => u64::from_be_bytes(*bytes),
        None => key.iter().zip((0..8).rev()).fold(0, |head, (byte, at)| head | u64::from(*byte) << (8 * at)),
    }
}

/// Loads the first cache lines of `bytes`. In a tight loop, the misses of several calls overlap.
#[inline]
pub(crate) fn prefetch(bytes: &[u8]) {
    let byte = |at: usize| bytes.get(at.min(bytes.len().saturating_sub(1))).copied().unwrap_or(0);
    std::hint::black_box(byte(0) ^ byte(64) ^ byte(128) ^ byte(192));
}

/// Length of the common prefix.
pub(crate) fn common(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

/// Narrows a search for `key` among sorted keys to the positions that need a full comparison: earlier keys
/// are smaller, and later keys are greater. All keys start with `prefix`, and `heads` has the next eight
/// bytes of each.
#[inline]
pub(crate) fn candidates(prefix: &[u8], heads: &[u64], key: &[u8]) -> Range<usize> {
    let shared = common(prefix, key);
    if shared < prefix.len() {
        return if key.get(shared) < prefix.get(shared) { 0..0 } else { heads.len()..heads.len() };
    }
    let head = head(&key[shared..]);
    let from = if heads.len() <= SCANNED_HEADS_MAX {
        // These loads are independent, so their cache misses overlap. Those of a binary search do not.
        let lines = heads.chunks_exact(LINE_HEADS).filter(|line| line[LINE_HEADS - 1] < head).count();
        let line = heads[lines * LINE_HEADS..].iter().take(LINE_HEADS);
        lines * LINE_HEADS + line.filter(|other| **other < head).count()
    } else {
        heads.partition_point(|other| *other < head)
    };
    let equal = match heads[from..] {
        [_, second, ..] if second == head => heads[from..].partition_point(|other| *other == head),
        [first, ..] => usize::from(first == head),
        [] => 0,
    };
    from..from + equal
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn only_candidates_need_a_comparison(
            prefix in vec(0u8..2, 0..3),
            mut rests in vec(vec(0u8..2, 0..11), 0..2 * SCANNED_HEADS_MAX),
            wanted in vec(vec(0u8..2, 0..13), 40),
        ) {
            rests.sort();
            let heads: Vec<u64> = rests.iter().map(|rest| head(rest)).collect();
            let keys: Vec<_> = rests.iter().map(|rest| [&prefix[..], rest].concat()).collect();
            for key in wanted {
                let found = candidates(&prefix, &heads, &key);
                prop_assert!(keys[..found.start].iter().all(|other| *other < key));
                prop_assert!(keys[found.end..].iter().all(|other| *other > key));
                prop_assert!(heads[found].iter().all(|other| *other == head(&key[prefix.len()..])));
            }
        }
    }
}
