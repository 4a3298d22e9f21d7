//! Computes the earliest and the latest age at which the drain of a preemptible machine starts.
//!
//! Normally these ages are the policy's `lifetime.startAfter` and `lifetime.max - deadline.after`. If less
//! than `deadline.after` remains between `startAfter` and `max`, then `startAfter` still applies, and the
//! remaining lifetime is halved: drains start in the first half, and have the second half to finish.

use jiff::SignedDuration;

use crate::api::{Lifetime, NodePolicySpec};

/// The range of ages at which a preemptible node's drain may start. Invariant:
/// `0 <= earliest <= latest <= lifetime.max`.
pub(crate) struct DrainAges {
    pub(crate) earliest: SignedDuration,
    pub(crate) latest: SignedDuration,
}

/// The range of ages at which a policy drains its nodes; `None` if it has no `lifetime`.
pub(crate) fn drain_ages(spec: &NodePolicySpec) -> Option<DrainAges> {
    let Lifetime { max, start_after } = spec.lifetime?;
    // `startAfter: max` means as late as possible. The chart's presets rely on that.
    let earliest = (start_after < max).then_some(start_after.duration());
    let floor = earliest.unwrap_or_default();
    let latest = max.duration() - spec.deadline.after.duration();
    let latest = if latest.is_positive() && latest >= floor { latest } else { (floor + max.duration()) / 2 };
    Some(DrainAges { earliest: earliest.unwrap_or(latest), latest })
}

/// Describes settings that cannot all be honored, and what applies instead.
pub(crate) fn conflict(spec: &NodePolicySpec) -> Option<String> {
    let (Lifetime { max, start_after }, after) = (spec.lifetime?, spec.deadline.after);
    let DrainAges { earliest, latest } = drain_ages(spec)?;
    (start_after > max || latest + after.duration() != max.duration()).then(|| {
format!("lifetime.max {max} is too short for lifetime.startAfter {start_after} and deadline.after {after}, \
             so drains start between the ages of {earliest:#} and {latest:#}")
})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drain_ages_with_the_default_deadline() {
        for (lifetime, minutes, is_conflict) in [
            ("max: 4h, startAfter: 1h", (60, 120), false),
            ("max: 4h, startAfter: 2h", (120, 120), false),
            ("max: 4h, startAfter: 4h", (120, 120), false),
            ("max: 4h, startAfter: 5h", (120, 120), true),
            ("max: 2h, startAfter: 1h", (60, 90), true),
            ("max: 2h, startAfter: 2h", (60, 60), true),
            ("max: 2h", (0, 60), true),
            ("max: 1h", (0, 30), true),
        ] {
            let spec: NodePolicySpec =
                serde_saphyr::from_str(&format!("lifetime: {{{lifetime}}}")).expect(lifetime);
            let ages = drain_ages(&spec).expect(lifetime);
            assert_eq!((ages.earliest.as_mins(), ages.latest.as_mins()), minutes, "{lifetime}");
            assert_eq!(conflict(&spec).is_some(), is_conflict, "{lifetime}");
        }
    }
}
