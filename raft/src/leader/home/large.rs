//! Detects deletions that are too large for one batch, and proposes them in parts, followed by a final batch
//! that makes them visible. See `machines::deletion`.

use std::sync::Arc;

use engine::batch::Op;
use tokio::time::Instant;

use super::HomeEvaluator;
use super::fetches::Arrival;
use super::machines::{DeletionStep, Keys, LargeDeletion, counted_deletion};
use crate::eval::{EngineView, Layered, Overlay};
use crate::leader::terms::Evaluator;
use crate::state::Note;
use crate::types::auth::Access;
use crate::types::request::AlarmKind;
use crate::types::{Command, Error, Result, Write};

impl HomeEvaluator {
    /// The keys that `command` deletes, if they are too many for one batch.
    pub(super) fn large_deletion_of(&self, command: &Command) -> Option<Keys> {
        let engine = &self.io.engine;
        // Keys that cannot be counted cannot be deleted either; the evaluation reports why.
        let (keys, count) = match command {
            Command::Write(write @ (Write::DeleteRange(_) | Write::Txn(_))) => match self.fetches.view() {
                Some(fetched) => {
                    counted_deletion(&Layered::new(fetched, &Overlay::default(), self.revision), write)?
                }
                None => counted_deletion(
                    &Layered::new(&EngineView::latest(engine), &self.overlay, self.revision),
                    write,
                )?,
            },
            Command::LeaseRevoke(id) if self.lessor.exists(*id) => {
                (Keys::OfLease(*id), self.attached_count(*id).ok()?)
            }
            _ => return None,
        };
        (count > self.io.config.part_keys as u64 && !self.is_corrupt()).then_some(keys)
    }

    /// Whether a CORRUPT alarm is on, so that admission rejects all writes and revocations.
    pub(super) fn is_corrupt(&self) -> bool {
        self.alarms.iter().any(|alarm| alarm.kind == AlarmKind::Corrupt)
    }

    /// Whether a large deletion is in progress, and its next step is due.
    pub(super) fn is_part_due(&self) -> bool {
        // The batches in flight have the highest numbers.
        self.large
            .as_ref()
            .is_some_and(|large| large.is_due(self.batcher.order().seq - self.batcher.in_flight()))
    }

    /// Proposes the next part of the large deletion, or the final batch that makes it visible.
    pub(super) async fn next_part(&mut self) -> Result<()> {
        let mut large = self.large.take().expect("it is due");
        match large.next_step(self.io.config.part_keys) {
            Ok(DeletionStep::Fetch(rest, page)) => {
                let remote = Arc::clone(&self.io.remote);
                let holder = self.layout.sets.of_group(self.layout.ranges.owner(&rest.start));
                self.fetches.spawn(async move {
                    let rows = remote.at_newest(|revision| remote.page(&rest, revision, page));
                    Arrival::Part(remote.unless_lost(&[holder], rows).await.map(|rows| rows.answer))
                });
            }
            Ok(DeletionStep::FetchAttached(lease, rest)) => {
                let remote = Arc::clone(&self.io.remote);
                self.fetches.spawn(async move {
                    let rows = remote.at_newest(|revision| remote.attached_page(lease, &rest, revision));
                    Arrival::Part(rows.await.map(|rows| rows.answer))
                });
            }
            Ok(DeletionStep::Propose(ops)) => {
                if let Err(error) = self.authorize_part(&large, &ops) {
                    return self.give_up(large, error).await;
                }
                let mut batch = self.new_batch(ops.iter().map(|op| op.key.len() + 16).sum());
                batch.encoder.note(&Note::Part.encode());
                batch.encoder.txn(&ops);
                self.propose(batch).await?;
                large.proposed(self.batcher.order().seq);
            }
            Ok(DeletionStep::End) => return self.end_parts(large).await,
            Err(error) => return self.give_up(large, error).await,
        }
        self.large = Some(large);
        Ok(())
    }

    /// Checks the permission for a revocation's next keys. Those in other sets were not known at its start.
    fn authorize_part(&self, large: &LargeDeletion, ops: &[Op]) -> Result<()> {
        let Some(number) = large.across().filter(|_| large.lease().is_some() && self.auth.is_enabled())
        else {
            return Ok(());
        };
        let caller = &self.across.get(number).expect("it runs").caller;
        ops.iter().try_for_each(|op| self.auth.check_keys(caller, Access::Write, &op.key, b""))
    }

    async fn end_parts(&mut self, mut large: LargeDeletion) -> Result<()> {
        // A lease may have lost all its keys before it was locked.
        let first = self.io.applied.first_part();
        let mut batch = self.new_batch(0);
        if let Some(number) = large.across() {
            self.end_across(number, &mut batch);
        }
        self.across.resume();
        self.revision += i64::from(first.is_some());
        if let Some(id) = large.lease() {
            self.end_lease(id, &mut batch);
            self.fetches.revoked_at = self.revision;
        }
        let reply = large.take_reply();
        let (response, keys) = large.end(self.revision);
        let end = first.map(|first| Note::PartsEnd { first, keys });
        self.record(&mut batch, Ok((response, true)), end.as_slice(), reply);
        self.propose(batch).await?;
        // Later requests must see the deletion, and it is not in the overlay.
        self.drain().await?;
        self.across.start_waiting(&self.layout, Instant::now());
        self.retry_after_deletion().await
    }

    /// Retries all requests that have waited for the large deletion, the oldest first.
    async fn retry_after_deletion(&mut self) -> Result<()> {
        self.blocked.splice(..0, self.withdrawn.drain(..));
        self.retry_blocked().await
    }

    /// Aborts a deletion whose keys cannot be read or may not be deleted, or whose response is too large. A new
    /// fence voids the parts so far.
    async fn give_up(&mut self, mut large: LargeDeletion, error: Error) -> Result<()> {
        self.drain().await?;
        if let Some(number) = large.across() {
            // The new fence ends its locks.
            self.end_across(number, &mut self.new_batch(0));
        }
        self.begin(self.batcher.order().term).await?;
        self.across.retry_locks(Instant::now());
        self.across.start_waiting(&self.layout, Instant::now());
        let mut nothing = self.new_batch(0);
        self.record(&mut nothing, Err(error), &[], large.take_reply());
        self.retry_after_deletion().await
    }
}
