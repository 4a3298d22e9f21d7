//! The file reads that repeated gets and scans make, counted by the disk.

use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::settle;
use crate::db::{Db, DbOptions};
use crate::disk::{Disk, File, MemoryDisk};

const KEYS: u32 = 8000;

/// A disk or a file that counts its reads.
#[derive(Debug)]
struct Counting<T>(T, Arc<AtomicU64>);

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
        self.1.fetch_add(1, Ordering::Relaxed);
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

fn value(key: u32) -> Vec<u8> {
    key.to_be_bytes().repeat(100)
}

/// A flushed store with three times as many bytes of values as its cache has, and a function that counts the
/// file reads of some work.
fn store() -> (Db, impl Fn(&dyn Fn()) -> u64) {
    let mut options = DbOptions { threads: false, ..DbOptions::default() };
    (options.engine.block_cache_bytes, options.engine.log.tail_bytes) = (1 << 20, 0);
    let reads = Arc::new(AtomicU64::new(0));
    let db = Db::open_on(Arc::new(Counting(MemoryDisk::new(), Arc::clone(&reads))), options).unwrap();
    let mut transaction = db.begin();
    (0..KEYS).for_each(|key| transaction.put(key.to_be_bytes(), value(key)));
    transaction.commit().unwrap();
    db.sequencer().engine.request_flush();
    settle(&db);
    let count = move |work: &dyn Fn()| {
        reads.store(0, Ordering::Relaxed);
        work();
        reads.load(Ordering::Relaxed)
    };
    (db, count)
}

#[test]
fn a_hot_scattered_set_makes_no_file_reads() {
    let (db, reads) = store();
    let scan = || assert_eq!(db.range(..).flatten().count(), KEYS as usize);
    let gets = |first: u32| {
        for key in (first..KEYS).step_by(25) {
            assert_eq!(db.get(key.to_be_bytes()).unwrap().unwrap(), value(key));
        }
    };
    assert!(reads(&|| gets(0)) >= u64::from(KEYS / 25));
    assert_eq!(reads(&|| gets(0)), 0, "a cache with room admits a value at once");

    scan();
    let passes = [(); 8].map(|()| reads(&|| gets(1)));
    assert!(passes[0] > 0 && passes[7] == 0, "a full cache admits a new hot set: {passes:?}");
    scan();
    assert_eq!(reads(&|| gets(1)), 0, "a long scan does not evict it");
}

#[test]
fn a_repeated_scan_makes_no_file_reads() {
    let (db, reads) = store();
    let scan = || assert_eq!(db.range(..1000u32.to_be_bytes()).flatten().count(), 1000);
    let first = reads(&scan);
    assert!((1..60).contains(&first), "neighbours share a read: {first}");
    assert_eq!(reads(&scan), 0);
}
