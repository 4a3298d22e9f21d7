//! The first class stays live in a noisy world: a heartbeat or a lease request is never shed, and in the storm heartbeats do not wait
//! behind the flood. `space` checks that they may use the reserve.

use std::time::Duration;

use crate::checkers::noise::{HEARTBEAT_PREFIX, puts_under};
use crate::checkers::{Case, Violation, describe};
use crate::history::{Operation, Outcome};
use crate::model::refuse;
use crate::op::Request;

const GUARANTEE: &str = "heartbeats";

/// One in so many heartbeats of the storm may be late: the log also spends disk steps on new segments, and leaders move.
const LATE_ONE_IN: usize = 4;

/// Whether the default rules put `request` into the first class, as far as the noisy clients send such requests.
fn is_first_class(request: &Request) -> bool {
    matches!(request, Request::Grant { .. } | Request::KeepAlive { .. })
        || puts_under(request, HEARTBEAT_PREFIX)
}

/// Requests of the first class that were shed, and a storm in which too many heartbeats were late.
pub(crate) fn heartbeats(case: &Case<'_>) -> Vec<Violation> {
    let Some(noise) = case.noise else { return Vec::new() };
    let mut violations = Vec::new();
    let operations = &case.history.operations;
    for operation in operations.iter().filter(|operation| is_first_class(&operation.request)) {
        if operation.outcome == Outcome::Refused(refuse::too_many_requests()) {
            let message = "a request of the first class was shed".to_owned();
            violations.push(case.violation(GUARANTEE, message, None, vec![describe::operation(operation)]));
        }
    }
    let is_timed = |operation: &&Operation| {
        puts_under(&operation.request, HEARTBEAT_PREFIX) && noise.storm.contains(&operation.invoked.time)
    };
    let timed: Vec<&Operation> = operations.iter().filter(is_timed).collect();
    case.judged(GUARANTEE, timed.len());
    let late: Vec<&Operation> =
        timed.iter().copied().filter(|timed| is_late(timed, noise.heartbeat_max)).collect();
    if late.len() * LATE_ONE_IN > timed.len() {
        let message = format!(
            "{} of {} heartbeats in the storm failed or took more than {:?}",
            late.len(),
            timed.len(),
            noise.heartbeat_max
        );
        let line =
            |late: &&Operation| format!("until {:?}: {}", late.completed.time, describe::operation(late));
        violations.push(case.violation(GUARANTEE, message, None, late.iter().take(6).map(line).collect()));
    }
    violations
}

fn is_late(heartbeat: &Operation, bound: Duration) -> bool {
    !matches!(heartbeat.outcome, Outcome::Answered(_))
        || heartbeat.completed.time - heartbeat.invoked.time > bound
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
