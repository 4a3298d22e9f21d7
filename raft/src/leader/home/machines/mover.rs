//! Moves ranges between replica sets, one part (SLICE) at a time.
//!
//! 1. The source set reports where the next slice ends. A cross-group transaction locks the slice there.
//! 2. The slice's key-value pairs are fetched, and sent to the target group, which logs them.
//! 3. One home batch places that log entry in the global order (with a cut), ends the transaction, and
//!    assigns the slice to the target.
//!
//! Only step 3 changes the replicated state. After any failure the lock ends, and the same slice starts
//! again. No slice starts while its source or its target is unresponsive.

use std::time::Duration;

use engine::KeyRange;
use engine::log::GroupId;
use tokio::time::Instant;

use super::Layout;
use crate::state::{SetNote, Sets, Slice};
use crate::types::ranges::Quoted;

/// The state machine that moves ranges between replica sets, one slice at a time.
#[derive(Default)]
pub(crate) struct Mover {
    /// The election timeout: the pause after a failure.
    election: Duration,
    stage: Stage,
    /// The earliest start of the next slice.
    not_before: Option<Instant>,
    /// A slice that did not fit. Its move is cancelled instead of starting the next slice.
    misfit: Option<Misfit>,
}

#[derive(Default)]
enum Stage {
    #[default]
    Idle,
    FindingBounds,
    /// The slice's transaction is queued or running.
    Locking,
    /// The transaction with this number has sent its rows.
    Sent(u64, Box<Slice>),
}

/// The action to take when a slice is due.
pub(crate) enum MoveStep {
    /// Propose this change to the queue of moves, instead of starting a slice.
    Propose(SetNote),
    /// Wait: every queued move needs an unresponsive group.
    Wait,
    /// Lock these keys. They move within their replica set, so no rows are copied.
    Lock(KeyRange),
    /// Determine how many of these keys fit into the next slice for the given target group.
    FindBounds(KeyRange, GroupId),
}

impl Mover {
    pub(crate) fn new(election: Duration) -> Mover {
        Mover { election, ..Mover::default() }
    }

    /// When the next slice may start: `past` if no delay applies; `None` if no slice can start.
    pub(crate) fn next_slice_at(&self, sets: &Sets, past: Instant) -> Option<Instant> {
        let is_due = !sets.jobs.is_empty()
            && matches!(self.stage, Stage::Idle)
            && !sets.pace.paused
            && sets.moved.len() < Sets::MOVED_MAX;
        is_due.then(|| self.not_before.unwrap_or(past))
    }

    /// Chooses the next step, once the time from [`Mover::next_slice_at`] has come.
    pub(crate) fn next_step(
        &mut self,
        layout: &Layout,
        is_silent: impl Fn(GroupId) -> bool,
        now: Instant,
    ) -> MoveStep {
        let Layout { sets, ranges, .. } = layout;
        if let Some(note) = self.misfit.take().and_then(|misfit| misfit.cancellation(sets)) {
            // The planner may queue the same move again.
            self.not_before = Some(now + self.election);
            return MoveStep::Propose(note);
        }
        let job = sets.jobs.front().expect("a slice is due");
        if layout.check_target(job.to).is_err() || sets.is_draining(sets.of_group(job.to)) {
            tracing::info!(group = job.to, "cancelling a move to a group that is draining");
            return MoveStep::Propose(SetNote::Cancel { count: 1 });
        }
        let can_move = |rest: &KeyRange, to| !is_silent(ranges.owner(&rest.start)) && !is_silent(to);
        if !can_move(&job.rest, job.to) {
            if sets.jobs.iter().any(|job| can_move(&job.rest, job.to)) {
                return MoveStep::Propose(SetNote::Defer);
            }
            self.not_before = Some(now + self.election / 4);
            return MoveStep::Wait;
        }
        let (keys, _) = ranges.parts(&job.rest).into_iter().next().expect("a move has keys left");
        if !layout.crosses_sets(&keys, job.to) {
            return MoveStep::Lock(keys);
        }
        self.stage = Stage::FindingBounds;
        MoveStep::FindBounds(keys, job.to)
    }

    pub(crate) fn give_up(&mut self, misfit: Misfit) {
        (self.stage, self.misfit) = (Stage::Idle, Some(misfit));
    }

    pub(crate) fn start_locking(&mut self) {
        self.stage = Stage::Locking;
    }

    /// Records that the transaction with this number has sent the slice's rows to the target.
    pub(crate) fn rows_sent(&mut self, number: u64, slice: Slice) {
        self.stage = Stage::Sent(number, Box::new(slice));
    }

    /// The slice whose rows wait for their cut, and the number of its transaction.
    pub(crate) fn sent(&self) -> Option<(u64, &Slice)> {
        if let Stage::Sent(number, slice) = &self.stage { Some((*number, slice)) } else { None }
    }

    /// Records that the slice's transaction has ended, with or without effect.
    pub(crate) fn end_slice(&mut self) {
        self.stage = Stage::Idle;
    }

    /// Records a completed slice of `bytes`, and delays the next one to keep to the rate limit.
    pub(crate) fn moved(&mut self, bytes: u64, sets: &Sets, now: Instant) {
        let pause = Duration::from_secs_f64(bytes as f64 / sets.pace.bytes_per_second as f64);
        self.not_before = Some(now + pause);
    }

    /// Records a failed slice, and delays the next slice by an election timeout. If other moves are queued,
    /// returns the note that defers the failed move.
    pub(crate) fn failed(&mut self, sets: &Sets, now: Instant) -> Option<SetNote> {
        self.not_before = Some(now + self.election);
        (sets.jobs.len() > 1).then_some(SetNote::Defer)
    }

    pub(crate) fn move_queued(&mut self) {
        self.misfit = None;
    }

    pub(crate) fn pace_changed(&mut self) {
        self.not_before = None;
    }

    /// Resets the stage after a new fence, which ends all locks and fetches.
    pub(crate) fn fence(&mut self) {
        self.stage = match self.stage {
            Stage::Idle | Stage::FindingBounds => Stage::Idle,
            Stage::Locking | Stage::Sent(..) => Stage::Locking,
        };
    }
}

/// A slice for which the target replica set has no space.
pub(crate) struct Misfit {
    pub(crate) keys: KeyRange,
    pub(crate) group: GroupId,
    pub(crate) shortage: String,
}

impl Misfit {
    /// The note that cancels the slice's move, if that move is still first in the queue.
    fn cancellation(self, sets: &Sets) -> Option<SetNote> {
        let Misfit { keys, group, shortage } = self;
        let job = sets.jobs.front().filter(|job| job.to == group && job.rest.start == keys.start)?;
        let (range, moved) = (Quoted(&job.keys.start), job.moved_keys);
        let reason = format!(
            "the move of range {range} to group {group} was cancelled after {moved} keys: {shortage}"
        );
        tracing::warn!(%reason, "cancelling a move that does not fit");
        Some(SetNote::Abandon(reason))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// A move of all keys to group 1, in set 1.
    fn queued() -> (Mover, Layout, Instant) {
        let mut layout = Layout { groups: [(1, Default::default())].into(), ..Layout::default() };
        let queue = SetNote::Queue { keys: KeyRange::all(), to: 1 };
        for note in [SetNote::Add(1), SetNote::Group { group: 1, set: 1 }, queue] {
            layout.sets.apply(&note, 1);
        }
        (Mover::new(SECOND), layout, Instant::now())
    }

    #[test]
    fn slices_move_one_at_a_time_and_keep_the_pace() {
        let (mut mover, layout, now) = queued();
        let step = mover.next_step(&layout, |_| false, now);
        assert!(matches!(step, MoveStep::FindBounds(_, 1)));
        assert_eq!(mover.next_slice_at(&layout.sets, now), None);
        mover.end_slice();
        mover.moved(2 * layout.sets.pace.bytes_per_second, &layout.sets, now);
        assert_eq!(mover.next_slice_at(&layout.sets, now), Some(now + 2 * SECOND));
    }

    #[test]
    fn a_silent_target_delays_a_move_and_a_full_one_cancels_it() {
        let (mut mover, layout, now) = queued();
        let step = |mover: &mut Mover| mover.next_step(&layout, |group| group == 1, now);
        assert!(matches!(step(&mut mover), MoveStep::Wait));
        assert_eq!(mover.next_slice_at(&layout.sets, now), Some(now + SECOND / 4));
        mover.give_up(Misfit { keys: KeyRange::all(), group: 1, shortage: String::new() });
        assert!(matches!(step(&mut mover), MoveStep::Propose(SetNote::Abandon(_))));
    }
}
