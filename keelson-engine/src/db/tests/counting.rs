//! A disk that counts its file reads.

use std::io::{self, IoSlice};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::disk::{Disk, File, MemoryDisk};

#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Reads {
    pub(super) calls: u64,
    pub(super) bytes: u64,
}

#[derive(Debug, Default)]
pub(super) struct Counter(Mutex<Reads>);

impl Counter {
    pub(super) fn during(&self, work: impl FnOnce()) -> Reads {
        *self.0.lock() = Reads::default();
        work();
        *self.0.lock()
    }
}

/// Wraps `disk`, and returns the counter of the wrapper's reads.
pub(super) fn counted(disk: &MemoryDisk) -> (Arc<dyn Disk>, Arc<Counter>) {
    let counter = Arc::default();
    (Arc::new(Counting(disk.clone(), Arc::clone(&counter))), counter)
}

/// A disk or a file that counts its reads.
#[derive(Debug)]
struct Counting<T>(T, Arc<Counter>);

impl Disk for Counting<MemoryDisk> {
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(Counting(self.0.create(name)?, Arc::clone(&self.1))))
    }
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(Counting(self.0.open(name)?, Arc::clone(&self.1))))
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(from, to)
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(name)
    }
    fn list(&self) -> io::Result<Vec<String>> {
        self.0.list()
    }
    fn sync_dir(&self) -> io::Result<()> {
        self.0.sync_dir()
    }
    fn free_bytes(&self) -> io::Result<u64> {
        self.0.free_bytes()
    }
}

impl File for Counting<Arc<dyn File>> {
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        {
            let mut reads = self.1.0.lock();
            reads.calls += 1;
            reads.bytes += buf.len() as u64;
        }
        self.0.read_at(offset, buf)
    }
    fn write_at(&self, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
        self.0.write_at(offset, parts)
    }
    fn sync(&self) -> io::Result<()> {
        self.0.sync()
    }
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }
}
