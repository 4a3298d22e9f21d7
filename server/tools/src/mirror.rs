//! `keelson mirror`: replicates a cluster to an etcd or to another Keelson, as the way back from a migration
//! or for a planned move.
//!
//! The target starts from a snapshot of the source. Each later revision of the source becomes one request to
//! the target, which makes the same changes and so gets the same revision. The histories stay identical, and
//! clients can switch once the target has caught up. Users and roles remain those of the snapshot.
//!
//! READING ORDER
//! 1. `request` makes the request of a revision, `guard` its comparisons, and `writer` sends them at the rate
//!    of `pace`.
//! 2. `leases` grants, renews and revokes the target's leases, in the order of `schedule`. `ttls` reads ahead
//!    for it.
//! 3. `history` compares and compacts; `checks` finds the wrong cluster and other writers; `accounts` compares
//!    users and roles; `lag` and `metrics` report.
//!
//! These run side by side on their own connections, and retry for as long as a cluster is unavailable.
//!
//! INVARIANT: revision N is applied only when the target is at N - 1. If another client writes to the target,
//! the mirror stops: revisions that have diverged cannot be realigned. It also stops if the source's history
//! forks, which every new connection checks.

mod accounts;
mod checks;
mod guard;
mod history;
mod lag;
mod leases;
mod metrics;
mod pace;
mod request;
mod schedule;
mod ttls;
mod writer;

use std::cell::{Cell, RefCell};
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::client::{Client, ClientError, ClientOptions, Failover};
use crate::follow::{FollowError, Follower};
use lag::Lag;
use leases::Leases;
use metrics::Metrics;
use writer::Writer;

/// How long the source must be without writes before a cutover compares the histories.
const QUIET_FOR: Duration = Duration::from_secs(1);

/// Why mirroring failed.
#[derive(Debug, thiserror::Error)]
pub enum MirrorError {
    /// The source cannot be followed.
    #[error("source: {0}")]
    Source(#[from] FollowError),
    /// The target is unavailable, rejects a request, is the source itself, or has other users at the cutover.
    #[error("target: {0}")]
    Target(ClientError),
    /// The target's revision is above the source's.
    #[error(
        "the target (revision {target}) is ahead of the source (revision {source_revision}), so it is not \
         a copy of the source"
    )]
    Ahead {
        /// The target's revision.
        target: i64,
        /// The source's revision.
        source_revision: i64,
    },
    /// The target's history differs from the source's.
    #[error(
        "the histories up to revision {revision} differ: the target is not a copy of the source, or a \
         lease expired on it while no mirror was running. If clients have switched to the target, or the \
         source has lost writes, keep the target and disable the mirror. Otherwise save a snapshot with \
         `etcdctl snapshot save`, restore it with `etcdutl snapshot restore` or `keelson import \
         --bump-revision 0`, start the target on it, and start the mirror immediately"
    )]
    NoCopy {
        /// The revision up to which they were compared.
        revision: i64,
    },
    /// Another client wrote to the target, or a lease expired there.
    #[error(
        "source revision {here} became revision {there} on the target: another client writes to the \
         target, or a lease expired on it, so it has diverged. If clients have switched to the target, \
         disable the mirror; otherwise the mirror needs a new copy of the source"
    )]
    Strayed {
        /// The source's revision that was sent.
        here: i64,
        /// The revision that it got on the target.
        there: i64,
    },
    /// A revision needs more operations than the target accepts in one transaction.
    #[error(
        "revision {revision} changes {changes} keys, but the target accepts {ops_max} operations per \
         transaction; restart it with a higher --max-txn-ops, and pass the same value to this command"
    )]
    TooMany {
        /// The source's revision.
        revision: i64,
        /// The number of keys that it changes.
        changes: usize,
        /// The target's `--max-txn-ops`.
        ops_max: usize,
    },
}

type Result<T> = std::result::Result<T, MirrorError>;

/// Wraps the error of a request to the source other than the watch.
fn source_error(error: impl Into<ClientError>) -> MirrorError {
    MirrorError::Source(FollowError::Store(error.into()))
}

fn target_error(error: impl Into<ClientError>) -> MirrorError {
    MirrorError::Target(error.into())
}

/// The progress of a mirror.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// The target is a copy of the source at this revision.
    Begun(i64),
    /// The revision of the target, and that of the source.
    Following(i64, i64),
    /// The target's revision when it first lagged by less than a second. Reported once.
    InStep(i64),
}

/// The result of a cutover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mirrored {
    /// The last revision of both clusters.
    pub revision: i64,
    /// The hash of both histories up to `revision`.
    pub(crate) hash: u32,
}

/// The settings of `keelson mirror`.
#[derive(Debug)]
pub struct MirrorOptions {
    /// The target's `--max-txn-ops`.
    pub ops_max: usize,
    /// Where `/metrics` is served, without TLS.
    pub metrics_listener: Option<TcpListener>,
    /// Whether the cutover waits until writes to the source have stopped. Otherwise it logs a warning if they
    /// have not.
    pub waits_for_writers: bool,
}

impl Default for MirrorOptions {
    fn default() -> Self {
        MirrorOptions { ops_max: 128, metrics_listener: None, waits_for_writers: true }
    }
}

/// Replicates `source` to `target` until `cutover` completes. Then waits until writes have stopped and the
/// target has caught up, and compares both.
///
/// # Errors
/// [`MirrorError`]. The source is only read. Once the mirror has started, an unavailable cluster is logged
/// and retried.
pub async fn run(
    source: &ClientOptions,
    target: &ClientOptions,
    mut options: MirrorOptions,
    cutover: impl Future<Output = ()>,
    progress: &mut dyn FnMut(Progress),
) -> Result<Mirrored> {
    let metrics = Metrics::new();
    let failover =
        |options, name| Failover::new(options, name, None, Some(metrics.errors.with_label_values(&[name])));
    let (from, to) = (failover(source, "source"), failover(target, "target"));
    connect(&to, target).await.map_err(target_error)?;
    let leases = Leases::load(&to).await?;
    // With leases to keep alive, the mirror must run even if the source is unavailable.
    if leases.count() == 0 {
        connect(&from, source).await.map_err(source_error)?;
    }
    let confirmed = watch::Sender::new(to.revision().await.map_err(target_error)?);
    let progress = RefCell::new(progress);
    let progress = |step| progress.borrow_mut()(step);
    let (sent, lag, listener) = (Cell::new(0), Lag::default(), options.metrics_listener.take());
    let mirror = Mirror { source: from, target: to, leases, metrics, confirmed, sent, lag };
    tokio::select! {
        biased;
        never = mirror.metrics.serve(listener) => match never {},
        Err(error) = mirror.leases.keep_alive(mirror.target.fork()) => Err(error),
        Err(error) = checks::reject_other_writers(mirror.target.fork(), &mirror.confirmed, &mirror.sent) => Err(error),
        never = mirror.lag.report(&mirror.confirmed, (&mirror.leases, &mirror.metrics), &progress) => match never {},
        mirrored = Box::pin(mirror.replicate(&options, cutover, &progress)) => mirrored,
    }
}

/// Connects `cluster` to any working member. Fails if no endpoint can be reached, whereas `Failover::client`
/// would retry forever.
async fn connect(cluster: &Failover, options: &ClientOptions) -> std::result::Result<(), ClientError> {
    tokio::select! {
        connected = Box::pin(cluster.client()) => connected.map(drop),
        // It tries the endpoints in turn, so a frozen member delays it.
        Err(error) = Box::pin(Client::connect(options)) => Err(error),
    }
}

/// State shared by the tasks of a running mirror.
struct Mirror {
    source: Failover,
    target: Failover,
    leases: Leases,
    metrics: Metrics,
    /// The newest revision that the target is known to have.
    confirmed: watch::Sender<i64>,
    /// The newest revision that this process has sent to the target, or 0.
    sent: Cell<i64>,
    lag: Lag,
}

impl Mirror {
    /// Runs all tasks that need the source, until the cutover.
    async fn replicate(
        &self,
        options: &MirrorOptions,
        cutover: impl Future<Output = ()>,
        progress: &dyn Fn(Progress),
    ) -> Result<Mirrored> {
        let Mirror { source, target, leases, metrics, confirmed, lag, .. } = self;
        let (start, source_revision) = (*confirmed.borrow(), source.revision().await.map_err(source_error)?);
        if start > source_revision {
            return Err(MirrorError::Ahead { target: start, source_revision });
        }
        Box::pin(history::sample(source, start)).await?;
        let follower = Follower::start(source, start, None)?;
        Box::pin(checks::reject_same_cluster(source, target, leases)).await?;
        Box::pin(history::verify(source, target, start)).await?;
        progress(Progress::Begun(start));
        let mut writer = Writer::new(self, follower, options.ops_max);
        let both = || (source.fork(), target.fork());
        tokio::select! {
            Err(error) = Box::pin(writer.run()) => Err(error),
            Err(error) = leases.follow(both(), confirmed) => Err(error),
            Err(error) = leases.read_ahead(source.fork(), confirmed) => Err(error),
            Err(error) = history::follow_compactions(both(), confirmed) => Err(error),
            Err(error) = Box::pin(accounts::monitor(both())) => Err(error),
            Err(error) = lag.poll(source.fork(), confirmed, metrics) => Err(error),
            mirrored = async { cutover.await; Box::pin(self.cut_over(options.waits_for_writers)).await } => mirrored,
        }
    }

    /// Waits until the target has caught up, and compares both.
    async fn cut_over(&self, waits_for_writers: bool) -> Result<Mirrored> {
        let Mirror { source, target, leases, confirmed, .. } = self;
        loop {
            let revision = source.revision().await.map_err(source_error)?;
            reached(confirmed, revision).await;
            if waits_for_writers {
                tokio::time::sleep(QUIET_FOR).await;
                if checks::is_written_since(source, revision).await? {
                    tracing::warn!(revision, "the source is still changing; waiting for its writers to stop");
                    continue;
                }
            } else if source.revision().await.map_err(source_error)? != revision {
                continue;
            }
            leases.sync(source, target, confirmed).await?;
            history::copy_compaction(source, target, 1, revision).await?;
            let hash = match history::verify(source, target, revision).await {
                Err(MirrorError::Source(FollowError::Compacted(_))) => continue,
                hash => hash?,
            };
            let differences = Box::pin(accounts::compare(source, target)).await?;
            if checks::is_written_since(source, revision).await? {
                tracing::warn!(
                    revision,
                    "the source has writes after the compared revision, which the target may lack"
                );
                if waits_for_writers {
                    continue;
                }
            }
            if let Some(differences) = differences {
                return Err(target_error(ClientError::Options(format!(
                    "it has the source's history up to revision {revision}, but users or roles differ: \
                     {differences}. They are not mirrored; change them on the target before clients use it"
                ))));
            }
            return Ok(Mirrored { revision, hash });
        }
    }
}

/// Completes once the target has `revision`.
async fn reached(confirmed: &watch::Sender<i64>, revision: i64) {
    // The sender outlives the wait.
    _ = confirmed.subscribe().wait_for(|confirmed| *confirmed >= revision).await;
}
