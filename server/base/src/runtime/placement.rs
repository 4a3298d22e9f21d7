//! Decides whether each shard (a subset of the client connections) runs on its own thread, or all share the
//! thread of shard 0, the home shard.
//!
//! With separate threads, a write that arrives on another shard wakes the home shard's thread. That thread
//! then wakes the writer's shard and every shard with watchers. Under load, many requests share each wake-up.
//! A quiet server pays for the wake-ups on every request, with cold caches on every core. So shards are
//! *packed* on one thread while that thread has spare time, and *spread* over their own threads once it is
//! busy.
//!
//! There is no timer: the load is sampled when a task checks its placement.
//!
//! `executor` moves the tasks between threads.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::Instant;

/// The threshold for moving the shards to their own threads, as `(fraction, period)`: their shared thread was
/// busy for that fraction of the period. Waiting for the disk counts as busy.
const SPREAD: (f64, Duration) = (0.85, Duration::from_millis(25));
/// The threshold for moving the shards back to one thread, as `(fraction, period)`: the total busy time of
/// their threads was below that fraction of the period.
const PACK: (f64, Duration) = (0.6, Duration::from_millis(250));

/// Decides whether the shards are packed on one thread or spread over their own. Shared by all shards.
#[derive(Debug)]
pub struct Placement {
    /// The runtimes of all shards.
    runtimes: Vec<Handle>,
    is_spread: AtomicBool,
    began: Instant,
    /// When the load is next sampled, in milliseconds since `began`.
    due_ms: AtomicU64,
    last: Mutex<Sample>,
}

/// A sample of all threads' cumulative work. `at` is the time since the placement was created.
#[derive(Debug)]
struct Sample {
    at: Duration,
    threads: Vec<Worked>,
}

/// A thread's cumulative work.
#[derive(Debug, Clone, Copy)]
struct Worked {
    /// The thread's total busy time. Unless the thread is parked, this omits the last few dozen polls,
    /// however long they took.
    busy: Duration,
    /// How often the thread has parked or unparked. An even number means that it is running.
    turns: u64,
}

impl Placement {
    /// Creates the placement for the shards with these runtimes. They start packed.
    pub fn new(runtimes: Vec<Handle>) -> Self {
        let last = Mutex::new(Sample::new(Duration::ZERO, &runtimes));
        let (is_spread, due_ms) = (AtomicBool::new(false), AtomicU64::new(0));
        Placement { runtimes, is_spread, began: Instant::now(), due_ms, last }
    }

    /// Creates a placement that keeps the shards on their own threads, and never samples the load.
    pub fn always_spread(runtimes: Vec<Handle>) -> Self {
        let (is_spread, due_ms) = (AtomicBool::new(true), AtomicU64::new(u64::MAX));
        Placement { is_spread, due_ms, ..Placement::new(runtimes) }
    }

    /// Whether shards should run on their own threads now. Costs one clock read.
    pub(super) fn is_spread(&self) -> bool {
        let at = self.began.elapsed();
        if at >= Duration::from_millis(self.due_ms.load(Ordering::Relaxed))
            // Another thread may be sampling.
            && let Some(mut last) = self.last.try_lock()
        {
            let sample = Sample::new(at, &self.runtimes);
            if let Some(is_spread) = decide(self.is_spread.load(Ordering::Relaxed), &last, &sample) {
                *last = sample;
                self.set(is_spread, at);
            }
        }
        self.is_spread.load(Ordering::Relaxed)
    }

    /// Moves the shards to their own threads for a while, regardless of the load.
    pub(crate) fn spread(&self) {
        self.set(true, self.began.elapsed());
    }

    fn set(&self, is_spread: bool, at: Duration) {
        let due = at + rule(is_spread).1;
        self.due_ms.fetch_max(u64::try_from(due.as_millis() + 1).unwrap_or(u64::MAX), Ordering::Relaxed);
        self.is_spread.store(is_spread, Ordering::Relaxed);
    }
}

impl Sample {
    fn new(at: Duration, runtimes: &[Handle]) -> Sample {
        let threads = runtimes.iter().map(Handle::metrics).map(|metrics| Worked {
            busy: metrics.worker_total_busy_duration(0),
            turns: metrics.worker_park_unpark_count(0),
        });
        Sample { at, threads: threads.collect() }
    }
}

fn rule(is_spread: bool) -> (f64, Duration) {
    if is_spread { PACK } else { SPREAD }
}

/// Whether shards should be spread; `None` if the two samples are too close in time to decide.
fn decide(is_spread: bool, before: &Sample, now: &Sample) -> Option<bool> {
    let ((share, time), passed) = (rule(is_spread), now.at.saturating_sub(before.at));
    let busy = before.threads.iter().zip(&now.threads).map(|(before, now)| {
        let never_slept = now.turns == before.turns && now.turns.is_multiple_of(2);
        if never_slept { passed } else { now.busy.saturating_sub(before.busy) }
    });
    (passed >= time).then(|| busy.sum::<Duration>() >= passed.mul_f64(share))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_are_spread_soon_and_packed_late() {
        let sample = |at_ms, busy_ms, turns| {
            let asleep = Worked { busy: Duration::ZERO, turns: 1 };
            let threads = vec![Worked { busy: Duration::from_millis(busy_ms), turns }, asleep];
            Sample { at: Duration::from_millis(at_ms), threads }
        };
        for (is_spread, now, want, why) in [
            (false, sample(5, 5, 2), None, "one long request says nothing"),
            (false, sample(30, 29, 2), Some(true), "no time to spare"),
            (false, sample(1000, 700, 2), Some(false), "between the two bounds all stays"),
            (true, sample(1000, 700, 2), Some(true), "either way"),
            (true, sample(100, 0, 2), None, "a pause says nothing"),
            (true, sample(300, 100, 2), Some(false), "one thread can do it"),
            (true, sample(300, 0, 0), Some(true), "it is too busy to tell how busy it is"),
        ] {
            assert_eq!(decide(is_spread, &sample(0, 0, 0), &now), want, "{why}");
        }
    }
}
