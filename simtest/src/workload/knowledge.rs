//! The clients' shared view of the store: its keys, leases and revision. The generators use it to produce
//! requests that mostly succeed. It may be stale, since failing requests are useful too.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use crate::history::Outcome;
use crate::op::{Answer, KeyValue, OpAnswer, Put, Range, RangeAnswer, Request, Txn, TxnOp};
use crate::workload::Bursts;

/// Maximum number of tracked leases. A new one evicts the oldest.
const LEASES_MAX: usize = 64;

/// Maximum number of tracked keys. Further keys are ignored.
const PAIRS_MAX: usize = 4096;

/// What the clients of a run have learned about the store. They all share it.
#[derive(Debug, Default)]
pub(crate) struct Knowledge {
    /// The highest revision in any response.
    pub(crate) newest: i64,
    /// The highest revision that the witness has seen. No client compacts beyond it, since the witness would
    /// miss events.
    pub(crate) witnessed: i64,
    /// Newest compaction that was acknowledged.
    pub(crate) compacted: i64,
    /// The last seen version of each key; `None` if it was deleted.
    pairs: BTreeMap<Bytes, Option<KeyValue>>,
    /// Leases that were granted and not known to be gone, oldest first.
    pub(crate) leases: Vec<i64>,
    /// The server's request size limit.
    pub(crate) request_bytes_max: usize,
    /// The counter from which unique values and lease ids are derived.
    given: u64,
    /// Operations left to do.
    pub(crate) remaining: u64,
    /// When the clients end, in the history's time.
    pub(crate) until: Duration,
    pub(super) bursts: Bursts,
    /// Whether the store has been seen to evaluate the condition that a range is unchanged. etcd never does.
    pub(super) has_unchanged: bool,
}

impl Knowledge {
    /// Returns a number that is unique in this run.
    pub(crate) fn number(&mut self) -> u64 {
        self.given += 1;
        self.given
    }

    /// The last seen version of `key`.
    pub(crate) fn pair(&self, key: &Bytes) -> Option<&KeyValue> {
        self.pairs.get(key)?.as_ref()
    }

    /// The last seen mod revision of `key`; 0 if it is unknown or deleted.
    pub(crate) fn mod_revision(&self, key: &Bytes) -> i64 {
        self.pair(key).map_or(0, |pair| pair.mod_revision)
    }

    /// Updates the view from the outcome of `request`.
    pub(crate) fn learn(&mut self, request: &Request, outcome: &Outcome) {
        match outcome {
            Outcome::Answered(answer) => {
                self.newest = self.newest.max(answer.revision());
                self.learn_answer(request, answer);
            }
            Outcome::Refused(_) | Outcome::Unknown(_) => {
                if let Request::KeepAlive { id } | Request::Revoke { id } = request {
                    self.leases.retain(|known| known != id);
                }
            }
        }
    }

    fn learn_answer(&mut self, request: &Request, answer: &Answer) {
        match (request, answer) {
            (Request::Range(asked) | Request::RangeStream(asked), Answer::Range(answer))
                if asked.revision == 0 && !asked.keys_only =>
            {
                self.heard(asked, answer);
            }
            (Request::Put(put), Answer::Put(answer)) => self.written(put, answer.revision),
            (Request::Delete(delete), Answer::Delete(answer)) => {
                if delete.range_end.is_empty() {
                    self.gone(&delete.key);
                }
                for pair in &answer.prev_kvs {
                    self.gone(&pair.key);
                }
            }
            (Request::Txn(txn), Answer::Txn(answer)) => {
                self.learn_txn(txn, answer.succeeded, &answer.responses, answer.revision);
            }
            (Request::Compact { revision, .. }, Answer::Compact { .. }) => {
                self.compacted = self.compacted.max(*revision);
            }
            (_, Answer::Grant { id, .. }) => {
                self.leases.push(*id);
                if self.leases.len() > LEASES_MAX {
                    self.leases.remove(0);
                }
            }
            (Request::Revoke { id }, _)
            | (Request::KeepAlive { id }, Answer::KeepAlive { ttl: 0, .. })
            | (Request::TimeToLive { id, .. }, Answer::TimeToLive { ttl: ..0, .. }) => {
                self.leases.retain(|known| known != id);
            }
            _ => {}
        }
    }

    fn learn_txn(&mut self, txn: &Txn, succeeded: bool, responses: &[OpAnswer], revision: i64) {
        let branch = if succeeded { &txn.success } else { &txn.failure };
        for (operation, answer) in branch.iter().zip(responses) {
            match (operation, answer) {
                (TxnOp::Put(put), _) => self.written(put, revision),
                (TxnOp::Delete(delete), _) if delete.range_end.is_empty() => self.gone(&delete.key),
                (TxnOp::Range(range), OpAnswer::Range(answer)) if range.revision == 0 && !range.keys_only => {
                    self.heard(range, answer);
                }
                (TxnOp::Txn(inner), OpAnswer::Txn(answer)) => {
                    self.learn_txn(inner, answer.succeeded, &answer.responses, revision);
                }
                _ => {}
            }
        }
    }

    fn heard(&mut self, range: &Range, answer: &RangeAnswer) {
        for pair in &answer.kvs {
            let Some(known) = self.place(&pair.key) else { continue };
            if known.as_ref().is_none_or(|known| known.mod_revision <= pair.mod_revision) {
                *known = Some(pair.clone());
            }
        }
        if range.range_end.is_empty() && answer.count == 0 {
            self.gone(&range.key);
        }
    }

    fn written(&mut self, put: &Put, revision: i64) {
        let Some(known) = self.place(&put.key) else { return };
        let before = known.take().filter(|before| before.mod_revision < revision);
        let mut pair = KeyValue { key: put.key.clone(), mod_revision: revision, ..KeyValue::default() };
        pair.create_revision = before.as_ref().map_or(revision, |before| before.create_revision);
        pair.version = before.as_ref().map_or(1, |before| before.version + 1);
        pair.value = put.value.clone();
        pair.lease = put.lease;
        *known = Some(pair);
    }

    fn gone(&mut self, key: &Bytes) {
        // Keep the entry, since deleted keys tend to be created again.
        if let Some(known) = self.pairs.get_mut(key) {
            *known = None;
        }
    }

    fn place(&mut self, key: &Bytes) -> Option<&mut Option<KeyValue>> {
        if self.pairs.len() >= PAIRS_MAX && !self.pairs.contains_key(key) {
            return None;
        }
        Some(self.pairs.entry(key.clone()).or_default())
    }
}
