//! Stores the latest commit position that a raft group's leader has reported to this member, so that the home
//! evaluator can assign revisions up to it.
//!
//! A report can overtake the entries that it names. It is then kept, and the home evaluator is woken again
//! when the group's log grows.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::state::Place;

/// The latest commit position that a group's leader has reported.
#[derive(Default)]
pub struct Reported {
    /// The highest reported position.
    place: Mutex<Place>,
    /// Whether the log lacked `place` at the last check.
    is_ahead: AtomicBool,
}

impl Reported {
    /// Records a reported commit position, unless a higher one is known. Reports may arrive late and in any
    /// order.
    pub fn record(&self, place: Place) {
        let mut known = self.place.lock();
        if place.index > known.index {
            *known = place;
        }
    }

    /// The reported position, if the local log contains it. `last` returns the term and raft index of the
    /// log's last entry.
    ///
    /// Comparing with the last entry suffices: a log is a prefix of the log of its last entry's leader, and
    /// an entry that was committed in its own term is in the log of every leader from that term on.
    pub fn within(&self, last: impl FnOnce() -> (u64, u64)) -> Option<Place> {
        let place = *self.place.lock();
        // Set before the log is read, so that no append goes unnoticed.
        self.is_ahead.store(true, Ordering::SeqCst);
        let (term, index) = last();
        let is_there = term >= place.term && index >= place.index;
        if is_there {
            self.is_ahead.store(false, Ordering::SeqCst);
        }
        is_there.then_some(place)
    }

    /// Returns and clears whether the log lacked the reported position at the last check. Call it after the
    /// log has changed, to decide whether to call [`Reported::within`] again.
    pub fn take_ahead(&self) -> bool {
        self.is_ahead.swap(false, Ordering::SeqCst)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_counts_once_the_log_has_its_entry() {
        let reported = Reported::default();
        let place = |term, index| Place { term, index, ..Place::default() };
        reported.record(place(3, 9));
        reported.record(place(3, 7));
        for (last, counts, why) in [
            ((3, 8), false, "the entry has not arrived"),
            ((2, 12), false, "a deposed leader's entries are in its place"),
            ((4, 8), false, "a newer leader is still sending it"),
            ((3, 9), true, "the entry itself"),
            ((4, 10), true, "a newer leader's log contains it"),
        ] {
            assert_eq!(reported.within(|| last), counts.then(|| place(3, 9)), "{why}");
            assert_eq!(reported.take_ahead(), !counts, "{why}");
        }
    }
}
