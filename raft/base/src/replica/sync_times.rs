//! Measures how long this member's log syncs take. Members compare these times to decide which of them leads
//! (see `cluster::leaders`).

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sorted::DynSort as _;
use tokio::time::Instant;

/// Syncs are averaged over periods of at least this length. One long sync falls into one period.
const PERIOD: Duration = Duration::from_secs(1);
const PERIODS: usize = 5;
/// A duration is much slower than another if it exceeds `FACTOR` times the other plus `MARGIN`.
const FACTOR: u32 = 3;
const MARGIN: Duration = Duration::from_millis(20);

/// Whether `time` exceeds `other` by enough to justify a change of leader. Both are durations of syncs, or of
/// responses that wait for a sync.
pub fn is_much_slower(time: Duration, other: Duration) -> bool {
    time.saturating_sub(MARGIN) / FACTOR > other
}

/// A summary of the recent syncs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyncTimes {
    /// The lowest of the mean sync times of the last `PERIODS` periods; zero until that many periods have
    /// ended.
    pub sustained: Duration,
    /// The median of the periods' mean sync times.
    pub typical: Duration,
    /// The duration of the last completed sync.
    pub last: Duration,
    /// How long the sync in progress has taken so far; zero if there is none.
    pub pending: Duration,
}

impl SyncTimes {
    /// Estimates the duration of a sync that starts now.
    pub fn current(&self) -> Duration {
        self.last.max(self.pending)
    }
}

/// Measures [`SyncTimes`].
#[derive(Debug, Default)]
pub struct SyncTimer {
    pending_since: Option<Instant>,
    last: Duration,
    /// The start of the open period, and the sum and number of its syncs.
    period: Option<(Instant, Duration, u32)>,
    means: VecDeque<Duration>,
}

impl SyncTimer {
    /// Marks the start of a wait for a sync.
    pub fn start(&mut self, now: Instant) {
        self.pending_since = Some(now);
    }

    /// Marks the end of the sync in progress, and records its duration.
    pub fn finish(&mut self, now: Instant) {
        let Some(since) = self.pending_since.take() else { return };
        self.last = now - since;
        let (start, sum, count) = self.period.get_or_insert((since, Duration::ZERO, 0));
        (*sum, *count) = (*sum + self.last, *count + 1);
        if now - *start >= PERIOD {
            self.means.truncate(PERIODS - 1);
            self.means.push_front(*sum / *count);
            self.period = None;
        }
    }

    pub fn times(&self, now: Instant) -> SyncTimes {
        let mut means = Vec::from(self.means.clone());
        means.dyn_sort();
        SyncTimes {
            sustained: if means.len() == PERIODS { means[0] } else { Duration::ZERO },
            typical: means.get(means.len() / 2).copied().unwrap_or(self.last),
            last: self.last,
            pending: self.pending_since.map_or(Duration::ZERO, |since| now - since),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_lasting_slowness_is_sustained() {
        for (runs, sustained_ms, typical_ms, why) in [
            (&[(100, 49)][..], 0, 100, "too few periods"),
            (&[(2, 2_500), (100, 50)], 100, 100, "slow for five seconds"),
            (&[(2, 2_500), (60_000, 1)], 2, 2, "one stall"),
            (&[(2, 2_500), (100, 30)], 2, 100, "a peer's typical time rises before a leader's sustained one"),
            (&[(100, 50), (2, 500)], 2, 100, "and falls after it"),
        ] {
            let (mut timer, mut now) = (SyncTimer::default(), Instant::now());
            for ms in runs.iter().flat_map(|(ms, count)| std::iter::repeat_n(*ms, *count)) {
                timer.start(now);
                now += Duration::from_millis(ms);
                timer.finish(now);
            }
            let times = timer.times(now);
            assert_eq!(
                (times.sustained.as_millis(), times.typical.as_millis()),
                (sustained_ms, typical_ms),
                "{why}"
            );
        }
    }
}
