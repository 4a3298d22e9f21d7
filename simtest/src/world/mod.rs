//! The simulated world: clients and the members of a cluster run as simulated processes on one thread, with
//! virtual time, a network and disks.
//!
//! READING ORDER
//! 1. [`plan`]: the description of a run.
//! 2. [`system`] and `process`: simulated time and processes.
//! 3. `network`, `disk`, `member`, its `settings`, and the `computer` that a member runs on.
//! 4. This file: the main loop, which drives the `clients`, the `faults` and the `operator`. `trace` logs its
//!    events, and `coverage` counts them. [`run`]: the `phases` of a run, and its report.
//! 5. `remains`: recovery after ignored syncs. `installs`: what a new store must keep. `repairable`: targets
//!    for lasting bit rot. `wiped`: members that lost their disks.
//! 6. `aim`: faults that are tied to events. `noise`: overload. `sets`: several replica sets. `availability`:
//!    the last phases, in which requests are timed. `repair`: worlds with lasting corruption.
//!
//! INVARIANTS
//! * A run depends only on its [`Scenario`]. In a binary that takes its clocks and random bytes from
//!   [`system`], two runs have the same trace, byte for byte.
//! * One thread runs everything, and each OS process runs one world. Otherwise the thread-local and global
//!   state of libraries would carry over.

mod access;
mod aim;
mod availability;
mod clients;
mod compression;
mod computer;
mod coverage;
mod dice;
mod disk;
mod faults;
mod installs;
mod leaders;
mod member;
mod mover;
mod network;
mod noise;
mod operator;
mod panics;
mod phases;
pub mod plan;
mod process;
mod range_policy;
mod remains;
mod repair;
mod repairable;
mod sets;
mod settings;
mod shards;
pub mod system;
mod trace;
mod wiped;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::Mutex;

use crate::client::Token;
use crate::history::History;
use crate::workload::noise::Stage;
use crate::workload::recovery;
use access::Access;
use aim::Aims;
pub use availability::Scenario;
use clients::{MainClients, Seen};
use computer::Computer;
pub use coverage::Coverage;
use dice::Dice;
use faults::End;
use leaders::Leaders;
use member::Duties;
use mover::Mover;
pub use network::Delays;
use network::{Host, Network};
use noise::Noise;
use operator::Operator;
pub use phases::{Report, run};
pub use plan::Plan;
use plan::Timed;
use process::Process;
use remains::{Found, Remains};
use sets::{Schedule, Sets};
use settings::settings_of;
pub use trace::Trace;

/// The clients' host. Members have the hosts from 1 on.
const CLIENTS: Host = 0;
/// How long members may take to converge once faults have ended.
const ALIKE_MS: u64 = 20_000;
/// Simulated time after the last operation by which everything must have ended, milliseconds.
const END_MS: u64 = 120_000;

/// The scrub interval, short enough to find corruption within a run.
const SCRUB: Duration = Duration::from_secs(2);

/// Bit rot that lasts this long leaves time for a scrub to find it and for a peer to repair it.
const LASTING_ROT_MS: u64 = 3 * SCRUB.as_millis() as u64;

/// Keys in a part of a large deletion, and in a slice of a move: a few keys already need several.
const PART_KEYS: usize = 2;

/// The downtime of an immediate restart.
const RESTART_MS: u64 = 100;

struct World {
    plan: Plan,
    now_ms: u64,
    /// The simulated time at which the run times out.
    limit_ms: u64,
    network: Network,
    /// The member at index `i` runs on host `i + 1`.
    members: Vec<Computer>,
    clients: Process,
    /// What the clients saw, once they have ended.
    history: Seen,
    /// What the clients saw in a recovery world, which uses this field instead of `history`.
    recovered: Arc<Mutex<recovery::Seen>>,
    access: Access,
    /// The member replacement in progress, if any.
    operator: Option<Operator>,
    /// Signals to the clients that a replacement is in progress.
    replacing: Arc<AtomicBool>,
    /// The client that moves ranges between raft groups, if the plan has one.
    mover: Option<Mover>,
    noise: Option<Arc<Noise>>,
    /// The last stage of the noise that the world has acted on.
    stage: Stage,
    /// The scheduled changes to the replica sets, if there are several.
    schedule: Option<Schedule>,
    /// When a member was last replaced.
    replaced_ms: u64,
    /// The pending faults, latest first, so that the next one can be popped.
    faults: Vec<Timed>,
    /// Ends of faults, by when they are due.
    ends: BTreeMap<(u64, usize), End>,
    aims: Aims,
    coverage: Coverage,
    leaders: Leaders,
    trace: Trace,
}

impl World {
    fn new(plan: &Plan, trace: Trace) -> World {
        let dice = Dice::new(plan.seed);
        let network = Network::new(dice.apart(2), plan.network, trace.clone());
        let noise = (plan.noisy && !plan.recovers).then(Noise::new);
        let access = Access {
            network: network.clone(),
            root: Token::default(),
            bursts: Default::default(),
            trace: trace.clone(),
        };
        let sets = (plan.sets > 1).then(|| Sets::new(access.bursts.clone(), trace.clone()));
        let duties = Duties {
            noise: noise.clone(),
            sets_range_policy: plan.has_mover(),
            sets: sets.clone(),
            ..Duties::default()
        };
        let member = |host: Host| {
            let mut settings = settings_of(plan, host);
            settings.dialer = member::dialer(&network, host);
            settings.compression = compression::options(plan, host);
            settings.shards_max = shards::count(plan, host);
            let dice = if host == 1 { dice.apart(3) } else { dice.apart(1_000 + host as u64) };
            let founds = host <= plan.founders();
            let mut computer =
                Computer::new(host, founds, settings, plan.disk, dice, network.clone(), trace.clone());
            computer.duties = duties.clone();
            computer
        };
        let members = (1..=plan.members).map(member).collect();
        let (history, recovered) = (Seen::default(), Arc::default());
        let replacing = Arc::new(AtomicBool::new(plan.founders() < plan.members));
        let clients = MainClients {
            plan: plan.clone(),
            access: access.clone(),
            noise: noise.clone(),
            sets: sets.clone(),
            replacing: Arc::clone(&replacing),
            recovered: Arc::clone(&recovered),
        };
        let clients = Process::start(0, clients.run(Arc::clone(&history)));
        let mover = plan.has_mover().then(|| Mover::start(&access, plan.members, plan.groups, dice.apart(5)));
        let mut faults = plan.faults.clone();
        faults.sort_by_key(|timed| std::cmp::Reverse(timed.at_ms));
        World {
            plan: plan.clone(),
            now_ms: 0,
            limit_ms: plan.duration_ms + END_MS,
            network,
            members,
            clients,
            history,
            recovered,
            access,
            operator: None,
            mover,
            noise,
            stage: Stage::NoPolicy,
            schedule: sets.map(|sets| Schedule::new(plan, sets)),
            replacing,
            replaced_ms: 0,
            faults,
            ends: BTreeMap::new(),
            aims: Aims::default(),
            coverage: Coverage::default(),
            leaders: Leaders::default(),
            trace,
        }
    }

    /// Runs until the clients finish, then stops the members and checks their files. If a single member's
    /// disk has ignored syncs, cuts its power instead and records how it recovers.
    fn run(&mut self) -> Result<(History, Option<Remains>), String> {
        let history = self.until("the clients end", |world| world.history.lock().take())??;
        self.stop_mover();
        self.trace.event("world", format_args!("the clients have ended"));
        if let Some(from_ms) = self.plan.lies_from_ms {
            return Ok((history, Some(self.remains(from_ms)?)));
        }
        self.shut_down()?;
        for member in self.members.iter().filter(|member| !member.is_dismantled()) {
            let left = engine::check::check(&member.disk.contents(), &mut |_| {});
            let damages = left.map_err(|error| format!("what a member left: {error}"))?.damages;
            if !damages.is_empty() {
                return Err(format!("a member left damage: {damages:?}"));
            }
        }
        Ok((history, None))
    }

    /// Stops all members cleanly.
    fn shut_down(&mut self) -> Result<(), String> {
        self.members.iter_mut().for_each(|member| member.stop(END_MS));
        self.wait("the members end", |world| world.members.iter().all(Computer::is_off))
    }

    /// Cuts the power of a disk that has ignored syncs since `from_ms`, and records whether the member
    /// restarts and what it serves.
    fn remains(&mut self, from_ms: u64) -> Result<Remains, String> {
        self.members[0].forget(self.now_ms, &mut self.coverage);
        let read = Arc::new(Mutex::new(None));
        self.clients = Process::start(self.now_ms, remains::read(self.access.clone(), Arc::clone(&read)));
        self.until("the member refuses or serves what is left", |world| {
            let refusal = world.members[0].refusal().map(|reason| Found::Refused(reason.to_owned()));
            refusal.or_else(|| read.lock().take().map(Found::Served))
        })
        .map(|found| Remains { synced: Duration::from_millis(from_ms), found })
    }

    /// Advances the world until `done` returns `Some`. `what` describes the condition in the timeout error.
    fn until<T>(&mut self, what: &str, mut done: impl FnMut(&mut World) -> Option<T>) -> Result<T, String> {
        loop {
            if let Some(done) = done(self) {
                return Ok(done);
            }
            if self.now_ms >= self.limit_ms {
                return Err(format!("{} ms have passed before {what}", self.now_ms));
            }
            self.tick()?;
        }
    }

    /// Like [`World::until`], for a condition without a value.
    fn wait(&mut self, what: &str, mut is_done: impl FnMut(&mut World) -> bool) -> Result<(), String> {
        self.until(what, |world| is_done(world).then_some(()))
    }

    fn tick(&mut self) -> Result<(), String> {
        system::set_ms(self.now_ms);
        while let Some(timed) = self.faults.pop_if(|timed| timed.at_ms <= self.now_ms) {
            self.begin(&timed);
        }
        while let Some(end) = self.ends.first_entry().filter(|end| end.key().0 <= self.now_ms) {
            let end = end.remove();
            self.end(end);
        }
        if self.now_ms == self.plan.calm_ms {
            self.trace.event("world", format_args!("no more faults"));
            self.members.iter_mut().for_each(|member| member.disk.calm());
        }
        if Some(self.now_ms) == self.plan.lies_from_ms {
            self.trace.event("fault", format_args!("syncs do nothing from now on"));
            self.members[0].disk.set_lying(true);
        }
        self.network.deliver();
        for member in &mut self.members {
            member.tick(self.now_ms, &mut self.coverage)?;
        }
        self.follow_aims();
        if self.now_ms.is_multiple_of(member::TELL_MS) {
            self.leaders.sample(&self.members, &mut self.coverage);
            wiped::check(&self.members)?;
        }
        self.clients.tick(self.now_ms);
        if let Some(mover) = &self.mover {
            mover.tick(self.now_ms);
        }
        self.operate();
        self.follow_noise();
        self.follow_sets();
        self.now_ms += process::TICK_MS;
        Ok(())
    }

    fn stop_mover(&mut self) {
        if let Some(mover) = self.mover.take() {
            self.coverage.add(&mover.done());
        }
    }

    /// Sets the conditions of the stage that the noisy clients have reached.
    fn follow_noise(&mut self) {
        let Some(noise) = &self.noise else { return };
        let stage = *noise.stage.borrow();
        if std::mem::replace(&mut self.stage, stage) == stage {
            return;
        }
        self.trace.event("world", format_args!("noise: {stage:?}"));
        let (delays, times) = match stage {
            Stage::NoPolicy | Stage::Bursts | Stage::Settled => return,
            Stage::Settling => return self.stop_mover(),
            Stage::Storm => {
                noise.begin_storm();
                (noise::STORM_NETWORK, noise::STORM_DISK)
            }
            Stage::Over => {
                noise.end_storm();
                (self.plan.network, self.plan.disk)
            }
        };
        self.network.set_delays(delays);
        self.members.iter_mut().for_each(|member| member.set_disk_times(times));
    }
}
