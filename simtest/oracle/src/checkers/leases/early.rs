//! Checks that a lease that was never renewed lasts for its TTL, counted from when the grant was sent.

use crate::checkers::leases::book::Sighting;
use crate::checkers::leases::{ended_too_soon, violation};
use crate::checkers::replay::Replayed;
use crate::checkers::{Case, Violation};

pub(crate) fn early(case: &Case<'_>, replayed: &Replayed, sightings: &[Sighting]) -> Vec<Violation> {
    let early = ended_too_soon(false, "lease_early", case, replayed, sightings);
    early
        .map(|(lease, life, at)| {
            let message = format!(
                "lease {lease} of {} s was gone at {:?}; nobody revoked it and it was good until {:?}",
                life.ttl, at.time, life.deadline
            );
            violation(case, "lease_early", message, lease, at)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use crate::checkers::testing::{expire_at, found};

    #[test]
    fn leases_that_end_early() {
        found("lease_early", "its keys go after 9 of 10 seconds", |history| {
            history.operations.remove(5);
            expire_at(history, 9);
        });
    }
}
