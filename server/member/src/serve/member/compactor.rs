//! Auto-compaction, on etcd's schedule.
//!
//! Periodic mode samples the revision ten times per interval, which is the retention period or an hour,
//! whichever is shorter. Once the samples span the retention period, it compacts to the oldest of them once
//! per interval. Unlike etcd, it starts with samples from the times in the log, so a restart loses no
//! progress. Revision mode compacts all but the newest N revisions every five minutes.

use std::collections::VecDeque;
use std::time::Duration;

use raft::Store;

use super::revision_ages::revision_ages;
use crate::config::AutoCompaction;

const HOUR: Duration = Duration::from_secs(3600);
/// Time between compactions in revision mode.
const BY_REVISIONS_EVERY: Duration = Duration::from_secs(300);
/// Number of revision samples per retention period, or per hour if the period is longer.
const NOTES: u32 = 10;
/// Minimum time between samples, however short the period.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// Maximum time from the start to the first sample. It allows for an election.
const FIRST_PAUSE_MAX: Duration = Duration::from_secs(10);

/// Runs auto-compaction, unless it is off.
pub(super) async fn run(store: Store, mode: AutoCompaction) {
    match mode {
        AutoCompaction::Off => {}
        AutoCompaction::Periodic(period) => run_periodic(&store, period).await,
        AutoCompaction::Revisions(kept) => {
            let mut schedule = Revisions { kept, last: 0 };
            loop {
                tokio::time::sleep(BY_REVISIONS_EVERY).await;
                if let Some(revision) = schedule.tick(store.revision()).filter(|_| leads(&store)) {
                    compact(&store, revision).await;
                }
            }
        }
    }
}

async fn run_periodic(store: &Store, period: Duration) {
    let (mut schedule, mut has_resumed) = (Periodic::new(period), false);
    tokio::time::sleep(schedule.pause.min(FIRST_PAUSE_MAX)).await;
    loop {
        if !has_resumed {
            let now = (store.revision(), store.wall_time_ms());
            match revision_ages(now, period, |revision| store.revision_time_ms(revision)).await {
                Ok(ages) => {
                    schedule.resume(&ages);
                    has_resumed = true;
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to read revision times for auto compaction; retrying")
                }
            }
        }
        if let Some(revision) = schedule.tick(store.revision(), leads(store)) {
            compact(store, revision).await;
        }
        tokio::time::sleep(schedule.pause).await;
    }
}

/// Only the leader compacts, for the whole cluster.
fn leads(store: &Store) -> bool {
    store.status().leader == store.member_id()
}

async fn compact(store: &Store, revision: i64) {
    match store.compact(revision).await {
        Ok(_) => tracing::info!(revision, "completed auto compaction"),
        Err(raft::Error::Compacted) => {}
        Err(error @ (raft::Error::Stopped | raft::Error::LeaderChanged | raft::Error::NoLeader)) => {
            tracing::info!(revision, %error, "auto compaction was interrupted");
        }
        Err(error) => tracing::warn!(revision, %error, "failed auto compaction"),
    }
}

struct Periodic {
    /// Sampled revisions, oldest first; at most one period's worth.
    notes: VecDeque<i64>,
    /// Number of revision samples per retention period.
    full: usize,
    /// Time between two revision samples.
    pause: Duration,
    /// Number of revision samples until the next compaction may start.
    wait: u32,
}

impl Periodic {
    fn pause(period: Duration) -> Duration {
        (period.min(HOUR) / NOTES).max(PAUSE_MIN)
    }

    fn new(period: Duration) -> Self {
        let full = period.as_nanos().div_ceil(Periodic::pause(period).as_nanos());
        let full = usize::try_from(full).unwrap_or(usize::MAX).max(1);
        Periodic { notes: VecDeque::new(), full, pause: Periodic::pause(period), wait: 0 }
    }

    /// Adds the samples from before the start. `ages` has past revisions with their ages, newest first. Call
    /// it just before a tick.
    fn resume(&mut self, ages: &[(i64, Duration)]) {
        for &(revision, age) in ages {
            let pauses = usize::try_from(age.as_nanos() / self.pause.as_nanos()).unwrap_or(usize::MAX);
            while self.notes.len() < pauses.min(self.full) {
                self.notes.push_front(revision);
            }
        }
    }

    /// Called after each pause with the `newest` revision. Returns the revision to compact to, if a
    /// compaction is due. It stays due until this member `leads`.
    fn tick(&mut self, newest: i64, leads: bool) -> Option<i64> {
        self.notes.push_back(newest);
        self.wait = self.wait.saturating_sub(1);
        if self.notes.len() <= self.full {
            return None;
        }
        let oldest = self.notes.pop_front()?;
        if self.wait > 0 || !leads {
            return None;
        }
        self.wait = NOTES;
        Some(oldest)
    }
}

struct Revisions {
    kept: i64,
    last: i64,
}

impl Revisions {
    /// Returns the revision to compact to, if the `newest` revision makes a compaction due.
    fn tick(&mut self, newest: i64) -> Option<i64> {
        let revision = newest - self.kept;
        let due = revision > self.last && revision > 0;
        due.then(|| {
            self.last = revision;
            revision
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_is_kept_whole_and_then_cut_once_a_period() {
        let mut periodic = Periodic::new(Duration::from_secs(300));
        assert_eq!(Periodic::pause(Duration::from_secs(300)), Duration::from_secs(30));
        let compactions: Vec<(i64, i64)> =
            (1..=40).filter_map(|tick| Some((tick, periodic.tick(tick * 100, true)?))).collect();
        assert_eq!(compactions, [(11, 100), (21, 1100), (31, 2100)], "always the revision of one period ago");
    }

    #[test]
    fn a_long_period_is_cut_every_hour() {
        let mut periodic = Periodic::new(Duration::from_secs(5 * 3600));
        assert_eq!(Periodic::pause(Duration::from_secs(5 * 3600)), Duration::from_secs(360));
        let compactions: Vec<(i64, i64)> =
            (1..=70).filter_map(|tick| Some((tick, periodic.tick(tick, true)?))).collect();
        assert_eq!(compactions, [(51, 1), (61, 11)]);
    }

    #[test]
    fn a_restart_resumes_from_the_ages_of_the_revisions() {
        for (ages, leads_from, want, why) in [
            (&[(9, 100), (5, 310)][..], 1, [(1, 5), (11, 101)], "a compaction is due at once"),
            (&[(9, 100), (5, 250)], 1, [(3, 5), (13, 103)], "only the rest of the period is waited for"),
            (&[(9, 100), (5, 310)], 8, [(8, 9), (18, 108)], "the member leads later"),
            (&[], 1, [(11, 101), (21, 111)], "no revision has a time"),
        ] {
            let mut periodic = Periodic::new(Duration::from_secs(300));
            periodic.resume(&Vec::from_iter(ages.iter().map(|&(rev, age)| (rev, Duration::from_secs(age)))));
            let compactions =
                (1..).filter_map(|tick| Some((tick, periodic.tick(100 + tick, tick >= leads_from)?)));
            assert_eq!(Vec::from_iter(compactions.take(2)), want, "{why}");
        }
    }

    #[test]
    fn the_newest_revisions_are_kept() {
        let mut revisions = Revisions { kept: 1000, last: 0 };
        for (newest, want, why) in [
            (500, None, "nothing is older"),
            (1500, Some(500), "what is older goes"),
            (1500, None, "nothing new"),
            (1700, Some(700), "again"),
        ] {
            assert_eq!(revisions.tick(newest), want, "{why}");
        }
    }
}
