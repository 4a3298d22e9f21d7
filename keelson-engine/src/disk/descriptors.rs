//! A process-wide cache of file descriptors, so that a store can have more files than the process may open.
//!
//! A [`Handle`] behaves like an open file. When the cache is full, a descriptor that was not used recently is
//! closed (the clock algorithm), and its handle reopens the file by name on its next use.
//!
//! INVARIANTS
//! * A descriptor with unsynced writes stays open: a sync on a reopened descriptor might not report that
//!   those writes failed.
//! * A descriptor stays open once its file is removed or renamed; see [`Directory::pin`].
//! * A handle never switches to another file of the same name.
//!
//! LOCKS, in the order in which they nest: the lock of one handle's descriptor (in its `Slot`), then the lock
//! of the cache. Eviction skips a descriptor that is locked, and does not wait for it.

use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::SystemTime;

use parking_lot::{Mutex, RwLock, RwLockWriteGuard};
use rustix::fs::OFlags;
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

use super::os::open_at;

/// Maximum number of cached descriptors. The cache is also limited to a quarter of the soft limit on open
/// files.
const CAPACITY_MAX: u64 = 4096;

static CACHE: Mutex<Cache> = Mutex::new(Cache { open: BTreeMap::new(), hand: 0 });
static NEXT_ID: AtomicU64 = AtomicU64::new(0);

/// An open directory and the handles of its files.
#[derive(Debug)]
pub(super) struct Directory {
    pub(super) file: File,
    /// The descriptor slot of each handle, by file name and slot ID.
    slots: Mutex<BTreeMap<(String, u64), Arc<Slot>>>,
}

// No panic leaves the map half changed.
impl std::panic::RefUnwindSafe for Directory {}

/// A file whose descriptor may be closed between uses.
pub(super) struct Handle {
    directory: Arc<Directory>,
    slot: Arc<Slot>,
}

#[derive(Debug)]
struct Slot {
    id: u64,
    name: String,
    access: OFlags,
    /// Whether the descriptor lacks write access, which a file can lose while it is closed.
    is_read_only: AtomicBool,
    /// Read-locked during I/O.
    descriptor: RwLock<Descriptor>,
    /// The reference bit for CLOCK eviction: whether the descriptor was used since the last sweep.
    was_used: AtomicBool,
    is_pinned: AtomicBool,
    /// Set by [`Handle::keep_open`]. Unlike `is_pinned`, it can be cleared.
    is_kept: AtomicBool,
    /// Number of completed writes to the file.
    writes: AtomicU64,
    /// The value of `writes` that the last successful sync covered.
    synced_writes: AtomicU64,
}

#[derive(Debug)]
enum Descriptor {
    Open(File),
    Closed(Identity),
}

/// Identifies a file when it is reopened. A match of either field suffices, because FAT and some FUSE drivers
/// renumber the inodes of closed files.
#[derive(Debug)]
struct Identity {
    /// The inode number and the file's creation time.
    inode: (u64, Option<SystemTime>),
    /// Length and modification time.
    content: (u64, Option<SystemTime>),
}

struct Cache {
    /// Slots with an open descriptor, by ID.
    open: BTreeMap<u64, Arc<Slot>>,
    /// The CLOCK hand: the slot ID at which the next eviction sweep starts.
    hand: u64,
}

impl Directory {
    pub(super) fn new(file: File) -> Arc<Self> {
        Arc::new(Directory { file, slots: Mutex::default() })
    }

    /// Opens the file `name` in this directory by calling `open`, and returns a handle that can reopen it
    /// after eviction.
    pub(super) fn handle(
        self: &Arc<Self>,
        name: &str,
        is_read_only: bool,
        open: impl Fn() -> io::Result<File>,
    ) -> io::Result<Handle> {
        let slot = Arc::new(Slot {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            name: name.to_owned(),
            access: if is_read_only { OFlags::RDONLY } else { OFlags::RDWR },
            is_read_only: AtomicBool::new(is_read_only),
            descriptor: RwLock::new(Descriptor::Open(open_evicting(open)?)),
            was_used: AtomicBool::new(true),
            is_pinned: AtomicBool::new(false),
            is_kept: AtomicBool::new(false),
            writes: AtomicU64::new(0),
            synced_writes: AtomicU64::new(0),
        });
        self.slots.lock().insert((name.to_owned(), slot.id), Arc::clone(&slot));
        CACHE.lock().open.insert(slot.id, Arc::clone(&slot));
        Ok(Handle { directory: Arc::clone(self), slot })
    }

    /// Keeps the existing handles of `name` open until they are dropped. Call it before the name is removed
    /// or replaced.
    pub(super) fn pin(&self, name: &str) -> io::Result<()> {
        // Held throughout, so that no dropped handle returns to the cache.
        let slots = self.slots.lock();
        for (_, slot) in slots.range((name.to_owned(), 0)..=(name.to_owned(), u64::MAX)) {
            slot.is_pinned.store(true, Ordering::Release);
            match slot.with(self, |_| Ok(())) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                // A handle that has already lost its file reports that when it is used.
                _ => {}
            }
        }
        Ok(())
    }
}

impl Handle {
    /// Runs an operation that does not change the file.
    pub(super) fn read<T>(&self, operation: impl FnOnce(&File) -> io::Result<T>) -> io::Result<T> {
        self.slot.with(&self.directory, operation)
    }

    /// Runs an operation that changes the file, which then stays open until it is synced.
    pub(super) fn write(&self, operation: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
        self.slot.with(&self.directory, |file| {
            if self.is_read_only() {
                return Err(Errno::ACCESS.into());
            }
            let result = operation(file);
            self.slot.writes.fetch_add(1, Ordering::AcqRel);
            result
        })
    }

    pub(super) fn is_read_only(&self) -> bool {
        self.slot.is_read_only.load(Ordering::Acquire)
    }

    /// Exempts the descriptor from eviction, or ends the exemption. A descriptor that is already closed is
    /// reopened only on its next use.
    pub(super) fn keep_open(&self, is_kept: bool) {
        self.slot.is_kept.store(is_kept, Ordering::Release);
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        let writes = self.slot.writes.load(Ordering::Acquire);
        self.slot.with(&self.directory, File::sync_data)?;
        self.slot.synced_writes.fetch_max(writes, Ordering::AcqRel);
        Ok(())
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.directory.slots.lock().remove(&(self.slot.name.clone(), self.slot.id));
        CACHE.lock().open.remove(&self.slot.id);
    }
}

impl std::fmt::Debug for Handle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Handle").field(&self.slot.name).finish()
    }
}

impl Slot {
    fn with<T>(
        self: &Arc<Self>,
        directory: &Directory,
        operation: impl FnOnce(&File) -> io::Result<T>,
    ) -> io::Result<T> {
        self.was_used.store(true, Ordering::Relaxed);
        if let Descriptor::Open(file) = &*self.descriptor.read() {
            return operation(file);
        }
        let mut descriptor = self.descriptor.write();
        if let Descriptor::Closed(identity) = &*descriptor {
            *descriptor = Descriptor::Open(self.reopen(directory, identity)?);
            CACHE.lock().open.insert(self.id, Arc::clone(self));
        }
        let descriptor = RwLockWriteGuard::downgrade(descriptor);
        let Descriptor::Open(file) = &*descriptor else { unreachable!("it was just opened") };
        operation(file)
    }

    fn reopen(&self, directory: &Directory, identity: &Identity) -> io::Result<File> {
        let open = |access| open_evicting(|| open_at(&directory.file, &self.name, access));
        let (file, access) = match open(self.access) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                (open(OFlags::RDONLY)?, OFlags::RDONLY)
            }
            opened => (opened?, self.access),
        };
        let found = Identity::of(&file.metadata()?);
        if found.inode != identity.inode && found.content != identity.content {
            return Err(io::Error::new(io::ErrorKind::NotFound, "file was replaced while it was in use"));
        }
        self.is_read_only.store(access == OFlags::RDONLY, Ordering::Release);
        Ok(file)
    }

    /// Closes the descriptor unless it is in use or must stay open. Returns whether it was closed.
    fn try_close(&self) -> bool {
        let Some(mut descriptor) = self.descriptor.try_write() else { return false };
        let Descriptor::Open(file) = &*descriptor else { return false };
        let is_dirty = self.synced_writes.load(Ordering::Acquire) < self.writes.load(Ordering::Acquire);
        if is_dirty || self.is_pinned.load(Ordering::Acquire) || self.is_kept.load(Ordering::Acquire) {
            return false;
        }
        // Another process may have removed the file.
        let Some(metadata) = file.metadata().ok().filter(|it| it.nlink() > 0) else { return false };
        *descriptor = Descriptor::Closed(Identity::of(&metadata));
        CACHE.lock().open.remove(&self.id);
        true
    }
}

impl Identity {
    fn of(metadata: &Metadata) -> Self {
        Identity {
            inode: (metadata.ino(), metadata.created().ok()),
            content: (metadata.len(), metadata.modified().ok()),
        }
    }
}

impl Cache {
    fn advance(&mut self) -> Option<Arc<Slot>> {
        let (id, slot) = self.open.range(self.hand..).next().or_else(|| self.open.first_key_value())?;
        self.hand = id + 1;
        Some(Arc::clone(slot))
    }
}

/// Makes room in the cache and calls `open`.
fn open_evicting(open: impl Fn() -> io::Result<File>) -> io::Result<File> {
    let capacity = (getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / 4).min(CAPACITY_MAX);
    while open_count() as u64 >= capacity && evict() {}
    retry_evicting(open)
}

/// Calls `open`. Evicts and retries while the process or the system is out of descriptors.
pub(super) fn retry_evicting<T>(open: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let is_exhausted =
        |error: &io::Error| matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE));
    loop {
        match open() {
            Err(error) if is_exhausted(&error) && evict() => {}
            result => return result,
        }
    }
}

fn open_count() -> usize {
    CACHE.lock().open.len()
}

/// Closes one descriptor; `false` if none can be closed.
fn evict() -> bool {
    let slots = std::iter::from_fn(|| CACHE.lock().advance());
    slots.take(2 * open_count()).any(|slot| !slot.was_used.swap(false, Ordering::Relaxed) && slot.try_close())
}
