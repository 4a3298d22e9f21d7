//! Commits or aborts cross-group transactions: evaluates those that hold all their locks, and aborts those
//! whose deadline has passed.

use std::time::Duration;

use engine::KeyRange;
use tokio::time::Instant;

use super::HomeEvaluator;
use super::batch::Building;
use super::fetches::Arrival;
use super::machines::{Keys, LargeDeletion, Supply, Transaction};
use super::reads::Prepared;
use super::turn::as_received;
use crate::eval::Fetched;
use crate::leader::cold::ColdRead;
use crate::leader::terms::BATCH_BYTES;
use crate::replica::ReadKind;
use crate::types::request::RangeChange;
use crate::types::{Command, Counters, Error, Frames, Response, Result};

/// Time after which a batch takes no more decisions. Its size is no bound for transactions that read many keys
/// and write few.
const DECIDING_MAX: Duration = Duration::from_millis(20);

/// The next step of a transaction that holds all its locks.
enum Decision {
    Reject(Error),
    /// A revocation must lock these keys too.
    NextPhase(Vec<KeyRange>),
    /// The transaction must wait for the running large deletion.
    Wait,
    /// The transaction is a large deletion.
    Large(Keys),
    /// The transaction fits into the batch. `has_lost` if it is a write whose comparison has failed.
    Evaluate {
        prepared: Result<Prepared>,
        has_lost: bool,
    },
}

impl HomeEvaluator {
    /// The cross-group transactions that can end now, because they hold all their locks or are past their
    /// deadline. Returns each transaction's number, and whether it holds all its locks.
    pub(super) fn decidable(&self) -> Vec<(u64, bool)> {
        // A large deletion that began with one group has no claims to protect its keys.
        if self.across.running() == 0 || self.large.as_ref().is_some_and(|large| large.across().is_none()) {
            return Vec::new();
        }
        let (now, locks) = (Instant::now(), self.io.applied.locks());
        if !locks.is_visible() {
            // Writes before a lock may not be in the index yet. They will be once the batch with the cut is
            // published.
            return Vec::new();
        }
        self.across.decidable(locks.held(), now)
    }

    /// Ends as many [`HomeEvaluator::decidable`] transactions as fit into one batch.
    pub(super) async fn decide(&mut self, mut due: Vec<(u64, bool)>) -> Result<()> {
        let mut batch = self.new_batch(0);
        // Revocations come first: they read attachments from the applied state, and change none of another
        // lease.
        let revokes = |number: &u64| self.across.get(*number).expect("it runs").revokes().is_some();
        due.sort_by_key(|(number, _)| !revokes(number));
        for (number, _) in &due {
            let Some(lease) = self.across.get(*number).expect("it runs").revokes() else { break };
            self.settle_attachments(lease, &mut batch).await?;
        }
        let start = Instant::now();
        for (number, is_locked) in due {
            if self.across.get(number).expect("it runs").is_abandoned() {
                self.end_across(number, &mut batch);
                continue;
            }
            if start.elapsed() >= DECIDING_MAX {
                // Raft's heartbeats come from this thread.
                tokio::task::yield_now().await;
                break;
            }
            if is_locked && !self.supply(number) {
                continue;
            }
            self.decide_one(number, is_locked, &mut batch).await?;
            let lacked = self.fetches.view().and_then(Fetched::take_needs);
            assert!(lacked.is_none(), "a transaction was decided without {lacked:?}");
            self.fetches.current = Supply::Nothing;
            if batch.encoder.original_len() >= BATCH_BYTES || batch.keys >= self.io.config.part_keys {
                break;
            }
        }
        self.propose_with_cut(batch).await?;
        self.shed_waiting(Instant::now());
        self.across.start_waiting(&self.layout, Instant::now());
        self.retry_blocked().await
    }

    /// Ends a transaction, applying its effects if `is_locked`. If the transaction is a large deletion, only
    /// starts that deletion. If it conflicts with one that is running, or needs the disk, it is decided later.
    /// A write whose comparison fails responds, but may keep its locks.
    async fn decide_one(&mut self, number: u64, is_locked: bool, batch: &mut Building) -> Result<()> {
        let mut preloaded = self.across.take_preloaded(number);
        let running = self.across.get(number).expect("it runs");
        let failure = self.failure_of(number, is_locked);
        if running.is_slice() {
            self.decide_slice(number, failure.or((!is_locked).then_some(Error::Timeout)), batch);
            return Ok(());
        }
        if !is_locked || failure.is_some() {
            let reply = self.across.take_reply(number);
            self.end_across(number, batch);
            // After a timeout the reply is dropped, which tells the client that the request had no effect.
            if let Some(error) = failure {
                self.record(batch, Err(error), &[], reply);
            }
            return Ok(());
        }
        let (caller, command) = (running.caller.clone(), running.command.clone());
        let decision = match self
            .io
            .remote
            .disk
            .attempt(ReadKind::Write, preloaded.as_mut(), || self.examine(running))
        {
            Ok(decision) => decision?,
            Err(miss) => {
                let read = ColdRead { miss, dry_run: Some(command) };
                let load = read.load(&self.io.engine, &self.io.config, preloaded);
                let supply = std::mem::take(&mut self.fetches.current);
                self.fetches.spawn(async move { Arrival::Preloaded(number, load.await, supply) });
                self.across.set_supply(number, Supply::Awaited);
                return Ok(());
            }
        };
        let (opens, first_range) = (running.opens(&self.layout.sets), running.keys.first().cloned());
        let (prepared, has_lost, rejection) = match decision {
            Decision::NextPhase(keys) => {
                self.across.start_next_phase(number, keys);
                return Ok(());
            }
            Decision::Wait if command.as_write().is_some() => {
                let request = as_received(caller, command, true, Frames::default());
                self.withdrawn.push((request, self.across.take_reply(number)));
                self.end_across(number, batch);
                return Ok(());
            }
            Decision::Wait => {
                self.across.defer(number);
                return Ok(());
            }
            Decision::Large(keys) => {
                let reply = self.across.take_reply(number);
                if let Err(error) = self.admit_large(&caller, &command, batch) {
                    self.end_across(number, batch);
                    self.record(batch, Err(error), &[], reply);
                    return Ok(());
                }
                // Batches in flight may change the same keys.
                self.propose_and_drain(batch).await?;
                self.large =
                    Some(LargeDeletion::new(keys, reply, Some(number), self.io.config.response_bytes_max()));
                self.across.defer(number);
                return Ok(());
            }
            Decision::Reject(error) => (Ok(Prepared::Nothing), false, Some(error)),
            Decision::Evaluate { prepared, has_lost } => (prepared, has_lost, None),
        };
        let reply = self.across.take_reply(number);
        if !(has_lost && self.across.keep_locks(number, Instant::now())) {
            self.end_across(number, batch);
        }
        Counters::add(&self.io.counters.across_decided, 1);
        let mut notes = Vec::new();
        let evaluated = if let Command::Range(RangeChange::Move { to, .. }) = command {
            self.move_keys(first_range.expect("a move locks its range"), to, &mut notes)
                .map(|()| (Response::Done, false))
        } else {
            rejection
                .map_or_else(|| self.admit(&caller, &command, self.io.admission.fill(), &mut notes), Err)
                .and(prepared)
                .and_then(|prepared| self.evaluate(&caller, command, prepared, batch, &mut notes))
        };
        for (group, leases) in opens.into_iter().filter(|_| matches!(evaluated, Ok((_, true)))) {
            self.open_leases_for(group, &leases, &mut notes);
        }
        self.record(batch, evaluated, &notes, reply);
        Ok(())
    }

    /// Does all reads for a transaction that holds its locks, and chooses its next step. Changes nothing.
    fn examine(&self, running: &Transaction) -> Result<Decision> {
        let command = &running.command;
        // Permissions may have changed while it waited.
        if let Err(error) = self.authorize(&running.caller, command) {
            return Ok(Decision::Reject(error));
        }
        if self.is_corrupt() && (command.as_write().is_some() || running.revokes().is_some()) {
            return Ok(Decision::Reject(Error::CorruptAlarm));
        }
        if let Some(lease) = running.revokes()
            && let Some(keys) = self.keys_of_next_phase(lease, running)?
        {
            return Ok(Decision::NextPhase(keys));
        }
        let deleted = match running.revokes() {
            Some(lease) => running.is_large_revocation().then_some(Keys::OfLease(lease)),
            None => self.large_deletion_of(command),
        };
        if let Some(keys) = deleted {
            return Ok(if self.large.is_some() { Decision::Wait } else { Decision::Large(keys) });
        }
        let prepared = self.prepare(command);
        if let (Some(large), Ok(Prepared::Write(outcome))) = (&self.large, &prepared)
            && outcome.ops.iter().any(|op| large.blocks(op))
        {
            return Ok(Decision::Wait);
        }
        let has_lost = !self.layout.sets.is_divided() && self.is_outdated(command);
        Ok(Decision::Evaluate { prepared, has_lost })
    }

    /// Why a transaction in a cluster with several sets ends without effect, if that is known.
    fn failure_of(&self, number: u64, is_locked: bool) -> Option<Error> {
        if let Supply::Failed(error) = &self.fetches.current {
            return Some(error.clone());
        }
        if is_locked || !self.layout.sets.is_divided() {
            return None;
        }
        let (running, locks) = (self.across.get(number).expect("it runs"), self.io.applied.locks());
        let missing =
            running.missing_lock(self.across.txn_id(number), |group, txn| locks.is_held(group, txn));
        let unavailable = |group| Error::SetUnavailable(self.layout.sets.of_group(group));
        if running.is_slice() {
            return missing.map(unavailable);
        }
        // A set that responds to probes is only busy, or its writes hold the lock back.
        Some(self.across.first_silent(missing).map_or(Error::TooManyRequests, unavailable))
    }
}
