//! Moves ranges between replica sets, one slice at a time.
//!
//! 1. The source is asked where the next slice ends. The slice is locked there, as a transaction over several groups.
//! 2. Its rows are fetched, and sent to the target group, which logs them.
//! 3. The batch whose cut passes those rows ends the transaction and assigns the slice.
//!
//! Only step 3 changes the replicated state. After any failure the lock ends, and the same slice starts again. No slice starts while its
//! source or its target is silent.

use std::sync::Arc;
use std::time::Duration;

use engine::KeyRange;
use engine::log::GroupId;
use tokio::time::Instant;

use super::HomeEvaluator;
use super::batch::Building;
use super::fetches::{Arrival, Rows, Supply};
use super::misfit::{Misfit, check_slice};
use crate::remote::Page;
use crate::state::{Cut, Note, SetNote, Sets, Slice};
use crate::types::auth::Caller;
use crate::types::sets::{FIRST_SET, MovePace, SentRow, SetCommand, SetId};
use crate::types::{Command, Error, Result};

/// The slice in progress.
#[derive(Default)]
pub(super) struct Mover {
    stage: Stage,
    /// No slice starts before.
    not_before: Option<Instant>,
    /// Its move is cancelled in place of the next slice.
    misfit: Option<Misfit>,
}

#[derive(Default)]
enum Stage {
    #[default]
    Idle,
    FindingBounds,
    /// Its transaction waits or runs.
    Locking,
    /// The transaction with this number has sent its rows.
    Sent(u64, Box<Slice>),
}

impl Mover {
    /// Its transaction has ended without effect.
    pub(super) fn abandon_slice(&mut self) {
        self.stage = Stage::Idle;
    }

    pub(super) fn give_up(&mut self, misfit: Misfit) {
        (self.stage, self.misfit) = (Stage::Idle, Some(misfit));
    }

    pub(super) fn forget_fetches(&mut self) {
        self.stage = match self.stage {
            Stage::Idle | Stage::FindingBounds => Stage::Idle,
            Stage::Locking | Stage::Sent(..) => Stage::Locking,
        };
    }
}

impl HomeEvaluator {
    /// Whether giving keys to a group copies some of them.
    pub(super) fn crosses_sets(&self, keys: &KeyRange, to: GroupId) -> bool {
        let set = self.sets.of_group(to);
        self.sets.is_divided()
            && self.ranges.parts(keys).iter().any(|(_, owner)| self.sets.of_group(*owner) != set)
    }

    /// Gives keys to a group: at once within a set, where they must be locked, and else by a move.
    ///
    /// # Errors
    /// [`Error::SetChange`].
    pub(super) fn move_keys(&mut self, keys: KeyRange, to: GroupId, notes: &mut Vec<Note>) -> Result<()> {
        if !self.groups.contains_key(&to) || self.crosses_sets(&keys, to) {
            self.check_target(to)?;
        }
        if !self.crosses_sets(&keys, to) {
            notes.push(self.assign(keys, to));
            return Ok(());
        }
        let set = self.sets.of_group(to);
        if self.sets.is_draining(set) {
            return Err(Error::SetChange(format!(
                "replica set {set} is draining; choose a group of another set"
            )));
        }
        if self
            .sets
            .jobs
            .iter()
            .any(|job| job.to == to && job.rest.start == keys.start && job.rest.end == keys.end)
        {
            return Ok(());
        }
        if self.sets.jobs.len() >= Sets::JOBS_MAX {
            return Err(Error::SetChange(format!(
                "{} moves are queued; wait for them, or cancel them",
                Sets::JOBS_MAX
            )));
        }
        self.mover.misfit = None;
        notes.push(self.change_sets(SetNote::Queue { keys, to }));
        Ok(())
    }

    /// Applies a note to this evaluator's sets; returns it for the log.
    pub(super) fn change_sets(&mut self, note: SetNote) -> Note {
        self.sets.apply(&note, self.revision);
        Note::Set(note)
    }

    pub(super) fn set_pace(
        &mut self,
        paused: Option<bool>,
        bytes_per_second: Option<u64>,
        notes: &mut Vec<Note>,
    ) -> Result<()> {
        if bytes_per_second.is_some_and(|rate| rate < MovePace::BYTES_PER_SECOND_MIN) {
            let least = MovePace::BYTES_PER_SECOND_MIN;
            return Err(Error::SetChange(format!(
                "the rate of moves must be at least {least} bytes per second; pause them instead"
            )));
        }
        let mut pace = self.sets.pace;
        pace.paused = paused.unwrap_or(pace.paused);
        pace.bytes_per_second = bytes_per_second.unwrap_or(pace.bytes_per_second);
        self.mover.not_before = None;
        notes.push(self.change_sets(SetNote::Pace(pace)));
        Ok(())
    }

    pub(super) fn cancel_moves(&mut self, notes: &mut Vec<Note>) {
        if !self.sets.jobs.is_empty() {
            notes.push(self.change_sets(SetNote::Cancel { count: u32::MAX }));
        }
    }

    /// The range reconciler makes the moves.
    pub(super) fn drain_set(&mut self, set: SetId, is_draining: bool, notes: &mut Vec<Note>) -> Result<()> {
        if set == FIRST_SET {
            return Err(Error::SetChange("replica set 0 cannot be drained: it runs the home group".into()));
        }
        if !self.sets.others.contains_key(&set) {
            return Err(Error::SetChange(format!("there is no replica set {set}")));
        }
        notes.push(self.change_sets(SetNote::Drain { set, is_draining }));
        Ok(())
    }

    /// When the next slice is to start, if any is.
    pub(super) fn next_slice_at(&self) -> Option<Instant> {
        let is_due = !self.sets.jobs.is_empty()
            && matches!(self.mover.stage, Stage::Idle)
            && !self.sets.pace.paused
            && self.sets.moved.len() < Sets::MOVED_MAX;
        is_due.then(|| self.mover.not_before.unwrap_or(self.last_proposal))
    }

    pub(super) async fn start_slice(&mut self) -> Result<()> {
        let version = self.io.applied.cluster_version();
        if let Some(note) =
            self.mover.misfit.take().and_then(|misfit| misfit.cancellation(&self.sets, version))
        {
            // The planner may queue the same move again.
            self.mover.not_before = Some(Instant::now() + Duration::from_millis(self.io.config.election_ms));
            let mut batch = self.new_batch(0);
            batch.encoder.note(&self.change_sets(note).encode());
            return self.propose(batch).await;
        }
        let job = self.sets.jobs.front().expect("a slice is due");
        let (to, rest) = (job.to, job.rest.clone());
        if self.check_target(to).is_err() || self.sets.is_draining(self.sets.of_group(to)) {
            tracing::info!(group = to, "cancelling a move to a group that is draining");
            let mut batch = self.new_batch(0);
            batch.encoder.note(&self.change_sets(SetNote::Cancel { count: 1 }).encode());
            return self.propose(batch).await;
        }
        let can_move = |rest: &KeyRange, to| {
            self.across.stalls.first_silent([self.ranges.owner(&rest.start), to]).is_none()
        };
        if !can_move(&rest, to) {
            let mut batch = self.new_batch(0);
            if self.sets.jobs.iter().any(|job| can_move(&job.rest, job.to)) {
                batch.encoder.note(&self.change_sets(SetNote::Defer).encode());
            } else {
                self.mover.not_before = Some(Instant::now() + self.io.remote.election / 4);
            }
            return self.propose(batch).await;
        }
        let (keys, _) = self.ranges.parts(&rest).into_iter().next().expect("a move has keys left");
        if !self.crosses_sets(&keys, to) {
            self.lock_slice(keys, Ok((Vec::new(), None)));
            return Ok(());
        }
        self.mover.stage = Stage::FindingBounds;
        let rows = self.read_slice(keys.clone(), false);
        self.fetches.running.spawn(check_slice(
            Arc::clone(&self.io.remote),
            keys,
            (to, self.sets.of_group(to)),
            rows,
        ));
        Ok(())
    }

    /// Locks `keys`, or as many of the first ones as `rows` has.
    pub(super) fn lock_slice(&mut self, keys: KeyRange, rows: Result<Rows>) {
        self.mover.stage = Stage::Locking;
        let (keys, failure) = match rows {
            Ok((_, rest)) => (vec![up_to(keys, rest)], None),
            // The transaction locks nothing, and fails like any other slice.
            Err(error) => (Vec::new(), Some(error)),
        };
        self.start_across(Caller::Member, Command::Set(SetCommand::Slice), keys, None);
        if let Some(error) = failure {
            self.start_waiting_across();
            let is_slice =
                |running: &&mut super::across::Transaction| matches!(running.command, Command::Set(_));
            self.across.running.values_mut().find(is_slice).expect("nothing conflicts with it").supply =
                Supply::Failed(error);
        }
    }

    /// Starts to fetch the rows of a slice that is locked. Returns `false` if none are needed.
    pub(super) fn fetch_slice(&mut self, number: u64) -> bool {
        let Some(slice) = self.slice_of(number).filter(|slice| slice.from != slice.to) else { return false };
        let rows = self.read_slice(slice.keys, true);
        self.fetches.running.spawn(async move { Arrival::SliceRows(number, rows.await) });
        true
    }

    pub(super) fn send_slice(&mut self, number: u64, rows: Result<Rows>) {
        let (mut slice, (rows, rest)) = match (self.slice_of(number), rows) {
            (Some(slice), Ok(rows)) => (slice, rows),
            (_, rows) => {
                return self.set_supply(number, rows.map_or_else(Supply::Failed, |_| Supply::Nothing));
            }
        };
        // It may have grown before it was locked.
        slice.keys = up_to(slice.keys, rest);
        slice.live = rows.iter().map(|row| (row.key.clone(), row.lease)).collect();
        slice.bytes = rows.iter().map(SentRow::size).sum::<usize>() as u64;
        let sent = self.io.to_groups.clone().call(slice.group, Command::Receive(slice.txn, rows));
        self.fetches.running.spawn(async move { Arrival::SliceSent(number, sent.await) });
        self.mover.stage = Stage::Sent(number, Box::new(slice));
    }

    /// If `cuts` pass the rows of the slice in progress, adds its assignment to `batch`. The revision must include the cuts.
    pub(super) fn commit_slice(&mut self, cuts: &[Cut], batch: &mut Building) {
        let Stage::Sent(number, sent) = &self.mover.stage else { return };
        let reports = &self.io.other_groups.reports;
        if !cuts.iter().any(|cut| cut.group == sent.group && reports.locks_in(cut).any(|txn| txn == sent.txn))
        {
            return;
        }
        let (number, sent) = (*number, Slice::clone(sent));
        let is_current = self.slice_of(number).is_some_and(|slice| slice.group == sent.group);
        self.end_across(number, batch);
        if is_current {
            self.add_slice(sent, batch);
        }
        self.mover.stage = Stage::Idle;
        self.start_waiting_across();
    }

    /// Ends the transaction of a slice that has no rows to wait for: it has failed, is outdated, or stays within a set.
    pub(super) fn decide_slice(&mut self, number: u64, failure: Option<Error>, batch: &mut Building) {
        let slice = self.slice_of(number);
        self.end_across(number, batch);
        self.mover.stage = Stage::Idle;
        if let Some(error) = failure {
            tracing::warn!(%error, "failed to move a slice between replica sets; retrying");
            self.mover.not_before = Some(Instant::now() + Duration::from_millis(self.io.config.election_ms));
            if self.sets.jobs.len() > 1 {
                batch.encoder.note(&self.change_sets(SetNote::Defer).encode());
            }
        } else if let Some(slice) = slice {
            self.add_slice(slice, batch);
        }
    }

    /// Whether a move gives keys to a group.
    pub(super) fn is_move_target(&self, group: GroupId) -> bool {
        self.sets.jobs.iter().any(|job| job.to == group)
            || matches!(&self.mover.stage, Stage::Sent(_, slice) if slice.group == group)
    }

    fn add_slice(&mut self, slice: Slice, batch: &mut Building) {
        self.sets
            .apply_slice(&slice, &mut self.ranges, &mut self.open_leases, self.revision)
            .expect("it is current");
        let pause = Duration::from_secs_f64(slice.bytes as f64 / self.sets.pace.bytes_per_second as f64);
        self.mover.not_before = Some(Instant::now() + pause);
        batch.attaches.extend(slice.live.iter().map(|(_, lease)| *lease));
        batch.encoder.note(&Note::Set(SetNote::Slice(Box::new(slice))).encode());
    }

    /// The slice that a transaction has locked, without rows. `None` if it has ended, or does not continue the first move any more.
    fn slice_of(&self, number: u64) -> Option<Slice> {
        let keys = self.across.running.get(&number)?.keys.first()?.clone();
        let job = self.sets.jobs.front().filter(|job| job.rest.start == keys.start)?;
        let is_inside = job.rest.end.is_none() || keys.end.is_some() && keys.end <= job.rest.end;
        let owner = self.ranges.owner_of(&keys).filter(|_| is_inside && self.check_target(job.to).is_ok())?;
        Some(Slice {
            txn: self.txn_id(number),
            keys,
            group: job.to,
            from: self.sets.of_group(owner),
            to: self.sets.of_group(job.to),
            epoch: self.sets.epoch,
            live: Vec::new(),
            bytes: 0,
        })
    }

    /// The first rows of `keys` that fit into a slice.
    fn read_slice(&self, keys: KeyRange, has_values: bool) -> impl Future<Output = Result<Rows>> + use<> {
        let (remote, epoch) = (Arc::clone(&self.io.remote), self.sets.epoch);
        let bytes_max =
            usize::try_from(self.sets.pace.bytes_per_second).unwrap_or(usize::MAX).min(Page::BYTES_MAX);
        let page = Page { is_descending: false, keys_max: self.io.config.part_keys, bytes_max, has_values };
        async move {
            // The previous slice may still be in flight.
            remote.catch_up(0, epoch).await?;
            remote.at_newest(|revision| remote.page(&keys, revision, page)).await.map(|rows| rows.answer)
        }
    }
}

/// `keys` without their `rest`.
fn up_to(keys: KeyRange, rest: Option<KeyRange>) -> KeyRange {
    KeyRange { end: rest.map(|rest| rest.start).or(keys.end), start: keys.start }
}
