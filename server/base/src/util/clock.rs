//! The real clock, for metrics, the slow request log, timestamps and the process's random seed. The store's
//! timers use tokio's clock instead.

use std::time::{Duration, Instant, SystemTime};

/// The monotonic time, for measuring durations on the threads of the real process.
#[allow(
    clippy::disallowed_methods,
    reason = "threads of the real process; a simulation runs their steps itself"
)]
pub fn now() -> Instant {
    Instant::now()
}

/// The wall time since the Unix epoch, for timestamps.
#[allow(
    clippy::disallowed_methods,
    reason = "the only read of the wall clock; it decides only when tokens, certificates and backups expire"
)]
pub fn since_epoch() -> Duration {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

/// The wall time as the store records it, in Unix milliseconds.
pub fn wall_time_ms() -> u64 {
    u64::try_from(since_epoch().as_millis()).unwrap_or(u64::MAX)
}

/// A number that differs from process to process.
pub fn seed() -> u64 {
    let nanos = u64::try_from(since_epoch().as_nanos()).unwrap_or(u64::MAX);
    nanos ^ (u64::from(std::process::id()) << 32)
}
