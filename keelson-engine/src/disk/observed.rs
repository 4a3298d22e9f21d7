//! A disk for tests that count, delay or block the reads and syncs of files. It has no hard links.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender};
use std::time::Duration;

use parking_lot::Mutex;

use super::{Disk, File, MemoryDisk};

#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Reads {
    pub(crate) calls: u64,
    pub(crate) bytes: u64,
}

/// The sync of a file that the disk has created sends on the first channel, and then waits for the second.
type Gate = (Sender<()>, Arc<Mutex<Receiver<()>>>);

/// A memory disk that counts the reads and syncs of its files. Clones share the counts.
#[derive(Debug, Clone, Default)]
pub(crate) struct ObservedDisk {
    pub(crate) memory: MemoryDisk,
    /// Whether the page cache keeps nothing.
    pub(crate) is_cold: bool,
    pub(crate) sync_delay: Duration,
    pub(crate) gate: Option<Gate>,
    pub(crate) reads: Arc<Mutex<Reads>>,
    pub(crate) syncs: Arc<AtomicU64>,
}

impl ObservedDisk {
    pub(crate) fn over(memory: &MemoryDisk) -> Self {
        ObservedDisk { memory: memory.clone(), ..ObservedDisk::default() }
    }

    pub(crate) fn cold() -> Self {
        ObservedDisk { is_cold: true, ..ObservedDisk::default() }
    }

    /// The reads since the last call.
    pub(crate) fn take_reads(&self) -> Reads {
        std::mem::take(&mut self.reads.lock())
    }

    pub(crate) fn reads_during(&self, work: impl FnOnce()) -> Reads {
        self.take_reads();
        work();
        self.take_reads()
    }
}

impl Disk for ObservedDisk {
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(ObservedFile { file: self.memory.create(name)?, disk: self.clone(), is_created: true }))
    }
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(ObservedFile { file: self.memory.open(name)?, disk: self.clone(), is_created: false }))
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.memory.rename(from, to)
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        self.memory.remove(name)
    }
    fn list(&self) -> io::Result<Vec<String>> {
        self.memory.list()
    }
    fn sync_dir(&self) -> io::Result<()> {
        self.memory.sync_dir()
    }
    fn free_bytes(&self) -> io::Result<u64> {
        self.memory.free_bytes()
    }
    fn make_directory(&self, path: &Path) -> io::Result<Arc<dyn Disk>> {
        self.memory.make_directory(path)
    }
}

#[derive(Debug)]
struct ObservedFile {
    file: Arc<dyn File>,
    disk: ObservedDisk,
    is_created: bool,
}

impl File for ObservedFile {
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        let mut reads = self.disk.reads.lock();
        *reads = Reads { calls: reads.calls + 1, bytes: reads.bytes + buf.len() as u64 };
        drop(reads);
        self.file.read_at(offset, buf)
    }
    fn read_cached_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<bool> {
        if self.disk.is_cold { Ok(false) } else { self.read_at(offset, buf).map(|()| true) }
    }
    fn write_at(&self, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
        self.file.write_at(offset, parts)
    }
    fn sync(&self) -> io::Result<()> {
        if let Some((entered, leave)) = self.disk.gate.as_ref().filter(|_| self.is_created) {
            entered.send(()).map_err(io::Error::other)?;
            leave.lock().recv().map_err(io::Error::other)?;
        }
        std::thread::sleep(self.disk.sync_delay);
        self.disk.syncs.fetch_add(1, Ordering::Relaxed);
        self.file.sync()
    }
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }
}
