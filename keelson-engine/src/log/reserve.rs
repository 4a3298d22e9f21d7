//! The file `RESERVE`: preallocated space that is released when the disk is full.
//!
//! Freeing space requires writes: a compaction appends a log entry, and a merge writes a table. So a
//! zero-filled file holds some space in advance, for the log, merges and the manifest to use on a full disk.
//! It is allocated again once there is room.
//!
//! Another process may take the released space, so it is not released all at once. Merges get the larger
//! part. The rest is released in small steps, and only to the log, without which nothing can be freed.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::prepare::{AHEAD_BYTES, zeros};
use crate::disk::{Disk, File};
use crate::error::{Error, Result, is_full};

/// Name of the file that reserves space for use on a full disk.
pub const RESERVE: &str = "RESERVE";
/// Minimum size of the reserve of a small or idle store, bytes.
const SMALL_BYTES: u64 = 1 << 20;
/// The reserve is released to the log in this many chunks.
const PIECES: u64 = 16;
/// Number of the reserve's chunks that only the log may use.
const PIECES_OF_LOG: u64 = 4;

#[derive(Debug)]
pub(super) struct Reserve {
    disk: Arc<dyn Disk>,
    /// The reserve's full size, bytes, which applies once the store is no longer small.
    bytes_max: u64,
    /// The reserve's size while the store is small or preallocation is paused, bytes.
    small_bytes: AtomicU64,
    taken: Mutex<Taken>,
}

/// Whether a write may use up the reserve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Priority {
    Normal,
    FreesSpace,
}

#[derive(Debug, Default)]
struct Taken {
    file: Option<Arc<dyn File>>,
    len: u64,
}

impl Reserve {
    /// Opens the existing reserve in `disk`, if there is one.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub(super) fn open(disk: Arc<dyn Disk>, bytes_max: u64) -> Result<Self> {
        let failed = |source| Error::io(RESERVE, &source);
        let mut taken = Taken::default();
        if disk.list().map_err(failed)?.iter().any(|name| name == RESERVE) {
            let file = disk.open(RESERVE).map_err(failed)?;
            taken.len = file.len().map_err(failed)?;
            taken.file = Some(file);
        }
        Ok(Reserve { disk, bytes_max, small_bytes: SMALL_BYTES.into(), taken: Mutex::new(taken) })
    }

    fn wanted(&self, is_small: bool) -> u64 {
        if is_small { self.small_bytes.load(Ordering::Relaxed).min(self.bytes_max) } else { self.bytes_max }
    }

    /// Sets the reserve's size for a small or idle store. Rounds down, so that the file is not resized for
    /// each small change.
    pub(super) fn set_small_bytes(&self, bytes: u64) {
        self.small_bytes.store((bytes / SMALL_BYTES).max(1) * SMALL_BYTES, Ordering::Relaxed);
    }

    /// Truncates the reserve to its size for a small or idle store.
    pub(super) fn shrink(&self) -> Result<()> {
        self.taken.lock().truncate(self.wanted(true)).map_err(|source| Error::io(RESERVE, &source))
    }

    /// Whether the log can write `bytes` more to a disk that reports `free` bytes; see `admission`.
    pub(super) fn has_space(&self, bytes: u64, free: u64, priority: Priority) -> Result<bool> {
        let mut taken = self.taken.lock();
        // Merges can take the rest at any time.
        let of_log = taken.len.min(PIECES_OF_LOG * self.piece_bytes(&taken));
        let missing = match priority {
            // A quarter stays for the compaction that follows.
            Priority::FreesSpace => bytes.saturating_sub(of_log - of_log / 4),
            Priority::Normal if bytes <= of_log.min(taken.len - of_log) / 2 => return Ok(bytes <= free),
            Priority::Normal => bytes,
        };
        // A trial that takes most of the free space would make other programs' writes fail.
        if missing == 0 || missing > free / 2 {
            return Ok(missing <= free);
        }
        let len = taken.len;
        let trial = taken.file(&*self.disk).and_then(|file| {
            let extended = extend(&*file, len, missing);
            file.set_len(len).and(extended)
        });
        match trial {
            Err(source) if !is_full(&source) => Err(Error::io(RESERVE, &source)),
            trial => Ok(trial.is_ok()),
        }
    }

    fn piece_bytes(&self, taken: &Taken) -> u64 {
        self.wanted(taken.len <= self.wanted(true)).div_ceil(PIECES)
    }

    /// Whether the reserve has any space left to release.
    pub(super) fn has_some(&self) -> bool {
        self.taken.lock().len > 0
    }

    /// Current size of the reserve, bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.taken.lock().len
    }

    /// Whether the reserve has its target size.
    pub(super) fn is_whole(&self, is_small: bool) -> bool {
        self.taken.lock().len >= self.wanted(is_small)
    }

    /// Whether `free` bytes are at least twice the space that the reserve still lacks, so that filling it
    /// leaves room for other writers.
    pub(super) fn has_room(&self, is_small: bool, free: u64) -> bool {
        free >= 2 * self.wanted(is_small).saturating_sub(self.taken.lock().len)
    }

    /// Grows the reserve by about `budget` bytes. Returns whether there is more to do.
    ///
    /// # Errors
    /// [`Error::Full`] and [`Error::Io`].
    pub(super) fn step(&self, budget: u64, is_small: bool) -> Result<bool> {
        let failed = |source| Error::io(RESERVE, &source);
        // A crash during a trial allocation leaves the file too long.
        self.taken.lock().truncate(self.bytes_max).map_err(failed)?;
        if self.is_whole(is_small) || !self.has_room(is_small, self.disk.free_bytes().map_err(failed)?) {
            return Ok(false);
        }
        let wanted = self.wanted(is_small);
        let mut taken = self.taken.lock();
        let file = taken.file(&*self.disk).map_err(failed)?;
        let mut left = budget.max(1).min(wanted.saturating_sub(taken.len));
        while left > 0 {
            let len = left.min(AHEAD_BYTES);
            extend(&*file, taken.len, len).map_err(failed)?;
            taken.len += len;
            left -= len;
        }
        // The sync ensures that the file system has really allocated the space.
        file.sync().map_err(failed)?;
        Ok(taken.len < wanted)
    }

    /// Releases the reserve, except the chunks that only the log may use. Returns whether anything was
    /// released.
    pub(super) fn release(&self) -> bool {
        self.shorten(|_, piece| PIECES_OF_LOG * piece)
    }

    /// Releases one chunk for the log. Returns whether anything was released.
    pub(super) fn release_piece(&self) -> bool {
        self.shorten(|len, piece| len.saturating_sub(piece))
    }

    /// Truncates the reserve to the length that `left` computes from the current length and the chunk size.
    fn shorten(&self, left: impl Fn(u64, u64) -> u64) -> bool {
        let mut taken = self.taken.lock();
        let left = left(taken.len, self.piece_bytes(&taken));
        taken.len > left && taken.truncate(left).is_ok()
    }
}

impl Taken {
    fn file(&mut self, disk: &dyn Disk) -> io::Result<Arc<dyn File>> {
        let file = self.file.take().map_or_else(|| disk.create(RESERVE), Ok)?;
        Ok(Arc::clone(self.file.insert(file)))
    }

    fn truncate(&mut self, len_max: u64) -> io::Result<()> {
        if let Some(file) = self.file.as_ref().filter(|_| self.len > len_max) {
            file.set_len(len_max)?;
            self.len = len_max;
        }
        Ok(())
    }
}

/// Allocates `len` bytes at the end of a file. Writes zeros only if the file system cannot preallocate, since
/// such writes delay the log's syncs.
fn extend(file: &dyn File, offset: u64, len: u64) -> io::Result<()> {
    match file.allocate(offset, len) {
        Err(error) if error.kind() == ErrorKind::Unsupported => {
            file.write_at(offset, &zeros(len).collect::<Vec<_>>())
        }
        allocated => allocated,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{DirDisk, MemoryDisk};
    use std::os::unix::fs::MetadataExt as _;

    #[test]
    fn on_a_real_disk_it_takes_its_room() {
        for os in crate::disk::os::BOTH {
            let directory = tempfile::tempdir().unwrap();
            let disk = DirDisk::open(directory.path()).unwrap();
            let is_copy_on_write = disk.reserve_warning().is_some();
            let reserve = Reserve::open(Arc::new(disk.with_os(os)), 4 << 20).unwrap();
            while reserve.step(1 << 20, false).unwrap() {}
            let file = directory.path().join(RESERVE).metadata().unwrap();
            assert_eq!(file.len(), 4 << 20, "{os:?}");
            assert!(is_copy_on_write || file.blocks() * 512 >= file.len(), "{os:?}: {file:?}");
        }
    }

    #[test]
    fn merges_leave_the_log_a_rest_that_it_gets_in_pieces() {
        let disk = MemoryDisk::new();
        let open = || Reserve::open(Arc::new(disk.clone()), 64 << 20).expect("it opens");
        let reserve = open();
        assert!(!reserve.release() && !reserve.release_piece(), "there is nothing yet");
        while reserve.step(1 << 18, true).expect("there is room") {}
        assert!(reserve.is_whole(true) && !reserve.is_whole(false));
        assert!(reserve.release());
        assert!(!reserve.release() && !open().release(), "the rest is the log's, also after a restart");
        let pieces = std::iter::from_fn(|| reserve.release_piece().then(|| disk.file_bytes(RESERVE)));
        let left: Vec<_> = pieces.map(|bytes| bytes.expect("it is there").len() >> 10).collect();
        assert_eq!(left, [192, 128, 64, 0], "KiB");
        assert!(!reserve.has_some());
        assert!(reserve.step(1 << 20, true).is_ok_and(|more| !more) && reserve.is_whole(true), "taken again");
    }
}
