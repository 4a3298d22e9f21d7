//! What closing a store spares its next start, and what that costs in files.

use std::time::Duration;

use super::{open_with, put_all, unthreaded};
use crate::db::DbOptions;
use crate::disk::observed::ObservedDisk;
use crate::disk::{Disk, MemoryDisk};

/// The default options, with memtables and segments of a sixteenth.
fn scaled() -> DbOptions {
    let mut options = unthreaded();
    options.engine.memtable_bytes_max /= 16;
    options.engine.log.segment_bytes /= 16;
    options
}

/// Opens the store, commits `rows`, and closes it.
fn run(disk: &MemoryDisk, rows: std::ops::Range<u32>) {
    let db = open_with(disk, scaled());
    for some in Vec::from_iter(rows).chunks(500) {
        put_all(&db, some.iter().map(|row| (row.to_be_bytes(), [1; 200])));
    }
    db.close().unwrap();
}

#[test]
fn a_closed_store_opens_without_replay_and_keeps_its_history() {
    let memory = MemoryDisk::new();
    run(&memory, 0..36_000);
    let (disk, mut db) = (ObservedDisk::over(&memory), None);
    let reads = disk.reads_during(|| db = Some(open_with(&disk, scaled())));
    let db = db.unwrap();
    assert_eq!((db.stats().memtable_bytes, db.compacted()), (0, 0));
    // Besides footers and indexes, it reads the newest segment's file of 1 MiB twice: for its frames, and for
    // traces of lost ones.
    assert!(reads.bytes < (2 << 20) + (128 << 10), "{reads:?} of a log of 8 MB");
    assert_eq!(db.snapshot_at(1).unwrap().count(..).unwrap(), 500);
    let first = db.changes_after(0).unwrap().next_within(Duration::ZERO).unwrap().unwrap();
    assert_eq!((first.revision, first.keys.len()), (1, 500));
}

#[test]
fn many_short_runs_leave_few_files() {
    for (runs, rows, why) in [(60, 1, "too little for a flush"), (60, 250, "each run flushes")] {
        let disk = MemoryDisk::new();
        (0..runs).for_each(|at| run(&disk, at * rows..(at + 1) * rows));
        let db = open_with(&disk, scaled());
        assert_eq!(db.snapshot().count(..).unwrap(), u64::from(runs * rows));
        assert_eq!(db.stats().memtable_bytes == 0, rows > 1, "{why}");
        // A sealed segment is at least a quarter full.
        let segments_max = 4 * runs * rows * 220 / scaled().engine.log.segment_bytes;
        let files = disk.list().unwrap();
        assert!(files.len() <= 10 + segments_max as usize, "{why}: {files:?}");
    }
}
