//! Concurrent transactions, historical reads, a change feed, compaction, checkpoints and maintenance, on real
//! threads.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;

use super::{open, small};
use crate::db::{Db, DbOptions, Snapshot};
use crate::disk::MemoryDisk;
use crate::disk::cut::Dice;
use crate::error::{Error, Result};

const KEYS: u64 = 40;
const TRANSACTIONS: u64 = 600;

fn key(number: u64) -> String {
    format!("{number:02}")
}

fn amount(value: &[u8]) -> i64 {
    let text = std::str::from_utf8(value).unwrap();
    text.split(' ').next().unwrap().parse().unwrap()
}

/// Encodes an amount with random padding, so that some values are stored in the log and some inline.
fn value(amount: i64, dice: &mut Dice) -> String {
    format!("{amount} {}", "v".repeat(dice.below(400) as usize))
}

/// Checks that the amounts of all keys sum to zero.
fn check(snapshot: &Snapshot) {
    let amounts = snapshot.range(..).map(|pair| pair.map(|(_, value)| amount(&value)));
    assert_eq!(amounts.sum::<Result<i64>>().unwrap(), 0, "at {}", snapshot.revision());
}

/// Transfers amounts between keys, and deletes a key whose amount reaches zero.
fn write(db: &Db, seed: u64) {
    let mut dice = Dice(seed);
    for _ in 0..TRANSACTIONS {
        let (from, to, moved) = (dice.below(KEYS), dice.below(KEYS), dice.below(5).cast_signed());
        let run = |transaction: &mut crate::db::Transaction| {
            for (key, moved) in [(key(from), -moved), (key(to), moved)] {
                let left = transaction.get(&key)?.map_or(0, |value| amount(&value)) + moved;
                if left == 0 { transaction.delete(key) } else { transaction.put(key, value(left, &mut dice)) }
            }
            Ok::<_, Error>(())
        };
        db.transact(run).unwrap();
    }
}

/// Checks a random retained revision.
fn read(db: &Db, seed: u64) {
    let mut dice = Dice(seed);
    let (oldest, latest) = (db.compacted(), db.revision());
    let revision = oldest + dice.below((latest - oldest + 1).cast_unsigned()).cast_signed();
    match db.snapshot_at(revision) {
        Ok(snapshot) => {
            check(&snapshot);
            assert_eq!(snapshot.count(..).unwrap(), snapshot.range(..).rev().count() as u64);
        }
        Err(error) => assert!(matches!(error, Error::Compacted { .. }), "{error}"),
    }
}

/// Rebuilds the content from the change feed, and compares it with the store.
fn follow(db: &Db, done: &AtomicBool) -> i64 {
    let mut feed = db.changes_after(0).unwrap();
    let mut content = BTreeMap::<Bytes, Bytes>::new();
    loop {
        match feed.next_within(Duration::from_millis(5)) {
            Ok(Some(changes)) => {
                for change in changes.keys {
                    match change.value {
                        Some(value) => content.insert(change.key, value),
                        None => content.remove(&change.key),
                    };
                }
            }
            Ok(None) if done.load(Ordering::Acquire) && feed.revision() == db.revision() => break,
            Ok(None) => {}
            Err(Error::Compacted { .. }) => {
                // Recover as an application would: read a snapshot, then follow the changes after it.
                let now = db.snapshot();
                content = now.range(..).collect::<Result<_>>().unwrap();
                feed = db.changes_after(now.revision()).unwrap();
            }
            Err(error) => panic!("{error}"),
        }
    }
    assert_eq!(content, db.snapshot().range(..).collect::<Result<_>>().unwrap());
    feed.revision()
}

/// Ends the threads that poll the flag, also if the test panics.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

#[test]
fn everything_goes_on_at_once_and_every_moment_adds_up() {
    let disk = MemoryDisk::new();
    let options = DbOptions { threads: true, keep_revisions: Some(300), ..small() };
    let db = &Db::open_on(Arc::new(disk.clone()), options).unwrap();
    let done = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        let finish = SetOnDrop(done);
        let writers: Vec<_> = (1..=3).map(|seed| scope.spawn(move || write(db, seed))).collect();
        let reader = scope.spawn(|| {
            let mut reads = 0;
            while !done.load(Ordering::Acquire) {
                reads += 1;
                read(db, reads);
            }
            reads
        });
        let follower = scope.spawn(|| follow(db, done));
        for number in 0..4 {
            db.wait_for(200 * (number + 1), Duration::from_secs(60)).unwrap();
            let path = PathBuf::from(format!("/{number}"));
            db.checkpoint(&path).unwrap();
            let copy = open(&disk.directory(&path).unwrap());
            assert!(copy.revision() >= 200 * (number + 1));
            check(&copy.snapshot());
            read(&copy, 7);
        }
        writers.into_iter().for_each(|writer| writer.join().unwrap());
        drop(finish);
        assert_eq!(follower.join().unwrap(), db.revision());
        assert!(reader.join().unwrap() > 10);
    });
    check(&db.snapshot());
    let stats = db.stats();
    assert!(db.compacted() >= 1000 && stats.flushes > 10 && stats.merges > 0, "{stats:?}");
    assert!(db.take_troubles().is_empty());
}
