//! The file operations that differ between operating systems.
//!
//! [`Portable`] needs only what every Unix has. Linux has faster or more exact calls for each, in `linux` and
//! `direct`. The tests run both on Linux.
//!
//! Durability depends on none of them. It comes from the standard library's `sync_data` and `sync_all`, which
//! are `fdatasync` and `fsync` on Linux, and `F_FULLFSYNC` on macOS, where `fsync` does not flush the drive's
//! cache.

#[cfg(target_os = "linux")]
mod direct;
#[cfg(target_os = "linux")]
mod linux;
mod portable;
#[cfg(test)]
mod tests;

use std::io::{self, IoSlice};
use std::sync::Arc;

use rustix::fs::{Mode, OFlags};

use super::File;
use portable::Portable;

/// The best implementation for the system that this is compiled for.
#[cfg(target_os = "linux")]
pub(super) const NATIVE: &dyn Os = &linux::Linux;
/// The best implementation for the system that this is compiled for.
#[cfg(not(target_os = "linux"))]
pub(super) const NATIVE: &dyn Os = &Portable;

/// Both implementations; on systems other than Linux they are the same.
#[cfg(test)]
pub(crate) const BOTH: [&dyn Os; 2] = [NATIVE, &Portable];

/// Implements [`File::read_cached_at`] for a file of the standard library.
///
/// # Errors
/// As [`File::read_at`].
pub fn read_cached_at(file: &std::fs::File, offset: u64, buf: &mut [u8]) -> io::Result<bool> {
    match NATIVE.read_cached(file, offset, buf) {
        Some(is_cached) => Ok(is_cached),
        None => std::os::unix::fs::FileExt::read_exact_at(file, buf, offset).map(|()| true),
    }
}

/// The file operations that a [`DirDisk`](super::DirDisk) needs beyond the standard library. All errors come
/// from the operating system.
pub(crate) trait Os: Send + Sync + std::panic::RefUnwindSafe + std::fmt::Debug {
    /// Fills `buf` from the page cache, and returns whether all of it was there. `None` if the system or the
    /// file system has no such read.
    fn read_cached(&self, _file: &std::fs::File, _offset: u64, _buf: &mut [u8]) -> Option<bool> {
        None
    }

    /// Writes all of `parts`, at most 1,024, one after the other from `offset` on.
    fn write_parts(&self, file: &std::fs::File, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()>;

    /// Writes a range of the file back to the device and waits for it, if the system supports that. This is
    /// not a sync: a power cut may still lose the range. An error is reported only once, so a later sync may
    /// not repeat it.
    fn write_out(&self, file: &std::fs::File, offset: u64, len: u64) -> io::Result<()>;

    /// As [`Os::write_out`], but does not wait for the device.
    fn start_write_out(&self, _file: &std::fs::File, _offset: u64, _len: u64) -> io::Result<()> {
        Ok(())
    }

    /// See [`File::allocate`].
    fn allocate(&self, file: &std::fs::File, offset: u64, len: u64) -> io::Result<()>;

    /// See [`Disk::open_uncached`](super::Disk::open_uncached).
    fn open_uncached(&self, directory: &std::fs::File, name: &str) -> io::Result<Arc<dyn File>>;

    /// The name of the file system that `file` is on, if it is ZFS or btrfs.
    fn copy_on_write_file_system(&self, file: &std::fs::File) -> io::Result<Option<&'static str>>;
}

/// Opens the file `name` in `directory`. A new file gets mode 0600.
pub(super) fn open_at(directory: &std::fs::File, name: &str, flags: OFlags) -> io::Result<std::fs::File> {
    let open = || rustix::fs::openat(directory, name, flags | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR);
    Ok(rustix::io::retry_on_intr(open)?.into())
}

/// Fills a buffer from an offset of a file.
type ReadAt = fn(&std::fs::File, u64, &mut [u8]) -> io::Result<()>;

/// A read-only file, with the function that reads it.
#[derive(Debug)]
struct ReadOnly {
    file: std::fs::File,
    read_at: ReadAt,
}

impl File for ReadOnly {
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        (self.read_at)(&self.file, offset, buf)
    }

    fn write_at(&self, _: u64, _: &[IoSlice<'_>]) -> io::Result<()> {
        Err(refused())
    }

    fn sync(&self) -> io::Result<()> {
        Err(refused())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(refused())
    }
}

fn refused() -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, "opened read-only")
}
