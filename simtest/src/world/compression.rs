//! Worlds in which members compress values, and dictionaries are trained and dropped within a minute.
//!
//! Only with `--compression` do members compress values. They then differ in their flags, and have several
//! `shards`.

use engine::CompressionOptions;
use raft::Store;

use super::coverage::Coverage;
use super::network::Host;
use super::plan::Plan;

/// The bytes of values needed to train a dictionary. It is low, so that most prefixes get a dictionary and
/// some get a second one.
const TRAINING_BYTES: u64 = 2 << 10;
const EXCLUDED: [&str; 5] = ["/registry/pods/ns-01/", "a/0", "b/0", "c/0", "e/0"];

/// The compression options of the member on `host`. Host 2 excludes some prefixes, and in some worlds host 3
/// compresses nothing. A change of the home leader therefore often removes dictionaries that other groups
/// still use.
pub(super) fn options(plan: &Plan, host: Host) -> CompressionOptions {
    if !plan.compresses || host == 3 && plan.seed.is_multiple_of(5) {
        return CompressionOptions::default();
    }
    let mut options = CompressionOptions::enabled();
    options.training_bytes = TRAINING_BYTES;
    if host == 2 { EXCLUDED.into_iter().fold(options, CompressionOptions::excluding) } else { options }
}

/// A member's compression counters, as it reports them to the world.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Progress {
    /// Whether the process has reported yet.
    is_known: bool,
    compressed_bytes: u64,
    prepared_bytes: u64,
    newest_dictionary: u32,
    dictionaries: u32,
}

impl Progress {
    pub(super) fn of(store: &Store) -> Progress {
        let kept = store.engine().dictionaries();
        Progress {
            is_known: true,
            compressed_bytes: store.compression_stats().original_bytes,
            prepared_bytes: store.compression_stats().prepared_bytes,
            newest_dictionary: kept.last().map_or(0, |newest| newest.id()),
            dictionaries: u32::try_from(kept.len()).expect("they are limited"),
        }
    }

    /// Adds to `coverage` the bytes that the member has compressed since `before`, and the changes to its
    /// dictionaries.
    pub(super) fn count_since(self, before: Progress, coverage: &mut Coverage) {
        coverage
            .count_many("compressed_bytes", self.compressed_bytes.saturating_sub(before.compressed_bytes));
        coverage.count_many("precompressed_bytes", self.prepared_bytes.saturating_sub(before.prepared_bytes));
        if !before.is_known {
            coverage.count_if("starts_with_dictionaries", self.dictionaries > 0);
        } else if self.is_known {
            coverage.count_if("dictionaries_added", self.newest_dictionary > before.newest_dictionary);
            coverage.count_many(
                "dictionaries_dropped",
                before.dictionaries.saturating_sub(self.dictionaries).into(),
            );
        }
    }
}
