//! Holds the leader state that the home evaluator publishes to other tasks: the lease clock, and whether this
//! member is the sole voter, whose reads need no quorum check.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::applied::AppliedState;
use super::lease_clock::LeaseClock;

/// The home leader's state that other tasks read.
#[derive(Debug, Default)]
pub struct Leadership {
    leads_alone: AtomicBool,
    /// The clock for lease time; `None` while this member does not lead. Its lease time then advances only
    /// when it applies a batch.
    lease_clock: Mutex<Option<LeaseClock>>,
}

impl Leadership {
    /// Whether this member leads and is the only voter. Its leadership then needs no confirmation.
    pub fn leads_alone(&self) -> bool {
        self.leads_alone.load(Ordering::SeqCst)
    }

    pub fn set_leads_alone(&self, leads_alone: bool) {
        self.leads_alone.store(leads_alone, Ordering::SeqCst);
    }

    /// The current lease time in milliseconds. The leader reads its lease clock; other members use the time
    /// of the last applied batch.
    pub fn lease_time_ms(&self, applied: &AppliedState) -> u64 {
        // Copied, so that the clock and the state are never locked together.
        let clock = *self.lease_clock.lock();
        clock.map_or_else(|| applied.lease_time_ms(), |clock| clock.time_ms(Instant::now()))
    }

    /// Starts or stops the lease clock.
    pub fn set_lease_clock(&self, clock: Option<LeaseClock>) {
        *self.lease_clock.lock() = clock;
    }

    /// Records an applied batch, and returns whether that ends an outage; see [`LeaseClock::note_applied`].
    /// `None` if the clock is stopped.
    pub fn note_applied(&self, commit: std::time::Duration, now: Instant) -> Option<bool> {
        Some(self.lease_clock.lock().as_mut()?.note_applied(commit, now))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::*;
    use crate::replica::StateWriter;
    use crate::state::HomeState;

    #[test]
    fn a_reader_of_lease_time_does_not_hold_the_clock_while_it_waits_for_the_state() {
        let writer = StateWriter::new(HomeState::default(), 1, Vec::new());
        let leadership = Arc::new(Leadership::default());
        let state = writer.lock();
        let (reader, applied) = (Arc::clone(&leadership), Arc::clone(writer.reader()));
        #[expect(clippy::disallowed_methods, reason = "only threads wait for each other")]
        let reading = std::thread::spawn(move || reader.lease_time_ms(&applied));
        std::thread::sleep(Duration::from_millis(200));
        let is_free = leadership.lease_clock.try_lock().is_some();
        drop(state);
        assert_eq!(reading.join().expect("it does not panic"), 0);
        assert!(is_free, "a task that takes the two in the other order would deadlock");
    }
}
