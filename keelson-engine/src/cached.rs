//! Provides a non-blocking read mode, in which a read fails if it misses the page cache. Threads that serve
//! requests use it to avoid waiting for the disk.
//!
//! The mode is thread-local, so that it reaches every table, segment and run without a parameter on each
//! lookup.

use std::cell::Cell;
use std::io;

use crate::disk::File;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Blocking,
    CachedOnly,
    Missed,
}

thread_local! {
    static MODE: Cell<Mode> = const { Cell::new(Mode::Blocking) };
}

/// A guard that restores the thread's previous read mode, also after a panic.
struct Restore(Mode);

impl Drop for Restore {
    fn drop(&mut self) {
        MODE.set(self.0);
    }
}

/// Runs `read` in a mode in which index, log and value reads fail on a page cache miss. Returns `None` if
/// `read` failed after a miss; the caller should then repeat it on a thread that may block.
pub fn cached_only<T, E>(read: impl FnOnce() -> Result<T, E>) -> Option<Result<T, E>> {
    let _restore = Restore(MODE.replace(Mode::CachedOnly));
    Some(read()).filter(|result| result.is_ok() || !has_missed())
}

/// Whether a read has missed the page cache in this thread's current [`cached_only`] call. Errors then say
/// nothing about the file's state.
pub(crate) fn has_missed() -> bool {
    MODE.get() == Mode::Missed
}

/// Calls [`File::read_at`], except inside `cached_only`: there it reads only from the page cache, and fails
/// with `WouldBlock` on a miss.
pub(crate) fn read_at(file: &dyn File, offset: u64, buf: &mut [u8]) -> io::Result<()> {
    if MODE.get() == Mode::Blocking {
        return file.read_at(offset, buf);
    }
    if file.read_cached_at(offset, buf)? {
        return Ok(());
    }
    MODE.set(Mode::Missed);
    Err(io::ErrorKind::WouldBlock.into())
}
