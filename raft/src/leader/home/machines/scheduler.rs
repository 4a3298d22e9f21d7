//! Chooses the home evaluator's next kind of work: the least recently run of those that are ready.
//!
//! INVARIANT: while a kind can run, no other kind is chosen over it twice.

use tokio::time::Instant;

/// A kind of work that the home evaluator's event loop schedules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Work {
    /// The periodic check of the inbox and of stalled transactions.
    Check,
    /// Sending the lock requests of transactions over several groups.
    Locks,
    /// Withdrawing the transactions that need a silent group.
    Withdrawals,
    /// A batch of requests, a cut, or both.
    Requests,
    /// Ending the transactions that have their locks.
    Decisions,
    /// The next slice of a move between sets.
    Slice,
    /// The next part of a large deletion.
    Part,
    /// Revoking expired leases, or logging lease time.
    Leases,
    /// Advancing the log floor, or creating a new set's first group.
    Maintenance,
}

impl Work {
    const ALL: [Work; 9] = [
        Work::Check,
        Work::Locks,
        Work::Withdrawals,
        Work::Requests,
        Work::Decisions,
        Work::Slice,
        Work::Part,
        Work::Leases,
        Work::Maintenance,
    ];

    fn proposes(self) -> bool {
        !matches!(self, Work::Check | Work::Locks)
    }
}

/// The work that is due at one moment.
#[derive(Debug, Default)]
pub(crate) struct Agenda {
    /// Whether a batch may be proposed.
    pub(crate) has_room: bool,
    /// The earliest time at which the agenda changes even if no event arrives.
    pub(crate) changes_at: Option<Instant>,
    due: [bool; Work::ALL.len()],
}

impl Agenda {
    pub(crate) fn new(has_room: bool) -> Self {
        Agenda { has_room, ..Agenda::default() }
    }

    pub(crate) fn add_if(&mut self, work: Work, is_due: bool) {
        self.due[work as usize] = is_due;
    }

    /// Adds work that is due from `at`, if ever.
    pub(crate) fn add_at(&mut self, work: Work, at: Option<Instant>, now: Instant) {
        match at {
            Some(at) if at <= now => self.add_if(work, true),
            _ if self.has_room || !work.proposes() => self.change_at(at),
            _ => {}
        }
    }

    pub(crate) fn change_at(&mut self, at: Option<Instant>) {
        if let Some(at) = at {
            self.changes_at = Some(self.changes_at.map_or(at, |first| first.min(at)));
        }
    }

    fn can_run(&self, work: Work) -> bool {
        self.due[work as usize] && (self.has_room || !work.proposes())
    }
}

/// All kinds of work, least recently run first. A round-robin cursor would starve work that waits for room in
/// the pipeline, because work that needs no room would advance the cursor past it.
pub(crate) struct Scheduler([Work; Work::ALL.len()]);

impl Scheduler {
    pub(crate) fn new() -> Self {
        Scheduler(Work::ALL)
    }

    pub(crate) fn choose(&self, agenda: &Agenda) -> Option<Work> {
        self.0.into_iter().find(|work| agenda.can_run(*work))
    }

    pub(crate) fn note_run(&mut self, work: Work) {
        let at = self.0.iter().position(|kind| *kind == work).expect("it has every kind");
        self.0[at..].rotate_left(1);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Every set of kinds stays due for ever, with room at every step or only now and then.
    #[test]
    fn no_kind_of_work_starves() {
        // Shared, so that the sets start from many different orders.
        let mut scheduler = Scheduler::new();
        for (set, room_every) in (1..1 << Work::ALL.len()).flat_map(|set| [1, 2, 3].map(|n| (set, n))) {
            let due = Vec::from_iter(Work::ALL.into_iter().filter(|work| set >> *work as usize & 1 == 1));
            let mut passed_over = [0; Work::ALL.len()];
            for step in 0..60 {
                let mut agenda = Agenda::new(step % room_every == 0);
                due.iter().for_each(|work| agenda.add_if(*work, true));
                if let Some(work) = scheduler.choose(&agenda) {
                    assert!(
                        due.contains(&work) && (agenda.has_room || !work.proposes()),
                        "{work:?}: {agenda:?}"
                    );
                    scheduler.note_run(work);
                    passed_over[work as usize] = 0;
                }
                for work in due.iter().filter(|work| agenda.has_room || !work.proposes()) {
                    passed_over[*work as usize] += 1;
                    assert!(passed_over[*work as usize] <= due.len(), "{work:?} starves among {due:?}");
                }
            }
        }
    }

    #[test]
    fn the_timer_is_for_the_first_work_that_could_run() {
        let now = Instant::now();
        let after = |seconds| Some(now + Duration::from_secs(seconds));
        for (has_room, want) in [(true, (Some(Work::Slice), after(1))), (false, (None, after(2)))] {
            let mut agenda = Agenda::new(has_room);
            for (work, seconds) in [(Work::Slice, 0), (Work::Leases, 1), (Work::Check, 2)] {
                agenda.add_at(work, after(seconds), now);
            }
            assert_eq!((Scheduler::new().choose(&agenda), agenda.changes_at), want);
        }
    }
}
