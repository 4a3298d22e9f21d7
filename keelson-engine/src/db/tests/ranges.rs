//! Scans, range deletion and compare-and-swap, against a `BTreeMap` and under contention.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;

use super::{open, settle, small, submit};
use crate::compression::CompressionOptions;
use crate::db::{Db, Mismatch, Transaction};
use crate::disk::MemoryDisk;
use crate::disk::cut::Dice;
use crate::error::{Error, Result};
use crate::table::KeyRange;

type Model = BTreeMap<Bytes, Bytes>;

fn key(dice: &mut Dice) -> Bytes {
    format!("{:o}", dice.below(600)).into()
}

/// A random value: empty, inline, cacheable, or too long for the cache.
fn value(dice: &mut Dice) -> Bytes {
    let repeats = if dice.below(40) == 0 { 400 } else { dice.below(30) };
    format!("{:08}", dice.below(1 << 24)).repeat(repeats as usize).into()
}

fn range(dice: &mut Dice) -> KeyRange {
    match dice.below(4) {
        0 => KeyRange::prefix(key(dice)),
        1 => (key(dice)..).into(),
        _ => (key(dice)..key(dice)).into(),
    }
}

/// Drains both from the front, from the back, or from random ends.
fn assert_same<T: PartialEq + Debug>(
    dice: &mut Dice,
    mut got: impl DoubleEndedIterator<Item = Result<T>>,
    mut want: impl DoubleEndedIterator<Item = T>,
) {
    let front_share = dice.below(3);
    loop {
        let (got, want) = if dice.below(2) < front_share {
            (got.next(), want.next())
        } else {
            (got.next_back(), want.next_back())
        };
        assert_eq!(got.transpose().unwrap(), want);
        if want.is_none() {
            break;
        }
    }
    assert!(got.next().is_none() && got.next_back().is_none());
}

fn check(dice: &mut Dice, transaction: &Transaction, model: &Model, range: KeyRange) {
    let want = || model.clone().into_iter().filter(|(key, _)| range.contains(key));
    assert_same(dice, transaction.range(range.clone()), want());
    assert_same(dice, transaction.keys(range.clone()), want().map(|(key, _)| key));
}

fn change(dice: &mut Dice, db: &Db, model: &mut Model) {
    let (range, before) = (range(dice), db.revision());
    let remove = |model: &mut Model| model.extract_if(.., |key, _| range.contains(key)).count() as u64;
    match dice.below(4) {
        0 => assert_eq!(db.delete_range(range.clone()).unwrap(), before + i64::from(remove(model) > 0)),
        1 => {
            let (key, new) = (key(dice), (dice.below(3) > 0).then(|| value(dice)));
            let current = model.get(&key).cloned();
            let expected = [current.clone(), None, Some(Bytes::new())][dice.below(3) as usize].clone();
            let swapped = db.compare_and_swap(&key, expected.as_deref(), new.as_deref()).unwrap();
            if expected == current {
                assert_eq!(swapped, Ok(before + i64::from(current.is_some() || new.is_some())));
                model.remove(&key);
                model.extend(new.map(|new| (key, new)));
            } else {
                assert_eq!((swapped, db.revision()), (Err(Mismatch { current }), before));
            }
        }
        _ => {
            let mut transaction = db.begin_serializable();
            for at in 0..[10, 40, 40, 450][dice.below(4) as usize] {
                let (key, value) = (key(dice), value(dice));
                transaction.put(&key, &value);
                model.insert(key, value);
                if at == 20 {
                    assert_eq!(transaction.delete_range(range.clone()).unwrap(), remove(model));
                }
            }
            let range = self::range(dice);
            check(dice, &transaction, model, range);
            transaction.commit().unwrap();
        }
    }
}

#[test]
#[ignore = "slow"]
fn random_operations_match_a_map_while_files_are_reclaimed_and_reused() {
    for (seed, compression) in [(1, CompressionOptions::default()), (2, CompressionOptions::enabled())] {
        let (disk, dice, mut model) = (MemoryDisk::new(), &mut Dice(seed), Model::new());
        let db = Db::open_compressed_on(Arc::new(disk.clone()), small(), compression).unwrap();
        for _ in 0..15 {
            let (old, old_model) = (db.begin(), model.clone());
            for _ in 0..8 {
                change(dice, &db, &mut model);
                db.upkeep_step(1 << 20).unwrap();
                check(dice, &db.begin(), &model, KeyRange::all());
            }
            db.compact(db.revision()).unwrap();
            settle(&db);
            check(dice, &old, &old_model, KeyRange::all());
            assert_same(dice, db.snapshot().keys(..), model.keys().cloned());
        }
        assert!(db.stats().segments_released > 0, "{:?}", db.stats());
        check(dice, &open(&disk.crash(seed)).begin(), &model, KeyRange::all());
    }
}

#[test]
fn a_key_added_to_a_deleted_range_conflicts_only_if_serializable() {
    let db = open(&MemoryDisk::new());
    db.put("a", "").unwrap();
    let (mut serializable, mut isolated) = (db.begin_serializable(), db.begin());
    assert_eq!((serializable.delete_range(..).unwrap(), isolated.delete_range(..).unwrap()), (1, 1));
    db.put("b", "").unwrap();
    assert!(matches!(serializable.commit(), Err(Error::Conflict)));
    isolated.commit().unwrap();
    assert_eq!(db.snapshot().keys(..).collect::<Result<Vec<_>>>().unwrap(), ["b"]);
}

#[test]
fn range_deletion_and_compare_and_swap_see_commits_that_are_not_durable_yet() {
    let db = open(&MemoryDisk::new());
    submit(&db, "a", "pending").unwrap();
    assert_eq!((db.delete_range(..).unwrap(), db.get("a").unwrap()), (2, None));
    submit(&db, "a", "pending").unwrap();
    assert_eq!(
        db.compare_and_swap("a", None, Some(b"mine")).unwrap(),
        Err(Mismatch { current: Some("pending".into()) })
    );
}

#[test]
fn concurrent_swaps_lose_no_update_and_range_deletions_leave_no_key() {
    let db = &open(&MemoryDisk::new());
    db.put("count", [0]).unwrap();
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let mut count = 0;
                for _ in 0..40 {
                    while let Err(mismatch) =
                        db.compare_and_swap("count", Some(&[count]), Some(&[count + 1])).unwrap()
                    {
                        count = mismatch.current.unwrap()[0];
                    }
                    db.put([b'x', count], "").unwrap();
                    let revision = db.delete_range("x"..).unwrap();
                    assert_eq!(db.snapshot_at(revision).unwrap().count("x"..).unwrap(), 0);
                }
            });
        }
    });
    assert_eq!(db.get("count").unwrap().unwrap(), [160][..]);
}
