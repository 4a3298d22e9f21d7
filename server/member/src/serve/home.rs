//! Runs shard 0, the home shard. Every shard serves a subset of the client connections. This one also opens
//! the store, accepts the connections for all shards, and waits for them to drain. `launch` prepares its
//! start.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::Sender;
use tokio::task::JoinSet;

use super::directory_checks;
use super::launch::{Claimed, Halt, Launch};
use super::listeners::{Listeners, accept, announce};
use super::member::life::{self, End, Start};
use super::member::threads::Threads;
use super::member::{self, Member};
use super::request::front::Surface;
use super::shard::{self, Arrival, ShardSender};
use super::startup::auto_join::{Admission, AutoJoin, promote_self};
use super::startup::once::OneTime;
use super::startup::signals::stop_on_signals;
use super::startup::{first_start, switch};
use crate::config::ListenUrl;
use crate::data_dir;
use crate::errors::ServeError;
use crate::peers::roster::Roster;
use crate::runtime::shard_threads::{self, ShardThreads};
use crate::settings::Settings;
use crate::util::clock;
use crate::util::flag::FlagPole;
use crate::util::task::spawn;

/// How long a member that has ended waits for its background threads.
const THREADS_WAIT: Duration = Duration::from_secs(30);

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
    OneTime { force, recover, switch }: OneTime,
    stop: FlagPole,
    progress: &Progress,
) -> Result<End, ServeError> {
    if settings.signals {
        stop_on_signals(stop.clone())?;
    }
    let roster = Roster::attach(settings.listen.peer_tls.as_ref(), settings.bootstrap.as_ref().ok());
    let launch = Launch::new(&mut settings, status_urls, auto_join, stop.flag());
    let Claimed { disk, listeners, probes } = match launch.run(switch, recover).await {
        Ok(claimed) => claimed,
        Err(Halt::Stopped) => return Ok(End::Over),
        Err(Halt::Failed(error)) => return Err(error),
    };
    let start = Start {
        settings: &settings,
        disk: Arc::clone(&disk),
        // The seed must differ from one start to the next.
        seed: clock::seed(),
        host: Arc::new(host),
        force,
        stop: stop.flag(),
    };
    let for_repair = listeners.clone();
    let accept = |port: member::open::RepairPort| {
        for_repair.serve_only_peers(&settings.listen, move |request| {
            port.respond(request).map(axum::body::Body::new)
        })
    };
    life::live(start, accept, |mut member| {
        roster.iter().for_each(|roster| roster.follow(member.store(), member.is_late.flag()));
        spawn(directory_checks::keep_checking_files(member.store().clone(), member.stopping()));
        spawn(directory_checks::keep_measuring(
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
        let mut checked = Ok(());
        if let Some(auto_join) = auto_join {
            member.store().require_voters(auto_join.voters_needed());
            spawn(promote_self(member.store().clone()));
            let routes = Admission::router(member.store(), &settings, auto_join);
            member = member.with_peer_routes(routes);
        } else {
            checked = first_start::check_alone(&settings, member.store());
        }
        if !status_urls.is_empty() {
            member = member.with_status_page();
        }
        let serving = serve_all(member, &settings, threads, (listeners, probes), progress);
        async { checked.map(|()| serving)?.await }
    })
    .await
}

/// Starts the shards and accepts connections for them. The returned future ends once they have drained.
///
/// Peers may connect until the shards have drained. Peers connect on first use, so a new leader may need a
/// new connection to commit this member's last requests.
async fn serve_all(
    member: Member,
    settings: &Settings,
    threads: &ShardThreads,
    (Listeners { bound: listeners, budget }, probes): (Listeners, FlagPole),
    progress: &Progress,
) -> Result<impl Future<Output = ()>, ServeError> {
    // Only after the store exists: otherwise the directory of an interrupted first start would look like
    // another program's.
    for tls in [&settings.listen.tls, &settings.listen.peer_tls].into_iter().flatten() {
        tls.keep()?;
    }
    data_dir::etcd_guard::ensure(&settings.data_dir);
    budget.store_opened();
    let (home_sender, arrivals) = shard::connection_queue();
    let mut senders = vec![home_sender];
    let mut shards = Vec::new();
    for (position, (executor, runtime)) in threads.for_clients().enumerate() {
        let (sender, arrivals) = arrivals.next_queue();
        let member = member.new_shard(&settings.listen, executor.clone(), threads.for_tls(position));
        let served = shard::serve(&member, arrivals, settings.release_memory);
        senders.push(sender);
        shards.push(runtime.spawn(async move {
            served.await;
            executor.end();
        }));
    }
    let home = shard::serve(&member, arrivals, settings.release_memory);
    let home = spawn(home);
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
    probes.set(true);
    for listener in for_clients {
        announce(&listener);
        spawn(accept(listener, giving(&senders), Arc::clone(&budget), member.stopping()));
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

/// Returns a function that distributes connections among the shards behind `senders`.
fn giving(senders: &[ShardSender]) -> impl Fn(Arrival) + use<> {
    let senders = senders.to_vec();
    move |arrival| shard::give(&senders, arrival)
}
