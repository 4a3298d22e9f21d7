//! Real files in one directory of the operating system, locked against a second process.
//!
//! Files are created 0600 and directories 0700. Every operation rejects a name that fails [`check_name`].
//!
//! Files are addressed through the directory's descriptor, so neither a change of the working directory nor a rename affects an open store.

#![allow(clippy::disallowed_methods, reason = "this is the real disk")]

use super::descriptors::{Directory, Handle, retry_evicting};
use super::os::{NATIVE, Os, open_at};
use super::permissions::{self, DIRECTORY_MODE, PermissionWarning};
use super::{Disk, File, check_name, sum_lengths};
use crate::error::Error;
use parking_lot::{Mutex, RwLock};
use rustix::fs::{AtFlags, FileType, OFlags};
use std::fs::{DirBuilder, OpenOptions, TryLockError};
use std::io::{self, IoSlice};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Name of the lock file, which a process locks while it uses the directory.
pub const LOCK: &str = "LOCK";

/// Maximum number of buffers (parts) in one `pwritev` (Linux's `UIO_MAXIOV`).
const PARTS_MAX: usize = 1024;

/// No further buffer is added to a `pwritev` once it has this many bytes.
///
/// Linux caches a file in folios as large as the writes that created them. Each later write into a folio, and its sync, walks all of its
/// pages, and counts as the whole folio in `/proc/PID/io`. So preallocation passes short parts.
const CALL_BYTES: u64 = 32 << 10;

/// Writes of at least this length wait until the device has the data.
///
/// Background work writes chunks of this size, and syncs later. If the kernel buffered them until then, tens of megabytes would be written
/// at once, and would delay another thread's small sync by about 100 ms. A log frame of this size is synced immediately anyway.
const PACED_BYTES: u64 = 256 << 10;

/// A buffer longer than this is written in aligned chunks of this size, so that the device writes one chunk while the next is copied.
const CHUNK_BYTES: u64 = 2 << 20;
/// The free space that is assumed for a volume that reports no size, bytes. Only a failed write then shows that the volume is full.
const UNKNOWN_FREE_BYTES: u64 = 1 << 50;

/// A directory of the operating system.
///
/// The files of all `DirDisk`s in a process share a quarter of its soft limit on descriptors, and at most 4,096. Beyond that, idle files
/// are closed and reopened on demand, except the active log segment and files that have unsynced writes, or were removed or renamed.
#[derive(Debug)]
pub struct DirDisk {
    /// The absolute path at the time of opening.
    path: PathBuf,
    /// Replaced only by [`Disk::start_over`].
    directory: RwLock<Arc<Directory>>,
    /// The directory's lock; `None` for a reader that takes no lock, or found no lock file.
    lock: Mutex<Option<Lock>>,
    /// Whether files are opened read-only.
    read_only: bool,
    os: &'static dyn Os,
}

impl DirDisk {
    /// Opens the existing directory at `path`, and locks it exclusively for this process.
    ///
    /// # Errors
    /// [`Error::Refused`] naming the directory if it is not there, cannot be written, or is in use by
    /// another process.
    pub fn open(path: &Path) -> Result<Self, Error> {
        let disk = DirDisk::open_unlocked(path)?;
        let lock = Lock::exclusive(&disk.directory(), path)?;
        Ok(DirDisk { lock: Some(lock).into(), read_only: false, ..disk })
    }

    /// As [`DirDisk::open`], but first creates the directory and its parents if they are missing.
    ///
    /// # Errors
    /// As [`DirDisk::open`], and if the directory cannot be created.
    pub fn open_or_create(path: &Path) -> Result<Self, Error> {
        let failed = |error| Error::io(&path.display().to_string(), &error);
        let path = &absolute(path)?;
        let missing: Vec<&Path> = path.ancestors().take_while(|path| !path.exists()).collect();
        for path in missing.into_iter().rev() {
            match DirBuilder::new().mode(DIRECTORY_MODE).create(path) {
                // Another thread or process was faster, but may not have synced it yet.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => {}
                created => created.map_err(failed)?,
            }
            let above = path.parent().unwrap_or(path);
            OpenOptions::new().read(true).open(above).and_then(|above| above.sync_all()).map_err(failed)?;
        }
        DirDisk::open(path)
    }

    /// Opens the directory at `path` read-only. Nothing is written, not even a lock file, so the directory need not be writable. If a lock
    /// file exists, it takes a shared lock, which excludes writers but not other readers until this is dropped.
    ///
    /// # Errors
    /// [`Error::Refused`] naming the directory if it is not there, or is in use by another process.
    pub fn open_read_only(path: &Path) -> Result<Self, Error> {
        let disk = DirDisk::open_unlocked(path)?;
        match open_at(&disk.directory().file, LOCK, OFlags::RDONLY) {
            Ok(file) => *disk.lock.lock() = Some(Lock::take(file, std::fs::File::try_lock_shared, path)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(refused("cannot lock directory", path, &error)),
        }
        Ok(disk)
    }

    /// As [`DirDisk::open_read_only`], but takes no lock. For a directory whose files appear atomically and never change. If another
    /// process removes one, reads of it may fail with `NotFound`.
    ///
    /// # Errors
    /// [`Error::Refused`] naming the directory if it is not there.
    pub fn open_unlocked(path: &Path) -> Result<Self, Error> {
        let resolved = absolute(path)?;
        // Without the flag, opening a FIFO would block.
        let opened = OpenOptions::new().read(true).custom_flags(libc::O_DIRECTORY).open(&resolved);
        let directory = opened.map_err(|error| refused("cannot open directory", path, &error))?;
        Ok(DirDisk {
            path: resolved,
            directory: Directory::new(directory).into(),
            lock: None.into(),
            read_only: true,
            os: NATIVE,
        })
    }

    /// Removes group and other access from the files whose names `is_own` accepts, and from the directory unless it is shared: sticky,
    /// or with other files in it. Call it once the directory is known to be the right one.
    ///
    /// Never fails. Returns warnings for the caller to report about paths that cannot be changed, such as a volume root that another user
    /// owns.
    #[must_use]
    pub fn restrict_permissions(&self, is_own: &dyn Fn(&str) -> bool) -> Vec<PermissionWarning> {
        permissions::restrict(&self.directory().file, &self.path, is_own)
    }

    /// A warning for the caller to report if the directory is on ZFS or btrfs. These write every change to new blocks and may compress
    /// zeros away, so neither the reserve nor a log segment written in advance guarantees space on a full disk.
    #[must_use]
    pub fn reserve_warning(&self) -> Option<String> {
        let path = self.path.display();
        if matches!(self.sizes(), Ok(None)) {
            return Some(format!(
                "{path} is on a volume that reports no size: only a failed write will show that it is full"
            ));
        }
        match self.os.copy_on_write_file_system(&self.directory().file) {
            Ok(name) => name.map(|name| {
                format!(
                    "{path} is on {name}, a copy-on-write file system: if it fills up, deletes and compactions may fail too; \
                     keep free space on it, or use ext4 or XFS"
                )
            }),
            Err(error) => Some(format!("cannot determine the file system of {path}: {error}")),
        }
    }

    /// Uses the calls of `os` from now on.
    #[cfg(test)]
    pub(crate) fn with_os(self, os: &'static dyn Os) -> Self {
        DirDisk { os, ..self }
    }

    fn directory(&self) -> Arc<Directory> {
        Arc::clone(&self.directory.read())
    }

    /// The file system's sizes; `None` if it reports none, as ramfs and some FUSE drivers do.
    fn sizes(&self) -> io::Result<Option<rustix::fs::StatVfs>> {
        match rustix::fs::fstatvfs(&self.directory().file) {
            Err(rustix::io::Errno::NOSYS | rustix::io::Errno::OPNOTSUPP) => Ok(None),
            stats => Ok(Some(stats?).filter(|stats| stats.f_blocks != 0)),
        }
    }

    fn open_file(&self, name: &str, flags: OFlags) -> io::Result<Arc<dyn File>> {
        let directory = self.directory();
        let open = || open_at(&directory.file, name, flags);
        let handle = directory.handle(checked(name)?, !flags.contains(OFlags::RDWR), open)?;
        Ok(Arc::new(DirFile { handle, os: self.os, has_cached_reads: AtomicBool::new(true) }))
    }
}

fn checked(name: &str) -> io::Result<&str> {
    check_name(name).map(|()| name)
}

fn absolute(path: &Path) -> Result<PathBuf, Error> {
    std::path::absolute(path).map_err(|error| refused("cannot open directory", path, &error))
}

fn refused(what: &str, path: &Path, source: &io::Error) -> Error {
    Error::refused_as(source.kind(), format!("{what} {}: {source}", path.display()))
}

fn into_io(error: Error) -> io::Error {
    io::Error::new(error.io_kind().unwrap_or(io::ErrorKind::Other), error)
}

/// Whether `path` leads to the open `file`.
fn leads_to(path: &Path, file: &std::fs::File) -> io::Result<bool> {
    let open = file.metadata()?;
    match path.metadata() {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            Ok(false)
        }
        found => found.map(|found| (found.dev(), found.ino()) == (open.dev(), open.ino())),
    }
}

/// The lock of a directory, released on drop.
#[derive(Debug)]
struct Lock {
    file: std::fs::File,
    /// The process that took the lock.
    process_id: u32,
}

impl Lock {
    fn exclusive(directory: &Directory, path: &Path) -> Result<Lock, Error> {
        let file = open_at(&directory.file, LOCK, OFlags::RDWR | OFlags::CREATE)
            .map_err(|error| refused("cannot write to directory", path, &error))?;
        Lock::take(file, std::fs::File::try_lock, path)
    }

    fn take(
        file: std::fs::File,
        try_lock: fn(&std::fs::File) -> Result<(), TryLockError>,
        path: &Path,
    ) -> Result<Lock, Error> {
        match try_lock(&file) {
            Ok(()) => Ok(Lock { file, process_id: std::process::id() }),
            Err(TryLockError::WouldBlock) => {
                let text = format!(
                    "directory {} is in use by another process, or already open in this one",
                    path.display()
                );
                Err(Error::refused_as(io::ErrorKind::WouldBlock, text))
            }
            Err(TryLockError::Error(error)) => Err(refused("cannot lock directory", path, &error)),
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // A forked child shares the lock until it calls exec. So closing the file would not release it, and the child must not.
        if self.process_id == std::process::id()
            && let Err(error) = self.file.unlock()
        {
            ::log::warn!("failed to unlock a store's directory: {error}");
        }
    }
}

impl Disk for DirDisk {
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        if self.read_only {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "the directory was opened read-only"));
        }
        self.open_file(name, OFlags::RDWR | OFlags::CREATE | OFlags::EXCL)
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.open_file(name, if self.read_only { OFlags::RDONLY } else { OFlags::RDWR })
    }

    fn open_sealed(&self, name: &str) -> io::Result<Arc<dyn File>> {
        match self.open(name) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                self.open_file(name, OFlags::RDONLY)
            }
            opened => opened,
        }
    }

    fn open_uncached(&self, name: &str) -> io::Result<Arc<dyn File>> {
        retry_evicting(|| self.os.open_uncached(&self.directory().file, checked(name)?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.directory().pin(from)?;
        self.directory().pin(to)?;
        Ok(rustix::fs::renameat(
            &self.directory().file,
            checked(from)?,
            &self.directory().file,
            checked(to)?,
        )?)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.directory().pin(name)?;
        Ok(rustix::fs::unlinkat(&self.directory().file, checked(name)?, AtFlags::empty())?)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in retry_evicting(|| Ok(rustix::fs::Dir::read_from(&self.directory().file)?))? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if ![LOCK, ".", ".."].contains(&name.as_str()) {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    fn used_bytes(&self) -> io::Result<u64> {
        sum_lengths(self.list()?.iter().map(|name| {
            let stat = rustix::fs::statat(&self.directory().file, name, AtFlags::SYMLINK_NOFOLLOW)?;
            Ok(if FileType::from_raw_mode(stat.st_mode).is_file() { stat.st_size as u64 } else { 0 })
        }))
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.directory().file.sync_all()
    }

    fn is_in_place(&self) -> io::Result<bool> {
        let directory = self.directory();
        if !leads_to(&self.path, &directory.file)? {
            return Ok(false);
        }
        let mut lock = self.lock.lock();
        let Some(held) = lock.as_mut().filter(|_| !self.read_only) else { return Ok(true) };
        if !leads_to(&self.path.join(LOCK), &held.file)? {
            // This fails if another process has started here, or a bind mount leads to a deleted directory.
            let Ok(taken) = Lock::exclusive(&directory, &self.path) else { return Ok(false) };
            *held = taken;
        }
        Ok(true)
    }

    fn start_over(&self, marker: &str) -> io::Result<()> {
        let new = DirDisk::open_or_create(&self.path).map_err(into_io)?;
        if new.list()?.iter().any(|name| name != "lost+found") {
            let text = format!("{} was replaced by a directory that has other files", self.path.display());
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, text));
        }
        match self.rename(marker, &format!("{marker}.abandoned")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            renamed => renamed.and_then(|()| self.sync_dir())?,
        }
        *self.directory.write() = new.directory();
        *self.lock.lock() = new.lock.into_inner();
        Ok(())
    }

    fn is_read_only(&self) -> bool {
        self.read_only
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(self.sizes()?.map_or(UNKNOWN_FREE_BYTES, |stats| stats.f_bavail.saturating_mul(stats.f_frsize)))
    }

    fn total_bytes(&self) -> io::Result<u64> {
        Ok(self.sizes()?.map_or(u64::MAX, |stats| stats.f_blocks.saturating_mul(stats.f_frsize)))
    }

    fn resolve_path(&self, path: &Path) -> io::Result<PathBuf> {
        std::path::absolute(path)
    }

    fn make_directory(&self, path: &Path) -> io::Result<Arc<dyn Disk>> {
        let check_empty = |directory: &DirDisk| {
            let occupied = || io::Error::new(io::ErrorKind::AlreadyExists, "the directory is not empty");
            directory.list()?.is_empty().then_some(()).ok_or_else(occupied)
        };
        if path.is_dir() {
            // Also before locking, which creates a file.
            check_empty(&DirDisk::open_unlocked(path).map_err(into_io)?)?;
        }
        let directory = DirDisk::open_or_create(path).map_err(into_io)?;
        check_empty(&directory)?;
        for warning in directory.restrict_permissions(&|_| false) {
            ::log::warn!("{warning}");
        }
        Ok(Arc::new(directory))
    }

    fn link(&self, name: &str, path: &Path) -> io::Result<()> {
        Ok(rustix::fs::linkat(
            &self.directory().file,
            checked(name)?,
            rustix::fs::CWD,
            path.join(name),
            AtFlags::empty(),
        )?)
    }
}

#[derive(Debug)]
struct DirFile {
    handle: Handle,
    /// Cleared once the file system has rejected [`Os::read_cached`].
    has_cached_reads: AtomicBool,
    os: &'static dyn Os,
}

/// Splits `parts` into batches, one per system call.
fn calls<'p, 'b>(mut parts: &'p [IoSlice<'b>]) -> impl Iterator<Item = &'p [IoSlice<'b>]> {
    std::iter::from_fn(move || {
        let (mut count, mut bytes) = (0, 0);
        while count < parts.len().min(PARTS_MAX) && bytes < CALL_BYTES {
            bytes += parts[count].len() as u64;
            count += 1;
        }
        parts.split_off(..count).filter(|row| !row.is_empty())
    })
}

impl File for DirFile {
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        self.handle.read(|file| file.read_exact_at(buf, offset))
    }

    fn read_cached_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<bool> {
        if self.has_cached_reads.load(Ordering::Relaxed) {
            match self.handle.read(|file| Ok(self.os.read_cached(file, offset, buf)))? {
                Some(is_cached) => return Ok(is_cached),
                None => self.has_cached_reads.store(false, Ordering::Relaxed),
            }
        }
        self.read_at(offset, buf).map(|()| true)
    }

    fn write_at(&self, mut offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
        self.handle.write(|file| {
            let start = offset;
            for mut parts in calls(parts) {
                // Only the last part of a call can be long.
                let long = parts.split_last().filter(|(last, _)| last.len() as u64 > CHUNK_BYTES);
                let mut rest = long.map_or(&[][..], |(last, _)| last);
                parts = long.map_or(parts, |(_, others)| others);
                if !parts.is_empty() {
                    self.os.write_parts(file, offset, parts)?;
                }
                offset += parts.iter().map(|part| part.len() as u64).sum::<u64>();
                while !rest.is_empty() {
                    let chunk;
                    (chunk, rest) =
                        rest.split_at(rest.len().min((CHUNK_BYTES - offset % CHUNK_BYTES) as usize));
                    self.os.write_parts(file, offset, &[IoSlice::new(chunk)])?;
                    if !rest.is_empty() {
                        self.os.start_write_out(file, offset, chunk.len() as u64)?;
                    }
                    offset += chunk.len() as u64;
                }
            }
            if offset - start >= PACED_BYTES {
                self.os.write_out(file, start, offset - start)?;
            }
            Ok(())
        })
    }

    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        self.handle.write(|file| self.os.allocate(file, offset, len))
    }

    fn sync(&self) -> io::Result<()> {
        self.handle.sync()
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.handle.read(std::fs::File::metadata)?.len())
    }

    fn links(&self) -> io::Result<u64> {
        Ok(self.handle.read(std::fs::File::metadata)?.nlink())
    }

    fn is_write_protected(&self) -> io::Result<bool> {
        Ok(self.handle.read(std::fs::File::metadata)?.permissions().readonly() || self.handle.is_read_only())
    }

    fn keep_open(&self, is_kept: bool) {
        self.handle.keep_open(is_kept);
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.handle.write(|file| file.set_len(len))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_written_in_many_parts_and_read_back() {
        let directory = tempfile::tempdir().unwrap();
        let disk = DirDisk::open(directory.path()).unwrap();
        let file = disk.create("a").unwrap();
        let pieces: Vec<Vec<u8>> = (0..3000u32).map(|n| n.to_le_bytes().to_vec()).collect();
        let parts: Vec<IoSlice<'_>> = pieces.iter().map(|piece| IoSlice::new(piece)).collect();
        file.write_at(5, &parts).unwrap();
        file.sync().unwrap();
        disk.sync_dir().unwrap();
        let mut back = vec![0; 12000];
        file.read_at(5, &mut back).unwrap();
        assert_eq!(back, pieces.concat());
        assert_eq!(file.len().unwrap(), 12005);
        let past = file.read_at(10, &mut back).unwrap_err();
        assert_eq!(past.kind(), io::ErrorKind::UnexpectedEof, "a short file is an error, not zeros");
        assert_eq!(disk.create("a").unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        disk.rename("a", "b").unwrap();
        assert_eq!(disk.list().unwrap(), ["b"], "the lock file is not listed");
        assert!(disk.free_bytes().unwrap() > 0);
        disk.remove("b").unwrap();
        assert_eq!(disk.open("b").unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn a_system_call_takes_few_bytes_but_whole_parts() {
        let bytes = vec![0; 1 << 20];
        for (lens, want, why) in [
            (vec![], vec![], "nothing, no call"),
            (vec![64, 1300, 2732], vec![3], "a small frame"),
            (vec![64, 1 << 20, 100], vec![2, 1], "a long part is not cut"),
            (vec![32 << 10; 3], vec![1, 1, 1], "zeros"),
            (vec![0; 1025], vec![1024, 1], "the system's limit"),
        ] {
            let parts: Vec<IoSlice<'_>> = lens.iter().map(|len| IoSlice::new(&bytes[..*len])).collect();
            assert_eq!(calls(&parts).map(<[_]>::len).collect::<Vec<_>>(), want, "{why}");
        }
    }

    #[test]
    fn a_file_that_is_linked_is_one_file_with_two_names() {
        let directory = tempfile::tempdir().unwrap();
        let disk = DirDisk::open_or_create(&directory.path().join("one")).unwrap();
        let file = disk.create("a").unwrap();
        let path = directory.path().join("other");
        let other = disk.make_directory(&path).unwrap();
        disk.link("a", &path).unwrap();
        file.write_at(0, &[IoSlice::new(b"x")]).unwrap();
        let linked = other.open("a").unwrap();
        assert_eq!((linked.len().unwrap(), linked.links().unwrap()), (1, 2));
        disk.remove("a").unwrap();
        assert_eq!((linked.len().unwrap(), linked.links().unwrap()), (1, 1));
        drop(other);
        assert_eq!(disk.make_directory(&path).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
    }

    #[test]
    fn a_directory_that_cannot_be_used_is_refused_by_name() {
        let directory = tempfile::tempdir().unwrap();
        let first = DirDisk::open(directory.path()).unwrap();
        let busy = DirDisk::open(directory.path()).unwrap_err().to_string();
        assert!(busy.contains("in use by another process"), "{busy}");
        drop(first);
        DirDisk::open(directory.path()).expect("the lock goes with its holder");
        DirDisk::open_read_only(&directory.path().join(LOCK)).expect_err("no directory");
        for (path, why) in [
            (directory.path().join("absent"), "not there"),
            #[cfg(target_os = "linux")]
            (PathBuf::from("/proc/self"), "no file can be created in it, not even by root"),
        ] {
            let error = DirDisk::open(&path).expect_err(why);
            assert!(matches!(error, Error::Refused(_)), "{why}: {error:?}");
            assert!(error.to_string().contains(path.to_str().unwrap()), "{why}: {error}");
        }
    }

    #[test]
    fn a_child_that_inherits_the_lock_does_not_keep_it() {
        use std::process::{Command, Stdio};
        let directory = tempfile::tempdir().unwrap();
        for open in [DirDisk::open, DirDisk::open_read_only] {
            let disk = open(directory.path()).unwrap();
            let inherited = disk.lock.lock().as_ref().unwrap().file.try_clone().unwrap();
            let mut child = Command::new("cat").stdin(Stdio::piped()).stdout(inherited).spawn().unwrap();
            drop(disk);
            DirDisk::open(directory.path()).unwrap();
            child.wait().unwrap();
        }
    }

    #[test]
    fn a_forked_copy_of_the_lock_does_not_release_it() {
        let directory = tempfile::tempdir().unwrap();
        let disk = DirDisk::open(directory.path()).unwrap();
        let held = disk.lock.lock();
        let lock = held.as_ref().unwrap();
        drop(Lock { file: lock.file.try_clone().unwrap(), process_id: lock.process_id + 1 });
        DirDisk::open(directory.path()).unwrap_err();
    }

    #[test]
    fn threads_create_directories_under_the_same_new_parent() {
        let (root, start) = (tempfile::tempdir().unwrap(), &std::sync::Barrier::new(8));
        for round in 0..10 {
            std::thread::scope(|scope| {
                for thread in 0..8 {
                    let path = root.path().join(format!("{round}/a/b/{thread}"));
                    scope.spawn(move || {
                        start.wait();
                        DirDisk::open_or_create(&path).unwrap();
                    });
                }
            });
        }
    }

    #[test]
    fn a_directory_is_made_with_those_above_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a/b/c");
        let create = || DirDisk::open_or_create(&path).unwrap().create("file").map(drop);
        create().unwrap();
        assert_eq!(create().unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert!(path.join("file").exists());
        let error = DirDisk::open_or_create(&path.join("file/d")).unwrap_err();
        assert!(matches!(error, Error::Io { .. }), "a file is no directory: {error}");
    }

    #[test]
    fn a_directory_taken_for_reading_is_left_as_it_is() {
        let directory = tempfile::tempdir().unwrap();
        let reader = DirDisk::open_read_only(directory.path()).unwrap();
        assert!(!directory.path().join(LOCK).exists());
        reader.create("a").unwrap_err();
        let writer = DirDisk::open(directory.path()).unwrap();
        let file = writer.create("a").unwrap();
        let bytes: Vec<u8> = (0..20_000u32).map(|n| (n / 7) as u8).collect();
        file.write_at(0, &[IoSlice::new(&bytes)]).unwrap();
        let busy = DirDisk::open_read_only(directory.path()).unwrap_err().to_string();
        assert!(busy.contains("in use by another process"), "{busy}");
        drop(writer);
        let reader = DirDisk::open_read_only(directory.path()).unwrap();
        DirDisk::open_read_only(directory.path()).expect("several read at once");
        DirDisk::open(directory.path()).unwrap_err();
        for file in [reader.open("a").unwrap(), reader.open_uncached("a").unwrap()] {
            for (offset, len) in [(0, 20_000), (0, 1), (19_999, 1), (4096, 4096), (4095, 4098), (7, 0)] {
                let mut back = vec![0; len];
                file.read_at(offset as u64, &mut back).unwrap();
                assert_eq!(back, bytes[offset..offset + len], "{len} bytes at {offset}");
            }
            let past = file.read_at(19_990, &mut [0; 11]).unwrap_err();
            assert_eq!(past.kind(), io::ErrorKind::UnexpectedEof);
            assert_eq!(file.len().unwrap(), 20_000);
            file.write_at(0, &[IoSlice::new(b"x")]).unwrap_err();
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_volume_without_a_size_is_not_full() {
        let disk = DirDisk::open_unlocked(Path::new("/proc")).unwrap();
        assert_eq!((disk.free_bytes().unwrap(), disk.total_bytes().unwrap()), (UNKNOWN_FREE_BYTES, u64::MAX));
        assert!(disk.reserve_warning().unwrap().contains("reports no size"));
    }
}
