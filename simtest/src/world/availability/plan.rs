//! The availability phase as plain data, and how a seed draws it.

use serde::{Deserialize, Serialize};

use super::copy::CopyPhase;
use super::lease_time::LeasePhase;
use super::retention::RetentionPhase;
use super::rounds;
use super::topology::Topology;
use crate::world::aim::Aimed;
use crate::world::dice::Dice;
use crate::world::plan::Times;
use crate::world::repair::{Round, check_rounds};
use crate::world::sets::SET_SIZE;
use crate::world::{Delays, Plan};

/// A [`Plan`] and the availability phase after it: the contents of a plan file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// The part of the run before the availability phase.
    #[serde(flatten)]
    pub plan: Plan,
    /// The aimed faults among those of the plan.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(in crate::world) aims: Vec<Aimed>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::world) retention: Option<RetentionPhase>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::world) copy: Option<CopyPhase>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::world) lease_time: Option<LeasePhase>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(in crate::world) rounds: Vec<rounds::Round>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::world) availability: Option<Phase>,
    /// The rounds of a repair world, which replace the plan's clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::world) repair: Option<Vec<Round>>,
}

impl Scenario {
    /// `plan` with the phase that its seed draws. There is none after a disk has ignored syncs.
    #[must_use]
    pub fn new(plan: Plan) -> Scenario {
        let lease_time = LeasePhase::draw(&plan).filter(|_| allows_phase(&plan));
        let has_rounds = allows_phase(&plan) && !plan.faults.is_empty();
        Scenario {
            aims: Aimed::draw(&plan),
            rounds: if has_rounds { rounds::Round::draw(&plan) } else { Vec::new() },
            retention: RetentionPhase::draw(&plan).filter(|_| allows_phase(&plan)),
            copy: CopyPhase::draw(&plan).filter(|_| allows_phase(&plan) && !plan.faults.is_empty()),
            lease_time,
            availability: allows_phase(&plan).then(|| Phase::new(&plan)),
            repair: None,
            plan,
        }
    }

    /// `plan` without aims or phases.
    pub(in crate::world) fn bare(plan: Plan) -> Scenario {
        let (aims, retention, copy, lease_time, rounds, availability, repair) = Default::default();
        Scenario { plan, aims, retention, copy, lease_time, rounds, availability, repair }
    }

    /// Validates the scenario.
    ///
    /// # Errors
    /// If an aim, a phase or the repair rounds are invalid, or incompatible with the plan.
    pub fn check(&self) -> Result<(), String> {
        if self.plan.members == 0 || self.plan.groups == 0 || self.plan.sets == 0 {
            return Err("`members`, `groups` and `sets` must be at least 1".to_owned());
        }
        if self.copy.as_ref().is_some_and(|phase| !phase.is_valid(&self.plan) || !allows_phase(&self.plan)) {
            return Err(
                "invalid `copy`: it needs three members, times of at most 26 s, and no `lies_from_ms`"
                    .to_owned(),
            );
        }
        self.check_aims()?;
        if let Some(rounds) = &self.repair {
            return check_rounds(self, rounds);
        }
        if self
            .retention
            .as_ref()
            .is_some_and(|phase| !phase.is_valid(&self.plan) || !allows_phase(&self.plan))
        {
            return Err(
                "invalid `retention`: it needs three members, a `prefix` below 4, and no `lies_from_ms`"
                    .to_owned(),
            );
        }
        if self.lease_time.as_ref().is_some_and(|phase| !phase.is_valid() || !allows_phase(&self.plan)) {
            return Err(format!(
                "invalid `lease_time`: it needs `min_ms` <= `max_ms` <= {DELAY_MS_MAX}, and no `lies_from_ms`"
            ));
        }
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
        } else if let Some(problem) = phase.partial_fault_problem(&self.plan) {
            problem
        } else {
            return Ok(());
        };
        Err(format!("invalid `availability`: {problem}"))
    }

    fn check_aims(&self) -> Result<(), String> {
        if self.repair.is_some() && !(self.aims.is_empty() && self.rounds.is_empty()) {
            return Err("`aims` and `rounds` do not combine with `repair`".to_owned());
        }
        if !self.rounds.is_empty() && !allows_phase(&self.plan) {
            return Err("`rounds` do not combine with `lies_from_ms`".to_owned());
        }
        let aims = self.aims.iter().enumerate().map(|(at, aim)| ("aims", at, aim.problem(&self.plan)));
        let rounds = self.rounds.iter().enumerate().map(|(at, it)| ("rounds", at, it.problem(&self.plan)));
        aims.chain(rounds).try_for_each(|(list, at, problem)| {
            problem.map_or(Ok(()), |problem| Err(format!("invalid `{list}[{at}]`: {problem}")))
        })
    }
}

pub(super) const DELAY_MS_MAX: u64 = 10_000;
/// When the fault and the link cuts begin, on the same clock as `Phase::actions`.
pub(super) const FAULT_AT_MS: u64 = 300;

/// Conditions that hold for the whole phase, and its load.
///
/// Members are named by RANK: the home leader is 0, the members after it in its set follow, and then the
/// other sets in the same order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::world) struct Phase {
    pub(super) network: Delays,
    pub(super) disk: Times,
    /// The delay before the first packet of every new connection.
    #[serde(default)]
    pub(super) connect_ms: u64,
    pub(super) fault: Option<LastingFault>,
    /// Whether the fault hits the home leader, or the member after it.
    #[serde(default)]
    pub(super) hits_leader: bool,
    /// Whether the fault hits the member with the same rank in the last replica set instead.
    #[serde(default)]
    pub(super) hits_last_set: bool,
    pub(super) burst: Burst,
    /// Links that lose all packets from the first rank to the second.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) cuts: Vec<[usize; 2]>,
    /// The administrator's actions, each with its start time in milliseconds; see [`FAULT_AT_MS`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) actions: Vec<(u64, Action)>,
}

/// An administrator's request around the start of the fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum Action {
    MoveLeader {
        to: usize,
    },
    /// Adds a member that never starts, and tries to make it the leader.
    Add {
        is_learner: bool,
    },
    Remove {
        member: usize,
    },
    /// Removes a member, and adds and starts a new one on its host.
    Replace {
        member: usize,
        as_learner: bool,
    },
}

/// A fault of one member, or of the last replica set. All but `DiskStall` and `DiskHiccup` last to the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum LastingFault {
    Down,
    /// The victim is cut off from the other members, but not from the clients.
    Isolated,
    FullDisk,
    /// The victim's syncs take over four times as long as the others'.
    SlowDisk,
    StalledDisk,
    /// The disk stalls for three election timeouts.
    DiskStall,
    /// The disk stalls for less than half an election timeout.
    DiskHiccup,
    SetDown,
    /// All members of the set but one are down.
    SetWithoutQuorum,
}

/// Requests that one client sends at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Burst {
    Writes,
    /// Sent to a single member, as a colocated kube-apiserver would.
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
        let phase = Phase {
            network: Delays { min_ms: dice.pick(&[1, delay_ms]), max_ms: delay_ms, lost_one_in: 0 },
            disk: Times { min_ms: dice.pick(&[sync_ms / 2, sync_ms]), max_ms: sync_ms },
            connect_ms: dice.pick(&[0, 0, 300, 1_300]),
            fault: fault.filter(|_| plan.members >= 3 && !plan.faults.is_empty()),
            hits_leader: dice.one_in(2),
            hits_last_set: ends_with_sets(plan) && dice.one_in(2),
            burst,
            cuts: Vec::new(),
            actions: Vec::new(),
        };
        if phase.loses_set() || plan.faults.is_empty() || dice.one_in(2) {
            return phase;
        }
        let mut partial = std::iter::repeat_with(|| phase.with_partial_faults(plan, &mut dice));
        partial
            .find(|phase| phase.is_partial() && phase.partial_fault_problem(plan).is_none())
            .expect("it is endless")
    }

    /// Returns this phase with a newly drawn fault, cut links and actions. The result may have no connected
    /// majority.
    fn with_partial_faults(&self, plan: &Plan, dice: &mut Dice) -> Phase {
        use LastingFault::{DiskHiccup, DiskStall, Down, SlowDisk, StalledDisk};
        let (members, set_size) = final_size(plan);
        let (fault, mut cuts) = if dice.one_in(4) {
            (
                dice.pick(&[
                    None,
                    Some(SlowDisk),
                    Some(SlowDisk),
                    Some(StalledDisk),
                    Some(DiskStall),
                    Some(DiskHiccup),
                ]),
                Vec::new(),
            )
        } else {
            let links = (0..members).flat_map(|a| (a + 1..members).map(move |b| [a, b]));
            (dice.pick(&[None, None, None, Some(Down), Some(StalledDisk), Some(DiskStall)]), links.collect())
        };
        // The leader's links matter most, so each is cut with a probability of one half.
        let rarity = dice.pick(&[2, 4, 8]);
        cuts.retain(|[a, _]| dice.one_in(if *a == 0 { 2 } else { rarity }));
        let directed =
            |[a, b]: [usize; 2]| dice.pick(&[&[[a, b]][..], &[[b, a]], &[[a, b], [b, a]]]).to_vec();
        let cuts = cuts.into_iter().flat_map(directed).collect();
        let count = dice.pick(&[0, 0, 1, 2, 3]);
        let action = || {
            let (member, is_learner) = (dice.between(0, members as u64 - 1) as usize, dice.one_in(3));
            let change = dice.pick(&[
                Action::Add { is_learner },
                Action::Remove { member },
                Action::Replace { member, as_learner: is_learner },
            ]);
            let (from_ms, to_ms) =
                dice.pick(&[(0, 10 * FAULT_AT_MS), (FAULT_AT_MS - 4 * self.network.max_ms, FAULT_AT_MS)]);
            (dice.between(from_ms, to_ms), dice.pick(&[Action::MoveLeader { to: member % set_size }, change]))
        };
        let actions = std::iter::repeat_with(action).take(count).collect();
        Phase { fault: fault.filter(|_| members >= 3), cuts, actions, ..self.clone() }
    }

    /// Why the cluster need not serve within the bounds under these cuts and actions, if so.
    fn partial_fault_problem(&self, plan: &Plan) -> Option<&'static str> {
        let (members, set_size) = final_size(plan);
        let named = self.actions.iter().filter_map(|(_, action)| match action {
            Action::MoveLeader { to: member }
            | Action::Remove { member }
            | Action::Replace { member, .. } => Some(member),
            Action::Add { .. } => None,
        });
        let count =
            |holds: fn(&Action) -> bool| self.actions.iter().filter(|(_, action)| holds(action)).count();
        let replaces = count(|action| matches!(action, Action::Replace { .. })) > 0;
        Some(if !self.is_partial() {
            return None;
        } else if named.chain(self.cuts.iter().flatten()).any(|rank| *rank >= members) {
            "`cuts` and `actions` must name ranks below the number of members"
        } else if self.actions.iter().any(|(at_ms, _)| *at_ms > DELAY_MS_MAX) {
            "`actions` must start within 10 s"
        } else if count(|action| !matches!(action, Action::MoveLeader { .. })) > 1 {
            "only one of the `actions` may change the members"
        } else if replaces && (members < 3 || plan.sets > 1 || !self.topology(members, set_size).is_intact())
        {
            "`replace` needs one set of three or more members, without a lasting fault or `cuts`"
        } else if self.loses_set() || !self.topology(members, set_size).must_serve() {
            "`fault`, `cuts` and `actions` must leave a connected majority"
        } else {
            return None;
        })
    }

    /// Whether the phase has a slow or stalled disk, cut links, or administrator actions.
    pub(super) fn is_partial(&self) -> bool {
        use LastingFault::{DiskHiccup, DiskStall, SlowDisk, StalledDisk};
        matches!(self.fault, Some(SlowDisk | StalledDisk | DiskStall | DiskHiccup))
            || !self.cuts.is_empty()
            || !self.actions.is_empty()
    }

    /// The rank that the fault hits.
    pub(super) fn victim(&self, members: usize, set_size: usize) -> usize {
        usize::from(!self.hits_leader) % set_size
            + if self.hits_last_set || self.loses_set() { members - set_size } else { 0 }
    }

    /// The members' health and links under the lasting faults, by rank. A lost set is left out.
    pub(super) fn topology(&self, members: usize, set_size: usize) -> Topology {
        use LastingFault::{Down, FullDisk, Isolated, SlowDisk, StalledDisk};
        let (victim, mut cuts) = (self.victim(members, set_size), self.cuts.clone());
        if self.fault == Some(Isolated) {
            cuts.extend(
                (0..members)
                    .filter(|other| *other != victim)
                    .flat_map(|other| [[victim, other], [other, victim]]),
            );
        }
        let removed = self.actions.iter().filter_map(|(_, action)| {
            if let Action::Remove { member } = action { Some(*member) } else { None }
        });
        let faulty = removed
            .chain(matches!(self.fault, Some(Down | FullDisk | SlowDisk | StalledDisk)).then_some(victim))
            .collect();
        Topology { members, set_size, faulty, cuts }
    }

    pub(super) fn loses_set(&self) -> bool {
        matches!(self.fault, Some(LastingFault::SetDown | LastingFault::SetWithoutQuorum))
    }
}

/// The number of members at the end of a plan, and of those in each set.
fn final_size(plan: &Plan) -> (usize, usize) {
    if plan.sets > 1 {
        (plan.members - SET_SIZE * usize::from(plan.shrinks_at_ms.is_some()), SET_SIZE)
    } else {
        (plan.members, plan.members)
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
    fn an_invalid_aim_is_named_with_its_rule() {
        use serde_json::json;
        let valid = json!({ "event": "vote", "strike": "pause", "ms": 10 });
        for (field, value, want) in [
            ("event", json!(null), "`first` needs an `event`"),
            ("victim", json!(9), "a `victim` must be below 9"),
            ("after_ms", json!(u64::MAX), "`ms` and `after_ms` must not exceed a day"),
            (
                "strike",
                json!({ "cut_links": { "deaf": false, "mute": false } }),
                "`cut_links` needs `deaf` or `mute`",
            ),
        ] {
            let mut first = valid.clone();
            first[field] = value;
            let rounds = json!([{ "pair": { "first": valid } }, { "pair": { "first": first } }]);
            let rounds = serde_json::from_value(rounds).unwrap();
            let scenario = Scenario { rounds, ..Scenario::bare(Plan::calm(1, 3)) };
            assert_eq!(scenario.check(), Err(format!("invalid `rounds[1]`: {want}")));
        }
    }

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
