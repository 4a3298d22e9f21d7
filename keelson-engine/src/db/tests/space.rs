//! The size of the directory and the number of its files follow the data.

use std::path::Path;
use std::sync::Arc;

use super::{flush, fresh, open, open_with, put_all, settle, small, unthreaded};
use crate::db::{Db, DbOptions};
use crate::disk::cut::CutDisk;
use crate::disk::{Disk, MemoryDisk};
use crate::error::Error;

fn clear(disk: &dyn Disk) {
    disk.list().unwrap().iter().for_each(|name| disk.remove(name).unwrap());
}

/// Writes a new key, makes a checkpoint and deletes that.
fn back_up(db: &Db, disk: &MemoryDisk) {
    db.put(format!("tick {:05}", db.revision()), [7; 100]).unwrap();
    db.checkpoint("/backup").unwrap();
    clear(&disk.directory(Path::new("/backup")).unwrap());
}

#[test]
fn a_checkpoint_keeps_no_preallocated_space_and_uses_none_up() {
    let (disk, mut options) = (MemoryDisk::new(), small());
    options.engine.log.segment_bytes = 2 << 20;
    let db = open_with(&disk, options);
    db.put("large", vec![1; 100_000]).unwrap();
    let preallocated_after = |backups| {
        for _ in 0..backups {
            back_up(&db, &disk);
            settle(&db);
        }
        let is_full = |name: &String| disk.open(name).unwrap().len().unwrap() == 2 << 20;
        (disk.files(".seg").into_iter().filter(is_full).collect::<Vec<_>>(), db.directory_bytes().unwrap())
    };
    let (before, after) = (preallocated_after(3), preallocated_after(20));
    assert_eq!((before.0.len(), &before.0), (2, &after.0));
    assert!(after.1 < before.1 + 20 * 6000, "{before:?} {after:?}");
}

#[test]
fn untrimmed_segments_shrink_once_no_other_store_shares_them() {
    let (disk, db) = fresh();
    (0..5).for_each(|_| back_up(&db, &disk));
    // Closing would otherwise add a table.
    flush(&db);
    let trimmed = db.directory_bytes().unwrap();
    drop(db);
    let other = disk.make_directory(Path::new("/other")).unwrap();
    for name in &disk.files(".seg")[..5] {
        disk.open(name).unwrap().set_len(32 << 10).unwrap();
        disk.link(name, Path::new("/other")).unwrap();
    }
    let db = open(&disk);
    settle(&db);
    assert_eq!(other.used_bytes().unwrap(), 5 * (32 << 10));
    clear(&*other);
    settle(&db);
    assert_eq!(db.directory_bytes().unwrap(), trimmed);
}

#[test]
#[ignore = "slow"]
fn trimming_and_reusing_segments_survives_power_cuts() {
    for seed in 0..4 {
        let memory = MemoryDisk::new();
        let disk = CutDisk::new(memory.clone(), seed);
        let db = open(&disk);
        for _ in 0..12 {
            disk.acknowledge(db.put("key", [1; 8000]).unwrap().cast_unsigned());
            db.checkpoint("/backup").unwrap();
            clear(&memory.directory(Path::new("/backup")).unwrap());
            db.compact(db.revision()).unwrap();
            settle(&db);
        }
        for image in disk.take_images().into_iter().filter(|image| image.path.is_none()) {
            let found = open(&image.disk);
            assert!(found.revision().cast_unsigned() >= image.acked, "{}", image.operation);
            assert_eq!(found.get("key").unwrap().is_some(), found.revision() > 0);
        }
    }
}

#[test]
fn either_record_of_the_log_end_suffices_after_trimming() {
    let (disk, db) = fresh();
    back_up(&db, &disk);
    for offset in [20, 4096 + 20] {
        let image = disk.crash(1);
        image.flip_bit(crate::log::LOG_END, offset, 0);
        assert_eq!(open(&image).revision(), 1);
    }
}

#[test]
#[ignore = "slow"]
fn small_segments_runs_and_tables_are_merged() {
    let (disk, mut options) = (MemoryDisk::new(), small());
    (options.engine.log.segment_bytes, options.engine.table_bytes) = (1 << 20, 1 << 20);
    let db = open_with(&disk, options);
    for _ in 0..600 {
        back_up(&db, &disk);
        db.compact(db.revision()).unwrap();
        settle(&db);
        assert!(disk.list().unwrap().len() <= 100, "{:?}", disk.list());
    }
    assert_eq!(db.snapshot().range(..).filter(|row| row.as_ref().unwrap().1 == [7; 100][..]).count(), 600);
}

/// The tests below divide the default sizes and their data by this.
const SCALE: u64 = 16;
/// A mebibyte at that scale.
const MIB: usize = (1 << 20) / SCALE as usize;

fn open_scaled(disk: &MemoryDisk, keep_revisions: Option<u64>) -> Db {
    let mut options = DbOptions { threads: false, keep_revisions, ..DbOptions::default() };
    let engine = &mut options.engine;
    engine.log.segment_bytes /= SCALE as u32;
    engine.log.tail_bytes = 0;
    engine.log.prepare_after_bytes /= SCALE;
    engine.log.reserve_bytes /= SCALE;
    engine.log_bytes_max_since_flush /= SCALE;
    open_with(disk, options)
}

/// Puts a scaled mebibyte under each key.
fn fill(db: &Db, keys: impl IntoIterator<Item = u32>) {
    for key in keys {
        db.put(key.to_be_bytes(), vec![key as u8; MIB]).unwrap();
        settle(db);
    }
}

/// Checks the size after 30 idle seconds. The log's growth step and the smallest reserve, 1 MiB each, do not
/// scale.
#[track_caller]
fn assert_shrinks_to(db: &Db, retained_mib: usize) {
    for _ in 0..30 {
        db.sequencer().tick().unwrap();
        settle(db);
    }
    let (bytes, bound) = (db.directory_bytes().unwrap() as usize, (2 * retained_mib + 30) * MIB + (2 << 20));
    assert!(bytes <= bound, "{bytes} > {bound}: {:?}", db.stats());
}

#[test]
fn an_idle_store_takes_at_most_twice_its_data() {
    let disk = MemoryDisk::new();
    let db = open_scaled(&disk, None);
    fill(&db, 0..40);
    assert_shrinks_to(&db, 40);
    (0..24).for_each(|_| back_up(&db, &disk));
    assert_shrinks_to(&db, 40);
    fill(&db, 40..300);
    assert_eq!(disk.open("RESERVE").unwrap().len().unwrap(), 128 * MIB as u64, "it is busy again");
    (0..300u32).filter(|key| key % 3 > 0).for_each(|key| _ = db.delete(key.to_be_bytes()).unwrap());
    db.compact(db.revision()).unwrap();
    assert_shrinks_to(&db, 100);
    db.compact(db.delete_range(..).unwrap()).unwrap();
    fill(&db, [0]);
    assert_shrinks_to(&db, 1);
    assert_eq!(open_scaled(&disk.crash(1), None).revision(), db.revision());
}

#[test]
fn closing_releases_preallocated_space_and_opening_takes_none() {
    let disk = MemoryDisk::new();
    fill(&open_scaled(&disk, None), 0..40);
    let db = open_scaled(&disk, None);
    settle(&db);
    assert!(db.directory_bytes().unwrap() <= 80 * MIB as u64);
}

#[test]
fn automatic_compaction_counts_bytes() {
    for kept in [0, 10] {
        let db = open_scaled(&MemoryDisk::new(), Some(kept));
        fill(&db, [0; 250]);
        assert!(db.stats().db_size_bytes < 120 * MIB as u64, "{:?}", db.stats());
        assert_shrinks_to(&db, kept as usize + 1);
        db.snapshot_at(250 - kept.cast_signed()).unwrap();
    }
}

#[test]
fn a_few_large_values_among_many_small_ones_are_reclaimed() {
    let db = open_scaled(&MemoryDisk::new(), Some(0));
    let mut transaction = db.begin();
    (0..20_000u32).for_each(|key| transaction.put(key.to_be_bytes(), "v"));
    (0..4u32).for_each(|key| transaction.put((key * 5000).to_be_bytes(), vec![1; 25 * MIB]));
    transaction.commit().unwrap();
    assert_shrinks_to(&db, 102);
    (0..4u32).for_each(|key| _ = db.delete((key * 5000).to_be_bytes()).unwrap());
    assert_shrinks_to(&db, 2);
    db.delete_range(..).unwrap();
    assert_shrinks_to(&db, 0);
    assert_eq!(db.stats().table_versions, 0, "no tombstone stays at the compaction revision");
}

#[test]
fn a_snapshot_keeps_only_the_files_that_it_needs() {
    let db = open_scaled(&MemoryDisk::new(), None);
    fill(&db, [1].into_iter().chain([2; 40]));
    db.compact(db.revision()).unwrap();
    assert_shrinks_to(&db, 2);
    assert!(db.stats().runs > 0);
    fill(&db, [2; 70]);
    // Its values are in a run and a segment, with dead versions before and after them.
    let snapshot = db.snapshot();
    for _ in 0..3 {
        fill(&db, [1, 2].repeat(35));
        db.compact(db.delete_range(..).unwrap()).unwrap();
    }
    assert_shrinks_to(&db, 2);
    for key in [1u32, 2] {
        assert!(snapshot.get(key.to_be_bytes()).unwrap().unwrap() == vec![key as u8; MIB]);
    }
    let held = db.directory_bytes().unwrap();
    drop(snapshot);
    assert_shrinks_to(&db, 0);
    assert!(db.directory_bytes().unwrap() < held);
}

#[test]
fn a_shrunk_store_can_delete_and_compact_on_a_full_disk() {
    let disk = MemoryDisk::new();
    let db = open_scaled(&disk, None);
    fill(&db, 0..100);
    assert_shrinks_to(&db, 100);
    disk.set_room(0);
    settle(&db);
    assert!(matches!(db.put("more", ""), Err(Error::Full(_))));
    (0..100u32).step_by(2).for_each(|key| _ = db.delete(key.to_be_bytes()).unwrap());
    db.compact(db.revision()).unwrap();
    assert_shrinks_to(&db, 50);
    assert!(db.stats().db_size_bytes < 60 * MIB as u64, "{:?}", db.stats());
}

#[test]
#[ignore = "slow"]
fn deleting_many_small_rows_frees_a_full_disk() {
    let disk = MemoryDisk::new();
    let open = || Db::open_on(Arc::new(disk.clone()), unthreaded());
    let keys = Vec::from_iter((0..60_000u64).map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes()));
    let db = open().unwrap();
    db.transact(|all| {
        keys.iter().for_each(|key| all.put(key, [1; 20]));
        Ok::<_, Error>(())
    })
    .unwrap();
    db.close().unwrap();
    let db = open().unwrap();
    settle(&db);
    disk.set_room(0);
    for some in keys.chunks(6000) {
        let mut deletion = db.begin();
        some.iter().for_each(|key| deletion.delete(key));
        db.compact(deletion.commit().unwrap()).unwrap();
        settle(&db);
    }
    (0..10).for_each(|_| db.sequencer().tick().unwrap());
    settle(&db);
    assert!(db.stats().db_size_bytes < 1 << 20, "{:?}", db.stats());
}

#[test]
fn checkpoints_on_a_full_disk_leave_the_reserve_to_deletes() {
    let (disk, db) = fresh();
    db.put("key", "value").unwrap();
    settle(&db);
    disk.set_room(0);
    let reserve_bytes = || disk.open("RESERVE").unwrap().len().unwrap();
    let before = reserve_bytes();
    for number in 0..20 {
        let path = format!("/backup{number}");
        db.checkpoint(&path).unwrap();
        assert_eq!(reserve_bytes(), before);
        assert_eq!(open(&disk.directory(Path::new(&path)).unwrap()).get("key").unwrap().unwrap(), "value");
    }
    db.compact(db.delete("key").unwrap()).unwrap();
}

#[test]
fn a_commit_larger_than_the_free_space_fails_alone() {
    for limit in [MemoryDisk::set_room, MemoryDisk::set_quota] {
        let (disk, db) = fresh();
        db.put("a", "1").unwrap();
        settle(&db);
        limit(&disk, 1 << 20);
        assert!(matches!(db.put("large", vec![1; 1100 << 10]), Err(Error::Full(_))));
        assert_eq!(db.put("fits", vec![1; 700 << 10]).unwrap(), 2);
        assert_eq!(db.delete("a").unwrap(), 3);
        let recovered = open(&disk.crash(1));
        assert_eq!((recovered.revision(), recovered.get("large").unwrap()), (3, None));
        disk.fail_next_sync();
        for _ in 0..2 {
            assert!(matches!(db.put("a", "2"), Err(Error::Io { .. })), "a failed sync stops the log");
        }
    }
}

#[test]
fn a_tick_alone_keeps_the_reserve_and_the_next_segments() {
    let disk = MemoryDisk::new();
    let db = open_scaled(&disk, None);
    fill(&db, [0; 150]);
    db.compact(db.revision()).unwrap();
    settle(&db);
    assert!(disk.files(".seg").len() > 8);
    let engine = &db.sequencer().engine;
    assert_eq!((0..10).position(|_| engine.tick()), Some(5));
    settle(&db);
    assert_eq!(disk.files(".seg").len(), 3);
    assert_eq!(disk.open("RESERVE").unwrap().len().unwrap(), 128 * MIB as u64);
}

/// Loads rows whose keys alone exceed the slack of an idle store.
fn load_rows(db: &Db) {
    for batch in 0..20u32 {
        put_all(db, (batch * 500..(batch + 1) * 500).map(|row| (row.to_be_bytes().repeat(125), [1; 200])));
        settle(db);
    }
}

#[test]
#[ignore = "slow"]
fn short_runs_reclaim_space() {
    for (keep_revisions, crashes) in [(None, false), (None, true), (Some(0), false)] {
        let mut disk = MemoryDisk::new();
        load_rows(&open_scaled(&disk, None));
        let db = open_scaled(&disk, keep_revisions);
        db.sequencer().engine.request_flush();
        db.put("last", "").unwrap();
        let revision = db.delete_range(..).unwrap();
        if keep_revisions.is_none() {
            db.compact(revision).unwrap();
        }
        if crashes {
            // The manifest then has the compaction, and the tables lack the deletions.
            while !matches!(db.upkeep_step(1 << 20).unwrap(), crate::engine::Work::Flushed(_)) {}
            disk = disk.crash(1);
        }
        db.close().unwrap();
        open_scaled(&disk, keep_revisions).close().unwrap();
        let bytes = disk.used_bytes().unwrap();
        assert!(bytes < 3 << 20, "{keep_revisions:?}, {crashes}: {bytes}");
    }
}

#[test]
fn one_call_reclaims_space() {
    let db = open_scaled(&MemoryDisk::new(), None);
    load_rows(&db);
    db.reclaim_space().unwrap();
    assert_eq!(db.compacted(), 0);
    db.transact(|transaction| transaction.retain(.., |key, _| key[3] == 0)).unwrap();
    db.compact(db.revision()).unwrap();
    db.reclaim_space().unwrap();
    assert!(db.directory_bytes().unwrap() < 3 << 20, "{:?}", db.stats());
    assert_eq!(db.stats().table_versions, 40);
    assert!(db.range(..).map(|pair| pair.unwrap().1).eq([&[1; 200][..]; 40]));
}

#[test]
fn reclaiming_ends_beside_a_writer() {
    let options = DbOptions { threads: true, keep_revisions: Some(0), ..small() };
    let db = open_with(&MemoryDisk::new(), options);
    let put = || db.put([db.revision() as u8], [1; 500]).unwrap();
    (0..500).for_each(|_| _ = put());
    std::thread::scope(|scope| {
        let reclaiming = scope.spawn(|| (0..10).for_each(|_| db.reclaim_space().unwrap()));
        while !reclaiming.is_finished() {
            put();
        }
    });
    assert!(db.range(..).map(|pair| pair.unwrap().1).eq([&[1; 500][..]; 256]));
    db.close().unwrap();
}

#[test]
#[ignore = "slow"]
fn tombstones_that_a_transaction_held_go_without_another_write() {
    for crashes in [false, true] {
        let disk = MemoryDisk::new();
        let db = open_scaled(&disk, None);
        load_rows(&db);
        let mut transaction = db.begin();
        transaction.put([0; 500], "");
        db.compact(db.delete_range(..).unwrap()).unwrap();
        assert_shrinks_to(&db, 300);
        db.reclaim_space().unwrap();
        assert_eq!(db.stats().table_versions, 10_000);
        assert!(matches!(transaction.commit(), Err(Error::Conflict)));
        let db = if crashes { open_scaled(&disk.crash(1), None) } else { db };
        assert_shrinks_to(&db, 0);
        assert_eq!(db.stats().table_versions, 0);
    }
}
