//! The simulated clocks, which only the world advances, and random bytes derived from the seed.
//!
//! The state is global because the binary's overrides of libc functions take no context argument. All hosts
//! share one monotonic clock; the wall clock can be made to jump.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use super::dice;

/// Nanoseconds since the world began.
static NOW_NANOS: AtomicU64 = AtomicU64::new(0);
/// The sum of all injected wall clock jumps.
static WALL_OFFSET_NANOS: AtomicI64 = AtomicI64::new(0);
/// The state of the random number generator.
static RANDOM: AtomicU64 = AtomicU64::new(0);
/// Whether there is a world in this process.
static RUNNING: AtomicBool = AtomicBool::new(false);

/// What the monotonic clock shows when a world begins, nanoseconds. Not zero: code may subtract.
const MONOTONIC_BASE_NANOS: u64 = 1_000_000_000_000;
/// What the wall clock shows when a world begins: 2026-01-01, nanoseconds since 1970.
const WALL_BASE_NANOS: i64 = 1_767_225_600_000_000_000;

/// Milliseconds since the world began.
#[must_use]
pub fn now_ms() -> u64 {
    NOW_NANOS.load(Ordering::Relaxed) / 1_000_000
}

/// Seeds the generator, and switches this process to simulated time and randomness.
pub fn begin(seed: u64) {
    RANDOM.store(seed, Ordering::Relaxed);
    RUNNING.store(true, Ordering::Relaxed);
}

/// Whether a world has begun, so that the libc overrides must return simulated values.
#[must_use]
pub fn is_running() -> bool {
    RUNNING.load(Ordering::Relaxed)
}

/// Moves the time to `ms` milliseconds after the world's beginning.
pub(super) fn set_ms(ms: u64) {
    NOW_NANOS.store(ms * 1_000_000, Ordering::Relaxed);
}

/// Moves the wall clock alone, by `ms` milliseconds.
pub(super) fn jump_wall(ms: i64) {
    WALL_OFFSET_NANOS.fetch_add(ms * 1_000_000, Ordering::Relaxed);
}

/// The simulated monotonic clock, in nanoseconds.
#[must_use]
pub fn monotonic_nanos() -> u64 {
    MONOTONIC_BASE_NANOS + NOW_NANOS.load(Ordering::Relaxed)
}

/// The simulated wall clock, in nanoseconds since the Unix epoch.
#[must_use]
pub fn wall_nanos() -> i64 {
    let now = i64::try_from(NOW_NANOS.load(Ordering::Relaxed)).unwrap_or(i64::MAX);
    WALL_BASE_NANOS.saturating_add(now).saturating_add(WALL_OFFSET_NANOS.load(Ordering::Relaxed))
}

/// The next of the world's random numbers.
#[must_use]
pub fn random() -> u64 {
    dice::mix(RANDOM.fetch_add(dice::STEP, Ordering::Relaxed).wrapping_add(dice::STEP))
}
