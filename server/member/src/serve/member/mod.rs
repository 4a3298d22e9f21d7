//! Assembles a cluster member from its store, services and background tasks, independently of threads,
//! sockets and clocks.
//!
//! The server supplies the directory, threads and sockets (`home`). The simulator supplies simulated ones.
//!
//! READING ORDER
//! 1. `open`: opens the store, or rebuilds it first. This file: builds its services.
//! 2. `compactor`: auto-compaction; `revision_ages`: its progress before a restart; `leader`: tracks whether
//!    the cluster has a leader.
//! 3. `keepers`: the background loops that write the log and maintain the tables; `scrubber`: the loop that
//!    verifies stored data; `storage`: starts and stops these loops; `threads`: gives each loop a thread in
//!    the real server.
//! 4. `life`: drives the member's lifecycle, from opening to shutdown.

mod compactor;
mod keepers;
mod leader;
pub(super) mod life;
pub(super) mod open;
mod revision_ages;
mod scrubber;
pub(super) mod storage;
pub(super) mod threads;

use std::sync::Arc;
use std::time::Duration;

use raft::Store;
use raft::auth::Caller;
use raft::policy::Client;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::codec::CompressionEncoding;
use tonic_health::ServingStatus;
use tonic_health::pb::health_server::HealthServer;
use tonic_health::server::{HealthReporter, HealthService};

use super::connection::Connections;
use super::request::clients::Clients;
use super::request::front::{Front, Parts, Surface};
use super::request::slow::{Remote, Slow};
use crate::api::checkpoints::Checkpoints;
use crate::api::{AskedHashes, Context, FarRevisions, Limits, Readers, Services, Spools, Workers};
use crate::auth::{Logins, Passwords};
use crate::http;
use crate::http::status::StatusPage;
use crate::http::{Pages, View};
use crate::logging::traces::Traces;
use crate::metrics::Metrics;
use crate::metrics::health::Reporter;
use crate::metrics::store::Facts;
use crate::runtime::executor::Executor;
use crate::settings::Access;
use crate::settings::{ListenSettings, Settings};
use crate::util::flag::{Flag, FlagPole};
use crate::util::task::spawn;

/// How long a member waits for a quorum before it serves.
const JOINING_MAX: Duration = Duration::from_secs(5);

/// The shared state from which each shard builds its services.
#[derive(Clone)]
pub struct Member {
    store: Store,
    logins: Arc<Logins>,
    checkpoints: Checkpoints,
    readers: Readers,
    spools: Spools,
    workers: Workers,
    hashes: Arc<AskedHashes>,
    far_revisions: Arc<FarRevisions>,
    clients: Arc<Clients>,
    limits: Limits,
    request_timeout: Duration,
    pub(super) metrics: Arc<Metrics>,
    slow: Arc<Slow>,
    traces: Option<Arc<Traces>>,
    stopping: Flag,
    leaderless: Flag,
    shedding: Flag,
    /// Raised once a quorum knows this member, and it can serve.
    has_joined: FlagPole,
    /// Raised from [`JOINING_MAX`] after the start until this member has joined.
    pub(super) is_late: FlagPole,
    health: HealthReporter,
    executor: Executor,
    connections: Connections,
    access: Arc<Access>,
    browsers: Arc<http::Browsers>,
    pages: Pages,
    /// Additional HTTP routes for the peer port, set by `with_peer_routes`.
    peer_routes: axum::Router,
    status_page: Option<Arc<StatusPage>>,
}

impl Member {
    /// Starts the member's background tasks for an open store, in the runtime of the calling task.
    /// Connections and streams end when `stopping` is raised.
    #[must_use]
    pub(super) fn begin(
        store: Store,
        settings: &Settings,
        (passwords, checkpoints, readers, workers): (Passwords, Checkpoints, Readers, Workers),
        metrics: Arc<Metrics>,
        stopping: Flag,
    ) -> Member {
        spawn(compactor::run(store.clone(), settings.auto_compaction));
        let (leaderless, shedding) = (FlagPole::new(), FlagPole::new());
        let facts =
            Facts { quota_bytes: settings.quota_bytes, feature_gates: settings.observation.feature_gates };
        metrics.add_store(store.clone(), facts);
        metrics.add_certificates(settings.listen.tls.clone(), settings.listen.peer_tls.clone());
        let tls = settings.listen.tls.iter().chain(&settings.listen.peer_tls);
        let reporter = Reporter::new(store.clone(), Arc::clone(&metrics), settings);
        store.set_monitor(metrics.monitor(tls.cloned().collect(), &reporter));
        let member = Member {
            logins: Arc::new(Logins::new(&settings.auth, passwords)),
            checkpoints,
            spools: Spools::new(readers.clone()),
            readers,
            workers,
            hashes: Arc::default(),
            far_revisions: Arc::default(),
            clients: Arc::default(),
            limits: Limits {
                max_request_bytes: settings.max_request_bytes,
                quota_bytes: settings.quota_bytes,
            },
            request_timeout: settings.request_timeout(),
            slow: Arc::new(Slow { limits: settings.observation.slow, applies: metrics.slow_applies.clone() }),
            traces: settings.traces.clone(),
            metrics,
            stopping,
            leaderless: leaderless.flag(),
            shedding: shedding.flag(),
            has_joined: FlagPole::new(),
            is_late: FlagPole::new(),
            health: HealthReporter::new(),
            executor: Executor::default(),
            connections: Connections::new(&settings.listen, Executor::default()).of_store(store.clone()),
            access: Arc::new(settings.listen.access.clone()),
            browsers: Arc::new(http::Browsers::new(&settings.listen.access, &settings.client_urls)),
            pages: Pages {
                has_gateway: settings.listen.has_gateway,
                has_profiles: settings.listen.has_profiles,
            },
            peer_routes: axum::Router::new(),
            status_page: None,
            store: store.clone(),
        };
        spawn(report_health(store.clone(), member.health.clone(), member.stopping()));
        spawn(shed_clients(store.clone(), shedding, member.stopping()));
        spawn(report_space(member.clone()));
        spawn(take_readings(reporter, member.stopping()));
        spawn(leader::watch(store, settings.election_ms, leaderless));
        member
    }

    /// Adds these routes to the member's peer port.
    pub(super) fn with_peer_routes(self, peer_routes: axum::Router) -> Member {
        Member { peer_routes: self.peer_routes.merge(peer_routes), ..self }
    }

    /// Adds a status page, and starts sampling for it.
    pub(super) fn with_status_page(self) -> Member {
        let browsers = Arc::clone(&self.browsers);
        let page =
            StatusPage::start(self.store.clone(), Arc::clone(&self.metrics), browsers, self.stopping());
        Member { status_page: Some(page), ..self }
    }

    /// The member's store.
    #[must_use]
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// The ids of the cluster and of the member.
    pub(super) fn ids(&self) -> (u64, u64) {
        (self.store.cluster_id(), self.store.member_id())
    }

    /// Waits until a quorum knows this member and it can serve, for a few seconds at most. After that it
    /// serves what it can without a quorum, as etcd does.
    pub async fn joined(&self) {
        let mut stopping = self.stopping.clone();
        tokio::select! {
            biased;
            // The store reports a failure to its owner.
            joined = self.store.joined() => self.has_joined.set(joined.is_ok()),
            () = stopping.raised() => {}
            () = tokio::time::sleep(JOINING_MAX) => {
                tracing::warn!("timed out waiting for the ready notification: no quorum is reachable, or this member is not a voter yet");
                if let Err(error) = self.store.check_recovered() {
                    tracing::warn!(%error, "rejecting client requests until a leader confirms the log");
                }
                self.is_late.set(true);
                // It publishes its name and URLs as soon as there is a quorum.
                let (has_joined, is_late) = (self.has_joined.clone(), self.is_late.clone());
                let (store, mut stopping) = (self.store.clone(), self.stopping.clone());
                spawn(async move {
                    tokio::select! {
                        biased;
                        () = stopping.raised() => {}
                        joined = store.joined() => has_joined.set(joined.is_ok()),
                    }
                    is_late.set(false);
                });
            }
        }
    }

    /// Waits for a quorum without the time limit of [`Member::joined`]; possibly forever.
    pub(super) async fn until_quorum(&self) {
        self.has_joined.flag().raised().await;
    }

    /// Creates this member's handle for another shard. `executor` runs that shard's tasks, and `tls_thread`
    /// encrypts for its bulk connections.
    pub(super) fn new_shard(
        &self,
        listen: &ListenSettings,
        executor: Executor,
        tls_thread: Option<Executor>,
    ) -> Member {
        let (store, task) = self.store.new_shard();
        executor.spawn(Box::pin(task));
        let connections =
            Connections::new(listen, executor.clone()).with_tls_thread(tls_thread).of_store(store.clone());
        Member { store, connections, executor, ..self.clone() }
    }

    /// Creates a `Port` that serves client connections in this shard's runtime.
    #[must_use]
    pub fn client_port(&self) -> Port {
        Port {
            connections: self.connections.clone(),
            front: Front {
                parts: self.parts(),
                surface: Surface::Client,
                remote: Remote::Unknown,
                client: Client::default(),
                session: None,
                registration: Arc::default(),
                watches: crate::protocol::limits::watch_quota(),
                in_use: None,
            },
            stopping: self.stopping.clone(),
        }
    }

    /// Creates a `Port` that serves peer connections. Call it only on the home shard, in whose runtime the
    /// store was opened.
    #[must_use]
    pub fn peer_port(&self) -> Port {
        let port = self.client_port();
        Port { front: Front { surface: Surface::Peer, ..port.front }, ..port }
    }

    /// Sets the gRPC health status to `NOT_SERVING`.
    pub(crate) async fn retire(&self) {
        self.health.set_service_status("", ServingStatus::NotServing).await;
    }

    /// Builds this shard's services and routers.
    pub(super) fn parts(&self) -> Arc<Parts> {
        let view = View {
            store: self.store.clone(),
            metrics: Arc::clone(&self.metrics),
            request_timeout: self.request_timeout,
        };
        let context = Context {
            store: self.store.clone(),
            public: self.store.asked_by(Caller::Nobody),
            logins: Arc::clone(&self.logins),
            metrics: Arc::clone(&self.metrics),
            checkpoints: self.checkpoints.clone(),
            readers: self.readers.clone(),
            spools: self.spools.clone(),
            workers: self.workers.clone(),
            hashes: Arc::clone(&self.hashes),
            far_revisions: Arc::clone(&self.far_revisions),
            limits: self.limits,
            stopping: self.stopping.clone(),
            leaderless: self.leaderless.clone(),
            shedding: self.shedding.clone(),
        };
        let status =
            self.status_page.as_ref().map(|page| page.router(self.store.clone(), Arc::clone(&self.logins)));
        Arc::new(Parts {
            executor: self.executor.clone(),
            metrics_of_calls: Arc::clone(&self.metrics),
            slow: Arc::clone(&self.slow),
            traces: self.traces.clone(),
            services: Services::new(context),
            health: HealthServer::new(HealthService::from_health_reporter(self.health.clone()))
                .accept_compressed(CompressionEncoding::Gzip)
                .send_compressed(CompressionEncoding::Gzip),
            browsers: Arc::clone(&self.browsers),
            client: http::client_router(view.clone(), Arc::clone(&self.access), self.pages),
            metrics: http::metrics_router(view.clone()),
            status: status.unwrap_or_default(),
            peer: http::peer_router(view).merge(self.peer_routes.clone()),
            store: self.store.clone(),
            logins: Arc::clone(&self.logins),
            clients: Arc::clone(&self.clients),
            shedding: self.shedding.clone(),
        })
    }

    pub(super) fn connections(&self) -> Connections {
        self.connections.clone()
    }

    /// Raised when the member stops. No connection is accepted after that.
    #[must_use]
    pub fn stopping(&self) -> Flag {
        self.stopping.clone()
    }
}

/// Keeps gRPC's health service in step with the store's availability until the member stops.
async fn report_health(store: Store, health: HealthReporter, mut stopping: Flag) {
    for (is_available, status) in
        [(false, ServingStatus::NotServing), (true, ServingStatus::Serving)].into_iter().cycle()
    {
        tokio::select! {
            biased;
            () = stopping.raised() => return,
            () = store.until_available(is_available) => health.set_service_status("", status).await,
        }
    }
}

/// Keeps `shedding` raised whenever this member cannot follow the log while a majority serves without it.
/// Runs until the member stops.
async fn shed_clients(store: Store, shedding: FlagPole, mut stopping: Flag) {
    let follow = async {
        loop {
            store.until_left_behind().await;
            shedding.set(true);
            tracing::warn!(
                "member cannot follow the log; shedding its clients while a majority serves without it"
            );
            store.until_back().await;
            shedding.set(false);
            tracing::info!("accepting clients again");
        }
    };
    tokio::select! {
        biased;
        () = stopping.raised() => {}
        () = follow => {}
    }
}

/// Keeps the metrics of space usage per resource up to date until the member stops. The measurements run on
/// the thread for long reads.
async fn report_space(Member { store, readers, metrics, mut stopping, .. }: Member) {
    let measure = |query| {
        let store = store.clone();
        readers.read(async move { store.own_space_usage(&query).await })
    };
    tokio::select! {
        biased;
        () = stopping.raised() => {}
        () = metrics.add_space().run(measure) => {}
    }
}

/// Runs the reporter until the member stops. The store's monitor does not keep it alive.
async fn take_readings(reporter: Arc<Reporter>, mut stopping: Flag) {
    tokio::select! {
        biased;
        () = stopping.raised() => {}
        () = reporter.run() => {}
    }
}

/// Serves connections that the caller has accepted. Cheap to clone.
#[derive(Clone)]
pub struct Port {
    connections: Connections,
    front: Front,
    stopping: Flag,
}

impl std::fmt::Debug for Port {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Port").finish_non_exhaustive()
    }
}

impl Port {
    /// Serves one connection until either side closes it, or the member stops and the requests in flight have
    /// finished.
    pub async fn serve<S>(self, stream: S)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let client = self.front.parts.clients.next(self.front.remote);
        let front = Front {
            client,
            registration: Arc::default(),
            watches: crate::protocol::limits::watch_quota(),
            ..self.front
        };
        let connections = self.connections.shed_by(front.parts.shedding_at(front.surface));
        connections.serve_stream(stream, front, self.stopping).await;
    }
}
