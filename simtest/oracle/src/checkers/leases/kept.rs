//! Checks that a lease lasts for its TTL, counted from when its last acknowledged renewal was sent.

use crate::checkers::leases::book::Sighting;
use crate::checkers::leases::{ended_too_soon, violation};
use crate::checkers::replay::Replayed;
use crate::checkers::{Case, Violation};

pub(crate) fn kept(case: &Case<'_>, replayed: &Replayed, sightings: &[Sighting]) -> Vec<Violation> {
    let lost = ended_too_soon(true, "lease_kept", case, replayed, sightings);
    lost.map(|(lease, life, at)| {
        let message = format!(
            "lease {lease} of {} s was gone at {:?}, though renewed until {:?} and not revoked",
            life.ttl, at.time, life.deadline
        );
        violation(case, "lease_kept", message, lease, at)
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use crate::checkers::testing::{expire_at, found};

    #[test]
    fn leases_that_end_in_spite_of_a_renewal() {
        found(
            "lease_kept",
            "its keys go at 12 s; it was granted at 1 s and renewed at 6 s for 10 s",
            |history| expire_at(history, 12),
        );
    }
}
