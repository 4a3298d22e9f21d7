//! Chooses the first revision of a recovered cluster from the time.
//!
//! A recovery may be repeated on another survivor, which knows nothing of the first attempt. Clients of that
//! attempt must still find their revisions compacted. So the target revision grows with the clock, faster than
//! a cluster writes. It is the higher of two lines with that slope. The first starts at `EPOCH_MS`. The second
//! is for a cluster that is already near or above the first, and starts at a point that its survivors share:
//! the previous recovery or, if there is no record of one, the start of the week of the last write.
//!
//! INVARIANTS
//! * The revision is at least `BUMP_MIN` above the survivors' highest.
//! * The clock never takes it above `TARGET_MAX`, however wrong it is.

/// Covers the writes that only the lost members had.
const BUMP_MIN: i64 = 1_000_000_000;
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

/// What the survivors know of their cluster.
#[derive(Clone, Copy)]
pub(super) struct Past {
    /// The highest revision in their logs.
    pub(super) highest: i64,
    /// The time of the last log entry, in Unix milliseconds; 0 if there is none.
    pub(super) last_write_ms: u64,
    /// The first revision and the time of the recovery with which the cluster began.
    pub(super) recovery: Option<(i64, u64)>,
}

/// The default for a recovery at one time.
pub(super) struct Target {
    /// What to add to [`Past::highest`].
    pub(super) bump: u64,
    /// The time of the recovery: that of the clock, unless it is out of range.
    pub(super) time_ms: u64,
    /// Whether an earlier recovery of the same cluster can be expected to have a lower revision, and a later
    /// one a higher.
    pub(super) is_ordered: bool,
}

impl Past {
    pub(super) fn target(self, now_ms: u64) -> Target {
        let Past { highest, last_write_ms, recovery } = self;
        let is_in_range = |ms: &u64| (EPOCH_MS..END_MS).contains(ms);
        let time_ms = [now_ms, last_write_ms].into_iter().find(is_in_range).unwrap_or(EPOCH_MS);
        let written_ms = Some(last_write_ms).filter(is_in_range).map_or(time_ms, |ms| ms.min(time_ms));
        let start = recovery.filter(|(_, ms)| (EPOCH_MS..=time_ms).contains(ms));
        let start = start.unwrap_or((highest, written_ms / WEEK_MS * WEEK_MS));
        let line = |(revision, since_ms): (i64, u64)| {
            revision.saturating_add(BUMP_MIN + REVISIONS_PER_MS * (time_ms - since_ms).cast_signed())
        };
        let target = line((0, EPOCH_MS)).max(line(start));
        let bump = target.min(TARGET_MAX).saturating_sub(highest);
        let is_clock_right = time_ms == now_ms && last_write_ms <= time_ms + SKEW_MS;
        Target {
            bump: bump.max(BUMP_MIN).cast_unsigned(),
            time_ms,
            is_ordered: is_clock_right && target <= TARGET_MAX && bump >= BUMP_MIN,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In January 2027, in the middle of a week.
    const NOW_MS: u64 = 1_799_000_000_000;

    fn revision(past: Past, now_ms: u64) -> i64 {
        past.highest + past.target(now_ms).bump.cast_signed()
    }

    #[test]
    fn a_later_recovery_exceeds_all_that_an_earlier_one_has_written() {
        let new = Past { highest: 5, last_write_ms: NOW_MS - 9000, recovery: None };
        let (earlier_ms, line) = (NOW_MS - 600_000, revision(new, NOW_MS - 600_000));
        for (highest, recovery, why) in [
            (5, None, "a small revision"),
            (line + 7, Some((line, earlier_ms)), "it was recovered ten minutes ago"),
            (line + BUMP_MIN, None, "then restored, which drops the record"),
            (5 * line, None, "it was bumped far ahead"),
            (5 * line, Some((5 * line, END_MS - 1)), "it was recovered with a clock that was years ahead"),
        ] {
            let first = Past { highest, recovery, ..new };
            let better = Past { highest: highest + 3, last_write_ms: NOW_MS - 2000, recovery };
            let (before, after) = (revision(first, NOW_MS), revision(better, NOW_MS + 60_000));
            assert!(before >= highest + BUMP_MIN && first.target(NOW_MS).is_ordered, "{why}");
            assert!(after >= before + 60 * 100_000, "{why}: {before}, and a minute later {after}");
            assert!(after < line.max(highest) + 100 * BUMP_MIN, "{why}: it wastes revisions");
        }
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
