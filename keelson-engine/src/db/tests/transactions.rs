//! Examples of transactions. The randomized tests are in `histories`.

use super::{fresh, open, open_with, submit};
use crate::db::{Db, DbOptions};
use crate::disk::MemoryDisk;
use crate::error::Error;
use crate::table::KeyRange;

#[test]
fn a_transaction_sees_its_own_changes_and_nobody_else_does_before_the_commit() {
    let db = open(&MemoryDisk::new());
    for key in ["a", "b", "c"] {
        db.put(key, "old").unwrap();
    }
    let mut transaction = db.begin();
    transaction.put("b", "new");
    transaction.put("bb", "new");
    transaction.delete("c");
    db.put("d", "late").unwrap();
    let text = |pairs: crate::db::Iter<'_>| {
        let pair = |pair: crate::error::Result<(bytes::Bytes, bytes::Bytes)>| {
            let (key, value) = pair.unwrap();
            format!("{}={}", key.escape_ascii(), value.escape_ascii())
        };
        pairs.map(pair).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(text(transaction.range(..)), "a=old b=new bb=new", "not what came later");
    assert_eq!(transaction.get("c").unwrap(), None);
    assert_eq!(text(db.snapshot().range(..)), "a=old b=old c=old d=late");
    assert_eq!((transaction.revision(), transaction.commit().unwrap()), (3, 5));
    assert_eq!(text(db.snapshot().range(..)), "a=old b=new bb=new d=late");
    assert_eq!(text(db.snapshot_at(4).unwrap().range("b"..)), "b=old c=old d=late", "all at once");
    assert_eq!(db.begin().commit().unwrap(), 5, "nothing to commit makes no revision");
    let mut nothing = db.begin();
    nothing.delete("zzz");
    assert_eq!(nothing.commit().unwrap(), 5, "nor does deleting nothing");
}

/// Write skew: two doctors each go off call if the other stays. Returns the second commit's result, and how
/// many remain on call.
fn both_leave(begin: impl Fn(&Db) -> crate::db::Transaction) -> (crate::error::Result<i64>, u64) {
    let db = open(&MemoryDisk::new());
    db.put("on call/ann", "").unwrap();
    db.put("on call/bob", "").unwrap();
    let leave = |name: &str| {
        let mut transaction = begin(&db);
        let others = transaction.range(KeyRange::prefix("on call/")).count() - 1;
        assert!(others > 0, "{name} must stay");
        transaction.delete(format!("on call/{name}"));
        transaction
    };
    let (ann, bob) = (leave("ann"), leave("bob"));
    ann.commit().unwrap();
    let second = bob.commit();
    (second, db.snapshot().count(..).unwrap())
}

#[test]
fn write_skew_is_allowed_under_snapshot_isolation_and_refused_if_serializable() {
    assert!(matches!(both_leave(Db::begin), (Ok(4), 0)), "neither changed what the other did");
    assert!(matches!(both_leave(Db::begin_serializable), (Err(Error::Conflict), 1)));
}

#[test]
fn a_key_that_comes_into_a_range_that_was_read_is_a_conflict_and_one_behind_it_is_not() {
    let db = open(&MemoryDisk::new());
    for key in ["job/2", "job/4", "job/6"] {
        db.put(key, "").unwrap();
    }
    for (key, is_conflict, why) in [
        ("job/3", false, "behind the first one"),
        ("job/1", true, "it would have been the first"),
        ("job/0", true, "so would this"),
        ("job", false, "before the range"),
    ] {
        let mut transaction = db.begin_serializable();
        let first = transaction.range(KeyRange::prefix("job/")).next().unwrap().unwrap().0;
        transaction.put("first", first);
        db.put(key, "").unwrap();
        let committed = transaction.commit();
        assert_eq!(matches!(committed, Err(Error::Conflict)), is_conflict, "{why}: {committed:?}");
        db.delete(key).unwrap();
    }
}

#[test]
fn a_transaction_older_than_the_recent_changes_is_judged_by_the_index() {
    for (changed, reads, is_conflict, why) in [
        ("a", "b", false, "another key"),
        ("a", "a", true, "what was read"),
        ("w", "b", true, "what is written"),
    ] {
        let db = open(&MemoryDisk::new());
        db.put("w", "").unwrap();
        let mut transaction = db.begin_serializable();
        transaction.get(reads).unwrap();
        transaction.put("w", "mine");
        db.put(changed, "").unwrap();
        for number in 0..100 {
            db.put(format!("other {number}"), "z".repeat(400)).unwrap();
            db.upkeep_step(1 << 20).unwrap();
        }
        assert!(db.stats().tables > 0);
        let committed = transaction.commit();
        assert_eq!(matches!(committed, Err(Error::Conflict)), is_conflict, "{why}: {committed:?}");
    }
}

#[test]
fn transfers_by_many_threads_lose_nothing() {
    const ACCOUNTS: u64 = 5;
    let db = open_with(&MemoryDisk::new(), DbOptions::default());
    for account in 0..ACCOUNTS {
        db.put(format!("{account}"), "100").unwrap();
    }
    let transfer = |seed: u64| {
        db.transact(|transaction| {
            let (from, to) = (seed % ACCOUNTS, (seed / 7 + 1) % ACCOUNTS);
            let mut add = |account: u64, amount: i64| {
                let key = format!("{account}");
                let balance = transaction.get(&key)?.expect("it was opened");
                let balance: i64 = std::str::from_utf8(&balance).unwrap().parse().unwrap();
                transaction.put(&key, format!("{}", balance + amount));
                Ok::<_, Error>(())
            };
            add(from, -3)?;
            add(to, 3)
        })
    };
    let sum = |revision: i64| -> i64 {
        let snapshot = db.snapshot_at(revision).unwrap();
        let balance = |pair: crate::error::Result<(_, bytes::Bytes)>| pair.unwrap().1;
        snapshot
            .range(..)
            .map(balance)
            .map(|text| std::str::from_utf8(&text).unwrap().parse::<i64>().unwrap())
            .sum()
    };
    std::thread::scope(|scope| {
        for thread in 0..4 {
            scope.spawn(move || {
                (0..100).try_for_each(|number| transfer(thread * 1000 + number * 13)).unwrap()
            });
        }
    });
    assert_eq!(db.revision(), 5 + 400);
    for revision in 5..=db.revision() {
        assert_eq!(sum(revision), 500, "at {revision}");
    }
}

#[test]
fn submitted_transactions_share_a_sync_and_a_conflict_waits_for_what_caused_it() {
    let (disk, db) = fresh();
    let before = disk.syncs();
    let commits: Vec<_> = (1..=50).map(|number| submit(&db, &format!("{number}"), "x").unwrap()).collect();
    assert_eq!((db.revision(), disk.syncs()), (0, before), "nothing is written before somebody waits");
    assert!(matches!(submit(&db, "7", "y"), Err(Error::Conflict)));
    assert_eq!(db.revision(), 50, "who begins again sees why");
    let syncs = disk.syncs() - before;
    assert!(syncs <= 4, "{syncs} syncs: a file, its name, one or two frames");
    for (revision, commit) in (1..).zip(commits) {
        assert_eq!(commit.wait().unwrap(), revision);
    }
    drop(submit(&db, "late", "late").unwrap());
    drop(db);
    assert_eq!(open(&disk).get("late").unwrap().unwrap(), "late", "a clean end waits for it");
}

#[test]
fn a_scan_on_another_thread_goes_on_through_the_writes_and_the_commit() {
    fn shareable<T: Send + Sync + Unpin + 'static>(value: T) -> T {
        value
    }
    let db = open(&MemoryDisk::new());
    shareable((db.history("a"), db.changes_after(0).unwrap()));
    for round in 0..20u8 {
        let mut transaction = shareable(db.begin_serializable());
        (0..200).for_each(|key| transaction.put([key], [round]));
        let rows = shareable(transaction.range(..));
        std::thread::scope(|scope| {
            scope.spawn(move || assert!(rows.map(|row| row.unwrap().1).eq(vec![vec![round]; 200])));
            (0..200).step_by(9).for_each(|key| transaction.delete([key]));
            transaction.commit().unwrap();
        });
    }
}
