//! Checkpoints share files with their store, and both can then change independently.

use std::path::Path;

use super::{fresh, fresh_with_cuts, open, settle, small};
use crate::db::{Db, DbOptions};
use crate::disk::observed::ObservedDisk;
use crate::disk::{Disk, MemoryDisk, sharing};
use crate::error::Error;

fn value(revision: i64) -> String {
    format!("{revision} {}", "v".repeat(200 + revision as usize * 31 % 700))
}

/// Writes `count` revisions to twenty keys in turn. Each value encodes its revision.
fn write(db: &Db, count: i64) {
    for _ in 0..count {
        let revision = db.revision() + 1;
        assert_eq!(db.put(format!("{}", revision % 20), value(revision)).unwrap(), revision);
        db.upkeep_step(100_000).unwrap();
    }
}

/// Checks all twenty keys at the latest revision and at the oldest retained one.
fn check(db: &Db) {
    let latest = db.revision();
    for at in [latest, db.compacted().max(20)] {
        let snapshot = db.snapshot_at(at).unwrap();
        for revision in at - 19..=at {
            let got = snapshot.get(format!("{}", revision % 20)).unwrap();
            assert_eq!(got.unwrap(), value(revision), "revision {revision} at {at}");
        }
    }
}

/// Overwrites and compacts until all earlier data is dead and its files have been reused.
fn churn(db: &Db) {
    for _ in 0..4 {
        write(db, 150);
        db.compact(db.revision() - 20).unwrap();
        settle(db);
    }
}

#[test]
fn a_checkpoint_stays_as_it_was_while_the_store_goes_on_and_the_other_way_round() {
    let (disk, db) = fresh();
    write(&db, 300);
    db.compact(250).unwrap();
    write(&db, 7);
    let path = Path::new("/backup");
    db.checkpoint(path).unwrap();
    assert!(matches!(db.checkpoint(path), Err(Error::Io { .. })), "there is one already");
    let copy_disk = disk.directory(path).unwrap();
    let shared = |disk: &MemoryDisk| {
        let links = |name: &String| disk.open(name).unwrap().links().unwrap();
        disk.list().unwrap().iter().filter(|name| links(name) > 1).count()
    };
    assert!(shared(&disk) > 3, "{} files are shared", shared(&disk));
    let released = db.stats().segments_released;
    churn(&db);
    assert!(db.stats().segments_released > released + 5);
    check(&db);
    let copy = open(&copy_disk);
    assert_eq!((copy.revision(), copy.compacted()), (307, 250));
    check(&copy);
    let mut feed = copy.changes_after(250).unwrap();
    assert_eq!(
        feed.next_within(std::time::Duration::ZERO).unwrap().unwrap().keys[0].value.as_deref(),
        Some(value(251).as_bytes())
    );
    // From here on the stores diverge, while they still share files.
    db.checkpoint(Path::new("/second")).unwrap();
    let second = open(&disk.directory(Path::new("/second")).unwrap());
    let before = db.revision();
    churn(&second);
    churn(&copy);
    assert_eq!(db.revision(), before);
    for (store, disk) in [(db, &disk), (copy, &copy_disk)] {
        check(&store);
        settle(&store);
        drop(store);
        check(&open(disk));
    }
    assert_eq!(shared(&disk), 0, "both have given up what they shared");
}

#[test]
#[ignore = "slow"]
fn a_power_cut_during_a_checkpoint_leaves_the_store_and_a_whole_checkpoint_or_none() {
    let (mut whole, mut none, mut originals) = (0, 0, 0);
    for seed in 0..25 {
        let (disk, db) = fresh_with_cuts(seed);
        write(&db, 100 + seed.cast_signed());
        disk.take_images();
        let latest = db.revision();
        db.checkpoint(Path::new("/backup")).unwrap();
        for image in disk.take_images() {
            if image.path.is_none() {
                originals += 1;
            } else if image.disk.list().unwrap().iter().any(|name| name == "CURRENT") {
                whole += 1;
            } else {
                none += 1;
                continue;
            }
            let found = open(&image.disk);
            assert_eq!(found.revision(), latest, "{}", image.operation);
            check(&found);
        }
    }
    assert!(whole > 5 && none > 20 && originals > 20, "{whole} whole, {none} none, {originals} originals");
}

#[test]
fn on_real_files_a_checkpoint_is_links_and_opens_beside_the_store() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let options = DbOptions { threads: true, ..small() };
    let db = Db::open(path("store"), options.clone()).unwrap();
    write(&db, 400);
    let written = db.stats().db_size_bytes;
    std::thread::scope(|scope| {
        // Checkpoints must succeed under concurrent writes.
        scope.spawn(|| write(&db, 300));
        for number in 0..5 {
            let before = db.revision();
            db.checkpoint(path(&format!("backup {number}"))).unwrap();
            let copy = Db::open(path(&format!("backup {number}")), options.clone()).unwrap();
            assert!(copy.revision() >= before, "{} at {before}", copy.revision());
            check(&copy);
            write(&copy, 100);
            check(&copy);
        }
    });
    assert!(written > 200_000);
    settle(&db);
    check(&db);
    assert!(matches!(db.checkpoint(path("store")), Err(Error::Io { .. })), "a store is there");
    assert_eq!(db.revision(), 700);
}

#[test]
fn without_hard_links_no_file_is_lost_to_reclamation_or_reuse() {
    let disk = MemoryDisk::new();
    let db = open(&ObservedDisk::over(&disk));
    write(&db, 300);
    db.checkpoint("/copied").unwrap();
    let held = db.sequencer().engine.hold_checkpoint(Path::new("/held")).unwrap();
    let written = disk.directory(Path::new("/held")).unwrap().list().unwrap();
    assert!(
        held.files().iter().all(|file| written.contains(&file.name) == file.content.is_none()),
        "{written:?}"
    );
    let released = db.stats().segments_released;
    churn(&db);
    assert!(db.stats().segments_released > released + 5);
    let read = MemoryDisk::new();
    for file in held.files() {
        sharing::copy(&*held.open(&file.name).unwrap(), file.bytes, &read, &file.name).unwrap();
    }
    for disk in [read, disk.directory(Path::new("/copied")).unwrap()] {
        let copy = open(&disk);
        assert_eq!(copy.revision(), 300);
        check(&copy);
        churn(&copy);
        check(&copy);
    }
}
