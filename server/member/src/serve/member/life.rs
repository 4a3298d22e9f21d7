//! Manages a member's lifecycle: open, serve and shut down.
//!
//! The server supplies the directory, threads and sockets (`home`). The simulator supplies simulated ones.
//!
//! SHUTDOWN ORDER: transfer leadership; stop accepting clients; end streams; finish requests in flight, for a
//! few seconds at most; stop the store; flush the log; stop the storage's background loops.
//!
//! A member whose store must be rebuilt shuts down in the same order, but ends its streams before the
//! transfer. The caller then drops all its tasks, and restarts it at once.

use std::sync::Arc;

use engine::disk::Disk;

use super::Member;
use super::open::{RepairPort, open_engine};
use super::storage::{Host, Storage, Urgency};
use crate::api::checkpoints::Checkpoints;
use crate::api::{Readers, Workers};
use crate::auth::Passwords;
use crate::errors::ServeError;
use crate::metrics::Metrics;
use crate::settings::Settings;
use crate::util::flag::{Flag, FlagPole};
use crate::util::task::spawn;

/// The inputs for starting a member.
pub struct Start<'a> {
    /// The member's settings. Listening is up to the caller.
    pub settings: &'a Settings,
    /// The member's data directory.
    pub disk: Arc<dyn Disk>,
    /// The random seed, which must differ from one start to the next.
    pub seed: u64,
    /// Runs the member's background loops.
    pub host: Arc<dyn Host>,
    /// Whether to force a new cluster. A restart after [`End::Behind`] must not.
    pub force: bool,
    /// Raised to stop the member.
    pub stop: Flag,
}

/// Why a member stopped without an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The member was shut down, or removed from the cluster.
    Over,
    /// The member's store is outdated, corrupt or diverged. The caller must restart the member, which
    /// then rebuilds the store.
    Behind,
}

/// Opens a member in the runtime of the calling task, which becomes the home shard. Runs the member until
/// `start.stop` is raised or it fails.
///
/// `serve` starts accepting connections: from members at once, from clients after [`Member::joined`], until
/// [`Member::stopping`] is raised. The future that it returns completes when the last connection has closed.
///
/// `accept` is called only for a rebuild of the store, during which the member serves its intact data to peers. It
/// starts accepting peer connections, and stops when its result is dropped.
///
/// # Errors
/// The error that prevented the start or stopped the member.
pub async fn live<Guard, Serving, Served>(
    start: Start<'_>,
    accept: impl FnOnce(RepairPort) -> Guard,
    serve: impl FnOnce(Member) -> Serving,
) -> Result<End, ServeError>
where
    Serving: Future<Output = Result<Served, ServeError>>,
    Served: Future<Output = ()>,
{
    let Start { settings, disk, seed, host, force, stop: mut asked_to_stop } = start;
    let metrics = Metrics::new(settings.observation.metrics);
    let mut storage = Storage::new(Arc::clone(&host));
    let opening = async {
        let engine = open_engine(settings, &disk, seed, force, accept).await?;
        storage.open(settings, engine, seed, &metrics).await
    };
    let opened = tokio::select! {
        biased;
        () = asked_to_stop.raised() => None,
        opened = opening => Some(opened),
    };
    let store = match opened {
        Some(Ok(store)) => store,
        Some(Err(error)) => {
            // Ignore the storage's result: it is either a success, or possibly the same error again.
            let _ = storage.end().await;
            return match error {
                ServeError::Store(raft::Error::Damaged) => Ok(End::Behind),
                ServeError::Store(reason @ raft::Error::Removed) => end_for(reason),
                error => Err(error),
            };
        }
        None => return storage.end().await.map(|()| End::Over),
    };
    let (passwords, hashing) =
        Passwords::new(settings.auth.bcrypt_cost, store.shed_counter(None), store.cpu_shortage());
    let (checkpoints, copying) = Checkpoints::new(settings.data_dir.clone());
    // On a thread of its own, so that a backup still gets its error while a sync hangs.
    let (serves_backups, ended) = tokio::sync::oneshot::channel::<()>();
    let recording = metrics.last_backup.keep_in(Arc::clone(store.engine().disk()), ended);
    let copying = async move {
        copying.await;
        drop(serves_backups);
    };
    let (readers, reading) = Readers::new(store.shed_counter(Some(raft::policy::Method::Snapshot)));
    let (workers, decompressing) = Workers::new(host.spawners().len());
    let run_worker = |worker| host.run("keelson-unpack", Urgency::Behind, Box::pin(worker));
    // They end with the member, and only the host may wait for them.
    let behind = host
        .run_batch("keelson-hash", Box::pin(hashing))
        .and_then(|()| host.run_batch("keelson-backup", Box::pin(copying)))
        .and_then(|()| host.run_batch("keelson-dates", Box::pin(recording)))
        .and_then(|()| host.run_batch("keelson-history", Box::pin(reading)))
        .and_then(|()| decompressing.into_iter().try_for_each(run_worker));
    let stopping = FlagPole::new();
    let (raises, outgoing) = (stopping.clone(), store.clone());
    let relay = spawn(async move {
        asked_to_stop.raised().await;
        // Clients resume their streams at other members at once, and must find a leader there.
        outgoing.hand_over().await;
        raises.set(true);
    });
    let parts = (passwords, checkpoints, readers, workers);
    let member = Member::begin(store.clone(), settings, parts, metrics, stopping.flag());
    let serving = match behind {
        Ok(()) => serve(member.clone()).await,
        Err(error) => Err(error),
    };
    let mut ends = stopping.flag();
    let (served, failed) = match serving {
        Ok(served) => {
            let failed = tokio::select! {
                biased;
                failed = storage.failed() => failed.map(|()| End::Over),
                reason = store.failed() => end_for(reason),
                () = ends.raised() => Ok(End::Over),
            };
            (Some(served), failed)
        }
        Err(error) => (None, Err(error)),
    };
    relay.abort();
    let has_handed_over = ends.is_raised();
    stopping.set(true);
    if failed.is_ok() && !has_handed_over {
        // Transfer leadership first, so that requests in flight complete through the new leader.
        store.hand_over().await;
    }
    member.retire().await;
    if let Some(served) = served {
        served.await;
    }
    store.shutdown().await;
    let ended = match failed {
        Ok(End::Behind) => {
            if let Err(error) = store.give_up(&*disk) {
                // The store then opens unchanged, and the same condition is detected again.
                tracing::warn!(%error, "failed to mark the store to be rebuilt");
            }
            Ok(End::Behind)
        }
        ended => ended,
    };
    drop((member, store));
    let closed = storage.end().await;
    ended.and_then(|ended| closed.map(|()| ended))
}

/// Maps the store's reason for stopping to an outcome. Removal from the cluster is a clean exit, as in etcd,
/// and so is a pending rebuild.
fn end_for(reason: raft::Error) -> Result<End, ServeError> {
    match reason {
        raft::Error::Behind { .. } => {
            tracing::warn!(error = %reason, "member is too far behind; installing a snapshot from a peer");
            return Ok(End::Behind);
        }
        raft::Error::Damaged => {
            tracing::warn!("the store cannot be repaired in place; restarting to rebuild it");
            return Ok(End::Behind);
        }
        raft::Error::Removed => {}
        reason => return Err(reason.into()),
    }
    tracing::warn!(error = %reason, "server error");
    tracing::warn!(
        "this member cannot rejoin on its data directory, unless a peer was forced or recovered by mistake and is stopped; keep the \
         directory until you have checked the cluster's data, since it can hold the newest writes"
    );
    Ok(End::Over)
}
