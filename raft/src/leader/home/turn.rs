//! Runs one iteration (turn) of the home evaluator: each queued request is evaluated into a batch, rejected,
//! or deferred while it is blocked or needs the disk.

use engine::Preloaded;

use super::HomeEvaluator;
use super::batch::{Building, Evaluated};
use super::machines::LargeDeletion;
use super::reads::{Prepared, Route};
use crate::leader::admission::Fill;
use crate::leader::cold::ColdRead;
use crate::leader::inbox::{Queued, expected_stored_bytes};
use crate::leader::terms::BATCH_BYTES;
use crate::state::Note;
use crate::types::auth::Caller;
use crate::types::{Command, Counters, Error, Frames, Internal, Reply, Request, Response, Result};

/// Number of key changes after which a batch is full. The byte limit is not enough: a revocation takes a few
/// bytes, but can delete thousands of keys.
const BATCH_KEYS_MAX: usize = 8192;

impl HomeEvaluator {
    /// Evaluates the preloaded requests and all of `requests`, and proposes their effects.
    ///
    /// # Errors
    /// Any error means that this leader must stop evaluating.
    pub(super) async fn turn(&mut self, requests: &mut Vec<Queued>) -> Result<()> {
        let fill = self.io.admission.fill();
        // No more than is needed: the log keeps the batch in memory for a while.
        let capacity = expected_stored_bytes(requests).min(BATCH_BYTES);
        let mut batch = self.new_batch(capacity);
        batch.reserve(requests.len());
        let mut requests = requests.drain(..);
        while let Some(((request, reply), preloaded)) = self.cold.next(&mut requests) {
            match request {
                Request::Command(command, frames) => {
                    self.dispatch(command, frames, reply, preloaded, fill, &mut batch).await?
                }
                Request::Internal(request) => self.dispatch_internal(request, reply, &mut batch).await?,
            }
            if batch.encoder.original_len() >= BATCH_BYTES || batch.keys >= BATCH_KEYS_MAX {
                let full = std::mem::replace(&mut batch, self.new_batch(capacity));
                self.propose(full).await?;
                // Much more may follow, and raft's heartbeats come from this thread.
                tokio::task::yield_now().await;
            }
        }
        self.propose_with_cut(batch).await
    }

    /// Retries the deferred requests.
    pub(super) async fn retry_blocked(&mut self) -> Result<()> {
        let mut blocked = std::mem::take(&mut self.blocked);
        self.turn(&mut blocked).await
    }

    async fn dispatch(
        &mut self,
        command: Command,
        frames: Frames,
        mut reply: Option<Reply>,
        mut preloaded: Option<Preloaded>,
        fill: Fill,
        batch: &mut Building,
    ) -> Result<()> {
        let (caller, command) = command.split_caller();
        let (is_across, command) = match command {
            Command::Across(write) => (true, Command::Write(write)),
            Command::Dictionary(change) => return self.change_dictionaries(&change, reply, batch).await,
            command => (false, command),
        };
        if !is_across && !self.layout.owns(&command) {
            // It was routed by outdated ranges. The dropped reply makes the router retry.
            return Ok(());
        }
        if self.large.as_ref().is_some_and(|large| large.delays(&command))
            || self.waits_for_lease_end(&command)
        {
            self.blocked.push((command.by(caller).into(), reply));
            return Ok(());
        }
        if let Command::LeaseRevoke(id) = command {
            self.settle_attachments(id, batch).await?;
        }
        let route = loop {
            match self.route(&caller, &command, is_across, &mut preloaded) {
                Ok(route) => break route,
                // Later requests must wait for a renewal: one of them may let its lease expire.
                Err(read) if matches!(command, Command::LeaseRenew(_)) => {
                    preloaded = Some(read.load(&self.io.engine, &self.io.config, preloaded).await?);
                }
                Err(read) => {
                    self.park((as_received(caller, command, is_across, frames), reply), read, preloaded);
                    return Ok(());
                }
            }
        };
        match route {
            Route::Batch => {}
            Route::Reject(error) => {
                self.record(batch, Err(error), &[], reply);
                return Ok(());
            }
            Route::Outdated => {
                self.record(batch, Ok((Response::Nothing, false)), &[], reply);
                return Ok(());
            }
            Route::Across(keys) => {
                self.start_across(caller, command, keys, reply);
                return Ok(());
            }
            Route::Large(keys) => {
                if self.large.is_some() {
                    self.blocked.push((command.by(caller).into(), reply));
                } else if !self.layout.groups.is_empty() {
                    // Its claims let other cross-group transactions run beside it.
                    self.start_across(caller, command, Vec::new(), reply);
                } else if let Err(error) = self.admit_large(&caller, &command, batch) {
                    self.record(batch, Err(error), &[], reply);
                } else {
                    // Batches in flight may change the same keys.
                    self.propose_and_drain(batch).await?;
                    self.large =
                        Some(LargeDeletion::new(keys, reply, None, self.io.config.response_bytes_max()));
                }
                return Ok(());
            }
        }
        if matches!(
            command,
            Command::MemberStart(..)
                | Command::Member(_)
                | Command::Short(_)
                | Command::GroupAdd
                | Command::Set(_)
        ) || matches!(&command, Command::RangeStep(step) if step.is_lead())
        {
            // The members are read from the applied state.
            self.propose_and_drain(batch).await?;
        }
        let mut notes = Vec::new();
        if let Err(error) = self.admit(&caller, &command, fill, &mut notes) {
            self.record(batch, Err(error), &notes, reply);
            return Ok(());
        }
        let evaluated = match (self.try_prepare(&command, &mut preloaded), command) {
            (Err(read), command) => {
                batch.add_notes(&notes);
                self.park((as_received(caller, command, is_across, frames), reply), read, preloaded);
                return Ok(());
            }
            (Ok(Ok(Prepared::Write(outcome))), command) if self.is_blocked(&outcome.ops) => {
                batch.add_notes(&notes);
                self.blocked.push((as_received(caller, command, is_across, frames), reply));
                return Ok(());
            }
            (Ok(prepared), Command::Write(write)) => {
                if is_across {
                    Counters::add(&self.io.counters.across_decided, 1);
                }
                reply = reply.map(|reply| reply.returning(write));
                prepared.and_then(|prepared| self.add_write(&caller, prepared.into_outcome(), frames, batch))
            }
            (Ok(prepared), command) => {
                prepared.and_then(|prepared| self.evaluate(&caller, command, prepared, batch, &mut notes))
            }
        };
        self.record(batch, evaluated, &notes, reply);
        Ok(())
    }

    fn park(&mut self, request: Queued, read: ColdRead, preloaded: Option<Preloaded>) {
        self.cold.park(request, read.load(&self.io.engine, &self.io.config, preloaded));
    }

    /// Evaluates a command that is admitted and need not wait.
    pub(super) fn evaluate(
        &mut self,
        caller: &Caller,
        command: Command,
        prepared: Prepared,
        batch: &mut Building,
        notes: &mut Vec<Note>,
    ) -> Evaluated {
        let done = |()| Response::Done;
        let response = match command {
            Command::Write(_) => {
                return self.add_write(caller, prepared.into_outcome(), Frames::default(), batch);
            }
            Command::LeaseRevoke(id) => {
                let Prepared::Revocation(keys) = prepared else {
                    unreachable!("a revocation reads its keys")
                };
                self.revoke_lease(id, keys, batch);
                return Ok((Response::Done, true));
            }
            Command::LeaseGrant(grant) => self.grant_lease(grant, batch, notes),
            Command::LeaseRenew(id) => Ok(self.renew_lease(id, batch, notes)),
            Command::Compact(revision) => self.compact(revision, notes).map(done),
            Command::AlarmRaise(alarm) => Ok(self.raise_alarm(alarm, notes)),
            Command::AlarmClear(alarm) => Ok(self.clear_alarm(alarm, notes)),
            Command::Short(member) => Ok(self.report_out_of_space(member, notes)),
            Command::Auth(change) => self.change_auth(change, notes).map(done),
            Command::SetPolicy(json) => self.set_policy(&json, notes).map(done),
            Command::SetRangePolicy(json) => self.set_range_policy(&json, notes).map(done),
            Command::RangeStep(step) => self.take_step(*step, notes).map(done),
            Command::Mark => Ok(self.mark(notes)),
            Command::LogFloor(index) => Ok(only_note(Note::LogFloor(index), notes)),
            Command::GroupLogFloor { group, index } => {
                Ok(only_note(Note::GroupLogFloor { group, index }, notes))
            }
            Command::Member(change) => self.change_members(&change, notes),
            Command::MemberStart(member, store) => self.publish_member(member, store, notes).map(done),
            Command::Range(change) => self.change_ranges(change, notes).map(done),
            Command::Lead { group, member } => self.prefer_leader(group, member, notes).map(done),
            Command::Set(command) => self.set_command(command, notes),
            Command::GroupAdd => self.add_group(notes).map(Response::Group),
            Command::GroupRetire(group) => self.start_retirement(group, notes).map(done),
            Command::GroupDrain { group, replicated } => {
                self.continue_retirement(group, replicated, notes);
                Ok(Response::Done)
            }
            // No member sends these here, and they have no effect.
            Command::By(..) | Command::Lock(_) | Command::LockWithLease(..) | Command::Receive(..) => {
                Ok(Response::Done)
            }
            Command::Across(_) | Command::Dictionary(_) => unreachable!("`dispatch` has taken it"),
        };
        response.map(|response| (response, false))
    }

    async fn dispatch_internal(
        &mut self,
        request: Internal,
        reply: Option<Reply>,
        batch: &mut Building,
    ) -> Result<()> {
        let mut notes = Vec::new();
        let result = match request {
            Internal::TransferLeader(to) => {
                self.propose_and_drain(batch).await?;
                if self.group.until_caught_up(to).await && !reply.as_ref().is_some_and(Reply::is_abandoned) {
                    self.group.transfer_leader(to).await;
                    // Requests that still wait are dropped, and their routers retry at the new leader.
                    return Err(Error::NoLeader);
                }
                batch.lease_time_ms = self.lease_time_ms();
                return Ok(());
            }
            Internal::Expire { upto_ms } => {
                self.lessor.pass_barrier(upto_ms);
                return Ok(());
            }
            Internal::CreateInitialSets => Ok(self.create_initial_sets(&mut notes)),
            Internal::Bump(revision) => Ok(self.bump(revision, &mut notes)),
            Internal::AddFounder(member) => Ok(only_note(Note::MemberUpdate(member), &mut notes)),
            Internal::Fork(revision) => Ok(only_note(Note::fork(self.io.config.seed, revision), &mut notes)),
            Internal::RemoveLost(member) => Ok(self.remove_lost_member(member, &mut notes)),
            Internal::CreateInitialGroups => Ok(self.create_initial_groups(&mut notes)),
            Internal::RaiseVersion { version, prepared } => {
                // The members are read from the applied state.
                self.propose_and_drain(batch).await?;
                self.raise_version(version, &prepared, &mut notes).map(|()| Response::Done)
            }
        };
        self.record(batch, result.map(|response| (response, false)), &notes, reply);
        Ok(())
    }
}

/// Reassembles a request that `dispatch` has taken apart, so that it can be dispatched again.
pub(super) fn as_received(caller: Caller, command: Command, is_across: bool, frames: Frames) -> Request {
    let command = match command {
        Command::Write(write) if is_across => Command::Across(write),
        command => command,
    };
    Request::Command(command.by(caller), frames)
}

/// Logs a note for a request that needs no check and changes nothing that the evaluator tracks.
fn only_note(note: Note, notes: &mut Vec<Note>) -> Response {
    notes.push(note);
    Response::Done
}
