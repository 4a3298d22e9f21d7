//! Runs shard 0, the home shard. Every shard serves a subset of the client connections. This one also opens
//! the store, accepts the connections for all shards, and coordinates the shutdown.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::Sender;
use engine::disk::Disk;
use http::Request;
use hyper::body::Incoming;
use hyper::service::service_fn;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tonic::body::Body;

use super::connection::Connections;
use super::connection::listener::{Listener, Security};
use super::member::life::{self, End, Start};
use super::member::threads::Threads;
use super::member::{self, Member};
use super::request::front::Surface;
use super::request::unread;
use super::shard::{self, Arrival, ShardSender};
use super::startup::auto_join::{Admission, AutoJoin, Candidate, promote_self};
use super::startup::once::{Force, OneTime};
use super::startup::switch::{self, Switch};
use super::startup::{conversion, first_start};
use crate::config::ListenUrl;
use crate::data_dir;
use crate::data_dir::permissions::restrict_for_server;
use crate::descriptors::{Budget, Class};
use crate::errors::ServeError;
use crate::http as pages;
use crate::peers;
use crate::runtime::executor::Executor;
use crate::runtime::shard_threads::{self, ShardThreads};
use crate::settings::{ListenSettings, Settings};
use crate::util::clock;
use crate::util::flag::{Flag, FlagPole};

/// How long a member that has ended waits for its background threads.
const THREADS_WAIT: Duration = Duration::from_secs(30);

/// Pause after a failed accept, which is most likely due to a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

const CLIENT_SURFACES: [Surface; 3] = [Surface::Client, Surface::Grpc, Surface::Http];

/// All listeners, and the budget that their connections share.
#[derive(Clone)]
struct Listeners {
    bound: Vec<Arc<Listener>>,
    budget: Arc<Budget>,
}

/// Reports the stages of a start. A restart within the process reports them again.
pub(super) struct Progress {
    /// Receives the listen addresses once the member accepts clients.
    pub(super) listening: Sender<Vec<SocketAddr>>,
    /// Signalled once the member accepts clients and has a quorum.
    pub(super) joined: Sender<()>,
}

/// Runs a server until `stop` is raised or it fails. Restarts the member whenever its store must be rebuilt.
///
/// # Errors
/// Any of [`ServeError`].
pub(super) fn run(
    settings: Settings,
    status_urls: &[ListenUrl],
    auto_join: Option<&AutoJoin>,
    mut once: OneTime,
    stop: FlagPole,
    progress: &Progress,
) -> Result<(), ServeError> {
    // Each start gets new runtimes, so that all remaining tasks of the previous one are dropped.
    loop {
        let runtime = shard_threads::runtime()?;
        let threads = ShardThreads::start(runtime.handle(), settings.shards_max)?;
        let (running, ended) = crossbeam_channel::bounded(0);
        let host = Threads { spawners: threads.for_groups(), running };
        let served = serve(
            settings.clone(),
            status_urls,
            (&threads, host),
            auto_join,
            std::mem::take(&mut once),
            stop.clone(),
            progress,
        );
        let end = runtime.block_on(served)?;
        drop((threads, runtime));
        // A backup or a long read keeps the directory locked until its thread ends. An exit after a signal
        // need not wait for that.
        if (end == End::Behind || !settings.signals)
            && ended.recv_timeout(THREADS_WAIT).is_err_and(|it| it.is_timeout())
        {
            tracing::warn!("background threads are still running; the data directory may stay locked");
        }
        if end != End::Behind {
            return Ok(());
        }
    }
}

async fn serve(
    mut settings: Settings,
    status_urls: &[ListenUrl],
    (threads, host): (&ShardThreads, Threads),
    auto_join: Option<&AutoJoin>,
    OneTime { mut force, recover, switch }: OneTime,
    stop: FlagPole,
    progress: &Progress,
) -> Result<End, ServeError> {
    if settings.signals {
        stop_on_signals(stop.clone())?;
    }
    // The flag lets a new process start before the old one has ended.
    if settings.listen.reuse_port {
        let mut stopped = stop.flag();
        tokio::select! {
            () = data_dir::released(&settings.data_dir) => {}
            () = stopped.raised() => return Ok(End::Over),
        }
    }
    let listen = |listen: &ListenSettings| {
        bind(listen, status_urls).map(|bound| Listeners { bound, budget: Budget::start() })
    };
    let mut bound = None;
    if let Some(switch) = switch {
        let listeners = bound.insert(listen(&settings.listen)?);
        let mut stopped = stop.flag();
        settings.bootstrap = tokio::select! {
            origin = switch_from_etcd(switch, &settings, listeners) => Ok(origin?),
            () = stopped.raised() => return Ok(End::Over),
        };
    }
    preflight(&settings)?;
    if !data_dir::has_member(&settings.data_dir)
        && auto_join.is_none()
        && let Ok(origin) = settings.bootstrap.clone()
    {
        let origin = settings.new_identity(origin, 0)?.origin;
        let mut stopped = stop.flag();
        let agreed = tokio::select! {
            biased;
            agreed = peers::agree(origin, settings.listen.peer_tls.as_ref()) => agreed.map_err(|reason| not_new(&settings, reason))?,
            () = stopped.raised() => return Ok(End::Over),
        };
        if !agreed.founds {
            settings.bootstrap = Ok(agreed);
        }
    }
    // In this order, a second server with the same directory and ports reports the directory conflict, and a
    // server that cannot bind its ports creates no directory.
    let taken = data_dir::take_existing(&settings.data_dir)?;
    let listeners = bound.map_or_else(|| listen(&settings.listen), Ok)?;
    let disk = match taken {
        Some(disk) => disk,
        None => data_dir::make(&settings.data_dir)?,
    };
    data_dir::finish_interrupted(&settings.data_dir, &disk)?;
    if let Some(warning) = disk.reserve_warning() {
        tracing::warn!(%warning, "disk space cannot be reserved");
    }
    let disk: Arc<dyn Disk> = Arc::new(restrict_for_server(disk));
    data_dir::remove_checkpoint(&settings.data_dir.join(data_dir::CHECKPOINT));
    let has_member = answer_probes(&listeners, &settings.listen);
    if conversion::run(&settings, &disk, stop.flag()).await? == raft::format1::Outcome::Stopped {
        return Ok(End::Over);
    }
    if let Some(auto_join) = auto_join {
        let mut stopped = stop.flag();
        force = force.or(tokio::select! {
            decided = decide_start(auto_join, recover, &mut settings, &disk, &listeners) => decided?,
            () = stopped.raised() => return Ok(End::Over),
        });
    }
    let is_forced = force.is_some();
    let start = Start {
        settings: &settings,
        disk: Arc::clone(&disk),
        // The seed must differ from one start to the next.
        seed: clock::seed(),
        host: Arc::new(host),
        stop: stop.flag(),
    };
    let for_repair = listeners.clone();
    let accept = |port: member::open::RepairPort| {
        let listeners = for_repair;
        let peers = answer_early(&listeners, &[Surface::Peer], &settings.listen, move |request| {
            port.respond(request).map(axum::body::Body::new)
        });
        (peers, reject_clients(&listeners, &settings.listen))
    };
    life::live_once(start, force, accept, |mut member| {
        tokio::spawn(super::directory_size::keep_measuring(
            Arc::clone(&disk),
            Arc::clone(&member.metrics.disk),
        ));
        if let Some(bytes) = crate::config::memory::request_budget() {
            member.store().limit_request_memory(bytes);
        }
        if let Err(error) = member.store().add_member_file(data_dir::ETCD_SOURCE) {
            tracing::error!(%error, "cannot repair the record of the import; move etcd's directory `member` away, and delete this file");
        }
        let routes = switch::router(member.store(), &*disk);
        member = member.with_peer_routes(routes);
        if let Some(auto_join) = auto_join {
            tokio::spawn(promote_self(member.store().clone()));
            let routes = Admission::router(member.store(), &settings, auto_join);
            member = member.with_peer_routes(routes);
        } else if !is_forced {
            first_start::warn_if_alone(&settings, &member.store().members());
        }
        if !status_urls.is_empty() {
            member = member.with_status_page(&settings);
        }
        serve_all(member, &settings, threads, (listeners, has_member), progress)
    })
    .await
}

/// Runs the switch from etcd, and responds to probes and peers until the new store exists. Returns the
/// member's origin.
async fn switch_from_etcd(
    switch: Switch,
    settings: &Settings,
    listeners: &Listeners,
) -> Result<raft::Origin, ServeError> {
    let _probes = answer_probes(listeners, &settings.listen);
    let _clients = reject_clients(listeners, &settings.listen);
    let responder = switch.responder();
    let _peers = answer_early(listeners, &[Surface::Peer], &settings.listen, move |request| {
        responder.respond(request.method(), request.uri().path())
    });
    switch.run(settings).await
}

fn answer_probes(listeners: &Listeners, listen: &ListenSettings) -> FlagPole {
    answer_early(listeners, &[Surface::Metrics, Surface::Status], listen, |request| {
        pages::without_store(request.uri().path())
    })
}

/// Rejects clients while the member waits for its peers, so that they fail over at once instead of timing out
/// in the listen backlog.
fn reject_clients(listeners: &Listeners, listen: &ListenSettings) -> FlagPole {
    answer_early(listeners, &CLIENT_SURFACES, listen, |request| pages::without_store(request.uri().path()))
}

/// With `--auto-join`, waits until the member can found, join or recover a cluster, and updates `settings`
/// accordingly. Returns `recover` if this member is the only one with data.
async fn decide_start(
    auto_join: &AutoJoin,
    recover: Option<Force>,
    settings: &mut Settings,
    disk: &Arc<dyn Disk>,
    listeners: &Listeners,
) -> Result<Option<Force>, ServeError> {
    let has_data = raft::Identity::load(disk.as_ref())?.is_some();
    if !has_data {
        member::open::check_empty(settings, disk)?;
    } else if recover.is_none() {
        return Ok(None);
    }
    let tls = settings.listen.peer_tls.clone();
    let candidate = Arc::new(Candidate::new(auto_join, tls, has_data, clock::seed()));
    let _clients = reject_clients(listeners, &settings.listen);
    let responder = Arc::clone(&candidate);
    let _responding = answer_early(listeners, &[Surface::Peer], &settings.listen, move |request| {
        responder.respond(request.method(), request.uri().path())
    });
    if has_data {
        let is_sole_survivor = candidate.is_sole_survivor().await;
        return Ok(recover.filter(|_| is_sole_survivor));
    }
    settings.bootstrap = Ok(candidate.found_or_join().await);
    // The founder starts alone: replica sets are formed as their members are admitted.
    settings.dialer = settings.dialer.clone().with_replication_factor(None);
    Ok(None)
}

/// Serves the listeners of `surfaces` with `respond` until the returned flag is raised or dropped. The store
/// may take long to open, while the member waits for its peers or copies their data.
fn answer_early(
    listeners: &Listeners,
    surfaces: &[Surface],
    listen: &ListenSettings,
    respond: impl Fn(&mut Request<Incoming>) -> axum::response::Response + Clone + Send + Sync + 'static,
) -> FlagPole {
    let (has_member, shedding) = (FlagPole::new(), FlagPole::new());
    shedding.set(true);
    for listener in listeners.bound.iter().filter(|listener| surfaces.contains(&listener.surface)) {
        // A gRPC client would use an endpoint that completes the handshake.
        let shedding = CLIENT_SURFACES.contains(&listener.surface).then(|| shedding.clone());
        let (connections, over) = (Connections::new(listen, Executor::default()), has_member.flag());
        let respond = respond.clone();
        let serve = move |Arrival { socket, remote, security, .. }| {
            let respond = respond.clone();
            let answer = move |mut request: Request<Incoming>| {
                unread::respond(respond(&mut request).map(Body::new), request)
            };
            let connection = connections.shed_by(shedding.as_ref().map(FlagPole::flag)).serve(
                socket,
                security,
                remote,
                move |_| service_fn(answer),
                over.clone(),
            );
            tokio::spawn(connection);
        };
        tokio::spawn(accept(Arc::clone(listener), serve, Arc::clone(&listeners.budget), has_member.flag()));
    }
    has_member
}

/// Starts the shards and accepts connections for them. The returned future ends once they have drained.
///
/// Peers may connect until the shards have drained. Peers connect on first use, so a new leader may need a
/// new connection to commit this member's last requests.
async fn serve_all(
    member: Member,
    settings: &Settings,
    threads: &ShardThreads,
    (Listeners { bound: listeners, budget }, has_member): (Listeners, FlagPole),
    progress: &Progress,
) -> Result<impl Future<Output = ()>, ServeError> {
    // Only after the store exists: otherwise the directory of an interrupted first start would look like
    // another program's.
    for tls in [&settings.listen.tls, &settings.listen.peer_tls].into_iter().flatten() {
        tls.keep()?;
    }
    budget.store_opened();
    let (home_sender, arrivals) = shard::connection_queue();
    let mut senders = vec![home_sender];
    let mut shards = Vec::new();
    for (executor, runtime) in threads.for_clients() {
        let (sender, arrivals) = arrivals.next_queue();
        let member = member.new_shard(&settings.listen, executor.clone());
        let served = shard::serve(&member, arrivals, settings.release_memory);
        senders.push(sender);
        shards.push(runtime.spawn(async move {
            served.await;
            executor.end();
        }));
    }
    let home = shard::serve(&member, arrivals, settings.release_memory);
    let home = tokio::spawn(home);
    let addresses = listeners.iter().filter_map(|listener| listener.socket_address()).collect();
    let (for_peers, for_clients): (Vec<_>, Vec<_>) =
        listeners.into_iter().partition(|listener| listener.surface == Surface::Peer);
    // Others must reach this member before it can serve. The home shard takes their connections, and passes
    // on those of other groups.
    let ((late_sender, late_arrivals), drained) = (shard::connection_queue(), FlagPole::new());
    let mut peer_tasks = JoinSet::new();
    peer_tasks.spawn(shard::serve_until(&member, late_arrivals, drained.flag()));
    for listener in for_peers {
        announce(&listener);
        let usual =
            accept(Arc::clone(&listener), giving(&senders[..1]), Arc::clone(&budget), member.stopping());
        let late =
            accept(listener, giving(std::slice::from_ref(&late_sender)), Arc::clone(&budget), drained.flag());
        peer_tasks.spawn(async move {
            usual.await;
            late.await;
        });
    }
    member.joined().await;
    has_member.set(true);
    for listener in for_clients {
        announce(&listener);
        tokio::spawn(accept(listener, giving(&senders), Arc::clone(&budget), member.stopping()));
    }
    let (cluster_id, member_id) = member.ids();
    tracing::info!(
        name = %settings.name,
        member_id = %format_args!("{member_id:x}"),
        cluster_id = %format_args!("{cluster_id:x}"),
        shards = shards.len() + 1,
        "ready to serve client requests"
    );
    // The receivers may be gone.
    let _ = progress.listening.send(addresses);
    let joined = progress.joined.clone();
    peer_tasks.spawn(async move {
        member.until_quorum().await;
        // Testcontainers for Node.js sends requests as soon as it sees this line of etcd's, so it must follow
        // the listeners and the quorum.
        tracing::info!(service = "", status = "SERVING", "grpc service status changed");
        let _ = joined.send(());
    });
    Ok(async move {
        for ended in shards {
            // A shard that failed has ended too, so the result does not matter.
            let _ = ended.await;
        }
        let _ = home.await;
        drained.set(true);
        peer_tasks.shutdown().await;
    })
}

/// Raises `stop` on SIGTERM or SIGINT.
fn stop_on_signals(stop: FlagPole) -> Result<(), ServeError> {
    let listen =
        |kind| signal(kind).map_err(|source| ServeError::Thread { what: "signals".to_owned(), source });
    // A Go program survives these, and log rotation scripts send the first two. tokio never removes a
    // handler.
    let signals = [
        libc::SIGUSR1,
        libc::SIGUSR2,
        libc::SIGALRM,
        libc::SIGVTALRM,
        libc::SIGXCPU,
        libc::SIGXFSZ,
        libc::SIGIO,
    ];
    for ignored in signals.into_iter().chain(platform::POWER_SIGNAL) {
        drop(listen(SignalKind::from_raw(ignored))?);
    }
    let mut terminate = listen(SignalKind::terminate())?;
    let mut interrupt = listen(SignalKind::interrupt())?;
    tokio::spawn(async move {
        let name = tokio::select! {
            _ = terminate.recv() => "terminated",
            _ = interrupt.recv() => "interrupt",
        };
        tracing::info!(signal = name, "received signal; shutting down");
        stop.set(true);
    });
    Ok(())
}

/// Runs the startup checks that change nothing on disk.
fn preflight(settings: &Settings) -> Result<(), ServeError> {
    data_dir::validate(&settings.data_dir)?;
    match &settings.bootstrap {
        Err(reason) if !data_dir::has_member(&settings.data_dir) => Err(not_new(settings, reason.clone())),
        _ => Ok(()),
    }
}

/// The error for a directory that has no identity file and cannot start a new member. If it has a store, the
/// message points out the missing file.
fn not_new(settings: &Settings, reason: String) -> ServeError {
    let has_store = data_dir::has_store(&settings.data_dir);
    ServeError::Config(if has_store { format!("{reason}; {}", member::open::NO_IDENTITY) } else { reason })
}

fn bind(listen: &ListenSettings, status: &[ListenUrl]) -> Result<Vec<Arc<Listener>>, ServeError> {
    let client = if listen.client_http.is_empty() { Surface::Client } else { Surface::Grpc };
    let all = [
        (listen.client.as_slice(), client),
        (&listen.client_http, Surface::Http),
        (&listen.metrics, Surface::Metrics),
        (&listen.peer, Surface::Peer),
        (status, Surface::Status),
    ];
    let urls = all.into_iter().flat_map(|(urls, surface)| urls.iter().map(move |url| (url, surface)));
    let bind = |(url, surface)| {
        let tls = if surface == Surface::Peer { &listen.peer_tls } else { &listen.tls };
        Listener::bind(url, surface, listen.reuse_port, tls.as_ref()).map(Arc::new)
    };
    urls.map(bind).collect()
}

fn announce(listener: &Listener) {
    let (traffic, address) = (listener.surface.traffic(), &listener.address);
    match listener.surface {
        Surface::Metrics => tracing::info!(address, "serving metrics"),
        Surface::Status => tracing::info!(address, "serving the status page"),
        Surface::Peer => tracing::info!(address, "serving peer traffic"),
        Surface::Client | Surface::Grpc | Surface::Http => {
            if !matches!(listener.security, Security::Tls(_)) {
                tracing::info!(
                    traffic,
                    address,
                    "serving client traffic insecurely; this is strongly discouraged!"
                );
            }
            if !matches!(listener.security, Security::Clear) {
                tracing::info!(traffic, address, "serving client traffic securely");
            }
        }
    }
}

/// Accepts connections within the budget, and passes them to `give`, until `stopping` is raised.
async fn accept(listener: Arc<Listener>, give: impl Fn(Arrival), budget: Arc<Budget>, mut stopping: Flag) {
    let class = match listener.surface {
        Surface::Peer => Class::Unidentified,
        Surface::Metrics => Class::Metrics,
        Surface::Client | Surface::Grpc | Surface::Http | Surface::Status => Class::Client,
    };
    loop {
        let accepted = async {
            let socket = listener.accept().await?;
            let remote = socket.remote();
            Ok::<_, std::io::Error>((budget.admit(socket.into_stream()?, class, remote.ip()).await, remote))
        };
        let accepted = tokio::select! {
            accepted = accepted => accepted,
            () = stopping.raised() => return,
        };
        match accepted {
            Ok((socket, remote)) => {
                let security = listener.security.clone();
                give(Arrival { socket, remote, surface: listener.surface, security });
                if class != Class::Client {
                    // The next one may displace another, so handshakes must advance meanwhile.
                    tokio::task::yield_now().await;
                }
            }
            Err(error) => {
                tracing::warn!(address = listener.address, %error, "failed to accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Returns a function that distributes connections among the shards behind `senders`.
fn giving(senders: &[ShardSender]) -> impl Fn(Arrival) + use<> {
    let senders = senders.to_vec();
    move |arrival| shard::give(&senders, arrival)
}
