//! Detects that writes or live watches are late for lack of CPU, so that long reads such as lists can be
//! throttled.
//!
//! Lateness alone does not prove a lack of CPU: the work may be waiting for the disk, the network or a
//! client, and then throttling lists gains nothing. So while work is late, each shard measures its SCHEDULING
//! DELAY: how long a task that is due waits for other tasks, and for a core.
//!
//! A list costs more CPU than its measured steps: it also sends data, reads on other threads, and evicts CPU
//! caches. So no fixed share of time for long reads would always leave enough for writes. Instead, that share
//! shrinks as the lateness grows.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// How long an observed delay counts as pressure.
const HOLD: Duration = Duration::from_millis(100);
/// Pause between two samples of the scheduling delay.
const PROBE_INTERVAL: Duration = Duration::from_millis(5);
/// How late a timer may fire on an idle thread.
const TIMER_SLACK: Duration = Duration::from_millis(2);
/// The average scheduling delay, not counting `TIMER_SLACK`, at which a shard counts as short of CPU.
const DELAY_MAX: Duration = Duration::from_micros(500);
/// The lateness up to which long reads keep their full share. Beyond it, the share falls with the square of
/// the lateness.
const LATENESS_TOLERATED: Duration = Duration::from_millis(25);
/// The minimum fraction of their share that long reads keep, so that they finish.
const SHARE_FACTOR_MIN: f64 = 0.0625;

/// Tracks CPU pressure: when work was last late, and when a shard was last short of CPU. One per member.
#[derive(Default)]
pub(crate) struct Pressure {
    late_at: Mutex<Option<Instant>>,
    /// The highest recent lateness, and when it was reported.
    peak: Mutex<(Duration, Option<Instant>)>,
    delayed_at: Mutex<Option<Instant>>,
    became_late: Notify,
}

impl Pressure {
    /// Reports a live watcher that is behind. Catching up from the log costs far more than staying live, so
    /// long reads drop to their minimum share.
    pub(crate) fn note_late_watcher(&self) {
        self.note_late(Duration::MAX);
    }

    /// Reports that writes, heartbeats or live watches are late, and by how much. If a shard is also short of
    /// CPU, long reads are then throttled; their share shrinks further once `lateness` exceeds
    /// `LATENESS_TOLERATED`.
    pub(super) fn note_late(&self, lateness: Duration) {
        let now = Instant::now();
        if lateness > LATENESS_TOLERATED {
            let mut peak = self.peak.lock();
            if lateness >= peak.0 || !is_recent(peak.1) {
                *peak = (lateness, Some(now));
            }
        }
        if !is_recent(self.late_at.lock().replace(now)) {
            self.became_late.notify_waiters();
        }
    }

    /// The factor that scales the CPU share of long reads while the pressure is high.
    pub(super) fn share_factor(&self) -> f64 {
        let (lateness, at) = *self.peak.lock();
        if is_recent(at) {
            LATENESS_TOLERATED.div_duration_f64(lateness).powi(2).max(SHARE_FACTOR_MIN)
        } else {
            1.0
        }
    }

    /// Whether work is late while some shard is short of CPU.
    pub(crate) fn is_high(&self) -> bool {
        self.is_late() && is_recent(*self.delayed_at.lock())
    }

    /// Samples the scheduling delay of the calling shard, for ever. It sleeps while no work is late.
    pub(super) async fn probe(&self) {
        let mut average = Duration::ZERO;
        loop {
            let became_late = self.became_late.notified();
            if !self.is_late() {
                became_late.await;
            }
            let due = Instant::now() + PROBE_INTERVAL;
            tokio::time::sleep_until(due).await;
            tokio::task::yield_now().await;
            average = (average * 7 + due.elapsed().saturating_sub(TIMER_SLACK)) / 8;
            if average >= DELAY_MAX {
                self.note_delayed();
            }
        }
    }

    /// Reports that a shard is short of CPU.
    pub(super) fn note_delayed(&self) {
        *self.delayed_at.lock() = Some(Instant::now());
    }

    fn is_late(&self) -> bool {
        is_recent(*self.late_at.lock())
    }
}

fn is_recent(at: Option<Instant>) -> bool {
    at.is_some_and(|at| at.elapsed() < HOLD)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pressure_needs_late_work_and_a_busy_shard() {
        for (is_late, is_busy, want) in [(true, true, true), (true, false, false), (false, true, false)] {
            let pressure = Arc::new(Pressure::default());
            let probed = Arc::clone(&pressure);
            tokio::spawn(async move { probed.probe().await });
            for _ in 0..20 {
                if is_late {
                    pressure.note_late(Duration::ZERO);
                }
                if is_busy {
                    tokio::time::advance(2 * PROBE_INTERVAL).await;
                } else {
                    tokio::time::sleep(2 * PROBE_INTERVAL).await;
                }
            }
            assert_eq!(pressure.is_high(), want, "late: {is_late}, busy: {is_busy}");
            tokio::time::sleep(HOLD).await;
            assert!(!pressure.is_high(), "it ends by itself");
        }
    }
}
