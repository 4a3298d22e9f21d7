//! Detects that writes or live watches are late for lack of CPU.
//!
//! Late work alone does not show that: it may wait for the disk, the network or a client, and then holding lists back gains nothing. So
//! while work is late, each shard measures its SCHEDULING DELAY: how long a task that is due waits for other tasks, and for a core.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// How long an observation counts.
const HOLD: Duration = Duration::from_millis(100);
/// Pause between two samples of the scheduling delay.
const PROBE_INTERVAL: Duration = Duration::from_millis(5);
/// How late a timer may fire on an idle thread.
const TIMER_SLACK: Duration = Duration::from_millis(2);
/// The average delay, beyond the slack, from which a shard is short of CPU.
const DELAY_MAX: Duration = Duration::from_micros(500);

/// The last signs of late work and of a busy shard. One for the whole member.
#[derive(Default)]
pub(crate) struct Pressure {
    late_at: Mutex<Option<Instant>>,
    delayed_at: Mutex<Option<Instant>>,
    became_late: Notify,
}

impl Pressure {
    /// Reports a late write, or a live watcher that is behind.
    pub(crate) fn note_late(&self) {
        if !is_recent(self.late_at.lock().replace(Instant::now())) {
            self.became_late.notify_waiters();
        }
    }

    /// Whether work is late while some shard is short of CPU.
    pub(super) fn is_high(&self) -> bool {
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
                    pressure.note_late();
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
