//! Commits: durable when they return, shared syncs, exact restarts.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{fresh, fresh_with_cuts, open, settle, small};
use crate::db::{Db, DbOptions};
use crate::disk::MemoryDisk;
use crate::disk::observed::ObservedDisk;
use crate::engine::Engine;
use crate::error::Error;

#[test]
fn each_change_is_a_revision_and_all_of_them_are_there_after_a_restart() {
    let (disk, db) = fresh();
    assert_eq!((db.revision(), db.get("a").unwrap()), (0, None));
    let long = "long ".repeat(100);
    assert_eq!(db.put("a", "1").unwrap(), 1);
    assert_eq!(db.put("a", &long).unwrap(), 2);
    assert_eq!(db.delete("b").unwrap(), 2, "to delete nothing changes nothing");
    assert_eq!(db.delete("a").unwrap(), 3);
    assert_eq!(db.put("a", "4").unwrap(), 4);
    let check = |db: &Db| {
        let at = |revision: i64| db.snapshot_at(revision).unwrap();
        for (revision, want) in [(0, None), (1, Some("1")), (2, Some(&long[..])), (3, None), (4, Some("4"))] {
            assert_eq!(at(revision).get("a").unwrap().as_deref(), want.map(str::as_bytes), "at {revision}");
            assert_eq!(at(revision).count(..).unwrap(), u64::from(want.is_some()), "at {revision}");
        }
        let short = |revision: i64| {
            at(revision).meta("a").unwrap().map(|meta| (meta.create, meta.modified.main, meta.version))
        };
        assert_eq!((short(2), short(3), short(4)), (Some((1, 2, 2)), None, Some((4, 4, 1))));
        let future = db.snapshot_at(5).unwrap_err();
        assert!(matches!(future, Error::Future { asked: 5, latest: 4 }), "{future}");
    };
    check(&db);
    drop(db);
    let db = open(&disk);
    check(&db);
    settle(&db);
    check(&db);
}

#[test]
#[ignore = "slow"]
fn every_image_of_a_power_cut_has_what_was_acknowledged_and_no_gap() {
    let (mut images, mut ahead, mut flushed) = (0, 0, 0);
    for seed in 0..6 {
        let (disk, db) = fresh_with_cuts(seed);
        for revision in 1..=400i64 {
            // Each value contains its revision, so the test can check that a prefix of the commits survived.
            let key = format!("{:02}", revision % 37);
            let value = format!("{revision} {}", "x".repeat(revision as usize * 7 % 900));
            assert_eq!(db.put(key, value).unwrap(), revision);
            disk.acknowledge(revision.cast_unsigned());
            if revision % 3 == 0 {
                db.upkeep_step(20_000).unwrap();
            }
        }
        flushed += db.stats().flushes;
        for image in disk.take_images().into_iter().step_by(5) {
            let found = open(&image.disk);
            let latest = found.revision();
            assert!(latest >= image.acked.cast_signed(), "{}: {latest} < {}", image.operation, image.acked);
            for revision in (latest - 36).max(1)..=latest {
                let value = found.get(format!("{:02}", revision % 37)).unwrap().expect("it was put");
                assert!(
                    value.starts_with(format!("{revision} ").as_bytes()),
                    "{}: {revision}",
                    image.operation
                );
            }
            images += 1;
            ahead += u64::from(latest > image.acked.cast_signed());
        }
    }
    assert!(images > 200 && ahead > 50 && flushed > 10, "{images} images, {ahead} ahead, {flushed} flushes");
}

#[test]
fn many_writers_share_syncs_with_and_without_threads() {
    const WRITERS: u64 = 16;
    const PUTS: u64 = 20;
    for threads in [false, true] {
        let disk = ObservedDisk { sync_delay: Duration::from_millis(5), ..ObservedDisk::default() };
        let syncs = Arc::clone(&disk.syncs);
        let db = Db::open_on(Arc::new(disk), DbOptions { threads, ..DbOptions::default() }).unwrap();
        let before = syncs.load(Ordering::Relaxed);
        std::thread::scope(|scope| {
            for writer in 0..WRITERS {
                let db = db.clone();
                scope.spawn(move || {
                    for put in 0..PUTS {
                        let revision = db.put(format!("{writer}"), format!("{put}")).unwrap();
                        assert!(db.revision() >= revision, "what was acknowledged can be read");
                        assert_eq!(db.get(format!("{writer}")).unwrap().unwrap(), format!("{put}"));
                    }
                });
            }
        });
        assert_eq!(db.revision().cast_unsigned(), WRITERS * PUTS);
        let syncs = syncs.load(Ordering::Relaxed) - before;
        assert!(syncs < WRITERS * PUTS / 3, "{syncs} syncs, threads: {threads}");
    }
}

#[test]
fn threads_keep_a_store_on_real_files_small_and_end_with_its_last_handle() {
    let directory = tempfile::tempdir().unwrap();
    let options = DbOptions { threads: true, ..small() };
    let db = Db::open(directory.path().join("store"), options.clone()).unwrap();
    for revision in 1..=600i64 {
        db.put(format!("{}", revision % 10), "y".repeat(300)).unwrap();
    }
    std::thread::scope(|scope| {
        let waited = scope.spawn(|| db.wait_for(601, Duration::from_secs(60)));
        assert!(!db.wait_for(602, Duration::from_millis(1)).unwrap());
        db.put("last", "one").unwrap();
        assert!(waited.join().unwrap().unwrap());
    });
    let mut polls = 0..3000;
    while db.stats().flushes == 0 {
        assert!(polls.next().is_some(), "no flush within a minute");
        std::thread::sleep(Duration::from_millis(20));
    }
    let snapshot = db.snapshot();
    drop(db);
    let busy = Db::open(directory.path().join("store"), options.clone()).unwrap_err();
    assert!(matches!(busy, Error::Refused(_)), "a snapshot is a handle too: {busy}");
    drop(snapshot);
    let db = Db::open(directory.path().join("store"), options).unwrap();
    assert_eq!((db.revision(), db.snapshot().count(..).unwrap()), (601, 11));
    assert!(db.take_troubles().is_empty());
}

#[test]
fn after_a_failed_sync_nothing_is_accepted_and_what_was_acknowledged_is_kept() {
    for threads in [false, true] {
        let disk = MemoryDisk::new();
        let db = Db::open_on(Arc::new(disk.clone()), DbOptions { threads, ..DbOptions::default() }).unwrap();
        db.put("a", "1").unwrap();
        // With threads, background maintenance may hit the failure first.
        disk.fail_writes(true);
        assert!(matches!(db.put("a", "2"), Err(Error::Io { .. })));
        disk.fail_writes(false);
        assert!(matches!(db.put("a", "3"), Err(Error::Io { .. })));
        db.wait_for(2, Duration::from_secs(60)).unwrap_err();
        assert_eq!(db.get("a").unwrap().unwrap(), "1", "readers see what is durable");
        drop(db);
        let value = open(&disk.crash(1)).get("a").unwrap().unwrap();
        assert!(value == "1" || value == "2", "{value:?}");
    }
}

#[test]
fn a_full_disk_takes_deletions_and_then_more() {
    let (disk, db) = fresh();
    settle(&db);
    disk.set_room(300 << 10);
    let mut key = 0;
    let error = loop {
        key += 1;
        if let Err(error) = db.put(format!("{key}"), "z".repeat(3000)) {
            break error;
        }
        // Maintenance may fail on the full disk. The store reports that by rejecting puts.
        let _ = db.upkeep_step(1 << 20);
    };
    assert!(matches!(error, Error::Full(_)) && key > 20, "{error} at {key}");
    assert_eq!(db.get("1").unwrap().unwrap().len(), 3000);
    db.delete("1").unwrap();
    drop(db);
    let db = open(&disk);
    assert_eq!((db.get("1").unwrap(), db.snapshot().count(..).unwrap()), (None, key - 2));
}

#[test]
fn a_store_of_somebody_else_is_refused() {
    let disk = MemoryDisk::new();
    let engine = Engine::open(Arc::new(disk.clone()), small().engine).unwrap().engine;
    let record = super::super::effects::record(1, "a raft entry".into());
    engine.log().append([record]).unwrap();
    engine.log().commit_step().unwrap();
    drop(engine);
    let error = Db::open_on(Arc::new(disk), small()).unwrap_err();
    assert!(matches!(error, Error::Refused(_)), "{error}");
}
