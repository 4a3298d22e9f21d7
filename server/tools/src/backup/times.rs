//! Maps a time to a backup and a revision, even if the clock of the leader or of the backup host has been
//! stepped.
//!
//! Each catalogue entry records both clocks and the *lease time*, the cluster's monotonic clock for lease
//! deadlines. A backup of the [lineage](Catalogue::lineage) is a candidate if either wall clock may have shown the
//! requested time in the interval since the previous backup. The time resolves to a revision only if the logs of
//! all candidates agree.

use std::fmt::Write as _;
use std::ops::RangeInclusive;
use std::path::Path;

use raft::{Archive, RevisionAt};
use sorted::DynSort as _;

use super::catalogue::{Catalogue, Relative, Standing};
use super::entry::{Backup, timestamp};
use super::{BackupError, Result};

/// Clocks whose elapsed times differ by at most this much count as not stepped.
const STEP_MS: u64 = 1000;
/// Maximum skew at which the leader's clock counts as agreeing with the backup host's.
const SKEW_MS: u64 = 60_000;
/// The allowance for time without a leader, during which lease time does not advance. It applies in addition
/// to a clock step.
const DOWNTIME_MS: u64 = 600_000;

/// The time between a backup and its predecessor.
struct Interval<'a> {
    backup: &'a Backup,
    standing: Standing,
    /// The last earlier backup of the same history that has timestamps of changes and is not stale.
    earlier: Option<&'a Backup>,
}

/// The revisions of one backup that may have been the newest at the requested time.
struct Candidates<'a> {
    backup: &'a Backup,
    revisions: RangeInclusive<i64>,
    /// Text that is appended to these candidates' line in the error about an ambiguous time.
    remark: String,
}

impl Catalogue {
    /// Opens the earliest backup that covers `time_ms`, and finds the revision that was current at that time.
    pub(super) fn find_time(&self, time_ms: u64, scratch: &Path) -> Result<(&Backup, Archive, i64)> {
        let intervals = self.intervals(time_ms);
        let near = intervals.iter().filter(|it| it.is_near(time_ms));
        let far = intervals.iter().filter(|it| !it.is_near(time_ms) && it.may_reach(time_ms));
        // `guesses` are of backups whose logs cannot show what happened at that time.
        let (mut found, mut guesses) = (Vec::new(), Vec::new());
        let (mut exact, mut is_ambiguous, mut is_settled) =
            (None::<(&Interval<'_>, Archive, i64)>, false, false);
        for interval in near.chain(far) {
            if is_settled && !interval.is_near(time_ms) {
                break;
            }
            let backup = interval.backup;
            let candidates =
                |revisions, remark: &str| Candidates { backup, revisions, remark: remark.to_owned() };
            let (archive, at) = match self.search(interval, time_ms, scratch) {
                Ok(searched) => searched,
                Err(error) if found.is_empty() => return Err(error),
                Err(error) => {
                    return Err(ambiguous(
                        &format!("another backup that may cover it is unusable ({error})"),
                        &found,
                    ));
                }
            };
            match at {
                RevisionAt::AfterLog(revision) if !found.is_empty() || !self.covers_until_made(backup) => {
                    let first = interval.earlier.map_or(0, |it| it.revision).max(backup.oldest).min(revision);
                    guesses.push(if backup.lacked_quorum() {
                        candidates(
                            revision..=revision,
                            ", whose member had no quorum and may lack later writes",
                        )
                    } else {
                        candidates(
                            first..=revision,
                            ", at which the leader's clock was behind the backup host's",
                        )
                    });
                }
                RevisionAt::Exactly(revision) | RevisionAt::AfterLog(revision) => {
                    found.push(candidates(revision..=revision, ""));
                    is_settled |= interval.is_trusted();
                    let (first, _, chosen) = exact.get_or_insert((interval, archive, revision));
                    is_ambiguous |= *chosen != revision || !interval.is_related_to(first);
                }
                RevisionAt::Ambiguous { first, last, likely } => {
                    found.push(candidates(first..=last, &passes(&likely)));
                    is_ambiguous = true;
                }
                RevisionAt::BeforeFork(revision) => {
                    guesses.push(candidates(
                        revision..=revision,
                        ", which lacks the writes that --force-new-cluster discarded",
                    ));
                }
                _ => {}
            }
        }
        match exact {
            _ if is_ambiguous => Err(ambiguous("a clock was wrong or was set back", &found)),
            Some((interval, archive, revision)) => Ok((interval.backup, archive, revision)),
            None if guesses.is_empty() => Err(self.no_moment("time")),
            None => {
                // Lost members may have got further than the survivor.
                let mut lineage = self.lineage().into_iter();
                let before = lineage.rfind(|it| !it.standing.is_stale && it.backup.end_ms() <= time_ms);
                if let Some(backup) = before
                    .map(|it| it.backup)
                    .filter(|backup| guesses.iter().all(|it| *it.revisions.end() < backup.revision))
                {
                    let remark = ", the newest data that was backed up before that time".to_owned();
                    guesses.push(Candidates { backup, revisions: backup.revision..=backup.revision, remark });
                }
                Err(ambiguous("the backups may lack writes before it", &guesses))
            }
        }
    }

    fn search(&self, interval: &Interval<'_>, time_ms: u64, scratch: &Path) -> Result<(Archive, RevisionAt)> {
        let archive = self.fetch_archive(interval.backup, scratch)?;
        let earlier = interval.earlier.and_then(|it| Some((it.revision, it.clocks?)));
        let at = archive.find_time_after(earlier, time_ms, interval.backup.end_ms());
        Ok((archive, at.map_err(|error| BackupError::NotThere(error.to_string()))?))
    }

    /// Whether it is certain that nothing was written between a backup's last change and the time it was
    /// taken.
    fn covers_until_made(&self, backup: &Backup) -> bool {
        self.newest_readable() == Some(backup)
            && !backup.lacked_quorum()
            && backup.cluster_end_ms().is_none_or(|end_ms| backup.end_ms().saturating_sub(end_ms) <= STEP_MS)
    }

    /// The intervals of the histories that had not been replaced by `time_ms`.
    fn intervals(&self, time_ms: u64) -> Vec<Interval<'_>> {
        let mut intervals: Vec<Interval<'_>> = Vec::new();
        // A clean backup has no times.
        let timed = self.lineage().into_iter().filter(|it| !it.backup.clean && time_ms <= it.until_ms);
        for Relative { backup, standing, .. } in timed {
            let earlier =
                intervals.iter().rfind(|it| it.standing.history == standing.history && !it.standing.is_stale);
            let earlier = earlier.filter(|_| !standing.is_stale).map(|it| it.backup);
            intervals.push(Interval { backup, standing, earlier });
        }
        intervals
    }
}

impl Interval<'_> {
    /// Whether `time_ms` may lie in this interval, by the backup host's clock or by a leader's clock that
    /// agrees with it.
    fn is_near(&self, time_ms: u64) -> bool {
        let Some(earlier) = self.earlier else { return false };
        let (start, end) = (readings(earlier), readings(self.backup));
        if self.is_steady() {
            return (start.0..=end.1).contains(&time_ms);
        }
        let elapsed_ms = self.lease_ms().unwrap_or(0);
        let from = start.0.min(end.0.saturating_sub(elapsed_ms)).saturating_sub(DOWNTIME_MS);
        let to = end.1.max(start.1.saturating_add(elapsed_ms)).saturating_add(DOWNTIME_MS);
        (from..=to).contains(&time_ms)
    }

    /// Whether the backup's log can cover `time_ms` at all.
    fn may_reach(&self, time_ms: u64) -> bool {
        let (made_ms, changed_ms, clocks) =
            (self.backup.end_ms(), self.backup.changed_ms, self.backup.clocks);
        let is_reached = time_ms <= made_ms.max(changed_ms).saturating_add(DOWNTIME_MS);
        match self.earlier {
            None => is_reached,
            Some(earlier) if self.is_steady() => {
                (leader_ms(earlier)..=leader_ms(self.backup)).contains(&time_ms)
            }
            Some(earlier) => {
                let from = leader_ms(earlier).min(leader_ms(self.backup)).min(made_ms);
                is_reached && time_ms >= from && (clocks.is_some() || changed_ms > earlier.changed_ms)
            }
        }
    }

    /// Whether this backup has a predecessor, and the clock readings in their catalogue entries show no sign
    /// of a wrong clock.
    fn is_trusted(&self) -> bool {
        let (made_ms, clocks) = (self.backup.end_ms(), self.backup.clocks);
        self.earlier.is_some()
            && clocks.is_none_or(|clocks| self.is_steady() && clocks.wall_ms.abs_diff(made_ms) <= SKEW_MS)
    }

    /// Whether the backup host's clock, the leader's clock and lease time have advanced equally in this
    /// interval.
    fn is_steady(&self) -> bool {
        self.earlier.zip(self.lease_ms()).is_some_and(|(earlier, elapsed_ms)| {
            [(earlier.end_ms(), self.backup.end_ms()), (leader_ms(earlier), leader_ms(self.backup))]
                .iter()
                .all(|(start, end)| start.saturating_add(elapsed_ms).abs_diff(*end) <= STEP_MS)
        })
    }

    fn lease_ms(&self) -> Option<u64> {
        self.backup.clocks?.lease_ms.checked_sub(self.earlier?.clocks?.lease_ms)
    }

    /// Whether both backups have the same history or one forked from the other, so that the same revision at
    /// the same time is the same data.
    fn is_related_to(&self, other: &Interval<'_>) -> bool {
        self.standing.history == other.standing.history
            || self.backup.forked_from(other.backup).or(other.backup.forked_from(self.backup)).is_some()
    }
}

/// The leader's clock at a backup's last change.
fn leader_ms(backup: &Backup) -> u64 {
    backup.clocks.map_or(backup.changed_ms, |clocks| clocks.wall_ms)
}

/// The backup host's and the leader's clock readings at a backup, lower one first. The leader's is limited to
/// `SKEW_MS` from the host's, but has no lower limit unless a quorum confirmed the backup: the last change
/// may be long ago.
fn readings(backup: &Backup) -> (u64, u64) {
    let (host_ms, leader_ms) = (backup.end_ms(), leader_ms(backup));
    let lowest_ms = if backup.confirmed == Some(true) { host_ms.saturating_sub(SKEW_MS) } else { 0 };
    (leader_ms.clamp(lowest_ms, host_ms), leader_ms.clamp(host_ms, host_ms.saturating_add(SKEW_MS)))
}

fn passes(likely: &[(i64, u64)]) -> String {
    let each = likely.iter().map(|(revision, time_ms)| {
        format!("\n    revision {revision} was the newest when the leader's clock passed that time, coming from {}", timestamp(*time_ms))
    });
    each.collect()
}

fn ambiguous(reason: &str, all: &[Candidates<'_>]) -> BackupError {
    let first = all.iter().map(|it| *it.revisions.start()).min().unwrap_or(0);
    let last = all.iter().map(|it| *it.revisions.end()).max().unwrap_or(0);
    let mut text = format!(
        "that time is ambiguous, because {reason}; the candidates are revisions {first} to {last}: choose one with --at REVISION, or \
         --at REVISION@BACKUP with the time of its backup"
    );
    let mut all: Vec<_> = all.iter().collect();
    all.dyn_sort_by_key(|it| it.backup.number);
    for Candidates { backup, revisions, remark } in all {
        _ = write!(
            text,
            "\n  revisions {} to {} in the backup of {}{remark}",
            revisions.start(),
            revisions.end(),
            backup.time()
        );
    }
    BackupError::NotThere(text)
}
