//! The extra clients of a noisy world: a flood of large puts and lists, writers that run into a quota and a
//! rate limit, and heartbeats. Their operations are part of the history. `world::noise` sets the policy that
//! they run into.
//!
//! They all share one connection to each member, and use the same member at a time. So nothing but its class
//! keeps a heartbeat from waiting behind the flood. Only the modest client has connections of its own, and
//! only they protect it.
//!
//! While the other clients work the flood comes in bursts, which keeps a world cheap. Afterwards it is
//! continuous for a few seconds: the storm, in which heartbeats are timed. See [`Stage`].

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rand::Rng as _;
use rand::rngs::StdRng;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;

use super::chance::{generator, permille, prefix_end, skewed, value};
use super::knowledge::Knowledge;
use super::{Options, clients, mixed};
pub(crate) use crate::checkers::noise::{HEARTBEAT_PREFIX, MODEST_PREFIX, QUOTA_PREFIX, puts_under};
use crate::client::Client;
use crate::history::{Clock, Operation, Outcome};
use crate::op::{Answer, Delete, Put, Range, Request};

/// The prefix of the keys that the flood writes and lists.
pub(crate) const FLOOD_PREFIX: &str = "noise/flood/";
/// The prefix that the policy rate-limits.
pub(crate) const LIMITED_PREFIX: &str = "noise/limited/";

/// The size of the flood's values, which is below every plan's request limit. Ten fill the write window, and
/// ten more the queue.
const FLOOD_VALUE_BYTES: usize = 6_000;
/// Number of keys that the flood writes. It is small because the other clients list them repeatedly.
const FLOOD_KEYS: u32 = 4;
/// Number of distinct keys under the quota's prefix.
const QUOTA_KEYS: usize = 50;
/// TTL of the heartbeat client's lease, seconds.
const LEASE_TTL: i64 = 5;

/// Time between two bursts, milliseconds. Each goes to the next member.
const BURST_PERIOD_MS: u64 = 2_000;
/// Time for a range move or a change of leader to finish before the storm.
const SETTLE: Duration = Duration::from_millis(500);
/// How long the storm lasts.
const STORM: Duration = Duration::from_secs(4);

/// How many clients have each role. A client has one request in flight.
const ROLES: [(Role, usize); 9] = [
    (Role::Flood, 26),
    (Role::StormFlood, 32),
    (Role::List, 2),
    (Role::Quota, 4),
    (Role::Limited, 6),
    (Role::Heartbeat, 3),
    (Role::Lease, 1),
    (Role::Mix, 4),
    (Role::Modest, 1),
];

/// The stages of a noisy world, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    /// The policy is not set yet, and the noisy clients wait.
    NoPolicy,
    /// The noisy clients send bursts while the other clients run and faults occur.
    Bursts,
    /// The other clients and the faults have ended, and every member serves. The world stops moving ranges,
    /// and lengthens the queue.
    Settling,
    /// The queue has been lengthened.
    Settled,
    /// A continuous flood on one member; the world makes every disk step take the same long time.
    Storm,
    /// The noisy clients stop.
    Over,
}

/// The connections and signals that the world provides to the noisy clients.
#[derive(Debug, Clone)]
pub(crate) struct Setup {
    /// One channel to each member, separate from those of the ordinary clients.
    pub(crate) channels: Vec<Channel>,
    /// The modest client's own channel to each member.
    pub(crate) modest_channels: Vec<Channel>,
    /// The world sets [`Stage::Bursts`] and [`Stage::Settled`]; the other stages are set here.
    pub(crate) stage: watch::Sender<Stage>,
    /// When faults end, in the history's time.
    pub(crate) faults_end: Duration,
}

/// The clients of all roles.
pub(super) struct NoisyClients {
    pub(super) setup: Setup,
    /// The first client number that is free.
    pub(super) first_client: u32,
    pub(super) seed: u64,
    pub(super) known: Arc<Mutex<Knowledge>>,
    pub(super) clock: Clock,
    pub(super) options: Options,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Flood,
    /// Joins the flood in the storm, whose queue is longer.
    StormFlood,
    List,
    Quota,
    Limited,
    Heartbeat,
    Lease,
    /// Adds requests of every class to the storm.
    Mix,
    /// Sends small puts in the storm.
    Modest,
}

impl NoisyClients {
    /// Runs all stages and returns the operations. `working` is closed when the other clients have ended.
    pub(super) async fn run(self, mut working: watch::Receiver<()>) -> Vec<Operation> {
        let this = Arc::new(self);
        let mut tasks = JoinSet::new();
        let roles = ROLES.into_iter().flat_map(|(role, count)| std::iter::repeat_n(role, count));
        for (role, client) in roles.zip(this.first_client + 1..) {
            tasks.spawn(Arc::clone(&this).run_client(role, client));
        }
        while working.changed().await.is_ok() {}
        sleep(this.setup.faults_end.saturating_sub(this.clock.elapsed())).await;
        let stage = &this.setup.stage;
        this.wait_for(Stage::Bursts).await;
        let mut operations = this.wait_for_members().await;
        stage.send_replace(Stage::Settling);
        this.wait_for(Stage::Settled).await;
        sleep(SETTLE).await;
        stage.send_replace(Stage::Storm);
        sleep(STORM).await;
        stage.send_replace(Stage::Over);
        operations.extend(tasks.join_all().await.into_iter().flatten());
        operations
    }

    /// Waits until the world has reached `stage`, or [`Options::settle`] has passed. The checks at the end
    /// report what is wrong then.
    async fn wait_for(&self, stage: Stage) {
        let mut stages = self.setup.stage.subscribe();
        let _ = timeout(self.options.settle, stages.wait_for(|reached| *reached >= stage)).await;
    }

    /// Waits until each member has served a linearizable read, or [`Options::settle`] has passed.
    async fn wait_for_members(&self) -> Vec<Operation> {
        let deadline = self.clock.elapsed() + self.options.settle;
        let get = Request::Range(Range {
            key: Bytes::from_static(HEARTBEAT_PREFIX.as_bytes()),
            ..Range::default()
        });
        let mut operations = Vec::new();
        for member in 0..self.setup.channels.len() {
            while self.clock.elapsed() < deadline {
                let operation = self.send(&self.setup.channels[member], self.first_client, get.clone()).await;
                let has_succeeded = matches!(operation.outcome, Outcome::Answered(_));
                operations.push(operation);
                if has_succeeded {
                    break;
                }
                sleep(Duration::from_millis(100)).await;
            }
        }
        operations
    }

    async fn run_client(self: Arc<Self>, role: Role, client: u32) -> Vec<Operation> {
        let mut random = generator(self.seed, u64::from(client) + 1);
        let mut stages = self.setup.stage.subscribe();
        let (mut operations, mut lease, mut has_failed) = (Vec::new(), None, false);
        loop {
            let stage = *stages.borrow_and_update();
            let pause_ms = match stage {
                Stage::Over => return operations,
                Stage::Storm => role.storm_pause_ms(has_failed, &mut random),
                _ => role.burst_pause_ms(self.now_ms(), &mut random),
            };
            let has_changed = timeout(Duration::from_millis(pause_ms), stages.changed()).await.is_ok();
            if has_changed || stage == Stage::NoPolicy || role.is_only_in_storm() && stage != Stage::Storm {
                continue;
            }
            let turn = if stage == Stage::Storm { self.seed } else { self.now_ms() / BURST_PERIOD_MS };
            let member = (turn % self.setup.channels.len() as u64) as usize;
            let request = role.request(client, self.known.lock().number(), lease, &mut random);
            let channels =
                if role == Role::Modest { &self.setup.modest_channels } else { &self.setup.channels };
            let operation = self.send(&channels[member], client, request).await;
            match operation.outcome {
                Outcome::Answered(Answer::Grant { id, .. }) => lease = Some(id),
                Outcome::Answered(Answer::KeepAlive { ttl: 0, .. }) => lease = None,
                _ => {}
            }
            has_failed = !matches!(operation.outcome, Outcome::Answered(_));
            operations.push(operation);
        }
    }

    async fn send(&self, channel: &Channel, client: u32, request: Request) -> Operation {
        let mut member = Client::new(channel.clone());
        clients::ask(&mut member, client, &self.clock, self.options.request_timeout, request).await
    }

    fn now_ms(&self) -> u64 {
        self.clock.elapsed().as_millis() as u64
    }
}

impl Role {
    fn is_only_in_storm(self) -> bool {
        matches!(self, Role::StormFlood | Role::Mix | Role::Modest)
    }

    /// The pause before the next request, outside the storm. In a burst the small groups go first, so that
    /// they are not all shed, and heartbeats go last.
    fn burst_pause_ms(self, now_ms: u64, random: &mut StdRng) -> u64 {
        let (period_ms, offset_ms) = match self {
            Role::Quota | Role::Limited => (BURST_PERIOD_MS, 0),
            Role::Flood | Role::StormFlood | Role::Mix | Role::Modest | Role::List => (BURST_PERIOD_MS, 2),
            Role::Heartbeat | Role::Lease => (BURST_PERIOD_MS / 2, random.random_range(3..10)),
        };
        period_ms - now_ms % period_ms + offset_ms
    }

    fn storm_pause_ms(self, has_failed: bool, random: &mut StdRng) -> u64 {
        match self {
            Role::Flood | Role::StormFlood if has_failed => random.random_range(50..150),
            Role::Flood | Role::StormFlood => 0,
            Role::Heartbeat | Role::Mix | Role::Modest => random.random_range(0..200),
            Role::List | Role::Quota | Role::Limited | Role::Lease => 500,
        }
    }

    /// Builds this role's next request. `number` is unique in the run, and `lease` is the lease that the
    /// client keeps alive.
    fn request(self, client: u32, number: u64, lease: Option<i64>, random: &mut StdRng) -> Request {
        let put = |key: String, len| {
            Request::Put(Put { key: key.into(), value: value(number, len), ..Put::default() })
        };
        match self {
            Role::Flood | Role::StormFlood => {
                put(format!("{FLOOD_PREFIX}{}", client % FLOOD_KEYS), FLOOD_VALUE_BYTES)
            }
            Role::List => {
                let key = Bytes::from_static(FLOOD_PREFIX.as_bytes());
                Request::Range(Range { range_end: prefix_end(&key), key, ..Range::default() })
            }
            Role::Quota => {
                let index = skewed(random, QUOTA_KEYS);
                let group = format!("{QUOTA_PREFIX}{}", index % 10);
                if permille(random, 150) {
                    let range_end = prefix_end(group.as_bytes());
                    return Request::Delete(Delete { key: group.into(), range_end, prev_kv: false });
                }
                put(format!("{group}{}", index / 10), random.random_range(0..FLOOD_VALUE_BYTES))
            }
            Role::Limited => put(format!("{LIMITED_PREFIX}{client}"), 0),
            Role::Heartbeat => put(format!("{HEARTBEAT_PREFIX}{client}"), 300),
            Role::Modest => put(MODEST_PREFIX.to_owned(), 300),
            Role::Mix => match random.random_range(0..4) {
                0 => Request::Range(Range { key: format!("{FLOOD_PREFIX}0").into(), ..Range::default() }),
                1 => put(format!("/registry/events/noise/{client}"), 300),
                2 => Role::List.request(client, number, None, random),
                _ => Role::Lease.request(client, number, None, random),
            },
            Role::Lease => match lease {
                Some(id) => Request::KeepAlive { id },
                None => Request::Grant { id: mixed::lease_id(number), ttl: LEASE_TTL },
            },
        }
    }
}
