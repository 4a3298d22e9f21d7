//! The world's side of replica sets: faults that aim at a set or a move, and the machines of sets that come
//! and go.

use std::sync::atomic::Ordering;

use raft::sets::SetId;

use super::{Resize, SET_SIZE, Sets, hosts_of, set_of};
use crate::world::World;
use crate::world::computer::Computer;
use crate::world::network::Host;
use crate::world::plan::{MoveRole, Outage, Plan};

/// How long the members of a removed set have to exit by themselves, milliseconds.
const EXIT_MS: u64 = 3_000;

/// The pending additions, removals and crashes of replica sets.
pub(in crate::world) struct Schedule {
    pub(in crate::world) sets: Sets,
    grows_at_ms: Option<u64>,
    shrinks_at_ms: Option<u64>,
    /// The set whose machines are to be switched off, and when.
    dismantles: Option<(SetId, u64)>,
    /// Crashes that wait for a move, each with the victim's place in its set.
    crashes: Vec<(usize, MoveRole, Outage, u64)>,
}

impl Schedule {
    pub(in crate::world) fn new(plan: &Plan, sets: Sets) -> Schedule {
        let Plan { grows_at_ms, shrinks_at_ms, .. } = *plan;
        Schedule { sets, grows_at_ms, shrinks_at_ms, dismantles: None, crashes: Vec::new() }
    }

    pub(in crate::world) fn crash_in_move(
        &mut self,
        member: usize,
        role: MoveRole,
        outage: Outage,
        down_ms: u64,
    ) {
        self.crashes.push((member % SET_SIZE, role, outage, down_ms));
    }

    /// Whether members are being added or removed, so that none is to be replaced.
    pub(in crate::world) fn changes_members(&self) -> bool {
        self.dismantles.is_some()
            || !matches!(self.sets.board().resize, None | Some(Resize::Drain(_) | Resize::Drained(_)))
    }
}

impl World {
    /// Advances the schedule of the replica sets by one tick.
    pub(in crate::world) fn follow_sets(&mut self) {
        let Some(mut schedule) = self.schedule.take() else { return };
        if schedule.sets.is_ending() {
            self.stop_mover();
        }
        self.crash_in_move(&mut schedule);
        for (host, origin) in std::mem::take(&mut schedule.sets.board().origins) {
            if self.members[host - 1].is_to_come() {
                self.members[host - 1].begin_anew(self.now_ms, origin);
            }
        }
        let resize = schedule.sets.board().resize;
        let next = self.resize(resize, &mut schedule);
        if next != resize {
            self.trace.event("world", format_args!("sets: {resize:?} is followed by {next:?}"));
            schedule.sets.board().resize = next;
        }
        if let Some((set, _)) = schedule.dismantles.take_if(|(_, at_ms)| *at_ms <= self.now_ms) {
            hosts_of(set).for_each(|host| self.members[host - 1].dismantle());
        }
        self.schedule = Some(schedule);
    }

    /// Ends the schedule, and drops the machines of the set that was removed, if one was. All members must be
    /// stopped.
    pub(in crate::world) fn forget_removed_set(&mut self) {
        let Some(schedule) = self.schedule.take() else { return };
        let removed = schedule.dismantles.map(|(set, _)| set);
        self.members.retain(|member| !member.is_dismantled() && Some(set_of(member.host)) != removed);
    }

    fn crash_in_move(&mut self, schedule: &mut Schedule) {
        let Some(&(place, role, outage, down_ms)) = schedule.crashes.first() else { return };
        let Some((from, to)) = schedule.sets.board().moving else { return };
        if self.now_ms + down_ms >= self.plan.calm_ms {
            return schedule.crashes.clear();
        }
        let leads = |member: &&Computer| member.told().leads_in.is_some();
        let Some(leader) = self.members.iter().find(leads).map(|member| member.host) else { return };
        let (victims, what): (Vec<Host>, _) = match role {
            MoveRole::HomeLeader => (vec![leader], "home_leader_crashes_in_a_move"),
            MoveRole::Source => (vec![hosts_of(from).start() + place], "source_crashes_in_a_move"),
            MoveRole::Target => (vec![hosts_of(to).start() + place], "target_crashes_in_a_move"),
            MoveRole::WholeTarget => (hosts_of(to).collect(), "target_set_crashes_in_a_move"),
        };
        schedule.crashes.remove(0);
        schedule.sets.board().moving = None;
        self.trace.event(
            "fault",
            format_args!("{role:?} of a move from set {from} to set {to}: hosts {victims:?}"),
        );
        self.coverage.count(what);
        for host in victims {
            self.members[host - 1].black_out(outage, self.now_ms, down_ms, &mut self.coverage);
        }
    }

    /// Does the world's part in adding or removing a replica set: starts a change that is due, or reacts to a
    /// step that the administrator has finished. `resize` is the state of the change, or `None` if none is in
    /// progress. Returns the new state, which is unchanged while there is nothing to do.
    fn resize(&mut self, resize: Option<Resize>, schedule: &mut Schedule) -> Option<Resize> {
        let to_come =
            self.members.iter().find(|member| member.is_to_come()).map(|member| set_of(member.host));
        let now_ms = self.now_ms;
        match resize {
            None if to_come.is_some() => {
                to_come.map(Resize::Add).filter(|_| schedule.grows_at_ms.is_some_and(|at_ms| at_ms <= now_ms))
            }
            None => {
                let last = set_of(self.members.len());
                schedule.shrinks_at_ms.take_if(|at_ms| *at_ms <= now_ms).map(|_| Resize::Drain(last))
            }
            Some(Resize::Added) => {
                self.coverage.count("sets_added");
                self.replaced_ms = now_ms;
                self.replacing.store(to_come.is_some(), Ordering::Relaxed);
                None
            }
            Some(Resize::Drained(set)) if self.operator.is_none() => {
                hosts_of(set).for_each(|host| self.members[host - 1].part());
                Some(Resize::Remove(set))
            }
            Some(Resize::Removed(set)) => {
                self.coverage.count("sets_removed");
                self.coverage.count_if("sets_removed_under_load", !schedule.sets.is_ending());
                self.replaced_ms = now_ms + EXIT_MS;
                // Redirect the removed members' clients to set 0, as a load balancer would.
                hosts_of(set)
                    .zip(hosts_of(0))
                    .for_each(|(gone, other)| self.network.redirect_clients(gone, other));
                schedule.dismantles = Some((set, now_ms + EXIT_MS));
                None
            }
            Some(_) => resize,
        }
    }
}
