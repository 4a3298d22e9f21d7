//! Sizes the write window by the latency of the writes in it.
//!
//! A heartbeat is committed behind the writes in flight, so its latency is theirs. While writes queue, the window therefore shrinks until
//! they take [`TARGET`], or twice the base latency if that is more: a slow network needs a large window, and shrinking it would gain nothing.

use std::time::Duration;

/// The latency below which the window is never reduced.
const TARGET: Duration = Duration::from_millis(10);
/// The window stays above this fraction of its configured size.
const FLOOR_DIVISOR: u64 = 8;
/// It also stays above this many bytes, the least that a policy may configure.
const FLOOR_BYTES: u64 = 64 << 10;

/// See the module's text.
#[derive(Debug, Default)]
pub(super) struct WindowSize {
    /// The policy's size, bytes.
    ceiling: u64,
    /// Bytes below it.
    reduction: u64,
    /// The latency of a write that waits behind no other.
    base: Option<Duration>,
}

impl WindowSize {
    pub(super) fn bytes(&self) -> u64 {
        self.ceiling - self.reduction
    }

    pub(super) fn set_ceiling(&mut self, ceiling: u64) {
        if ceiling != self.ceiling {
            (self.ceiling, self.reduction) = (ceiling, 0);
        }
    }

    /// Takes note of a successful write. `is_congested`: other writes are waiting for the window.
    pub(super) fn observe(&mut self, cost: u64, latency: Duration, is_congested: bool) {
        let base = self.base.insert(self.base.map_or(latency, |base| base.min(latency)));
        let reduction_max = self.ceiling.saturating_sub((self.ceiling / FLOOR_DIVISOR).max(FLOOR_BYTES));
        if !is_congested {
            self.reduction = self.reduction.saturating_sub(cost);
        } else if latency <= TARGET.max(*base * 2) {
            self.reduction = self.reduction.saturating_sub(cost / 8);
        } else if self.reduction < reduction_max {
            self.reduction = (self.reduction + cost / 4).min(reduction_max);
        } else {
            // The smallest window does not help, so the disk or the network has become slower.
            *base += latency.saturating_sub(*base) / 16;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CEILING: u64 = 2 << 20;

    /// Floods a store whose writes take `delay_ms`, or longer if the window is more than it commits meanwhile. Returns the last latency.
    fn flood(size: &mut WindowSize, delay_ms: u64, bytes_per_ms: u64) -> u64 {
        let mut latency_ms = 0;
        for _ in 0..2_000 {
            latency_ms = delay_ms.max(size.bytes() / bytes_per_ms);
            size.observe(50_000, Duration::from_millis(latency_ms), true);
        }
        latency_ms
    }

    #[test]
    fn a_slow_disk_shrinks_the_window_and_a_slow_network_does_not() {
        let mut size = WindowSize::default();
        size.set_ceiling(CEILING);
        size.observe(500, Duration::from_millis(1), false);
        assert_eq!(size.bytes(), CEILING);
        assert!((9..=11).contains(&flood(&mut size, 1, 50_000)), "{size:?}");

        flood(&mut size, 40, 100_000);
        assert_eq!(size.bytes(), CEILING, "the leader has moved far away");

        size.observe(500, Duration::from_millis(1), false);
        flood(&mut size, 1, 30_000);
        assert!((CEILING / FLOOR_DIVISOR..CEILING / 4).contains(&size.bytes()), "{size:?}");
        size.observe(CEILING, Duration::from_millis(100), false);
        assert_eq!(size.bytes(), CEILING, "the queue is empty again");
    }
}
