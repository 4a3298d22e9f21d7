//! Starts the faults and actions of the availability phase, and works out which members must serve once they
//! have settled.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;

use super::administrator::Administrator;
use super::plan::{Action, FAULT_AT_MS, LastingFault, Phase};
use super::topology::Topology;
use crate::checkers::availability::Excused;
use crate::world::World;
use crate::world::operator::Replacement;
use crate::world::plan::Times;
use crate::world::process::Process;

/// The lengths of temporary disk stalls. The short one must not move leadership; the long one does.
const HICCUP_MS: u64 = 400;
const STALL_MS: u64 = 3_000;

/// A [`Phase`] with its ranks resolved to members, which are counted from 0.
pub(super) struct Faults {
    phase: Phase,
    /// The member of each rank.
    ranked: Vec<usize>,
    pub(super) victim: usize,
    topology: Topology,
}

impl Faults {
    pub(super) fn new(phase: &Phase, members: usize, set_size: usize, leader: usize) -> Faults {
        let ranked =
            Vec::from_iter((0..members).map(|rank| rank - rank % set_size + (leader + rank) % set_size));
        let mut topology = phase.topology(members, set_size);
        topology
            .faulty
            .iter_mut()
            .chain(topology.cuts.iter_mut().flatten())
            .for_each(|rank| *rank = ranked[*rank]);
        Faults { phase: phase.clone(), victim: ranked[phase.victim(members, set_size)], ranked, topology }
    }

    /// The first member after the victim that is healthy and must serve.
    pub(super) fn healthy_member(&self, excused: &Excused) -> usize {
        let Topology { members, faulty, .. } = &self.topology;
        let mut ring = (1..=*members).map(|step| (self.victim + step) % members);
        ring.find(|member| !self.phase.loses_set() && !faulty.contains(member) && !excused.contains(*member))
            .unwrap_or(0)
    }

    /// Whether `leader` must keep the home group throughout.
    pub(super) fn spares(&self, leader: usize) -> bool {
        let moves = |(_, action): &(u64, Action)| {
            matches!(action, Action::MoveLeader { .. } | Action::Replace { .. })
        };
        let mut topology = self.topology.clone();
        if self.phase.fault == Some(LastingFault::DiskStall) {
            topology.faulty.push(self.victim);
        }
        topology.sustains(leader) && !self.phase.actions.iter().any(moves)
    }
}

impl World {
    /// Runs until all faults have begun, those that end have ended, and the actions are over.
    pub(super) fn begin_faults(&mut self, faults: &Faults) -> Result<(), String> {
        let Faults { phase, victim, ranked, .. } = faults;
        let members = ranked.iter().map(|at| (self.members[*at].told().id, self.members[*at].host)).collect();
        let (access, actions) = (self.access.clone(), phase.actions.clone());
        // This is `None` while the actions run, and then holds their results.
        let results = Arc::new(Mutex::new(None));
        let shared = Arc::clone(&results);
        let administrator = Process::start(self.now_ms, async move {
            let administrator =
                Administrator::connect(&access, if actions.is_empty() { Vec::new() } else { members }).await;
            *shared.lock() = Some(Vec::new());
            let all = Vec::from_iter(
                actions
                    .iter()
                    .map(|(at_ms, action)| administrator.perform(Duration::from_millis(*at_ms), *action)),
            );
            let done = join_all(all).await;
            *shared.lock() = Some(done);
        });
        let fault_ms = if phase.actions.is_empty() { 0 } else { FAULT_AT_MS };
        let stall_ms = match phase.fault {
            Some(LastingFault::DiskHiccup) => Some(HICCUP_MS),
            Some(LastingFault::DiskStall) => Some(STALL_MS),
            _ => None,
        };
        let (end_ms, mut start_ms) = (fault_ms + stall_ms.unwrap_or(0), None);
        let results = self.until("the administrator's actions end", |world| {
            administrator.tick(world.now_ms);
            let results = results.lock().clone()?;
            let elapsed_ms = world.now_ms - *start_ms.get_or_insert(world.now_ms);
            for (_, action) in phase.actions.iter().filter(|(at_ms, _)| *at_ms == elapsed_ms) {
                world.prepare_machine(*action, ranked);
            }
            if elapsed_ms == fault_ms {
                world.begin_lasting_fault(faults);
            } else if elapsed_ms == end_ms {
                world.members[*victim].set_disk_stalled(false);
            }
            (elapsed_ms >= end_ms && results.len() == phase.actions.len() && world.operator.is_none())
                .then_some(results)
        })?;
        administrator.kill();
        for ((_, action), has_effect) in phase.actions.iter().zip(results) {
            let is_transfer = matches!(action, Action::MoveLeader { .. });
            let name = match (is_transfer, has_effect) {
                (true, true) => "transfers_before_timing",
                (true, false) => "failed_transfers_before_timing",
                (false, true) => "member_changes_before_timing",
                (false, false) => "failed_member_changes_before_timing",
            };
            self.coverage.count(name);
        }
        Ok(())
    }

    /// The member that leads the home group in the highest term, and that term.
    pub(super) fn home_leader(&self) -> Option<(usize, u64)> {
        let leaders =
            self.members.iter().enumerate().filter_map(|(at, member)| Some((at, member.told().leads_in?)));
        leaders.max_by_key(|(_, term)| *term)
    }

    /// The members that need not serve under the home `leader`. The leader itself must always serve.
    pub(super) fn excused(&self, faults: &Faults, leader: usize) -> Excused {
        let Faults { phase, victim, topology, .. } = faults;
        // In one set, all leaders can be on one member. With several, a member needs the leaders of the other
        // sets too.
        let needed = Vec::from_iter(
            (topology.set_size..topology.members)
                .filter(|at| self.members[*at].told().leads_a_group && topology.reaches(leader, *at)),
        );
        let mut excused = Excused::default();
        for member in (0..topology.members).filter(|member| *member != leader) {
            let lags = match phase.fault.filter(|_| member == *victim) {
                Some(LastingFault::SlowDisk) => true,
                // A member with a stalled disk sheds its clients only if it sees a majority proceed without
                // it.
                Some(LastingFault::StalledDisk) => {
                    topology.cuts.iter().flatten().any(|end| *end == member || *end == leader)
                }
                _ => false,
            };
            if topology.is_cut(member, leader) {
                excused.leaderless.push(member);
            } else if lags || needed.iter().any(|other| topology.is_cut(member, *other)) {
                excused.lagging.push(member);
            }
        }
        excused
    }

    fn prepare_machine(&mut self, action: Action, ranked: &[usize]) {
        if let Action::Remove { member } | Action::Replace { member, .. } = action {
            self.members[ranked[member]].part();
        }
        if let Action::Replace { member, as_learner } = action {
            let host = self.members[ranked[member]].host;
            self.employ(Replacement::at_once(host, as_learner));
        }
    }

    fn begin_lasting_fault(&mut self, Faults { phase, victim, topology, .. }: &Faults) {
        self.trace
            .event("fault", format_args!("member {victim}: {:?}; cuts: {:?}", phase.fault, topology.cuts));
        for [from, to] in &topology.cuts {
            self.network.set_cut(self.members[*from].host, self.members[*to].host, true);
        }
        let last_set = topology.members - topology.set_size..topology.members;
        match phase.fault {
            Some(LastingFault::Down) => self.members[*victim].dismantle(),
            Some(LastingFault::SetDown) => last_set.for_each(|member| self.members[member].dismantle()),
            Some(LastingFault::SetWithoutQuorum) => {
                last_set
                    .filter(|member| member != victim)
                    .for_each(|member| self.members[member].dismantle());
            }
            Some(LastingFault::SlowDisk) => {
                // An append that arrives during an idle step waits only for the remainder, half a step on
                // average.
                let step_ms = 100 + 8 * phase.disk.max_ms;
                self.members[*victim].set_disk_times(Times { min_ms: step_ms, max_ms: step_ms });
            }
            Some(LastingFault::StalledDisk | LastingFault::DiskStall | LastingFault::DiskHiccup) => {
                self.members[*victim].set_disk_stalled(true);
            }
            Some(LastingFault::FullDisk) => self.members[*victim].disk.set_room(Some(0)),
            Some(LastingFault::Isolated) | None => {}
        }
    }
}
