//! The simulated member: the production engine, store and services, on the world's disk and network.
//!
//! It also runs the production lifecycle ([`live`]). Tasks replace the server's threads, and wait
//! for the simulated disk's latency before each step. Client and peer connections come from the world's
//! network.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use engine::disk::Disk;
use parking_lot::Mutex;
use raft::{Connection, Dialer, Spawner, Store};
use server_base::errors::ServeError;
use server_base::peers::dialer_over;
use server_base::settings::Settings;
use server_base::util::flag::{Flag, FlagPole};
use server_member::serve::{
    End, Host as Hardware, Keeper, Member, Port as Served, RepairPort, Start as Life, Urgency, live,
};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::availability;
use super::compression::Progress;
use super::dice::Dice;
use super::network::{Host, Listener, Network, Port};
use super::noise::Noise;
use super::plan::Times;
use super::range_policy;
use super::sets::Sets;
use super::shards;

/// How long open connections get to finish at a clean stop, as in the real server.
const DRAIN: Duration = Duration::from_secs(3);

/// The interval at which a member reports its status, in milliseconds.
pub(super) const TELL_MS: u64 = 50;

/// The status that a member reports to the world.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Told {
    pub(super) id: u64,
    /// The ID of the home group's leader; 0 if the member hears none.
    pub(super) leader: u64,
    /// Whether the member leads any raft group. Only reported in the availability phase of a world with
    /// replica sets.
    pub(super) leads_a_group: bool,
    /// The member's raft term, if it leads the home group.
    pub(super) leads_in: Option<u64>,
    /// The sum of the terms of the member's groups, which changes whenever one of the terms does.
    pub(super) terms: u64,
    /// How often the member truncated its log to replace conflicting entries.
    pub(super) cuts: u64,
    /// The number of corrupt values and entries that the member has repaired.
    pub(super) mended: u64,
    /// How often the member, as leader, found that the members' data differs.
    pub(super) differ: u64,
    /// The numbers of cross-group transactions that the member decided, and that it dropped on losing
    /// leadership.
    pub(super) across: (u64, u64),
    /// Bytes of log that the member retains only for others.
    pub(super) log_held_bytes: u64,
    pub(super) compression: Progress,
    pub(super) has_default_policies: bool,
    /// The number of actions that the member's range reconciler has taken, by kind.
    pub(super) range_actions: [u64; range_policy::COVERAGE.len()],
}

/// The state through which the world controls and observes a member's process.
#[derive(Debug)]
pub(super) struct Wire {
    /// The current minimum and maximum duration of a disk step.
    pub(super) disk_times: Mutex<Times>,
    pub(super) is_disk_stalled: watch::Sender<bool>,
    /// Raised to stop the process cleanly.
    pub(super) stop: FlagPole,
    /// Whether the member has started to accept client connections.
    pub(super) served: Mutex<bool>,
    /// The member's store, once it is open.
    pub(super) store: Mutex<Option<Store>>,
    /// Whether [`Told::leads_a_group`] is reported.
    reports_groups: Mutex<bool>,
    /// The member's latest status report.
    pub(super) told: Mutex<Told>,
    /// The process's result, once it has exited by itself or after `stop` was raised.
    pub(super) ended: Mutex<Option<Result<End, ServeError>>>,
}

impl Wire {
    pub(super) fn new(disk_times: Times) -> Arc<Wire> {
        Arc::new(Wire {
            disk_times: Mutex::new(disk_times),
            is_disk_stalled: watch::Sender::new(false),
            stop: FlagPole::new(),
            served: Mutex::default(),
            store: Mutex::default(),
            reports_groups: Mutex::default(),
            told: Mutex::default(),
            ended: Mutex::default(),
        })
    }
}

pub(super) struct Start {
    pub(super) settings: Settings,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) network: Network,
    pub(super) host: Host,
    pub(super) seed: u64,
    pub(super) wire: Arc<Wire>,
    pub(super) duties: Duties,
}

/// The tasks that a member's process runs for the world, beside the server.
#[derive(Clone, Default)]
pub(super) struct Duties {
    /// Sets the noisy world's policy, and reports the admission statistics.
    pub(super) noise: Option<Arc<Noise>>,
    /// Sets a range policy that splits, merges and moves ranges automatically.
    pub(super) sets_range_policy: bool,
    pub(super) resets_policies: bool,
    pub(super) layout: Option<Arc<availability::Layout>>,
    /// The shared state of a world with replica sets.
    pub(super) sets: Option<Sets>,
}

/// Runs the server's background work as tasks instead of threads, with the disk latency that the world sets.
struct Tasks {
    wire: Arc<Wire>,
    dice: Mutex<Dice>,
    spawners: Vec<Spawner>,
}

impl Hardware for Tasks {
    fn run(&self, _name: &'static str, _urgency: Urgency, mut keeper: Keeper) -> Result<(), ServeError> {
        let wire = Arc::clone(&self.wire);
        tokio::spawn(async move {
            let mut stalls = wire.is_disk_stalled.subscribe();
            loop {
                let is_stalled = *stalls.borrow_and_update();
                tokio::select! {
                    biased;
                    _ = stalls.changed() => {}
                    () = &mut keeper, if !is_stalled => return,
                }
            }
        });
        Ok(())
    }

    fn spawners(&self) -> Vec<Spawner> {
        self.spawners.clone()
    }

    fn step_time(&self) -> Duration {
        let Times { min_ms, max_ms } = *self.wire.disk_times.lock();
        Duration::from_millis(self.dice.lock().between(min_ms, max_ms))
    }
}

/// Runs a member's process until it exits, and stores the result in `Wire::ended`.
pub(super) async fn run(start: Start) {
    let Start { settings, disk, network, host, seed, wire, duties } = start;
    let Duties { noise, sets_range_policy, resets_policies, layout, sets } = duties;
    let policy_dice = || sets_range_policy.then(|| Dice::new(seed).apart(2));
    // The availability phase, which resets the policies, assumes that no task waits for a core.
    let spawners =
        shards::spawners(settings.shards_max, (!resets_policies).then(|| Dice::new(seed).apart(4)));
    let tasks = Tasks { wire: Arc::clone(&wire), dice: Mutex::new(Dice::new(seed).apart(1)), spawners };
    let life =
        Life { settings: &settings, disk, seed, host: Arc::new(tasks), force: false, stop: wire.stop.flag() };
    let accept = |port| {
        let mut accepting = JoinSet::new();
        accepting.spawn(accept_during_rebuild(network.listen(host, Port::Peer), port));
        accepting
    };
    let ended = live(life, accept, |member| {
        if let Some(layout) = layout {
            *wire.reports_groups.lock() = true;
            tokio::spawn(layout.run(member.store().clone(), member.stopping()));
        }
        if let Some(sets) = sets.as_ref().filter(|_| !resets_policies) {
            sets.spawn(member.store(), host, Dice::new(seed).apart(3), member.stopping());
        }
        if resets_policies {
            tokio::spawn(availability::reset_policies(member.store().clone(), member.stopping()));
        }
        serve(member, &network, host, &wire, noise, policy_dice(), sets.is_some())
    })
    .await;
    *wire.store.lock() = None;
    *wire.ended.lock() = Some(ended);
}

/// Starts accepting peer and client connections. The returned future completes once the member has stopped
/// and its client connections have drained.
async fn serve(
    member: Member,
    network: &Network,
    host: Host,
    wire: &Arc<Wire>,
    noise: Option<Arc<Noise>>,
    policy_dice: Option<Dice>,
    has_sets: bool,
) -> Result<impl Future<Output = ()> + use<>, ServeError> {
    *wire.store.lock() = Some(member.store().clone());
    // Peers must reach this member before it can serve.
    tokio::spawn(accept(network.listen(host, Port::Peer), member.peer_port(), member.stopping()));
    tokio::spawn(tell(member.store().clone(), Arc::clone(wire)));
    if let Some(noise) = noise {
        tokio::spawn(Arc::clone(&noise).set_policy(member.store().clone(), wire.stop.flag()));
        tokio::spawn(noise.report(member.store().clone(), host, wire.stop.flag()));
    }
    if let Some(dice) = policy_dice {
        tokio::spawn(range_policy::set(member.store().clone(), dice, has_sets, wire.stop.flag()));
    }
    member.joined().await;
    let accepting =
        tokio::spawn(accept(network.listen(host, Port::Client), member.client_port(), member.stopping()));
    *wire.served.lock() = true;
    Ok(async move {
        // A panic of the task is ignored here, since the run's panic hook records it.
        let _ = accepting.await;
    })
}

/// Writes the member's status to `wire` every `TELL_MS`, until the process is stopped.
async fn tell(store: Store, wire: Arc<Wire>) {
    let mut stop = wire.stop.flag();
    while tokio::time::timeout(Duration::from_millis(TELL_MS), stop.raised()).await.is_err() {
        let status = store.status();
        let leads = status.leader == store.member_id();
        let cuts = store.engine().log().metrics().cuts;
        let (mended, differ) = store.damages();
        let (leads_in, across) = (leads.then_some(status.raft_term), store.across_groups());
        // This call counts the keys of every range, and fails if the disk does.
        let groups = store.groups().unwrap_or_default();
        *wire.told.lock() = Told {
            id: store.member_id(),
            leader: status.leader,
            leads_a_group: *wire.reports_groups.lock()
                && groups.iter().any(|group| group.leader == store.member_id()),
            leads_in,
            terms: groups.iter().map(|group| group.term).sum(),
            cuts,
            mended,
            differ,
            across,
            log_held_bytes: status.log_held_bytes,
            compression: Progress::of(&store),
            has_default_policies: availability::has_default_policies(&store),
            range_actions: range_policy::actions(&store),
        };
    }
}

/// Serves connections until `stop` is raised, and then gives the open ones `DRAIN` to finish.
async fn accept(listener: Listener, port: Served, mut stop: Flag) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            () = stop.raised() => break,
            Some(_) = connections.join_next() => {}
            stream = listener.accept() => {
                connections.spawn(port.clone().serve(stream));
            }
        }
    }
    drop(listener);
    // Connections that are still open after the timeout are dropped.
    let _ = tokio::time::timeout(DRAIN, async { while connections.join_next().await.is_some() {} }).await;
}

/// Serves peers until its task is aborted.
async fn accept_during_rebuild(listener: Listener, port: RepairPort) {
    loop {
        tokio::spawn(port.clone().serve(listener.accept().await));
    }
}

pub(super) fn peer_url(host: Host) -> String {
    format!("http://10.0.0.{host}:2380")
}

/// The server's dialer for peers, over the world's network instead of sockets.
pub(super) fn dialer(network: &Network, from: Host) -> Dialer {
    let network = network.clone();
    dialer_over(move |url| {
        let network = network.clone();
        async move {
            let to = (1..=u8::MAX.into()).find(|host| peer_url(*host) == url);
            let to = to.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, url))?;
            let stream = network.connect(from, to, Port::Peer).await?;
            Ok(Box::new(stream) as Box<dyn Connection>)
        }
    })
}
