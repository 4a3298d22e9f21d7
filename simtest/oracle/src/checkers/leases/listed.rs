//! Checks that a lease list contains every lease that must exist, and none that cannot.

use crate::checkers::leases::violation;
use crate::checkers::{Case, Violation};
use crate::history::Outcome;
use crate::op::Answer;

pub(crate) fn listed(case: &Case<'_>) -> Vec<Violation> {
    let mut violations = Vec::new();
    for operation in &case.history.operations {
        let Outcome::Answered(Answer::Leases { ids, .. }) = &operation.outcome else { continue };
        case.judged("lease_listed", 1);
        let mut nameless = 0;
        for id in ids {
            if !case.book.lives.contains_key(id) {
                nameless += 1;
            } else if !case.book.may_be_there(*id, operation) {
                let message = format!("lease {id} was listed, though it was gone or not granted yet");
                violations.push(violation(case, "lease_listed", message, *id, operation.completed));
            }
        }
        for id in case.book.lives.keys().filter(|id| !ids.contains(id)) {
            if !case.book.may_be_away(*id, operation) {
                let message = format!("lease {id} was not listed, though it was there");
                violations.push(violation(case, "lease_listed", message, *id, operation.completed));
            }
        }
        if nameless > case.book.nameless {
            let message = format!("{nameless} leases were listed that nobody was granted");
            violations.push(violation(case, "lease_listed", message, 0, operation.completed));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::checkers::testing::{found, listed_leases};

    #[test]
    fn lists_that_are_wrong() {
        found("lease_listed", "a lease that nobody asked for", |history| listed_leases(history).push(99));
        found("lease_listed", "a lease that is there is not listed", |history| {
            history.operations[12].invoked.time = Duration::from_secs(7);
            history.operations[12].completed.time = Duration::from_secs(7);
        });
    }
}
