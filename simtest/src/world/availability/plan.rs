//! The availability phase as plain data, and how a seed draws it.

use serde::{Deserialize, Serialize};

use crate::world::dice::Dice;
use crate::world::plan::Times;
use crate::world::{Delays, Plan};

/// A [`Plan`] and the availability phase after it: the contents of a plan file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Scenario {
    /// The world up to that phase.
    #[serde(flatten)]
    pub plan: Plan,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::world) availability: Option<Phase>,
}

impl Scenario {
    /// `plan` with the phase that its seed draws. There is none after a disk has ignored syncs.
    #[must_use]
    pub fn new(plan: Plan) -> Scenario {
        Scenario { availability: allows_phase(&plan).then(|| Phase::new(&plan)), plan }
    }

    /// # Errors
    /// Why the phase cannot follow the plan.
    pub fn check(&self) -> Result<(), String> {
        let Some(phase) = &self.availability else { return Ok(()) };
        let problem = if !allows_phase(&self.plan) {
            "it does not combine with `lies_from_ms`"
        } else if (phase.loses_set() || phase.hits_last_set) && !ends_with_sets(&self.plan) {
            "a fault of the last set needs several `sets` at the end"
        } else if phase.fault.is_some() && self.plan.members < 3 {
            "a `fault` must leave a majority, so it needs three members"
        } else if phase.network.lost_one_in > 0 {
            "`lost_one_in` must be 0, since the bounds allow for no retransmission"
        } else if phase.network.min_ms > phase.network.max_ms || phase.disk.min_ms > phase.disk.max_ms {
            "`min_ms` must not exceed `max_ms`"
        } else if [phase.network.max_ms, phase.disk.max_ms, phase.connect_ms]
            .iter()
            .any(|ms| *ms > DELAY_MS_MAX)
        {
            &format!("no delay may exceed {DELAY_MS_MAX} ms")
        } else {
            return Ok(());
        };
        Err(format!("invalid `availability`: {problem}"))
    }
}

const DELAY_MS_MAX: u64 = 10_000;

/// Conditions that hold for the whole phase, and its load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::world) struct Phase {
    pub(super) network: Delays,
    pub(super) disk: Times,
    /// What every new connection takes before its first packet.
    #[serde(default)]
    pub(super) connect_ms: u64,
    pub(super) fault: Option<LastingFault>,
    /// Whether the fault hits the home leader, or the member after it.
    #[serde(default)]
    pub(super) hits_leader: bool,
    /// Whether it hits the member with the same rank in the last replica set instead.
    #[serde(default)]
    pub(super) hits_last_set: bool,
    pub(super) burst: Burst,
}

/// A fault that does not end: of one member, or of the last replica set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum LastingFault {
    Down,
    /// Cut off from the other members, but not from the clients.
    Isolated,
    FullDisk,
    SetDown,
    /// One member survives.
    SetWithoutQuorum,
}

/// Requests that one client sends at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Burst {
    Writes,
    /// To one member, as from a kube-apiserver beside it.
    LargeWrites,
    Revocations,
    Logins,
    /// Grants of many leases, which then expire together.
    Leases,
}

impl Phase {
    fn new(plan: &Plan) -> Phase {
        use Burst::{LargeWrites, Leases, Logins, Revocations, Writes};
        use LastingFault::{Down, FullDisk, Isolated, SetDown, SetWithoutQuorum};
        let mut dice = Dice::new(plan.seed).apart(20);
        // Large writes and many leases cost the most CPU time.
        let burst = if dice.one_in(5) {
            dice.pick(&[LargeWrites, Leases])
        } else {
            dice.pick(&[Writes, Revocations, Logins])
        };
        let (delay_ms, sync_ms) = match burst {
            // The writes must arrive faster than they commit, and yet commit before the client gives up.
            LargeWrites => (1, if plan.groups > 1 || plan.sets > 1 { 10 } else { 30 }),
            _ => (dice.pick(&[1, 5, 15, 50]), dice.pick(&[0, 2, 8, 50])),
        };
        let fault = if ends_with_sets(plan) && dice.one_in(2) {
            Some(dice.pick(&[SetDown, SetWithoutQuorum]))
        } else {
            dice.pick(&[None, Some(Down), Some(Isolated), Some(FullDisk)])
        };
        Phase {
            network: Delays { min_ms: dice.pick(&[1, delay_ms]), max_ms: delay_ms, lost_one_in: 0 },
            disk: Times { min_ms: dice.pick(&[sync_ms / 2, sync_ms]), max_ms: sync_ms },
            connect_ms: dice.pick(&[0, 0, 300, 1_300]),
            fault: fault.filter(|_| plan.members >= 3 && !plan.faults.is_empty()),
            hits_leader: dice.one_in(2),
            hits_last_set: ends_with_sets(plan) && dice.one_in(2),
            burst,
        }
    }

    pub(super) fn loses_set(&self) -> bool {
        matches!(self.fault, Some(LastingFault::SetDown | LastingFault::SetWithoutQuorum))
    }
}

fn allows_phase(plan: &Plan) -> bool {
    plan.lies_from_ms.is_none()
}

fn ends_with_sets(plan: &Plan) -> bool {
    plan.sets > 1 + u32::from(plan.shrinks_at_ms.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_file_keeps_its_phase_and_rejects_unknown_fields() {
        let scenario = Scenario::new(Plan::new(1, 3));
        assert!(scenario.availability.is_some() && scenario.check().is_ok());
        let text = serde_json::to_string(&scenario).unwrap();
        assert_eq!(serde_json::from_str::<Scenario>(&text).unwrap(), scenario);
        assert_eq!(serde_json::from_str::<Plan>(&text).unwrap(), scenario.plan);
        let error = serde_json::from_str::<Scenario>(&text.replace("joiners", "joiner")).unwrap_err();
        assert!(error.to_string().contains("unknown field `joiner`"), "{error}");
    }
}
