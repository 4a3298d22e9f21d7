//! An in-process cluster: an API server for a real client, with a simulated scheduler, kubelets, controllers
//! and machine provider. Tokio's clock is paused, so hours pass in a moment.
//!
//! The request handlers assert that the operator does nothing forbidden.

mod actors;
mod api;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::stream;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, StreamBody, combinators::UnsyncBoxBody};
use jiff::{SignedDuration, Timestamp};
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::time::Instant;

type Bytes = <Body as http_body::Body>::Data;
type Answer = Response<UnsyncBoxBody<Bytes, Infallible>>;

pub(crate) use actors::{is_ready, ready};
pub(crate) use api::{Id, failure, merge};

/// The wall-clock time at which the simulation starts.
pub(crate) const BEGIN: Timestamp = Timestamp::constant(1_800_000_000, 0);

/// The whole state of the simulated cluster.
pub(crate) struct World {
    pub(crate) objects: BTreeMap<Id, Value>,
    pub(crate) version: u64,
    /// All changes, as resource version, watch event type, object id and object.
    pub(crate) history: Vec<(u64, &'static str, Id, Value)>,
    start: Instant,
    /// How far the wall clock has been set ahead of tokio's.
    pub(crate) skipped: SignedDuration,
    /// Watches from an earlier version get an error event with code 410.
    pub(crate) compacted: u64,
    /// How long watch events are in transit.
    pub(crate) watch_delay: Duration,
    pub(crate) chance: fastrand::Rng,
    /// The percentage of calls that fail. The same percentage succeed but lose their response.
    pub(crate) faults: u32,
    /// The API server responds with 429 to the requests that this selects.
    pub(crate) throttles: fn(&Method, &Id) -> bool,
    /// Watches that were opened before this neither deliver events nor end.
    pub(crate) silent_before: Option<Instant>,
    /// How long the response to a list of nodes is in transit.
    pub(crate) node_list_delay: Duration,
    pub(crate) replicas: BTreeMap<String, usize>,
    /// When each terminating machine will be gone, by provider ID.
    ends: BTreeMap<String, Timestamp>,
    pub(crate) terminated: BTreeMap<String, String>,
    /// New machines get the names of old ones.
    pub(crate) reuses_names: bool,
    /// Replacements with new names register as nodes.
    pub(crate) replacements_join: bool,
    /// Every request to the provider fails.
    pub(crate) provider_fails: bool,
    /// The number of requests to the provider.
    pub(crate) provider_asked: u32,
    /// The latest request to the provider.
    pub(crate) provider_request: Value,
    /// The app whose pods an admission webhook lets nobody evict.
    pub(crate) denied: &'static str,
    /// The webhook's status code, and how long it takes to respond.
    pub(crate) denied_with: (u16, Duration),
    /// Merge patches for new pods, by app.
    pub(crate) templates: BTreeMap<String, Value>,
    /// Pods take their whole grace period to terminate.
    pub(crate) uses_full_grace: bool,
    /// The app whose pods stay terminating until their node is deleted.
    pub(crate) never_ends: &'static str,
    /// The machine that the provider fails to terminate.
    pub(crate) undeletable: &'static str,
    pub(crate) kernel: &'static str,
    created: u64,
    /// The peak number of nodes that could not take pods.
    pub(crate) away_most: usize,
    pub(crate) deleted_by_force: BTreeSet<String>,
    pub(crate) calls: BTreeMap<String, usize>,
    /// The operator's log lines.
    pub(crate) told: Vec<String>,
}

/// A shared handle to the simulated cluster.
#[derive(Clone)]
pub(crate) struct Cluster {
    world: Arc<Mutex<World>>,
    changed: Arc<Notify>,
}

impl Cluster {
    pub(crate) fn new(seed: u64) -> Self {
        let world = World {
            objects: BTreeMap::new(),
            version: 1,
            history: Vec::new(),
            start: Instant::now(),
            chance: fastrand::Rng::with_seed(seed),
            skipped: SignedDuration::ZERO,
            compacted: 0,
            watch_delay: Duration::ZERO,
            faults: 0,
            silent_before: None,
            node_list_delay: Duration::ZERO,
            throttles: |_, _| false,
            replicas: BTreeMap::new(),
            ends: BTreeMap::new(),
            terminated: BTreeMap::new(),
            reuses_names: false,
            replacements_join: true,
            provider_fails: false,
            provider_asked: 0,
            provider_request: Value::Null,
            denied: "",
            denied_with: (400, Duration::ZERO),
            templates: BTreeMap::new(),
            uses_full_grace: false,
            never_ends: "",
            undeletable: "",
            kernel: "6.8.0-101",
            created: 0,
            away_most: 0,
            deleted_by_force: BTreeSet::new(),
            calls: BTreeMap::new(),
            told: Vec::new(),
        };
        Self { world: Arc::new(Mutex::new(world)), changed: Arc::new(Notify::new()) }
    }

    pub(crate) fn with<T>(&self, change: impl FnOnce(&mut World) -> T) -> T {
        let mut world = self.world.lock().expect("no test panics inside");
        let before = (world.version, world.silent_before);
        let result = change(&mut world);
        if before != (world.version, world.silent_before) {
            self.changed.notify_waiters();
        }
        result
    }

    /// Runs the simulated controllers. Never returns.
    pub(crate) async fn live(&self) {
        loop {
            self.with(World::tick);
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// A client of the API server.
    pub(crate) fn client(&self) -> Client {
        let cluster = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let cluster = cluster.clone();
            async move { cluster.serve(request).await }
        });
        Client::new(service, "default")
    }

    /// A client of the provider.
    pub(crate) fn provider(&self) -> Client {
        let cluster = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let cluster = cluster.clone();
            async move {
                let body = request.into_body().collect_bytes().await.expect("it is in memory");
                let asked = serde_json::from_slice(&body).expect("it is JSON");
                let code = cluster.with(|world| world.terminate(&asked));
                cluster.lose(code != 500)?;
                answer(code, &json!({}))
            }
        });
        Client::new(service, "default")
    }

    /// Simulates a lost connection, at the configured fault rate.
    fn lose(&self, may_be_lost: bool) -> Result<(), tower::BoxError> {
        let is_lost = self.with(|world| world.chance.u32(0..100) < world.faults);
        if is_lost && may_be_lost { Err("the connection is lost".into()) } else { Ok(()) }
    }

    async fn serve(&self, request: Request<Body>) -> Result<Answer, tower::BoxError> {
        let (parts, body) = request.into_parts();
        let latency = self.with(|world| world.chance.u64(1..20));
        tokio::time::sleep(Duration::from_millis(latency)).await;
        let query = parts.uri.query().unwrap_or_default().to_owned();
        let id = Id::parse(parts.uri.path());
        self.with(|world| *world.calls.entry(format!("{} {}", parts.method, id.kind)).or_default() += 1);
        if self.with(|world| world.chance.u32(0..100) < world.faults) {
            let code = self.with(|world| [429, 500, 503][world.chance.usize(0..3)]);
            return answer(code, &failure(code, "Trouble", "the server is in trouble"));
        }
        if self.with_silently(|world| (world.throttles)(&parts.method, &id)) {
            return answer(429, &failure(429, "TooManyRequests", "too many requests"));
        }
        let field =
            |name: &str| query.split('&').find_map(|field| field.strip_prefix(name)).map(str::to_owned);
        if parts.method == Method::GET && field("watch=").is_some() {
            let from = field("resourceVersion=").and_then(|from| from.parse().ok()).unwrap_or(0);
            let seconds = field("timeoutSeconds=").and_then(|it| it.parse().ok()).expect("a timeout");
            if from < self.with_silently(|world| world.compacted) {
                let status = failure(410, "Expired", "too old resource version");
                return answer(200, &json!({ "type": "ERROR", "object": status }));
            }
            return Ok(self.stream(id.kind, from, seconds));
        }
        let body = body.collect_bytes().await.expect("it is in memory");
        let body = serde_json::from_slice(&body).unwrap_or(Value::Null);
        let (code, mut value) = self.with(|world| world.answer(&parts.method, &id, &body));
        if value["message"].as_str().is_some_and(|message| message.contains("webhook")) {
            tokio::time::sleep(self.with_silently(|world| world.denied_with.1)).await;
        }
        if let (Some(node), Some(items)) =
            (field("fieldSelector=spec.nodeName%3D"), value["items"].as_array_mut())
        {
            items.retain(|pod| pod["spec"]["nodeName"] == node.as_str());
        }
        let delay = self.with_silently(|world| world.node_list_delay);
        if id == Id::new("nodes", "", "") && !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        self.lose(parts.method != Method::GET)?;
        answer(code, &value)
    }

    fn stream(&self, kind: String, from: u64, seconds: u64) -> Answer {
        let lasts = self.with(|world| world.chance.u64(10..240));
        let opened = Instant::now();
        let end = opened + Duration::from_secs(lasts.min(seconds));
        let events =
            stream::unfold((self.clone(), from, kind), move |(cluster, mut from, kind)| async move {
                loop {
                    if cluster.with_silently(|world| world.silent_before > Some(opened)) {
                        std::future::pending::<()>().await;
                    }
                    let changed = cluster.changed.clone();
                    let changed = changed.notified();
                    let (news, now_at) = cluster.with_silently(|world| world.since(&kind, from));
                    from = now_at;
                    if !news.is_empty() {
                        let delay = cluster.with_silently(|world| world.watch_delay);
                        if !delay.is_zero() {
                            tokio::time::sleep_until(end.min(Instant::now() + delay)).await;
                        }
                        let frame = http_body::Frame::data(Bytes::from(news));
                        return Some((Ok::<_, Infallible>(frame), (cluster, now_at, kind)));
                    }
                    tokio::time::timeout_at(end, changed).await.ok()?;
                }
            });
        Response::new(StreamBody::new(events).boxed_unsync())
    }

    fn with_silently<T>(&self, inspect: impl FnOnce(&World) -> T) -> T {
        inspect(&self.world.lock().expect("no test panics inside"))
    }
}

fn answer(code: u16, value: &Value) -> Result<Answer, tower::BoxError> {
    let body = http_body_util::Full::new(Bytes::from(value.to_string().into_bytes())).boxed_unsync();
    let response = Response::builder().status(StatusCode::from_u16(code).expect("a code"));
    Ok(response.body(body).expect("it is complete"))
}

impl World {
    pub(crate) fn now(&self) -> Timestamp {
        let passed = SignedDuration::try_from(self.start.elapsed()).expect("not that long");
        let now = BEGIN + passed + self.skipped;
        Timestamp::from_second(now.as_second()).expect("a time")
    }
}
