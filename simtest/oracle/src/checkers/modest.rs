//! Admission control does no harm in a noisy world: a modest client is never shed, and in the storm its
//! latency stays bounded, whatever the other connection sends.

use crate::checkers::heartbeats::late_in_storm;
use crate::checkers::noise::{MODEST_PREFIX, puts_under};
use crate::checkers::{Case, MODEST_CLIENT as GUARANTEE, Violation, describe};
use crate::history::Outcome;
use crate::model::refuse;

/// Reports the modest client's puts that were shed, and a storm in which too many of its puts were late.
pub(crate) fn modest_client(case: &Case<'_>) -> Vec<Violation> {
    let Some(noise) = case.noise else { return Vec::new() };
    let puts = case.history.operations.iter().filter(|put| puts_under(&put.request, MODEST_PREFIX));
    let shed = puts.filter(|put| put.outcome == Outcome::Refused(refuse::too_many_requests())).map(|put| {
        let message = "a put of the modest client was shed".to_owned();
        Violation::new(GUARANTEE, message, None, vec![describe::operation(put)])
    });
    // Unlike a heartbeat, this put first waits for room in the write window, until the current commit ends.
    // It may not use the space reserve either.
    let is_expected = |outcome: &Outcome| {
        matches!(outcome, Outcome::Answered(_)) || *outcome == Outcome::Refused(refuse::no_space())
    };
    shed.chain(late_in_storm(case, GUARANTEE, MODEST_PREFIX, noise.heartbeat_max * 3 / 2, is_expected))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::checkers::testing::{at, noise, rejected_put, violated_with_noise};

    #[test]
    fn the_modest_client_is_neither_shed_nor_late() {
        let shed = rejected_put(MODEST_PREFIX, refuse::too_many_requests());
        let request = shed.request.clone();
        assert_eq!(violated_with_noise(noise(), |history| history.operations.push(shed)), [GUARANTEE]);
        for (took_ms, want) in [(150, false), (151, true)] {
            let mut noise = noise();
            noise.storm = at(2).time..at(3).time;
            let violated = violated_with_noise(noise, |history| {
                history.operations[1].request = request.clone();
                history.operations[1].completed.time += Duration::from_millis(took_ms);
            });
            assert_eq!(violated.contains(&GUARANTEE), want, "{took_ms} ms");
        }
    }
}
