//! Left: of a lease's time there is as much left as must be, since the last refresh that was known when it was asked.
//! That it is not more than was granted is the model's.

use crate::checkers::leases::violation;
use crate::checkers::{Case, Violation};
use crate::history::Outcome;
use crate::op::{Answer, Request};

/// Answers that give away time.
pub(crate) fn left(case: &Case<'_>) -> Vec<Violation> {
    let mut violations = Vec::new();
    // A member that is behind does not know of the last refresh.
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
