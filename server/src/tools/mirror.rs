//! `keelson mirror`: replicates a cluster to an etcd, so that a migration can be rolled back.
//!
//! The target starts as an etcd that was restored from a snapshot of the source. Each later revision of the
//! source becomes one request to the target (`target`), which makes the same changes and so gets the same
//! revision. The histories stay identical, and clients can switch to the target at any time.
//!
//! INVARIANT: when revision N is sent, the target is at N - 1. If another client writes to the target, or a
//! response has an unexpected revision, the mirror stops: revisions that have diverged cannot be realigned.
//!
//! Leases keep their IDs, and are renewed on the target while they exist on the source (`leases`). Users and
//! roles remain those of the snapshot.

mod leases;
mod target;

use std::time::Duration;

use crate::client::{Client, ClientError, ClientOptions};
use crate::protocol::pb::etcdserverpb::{CompactionRequest, HashKvRequest, HashKvResponse, RangeRequest};
use crate::tools::follow::{FollowError, Follower};
use target::Target;

/// How often the source is asked how far it is.
const ASK_EVERY: Duration = Duration::from_millis(500);
/// How often leases are compared and renewed. Shorter than half of the shortest lease that etcd grants.
const TIDY_EVERY: Duration = Duration::from_millis(700);

/// How often the target is compacted as the source was.
const COMPACT_EVERY: Duration = Duration::from_secs(60);

/// Why the target is no mirror, or no more.
#[derive(Debug, thiserror::Error)]
pub enum MirrorError {
    /// The source cannot be followed.
    #[error("source: {0}")]
    Source(#[from] FollowError),
    /// The target does not answer, or refuses.
    #[error("target: {0}")]
    Target(ClientError),
    /// The target is ahead.
    #[error(
        "the target (revision {target}) is ahead of the source (revision {source_revision}), so it is not \
         a copy of the source"
    )]
    Ahead {
        /// The target's revision.
        target: i64,
        /// The source's.
        source_revision: i64,
    },
    /// The target's past is another one.
    #[error(
        "the histories up to revision {revision} differ: the target is not a copy of the source, or a \
         lease expired on it while no mirror was running. Save a snapshot with `etcdctl snapshot save`, \
         restore it with `etcdutl snapshot restore` without --bump-revision, start etcd on it, and start \
         the mirror immediately"
    )]
    NoCopy {
        /// The target's.
        revision: i64,
    },
    /// Somebody else wrote to the target.
    #[error(
        "source revision {here} became revision {there} on the target: another client writes to the \
         target, so it has diverged; restore it from a new snapshot"
    )]
    Strayed {
        /// What was sent.
        here: i64,
        /// What came of it.
        there: i64,
    },
    /// The target takes no request that makes these changes at once.
    #[error(
        "revision {revision} changes {changes} keys, but the target accepts {ops_max} operations per \
         transaction; restart it with a higher --max-txn-ops, and pass the same value to this command"
    )]
    TooMany {
        /// The source's.
        revision: i64,
        /// How many.
        changes: usize,
        /// The limit.
        ops_max: usize,
    },
}

type Result<T> = std::result::Result<T, MirrorError>;

/// An answer of the source that is asked beside being followed.
fn source_error(error: impl Into<ClientError>) -> MirrorError {
    MirrorError::Source(FollowError::Store(error.into()))
}

fn target_error(error: impl Into<ClientError>) -> MirrorError {
    MirrorError::Target(error.into())
}

/// How far it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// The target is a copy of the source at this revision.
    Begun(i64),
    /// The newest revision there, and that of the source.
    Following(i64, i64),
    /// The newest revision there when it was no more than half a second behind. Told once.
    InStep(i64),
}

/// What came of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mirrored {
    /// The last revision of both.
    pub revision: i64,
    /// The hash of both histories up to there.
    pub hash: u32,
}

/// Makes `target` follow `source` until `asked` is ready; then until nothing is missing, and compares both. `ops_max` is the target's
/// `--max-txn-ops`.
///
/// # Errors
/// [`MirrorError`]. The source is only read.
pub async fn run(
    source: &ClientOptions,
    target: &ClientOptions,
    ops_max: usize,
    asked: impl Future<Output = ()>,
    told: &mut dyn FnMut(Progress),
) -> Result<Mirrored> {
    let from = Client::connect(source).await.map_err(source_error)?;
    let mut target = Target::connect(target, from.clone(), ops_max).await?;
    let begun = target.revision();
    let now = from.revision().await.map_err(source_error)?;
    if begun > now {
        return Err(MirrorError::Ahead { target: begun, source_revision: now });
    }
    compare(&from, target.client(), begun).await?;
    told(Progress::Begun(begun));
    let mut follower = Follower::connect(source, begun).await?;
    let (mut asked, mut is_asked, mut is_in_step) = (std::pin::pin!(asked), false, false);
    // The source's revision when it was last asked.
    let mut before = i64::MAX;
    let mut asks = ticks(ASK_EVERY);
    let mut tidies = ticks(TIDY_EVERY);
    let (mut compactions, mut compacted) = (ticks(COMPACT_EVERY), 1);
    loop {
        tokio::select! {
            biased;
            () = &mut asked, if !is_asked => is_asked = true,
            _ = tidies.tick() => target.tidy(follower.client()).await?,
            _ = compactions.tick() => {
                let here = target.revision();
                let oldest = oldest(follower.client(), compacted, here).await.map_err(source_error)?;
                if oldest > compacted {
                    compacted = oldest;
                    compact(target.client(), oldest).await?;
                }
            }
            _ = asks.tick() => {
                let there = follower.source_revision().await?;
                let here = target.revision();
                told(Progress::Following(here, there));
                if here >= std::mem::replace(&mut before, there) && !is_in_step {
                    is_in_step = true;
                    told(Progress::InStep(here));
                }
                if is_asked && here == there {
                    // What ended last at the source ends there too.
                    target.tidy(follower.client()).await?;
                    let hash = compare(follower.client(), target.client(), here).await?;
                    return Ok(Mirrored { revision: here, hash });
                }
            }
            changes = follower.next() => target.follow(changes?, follower.client()).await?,
        }
    }
}

fn ticks(every: Duration) -> tokio::time::Interval {
    let mut ticks = tokio::time::interval(every);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    ticks
}

/// Holds the histories up to `revision` against each other; gives their hash.
async fn compare(source: &Client, target: &Client, revision: i64) -> Result<u32> {
    let here = hash(source, revision).await.map_err(source_error)?;
    let mut there = hash(target, revision).await.map_err(target_error)?;
    if there.compact_revision < here.compact_revision && here.compact_revision <= revision {
        compact(target, here.compact_revision).await?;
        there = hash(target, revision).await.map_err(target_error)?;
    }
    if here.hash == there.hash { Ok(here.hash) } else { Err(MirrorError::NoCopy { revision }) }
}

async fn compact(target: &Client, revision: i64) -> Result<()> {
    match target.kv().compact(CompactionRequest { revision, physical: true }).await {
        // Its owner, or its copy, was there before.
        Err(status) if status.code() != tonic::Code::OutOfRange => Err(target_error(status)),
        _ => Ok(()),
    }
}

/// The oldest revision between `from` and `to` that can still be read, or `to`: no request tells it, so it is tried out.
async fn oldest(store: &Client, mut from: i64, mut to: i64) -> std::result::Result<i64, tonic::Status> {
    while from < to {
        let revision = from + (to - from) / 2;
        let no_key = RangeRequest { key: "\0".into(), revision, ..RangeRequest::default() };
        match store.kv().range(no_key).await {
            Ok(_) => to = revision,
            Err(status) if status.code() == tonic::Code::OutOfRange => from = revision + 1,
            Err(status) => return Err(status),
        }
    }
    Ok(from)
}

async fn hash(store: &Client, revision: i64) -> std::result::Result<HashKvResponse, tonic::Status> {
    Ok(store.maintenance().hash_kv(HashKvRequest { revision }).await?.into_inner())
}
