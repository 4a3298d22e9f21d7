//! Checks that the first priority class stays available in a noisy world: heartbeats and lease requests are
//! never shed, and during the storm heartbeats do not queue behind the flood. `space` checks that they may
//! use the space reserve.

use std::time::Duration;

use crate::checkers::noise::{HEARTBEAT_PREFIX, puts_under};
use crate::checkers::{Case, Violation, describe};
use crate::history::{Operation, Outcome};
use crate::model::refuse;
use crate::op::Request;

const GUARANTEE: &str = "heartbeats";

/// One in so many timed puts of the storm may be late: the log also spends disk steps on new segments, and
/// leaders move.
const LATE_ONE_IN: usize = 4;

/// Whether the default rules put `request` into the first class, as far as the noisy clients send such
/// requests.
fn is_first_class(request: &Request) -> bool {
    matches!(request, Request::Grant { .. } | Request::KeepAlive { .. })
        || puts_under(request, HEARTBEAT_PREFIX)
}

/// Reports first-class requests that were shed, and a storm in which too many heartbeats were late.
pub(crate) fn heartbeats(case: &Case<'_>) -> Vec<Violation> {
    let Some(noise) = case.noise else { return Vec::new() };
    let mut violations = Vec::new();
    let operations = &case.history.operations;
    for operation in operations.iter().filter(|operation| is_first_class(&operation.request)) {
        if operation.outcome == Outcome::Refused(refuse::too_many_requests()) {
            let message = "a request of the first class was shed".to_owned();
            violations.push(Violation::new(GUARANTEE, message, None, vec![describe::operation(operation)]));
        }
    }
    let has_succeeded = |outcome: &Outcome| matches!(outcome, Outcome::Answered(_));
    violations.extend(late_in_storm(case, GUARANTEE, HEARTBEAT_PREFIX, noise.heartbeat_max, has_succeeded));
    violations
}

/// A violation if too many of the storm's puts under `prefix` took longer than `bound`, or had an outcome
/// that is not `is_expected`.
pub(super) fn late_in_storm(
    case: &Case<'_>,
    guarantee: &'static str,
    prefix: &str,
    bound: Duration,
    is_expected: fn(&Outcome) -> bool,
) -> Option<Violation> {
    let storm = &case.noise?.storm;
    let is_timed = |put: &&Operation| puts_under(&put.request, prefix) && storm.contains(&put.invoked.time);
    let timed: Vec<&Operation> = case.history.operations.iter().filter(is_timed).collect();
    case.judged(guarantee, timed.len());
    let is_late =
        |put: &&Operation| !is_expected(&put.outcome) || put.completed.time - put.invoked.time > bound;
    let late: Vec<&Operation> = timed.iter().copied().filter(is_late).collect();
    (late.len() * LATE_ONE_IN > timed.len()).then(|| {
        let (count, all) = (late.len(), timed.len());
        let message =
            format!("{count} of {all} puts under {prefix} in the storm failed or took more than {bound:?}");
        let line =
            |late: &&Operation| format!("until {:?}: {}", late.completed.time, describe::operation(late));
        Violation::new(guarantee, message, None, late.iter().take(6).map(line).collect())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::testing::{at, noise, rejected_put, violated_with_noise};

    #[test]
    fn only_other_classes_are_shed() {
        for (key, want) in [(HEARTBEAT_PREFIX, &["heartbeats"][..]), ("other", &[])] {
            let shed = rejected_put(key, refuse::too_many_requests());
            assert_eq!(violated_with_noise(noise(), |history| history.operations.push(shed)), want, "{key}");
        }
    }

    #[test]
    fn heartbeats_are_timed_in_the_storm() {
        for (storm, took_ms, want) in [(2..3, 100, false), (2..3, 101, true), (3..4, 101, false)] {
            let mut noise = noise();
            noise.storm = at(storm.start).time..at(storm.end).time;
            let violated = violated_with_noise(noise, |history| {
                let heartbeat = &mut history.operations[1];
                heartbeat.request = rejected_put(HEARTBEAT_PREFIX, refuse::no_space()).request;
                heartbeat.completed.time += Duration::from_millis(took_ms);
            });
            assert_eq!(violated.contains(&GUARANTEE), want, "{took_ms} ms, storm at {storm:?}");
        }
    }
}
