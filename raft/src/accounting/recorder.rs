//! Decides which requests are sampled, and keeps the samples.
//!
//! A small request is sampled with a probability of 1 in `stride`, and `stride` grows with the load. A
//! request that is not sampled costs only one number from its shard's random generator ([`Dice`]): it needs
//! no clock, lock or allocation. A costly request, such as a list, is always sampled, since a single one can
//! matter.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::origins::Origins;
use super::resources::Resources;
use super::tables::Part;
use super::trace::{Record, Trace};
use super::window::Window;
use crate::types::activity::{Effect, Query, ResourceWrites, Subject};
use crate::types::auth::Caller;

/// The interval at which the owner calls [`Recorder::tick`].
pub(crate) const TICK: Duration = Duration::from_secs(1);
/// Maximum number of small requests sampled per tick, under a steady load.
const SAMPLES_PER_TICK: u32 = 200;
const STRIDE_MAX: u32 = 1 << 20;

/// Samples this member's requests, and keeps the samples.
#[derive(Debug)]
pub(crate) struct Recorder {
    pub(crate) origins: Arc<Origins>,
    wall_clock: fn() -> u64,
    /// The sampling stride: on average, one of every `stride` small requests is sampled. A power of two,
    /// changed only under the lock of `pace`.
    stride: AtomicU32,
    pace: Mutex<Pace>,
    window: Mutex<Window>,
    resources: Mutex<Resources>,
}

/// Counts this tick's small requests, to adapt the sampling stride.
#[derive(Debug, Default)]
struct Pace {
    /// The estimated number of small requests in this tick.
    requests: u64,
    /// Number of samples in this tick. It is reset to `SAMPLES_PER_TICK` when the stride doubles.
    sampled: u32,
}

/// One shard's SplitMix64 random number generator. The tasks of a shard never run concurrently, so its update
/// need not be atomic.
#[derive(Debug)]
pub(crate) struct Dice(AtomicU64);

impl Dice {
    pub(crate) fn new(seed: u64) -> Dice {
        Dice(AtomicU64::new(seed))
    }

    #[inline]
    fn roll(&self) -> u32 {
        let state = self.0.load(Ordering::Relaxed).wrapping_add(0x9e37_79b9_7f4a_7c15);
        self.0.store(state, Ordering::Relaxed);
        let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        ((mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb) >> 32) as u32
    }
}

impl Recorder {
    pub(crate) fn new(seed: u64, wall_clock: fn() -> u64) -> Recorder {
        Recorder {
            origins: Arc::default(),
            wall_clock,
            stride: AtomicU32::new(1),
            pace: Mutex::default(),
            window: Mutex::new(Window::new(seed)),
            resources: Mutex::default(),
        }
    }

    /// Decides whether to sample a new request. Returns the number of requests that the sample represents, or
    /// `None` to skip the request.
    #[inline]
    pub(crate) fn sample(&self, dice: &Dice, is_costly: bool) -> Option<u32> {
        if is_costly {
            return Some(1);
        }
        let stride = self.stride.load(Ordering::Relaxed);
        (dice.roll() & (stride - 1) == 0).then(|| self.count_sample(stride))
    }

    /// Starts the trace of a request for which [`Recorder::sample`] returned `weight`.
    pub(crate) fn trace(
        self: &Arc<Self>,
        weight: u32,
        subject: Subject<'_>,
        connection: u64,
        caller: &Caller,
    ) -> Trace {
        Trace::new(Arc::clone(self), weight, subject, self.origins.sender(connection, caller))
    }

    /// Advances the window, and adapts the stride to the load since the last call.
    pub(crate) fn tick(&self) {
        self.window.lock().advance();
        let mut pace = self.pace.lock();
        let stride = std::mem::take(&mut *pace).requests.div_ceil(SAMPLES_PER_TICK.into());
        let stride = u32::try_from(stride).unwrap_or(STRIDE_MAX).clamp(1, STRIDE_MAX);
        self.stride.store(stride.next_power_of_two(), Ordering::Relaxed);
    }

    /// Builds this member's part of an activity report. Sums a few thousand samples at most, without holding
    /// a lock.
    pub(crate) fn part(&self, query: &Query, id: u64, name: &str) -> Part {
        let contents = self.window.lock().contents();
        Part::new(&contents, query, id, name, self.stride.load(Ordering::Relaxed))
    }

    pub(crate) fn resource_writes(&self) -> Vec<ResourceWrites> {
        self.resources.lock().totals()
    }

    pub(super) fn record(&self, mut record: Record, weight: u32) {
        record.ended_ms = (self.wall_clock)();
        // Only successes, so that a client without permissions cannot use up the labels.
        if record.effect == Effect::Write && record.outcome == "OK" && !record.key.is_empty() {
            self.resources.lock().add(&record.key, weight.into(), record.bytes);
        }
        self.window.lock().add(Arc::new(record), weight.into());
    }

    /// Counts a sample, and returns its `weight`. Doubles the stride if the load has risen too much to wait
    /// for the next tick.
    #[cold]
    fn count_sample(&self, weight: u32) -> u32 {
        let mut pace = self.pace.lock();
        pace.requests += u64::from(weight);
        pace.sampled += 1;
        if pace.sampled > SAMPLES_PER_TICK * 3 / 2 {
            pace.sampled = SAMPLES_PER_TICK;
            let doubled = self.stride.load(Ordering::Relaxed) * 2;
            self.stride.store(doubled.min(STRIDE_MAX), Ordering::Relaxed);
        }
        weight
    }
}
