//! Commits or aborts cross-group transactions: evaluates those that hold all their locks, and aborts those
//! whose deadline has passed.

use std::time::Duration;

use tokio::time::Instant;

use super::HomeEvaluator;
use super::batch::Building;
use super::machines::{Keys, LargeDeletion, Supply};
use crate::eval::Fetched;
use crate::leader::terms::BATCH_BYTES;
use crate::types::request::RangeChange;
use crate::types::{Command, Counters, Error, Response, Result};

/// Time after which a batch takes no more decisions. Its size is no bound for transactions that read many keys
/// and write few.
const DECIDING_MAX: Duration = Duration::from_millis(20);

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
    /// starts that deletion. If it conflicts with one that is running, defers it. A write whose comparison fails
    /// responds, but may keep its locks.
    async fn decide_one(&mut self, number: u64, is_locked: bool, batch: &mut Building) -> Result<()> {
        let running = self.across.get(number).expect("it runs");
        let failure = self.failure_of(number, is_locked);
        if running.is_slice() {
            self.decide_slice(number, failure.or((!is_locked).then_some(Error::Timeout)), batch);
            return Ok(());
        }
        let is_locked = is_locked && failure.is_none();
        // Permissions may have changed while it waited.
        let authorized = self.authorize(&running.caller, &running.command);
        let is_accepted = is_locked && authorized.is_ok() && !self.is_corrupt();
        if let Some(lease) = running.revokes().filter(|_| is_accepted)
            && let Some(keys) = self.keys_of_next_phase(lease, running)?
        {
            self.across.start_next_phase(number, keys);
            return Ok(());
        }
        let opens = running.opens(&self.layout.sets);
        let (caller, command) = (running.caller.clone(), running.command.clone());
        let first_range = running.keys.first().cloned();
        let deleted = match running.revokes() {
            _ if !is_accepted => None,
            Some(lease) => running.is_large_revocation().then_some(Keys::OfLease(lease)),
            None => self.large_deletion_of(&command),
        };
        if let Some(large) = self.large.as_ref().filter(|_| is_accepted) {
            let outcome = || self.outcome(command.as_write()?).ok();
            if deleted.is_some()
                || outcome().is_some_and(|outcome| outcome.ops.iter().any(|op| large.blocks(op)))
            {
                self.across.defer(number);
                return Ok(());
            }
        }
        let reply = self.across.take_reply(number);
        if let Some(keys) = deleted {
            if let Err(error) = self.admit_large(&caller, &command, batch) {
                self.end_across(number, batch);
                self.record(batch, Err(error), &[], reply);
                return Ok(());
            }
            // Batches in flight may change the same keys.
            self.propose_and_drain(batch).await?;
            let large = LargeDeletion::new(keys, reply, Some(number), self.io.config.response_bytes_max());
            self.large = Some(if self.layout.sets.is_divided() { large.fetching() } else { large });
            self.across.defer(number);
            return Ok(());
        }
        let has_lost = is_accepted && !self.layout.sets.is_divided() && self.is_outdated(&command);
        if !(has_lost && self.across.keep_locks(number, Instant::now())) {
            self.end_across(number, batch);
        }
        // After a timeout the reply is dropped, which tells the client that the request had no effect.
        if is_locked {
            Counters::add(&self.io.counters.across_decided, 1);
            let mut notes = Vec::new();
            let evaluated = if let Command::Range(RangeChange::Move { to, .. }) = command {
                self.move_keys(first_range.expect("a move locks its range"), to, &mut notes)
                    .map(|()| (Response::Done, false))
            } else {
                authorized
                    .and_then(|()| self.admit(&caller, &command, self.io.admission.fill(), &mut notes))
                    .and_then(|()| self.evaluate(&caller, command, batch, &mut notes))
            };
            for (group, leases) in opens.into_iter().filter(|_| matches!(evaluated, Ok((_, true)))) {
                self.open_leases_for(group, &leases, &mut notes);
            }
            self.record(batch, evaluated, &notes, reply);
        } else if let Some(error) = failure {
            self.record(batch, Err(error), &[], reply);
        }
        Ok(())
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
