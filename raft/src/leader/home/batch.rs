//! Building batches, proposing them, and holding responses until they are applied.
//!
//! A REQUEST THAT WRITES NOTHING (a failed compare, a deletion of no keys, a rejection that depends on state) gets its response once the
//! state that it was evaluated on is applied, and leadership in the same term is confirmed afterwards. No other member can then have
//! acknowledged a write in between.
//!
//! THE ONLY VOTER proposes no small batch behind a large one: requests that arrive a moment later would wait for both syncs and need a
//! third. In a cluster a second batch always pays, since it travels while the first is synced. With several groups the leader gathers
//! too: the requests then share an entry with the next cut.

use std::collections::BTreeSet;

use engine::batch::{Encoder, Header};
use tokio::time::Instant;

use super::HomeEvaluator;
use crate::consensus::Proposed;
use crate::leader::admission::Demand;
use crate::leader::inbox::Queued;
use crate::replica::Pending;
use crate::state::{Note, Order};
use crate::types::request::At;
use crate::types::{Reply, Request, Response, Result, Settled};

/// A batch with this many requests suggests that more are about to arrive.
const BUSY_REQUESTS: usize = 8;
/// This many requests, or bytes of them, are worth a batch behind a busy one: evaluating them takes about as long as a fast sync.
const WORTH_A_BATCH: (usize, usize) = (32, 64 * 1024);

/// A batch being built.
pub(super) struct Building {
    pub(super) encoder: Encoder,
    pub(super) lease_time_ms: u64,
    /// How many keys it changes.
    pub(super) keys: usize,
    /// The leases that it attaches keys to, or detaches keys from.
    pub(super) attaches: BTreeSet<i64>,
    /// The number of transactions in the cut at its end, if it has one.
    pub(super) cut: Option<usize>,
    replies: Vec<(Reply, Settled)>,
}

/// A batch that is proposed and not applied yet.
pub(super) struct InFlight {
    /// Whether it assigns revisions to the entries of other groups.
    pub(super) is_cut: bool,
    /// Whether it has [`BUSY_REQUESTS`], counting those in its cut.
    pub(super) is_busy: bool,
    pub(super) proposed: Proposed,
    revision: i64,
    attaches: BTreeSet<i64>,
}

/// A response, and whether the request changed keys.
pub(super) type Evaluated = Result<(Response, bool)>;

/// Bytes that `requests` are expected to add to the log.
pub(super) fn expected_bytes(requests: &[Queued]) -> usize {
    let bytes = |(request, _): &Queued| match request {
        Request::Command(command) => Demand::of(command).bytes,
        Request::Internal(_) => 0,
    };
    requests.iter().map(bytes).sum()
}

impl HomeEvaluator {
    /// Whether `requests` are to be evaluated now, and not together with those that arrive until the batch in flight is applied.
    pub(super) fn is_batch_due(&self, requests: &[Queued]) -> bool {
        // Parts follow each other without a pause, so waiting for their end could take for ever.
        let gathers = (self.standing.decides_alone || !self.groups.is_empty()) && self.large.is_none();
        let is_busy =
            self.in_flight.front().is_some_and(|batch| batch.is_busy) || self.cuts.paused_until.is_some();
        let is_worth_it = || requests.len() >= WORTH_A_BATCH.0 || expected_bytes(requests) >= WORTH_A_BATCH.1;
        !requests.is_empty() && (!gathers || !is_busy || is_worth_it())
    }

    /// An empty batch with room for `bytes`.
    pub(super) fn new_batch(&self, bytes: usize) -> Building {
        Building {
            encoder: Encoder::new(bytes),
            lease_time_ms: self.lease_time_ms(),
            keys: 0,
            attaches: BTreeSet::new(),
            cut: None,
            replies: Vec::new(),
        }
    }

    /// Adds a request's notes to the batch, and holds its response.
    pub(super) fn record(
        &mut self,
        batch: &mut Building,
        evaluated: Evaluated,
        notes: &[Note],
        reply: Option<Reply>,
    ) {
        for note in notes {
            batch.encoder.note(&note.encode());
        }
        let Some(reply) = reply else { return };
        let wrote = !notes.is_empty() || matches!(evaluated, Ok((_, true)));
        let result = evaluated.map(|(answer, _)| At { revision: self.revision, answer });
        let settled = Settled { result, confirm: (!wrote).then_some(self.order.term) };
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
        self.order.seq += 1;
        let header = self.header(self.order.seq, batch.lease_time_ms);
        let body = batch.encoder.finish(&header);
        let (revision, requests) = (self.revision, batch.replies.len() + batch.cut.unwrap_or(0));
        self.io.proposals.push(Pending { order: self.order, revision, replies: batch.replies });
        let proposed = self.group.propose(self.order.term, body).await?;
        self.last_proposal = Instant::now();
        self.cuts.paused_until = None;
        self.in_flight.push_back(InFlight {
            is_cut: batch.cut.is_some(),
            is_busy: requests >= BUSY_REQUESTS,
            proposed,
            revision,
            attaches: batch.attaches,
        });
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

    /// A lease's keys are read from the applied state alone, so changes of its attachments must be applied first.
    pub(super) async fn settle_attachments(&mut self, lease: i64, batch: &mut Building) -> Result<()> {
        if batch.attaches.contains(&lease)
            || self.in_flight.iter().any(|batch| batch.attaches.contains(&lease))
        {
            self.propose_and_drain(batch).await?;
        }
        Ok(())
    }

    /// Waits until nothing is in flight.
    pub(super) async fn drain(&mut self) -> Result<()> {
        while let Some(oldest) = self.in_flight.front_mut() {
            oldest.proposed.applied().await?;
            self.settle_oldest();
        }
        Ok(())
    }

    /// The oldest batch in flight has been applied.
    pub(super) fn settle_oldest(&mut self) {
        let applied = self.in_flight.pop_front().expect("it was awaited");
        self.overlay.settle(applied.revision);
        if applied.is_busy && !self.groups.is_empty() {
            self.start_pause();
        }
    }

    pub(super) fn header(&self, seq: u64, lease_time_ms: u64) -> Header {
        let s0_seen = self.io.applied.state_index();
        let Order { term, generation, .. } = self.order;
        Header {
            fence_term: term,
            fence_gen: generation,
            seq,
            s0_seen,
            lease_time_ms,
            // Not the highest time so far: a clock that was ahead once would hide the times of all writes until then.
            wall_time_ms: (self.io.config.wall_clock)(),
        }
    }
}
