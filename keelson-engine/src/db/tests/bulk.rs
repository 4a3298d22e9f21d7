//! Large commits: their lookups, the bytes that they write, and the files that remain.

use super::{fresh, open, open_with, settle, unthreaded};
use crate::db::Db;
use crate::disk::{Disk, MemoryDisk};

fn put_all(db: &Db, keys: impl Iterator<Item = u16>, value: &[u8]) {
    let (mut transaction, named) = (db.begin(), db.keyspace("named").unwrap());
    for key in keys {
        transaction.put(key.to_be_bytes(), value);
        transaction.put_in(&named, key.to_be_bytes(), value);
    }
    transaction.commit().unwrap();
}

fn files(disk: &MemoryDisk, suffix: &str) -> impl Iterator<Item = u64> {
    disk.files(suffix).into_iter().map(|name| disk.open(&name).unwrap().len().unwrap())
}

#[test]
fn a_large_commit_finds_its_keys_in_tables_and_memtables() {
    let db = open(&MemoryDisk::new());
    for first in 0..5 {
        put_all(&db, (first..2000).step_by(7), b"flushed");
        settle(&db);
    }
    put_all(&db, (5..2000).step_by(7), b"in memory");
    assert!(db.stats().tables > 2);
    put_all(&db, 0..2000, b"all");
    let (snapshot, named) = (db.snapshot(), db.keyspace("named").unwrap());
    for key in 0..2000u16 {
        for meta in [snapshot.meta(key.to_be_bytes()), snapshot.meta_in(&named, key.to_be_bytes())] {
            assert_eq!(meta.unwrap().unwrap().create, i64::from(key % 7) + 1, "key {key}");
        }
    }
}

#[test]
fn zeros_are_written_ahead_only_for_short_commits() {
    let (disk, mut options) = (MemoryDisk::new(), unthreaded());
    let log = &mut options.engine.log;
    (log.segment_bytes, log.prepare_after_bytes, log.reserve_bytes) = (2 << 20, 1 << 20, 2 << 20);
    let db = open_with(&disk, options);
    let spare_bytes = |commits: usize, len: usize| {
        for _ in 0..commits {
            db.put("key", vec![1; len]).unwrap();
            settle(&db);
        }
        files(&disk, ".seg").sum::<u64>() - db.sequencer().engine.log().live_bytes()
    };
    assert!(spare_bytes(3, 1100 << 10) < 4 << 10);
    assert_eq!(files(&disk, "RESERVE").sum::<u64>(), 2 << 20);
    assert!(spare_bytes(11, 100 << 10) >= 4 << 20);
}

#[test]
fn stopping_maintenance_leaves_only_the_tables_of_its_manifest() {
    let (disk, db) = fresh();
    for first in 0..4 {
        put_all(&db, (first..2000).step_by(4), b"value");
        while db.stats().memtable_bytes > 0 {
            db.upkeep_step(1 << 20).unwrap();
        }
    }
    while files(&disk, ".tab").count() == 4 {
        db.upkeep_step(1000).unwrap();
    }
    db.sequencer().engine.stop_maintenance().unwrap();
    assert_eq!(files(&disk, ".tab").count(), 4, "the aborted merge");
    while db.stats().merges == 0 {
        db.upkeep_step(1 << 20).unwrap();
    }
    db.sequencer().engine.stop_maintenance().unwrap();
    assert_eq!(files(&disk, ".tab").sum::<u64>(), db.stats().table_bytes, "the inputs of the last merge");
    assert_eq!(db.keys(..).map(Result::unwrap).filter(|key| key.len() == 2).count(), 2000);
}
