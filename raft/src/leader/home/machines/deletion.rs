//! Deletes the keys of a range or lease atomically when they are too many for one batch.
//!
//! The deletion is proposed in parts. Each is a batch of its own, proposed once the previous one is applied;
//! other batches go between them, with lower revisions. The parts are invisible until a final batch, the END,
//! makes them one transaction (see [`crate::state`]). If leadership is lost before the end, the parts have no
//! effect.
//!
//! BLOCKING. The keys that the deletion reads and writes must not change until its end. So writes of these
//! keys wait, as do all revocations and any other large deletion. Reads see the earlier state. While the end
//! is in flight, nothing is evaluated. Compactions wait too, so that a peer can copy the state before the first part
//! (see [`crate::consensus::DeletionStart`]).
//!
//! A transaction that only deletes a range is handled in the same way; writes of the keys that it compared
//! wait as well.
//!
//! Keys that other groups own are locked before the deletion begins (see `coordinator`). Its end releases
//! those locks. Cross-group transactions on other keys are decided between the parts.
//!
//! The keys are fetched in the background, from this member's index or from other replica sets. So the
//! evaluator waits for neither the disk nor the network.

use std::collections::VecDeque;

use bytes::Bytes;
use engine::KeyRange;
use engine::batch::{Change, Op};

use super::Rows;
use crate::eval::{Allowance, Touched, View, key_range, lone_deletion};
use crate::leader::terms::BATCH_BYTES;
use crate::remote::Page;
use crate::types::request::{DeleteRangeAnswer, TxnAnswer, TxnOpAnswer};
use crate::types::sets::SentRow;
use crate::types::{Command, Error, Reply, Response, Result, Write};

/// The keys that a large deletion removes: a key range, or the keys of a lease.
#[derive(Debug, Clone)]
pub(crate) enum Keys {
    Range {
        keys: KeyRange,
        prev_kv: bool,
        /// The enclosing transaction.
        txn: Option<Around>,
    },
    OfLease(i64),
}

/// A transaction whose only operation is the deletion.
#[derive(Debug, Clone)]
pub(crate) struct Around {
    succeeded: bool,
    /// The keys that the transaction touches.
    keys: Vec<KeyRange>,
}

/// The next step of a deletion.
pub(crate) enum DeletionStep {
    /// Fetch a page of these keys for [`LargeDeletion::supply`].
    Fetch(KeyRange, Page),
    /// The same for the keys that are attached to this lease.
    FetchAttached(i64, KeyRange),
    /// Propose these deletes as the next part of the deletion.
    Propose(Vec<Op>),
    /// All parts are applied.
    End,
}

/// A deletion in progress.
pub(crate) struct LargeDeletion {
    keys: Keys,
    /// The key range that remains to be fetched.
    rest: KeyRange,
    response: DeleteRangeAnswer,
    /// Limits the size of the previous values in the response.
    allowance: Allowance,
    reply: Option<Reply>,
    /// The first and the last key deleted so far.
    bounds: (Bytes, Bytes),
    /// Sequence number of the batch with the deletion's latest part.
    seq: u64,
    /// The number of the cross-group transaction that this deletion runs in, if any.
    across: Option<u64>,
    fetched: FetchedKeys,
}

/// The keys for the deletion's next parts.
#[derive(Default)]
struct FetchedKeys {
    rows: VecDeque<SentRow>,
    /// No further rows follow.
    is_complete: bool,
    is_awaited: bool,
    failure: Option<Error>,
}

impl LargeDeletion {
    pub(crate) fn new(
        keys: Keys,
        reply: Option<Reply>,
        across: Option<u64>,
        response_bytes_max: usize,
    ) -> Self {
        let rest = match &keys {
            Keys::Range { keys, .. } => keys.clone(),
            Keys::OfLease(_) => KeyRange::all(),
        };
        let (response, bounds, fetched) = Default::default();
        let allowance = Allowance::new(response_bytes_max);
        LargeDeletion { keys, rest, response, allowance, reply, bounds, seq: 0, across, fetched }
    }

    /// Stores the next fetched page of the keys to delete.
    pub(crate) fn supply(&mut self, page: Result<Rows>) {
        self.fetched = FetchedKeys::default();
        let fetched = &mut self.fetched;
        match page {
            Ok((rows, Some(rest))) => (fetched.rows, self.rest) = (rows.into(), rest),
            Ok((rows, None)) => (fetched.rows, fetched.is_complete) = (rows.into(), true),
            Err(error) => fetched.failure = Some(error),
        }
    }

    /// Whether another request's change must wait for this deletion.
    pub(crate) fn blocks(&self, op: &Op) -> bool {
        match &self.keys {
            Keys::Range { keys, txn, .. } => {
                let compared = txn.iter().flat_map(|txn| &txn.keys);
                std::iter::once(keys).chain(compared).any(|keys| keys.contains(&op.key))
            }
            Keys::OfLease(id) => {
                op.old_lease == *id || matches!(op.change, Change::Put { lease, .. } if lease == *id)
            }
        }
    }

    /// Whether `command` must wait for this deletion even before it is evaluated: any compaction or lease revocation,
    /// or a renewal of the lease being revoked.
    pub(crate) fn delays(&self, command: &Command) -> bool {
        match command {
            Command::Compact(_) | Command::LeaseRevoke(_) => true,
            // Its response would promise time to a lease that is ending.
            Command::LeaseRenew(id) => matches!(self.keys, Keys::OfLease(ending) if ending == *id),
            _ => false,
        }
    }

    /// Whether the next step is due, with the batches up to `applied_seq` applied.
    pub(crate) fn is_due(&self, applied_seq: u64) -> bool {
        let FetchedKeys { rows, is_complete, is_awaited, .. } = &self.fetched;
        // The next keys are fetched while the last part commits.
        !is_awaited && (rows.is_empty() && !is_complete || self.seq <= applied_seq)
    }

    /// Returns the next step. A part has at most `keys_max` keys.
    ///
    /// # Errors
    /// The keys cannot be read, or the response is too large.
    pub(crate) fn next_step(&mut self, keys_max: usize) -> Result<DeletionStep> {
        let fetched = &mut self.fetched;
        fetched.failure.take().map_or(Ok(()), Err)?;
        if fetched.rows.is_empty() && !fetched.is_complete {
            fetched.is_awaited = true;
            if let Keys::OfLease(id) = self.keys {
                return Ok(DeletionStep::FetchAttached(id, self.rest.clone()));
            }
            let has_values = matches!(self.keys, Keys::Range { prev_kv: true, .. });
            return Ok(DeletionStep::Fetch(
                self.rest.clone(),
                Page { has_values, ..Page::of_keys(keys_max) },
            ));
        }
        let (mut ops, mut bytes) = (Vec::new(), 0);
        while let Some(row) = fetched.rows.pop_front_if(|_| ops.len() < keys_max && bytes < BATCH_BYTES) {
            bytes += row.key.len();
            ops.push(Op { key: row.key.clone(), old_lease: row.lease, change: Change::Delete });
            if matches!(self.keys, Keys::Range { prev_kv: true, .. }) {
                self.allowance.charge([row.key.len() + row.value.len()])?;
                self.response.prev_kvs.push(row.into());
            }
        }
        Ok(self.add_part(ops))
    }

    /// Records the sequence number of the batch that carries the deletion's latest part.
    pub(crate) fn proposed(&mut self, seq: u64) {
        self.seq = seq;
    }

    /// The number of the cross-group transaction that ends with this deletion, if any.
    pub(crate) fn across(&self) -> Option<u64> {
        self.across
    }

    /// The lease that this deletion revokes, if any.
    pub(crate) fn lease(&self) -> Option<i64> {
        if let Keys::OfLease(id) = self.keys { Some(id) } else { None }
    }

    pub(crate) fn take_reply(&mut self) -> Option<Reply> {
        self.reply.take()
    }

    /// Completes the deletion at `revision`. Returns the response, and the first and last deleted key.
    pub(crate) fn end(self, revision: i64) -> (Response, (Bytes, Bytes)) {
        let deleted = TxnOpAnswer::DeleteRange(self.response);
        let response = match self.keys {
            Keys::Range { txn: None, .. } => Response::Op(deleted),
            Keys::Range { txn: Some(Around { succeeded, .. }), .. } => {
                let txn = TxnAnswer { succeeded, answers: vec![deleted], revisions: vec![revision] };
                Response::Op(TxnOpAnswer::Txn(txn))
            }
            Keys::OfLease(_) => Response::Done,
        };
        (response, self.bounds)
    }

    fn add_part(&mut self, ops: Vec<Op>) -> DeletionStep {
        let (Some(first), Some(last)) = (ops.first(), ops.last()) else { return DeletionStep::End };
        if self.response.deleted == 0 {
            self.bounds.0 = first.key.clone();
        }
        self.bounds.1 = last.key.clone();
        self.response.deleted += ops.len() as i64;
        DeletionStep::Propose(ops)
    }
}

/// If `write` does nothing but delete a range, returns that deletion and its number of keys.
pub(crate) fn counted_deletion(view: &impl View, write: &Write) -> Option<(Keys, u64)> {
    let (delete, branch) = lone_deletion(view, write).ok()??;
    let keys = key_range(&delete.key, &delete.range_end);
    let count = view.count(&keys, view.revision()).ok()?;
    let around = |succeeded| Around { succeeded, keys: Touched::by(write).keys };
    Some((Keys::Range { keys, prev_kv: delete.prev_kv, txn: branch.map(around) }, count.cast_unsigned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_part_waits_for_the_previous_one() {
        let rows = ["a", "b", "c"].map(|key| SentRow { key: key.into(), ..SentRow::default() });
        let mut large = LargeDeletion::new(Keys::OfLease(7), None, None, 0);
        large.supply(Ok((rows.into(), None)));
        assert!(large.delays(&Command::LeaseRenew(7)) && !large.delays(&Command::LeaseRenew(8)));
        for (seq, keys) in [(1, 2), (2, 1)] {
            assert!(matches!(large.next_step(2), Ok(DeletionStep::Propose(ops)) if ops.len() == keys));
            large.proposed(seq);
            assert!(!large.is_due(seq - 1) && large.is_due(seq));
        }
        assert!(matches!(large.next_step(2), Ok(DeletionStep::End)));
        assert_eq!(large.end(9).1, (Bytes::from("a"), Bytes::from("c")));
    }

    #[test]
    fn neither_an_empty_page_nor_a_failed_fetch_is_the_end() {
        let keys = Keys::Range { keys: KeyRange::all(), prev_kv: false, txn: None };
        let mut large = LargeDeletion::new(keys, None, None, 0);
        large.supply(Ok((Vec::new(), Some(KeyRange::all()))));
        assert!(matches!(large.next_step(2), Ok(DeletionStep::Fetch(..))) && !large.is_due(0));
        large.supply(Err(Error::Timeout));
        assert!(large.is_due(0) && matches!(large.next_step(2), Err(Error::Timeout)));
    }
}
