//! The file reads that repeated gets and scans make, counted by the disk.

use super::{flush, open_with, put_all, unthreaded};
use crate::db::Db;
use crate::disk::observed::ObservedDisk;

const KEYS: u32 = 8000;

fn value(key: u32) -> Vec<u8> {
    key.to_be_bytes().repeat(100)
}

/// A flushed store with three times as many bytes of values as its cache has, and a function that counts the
/// file reads of some work.
fn store() -> (Db, impl Fn(&dyn Fn()) -> u64) {
    let mut options = unthreaded();
    (options.engine.block_cache_bytes, options.engine.log.tail_bytes) = (1 << 20, 0);
    let disk = ObservedDisk::default();
    let db = open_with(&disk, options);
    put_all(&db, (0..KEYS).map(|key| (key.to_be_bytes(), value(key))));
    flush(&db);
    (db, move |work: &dyn Fn()| disk.reads_during(work).calls)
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
