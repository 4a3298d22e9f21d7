//! The one seam to storage: a flat directory of files.
//!
//! Everything that the engine keeps goes through [`Disk`] and [`File`], so a test or a simulation can put a
//! whole member on a [`MemoryDisk`], cut its power, rot a bit or fill it up, while the shipped code runs
//! unchanged on a [`DirDisk`].
//!
//! WHAT A SYNC MEANS
//! * A write is durable once [`File::sync`] returned after it; before that any subset of its 512-byte
//!   sectors may survive a power cut.
//! * A name (created, renamed, removed) is durable once [`Disk::sync_dir`] returned after it.
//! * After a failed sync nothing is known about the writes it covered, and a later sync that succeeds
//!   proves nothing about them: only writing the bytes again and syncing does.
//!
//! Calls block; whoever must not wait calls from a thread that may. All of them are safe from any thread,
//! and a `read_at` sees every `write_at` that returned before it.

pub(crate) mod ahead;
#[cfg(test)]
pub(crate) mod cut;
mod descriptors;
mod dir;
mod memory;
mod name;
pub(crate) mod near;
#[cfg(test)]
pub(crate) mod observed;
pub(crate) mod os;
pub(crate) mod permissions;
mod shadow;
pub(crate) mod sharing;

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use dir::DirDisk;
#[doc(hidden)]
pub use dir::LOCK;
pub use memory::MemoryDisk;
pub use name::check_name;
#[doc(hidden)]
pub use os::read_cached_at;
pub use permissions::PermissionWarning;
pub use shadow::ShadowDisk;

/// One flat directory of files, owned by this process alone.
///
/// A store keeps a [`File`] for each of its files, which can be thousands. [`DirDisk`] serves them from a bounded number of descriptors.
pub trait Disk: Send + Sync + std::fmt::Debug + 'static {
    /// Creates an empty file, open for reading and writing; its name is durable only after [`Disk::sync_dir`].
    ///
    /// # Errors
    /// `AlreadyExists` if the name is taken; whatever the system reports.
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>>;

    /// Opens an existing file for reading and writing.
    ///
    /// # Errors
    /// `NotFound` if there is none of that name; whatever the system reports.
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>>;

    /// Opens a file that may be hard-linked into a checkpoint, and so share its permissions. If write access is denied, the file is opened
    /// for reading, and writes to it fail.
    ///
    /// # Errors
    /// As [`Disk::open`].
    fn open_sealed(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.open(name)
    }

    /// Opens an existing file for reads that bypass the page cache, where the system supports that. They come from the device, and evict no
    /// cached pages. Meant for a few large reads.
    ///
    /// # Errors
    /// As [`Disk::open`].
    fn open_uncached(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.open(name)
    }

    /// Renames a file, replacing what `to` named; durable only after [`Disk::sync_dir`].
    ///
    /// # Errors
    /// `NotFound` if there is no `from`; whatever the system reports.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a name; handles that are open stay usable. Durable only after [`Disk::sync_dir`].
    ///
    /// # Errors
    /// `NotFound` if there is none of that name; whatever the system reports.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Lists the names in the directory, sorted. Includes subdirectories, but not the lock file.
    ///
    /// # Errors
    /// Whatever the system reports.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Sum of the lengths of the files in the directory, without its subdirectories.
    ///
    /// # Errors
    /// Whatever the system reports. Files that are removed meanwhile are skipped.
    fn used_bytes(&self) -> io::Result<u64> {
        sum_lengths(self.list()?.iter().map(|name| self.open(name)?.len()))
    }

    /// Makes all creations, renames and removals so far durable.
    ///
    /// # Errors
    /// Any I/O error. The directory changes may or may not be durable then.
    fn sync_dir(&self) -> io::Result<()>;

    /// Whether the path by which the directory was opened still leads to it. If so, this also replaces a deleted lock file.
    ///
    /// # Errors
    /// Whatever the system reports.
    fn is_in_place(&self) -> io::Result<bool> {
        Ok(true)
    }

    /// Leaves a directory that is no longer [in place](Disk::is_in_place) for the one at its path, which is created if
    /// necessary. Open files stay usable, but their names are gone.
    ///
    /// `marker` is the file without which the store does not start. In the old directory it gets the ending `.abandoned`,
    /// since that store is outdated if it ever returns to the path.
    ///
    /// # Errors
    /// `AlreadyExists` if the directory at the path is not empty; whatever the system reports.
    fn start_over(&self, marker: &str) -> io::Result<()> {
        let _ = marker;
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Whether the disk rejects writes. A store on it is then opened read-only.
    fn is_read_only(&self) -> bool {
        false
    }

    /// Bytes that this process may still write to the file system.
    ///
    /// # Errors
    /// Whatever the system reports.
    fn free_bytes(&self) -> io::Result<u64>;

    /// Bytes of the whole file system.
    ///
    /// # Errors
    /// Whatever the system reports.
    fn total_bytes(&self) -> io::Result<u64> {
        Ok(u64::MAX)
    }

    /// A form of `path` for [`Disk::make_directory`] and [`Disk::link`] that does not depend on the working directory.
    ///
    /// # Errors
    /// Whatever the system reports.
    fn resolve_path(&self, path: &Path) -> io::Result<PathBuf> {
        Ok(path.to_owned())
    }

    /// Creates the directory `path` on the same file system, or uses an existing empty one, and locks it for this process. Its name is
    /// durable on return.
    ///
    /// # Errors
    /// `AlreadyExists` if it is not empty; `Unsupported` on a disk that has only one directory; whatever the system reports.
    fn make_directory(&self, path: &Path) -> io::Result<Arc<dyn Disk>> {
        let _ = path;
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Hard-links a file into the directory `path`, under the same name. Durable after [`Disk::sync_dir`] on that directory.
    ///
    /// # Errors
    /// `AlreadyExists`, `CrossesDevices`; `Unsupported` as in [`Disk::make_directory`]; whatever the system reports.
    fn link(&self, name: &str, path: &Path) -> io::Result<()> {
        let _ = (name, path);
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// An open file.
pub trait File: Send + Sync + std::fmt::Debug + 'static {
    /// Fills `buf` from `offset` on.
    ///
    /// # Errors
    /// `UnexpectedEof` if the file ends before; whatever the system reports.
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()>;

    /// Fills `buf` from the page cache. Returns `false` if the read would wait for the disk; `buf` may then hold anything. An
    /// implementation that cannot detect this blocks like [`File::read_at`].
    ///
    /// # Errors
    /// As [`File::read_at`].
    fn read_cached_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<bool> {
        self.read_at(offset, buf).map(|()| true)
    }

    /// Writes `parts` consecutively from `offset`, in one system call if possible. Extends the file if necessary.
    ///
    /// # Errors
    /// `StorageFull` and whatever the system reports; any part of the bytes may have been written.
    fn write_at(&self, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()>;

    /// Extends the file, which ends at `offset`, by `len` zero bytes whose disk space is allocated but not written.
    ///
    /// # Errors
    /// `Unsupported` if the zeros have to be written; `StorageFull` and whatever the system reports.
    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        let _ = (offset, len);
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Makes all writes that returned before this call durable (`fdatasync`).
    ///
    /// # Errors
    /// Any I/O error. The earlier writes may then be lost, even if a later sync succeeds.
    fn sync(&self) -> io::Result<()>;

    /// Length of the file, bytes.
    ///
    /// # Errors
    /// Whatever the system reports.
    fn len(&self) -> io::Result<u64>;

    /// Whether the file has no bytes.
    ///
    /// # Errors
    /// Whatever the system reports.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// The file's number of hard links.
    ///
    /// # Errors
    /// Whatever the system reports.
    fn links(&self) -> io::Result<u64> {
        Ok(1)
    }

    /// Whether the file's permissions forbid writing, or did when it was opened.
    ///
    /// # Errors
    /// Whatever the system reports.
    fn is_write_protected(&self) -> io::Result<bool> {
        Ok(false)
    }

    /// Hints that the file's descriptor should stay open while it is idle, or withdraws the hint.
    fn keep_open(&self, is_kept: bool) {
        let _ = is_kept;
    }

    /// Truncates the file, or extends it with zeros; durable after [`File::sync`].
    ///
    /// # Errors
    /// Whatever the system reports.
    fn set_len(&self, len: u64) -> io::Result<()>;
}

/// Adds up file lengths, skipping subdirectories and files that no longer exist.
fn sum_lengths(lengths: impl Iterator<Item = io::Result<u64>>) -> io::Result<u64> {
    let is_no_file =
        |error: &io::Error| matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::IsADirectory);
    lengths.filter(|length| !length.as_ref().is_err_and(is_no_file)).sum()
}
