//! The leader's clock for lease time. It runs only while leases can be renewed:
//!
//! * for one election timeout after the last message that a quorum has acknowledged, since no other member can lead before;
//! * while batches are in flight, for one election timeout without any being applied. Renewals queue behind them, in bounded buffers and
//!   then in the clients' sockets.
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
    /// Nor does it count beyond this; `None`: no batch is in flight.
    stalls_at: Option<Instant>,
}

impl LeaseClock {
    /// A clock that shows `base_ms` at `now`, and runs up to `until`; `None`: for ever.
    pub(crate) fn new(base_ms: u64, now: Instant, until: Option<Instant>) -> Self {
        LeaseClock { base: Duration::from_millis(base_ms), since: now, until, stalls_at: None }
    }

    fn time(&self, now: Instant) -> Duration {
        let counted = [self.until, self.stalls_at].into_iter().flatten().fold(now, Instant::min);
        self.base + counted.saturating_duration_since(self.since)
    }

    /// Lease time at `now`, milliseconds.
    pub(crate) fn time_ms(&self, now: Instant) -> u64 {
        u64::try_from(self.time(now).as_millis()).unwrap_or(u64::MAX)
    }

    /// From `now` on time counts up to `until`; `None`: for ever.
    pub(crate) fn bound(&mut self, now: Instant, until: Option<Instant>) {
        self.advance(now);
        self.until = until;
    }

    /// A quorum follows until `until`, as is known at `now`. What lay between the last such time and `now` does
    /// not count.
    pub(crate) fn extend(&mut self, now: Instant, until: Instant) {
        let later = self.until.map_or(until, |known| known.max(until));
        self.bound(now, Some(later));
    }

    /// From `now` on, time stops at `stalls_at` at the latest. Time that it has stood still does not count.
    pub(crate) fn set_stall_deadline(&mut self, now: Instant, stalls_at: Option<Instant>) {
        self.advance(now);
        self.stalls_at = stalls_at;
    }

    /// `now` is before `since` if it comes from a timer that was polled late.
    fn advance(&mut self, now: Instant) {
        (self.base, self.since) = (self.time(now), self.since.max(now));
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
