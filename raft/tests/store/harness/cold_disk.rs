//! A memory disk whose page cache keeps nothing or misses now and then, and which counts its blocking reads.

use std::io::{IoSlice, Result};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use engine::disk::{Disk, File, MemoryDisk};
use parking_lot::Mutex;

#[derive(Debug, Clone, Default)]
pub(crate) struct ColdDisk {
    pub(crate) memory: MemoryDisk,
    pub(crate) reads: Arc<AtomicU64>,
    /// The reads that a disk would get from a system that reads 128 KiB ahead in each file, and caches nothing else.
    pub(crate) requests: Arc<AtomicU64>,
    pub(crate) read_bytes: Arc<AtomicU64>,
    pub(crate) written_bytes: Arc<AtomicU64>,
    /// Reads that hit the page cache between two that miss it.
    pub(crate) hits_per_miss: Arc<AtomicU64>,
    /// Non-blocking reads.
    pub(crate) tries: Arc<AtomicU64>,
}

#[derive(Debug)]
struct ColdFile(Arc<dyn File>, ColdDisk, Mutex<Range<u64>>);

/// The initial read-ahead of a file. Maintenance rereads `LOG-END` at each step, so any system caches all of it.
fn cached(name: &str) -> Mutex<Range<u64>> {
    Mutex::new(0..if name == "LOG-END" { u64::MAX } else { 0 })
}

impl ColdDisk {
    pub(crate) fn over(memory: &MemoryDisk) -> Self {
        ColdDisk { memory: memory.clone(), ..ColdDisk::default() }
    }
}

impl Disk for ColdDisk {
    fn create(&self, name: &str) -> Result<Arc<dyn File>> {
        Ok(Arc::new(ColdFile(self.memory.create(name)?, self.clone(), cached(name))))
    }

    fn open(&self, name: &str) -> Result<Arc<dyn File>> {
        Ok(Arc::new(ColdFile(self.memory.open(name)?, self.clone(), cached(name))))
    }

    fn rename(&self, from: &str, to: &str) -> Result<()> {
        self.memory.rename(from, to)
    }

    fn remove(&self, name: &str) -> Result<()> {
        self.memory.remove(name)
    }

    fn list(&self) -> Result<Vec<String>> {
        self.memory.list()
    }

    fn sync_dir(&self) -> Result<()> {
        self.memory.sync_dir()
    }

    fn free_bytes(&self) -> Result<u64> {
        self.memory.free_bytes()
    }
}

impl File for ColdFile {
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> Result<()> {
        self.1.reads.fetch_add(1, Ordering::Relaxed);
        self.1.read_bytes.fetch_add(buf.len() as u64, Ordering::Relaxed);
        let (end, mut ahead) = (offset + buf.len() as u64, self.2.lock());
        if offset < ahead.start || end > ahead.end {
            self.1.requests.fetch_add(1, Ordering::Relaxed);
            *ahead = offset..end.max(offset + (128 << 10));
        }
        self.0.read_at(offset, buf)
    }

    fn read_cached_at(&self, offset: u64, buf: &mut [u8]) -> Result<bool> {
        let period = self.1.hits_per_miss.load(Ordering::Relaxed) + 1;
        if self.1.tries.fetch_add(1, Ordering::Relaxed).is_multiple_of(period) {
            Ok(false)
        } else {
            self.0.read_at(offset, buf).map(|()| true)
        }
    }

    fn write_at(&self, offset: u64, parts: &[IoSlice<'_>]) -> Result<()> {
        self.1.written_bytes.fetch_add(parts.iter().map(|part| part.len() as u64).sum(), Ordering::Relaxed);
        self.0.write_at(offset, parts)
    }

    fn sync(&self) -> Result<()> {
        self.0.sync()
    }

    fn len(&self) -> Result<u64> {
        self.0.len()
    }

    fn set_len(&self, len: u64) -> Result<()> {
        self.0.set_len(len)
    }
}
