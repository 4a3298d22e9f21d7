//! `keelson migrate`: a live migration from a running etcd.
//!
//! 1. A watch of all keys ([`crate::follow`]) starts, and queues the changes. So a compaction during the copy
//!    does no harm.
//! 2. A snapshot of the source (`copy`) is imported, as by `keelson import`.
//! 3. The later changes are written with the same revisions, versions and create revisions, so the store
//!    catches up and stays current. Every check of the cutover is rehearsed before the user is told to stop
//!    the writers.
//! 4. Cutover: once writes to the source have stopped, the last changes and the leases of that very revision
//!    are copied. If users (`accounts`) and history (`verify`) match, the data directory is ready for a
//!    member.
//!
//! `steps` implements them. The source is only read, unless the user chooses to block its puts at cutover
//! with a NOSPACE alarm.
//!
//! INVARIANT: until the cutover has succeeded, the directory is marked as incomplete and has no member
//! identity. No member starts on it, and the next migration into it starts over.

mod accounts;
mod copy;
mod steps;
mod verify;

use std::sync::Arc;
use std::time::Duration;

use engine::disk::Disk as _;

use crate::client::{Client, ClientError, ClientOptions, Failover};
use crate::data_dir::{MIGRATING as MARK, clear, finish_new, make_new as new_data_dir};
use crate::errors::ServeError;
use crate::protocol::pb::etcdserverpb::{AlarmRequest, AlarmType, alarm_request::AlarmAction};
use crate::settings::Settings;
use crate::tools::follow::FollowError;
use crate::util::clock;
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
    /// The cutover waits for writes to stop; the source is at this revision.
    Waiting(i64),
    /// Both stores hash their history up to this revision.
    Verifying(i64),
    /// The cutover failed, and the source still rejects puts. Holds the reason why its NOSPACE alarm could
    /// not be cleared.
    LeftStopped(String),
}

/// The options of the cutover.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HandOver {
    /// Cut over as soon as the store has caught up, without confirmation.
    pub until_in_step: bool,
    /// First raise a NOSPACE alarm on the source, so that it rejects puts. It is cleared if the cutover
    /// fails.
    pub stops_writes: bool,
}

/// The result of a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Migrated {
    /// The last revision that was migrated.
    pub revision: i64,
    /// The hash of both histories.
    pub hash: u32,
    /// The time from the start of the cutover until the data directory was ready.
    pub pause: Duration,
    /// Always `None`: a write to the source after the cutover fails the migration.
    pub written_since: Option<i64>,
}

/// Creates the data directory of `settings` from the cluster `source`, and cuts over when `asked` completes.
///
/// # Errors
/// [`MigrateError`]; the directory is empty again then.
pub async fn run(
    source: &ClientOptions,
    settings: &Settings,
    hand_over: HandOver,
    asked: impl Future<Output = ()>,
    told: &mut dyn FnMut(Progress),
) -> Result<Migrated> {
    Client::connect(source).await?;
    let source = Failover::new(source, "source", Some(RETRY_FOR), None);
    let origin = settings.bootstrap.clone().map_err(ServeError::Config)?;
    let identity = settings.undivided_identity(origin, clock::seed())?;
    let mut copies = 0;
    let (disk, prepared) = loop {
        let disk = Arc::new(new_data_dir(&settings.data_dir)?);
        copies += 1;
        match Box::pin(Migration::prepare(&source, &disk, identity.clone(), settings, told)).await {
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
        if !hand_over.until_in_step {
            migration.follow(&mut import, std::pin::pin!(asked), told).await?;
        }
        let begun = clock::now();
        let handed = async {
            if hand_over.stops_writes {
                alarm(&source, AlarmAction::Activate).await?;
            }
            Box::pin(migration.cut_over(import, told)).await
        };
        let handed = handed.await;
        if hand_over.stops_writes
            && handed.is_err()
            // The source remains the only store, so it must accept puts again.
            && let Err(error) = alarm(&source, AlarmAction::Deactivate).await
        {
            told(Progress::LeftStopped(error.to_string()));
        }
        handed.map(|migrated| Migrated { pause: begun.elapsed(), ..migrated })
    };
    // The store makes these futures too large for a small stack.
    let migrated = Box::pin(migrated).await;
    if migrated.is_ok() {
        let marks = disk.remove(MARK).and_then(|()| finish_new(&disk));
        marks.map_err(|error| MigrateError::Store(error.to_string()))?;
    } else {
        // What is left is marked, and the next migration removes it.
        _ = clear(&settings.data_dir);
    }
    migrated
}

/// Raises, clears or reads the NOSPACE alarm that makes the source reject puts.
async fn alarm(source: &Failover, action: AlarmAction) -> std::result::Result<(), ClientError> {
    // Member ID 0, so that clearing it leaves the alarm of a member that is really full.
    let alarm = AlarmRequest { action: action as i32, member_id: 0, alarm: AlarmType::Nospace as i32 };
    source.call(async |client| Ok(client.maintenance().alarm(alarm).await?)).await.map(drop)
}

/// Runs blocking `work` on another thread, so that the connection is served meanwhile.
#[allow(clippy::disallowed_methods, reason = "a command's, which no simulation runs")]
async fn beside<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| MigrateError::Store(error.to_string()))?
}
