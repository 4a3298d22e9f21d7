//! Runs one iteration (turn) of a group's evaluator: each queued write is evaluated into a batch, gets its
//! response at once, or is deferred.
//!
//! A write that needs the revision of an earlier, pending write waits until the home group has assigned it,
//! and so does every later request with overlapping keys. The only unknown revision in a response is
//! therefore the write's own. Writes to keys that a cross-group transaction has locked wait until it ends,
//! and so do puts with a locked lease. A large revocation locks its keys through their lease.
//!
//! A compare-and-swap of a locked key does not wait, because its comparison would probably fail afterwards. It
//! goes to the home leader, which orders it among its rivals (see `home::machines::kept_locks`).

use std::cell::OnceCell;
use std::collections::BTreeSet;

use bytes::Bytes;
use engine::Revision;
use engine::batch::{Change, Encoder, Header};
use tokio::time::Instant;

use super::pending::Dependence;
use super::writes::Verdict;
use super::{Backlogged, GroupEvaluator};
use crate::eval::{Changed, Outcome, Touched};
use crate::leader::inbox::{Queued, expected_stored_bytes, is_abandoned};
use crate::leader::pipeline::BUSY_REQUESTS;
use crate::leader::terms::BATCH_BYTES;
use crate::replica::Unnumbered;
use crate::state::{Latches, Note, Order, is_single};
use crate::types::Error;
use crate::types::auth::Caller;
use crate::types::request::At;
use crate::types::{Command, Frames, Lock, Reply, Request, Response, Result, Settled, Write};

/// A batch being built.
struct GroupBatch {
    encoder: Encoder,
    /// For each transaction in the batch, in order: its reply channel, its response and its index within the
    /// batch.
    replies: Vec<(Reply, Response, u32)>,
    originals: Vec<(Revision, Bytes)>,
}

impl Default for GroupBatch {
    fn default() -> Self {
        GroupBatch { encoder: Encoder::new(0), replies: Vec::new(), originals: Vec::new() }
    }
}

impl GroupEvaluator {
    /// Evaluates the deferred and the preloaded requests, then all of `requests`, and proposes their effects.
    pub(super) async fn turn(&mut self, requests: &mut Vec<Queued>) -> Result<()> {
        self.prepare_to_receive(requests).await?;
        self.refresh().await;
        // Keys that are locked, or that an earlier request waits for.
        let mut held = Latches::default();
        self.locks.values().flat_map(|lock| &lock.keys).for_each(|keys| held.take(keys));
        let encoder = Encoder::new(expected_stored_bytes(requests).min(BATCH_BYTES));
        let replies = Vec::with_capacity(requests.len());
        let (fill, mut batch) =
            (self.io.admission.fill(), GroupBatch { encoder, replies, originals: Vec::new() });
        self.lock_queue.start_turn(&self.locks, &self.locked_leases);
        let (mut slices, contended) = (Vec::new(), OnceCell::new());
        let (mut blocked, mut requests) = (std::mem::take(&mut self.blocked).into_iter(), requests.drain(..));
        loop {
            let ((request, reply), barrier, mut preloaded) =
                if let Some((queued, barrier)) = blocked.find(|(queued, _)| !is_abandoned(queued)) {
                    (queued, barrier, None)
                } else if let Some((queued, preloaded)) = self.cold.next(&mut requests) {
                    (queued, None, preloaded)
                } else {
                    break;
                };
            // A leadership transfer is handled after the turn, and no other internal request is sent here.
            let Request::Command(command, frames) = request else { continue };
            let (caller, write) = match command.split_caller() {
                (caller, Command::Write(write)) => (caller, write),
                (_, Command::Lock(lock)) => {
                    self.lock_queue.request(lock, None);
                    continue;
                }
                (_, Command::LockWithLease(lock, lease)) => {
                    self.lock_queue.request(lock, Some(lease));
                    continue;
                }
                (_, Command::Receive(txn, rows)) => {
                    let received = self.receive(txn, rows, fill).map(|encoder| slices.extend(encoder));
                    self.acknowledge(reply, received);
                    continue;
                }
                // A gateway's probe of whether this group accepts requests.
                (_, Command::Mark) => {
                    self.acknowledge(reply, self.check_followed());
                    continue;
                }
                _ => continue,
            };
            let touched = Touched::by(&write);
            let is_locked = |lease| self.locked_leases.values().any(|locked| locked == lease);
            let is_held = touched.keys.iter().any(|keys| held.meets(keys));
            let has_locked_lease = touched.leases.iter().any(is_locked);
            let Some(reply) = reply else { continue };
            let verdict = match self.pending.dependence(&write, &touched) {
                _ if is_held
                    && swaps_any(&write, &touched, contended.get_or_init(|| self.contended_keys())) =>
                {
                    Some(Ok(Verdict::Redirect(Response::Home)))
                }
                _ if is_held || has_locked_lease => None,
                Dependence::Revisions => None,
                Dependence::Contents => Some(self.evaluate(&caller, &write, &touched, fill, &mut preloaded))
                    .filter(|verdict| {
                        matches!(verdict, Ok(Verdict::Propose(_) | Verdict::Frozen | Verdict::Cold(_)))
                    }),
                Dependence::None => Some(self.evaluate(&caller, &write, &touched, fill, &mut preloaded)),
            };
            match verdict {
                None | Some(Ok(Verdict::Frozen)) => {
                    // The other keys of a frozen write would have to wait for the whole revocation.
                    touched.keys.iter().filter(|_| verdict.is_none()).for_each(|keys| held.take(keys));
                    let awaits_revocation = has_locked_lease || verdict.is_some();
                    let barrier = self.lock_queue.block(touched.keys, awaits_revocation, barrier);
                    let request = Request::Command(Command::Write(write).by(caller), frames);
                    self.blocked.push(((request, Some(reply)), barrier));
                }
                Some(Ok(Verdict::Cold(read))) => {
                    let request = Request::Command(Command::Write(write).by(caller), frames);
                    self.cold
                        .park((request, Some(reply)), read.load(&self.io.engine, &self.io.config, preloaded));
                }
                Some(Ok(Verdict::Propose(outcome))) => {
                    self.add(&mut batch, &caller, outcome, frames, reply.returning(write))
                }
                Some(Ok(Verdict::Redirect(answer))) => {
                    let result = Ok(At { revision: self.io.engine.revision(), answer });
                    self.responses.push((reply, Settled { result, confirm: None }));
                }
                Some(Err(error)) => self.responses.push((reply, Settled::failed(error))),
            }
            if batch.encoder.original_len() >= BATCH_BYTES {
                self.propose(std::mem::take(&mut batch)).await?;
            }
        }
        self.propose(batch).await?;
        for encoder in slices {
            self.propose(GroupBatch { encoder, ..GroupBatch::default() }).await?;
        }
        // A batch has transactions or notes, so the locks of this turn follow its writes.
        let mut new_locks = GroupBatch::default();
        for (lock, lease) in self.lock_queue.end_turn(!self.blocked.is_empty()) {
            self.lock(lock, lease, &mut new_locks);
        }
        self.propose(new_locks).await
    }

    /// The single keys that cross-group writes have locked. Empty if the home leader cannot keep locks.
    fn contended_keys(&self) -> BTreeSet<Bytes> {
        if self.io.applied.is_divided() {
            return BTreeSet::new();
        }
        let of_writes = self.locks.values().filter(|lock| !self.locked_leases.contains_key(&lock.txn));
        of_writes
            .flat_map(|lock| &lock.keys)
            .filter(|keys| is_single(keys))
            .map(|key| key.start.clone())
            .collect()
    }

    /// Proposes an empty batch if the retirement of a dictionary waits for this group, and the group is idle.
    pub(super) async fn confirm_dictionaries(&mut self) -> Result<()> {
        if !self.backlog.is_empty() || !self.io.applied.awaits_batch_of(self.group.id()) {
            return Ok(());
        }
        self.refresh().await;
        let mut batch = GroupBatch::default();
        batch.encoder.note(&Note::Mark.encode());
        self.propose(batch).await
    }

    /// Responds to probes ahead of the queue, so that a group that commits slowly does not count as
    /// unresponsive.
    pub(super) fn respond_to_probes(&mut self) {
        for reply in self.inbox.take_probes() {
            let result = self
                .check_followed()
                .map(|()| At { revision: self.io.engine.revision(), answer: Response::Done });
            self.io.shards.respond_from_group(vec![(reply, Settled { result, confirm: None })]);
        }
    }

    fn check_followed(&self) -> Result<()> {
        let is_followed = self.group.standing().decides_alone
            || self.group.quorum_age().is_some_and(|age| age < self.group.silence_max());
        if is_followed { Ok(()) } else { Err(Error::NoLeader) }
    }

    /// Responds to a request other than a write.
    fn acknowledge(&mut self, reply: Option<Reply>, result: Result<()>) {
        let result = result.map(|()| At { revision: self.io.engine.revision(), answer: Response::Done });
        self.responses.extend(reply.map(|reply| (reply, Settled { result, confirm: None })));
    }

    pub(super) fn header(&self, seq: u64) -> Header {
        let Order { term, generation, .. } = self.order;
        let s0_seen = self.visible.index;
        Header { fence_term: term, fence_gen: generation, seq, s0_seen, lease_time_ms: 0, wall_time_ms: 0 }
    }

    fn add(
        &mut self,
        batch: &mut GroupBatch,
        caller: &Caller,
        outcome: Outcome,
        frames: Frames,
        reply: Reply,
    ) {
        let Outcome { ops, rows, kept, answer } = outcome;
        let frames = frames.with_kept(kept);
        self.io.compression.encode(&mut batch.encoder, &ops, frames, self.io.applied.auth(), Some(caller));
        for (op, Changed { row, .. }) in ops.iter().zip(rows) {
            self.pending.put(self.order.seq + 1, &op.key, row);
        }
        let txn = u32::try_from(batch.replies.len()).expect("a batch has about a MiB");
        for (sub, op) in (0..).zip(ops) {
            if let Change::Put { value, .. } = op.change {
                batch.originals.push((Revision { main: txn.into(), sub }, value));
            }
        }
        batch.replies.push((reply, Response::Op(answer), txn));
    }

    /// Locks keys, and perhaps a lease, for a transaction, unless they are locked already or the transaction
    /// has ended.
    fn lock(&mut self, lock: Lock, lease: Option<i64>, batch: &mut GroupBatch) {
        let is_over = self.io.applied.locks().is_over(lock.txn);
        if is_over || self.locks.contains_key(&lock.txn) {
            return;
        }
        batch.encoder.note(&Note::Lock(lock.clone()).encode());
        if let Some(id) = lease {
            batch.encoder.note(&Note::LeaseLock { txn: lock.txn, id }.encode());
            self.locked_leases.insert(lock.txn, id);
        }
        self.locks.insert(lock.txn, lock);
    }

    async fn propose(&mut self, batch: GroupBatch) -> Result<()> {
        self.io.shards.respond_from_group(std::mem::take(&mut self.responses));
        if batch.encoder.is_empty() {
            return Ok(());
        }
        self.order.seq += 1;
        let bytes = batch.encoder.original_len();
        let body = batch.encoder.finish(&self.header(self.order.seq));
        let requests = batch.replies.len();
        self.io.progress.pending.lock().push_back(Unnumbered {
            order: self.order,
            replies: batch.replies,
            originals: batch.originals,
        });
        self.backlog_bytes += bytes;
        self.backlog.push_back(Backlogged { seq: self.order.seq, bytes });
        if requests.max(self.locks.len()) >= BUSY_REQUESTS {
            self.pipeline.proposed_shared(Instant::now());
        } else {
            self.pipeline.proposed(Instant::now());
        }
        self.in_flight.push_back(self.group.propose(self.order.term, body).await?);
        Ok(())
    }
}

/// Whether `write` both compares and changes one of `keys`, and needs neither a range nor a lease.
fn swaps_any(write: &Write, touched: &Touched, keys: &BTreeSet<Bytes>) -> bool {
    let Write::Txn(txn) = write else { return false };
    let is_swapped = |key: &Bytes| keys.contains(key) && txn.compare.iter().any(|compare| compare.key == key);
    touched.leases.is_empty()
        && touched.keys.iter().all(is_single)
        && Touched::written_by(write).iter().any(|key| is_swapped(&key.start))
}
