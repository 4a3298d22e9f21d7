//! Commits without a sync: visible at once, and after a crash a complete prefix that includes the last sync.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::{damages, fresh, fresh_with_cuts, open, small};
use crate::db::threads::now;
use crate::db::{Db, DbOptions};
use crate::disk::MemoryDisk;
use crate::disk::cut::Dice;
use crate::error::Error;

const DEADLINE: Duration = Duration::from_secs(60);

#[test]
fn every_kind_of_write_is_visible_without_a_sync() {
    let (disk, db) = fresh();
    db.keyspace("named").unwrap().put("a", "raises the format").unwrap();
    let (unsynced, mut feed, syncs) = (db.unsynced(), db.changes_after(1).unwrap(), disk.syncs());
    let mut loser = unsynced.begin();
    loser.put("a", "lost");
    unsynced.put("a", [1; 500]).unwrap();
    assert_eq!(db.get("a").unwrap().unwrap(), [1; 500][..]);
    assert_eq!(feed.next_within(Duration::ZERO).unwrap().unwrap().revision, 2);
    assert!(matches!(loser.commit(), Err(Error::Conflict)));
    unsynced.compare_and_swap("b", None, Some(b"2")).unwrap().unwrap();
    let mut submitted = unsynced.begin();
    submitted.delete("a");
    assert_eq!(submitted.submit().unwrap().revision(), db.revision());
    unsynced.delete_range(..).unwrap();
    unsynced.keyspace("named").unwrap().delete("a").unwrap();
    assert_eq!((db.revision(), db.keys(..).count(), disk.syncs()), (6, 0, syncs));
    assert_eq!(open(&disk.crash(0)).revision(), 1);
}

#[test]
fn each_documented_call_makes_them_durable() {
    let calls: [fn(&Db); 6] = [
        |db| _ = db.transact(|transaction| transaction.get("a")).unwrap(),
        |db| assert_eq!(db.sync().unwrap(), 1),
        |db| _ = db.put("b", "2").unwrap(),
        |db| _ = db.delete("missing").unwrap(),
        |db| db.checkpoint("copy").unwrap(),
        |db| _ = db.upkeep_step(1).unwrap(),
    ];
    for call in calls {
        let (disk, db) = fresh();
        db.unsynced().put("a", "1").unwrap();
        call(&db);
        assert_eq!(open(&disk.crash(0)).get("a").unwrap().unwrap(), "1");
        db.unsynced().put("a", "closed").unwrap();
        drop(db);
        assert_eq!(open(&disk.crash(0)).get("a").unwrap().unwrap(), "closed");
    }
}

#[test]
fn a_failed_background_sync_is_reported() {
    let disk = MemoryDisk::new();
    let db = open(&disk).unsynced();
    db.put("a", "1").unwrap();
    db.sync().unwrap();
    db.put("a", "2").unwrap();
    disk.fail_next_sync();
    db.upkeep_step(1).unwrap_err();
    for error in [db.sync().unwrap_err(), db.put("a", "3").unwrap_err(), db.close().unwrap_err()] {
        assert!(matches!(error, Error::Io { .. }), "{error}");
    }
}

#[test]
fn a_full_disk_rejects_a_commit_instead_of_failing_the_sync() {
    let disk = MemoryDisk::new();
    let db = open(&disk).unsynced();
    super::settle(&db);
    disk.set_room(300 << 10);
    let error = (0..1000).find_map(|_| db.put("a", [1; 5000]).err()).unwrap();
    assert!(matches!(error, Error::Full(_)), "{error}");
    assert!(db.revision() > 20);
    assert_eq!(db.sync().unwrap(), open(&disk.crash(0)).revision());
}

#[test]
fn synced_and_unsynced_threads_lose_no_update_and_maintenance_syncs() {
    let disk = MemoryDisk::new();
    let db = Db::open_on(Arc::new(disk.clone()), DbOptions { threads: true, ..small() }).unwrap();
    let mut feed = db.changes_after(0).unwrap();
    std::thread::scope(|scope| {
        for db in [db.clone(), db.unsynced(), db.unsynced()] {
            scope.spawn(move || {
                for _ in 0..200 {
                    let len = db.transact(|transaction| {
                        let len = transaction.get("a")?.unwrap_or_default().len() + 1;
                        transaction.put("a", vec![0; len]);
                        Ok::<_, Error>(len)
                    });
                    assert!(db.get("a").unwrap().unwrap().len() >= len.unwrap());
                }
            });
        }
        for len in 1..=600 {
            assert_eq!(feed.next_within(DEADLINE).unwrap().unwrap().keys[0].value, Some(vec![0; len].into()));
        }
    });
    let (revision, began) = (db.unsynced().put("last", "").unwrap(), now());
    while open(&disk.crash(0)).revision() < revision {
        assert!(now() - began < DEADLINE, "maintenance did not sync");
    }
}

#[test]
fn the_background_step_does_not_wait_for_the_log() {
    let disk = MemoryDisk::new();
    let db = Db::open_on(Arc::new(disk.clone()), DbOptions { keep_revisions: Some(0), ..small() }).unwrap();
    super::settle(&db);
    (0..1000).for_each(|_| _ = db.unsynced().put("a", "").unwrap());
    let (revision, durable) = (db.revision(), db.sequencer().engine.log().durable());
    db.sequencer().background_step().unwrap();
    assert_eq!((db.sequencer().engine.log().durable(), db.compacted()), (durable, 0));
    db.sync().unwrap();
    assert_eq!(open(&disk.crash(0)).compacted(), revision);
}

#[test]
fn automatic_compactions_leave_time_for_merges() {
    let options = DbOptions { threads: false, keep_revisions: Some(0), ..DbOptions::default() };
    let db = Db::open_on(Arc::new(MemoryDisk::new()), options).unwrap().unsynced();
    let mut tables_max = 0;
    for step in 0..24u16 {
        (0..1000u16).for_each(|key| _ = db.put((key % 100).to_be_bytes(), step.to_be_bytes()).unwrap());
        db.upkeep_step(1 << 20).unwrap();
        tables_max = tables_max.max(db.stats().tables);
    }
    assert!(tables_max <= 8 && db.stats().merges > 0, "{tables_max} tables; {:?}", db.stats());
    assert!(db.compacted() >= 18_000, "compacted at {}", db.compacted());
}

#[test]
fn crash_images_have_complete_commits_up_to_the_last_sync_at_least() {
    let wanted = tiers::cases(300);
    let (mut images, mut behind, mut merges, mut seed) = (0, 0, 0, 0);
    while images < wanted {
        seed += 1;
        let (disk, db) = fresh_with_cuts(seed);
        let mut dice = Dice(seed);
        let mut states = vec![BTreeMap::<Bytes, Bytes>::new()];
        for revision in 1..=250u8 {
            let is_synced = dice.below(20) == 0;
            let mut transaction = if is_synced { db.begin() } else { db.unsynced().begin() };
            let mut state = states[states.len() - 1].clone();
            let deleted = [dice.below(30) as u8];
            transaction.delete(deleted);
            state.remove(&deleted[..]);
            for _ in 0..=dice.below(3) {
                let (key, value) = (vec![dice.below(30) as u8], vec![revision; dice.below(700) as usize]);
                transaction.put(&key, &value);
                state.insert(key.into(), value.into());
            }
            states.push(state);
            assert_eq!(transaction.commit().unwrap(), i64::from(revision));
            if is_synced {
                disk.acknowledge(revision.into());
            }
            match dice.below(30) {
                0 => disk.acknowledge(db.sync().unwrap().cast_unsigned()),
                1 => db.compact(revision.into()).unwrap(),
                2..5 => _ = db.upkeep_step(20_000).unwrap(),
                // The rest of a step, with commits that came after its sync.
                5..15 => _ = db.sequencer().engine.maintain_step(20_000).unwrap(),
                _ => {}
            }
            for image in disk.take_images() {
                let place = format!("seed {seed}, revision {revision}, {}", image.operation);
                let found = open(&image.disk);
                let latest = found.revision();
                assert!(latest >= image.acked.cast_signed().max(found.compacted()), "{place}: at {latest}");
                for at in [found.compacted(), latest] {
                    let pairs = found.snapshot_at(at).unwrap().range(..).map(Result::unwrap);
                    assert!(pairs.eq(states[at as usize].clone()), "{place}: wrong keys at {at}");
                }
                assert_eq!(found.put("next", "").unwrap(), latest + 1, "{place}");
                found.close().unwrap();
                assert_eq!(damages(&image.disk), [""; 0], "{place}");
                images += 1;
                behind += u64::from(latest + 1 < revision.into());
            }
        }
        merges += db.stats().merges;
    }
    println!("{images} images of unsynced commits, of which {behind} lost some; {merges} merges");
    assert!(behind > images / 10 && merges > 0);
}
