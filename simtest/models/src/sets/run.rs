//! One run: a seed decides the mix of requests and faults, and what happens next. Then faults end, and everything must finish.
//!
//! PROMISES
//! * Without faults all requests and moves finish, no lock remains, the watchers catch up, and all members apply the whole log.
//! * After a write and a compaction, no set stores anything of another set's keys.
//! * While a set other than set 0 is dead, the writes, reads and revocations that do not need it finish.

use super::entry::{GROUPS, Item, REPLICAS, SETS, SetId, groups_of, sets_of};
use super::read::Read;
use super::world::World;
use super::{Bug, Event, Probe, Tally};
use crate::entry::{KEYS, LEASES, MemberId};
use crate::request::{Action, Command, Write};
use crate::set::Set;

/// Steps without faults within which the cluster must come to rest.
const SETTLE_STEPS_MAX: u32 = 60_000;
/// Clients send no more while this many writes, reads or transactions are pending.
const PENDING_MAX: usize = 4;

/// What a run is made from.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// Decides everything: the same seed gives the same run.
    pub seed: u64,
    /// Things that happen before faults end.
    pub steps: u32,
    /// A rule left out on purpose.
    pub bug: Option<Bug>,
    /// Keeps a line for each commit and fault.
    pub traced: bool,
}

/// How a run went.
#[derive(Debug)]
pub struct Outcome {
    /// The first promise that was broken, if any.
    pub broken: Option<String>,
    /// What happened how often.
    pub tally: Tally,
    /// Empty unless it was wanted.
    pub trace: String,
}

/// Runs a plan.
pub fn run(plan: Plan) -> Outcome {
    let mut rng = fastrand::Rng::with_seed(plan.seed);
    let (mix, founded) = (Mix::draw(&mut rng), rng.usize(1..=SETS));
    let trace = plan.traced.then(String::new);
    let mut world =
        World::new(Probe { rng, bug: plan.bug, tally: Tally::default(), broken: None, trace }, founded);
    for step in 0..plan.steps {
        if world.probe.broken.is_some() {
            break;
        }
        world.step(&mix);
        world.send_requests(&mix, mix.shrinks && step > plan.steps / 2);
        world.disturb(&mix);
    }
    world.finish();
    let Probe { broken, tally, trace, .. } = world.probe;
    Outcome { broken, tally, trace: trace.unwrap_or_default() }
}

/// The kind of a run. Rates are in 10,000 steps.
#[derive(Default)]
struct Mix {
    writes: u32,
    revokes: u32,
    moves: u32,
    compactions: u32,
    faults: u32,
    /// Of the puts, those with a lease.
    leased_percent: u32,
    /// Of the steps of reads, watches and revocations, those that are put off.
    delayed_percent: u32,
    /// For each member, the share of its steps that it misses.
    slow_percent: [u32; SETS * REPLICAS],
    /// The second half of the run drains and removes the last set.
    shrinks: bool,
}

impl Mix {
    fn draw(rng: &mut fastrand::Rng) -> Mix {
        let mut among = |rates: [u32; 3]| rates[rng.usize(..3)];
        Mix {
            writes: among([25, 100, 400]),
            revokes: among([0, 20, 100]),
            moves: among([30, 100, 200]),
            compactions: among([5, 30, 150]),
            faults: among([5, 30, 90]),
            leased_percent: among([0, 40, 90]),
            delayed_percent: among([0, 50, 92]),
            slow_percent: std::array::from_fn(|_| among([0, 0, 80])),
            shrinks: among([0, 0, 1]) == 1,
        }
    }
}

impl World {
    /// One thing that a healthy cluster does.
    fn step(&mut self, mix: &Mix) {
        let (id, group) = (self.probe.rng.usize(..self.members.len()), self.probe.rng.usize(..GROUPS));
        let is_led = self.is_home_led && self.is_up(self.home.member);
        match self.probe.rng.u32(..100) {
            0..40 if self.probe.chance(mix.slow_percent[id]) => {}
            0..40 => self.member_step(id),
            40..56 if !is_led => self.elect_home(),
            40..45 => self.home_turn(),
            45..49 => self.commit(),
            49..56 => {
                let at = self.probe.rng.usize(..self.home.across.len().max(1));
                let is_revoke = self.home.across.get(at).map(|txn| txn.revokes().is_some());
                if is_revoke.is_some_and(|is_revoke| !is_revoke || !self.probe.chance(mix.delayed_percent)) {
                    self.pursue(at);
                }
            }
            56..64 if self.leader(group).is_none() => self.elect(group),
            56..64 => self.report(group),
            64..78 if !self.messages.is_empty() => {
                let message = self.messages.swap_remove(self.probe.rng.usize(..self.messages.len()));
                self.deliver(message);
            }
            78..82 if !self.writes.is_empty() => {
                let request = self.writes.swap_remove(self.probe.rng.usize(..self.writes.len()));
                if matches!(request.command, Command::Write(write) if !self.write(request, &write)) {
                    self.writes.push(request);
                }
            }
            82..98 if self.probe.chance(mix.delayed_percent) => {}
            82..90 if !self.reads.is_empty() => {
                let mut read = self.reads.swap_remove(self.probe.rng.usize(..self.reads.len()));
                if self.is_up(read.gateway) && !self.read(&mut read) {
                    self.reads.push(read);
                }
            }
            90..98 => self.watch(),
            98 => self.compare(id / REPLICAS),
            99 => self.restore(),
            _ => {}
        }
    }

    fn member_step(&mut self, id: MemberId) {
        if self.members[id].is_unavailable || !self.checker.state.sets.has(id / REPLICAS) {
            return;
        }
        if self.probe.chance(50) {
            let source = self.probe.rng.usize(..self.members.len());
            self.catch_up(id, source);
        }
        if self.is_up(id) {
            (0..self.probe.rng.u32(1..12)).for_each(|_| self.apply(id));
            if self.probe.chance(5) {
                self.flush(id);
            }
        }
    }

    fn happens(&mut self, rate: u32) -> bool {
        self.probe.rng.u32(..10_000) < rate
    }

    fn send_requests(&mut self, mix: &Mix, is_shrinking: bool) {
        let has_room = self.home.across.len() + self.home.requests.len() < PENDING_MAX;
        if self.happens(mix.writes) && has_room && self.writes.len() < PENDING_MAX {
            let write = self.any_write(mix);
            self.send_write(write);
        }
        if self.happens(150) && self.reads.len() < PENDING_MAX {
            let keys = self.some_keys();
            let age = self.probe.rng.u32(..8).saturating_sub(4);
            if let Some(gateway) = self.any_member() {
                self.reads.push(Read::new(gateway, keys, self.probe.chance(50), self.logs.last(), age));
            }
        }
        if self.happens(20) {
            self.stream.request_progress(self.logs.last());
        }
        let lease = self.probe.rng.usize(..LEASES);
        if self.happens(50 + 5 * mix.revokes) {
            self.send_home(Command::Grant(lease));
        }
        if self.happens(mix.revokes) && has_room {
            self.send_home(Command::Revoke(lease));
        }
        if self.happens(3) && has_room {
            let keys = Self::all_keys() - Set::of(self.probe.rng.usize(..KEYS));
            self.send_home(Command::Permit(keys));
        }
        if self.happens(mix.compactions) {
            self.send_home(Command::Compact);
        }
        if self.happens(mix.moves) {
            let drained = if is_shrinking { groups_of(SETS - 1) } else { Set::EMPTY };
            let keys = self.some_keys() | self.checker.state.keys_of(drained);
            let group = self.probe.pick(self.checker.state.groups() - drained).unwrap_or(0);
            self.send_home(Command::Move(keys, group));
        }
        if self.happens(30) {
            let set = if is_shrinking { SETS - 1 } else { self.probe.rng.usize(1..SETS) };
            self.home.set_changes.push((set, !is_shrinking));
        }
    }

    fn any_write(&mut self, mix: &Mix) -> Write {
        let keys =
            if self.probe.chance(65) { Set::of(self.probe.rng.usize(..KEYS)) } else { self.some_keys() };
        let first = keys.first().and_then(|key| self.checker.plain.rows[key]);
        let action = match self.probe.rng.u32(..10) {
            0 | 1 => Action::Delete,
            2 => Action::PutKeepingLease,
            _ => Action::Put(self.probe.chance(mix.leased_percent).then(|| self.probe.rng.usize(..LEASES))),
        };
        let if_modified = self.probe.chance(25).then(|| first.map_or(0, |row| row.modified));
        Write { keys, if_modified, action, by_user: self.probe.chance(20) }
    }

    fn send_write(&mut self, write: Write) {
        let request = self.request(Command::Write(write));
        self.writes.push(request);
    }

    fn send_put(&mut self, keys: Set) {
        self.send_write(Write { keys, if_modified: None, action: Action::Put(None), by_user: false });
    }

    fn send_home(&mut self, command: Command) {
        let request = self.request(command);
        self.home.requests.push(request);
    }

    fn disturb(&mut self, mix: &Mix) {
        let id = self.probe.rng.usize(..self.members.len());
        if self.happens(100) {
            (self.members[id].is_unavailable, self.members[id].is_old) = (false, false);
        }
        if self.happens(50) && self.is_home_led {
            self.raise_floor();
        }
        if !self.happens(mix.faults) {
            return;
        }
        match self.probe.rng.u32(..16) {
            0 | 1 => self.elect_home(),
            2..5 => self.elect(id % GROUPS),
            5 | 6 if self.is_up(id) => self.crash(id),
            7 if self.is_up(id) && id < REPLICAS => self.downgrade(id),
            8 => self.members[id].is_unavailable = true,
            9 if id >= REPLICAS && self.probe.chance(40) => self.kill(id / REPLICAS),
            10 | 11 => self.replace(id),
            12 | 13 => self.messages.clear(),
            14 | 15 if self.is_home_led && !self.home.across.is_empty() => {
                self.probe.count(Event::TimedOut);
                let at = self.probe.rng.usize(..self.home.across.len());
                self.end(at);
                self.propose();
            }
            _ => {}
        }
    }

    fn kill(&mut self, set: SetId) {
        self.probe.note(format_args!("set {set} is dead"));
        self.members[set * REPLICAS..][..REPLICAS].iter_mut().for_each(|member| member.is_unavailable = true);
    }

    fn finish(&mut self) {
        self.probe.note(format_args!("faults end"));
        self.members.iter_mut().for_each(|member| (member.is_unavailable, member.is_old) = (false, false));
        self.settle("requests and moves", World::is_at_rest);
        self.stream.request_progress(self.logs.last());
        self.settle("watches", |world| world.stream.is_idle());
        self.free_space();
        if let Some(set) = self.probe.pick(self.checker.state.sets - Set::of(0)) {
            self.outlive(set);
        }
    }

    /// A compaction passes a move only after a later write.
    fn free_space(&mut self) {
        self.send_put(Set::of(0));
        self.settle("a write", World::is_at_rest);
        let revision = self.checker.state.revision;
        self.push(Item::Compact { revision, history: self.logs.batch_of(revision) });
        self.propose();
        self.settle("a compaction", World::is_at_rest);
        for id in 0..self.members.len() {
            self.flush(id);
            let store = &self.members[id].store;
            let remains = store.versions.stored() - store.state.keys_of(groups_of(id / REPLICAS));
            let is_free = !self.is_up(id) || remains.is_empty() && store.state.moves.is_empty();
            self.probe.require(is_free, format_args!("space: member {id} still stores {remains:?}"));
        }
    }

    /// Kills a set, sends requests that need it, and requires that the others finish.
    fn outlive(&mut self, set: SetId) {
        // One of these is under way when the set dies.
        let healthy = Self::all_keys() - self.checker.state.keys_of(groups_of(set));
        if let Some(target) = groups_of(set).first().filter(|_| !healthy.is_empty()) {
            self.send_home(Command::Move(healthy, target));
        }
        if self.probe.chance(50) {
            let write = Write {
                keys: Self::all_keys(),
                if_modified: None,
                action: Action::Put(None),
                by_user: false,
            };
            self.send_home(Command::Write(write));
        }
        self.home_turn();
        self.kill(set);
        let state = &self.checker.state;
        let stuck: Set = (0..LEASES).filter(|lease| sets_of(state.open(*lease)).has(set)).collect();
        stuck.iter().for_each(|_| self.probe.count(Event::StuckRevoke));
        let leases = stuck.iter().chain((0..LEASES).filter(|lease| !stuck.has(*lease)));
        leases.for_each(|lease| self.send_home(Command::Revoke(lease)));
        self.send_home(Command::Permit(Self::all_keys()));
        if !healthy.is_empty() {
            self.send_put(healthy);
            self.reads.push(Read::new(0, healthy, true, self.logs.last(), 0));
        }
        self.settle("what does not need the dead set", |world| {
            world.has_no_requests()
                && world.home.across.iter().all(|txn| sets_of(world.needed_by(txn)).has(set))
        });
    }

    fn settle(&mut self, what: &str, is_done: impl Fn(&World) -> bool) {
        let mix = Mix::default();
        for _ in 0..SETTLE_STEPS_MAX {
            if self.probe.broken.is_some() || is_done(self) {
                return;
            }
            self.step(&mix);
        }
        self.probe.require(false, format_args!("progress: {what} did not finish"));
    }

    fn has_no_requests(&self) -> bool {
        self.writes.is_empty() && self.reads.is_empty() && self.home.requests.is_empty()
    }

    fn is_at_rest(&self) -> bool {
        let (state, home) = (&self.checker.state, &self.home);
        let has_applied = |id: MemberId| {
            !state.sets.has(id / REPLICAS)
                || self.is_up(id) && self.members[id].store.state.index == state.index
        };
        let is_cut = |group| {
            self.leader(group).is_some() && state.cuts[group].entries == self.logs.groups[group].len()
        };
        self.is_home_led
            && self.has_no_requests()
            && home.across.is_empty()
            && home.in_flight.is_empty()
            && home.set_changes.is_empty()
            && state.job.0.is_empty()
            && state.standing.is_empty()
            && state.groups().iter().all(is_cut)
            && (0..self.members.len()).all(has_applied)
    }
}
