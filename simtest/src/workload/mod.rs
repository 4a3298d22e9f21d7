//! Generates requests from a seed, sends them, and records the history.
//!
//! A run has closed-loop clients, clients that keep leases alive, watch clients, and the witness, which
//! watches all keys. At the end the driver reads all keys, and waits until the watches have reached the
//! revision of that read.
//!
//! READING ORDER
//! 1. [`Session`].
//! 2. `clients`, `keeper`, `streams`, `witness`: the tasks.
//! 3. `mixed`, `kubernetes`: the request generators.
//! 4. `knowledge`, `chance`: the generators' inputs.
//! 5. `noise` adds clients, and `bursts` adds contention. `recovery` is a separate workload.
//!
//! INVARIANTS
//! * Time comes from tokio and randomness from the seed; nothing iterates over a hash map; no thread is
//!   started.
//! * No lease id is granted twice.
//! * No client compacts beyond what the witness has seen.

mod bursts;
mod chance;
mod clients;
mod keeper;
mod knowledge;
mod kubernetes;
mod mixed;
pub(crate) mod noise;
pub(crate) mod recovery;
mod streams;
mod witness;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::transport::Channel;

use crate::client::Client;
use crate::history::{Clock, History, Operation, Outcome};
use crate::op::{Answer, Range, Request};
pub(crate) use bursts::{Bursts, HOT_KEY};
use clients::{Agent, Asker, Work};
use keeper::Keeper;
use knowledge::Knowledge;
use streams::Watcher;
use witness::Witness;

/// Which mix of operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Profile {
    /// All operation types, on a small set of keys.
    Mixed,
    /// The requests of a Kubernetes API server.
    Kubernetes,
}

/// The concurrency, pacing and timeouts of a workload.
#[derive(Debug, Clone)]
pub struct Options {
    /// Number of concurrent closed-loop clients.
    pub clients: u32,
    /// Number of concurrent watch clients.
    pub watchers: u32,
    /// Number of concurrent clients that keep leases alive.
    pub keepers: u32,
    /// The server's request size limit in bytes.
    pub request_bytes_max: usize,
    /// The workload ends after this time, whatever is left to do.
    pub duration: Duration,
    /// The upper bound of a client's random pause between two operations.
    pub pause_max: Duration,
    /// How long a client waits for a response before the request's outcome is unknown.
    pub request_timeout: Duration,
    /// How long to retry the final reads, and to wait for watches to catch up, after all clients have
    /// finished. Faults must be over by then.
    pub settle: Duration,
}

/// The default of etcd's `--max-request-bytes`.
pub const REQUEST_BYTES_MAX: usize = 1_572_864;

impl Default for Options {
    fn default() -> Options {
        Options {
            clients: 8,
            watchers: 3,
            keepers: 1,
            request_bytes_max: REQUEST_BYTES_MAX,
            duration: Duration::from_secs(3600),
            pause_max: Duration::ZERO,
            request_timeout: Duration::from_secs(5),
            settle: Duration::from_secs(20),
        }
    }
}

/// The work for the clients. Each request is generated from its own seed and from the responses so far.
#[derive(Debug, Clone)]
pub enum Operations {
    /// This many operations with random seeds, shared among all clients.
    Drawn(u64),
    /// For each client, the seeds of its operations.
    Given(Vec<Vec<u64>>),
}

/// The phase of a run, which the driver announces to the watch clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Clients are still sending requests.
    Running,
    /// The clients have finished, and watches must catch up to `revision`.
    Draining { revision: i64 },
}

impl Phase {
    /// The revision that watches must reach, once the clients have finished.
    fn ending(self) -> Option<i64> {
        match self {
            Phase::Running => None,
            Phase::Draining { revision } => Some(revision),
        }
    }
}

/// Why a store can't be used for a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unfit {
    /// The store did not respond within [`Options::settle`]. Holds the last error.
    Silent(String),
    /// The store already has keys or leases.
    NotEmpty,
}

impl std::fmt::Display for Unfit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Unfit::Silent(reason) => write!(f, "the store does not answer: {reason}"),
            Unfit::NotEmpty => write!(f, "the store has keys or leases; an empty one is needed"),
        }
    }
}

impl std::error::Error for Unfit {}

/// A run in windows, each a history of its own that begins where the one before ended.
///
/// Channels must reconnect by themselves. After a failure a client switches to the next channel. Time comes
/// from tokio and randomness from the seed: in a deterministic runtime the history is a function of the
/// arguments and the world. The store must have no keys and no leases, and no one else may use it.
#[derive(Debug)]
pub struct Session {
    channels: Vec<Channel>,
    profile: Profile,
    seed: u64,
    options: Options,
    noise: Option<noise::Setup>,
    has_readers: bool,
    clock: Clock,
    known: Arc<Mutex<Knowledge>>,
    /// The driver's own operations since the last window.
    asked: Vec<Operation>,
    /// The watch streams that stay open for the next window, by client.
    kept: BTreeMap<u32, streams::Kept>,
    /// Windows run so far.
    windows: u64,
    /// The store's revision at the end of the last window.
    revision: i64,
    first_compacted: i64,
}

impl Session {
    /// Creates a session over `channels`, without sending anything yet.
    #[must_use]
    pub fn new(channels: Vec<Channel>, profile: Profile, seed: u64, options: Options) -> Session {
        assert!(!channels.is_empty(), "a run needs a channel");
        Session {
            channels,
            profile,
            seed,
            options,
            noise: None,
            has_readers: false,
            clock: Clock::new(),
            known: Arc::default(),
            asked: Vec::new(),
            kept: BTreeMap::new(),
            windows: 0,
            revision: 0,
            first_compacted: -1,
        }
    }

    /// Adds the clients of a noisy world.
    pub(crate) fn with_noise(self, noise: Option<noise::Setup>) -> Session {
        Session { noise, ..self }
    }

    /// Adds a reader pinned to each member. Do not combine with noisy clients, which use the same client ids.
    pub(crate) fn with_readers(self, has_readers: bool) -> Session {
        Session { has_readers, ..self }
    }

    /// Lets the world inject requests through `bursts`.
    pub(crate) fn with_bursts(self, bursts: Bursts) -> Session {
        self.known.lock().bursts = bursts;
        self
    }

    /// A run of one window. If the store is unreachable or not empty, the history has only the initial
    /// requests, and no final revision.
    pub(crate) async fn run(mut self, operations: Operations) -> History {
        match self.open().await {
            Ok(()) => self.window(operations).await,
            Err(_) => self.given_up(),
        }
    }

    /// The clock of the run's histories.
    #[must_use]
    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Checks that the store is empty, and compacts any history left from earlier use.
    ///
    /// # Errors
    /// Why the store can't be used.
    pub async fn open(&mut self) -> Result<(), Unfit> {
        let Some(Answer::Range(found)) = self.insist(Request::Range(Range::everything())).await else {
            return Err(self.silent());
        };
        let Some(Answer::Leases { ids, .. }) = self.insist(Request::Leases).await else {
            return Err(self.silent());
        };
        if found.count > 0 || !ids.is_empty() {
            return Err(Unfit::NotEmpty);
        }
        self.revision = found.revision;
        if self.revision > 1 {
            let compact = Request::Compact { revision: self.revision, physical: false };
            // A rejection means that the store is already compacted to this revision.
            if self.insist(compact).await.is_none()
                && !matches!(self.asked.last().map(|last| &last.outcome), Some(Outcome::Refused(_)))
            {
                return Err(self.silent());
            }
            self.first_compacted = self.revision;
        }
        // These requests cannot be checked, because the store's earlier state is unknown.
        self.asked.clear();
        let mut known = self.known.lock();
        (known.newest, known.witnessed) = (self.revision, self.revision);
        known.compacted = self.first_compacted.max(0);
        Ok(())
    }

    fn silent(&self) -> Unfit {
        let last = self.asked.last().map(|last| format!("{:?}", last.outcome));
        Unfit::Silent(last.unwrap_or_default())
    }

    /// The history of a run that could not begin.
    fn given_up(self) -> History {
        History { operations: self.asked, ended: self.clock.now(), ..History::default() }
    }

    /// Runs one window: `operations` with the watch and lease clients, and then the final read.
    pub async fn window(&mut self, operations: Operations) -> History {
        let (shared, mut given) = match operations {
            Operations::Drawn(count) => (count, None),
            Operations::Given(numbers) => (0, Some(numbers.into_iter())),
        };
        {
            let mut known = self.known.lock();
            known.remaining = shared;
            known.until = self.clock.elapsed() + self.options.duration;
            known.request_bytes_max = self.options.request_bytes_max;
        }
        let (phase, watching) = watch::channel(Phase::Running);
        let seed = self.seed.wrapping_add(self.windows.wrapping_mul(0x1_0000));
        self.windows += 1;
        let (clients, profile) = (self.options.clients, self.profile);
        let random = |client: u32| chance::generator(seed, u64::from(client) + 1);
        let mut probe = JoinSet::new();
        if self.profile == Profile::Mixed {
            probe.spawn(clients::probe_unchanged(self.members(), Arc::clone(&self.known)));
        }
        let mut askers = JoinSet::new();
        for client in 0..clients {
            let work = match &mut given {
                None => Work::Drawn(Box::new(random(client))),
                Some(numbers) => Work::Given(numbers.next().unwrap_or_default().into_iter()),
            };
            askers.spawn(Asker { agent: self.agent(client), profile, work }.run());
        }
        let (working, worked) = watch::channel(());
        let mut keepers = JoinSet::new();
        for number in 0..self.options.keepers {
            let client = clients + self.options.watchers + 2 + number;
            let (agent, random) = (self.agent(client), random(client));
            keepers.spawn(Keeper { agent, random, working: worked.clone() }.run());
        }
        let readers = self.start_readers(&worked);
        let mut watchers = JoinSet::new();
        for number in 0..self.options.watchers {
            let client = clients + number;
            let (agent, random) = (self.agent(client), random(client));
            let watcher = Watcher { agent, profile, random, phase: watching.clone(), deadline: None };
            watchers.spawn(watcher.run(self.kept.remove(&client)));
        }
        let agent = self.agent(clients + self.options.watchers);
        let witness = tokio::spawn(Witness { agent, phase: watching, next: self.revision + 1 }.run());
        let noise = self.noisy_clients(seed).map(|noise| tokio::spawn(noise.run(worked.clone())));

        let mut history = History {
            first_revision: self.revision,
            first_compacted: self.first_compacted,
            ..History::default()
        };
        while let Some(done) = askers.join_next().await {
            history.operations.extend(done.expect("a client does not panic"));
        }
        drop((working, probe));
        while let Some(done) = keepers.join_next().await {
            history.operations.extend(done.expect("a keeper does not panic"));
        }
        history.operations.extend(readers.join_all().await.into_iter().flatten());
        if let Some(noise) = noise {
            history.operations.extend(noise.await.expect("a noisy client does not panic"));
        }
        self.read_everything(&mut history).await;
        // If the final read failed, the watchers have no revision to wait for.
        let revision = history.final_revision.unwrap_or(0);
        // This fails only if all watchers have already finished.
        let _ = phase.send(Phase::Draining { revision });
        let mut watched = Vec::new();
        while let Some(done) = watchers.join_next().await {
            watched.push(done.expect("a watcher does not panic"));
        }
        watched.sort_by_key(|watched: &streams::Watched| watched.client);
        for mut watched in watched {
            if let Some(kept) = watched.kept.take() {
                self.kept.insert(watched.client, kept);
            }
            take_streams(&mut history, watched);
        }
        history.witness = witness.await.expect("the witness does not panic");
        if !history.witness.last().is_some_and(|stream| stream.drained) {
            history.unsettled.push(clients + self.options.watchers);
        }
        history.operations.append(&mut self.asked);
        history.operations.sort_by_key(|operation| operation.invoked.order);
        history.ended = self.clock.now();
        self.revision = history.final_revision.unwrap_or(self.revision);
        history
    }

    /// Deletes all keys and leases, so that the store can be used again.
    pub async fn clean(&mut self) {
        let everything = Range::everything();
        let delete =
            crate::op::Delete { key: everything.key, range_end: everything.range_end, prev_kv: false };
        self.insist(Request::Delete(delete)).await;
        if let Some(Answer::Leases { ids, .. }) = self.insist(Request::Leases).await {
            for id in ids {
                self.insist(Request::Revoke { id }).await;
            }
        }
        self.asked.clear();
    }

    /// Reads all keys and leases, retrying for up to [`Options::settle`].
    async fn read_everything(&mut self, history: &mut History) {
        if let Some(Answer::Range(last)) = self.insist(Request::Range(Range::everything())).await {
            history.final_revision = Some(last.revision);
            history.final_pairs = last.kvs;
            history.final_read = self.asked.last().map(|last| last.invoked).unwrap_or_default();
        }
        self.insist(Request::Leases).await;
    }

    /// Retries until the request succeeds or is rejected, for up to [`Options::settle`]. Records each
    /// attempt.
    async fn insist(&mut self, request: Request) -> Option<Answer> {
        let until = self.clock.elapsed() + self.options.settle;
        let mut agent = self.agent(self.options.clients + self.options.watchers + 1);
        for at in (0..agent.members.len()).cycle() {
            let asked = agent.ask(at, request.clone()).await;
            self.asked.push(asked.clone());
            match asked.outcome {
                Outcome::Answered(answer) => return Some(answer),
                Outcome::Refused(_) => return None,
                Outcome::Unknown(_) if self.clock.elapsed() >= until => return None,
                Outcome::Unknown(_) => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        }
        None
    }

    fn members(&self) -> Vec<Client> {
        self.channels.iter().map(|channel| Client::new(channel.clone())).collect()
    }

    fn agent(&self, client: u32) -> Agent {
        let (known, clock, options) = (Arc::clone(&self.known), self.clock.clone(), self.options.clone());
        Agent { client, members: self.members(), known, clock, options }
    }

    fn start_readers(&self, working: &watch::Receiver<()>) -> JoinSet<Vec<Operation>> {
        if !self.has_readers {
            return JoinSet::new();
        }
        let Options { clients, watchers, keepers, request_timeout, .. } = self.options;
        let reader = |(member, client)| {
            clients::keep_reading(member, client, self.clock.clone(), request_timeout, working.clone())
        };
        self.members().into_iter().zip(clients + watchers + 2 + keepers..).map(reader).collect()
    }

    fn noisy_clients(&self, seed: u64) -> Option<noise::NoisyClients> {
        Some(noise::NoisyClients {
            setup: self.noise.clone()?,
            first_client: self.options.clients + self.options.watchers + 2 + self.options.keepers,
            seed,
            known: Arc::clone(&self.known),
            clock: self.clock.clone(),
            options: self.options.clone(),
        })
    }
}

/// Appends what one watching client saw.
fn take_streams(history: &mut History, watched: streams::Watched) {
    if !watched.settled {
        history.unsettled.push(watched.client);
    }
    let offset = history.streams.len();
    history.streams.extend(watched.streams);
    history.resumed.extend(watched.resumed.into_iter().map(|mut resumed| {
        resumed.from.0 += offset;
        resumed.to.0 += offset;
        resumed
    }));
}

#[cfg(test)]
mod tests;
