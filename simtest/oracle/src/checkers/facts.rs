//! Derives from a history the bounds on the store's revision and compaction revision at each moment. A moment
//! is a `Stamp::order`.

use std::collections::BTreeMap;

use crate::checkers::Options;
use crate::history::{History, Operation, Outcome};
use crate::op::{Answer, Request};

/// Bounds of the store's revision at moments of a history.
#[derive(Debug, Default)]
pub(crate) struct Bounds {
    /// For each moment, the highest revision that a client had seen by then.
    told: BTreeMap<u64, i64>,
    /// For each moment, the oldest revision that was written by a request made at that moment or later.
    written: BTreeMap<u64, i64>,
    /// The revision before the history.
    first: i64,
    /// The newest revision of the history.
    last: i64,
}

impl Bounds {
    /// Takes the lower bounds from the responses in `history`. [`Bounds::note_writes`] adds the upper bounds.
    pub(crate) fn new(history: &History) -> Bounds {
        let mut at: Vec<(u64, i64)> = Vec::new();
        for operation in &history.operations {
            if let Outcome::Answered(answer) = &operation.outcome {
                at.push((operation.completed.order, answer.revision()));
            }
        }
        for stream in history.streams.iter().chain(&history.witness) {
            at.extend(stream.messages.iter().map(|(stamp, message)| (stamp.order, message.revision)));
        }
        at.sort_unstable();
        let mut newest = history.first_revision;
        let mut told = BTreeMap::new();
        for (order, revision) in at {
            if revision > newest {
                newest = revision;
                told.insert(order, newest);
            }
        }
        Bounds { told, written: BTreeMap::new(), first: history.first_revision, last: newest }
    }

    /// Records when the write of each revision was sent. `writes` holds (moment, revision) pairs.
    pub(crate) fn note_writes(&mut self, last: i64, mut writes: Vec<(u64, i64)>) {
        self.last = self.last.max(last);
        writes.sort_unstable();
        let mut oldest = i64::MAX;
        for (order, revision) in writes.into_iter().rev() {
            if revision < oldest {
                oldest = revision;
                self.written.insert(order, oldest);
            }
        }
    }

    /// The highest revision that any client had seen before the moment `order`.
    pub(crate) fn low(&self, order: u64) -> i64 {
        self.told.range(..order).next_back().map_or(self.first, |(_, revision)| *revision)
    }

    /// The moment at which a client first saw `revision` or a higher one.
    pub(crate) fn told_at(&self, revision: i64) -> Option<u64> {
        self.told.iter().find(|(_, told)| **told >= revision).map(|(order, _)| *order)
    }

    /// The highest revision that the store can have had at the moment `order`. It is below that of every
    /// write sent later.
    pub(crate) fn high(&self, order: u64) -> i64 {
        let later = self.written.range(order..).next().map_or(i64::MAX, |(_, revision)| *revision);
        self.last.min(later.saturating_sub(1))
    }
}

/// A compaction that succeeded, or whose outcome is unknown.
#[derive(Debug, Clone, Copy)]
struct Compaction {
    revision: i64,
    invoked: u64,
    /// The moment of the response; `None` if the outcome is unknown.
    acknowledged: Option<u64>,
}

/// Tracks which compactions may have taken effect at each moment.
#[derive(Debug)]
pub(crate) struct Compactions {
    /// The compaction revision before the first compaction in `all`.
    first: i64,
    all: Vec<Compaction>,
}

impl Compactions {
    /// Starts at the compaction revision `first`.
    pub(crate) fn new(first: i64) -> Compactions {
        Compactions { first, all: Vec::new() }
    }

    /// Records the compactions in `history` that were not rejected.
    pub(crate) fn note(&mut self, history: &History) {
        for operation in &history.operations {
            let Request::Compact { revision, .. } = operation.request else { continue };
            let acknowledged = match &operation.outcome {
                Outcome::Refused(_) => continue,
                Outcome::Answered(_) => Some(operation.completed.order),
                Outcome::Unknown(_) => None,
            };
            self.all.push(Compaction { revision, invoked: operation.invoked.order, acknowledged });
        }
    }

    /// The highest compaction revision acknowledged before the moment `order`.
    pub(crate) fn low(&self, order: u64) -> i64 {
        let done = |compaction: &&Compaction| compaction.acknowledged.is_some_and(|at| at < order);
        self.all.iter().filter(done).map(|compaction| compaction.revision).fold(self.first, i64::max)
    }

    /// The highest compaction revision requested before the moment `order`.
    pub(crate) fn high(&self, order: u64) -> i64 {
        let begun = |compaction: &&Compaction| compaction.invoked < order;
        self.all.iter().filter(begun).map(|compaction| compaction.revision).fold(self.first, i64::max)
    }

    /// The highest compaction revision that the member serving `operation` must have applied.
    pub(crate) fn known(&self, operation: &Operation, options: &Options) -> i64 {
        let may_be_old = options.several_members && is_serializable(&operation.request);
        if may_be_old { self.first } else { self.low(operation.invoked.order) }
    }

    /// The compaction revisions that may have been in effect during `operation`, in ascending order. If
    /// `operation` is itself a compaction, it is left out.
    pub(crate) fn during(&self, operation: &Operation, options: &Options) -> Vec<i64> {
        let (invoked, completed) = (operation.invoked.order, operation.completed.order);
        let low = self.known(operation, options);
        let possible = |compaction: &&Compaction| {
            compaction.revision > low && compaction.invoked < completed && compaction.invoked != invoked
        };
        let mut revisions = vec![low];
        revisions.extend(self.all.iter().filter(possible).map(|compaction| compaction.revision));
        revisions.sort_unstable();
        revisions.dedup();
        revisions
    }

    /// Drops the compactions that no operation after the moment `order` can observe.
    pub(crate) fn forget(&mut self, order: u64) {
        self.first = self.low(order);
        let first = self.first;
        self.all.retain(|compaction| compaction.revision > first);
    }
}

/// The revision that a request wrote, if its response shows a write. A revoke's response never does.
pub fn written(answer: &Answer) -> Option<i64> {
    let wrote = match answer {
        Answer::Put(_) => true,
        Answer::Delete(delete) => delete.deleted > 0,
        Answer::Txn(txn) => wrote(&txn.responses),
        _ => false,
    };
    wrote.then(|| answer.revision())
}

fn wrote(responses: &[crate::op::OpAnswer]) -> bool {
    use crate::op::OpAnswer;
    responses.iter().any(|response| match response {
        OpAnswer::Put(_) => true,
        OpAnswer::Delete(delete) => delete.deleted > 0,
        OpAnswer::Txn(inner) => wrote(&inner.responses),
        OpAnswer::Range(_) | OpAnswer::Nothing => false,
    })
}

/// Whether `request` may be served from stale state.
pub(crate) fn is_serializable(request: &Request) -> bool {
    use crate::op::TxnOp;
    let stale = |operation: &TxnOp| matches!(operation, TxnOp::Range(range) if range.serializable);
    match request {
        Request::Range(range) | Request::RangeStream(range) => range.serializable,
        Request::Txn(txn) => txn.success.iter().chain(&txn.failure).all(stale),
        // A member may serve these from its local state.
        Request::KeepAlive { .. } | Request::TimeToLive { .. } | Request::Leases => true,
        Request::Hash { .. } | Request::Status | Request::Alarms | Request::Members { .. } => true,
        _ => false,
    }
}

/// The lease ids that `request` refers to, sorted and without duplicates.
pub(crate) fn leases_named(request: &Request) -> Vec<i64> {
    use crate::op::TxnOp;
    fn of(operations: &[TxnOp], named: &mut Vec<i64>) {
        for operation in operations {
            match operation {
                TxnOp::Put(put) if put.lease != 0 => named.push(put.lease),
                TxnOp::Txn(inner) => {
                    of(&inner.success, named);
                    of(&inner.failure, named);
                }
                _ => {}
            }
        }
    }
    let mut named = Vec::new();
    match request {
        Request::Put(put) if put.lease != 0 => named.push(put.lease),
        Request::Txn(txn) => {
            of(&txn.success, &mut named);
            of(&txn.failure, &mut named);
        }
        Request::Grant { id, .. }
        | Request::Revoke { id }
        | Request::KeepAlive { id }
        | Request::TimeToLive { id, .. } => named.push(*id),
        _ => {}
    }
    named.sort_unstable();
    named.dedup();
    named
}
