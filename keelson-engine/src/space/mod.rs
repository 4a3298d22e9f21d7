//! The garbage collection policy for value files: counts the live bytes of each, and chooses the files to
//! reclaim.
//!
//! Log segments and runs hold values, most of which become garbage as merges drop the versions that point to
//! them. One live value keeps a whole file on disk. So mostly dead files are emptied: their live values move
//! to new runs as the tables that point to them are rewritten.
//!
//! This module only counts and chooses. It knows neither keys nor how values are moved.

mod estimate;
mod tables;

use std::collections::{BTreeMap, BTreeSet};

use crate::types::FileId;
pub(crate) use estimate::{dead_percent, has_leftover_tombstones};
pub(crate) use tables::small_tables;

/// Target ratio of disk space to live value bytes. Above it, value files are garbage-collected.
const TARGET: (u64, u64) = (5, 4);
/// A run with a higher live fraction is not garbage-collected: its values have been moved once already.
const RUN_LIVE_MAX: (u64, u64) = (1, 2);
/// A segment with a higher live fraction is not garbage-collected: moving would free less than it writes.
const SEGMENT_LIVE_MAX: (u64, u64) = (3, 4);

/// A file that is kept only for its values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Occupied {
    pub(crate) file: FileId,
    /// The file's size, bytes. For a run only the values count: a rewritten run has a header and a footer
    /// too, so counting those would rewrite a tiny run endlessly.
    pub(crate) bytes: u64,
    /// Bytes of the file's values that the index still points to.
    pub(crate) live: u64,
    /// The file's age, as the number of newer files. Old files change least, so emptying them has a lasting
    /// benefit.
    pub(crate) age: u64,
}

/// Limits on the choice of value files to garbage-collect.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bounds {
    /// Bytes above the target that are not worth reclaiming; `None` to reclaim everything possible.
    pub(crate) slack: Option<u64>,
    /// Maximum bytes of values to move, since they are written before any space is freed. At least one file
    /// is always allowed.
    pub(crate) moved_max: u64,
    /// Size of a full run, bytes. Files under half this size are combined once there are too many files.
    pub(crate) run_bytes: u64,
    /// Number of tables that point to values. Merging short files can yield one run per table, because each
    /// table is rewritten separately.
    pub(crate) tables: u64,
    /// Whether the store is idle. Runs are then garbage-collected at the same live fraction as segments.
    pub(crate) is_idle: bool,
}

/// Chooses the value files to garbage-collect now, if any. Ranks them by cost and benefit, as log-structured
/// file systems do (Rosenblum and Ousterhout, 1992): dead share times age, per byte to move.
pub(crate) fn victims(files: &[Occupied], bounds: Bounds) -> BTreeSet<FileId> {
    let live: u64 = files.iter().map(|file| file.live).sum();
    let mut taken: u64 = files.iter().map(|file| file.bytes).sum();
    let target = bounds.slack.map_or(0, |slack| live / TARGET.1 * TARGET.0 + slack);
    let is_worth_it = |file: &&Occupied| {
        let (share, of) =
            if file.file.as_run().is_some() && !bounds.is_idle { RUN_LIVE_MAX } else { SEGMENT_LIVE_MAX };
        file.live * of <= file.bytes * share
    };
    let mut candidates: Vec<&Occupied> = files.iter().filter(is_worth_it).collect();
    candidates.sort_by_key(|file| {
        let benefit = u128::from(file.bytes - file.live.min(file.bytes)) * u128::from(file.age + 1) * 1000;
        (std::cmp::Reverse(benefit / u128::from(file.live + file.bytes)), file.file)
    });
    let (mut chosen, mut moved) = (BTreeSet::new(), 0);
    for file in candidates {
        if taken <= target || moved > 0 && moved + file.live > bounds.moved_max {
            break;
        }
        chosen.insert(file.file);
        moved += file.live;
        taken -= file.bytes.saturating_sub(file.live);
    }
    if !chosen.is_empty() {
        return chosen;
    }
    let (runs, segments): (Vec<_>, Vec<_>) = files.iter().partition(|file| file.file.as_run().is_some());
    let chosen = short_files(segments, bounds);
    if chosen.is_empty() { short_files(runs, bounds) } else { chosen }
}

/// Chooses files under half the size of a full run to combine, smallest first. Chooses none unless there are
/// more than twice as many files as merging would leave, plus `SHORT_FILES_MAX`.
fn short_files(files: Vec<&Occupied>, bounds: Bounds) -> BTreeSet<FileId> {
    let bytes: u64 = files.iter().map(|file| file.bytes).sum();
    let enough = 2 * (bytes / bounds.run_bytes.max(1) + bounds.tables) + SHORT_FILES_MAX;
    if files.len() as u64 <= enough {
        return BTreeSet::new();
    }
    let mut moved = 0;
    let mut short: Vec<&Occupied> =
        files.into_iter().filter(|file| file.bytes * 2 < bounds.run_bytes).collect();
    short.sort_by_key(|file| (file.bytes, file.file));
    let fits = |file: &&Occupied| {
        moved += file.live;
        moved <= bounds.moved_max.max(bounds.run_bytes)
    };
    short.into_iter().take_while(fits).map(|file| file.file).collect()
}

/// Number of extra short files that are tolerated without a merge. Runs and segments are counted separately.
const SHORT_FILES_MAX: u64 = 16;

/// Sums the live bytes of each value file over all `tables`.
pub(crate) fn live_bytes<'a>(
    tables: impl Iterator<Item = &'a BTreeMap<FileId, u64>>,
) -> BTreeMap<FileId, u64> {
    let mut live: BTreeMap<FileId, u64> = BTreeMap::new();
    for (file, bytes) in tables.flatten() {
        *live.entry(*file).or_default() += bytes;
    }
    live
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUNDS: Bounds =
        Bounds { slack: Some(10), moved_max: 1000, run_bytes: 100, tables: 1, is_idle: false };

    fn segment(uid: u32, live: u64) -> Occupied {
        Occupied { file: FileId::segment(uid), bytes: 100, live, age: 0 }
    }

    fn run(uid: u32, bytes: u64, live: u64) -> Occupied {
        Occupied { file: FileId::run(uid), bytes, live, age: 0 }
    }

    #[test]
    fn what_is_emptied_and_why() {
        let old = Occupied { age: 9, ..segment(3, 60) };
        for (files, want, why) in [
            (vec![], vec![], "nothing there"),
            (vec![segment(1, 95), segment(2, 90)], vec![], "hardly anything is dead"),
            (vec![segment(1, 5), segment(2, 90)], vec![1], "the emptiest one is enough"),
            (vec![segment(1, 5), segment(2, 6), segment(3, 90)], vec![1, 2], "two are needed"),
            (vec![segment(1, 60), segment(2, 60), old], vec![1, 3], "the older one first"),
            (vec![segment(1, 76), segment(2, 76), segment(3, 76)], vec![], "they are too full to gain much"),
            (
                vec![run(1, 100, 60), run(2, 100, 60), run(3, 100, 60)],
                vec![],
                "runs above half are left alone",
            ),
        ] {
            let uids =
                victims(&files, BOUNDS).into_iter().map(|file| file.as_segment().or(file.as_run()).unwrap());
            assert_eq!(uids.collect::<Vec<_>>(), want, "{why}");
        }
    }

    #[test]
    fn every_byte_is_given_back_if_it_is_wanted() {
        let files = [segment(1, 60), segment(2, 70), segment(3, 80), run(4, 100, 50), run(5, 100, 60)];
        let chosen = victims(&files, Bounds { slack: None, ..BOUNDS });
        assert_eq!(chosen.len(), 3, "all but those that are so full that moving gains little");
    }

    #[test]
    fn no_more_moves_at_once_than_there_is_room_for() {
        let files: Vec<Occupied> = (1..9).map(|uid| segment(uid, 40)).collect();
        let chosen = victims(&files, Bounds { moved_max: 100, ..BOUNDS });
        assert_eq!(chosen.len(), 2);
        let chosen = victims(&files, Bounds { moved_max: 1, ..BOUNDS });
        assert_eq!(chosen.len(), 1, "one in any case, or nothing would ever be freed");
    }

    #[test]
    fn many_short_runs_are_put_together() {
        let files: Vec<Occupied> = (1..18).map(|uid| run(uid, 4, 4)).collect();
        assert_eq!(victims(&files, BOUNDS).len(), 0, "seventeen are few enough");
        let files: Vec<Occupied> = (1..40).map(|uid| run(uid, 4, 4)).collect();
        assert_eq!(victims(&files, BOUNDS).len(), 39);
        let chosen = victims(&files, Bounds { tables: 20, ..BOUNDS });
        assert_eq!(chosen.len(), 0, "twenty tables would get twenty runs again");
    }
}
