//! Decides how many writes are in flight to the target, and how far apart they are sent. It knows no I/O.
//!
//! Keelson mostly executes a connection's requests in order, and needs no gap. etcd reorders those that
//! arrive together. A reordering costs round trips and a gap costs itself, so the gap is adjusted until both
//! cost about the same.

use std::time::Duration;

use tokio::time::Instant;

/// Upper limit of `Pace::window`, the number of requests in flight.
pub(super) const WINDOW_MAX: usize = 512;
/// The smallest nonzero delay between two requests.
const GAP_MIN: Duration = Duration::from_micros(50);

/// The limits on the mirror's requests to the target.
pub(super) struct Pace {
    /// Number of requests that may currently be in flight.
    pub(super) window: usize,
    /// The time from one request to the next.
    pub(super) gap: Duration,
    /// The send time of the first applied request since the last reordering or reduction of `gap`. Elapsed
    /// time is measured because actual gaps are longer than `gap` on a busy host.
    since: Option<Instant>,
    /// The lowest latency since the last failure. Higher ones include the wait behind other requests.
    round_trip: Duration,
}

impl Pace {
    pub(super) fn new() -> Pace {
        Pace { window: 16, gap: Duration::ZERO, since: None, round_trip: Duration::MAX }
    }

    /// Records that a request was applied, `latency` after it was sent.
    pub(super) fn applied(&mut self, sent_at: Instant, latency: Duration) {
        self.window = WINDOW_MAX.min(self.window + 1);
        self.round_trip = self.round_trip.min(latency);
        if sent_at - *self.since.get_or_insert(sent_at) > 4 * self.round_trip {
            self.since = None;
            self.gap = Some(self.gap * 3 / 4).filter(|gap| *gap >= GAP_MIN).unwrap_or_default();
        }
    }

    /// Records that a request overtook its predecessor.
    pub(super) fn reordered(&mut self, sent_at: Instant, latency: Duration) {
        self.round_trip = self.round_trip.min(latency);
        if self.since.take().is_none_or(|since| sent_at - since < self.round_trip) {
            self.gap = self.round_trip.min(self.gap * 3 / 2 + GAP_MIN);
        }
        self.window = 16.max(self.window * 3 / 4);
    }

    /// Records that a request failed, perhaps because the target is overloaded.
    pub(super) fn failed(&mut self) {
        (self.window, self.round_trip) = (self.window.div_ceil(2), Duration::MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gap_grows_to_what_the_target_needs_and_vanishes_again() {
        let (mut pace, latency, needed) =
            (Pace::new(), Duration::from_millis(20), Duration::from_micros(400));
        let (mut now, mut reorderings) = (Instant::now(), 0);
        for _ in 0..10_000 {
            now += pace.gap;
            if pace.gap < needed {
                pace.reordered(now, latency);
                reorderings += 1;
            } else {
                pace.applied(now, latency);
            }
            assert!(pace.gap < 2 * needed, "{:?}", pace.gap);
        }
        assert!(reorderings < 200, "{reorderings}");
        (0..100).for_each(|n| pace.applied(now + n * latency, latency));
        assert_eq!((pace.gap, pace.window), (Duration::ZERO, WINDOW_MAX));
    }
}
