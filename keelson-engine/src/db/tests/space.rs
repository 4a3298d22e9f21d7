//! The size of the directory and the number of its files follow the data.

use std::path::Path;
use std::sync::Arc;

use super::{open, open_on, settle, small};
use crate::db::Db;
use crate::disk::cut::CutDisk;
use crate::disk::{Disk, MemoryDisk};

fn segments(disk: &MemoryDisk) -> Vec<String> {
    disk.list().unwrap().into_iter().filter(|name| name.ends_with(".seg")).collect()
}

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
    let db = Db::open_on(Arc::new(disk.clone()), options).unwrap();
    db.put("large", vec![1; 100_000]).unwrap();
    let preallocated_after = |backups| {
        for _ in 0..backups {
            back_up(&db, &disk);
            settle(&db);
        }
        let is_full = |name: &String| disk.open(name).unwrap().len().unwrap() == 2 << 20;
        (segments(&disk).into_iter().filter(is_full).collect::<Vec<_>>(), db.directory_bytes().unwrap())
    };
    let (before, after) = (preallocated_after(3), preallocated_after(20));
    assert_eq!((before.0.len(), &before.0), (2, &after.0));
    assert!(after.1 < before.1 + 20 * 6000, "{before:?} {after:?}");
}

#[test]
fn untrimmed_segments_shrink_once_no_other_store_shares_them() {
    let disk = MemoryDisk::new();
    let db = open(&disk);
    (0..5).for_each(|_| back_up(&db, &disk));
    settle(&db);
    let trimmed = db.directory_bytes().unwrap();
    drop(db);
    let other = disk.make_directory(Path::new("/other")).unwrap();
    for name in &segments(&disk)[..5] {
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
fn trimming_and_reusing_segments_survives_power_cuts() {
    for seed in 0..4 {
        let memory = MemoryDisk::new();
        let disk = CutDisk::new(memory.clone(), seed);
        let db = open_on(Arc::new(disk.clone()));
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
    let disk = MemoryDisk::new();
    let db = open(&disk);
    back_up(&db, &disk);
    for offset in [20, 4096 + 20] {
        let image = disk.crash(1);
        image.flip_bit(crate::log::LOG_END, offset, 0);
        assert_eq!(open(&image).revision(), 1);
    }
}

#[test]
fn small_segments_runs_and_tables_are_merged() {
    let (disk, mut options) = (MemoryDisk::new(), small());
    (options.engine.log.segment_bytes, options.engine.table_bytes) = (1 << 20, 1 << 20);
    let db = Db::open_on(Arc::new(disk.clone()), options).unwrap();
    for _ in 0..600 {
        back_up(&db, &disk);
        db.compact(db.revision()).unwrap();
        settle(&db);
        assert!(disk.list().unwrap().len() <= 100, "{:?}", disk.list());
    }
    assert_eq!(db.snapshot().range(..).filter(|row| row.as_ref().unwrap().1 == [7; 100][..]).count(), 600);
}
