//! The clients of a life: writers, a watcher and the holder of a lease. They move from member to member, and
//! record what they see.
//!
//! A [`Workload`] covers one history of revisions: a restore, an import or `keelson recover` begins another.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use keelson_proto::etcdserverpb as pb;
use rand::Rng;
use rand::rngs::StdRng;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::client::{Endpoint, Kv, revision_of};
use super::history::History;
use super::history::names::{key_name, value_of};
use super::history::record::{Action, Finding, KeyId, Outcome, Row};
use super::plan::{pick, slot_random};
use super::recorder::Recorder;
use super::watcher::Watcher;

/// The least number of keys that the writers use, and the number beside the procedures.
pub(super) const KEYS: KeyId = 12;
/// The key that is attached to the lease. The writers' keys have lower numbers.
pub(super) const LEASED_KEY: KeyId = 999_999;
/// The first key of each range.
pub(super) const RANGE_STARTS: [KeyId; 3] = [0, 4, 8];
pub(super) const VALUE_BYTES: usize = 200;
/// After this, a client leaves the outcome of a request unknown, and tries another member.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(100);

const BURST_REQUESTS: usize = 60;
const LEASE_ID: i64 = 7;
const LEASE_TTL_SECONDS: i64 = 30;
const KEEPALIVE_PERIOD: Duration = Duration::from_secs(3);
/// The watcher checks this often whether its stream is stalled, and requests progress if no event has come.
const WATCHER_PERIOD: Duration = Duration::from_secs(1);

/// What the writers do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Load {
    pub(super) writers: usize,
    /// After a response, a writer pauses for a random time below this.
    pub(super) pause_ms_max: u64,
    pub(super) keys: KeyId,
    pub(super) value_bytes: usize,
}

impl Load {
    /// A low rate, which leaves the cores to the procedures.
    pub(super) const LIGHT: Load =
        Load { writers: 2, pause_ms_max: 1200, keys: KEYS, value_bytes: VALUE_BYTES };
}

pub(super) struct Workload {
    pub(super) load: Load,
    /// The history up to the last checkpoint, or else the keys with which it begins.
    pub(super) checked: RefCell<History>,
    pub(super) recorder: Recorder,
    /// The watcher, which has every event after `checked`.
    pub(super) watcher: RefCell<Watcher>,
    /// An upper bound on the compaction revision. It never exceeds the watcher's revision.
    pub(super) compacted: Cell<i64>,
    /// The members that the clients choose from; never empty while they run.
    pub(super) endpoints: RefCell<Vec<Endpoint>>,
    /// Idle connections by port. In a debug build, a TLS handshake costs a member more than a request.
    connections: RefCell<BTreeMap<u16, Vec<Kv>>>,
}

impl Workload {
    pub(super) fn new(load: Load, revision: i64, rows: &[(KeyId, Row)]) -> Rc<Workload> {
        let recorder = Recorder::new(load.keys);
        recorder.skip_writes(rows.iter().map(|(_, row)| row.stored.write).max().unwrap_or(0));
        Rc::new(Workload {
            load,
            checked: RefCell::new(History::with_rows(revision, rows)),
            recorder,
            watcher: RefCell::new(Watcher::new(revision + 1)),
            compacted: Cell::new(revision),
            endpoints: RefCell::default(),
            connections: RefCell::default(),
        })
    }

    /// Starts the writers, which run until the recorder stops them or the result is dropped.
    pub(super) fn start_writers(self: &Rc<Self>, seed: u64) -> JoinSet<()> {
        self.recorder.stop.set(false);
        self.connections.take();
        let mut writers = JoinSet::new();
        for slot in 0..self.load.writers {
            writers.spawn_local(Rc::clone(self).write(slot_random(seed, slot)));
        }
        writers
    }

    /// Starts the watcher and the holder of the lease, which must exist. They run until the result is dropped.
    pub(super) fn start_others(self: &Rc<Self>, seed: u64) -> JoinSet<()> {
        let mut clients = JoinSet::new();
        clients.spawn_local(Rc::clone(self).watch(slot_random(seed, self.load.writers)));
        clients.spawn_local(Rc::clone(self).keep_alive(slot_random(seed, self.load.writers + 1)));
        clients
    }

    /// Sends a number of random requests without a pause.
    pub(super) async fn burst(self: Rc<Self>, mut random: StdRng) {
        for _ in 0..BURST_REQUESTS {
            self.call_any(&mut random).await;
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
        let request = pb::LeaseGrantRequest { ttl: LEASE_TTL_SECONDS, id: LEASE_ID };
        loop {
            let grant =
                async |endpoint: &Endpoint| endpoint.leases().await?.lease_grant(request).await.map(drop);
            retry(std::slice::from_ref(endpoint), grant, "lease already exists").await;
            if let Ok(Ok(())) = timeout(REQUEST_TIMEOUT, self.attach(endpoint)).await {
                return;
            }
        }
    }

    /// Revokes the lease, with retries. The clients must have stopped.
    pub(super) async fn revoke(&self, endpoints: &[Endpoint]) {
        let request = pb::LeaseRevokeRequest { id: LEASE_ID };
        let revoke =
            async |endpoint: &Endpoint| endpoint.leases().await?.lease_revoke(request).await.map(drop);
        retry(endpoints, revoke, "lease not found").await;
    }

    /// Compacts at a revision that the watcher has reached, with retries.
    pub(super) async fn compact(&self, endpoints: &[Endpoint], revision: i64) {
        self.compacted.set(revision);
        let request = pb::CompactionRequest { revision, physical: false };
        let compact = async |endpoint: &Endpoint| endpoint.kv().await?.compact(request).await.map(drop);
        retry(endpoints, compact, "has been compacted").await;
    }

    /// Forgets what the clients saw after `revision`: those writes may be lost, and their revisions issued
    /// again.
    pub(super) fn rewind(&self, revision: i64) {
        self.recorder.forget_after(revision);
        let mut watcher = self.watcher.borrow_mut();
        watcher.events.retain(|event| event.revision <= revision);
        watcher.next = watcher.next.min(revision + 1);
    }

    /// Sets aside what the clients have seen, so that later checks need not repeat it. It must have been
    /// checked, and no request may still take effect.
    pub(super) fn checkpoint(&self) {
        let mut checked = self.checked.borrow_mut();
        checked.append(&std::mem::take(&mut self.watcher.borrow_mut().events));
        checked.compact(self.compacted.get());
        self.recorder.take_calls();
    }

    /// Sends a random request to a random member. Returns whether there was a response.
    async fn call_any(&self, random: &mut StdRng) -> bool {
        self.call(&self.any_endpoint(random), self.recorder.pick(random), self.load.value_bytes).await
    }

    /// Sends and records one request. Returns whether there was a response.
    async fn call(&self, endpoint: &Endpoint, action: Action, value_bytes: usize) -> bool {
        let idle = self.connections.borrow_mut().get_mut(&endpoint.port).and_then(Vec::pop);
        let call = async {
            let mut kv = match idle {
                Some(kv) => kv,
                None => endpoint.kv().await?,
            };
            self.recorder.call(&mut kv, action, value_bytes).await?;
            self.connections.borrow_mut().entry(endpoint.port).or_default().push(kv);
            Ok::<(), Status>(())
        };
        matches!(timeout(REQUEST_TIMEOUT, call).await, Ok(Ok(())))
    }

    async fn attach(&self, endpoint: &Endpoint) -> Result<(), Status> {
        let write = self.recorder.next_write();
        let place = self.recorder.begin(Action::Put { key: LEASED_KEY, write });
        let (key, value) = (key_name(LEASED_KEY), value_of(write, VALUE_BYTES));
        let request = pb::PutRequest { key, value, lease: LEASE_ID, ..Default::default() };
        let response = endpoint.kv().await?.put(request).await?.into_inner();
        self.recorder.end(place, Outcome::Wrote { revision: revision_of(response.header.as_ref()) });
        Ok(())
    }

    fn any_endpoint(&self, random: &mut StdRng) -> Endpoint {
        pick(random, &self.endpoints.borrow())
    }

    async fn write(self: Rc<Self>, mut random: StdRng) {
        while !self.recorder.stop.get() {
            let has_response = self.call_any(&mut random).await;
            if self.load.pause_ms_max > 0 {
                sleep(Duration::from_millis(random.random_range(0..self.load.pause_ms_max))).await;
            } else if !has_response && !self.recorder.stop.get() {
                sleep(RETRY_PAUSE).await;
            }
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
    async fn watch_at(&self, endpoint: &Endpoint) -> Result<(), Status> {
        let next = || self.watcher.borrow().next;
        // A paused member accepts the connection, but does not finish a TLS handshake.
        let Ok(opened) = timeout(REQUEST_TIMEOUT, endpoint.watch(next())).await else { return Ok(()) };
        let mut watch = opened?;
        let mut ticks = tokio::time::interval(WATCHER_PERIOD);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut next_at_tick, mut stalled_ticks) = (0, 0);
        while stalled_ticks < 2 {
            tokio::select! {
                response = watch.next() => self.watcher.borrow_mut().take(&response?)?,
                _ = ticks.tick() => {
                    if next() == next_at_tick {
                        watch.request_progress();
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
async fn retry(endpoints: &[Endpoint], send: impl AsyncFn(&Endpoint) -> Result<(), Status>, done: &str) {
    for endpoint in endpoints.iter().cycle() {
        match timeout(REQUEST_TIMEOUT, send(endpoint)).await {
            Ok(Ok(())) => return,
            Ok(Err(status)) if status.message().contains(done) => return,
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
async fn renew(endpoint: &Endpoint) -> Result<i64, Status> {
    let requests = tokio_stream::once(pb::LeaseKeepAliveRequest { id: LEASE_ID });
    let response = endpoint.leases().await?.lease_keep_alive(requests).await?.into_inner().message().await?;
    Ok(response.ok_or_else(|| Status::unavailable("the keepalive stream has ended"))?.ttl.max(0))
}
