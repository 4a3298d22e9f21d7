//! Scales the segment, memtable and reserve sizes down on a small file system, so that the store's overhead
//! takes at most a quarter of it.

use super::Options;

/// Segments are not scaled below this many bytes, though the options may specify less.
const SEGMENT_BYTES_MIN: u64 = 8 << 20;

/// Scales the segment, memtable and reserve sizes down if the file system, of `total` bytes, is small.
pub(super) fn fit(options: &mut Options, total: u64) {
    let at_most = |size: &mut u64, max: u64| *size = (*size).min(max);
    let segment_bytes = (total / 64).max(SEGMENT_BYTES_MIN).min(options.log.segment_bytes.into());
    options.log.segment_bytes = u32::try_from(segment_bytes).expect("no more than it was");
    let files = (total / 16 / segment_bytes.max(1)).max(2);
    options.log.pool_files = options.log.pool_files.min(usize::try_from(files).unwrap_or(usize::MAX));
    at_most(&mut options.log.reserve_bytes, total / 10);
    if options.log.prepare_after_bytes != u64::MAX {
        at_most(&mut options.log.prepare_after_bytes, total / 16);
    }
    at_most(&mut options.memtable_bytes_max, total / 16);
    at_most(&mut options.log_bytes_max_since_flush, total / 8);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preallocation_starts_earlier_unless_it_is_disabled() {
        for (given, want) in [(32 << 20, 25 << 20), (u64::MAX, u64::MAX)] {
            let mut options = Options::default();
            options.log.prepare_after_bytes = given;
            fit(&mut options, 400 << 20);
            assert_eq!(options.log.prepare_after_bytes, want);
        }
    }

    #[test]
    fn what_a_store_takes_in_advance_is_at_most_a_quarter() {
        for (total, segment_bytes) in
            [(200u64 << 20, 8u64 << 20), (400 << 20, 8 << 20), (2 << 30, 32 << 20), (1 << 40, 64 << 20)]
        {
            let mut options = Options::default();
            fit(&mut options, total);
            let log = &options.log;
            assert_eq!(u64::from(log.segment_bytes), segment_bytes, "of {total}");
            let taken = log.pool_files as u64 * segment_bytes + log.reserve_bytes;
            assert!(taken <= total / 4, "{taken} of {total}");
        }
    }
}
