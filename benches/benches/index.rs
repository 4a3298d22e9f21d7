//! The index: writes into the memtable; point reads, scans and counts in a memtable and in tables, on a
//! memory disk.

use std::cell::LazyCell;
use std::hint::black_box;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use criterion::{BatchSize, BenchmarkGroup, Criterion, Throughput, measurement::WallTime};
use engine::disk::MemoryDisk;
use engine::{Db, DbOptions, Direction, KeyRange, Revision, Space, Value, Work, Write};

#[path = "support/data.rs"]
mod data;
#[path = "support/node.rs"]
mod node;
#[path = "support/shuffled.rs"]
mod shuffled;

use node::Node;
use shuffled::Shuffled;

/// The number of keys in the index that the benchmarks read.
const KEYS: u64 = 50_000;
/// The number of puts per batch.
const BATCH: u64 = 64;
/// The number of rows per scan.
const ROWS: usize = 500;
/// Deleted keys before the first live key of a queue.
const QUEUE_DELETED: u64 = 1_000_000;
/// Keys that a commit adds to the queue or deletes from it.
const QUEUE_BATCH: u64 = 10_000;

fn filled() -> Node {
    let mut node = Node::new(Arc::new(MemoryDisk::new()));
    for first in (0..KEYS).step_by(BATCH as usize) {
        let keys = first..(first + BATCH).min(KEYS);
        let puts: Vec<(Bytes, Bytes)> = keys.map(|number| (data::key(number), data::value(number))).collect();
        node.put(&puts);
    }
    node
}

fn writes(revision: i64, numbers: &mut Shuffled) -> Vec<Write> {
    let write = |main| Write {
        space: Space::Kv,
        key: data::key(numbers.step()),
        revision: Revision { main, sub: 0 },
        create: main,
        version: 1,
        lease: 0,
        weight: 1,
        value: Some(Value::Inline(Bytes::from_static(b"pointer"))),
    };
    (revision + 1..=revision + BATCH as i64).map(write).collect()
}

fn apply(group: &mut BenchmarkGroup<'_, WallTime>) {
    const BATCHES: u64 = 100;
    group.throughput(Throughput::Elements(BATCH * BATCHES));
    group.bench_function("memtable, apply batches of 64 puts", |bencher| {
        bencher.iter_batched(
            || {
                let mut numbers = Shuffled::below(KEYS);
                let batches = (0..BATCHES).map(|at| writes((at * BATCH) as i64, &mut numbers));
                (Node::new(Arc::new(MemoryDisk::new())), batches.collect::<Vec<_>>())
            },
            |(node, batches)| {
                for batch in &batches {
                    let last = batch.last().expect("64 writes").revision.main;
                    node.engine.apply(batch, last);
                }
                node
            },
            BatchSize::PerIteration,
        );
    });
}

fn reads(group: &mut BenchmarkGroup<'_, WallTime>, place: &str, node: &Node) {
    let (engine, revision) = (&node.engine, node.engine.revision());
    let mut numbers = Shuffled::below(KEYS);
    group.throughput(Throughput::Elements(1));
    group.bench_function(format!("{place}, get"), |bencher| {
        bencher.iter(|| engine.get(Space::Kv, &data::key(numbers.step()), revision).expect("not compacted"));
    });
    group.bench_function(format!("{place}, get of no key"), |bencher| {
        bencher.iter(|| {
            engine.get(Space::Kv, &data::key(KEYS + numbers.step()), revision).expect("not compacted")
        });
    });
    group.bench_function(format!("{place}, count of all"), |bencher| {
        bencher.iter(|| {
            let count = engine.count(Space::Kv, &KeyRange::all(), revision).expect("not compacted");
            assert_eq!(black_box(count), KEYS);
        });
    });
    group.throughput(Throughput::Elements(ROWS as u64));
    group.bench_function(format!("{place}, scan of 500 keys"), |bencher| {
        let mut rows = Vec::new();
        bencher.iter(|| {
            rows.clear();
            let start = data::key(numbers.step() % (KEYS - ROWS as u64));
            let range = KeyRange { start, end: None };
            engine
                .scan(Space::Kv, &range, revision, Direction::Forward, ROWS, &mut rows)
                .expect("not compacted");
            assert_eq!(rows.len(), ROWS);
        });
    });
}

/// A queue of which only the last batch remains. Nothing is compacted.
fn drained_queue() -> Db {
    let options = DbOptions { threads: false, ..DbOptions::default() };
    let db = Db::open_on(Arc::new(MemoryDisk::new()), options).expect("the disk is empty");
    for first in (0..=QUEUE_DELETED).step_by(QUEUE_BATCH as usize) {
        let mut transaction = db.begin();
        (first..first + QUEUE_BATCH).for_each(|number| transaction.put(data::key(number), "job"));
        transaction.commit().expect("no other writer");
    }
    for first in (0..QUEUE_DELETED).step_by(QUEUE_BATCH as usize) {
        let mut transaction = db.begin();
        (first..first + QUEUE_BATCH).for_each(|number| transaction.delete(data::key(number)));
        transaction.commit().expect("no other writer");
    }
    while !matches!(db.upkeep_step(4 << 20).expect("the disk has room"), Work::Idle) {}
    db
}

fn queue(group: &mut BenchmarkGroup<'_, WallTime>) {
    // The queue is built only if the case is selected, and once for all samples.
    let db = LazyCell::new(drained_queue);
    group.throughput(Throughput::Elements(1));
    group.bench_function("queue, first key after a million deletions", |bencher| {
        let (db, first) = (&*db, data::key(QUEUE_DELETED));
        bencher.iter(|| {
            let (key, _) = db.range(..).next().expect("a batch remains").expect("no corruption");
            assert_eq!(key, first);
        });
    });
}

fn main() {
    let mut criterion = Criterion::default()
        .sample_size(20)
        .warm_up_time(Duration::from_millis(500))
        .measurement_time(Duration::from_secs(2))
        .configure_from_args();
    let mut group = criterion.benchmark_group("index");
    apply(&mut group);
    let node = filled();
    reads(&mut group, "memtable", &node);
    node.flush();
    reads(&mut group, "tables", &node);
    queue(&mut group);
    group.finish();
    criterion.final_summary();
}
