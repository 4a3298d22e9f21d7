//! Executes range moves between replica sets. It handles the commands that queue, throttle and cancel moves,
//! and does the I/O for `machines::mover`: locking, fetching, sending and committing each slice.

use std::sync::Arc;

use engine::KeyRange;
use engine::log::GroupId;
use tokio::time::Instant;

use super::HomeEvaluator;
use super::batch::Building;
use super::fetches::Arrival;
use super::machines::{MoveStep, Rows, Supply};
use super::misfit::check_slice;
use crate::remote::Page;
use crate::state::{Cut, Note, SetNote, Sets, Slice};
use crate::types::auth::Caller;
use crate::types::sets::{FIRST_SET, MovePace, SentRow, SetCommand, SetId};
use crate::types::{Command, Error, Result};

impl HomeEvaluator {
    /// Assigns keys to a group. Within a set this is immediate, and the keys must be locked; between sets it
    /// queues a move.
    ///
    /// # Errors
    /// [`Error::SetChange`].
    pub(super) fn move_keys(&mut self, keys: KeyRange, to: GroupId, notes: &mut Vec<Note>) -> Result<()> {
        if !self.layout.groups.contains_key(&to) || self.layout.crosses_sets(&keys, to) {
            self.layout.check_target(to)?;
        }
        if !self.layout.crosses_sets(&keys, to) {
            notes.push(self.layout.assign(keys, to));
            return Ok(());
        }
        let set = self.layout.sets.of_group(to);
        if self.layout.sets.is_draining(set) {
            return Err(Error::SetChange(format!(
                "replica set {set} is draining; choose a group of another set"
            )));
        }
        if self
            .layout
            .sets
            .jobs
            .iter()
            .any(|job| job.to == to && job.rest.start == keys.start && job.rest.end == keys.end)
        {
            return Ok(());
        }
        if self.layout.sets.jobs.len() >= Sets::JOBS_MAX {
            return Err(Error::SetChange(format!(
                "{} moves are queued; wait for them, or cancel them",
                Sets::JOBS_MAX
            )));
        }
        self.mover.move_queued();
        notes.push(self.change_sets(SetNote::Queue { keys, to }));
        Ok(())
    }

    /// Applies a note to this evaluator's sets; returns it for the log.
    pub(super) fn change_sets(&mut self, note: SetNote) -> Note {
        self.layout.sets.apply(&note, self.revision);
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
        let mut pace = self.layout.sets.pace;
        pace.paused = paused.unwrap_or(pace.paused);
        pace.bytes_per_second = bytes_per_second.unwrap_or(pace.bytes_per_second);
        self.mover.pace_changed();
        notes.push(self.change_sets(SetNote::Pace(pace)));
        Ok(())
    }

    pub(super) fn cancel_moves(&mut self, notes: &mut Vec<Note>) {
        if !self.layout.sets.jobs.is_empty() {
            notes.push(self.change_sets(SetNote::Cancel { count: u32::MAX }));
        }
    }

    /// Sets a replica set's draining flag. The range reconciler then makes the moves.
    pub(super) fn drain_set(&mut self, set: SetId, is_draining: bool, notes: &mut Vec<Note>) -> Result<()> {
        if set == FIRST_SET {
            return Err(Error::SetChange("replica set 0 cannot be drained: it runs the home group".into()));
        }
        if !self.layout.sets.others.contains_key(&set) {
            return Err(Error::SetChange(format!("there is no replica set {set}")));
        }
        notes.push(self.change_sets(SetNote::Drain { set, is_draining }));
        Ok(())
    }

    pub(super) async fn start_slice(&mut self) -> Result<()> {
        let is_silent = |group| self.across.first_silent([group]).is_some();
        match self.mover.next_step(&self.layout, is_silent, Instant::now()) {
            MoveStep::Propose(note) => {
                let mut batch = self.new_batch(0);
                batch.encoder.note(&self.change_sets(note).encode());
                self.propose(batch).await?;
            }
            MoveStep::Wait => {}
            MoveStep::Lock(keys) => self.lock_slice(keys, Ok((Vec::new(), None))),
            MoveStep::FindBounds(keys, to) => {
                let (rows, set) = (self.read_slice(keys.clone(), false), self.layout.sets.of_group(to));
                self.fetches.spawn(check_slice(Arc::clone(&self.io.remote), keys, (to, set), rows));
            }
        }
        Ok(())
    }

    /// Starts the transaction that locks the next slice: the leading part of `keys` that `rows` covers.
    pub(super) fn lock_slice(&mut self, keys: KeyRange, rows: Result<Rows>) {
        self.mover.start_locking();
        let (keys, failure) = match rows {
            Ok((_, rest)) => (vec![up_to(keys, rest)], None),
            // The transaction locks nothing, and fails like any other slice.
            Err(error) => (Vec::new(), Some(error)),
        };
        self.start_across(Caller::Member, Command::Set(SetCommand::Slice), keys, None);
        if let Some(error) = failure {
            self.across.start_waiting(&self.layout, Instant::now());
            self.across.fail_slice(error);
        }
    }

    /// Starts to fetch the rows of a slice that is locked. Returns `false` if none are needed.
    pub(super) fn fetch_slice(&mut self, number: u64) -> bool {
        let Some(slice) = self.slice_of(number).filter(|slice| slice.from != slice.to) else { return false };
        let rows = self.read_slice(slice.keys, true);
        self.fetches.spawn(async move { Arrival::SliceRows(number, rows.await) });
        true
    }

    pub(super) fn send_slice(&mut self, number: u64, rows: Result<Rows>) {
        let (mut slice, (rows, rest)) = match (self.slice_of(number), rows) {
            (Some(slice), Ok(rows)) => (slice, rows),
            (_, rows) => {
                return self.across.set_supply(number, rows.map_or_else(Supply::Failed, |_| Supply::Nothing));
            }
        };
        // It may have grown before it was locked.
        slice.keys = up_to(slice.keys, rest);
        slice.live = rows.iter().map(|row| (row.key.clone(), row.lease)).collect();
        slice.bytes = rows.iter().map(SentRow::size).sum::<usize>() as u64;
        let sent = self.io.to_groups.clone().call(slice.group, Command::Receive(slice.txn, rows));
        self.fetches.spawn(async move { Arrival::SliceSent(number, sent.await) });
        self.mover.rows_sent(number, slice);
    }

    /// If `cuts` cover the rows of the slice in progress, adds the slice's new assignment to `batch`. The
    /// current revision must already include the cuts.
    pub(super) fn commit_slice(&mut self, cuts: &[Cut], batch: &mut Building) {
        let Some((number, sent)) = self.mover.sent() else { return };
        let reports = &self.io.other_groups.reports;
        if !cuts.iter().any(|cut| cut.group == sent.group && reports.locks_in(cut).any(|txn| txn == sent.txn))
        {
            return;
        }
        let sent = sent.clone();
        let is_current = self.slice_of(number).is_some_and(|slice| slice.group == sent.group);
        self.end_across(number, batch);
        if is_current {
            self.add_slice(sent, batch);
        }
        self.across.start_waiting(&self.layout, Instant::now());
    }

    /// Ends the transaction of a slice that has no rows to wait for: it has failed, is outdated, or stays
    /// within a set.
    pub(super) fn decide_slice(&mut self, number: u64, failure: Option<Error>, batch: &mut Building) {
        let slice = self.slice_of(number);
        self.end_across(number, batch);
        if let Some(error) = failure {
            tracing::warn!(%error, "failed to move a slice between replica sets; retrying");
            if let Some(note) = self.mover.failed(&self.layout.sets, Instant::now()) {
                batch.encoder.note(&self.change_sets(note).encode());
            }
        } else if let Some(slice) = slice {
            self.add_slice(slice, batch);
        }
    }

    /// Whether `group` is the target of a queued move, or of the slice in progress.
    pub(super) fn is_move_target(&self, group: GroupId) -> bool {
        self.layout.sets.jobs.iter().any(|job| job.to == group)
            || self.mover.sent().is_some_and(|(_, slice)| slice.group == group)
    }

    fn add_slice(&mut self, slice: Slice, batch: &mut Building) {
        self.layout
            .sets
            .apply_slice(&slice, &mut self.layout.ranges, &mut self.layout.open_leases, self.revision)
            .expect("it is current");
        self.mover.moved(slice.bytes, &self.layout.sets, Instant::now());
        batch.attaches.extend(slice.live.iter().map(|(_, lease)| *lease));
        batch.encoder.note(&Note::Set(SetNote::Slice(Box::new(slice))).encode());
    }

    /// The slice that a transaction has locked, without rows. `None` if the transaction has ended, or the
    /// slice is no longer the next part of the first queued move.
    fn slice_of(&self, number: u64) -> Option<Slice> {
        let keys = self.across.get(number)?.keys.first()?.clone();
        let job = self.layout.sets.jobs.front().filter(|job| job.rest.start == keys.start)?;
        let is_inside = job.rest.end.is_none() || keys.end.is_some() && keys.end <= job.rest.end;
        let owner = self
            .layout
            .ranges
            .owner_of(&keys)
            .filter(|_| is_inside && self.layout.check_target(job.to).is_ok())?;
        Some(Slice {
            txn: self.across.txn_id(number),
            keys,
            group: job.to,
            from: self.layout.sets.of_group(owner),
            to: self.layout.sets.of_group(job.to),
            epoch: self.layout.sets.epoch,
            live: Vec::new(),
            bytes: 0,
        })
    }

    /// The first rows of `keys` that fit into a slice.
    fn read_slice(&self, keys: KeyRange, has_values: bool) -> impl Future<Output = Result<Rows>> + use<> {
        let (remote, epoch) = (Arc::clone(&self.io.remote), self.layout.sets.epoch);
        let bytes_max = usize::try_from(self.layout.sets.pace.bytes_per_second)
            .unwrap_or(usize::MAX)
            .min(Page::BYTES_MAX);
        let page = Page { is_descending: false, keys_max: self.io.config.part_keys, bytes_max, has_values };
        async move {
            // The previous slice may still be in flight.
            remote.catch_up(0, epoch).await?;
            remote.at_newest(|revision| remote.page(&keys, revision, page)).await.map(|rows| rows.answer)
        }
    }
}

/// The part of `keys` before `rest`; all of `keys` if there is no rest.
fn up_to(keys: KeyRange, rest: Option<KeyRange>) -> KeyRange {
    KeyRange { end: rest.map(|rest| rest.start).or(keys.end), start: keys.start }
}
