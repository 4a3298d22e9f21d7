//! Maintenance reclaims space on a full disk and under load, and keeps recovery short.

use super::{fresh, open, open_with, settle, small};
use crate::disk::MemoryDisk;
use crate::engine::Work;
use crate::error::Error;
use std::sync::Arc;

/// Fills the disk with values of `len` bytes, and checks that deletions free space. `deleted` selects the
/// keys to delete, given the number of keys.
fn what_is_deleted_makes_room<K: Iterator<Item = usize>>(
    limit: impl Fn(&MemoryDisk, u64),
    len: usize,
    deleted: impl Fn(usize) -> K,
) {
    let (disk, db) = fresh();
    settle(&db);
    limit(&disk, 1 << 20);
    let mut keys = 0;
    while db.put(format!("{keys}"), "z".repeat(len)).is_ok() {
        keys += 1;
        // Maintenance may fail on the full disk. The store reports that by rejecting puts.
        let _ = db.upkeep_step(4 << 10);
    }
    let mut transaction = db.begin();
    deleted(keys).for_each(|key| transaction.delete(format!("{key}")));
    transaction.commit().unwrap();
    db.compact(db.revision()).unwrap();
    let has_room = (0..1000).any(|_| {
        let _ = db.upkeep_step(4 << 10);
        db.put("more", "z".repeat(len)).is_ok()
    });
    assert!(has_room, "{} of {keys} keys of {len} bytes deleted: {:?}", deleted(keys).count(), db.stats());
}

#[test]
#[ignore = "slow"]
fn what_is_deleted_on_a_full_disk_makes_room() {
    for len in [300, 1000, 3000] {
        for one_in in [2, 4, 20] {
            what_is_deleted_makes_room(MemoryDisk::set_room, len, |keys| (0..keys).step_by(one_in));
        }
        what_is_deleted_makes_room(MemoryDisk::set_room, len, |keys| 0..keys / 20);
    }
}

#[test]
fn what_is_deleted_in_a_full_quota_makes_room() {
    what_is_deleted_makes_room(MemoryDisk::set_quota, 3000, |keys| 0..keys / 4);
}

#[test]
fn a_file_that_cannot_be_removed_holds_up_nothing_else() {
    let (disk, db) = fresh();
    let write = || {
        for number in 0..2000 {
            db.put(format!("{}", number % 100), "v".repeat(100)).unwrap();
            if number % 8 == 0 {
                let _ = db.upkeep_step(64 << 10);
            }
        }
    };
    write();
    disk.fail_removals(true);
    let before = db.stats();
    write();
    let after = db.stats();
    assert!(after.flushes > before.flushes + 5 && after.merges > before.merges, "{before:?} {after:?}");
    disk.fail_removals(false);
    settle(&db);
    assert_eq!(disk.files(".tab").len() as u64, db.stats().tables, "what was left is removed later");
}

#[test]
#[ignore = "slow"]
fn dead_segments_go_while_merges_have_more_to_do() {
    let db = open(&MemoryDisk::new());
    for number in 1..=12_000u32 {
        db.put(format!("{:08}", number.wrapping_mul(7919) % 1000), "v".repeat(200)).unwrap();
        if number % 8 == 0 {
            db.upkeep_step(4 << 10).unwrap();
        }
        if number % 200 == 0 {
            db.compact(db.revision() - 100).unwrap();
        }
    }
    let stats = db.stats();
    assert!(stats.db_size_bytes < 1 << 20, "{stats:?}");
}

#[test]
fn a_start_reads_little_however_short_the_runs_were() {
    let disk = MemoryDisk::new();
    let mut options = small();
    options.engine.memtable_bytes_max = 64 << 10;
    for run in 0..12 {
        let db = open_with(&disk, options.clone());
        for number in 0..20 {
            db.put(format!("{run} {number}"), "v".repeat(4000)).unwrap();
        }
        settle(&db);
        let flushed = crate::check::inspect(&(Arc::new(disk.clone()) as _)).unwrap().applied.revision;
        let behind = (db.revision() - flushed) * 4000;
        assert!(behind <= 256 << 10, "run {run}: {behind} bytes behind the last flush");
    }
}

#[test]
fn a_corrupt_table_that_stops_merges_is_reported() {
    let (disk, db) = fresh();
    // Ascending keys: no commit reads an older table.
    let mut steps = (0..2000).map(|number| {
        db.put(format!("{number:04}"), "v").unwrap();
        assert!(db.take_troubles().is_empty());
        db.upkeep_step(1 << 20).unwrap()
    });
    assert!(steps.any(|work| matches!(work, Work::Flushed(_))));
    let table = disk.files(".tab").remove(0);
    disk.flip_bit(&table, 100, 0);
    assert!(steps.any(|work| matches!(work, Work::Damaged(_))));
    let troubles = db.take_troubles();
    assert!(matches!(&troubles[..], [Error::Corrupt { file, .. }] if *file == table), "{troubles:?}");
}
