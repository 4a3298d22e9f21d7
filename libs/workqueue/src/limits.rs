//! Retry delays for failed items: exponential backoff per item, and an overall rate limit.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// How soon items that failed are tried again. The default is client-go's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Wait after an item's first failure; each further one doubles it.
    pub delay_min: Duration,
    /// Maximum delay of the exponential backoff.
    pub delay_max: Duration,
    /// Retries per second across all items, once `burst` is used up. At least 1.
    pub retries_per_second: u32,
    /// Number of retries that may happen at once before `retries_per_second` applies.
    pub burst: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            delay_min: Duration::from_millis(5),
            delay_max: Duration::from_secs(1000),
            retries_per_second: 10,
            burst: 100,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Limiter<T> {
    limits: Limits,
    failed: BTreeMap<T, Failures>,
    /// Time from `at` until the burst is fully restored. Each retry adds `1 / retries_per_second` seconds.
    owed: Duration,
    at: Instant,
}

#[derive(Debug)]
struct Failures {
    count: u32,
    /// The delay after the next failure.
    delay: Duration,
}

impl<T: Clone + Ord> Limiter<T> {
    pub(crate) fn new(limits: Limits, now: Instant) -> Self {
        assert!(limits.retries_per_second > 0, "without retries, what failed is lost");
        Self { limits, failed: BTreeMap::new(), owed: Duration::ZERO, at: now }
    }

    /// Counts a failure of `item`, and returns the delay until its retry.
    ///
    /// The retry counts against the overall rate limit even if the item's own backoff is longer.
    pub(crate) fn failed(&mut self, item: &T, now: Instant) -> Duration {
        let Limits { delay_min, delay_max, .. } = self.limits;
        let failures =
            self.failed.entry(item.clone()).or_insert(Failures { count: 0, delay: delay_min.min(delay_max) });
        let own = failures.delay;
        failures.count = failures.count.saturating_add(1);
        failures.delay = own.saturating_mul(2).min(delay_max);
        own.max(self.take_turn(now))
    }

    pub(crate) fn forget(&mut self, item: &T) {
        self.failed.remove(item);
    }

    pub(crate) fn failures(&self, item: &T) -> u32 {
        self.failed.get(item).map_or(0, |failures| failures.count)
    }

    fn take_turn(&mut self, now: Instant) -> Duration {
        let turn = Duration::from_secs(1) / self.limits.retries_per_second;
        let passed = now.saturating_duration_since(self.at);
        self.at = now;
        self.owed = self.owed.saturating_sub(passed) + turn;
        self.owed.saturating_sub(turn * self.limits.burst)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_item_waits_twice_as_long_each_time() {
        let mut now = Instant::now();
        let mut limiter = Limiter::new(Limits::default(), now);
        for (failures, want_ms) in [
            (1, 5),
            (2, 10),
            (3, 20),
            (11, 5_120),
            (18, 655_360),
            // 1310.72 s would be next.
            (19, 1_000_000),
            (100, 1_000_000),
        ] {
            let mut delay = Duration::ZERO;
            while limiter.failures(&"a") < failures {
                now += Duration::from_secs(1);
                delay = limiter.failed(&"a", now);
            }
            assert_eq!(delay, Duration::from_millis(want_ms), "after failure {failures}");
        }
        assert_eq!(limiter.failed(&"b", now), Duration::from_millis(5), "others don't wait for it");
        limiter.forget(&"a");
        assert_eq!((limiter.failures(&"a"), limiter.failures(&"b")), (0, 1));
        assert_eq!(limiter.failed(&"a", now), Duration::from_millis(5), "it starts anew");
    }

    #[test]
    fn all_items_share_one_rate() {
        let start = Instant::now();
        let mut limiter = Limiter::new(Limits::default(), start);
        let ms = |limiter: &mut Limiter<u32>, item, now| limiter.failed(&item, now).as_millis();
        for item in 0..100 {
            assert_eq!(ms(&mut limiter, item, start), 5, "the burst takes item {item}");
        }
        assert_eq!(ms(&mut limiter, 100, start), 100);
        assert_eq!(ms(&mut limiter, 101, start), 200);
        let later = start + Duration::from_secs(1);
        assert_eq!(ms(&mut limiter, 102, later), 5, "a second gives ten back, and two were owed");
        // An item that waits for its own sake takes its turn all the same.
        let quiet = later + Duration::from_secs(100);
        for _ in 0..100 {
            limiter.failed(&0, quiet);
        }
        assert_eq!(ms(&mut limiter, 103, quiet), 100);
    }
}
