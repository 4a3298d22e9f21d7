//! Passes the clients' calls to the checkers of `oracle`, and compares what a member serves with the history.
//!
//! A finding has the name of a checker's guarantee, or one of these:
//! * `revisions`: the watch has returned each revision from the history's head to the member's, in order.
//! * `lost`: no response had a revision beyond the member's head.
//! * `watch`, `rows`: other watches, and lists, return what the history has.

use std::time::Duration;

use bytes::Bytes;
use oracle::history::{self as recorded, Operation, Stamp, Stream, StreamEnd};
use oracle::op::{self, Answer, KeyValue, OpAnswer, Request, TxnOp};

use super::History;
use super::names::key_name;
use super::record::{Action, Call, Event, Finding, KeyId, Outcome, Row, WriteId};

/// When the watch ran: after every request.
const AFTERWARDS: Stamp = Stamp { order: u64::MAX / 2, time: Duration::ZERO };

/// The writes that got no response.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct InDoubt {
    /// They took effect.
    pub(crate) applied: u64,
    /// They did not.
    pub(crate) lost: u64,
}

/// Checks the `calls` since the head of `history` against the `events` of a watch, and appends those.
pub(crate) fn round(
    history: &mut History,
    head: i64,
    events: &[Event],
    calls: &[Call],
) -> (Vec<Finding>, InDoubt) {
    let base = history.head();
    let before = history.rows_at(base).into_iter().map(|(key, row)| pair(key, row)).collect();
    history.append(events);
    let messages: Vec<_> = events.chunk_by(|one, next| one.revision == next.revision).map(message).collect();

    let mut findings = Vec::new();
    let revisions = messages.iter().map(|(_, message)| Some(message.revision)).chain([None]);
    if let Some((got, want)) =
        revisions.zip((base + 1..=head).map(Some).chain([None])).find(|(got, want)| got != want)
    {
        findings
            .push(Finding::new("revisions", format!("a watch up to {head} returned {got:?}, not {want:?}")));
    }
    if let Some(call) =
        calls.iter().find(|call| response(call).is_some_and(|response| response.revision() > head))
    {
        findings.push(Finding::new("lost", format!("the head is {head} after {call:?}")));
    }

    let witness = Stream {
        client: 0,
        requests: Vec::new(),
        messages,
        end: (AFTERWARDS, StreamEnd::Left),
        drained: true,
    };
    let round = recorded::History {
        operations: calls.iter().map(operation).collect(),
        witness: vec![witness],
        first_revision: base,
        first_compacted: -1,
        ..Default::default()
    };
    let (violations, applied) = oracle::checkers::check_linearizable(&round, before);
    findings.extend(violations.iter().map(|found| {
        Finding::new(found.guarantee, format!("{}: {}", found.message, found.window.join("; ")))
    }));
    let writes = calls.iter().filter(|call| !matches!(call.action, Action::Get { .. }));
    let unknown = writes.filter(|call| call.outcome == Outcome::Unknown).count();
    (findings, InDoubt { applied: applied as u64, lost: (unknown - applied) as u64 })
}

/// `watch`: the first place where `seen`, followed from `from` on, departs from the history up to `head`.
pub(crate) fn followed(history: &History, from: i64, head: i64, seen: &[Event]) -> Option<Finding> {
    let want = history.events(from, head);
    let at = (0..want.len().max(seen.len())).find(|at| want.get(*at) != seen.get(*at))?;
    let detail =
        format!("from {from}, event {at}: {:?} was received, {:?} has happened", seen.get(at), want.get(at));
    Some(Finding::new("watch", detail))
}

/// `rows`: the first place where a list at `revision` departs from the history.
pub(crate) fn listed(history: &History, revision: i64, rows: &[(KeyId, Row)]) -> Option<Finding> {
    let want = history.rows_at(revision);
    let at = (0..want.len().max(rows.len())).find(|at| want.get(*at) != rows.get(*at))?;
    let detail = format!("at {revision}, row {at}: {:?} was listed, it is {:?}", rows.get(at), want.get(at));
    Some(Finding::new("rows", detail))
}

/// Stands for the write's value, whose bytes were checked when they were received.
fn value(write: WriteId) -> Bytes {
    write.to_string().into()
}

fn pair(key: KeyId, Row { mod_revision, stored }: Row) -> KeyValue {
    let (key, value) = (key_name(key), value(stored.write));
    KeyValue {
        key,
        value,
        mod_revision,
        create_revision: stored.create_revision,
        version: stored.version,
        lease: 0,
    }
}

/// The events of one revision.
fn message(events: &[Event]) -> (Stamp, op::WatchMessage) {
    let revision = events[0].revision;
    let events = events.iter().map(|event| {
        let kv = match event.put {
            Some(stored) => pair(event.key, Row { mod_revision: revision, stored }),
            None => KeyValue { key: key_name(event.key), mod_revision: revision, ..Default::default() },
        };
        op::Event { deleted: event.put.is_none(), kv, prev_kv: None }
    });
    (AFTERWARDS, op::WatchMessage { revision, events: events.collect(), ..Default::default() })
}

fn operation(call: &Call) -> Operation {
    // A request that starts at the instant when another ends is concurrent with it.
    let stamp = |nanos: u64, is_end: bool| Stamp {
        order: 2 * nanos + u64::from(is_end),
        time: Duration::from_nanos(nanos),
    };
    let (completed, outcome) = match response(call) {
        Some(response) => (stamp(call.ended_nanos, true), recorded::Outcome::Answered(response)),
        None => (AFTERWARDS, recorded::Outcome::Unknown(op::Refusal { code: 2, text: "no response".into() })),
    };
    let invoked = stamp(call.started_nanos, false);
    Operation { client: 0, invoked, completed, request: request(call.action, &value), outcome }
}

/// The request for an action, with the values that `value` gives to writes.
pub(crate) fn request(action: Action, value: &dyn Fn(WriteId) -> Bytes) -> Request {
    let put = |key, write| op::Put { key: key_name(key), value: value(write), ..Default::default() };
    let get = |key| op::Range { key: key_name(key), ..Default::default() };
    match action {
        Action::Put { key, write } => Request::Put(put(key, write)),
        Action::Get { key } => Request::Range(get(key)),
        Action::Delete { key } => Request::Delete(op::Delete { key: key_name(key), ..Default::default() }),
        Action::Pair { keys, write } => Request::Txn(op::Txn {
            success: keys.map(|key| TxnOp::Put(put(key, write))).into(),
            ..Default::default()
        }),
        Action::Update { key, write, expected } => {
            let (success, failure) = (vec![TxnOp::Put(put(key, write))], vec![TxnOp::Range(get(key))]);
            let (key, operand) = (key_name(key), Some(op::Operand::ModRevision(expected)));
            // EQUAL and MOD.
            let compare = vec![op::Compare { key, range_end: Bytes::new(), result: 0, target: 2, operand }];
            Request::Txn(op::Txn { compare, success, failure })
        }
    }
}

fn response(call: &Call) -> Option<Answer> {
    let (revision, wrote, row) = match call.outcome {
        Outcome::Unknown => return None,
        Outcome::Wrote { revision } => (revision, true, None),
        Outcome::Read { revision, row } => (revision, false, row),
    };
    let put = op::PutAnswer { revision, prev_kv: None };
    let txn = |responses| Answer::Txn(op::TxnAnswer { revision, succeeded: wrote, responses });
    let range = |key| {
        let kvs = Vec::from_iter(row.map(|row| pair(key, row)));
        op::RangeAnswer { revision, count: row.is_some().into(), kvs, ..Default::default() }
    };
    Some(match call.action {
        Action::Put { .. } => Answer::Put(put),
        Action::Get { key } => Answer::Range(range(key)),
        Action::Delete { .. } => {
            Answer::Delete(op::DeleteAnswer { revision, deleted: wrote.into(), prev_kvs: Vec::new() })
        }
        Action::Pair { .. } => txn(vec![OpAnswer::Put(put); 2]),
        Action::Update { .. } if wrote => txn(vec![OpAnswer::Put(put)]),
        Action::Update { key, .. } => txn(vec![OpAnswer::Range(range(key))]),
    })
}

#[cfg(test)]
#[path = "check_tests.rs"]
mod tests;
