//! Builds the home group's batches, proposes them to raft, and holds their responses until they are applied.
//!
//! A REQUEST THAT WRITES NOTHING (a failed compare, a deletion of no keys, a rejection that depends on state)
//! gets its response once the state that it was evaluated on is applied, and leadership in the same term is
//! confirmed afterwards. No other member can then have acknowledged a write in between.

use std::collections::BTreeSet;

use bytes::Bytes;
use engine::Revision;
use engine::batch::{Encoder, Header};
use tokio::time::Instant;

use super::HomeEvaluator;
use super::machines::{Gathering, InFlight};
use crate::leader::inbox::Queued;
use crate::replica::Pending;
use crate::state::{Note, Order};
use crate::types::request::At;
use crate::types::{Reply, Response, Result, Settled};

/// A batch being built.
pub(super) struct Building {
    pub(super) encoder: Encoder,
    pub(super) lease_time_ms: u64,
    /// Number of keys that the batch changes.
    pub(super) keys: usize,
    /// The leases that the batch attaches keys to, or detaches keys from.
    pub(super) attaches: BTreeSet<i64>,
    /// The number of transactions in the cut that ends the batch; `None` if the batch has no cut.
    pub(super) cut: Option<usize>,
    /// The uncompressed values of the batch's puts, in order.
    pub(super) originals: Vec<(Revision, Bytes)>,
    replies: Vec<(Reply, Settled)>,
}

impl Building {
    /// Makes room for the results of this many single puts.
    pub(super) fn reserve(&mut self, requests: usize) {
        self.originals.reserve(requests);
        self.replies.reserve(requests);
    }

    pub(super) fn add_notes(&mut self, notes: &[Note]) {
        for note in notes {
            self.encoder.note(&note.encode());
        }
    }
}

/// A response, and whether the request changed keys.
pub(super) type Evaluated = Result<(Response, bool)>;

impl HomeEvaluator {
    /// Whether to evaluate `requests` now, instead of gathering more requests until the batch in flight is
    /// applied.
    pub(super) fn is_batch_due(&self, requests: &[Queued], now: Instant) -> bool {
        let gathering = match (self.layout.groups.is_empty(), self.standing.decides_alone) {
            // Parts follow each other without a pause, so waiting for their end could take for ever.
            _ if self.large.is_some() => Gathering::Never,
            (false, _) => Gathering::ForCut,
            (true, true) => Gathering::ForSync,
            (true, false) => Gathering::Never,
        };
        self.batcher.is_batch_due(requests, gathering, now)
    }

    /// An empty batch with room for `bytes`.
    pub(super) fn new_batch(&self, bytes: usize) -> Building {
        Building {
            encoder: Encoder::new(bytes),
            lease_time_ms: self.lease_time_ms(),
            keys: 0,
            attaches: BTreeSet::new(),
            cut: None,
            originals: Vec::new(),
            replies: Vec::new(),
        }
    }

    /// Adds a request's `notes`, its state changes other than key writes, to the batch. The response to that
    /// request is deferred until its own changes, and the earlier writes that it may have seen, are applied.
    pub(super) fn record(
        &mut self,
        batch: &mut Building,
        evaluated: Evaluated,
        notes: &[Note],
        reply: Option<Reply>,
    ) {
        batch.add_notes(notes);
        let Some(reply) = reply else { return };
        let wrote = !notes.is_empty() || matches!(evaluated, Ok((_, true)));
        // The read that follows `Nothing` confirms leadership itself.
        let must_confirm = !wrote && !matches!(evaluated, Ok((Response::Nothing, _)));
        let result = evaluated.map(|(response, _)| At { revision: self.revision, answer: response });
        let settled = Settled { result, confirm: must_confirm.then_some(self.batcher.order().term) };
        if wrote || !batch.encoder.is_empty() {
            batch.replies.push((reply, settled));
        } else if let Some(response) = self.io.proposals.hold((reply, settled)) {
            self.io.shards.respond(vec![response]);
        }
    }

    /// Proposes a batch, unless it is empty.
    pub(super) async fn propose(&mut self, batch: Building) -> Result<()> {
        if batch.encoder.is_empty() {
            assert!(batch.replies.is_empty(), "responses held by a batch that is not proposed");
            return Ok(());
        }
        self.propose_even_if_empty(batch).await
    }

    pub(super) async fn propose_even_if_empty(&mut self, batch: Building) -> Result<()> {
        let order = self.batcher.next_order();
        let body = batch.encoder.finish(&self.header(order.seq, batch.lease_time_ms));
        // A transaction needs two of these batches: one for the cut of its locks, and one for its decision.
        let requests = batch.replies.len() + batch.cut.unwrap_or(0) + self.across.undecided() / 2;
        let revision = self.revision;
        self.io.proposals.push(Pending {
            order,
            revision,
            replies: batch.replies,
            originals: batch.originals,
        });
        let proposed = self.group.propose(order.term, body).await?;
        let (is_cut, attaches, lease_time_ms) = (batch.cut.is_some(), batch.attaches, batch.lease_time_ms);
        self.lessor.note_proposed(lease_time_ms);
        let in_flight = InFlight { proposed, is_cut, requests, revision, lease_time_ms, attaches };
        self.batcher.proposed(in_flight, Instant::now());
        Ok(())
    }

    /// Proposes `batch`, waits until nothing is in flight, and leaves an empty batch in its place.
    pub(super) async fn propose_and_drain(&mut self, batch: &mut Building) -> Result<()> {
        let full = std::mem::replace(batch, self.new_batch(0));
        self.propose(full).await?;
        self.drain().await?;
        batch.lease_time_ms = self.lease_time_ms();
        Ok(())
    }

    /// Waits until pending changes of a lease's attachments are applied, since its keys are read from the
    /// applied state alone.
    pub(super) async fn settle_attachments(&mut self, lease: i64, batch: &mut Building) -> Result<()> {
        if batch.attaches.contains(&lease) || self.batcher.attaches(lease) {
            self.propose_and_drain(batch).await?;
        }
        Ok(())
    }

    /// Waits until all batches in flight are applied.
    pub(super) async fn drain(&mut self) -> Result<()> {
        while let Some(oldest) = self.batcher.oldest() {
            oldest.applied().await?;
            self.settle_oldest();
        }
        Ok(())
    }

    /// Updates the evaluator after the oldest batch in flight has been applied.
    pub(super) fn settle_oldest(&mut self) {
        let now = Instant::now();
        let (applied, commit) = self.batcher.applied(now);
        self.overlay.settle(applied.revision);
        self.lessor.note_applied(applied.lease_time_ms);
        self.note_commit(commit, now);
        let may_pause = applied.is_busy() && self.batcher.in_flight() == 0;
        if may_pause && !self.layout.groups.is_empty() && !self.has_all_commits() {
            self.batcher.start_pause(self.io.applied.member_count(), self.layout.sets.is_divided(), now);
        }
    }

    pub(super) fn header(&self, seq: u64, lease_time_ms: u64) -> Header {
        let s0_seen = self.io.applied.state_index();
        let Order { term, generation, .. } = self.batcher.order();
        Header {
            fence_term: term,
            fence_gen: generation,
            seq,
            s0_seen,
            lease_time_ms,
            // Not the highest time so far: a clock that was ahead once would hide the times of all writes
            // until then.
            wall_time_ms: (self.io.config.wall_clock)(),
        }
    }
}
