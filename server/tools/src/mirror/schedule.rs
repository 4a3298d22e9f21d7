//! Decides which of the target's leases are renewed next. It knows no I/O.
//!
//! A lease is due after a quarter of its TTL. Among those that are due, the one that expires first goes
//! first, so thousands of long leases never hold up a short one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

/// Longer TTLs are capped at this for scheduling.
const TTL_MAX: Duration = Duration::from_secs(24 * 3600);

/// The order in which the target's leases are renewed.
#[derive(Default)]
pub(super) struct Schedule {
    /// The leases whose TTL is known. Invariant: each is in either `waiting` or `due`.
    times: BTreeMap<i64, Times>,
    /// The leases whose renewal is not due yet, by the time at which it is.
    waiting: BTreeSet<(Instant, i64)>,
    /// The leases whose renewal is due, by the time at which they expire.
    due: BTreeSet<(Instant, i64)>,
    /// Leases whose TTL is unknown, soonest expiry first.
    unknown: VecDeque<i64>,
}

struct Times {
    set_at: Instant,
    due_at: Instant,
    expires_at: Instant,
}

impl Schedule {
    /// Begins with the leases that the target has, soonest expiry first.
    pub(super) fn new(ids: &[i64]) -> Schedule {
        Schedule { unknown: ids.iter().copied().collect(), ..Schedule::default() }
    }

    /// Schedules the renewal of a lease whose granted TTL is `ttl`, and whose remaining TTL at `now` is
    /// `left`.
    pub(super) fn set(&mut self, id: i64, now: Instant, ttl: Duration, left: Duration) {
        self.remove(id);
        let (ttl, left) = (ttl.min(TTL_MAX), left.min(TTL_MAX));
        let due_at = now + left.saturating_sub(ttl * 3 / 4);
        self.times.insert(id, Times { set_at: now, due_at, expires_at: now + left });
        self.waiting.insert((due_at, id));
    }

    pub(super) fn is_set_after(&self, id: i64, time: Instant) -> bool {
        self.times.get(&id).is_some_and(|times| times.set_at > time)
    }

    pub(super) fn remove(&mut self, id: i64) {
        if let Some(Times { due_at, expires_at, .. }) = self.times.remove(&id) {
            self.waiting.remove(&(due_at, id));
            self.due.remove(&(expires_at, id));
        }
        // They are renewed in order.
        if self.unknown.front() == Some(&id) {
            self.unknown.pop_front();
        }
    }

    /// At most `limit` leases to renew, most urgent first. Each stays due until it is set or removed.
    pub(super) fn next(&mut self, now: Instant, limit: usize) -> Vec<i64> {
        while let Some(&(due_at, id)) = self.waiting.first()
            && due_at <= now
        {
            self.waiting.pop_first();
            self.due.insert((self.times[&id].expires_at, id));
        }
        self.due.iter().map(|(_, id)| *id).chain(self.unknown.iter().copied()).take(limit).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_lease_overtakes_long_ones_that_were_due_before_it() {
        let (start, seconds) = (Instant::now(), Duration::from_secs);
        let mut schedule = Schedule::new(&[7, 8]);
        assert_eq!(schedule.next(start, 9), [7, 8], "unknown TTLs are due at once");
        schedule.set(7, start, seconds(400), seconds(400));
        schedule.set(8, start, seconds(400), seconds(400));
        assert_eq!(schedule.next(start + seconds(99), 9), [0; 0], "long leases are left alone");
        schedule.set(9, start + seconds(100), seconds(4), seconds(4));
        assert_eq!(schedule.next(start + seconds(101), 2), [9, 7]);
        schedule.remove(9);
        assert_eq!(schedule.next(start + seconds(101), 2), [7, 8], "a failed renewal stays due");
    }
}
