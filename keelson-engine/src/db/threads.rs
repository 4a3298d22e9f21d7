//! The embedded store's two background threads: the log writer and maintenance. No other module of this crate
//! starts a thread or reads a clock.

#![allow(clippy::disallowed_methods, reason = "these are the threads, and they run in real time")]

use std::sync::Arc;
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::sequencer::Sequencer;
use crate::engine::Work;
use crate::error::{Error, Result};
use crate::log::{BULK_BYTES, LogMetrics};

/// Pause of the maintenance thread when it is idle.
const IDLE_PAUSE: Duration = Duration::from_millis(100);
/// Pause of the maintenance thread while a flush waits for the log's sync.
const FLUSH_PAUSE: Duration = Duration::from_millis(5);
/// Pause of the maintenance thread after a disk error or a full disk.
const FAILED_PAUSE: Duration = Duration::from_secs(1);
/// Interval of [`Sequencer::tick`].
const TICK: Duration = Duration::from_secs(1);

/// The running threads; they end when this is dropped.
#[derive(Debug)]
pub(super) struct Threads {
    sequencer: Arc<Sequencer>,
    end: Arc<End>,
    running: Vec<JoinHandle<()>>,
}

/// The stop signal of the maintenance thread.
#[derive(Debug, Default)]
struct End {
    has_come: Mutex<bool>,
    changed: Condvar,
}

impl Threads {
    /// # Errors
    /// [`Error::Io`] if a thread cannot be spawned.
    pub(super) fn start(sequencer: &Arc<Sequencer>) -> Result<Self> {
        let mut threads =
            Threads { sequencer: Arc::clone(sequencer), end: Arc::default(), running: Vec::new() };
        let (log, upkeep, end) = (Arc::clone(sequencer), Arc::clone(sequencer), Arc::clone(&threads.end));
        sequencer.turns.begin_thread();
        threads.spawn("keelson-log", move || keep_log(&log))?;
        threads.spawn("keelson-upkeep", move || keep_up(&upkeep, &end))?;
        Ok(threads)
    }

    fn spawn(&mut self, name: &str, run: impl FnOnce() + Send + 'static) -> Result<()> {
        let thread = Builder::new().name(name.to_owned()).spawn(run);
        self.running.push(thread.map_err(|source| Error::io(name, &source))?);
        Ok(())
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.sequencer.turns.end_thread();
        self.end.set();
        for thread in self.running.drain(..) {
            // A panic has been printed already, and makes the next writer panic too.
            let _ = thread.join();
        }
    }
}

impl End {
    fn set(&self) {
        *self.has_come.lock() = true;
        self.changed.notify_one();
    }

    /// Waits up to `time` for the stop signal, and returns whether it is set.
    fn within(&self, time: Duration) -> bool {
        let mut has_come = self.has_come.lock();
        self.changed.wait_while_for(&mut has_come, |has_come| !*has_come, time);
        *has_come
    }
}

/// Detects from the log's counters whether short commits are being synced.
#[derive(Debug, Default)]
struct ShortCommits {
    last: LogMetrics,
    seen_at: Option<Instant>,
}

impl ShortCommits {
    fn are_recent(&mut self, metrics: LogMetrics, now: Instant) -> bool {
        let last = std::mem::replace(&mut self.last, metrics);
        if metrics.bytes_written - last.bytes_written < (metrics.frames - last.frames) * BULK_BYTES {
            self.seen_at = Some(now);
        }
        self.seen_at.is_some_and(|at| now - at < IDLE_PAUSE)
    }
}

/// The log thread: writes the pending records whenever a committing thread hands the log over to it.
fn keep_log(sequencer: &Sequencer) {
    while let Some(turn) = sequencer.turns.next_of_thread() {
        while turn.is_wanted()
            && let Ok(true) = sequencer.write_frame(&turn)
        {}
        if sequencer.engine.log().poisoned().is_some() {
            // Waiters get the error from the poisoned log.
            sequencer.turns.end_thread();
        }
    }
}

/// The maintenance thread. Its writes delay the syncs of short commits, so while such commits occur it pauses
/// between steps, to stay within its share of time. Otherwise it runs without pauses, since a backlog slows
/// every read.
fn keep_up(sequencer: &Sequencer, end: &End) {
    let (mut pause, mut ticked_at) = (Duration::ZERO, Instant::now());
    let mut short_commits = ShortCommits::default();
    while !end.within(pause) {
        if ticked_at.elapsed() >= TICK {
            ticked_at = Instant::now();
            if let Err(error) = sequencer.tick() {
                sequencer.note_trouble(error);
            }
        }
        let began = Instant::now();
        pause = match sequencer.background_step() {
            Ok(Work::Idle) if sequencer.engine.is_flush_pending() => FLUSH_PAUSE,
            Ok(Work::Idle) => IDLE_PAUSE,
            Ok(_) if !short_commits.are_recent(sequencer.engine.log().metrics(), Instant::now()) => {
                Duration::ZERO
            }
            Ok(_) => began.elapsed().mul_f64(1.0 / sequencer.engine.upkeep_share() - 1.0),
            Err(error) => {
                sequencer.note_trouble(error);
                FAILED_PAUSE
            }
        }
    }
}

/// The current time, for retry limits and wait deadlines.
pub(super) fn now() -> Instant {
    Instant::now()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recent_short_commits_pace_maintenance() {
        let (mut commits, mut metrics, start) = (ShortCommits::default(), LogMetrics::default(), now());
        for (ms, frames, bytes, want, why) in [
            (0, 0, 0, false, "no commits"),
            (10, 2, 3 * BULK_BYTES, false, "a bulk load"),
            (20, 5, 2000, true, "short commits"),
            (60, 0, 0, true, "a slow sync outlasts a step"),
            (200, 0, 0, false, "they have stopped"),
        ] {
            metrics.frames += frames;
            metrics.bytes_written += bytes;
            assert_eq!(commits.are_recent(metrics, start + Duration::from_millis(ms)), want, "{why}");
        }
    }
}
