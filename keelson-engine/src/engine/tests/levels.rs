//! Write amplification of the index: the bytes that merges write per byte flushed.
//!
//! Sizes are a thousandth of the real ones, so 100,000 keys here stand for 100 million. The default is fewer;
//! `KEELSON_LEVEL_KEYS=100000` sets the number.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::disk::MemoryDisk;
use crate::engine::{Engine, Options, Work};
use crate::log::LogOptions;
use crate::table::choice::NEWEST_CROWDED;
use crate::table::{Applied, KeyRange, Write};
use crate::types::{Space, Value};

/// The default for `KEELSON_LEVEL_KEYS`.
const KEYS: u64 = 10_000;
/// Keys per flush.
const FLUSH_KEYS: u64 = 300;

fn engine() -> Engine {
    let options = Options {
        log: LogOptions { reserve_bytes: 0, ..LogOptions::default() },
        table_bytes: 16 << 10,
        memtable_bytes_max: 32 << 10,
        block_cache_bytes: 1 << 20,
        ..Options::default()
    };
    Engine::open(Arc::new(MemoryDisk::new()), options).unwrap().engine
}

fn put(number: u64, main: i64, is_new: bool) -> Write {
    // The same length as a pointer into the log.
    let value = Some(Value::Inline(Bytes::from_static(b"segment offset")));
    Write::first(format!("/registry/pods/namespace/pod-{number:0>30}"), main, i8::from(is_new), value)
}

/// Writes `numbers`, with a flush and all due merges after every `FLUSH_KEYS` keys. Returns the index bytes
/// written by merges per byte flushed.
fn amplification(engine: &Engine, numbers: impl Iterator<Item = u64>) -> f64 {
    let mut exists = std::collections::BTreeSet::new();
    let (mut main, mut level_max) = (1, 0);
    for number in numbers {
        main += 1;
        engine.apply(&[put(number, main, exists.insert(number))], main);
        if main.unsigned_abs() % FLUSH_KEYS == 0 {
            engine.compact(main);
            assert!(engine.freeze(Applied { revision: main, groups: BTreeMap::new() }, Bytes::new()));
            while !matches!(engine.maintain_step(1 << 20).unwrap(), Work::Idle) {}
            level_max = level_max.max(engine.view().tables.level(0).len());
        }
    }
    assert_eq!(engine.count(Space::Kv, &KeyRange::all(), main).unwrap(), exists.len() as u64);
    assert!(level_max <= 4, "{level_max} tables overlap");
    let stats = engine.stats();
    (stats.merged_bytes + stats.flushed_bytes) as f64 / stats.flushed_bytes as f64
}

#[test]
#[ignore = "slow"]
fn the_index_is_not_rewritten_again_and_again() {
    let keys = std::env::var("KEELSON_LEVEL_KEYS").ok().and_then(|text| text.parse().ok()).unwrap_or(KEYS);
    let jumping = |at: u64| at.wrapping_mul(0x9e37_79b9_7f4a_7c15) % keys;
    for (name, numbers, most) in [
        ("ascending", Box::new(0..keys) as Box<dyn Iterator<Item = u64>>, 2.0),
        ("added", Box::new((0..keys).map(|at| at * 7919 % keys)), 6.0),
        ("overwritten", Box::new((0..4 * keys).map(jumping)), 10.0),
    ] {
        let written = amplification(&engine(), numbers);
        println!("{name}: {written:.1} bytes written for each byte flushed, {keys} keys");
        assert!(written <= most, "{name}: {written}");
    }
}

#[test]
fn flushes_go_on_while_merges_fall_behind_until_tables_are_too_many() {
    let (engine, mut overlapping) = (engine(), 0);
    for (main, at) in (2..).zip(0..KEYS) {
        engine.apply(&[put(at * 7919 % KEYS, main, true)], main);
        if engine.wants_flush() {
            assert!(engine.freeze(Applied { revision: main, groups: BTreeMap::new() }, Bytes::new()));
        }
        // Enough for the flushes, and too little for the merges.
        if at % 9 == 0 {
            engine.maintain_step(2 << 10).unwrap();
        }
        overlapping = overlapping.max(engine.view().tables.level(0).len());
        let bytes = engine.stats().memtable_bytes;
        assert!(overlapping > 20 || bytes <= 4 * (32 << 10), "{bytes} bytes of memtables after {at} keys");
    }
    assert_eq!(overlapping, NEWEST_CROWDED);
    while !matches!(engine.maintain_step(1 << 20).unwrap(), Work::Idle) {}
    assert!(engine.view().tables.level(0).len() < 4);
    assert_eq!(engine.count(Space::Kv, &KeyRange::all(), engine.revision()).unwrap(), KEYS);
    assert_eq!(engine.count(Space::Kv, &KeyRange::all(), 5001).unwrap(), 5000);
}
