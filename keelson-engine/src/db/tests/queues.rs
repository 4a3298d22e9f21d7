//! Taking keys out of a transaction's ranges, and ending a consumer's feed.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::{open, settle};
use crate::disk::MemoryDisk;
use crate::disk::cut::Dice;
use crate::error::Error;

fn key(number: u64) -> Bytes {
    number.to_be_bytes().to_vec().into()
}

#[test]
#[ignore = "slow"]
fn pops_retains_and_skips_match_a_map() {
    let (db, mut dice, mut model) = (open(&MemoryDisk::new()), Dice(3), BTreeMap::new());
    let jobs = db.keyspace("jobs").unwrap();
    for _ in 0..30 {
        let mut transaction = db.begin();
        for _ in 0..150 {
            let from = dice.below(1000);
            let range = key(from)..key(from + dice.below(600));
            let within =
                model.range(range.clone()).map(|(key, value): (&Bytes, &Bytes)| (key.clone(), value.clone()));
            let (mut found, mut want) = (transaction.range_in(&jobs, range.clone()), within.clone());
            for _ in 0..dice.below(50) {
                let skipped = dice.below(30).saturating_sub(26) as usize;
                if dice.below(4) > 0 {
                    assert_eq!(found.nth(skipped).transpose().unwrap(), want.nth(skipped));
                } else {
                    assert_eq!(found.nth_back(skipped).transpose().unwrap(), want.nth_back(skipped));
                }
            }
            assert_eq!(found.count(), want.count());
            let mut want = within;
            let removed: Vec<_> = match dice.below(12) {
                0 => {
                    let rejected: Vec<_> = want.filter(|(_, value)| value[7] > 10).collect();
                    let count = transaction.retain_in(&jobs, range, |_, value| value[7] <= 10).unwrap();
                    assert_eq!(count, rejected.len() as u64);
                    rejected
                }
                1..4 => {
                    assert_eq!(transaction.pop_first_in(&jobs, range).unwrap(), want.clone().next());
                    want.next().into_iter().collect()
                }
                4..7 => {
                    assert_eq!(transaction.pop_last_in(&jobs, range).unwrap(), want.clone().next_back());
                    want.next_back().into_iter().collect()
                }
                _ => {
                    for number in from..from + dice.below(40) {
                        let value = key(dice.below(256));
                        transaction.put_in(&jobs, key(number), &value);
                        model.insert(key(number), value);
                    }
                    Vec::new()
                }
            };
            removed.iter().for_each(|(key, _)| _ = model.remove(key));
        }
        transaction.commit().unwrap();
        settle(&db);
        assert!(jobs.range(..).map(Result::unwrap).eq(model.clone()));
    }
}

#[test]
fn counts_pops_and_retains_are_serializable_reads() {
    let db = open(&MemoryDisk::new());
    db.put("b", "").unwrap();
    let mut all = [(); 4].map(|()| db.begin_serializable());
    assert_eq!(all[0].keys(..).count(), 1);
    assert_eq!(all[1].retain(.., |_, _| true).unwrap(), 0);
    assert_eq!(all[2].pop_first(..).unwrap(), all[3].pop_last(..).unwrap());
    db.put("a", "").unwrap();
    let conflicts = all.map(|mut transaction| {
        transaction.put("result", "");
        matches!(transaction.commit(), Err(Error::Conflict))
    });
    assert_eq!(conflicts, [true, true, true, false]);
}

#[test]
fn cancelling_ends_one_feed_for_good() {
    let db = open(&MemoryDisk::new());
    let [mut feed, mut other] = [(); 2].map(|()| db.changes_after(0).unwrap());
    let canceller = feed.canceller();
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| feed.next_within(Duration::MAX));
        assert_eq!(other.next_within(Duration::from_millis(20)).unwrap(), None);
        canceller.cancel();
        assert!(matches!(waiting.join().unwrap(), Err(Error::Cancelled)));
    });
    db.put("key", "").unwrap();
    assert!(matches!(feed.next_within(Duration::ZERO), Err(Error::Cancelled)));
    assert_eq!((feed.revision(), other.next_within(Duration::ZERO).unwrap().unwrap().revision), (0, 1));
    drop((feed, other));
    db.close().unwrap();
    canceller.cancel();
}
