//! The clients of a life: writers, a watcher and the holder of a lease. They move from member to member, and
//! record what they see.
//!
//! The requests and the watch are those of [`rounds`](crate::rounds), at a low rate. A [`Workload`] covers
//! one history of revisions: a restore, an import or `keelson recover` begins another.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::plan::pick;
use crate::client::fields::Fields;
use crate::client::wire::{self, WatchCreateRequest, frame, path};
use crate::client::{Connection, Endpoint, Failure, stream};
use crate::load::payload::slot_random;
use crate::rounds::follower::Follower;
use crate::rounds::names::{key_name, value_of};
use crate::rounds::record::{Action, Finding, KeyId, Outcome, Row};
use crate::rounds::writer::Recorder;

/// The key that is attached to the lease. The writers' keys have lower numbers.
pub(super) const LEASED_KEY: KeyId = 12;
/// The first key of each range.
pub(super) const RANGE_STARTS: [KeyId; 3] = [0, 4, 8];
pub(super) const VALUE_BYTES: usize = 200;
/// After this, a client leaves the outcome of a request unknown, and tries another member.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(100);

const WRITERS: usize = 2;
const WRITER_PAUSE_MS_MAX: u64 = 1200;
const BURST_REQUESTS: usize = 60;
const LEASE_ID: i64 = 7;
const LEASE_TTL_SECONDS: i64 = 30;
const KEEPALIVE_PERIOD: Duration = Duration::from_secs(3);
/// The watcher checks this often whether its stream is stalled, and requests progress if no event has come.
const WATCHER_PERIOD: Duration = Duration::from_secs(1);

pub(super) struct Workload {
    /// The revision at which this history begins, and the keys then.
    pub(super) base: (i64, Vec<(KeyId, Row)>),
    pub(super) recorder: Recorder,
    /// The watcher, which has every event after the base.
    pub(super) watcher: RefCell<Follower>,
    /// An upper bound on the compaction revision. It never exceeds the watcher's revision.
    pub(super) compacted: Cell<i64>,
    /// The members that the clients choose from; never empty while they run.
    pub(super) endpoints: RefCell<Vec<Endpoint>>,
    /// An idle connection by URL. In a debug build, a TLS handshake costs a member more than a request.
    connections: RefCell<BTreeMap<String, Connection>>,
}

impl Workload {
    pub(super) fn new(revision: i64, rows: Vec<(KeyId, Row)>) -> Rc<Workload> {
        let recorder = Recorder::new(LEASED_KEY, VALUE_BYTES);
        recorder.skip_writes(rows.iter().map(|(_, row)| row.stored.write).max().unwrap_or(0));
        Rc::new(Workload {
            base: (revision, rows),
            recorder,
            watcher: RefCell::new(Follower::new(revision + 1)),
            compacted: Cell::new(revision),
            endpoints: RefCell::default(),
            connections: RefCell::default(),
        })
    }

    /// Starts the clients, which run until the result is dropped. The lease must exist.
    pub(super) fn start(self: &Rc<Self>, seed: u64) -> JoinSet<()> {
        self.recorder.stop.set(false);
        let mut clients = JoinSet::new();
        for slot in 0..WRITERS {
            clients.spawn_local(Rc::clone(self).write(slot_random(seed, slot)));
        }
        clients.spawn_local(Rc::clone(self).watch(slot_random(seed, WRITERS)));
        clients.spawn_local(Rc::clone(self).keep_alive(slot_random(seed, WRITERS + 1)));
        clients
    }

    /// Sends a number of random requests without a pause.
    pub(super) async fn burst(self: Rc<Self>, mut random: StdRng) {
        for _ in 0..BURST_REQUESTS {
            self.call(&self.any_endpoint(&mut random), self.recorder.pick(&mut random), VALUE_BYTES).await;
        }
    }

    /// The highest revision that a writer or the watcher has seen.
    pub(super) fn highest_seen(&self) -> i64 {
        self.recorder.newest_revision().max(self.watcher.borrow().next - 1)
    }

    /// Puts a key through one of `endpoints`, and retries until that is acknowledged.
    pub(super) async fn put(&self, endpoints: &[Endpoint], key: KeyId, value_bytes: usize) {
        for endpoint in endpoints.iter().cycle() {
            if self.call(endpoint, Action::Put { key, write: self.recorder.next_write() }, value_bytes).await
            {
                return;
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Grants the lease and attaches its key, with retries.
    pub(super) async fn grant(&self, endpoint: &Endpoint) {
        let grant = wire::LeaseGrantRequest { ttl_seconds: LEASE_TTL_SECONDS, id: LEASE_ID };
        loop {
            retry(std::slice::from_ref(endpoint), path::LEASE_GRANT, &grant, "lease already exists").await;
            if let Ok(Ok(())) = timeout(REQUEST_TIMEOUT, self.attach(endpoint)).await {
                return;
            }
        }
    }

    /// Revokes the lease, with retries. The clients must have stopped.
    pub(super) async fn revoke(&self, endpoints: &[Endpoint]) {
        retry(endpoints, path::LEASE_REVOKE, &wire::LeaseRevokeRequest { id: LEASE_ID }, "lease not found")
            .await;
    }

    /// Compacts at a revision that the watcher has reached, with retries.
    pub(super) async fn compact(&self, endpoints: &[Endpoint], revision: i64) {
        self.compacted.set(revision);
        let request = wire::CompactionRequest { revision, physical: false };
        retry(endpoints, path::COMPACT, &request, "has been compacted").await;
    }

    /// Forgets what the clients saw after `revision`: those writes may be lost, and their revisions issued
    /// again.
    pub(super) fn rewind(&self, revision: i64) {
        self.recorder.forget_after(revision);
        let mut watcher = self.watcher.borrow_mut();
        watcher.events.retain(|event| event.revision <= revision);
        watcher.next = watcher.next.min(revision + 1);
    }

    /// Sends and records one request. Returns whether there was a response.
    async fn call(&self, endpoint: &Endpoint, action: Action, value_bytes: usize) -> bool {
        let idle = self.connections.borrow_mut().remove(&endpoint.to_string());
        let call = async {
            let mut connection = match idle {
                Some(connection) => connection,
                None => Connection::open(endpoint).await?,
            };
            self.recorder.call(&mut connection, action, value_bytes).await?;
            self.connections.borrow_mut().insert(endpoint.to_string(), connection);
            Ok::<(), Failure>(())
        };
        matches!(timeout(REQUEST_TIMEOUT, call).await, Ok(Ok(())))
    }

    async fn attach(&self, endpoint: &Endpoint) -> Result<(), Failure> {
        let write = self.recorder.next_write();
        let place = self.recorder.begin(Action::Put { key: LEASED_KEY, write });
        let (key, value) = (key_name(LEASED_KEY), value_of(write, VALUE_BYTES));
        let response: wire::PutResponse =
            endpoint.call(path::PUT, &wire::PutRequest { key, value, lease: LEASE_ID }).await?;
        self.recorder.end(place, Outcome::Wrote { revision: wire::revision_of(&response.header) });
        Ok(())
    }

    fn any_endpoint(&self, random: &mut StdRng) -> Endpoint {
        pick(random, &self.endpoints.borrow())
    }

    async fn write(self: Rc<Self>, mut random: StdRng) {
        while !self.recorder.stop.get() {
            self.call(&self.any_endpoint(&mut random), self.recorder.pick(&mut random), VALUE_BYTES).await;
            sleep(Duration::from_millis(random.random_range(0..WRITER_PAUSE_MS_MAX))).await;
        }
    }

    async fn watch(self: Rc<Self>, mut random: StdRng) {
        loop {
            // Whatever has ended the stream, the watch resumes at another member.
            let _ = self.watch_at(&self.any_endpoint(&mut random)).await;
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Watches until the stream breaks, or stays behind the acknowledged writes.
    async fn watch_at(&self, endpoint: &Endpoint) -> Result<(), Failure> {
        let next = || self.watcher.borrow().next;
        // A paused member accepts the connection, but does not finish a TLS handshake.
        let Ok(connection) = timeout(REQUEST_TIMEOUT, Connection::open(endpoint)).await else {
            return Ok(());
        };
        let mut connection = connection?;
        let opened =
            timeout(REQUEST_TIMEOUT, stream::watch(&mut connection, WatchCreateRequest::all_keys(next())));
        let Ok(opened) = opened.await else { return Ok(()) };
        let (mut requests, mut responses) = opened?;
        let mut ticks = tokio::time::interval(WATCHER_PERIOD);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut next_at_tick, mut stalled_ticks) = (0, 0);
        while stalled_ticks < 2 {
            tokio::select! {
                response = responses.next() => match response? {
                    Some(response) => self.watcher.borrow_mut().take(&response)?,
                    None => break,
                },
                _ = ticks.tick() => {
                    if next() == next_at_tick {
                        requests.ask_progress()?;
                    }
                    let is_stalled = next() == next_at_tick && next() <= self.recorder.newest_revision();
                    (next_at_tick, stalled_ticks) = (next(), if is_stalled { stalled_ticks + 1 } else { 0 });
                }
            }
        }
        Ok(())
    }

    async fn keep_alive(self: Rc<Self>, mut random: StdRng) {
        loop {
            let endpoint = self.any_endpoint(&mut random);
            match timeout(REQUEST_TIMEOUT, renew(&endpoint)).await {
                Ok(Ok(0)) => {
                    let detail = format!("{endpoint} reports that the lease has expired");
                    return self.recorder.findings.borrow_mut().push(Finding::new("lease", detail));
                }
                Ok(Ok(_)) => sleep(KEEPALIVE_PERIOD).await,
                _ => sleep(RETRY_PAUSE).await,
            }
        }
    }
}

/// Sends a request until it succeeds, or fails with the message `done`, which shows that an earlier attempt
/// took effect.
async fn retry(endpoints: &[Endpoint], path: &'static str, request: &impl prost::Message, done: &str) {
    for endpoint in endpoints.iter().cycle() {
        match timeout(REQUEST_TIMEOUT, endpoint.call(path, request)).await {
            Ok(Ok(())) => return,
            Ok(Err(Failure::Status { message, .. })) if message.contains(done) => return,
            _ => sleep(RETRY_PAUSE).await,
        }
    }
}

/// As [`renew`], with retries.
pub(super) async fn renewed(endpoint: &Endpoint) -> i64 {
    until_some(async || timeout(REQUEST_TIMEOUT, renew(endpoint)).await.ok()?.ok()).await
}

/// Repeats `attempt`, with pauses, until it has a result.
pub(super) async fn until_some<T>(mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    loop {
        match attempt().await {
            Some(result) => return result,
            None => sleep(RETRY_PAUSE).await,
        }
    }
}

/// Renews the lease, and returns its time to live.
async fn renew(endpoint: &Endpoint) -> Result<i64, Failure> {
    // A keepalive has the same single field as a revocation.
    let request = frame(&wire::LeaseRevokeRequest { id: LEASE_ID });
    let mut connection = Connection::open(endpoint).await?;
    let response =
        stream::answers(&mut connection, path::LEASE_KEEP_ALIVE, request).await?.next_bytes().await?;
    let response = response.ok_or_else(|| Failure::Transport("the keepalive stream has ended".to_owned()))?;
    Ok(Fields(&response).number(3)?.max(0))
}
