//! Backup and restore: the implementation of `keelson backup` and `keelson restore`.
//!
//! A backup is a checkpoint of a running member, copied file by file. Immutable files are shared between
//! backups, so each copies only new ones. A backup has the whole history since the last compaction, so any
//! revision or time in it can be restored. With several replica sets, a backup consists of one checkpoint of
//! each.
//!
//! * `location`: a directory or a URL; `storage`: its files; `s3`: the same in a bucket.
//! * `catalogue`: the backups in a location; `entry`: one backup there; `names`: which file names are valid
//!   there.
//! * `save`: takes a backup; `source`: a member's checkpoint; `sets`: takes a checkpoint of each replica set; `meter`:
//!   progress and rate.
//! * `sharing`: the files that need no copy; `copy`: the others; `checkpoints`: opening and verifying them.
//! * `keys`, `encryption`: encryption with age; `remote`: verifies a member's checkpoint over the network; `clean`: backups without remains of compacted values; `staging`, `spool`: temporary files.
//! * `offline`: a backup from data directories.
//! * `restore`: builds a data directory from a backup; `times`: maps a time to a revision.
//! * [`undo`]: restores selected keys into a running cluster; `put_back`, `compare`: restore or diff one prefix.

mod catalogue;
mod checkpoints;
mod clean;
mod compare;
mod copy;
mod encryption;
mod entry;
#[cfg(test)]
mod fuzz;
mod keys;
mod location;
mod meter;
mod names;
mod offline;
mod put_back;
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
pub use catalogue::{Catalogue, Standing};
pub use entry::{Backup, OfflineMode};
pub use keys::{Identities, Recipients};
pub use location::holds_backups;
pub use meter::Progress;
pub use offline::DataDirs;
pub use put_back::{Back, PutBack, put_back, put_back_from, put_back_with};
pub use restore::{At, OFFLINE_BUMP, Restored, restore, restore_bumped, restore_from, restore_member};
pub use save::{SaveOptions, Saved, save, save_cluster, save_cluster_with};
pub use undo::ExpiredKeys;

/// Why there is no backup, or nothing is made from one.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The store that is to be saved.
    #[error(transparent)]
    Store(#[from] ClientError),
    /// The folder cannot be used or written, or the keys for it are wrong.
    #[error("{0}")]
    Folder(String),
    /// A file is not as it was written.
    #[error("{file} is corrupt: {reason}")]
    Damaged {
        /// Its name in the folder.
        file: String,
        /// What is wrong with it.
        reason: String,
    },
    /// No backup has what is asked for.
    #[error("{0}")]
    NotThere(String),
    /// The new data directory or the flags cannot be used.
    #[error(transparent)]
    Target(#[from] ServeError),
    /// It ended in the middle; the data directory is empty again.
    #[error("restore did not complete: {0}")]
    Interrupted(raft::Error),
}

type Result<T> = std::result::Result<T, BackupError>;
