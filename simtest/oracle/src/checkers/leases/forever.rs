//! Checks that a lease and its keys are deleted soon after its TTL runs out.

use std::time::Duration;

use crate::checkers::leases::book::{Life, Sighting, seconds};
use crate::checkers::leases::violation;
use crate::checkers::{Case, Violation};

/// How late a lease may expire when there are no faults.
const GRACE: Duration = Duration::from_secs(5);

/// Reports leases that were seen, or still had keys, too long after their deadline.
pub(crate) fn forever(case: &Case<'_>, sightings: &[Sighting]) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut judge = |lease: i64, at: crate::history::Stamp, what: &str| {
        let Some(life) = case.book.lives.get(&lease) else { return };
        case.judged("lease_forever", 1);
        let limit = limit(case, life);
        if at.time > limit {
            let message =
                format!("{what} lease {lease} there at {:?}; its time was over by {limit:?}", at.time);
            violations.push(violation(case, "lease_forever", message, lease, at));
        }
    };
    for sighting in sightings.iter().filter(|sighting| sighting.present) {
        judge(sighting.lease, sighting.invoked, "");
    }
    for pair in &case.history.final_pairs {
        judge(pair.lease, case.history.final_read, "a key was on");
    }
    violations
}

/// The time by which the lease must have expired. Faults pause the lease clock and may restart the TTL.
fn limit(case: &Case<'_>, life: &Life) -> Duration {
    life.end.max(case.options.faults_end + seconds(life.ttl)) + GRACE
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::checkers::testing::{found, listed_leases};

    #[test]
    fn leases_that_do_not_end() {
        found("lease_forever", "a lease of 10 s, renewed at 6 s, is listed at 40 s", |history| {
            listed_leases(history).push(7);
            history.operations[12].invoked.time = Duration::from_secs(40);
        });
        found("lease_forever", "its key is there at 40 s", |history| {
            history.final_pairs[0].lease = 7;
            history.final_read.time = Duration::from_secs(40);
        });
    }
}
