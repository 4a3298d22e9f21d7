//! Sizes the write window by the latency of the writes in it.
//!
//! An urgent write, such as a client's heartbeat, is committed behind the writes in flight, so its latency is
//! theirs. While writes queue, the window therefore shrinks until they take [`TARGET`], or twice the base
//! latency if that is more: a slow network needs a large window, and shrinking it would gain nothing.
//!
//! LACK OF CPU. A smaller window makes smaller batches, which cost more per write, so the queue would only
//! grow. Small writes that are slow for this reason restore the configured size instead.
//!
//! LATE HEARTBEATS. A write costs most of its CPU time after admission, so a connection's time slices do not
//! bound it. While heartbeats wait in their connection, a throttle therefore overrides the other rules. It
//! divides CPU time, and must not depend on how long a commit takes: each slice that the connection gets also
//! earns the other writes an allowance beyond the throttle.
//!
//! SLOW COMMITS. A member writes one window per commit, so on a slow disk or network a burst would wait for
//! the window rather than for the hardware. There the window doubles with each commit, also beyond its
//! configured size, for as long as that adds little latency.

use std::time::Duration;

/// The minimum target for write latency. The write window does not shrink for congestion while writes are at
/// least this fast.
const TARGET: Duration = Duration::from_millis(10);
/// A write counts as late if its latency exceeds twice the base latency by more than this.
pub(super) const LATE: Duration = Duration::from_millis(20);
/// Unless it is throttled, the write window never shrinks below its configured size divided by this.
const FLOOR_DIVISOR: u64 = 8;
/// The lower bound on the adaptive size of the write window, in bytes. It equals the smallest size that a
/// policy may configure.
const FLOOR_BYTES: u64 = 64 << 10;
/// The size of the write window while heartbeats are late. It fits a few writes, so that other clients still
/// progress.
const THROTTLED_BYTES: u64 = 16 << 10;
/// Bytes that may bypass the throttle for each 1 ms time slice of a connection with a heartbeat backlog.
/// Writing them takes about a quarter of that time, which matches the default class weights.
const SLICE_ALLOWANCE_BYTES: i64 = 8 << 10;
/// Maximum number of bytes that writes can save up as an allowance to bypass the throttle.
const ALLOWANCE_BYTES_MAX: i64 = 64 << 10;
/// After a heartbeat backlog has cleared, each completed write raises the throttled window size by its cost
/// divided by this.
const THROTTLE_GROWTH_DIVISOR: u64 = 4;
/// The base latency from which commits count as slow.
const SLOW: Duration = Duration::from_millis(40);
/// The most latency that a larger window may add to slow commits.
const SLOW_SLACK_MAX: Duration = Duration::from_millis(250);
/// With slow commits, the window may grow to `queue_bytes` divided by this, so that a full queue drains in
/// this many commits.
const COMMITS_PER_QUEUE: u64 = 32;
/// The window never exceeds this multiple of its configured size.
const GROWTH_MAX: u64 = 16;

/// Adapts the size of the write window to the latency of writes.
#[derive(Debug, Default)]
pub(super) struct WindowSize {
    /// The window size that the policy configures, in bytes.
    configured: u64,
    /// The maximum window size while commits are slow, in bytes. Invariant: configured <= slow_max.
    slow_max: u64,
    bytes: u64,
    /// A temporary limit on the window, below `bytes`. It is set when heartbeats are late.
    throttle: Option<u64>,
    /// Number of bytes that may still be admitted beyond the throttle. Negative after a write that exceeded
    /// the remaining allowance.
    allowance: i64,
    /// The latency of a write that waits behind no other.
    base: Option<Duration>,
}

impl WindowSize {
    pub(super) fn bytes(&self) -> u64 {
        self.throttle.map_or(self.bytes, |throttle| throttle.min(self.bytes))
    }

    /// Whether a further write may be admitted.
    pub(super) fn has_room(&self, in_flight: u64) -> bool {
        in_flight < if self.allowance > 0 { self.bytes } else { self.bytes() }
    }

    /// Records the admission of a write.
    pub(super) fn admit(&mut self, in_flight: u64, cost: u64) {
        if in_flight >= self.bytes() {
            self.allowance -= cost.cast_signed();
        }
    }

    pub(super) fn throttle(&mut self) {
        self.throttle = Some(THROTTLED_BYTES);
    }

    /// Raises the allowance of writes beyond the throttle. Called for each time slice that a connection with
    /// a heartbeat backlog gets.
    pub(super) fn note_slice(&mut self) {
        self.allowance = ALLOWANCE_BYTES_MAX.min(self.allowance + SLICE_ALLOWANCE_BYTES);
    }

    pub(super) fn ease_throttle(&mut self, cost: u64) {
        let raised = self.throttle.map(|throttle| throttle + cost / THROTTLE_GROWTH_DIVISOR);
        self.throttle = raised.filter(|throttle| *throttle < self.bytes);
    }

    pub(super) fn configure(&mut self, window_bytes: u64, queue_bytes: u64) {
        let slow_max = (queue_bytes / COMMITS_PER_QUEUE).clamp(window_bytes, window_bytes * GROWTH_MAX);
        if (window_bytes, slow_max) != (self.configured, self.slow_max) {
            (self.configured, self.slow_max, self.bytes) = (window_bytes, slow_max, window_bytes);
        }
    }

    pub(super) fn is_late(&self, latency: Duration) -> bool {
        self.lateness(latency) > LATE
    }

    /// The part of `latency` that the disk and the network do not explain.
    pub(super) fn lateness(&self, latency: Duration) -> Duration {
        self.base.map_or(Duration::ZERO, |base| latency.saturating_sub(base * 2))
    }

    /// Grows a reduced window by `cost`, up to its configured size. Called instead of `observe` for a write
    /// that was slow for lack of CPU, which a smaller window would not help.
    pub(super) fn restore(&mut self, cost: u64) {
        self.bytes = self.configured.clamp(self.bytes, self.bytes + cost);
    }

    /// Adapts the window size to the `latency` of a committed write. `is_congested` says whether other writes
    /// are waiting for the window.
    pub(super) fn observe(&mut self, cost: u64, latency: Duration, is_congested: bool) {
        let base = self.base.insert(self.base.map_or(latency, |base| base.min(latency)));
        let floor = (self.configured / FLOOR_DIVISOR).max(FLOOR_BYTES).min(self.configured);
        let (target, growth, ceiling) = if *base >= SLOW {
            // A write that arrives during a sync waits for two, whatever the window.
            (*base * 2 + SLOW_SLACK_MAX.min(*base), cost, self.slow_max)
        } else {
            (TARGET.max(*base * 2), cost / 8, self.configured)
        };
        if !is_congested {
            self.bytes = self.configured.clamp(self.bytes.saturating_sub(cost), self.bytes + cost);
        } else if latency <= target {
            self.bytes += growth;
        } else if self.bytes > floor {
            self.bytes = self.bytes.saturating_sub(cost / 4);
        } else {
            // The smallest window does not help, so the disk or the network has become slower. A write that
            // fills the window is the only sample of its commit, and counts for more.
            *base += latency.saturating_sub(*base) / if cost >= floor { 2 } else { 16 };
        }
        self.bytes = self.bytes.clamp(floor, ceiling);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CEILING: u64 = 2 << 20;

    /// Floods a store whose writes take `delay_ms`, or longer if the window is more than it commits
    /// meanwhile. Returns the last latency.
    fn flood(size: &mut WindowSize, delay_ms: u64, bytes_per_ms: u64) -> u64 {
        let mut latency_ms = 0;
        for _ in 0..2_000 {
            latency_ms = delay_ms.max(size.bytes() / bytes_per_ms);
            size.observe(50_000, Duration::from_millis(latency_ms), true);
        }
        latency_ms
    }

    #[test]
    fn only_slow_commits_with_spare_bandwidth_grow_the_window() {
        for (queue_mib, delay_ms, bytes_per_ms, want_mib, why) in [
            (1024, 200, 200_000, 32, "slow syncs"),
            (1024, 200, 8_000, 4, "a larger window would only add latency"),
            (1024, 1, 1_000_000, 2, "fast commits"),
            (64, 200, 200_000, 2, "a short queue"),
        ] {
            let mut size = WindowSize::default();
            size.configure(CEILING, queue_mib << 20);
            size.observe(500, Duration::from_millis(delay_ms), false);
            flood(&mut size, delay_ms, bytes_per_ms);
            assert_eq!(size.bytes() >> 20, want_mib, "{why}");
            size.observe(size.bytes(), Duration::from_millis(delay_ms), false);
            assert_eq!(size.bytes(), CEILING, "{why}: the burst is over");
        }
    }

    #[test]
    fn a_slow_disk_shrinks_the_window_and_a_slow_network_does_not() {
        let mut size = WindowSize::default();
        size.configure(CEILING, 64 << 20);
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
