//! Reads at past revisions, compaction and the space that it reclaims, and change feeds.

use std::time::Duration;

use super::{fresh, open, open_with, settle, small};
use crate::db::{Change, DbOptions};
use crate::disk::MemoryDisk;
use crate::error::Error;

#[test]
fn what_is_compacted_cannot_be_read_and_gives_its_space_back_after_a_restart_too() {
    let (disk, db) = fresh();
    let value = |revision: i64| format!("{revision} {}", "v".repeat(500));
    for revision in 1..=1000i64 {
        db.put(format!("{}", revision % 20), value(revision)).unwrap();
        db.upkeep_step(1 << 20).unwrap();
    }
    settle(&db);
    let before = db.stats().db_size_bytes;
    let old = db.snapshot_at(500).unwrap();
    let mut under_way = db.begin();
    under_way.put("0", "later");
    assert!(matches!(db.compact(1001), Err(Error::Future { asked: 1001, latest: 1000 })));
    db.compact(990).unwrap();
    db.compact(10).unwrap();
    assert_eq!(db.compacted(), 990, "it never goes back");
    settle(&db);
    assert_eq!(old.range(..).flatten().count(), 20, "a snapshot that is there goes on");
    assert_eq!(old.get("0").unwrap().unwrap(), value(500));
    assert!(matches!(db.snapshot_at(989), Err(Error::Compacted { oldest: 990 })));
    assert_eq!(under_way.commit().unwrap(), 1001, "and so does a transaction");
    drop(old);
    for number in 0..200 {
        // Write enough to replace the log's old segments.
        db.put(format!("{}", number % 20), value(number)).unwrap();
        db.upkeep_step(1 << 20).unwrap();
    }
    db.compact(db.revision()).unwrap();
    settle(&db);
    let after = db.stats().db_size_bytes;
    assert!(after * 5 < before, "{before} bytes before, {after} after");
    drop(db);
    let db = open(&disk.crash(7));
    assert_eq!((db.compacted(), db.revision()), (1201, 1201));
    assert_eq!(db.get("19").unwrap().unwrap(), value(199));
}

#[test]
fn upkeep_gives_up_what_need_not_be_kept() {
    let db = open_with(&MemoryDisk::new(), DbOptions { keep_revisions: Some(100), ..small() });
    for revision in 1..=2500 {
        db.put("a", format!("{revision}")).unwrap();
        db.upkeep_step(1 << 20).unwrap();
        let want = if revision < 1100 { 0 } else { (revision - 100) / 1000 * 1000 };
        assert_eq!(db.compacted(), want, "at {revision}");
    }
}

#[test]
fn a_feed_tells_every_change_from_its_revision_on_in_whole_revisions() {
    let (disk, db) = fresh();
    for number in 0..200 {
        let mut transaction = db.begin();
        transaction.put("a", format!("{number}"));
        transaction.put(format!("b{number}"), "b".repeat(300));
        if number % 2 == 1 {
            transaction.delete(format!("b{}", number - 1));
        }
        transaction.commit().unwrap();
        db.upkeep_step(1 << 20).unwrap();
    }
    drop(db);
    let db = open(&disk);
    let (mut first, mut late) = (db.changes_after(0).unwrap(), db.changes_after(150).unwrap());
    for revision in 1..=200i64 {
        let changes = first.next_within(Duration::ZERO).unwrap().unwrap();
        assert_eq!((changes.revision, first.revision()), (revision, revision));
        let change = |key: String, value: Option<String>, version| Change {
            key: key.into(),
            value: value.map(Into::into),
            version,
        };
        let number = revision - 1;
        let mut want = vec![
            change("a".to_owned(), Some(format!("{number}")), revision),
            change(format!("b{number}"), Some("b".repeat(300)), 1),
        ];
        if number % 2 == 1 {
            want.push(change(format!("b{}", number - 1), None, 0));
        }
        want.sort_by(|one, other| one.key.cmp(&other.key));
        assert_eq!(changes.keys, want);
        if revision > 150 {
            assert_eq!(late.next_within(Duration::ZERO).unwrap(), Some(changes));
        }
    }
    assert_eq!(first.next_within(Duration::from_millis(1)).unwrap(), None);
    assert!(matches!(db.changes_after(201), Err(Error::Future { .. })));
}

#[test]
fn a_feed_behind_the_compaction_revision_says_so() {
    let db = open(&MemoryDisk::new());
    for number in 0..10 {
        db.put("a", format!("{number}")).unwrap();
    }
    let (mut behind, mut at) = (db.changes_after(3).unwrap(), db.changes_after(5).unwrap());
    db.compact(5).unwrap();
    settle(&db);
    assert!(matches!(behind.next_within(Duration::ZERO), Err(Error::Compacted { oldest: 5 })));
    assert!(matches!(db.changes_after(4), Err(Error::Compacted { oldest: 5 })));
    assert_eq!(at.next_within(Duration::ZERO).unwrap().unwrap().revision, 6, "the changes after it are kept");
}

#[test]
fn a_feed_wakes_up_with_a_change() {
    let db = open_with(&MemoryDisk::new(), DbOptions::default());
    let mut feed = db.changes_after(0).unwrap();
    std::thread::scope(|scope| {
        let told = scope.spawn(move || {
            let next = || feed.next_within(Duration::from_secs(60)).unwrap().unwrap().revision;
            std::iter::repeat_with(next).take(300).collect::<Vec<_>>()
        });
        for _ in 0..3 {
            scope.spawn(|| {
                (0..100).try_for_each(|number| db.put("a", format!("{number}")).map(drop)).unwrap()
            });
        }
        assert_eq!(told.join().unwrap(), Vec::from_iter(1..=300));
    });
}
