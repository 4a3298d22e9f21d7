//! What a seed draws before the life begins: the beginning, the topology, and the steps with their faults.
//!
//! A plan is either [rounds](Plan::rounds) of `kill -9` on one member, or [drawn](Plan::draw) from the manual's
//! procedures. A drawn plan has every procedure at least once, except for an upgrade, which needs an old release
//! or a held cluster version, and the steps of a standby. Details that depend on the cluster's state, such as
//! the member concerned, are drawn when the step runs.

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};

/// How the cluster is created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Beginning {
    New,
    Restored,
    Imported,
    Switched,
    Forced,
    Salvaged,
    LastRelease,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topology {
    OneGroup,
    Groups,
    /// One or two sets of three members. To add or remove means a whole set.
    Sets,
}

/// How the ports are protected. TLS is mutual, for clients and peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Security {
    Plain,
    Tls,
    TlsAndAuth,
}

/// A procedure of the manual, or a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    Add,
    Replace,
    Remove,
    Restart,
    Upgrade,
    Backup,
    Restore,
    /// A lost quorum, and then `--force-new-cluster`, or with two sets an offline backup and a restore.
    LoseQuorum,
    /// A lost quorum or set, and then `keelson recover`.
    Recover,
    Defragment,
    /// A standby for each set.
    AddStandby,
    /// A fault on a standby.
    StandbyFault,
    /// The loss of all voters, and then `keelson recover` on the standbys.
    LoseSite,
    /// Full load, a kill and a restart of the only member.
    Round,
}

impl Step {
    fn loses_quorum(self) -> bool {
        matches!(self, Step::LoseQuorum | Step::Recover)
    }
}

/// A fault that hits one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    Kill,
    /// The member is paused with SIGSTOP until the others have purged log entries that it lacks.
    Pause,
    /// The member's peer connections stay open, but deliver nothing.
    SilentLink,
    CorruptFile,
    FullDisk,
}

/// A step, and the faults in and after it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Planned {
    pub(super) step: Step,
    pub(super) during: Option<Fault>,
    pub(super) after: Option<Fault>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) beginning: Beginning,
    pub(super) topology: Topology,
    pub(super) security: Security,
    /// The initial number of members.
    pub(super) members: usize,
    /// Whether the cluster version is held until the upgrade.
    pub(super) is_held: bool,
    /// Whether members run with `--strict-reconfig-check`, which makes each change of members wait for 5 s.
    pub(super) is_strict: bool,
    pub(super) steps: Vec<Planned>,
}

const BEGINNINGS: [Beginning; 7] = {
    use Beginning::*;
    [New, Restored, Imported, Switched, Forced, Salvaged, LastRelease]
};
const STEPS: [Step; 9] = {
    use Step::*;
    [Add, Replace, Remove, Restart, Backup, Restore, LoseQuorum, Recover, Defragment]
};
const FAULTS: [Fault; 5] = {
    use Fault::*;
    [Kill, Pause, SilentLink, CorruptFile, FullDisk]
};
/// The last release has known bugs, so a life leaves it within this many steps.
const STEPS_BEFORE_UPGRADE_MAX: usize = 4;

impl Plan {
    pub(super) fn rounds(count: usize) -> Plan {
        Plan {
            beginning: Beginning::New,
            topology: Topology::OneGroup,
            security: Security::Plain,
            members: 1,
            is_held: false,
            is_strict: true,
            steps: vec![Planned { step: Step::Round, during: None, after: None }; count],
        }
    }

    pub(super) fn draw(random: &mut StdRng, steps: usize) -> Plan {
        let beginning = pick(random, &BEGINNINGS);
        let topology = pick(random, &[Topology::OneGroup, Topology::Groups, Topology::Sets]);
        let members = match (beginning, topology) {
            (Beginning::Forced, _) | (Beginning::Switched, Topology::Sets) => 3,
            (_, Topology::Sets) => 6,
            _ => pick(random, &[1, 3, 3, 3]),
        };
        let is_held = beginning != Beginning::LastRelease && random.random_ratio(1, 3);

        let mut kinds = STEPS.to_vec();
        kinds.extend((STEPS.len()..steps).map(|_| pick(random, &STEPS)));
        kinds.shuffle(random);
        kinds.truncate(steps);
        if is_held || beginning == Beginning::LastRelease {
            // The procedures for a lost quorum are tested on the current binary.
            let loss = kinds.iter().position(|step| step.loses_quorum()).filter(|_| !is_held);
            let latest = loss.unwrap_or(steps).min(STEPS_BEFORE_UPGRADE_MAX);
            kinds.insert(random.random_range(0..=latest), Step::Upgrade);
        }

        let mut fault = || random.random_ratio(1, 3).then(|| pick(random, &FAULTS));
        let mut steps: Vec<_> =
            kinds.into_iter().map(|step| Planned { step, during: fault(), after: fault() }).collect();
        // A process that has recovered a cluster may go on to rebuild its store.
        for planned in steps.iter_mut().filter(|planned| planned.step.loses_quorum()) {
            if random.random_ratio(1, 3) {
                planned.after = Some(Fault::Pause);
            }
        }
        let security = pick(
            random,
            &[Security::Plain, Security::Plain, Security::Tls, Security::TlsAndAuth, Security::TlsAndAuth],
        );
        Plan { beginning, topology, security, members, is_held, is_strict: random.random_ratio(1, 5), steps }
    }

    /// Inserts the addition of standbys, a few steps beside them, and the loss of the site. They follow any
    /// upgrade.
    pub(super) fn draw_standby(&mut self, random: &mut StdRng) {
        use Step::*;
        let mut kinds = vec![StandbyFault, Replace];
        kinds.extend((0..2).map(|_| pick(random, &[Add, Remove, Restart, Backup, Defragment, StandbyFault])));
        kinds.shuffle(random);
        let first = self.steps.iter().position(|planned| planned.step == Upgrade).map_or(0, |at| at + 1);
        let at = random.random_range(first..=self.steps.len());
        let mut fault = || random.random_ratio(1, 3).then(|| pick(random, &FAULTS));
        let kinds = [AddStandby].into_iter().chain(kinds).chain([LoseSite]);
        self.steps.splice(at..at, kinds.map(|step| Planned { step, during: fault(), after: fault() }));
    }
}

/// A random generator that depends only on the seed and the slot.
pub(super) fn slot_random(seed: u64, slot: usize) -> StdRng {
    StdRng::seed_from_u64(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(slot as u64))
}

/// One of `choices`, which must not be empty.
pub(super) fn pick<T: Clone>(random: &mut StdRng, choices: &[T]) -> T {
    choices[random.random_range(0..choices.len())].clone()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_life_has_every_step_and_every_beginning_meets_every_topology() {
        let plans = Vec::from_iter((0..300).map(|seed| Plan::draw(&mut slot_random(seed, 0), 15)));
        for plan in &plans {
            let position = |step| plan.steps.iter().position(|planned| planned.step == step);
            assert!(plan.steps.len() >= 15 && STEPS.iter().all(|step| position(*step).is_some()), "{plan:?}");
            if plan.beginning == Beginning::LastRelease {
                let loss = position(Step::LoseQuorum).min(position(Step::Recover));
                assert!(position(Step::Upgrade).unwrap() < loss.unwrap(), "{plan:?}");
            }
        }
        let pairs = BTreeSet::from_iter(plans.iter().map(|plan| (plan.beginning, plan.topology)));
        assert_eq!(pairs.len(), BEGINNINGS.len() * 3);
    }
}
