//! Random corruption of a store's files: every read returns correct data or an error, and nothing panics.
//!
//! `scripts/tests/faults/damages.sh` runs millions of cases.

use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::{open_with, settle, small};
use crate::db::{Db, DbOptions, Snapshot};
use crate::disk::cut::Dice;
use crate::disk::{Disk, MemoryDisk};
use crate::engine::Options;
use crate::error::{Error, Result};
use crate::log::LogOptions;

/// The seeds of a full run.
const CASES: Range<u64> = 1..501;

type Content = BTreeMap<Bytes, Bytes>;

/// An intact store with tables, runs, full segments and unflushed log entries, and its expected content at
/// each revision.
struct Whole {
    options: DbOptions,
    keys: u64,
    disk: MemoryDisk,
    compacted: i64,
    contents: Vec<Content>,
}

/// Counts the outcomes of the cases, to show that the test reaches each of them.
#[derive(Debug, Default)]
struct Coverage {
    /// The store failed to open.
    refused: u64,
    /// The store opened, but a read failed.
    failed: u64,
    /// The store opened, and every read succeeded.
    harmless: u64,
}

/// Options for the smallest store that has every kind of file. A case then takes less than a millisecond.
fn tiny() -> DbOptions {
    let log = LogOptions {
        segment_bytes: 8 << 10,
        tail_bytes: 1 << 10,
        frame_bytes_max: 2 << 10,
        prepare_after_bytes: 12 << 10,
        reserve_bytes: 8 << 10,
        ..LogOptions::default()
    };
    let engine = Options {
        log,
        memtable_bytes_max: 512,
        log_bytes_max_since_flush: 16 << 10,
        block_cache_bytes: 16 << 10,
        table_bytes: 1 << 10,
        sort_bytes: 1 << 10,
    };
    DbOptions { engine, ..small() }
}

/// Builds an intact store with `revisions` revisions, the last of which are only in the log.
fn whole(options: DbOptions, revisions: i64, keys: u64, value_bytes_max: u64) -> Whole {
    let mut dice = Dice(5);
    let disk = MemoryDisk::new();
    let db = open_with(&disk, options.clone());
    let mut contents = vec![Content::new()];
    for revision in 1..=revisions {
        let mut content = contents[revision as usize - 1].clone();
        let key = Bytes::from(format!("key {:02}", dice.below(keys)));
        if dice.below(5) == 0 && content.contains_key(&key) {
            db.delete(&key).unwrap();
            content.remove(&key);
        } else {
            let value =
                Bytes::from(format!("{revision} {}", "v".repeat(dice.below(value_bytes_max) as usize)));
            db.put(&key, &value).unwrap();
            content.insert(key, value);
        }
        contents.push(content);
        if revision % (revisions / 3) == 0 {
            db.compact(revision - revisions / 9).unwrap();
        }
        if revision < revisions - revisions / 20 {
            db.upkeep_step(100_000).unwrap();
        }
        if revision == revisions - revisions / 18 {
            settle(&db);
        }
    }
    let stats = db.stats();
    assert!(stats.tables > 1 && stats.runs > 0 && stats.sealed_segments > 2, "{stats:?}");
    let compacted = db.compacted();
    drop(db);
    Whole { options, keys, disk, compacted, contents }
}

/// Corrupts some bytes of a random file, or changes its length. Returns a description of the change.
fn damage(disk: &MemoryDisk, dice: &mut Dice) -> String {
    let names = disk.list().unwrap();
    let name = &names[dice.below(names.len() as u64) as usize];
    let mut bytes = disk.file_bytes(name).unwrap();
    let len = bytes.len() as u64;
    // Favour both ends of the file, where its header and footer are.
    let at = match dice.below(4) {
        0 => dice.below(len.clamp(1, 200)),
        1 => len.saturating_sub(1 + dice.below(200)),
        _ => dice.below(len.max(1)),
    } as usize;
    let end = bytes.len().min(at + 1 + dice.below(600) as usize);
    let kind = dice.below(7);
    match kind {
        0 => bytes[at..end].fill(0),
        1 => bytes[at..end].iter_mut().for_each(|byte| *byte = dice.below(256) as u8),
        2 => bytes.truncate(at),
        3 => bytes.extend((0..=dice.below(5000)).map(|_| dice.below(256) as u8)),
        4 => {
            // A misdirected write.
            let from = dice.below(len.max(1)) as usize;
            let to = bytes.len().min(from + end - at);
            let moved = bytes[from..to].to_vec();
            bytes[at..at + moved.len().min(end - at)].copy_from_slice(&moved[..moved.len().min(end - at)]);
        }
        _ if len > 0 => bytes[at] ^= 1 << dice.below(8),
        _ => {}
    }
    disk.put_file(name, bytes);
    format!("{name}: kind {kind} at {at} of {len}")
}

/// Reads everything in the snapshot. Returns read errors, and panics on wrong data.
fn read(snapshot: &Snapshot, want: &Content, keys: u64) -> Result<()> {
    let mut left = want.iter();
    let mut found = snapshot.range(..);
    let mut result = loop {
        match found.next() {
            Some(Ok((key, value))) => assert_eq!(Some((&key, &value)), left.next(), "in a range"),
            Some(Err(error)) => break Err(error),
            None => {
                assert_eq!(left.next(), None, "a range ends early");
                break Ok(());
            }
        }
    };
    for number in 0..keys {
        let key = Bytes::from(format!("key {number:02}"));
        match snapshot.get(&key) {
            Ok(value) => assert_eq!(value.as_ref(), want.get(&key), "{key:?}"),
            Err(error) => result = result.and(Err(error)),
        }
    }
    assert_eq!(snapshot.count(..)?, want.len() as u64, "count");
    result
}

/// Reads the whole store at several revisions. Returns read errors, and panics on wrong data.
fn read_all(db: &Db, whole: &Whole, dice: &mut Dice) -> Result<()> {
    let (oldest, latest) = (db.compacted(), db.revision());
    let mut result = Ok(());
    for revision in [latest, oldest, oldest + dice.below((latest - oldest + 1).cast_unsigned()).cast_signed()]
    {
        let read = read(&db.snapshot_at(revision)?, &whole.contents[revision as usize], whole.keys);
        result = result.and(read);
    }
    let mut feed = db.changes_after(oldest)?;
    let mut content = whole.contents[oldest as usize].clone();
    while let Some(changes) = feed.next_within(Duration::ZERO)? {
        for change in changes.keys {
            match change.value {
                Some(value) => content.insert(change.key, value),
                None => content.remove(&change.key),
            };
        }
        assert_eq!(content, whole.contents[changes.revision as usize], "revision {}", changes.revision);
    }
    result
}

fn case(whole: &Whole, dice: &mut Dice, done: &mut String, coverage: &mut Coverage) {
    let disk = whole.disk.crash(0);
    let damages = 1 + dice.below(5) / 4;
    for _ in 0..damages {
        *done = format!("{done}; {}", damage(&disk, dice));
    }
    let db = match Db::open_on(Arc::new(disk.clone()), whole.options.clone()) {
        Ok(db) => db,
        Err(Error::Corrupt { .. } | Error::Refused(_) | Error::Io { .. }) => {
            coverage.refused += 1;
            return;
        }
        Err(error) => panic!("not a report of damage: {error}"),
    };
    let latest = whole.contents.len() as i64 - 1;
    assert!(
        db.revision() == latest || damages > 1 && db.revision() < latest,
        "{} is the last",
        db.revision()
    );
    assert!(db.compacted() <= whole.compacted);
    let mut result = read_all(&db, whole, dice);
    // Maintenance must survive the corruption too. It is slow, so only one case in five runs it.
    if dice.below(5) == 0 {
        for _ in 0..20 {
            let _ = db.upkeep_step(1 << 20);
        }
        result = result.and(read_all(&db, whole, dice));
    }
    if result.is_ok() { coverage.harmless += 1 } else { coverage.failed += 1 }
}

#[test]
fn with_any_bytes_changed_a_store_tells_the_truth_or_an_error() {
    // Small tables, so that several remain after any merge.
    let small = DbOptions { engine: Options { table_bytes: 4 << 10, ..small().engine }, ..small() };
    let wholes = [whole(small, 900, 60, 900), whole(tiny(), 200, 20, 150)];
    let seeds = tiers::seeds(CASES);
    let cases = seeds.end - seeds.start;
    let mut coverage = Coverage::default();
    for seed in seeds {
        let whole = &wholes[usize::from(!seed.is_multiple_of(100))];
        let mut done = String::new();
        let run = || case(whole, &mut Dice(seed), &mut done, &mut coverage);
        if let Err(panic) = catch_unwind(AssertUnwindSafe(run)) {
            eprintln!("case {seed}{done}");
            std::panic::resume_unwind(panic);
        }
    }
    let Coverage { refused, failed, harmless } = coverage;
    let is_even = refused * 10 > cases && failed * 20 > cases && harmless * 20 > cases;
    assert!(cases < 100 || is_even, "{coverage:?}");
    println!("{coverage:?}");
}
