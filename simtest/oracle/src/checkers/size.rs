//! Checks that a write is rejected as too large exactly if it exceeds the request size limit.

use crate::checkers::{Case, Violation, describe};
use crate::encode;
use crate::history::Outcome;
use crate::model::refuse;
use crate::op::{Request, TxnOp};

/// Minimum and maximum overhead that etcd adds to a request in its raft log, in bytes.
const LOG_BYTES: (usize, usize) = (8, 40);

pub(crate) fn sizes(case: &Case<'_>) -> Vec<Violation> {
    let mut violations = Vec::new();
    let Some(most) = case.options.request_bytes_max else { return violations };
    for operation in &case.history.operations {
        let Some(len) = encode::limited_len(&operation.request) else { continue };
        let wrong = match &operation.outcome {
            Outcome::Refused(refusal) if *refusal == refuse::too_large() => {
                (len + LOG_BYTES.1 <= most).then_some("was refused for its size")
            }
            Outcome::Answered(_) if writes(&operation.request) => {
                (len + LOG_BYTES.0 > most).then_some("was taken")
            }
            _ => continue,
        };
        case.judged("size", 1);
        if let Some(what) = wrong {
            let message = format!("a request of {len} bytes {what}; {most} may come");
            violations.push(Violation::new("size", message, None, vec![describe::operation(operation)]));
        }
    }
    violations
}

/// Whether `request` contains a put or delete in any branch, so that etcd appends it to the log.
fn writes(request: &Request) -> bool {
    fn any(operation: &TxnOp) -> bool {
        match operation {
            TxnOp::Put(_) | TxnOp::Delete(_) => true,
            TxnOp::Txn(inner) => inner.success.iter().chain(&inner.failure).any(any),
            TxnOp::Range(_) | TxnOp::Nothing => false,
        }
    }
    match request {
        Request::Put(_) | Request::Delete(_) => true,
        Request::Txn(txn) => txn.success.iter().chain(&txn.failure).any(any),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use crate::checkers::testing::{found, put_of};
    use crate::history::Outcome;
    use crate::model::refuse;

    #[test]
    fn sizes_that_are_judged_wrongly() {
        found("size", "a small put is refused", |history| {
            history.operations[2].outcome = Outcome::Refused(refuse::too_large());
        });
        found("size", "a large one is taken", |history| {
            put_of(history, 2).value = Bytes::from(vec![b'v'; 1000])
        });
    }
}
