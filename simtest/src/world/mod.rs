//! The simulated world: clients and the members of a cluster run as simulated processes on one thread, with
//! virtual time, a network and disks.
//!
//! READING ORDER
//! 1. [`plan`]: the description of a run.
//! 2. [`system`] and `process`: simulated time and processes.
//! 3. `network`, `disk`, `member`, and the `computer` that a member runs on.
//! 4. [`run`]: the main loop. `trace` logs its events, and `coverage` counts them.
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

mod aim;
mod availability;
mod compression;
mod computer;
mod coverage;
mod dice;
mod disk;
mod installs;
mod leaders;
mod member;
mod mover;
mod network;
mod noise;
mod operator;
mod panics;
pub mod plan;
mod process;
mod range_policy;
mod remains;
mod repair;
mod repairable;
mod sets;
mod shards;
pub mod system;
mod trace;
mod wiped;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde::Serialize;
use server_base::settings::Settings;
use tonic::transport::{Channel, Endpoint};

use crate::checkers::{self, Judge, Judged, Violation};
use crate::client::balancer::Balancer;
use crate::client::{Client, Token};
use crate::history::History;
use crate::model::refuse;
use crate::op::{Answer, Delete, Put, Range, Request};
use crate::settings;
use crate::tally::Tally;
use crate::workload::noise::{Setup, Stage};
use crate::workload::{self, Operations, REQUEST_BYTES_MAX, Session, recovery};
use aim::Aims;
pub use availability::Scenario;
use computer::Computer;
pub use coverage::Coverage;
use dice::Dice;
use disk::{Cut, Ordered};
use leaders::Leaders;
use member::Duties;
use mover::Mover;
pub use network::Delays;
use network::{Host, Network, Port};
use noise::Noise;
use operator::{Operator, Order, Replacement};
pub use plan::Plan;
use plan::{Fault, Timed};
use process::Process;
use remains::{Found, Remains};
use sets::{SET_SIZE, Schedule, Sets};
pub use trace::Trace;

/// The initial split keys between raft groups. They divide the keys of both workload profiles.
const BOUNDARIES: &str =
    "/registry/events/,/registry/leases/,/registry/m,/registry/pods/,/registry/s,a,b,c,d,e,f,g,h,m";
/// The clients' host. Members have the hosts from 1 on.
const CLIENTS: Host = 0;
/// How long members may take to converge once faults have ended.
const ALIKE_MS: u64 = 20_000;
/// How long puts may still fail with NOSPACE after all keys are deleted and compacted.
const FREE_MS: u64 = 20_000;
/// Simulated time after the last operation by which everything must have ended, milliseconds.
const END_MS: u64 = 120_000;

/// The space that the log reserves for use when the disk is full.
const RESERVE_BYTES: u64 = 1 << 20;

/// How long the operator takes to notice a lost disk. It must act before the empty member stops waiting for
/// its peers and serves clients.
const NOTICED_MS: u64 = 4_000;

/// The scrub interval, short enough to find corruption within a run.
const SCRUB: Duration = Duration::from_secs(2);

/// Bit rot that lasts this long leaves time for a scrub to find it and for a peer to repair it.
const LASTING_ROT_MS: u64 = 3 * SCRUB.as_millis() as u64;

/// The interval at which the leader compares the members' data.
const COMPARE_MS: u64 = 3_000;

/// Keys in a part of a large deletion, and in a slice of a move: a few keys already need several.
const PART_KEYS: usize = 2;

/// The downtime of an immediate restart.
const RESTART_MS: u64 = 100;

/// The result of one simulated run.
#[derive(Debug, Serialize)]
pub struct Report {
    /// The plan's seed.
    pub seed: u64,
    /// The hash of the trace, which is equal for equal plans.
    pub digest: String,
    /// Number of lines in the trace.
    pub lines: u64,
    /// Simulated time, milliseconds.
    pub simulated_ms: u64,
    /// Counts of the clients' requests, outcomes and watch events.
    #[serde(flatten)]
    pub tally: Tally,
    /// How often each fault and notable event occurred.
    pub coverage: Coverage,
    /// The number of checks performed for each guarantee.
    pub judged: Judged,
    /// The violations that the checkers found.
    pub violations: Vec<Violation>,
    /// A failure outside the history checkers, such as a timeout, a panic or diverged members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// The last events of the trace; empty if the run passed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<String>,
}

impl Report {
    /// Whether the run passed, with no violation and no failure.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.violations.is_empty() && self.failure.is_none()
    }
}

/// Runs the scenario's plan and, if that passes, its phases: retention, copy, lease time, aimed rounds and
/// availability. A repair world runs its own rounds instead, and then its copy phase.
///
/// The calling thread must be new, and the process must have run no other world.
#[must_use]
pub fn run(scenario: &Scenario, trace: &Trace) -> Report {
    system::begin(scenario.plan.seed);
    panics::watch();
    let mut world = World::new(&scenario.plan, trace.clone());
    let Some(rounds) = &scenario.repair else { return run_phases(world, scenario, trace) };
    let checked = world.check_repair(rounds).and_then(|()| {
        let Some(phase) = &scenario.copy else { return Ok(()) };
        world.stop_members()?;
        world.check_copy(phase)
    });
    report(world, Vec::new(), or_panic(checked).err())
}

fn run_phases(mut world: World, scenario: &Scenario, trace: &Trace) -> Report {
    let plan = &scenario.plan;
    world.schedule_aims(&scenario.aims);
    let (history, remains, mut failure) = match world.run() {
        Ok((history, remains)) => (history, remains, None),
        Err(failure) => (History::default(), None, Some(failure)),
    };
    failure = panicked().or(failure);
    let options = checkers::Options {
        faults_end: Duration::from_millis(plan.calm_ms.max(world.replaced_ms)),
        several_members: plan.members > 1,
        full: [plan.full(), world.aims.full.clone()].concat(),
        has_quota: plan.quota_bytes.is_some(),
        members_change: plan.changes_members(),
        request_bytes_max: Some(plan.request_bytes_max.unwrap_or(REQUEST_BYTES_MAX)),
        ..checkers::Options::default()
    };
    let mut judge = Judge::new(options)
        .with_watch_headers()
        .with_noise(world.noise.as_ref().map(|noise| noise.facts(plan)));
    let mut violations =
        if failure.is_none() && !plan.recovers { judge.window(&history) } else { Vec::new() };
    let mut judged = judge.judged().clone();
    let recovered = std::mem::take(&mut *world.recovered.lock());
    violations.extend(checkers::recovery::check(&recovered.observations, &mut judged));
    world.coverage.count_many("rejected_unconfirmed", recovered.unconfirmed);
    for observation in &recovered.observations {
        trace.line("client", format_args!("{observation:?}"));
    }
    if let Some(remains) = remains
        && violations.is_empty()
        && let Err(wrong) = remains.judge(&history, &judge, &mut world.coverage)
    {
        failure = Some(wrong);
    }
    world.coverage.note(&history, &plan.full());
    if let Some(noise) = &world.noise {
        world.coverage.add(&noise.coverage(plan, &history));
    }
    if let Some(schedule) = &world.schedule {
        world.coverage.add(&schedule.sets.coverage(&history));
    }
    for operation in &history.operations {
        trace.line("client", format_args!("{operation:?}"));
    }
    if violations.is_empty() && failure.is_none() {
        failure = run_later_phases(&mut world, scenario, &mut judged, &mut violations).err();
    }
    let mut tally = Tally::default();
    tally.add(&history);
    Report { tally, judged, ..report(world, violations, failure) }
}

/// Runs the phases that follow the plan, up to the first failure. Only the last one finds `violations`.
fn run_later_phases(
    world: &mut World,
    scenario: &Scenario,
    judged: &mut Judged,
    violations: &mut Vec<Violation>,
) -> Result<(), String> {
    if let Some(phase) = &scenario.retention {
        or_panic(world.check_retention(phase))?;
    }
    if let Some(phase) = &scenario.copy {
        or_panic(world.check_copy(phase))?;
    }
    if let Some(phase) = &scenario.lease_time {
        or_panic(world.check_lease_time(phase))?;
    }
    if !scenario.rounds.is_empty() {
        or_panic(world.check_rounds(&scenario.rounds))?;
    }
    let Some(phase) = &scenario.availability else { return Ok(()) };
    or_panic(world.check_availability(phase, judged).map(|found| *violations = found))
}

/// The first panic, if there was one, and otherwise `result`.
fn or_panic(result: Result<(), String>) -> Result<(), String> {
    panicked().map_or(result, Err)
}

fn panicked() -> Option<String> {
    panics::first().map(|panic| format!("something panicked: {panic}"))
}

/// The report of a world that has ended, without the counts of its history.
fn report(world: World, violations: Vec<Violation>, failure: Option<String>) -> Report {
    let (digest, lines) = world.trace.digest();
    let is_good = violations.is_empty() && failure.is_none();
    Report {
        seed: world.plan.seed,
        digest: format!("{digest:016x}"),
        lines,
        simulated_ms: system::now_ms(),
        tally: Tally::default(),
        coverage: world.coverage,
        judged: Judged::new(),
        violations,
        failure,
        events: if is_good { Vec::new() } else { world.trace.recent() },
    }
}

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

/// The clients' history, or the error from their final checks. `None` while they run.
type Seen = Arc<Mutex<Option<Result<History, String>>>>;

/// How administrators reach members: as root, once authentication is on.
#[derive(Clone)]
struct Access {
    network: Network,
    root: Token,
    bursts: workload::Bursts,
    trace: Trace,
}

impl Access {
    fn client(&self, host: Host) -> Client {
        Client::with_token(self.channel(host), self.root.clone())
    }

    /// A client that balances over `members`, which are counted from 0.
    fn balancer(&self, members: &[usize]) -> Balancer {
        let network = self.network.clone();
        Balancer::new(members, self.root.clone(), move |member| {
            let network = network.clone();
            async move { network.connect(CLIENTS, member + 1, Port::Client).await }
        })
    }

    /// A new channel to each of the first `members` hosts.
    fn channels(&self, members: usize) -> Vec<Channel> {
        (1..=members).map(|host| self.channel(host)).collect()
    }

    /// A channel to `host` that connects lazily and reconnects after failures.
    fn channel(&self, host: Host) -> Channel {
        let (network, connect_timeout) =
            (self.network.clone(), self.network.connect_delay() + Duration::from_secs(1));
        let connector = tower::service_fn(move |_: http::Uri| {
            let network = network.clone();
            async move { network.connect(CLIENTS, host, Port::Client).await.map(TokioIo::new) }
        });
        Endpoint::from_static("http://member")
            .connect_timeout(connect_timeout)
            .http2_keep_alive_interval(Duration::from_secs(10))
            .keep_alive_timeout(Duration::from_secs(5))
            .keep_alive_while_idle(true)
            .connect_with_connector_lazy(connector)
    }
}

/// The end of a fault.
#[derive(Debug, PartialEq, Eq)]
enum End {
    DiskTimes(usize),
    Delays,
    /// The links that a fault has cut, from one host to another.
    Cut(Vec<(Host, Host)>),
    Rot(usize),
    Full(usize),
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

    fn begin(&mut self, timed: &Timed) {
        let (at, is_alone) = (timed.member, self.members.len() == 1);
        let Some(member) = self.members.get_mut(at) else { return };
        let host = member.host;
        self.trace.event("fault", format_args!("member {at}: {:?}", timed.fault));
        match timed.fault {
            Fault::PowerCut { after, in_table, down_ms } => {
                member.order_power_cut(after, in_table, down_ms);
            }
            Fault::Kill { after, down_ms } => member.disk.order(Ordered::new(Cut::Kill, after, down_ms)),
            Fault::Stop { down_ms } => member.stop(down_ms),
            Fault::Pause { ms } => {
                self.coverage.count("pauses");
                member.pause_until(self.now_ms + ms);
            }
            Fault::FailWrite { after } => member.disk.fail_write_after(after),
            Fault::FailSync { after } => member.disk.fail_sync_after(after),
            Fault::FailRead { after } => member.disk.fail_read_after(after),
            Fault::SlowDisk { ms, times } => {
                member.set_disk_times(times);
                self.later(ms, End::DiskTimes(at));
            }
            Fault::Rot { bits, ms, restart } => {
                if ms >= LASTING_ROT_MS {
                    member.rot_value(bits, &mut self.coverage);
                } else {
                    member.rot(bits, restart && is_alone, &mut self.coverage);
                }
                if restart {
                    member.stop(RESTART_MS);
                }
                self.later(ms, End::Rot(at));
            }
            Fault::FullDisk { ms, room_bytes } => {
                self.coverage.count("full_disks");
                member.disk.set_room(Some(room_bytes));
                self.later(ms, End::Full(at));
            }
            Fault::WallClock { by_ms } => system::jump_wall(by_ms),
            Fault::Cut { to_member, ms } => {
                self.coverage.count("network_cuts");
                self.cut(vec![if to_member { (CLIENTS, host) } else { (host, CLIENTS) }], ms);
            }
            Fault::Apart { deaf, mute, ms } => {
                self.coverage.count("members_apart");
                self.cut(self.peer_links(host..=host, deaf, mute), ms);
            }
            Fault::SetApart { deaf, mute, ms } => {
                self.coverage.count("sets_apart");
                self.cut(self.peer_links(sets::hosts_of(sets::set_of(host)), deaf, mute), ms);
            }
            Fault::CrashInMove { role, outage, down_ms } => {
                if let Some(schedule) = &mut self.schedule {
                    schedule.crash_in_move(at, role, outage, down_ms);
                }
            }
            Fault::SlowNetwork { ms, delays } => {
                self.network.set_delays(delays);
                self.later(ms, End::Delays);
            }
            Fault::Reset => self.network.reset_all(host),
            Fault::Replace { lost, learner, away_ms } => self.replace(at, lost, learner, away_ms),
            Fault::Blackout { outage, down_ms } => {
                self.coverage.count("blackouts");
                let count = self.members.len();
                for step in 0..count {
                    let down_ms = if step < ((count - 1) / 2).max(1) { RESTART_MS } else { down_ms };
                    self.members[(at + step) % count].black_out(
                        outage,
                        self.now_ms,
                        down_ms,
                        &mut self.coverage,
                    );
                }
            }
        }
    }

    /// Starts to replace a member, unless it may hold the last copy of some data.
    fn replace(&mut self, at: usize, is_lost: bool, as_learner: bool, away_ms: u64) {
        let has_no_data = |member: &Computer| member.is_copying() || member.is_to_come();
        if !self.plan.changes_members() || self.operator.is_some() || self.members.iter().any(has_no_data) {
            return;
        }
        if self.members[at].is_dismantled() || self.schedule.as_ref().is_some_and(Schedule::changes_members) {
            return;
        }
        // A member that has the others' consent to discard its store relies on this disk before it starts
        // copying.
        let may_discard = |(other, member): (usize, &Computer)| other != at && member.has_rot();
        if is_lost && self.members.iter().enumerate().any(may_discard) {
            return;
        }
        let task = Replacement {
            host: self.members[at].host,
            noticed: Duration::from_millis(if is_lost { NOTICED_MS } else { 0 }),
            as_learner,
            away: Duration::from_millis(away_ms),
        };
        self.members[at].part();
        if is_lost {
            self.coverage.count("disks_lost");
            // A sole founder must stay down: with an empty disk it would bootstrap a new cluster.
            self.members[at].lose_disk(self.now_ms, self.plan.founders() > 1 || at > 0);
        }
        self.employ(task);
    }

    fn employ(&mut self, task: Replacement) {
        let hosts = if self.schedule.is_some() {
            sets::hosts_of(sets::set_of(task.host))
        } else {
            1..=self.members.len()
        };
        self.operator = Some(Operator::start(self.now_ms, &self.access, hosts, task));
        self.replacing.store(true, Ordering::Relaxed);
    }

    /// Runs the operator for a tick and executes its orders. If there is none, starts one for the next
    /// joiner.
    fn operate(&mut self) {
        let Some(operator) = &self.operator else {
            // With replica sets, the schedule adds the members of a set together instead.
            if let Some(joiner) =
                self.members.iter().find(|member| member.is_to_come() && self.schedule.is_none())
            {
                self.employ(Replacement::at_once(joiner.host, false));
            }
            return;
        };
        let at = operator.host - 1;
        for order in operator.tick(self.now_ms) {
            self.trace.event("world", format_args!("replacing member {at}: {order:?}"));
            match order {
                Order::Begin(origin) => {
                    // A new member installs its store in the same way as one that fell too far behind.
                    self.coverage.count("installs");
                    self.members[at].begin_anew(self.now_ms, *origin);
                }
                Order::Done => {
                    self.coverage.count("members_replaced");
                    self.coverage
                        .count_if("members_replaced_in_a_later_set", self.members[at].is_in_a_later_set());
                    self.replaced_ms = self.now_ms;
                    self.operator = None;
                    let more = self.members.iter().any(Computer::is_to_come);
                    self.replacing.store(more, Ordering::Relaxed);
                    return;
                }
            }
        }
    }

    /// The links from the other members to `hosts` if `deaf`, and those back if `mute`.
    fn peer_links(&self, hosts: RangeInclusive<Host>, deaf: bool, mute: bool) -> Vec<(Host, Host)> {
        let mut links = Vec::new();
        for outside in self.members.iter().map(|member| member.host).filter(|host| !hosts.contains(host)) {
            for inside in hosts.clone() {
                links.extend(deaf.then_some((outside, inside)));
                links.extend(mute.then_some((inside, outside)));
            }
        }
        links
    }

    /// Begins or ends a cut of each of `links`.
    fn set_cuts(&self, links: &[(Host, Host)], cut: bool) {
        links.iter().for_each(|(from, to)| self.network.set_cut(*from, *to, cut));
    }

    /// Cuts `links` for `ms`.
    fn cut(&mut self, links: Vec<(Host, Host)>, ms: u64) {
        self.set_cuts(&links, true);
        self.later(ms, End::Cut(links));
    }

    /// Schedules the end of a fault after `ms`, or at `calm_ms` if that is earlier.
    fn later(&mut self, ms: u64, end: End) {
        let due = (self.now_ms + ms).min(self.plan.calm_ms);
        self.ends.insert((due, self.faults.len()), end);
    }

    fn end(&mut self, end: End) {
        self.trace.event("fault", format_args!("end of {end:?}"));
        match end {
            End::Cut(links) => self.set_cuts(&links, false),
            // Faults of one kind that overlap last until the last of them ends.
            end if self.ends.values().any(|later| *later == end) => {}
            End::DiskTimes(at) => self.members[at].set_disk_times(self.plan.disk),
            End::Delays => self.network.set_delays(self.plan.network),
            End::Full(at) => self.members[at].disk.set_room(None),
            End::Rot(at) => {
                let is_alone = self.members.len() == 1;
                self.members[at].repair(self.now_ms, is_alone, &mut self.coverage);
            }
        }
    }
}

/// The production settings for the member on `host`, with the plan's sizes.
fn settings_of(plan: &Plan, host: Host) -> Settings {
    let mut flags = Vec::new();
    if plan.members > 1 {
        let listed = |host: Host| format!("m{host}={}", member::peer_url(host));
        // A joiner gets the real member list once it has been added.
        let all: Vec<String> = (1..=plan.founders().max(host)).map(listed).collect();
        let (all, url) = (all.join(","), member::peer_url(host));
        flags.push(format!("--name=m{host}"));
        flags.push(format!("--initial-cluster={all}"));
        flags.push(format!("--initial-advertise-peer-urls={url}"));
        flags.push(format!("--listen-peer-urls={url}"));
    }
    if plan.recovers {
        flags.push("--bcrypt-cost=4".to_owned());
    }
    if plan.sets > 1 && plan.joiners == 0 {
        flags.push(format!("--replication-factor={SET_SIZE}"));
    }
    if plan.groups > 1 {
        flags.push(format!("--raft-groups={}", plan.groups));
        let more = if plan.noisy { format!(",{}", noise::BOUNDARY) } else { String::new() };
        flags.push(format!("--raft-boundaries={BOUNDARIES}{more}"));
    }
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let mut settings = settings::of_flags(&flags).expect("the program starts with these flags");
    if let Some(most) = plan.request_bytes_max {
        settings.max_request_bytes = most;
    }
    if let Some(quota) = plan.quota_bytes {
        settings.quota_bytes = i64::try_from(quota).expect("a quota is small");
    }
    settings.engine.log.segment_bytes = plan.sizes.segment_bytes;
    settings.engine.log.tail_bytes = plan.sizes.tail_bytes;
    settings.engine.log.reserve_bytes = RESERVE_BYTES;
    settings.engine.log.prepare_after_bytes = u64::from(plan.sizes.segment_bytes) / 2;
    settings.engine.memtable_bytes_max = plan.sizes.memtable_bytes;
    settings.engine.log_bytes_max_since_flush = 4 * u64::from(plan.sizes.segment_bytes);
    settings.engine.block_cache_bytes = plan.sizes.block_cache_bytes;
    // Keep no extra log, so that a member that is down while a segment fills needs an install.
    settings.kept_log_bytes = if plan.keeps_whole_log() == Some(host - 1) { u64::MAX } else { 0 };
    settings.compare_ms = COMPARE_MS;
    if plan.members > 1 {
        // Scrub often, so that corruption is found and repaired from a peer.
        settings.scrub_interval = SCRUB;
    }
    settings.part_keys = PART_KEYS;
    settings
}

/// The clients of the plan, which run before any other phase.
struct MainClients {
    plan: Plan,
    access: Access,
    noise: Option<Arc<Noise>>,
    sets: Option<Sets>,
    replacing: Arc<AtomicBool>,
    recovered: Arc<Mutex<recovery::Seen>>,
}

impl MainClients {
    async fn run(self, seen: Seen) {
        let history = if self.plan.recovers { self.recover().await } else { self.ask().await };
        *seen.lock() = Some(history);
    }

    /// Runs the plan's clients, and then checks that all members have the same data.
    async fn ask(self) -> Result<History, String> {
        let MainClients { plan, access, noise, sets, replacing, .. } = self;
        let mut options = workload::Options {
            clients: u32::try_from(plan.clients.len()).expect("a few clients"),
            watchers: plan.watchers,
            keepers: plan.keepers,
            request_bytes_max: plan.request_bytes_max.unwrap_or(REQUEST_BYTES_MAX),
            duration: Duration::from_millis(plan.duration_ms),
            pause_max: Duration::from_millis(plan.pause_max_ms),
            ..workload::Options::default()
        };
        if sets.is_some() {
            options.request_timeout = sets::REQUEST_TIMEOUT;
        }
        let channels = access.channels(plan.members);
        let operations = Operations::Given(plan.clients.clone());
        let setup = noise.as_ref().map(|noise| Setup {
            channels: access.channels(plan.members),
            modest_channels: access.channels(plan.members),
            stage: noise.stage.clone(),
            faults_end: Duration::from_millis(plan.calm_ms),
        });
        let session = Session::new(channels.clone(), plan.profile, plan.seed, options)
            .with_noise(setup)
            .with_readers(plan.has_readers())
            .with_bursts(access.bursts);
        let mut history = session.run(operations).await;
        until_replaced(&replacing).await;
        let mut usage = Ok(());
        if let Some(noise) = noise {
            history.mark_shed_as_rejected();
            if history.final_revision.is_some() {
                usage = noise.compare_usage(Client::new(channels[0].clone()), plan.members).await;
            }
        }
        let members = || channels.iter().cloned().map(Client::new).collect();
        let well = match history.final_revision {
            _ if replacing.load(Ordering::Relaxed) => Err("a member cannot be replaced".to_owned()),
            Some(revision) => {
                // After ignored syncs the recovered store is compared with the history, so no unrecorded
                // write may follow.
                let frees = plan.quota_bytes.is_some() && plan.lies_from_ms.is_none();
                check_end(members(), revision, sets, frees).await
            }
            // The checkers report the failed final read.
            None => Ok(()),
        };
        well.and(usage).map(|()| history)
    }

    /// Runs the clients of a recovery world to their end; then every member must serve again, and have the
    /// same data.
    async fn recover(self) -> Result<History, String> {
        let MainClients { plan, access, sets, replacing, recovered, .. } = self;
        let duration = Duration::from_millis(plan.duration_ms);
        let seen =
            recovery::run(access.channels(plan.members), access.root.clone(), plan.seed, duration).await;
        *recovered.lock() = seen;
        until_replaced(&replacing).await;
        let well = match access.client(1).get("any", false).await {
            _ if replacing.load(Ordering::Relaxed) => Err("a member cannot be replaced".to_owned()),
            Ok((header, _)) => {
                let members = (1..=plan.members).map(|host| access.client(host)).collect();
                check_end(members, header.revision, sets, false).await
            }
            Err(status) => Err(format!("the last read failed: {status}")),
        };
        well.map(|()| History::default())
    }
}

/// Waits up to `ALIKE_MS` for a member replacement to finish.
async fn until_replaced(replacing: &AtomicBool) {
    let begun = system::now_ms();
    while replacing.load(Ordering::Relaxed) && system::now_ms() - begun < ALIKE_MS {
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Checks the members after the clients have finished at `revision`. With `frees`, also deletes all keys and
/// checks that this frees the quota.
async fn check_end(
    members: Vec<Client>,
    revision: i64,
    sets: Option<Sets>,
    frees: bool,
) -> Result<(), String> {
    let first = members[0].clone();
    alike(members.clone(), revision).await?;
    if let Some(sets) = &sets {
        sets.check_paused(first.clone()).await?;
    }
    if frees {
        comes_free(members).await?;
    }
    match sets {
        Some(sets) => sets.check_finished(first).await,
        None => Ok(()),
    }
}

/// Waits until all members have reached `revision`, and compares their HashKV responses.
async fn alike(mut members: Vec<Client>, revision: i64) -> Result<(), String> {
    let (begun, mut request) = (system::now_ms(), Request::Hash { revision });
    loop {
        let mut hashes = Vec::new();
        for member in &mut members {
            let asked = tokio::time::timeout(Duration::from_secs(1), member.ask(&request)).await;
            hashes.push(match asked {
                Err(_) => Err("no answer".to_owned()),
                Ok(Err(refusal)) => Err(refusal.text),
                Ok(Ok(Answer::Hash(answer))) if answer.hash_revision != revision => {
                    Err(format!("{answer:?}"))
                }
                Ok(Ok(Answer::Hash(answer))) => Ok((answer.hash, answer.compacted)),
                Ok(Ok(other)) => Err(format!("{other:?} is no hash")),
            });
        }
        let known: Vec<(u32, i64)> = hashes.iter().filter_map(|hash| hash.clone().ok()).collect();
        // Hashes are comparable only at the same compaction revision.
        let is_comparable = known.len() == members.len() && known.iter().all(|hash| hash.1 == known[0].1);
        if is_comparable && known.iter().all(|hash| hash.0 == known[0].0) {
            return Ok(());
        }
        if is_comparable || system::now_ms() - begun > ALIKE_MS {
            return Err(format!("members differ at revision {revision}: {hashes:?}"));
        }
        if known.len() == members.len() && known.iter().any(|hash| hash.1 == revision) {
            // As in etcd, a member may keep returning the hash from before the compaction to this revision.
            // Requesting the current revision avoids that.
            request = Request::Hash { revision: 0 };
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Deletes everything and compacts; then there must be room for a put.
async fn comes_free(members: Vec<Client>) -> Result<(), String> {
    let mut member = members[0].clone();
    let begun = system::now_ms();
    let Range { key, range_end, .. } = Range::everything();
    let put = Put { key: Bytes::from_static(b"room"), ..Put::default() };
    let mut ask = vec![Request::Put(put), Request::Delete(Delete { key, range_end, prev_kv: false })];
    while let Some(request) = ask.last() {
        match member.ask(request).await {
            // Compact to the deletion's revision, so that the old versions are dropped.
            Ok(Answer::Delete(deleted)) => {
                ask.pop();
                ask.push(Request::Compact { revision: deleted.revision, physical: false });
            }
            Ok(_) => drop(ask.pop()),
            // A client, or an attempt whose response was lost, has already compacted this far.
            Err(refusal) if refusal == refuse::compacted() => drop(ask.pop()),
            Err(refusal) if system::now_ms() - begun > FREE_MS => {
                let mut told = Vec::new();
                for mut member in members {
                    told.push((member.ask(&Request::Status).await, member.ask(&Request::Alarms).await));
                }
                return Err(format!("the quota does not come free: {request:?}: {}; {told:?}", refusal.text));
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(200)).await,
        }
    }
    Ok(())
}
