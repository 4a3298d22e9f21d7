//! Maps a wall-clock time to a revision for a point-in-time restore, allowing for errors in the leaders'
//! clocks.
//!
//! Each batch records two clocks: its leader's wall time, and the lease time, which is the replicated clock
//! of lease deadlines and never runs faster than real time. If the wall time advances less than the lease
//! time, a clock was set back. That has two interpretations: the clock had been ahead since an earlier jump
//! forward, or it is now behind until a later jump forward. The log does not show which is true, so a time
//! maps to a revision only if both interpretations agree.
//!
//! After a clock was set back, releases up to 26b16b3 keep recording the highest wall time so far. The
//! comparison with the lease time detects that case too.

use serde::{Deserialize, Serialize};

/// A backward clock step smaller than this counts as ordinary skew between leaders, not as a clock reset.
const SKEW_MS: i64 = 1000;
/// How far a change's timestamp may exceed that of the backup that contains it: the members catch up before
/// they are copied, and the backup's timestamp comes from another host's clock.
const COPY_SKEW_MS: i64 = 60_000;
/// The cap on timestamps, in milliseconds, so that their sums cannot overflow.
const TIME_MS_MAX: u64 = 1 << 60;
/// Maximum length of `likely` in [`RevisionAt::Ambiguous`]; the newest candidates are kept.
const LIKELY_MAX: usize = 10;

/// Simultaneous readings of a leader's two clocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clocks {
    /// Wall-clock time, in Unix milliseconds.
    pub wall_ms: u64,
    /// Lease time, in milliseconds. Unlike the wall clock it cannot be reset, and it stops while there is no
    /// leader.
    pub lease_ms: u64,
}

/// The result of looking up which revision was the newest at a given wall-clock time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RevisionAt {
    /// This revision was certainly the newest at the requested time.
    Exactly(i64),
    /// The requested time is before the oldest timestamped batch.
    TooEarly,
    /// The store was copied before the requested time.
    TooLate,
    /// Several revisions may match, because a clock was set back.
    Ambiguous {
        /// The oldest candidate that can be restored.
        first: i64,
        /// The newest revision that may match the requested time.
        last: i64,
        /// The revisions that were the newest when the clock crossed the requested time, ascending. Each
        /// comes with its last timestamp before the crossing, in Unix milliseconds.
        likely: Vec<(i64, u64)>,
    },
    /// The newest revision at the requested time on the member that later forced a new cluster. The lost
    /// members may have had later revisions.
    BeforeFork(i64),
    /// The requested time is after the end of the log. This last revision matches, provided that nothing was
    /// written between the end of the log and the copy.
    AfterLog(i64),
}

/// A point of the timeline: consecutive batches with the same wall time.
#[derive(Debug, Clone, Copy)]
struct Point {
    wall_ms: i64,
    /// The lease time of the first batch.
    lease_ms: i64,
    /// The revision after the last batch.
    revision: i64,
}

/// The timestamps and revisions of a log's batches; at most 24 bytes for each batch.
#[derive(Debug, Default)]
pub(super) struct Timeline {
    points: Vec<Point>,
    /// The highest lease time so far: the fence of a new leader may have an older one.
    lease_ms: i64,
    /// Number of points before the current raft term.
    term_start: usize,
    /// For each forced new cluster, the number of points before it.
    forks: Vec<usize>,
}

impl Timeline {
    /// Notes that the next batch is the first of a raft term.
    pub(super) fn begin_term(&mut self) {
        self.term_start = self.points.len();
    }

    /// Notes that the current term is the first of a forced new cluster.
    pub(super) fn fork(&mut self) {
        self.forks.push(self.term_start);
    }

    /// Inserts a clock reading and its revision before the first batch, unless the batches go back that far.
    pub(super) fn extend_back(&mut self, clocks: Clocks, revision: i64) {
        let point = Point { wall_ms: signed(clocks.wall_ms), lease_ms: signed(clocks.lease_ms), revision };
        if point.wall_ms > 0 && self.points.first().is_some_and(|first| point.lease_ms < first.lease_ms) {
            self.points.insert(0, point);
            self.forks.iter_mut().for_each(|before| *before += 1);
        }
    }

    /// Adds the next batch.
    pub(super) fn add(&mut self, wall_ms: u64, lease_ms: u64, revision: i64) {
        let wall_ms = signed(wall_ms);
        self.lease_ms = self.lease_ms.max(signed(lease_ms));
        match self.points.last_mut() {
            // Imported changes have no times.
            _ if wall_ms == 0 => self.points.clear(),
            Some(last) if last.wall_ms == wall_ms => last.revision = revision,
            _ => self.points.push(Point { wall_ms, lease_ms: self.lease_ms, revision }),
        }
    }

    /// Whether the leader's clock may have shown a later time than `time_ms` before the log ends.
    pub(super) fn passes(&self, time_ms: u64) -> bool {
        let mut before_steps = self.points.windows(2).filter_map(|pair| set_back_from(pair[0], pair[1]));
        self.points.iter().any(|point| point.wall_ms > signed(time_ms))
            || before_steps.any(|it| it > signed(time_ms))
    }

    /// Finds the revision that was the newest at `time_ms`. The log was copied at `copied_ms`, and `oldest`
    /// is the oldest revision that can be restored.
    pub(super) fn find(mut self, time_ms: u64, copied_ms: u64, oldest: i64) -> RevisionAt {
        let (time_ms, copied_ms) = (signed(time_ms), signed(copied_ms));
        let Some(&newest) = self.points.last() else { return RevisionAt::TooEarly };
        if time_ms > copied_ms && !self.passes(time_ms.cast_unsigned()) {
            return RevisionAt::TooLate;
        }
        let end = Point { lease_ms: self.lease_ms, ..newest };
        let is_ahead = end.wall_ms > copied_ms + COPY_SKEW_MS;
        self.points.extend([
            end,
            Point { wall_ms: if is_ahead { copied_ms } else { copied_ms.max(end.wall_ms) }, ..end },
        ]);
        let revision = |count: usize| Some(self.points[..count].last()?.revision).filter(|it| *it >= oldest);
        let (certain, possible) = self.count_until(time_ms);
        let is_before_fork = self.forks.iter().any(|before| (certain..=possible).contains(before));
        match (revision(certain), revision(possible)) {
            (_, None) => RevisionAt::TooEarly,
            (Some(first), Some(last)) if first == last && is_before_fork => RevisionAt::BeforeFork(last),
            (Some(first), Some(last)) if first == last => RevisionAt::Exactly(last),
            (first, Some(last)) => {
                let passes = |pair: &&[Point]| {
                    (pair[0].wall_ms..pair[1].wall_ms).contains(&time_ms) && pair[0].revision >= oldest
                };
                let passed = self.points.windows(2).rev().filter(passes).take(LIKELY_MAX);
                let mut likely: Vec<_> =
                    passed.map(|pair| (pair[0].revision, pair[0].wall_ms.cast_unsigned())).collect();
                likely.reverse();
                RevisionAt::Ambiguous { first: first.unwrap_or(oldest), last, likely }
            }
        }
    }

    /// Returns how many of the leading points are certainly at or before `time_ms`, and how many possibly
    /// are.
    fn count_until(&self, time_ms: i64) -> (usize, usize) {
        let (points, len) = (&self.points, self.points.len());
        let offset = |at: usize| points[at].wall_ms - points[at].lease_ms;
        let jump = |at: usize| offset(at) - offset(at - 1);
        let mut certain = points.iter().position(|point| point.wall_ms > time_ms).unwrap_or(len);
        let mut possible = certain;
        for back in (1..len).filter(|at| jump(*at) < -SKEW_MS) {
            let back_ms = -jump(back);
            if set_back_from(points[back - 1], points[back]).is_some_and(|it| it > time_ms) {
                certain = certain.min(back);
            }
            let matches = |at: &usize| jump(*at) >= back_ms - back_ms / 10;
            // Without a matching jump, the clock drifted, or was ahead before the log begins. The copy gives
            // no limit for that.
            let unmatched_ms = if back + 1 == len { signed(u64::MAX) } else { back_ms };
            let (start, ahead_ms) =
                (1..back).rfind(matches).map_or((0, unmatched_ms), |at| (at, jump(at).max(back_ms)));
            // Several steps back add up.
            let ahead_ms = ahead_ms.max(offset(start) - offset(back));
            let recorded = (back..len).rfind(|at| points[*at].wall_ms <= time_ms);
            let last =
                recorded.or_else(|| (start..back).rfind(|at| points[*at].wall_ms - ahead_ms <= time_ms));
            possible = possible.max(last.map_or(0, |at| at + 1));
            if let Some(end) = (back + 1..len).find(matches) {
                // The time until the copy is mostly idle, so it does not measure the error.
                let behind_ms = if end + 1 == len { back_ms } else { jump(end) };
                certain = certain
                    .min((back..end).find(|at| points[*at].wall_ms + behind_ms > time_ms).unwrap_or(len));
            }
        }
        (certain, possible)
    }
}

/// The latest time that the clock may have shown before it was set back between two points; `None` if it was
/// not set back.
fn set_back_from(before: Point, after: Point) -> Option<i64> {
    let expected_ms = before.wall_ms + after.lease_ms - before.lease_ms;
    (after.wall_ms < expected_ms - SKEW_MS).then_some(expected_ms + SKEW_MS)
}

fn signed(time_ms: u64) -> i64 {
    time_ms.min(TIME_MS_MAX).cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_has_its_revision_or_the_candidates() {
        // Revisions 1 to 6 are written at 1000, 1010, ... 1050 s, and copied at 1060 s. These are the
        // recorded times.
        let right = [1000, 1010, 1020, 1030, 1040, 1050];
        let ahead = [1000, 1010, 9020, 9030, 1040, 1050];
        let briefly = [1000, 1013, 1023, 1030, 1040, 1050];
        let behind = [1000, 1010, 20, 30, 1040, 1050];
        let still_ahead = [1000, 1010, 9020, 9030, 9040, 9050];
        let repeated = [1000, 1010, 9020, 9020, 9020, 9020];
        let caught_up = [1000, 1035, 1035, 1035, 1040, 1050];
        let find = |times: [u64; 6], seconds: u64| {
            let mut timeline = Timeline::default();
            for (number, wall) in (0u32..).zip(times) {
                timeline.add(wall * 1000, u64::from(number) * 10_000, i64::from(number) + 1);
            }
            timeline.find(seconds * 1000, 1_060_000, 1)
        };
        for times in [right, ahead, briefly, behind, still_ahead, repeated, caught_up, [9000; 6]] {
            for seconds in 1000..1060u64 {
                let want = (seconds.cast_signed() - 990) / 10;
                match find(times, seconds) {
                    RevisionAt::Exactly(got) if got == want => {}
                    RevisionAt::Ambiguous { first, last, .. }
                        if times != right && (first..=last).contains(&want) => {}
                    got => panic!("{times:?} at {seconds}: {got:?}, not {want}"),
                }
            }
        }
        let likely = vec![(2, 1_010_000), (5, 1_040_000)];
        for (times, seconds, want, why) in [
            (right, 999, RevisionAt::TooEarly, "before the log"),
            (right, 1061, RevisionAt::TooLate, "after the copy"),
            (ahead, 1005, RevisionAt::Exactly(1), "before the clock was wrong"),
            (behind, 1045, RevisionAt::Exactly(5), "after it was corrected"),
            (ahead, 1045, RevisionAt::Ambiguous { first: 2, last: 5, likely }, "the clock passed it twice"),
        ] {
            assert_eq!(find(times, seconds), want, "{why}");
        }
    }
}
