//! One run: a seed decides what happens next. Then faults end, and everything must finish.
//!
//! PROMISES
//! * While one group grants no locks, the revokes that do not need it finish.
//! * Without faults all requests and retirements finish, every key can be written, no lock remains, and all
//!   members reach the same state.

use crate::entry::{GROUPS, Group, HOME, KEYS, LEASES, MemberId};
use crate::mix::Mix;
use crate::planted::Bug;
use crate::probe::Probe;
use crate::request::{Action, Command, Write};
use crate::runner::{self, Model};
use crate::set::Set;
use crate::tally::{Event, Tally};
use crate::world::World;

/// The inputs of a run.
pub type Plan = runner::Plan<Bug>;
/// The result of a run.
pub type Outcome = runner::Outcome<Tally>;

/// Runs the model of groups for one seed, and checks its promises.
pub fn run(plan: Plan) -> Outcome {
    runner::run::<World>(plan)
}

impl Model for World {
    type Bug = Bug;
    type Tally = Tally;
    const SETTLE_STEPS_MAX: u32 = 20_000;
    const SETTLE_CHECK_STEPS: u32 = 16;

    fn start(mut probe: Probe) -> World {
        let drawn = Mix::ALL[probe.rng.usize(..Mix::ALL.len())];
        let mix = probe.bug.map_or(drawn, Bug::mix);
        World::new(probe, mix)
    }

    fn probe(&mut self) -> &mut Probe {
        &mut self.probe
    }

    fn step_with_faults(&mut self, _is_second_half: bool) {
        self.step();
        self.disturb();
    }

    fn step_without_faults(&mut self) {
        self.step();
    }

    fn end(mut self) -> Probe {
        self.finish();
        self.probe.tally.add_to(Event::Revision, u64::from(self.checker.latest().revision) - 1);
        self.probe
    }
}

impl World {
    /// Performs one random step of normal operation.
    fn step(&mut self) {
        let (id, group) = self.any_replica();
        match self.probe.rng.u32(..100) {
            0..14 => self.advance(),
            14..24 => self.leaders(HOME).iter().for_each(|leader| self.home_turn(leader)),
            24..34 if group != HOME => {
                self.leaders(group).iter().for_each(|leader| self.group_turn(leader, group))
            }
            24..64 => self.leaders(group).iter().for_each(|leader| self.lead(leader, group)),
            64..74 => self.deliver(),
            74..92 => self.apply(id),
            92..95 if !self.is_led(group) => self.elect(group),
            92..95 => {}
            _ => self.maintain(id, group),
        }
    }

    /// Performs one random background task of a member.
    fn maintain(&mut self, id: MemberId, group: Group) {
        if let Some(image_min) = self.members[id].needs_image {
            if let Some(source) = self.probe.pick(self.everyone() - self.away).filter(|_| !self.away.has(id))
            {
                self.install(id, source, image_min);
            }
            return;
        }
        match self.probe.rng.u32(..5) {
            0 => self.members[id].flushed = self.members[id].state.clone(),
            1 => self.raise_floor(group),
            2 => (0..GROUPS).for_each(|group| self.purge(id, group)),
            3 => (0..GROUPS).for_each(|group| self.drop_log(id, group)),
            _ => self.checker.latest().draining.iter().for_each(|group| {
                self.leaders(group).iter().for_each(|leader| self.report_drained(leader, group));
            }),
        }
    }

    /// A leader appends its proposals, replicates to some followers, and reports a new commit index.
    fn lead(&mut self, leader: MemberId, group: Group) {
        self.append(leader, group);
        let commit = self.members[leader].logs[group].commit;
        let followers = if self.away.has(leader) { Set::EMPTY } else { self.reachable(group) };
        for follower in followers.iter() {
            if self.probe.chance(if self.slow[group].has(follower) { 3 } else { 70 }) {
                self.replicate(leader, follower, group);
            }
        }
        if group != HOME && self.members[leader].logs[group].commit > commit {
            self.report(leader, group);
        }
    }

    /// Randomly injects a client request, a fault, or nothing.
    fn disturb(&mut self) {
        let roll = self.probe.rng.u32(..200);
        if roll >= 25 {
            return;
        }
        let ((id, group), mix) = (self.any_replica(), self.mix);
        match roll {
            0 if self.probe.chance(mix.elections) => self.elect(group),
            1 if self.probe.chance(mix.crashes) => {
                self.probe.note(format_args!("member {id} crashes"));
                self.probe.count(Event::Crash);
                self.members[id].restart();
            }
            2 if self.probe.chance(40) && self.away.has(id) => self.away = self.away - Set::of(id),
            2 if self.probe.chance(mix.absences) && self.away.len() + 1 < self.majority() => {
                self.away.add(id)
            }
            3 => self.slow[group] = if self.probe.chance(mix.slow_logs) { Set::of(id) } else { Set::EMPTY },
            4 if self.probe.chance(mix.timeouts) => {
                for leader in self.leaders(HOME).iter() {
                    self.with_home(leader, |turn| {
                        if let count @ 1.. = turn.home.across.len() {
                            let at = turn.probe.rng.usize(..count);
                            turn.time_out(at);
                        }
                    });
                }
            }
            5.. => self.send_any(),
            _ => {}
        }
    }

    /// Picks a random member and group, favouring the home group and groups in service.
    fn any_replica(&mut self) -> (MemberId, Group) {
        let latest = self.checker.latest();
        let groups = match self.probe.rng.u32(..10) {
            0 => latest.born,
            1 => Set::of(HOME),
            _ => latest.groups(),
        };
        (self.probe.rng.usize(..self.members.len()), self.probe.pick(groups).unwrap_or(HOME))
    }

    fn finish(&mut self) {
        (self.has_faults, self.away, self.slow) = (false, Set::EMPTY, [Set::EMPTY; GROUPS]);
        self.probe.note(format_args!("faults end"));
        self.settle("requests", World::is_at_rest);

        self.stuck = self.probe.pick(self.checker.latest().groups() - Set::of(HOME)).into_iter().collect();
        (0..LEASES).for_each(|lease| self.submit(Command::Revoke(lease)));
        self.settle("a revoke beside a stuck one", World::has_only_stuck_revokes);
        self.probe.tally.add_to(Event::StuckRevoke, self.under_way() as u64);
        self.stuck = Set::EMPTY;

        let first = self.last_request + 1;
        for key in 0..KEYS {
            let write =
                Write { keys: Set::of(key), if_modified: None, action: Action::Put(None), by_user: false };
            self.submit(Command::Write(write));
        }
        self.settle("a write of every key", |world| {
            let rows = &world.checker.latest().rows;
            rows.iter().all(|row| row.is_some_and(|row| row.value >= first)) && world.is_at_rest()
        });
    }

    fn is_at_rest(&self) -> bool {
        let latest = self.checker.latest();
        let is_cut = |group: Group| {
            let is_idle = |id: MemberId| {
                let log = &self.members[id].logs[group];
                let applied = latest.applied[group].order;
                log.leader.as_ref().is_some_and(|leader| leader.order == applied && !leader.is_rejected)
            };
            self.is_led(group) && self.leaders(group).iter().all(is_idle)
        };
        self.under_way() == 0
            && latest.standing.is_empty()
            && latest.draining.is_empty()
            && latest.groups().iter().all(is_cut)
            && self.members.iter().all(|member| member.serves(HOME) && member.state.index() == latest.index())
    }

    fn has_only_stuck_revokes(&self) -> bool {
        let across = self.members.iter().flat_map(|member| &member.home).flat_map(|home| &home.across);
        let stuck = across.filter(|txn| txn.locks.iter().any(|lock| self.stuck.has(lock.group)));
        stuck.count() == self.under_way()
    }
}
