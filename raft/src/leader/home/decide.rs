//! Ends transactions over several groups: evaluates those that have their locks, and gives up on those that are overdue.

use tokio::time::Instant;

use super::HomeEvaluator;
use super::across::Transaction;
use super::batch::Building;
use super::fetches::Supply;
use super::large::LargeDeletion;
use crate::eval::Fetched;
use crate::leader::terms::BATCH_BYTES;
use crate::types::Error;
use crate::types::request::RangeChange;
use crate::types::{Command, Counters, Response, Result};

impl HomeEvaluator {
    /// The transactions that have all their locks, or whose deadline has passed; each with whether it has them.
    pub(super) fn decidable(&self) -> Vec<(u64, bool)> {
        // A large deletion must find its keys unchanged at its end.
        if self.across.running.is_empty() || self.large.is_some() {
            return Vec::new();
        }
        let (now, locks) = (Instant::now(), self.io.applied.locks());
        if !locks.is_visible() {
            // Writes before a lock may not be in the index yet. They will be once the batch with the cut is published.
            return Vec::new();
        }
        let due = |(number, running): (&u64, &Transaction)| {
            let is_locked = !matches!(running.supply, Supply::Awaited)
                && running.has_all_locks(self.txn_id(*number), &locks);
            (is_locked || running.deadline <= now).then_some((*number, is_locked))
        };
        self.across.running.iter().filter_map(due).collect()
    }

    /// Ends as many [`HomeEvaluator::decidable`] transactions as fit into one batch.
    pub(super) async fn decide(&mut self, mut due: Vec<(u64, bool)>) -> Result<()> {
        let mut batch = self.new_batch(0);
        // Revocations come first: they read attachments from the applied state, and change none of another lease.
        let revokes = |number: &u64| self.across.running[number].revokes().is_some();
        due.sort_by_key(|(number, _)| !revokes(number));
        for (number, _) in &due {
            let Some(lease) = self.across.running[number].revokes() else { break };
            self.settle_attachments(lease, &mut batch).await?;
        }
        for (number, is_locked) in due {
            if is_locked && !self.supply(number) {
                continue;
            }
            self.decide_one(number, is_locked, &mut batch).await?;
            let lacked = self.fetches.view().and_then(Fetched::take_needs);
            assert!(lacked.is_none(), "a transaction was decided without {lacked:?}");
            self.fetches.current = Supply::Nothing;
            if self.large.is_some()
                || batch.encoder.original_len() >= BATCH_BYTES
                || batch.keys >= self.io.config.part_keys
            {
                break;
            }
        }
        self.propose_with_cut(batch).await?;
        self.start_waiting_across();
        self.retry_blocked().await
    }

    /// Ends a transaction, with its effects if it `is_locked`. A large deletion only starts here.
    async fn decide_one(&mut self, number: u64, is_locked: bool, batch: &mut Building) -> Result<()> {
        let running = &self.across.running[&number];
        let failure = self.failure_of(number, is_locked);
        if matches!(running.command, Command::Set(_)) {
            self.decide_slice(number, failure.or((!is_locked).then_some(Error::Timeout)), batch);
            return Ok(());
        }
        let is_locked = is_locked && failure.is_none();
        if let Some(lease) = running.revokes().filter(|_| is_locked)
            && let Some(keys) = self.keys_of_next_phase(lease, running)?
        {
            self.start_next_phase(number, keys);
            return Ok(());
        }
        let running = self.across.running.get_mut(&number).expect("it runs");
        let opens = running.opens(&self.sets);
        let (caller, command, reply) =
            (running.caller.clone(), running.command.clone(), running.reply.take());
        let first_range = running.keys.first().cloned();
        if is_locked
            && let Some(keys) = self.large_deletion_of(&command)
            && self.authorize(&caller, &command).is_ok()
        {
            // Batches in flight may change the same keys.
            self.propose_and_drain(batch).await?;
            let large = LargeDeletion::new(keys, reply, Some(number), self.io.config.response_bytes_max());
            self.large = Some(large.with(&self.fetches.current));
            return Ok(());
        }
        self.end_across(number, batch);
        // After a timeout the reply is dropped, which tells the client that the request had no effect.
        if is_locked {
            Counters::add(&self.io.counters.across_decided, 1);
            let mut notes = Vec::new();
            let evaluated = if let Command::Range(RangeChange::Move { to, .. }) = command {
                self.move_keys(first_range.expect("a move locks its range"), to, &mut notes)
                    .map(|()| (Response::Done, false))
            } else {
                // Permissions may have changed while it waited.
                self.authorize(&caller, &command)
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
        if is_locked || !self.sets.is_divided() {
            return None;
        }
        let group =
            self.across.running[&number].missing_lock(self.txn_id(number), &self.io.applied.locks())?;
        Some(Error::SetUnavailable(self.sets.of_group(group)))
    }
}
