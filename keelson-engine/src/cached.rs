//! Provides a non-blocking read mode, in which a read fails if it misses the caches. Threads that serve
//! requests use it to avoid waiting for the disk.
//!
//! After a miss, the caller repeats its work on a thread that may block. Work that cannot leave its thread
//! has that thread PRELOAD the bytes instead, and is then repeated in place. A [`Preloaded`] keeps those bytes
//! itself, so every repetition gets further, even if the caches keep nothing.
//!
//! The mode is thread-local, so that it reaches every table, segment and run without a parameter on each
//! lookup.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::sync::Arc;

use crate::disk::File;

/// The caches that a non-blocking read may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Caches {
    /// The engine's own, and the system's page cache. From Linux 6.12, a miss starts a request to the disk.
    All,
    /// Only the engine's own. The read makes no system call.
    Engine,
}

/// The parts of index and value files that were read for one piece of work. Log entries are not included.
#[derive(Debug)]
pub struct Preloaded {
    parts: Box<Parts>,
    /// A guard that keeps the files of `parts` from being reused with other contents.
    _pin: Box<dyn Debug + Send + Sync>,
}

#[derive(Debug, Default)]
struct Parts {
    read: BTreeMap<PartId, Part>,
    /// The parts that attempts have missed since the last load: file, offset and length.
    missed: Vec<(Arc<dyn File>, u64, usize)>,
}

/// A file's address, an offset and a length.
type PartId = (usize, u64, usize);

#[derive(Debug)]
struct Part {
    /// Keeps the file's address from being reused.
    _file: Arc<dyn File>,
    bytes: io::Result<Vec<u8>>,
}

#[derive(Clone, Copy)]
enum Mode {
    Blocking,
    Cached { caches: Caches, has_missed: bool },
}

thread_local! {
    static MODE: Cell<Mode> = const { Cell::new(Mode::Blocking) };
    /// The parts of the [`Preloaded`] that this thread is using or filling.
    static PARTS: RefCell<Option<Box<Parts>>> = const { RefCell::new(None) };
}

/// A guard that restores the thread's previous read mode, also after a panic.
struct Restore(Mode);

impl Drop for Restore {
    fn drop(&mut self) {
        MODE.set(self.0);
    }
}

/// A guard that lends parts to this thread's reads, and takes them back also after a panic.
struct Lent<'a> {
    owner: &'a mut Box<Parts>,
    previous: Option<Box<Parts>>,
}

impl<'a> Lent<'a> {
    fn new(preloaded: &'a mut Preloaded) -> Self {
        let previous = PARTS.replace(Some(std::mem::take(&mut preloaded.parts)));
        Lent { owner: &mut preloaded.parts, previous }
    }
}

impl Drop for Lent<'_> {
    fn drop(&mut self) {
        *self.owner = PARTS.replace(self.previous.take()).expect("the parts were lent");
    }
}

/// Runs `read` in a mode in which index, log and value reads fail on a page cache miss. Returns `None` if
/// `read` failed after a miss; the caller should then repeat it on a thread that may block.
pub fn cached_only<T, E>(read: impl FnOnce() -> Result<T, E>) -> Option<Result<T, E>> {
    let _restore = Restore(MODE.replace(Mode::Cached { caches: Caches::All, has_missed: false }));
    Some(read()).filter(|result| result.is_ok() || !has_missed())
}

/// Runs `read` on `caches` and `preloaded` alone. Returns `None` after any miss, even one whose error `read` has
/// ignored. `preloaded` then knows the missing parts, for [`Preloaded::load`].
pub fn unless_cold<T>(
    caches: Caches,
    preloaded: Option<&mut Preloaded>,
    read: impl FnOnce() -> T,
) -> Option<T> {
    let _restore = Restore(MODE.replace(Mode::Cached { caches, has_missed: false }));
    let _lent = preloaded.map(Lent::new);
    let output = read();
    (!has_missed()).then_some(output)
}

impl Preloaded {
    pub(crate) fn new(pin: impl Debug + Send + Sync + 'static) -> Self {
        Preloaded { parts: Box::default(), _pin: Box::new(pin) }
    }

    /// Reads the parts that [`unless_cold`] has missed. Then runs `dry_run`, and keeps all parts that it reads,
    /// which saves one round for each. Blocks on the disk. A failed read fails the attempt that needs it.
    pub fn load(&mut self, dry_run: impl FnOnce()) {
        let missed = std::mem::take(&mut self.parts.missed);
        let (_restore, _lent) = (Restore(MODE.replace(Mode::Blocking)), Lent::new(self));
        for (file, offset, len) in missed {
            drop(read_part(&file, offset, len));
        }
        dry_run();
    }
}

/// Whether a read has missed the caches in this thread's current non-blocking call. Errors then say nothing
/// about the file's state.
pub(crate) fn has_missed() -> bool {
    matches!(MODE.get(), Mode::Cached { has_missed: true, .. })
}

/// Calls [`File::read_at`], except in the non-blocking mode: there it reads only from the page cache, and
/// fails with `WouldBlock` on a miss.
pub(crate) fn read_at(file: &dyn File, offset: u64, buf: &mut [u8]) -> io::Result<()> {
    let Mode::Cached { caches, .. } = MODE.get() else { return file.read_at(offset, buf) };
    if caches == Caches::All && file.read_cached_at(offset, buf)? {
        return Ok(());
    }
    MODE.set(Mode::Cached { caches, has_missed: true });
    Err(io::ErrorKind::WouldBlock.into())
}

/// As [`read_at`], for `len` bytes that can be preloaded.
pub(crate) fn read_part(file: &Arc<dyn File>, offset: u64, len: usize) -> io::Result<Vec<u8>> {
    let read = || {
        let mut bytes = vec![0; len];
        read_at(&**file, offset, &mut bytes).map(|()| bytes)
    };
    PARTS.with_borrow_mut(|parts| {
        let Some(parts) = parts else { return read() };
        let id = (Arc::as_ptr(file).cast::<()>().addr(), offset, len);
        if let Some(part) = parts.read.get(&id) {
            return copy(&part.bytes);
        }
        let bytes = read();
        if matches!(MODE.get(), Mode::Blocking) {
            parts.read.insert(id, Part { _file: Arc::clone(file), bytes: copy(&bytes) });
        } else if bytes.is_err() && has_missed() {
            parts.missed.push((Arc::clone(file), offset, len));
        }
        bytes
    })
}

fn copy(bytes: &io::Result<Vec<u8>>) -> io::Result<Vec<u8>> {
    bytes.as_ref().cloned().map_err(|error| match error.raw_os_error() {
        Some(code) => io::Error::from_raw_os_error(code),
        None => io::Error::new(error.kind(), error.to_string()),
    })
}

#[cfg(test)]
mod tests {
    use std::io::IoSlice;

    use super::*;
    use crate::disk::{Disk as _, MemoryDisk};

    #[test]
    fn each_load_lets_an_attempt_get_further() {
        let disk = MemoryDisk::new();
        let file = disk.create("file").unwrap();
        file.write_at(0, &[IoSlice::new(b"abc")]).unwrap();
        // The last read is beyond the end.
        let read = || (0..4).try_for_each(|at| read_part(&file, at, 1).map(drop));
        for (has_dry_run, want_loads) in [(false, 4), (true, 1)] {
            let (mut preloaded, mut loads) = (Preloaded::new(()), 0);
            let result = loop {
                if let Some(result) = unless_cold(Caches::Engine, Some(&mut preloaded), read) {
                    break result;
                }
                preloaded.load(|| drop(has_dry_run.then(read)));
                loads += 1;
            };
            assert_eq!((loads, result.unwrap_err().kind()), (want_loads, io::ErrorKind::UnexpectedEof));
        }
        assert!(unless_cold(Caches::Engine, None, || drop(read())).is_none(), "an ignored miss counts");
        assert!(unless_cold(Caches::All, None, || drop(read())).is_some());
    }
}
