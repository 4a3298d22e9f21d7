//! Named keyspaces: isolation, atomicity across them, and their format.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::compression::{compact_all, dictionary_ids, open_compressed};
use super::{damages, fresh, golden_directory, open, settle, small};
use crate::compression::examples::object;
use crate::db::{Db, Feed, Iter, OpenOptions};
use crate::disk::MemoryDisk;
use crate::disk::cut::{CutDisk, Dice};
use crate::engine::Engine;
use crate::error::Error;
use crate::table::KeyRange;

fn pairs(iter: Iter<'_>) -> Vec<(Bytes, Bytes)> {
    iter.map(Result::unwrap).collect()
}

fn drain(mut feed: Feed) -> Vec<String> {
    let all = std::iter::from_fn(|| feed.next_within(Duration::ZERO).unwrap());
    let texts = all.map(|changes| {
        let keys: Vec<_> = changes.keys.iter().map(|change| change.key.escape_ascii().to_string()).collect();
        format!("{} {}", changes.revision, keys.join(" "))
    });
    texts.collect()
}

fn marker(disk: &MemoryDisk) -> Option<Bytes> {
    Engine::open(Arc::new(disk.crash(0)), small().engine).unwrap().state
}

#[test]
fn keyspaces_do_not_see_each_other() {
    let db = open(&MemoryDisk::new());
    let [a, ab, b] = ["a", "ab", "b"].map(|name| db.keyspace(name).unwrap());
    let mut transaction = db.begin();
    transaction.put(b"\x01abc", "default");
    transaction.put_in(&a, "bc", "a");
    transaction.put_in(&ab, "c", "ab");
    transaction.put_in(&b, "", "b");
    assert_eq!(pairs(transaction.range_in(&a, ..)), [("bc".into(), "a".into())]);
    assert_eq!(transaction.get_in(&b, "").unwrap().unwrap(), "b");
    assert_eq!(transaction.range(..).count(), 1);
    transaction.commit().unwrap();
    let before = db.snapshot();
    assert_eq!((before.count(..).unwrap(), db.keys(..).count()), (1, 1));
    assert_eq!(before.meta_in(&a, "bc").unwrap().unwrap().key, "bc");
    db.delete_range(..).unwrap();
    assert_eq!(db.keyspace_names().unwrap(), ["a", "ab", "b"]);
    a.delete_range(..).unwrap();
    assert_eq!(db.keyspace_names().unwrap(), ["ab", "b"]);
    assert_eq!(before.get_in(&a, "bc").unwrap().unwrap(), "a");
    assert_eq!(ab.compare_and_swap("c", Some(b"ab"), None).unwrap(), Ok(4));
    assert_eq!(b.delete("").unwrap(), 5);
    assert_eq!(drain(db.changes_after(0).unwrap()), [r"1 \x01abc", r"2 \x01abc"]);
    assert_eq!(drain(a.changes_after(0).unwrap()), ["1 bc", "3 bc"]);
    for (len, is_valid) in [(0, false), (255, true), (256, false)] {
        assert_eq!(db.keyspace(&"n".repeat(len)).and_then(|keyspace| keyspace.put("", "")).is_ok(), is_valid);
    }
    assert_eq!(db.keyspace_names().unwrap(), ["n".repeat(255)]);
}

#[test]
fn a_feed_of_a_range_skips_other_keys_and_revisions() {
    let db = open(&MemoryDisk::new());
    for key in ["a", "b", "c", "a", "bb"] {
        db.put(key, "").unwrap();
    }
    db.delete_range(..).unwrap();
    db.put("z", "").unwrap();
    assert_eq!(drain(db.range_changes_after("b".."c", 0).unwrap()), ["2 b", "5 bb", "6 b bb"]);
    let mut feed = db.range_changes_after("x".."y", 0).unwrap();
    assert_eq!((feed.next_within(Duration::ZERO).unwrap(), feed.revision()), (None, 7));
    std::thread::scope(|scope| {
        scope.spawn(|| ["a", "x"].map(|key| db.put(key, "").unwrap()));
        assert_eq!(feed.next_within(Duration::MAX).unwrap().unwrap().revision, 9);
    });
}

#[test]
fn conflicts_are_per_keyspace() {
    for later_writes in [0, 40] {
        for (changed, is_conflict) in [("read", true), ("scanned", true), ("written", true), ("other", false)]
        {
            let db = open(&MemoryDisk::new());
            let keyspace = |name| db.keyspace(name).unwrap();
            let mut transaction = db.begin_serializable();
            transaction.get_in(&keyspace("read"), "key").unwrap();
            assert_eq!(transaction.keys_in(&keyspace("scanned"), ..).count(), 0);
            transaction.put_in(&keyspace("written"), "key", "");
            keyspace(changed).put("key", "").unwrap();
            for _ in 0..=later_writes {
                db.put(b"\x07writtenkey", "").unwrap();
            }
            assert_eq!(matches!(transaction.commit(), Err(Error::Conflict)), is_conflict, "{changed}");
        }
    }
}

#[test]
fn transactions_across_keyspaces_survive_merges_and_power_cuts() {
    const NAMES: [&str; 3] = ["a", "b", "aa"];
    let check = |db: &Db, want: &[BTreeMap<Bytes, Bytes>; 3]| {
        for (name, want) in NAMES.into_iter().zip(want) {
            let keyspace = db.keyspace(name).unwrap();
            assert_eq!(pairs(keyspace.range(..)), Vec::from_iter(want.clone()));
            assert!(keyspace.keys(..).rev().map(Result::unwrap).eq(want.keys().rev()));
            assert_eq!(db.snapshot().count_in(&keyspace, ..).unwrap(), want.len() as u64);
        }
        assert_eq!(db.range(..).count(), usize::from(db.revision() > 0));
    };
    let (mut dice, memory) = (Dice(1), MemoryDisk::new());
    let disk = CutDisk::new(memory.clone(), 2);
    let db = open(&disk);
    let (mut models, mut images) = (vec![<[BTreeMap<Bytes, Bytes>; 3]>::default()], 0);
    for revision in 1..=300u64 {
        let (mut model, mut transaction) = (models[models.len() - 1].clone(), db.begin());
        transaction.put("revision", revision.to_string());
        for (name, model) in NAMES.into_iter().zip(&mut model) {
            let (keyspace, key) = (db.keyspace(name).unwrap(), Bytes::from(dice.below(40).to_string()));
            match dice.below(12) {
                0 => {
                    transaction.delete_range_in(&keyspace, KeyRange::prefix(&key)).unwrap();
                    model.retain(|other, _| !other.starts_with(&key));
                }
                1 => {
                    transaction.delete_in(&keyspace, &key);
                    model.remove(&key);
                }
                _ => {
                    let value = revision.to_string().repeat(dice.below(200) as usize);
                    transaction.put_in(&keyspace, &key, &value);
                    model.insert(key, value.into());
                }
            }
        }
        disk.acknowledge(transaction.commit().unwrap().cast_unsigned());
        models.push(model);
        if revision % 25 == 0 {
            let _saving = db.sequencer().engine.save_space();
            db.compact(db.revision()).unwrap();
            settle(&db);
        }
        for image in disk.take_images().into_iter().filter(|_| revision < 3 || dice.below(8) == 0) {
            let found = open(&image.disk);
            assert!(found.revision() >= image.acked.cast_signed());
            assert!(found.revision() == 0 || marker(&image.disk).unwrap() == "keelson library 5");
            check(&found, &models[found.revision() as usize]);
            images += 1;
        }
    }
    check(&db, &models[300]);
    assert!(images > 10 && db.stats().moved_bytes > 0, "{images} images, {:?}", db.stats());
    drop(db);
    assert_eq!(damages(&memory), [""; 0]);
}

#[test]
fn only_a_put_into_a_keyspace_raises_the_format() {
    let (disk, db) = fresh();
    let users = db.keyspace("users").unwrap();
    users.delete("ann").unwrap();
    // Leaves a flush pending that began in the old format.
    db.compact(db.put("key", "").unwrap()).unwrap();
    assert_eq!(marker(&disk).unwrap(), "keelson library 1");
    disk.fail_next_sync();
    assert!(matches!(users.put("ann", ""), Err(Error::Io { .. })));
    assert_eq!(users.put("ann", "").unwrap(), 2);
    assert_eq!(marker(&disk).unwrap(), "keelson library 5");
    let flushes = db.stats().flushes;
    settle(&db);
    assert_eq!((db.stats().flushes, marker(&disk).unwrap()), (flushes + 1, "keelson library 5".into()));
    drop((users, db));
    let db = open(&disk);
    compact_all(&db);
    db.checkpoint("/copy").unwrap();
    assert_eq!(marker(&disk.directory("/copy".as_ref()).unwrap()).unwrap(), "keelson library 5");
    db.sequencer().engine.replace_state(b"keelson library 6").unwrap();
    drop(db);
    assert!(Db::open_on(Arc::new(disk), small()).unwrap_err().to_string().contains("has format 6"));
}

#[test]
fn a_dictionary_stays_while_a_keyspace_has_its_prefix() {
    let db = open_compressed(MemoryDisk::new());
    let jobs = db.keyspace("jobs").unwrap();
    for number in 0..80 {
        jobs.put(format!("ready/{number}"), object(number)).unwrap();
        settle(&db);
    }
    compact_all(&db);
    assert_eq!(db.sequencer().engine.registry().retired().len(), 0);
    assert_eq!(dictionary_ids(&db), [1]);
    assert_eq!(jobs.get("ready/79").unwrap().unwrap(), object(79));
    jobs.put("secrets/1", object(1)).unwrap();
    let stored = db.snapshot().meta_in(&jobs, "secrets/1").unwrap().unwrap().value.unwrap();
    assert_eq!(stored.compression(), None, "exclusions apply to the key within its keyspace");
}

/// `tests/golden/keyspaces` has keys in a table, and later changes in the log.
#[test]
fn the_golden_store_of_format_5_opens() {
    let directory = golden_directory("keyspaces", |disk| {
        let db = open(disk);
        let users = db.keyspace("users").unwrap();
        users.put("ann", [1; 100]).unwrap();
        users.put("bob", "2").unwrap();
        db.compact(db.put("ann", "default").unwrap()).unwrap();
        settle(&db);
        users.delete("bob").unwrap();
        db.keyspace("groups").unwrap().put("admins", "ann").unwrap();
    });
    let db = OpenOptions::new().read_only(true).open(directory).unwrap();
    assert_eq!((db.revision(), db.stats().tables), (5, 1));
    assert_eq!(pairs(db.range(..)), [("ann".into(), "default".into())]);
    assert_eq!(pairs(db.keyspace("users").unwrap().range(..)), [("ann".into(), vec![1; 100].into())]);
    assert_eq!(pairs(db.keyspace("groups").unwrap().range(..)), [("admins".into(), "ann".into())]);
}
