//! Deletions that are large enough for a memtable of their own. Their memory is tested in `costs`.

use std::time::Duration;

use super::{damages, fresh_with_cuts, open, settle, submit};
use crate::db::Db;
use crate::disk::MemoryDisk;

/// More than a scan or a flush takes from a memtable at once.
const ROWS: u16 = 600;
const NAMES: [&str; 3] = ["a", "b", "c"];

/// Checks a store that has loaded all keyspaces at revision 1, and may have deleted `b` at 2.
fn check(db: &Db, place: &str) {
    for revision in 1..=db.revision() {
        let snapshot = db.snapshot_at(revision).unwrap();
        for name in NAMES {
            let keyspace = db.keyspace(name).unwrap();
            let rows = if (name, revision) == ("b", 2) { 0 } else { ROWS };
            let keys = snapshot.keys_in(&keyspace, ..).rev().map(Result::unwrap);
            assert!(keys.eq((0..rows).rev().map(|row| row.to_be_bytes().to_vec())), "{place}: {name}");
            assert_eq!(snapshot.count_in(&keyspace, ..).unwrap(), u64::from(rows), "{place}: {name}");
        }
    }
    let deleted = db.keyspace("b").unwrap();
    let revisions = deleted.history(300u16.to_be_bytes()).map(|version| version.unwrap().revision);
    assert!(revisions.eq(1..=db.revision()), "{place}");
    let changes = deleted.changes_after(1).unwrap().next_within(Duration::ZERO).unwrap();
    assert_eq!(changes.map(|changes| changes.keys.len()), (db.revision() == 2).then_some(ROWS.into()));
}

#[test]
#[ignore = "slow"]
fn a_power_cut_leaves_all_of_a_deleted_keyspace_or_none() {
    let (mut lost, mut replayed, mut flushed) = (0, 0, 0);
    for seed in 0..6 {
        let (disk, db) = fresh_with_cuts(seed);
        let mut transaction = db.begin();
        for keyspace in NAMES.map(|name| db.keyspace(name).unwrap()) {
            (0..ROWS).for_each(|row| transaction.put_in(&keyspace, row.to_be_bytes(), "v"));
        }
        disk.acknowledge(transaction.commit().unwrap().cast_unsigned());
        if seed % 2 == 0 {
            settle(&db);
        }
        disk.take_images();
        disk.acknowledge(db.keyspace("b").unwrap().delete_range(..).unwrap().cast_unsigned());
        check(&db, "before the flush");
        db.close().unwrap();
        for image in disk.take_images() {
            let (found, place) = (open(&image.disk), format!("seed {seed}, {}", image.operation));
            assert!(found.revision().cast_unsigned() >= image.acked, "{place}");
            check(&found, &place);
            match (found.revision(), found.stats().memtable_bytes) {
                (1, _) => lost += 1,
                (_, 0) => flushed += 1,
                _ => replayed += 1,
            }
            found.close().unwrap();
            assert_eq!(damages(&image.disk), [""; 0], "{place}");
        }
    }
    assert!(lost > 0 && replayed > 0 && flushed > 0, "{lost} lost, {replayed} replayed, {flushed} flushed");
}

#[test]
fn a_key_starts_again_after_the_tombstones_of_a_large_deletion_are_compacted() {
    let db = open(&MemoryDisk::new());
    (0..20).for_each(|key| _ = db.put([key], "old").unwrap());
    db.compact(db.delete_range(..).unwrap()).unwrap();
    db.reclaim_space().unwrap();
    assert_eq!(db.stats().table_versions, 0);
    // A commit that is not applied yet makes the next one consult the recent changes.
    submit(&db, "other", "").unwrap();
    db.put([19], "new").unwrap();
    assert_eq!(db.history([19]).next().unwrap().unwrap().version, 1);
    assert_eq!(db.snapshot().count(..).unwrap(), 2);
}
