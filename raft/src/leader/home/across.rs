//! Starts cross-group transactions, and does the I/O for their coordinator: it sends lock requests, and
//! aborts transactions that need an unresponsive group so that they can be retried.

use std::time::Duration;

use engine::KeyRange;
use tokio::time::Instant;

use super::HomeEvaluator;
use super::batch::Building;
use super::machines::{Ended, Release};
use crate::eval::{EngineView, Layered, is_refuted};
use crate::types::auth::Caller;
use crate::types::request::RangeChange;
use crate::types::sets::FIRST_SET;
use crate::types::{Command, Error, Reply, Result, Settled, Write};

impl HomeEvaluator {
    /// The keys that a command other than a write must lock; `None` if it concerns no other group.
    pub(super) fn keys_to_lock(&self, command: &Command) -> Result<Option<Vec<KeyRange>>> {
        if self.layout.groups.is_empty() {
            return Ok(None);
        }
        match command {
            Command::LeaseRevoke(id) if self.lessor.exists(*id) => self.keys_of_revocation(*id),
            // A change that is rejected, or has no effect, needs no lock.
            Command::Auth(change)
                if !change.is_session_change() && self.auth.clone().apply(change) == Ok(true) =>
            {
                Ok(Some(vec![KeyRange::all()]))
            }
            Command::Range(RangeChange::Move { key, to })
                if self.layout.check_target(*to).is_ok() && self.layout.ranges.owner(key) != *to =>
            {
                // A move between sets locks its slices.
                Ok(Some(self.layout.ranges.around(key))
                    .filter(|keys| !self.layout.crosses_sets(keys, *to))
                    .map(|keys| vec![keys]))
            }
            Command::RangeStep(step) => Ok(self.keys_of_step(step)),
            _ => Ok(None),
        }
    }

    /// Whether a cross-group write appears to change nothing, because a comparison fails already. Without locks
    /// that is only a guess, so the router repeats the write as a linearizable read.
    pub(super) fn is_outdated(&self, command: &Command) -> bool {
        let Command::Write(Write::Txn(txn)) = command else { return false };
        let is_known = |key: &[u8]| self.layout.sets.of_group(self.layout.ranges.owner(key)) == FIRST_SET;
        let applied = EngineView::latest(&self.io.engine);
        // An alarm rejects a transaction whichever branch it takes.
        self.alarms.is_empty()
            && is_refuted(&Layered::new(&applied, &self.overlay, self.revision), txn, is_known)
    }

    /// Queues a transaction: a write, or a command that must lock `keys`.
    pub(super) fn start_across(
        &mut self,
        caller: Caller,
        command: Command,
        keys: Vec<KeyRange>,
        reply: Option<Reply>,
    ) {
        // With several sets, time out early enough to report which set is unavailable.
        let time = if self.layout.sets.is_divided() {
            self.io.remote.patience
        } else {
            self.io.config.request_timeout()
        };
        let deadline = Instant::now() + time;
        self.across.submit(caller, command, keys, reply, deadline);
    }

    /// Rejects the waiting writes that have less than a fifth of the request timeout left to take their
    /// locks.
    pub(super) fn shed_waiting(&mut self, now: Instant) {
        let replies = self.across.shed(now + Duration::from_millis(self.io.config.request_ms() / 5));
        if !replies.is_empty() {
            let reject = |reply| (reply, Settled::failed(Error::TooManyRequests));
            self.io.shards.respond(replies.into_iter().map(reject).collect());
        }
    }

    /// Requests the locks that are not held yet.
    pub(super) fn request_locks(&mut self) {
        let is_held = self.io.applied.locks().held();
        for (group, lock, lease) in self.across.lock_requests(is_held, Instant::now()) {
            self.io.to_groups.request_lock(group, lock, lease);
        }
    }

    /// Forgets a transaction, and adds the notes that end it to `batch`.
    pub(super) fn end_across(&mut self, number: u64, batch: &mut Building) {
        let ended = self.across.end(number);
        self.record_end(ended, batch);
    }

    /// Marks the groups of slow transactions for probing.
    pub(super) fn suspect_slow_groups(&self, now: Instant) {
        let remote = &self.io.remote;
        let is_near = |deadline: Instant| deadline + remote.election / 4 <= now + remote.patience;
        remote.outages.suspects.lock().extend(self.across.suspects(&self.layout, is_near));
    }

    /// Withdraws the transactions that need an unresponsive group, and retries or rejects the parked requests
    /// that are due. Must not be called during a large deletion.
    pub(super) async fn withdraw_stalled(&mut self) -> Result<()> {
        let mut batch = self.new_batch(0);
        for ended in self.across.withdraw_stalled(&self.layout) {
            self.record_end(ended, &mut batch);
        }
        for release in self.across.release(Instant::now()) {
            match release {
                Release::Retry(command, reply) => self.blocked.push((command.into(), Some(reply))),
                Release::Reject(group, reply) => {
                    let error = Error::SetUnavailable(self.layout.sets.of_group(group));
                    self.record(&mut batch, Err(error), &[], Some(reply));
                }
            }
        }
        self.propose(batch).await?;
        self.across.start_waiting(&self.layout, Instant::now());
        self.retry_blocked().await
    }

    fn record_end(&mut self, ended: Ended, batch: &mut Building) {
        for note in ended.notes {
            batch.encoder.note(&note.encode());
        }
        if let Some(lease) = ended.revokes {
            self.lessor.finish(lease);
        }
        if ended.is_slice {
            self.mover.end_slice();
        }
    }
}
