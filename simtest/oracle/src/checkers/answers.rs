//! Checks that each response equals the model's at the revision in its header, and that the model returns
//! each error at some revision and in some view that were possible during the request.
//!
//! `real_time` checks whether the header's revision itself is allowed.

use crate::checkers::facts::{is_serializable, written};
use crate::checkers::replay::Replayed;
use crate::checkers::{Case, Violation, describe, views};
use crate::history::{Operation, Outcome};
use crate::model::{Model, agree, refuse};
use crate::op::{Answer, Refusal, Request};

const GUARANTEE: &str = "answers";
/// A request that is invalid for two reasons must get the error that etcd checks for first.
const REASON: &str = "reason";

/// An error carries no revision, so the checker tries up to this many candidates.
const REVISIONS_MAX: i64 = 2_000;

/// Checks every operation of `case` except acknowledged writes, which `replay` checks.
pub(crate) fn answers(case: &Case<'_>, model: &Model, replayed: &Replayed) -> Vec<Violation> {
    let mut violations = Vec::new();
    for operation in &case.history.operations {
        match &operation.outcome {
            Outcome::Answered(answer) if written(answer).is_none() => {
                violations.extend(answered(case, model, replayed, operation, answer));
            }
            Outcome::Refused(refusal) => violations.extend(refused(case, model, operation, refusal)),
            Outcome::Answered(_) | Outcome::Unknown(_) => {}
        }
    }
    violations
}

fn answered(
    case: &Case<'_>,
    model: &Model,
    replayed: &Replayed,
    operation: &Operation,
    answer: &Answer,
) -> Option<Violation> {
    let named = answer.revision();
    let low = case.bounds.low(operation.invoked.order);
    let high = case.bounds.high(operation.completed.order);
    if named > replayed.last {
        // The replay did not reach this revision. Other checkers report that.
        return None;
    }
    let judged_elsewhere = matches!(
        operation.request,
        Request::Leases | Request::Hash { .. } | Request::Status | Request::Alarms | Request::Members { .. }
    );
    if judged_elsewhere {
        return None;
    }
    case.judged(GUARANTEE, 1);
    let views = views::possible(case, operation);
    let mut expectations = Vec::new();
    let revisions = match (&operation.request, answer) {
        (Request::Revoke { .. }, _) if replayed.revokes.contains(&operation.invoked.order) => return None,
        // The lease's keys may be read at a different revision than the header's.
        (Request::TimeToLive { keys: true, .. }, _) => {
            low.min(named)..=high.min(low.min(named) + REVISIONS_MAX).min(model.revision())
        }
        _ => named..=named,
    };
    for mut view in views {
        for revision in revisions.clone() {
            view.revision = revision;
            match model.ask(&view, &operation.request) {
                // If the response shows no change, the model must produce no events either.
                Ok((expected, events)) if events.is_empty() && agree::answers(&expected, answer) => {
                    return None;
                }
                Ok((expected, _)) => {
                    expectations.push(format!("at {revision} the model answers {expected:?}"))
                }
                Err(refusal) => {
                    expectations.push(format!("at {revision} the model refuses: {}", refusal.text))
                }
            }
        }
    }
    let message = format!("not the answer that there is at revision {named}");
    Some(wrong(case, GUARANTEE, message, operation, expectations))
}

fn refused(case: &Case<'_>, model: &Model, operation: &Operation, refusal: &Refusal) -> Option<Violation> {
    if [refuse::no_space(), refuse::too_large(), refuse::too_many_requests()].contains(refusal) {
        // These errors have their own checkers.
        return None;
    }
    let low = case.bounds.low(operation.invoked.order);
    let high = case.bounds.high(operation.completed.order).min(model.revision());
    // A serializable read may fail against stale state.
    let low = if is_serializable(&operation.request) { low.min(case.history.first_revision) } else { low };
    let low = low.min(high).max(high - REVISIONS_MAX);
    case.judged(REASON, 1);
    let mut expectations = Vec::new();
    let mut guarantee = REASON;
    for mut view in views::possible(case, operation) {
        for revision in low..=high {
            view.revision = revision;
            match model.ask(&view, &operation.request) {
                Err(expected) if expected == *refusal => return None,
                Err(expected) => {
                    expectations.push(format!("at {revision} the model refuses: {}", expected.text))
                }
                Ok((expected, _)) => {
                    guarantee = GUARANTEE;
                    expectations.push(format!("at {revision} the model answers {expected:?}"))
                }
            }
        }
    }
    let message =
        format!("refused with code {} and {:?}, for which there is no reason", refusal.code, refusal.text);
    Some(wrong(case, guarantee, message, operation, expectations))
}

fn wrong(
    case: &Case<'_>,
    guarantee: &'static str,
    message: String,
    operation: &Operation,
    expectations: Vec<String>,
) -> Violation {
    let mut window = vec![describe::operation(operation)];
    window.extend(expectations.into_iter().take(3).map(|line| describe::cut(line, 2_000)));
    window.extend(describe::window(case.history, operation.invoked.order, operation.completed.order));
    let revision = match &operation.outcome {
        Outcome::Answered(answer) => Some(answer.revision()),
        _ => None,
    };
    Violation::new(guarantee, message, revision, window)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use crate::checkers::testing::{answer_of, found, range_of};
    use crate::history::Outcome;
    use crate::model::refuse;
    use crate::op::Answer;

    #[test]
    fn answers_that_are_not_the_models() {
        found("answers", "another value", |history| range_of(history, 3).kvs[0].version = 2);
        found("answers", "a stale read at a revision of its own", |history| {
            range_of(history, 9).kvs[0].mod_revision = 2
        });
        found("answers", "a key that is not on the lease", |history| match answer_of(history, 11) {
            Answer::TimeToLive { keys, .. } => keys.push(Bytes::from_static(b"c")),
            other => panic!("{other:?} is no lease's"),
        });
        found("answers", "a refusal without a reason", |history| {
            history.operations[9].outcome = Outcome::Refused(refuse::future_revision());
        });
        found("reason", "the wrong text", |history| {
            let mut refusal = refuse::compacted();
            refusal.text = "mvcc: required revision has been compacted".to_owned();
            history.operations[8].outcome = Outcome::Refused(refusal);
        });
        found("answers", "a put on a lease that is there is refused", |history| {
            history.operations[2].outcome = Outcome::Refused(refuse::lease_not_found());
        });
    }
}
