//! Checks that TimeToLive reports at least the time that the last acknowledged grant or renewal guarantees.
//! The model checks the upper bound, which is the granted TTL.

use crate::checkers::leases::violation;
use crate::checkers::{Case, Violation};
use crate::history::Outcome;
use crate::op::{Answer, Request};

/// Reports TimeToLive responses whose remaining TTL is too short.
pub(crate) fn left(case: &Case<'_>) -> Vec<Violation> {
    let mut violations = Vec::new();
    // A lagging member may not have applied the last renewal.
    if case.options.several_members {
        return violations;
    }
    for operation in &case.history.operations {
        let (
            Request::TimeToLive { id, .. },
            Outcome::Answered(Answer::TimeToLive { ttl, granted_ttl: 1.., .. }),
        ) = (&operation.request, &operation.outcome)
        else {
            continue;
        };
        let Some(life) = case.book.lives.get(id) else { continue };
        let Some(deadline) = life.deadline_known(operation.invoked.order) else { continue };
        case.judged("lease_left", 1);
        let least = deadline.saturating_sub(operation.completed.time).as_secs();
        if u64::try_from(*ttl).unwrap_or(0) < least {
            let message = format!("lease {id} had {ttl} s left, not the {least} s that it must have");
            violations.push(violation(case, "lease_left", message, *id, operation.completed));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use crate::checkers::testing::{answer_of, found};
    use crate::op::Answer;

    #[test]
    fn leases_that_lose_time() {
        found("lease_left", "less than half after half of it", |history| match answer_of(history, 11) {
            Answer::TimeToLive { ttl, .. } => *ttl = 2,
            other => panic!("{other:?} is no lease's"),
        });
    }
}
