//! `keelson migrate`: a live migration from a running etcd.
//!
//! 1. A watch of all keys ([`crate::follow`]) starts, and queues the changes. So a compaction during the copy
//!    does no harm.
//! 2. A snapshot of the source (`copy`) is imported, as by `keelson import`.
//! 3. The later changes are written with the same revisions, versions and create revisions, so the store
//!    catches up and stays current. Every check of the cutover is rehearsed before the user is told to stop
//!    the writers.
//! 4. Cutover: the source's writes are stopped (`alarm`). The last changes and the leases of that very revision
//!    are copied. If users (`accounts`) and history (`verify`) match, the data directory is ready for a
//!    member.
//!
//! `steps` implements them. Until the cutover, the source is only read.
//!
//! INVARIANTS
//! * Until the histories match, the directory is marked as incomplete and has no member identity. No member
//!   starts on it, and the next migration into it starts over.
//! * One store accepts writes in the end: the new one after a success, and the source after a failure or an
//!   interruption. The exceptions are [`Cutover::stop_writes`] turned off, and [`Progress::LeftStopped`].

mod accounts;
mod alarm;
mod copy;
mod steps;
mod verify;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use engine::disk::Disk as _;

use crate::client::{Client, ClientError, ClientOptions, Failover};
use crate::data_dir::{MIGRATING as MARK, clear, finish_new, has_member, make_new as new_data_dir};
use crate::errors::ServeError;
use crate::follow::FollowError;
use crate::protocol::pb::etcdserverpb::StatusRequest;
use crate::settings::Settings;
use crate::util::clock;
use alarm::Alarm;
use steps::Migration;

/// How long an unavailable source is retried.
const RETRY_FOR: Duration = Duration::from_secs(60);
/// Maximum number of times that the source is copied, if it compacts changes while the watch is disconnected.
const COPIES_MAX: u32 = 3;

/// Why a migration failed.
#[derive(Debug, thiserror::Error)]
pub enum MigrateError {
    /// A request to the source failed.
    #[error("source: {0}")]
    Source(#[from] ClientError),
    /// The source cannot be followed.
    #[error("source: {0}")]
    Followed(#[from] FollowError),
    /// The source has a CORRUPT alarm that this migration did not raise.
    #[error(
        "the source has a CORRUPT alarm: another migration has stopped its writes, or its members have diverged. \
         If it still has the data to migrate, run `etcdctl alarm disarm` on it, and retry"
    )]
    Alarmed,
    /// The alarm that stopped the source's writes was cleared during the cutover.
    #[error("the source's alarm was disarmed during the cutover; run the migration again")]
    Disarmed,
    /// The caller interrupted the migration.
    #[error("interrupted; run the command again to restart the migration")]
    Interrupted,
    /// Users or roles changed after the snapshot, which is the only way to get password hashes.
    #[error("users or roles changed on the source during the migration; run it again")]
    Users,
    /// The hashes of the new store and the source differ.
    #[error(
        "hash mismatch at revision {revision}: {here:x} locally, {there:x} on the source; run the \
         migration again, and report this as a bug"
    )]
    Differs {
        /// The revision that was hashed.
        revision: i64,
        /// The new store's hash.
        here: u32,
        /// The source's hash.
        there: u32,
    },
    /// The data directory or the flags cannot be used.
    #[error(transparent)]
    Target(#[from] ServeError),
    /// The new store cannot be written, or lacks a write that the source took while the store was being
    /// finished.
    #[error("{0}")]
    Store(String),
}

impl From<raft::Error> for MigrateError {
    fn from(error: raft::Error) -> Self {
        MigrateError::Store(error.to_string())
    }
}

type Result<T> = std::result::Result<T, MigrateError>;

/// The progress of a migration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Progress {
    /// Downloading the snapshot: bytes so far, and the total.
    Copying(u64, u64),
    /// Importing the snapshot: changes so far.
    Importing(u64),
    /// The revision of the new store, and that of the source.
    Following(i64, i64),
    /// The new store's revision when it first lagged by at most half a second. Reported once.
    InStep(i64),
    /// The source's writes are about to be stopped.
    StoppingWrites,
    /// The cutover waits for writes to stop; the source is at this revision.
    Waiting(i64),
    /// Both stores hash their history up to this revision.
    Verifying(i64),
    /// The cutover failed, and the source still rejects writes. Holds the reason why its alarm could not be
    /// cleared.
    LeftStopped(String),
}

/// The options of the cutover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cutover {
    /// Cut over as soon as the store has caught up, without confirmation.
    pub at_once: bool,
    /// Make the source reject writes from the cutover on. Otherwise the cutover waits for a pause in them, and
    /// later ones are not migrated.
    pub stop_writes: bool,
}

/// The result of a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Migrated {
    /// The last revision that was migrated.
    pub revision: i64,
    /// The hash of both histories.
    pub(crate) hash: u32,
    /// The time from the start of the cutover until the data directory was ready.
    pub(crate) pause: Duration,
}

/// Creates the data directory of `settings` from the cluster `source`. Cuts over when `confirmed` completes, and
/// gives up when `interrupted` does.
///
/// # Errors
/// [`MigrateError`]; no member starts on the directory then, and the source's writes are not stopped.
pub async fn run(
    source: &ClientOptions,
    settings: &Settings,
    cutover: Cutover,
    confirmed: impl Future<Output = ()>,
    interrupted: impl Future<Output = ()>,
    told: &mut dyn FnMut(Progress),
) -> Result<Migrated> {
    let identity = sole_member(settings)?;
    let mut interrupted = pin!(interrupted);
    unless(&mut interrupted, async { Ok(Client::connect(source).await?) }).await?;
    let source = Failover::new(source, "source", Some(RETRY_FOR), None);
    let mut alarm = Alarm::new(&source);
    unless(&mut interrupted, check_quota(&source, settings.quota_bytes)).await?;
    if cutover.stop_writes {
        unless(&mut interrupted, alarm.check()).await?;
    }
    let mut copies = 0;
    let (disk, prepared) = loop {
        let disk = Arc::new(new_data_dir(&settings.data_dir)?);
        copies += 1;
        let prepare = Box::pin(Migration::prepare(&source, &disk, identity.clone(), settings, told));
        match unless(&mut interrupted, prepare).await {
            Err(MigrateError::Followed(FollowError::Compacted(revision))) if copies < COPIES_MAX => {
                tracing::warn!(
                    revision,
                    "the source compacted changes before they were read; copying it again"
                );
            }
            prepared => break (disk, prepared),
        }
    };
    let migrated = async {
        let (mut migration, mut import) = prepared?;
        told(Progress::InStep(migration.follower.revision()));
        if !cutover.at_once {
            unless(&mut interrupted, migration.follow(&mut import, pin!(confirmed), told)).await?;
        }
        let begun = clock::now();
        if cutover.stop_writes {
            told(Progress::StoppingWrites);
            // Not interrupted: a request in flight could overtake the one that clears the alarm.
            alarm.raise().await?;
        }
        let migrated = unless(&mut interrupted, Box::pin(migration.cut_over(import, told))).await?;
        if cutover.stop_writes {
            unless(&mut interrupted, alarm.check()).await?;
        }
        let marks = disk.remove(MARK).and_then(|()| finish_new(&disk));
        marks.map_err(|error| MigrateError::Store(error.to_string()))?;
        Ok(Migrated { pause: begun.elapsed(), ..migrated })
    };
    // The store makes these futures too large for a small stack.
    let migrated = Box::pin(migrated).await;
    if let Err(failure) = &migrated {
        // After an interruption, another thread may still write to an unfinished store. What is left is marked,
        // and the next migration removes it.
        if !matches!(failure, MigrateError::Interrupted) || has_member(&settings.data_dir) {
            _ = clear(&settings.data_dir);
        }
        if let Err(error) = alarm.clear().await {
            told(Progress::LeftStopped(error.to_string()));
        }
    }
    migrated
}

/// The new member's identity. It must found a cluster alone: no other member would have its data, so it could
/// never form a quorum with them.
fn sole_member(settings: &Settings) -> Result<raft::Identity> {
    let origin = settings.bootstrap.clone().map_err(ServeError::Config)?;
    let identity = settings.undivided_identity(origin, clock::seed())?;
    if identity.origin.founds && identity.origin.members.len() == 1 {
        return Ok(identity);
    }
    let text = "a migration creates a new cluster of one member: list only this member in --initial-cluster, omit \
                --initial-cluster-state, and add the others with `etcdctl member add` once it serves";
    Err(ServeError::Config(text.to_owned()).into())
}

/// Checks that the source's data is within `quota_bytes`, or the new member might reject puts from its start.
async fn check_quota(source: &Failover, quota_bytes: i64) -> Result<()> {
    let status = source.call(async |client| Ok(client.maintenance().status(StatusRequest {}).await?));
    let used_bytes = status.await?.into_inner().db_size_in_use;
    if (1..=used_bytes).contains(&quota_bytes) {
        let text = format!(
            "the source stores {used_bytes} bytes, but the new member's quota is {quota_bytes}; raise --quota-backend-bytes"
        );
        return Err(ServeError::Config(text).into());
    }
    Ok(())
}

/// Runs `step`, unless `interrupted` completes first.
async fn unless<T>(
    interrupted: impl Future<Output = ()>,
    step: impl Future<Output = Result<T>>,
) -> Result<T> {
    tokio::select! {
        biased;
        () = interrupted => Err(MigrateError::Interrupted),
        result = step => result,
    }
}

/// Runs blocking `work` on another thread, so that the connection is served meanwhile.
#[allow(clippy::disallowed_methods, reason = "a command's, which no simulation runs")]
async fn beside<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| MigrateError::Store(error.to_string()))?
}
