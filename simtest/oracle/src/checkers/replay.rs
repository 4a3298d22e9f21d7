//! Checks that every revision has a cause, and made the changes that the model predicts.
//!
//! Responses to writes carry revisions, and the witness shows what each revision changed, so the writes can
//! be replayed on the model in order. A revision without an acknowledged write must be explained by a request
//! with an unknown outcome, a revoke, or a lease expiry.

use std::collections::BTreeMap;

use crate::checkers::facts::written;
use crate::checkers::{Case, Violation, describe, views};
use crate::history::{Operation, Outcome, Stamp};
use crate::model::{Model, View, agree};
use crate::op::{Answer, Event, Request};

/// The causes that the replay found for a history's revisions.
#[derive(Debug, Default)]
pub(crate) struct Replayed {
    /// For each revision with a known request: when that request was sent, and the revision.
    pub(crate) asked: Vec<(u64, i64)>,
    /// Writes with an unknown outcome that took effect, each with its revision.
    pub(crate) found: Vec<(Operation, i64)>,
    /// The acknowledged revokes that created the revision in their response, identified by when they were
    /// sent.
    pub(crate) revokes: Vec<u64>,
    /// Expiries that deleted keys: the lease, the revision, and when the witness saw it.
    pub(crate) ended: Vec<(i64, i64, Stamp)>,
    /// The last revision replayed.
    pub(crate) last: i64,
}

const GUARANTEE: &str = "order";

/// Replays `case` on `model`. `pending` holds earlier writes with an unknown outcome: this window's are
/// added, and those that took effect are removed.
pub(crate) fn replay(
    case: &Case<'_>,
    model: &mut Model,
    pending: &mut Vec<Operation>,
) -> (Replayed, Vec<Violation>) {
    let history = case.history;
    let mut violations = Vec::new();
    let witnessed = witnessed(case);
    let mut claims: BTreeMap<i64, &Operation> = BTreeMap::new();
    let mut revokes: BTreeMap<i64, Vec<&Operation>> = BTreeMap::new();
    for operation in &history.operations {
        match &operation.outcome {
            Outcome::Answered(answer @ Answer::Revoke { .. }) => {
                revokes.entry(answer.revision()).or_default().push(operation);
            }
            Outcome::Answered(answer) => {
                let Some(revision) = written(answer) else { continue };
                claims.insert(revision, operation);
            }
            Outcome::Unknown(refusal) if refusal.names_unavailable_set() => {}
            Outcome::Unknown(_) if may_write(&operation.request) => pending.push(operation.clone()),
            _ => {}
        }
    }
    let mut replayed = Replayed { last: model.revision(), ..Replayed::default() };
    let told = witnessed.keys().next_back().copied().unwrap_or(0);
    let last = told.max(claims.keys().next_back().copied().unwrap_or(0));
    for revision in model.revision() + 1..=last {
        case.judged(GUARANTEE, 1);
        let seen = witnessed.get(&revision);
        let claim = claims.get(&revision).copied();
        let events = match (claim, seen) {
            (Some(operation), seen) => {
                replayed.asked.push((operation.invoked.order, revision));
                let (events, found) =
                    acknowledged(case, model, operation, seen.map(|(_, events)| &events[..]));
                violations.extend(found);
                if seen.is_none() && revision < told {
                    violations.push(Violation::new(
                        "complete",
                        format!(
                            "the watch over all keys from the beginning was not told of revision {revision}"
                        ),
                        Some(revision),
                        vec![describe::operation(operation)],
                    ));
                }
                events
            }
            (None, Some((stamp, events))) => {
                let view = View { revision: revision - 1, compacted: -1, leases: BTreeMap::new() };
                let revokes = revokes.get(&revision).map_or(&[][..], Vec::as_slice);
                // Another client may have seen the revision before the witness received its events.
                let moments = (case.bounds.told_at(revision).unwrap_or(stamp.order), stamp.order);
                let found = explain(model, &view, events, revokes, pending, moments);
                match found {
                    Some(Cause::Revoke(order)) => {
                        replayed.revokes.push(order);
                        replayed.asked.push((order, revision));
                    }
                    Some(Cause::Pending(at)) => {
                        let operation = pending.remove(at);
                        replayed.asked.push((operation.invoked.order, revision));
                        replayed.found.push((operation, revision));
                    }
                    Some(Cause::Lease(lease)) => replayed.ended.push((lease, revision, *stamp)),
                    None => violations.push(Violation::new(
                        GUARANTEE,
                        format!("nobody asked for what revision {revision} did"),
                        Some(revision),
                        std::iter::once(describe::events(revision, events))
                            .chain(describe::window(history, stamp.order.saturating_sub(20), stamp.order))
                            .collect(),
                    )),
                }
                with_previous(model, events)
            }
            // The replay cannot continue past a gap. `revisions::dense` reports it.
            (None, None) => break,
        };
        if events.is_empty() {
            violations.push(Violation::new(
                GUARANTEE,
                format!("revision {revision} is of a write that has nothing to change"),
                Some(revision),
                claim.map(describe::operation).into_iter().collect(),
            ));
            break;
        }
        model.apply(events);
        replayed.last = revision;
    }
    (replayed, violations)
}

/// The events that the witness received for each revision, and when they first arrived.
fn witnessed(case: &Case<'_>) -> BTreeMap<i64, (Stamp, Vec<Event>)> {
    let mut witnessed: BTreeMap<i64, (Stamp, Vec<Event>)> = BTreeMap::new();
    let mut newest = case.history.first_revision;
    for stream in &case.history.witness {
        for (stamp, message) in &stream.messages {
            for event in &message.events {
                let revision = event.kv.mod_revision;
                // Only the first delivery counts here. The watch checkers report duplicates.
                if revision > newest || witnessed.get(&revision).is_some_and(|(first, _)| first == stamp) {
                    newest = newest.max(revision);
                    witnessed.entry(revision).or_insert((*stamp, Vec::new())).1.push(event.clone());
                }
            }
        }
    }
    witnessed
}

/// Checks an acknowledged write against the model. Returns its events and any violations.
fn acknowledged(
    case: &Case<'_>,
    model: &Model,
    operation: &Operation,
    seen: Option<&[Event]>,
) -> (Vec<Event>, Vec<Violation>) {
    let revision = model.revision() + 1;
    let mut violations = Vec::new();
    let Outcome::Answered(answer) = &operation.outcome else { return (Vec::new(), violations) };
    let mut nearest = None;
    for mut view in views::possible(case, operation) {
        view.revision = revision - 1;
        let Ok((expected, events)) = model.ask(&view, &operation.request) else { continue };
        let same = seen.is_none_or(|seen| same_events(&events, seen));
        if same && agree::answers(&expected, answer) {
            return (events, violations);
        }
        nearest.get_or_insert((expected, events));
    }
    let mut window = vec![describe::operation(operation)];
    if let Some((expected, events)) = &nearest {
        window.push(format!("the model answers: {expected:?}"));
        window.push(format!("and makes {}", describe::events(revision, events)));
    } else {
        window.push("the model refuses it".to_owned());
    }
    if let Some(seen) = seen {
        window.push(format!("the witness saw {}", describe::events(revision, seen)));
    }
    violations.push(Violation::new(
        GUARANTEE,
        format!("a write at revision {revision} did not do, or did not answer, what it has to"),
        Some(revision),
        window,
    ));
    // Continue from the observed events, so that the model follows the store.
    let events = match seen {
        Some(seen) => with_previous(model, seen),
        None => nearest.map(|(_, events)| events).unwrap_or_default(),
    };
    (events, violations)
}

/// The cause of a revision that has no acknowledged write.
enum Cause {
    /// An acknowledged revoke, identified by when it was sent.
    Revoke(u64),
    /// A write with an unknown outcome, identified by its index in `pending`.
    Pending(usize),
    /// The expiry of this lease.
    Lease(i64),
}

/// Finds the cause of `events`. `known` is when any client first saw their revision, and `seen` is when the
/// witness received them.
fn explain(
    model: &Model,
    view: &View,
    events: &[Event],
    revokes: &[&Operation],
    pending: &[Operation],
    (known, seen): (u64, u64),
) -> Option<Cause> {
    for operation in revokes {
        let Request::Revoke { id } = operation.request else { continue };
        if ends_lease(model, view, id, events) {
            // A revoke that was sent after the revision was known found no keys, if a write may have deleted
            // them.
            let deleted_them = |write: &Operation| {
                (write.invoked.order..operation.invoked.order).contains(&known)
                    && !matches!(write.request, Request::Revoke { .. })
                    && makes(model, view, write, events)
            };
            let write = pending.iter().position(deleted_them);
            return Some(write.map_or(Cause::Revoke(operation.invoked.order), Cause::Pending));
        }
    }
    let pending_before = |moment| {
        let explains =
            |operation: &Operation| operation.invoked.order < moment && makes(model, view, operation, events);
        pending.iter().position(explains).map(Cause::Pending)
    };
    let lease_end = || {
        let lease = model.pair(&events.first()?.kv.key, view.revision)?.lease;
        (lease != 0 && ends_lease(model, view, lease, events)).then_some(Cause::Lease(lease))
    };
    // A write sent after the revision was seen is the last resort, and `real_time` will report it.
    pending_before(known.min(seen)).or_else(lease_end).or_else(|| pending_before(seen))
}

/// Whether revoking `lease` would produce `events`.
fn ends_lease(model: &Model, view: &View, lease: i64, events: &[Event]) -> bool {
    let view = View { leases: BTreeMap::from([(lease, 0)]), ..view.clone() };
    matches!(model.ask(&view, &Request::Revoke { id: lease }), Ok((_, made)) if same_events(&made, events))
}

/// Whether `operation` produces `events` in `view`, assuming that its leases exist.
fn makes(model: &Model, view: &View, operation: &Operation, events: &[Event]) -> bool {
    let named = crate::checkers::facts::leases_named(&operation.request);
    let view = View { leases: named.into_iter().map(|lease| (lease, 0)).collect(), ..view.clone() };
    matches!(model.ask(&view, &operation.request), Ok((_, made)) if same_events(&made, events))
}

fn may_write(request: &Request) -> bool {
    matches!(request, Request::Put(_) | Request::Delete(_) | Request::Txn(_) | Request::Revoke { .. })
}

/// Whether both lists have the same changes in the same order, ignoring `prev_kv`.
fn same_events(made: &[Event], seen: &[Event]) -> bool {
    made.len() == seen.len()
        && made.iter().zip(seen).all(|(made, seen)| made.deleted == seen.deleted && made.kv == seen.kv)
}

/// Copies `events`, filling in `prev_kv` from the model.
fn with_previous(model: &Model, events: &[Event]) -> Vec<Event> {
    let revision = model.revision();
    let previous = |event: &Event| model.pair(&event.kv.key, revision).cloned();
    events.iter().map(|event| Event { prev_kv: previous(event), ..event.clone() }).collect()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use crate::checkers::testing::{answer_of, at, found, held, put_of};
    use crate::history::{History, Operation, Outcome};
    use crate::model::refuse;
    use crate::op::{Answer, Delete, Refusal, Request};

    /// Adds an operation that lasts from `step` to the next.
    fn add(history: &mut History, client: u32, step: u64, request: Request, outcome: Outcome) {
        let (invoked, completed) = (at(step), at(step + 1));
        history.operations.push(Operation { client, invoked, completed, request, outcome });
    }

    #[test]
    fn revisions_that_nobody_explains() {
        found("order", "the transaction's branch is the other one", |history| match answer_of(history, 4) {
            Answer::Txn(answer) => answer.succeeded = false,
            other => panic!("{other:?} is no transaction's"),
        });
        found("order", "what happened is not what was asked for", |history| {
            for (_, message) in history.witness.iter_mut().flat_map(|stream| &mut stream.messages) {
                if message.revision == 2 && !message.events.is_empty() {
                    message.events[0].kv.value = Bytes::from_static(b"other");
                }
            }
        });
        found("order", "nobody asked for revision 6", |history| {
            history.operations.remove(10);
        });
        found("order", "a lease's end leaves one of its keys", |history| put_of(history, 1).lease = 7);
    }

    #[test]
    fn a_late_revoke_yields_its_revision_only_to_an_earlier_write() {
        let after = |lost: Request| {
            |history: &mut History| {
                let events = history.witness[0].messages.iter().flat_map(|(_, message)| &message.events);
                let revision = events.map(|event| event.kv.mod_revision).max().expect("lease 7 ends");
                let unknown = Outcome::Unknown(Refusal { code: 4, text: "no response".to_owned() });
                let revoked = Outcome::Answered(Answer::Revoke { revision });
                add(history, 1, 12, lost, unknown);
                add(history, 1, 40, Request::Revoke { id: 7 }, revoked);
            }
        };
        let delete = Delete { key: Bytes::from_static(b"b"), ..Delete::default() };
        held("real_time", "the lease had no key left", after(Request::Delete(delete)));
        found("real_time", "the lease was revoked twice", after(Request::Revoke { id: 7 }));
    }

    #[test]
    fn a_shed_write_explains_no_revision() {
        found("order", "the put of revision 6 was shed", |history| {
            history.operations[10].outcome = Outcome::Unknown(refuse::too_many_requests());
            history.mark_shed_as_rejected();
        });
    }

    #[test]
    fn a_write_that_met_an_unavailable_set_explains_no_revision() {
        found("order", "the put of revision 6 was rejected", |history| {
            let text = format!("keelson: {}", raft::Error::SetUnavailable(1));
            history.operations[10].outcome = Outcome::Unknown(Refusal { code: 14, text });
        });
    }

    #[test]
    fn what_was_known_before_it_was_asked_for_has_another_cause() {
        held(
            "real_time",
            "a lease ended, and the same deletion was asked for before the witness knew",
            |history| {
                let delete = Delete { key: Bytes::from_static(b"b"), ..Delete::default() };
                let lost = Refusal { code: 4, text: "no answer".to_owned() };
                add(history, 0, 25, Request::Delete(delete), Outcome::Unknown(lost));
                let witness = &mut history.witness[0];
                let told = witness.messages.len() - 2;
                for (stamp, _) in &mut witness.messages[told..] {
                    *stamp = at(27);
                }
                witness.end.0 = at(27);
                history.ended = at(28);
            },
        );
    }
}
