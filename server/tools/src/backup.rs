//! Backup and restore: the implementation of `keelson backup` and `keelson restore`.
//!
//! A backup is a *checkpoint* (a consistent copy of a running member's storage files), transferred file by
//! file. Immutable files are shared between backups, so each copies only new ones. A backup has the whole
//! history since the last compaction, so any revision or time in it can be restored. If the keys are divided
//! among several replica sets, a backup has one checkpoint of each set.
//!
//! * `location` opens a *location*, the directory or S3 prefix that holds backups. `storage` is the interface
//!   to its files, and `s3` implements that interface for a bucket.
//! * `catalogue` lists, adds and prunes the backups in a location. `entry` defines the metadata of one
//!   backup, and `names` validates file names.
//! * `save` takes a backup. `sets` opens a checkpoint of each replica set, `source` is the handle to one
//!   checkpoint, and `meter` reports progress and limits the transfer rate.
//! * `sharing` finds the files that the location already has, and `copy` transfers the rest.
//! * `checkpoints` opens and verifies checkpoints. `remote` does so over the network, before they are copied.
//! * `keys` and `encryption` encrypt backups in the `age` format. `staging` and `spool` provide temporary
//!   files.
//! * `clean` takes a backup that contains no remains of compacted values. `offline` takes a backup from the
//!   data directories of stopped members.
//! * `follow` keeps a location current between backups, by copying the cluster's log.
//! * `restore` builds a data directory from a backup, and `times` maps a time to a revision.
//! * [`undo`] restores selected keys into a running cluster.

mod catalogue;
mod checkpoints;
mod clean;
mod copy;
mod encryption;
mod entry;
mod follow;
#[cfg(test)]
mod fuzz;
mod keys;
mod location;
mod meter;
mod names;
mod offline;
mod remote;
mod restore;
mod s3;
mod save;
mod sets;
mod sharing;
mod source;
mod spool;
mod staging;
mod storage;
mod times;
pub mod undo;

use crate::client::ClientError;
use crate::errors::ServeError;
pub use catalogue::Catalogue;
pub(crate) use catalogue::{FollowerState, Gap};
pub(crate) use entry::timestamp;
pub use entry::{Backup, OfflineMode};
pub(crate) use follow::{FollowOptions, NotSaved, follow};
pub use keys::{Identities, Recipients};
pub(crate) use location::holds_backups;
pub use meter::Progress;
pub use offline::DataDirs;
pub use restore::{At, Restored, restore};
pub(crate) use s3::release_locks;
pub use save::{SaveOptions, Saved, save, save_cluster};
pub use undo::ExpiredKeys;

/// Why a backup or a restore failed.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// A request to the cluster failed.
    #[error(transparent)]
    Store(#[from] ClientError),
    /// The backup location cannot be used or written, or the encryption keys are wrong.
    #[error("{0}")]
    Folder(String),
    /// No quorum has confirmed that a member has every acknowledged write. Another member may reach one.
    #[error(
        "no quorum has confirmed that the member is up to date, so no backup was added or deleted (--allow-stale backs up \
         what it has)"
    )]
    NoQuorum,
    /// A file is corrupt.
    #[error("{file} is corrupt: {reason}")]
    Damaged {
        /// Its name in the backup location.
        file: String,
        /// What is wrong with it.
        reason: String,
    },
    /// No backup has the requested data.
    #[error("{0}")]
    NotThere(String),
    /// The new data directory or the flags cannot be used.
    #[error(transparent)]
    Target(#[from] ServeError),
    /// The restore failed partway; the data directory has been emptied.
    #[error("restore did not complete: {0}")]
    Interrupted(raft::Error),
}

type Result<T> = std::result::Result<T, BackupError>;
