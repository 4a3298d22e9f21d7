//! Checks Status and MemberList responses: sizes are plausible, a missing leader is reported as an error, and
//! the member list is constant unless the run changes it.

use crate::checkers::{Case, Violation, describe};
use crate::history::{Operation, Outcome};
use crate::op::{Answer, StatusAnswer};

const GUARANTEE: &str = "status";

pub(crate) fn status(case: &Case<'_>) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut members: Option<(&Operation, &Vec<u64>)> = None;
    for operation in &case.history.operations {
        let Outcome::Answered(answer) = &operation.outcome else { continue };
        let wrong = match answer {
            Answer::Status(status) => of_status(status),
            Answer::Members { ids } => {
                let (_, first) = *members.get_or_insert((operation, ids));
                let differ = first != ids && !case.options.members_change;
                (differ || ids.is_empty()).then(|| format!("the members are {ids:?}, and were {first:?}"))
            }
            _ => continue,
        };
        case.judged(GUARANTEE, 1);
        if let Some(message) = wrong {
            violations.push(Violation::new(GUARANTEE, message, None, vec![describe::operation(operation)]));
        }
    }
    violations
}

fn of_status(status: &StatusAnswer) -> Option<String> {
    let StatusAnswer { db_size, db_size_in_use, leader, errors, .. } = status;
    if *db_size_in_use < 0 || db_size_in_use > db_size {
        return Some(format!("{db_size_in_use} bytes of {db_size} are in use"));
    }
    let says_so = errors.iter().any(|error| error == "etcdserver: no leader");
    if (*leader == 0) != says_so {
        return Some(format!("the leader is {leader}, and the errors are {errors:?}"));
    }
    None
}

#[cfg(test)]
mod tests {
    use crate::checkers::testing::{answer_of, found};
    use crate::op::Answer;

    #[test]
    fn what_can_not_be_true() {
        found("status", "more in use than there is", |history| match answer_of(history, 15) {
            Answer::Status(status) => status.db_size = 0,
            other => panic!("{other:?} is no status"),
        });
        found("status", "no leader and no error", |history| match answer_of(history, 15) {
            Answer::Status(status) => status.leader = 0,
            other => panic!("{other:?} is no status"),
        });
        found("status", "a member is gone", |history| match answer_of(history, 17) {
            Answer::Members { ids } => ids.clear(),
            other => panic!("{other:?} is no list of members"),
        });
    }
}
