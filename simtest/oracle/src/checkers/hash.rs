//! Checks that HashKV returns the hash that etcd would. A match shows that the store has every version except
//! the compacted ones.

use crate::checkers::{Case, Violation, describe};
use crate::history::{Operation, Outcome};
use crate::model::Model;
use crate::op::{Answer, HashAnswer, Request};

const GUARANTEE: &str = "hash";

/// Reports HashKV responses that differ from the model's.
pub(crate) fn hashes(case: &Case<'_>, model: &Model) -> Vec<Violation> {
    let mut violations = Vec::new();
    for operation in &case.history.operations {
        let (Request::Hash { revision }, Outcome::Answered(Answer::Hash(answer))) =
            (&operation.request, &operation.outcome)
        else {
            continue;
        };
        violations.extend(hash(case, model, operation, *revision, *answer));
    }
    violations
}

fn hash(
    case: &Case<'_>,
    model: &Model,
    operation: &Operation,
    asked: i64,
    answer: HashAnswer,
) -> Option<Violation> {
    let HashAnswer { revision, hash, hash_revision, compacted } = answer;
    // After a compaction at revision 0, etcd hashes revision 0 if the request specifies none.
    if hash_revision == 0 || hash_revision > model.revision() {
        return None;
    }
    let wrong = |message: String| {
        let window = vec![describe::operation(operation)];
        Some(Violation::new(GUARANTEE, message, Some(hash_revision), window))
    };
    let is_asked = if asked == 0 { hash_revision <= revision } else { hash_revision == asked };
    if !is_asked {
        return wrong(format!("revision {asked} was to be hashed, and {hash_revision} was"));
    }
    if compacted > case.compactions.high(operation.completed.order) {
        return wrong(format!("made from a compaction of {compacted}, which there was not"));
    }
    let expected = model.hash(hash_revision, compacted)?;
    case.judged(GUARANTEE, 1);
    if hash == expected {
        return None;
    }
    wrong(format!("the hash of revision {hash_revision} is {hash}, and not {expected}"))
}

#[cfg(test)]
mod tests {
    use crate::checkers::testing::{answer_of, found};
    use crate::op::Answer;

    #[test]
    fn hashes_of_something_else() {
        let answer = |answer: &mut Answer, change: fn(&mut crate::op::HashAnswer)| match answer {
            Answer::Hash(hash) => change(hash),
            other => panic!("{other:?} is no hash"),
        };
        found("hash", "another hash", |history| answer(answer_of(history, 14), |hash| hash.hash += 1));
        found("hash", "of another revision", |history| {
            answer(answer_of(history, 14), |hash| hash.hash_revision = 5);
        });
        found("hash", "from a compaction that there was not", |history| {
            answer(answer_of(history, 14), |hash| hash.compacted = 6);
        });
    }
}
