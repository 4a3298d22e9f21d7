//! The history of one key. The randomized tests are in `histories`.

use super::{open, settle, unthreaded};
use crate::db::{Db, KeyVersion};
use crate::disk::MemoryDisk;
use crate::disk::observed::ObservedDisk;
use crate::error::Result;
use std::sync::Arc;

fn revisions(history: impl Iterator<Item = Result<KeyVersion>>) -> Vec<i64> {
    history.map(|version| version.unwrap().revision).collect()
}

#[test]
fn listing_nine_versions_reads_little_more_than_their_values() {
    let (memory, options) = (MemoryDisk::new(), unthreaded());
    let db = Db::open_on(Arc::new(ObservedDisk::over(&memory)), options.clone()).unwrap();
    for revision in 1..=90u8 {
        let mut transaction = db.begin();
        (0..100).for_each(|key| transaction.put([key, revision], [revision; 1000]));
        if revision % 10 == 0 {
            transaction.put("2", [revision; 1000]);
        }
        transaction.commit().unwrap();
    }
    db.close().unwrap();
    for is_forward in [true, false] {
        let disk = ObservedDisk::over(&memory);
        let db = Db::open_on(Arc::new(disk.clone()), options.clone()).unwrap();
        let reads = disk.reads_during(|| {
            let mut history = db.history("2");
            for at in 1..=9 {
                let (got, at) =
                    if is_forward { (history.next(), at) } else { (history.next_back(), 10 - at) };
                let value = Some(vec![10 * at as u8; 1000].into());
                assert_eq!(got.unwrap().unwrap(), KeyVersion { revision: 10 * at, value, version: at });
            }
            assert!(history.next().is_none());
        });
        assert!(reads.calls <= 12 && reads.bytes < 32 << 10, "{reads:?} of a log of 9 MB");
    }
}

#[test]
fn each_handle_lists_the_versions_of_its_keyspace_and_revision() {
    let db = open(&MemoryDisk::new());
    let named = db.keyspace("named").unwrap();
    assert_eq!(db.history("a").count(), 0);
    for _ in 0..3 {
        db.put("a", "default").unwrap();
        named.put("a", "named").unwrap();
    }
    let snapshot = db.snapshot();
    named.delete_range(..).unwrap();
    assert_eq!(revisions(db.history("a")), [1, 3, 5]);
    assert_eq!(revisions(named.history("a").rev()), [7, 6, 4, 2]);
    assert_eq!(revisions(named.history("a").step_by(2)), [2, 6]);
    assert_eq!(revisions(snapshot.history_in(&named, "a")), [2, 4, 6]);
    db.compact(7).unwrap();
    assert_eq!(revisions(db.history("a")), [5], "the value at the compaction revision");
    assert_eq!(named.history("a").count(), 0, "the key has none then");
    assert_eq!(revisions(snapshot.history_in(&named, "a")), [6], "the value that the snapshot sees");
}

#[test]
fn an_open_history_keeps_its_values_through_a_compaction() {
    let db = open(&MemoryDisk::new());
    let write = |from: u8| {
        for value in from..from + 100 {
            db.put("a", [value; 3000]).unwrap();
            settle(&db);
        }
    };
    write(0);
    let history = db.history("a");
    for _ in 0..2 {
        write(100);
        db.compact(db.revision()).unwrap();
        db.reclaim_space().unwrap();
    }
    assert!(db.stats().segments_released > 10, "{:?}", db.stats());
    assert!(
        history.map(|version| version.unwrap().value.unwrap()).eq((0..100).map(|value| vec![value; 3000]))
    );
}
