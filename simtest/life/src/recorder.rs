//! The writers' requests: draws them, sends them, and records each before it is sent and what came of it.

use std::cell::{Cell, RefCell};

use keelson_proto::etcdserverpb::RangeResponse;
use keelson_proto::etcdserverpb::response_op::Response;
use oracle::encode;
use oracle::op::Request;
use rand::Rng;
use rand::rngs::StdRng;
use tokio::time::Instant;
use tonic::Status;

use super::client::{Kv, revision_of};
use super::history::check;
use super::history::names::{row, value_of};
use super::history::record::{Action, Call, Finding, KeyId, Outcome, Row, WriteId};

/// The calls since the last checkpoint, shared by the writers.
pub(crate) struct Recorder {
    start: Instant,
    /// Set to end the writers after the call in flight.
    pub(crate) stop: Cell<bool>,
    calls: RefCell<Vec<Call>>,
    next_write: Cell<WriteId>,
    /// Each key's mod revision as last seen by any writer; 0 if it does not exist.
    known: RefCell<Vec<i64>>,
    /// What is wrong with an answer in itself.
    pub(crate) findings: RefCell<Vec<Finding>>,
}

impl Recorder {
    /// A recorder for `keys` keys.
    pub(crate) fn new(keys: KeyId) -> Self {
        Recorder {
            start: Instant::now(),
            stop: Cell::new(false),
            calls: RefCell::default(),
            next_write: Cell::new(1),
            known: RefCell::new(vec![0; keys as usize]),
            findings: RefCell::default(),
        }
    }

    /// Takes the calls recorded since the last time.
    pub(crate) fn take_calls(&self) -> Vec<Call> {
        self.calls.take()
    }

    /// A copy of those calls.
    pub(crate) fn calls(&self) -> Vec<Call> {
        self.calls.borrow().clone()
    }

    /// The highest revision in a response to them; 0 if there is none.
    pub(crate) fn newest_revision(&self) -> i64 {
        self.calls.borrow().iter().filter_map(|call| call.outcome.revision()).max().unwrap_or(0)
    }

    /// Makes the outcome unknown of every call whose response had a revision above `revision`.
    pub(crate) fn forget_after(&self, revision: i64) {
        for call in self.calls.borrow_mut().iter_mut().filter(|call| call.outcome.revision() > Some(revision))
        {
            call.outcome = Outcome::Unknown;
        }
    }

    /// A number that no write has yet.
    pub(crate) fn next_write(&self) -> WriteId {
        self.next_write.replace(self.next_write.get() + 1)
    }

    /// Leaves the next `count` numbers unused.
    pub(crate) fn skip_writes(&self, count: WriteId) {
        self.next_write.set(self.next_write.get() + count);
    }

    /// Sends an action and records it. If this fails or is dropped, the outcome stays unknown.
    pub(crate) async fn call(&self, kv: &mut Kv, action: Action, value_bytes: usize) -> Result<(), Status> {
        let place = self.begin(action);
        match call(kv, action, value_bytes).await? {
            Ok(outcome) => {
                self.end(place, outcome);
                self.learn(&action, &outcome);
            }
            Err(finding) => self.findings.borrow_mut().push(finding),
        }
        Ok(())
    }

    fn nanos(&self) -> u64 {
        self.start.elapsed().as_nanos() as u64
    }

    /// Records that a call is about to be sent; returns its place.
    pub(crate) fn begin(&self, action: Action) -> usize {
        let call = Call { started_nanos: self.nanos(), ended_nanos: 0, action, outcome: Outcome::Unknown };
        self.calls.borrow_mut().push(call);
        self.calls.borrow().len() - 1
    }

    /// Records the outcome of the call at `place`.
    pub(crate) fn end(&self, place: usize, outcome: Outcome) {
        let ended_nanos = self.nanos();
        let mut calls = self.calls.borrow_mut();
        calls[place].ended_nanos = ended_nanos;
        calls[place].outcome = outcome;
    }

    /// Remembers what an answer says of the mod revision of the action's keys, for later updates.
    fn learn(&self, action: &Action, outcome: &Outcome) {
        let mut known = self.known.borrow_mut();
        let mut set = |key: KeyId, revision: i64| known[key as usize] = revision;
        match (*action, *outcome) {
            (Action::Put { key, .. } | Action::Update { key, .. }, Outcome::Wrote { revision }) => {
                set(key, revision)
            }
            (Action::Pair { keys, .. }, Outcome::Wrote { revision }) => {
                keys.into_iter().for_each(|key| set(key, revision))
            }
            (Action::Delete { key }, Outcome::Wrote { .. }) => set(key, 0),
            (
                Action::Get { key } | Action::Update { key, .. } | Action::Delete { key },
                Outcome::Read { row, .. },
            ) => set(key, row.map_or(0, |row| row.mod_revision)),
            _ => {}
        }
    }

    /// A random action.
    pub(crate) fn pick(&self, random: &mut StdRng) -> Action {
        let keys = self.known.borrow().len() as KeyId;
        let key = random.random_range(0..keys);
        let write = self.next_write();
        match random.random_range(0..100) {
            0..40 => Action::Put { key, write },
            40..65 => Action::Update { key, write, expected: self.known.borrow()[key as usize] },
            65..75 if keys > 1 => {
                let other = (key + random.random_range(1..keys)) % keys;
                Action::Pair { keys: [key, other], write }
            }
            65..88 => Action::Delete { key },
            _ => Action::Get { key },
        }
    }
}

/// Sends an action; a response that is wrong in itself is the inner error.
async fn call(kv: &mut Kv, action: Action, value_bytes: usize) -> Result<Result<Outcome, Finding>, Status> {
    let wrong = |what: &str| Err(Finding::new("answer", format!("{action:?}: {what}")));
    let request = check::request(action, &|write| value_of(write, value_bytes));
    Ok(match (request, action) {
        (Request::Put(put), _) => {
            let response = kv.put(encode::put(&put)).await?.into_inner();
            Ok(Outcome::Wrote { revision: revision_of(response.header.as_ref()) })
        }
        (Request::Txn(txn), _) => {
            let response = kv.txn(encode::txn(&txn)).await?.into_inner();
            let revision = revision_of(response.header.as_ref());
            match (action, response.responses.first().and_then(|first| first.response.as_ref())) {
                _ if response.succeeded => Ok(Outcome::Wrote { revision }),
                (Action::Update { key, .. }, Some(Response::ResponseRange(range))) => {
                    single_row(key, range).map(|row| Outcome::Read { revision, row })
                }
                _ => wrong("a failed compare has no read"),
            }
        }
        (Request::Delete(delete), _) => {
            let response = kv.delete_range(encode::delete(&delete)).await?.into_inner();
            let revision = revision_of(response.header.as_ref());
            match response.deleted {
                0 => Ok(Outcome::Read { revision, row: None }),
                1 => Ok(Outcome::Wrote { revision }),
                many => wrong(&format!("{many} keys were deleted")),
            }
        }
        (Request::Range(range), Action::Get { key }) => {
            let response = kv.range(encode::range(&range)).await?.into_inner();
            let revision = revision_of(response.header.as_ref());
            single_row(key, &response).map(|row| Outcome::Read { revision, row })
        }
        (request, _) => unreachable!("{action:?} became {request:?}"),
    })
}

/// The row of a read of `key` alone.
fn single_row(key: KeyId, answer: &RangeResponse) -> Result<Option<Row>, Finding> {
    match &answer.kvs[..] {
        [] => Ok(None),
        [kv] => match row(kv)? {
            (found, row) if found == key => Ok(Some(row)),
            (found, _) => Err(Finding::new("answer", format!("a read of key {key} answered key {found}"))),
        },
        many => Err(Finding::new("answer", format!("a read of key {key} answered {} rows", many.len()))),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;
    use crate::plan::slot_random;

    #[test]
    fn all_actions_are_picked_and_no_write_number_twice() {
        let recorder = Recorder::new(8);
        let mut random = slot_random(1, 0);
        let mut kinds = BTreeMap::new();
        let mut writes = BTreeSet::new();
        for _ in 0..1000 {
            let (kind, write) = match recorder.pick(&mut random) {
                Action::Put { write, .. } => ("put", Some(write)),
                Action::Update { write, .. } => ("update", Some(write)),
                Action::Pair { keys, write } => {
                    assert_ne!(keys[0], keys[1], "etcd refuses to put a key twice in a transaction");
                    ("pair", Some(write))
                }
                Action::Delete { .. } => ("delete", None),
                Action::Get { .. } => ("get", None),
            };
            *kinds.entry(kind).or_insert(0) += 1;
            assert!(write.is_none_or(|write| writes.insert(write)));
        }
        assert_eq!(kinds.len(), 5, "{kinds:?}");
    }

    #[test]
    fn a_call_is_in_doubt_until_its_end() {
        let recorder = Recorder::new(2);
        let action = Action::Update { key: 1, write: 1, expected: 0 };
        let place = recorder.begin(action);
        assert_eq!(recorder.calls.borrow()[place].outcome, Outcome::Unknown);
        let outcome = Outcome::Wrote { revision: 7 };
        recorder.end(place, outcome);
        recorder.learn(&action, &outcome);
        assert_eq!(*recorder.known.borrow(), [0, 7]);
        assert_eq!(recorder.take_calls().len(), 1);
        assert!(recorder.take_calls().is_empty());
    }
}
