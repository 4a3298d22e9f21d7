//! `keelson import`: creates a data directory from etcd's data.
//!
//! The source is a file from `etcdctl snapshot save`, of etcd or Keelson, or the data directory of a stopped
//! etcd. The import preserves keys with their revisions, versions and uncompacted history, leases with their
//! remaining TTLs, users, roles and Keelson's policies. Without a bump the next write gets the next revision, so
//! watches can resume and clients' caches stay valid. Membership comes from the flags: each member of a new cluster imports the same source.
//!
//! READING ORDER
//! 1. `source` opens the source, `compressed` unpacks zip and gzip files, and `database` reads the bbolt
//!    buckets.
//! 2. `logged` decodes the requests in etcd's WAL, `membership` reconstructs the member list, and `tail`
//!    replays the WAL entries that the database lacks.
//! 3. `in_place` runs the import when a server is started on etcd's data directory.
//!
//! INVARIANT: the source is never modified, and a failed import leaves nothing behind.

mod compressed;
mod database;
pub mod in_place;
mod logged;
mod membership;
mod source;
mod tail;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use engine::Revision;
use engine::disk::DirDisk;
use raft::{Bump, Identity, Import};

use crate::bolt::ReadError;
use crate::data_dir::{IMPORTED_STORE, clear, finish_new, has_store, make_new as new_data_dir};
use crate::errors::ServeError;
use crate::settings::Settings;
use crate::util::clock;
use compressed::Format;
pub use database::Database;
use database::{bump_marker, change};
use source::Source;
use tail::{Extent, TailError};

/// Number of imported changes between two progress reports.
const TOLD_EVERY: u64 = 10_000;

/// Why nothing was imported.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The source is unusable; nothing was written.
    #[error("{file}: {reason}")]
    Source {
        /// The file's name.
        file: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The data directory or the flags cannot be used.
    #[error(transparent)]
    Target(#[from] ServeError),
    /// The import failed partway, because of the source or the disk. The directory has been emptied.
    #[error("import did not complete, and {directory} was emptied: {reason}")]
    Interrupted {
        /// The new data directory.
        directory: String,
        /// The cause of the failure.
        reason: String,
    },
    /// The import failed partway, and its partial output could not be removed.
    #[error("import did not complete; remove {directory}: {reason}")]
    Left {
        /// The new data directory.
        directory: String,
        /// The cause of the failure.
        reason: String,
    },
}

/// The summary of a completed import.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Imported {
    /// Number of key changes imported from the database.
    pub changes: u64,
    /// Number of WAL entries that the member had not applied to its database yet.
    pub entries: u64,
    /// The number of leases.
    pub leases: u64,
    /// The newest revision.
    pub revision: i64,
}

/// Options of an import, as those of `etcdutl snapshot restore`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ImportOptions {
    /// Accept a snapshot without a checksum, such as a copy of `member/snap/db`, or with a wrong one.
    pub skips_hash_check: bool,
    /// How far the revision is raised.
    pub bump: Bump,
    /// Where etcd kept its WAL, if not in the data directory that is imported.
    pub wal_dir: Option<PathBuf>,
}

/// The directory that holds the store of `data_dir`: itself, or the subdirectory that `--import-etcd-data`
/// created.
#[must_use]
pub fn store_dir(data_dir: &Path) -> PathBuf {
    let imported = data_dir.join(IMPORTED_STORE);
    if has_store(&imported) && !has_store(data_dir) { imported } else { data_dir.to_owned() }
}

/// Creates the data directory of `settings` from `source`. `progress` periodically receives the number of
/// changes imported.
///
/// # Errors
/// [`ImportError`]. A directory that already has a store is rejected.
pub fn run(
    source: &Path,
    settings: &Settings,
    options: ImportOptions,
    progress: &mut dyn FnMut(u64),
) -> Result<Imported, ImportError> {
    let rejected = |reason| ImportError::Source { file: source.display().to_string(), reason };
    let origin = settings.bootstrap.clone().map_err(ServeError::Config)?;
    let create = || new_data_dir(&settings.data_dir).map(Arc::new);
    check_kind(source).map_err(rejected)?;
    if source.is_dir() {
        let identity = settings.undivided_identity(origin, clock::seed())?;
        let opened = Source::directory(source, options.wal_dir.as_deref(), Extent::Committed, settings)
            .map_err(rejected)?;
        return write(&opened, create()?, identity, settings, options, progress);
    }
    let identity = settings.new_identity(origin, clock::seed())?;
    let file = source::open(source).map_err(rejected)?;
    // Without the checksum nothing else would reveal a database that etcd is writing to.
    let _lock = options.skips_hash_check.then(|| source::lock(source)).transpose().map_err(rejected)?;
    let open = |file| Source::snapshot(file, options.skips_hash_check);
    let (opened, disk) = match Format::of(&*file).map_err(|error| rejected(error.to_string()))? {
        None => (open(file).map_err(rejected)?, create()?),
        Some(format) => {
            let disk = create()?;
            let opened = format.unpack(file, &*disk).and_then(open);
            // If this fails, the directory stays marked as unfinished.
            (opened.inspect_err(|_| _ = clear(&settings.data_dir)).map_err(rejected)?, disk)
        }
    };
    write(&opened, disk, identity, settings, options, progress)
}

/// Rejects a source that is neither a snapshot file nor etcd's current data directory. The error says what to
/// do instead.
fn check_kind(source: &Path) -> Result<(), String> {
    if store_dir(source) != source {
        return Err(format!(
            "already imported in place (--import-etcd-data), so etcd's files lack all later writes. \
             Import a snapshot of the running member instead; for etcd's old state, specify {}",
            source.join("member").display()
        ));
    }
    let reason = if source.to_str().is_some_and(|text| text.contains("://")) && !source.exists() {
        "a URL cannot be imported: download the snapshot first, or use `keelson restore` for backups in S3"
    } else if source.exists() && !source.is_dir() && !source.is_file() {
        "a pipe or device cannot be imported: save the snapshot to a file first"
    } else {
        return Ok(());
    };
    Err(reason.to_owned())
}

/// Writes the imported store to the new data directory `disk`, and marks it complete. Empties the directory
/// if that fails.
fn write(
    source: &Source,
    disk: Arc<DirDisk>,
    identity: Identity,
    settings: &Settings,
    options: ImportOptions,
    progress: &mut dyn FnMut(u64),
) -> Result<Imported, ImportError> {
    let filled = fill(source, Arc::clone(&disk), identity, settings, options.bump, progress);
    let filled = filled.and_then(|imported| {
        finish_new(&disk).map_err(|error| error.to_string())?;
        Ok(imported)
    });
    filled.map_err(|reason| {
        let directory = settings.data_dir.display().to_string();
        if clear(&settings.data_dir).is_ok() {
            ImportError::Interrupted { directory, reason }
        } else {
            ImportError::Left { directory, reason }
        }
    })
}

fn fill(
    source: &Source,
    disk: Arc<DirDisk>,
    identity: Identity,
    settings: &Settings,
    bump: Bump,
    told: &mut dyn FnMut(u64),
) -> Result<Imported, String> {
    let Keys { import, changes, leases, .. } = keys(&source.database, disk, identity, settings, told)?;
    let finish = settings.finish_options(bump);
    let Some(tail) = &source.tail else {
        return Ok(Imported { changes, entries: 0, leases, revision: import.finish(finish).map_err(text)? });
    };
    let mut requests = import.into_tail().map_err(text)?;
    let mut take = |asker: &raft::Asker, request| requests.apply(asker, request).map(drop);
    let entries = tail.each(&mut take).map_err(|error: TailError| error.to_string())?;
    let leases = requests.leases() as u64;
    Ok(Imported { changes, entries, leases, revision: requests.finish(finish).map_err(text)? })
}

/// An import in progress, after the keys of etcd's database have been loaded.
pub struct Keys {
    pub import: Import,
    /// Number of key changes that were imported.
    pub(crate) changes: u64,
    /// Number of leases that were imported.
    leases: u64,
    /// The newest marker of `etcdutl snapshot restore --bump-revision`. Markers are not imported; the
    /// compaction revision has their effect.
    pub bump_marker: Option<Revision>,
}

/// Starts an import with the contents of `database`.
pub fn keys(
    database: &Database,
    disk: Arc<DirDisk>,
    identity: Identity,
    settings: &Settings,
    told: &mut dyn FnMut(u64),
) -> Result<Keys, String> {
    let damaged = |error: ReadError| error.to_string();
    let compacted = database.compacted().map_err(damaged)?;
    let leases = database.leases().map_err(damaged)?;
    let accounts = database.accounts().map_err(damaged)?;
    let mut stored = database.changes().map_err(damaged)?;
    let mut options = settings.engine.clone();
    options.log.seed = clock::seed();
    let mut import = Import::begin(disk, options, identity, compacted, &leases, accounts)
        .map_err(text)?
        .compressing(settings.compression.clone())
        .with_set_quota(settings.quota_bytes)
        .with_policies(database.policies().map_err(damaged)?);
    let (mut changes, mut marker) = (0u64, None);
    while let Some((key, value)) = stored.next_item().map_err(damaged)? {
        if let Some(revision) = bump_marker(&key, &value, compacted) {
            marker = Some(revision);
            continue;
        }
        import.add(change(&key, value)?).map_err(text)?;
        changes += 1;
        if changes.is_multiple_of(TOLD_EVERY) {
            told(changes);
        }
    }
    Ok(Keys { import, changes, leases: leases.len() as u64, bump_marker: marker })
}

/// Describes an error of the new store. `NoSpace` means a full disk here, although its own text is etcd's for the quota.
fn text(error: raft::Error) -> String {
    match error {
        raft::Error::NoSpace => {
            "the disk is full; free about as much space as etcd's data takes, and retry".to_owned()
        }
        error => error.to_string(),
    }
}
