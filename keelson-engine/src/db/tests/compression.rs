//! Compressed values and their dictionaries: through flushes, moves, power cuts and corruption.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::{damages, golden_directory, open, settle, small};
use crate::compression::CompressionOptions;
use crate::compression::examples::{object, object_of_kind, random};
use crate::db::Db;
use crate::disk::cut::CutDisk;
use crate::disk::{Disk, MemoryDisk};
use crate::error::Error;

pub(super) fn open_compressed(disk: impl Disk + 'static) -> Db {
    let compression = CompressionOptions { training_bytes: 16 << 10, ..CompressionOptions::enabled() };
    Db::open_compressed_on(Arc::new(disk), small(), compression).unwrap()
}

pub(super) fn dictionary_ids(db: &Db) -> Vec<u32> {
    db.sequencer().engine.dictionaries().iter().map(|kept| kept.id()).collect()
}

/// Writes `count` objects of one kind to 20 keys, with maintenance in between.
fn write(db: &Db, kind: u64, count: u64) {
    for number in 0..count {
        db.put(format!("jobs/ready/{}", number % 20), object_of_kind(kind, number)).unwrap();
        db.upkeep_step(20_000).unwrap();
    }
    settle(db);
}

/// Compacts until every version but the newest is gone.
pub(super) fn compact_all(db: &Db) {
    let _saving = db.sequencer().engine.save_space();
    db.compact(db.put("marker", "").unwrap()).unwrap();
    settle(db);
}

fn dictionary_file(disk: &MemoryDisk, db: &Db) -> String {
    let encoded = db.sequencer().engine.dictionaries()[0].encoded().clone();
    let has =
        |name: &String| disk.file_bytes(name).unwrap().windows(encoded.len()).any(|part| *part == encoded);
    disk.list().unwrap().into_iter().find(has).unwrap()
}

#[test]
fn every_read_returns_the_original_also_without_the_option() {
    let disk = MemoryDisk::new();
    let db = open_compressed(disk.clone());
    let value = |number: u64| match number % 10 {
        0 => random(number, 500),
        1 => vec![b'a'; 5000],
        2 => b"short".to_vec(),
        _ => object(number),
    };
    let mut newest = BTreeMap::new();
    for number in 1..=400 {
        let key = format!("jobs/ready/{}", if number % 7 == 0 { number } else { number % 20 });
        db.put(&key, value(number)).unwrap();
        newest.insert(key, value(number));
        db.upkeep_step(20_000).unwrap();
    }
    assert!(!dictionary_ids(&db).is_empty());
    let written: u64 = (1..=400).map(|number| value(number).len() as u64).sum();
    assert!(db.stats().db_size_in_use_bytes * 2 < written, "{:?} of {written}", db.stats());

    let check = |db: &Db| {
        let mut feed = db.changes_after(db.compacted()).unwrap();
        for number in db.compacted().cast_unsigned() + 1..=400 {
            let changes = feed.next_within(Duration::ZERO).unwrap().unwrap();
            assert_eq!(changes.keys[0].value.as_deref(), Some(&value(number)[..]), "revision {number}");
        }
        let snapshot = db.snapshot();
        for (key, want) in &newest {
            assert_eq!(snapshot.get(key).unwrap().as_deref(), Some(&want[..]), "{key}");
            assert_eq!(snapshot.meta(key).unwrap().unwrap().value.unwrap().len(), want.len(), "{key}");
        }
        let listed =
            snapshot.range(crate::table::KeyRange::prefix("jobs/")).map(|pair| pair.unwrap().1.to_vec());
        assert!(listed.eq(newest.values().cloned()));
    };
    check(&db);
    compact_all(&db);
    assert!(db.stats().moved_bytes > 0, "values were moved to runs");
    check(&db);
    drop(db);
    assert_eq!(damages(&disk), [""; 0]);
    let db = open(&disk);
    settle(&db);
    check(&db);
}

#[test]
fn a_value_that_is_smaller_than_the_header_and_footer_of_its_run_is_moved_once() {
    let db = open_compressed(MemoryDisk::new());
    let value = vec![b'a'; 4096];
    db.put("tiny", value.clone()).unwrap();
    for number in 0..100 {
        db.put("filler", random(number, 2000)).unwrap();
        settle(&db);
    }
    db.delete("filler").unwrap();
    let _saving = db.sequencer().engine.save_space();
    db.compact(db.put("marker", "").unwrap()).unwrap();
    let settles = (0..1000).any(|_| matches!(db.upkeep_step(1 << 20).unwrap(), crate::engine::Work::Idle));
    assert!(settles && (1..32).contains(&db.stats().moved_bytes), "{:?}", db.stats());
    assert_eq!(db.get("tiny").unwrap().unwrap(), value);
}

#[test]
fn a_dictionary_is_dropped_once_no_version_uses_it_and_a_snapshot_keeps_it() {
    let disk = MemoryDisk::new();
    let db = open_compressed(disk.clone());
    write(&db, 0, 60);
    assert_eq!(dictionary_ids(&db), [1]);
    let (file, snapshot) = (dictionary_file(&disk, &db), db.snapshot());

    write(&db, 1, 250);
    assert_eq!(dictionary_ids(&db), [1, 2], "the history uses the first");
    compact_all(&db);
    assert_eq!(dictionary_ids(&db), [2]);
    assert_eq!(snapshot.get("jobs/ready/19").unwrap().unwrap(), object(59));
    drop(snapshot);
    settle(&db);
    assert_eq!(disk.file_bytes(&file), None);

    for number in 0..20 {
        db.delete(format!("jobs/ready/{number}")).unwrap();
    }
    compact_all(&db);
    assert_eq!(dictionary_ids(&db), [0; 0], "its prefix has no keys");
}

#[test]
#[ignore = "slow"]
fn every_image_of_a_power_cut_has_the_dictionaries_of_its_values() {
    let (mut images, mut dropped) = (0, 0);
    for seed in 0..3 {
        let disk = CutDisk::new(MemoryDisk::new(), seed);
        let db = open_compressed(disk.clone());
        let value = |revision: i64| object_of_kind(u64::from(revision > 60), revision.cast_unsigned());
        for revision in 1..=360 {
            assert_eq!(db.put(format!("jobs/ready/{}", revision % 20), value(revision)).unwrap(), revision);
            disk.acknowledge(revision.cast_unsigned());
            if revision % 40 == 0 {
                db.compact(revision - 5).unwrap();
            }
            db.upkeep_step(20_000).unwrap();
        }
        dropped += u32::from(!dictionary_ids(&db).contains(&1) && !dictionary_ids(&db).is_empty());
        let near_runs = |(at, operation): (usize, &str)| at % 6 == 0 || operation.ends_with(".run");
        for (at, image) in disk.take_images().into_iter().enumerate() {
            if !near_runs((at, &image.operation)) {
                continue;
            }
            let found = open_compressed(image.disk.clone());
            settle(&found);
            let latest = found.revision();
            assert!(latest >= image.acked.cast_signed(), "{}: {latest} < {}", image.operation, image.acked);
            for revision in found.compacted().max(1)..=latest {
                let read = found.snapshot_at(revision).unwrap().get(format!("jobs/ready/{}", revision % 20));
                assert_eq!(read.unwrap().unwrap(), value(revision), "{}: {revision}", image.operation);
            }
            images += 1;
        }
    }
    assert!(images > 150 && dropped == 3, "{images} images; {dropped} runs dropped their first dictionary");
}

#[test]
fn a_corrupt_or_missing_dictionary_is_named_and_a_running_store_rewrites_it() {
    let disk = MemoryDisk::new();
    let db = open_compressed(disk.clone());
    write(&db, 0, 60);
    let file = dictionary_file(&disk, &db);

    let (corrupt, missing) = (disk.crash(1), disk.crash(1));
    corrupt.flip_bit(&file, 500, 1);
    missing.remove(&file).unwrap();
    for (copy, want) in [(corrupt, "dictionary checksum mismatch"), (missing, "missing")] {
        let found = damages(&copy);
        assert!(matches!(&found[..], [only] if only.contains(&file) && only.contains(want)), "{found:?}");
        let error = Db::open_on(Arc::new(copy), small()).unwrap_err();
        assert!(matches!(&error, Error::Corrupt { file: named, .. } if *named == file), "{error}");
    }

    disk.flip_bit(&file, 500, 1);
    assert!(db.sequencer().engine.rewrite_dictionary_in(&file));
    settle(&db);
    drop(db);
    assert_eq!((disk.file_bytes(&file), damages(&disk)), (None, Vec::new()));
    assert_eq!(open(&disk).get("jobs/ready/19").unwrap().unwrap(), object(59));
}

/// `tests/golden/compressed` is a store with one dictionary, a table that uses it, and later entries in the
/// log.
#[allow(clippy::disallowed_methods, reason = "the fixture is in the repository")]
fn golden_store() -> MemoryDisk {
    let directory = golden_directory("compressed", |disk| write(&open_compressed(disk.clone()), 0, 60));
    let disk = MemoryDisk::new();
    for file in std::fs::read_dir(directory).unwrap().map(Result::unwrap) {
        disk.put_file(file.file_name().to_str().unwrap(), std::fs::read(file.path()).unwrap());
    }
    disk
}

#[test]
fn the_golden_store_opens() {
    let disk = golden_store();
    assert_eq!(damages(&disk), [""; 0]);
    let listed = crate::check::dictionaries(&(Arc::new(disk.clone()) as Arc<dyn Disk>)).unwrap();
    assert_eq!((listed.len(), listed[0].id, listed[0].prefix.as_deref()), (1, 1, Some(&b"jobs/ready/"[..])));
    let db = open(&disk);
    assert_eq!((db.revision(), dictionary_ids(&db)), (60, vec![1]));
    for number in 0..60 {
        let snapshot = db.snapshot_at(number + 1).unwrap();
        assert_eq!(
            snapshot.get(format!("jobs/ready/{}", number % 20)).unwrap().unwrap(),
            object(number.cast_unsigned())
        );
    }
}

#[test]
fn an_erasure_trims_a_dictionary_that_quotes_values() {
    let disk = golden_store();
    // The parts of an object that no other has.
    let own = |number| Vec::from_iter(object(number).chunks(115).map(|field| field[103..].to_vec()));
    let quoted = |db: &Db| {
        let file = disk.file_bytes(&dictionary_file(&disk, db)).unwrap();
        (0..59).flat_map(own).filter(|part| file.windows(part.len()).any(|other| other == part)).count()
    };
    let db = open_compressed(disk.clone());
    let (before, snapshot) = (dictionary_file(&disk, &db), db.snapshot());
    for number in 0..19 {
        db.delete(format!("jobs/ready/{number}")).unwrap();
    }
    compact_all(&db);
    assert!(quoted(&db) > 0);

    let erasure = db.sequencer().engine.erase().unwrap();
    compact_all(&db);
    assert_eq!((quoted(&db), dictionary_ids(&db)), (0, vec![1]));
    assert_eq!(snapshot.get("jobs/ready/0").unwrap().unwrap(), object(40), "a reader is unaffected");
    drop(snapshot);
    settle(&db);
    assert_eq!((erasure.holders(), disk.file_bytes(&before)), (Some([].into()), None));
    drop(erasure);
    drop(db);
    assert_eq!(damages(&disk), [""; 0]);
    assert_eq!(open(&disk).get("jobs/ready/19").unwrap().unwrap(), object(59));
}
