//! Transactions finish beside other writers, and do not block them for ever.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{Scope, scope};
use std::time::Duration;

use super::{open, open_with, settle, small};
use crate::db::threads::now;
use crate::db::{Db, DbOptions, Transaction};
use crate::disk::MemoryDisk;
use crate::error::{Error, Result};
use crate::table::KeyRange;

const DEADLINE: Duration = Duration::from_secs(60);

/// Puts `key` from another thread, and returns once that has finished or waits.
fn interfere<'s>(scope: &'s Scope<'s, '_>, db: &'s Db, key: String) {
    let (writer, began) = (scope.spawn(move || db.put(key, "").unwrap()), now());
    while !writer.is_finished() && db.sequencer().reservations.waiting() == 0 {
        assert!(now() - began < DEADLINE);
        std::thread::yield_now();
    }
}

fn put_from_thread(db: &Db, key: &str) -> Result<i64> {
    scope(|scope| scope.spawn(|| db.put(key, "")).join().unwrap())
}

fn count_rows(transaction: &mut Transaction) {
    let rows = transaction.range(KeyRange::prefix("row/")).count();
    transaction.put("count", rows.to_string());
}

#[test]
fn a_scan_commits_although_a_writer_arrives_during_every_attempt() {
    let (db, mut attempts) = (&open(&MemoryDisk::new()), 0);
    scope(|scope| {
        db.transact(|transaction| {
            attempts += 1;
            count_rows(transaction);
            interfere(scope, db, format!("row/{attempts}"));
            // None of these waits for the reservation.
            db.put("log/own", "")?;
            put_from_thread(db, "log/other")?;
            db.delete_range(KeyRange::prefix("log/"))?;
            db.compare_and_swap("log/nested", None, Some(b""))
        })
    })
    .unwrap()
    .unwrap();
    assert_eq!(db.get("count").unwrap().unwrap(), (attempts - 1).to_string());
    assert_eq!(
        db.snapshot().count(KeyRange::prefix("row/")).unwrap(),
        attempts,
        "the last writer came afterwards"
    );
}

#[test]
fn a_closure_that_reads_other_keys_each_time_commits() {
    let (db, mut attempts) = (&open(&MemoryDisk::new()), 0);
    scope(|scope| {
        db.transact(|transaction| {
            attempts += 1;
            interfere(scope, db, attempts.to_string());
            transaction.put("done", "");
            transaction.get(attempts.to_string())
        })
    })
    .unwrap();
    assert_eq!(db.revision(), attempts + 1);
}

#[test]
#[ignore = "slow"]
fn a_closure_that_invalidates_its_own_reads_gets_an_error() {
    let writers: [fn(&Db, &str) -> Result<i64>; 4] = [
        |db, key| db.put(key, ""),
        |db, key| db.put(key, "").and_then(|_| db.delete_range(..)),
        |db, key| {
            db.transact(|inner| {
                inner.put(key, "");
                Ok(0)
            })
        },
        put_from_thread,
    ];
    for write in writers {
        let db = open(&MemoryDisk::new());
        let result = db.transact(|transaction| {
            count_rows(transaction);
            write(&db, "row/1")
        });
        assert!(result.unwrap_err().to_string().contains("invalidates its own reads"));
        assert_eq!(db.get("count").unwrap(), None);
        put_from_thread(&db, "row/1").unwrap();
    }
}

#[test]
fn competing_scans_and_writers_all_finish() {
    let db = &open_with(&MemoryDisk::new(), DbOptions { threads: true, ..small() });
    let append = |transaction: &mut Transaction| {
        let rows =
            transaction.keys("row/"..).filter(|key| key.as_ref().unwrap().starts_with(b"row/")).count();
        std::thread::yield_now();
        transaction.put(format!("row/{rows}"), "");
        Ok::<_, Error>(())
    };
    scope(|scope| {
        for _ in 0..6 {
            scope.spawn(|| (0..20).try_for_each(|_| db.transact(append)).unwrap());
        }
        scope.spawn(|| (0..300).for_each(|_| _ = db.put("x", "").unwrap()));
        scope.spawn(|| (0..100).for_each(|_| _ = db.delete_range("x"..).unwrap()));
    });
    assert_eq!(db.snapshot().count(KeyRange::prefix("row/")).unwrap(), 120);
}

#[test]
fn a_large_commit_finishes_while_other_keys_are_written() {
    let options = DbOptions { recent_changes_max: 0, ..DbOptions::default() };
    let db = open_with(&MemoryDisk::new(), options);
    let mut transaction = db.begin();
    (0..30_000).for_each(|number| transaction.put(format!("row/{number}"), ""));
    let (is_done, began) = (AtomicBool::new(false), now());
    scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Acquire) {
                assert!(now() - began < DEADLINE, "the commit starves");
                db.put("other", "").unwrap();
                let rows = db.snapshot().count(KeyRange::prefix("row/")).unwrap();
                assert!([0, 30_000].contains(&rows), "{rows} rows: a part of the commit is visible");
            }
        });
        db.wait_for(2, DEADLINE).unwrap();
        transaction.commit().unwrap();
        is_done.store(true, Ordering::Release);
    });
}

#[test]
fn compaction_neither_causes_nor_hides_a_conflict() {
    for is_read in [false, true] {
        for (key, is_conflict) in [
            ("untouched", false),
            ("absent", false),
            ("updated", true),
            ("deleted", true),
            ("transient", true),
        ] {
            let db = open(&MemoryDisk::new());
            let churn = || {
                for number in 0..30 {
                    db.compact(db.put("other", [number]).unwrap()).unwrap();
                    settle(&db);
                }
            };
            for key in ["untouched", "updated", "deleted"] {
                db.put(key, "").unwrap();
            }
            let mut transaction = if is_read { db.begin_serializable() } else { db.begin() };
            transaction.get(key).unwrap();
            transaction.put(if is_read { "result" } else { key }, "");
            for key in ["updated", "transient"] {
                db.put(key, "").unwrap();
            }
            for key in ["deleted", "transient"] {
                db.delete(key).unwrap();
            }
            churn();
            match transaction.commit() {
                Err(Error::Conflict) if is_conflict => {}
                Ok(_) if !is_conflict => {}
                other => panic!("{key}, read {is_read}: {other:?}"),
            }
            churn();
            let view = db.sequencer().engine.view();
            let tombstone = view.newest_version(crate::types::Space::Kv, b"transient", i64::MAX).unwrap();
            assert_eq!(tombstone, None, "it goes after the transaction");
        }
    }
}
