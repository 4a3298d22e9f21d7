//! Instruction counts of the embedded API, for `instructions.rs`.

use std::hint::black_box;
use std::sync::Arc;

use engine::disk::MemoryDisk;
use engine::{Db, DbOptions, Work};
use gungraun::{library_benchmark, library_benchmark_group};

const KEYS: u64 = 5_000;

/// The key for `number`. Consecutive numbers give scattered keys.
fn key(number: u64) -> [u8; 8] {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes()
}

fn commit(db: &Db, numbers: std::ops::Range<u64>) {
    let mut transaction = db.begin();
    numbers.for_each(|number| transaction.put(key(number), [7; 150]));
    transaction.commit().expect("the only writer");
}

/// A store with half of the keys in a table and half in the memtable, with their values in the cache.
fn store() -> Db {
    let mut options = DbOptions { threads: false, ..DbOptions::default() };
    options.engine.log.tail_bytes = 0;
    let db = Db::open_on(Arc::new(MemoryDisk::new()), options).expect("an empty disk");
    commit(&db, 0..KEYS / 2);
    db.compact(1).expect("the disk works");
    while !matches!(db.upkeep_step(1 << 20).expect("the disk works"), Work::Idle) {}
    commit(&db, KEYS / 2..KEYS);
    assert_eq!((db.stats().tables, db.snapshot().range(..).flatten().count() as u64), (1, KEYS));
    // A scan reads most values past the cache, so gets fill it.
    for number in 0..KEYS {
        db.get(key(number)).expect("the disk works").expect("it was put");
    }
    db
}

#[library_benchmark]
#[bench::cached(setup = store)]
fn db_get_100(db: Db) -> Db {
    for number in (0..KEYS).step_by(KEYS as usize / 100) {
        black_box(db.get(key(number)).expect("the disk works").expect("it was put"));
    }
    db
}

#[library_benchmark]
#[bench::times_100(setup = store)]
fn db_scan_10(db: Db) -> Db {
    for number in 0..100 {
        assert_eq!(db.snapshot().range(key(number)..).take(10).flatten().count(), 10);
    }
    db
}

#[library_benchmark]
#[bench::cached(setup = store)]
fn db_scan_5000(db: Db) -> Db {
    assert_eq!(db.snapshot().range(..).flatten().count() as u64, KEYS);
    db
}

#[library_benchmark]
#[bench::cached(setup = store)]
fn db_keys_5000(db: Db) -> Db {
    assert_eq!(db.snapshot().keys(..).flatten().count() as u64, KEYS);
    db
}

#[library_benchmark]
#[bench::puts_2000(setup = store)]
fn db_commit(db: Db) -> Db {
    commit(&db, KEYS..KEYS + 2000);
    db
}

library_benchmark_group!(name = db_paths; benchmarks = db_get_100, db_scan_10, db_scan_5000, db_keys_5000, db_commit);
