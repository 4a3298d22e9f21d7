//! Defines the interface to backup storage, which is a local directory or a prefix of an S3 bucket.
//!
//! The catalogue sees a flat set of named files through [`Storage`]. A file appears under its name only when
//! it is complete.

use std::io::{self, IoSlice};
use std::sync::Arc;

use engine::disk::{DirDisk, Disk as _, File};
use raft::sealed_json;

use super::entry::Backup;
use super::names::PART;
use super::spool::Spool;

/// Implements the methods of [`File`] that write, for a file that is only read.
macro_rules! read_only {
    () => {
        fn write_at(&self, _: u64, _: &[io::IoSlice<'_>]) -> io::Result<()> {
            Err(io::ErrorKind::ReadOnlyFilesystem.into())
        }

        fn set_len(&self, _: u64) -> io::Result<()> {
            Err(io::ErrorKind::ReadOnlyFilesystem.into())
        }

        fn sync(&self) -> io::Result<()> {
            Ok(())
        }
    };
}
pub(super) use read_only;

/// The error kind for a storage service that failed. It does not mean that a file is missing or corrupt.
pub(super) const UNAVAILABLE: io::ErrorKind = io::ErrorKind::NetworkDown;
/// The error kind for a request that the storage rejected, although it may serve others.
pub(super) const REJECTED: io::ErrorKind = io::ErrorKind::PermissionDenied;

/// Part of the error for a directory that another process has locked.
pub(super) const IN_USE: &str = "is in use by another process";

/// A catalogue entry as it was read: `None` if it has just been removed, `InvalidData` if it is corrupt.
pub(super) type Entry = io::Result<Option<Backup>>;

/// The error for a file with wrong bytes.
pub(super) fn corrupt(reason: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.into())
}

/// Open files, by their names in a backup.
pub(super) type Files = Vec<(String, Arc<dyn File>)>;

/// Reads encrypted files. As a trait, it lets the catalogue's fuzz target build without the encryption.
pub(super) trait Decrypt: Send + Sync + std::fmt::Debug {
    /// Authenticates all of a file, and opens its plaintext; `None` if it is encrypted to other keys.
    fn decrypt(&self, file: Arc<dyn File>) -> io::Result<Option<Arc<dyn File>>>;
}

/// A flat set of files.
pub(super) trait Storage: Send + Sync + std::fmt::Debug {
    /// Whether it is a directory of this host.
    fn is_local(&self) -> bool;

    /// Lists the names of all files.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Lists the names like [`Storage::list`], but never from a cache. The location is at `path`.
    fn list_again(&self, path: &str) -> io::Result<Vec<String>>;

    /// The total length of the files whose names pass the filter `wanted`.
    fn bytes_of(&self, wanted: &dyn Fn(&str) -> bool) -> io::Result<u64>;

    /// Whether a writer has the lock of this location, which is at `path`. In S3, that of a killed one counts too.
    fn is_locked(&self, path: &str) -> io::Result<bool>;

    /// Reads catalogue entries, in the order of `names`.
    fn load(&self, names: &[String]) -> io::Result<Vec<Entry>>;

    /// Writes a catalogue entry durably, after all files that were finished before.
    fn store(&self, name: &str, backup: &Backup) -> io::Result<()>;

    /// The length of a file, without a download. Fails if the storage would not serve its content.
    fn readable_len(&self, name: &str) -> io::Result<u64>;

    /// Opens a file for few or sequential reads.
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>>;

    /// Opens a file for many reads in any order. A remote file is copied to `spool`.
    fn fetch(&self, name: &str, spool: &Spool) -> io::Result<Arc<dyn File>>;

    /// Creates a file, which replaces any other of that name when it is finished.
    fn create(&self, name: &str) -> io::Result<Box<dyn Upload>>;

    /// Removes a file; durable after [`Storage::sync`].
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes removals durable.
    fn sync(&self) -> io::Result<()>;
}

/// A file that is being written.
pub(super) trait Upload: Send {
    /// Appends bytes.
    fn write(&mut self, bytes: &[u8]) -> io::Result<()>;

    /// Completes the file under its final name.
    fn finish(self: Box<Self>) -> io::Result<()>;
}

impl Storage for Arc<DirDisk> {
    fn is_local(&self) -> bool {
        true
    }

    fn list(&self) -> io::Result<Vec<String>> {
        DirDisk::list(self)
    }

    /// Lists the directory that is at `path` now, which may have replaced this one.
    fn list_again(&self, path: &str) -> io::Result<Vec<String>> {
        DirDisk::open_unlocked(path.as_ref()).map_err(io::Error::other)?.list()
    }

    fn bytes_of(&self, wanted: &dyn Fn(&str) -> bool) -> io::Result<u64> {
        let len = |name: &String| match self.readable_len(name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            len => len,
        };
        DirDisk::list(self)?.iter().filter(|name| wanted(name)).map(len).sum()
    }

    fn is_locked(&self, path: &str) -> io::Result<bool> {
        match DirDisk::open_read_only(path.as_ref()) {
            Ok(_) => Ok(false),
            Err(error) if error.to_string().contains(IN_USE) => Ok(true),
            Err(error) => Err(io::Error::other(error)),
        }
    }

    fn load(&self, names: &[String]) -> io::Result<Vec<Entry>> {
        let load = |name: &String| {
            let file = match Storage::open(self, name) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
                opened => opened?,
            };
            let mut bytes = vec![0; file.len()?.min(sealed_json::BYTES_MAX) as usize];
            file.read_at(0, &mut bytes)?;
            sealed_json::decode(&bytes).map(Some).map_err(corrupt)
        };
        Ok(names.iter().map(load).collect())
    }

    fn store(&self, name: &str, backup: &Backup) -> io::Result<()> {
        self.sync_dir()?;
        sealed_json::store(&**self, name, backup).map_err(io::Error::other)
    }

    fn readable_len(&self, name: &str) -> io::Result<u64> {
        Storage::open(self, name)?.len()
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        engine::disk::Disk::open(&**self, name)
    }

    fn fetch(&self, name: &str, _: &Spool) -> io::Result<Arc<dyn File>> {
        engine::disk::Disk::open(&**self, name)
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn Upload>> {
        let partial = format!("{name}{PART}");
        // Left by an interrupted backup.
        match DirDisk::remove(self, &partial) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed?,
        }
        let file = DirDisk::create(self, &partial)?;
        Ok(Box::new(LocalUpload { disk: Arc::clone(self), partial, name: name.to_owned(), file, bytes: 0 }))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        DirDisk::remove(self, name)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_dir()
    }
}

struct LocalUpload {
    disk: Arc<DirDisk>,
    /// The file's temporary name until it is finished.
    partial: String,
    name: String,
    file: Arc<dyn File>,
    bytes: u64,
}

impl Upload for LocalUpload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_at(self.bytes, &[IoSlice::new(bytes)])?;
        self.bytes += bytes.len() as u64;
        Ok(())
    }

    fn finish(self: Box<Self>) -> io::Result<()> {
        self.file.sync()?;
        self.disk.rename(&self.partial, &self.name)
    }
}
