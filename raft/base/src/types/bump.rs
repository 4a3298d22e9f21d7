//! Chooses the first revision of a recovered or restored cluster from the time.
//!
//! A recovery or a restore may follow another one, and know nothing of it. Clients of that earlier cluster must
//! still find their revisions compacted. So the target revision is a LINE that rises with the clock, faster than
//! a cluster writes. A cluster that is at or below a line stays below it, with all its lost writes, so its
//! successor begins on the same line, however many generations there are.
//!
//! The first line starts at `EPOCH_MS`. A cluster that is above it follows the line through its last recovery,
//! or else gets a new one, which starts at a point that its survivors share: the start of the week of the last
//! write.
//!
//! Members are restored one by one, and share no time. So their first leader reads the clock, and logs the result.
//!
//! INVARIANTS
//! * The revision is above the highest known one, and by at least `BUMP_MIN` unless a line covers the lost writes.
//! * The clock never takes it above `TARGET_MAX`, however wrong it is.

use serde::{Deserialize, Serialize};

/// Covers the lost writes where no line does.
const BUMP_MIN: i64 = 1_000_000_000;
/// The first line at `EPOCH_MS`. It lies ten minutes above that of release 0.1.6, which accepted a time that far ahead.
const FIRST_REVISION: i64 = BUMP_MIN + 600_000 * REVISIONS_PER_MS;
/// The slope: 100,000 revisions a second.
const REVISIONS_PER_MS: i64 = 100;
/// Leaves room for writes below 10^14, from which Lua 5.1 prints numbers inexactly.
const TARGET_MAX: i64 = 90_000_000_000_000;
/// 2025-01-01, in Unix milliseconds.
const EPOCH_MS: u64 = 1_735_689_600_000;
/// When the first line reaches `TARGET_MAX`, in 2053.
const END_MS: u64 = EPOCH_MS + (TARGET_MAX / REVISIONS_PER_MS).cast_unsigned();
const WEEK_MS: u64 = 7 * 24 * 3600 * 1000;
/// A clock that is more than this behind the last write counts as wrong.
const SKEW_MS: u64 = 60_000;

/// How far the revision of a new store is raised. Unless that is by 0, the store is compacted there, and its
/// leases cannot be renewed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bump {
    /// To the revision that a recovery would choose when the cluster elects its first leader. That also
    /// exceeds another history, if one is given.
    AtStart(Option<Past>),
    /// By this many revisions.
    By(u64),
}

impl Default for Bump {
    /// No bump.
    fn default() -> Self {
        Bump::By(0)
    }
}

/// What the survivors or a backup know of their cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Past {
    /// The highest revision in their logs.
    pub highest: i64,
    /// The time of the last log entry, in Unix milliseconds; 0 if there is none.
    pub last_write_ms: u64,
    /// The first revision and the time of the recovery with which the cluster began.
    pub recovery: Option<(i64, u64)>,
}

/// The default for a recovery at one time.
pub struct Target {
    /// What to add to [`Past::highest`].
    pub bump: u64,
    /// The time of the recovery: that of the clock, unless it is out of range.
    pub time_ms: u64,
    /// Whether an earlier recovery of the same cluster can be expected to have a lower revision, and a later
    /// one a higher.
    pub is_ordered: bool,
}

impl Past {
    /// The first revision of a successor that starts at `now_ms`.
    #[must_use]
    pub fn next_revision(self, now_ms: u64) -> i64 {
        self.highest.saturating_add_unsigned(self.target(now_ms).bump)
    }

    /// The bump of a recovery at `now_ms`.
    #[must_use]
    pub fn target(self, now_ms: u64) -> Target {
        let Past { highest, last_write_ms, recovery } = self;
        let is_in_range = |ms: &u64| (EPOCH_MS..END_MS).contains(ms);
        let time_ms = [now_ms, last_write_ms].into_iter().find(is_in_range).unwrap_or(EPOCH_MS);
        let written_ms = Some(last_write_ms).filter(is_in_range).map_or(time_ms, |ms| ms.min(time_ms));
        let height = |(revision, since_ms): (i64, u64), ms: u64| {
            revision.saturating_add(REVISIONS_PER_MS * (ms - since_ms).cast_signed())
        };
        let recovery = recovery.filter(|(_, ms)| (EPOCH_MS..=written_ms).contains(ms));
        let mut lines = [(FIRST_REVISION, EPOCH_MS)].into_iter().chain(recovery);
        let followed = lines.find(|line| highest <= height(*line, written_ms));
        let line = followed.unwrap_or((highest.saturating_add(BUMP_MIN), written_ms / WEEK_MS * WEEK_MS));
        let target = height(line, time_ms);
        let is_clock_right = time_ms == now_ms && last_write_ms <= time_ms + SKEW_MS;
        let is_ordered = is_clock_right && target <= TARGET_MAX;
        let least = if is_ordered && last_write_ms < time_ms { 1 } else { BUMP_MIN };
        let bump = target.min(TARGET_MAX).saturating_sub(highest).max(least);
        // Even a small skew can lead above the line that a correct clock follows.
        let may_overshoot =
            last_write_ms > time_ms && (followed.is_none() || target.saturating_sub(highest) < BUMP_MIN);
        Target { bump: bump.cast_unsigned(), time_ms, is_ordered: is_ordered && !may_overshoot }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In January 2027, in the middle of a week.
    const NOW_MS: u64 = 1_799_000_000_000;

    fn revision(past: Past, now_ms: u64) -> i64 {
        past.next_revision(now_ms)
    }

    #[test]
    fn the_revision_exceeds_that_of_release_0_1_6_for_any_time_that_it_accepted() {
        let ahead = 1_000_000_000 + 100 * (NOW_MS + 600_000 - EPOCH_MS).cast_signed();
        assert!(revision(Past { highest: 5, ..Past::default() }, NOW_MS + 1) > ahead);
    }

    #[test]
    fn a_later_recovery_exceeds_all_that_an_earlier_one_has_written() {
        let new = Past { highest: 5, last_write_ms: NOW_MS - 9000, recovery: None };
        let (earlier_ms, line) = (NOW_MS - 600_000, revision(new, NOW_MS - 600_000));
        for (highest, recovery, why) in [
            (5, None, "a small revision"),
            (line + 7, Some((line, earlier_ms)), "it was recovered ten minutes ago"),
            (line + BUMP_MIN, None, "then bumped, without a record"),
            (line + BUMP_MIN, Some((line, earlier_ms)), "or with one"),
            (5 * line + 7, Some((5 * line, earlier_ms)), "it was recovered far ahead"),
            (5 * line, None, "it was bumped far ahead"),
            (5 * line, Some((5 * line, END_MS - 1)), "it was recovered with a clock that was years ahead"),
        ] {
            let first = Past { highest, recovery, ..new };
            let better = Past { highest: highest + 3, last_write_ms: NOW_MS - 2000, recovery };
            let (before, after) = (revision(first, NOW_MS), revision(better, NOW_MS + 60_000));
            let lost_max = 9 * 100_000;
            assert!(before >= highest + lost_max && first.target(NOW_MS).is_ordered, "{why}");
            assert!(after >= before + 60 * 100_000, "{why}: {before}, and a minute later {after}");
            assert!(after < line.max(highest) + 100 * BUMP_MIN, "{why}: it wastes revisions");
        }
    }

    #[test]
    fn a_restore_of_an_old_backup_exceeds_any_chain_of_unsaved_successors() {
        let backup = Past { highest: 5, last_write_ms: NOW_MS - WEEK_MS, recovery: None };
        // Each bit is a generation: a recovery of the last one, or a restore of the backup.
        for chain in 0..64 {
            let mut last = backup;
            for generation in 0..6 {
                let (now_ms, is_recovery) = (NOW_MS + 10_000 * generation, chain >> generation & 1 == 1);
                let restored = revision(backup, now_ms);
                let first = if is_recovery { revision(last, now_ms) } else { restored };
                // After its last known write, it went on for 5 s at 99,000 writes a second.
                assert!(first > last.highest + 495_000, "{chain:b}, generation {generation}");
                let recovery = is_recovery.then_some((first, now_ms));
                last = Past { highest: first + 495_000, last_write_ms: now_ms + 5000, recovery };
            }
        }
    }

    #[test]
    fn a_small_skew_is_reported_if_a_later_recovery_is_lower() {
        let new = Past { highest: 5, last_write_ms: NOW_MS, recovery: None };
        for (age_ms, want) in [(100, false), (600_000, false), (WEEK_MS, true)] {
            let line = revision(Past { last_write_ms: 0, ..new }, NOW_MS - age_ms);
            let past = Past { highest: line + 7, recovery: Some((line, NOW_MS - age_ms)), ..new };
            let is_lower = revision(past, NOW_MS - 5000) < revision(past, NOW_MS + 5000);
            assert_eq!((past.target(NOW_MS - 5000).is_ordered, is_lower), (want, want), "{age_ms} ms");
        }
        assert!(new.target(NOW_MS - 5000).is_ordered);
    }

    #[test]
    fn a_wrong_clock_is_reported_and_keeps_the_limits() {
        for (now_ms, last_write_ms, highest, why) in [
            (0, NOW_MS, 5, "1970"),
            (u64::MAX, NOW_MS, 5, "the far future"),
            (u64::MAX, u64::MAX, 5, "the leader's clock too"),
            (0, 0, 5, "no time at all"),
            (NOW_MS - WEEK_MS, NOW_MS, 5, "before the last write"),
            (END_MS - 1, NOW_MS, TARGET_MAX / 2, "the last moment in range"),
        ] {
            let past = Past { highest, last_write_ms, recovery: None };
            assert!((highest + BUMP_MIN..=TARGET_MAX).contains(&revision(past, now_ms)), "{why}");
            assert!(!past.target(now_ms).is_ordered, "{why}");
        }
        let above = Past { highest: 10 * TARGET_MAX, last_write_ms: NOW_MS, recovery: None }.target(NOW_MS);
        assert_eq!((above.bump.cast_signed(), above.is_ordered), (BUMP_MIN, false));
    }
}
