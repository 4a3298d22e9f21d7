//! The clients of the availability phase. One probes with small requests at a fixed rate and has a watch on
//! each member; another sends the burst. Both balance and retry as clientv3 does. If a replica set is lost,
//! the first also keeps sending requests that need it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::layout::{HEARTBEATS, LOST, PREFIXES};
use super::plan::{Burst, Phase};
use crate::checkers::availability::{Bounds, Call, Excused, Kind, Observed, Watch};
use crate::client::balancer::{Balancer, RETRY_PAUSE, is_repeatable};
use crate::client::{self, AuthRequest, Client, Token};
use crate::model::refuse;
use crate::op::{Answer, Put, Range, Refusal, Request, Txn, TxnOp, WatchCreate, WatchRequest};
use crate::world::Access;
use crate::world::system::now_ms;

/// Pause between two probes while a fault settles, and once they are timed.
const SETTLING_PAUSE: Duration = Duration::from_millis(200);
const PROBE_PAUSE: Duration = Duration::from_millis(40);
const PROBE_KINDS: usize = 5;
/// How long a client waits for a response or an event: longer than a member's queue and request timeouts
/// together.
const PATIENCE: Duration = Duration::from_secs(15);

/// The sizes of the bursts. A kube-apiserver has up to 200 writes in flight.
const WRITES: i64 = 200;
const LARGE_WRITES: i64 = 100;
const LARGE_VALUE_BYTES: usize = 900_000;
const REVOCATIONS: i64 = 150;
const LOGINS: i64 = 100;
const LEASES: i64 = 2_000;

/// The id of the probes' lease. The burst's leases have the following ids.
const LEASE: i64 = 1 << 50;
const LONG_TTL_SECONDS: i64 = 600;
const SHORT_TTL_SECONDS: u64 = 2;
/// The overhead of an operation in the write window, in addition to its key and value.
const OPERATION_BYTES: usize = 256;

/// The stages of the availability phase, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Connecting,
    Settling,
    Timed,
    Over,
}

/// The state shared by the world and the clients' tasks.
pub(super) struct Clients {
    access: Access,
    phase: Phase,
    bounds: Bounds,
    /// The member that gets a burst of large writes, counted from 0.
    target: AtomicUsize,
    stage: watch::Sender<Stage>,
    observed: Mutex<Observed>,
}

/// The client that sends the probes, or the one that sends the burst.
#[derive(Clone)]
struct Sender {
    clients: Arc<Clients>,
    balancer: Arc<Balancer>,
    is_of_burst: bool,
}

impl Clients {
    pub(super) fn new(access: Access, phase: Phase, bounds: Bounds) -> Arc<Clients> {
        let observed = Mutex::new(Observed {
            watches: vec![Watch::default(); bounds.members as usize],
            ..Observed::default()
        });
        Arc::new(Clients {
            access,
            phase,
            bounds,
            target: AtomicUsize::new(0),
            stage: watch::Sender::new(Stage::Connecting),
            observed,
        })
    }

    pub(super) fn has_reached(&self, stage: Stage) -> bool {
        *self.stage.borrow() >= stage
    }

    pub(super) fn start_timing(&self, target: usize, excused: Excused) {
        self.target.store(target, Ordering::Relaxed);
        self.observed.lock().excused = excused;
        self.advance(Stage::Timed);
    }

    fn advance(&self, stage: Stage) {
        self.stage.send_replace(stage);
    }

    pub(super) fn take_observed(&self) -> Observed {
        std::mem::take(&mut self.observed.lock())
    }

    /// Runs until [`Stage::Over`]. The world advances to [`Stage::Timed`].
    pub(super) async fn run(self: Arc<Self>) {
        let all: Vec<usize> = (0..self.bounds.members as usize).collect();
        let (prober, burster) = (self.sender(&all, false), self.sender(&all, true));
        prober.balancer.connected().await;
        burster.balancer.connected().await;
        let revision = prober.prepare().await;
        for number in all {
            tokio::spawn(prober.clone().watch(number, revision + 1));
        }
        // The watches are created before the fault.
        sleep(Duration::from_millis(self.bounds.round_trip_ms)).await;
        let probes = tokio::spawn(prober.probe());
        self.advance(Stage::Settling);
        // This cannot fail, because `self` holds the sender.
        let _ = self.stage.subscribe().wait_for(|stage| *stage == Stage::Timed).await;
        burster.balancer.retain(|member| match self.phase.burst {
            Burst::LargeWrites => member == self.target.load(Ordering::Relaxed),
            // Requests to excused members would not be timed.
            _ => !self.observed.lock().excused.contains(member),
        });
        // Each kind of probe goes to each member first.
        sleep(PROBE_PAUSE * PROBE_KINDS as u32 * (1 + self.bounds.members.max(3) as u32)).await;
        burster.burst().await;
        probes.abort();
        let complete = async {
            while !self.observed.lock().is_complete() {
                sleep(PROBE_PAUSE).await;
            }
        };
        // A timeout is ignored here, since the checker reports the missing responses and events.
        let _ = timeout(PATIENCE, complete).await;
        self.advance(Stage::Over);
    }

    fn sender(self: &Arc<Self>, members: &[usize], is_of_burst: bool) -> Sender {
        let balancer = self.access.balancer(members);
        Sender { clients: Arc::clone(self), balancer: Arc::new(balancer), is_of_burst }
    }
}

impl Sender {
    /// Grants the probes' lease, enables authentication for logins, and waits until all members accept
    /// writes. Returns a revision.
    async fn prepare(&self) -> i64 {
        let grant = Request::Grant { id: LEASE, ttl: LONG_TTL_SECONDS };
        while self.send(Kind::Lease, &grant).await.is_err_and(|error| error != refuse::lease_exists()) {
            sleep(SETTLING_PAUSE).await;
        }
        let root = &self.clients.access.root;
        while self.clients.phase.burst == Burst::Logins && !root.is_set() {
            let (_, mut client) = self.balancer.pick().await;
            let role = AuthRequest::GrantRole { user: "root", role: "root" };
            // A step may have been done by an earlier attempt. The login succeeds once all are.
            for request in
                [AuthRequest::AddUser("root"), AuthRequest::AddRole("root"), role, AuthRequest::Enable]
            {
                let _ = client.change_auth(request).await;
            }
            let _ = client.log_in("root", root).await;
        }
        if self.clients.bounds.has_sets {
            self.prepare_sets().await;
        }
        let mut revisions = Vec::new();
        while revisions.len() < self.clients.bounds.members as usize {
            if let Ok(answer) =
                self.send(Kind::Put, &Request::Put(put(key("ready", revisions.len() as i64)))).await
            {
                revisions.push(answer.revision());
            } else {
                revisions.clear();
                sleep(SETTLING_PAUSE).await;
            }
        }
        revisions[0]
    }

    /// Lets every member reach the other set, as in a cluster that has run for a while. The probes' lease
    /// gets a key in the last set.
    async fn prepare_sets(&self) {
        let keys = (0..PREFIXES.len() as i64).map(|number| key("ready", number));
        for key in keys.chain([HEARTBEATS[0], LOST].map(Bytes::from)) {
            let members = self.clients.bounds.members as i64;
            self.send_all(members, Kind::Put, |_| Request::Put(put(key.clone()))).await;
            self.send_all(members, Kind::Read, |_| {
                Request::Range(Range { key: key.clone(), ..Range::default() })
            })
            .await;
        }
        // The second lease expires after the fault.
        let _ = self
            .send(Kind::Lease, &Request::Grant { id: LEASE - 1, ttl: 2 * SHORT_TTL_SECONDS as i64 })
            .await;
        let attach = |n| Request::Put(Put { lease: LEASE + 1 - n, ..put(format!("{LOST}lease/{n}").into()) });
        self.send_all(2, Kind::CrossGroup, attach).await;
    }

    /// Sends a request that needs the lost set, and is not timed. The transaction also writes the key of the
    /// next probe.
    async fn request_lost_set(self, number: i64) {
        let lost = Bytes::from(format!("{LOST}{number}"));
        let request = match number % 5 {
            0 => {
                let success = [lost, key("probe", number + 1)].map(|key| TxnOp::Put(put(key))).into();
                Request::Txn(Txn { success, ..Txn::default() })
            }
            1 => Request::Put(put(lost)),
            2 => Request::Range(Range { key: lost, ..Range::default() }),
            _ => return,
        };
        let _ = self.balancer.pick().await.1.ask(&request).await;
    }

    /// Sends probes without waiting for responses. No two write the same key, so none waits for another.
    async fn probe(self) {
        for number in 0.. {
            if self.clients.phase.loses_set() {
                tokio::spawn(self.clone().request_lost_set(number));
            }
            let is_heartbeat = number % 5 == 0;
            if is_heartbeat && self.balancer.ready_count() == PROBE_KINDS {
                // Skip an endpoint, or each kind of probe would always go to the same member.
                self.balancer.pick().await;
            }
            let (kind, request) = match number % 5 {
                0 => (Kind::Put, Request::Put(put(format!("{}{number}", HEARTBEATS[0]).into()))),
                1 => (Kind::Put, Request::Put(put(key("probe", number)))),
                2 => {
                    (Kind::Read, Request::Range(Range { key: key("probe", number - 1), ..Range::default() }))
                }
                3 => (Kind::Lease, Request::KeepAlive { id: LEASE }),
                _ => {
                    let success =
                        [number, number + 1].map(|number| TxnOp::Put(put(key("txn", number)))).into();
                    (Kind::CrossGroup, Request::Txn(Txn { success, ..Txn::default() }))
                }
            };
            let (sender, is_timed) = (self.clone(), self.clients.has_reached(Stage::Timed));
            tokio::spawn(async move {
                if let Ok(answer) = sender.send(kind, &request).await
                    && is_heartbeat
                    && is_timed
                {
                    sender.clients.observed.lock().watched_writes.push((now_ms(), answer.revision()));
                }
            });
            sleep(if is_timed { PROBE_PAUSE } else { SETTLING_PAUSE }).await;
        }
    }

    /// Watches the heartbeats, and resumes on the next endpoint whenever the stream ends. Like
    /// kube-apiserver, it requires a leader.
    async fn watch(self, number: usize, mut start_revision: i64) {
        let observed = &self.clients.observed;
        loop {
            let (member, mut client) = self.balancer.pick().await;
            observed.lock().watches[number].member = member;
            let [key, range_end] = HEARTBEATS.map(Bytes::from);
            let create = WatchRequest::Create(WatchCreate {
                key,
                range_end,
                start_revision,
                ..WatchCreate::default()
            });
            if let Ok(mut stream) = client.open_watch(&create, true).await {
                while let Ok(message) = stream.receive().await {
                    for event in message.events {
                        observed.lock().watches[number].events.push((now_ms(), event.kv.mod_revision));
                        start_revision = event.kv.mod_revision + 1;
                    }
                }
            } else {
                sleep(RETRY_PAUSE).await;
            }
            observed.lock().watches[number].ends_ms.push(now_ms());
        }
    }

    async fn burst(&self) {
        let write =
            |value: Bytes| move |n| Request::Put(Put { value: value.clone(), ..put(key("burst", n)) });
        let grant = |ttl| move |n| Request::Grant { id: LEASE + n, ttl };
        match self.clients.phase.burst {
            Burst::Writes => self.send_all(WRITES, Kind::Put, write(vec![b'v'; 1_000].into())).await,
            Burst::LargeWrites => {
                self.send_all(LARGE_WRITES, Kind::Put, write(vec![b'v'; LARGE_VALUE_BYTES].into())).await
            }
            Burst::Revocations => {
                self.send_all(REVOCATIONS, Kind::Lease, grant(LONG_TTL_SECONDS)).await;
                let attach = |n| Request::Put(Put { lease: LEASE + n, ..put(key("burst", n)) });
                self.send_all(REVOCATIONS, Kind::CrossGroup, attach).await;
                self.send_all(REVOCATIONS, Kind::Revocation, |n| Request::Revoke { id: LEASE + n }).await;
            }
            Burst::Logins => {
                let log_in = |mut client: Client| async move {
                    client.log_in("root", &Token::default()).await.map_err(|status| client::refusal(&status))
                };
                let logins = (0..LOGINS)
                    .map(|_| self.clone())
                    .map(|sender| async move { sender.call(Kind::Login, 0, false, log_in).await });
                logins.collect::<JoinSet<_>>().join_all().await;
            }
            Burst::Leases => {
                self.send_all(LEASES, Kind::Lease, grant(SHORT_TTL_SECONDS as i64)).await;
                sleep(Duration::from_millis(
                    1_000 * SHORT_TTL_SECONDS + self.clients.bounds.expiry_ms(LEASES as u64),
                ))
                .await;
                if let Ok(Answer::Leases { ids, .. }) = self.send(Kind::Read, &Request::Leases).await {
                    let overdue = ids.iter().filter(|id| (LEASE + 1..=LEASE + LEASES).contains(id));
                    self.clients.observed.lock().overdue_leases = overdue.count();
                }
            }
        }
    }

    /// Sends the requests 1 to `count` at once, and waits for them.
    async fn send_all(&self, count: i64, kind: Kind, request: impl Fn(i64) -> Request) {
        let mut calls = JoinSet::new();
        for number in 1..=count {
            let (sender, request) = (self.clone(), request(number));
            calls.spawn(async move { sender.send(kind, &request).await });
        }
        calls.join_all().await;
    }

    async fn send(&self, kind: Kind, request: &Request) -> Result<Answer, Refusal> {
        let bytes = client::limited_len(request).unwrap_or(0);
        self.call(kind, bytes, is_repeatable(request), |mut client| async move { client.ask(request).await })
            .await
    }

    /// Sends a request of `bytes`, and records it if requests are timed.
    async fn call<T, F>(
        &self,
        kind: Kind,
        bytes: usize,
        is_repeatable: bool,
        attempt: impl Fn(Client) -> F,
    ) -> Result<T, Refusal>
    where
        F: Future<Output = Result<T, Refusal>>,
    {
        let observed = &self.clients.observed;
        let index = self.clients.has_reached(Stage::Timed).then(|| {
            let (bytes, is_of_burst) = ((OPERATION_BYTES + bytes) as u64, self.is_of_burst);
            let calls = &mut observed.lock().calls;
            calls.push(Call {
                kind,
                bytes,
                is_of_burst,
                members: Vec::new(),
                sent_ms: now_ms(),
                outcome: None,
            });
            calls.len() - 1
        });
        let attempts = self.balancer.call(is_repeatable, |member, client| {
            if let Some(index) = index {
                observed.lock().calls[index].members.push(member);
            }
            attempt(client)
        });
        let result = timeout(PATIENCE, attempts).await.unwrap_or_else(|_| Err(client::lost("no response")));
        if let Some(index) = index {
            let outcome = result.as_ref().map(drop).map_err(|error| error.text.clone());
            observed.lock().calls[index].outcome = Some((now_ms(), outcome));
        }
        result
    }
}

fn key(purpose: &str, number: i64) -> Bytes {
    format!("{}{purpose}/{number}", PREFIXES[number as usize % PREFIXES.len()]).into()
}

fn put(key: Bytes) -> Put {
    Put { key, value: Bytes::from_static(b"v"), ..Put::default() }
}
