//! Lease time as the leader's clock adds to it.
//!
//! Leases end only by what others could have known: time counts while a quorum follows this leader. It is
//! taken to follow for one election timeout after the last message that it answered, as nobody else can lead
//! before. Beyond that lease time stands still: a leader that was cut off, or paused, and comes back has aged no
//! lease by the time it was away.
//!
//! INVARIANT: lease time never goes back, and never runs faster than the clock.

use std::time::Duration;

use tokio::time::Instant;

/// See the module's text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeaseClock {
    /// Lease time at `since`.
    base: Duration,
    since: Instant,
    /// Time counts up to here; `None`: this member is a quorum by itself.
    until: Option<Instant>,
}

impl LeaseClock {
    /// A clock that shows `base_ms` at `now`, and runs up to `until`; `None`: for ever.
    pub(crate) fn new(base_ms: u64, now: Instant, until: Option<Instant>) -> Self {
        LeaseClock { base: Duration::from_millis(base_ms), since: now, until }
    }

    fn time(&self, now: Instant) -> Duration {
        let counted = self.until.map_or(now, |until| until.min(now));
        self.base + counted.saturating_duration_since(self.since)
    }

    /// Lease time at `now`, milliseconds.
    pub(crate) fn time_ms(&self, now: Instant) -> u64 {
        u64::try_from(self.time(now).as_millis()).unwrap_or(u64::MAX)
    }

    /// From `now` on time counts up to `until`; `None`: for ever.
    pub(crate) fn bound(&mut self, now: Instant, until: Option<Instant>) {
        *self = LeaseClock { base: self.time(now), since: now, until };
    }

    /// A quorum follows until `until`, as is known at `now`. What lay between the last such time and `now` does
    /// not count.
    pub(crate) fn extend(&mut self, now: Instant, until: Instant) {
        let later = self.until.map_or(until, |known| known.max(until));
        *self = LeaseClock { base: self.time(now), since: now, until: Some(later) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_counts_only_while_a_quorum_follows() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut clock = LeaseClock::new(5_000, start, Some(at(1_000)));
        // When a quorum is known to follow, and until when; then the lease time wanted at some moment.
        for (extended, (moment, want), why) in [
            (None, (400, 5_400), "it follows"),
            (Some((500, 1_500)), (1_400, 6_400), "it goes on following"),
            (Some((1_400, 1_500)), (60_000, 6_500), "cut off: it stands still"),
            (Some((60_000, 1_500)), (60_000, 6_500), "nothing new was heard"),
            (Some((60_100, 61_050)), (60_100, 6_500), "heard again: the time between does not count"),
            (Some((60_200, 61_100)), (60_300, 6_700), "and on it goes"),
            (Some((60_400, 60_500)), (61_000, 7_400), "an older answer takes nothing back"),
        ] {
            if let Some((now, until)) = extended {
                clock.extend(at(now), at(until));
            }
            assert_eq!(clock.time_ms(at(moment)), want, "{why}");
        }
    }

    #[test]
    fn a_member_alone_needs_nobody() {
        let start = Instant::now();
        let clock = LeaseClock::new(0, start, None);
        assert_eq!(clock.time_ms(start + Duration::from_secs(3600)), 3_600_000);
    }
}
