//! Opens or creates an embedded store, and defines the options for that.
//!
//! Recovery writes a little, so a read-only store is opened on a [`ShadowDisk`], which keeps those writes in
//! memory.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::Path;
use std::sync::Arc;

use super::sequencer::{Durability, Sequencer};
use super::threads::Threads;
use super::{Db, DbOptions, Shared};
use crate::compression::CompressionOptions;
use crate::disk::{DirDisk, Disk, ShadowDisk};
use crate::error::{Error, Result};
use crate::file_names::is_store_file;
use crate::manifest::CURRENT;

/// The name used in errors for a directory whose path is unknown.
const DIRECTORY: &str = "data directory";

/// Opens a store read-only, without creating it, or with compression. The defaults are those of [`Db::open`].
///
/// ```
/// use keelson_engine::OpenOptions;
///
/// # let directory = tempfile::tempdir()?;
/// # let path = directory.path().join("store");
/// let missing = OpenOptions::new().create(false).open(&path).unwrap_err();
/// assert_eq!(missing.io_kind(), Some(std::io::ErrorKind::NotFound));
///
/// OpenOptions::new().open(&path)?.put("hello", "world")?;
///
/// let db = OpenOptions::new().read_only(true).open(&path)?;
/// assert_eq!(db.get("hello")?.unwrap(), "world");
/// assert!(db.put("hello", "moon").is_err());
/// # Ok::<_, Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
#[must_use]
pub struct OpenOptions {
    options: DbOptions,
    compression: CompressionOptions,
    is_read_only: bool,
    must_exist: bool,
}

impl OpenOptions {
    /// The defaults: the store is writable, uncompressed, and created if it is missing.
    pub fn new() -> Self {
        OpenOptions::default()
    }

    /// Sets sizes, threads and retention.
    pub fn options(self, options: DbOptions) -> Self {
        OpenOptions { options, ..self }
    }

    /// Sets how new values are [compressed](super#compression).
    pub fn compression(self, compression: CompressionOptions) -> Self {
        OpenOptions { compression, ..self }
    }

    /// Sets whether a missing store is created. A read-only store never is.
    pub fn create(self, create: bool) -> Self {
        OpenOptions { must_exist: !create, ..self }
    }

    /// Sets whether the store is only read. Nothing in its directory then changes, so it may be on a
    /// read-only volume, even after a crash.
    ///
    /// Writes, compactions and checkpoints return [`Error::Refused`], and no threads are started. Any number
    /// of processes can open a directory read-only at once, but not while one has it open for writing.
    pub fn read_only(self, read_only: bool) -> Self {
        OpenOptions { is_read_only: read_only, ..self }
    }

    /// Opens the store in the directory `path`.
    ///
    /// # Errors
    /// As [`Db::open`]. If the store is missing and may not be created, [`Error::io_kind`] is `NotFound`.
    pub fn open(&self, path: impl AsRef<Path>) -> Result<Db> {
        let path = path.as_ref();
        if self.must_exist || self.is_read_only {
            // Before locking, which creates a file.
            check_exists(&DirDisk::open_unlocked(path)?, &path.display().to_string())?;
        }
        if self.is_read_only {
            return self.open_on(Arc::new(DirDisk::open_read_only(path)?));
        }
        let disk = Arc::new(DirDisk::open_or_create(path)?);
        let db = self.open_on(Arc::clone(&disk) as Arc<dyn Disk>)?;
        for warning in disk.restrict_permissions(&is_store_file) {
            ::log::warn!("{warning}");
        }
        if let Some(warning) = disk.reserve_warning() {
            ::log::warn!("{warning}");
        }
        Ok(db)
    }

    /// Opens the store on any disk. If [the disk is read-only](Disk::is_read_only), so is the store. Nothing
    /// else may write to the disk while the store is open.
    ///
    /// # Errors
    /// As [`OpenOptions::open`].
    pub fn open_on(&self, disk: Arc<dyn Disk>) -> Result<Db> {
        let is_read_only = self.is_read_only || disk.is_read_only();
        if self.must_exist || is_read_only {
            check_exists(&*disk, DIRECTORY)?;
        }
        let mut options = self.options.clone();
        let has_threads = options.threads && !is_read_only;
        if has_threads && options.engine.log.seed == 0 {
            options.engine.log.seed = RandomState::new().hash_one(());
        }
        let writable = if is_read_only { shadow(&*disk)? } else { Arc::clone(&disk) };
        let sequencer = Arc::new(Sequencer::open(writable, options, self.compression.clone(), is_read_only)?);
        let threads = has_threads.then(|| Threads::start(&sequencer)).transpose()?;
        Ok(Db {
            shared: Arc::new(Shared { threads, sequencer, is_closed: false, _disk: disk }),
            durability: Durability::Synced,
        })
    }
}

/// Fails if `disk` has no store. Data files without `CURRENT` count as a store, so that opening reports the
/// corruption.
fn check_exists(disk: &dyn Disk, directory: &str) -> Result<()> {
    if store_files(disk)?.any(|name| name == CURRENT || crate::file_names::is_data_file(&name)) {
        return Ok(());
    }
    Err(Error::refused_as(io::ErrorKind::NotFound, format!("there is no store in {directory}")))
}

fn shadow(disk: &dyn Disk) -> Result<Arc<dyn Disk>> {
    let open = |name: String| {
        disk.open_sealed(&name).map_err(|error| Error::io(&name, &error)).map(|file| (name, file))
    };
    let files = store_files(disk)?.map(open).collect::<Result<Vec<_>>>()?;
    Ok(Arc::new(ShadowDisk::new(files).map_err(|error| Error::io(DIRECTORY, &error))?))
}

fn store_files(disk: &dyn Disk) -> Result<impl Iterator<Item = String>> {
    let names = disk.list().map_err(|error| Error::io(DIRECTORY, &error))?;
    Ok(names.into_iter().filter(|name| is_store_file(name)))
}
