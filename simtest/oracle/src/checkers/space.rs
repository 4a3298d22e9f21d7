//! Checks that only requests that need space fail with NOSPACE, and only while the disk is full or shortly
//! afterwards.
//!
//! No request has to be rejected under the NOSPACE alarm, so both etcd and the reserve of the first class
//! pass. Only a noisy world requires the reserve.

use std::ops::Range;
use std::time::Duration;

use crate::checkers::noise::{HEARTBEAT_PREFIX, puts_under};
use crate::checkers::{Case, Violation, describe};
use crate::history::{Operation, Outcome};
use crate::model::refuse;
use crate::op::{Answer, Request, TxnOp};

/// Reports unjustified alarms and NOSPACE errors.
pub(crate) fn space(case: &Case<'_>) -> Vec<Violation> {
    let mut violations = Vec::new();
    let full = full(case);
    for operation in &case.history.operations {
        case.judged("space", 1);
        if let Outcome::Answered(Answer::Alarms { alarms, .. }) = &operation.outcome
            && !alarms.is_empty()
            && !(alarms.iter().all(|(_, is_space)| *is_space) && may_be_full(case, &full, operation))
        {
            let message = "an alarm without a reason".to_owned();
            violations.push(Violation::new("space", message, None, vec![describe::operation(operation)]));
        }
        let Outcome::Refused(refusal) = &operation.outcome else { continue };
        if *refusal != refuse::no_space() {
            continue;
        }
        let reason = if !needs_space(&operation.request) {
            "it needs none"
        } else if case.noise.is_some_and(|noise| puts_under(&operation.request, noise.quota.prefix)) {
            continue;
        } else if !may_be_full(case, &full, operation) {
            "there was room"
        } else if case.noise.is_some()
            && puts_under(&operation.request, HEARTBEAT_PREFIX)
            && !meets(&full, operation)
        {
            "the first class has a reserve"
        } else {
            continue;
        };
        let message = format!("refused for want of space, but {reason}");
        violations.push(Violation::new("space", message, None, vec![describe::operation(operation)]));
    }
    violations
}

/// The periods of a full disk, each extended by the time that the alarm may take to clear. That time counts
/// from the next response, since a member that is down cannot notice free space. An alarm clears only after
/// several seconds with free space, and each outage restarts that wait.
fn full(case: &Case<'_>) -> Vec<Range<Duration>> {
    let answered = |operation: &&Operation| matches!(operation.outcome, Outcome::Answered(_));
    let noticed = |full: &Range<Duration>| {
        let answers =
            case.history.operations.iter().filter(answered).map(|operation| operation.completed.time);
        let mut up = answers.filter(|time| *time >= full.end).min().unwrap_or(full.end);
        for failed in
            case.history.operations.iter().filter(|failed| matches!(failed.outcome, Outcome::Unknown(_)))
        {
            if failed.invoked.time < up + case.options.recovery {
                up = up.max(failed.completed.time.min(case.options.faults_end));
            }
        }
        full.start..up + case.options.recovery
    };
    case.options.full.iter().map(noticed).collect()
}

/// Whether the quota may have been exhausted, or the disk full, during `operation`.
fn may_be_full(case: &Case<'_>, full: &[Range<Duration>], operation: &Operation) -> bool {
    case.options.has_quota || meets(full, operation)
}

/// Whether `operation` was under way in one of the periods of a `full` disk.
fn meets(full: &[Range<Duration>], operation: &Operation) -> bool {
    let (from, to) = (operation.invoked.time, operation.completed.time);
    full.iter().any(|full| full.start <= to && from <= full.end)
}

/// Whether `request` may make the store larger.
pub(crate) fn needs_space(request: &Request) -> bool {
    fn puts(operation: &TxnOp) -> bool {
        match operation {
            TxnOp::Put(_) => true,
            TxnOp::Txn(inner) => inner.success.iter().chain(&inner.failure).any(puts),
            _ => false,
        }
    }
    match request {
        Request::Put(_) | Request::Grant { .. } => true,
        Request::Txn(txn) => txn.success.iter().chain(&txn.failure).any(puts),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::checkers::noise::{HEARTBEAT_PREFIX, QUOTA_PREFIX};
    use crate::checkers::testing::{answer_of, found, good, noise, rejected_put};
    use crate::checkers::{Judge, Options, check_all};
    use crate::history::{History, Outcome};
    use crate::model::refuse;
    use crate::op::{Answer, Request};

    /// Makes the first operation that matches `wanted` fail with NOSPACE. Returns when it was sent.
    fn deny(history: &mut History, wanted: fn(&Request) -> bool) -> Duration {
        let operation = history.operations.iter_mut().find(|operation| wanted(&operation.request));
        let operation = operation.expect("there is one");
        operation.outcome = Outcome::Refused(refuse::no_space());
        operation.invoked.time
    }

    #[test]
    fn prefix_quotas_and_the_reserve() {
        for (key, has_quota, is_noisy, is_wrong, why) in [
            (QUOTA_PREFIX, false, true, false, "the prefix has a hard quota"),
            (QUOTA_PREFIX, false, false, true, "only in a noisy world"),
            ("other", false, true, true, "only that prefix"),
            ("other", true, true, false, "the store's quota"),
            (HEARTBEAT_PREFIX, true, true, true, "the first class has a reserve"),
            (HEARTBEAT_PREFIX, true, false, false, "etcd has none"),
        ] {
            let mut history = good();
            history.operations.push(rejected_put(key, refuse::no_space()));
            let mut judge =
                Judge::new(Options { has_quota, ..Options::default() }).with_noise(is_noisy.then(noise));
            assert_eq!(
                judge.window(&history).iter().any(|violation| violation.guarantee == "space"),
                is_wrong,
                "{why}"
            );
        }
    }

    #[test]
    fn refusals_without_a_reason() {
        found("space", "a put while there is room", |history| {
            deny(history, |request| matches!(request, Request::Put(_)));
        });
        found("space", "an alarm while there is room", |history| match answer_of(history, 16) {
            Answer::Alarms { alarms, .. } => alarms.push((1, true)),
            other => panic!("{other:?} is no list of alarms"),
        });
        // The disk was briefly full, `before` seconds before the request.
        let judge = |wanted: fn(&Request) -> bool, before: u64| {
            let mut history = good();
            let at = deny(&mut history, wanted) - Duration::from_secs(before);
            let options = Options { full: vec![at..at], recovery: Duration::ZERO, ..Options::default() };
            check_all(&history, &options).iter().any(|violation| violation.guarantee == "space")
        };
        let put = |request: &Request| matches!(request, Request::Put(_));
        assert!(!judge(put, 0), "a put on a full disk");
        assert!(judge(|request| matches!(request, Request::Delete(_)), 0), "a delete on a full disk");
        assert!(judge(put, 1), "a put when somebody was answered since");
        assert!(!judge(|request| matches!(request, Request::Grant { .. }), 1), "a grant when nobody was");
    }
}
