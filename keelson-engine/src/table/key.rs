//! Key comparisons that avoid misses of the CPU's cache.
//!
//! Reading a key through a pointer usually misses the cache. So short keys are stored in place, and a search
//! first compares *heads*: eight bytes of each key, as a number.

use std::cmp::Ordering;
use std::ops::Range;

use bytes::Bytes;
use smallvec::SmallVec;

/// An owned key, which needs no allocation if it is short.
pub(crate) type Key = SmallVec<[u8; 32]>;

/// Number of 8-byte key prefixes (heads) in one CPU cache line.
pub(crate) const LINE_HEADS: usize = 8;
/// Maximum number of 8-byte key prefixes to search linearly, by cache line. More are binary-searched.
const SCANNED_HEADS_MAX: usize = 17 * LINE_HEADS;

/// The first eight bytes as a number that sorts as they do. A shorter key is padded with zeros.
#[inline]
pub(crate) fn head(key: &[u8]) -> u64 {
    match key.first_chunk() {
        Some(bytes) => u64::from_be_bytes(*bytes),
        None => {
            // Two or three loads, which may overlap, cover each length without a loop.
            let (len, byte) = (key.len(), |at: usize| u64::from(key[at]) << (56 - 8 * at));
            match (key.first_chunk(), key.last_chunk()) {
                (Some(first), Some(last)) => {
                    u64::from(u32::from_be_bytes(*first)) << 32
                        | u64::from(u32::from_be_bytes(*last)) << (64 - 8 * len)
                }
                _ if len == 0 => 0,
                _ => byte(0) | byte(len / 2) | byte(len - 1),
            }
        }
    }
}

/// Loads the first cache lines of `bytes`. In a tight loop, the misses of several calls overlap.
#[inline]
pub(crate) fn prefetch(bytes: &[u8]) {
    let byte = |at: usize| bytes.get(at.min(bytes.len().saturating_sub(1))).copied().unwrap_or(0);
    std::hint::black_box(byte(0) ^ byte(64) ^ byte(128) ^ byte(192));
}

/// Copies `bytes` into their own allocation, with fewer steps than [`Bytes::copy_from_slice`].
#[inline]
pub(crate) fn owned(bytes: &[u8]) -> Bytes {
    Box::<[u8]>::from(bytes).into()
}

/// Length of the common prefix.
pub(crate) fn common(a: &[u8], b: &[u8]) -> usize {
    let words = a.as_chunks::<8>().0.iter().zip(b.as_chunks::<8>().0);
    let same = 8 * words.take_while(|(a, b)| a == b).count();
    same + a[same..].iter().zip(&b[same..]).take_while(|(a, b)| a == b).count()
}

/// Narrows a search for `key` among sorted keys to the positions that need a full comparison: earlier keys
/// are smaller, and later keys are greater. All keys start with `prefix`, and `heads` has the next eight
/// bytes of each.
#[inline]
pub(crate) fn candidates(prefix: &[u8], heads: &[u64], key: &[u8]) -> Range<usize> {
    let (start, rest) = key.split_at(prefix.len().min(key.len()));
    // Scattered keys share no prefix, and need no call of `memcmp`.
    match if prefix.is_empty() { Ordering::Equal } else { start.cmp(prefix) } {
        Ordering::Less => return 0..0,
        Ordering::Greater => return heads.len()..heads.len(),
        Ordering::Equal => {}
    }
    let head = head(rest);
    let from = if heads.len() <= SCANNED_HEADS_MAX {
        // The CPU runs ahead of these comparisons, so their cache misses overlap. Those of a binary search do not.
        let (lines, _) = heads.as_chunks::<LINE_HEADS>();
        let before = LINE_HEADS * lines.iter().take_while(|line| line[LINE_HEADS - 1] < head).count();
        before + heads[before..].iter().take_while(|other| **other < head).count()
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

    #[test]
    fn a_short_key_is_padded_with_zeros() {
        let key = [1, 2, 3, 4, 5, 6, 7, 8, 9];
        for len in 0..=key.len() {
            let padded = std::array::from_fn(|at| if at < len { key[at] } else { 0 });
            assert_eq!(head(&key[..len]), u64::from_be_bytes(padded), "{len} bytes");
        }
    }

    proptest! {
        #![proptest_config(tiers::proptest(32))]
        #[test]
        fn a_common_prefix_ends_at_the_first_difference(
            prefix in vec(any::<u8>(), 0..30),
            a in vec(any::<u8>(), 0..20),
            b in vec(any::<u8>(), 0..20),
        ) {
            let want = prefix.len() + a.iter().zip(&b).take_while(|(a, b)| a == b).count();
            prop_assert_eq!(common(&[&prefix[..], &a].concat(), &[&prefix[..], &b].concat()), want);
        }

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
