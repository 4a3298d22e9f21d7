//! Coalesces reads of nearby byte ranges in one file into a single read.

use std::ops::Range;

use bytes::Bytes;

/// A read from the system's cache costs as much as copying about so many bytes more, one from a disk more than that: places
/// closer together are read in one go.
const GAP_MAX: u64 = 8 << 10;
/// Bytes of one read at most, but for a single longer place.
const READ_MAX: u64 = 256 << 10;

/// What one read is to fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Together {
    /// How many of the places.
    pub(crate) count: usize,
    /// Where it ends.
    pub(crate) end: u64,
    /// Whether most of it lies between the places.
    is_sparse: bool,
}

/// Plans a read of the first of `places`: offset and length, by ascending offsets.
///
/// # Panics
/// If there are none.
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
    /// A place in what was read. Shares its memory, unless that would keep much more than the places have.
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
