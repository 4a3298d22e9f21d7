//! Compresses and decompresses single values with zstd, using one context per thread and direction.
//!
//! A zstd frame records its content size, which zstd verifies. The frame has no checksum of its own.

use std::cell::RefCell;
use std::io::Cursor;

use bytes::Bytes;
use zstd::zstd_safe::{CCtx, DCtx};

use super::dictionary::Dictionary;
use super::tables::{BUDGET, Budget};

/// zstd's compression level.
pub(super) const LEVEL: i32 = 1;
/// Minimum length of a value to compress, bytes. Shorter ones save less than the zstd frame and the pointer
/// cost.
pub(super) const VALUE_BYTES_MIN: usize = 128;
/// Number of bytes of a value that [`looks_random`] inspects.
const PROBES: usize = 64;
/// Minimum distinct bytes among the probes for a value to count as random. Among 64 random bytes 57 are
/// distinct on average, with a standard deviation of 2.3. Text and base64 have about 40 at most.
const RANDOM_DISTINCT_MIN: u32 = 49;

thread_local! {
    static COMPRESSION: RefCell<CCtx<'static>> = RefCell::new(CCtx::create());
    static DECOMPRESSION: RefCell<DCtx<'static>> = RefCell::default();
}

/// Whether `value` is probably encrypted or compressed already. It must have at least [`VALUE_BYTES_MIN`]
/// bytes.
pub(super) fn looks_random(value: &[u8]) -> bool {
    let step = value.len() / PROBES;
    let mut seen = [0u8; 256];
    for probe in 0..PROBES {
        // The second term keeps the probes from meeting the same field of each record.
        seen[usize::from(value[probe * step + (probe & 1)])] = 1;
    }
    u32::from(seen.iter().fold(0, |sum: u8, one| sum.wrapping_add(*one))) >= RANDOM_DISTINCT_MIN
}

/// Compresses `value`; `None` if that saves less than an eighth of its bytes.
pub(super) fn compress(value: &[u8], dictionary: Option<&Dictionary>) -> Option<Vec<u8>> {
    compress_within(&BUDGET, value, dictionary)
}

/// As [`compress`], with the `budget` for a dictionary's match tables.
pub(super) fn compress_within(
    budget: &'static Budget,
    value: &[u8],
    dictionary: Option<&Dictionary>,
) -> Option<Vec<u8>> {
    let mut frame = Vec::with_capacity(zstd::zstd_safe::compress_bound(value.len()));
    let written = COMPRESSION.with_borrow_mut(|context| match dictionary {
        Some(dictionary) => match dictionary.for_compression(budget) {
            Some(prepared) => context.compress_using_cdict(&mut frame, value, prepared),
            None => context.compress_using_dict(&mut frame, value, dictionary.content(), LEVEL),
        },
        None => context.compress(&mut frame, value, LEVEL),
    });
    // With room for the worst case, zstd fails only for lack of memory. The value is then stored as it is.
    written.is_ok_and(|len| len <= value.len() - value.len() / 8).then_some(frame)
}

/// Decompresses a zstd frame; `None` unless it yields exactly `len` bytes. Never allocates more than that for
/// the result.
pub(super) fn decompress(frame: &[u8], len: usize, dictionary: Option<&Dictionary>) -> Option<Bytes> {
    let mut value = Vec::with_capacity(len);
    decompress_onto(frame, len, dictionary, &mut value).map(|()| value.into())
}

/// Decompresses `frame` and appends the result to `out`. Returns `None` and appends nothing unless the result
/// is exactly `len` bytes.
pub(super) fn decompress_onto(
    frame: &[u8],
    len: usize,
    dictionary: Option<&Dictionary>,
    out: &mut Vec<u8>,
) -> Option<()> {
    let start = out.len();
    out.reserve(len);
    let written = DECOMPRESSION.with_borrow_mut(|context| {
        let mut end = Cursor::new(&mut *out);
        end.set_position(start as u64);
        match dictionary {
            Some(dictionary) => {
                context.decompress_using_ddict(&mut end, frame, dictionary.for_decompression())
            }
            None => context.decompress(&mut end, frame),
        }
    });
    if written != Ok(len) {
        out.truncate(start);
        return None;
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::compression::examples::{object, random};

    #[test]
    fn random_bytes_are_told_from_objects_and_base64() {
        let random_hits = (0..2000).filter(|seed| looks_random(&random(*seed, 128 + *seed as usize))).count();
        assert!(random_hits >= 1990, "{random_hits} of 2000");
        let base64 = |seed| random(seed, 1000).iter().map(|byte| b'0' + byte % 64).collect::<Vec<u8>>();
        let base64_hits = (0..2000).filter(|seed| looks_random(&base64(*seed))).count();
        assert!(base64_hits <= 10, "{base64_hits} of 2000");
        assert!((0..2000).all(|seed| !looks_random(&object(seed))));
    }

    #[test]
    fn decompression_is_bounded_by_the_recorded_length() {
        let value = vec![b'a'; 1 << 20];
        let frame = compress(&value, None).unwrap();
        assert_eq!(decompress(&frame, value.len(), None).unwrap(), value);
        for len in [0, 100, value.len() - 1, value.len() + 1] {
            assert_eq!(decompress(&frame, len, None), None, "{len} bytes were recorded");
        }
    }

    #[test]
    fn a_value_is_appended_whole_or_not_at_all() {
        let value = vec![b'a'; 1000];
        let frame = compress(&value, None).unwrap();
        let mut out = Vec::with_capacity(10_000);
        out.push(7);
        for (len, want) in [(999, None), (1000, Some(())), (1001, None)] {
            assert_eq!(decompress_onto(&frame, len, None, &mut out), want, "{len} bytes were recorded");
        }
        assert_eq!(out, [&[7][..], &value[..]].concat());
    }

    proptest! {
        #![proptest_config(tiers::proptest(256))]
        #[test]
        fn values_decompress_in_any_order_of_dictionaries(
            reads in prop::collection::vec((0..3usize, prop_oneof![9 => 0..4usize, 1 => 20..99usize]), 0..20),
        ) {
            // They share an id, as those of different stores do.
            let dictionaries = [(1, 0), (2, 0), (3, 30_000)].map(|(seed, len)| {
                let content = [vec![0; len], random(seed, 500)].concat();
                Dictionary::decode(&Dictionary::encode(1, 0, b"", &content)).unwrap()
            });
            for (which, repeats) in reads {
                let value = random(which as u64 + 1, 500).repeat(1 + repeats);
                let dictionary = Some(&dictionaries[which]);
                let frame = compress(&value, dictionary).unwrap();
                let mut out = vec![7];
                for (len, want) in [(value.len() - 1, None), (value.len(), Some(())), (value.len() + 1, None)] {
                    prop_assert_eq!(decompress_onto(&frame, len, dictionary, &mut out), want);
                }
                prop_assert_eq!(out, [&[7][..], &value[..]].concat());
            }
        }

        #[test]
        fn a_corrupt_frame_never_yields_another_length(at in any::<prop::sample::Index>(), bit in 0u8..8) {
            let value = object(1);
            let mut frame = compress(&value, None).unwrap();
            let at = at.index(frame.len());
            frame[at] ^= 1u8 << bit;
            prop_assert!(decompress(&frame, value.len(), None).is_none_or(|found| found.len() == value.len()));
        }
    }
}
