//! The simulated member: the shipped engine, store and services, on the world's disk and network.
//!
//! Its life is the shipped one too ([`live_with_repair`]). Where the process has threads here are tasks, which wait as long as the
//! disk takes before each step, and connections come from the world's network, those of other members too.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use engine::Engine;
use engine::disk::Disk;
use parking_lot::Mutex;
use raft::{Connection, Dialer, Store};
use server::flag::{Flag, FlagPole};
use server::serve::{
    End, Host as Hardware, Keeper, Member, Port as Served, RepairPort, ServeError, Settings, Start as Life,
    Urgency, dialer_over, live_with_repair,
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

/// Time that connections have to end in at a clean stop, as in the process.
const DRAIN: Duration = Duration::from_secs(3);

/// How often a member says how it is, milliseconds.
pub(super) const TELL_MS: u64 = 50;

/// What a member says of itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Told {
    pub(super) id: u64,
    /// Whether it leads any raft group. Only reported in the availability phase of a world with replica sets.
    pub(super) leads_a_group: bool,
    /// The term in which it leads, if it does.
    pub(super) leads_in: Option<u64>,
    /// Changes whenever the term of one of its groups does.
    pub(super) terms: u64,
    /// How often it gave up entries for others in their place.
    pub(super) cuts: u64,
    /// Damaged values and entries that it has healed.
    pub(super) mended: u64,
    /// How often it found, as leader, that members have not the same.
    pub(super) differ: u64,
    /// Transactions over several groups that it decided, and those that it lost with its leadership.
    pub(super) across: (u64, u64),
    pub(super) compression: Progress,
    pub(super) has_default_policies: bool,
    /// Actions of its range reconciler, by kind.
    pub(super) range_actions: [u64; range_policy::COVERAGE.len()],
}

/// What the world and a process tell each other.
#[derive(Debug)]
pub(super) struct Wire {
    /// How long the disk takes for a step now.
    pub(super) disk_times: Mutex<Times>,
    pub(super) is_disk_stalled: watch::Sender<bool>,
    /// Raised to stop the process cleanly.
    pub(super) stop: FlagPole,
    /// Whether it has come to take connections.
    pub(super) served: Mutex<bool>,
    /// Its engine, while that is open.
    pub(super) engine: Mutex<Weak<Engine>>,
    /// Whether [`Told::leads_a_group`] is reported, which reads the index.
    reports_groups: Mutex<bool>,
    /// How it is.
    pub(super) told: Mutex<Told>,
    /// How it ended by itself, or as it was told to.
    pub(super) ended: Mutex<Option<Result<End, ServeError>>>,
}

impl Wire {
    pub(super) fn new(disk_times: Times) -> Arc<Wire> {
        Arc::new(Wire {
            disk_times: Mutex::new(disk_times),
            is_disk_stalled: watch::Sender::new(false),
            stop: FlagPole::new(),
            served: Mutex::default(),
            engine: Mutex::default(),
            reports_groups: Mutex::default(),
            told: Mutex::default(),
            ended: Mutex::default(),
        })
    }
}

/// What a process is started with.
pub(super) struct Start {
    pub(super) settings: Settings,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) network: Network,
    pub(super) host: Host,
    pub(super) seed: u64,
    pub(super) wire: Arc<Wire>,
    pub(super) noise: Option<Arc<Noise>>,
    pub(super) sets_range_policy: bool,
    pub(super) resets_policies: bool,
    pub(super) layout: Option<Arc<availability::Layout>>,
    pub(super) sets: Option<Sets>,
}

/// Runs keepers as tasks, and takes its disk's time from the world.
struct Tasks {
    wire: Arc<Wire>,
    dice: Mutex<Dice>,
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

    fn step_time(&self) -> Duration {
        let Times { min_ms, max_ms } = *self.wire.disk_times.lock();
        Duration::from_millis(self.dice.lock().between(min_ms, max_ms))
    }
}

/// The whole life of a process; its end is put on the wire.
pub(super) async fn run(start: Start) {
    let Start {
        settings,
        disk,
        network,
        host,
        seed,
        wire,
        noise,
        sets_range_policy,
        resets_policies,
        layout,
        sets,
    } = start;
    let policy_dice = || sets_range_policy.then(|| Dice::new(seed).apart(2));
    let tasks = Tasks { wire: Arc::clone(&wire), dice: Mutex::new(Dice::new(seed).apart(1)) };
    let life = Life { settings: &settings, disk, seed, host: Arc::new(tasks), stop: wire.stop.flag() };
    let accept = |port| {
        let mut accepting = JoinSet::new();
        accepting.spawn(accept_during_rebuild(network.listen(host, Port::Peer), port));
        accepting
    };
    let ended = live_with_repair(life, accept, |member| {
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
    *wire.ended.lock() = Some(ended);
}

/// Takes connections until the member stops; waits then until what is under way is answered.
async fn serve(
    member: Member,
    network: &Network,
    host: Host,
    wire: &Arc<Wire>,
    noise: Option<Arc<Noise>>,
    policy_dice: Option<Dice>,
    has_sets: bool,
) -> Result<impl Future<Output = ()> + use<>, ServeError> {
    *wire.engine.lock() = Arc::downgrade(member.store().engine());
    // Others must reach this member before it can serve.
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
        // Also if it panicked, which the run notices by itself.
        let _ = accepting.await;
    })
}

/// Says how the member is until it stops.
async fn tell(store: Store, wire: Arc<Wire>) {
    let mut stop = wire.stop.flag();
    while tokio::time::timeout(Duration::from_millis(TELL_MS), stop.raised()).await.is_err() {
        let status = store.status();
        let leads = status.leader == store.member_id();
        let cuts = store.engine().log().metrics().cuts;
        let (mended, differ) = store.damages();
        let (leads_in, across) = (leads.then_some(status.raft_term), store.across_groups());
        *wire.told.lock() = Told {
            id: store.member_id(),
            leads_a_group: *wire.reports_groups.lock()
                && store
                    .groups()
                    .is_ok_and(|groups| groups.iter().any(|group| group.leader == store.member_id())),
            leads_in,
            terms: store.groups().iter().flatten().map(|group| group.term).sum(),
            cuts,
            mended,
            differ,
            across,
            compression: Progress::of(&store),
            has_default_policies: availability::has_default_policies(&store),
            range_actions: range_policy::actions(&store),
        };
    }
}

/// Serves whoever connects until `stop` is raised, and then what is under way.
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
    // Those that do not end in time are cut.
    let _ = tokio::time::timeout(DRAIN, async { while connections.join_next().await.is_some() {} }).await;
}

/// Serves peers until its task is aborted.
async fn accept_during_rebuild(listener: Listener, port: RepairPort) {
    loop {
        tokio::spawn(port.clone().serve(listener.accept().await));
    }
}

/// The peer URL of a host.
pub(super) fn peer_url(host: Host) -> String {
    format!("http://10.0.0.{host}:2380")
}

/// Reaches other members over the world's network, in the way that the process does over sockets.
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
