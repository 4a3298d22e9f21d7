//! A server whose data directory is etcd's: `--import-etcd-data`.
//!
//! The store goes into the subdirectory [`IMPORTED_STORE`], beside etcd's `member`, and is an ordinary data directory. Once it is complete
//! every start uses it, with or without the flag and whether or not `member` is still there.
//!
//! INVARIANTS
//! * etcd's files are only read.
//! * A complete store is never replaced. An incomplete one has never served, and the next start with the flag imports again.
//! * If etcd's database changes after the import, because etcd ran again or a snapshot was restored, the start is rejected: only the
//!   operator knows which data is wanted.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use engine::disk::{DirDisk, Disk as _};
use raft::{Origin, sealed_json};
use serde::{Deserialize, Serialize};

use super::source::{self, Source};
use super::{ImportError, ImportOptions, Imported, write};
use crate::clock;
use crate::data_dir::{ETCD_SOURCE, IMPORTED_STORE, has_store, make_new as new_data_dir};
use crate::serve_error::ServeError;
use crate::settings::Settings;

/// Bytes at the start of a database that hold both meta pages, at the largest page size.
const HEAD_BYTES: u64 = 128 * 1024;

/// Where the store of a data directory is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Location {
    pub(crate) path: PathBuf,
    /// Whether [`run`] has to create it first.
    pub(crate) needs_import: bool,
}

/// Finds the store of `data_dir`; changes nothing. `may_import` is the flag.
///
/// # Errors
/// [`ServeError::Config`] if etcd's database has changed since it was imported; [`ServeError::DataDir`] if that cannot be checked.
pub(crate) fn locate(data_dir: &Path, may_import: bool) -> Result<Location, ServeError> {
    let path = super::store_dir(data_dir);
    if path != data_dir {
        check_unchanged(data_dir, &path)?;
    } else if may_import && data_dir.join("member").is_dir() && !has_store(data_dir) {
        return Ok(Location { path: data_dir.join(IMPORTED_STORE), needs_import: true });
    }
    Ok(Location { path, needs_import: false })
}

/// Imports etcd's directory `data_dir` into that of `settings`. `choose` is given the member's identity in etcd and whether etcd has
/// run under it, and returns the one that it gets.
///
/// # Errors
/// [`ImportError`]; nothing is left of the new store.
pub(crate) fn run(
    data_dir: &Path,
    wal_dir: Option<&Path>,
    settings: &Settings,
    choose: impl FnOnce(Origin, bool) -> Result<Origin, ServeError>,
    progress: &mut dyn FnMut(u64),
) -> Result<Imported, ImportError> {
    let rejected = |reason| ImportError::Source { file: data_dir.display().to_string(), reason };
    let source = Source::directory(data_dir, wal_dir, settings).map_err(rejected)?;
    let stored = source.origin().map_err(rejected)?;
    let has_run = source.database.has_run(stored.member_id).map_err(|error| rejected(error.to_string()))?;
    let identity = settings.undivided_identity(choose(stored, has_run)?, clock::seed())?;
    let fingerprint = Fingerprint::of(data_dir).map_err(|error| failed(data_dir, &error))?;
    let disk = Arc::new(new_data_dir(&settings.data_dir)?);
    // Were the subdirectory's name lost in a power cut, the next start would import again and drop acknowledged writes.
    let parent = DirDisk::open_unlocked(data_dir).map_err(ServeError::Open)?;
    parent.sync_dir().map_err(|error| failed(data_dir, &error))?;
    sealed_json::store(&*disk, ETCD_SOURCE, &fingerprint).map_err(ServeError::Store)?;
    let imported = write(&source, disk, identity, settings, ImportOptions::default(), progress);
    if imported.is_err() {
        // If it is not empty, it is marked as unfinished.
        _ = std::fs::remove_dir(&settings.data_dir);
    }
    imported
}

/// Identifies one state of etcd's database without reading all of it.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Fingerprint {
    /// Of the meta pages, which every transaction rewrites.
    head_crc: u32,
    /// Distinguishes two restores of the same snapshot.
    modified_seconds: i64,
}

impl Fingerprint {
    /// `None` if `data_dir` has no database of etcd.
    fn of(data_dir: &Path) -> io::Result<Option<Fingerprint>> {
        let path = data_dir.join("member/snap/db");
        let metadata = match std::fs::metadata(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            metadata => metadata?,
        };
        let file = source::open(&path).map_err(io::Error::other)?;
        let mut head = vec![0; usize::try_from(metadata.len().min(HEAD_BYTES)).expect("at most 128 KiB")];
        file.read_at(0, &mut head)?;
        Ok(Some(Fingerprint { head_crc: crc32fast::hash(&head), modified_seconds: metadata.mtime() }))
    }
}

fn check_unchanged(data_dir: &Path, store: &Path) -> Result<(), ServeError> {
    let Some(now) = Fingerprint::of(data_dir).map_err(|error| failed(data_dir, &error))? else {
        return Ok(());
    };
    let disk = DirDisk::open_unlocked(store).map_err(ServeError::Open)?;
    if sealed_json::load::<Option<Fingerprint>>(&disk, ETCD_SOURCE)?.flatten() == Some(now) {
        return Ok(());
    }
    let (member, store) = (data_dir.join("member"), store.display());
    let member = member.display();
    Err(ServeError::Config(format!(
        "etcd's data in {member} has changed since it was imported into {store}. To keep Keelson's data, move {member} away; \
         to use etcd's, move {store} away and start with --import-etcd-data"
    )))
}

fn failed(path: &Path, error: &io::Error) -> ServeError {
    ServeError::DataDir { path: path.display().to_string(), reason: error.to_string() }
}
