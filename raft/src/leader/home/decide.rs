//! Ends transactions over several groups: evaluates those that have their locks, and gives up on those that are overdue.

use tokio::time::Instant;

use super::HomeEvaluator;
use super::across::Transaction;
use super::batch::Building;
use super::large::LargeDeletion;
use crate::leader::terms::BATCH_BYTES;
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
            let is_locked = running.has_all_locks(self.txn_id(*number), &locks);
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
        if due.first().is_some_and(|(number, _)| revokes(number)) {
            self.settle_attachments(&mut batch).await?;
        }
        for (number, is_locked) in due {
            self.decide_one(number, is_locked, &mut batch).await?;
            if self.large.is_some()
                || batch.encoder.len() >= BATCH_BYTES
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
        if let Some(lease) = running.revokes().filter(|_| is_locked)
            && let Some(keys) = self.keys_of_next_phase(lease, &running.keys)?
        {
            self.start_next_phase(number, keys);
            return Ok(());
        }
        let running = self.across.running.get_mut(&number).expect("it runs");
        let opens = running.opens();
        let (caller, command, reply) =
            (running.caller.clone(), running.command.clone(), running.reply.take());
        let first_range = running.keys.first().cloned();
        if is_locked
            && let Some(keys) = self.large_deletion_of(&command)
            && self.authorize(&caller, &command).is_ok()
        {
            // Batches in flight may change the same keys.
            self.propose_and_drain(batch).await?;
            self.large = Some(LargeDeletion::new(keys, reply, Some(number)));
            return Ok(());
        }
        self.end_across(number, batch);
        // After a timeout the reply is dropped, which tells the client that the request had no effect.
        if is_locked {
            Counters::add(&self.io.counters.across_decided, 1);
            let mut notes = Vec::new();
            let evaluated = if let Command::Range(RangeChange::Move { to, .. }) = command {
                notes.push(self.assign(first_range.expect("a move locks its range"), to));
                Ok((Response::Done, false))
            } else {
                // Permissions may have changed while it waited.
                self.authorize(&caller, &command)
                    .and_then(|()| self.admit(&caller, &command, self.io.admission.fill(), &mut notes))
                    .and_then(|()| self.evaluate(command, batch, &mut notes))
            };
            if let (Some((group, leases)), Ok((_, true))) = (opens, &evaluated) {
                self.open_leases_for(group, &leases, &mut notes);
            }
            self.record(batch, evaluated, &notes, reply);
        }
        Ok(())
    }
}
