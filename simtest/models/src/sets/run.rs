//! One run: a seed decides the mix of requests and faults, and what happens next. Then faults end, and
//! everything must finish.
//!
//! PROMISES
//! * Without faults all requests and moves finish, no lock remains, the watchers catch up, and all members
//!   apply the whole log.
//! * After a write and a compaction, no set stores anything of another set's keys.
//! * While a set other than set 0 is dead, the writes, reads and revocations that do not need it finish.

use super::clients::{Clients, Mix};
use super::cluster::Cluster;
use super::entry::{GROUPS, Item, REPLICAS, SETS, SetId, groups_of, sets_of};
use super::group::{Groups, Message};
use super::home::HomeLeader;
use super::read::Read;
use super::{Bug, Event, Probe, Tally};
use crate::entry::{LEASES, MemberId};
use crate::request::{Action, Command, Write};
use crate::runner::{self, Model};
use crate::set::Set;

/// The inputs of a run.
pub type Plan = runner::Plan<Bug>;
/// The result of a run.
pub type Outcome = runner::Outcome<Tally>;

/// Runs the model of replica sets for one seed, and checks its promises.
pub fn run(plan: Plan) -> Outcome {
    runner::run::<World>(plan)
}

impl Model for World {
    type Bug = Bug;
    type Tally = Tally;
    const SETTLE_STEPS_MAX: u32 = 60_000;
    const SETTLE_CHECK_STEPS: u32 = 1;

    fn start(mut probe: Probe) -> World {
        let (mix, founded) = (Mix::draw(&mut probe.rng), probe.rng.usize(1..=SETS));
        let cluster = Cluster::new(probe, founded);
        let home = HomeLeader::new(0, cluster.checker.state.clone());
        World { cluster, home, groups: Groups::default(), clients: Clients::default(), mix }
    }

    fn probe(&mut self) -> &mut Probe {
        &mut self.cluster.probe
    }

    fn step_with_faults(&mut self, is_second_half: bool) {
        self.step();
        let shrinks = self.mix.shrinks && is_second_half;
        self.clients.send_requests(&mut self.cluster, &mut self.home, &self.mix, shrinks);
        self.disturb();
    }

    fn step_without_faults(&mut self) {
        self.step();
    }

    fn end(mut self) -> Probe {
        self.mix = Mix::default();
        self.finish();
        self.cluster.probe
    }
}

/// The cluster, its leaders and its clients. A random one of them acts in each step.
struct World {
    cluster: Cluster,
    home: HomeLeader,
    groups: Groups,
    clients: Clients,
    mix: Mix,
}

impl World {
    /// Performs one random step of normal operation.
    fn step(&mut self) {
        let World { cluster, home, groups, clients, mix } = self;
        let (id, group) =
            (cluster.probe.rng.usize(..cluster.members.len()), cluster.probe.rng.usize(..GROUPS));
        let is_led = home.is_leading && cluster.is_up(home.member);
        match cluster.probe.rng.u32(..100) {
            0..40 if cluster.probe.chance(mix.slow_percent[id]) => {}
            0..40 => self.member_step(id),
            40..56 if !is_led => home.elect(cluster),
            40..45 => home.turn(cluster, groups),
            45..49 => home.commit(cluster),
            49..56 => {
                let at = cluster.probe.rng.usize(..home.across.len().max(1));
                let is_revoke = home.across.get(at).map(|txn| txn.revokes().is_some());
                if is_revoke.is_some_and(|is_revoke| !is_revoke || !cluster.probe.chance(mix.delayed_percent))
                {
                    home.pursue(cluster, at);
                }
            }
            56..64 if groups.leader(cluster, group).is_none() => groups.elect(cluster, group),
            56..64 => groups.report(cluster, group),
            64..78 if !cluster.messages.is_empty() => {
                let message = cluster.messages.swap_remove(cluster.probe.rng.usize(..cluster.messages.len()));
                match message {
                    Message::Append(group, _) if groups.leader(cluster, group).is_none() => {}
                    Message::Append(group, entry) => cluster.append(group, entry),
                    Message::Report(group, report) => home.take_report(group, report),
                }
            }
            78..82 if !clients.writes.is_empty() => {
                let request = clients.writes.swap_remove(cluster.probe.rng.usize(..clients.writes.len()));
                if matches!(request.command, Command::Write(write) if !groups.write(cluster, &mut home.requests, request, &write))
                {
                    clients.writes.push(request);
                }
            }
            82..98 if cluster.probe.chance(mix.delayed_percent) => {}
            82..90 if !clients.reads.is_empty() => {
                let mut read = clients.reads.swap_remove(cluster.probe.rng.usize(..clients.reads.len()));
                if cluster.is_up(read.gateway) && !read.step(cluster) {
                    clients.reads.push(read);
                }
            }
            90..98 => clients.stream.step(cluster),
            98 => cluster.compare(id / REPLICAS),
            99 => cluster.restore(),
            _ => {}
        }
    }

    fn member_step(&mut self, id: MemberId) {
        if self.cluster.members[id].is_unavailable || !self.cluster.checker.state.sets.has(id / REPLICAS) {
            return;
        }
        if self.cluster.probe.chance(50) {
            let source = self.cluster.probe.rng.usize(..self.cluster.members.len());
            if self.cluster.catch_up(id, source) {
                self.forget(id);
            }
        }
        if self.cluster.is_up(id) {
            (0..self.cluster.probe.rng.u32(1..12)).for_each(|_| self.cluster.apply(id));
            if self.cluster.probe.chance(5) {
                self.cluster.members[id].flush(&self.cluster.probe);
            }
        }
    }

    fn disturb(&mut self) {
        let id = self.cluster.probe.rng.usize(..self.cluster.members.len());
        if self.cluster.happens(100) {
            (self.cluster.members[id].is_unavailable, self.cluster.members[id].is_old) = (false, false);
        }
        if self.cluster.happens(50) && self.home.is_leading {
            self.cluster.raise_floor(self.home.member);
        }
        if !self.cluster.happens(self.mix.faults) {
            return;
        }
        match self.cluster.probe.rng.u32(..16) {
            0 | 1 => self.home.elect(&mut self.cluster),
            2..5 => self.groups.elect(&mut self.cluster, id % GROUPS),
            5 | 6 if self.cluster.is_up(id) => self.crash(id),
            7 if self.cluster.is_up(id) && id < REPLICAS => self.downgrade(id),
            8 => self.cluster.members[id].is_unavailable = true,
            9 if id >= REPLICAS && self.cluster.probe.chance(40) => self.cluster.kill(id / REPLICAS),
            10 | 11 => self.replace(id),
            12 | 13 => self.cluster.messages.clear(),
            14 | 15 if self.home.is_leading && !self.home.across.is_empty() => {
                self.cluster.probe.count(Event::TimedOut);
                let at = self.cluster.probe.rng.usize(..self.home.across.len());
                self.home.end(&self.cluster, at);
                self.home.propose();
            }
            _ => {}
        }
    }

    fn finish(&mut self) {
        self.cluster.probe.note(format_args!("faults end"));
        self.cluster
            .members
            .iter_mut()
            .for_each(|member| (member.is_unavailable, member.is_old) = (false, false));
        self.settle("requests and moves", World::is_at_rest);
        self.clients.stream.request_progress(self.cluster.logs.last());
        self.settle("watches", |world| world.clients.stream.is_idle());
        self.free_space();
        if let Some(set) = self.cluster.probe.pick(self.cluster.checker.state.sets - Set::of(0)) {
            self.outlive(set);
        }
    }

    /// Checks that a compaction frees the keys that have moved away. It writes first, since a compaction
    /// passes a move only after a later write.
    fn free_space(&mut self) {
        self.clients.send_put(&mut self.cluster, Set::of(0));
        self.settle("a write", World::is_at_rest);
        let revision = self.cluster.checker.state.revision;
        self.home
            .push(&self.cluster, Item::Compact { revision, history: self.cluster.logs.batch_of(revision) });
        self.home.propose();
        self.settle("a compaction", World::is_at_rest);
        for id in 0..self.cluster.members.len() {
            self.cluster.members[id].flush(&self.cluster.probe);
            let store = &self.cluster.members[id].store;
            let remains = store.versions.stored() - store.state.keys_of(groups_of(id / REPLICAS));
            let is_free = !self.cluster.is_up(id) || remains.is_empty() && store.state.moves.is_empty();
            self.cluster.probe.require(is_free, format_args!("space: member {id} still stores {remains:?}"));
        }
    }

    /// Kills a set, sends requests that need it, and requires that the other requests finish.
    fn outlive(&mut self, set: SetId) {
        let World { cluster, home, groups, clients, .. } = self;
        // Start a move and perhaps a write, so that one is in progress when the set dies.
        let healthy = Cluster::all_keys() - cluster.checker.state.keys_of(groups_of(set));
        if let Some(target) = groups_of(set).first().filter(|_| !healthy.is_empty()) {
            home.submit(cluster, Command::Move(healthy, target));
        }
        if cluster.probe.chance(50) {
            let write = Write {
                keys: Cluster::all_keys(),
                if_modified: None,
                action: Action::Put(None),
                by_user: false,
            };
            home.submit(cluster, Command::Write(write));
        }
        home.turn(cluster, groups);
        cluster.kill(set);
        let state = &cluster.checker.state;
        let stuck: Set = (0..LEASES).filter(|lease| sets_of(state.open(*lease)).has(set)).collect();
        stuck.iter().for_each(|_| cluster.probe.count(Event::StuckRevoke));
        let leases = stuck.iter().chain((0..LEASES).filter(|lease| !stuck.has(*lease)));
        leases.for_each(|lease| home.submit(cluster, Command::Revoke(lease)));
        home.submit(cluster, Command::Permit(Cluster::all_keys()));
        if !healthy.is_empty() {
            clients.send_put(cluster, healthy);
            clients.reads.push(Read::new(0, healthy, true, cluster.logs.last(), 0));
        }
        self.settle("what does not need the dead set", |world| {
            world.has_no_requests()
                && world.home.across.iter().all(|txn| sets_of(world.home.needed_by(txn)).has(set))
        });
    }

    fn has_no_requests(&self) -> bool {
        self.clients.writes.is_empty() && self.clients.reads.is_empty() && self.home.requests.is_empty()
    }

    fn is_at_rest(&self) -> bool {
        let (state, home) = (&self.cluster.checker.state, &self.home);
        let has_applied = |id: MemberId| {
            !state.sets.has(id / REPLICAS)
                || self.cluster.is_up(id) && self.cluster.members[id].store.state.index == state.index
        };
        let is_cut = |group| {
            self.groups.leader(&self.cluster, group).is_some()
                && state.cuts[group].entries == self.cluster.logs.groups[group].len()
        };
        self.home.is_leading
            && self.has_no_requests()
            && home.across.is_empty()
            && home.in_flight.is_empty()
            && home.set_changes.is_empty()
            && state.job.0.is_empty()
            && state.standing.is_empty()
            && state.groups().iter().all(is_cut)
            && (0..self.cluster.members.len()).all(has_applied)
    }

    fn crash(&mut self, id: MemberId) {
        self.cluster.probe.count(Event::Crash);
        self.cluster.probe.note(format_args!("member {id} crashes"));
        let member = &mut self.cluster.members[id];
        (member.store, member.applying) = (member.flushed.clone(), None);
        self.forget(id);
    }

    /// Restarts a member with a binary that does not know sets. It refuses a state with several.
    fn downgrade(&mut self, id: MemberId) {
        self.crash(id);
        let member = &mut self.cluster.members[id];
        member.is_old = member.store.state.sets.len() == 1 || self.cluster.probe.has(Bug::OldBinaryServes);
        if !member.is_old {
            self.cluster.probe.count(Event::OldBinaryRefuses);
        }
    }

    /// Replaces a member by one without a store, if the rest of its set has theirs.
    fn replace(&mut self, id: MemberId) {
        let first = id - id % REPLICAS;
        if self.cluster.members[first..first + REPLICAS].iter().all(|member| !member.is_empty) {
            self.cluster.probe.note(format_args!("member {id} is replaced"));
            self.cluster.members[id].is_empty = true;
            self.forget(id);
        }
    }

    /// Drops a member's volatile state: its leaderships and its client connections.
    fn forget(&mut self, id: MemberId) {
        self.home.is_leading &= self.home.member != id;
        self.groups.depose(id);
        self.clients.disconnect(id);
    }
}
