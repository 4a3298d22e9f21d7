//! Scans over long rows of deleted keys.

use std::collections::BTreeSet;
use std::ops::{Bound, RangeBounds};

use super::{open_with, settle, small, unthreaded};
use crate::db::Db;
use crate::disk::MemoryDisk;
use crate::disk::cut::Dice;
use crate::table::visible::Question;
use crate::table::{Direction, KeyRange};
use crate::types::Space;

fn key(number: u64) -> [u8; 8] {
    number.to_be_bytes()
}

fn open(memtable_bytes_max: u64) -> Db {
    let mut options = unthreaded();
    options.engine.log = small().engine.log;
    (options.engine.memtable_bytes_max, options.engine.table_bytes) = (memtable_bytes_max, 64 << 10);
    open_with(&MemoryDisk::new(), options)
}

#[test]
#[ignore = "slow"]
fn the_ends_of_a_queue_are_found_without_walking_its_tombstones() {
    for (memtable_bytes, has_tables) in [(1 << 30, false), (1 << 20, true)] {
        let db = open(memtable_bytes);
        for is_put in [true, false] {
            for from in (0..40_000).step_by(1000) {
                let mut transaction = db.begin();
                for key in (from..from + 1000).filter(|number| is_put || *number != 20_000).map(key) {
                    if is_put { transaction.put(key, "job") } else { transaction.delete(key) }
                }
                transaction.commit().unwrap();
                settle(&db);
            }
        }
        assert_eq!(db.stats().tables > 0, has_tables);
        let snapshot = db.snapshot();
        for direction in [Direction::Forward, Direction::Backward] {
            let question = Question {
                space: Space::Kv,
                range: KeyRange::all(),
                main: db.revision(),
                direction,
                fills_cache: true,
            };
            let mut keys = db.sequencer().engine.live_keys(snapshot.view(), question).unwrap();
            keys.next(snapshot.view()).unwrap().unwrap();
            assert_eq!(keys.key(), &key(20_000)[..]);
            assert_eq!(keys.next(snapshot.view()).unwrap(), None);
            assert!(keys.tombstones < 3000, "{direction:?} walked {} of 39,999", keys.tombstones);
        }
    }
}

#[test]
#[ignore = "slow"]
fn scans_with_any_bounds_skip_no_live_key_at_any_revision() {
    let (db, mut dice) = (open(400 << 10), Dice(7));
    let named = db.keyspace("named").unwrap();
    let (mut model, mut past) = (BTreeSet::new(), Vec::new());
    for round in 0..24 {
        let (from, mut transaction) = (dice.below(3000), db.begin());
        for key in (from..from + 2000).filter(|_| dice.below(700) > 0).map(key) {
            if round % 3 == 0 {
                transaction.put(key, [0; 60]);
                transaction.put_in(&named, key, [0; 60]);
                model.insert(key);
            } else {
                transaction.delete(key);
                transaction.delete_in(&named, key);
                model.remove(&key);
            }
        }
        transaction.commit().unwrap();
        past.push((db.snapshot(), model.clone()));
        db.compact(db.revision() / 3).unwrap();
        settle(&db);
    }
    for (held, model) in past {
        for snapshot in db.snapshot_at(held.revision()).into_iter().chain([held]) {
            let mut bound = |from| {
                let key = key(from + dice.below(3000));
                [Bound::Included(key), Bound::Excluded(key), Bound::Unbounded][dice.below(3) as usize]
            };
            let bounds = (bound(0), bound(2000));
            let want: Vec<_> = model.iter().filter(|key| bounds.contains(*key)).map(|key| &key[..]).collect();
            let keys = || {
                [snapshot.keys(bounds), snapshot.keys_in(&named, bounds)].map(|keys| keys.map(Result::unwrap))
            };
            assert!(keys().into_iter().all(|keys| keys.eq(want.iter().copied())), "{bounds:?}");
            assert!(keys().into_iter().all(|keys| keys.rev().eq(want.iter().copied().rev())), "{bounds:?}");
        }
    }
}
