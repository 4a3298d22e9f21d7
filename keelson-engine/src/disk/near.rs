//! Coalesces reads of nearby byte ranges in one file into a single read.

use std::ops::Range;

use bytes::Bytes;

/// Ranges at most this many bytes apart share a read. A read from the page cache costs about as much as
/// copying this many bytes, and a read from disk costs more.
pub(crate) const GAP_MAX: u64 = 8 << 10;
/// Maximum bytes of one read, unless a single range is longer.
const READ_MAX: u64 = 256 << 10;

/// A read that covers several ranges.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Together {
    /// Number of ranges that the read covers.
    pub(crate) count: usize,
    /// End offset of the read.
    pub(crate) end: u64,
    /// Whether most of the read is gaps between the ranges.
    is_sparse: bool,
}

/// Plans one read that covers as many leading `places` as `GAP_MAX` and `READ_MAX` allow. They are
/// `(offset, length)` pairs sorted by offset.
///
/// # Panics
/// If `places` is empty.
pub(crate) fn together(mut places: impl Iterator<Item = (u64, u64)>) -> Together {
    let (start, len) = places.next().expect("there are places");
    let (mut count, mut end, mut wanted) = (1, start + len, len);
    for (offset, len) in places {
        let next_end = end.max(offset + len);
        if offset > end + GAP_MAX || next_end - start > READ_MAX {
            break;
        }
        (count, end, wanted) = (count + 1, next_end, wanted + len);
    }
    Together { count, end, is_sparse: wanted * 2 < end - start }
}

impl Together {
    /// Extracts one range from the bytes that were read. Shares their buffer, unless most of that buffer is
    /// gaps.
    pub(crate) fn part(&self, read: &Bytes, place: Range<usize>) -> Bytes {
        if self.is_sparse { Bytes::copy_from_slice(&read[place]) } else { read.slice(place) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbours_are_read_together() {
        for (places, want, why) in [
            (&[(0, 10)][..], (1, 10, false), "one"),
            (&[(0, 10), (20, 10), (100_000, 1)], (2, 30, false), "the third is far"),
            (&[(0, 10), (1000, 10)], (2, 1010, true), "little of it is wanted"),
            (&[(0, 100), (10, 5), (20, 200)], (3, 220, false), "they may overlap"),
            (&[(0, 1 << 20), (1 << 20, 1)], (1, 1 << 20, false), "a long one stands alone"),
            (&[(0, 200 << 10), (200 << 10, 100 << 10)], (1, 200 << 10, false), "too much for one read"),
        ] {
            let (count, end, is_sparse) = want;
            assert_eq!(together(places.iter().copied()), Together { count, end, is_sparse }, "{why}");
        }
    }
}
