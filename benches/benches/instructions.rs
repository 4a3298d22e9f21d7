//! Counts the instructions of the hot paths with valgrind. The counts do not depend on the machine's load.
//!
//! This benchmark needs valgrind and the version of `gungraun-runner` in Cargo.lock, so it is built only with
//! the feature `instructions`.

#![allow(missing_docs, reason = "the macros make modules and functions of every bench")]

use std::hint::black_box;
use std::sync::Arc;

use bytes::Bytes;
use engine::batch::{Change, Decoder, Encoder, Header, Op};
use engine::disk::MemoryDisk;
use engine::{Direction, KeyRange, Space};
use gungraun::{library_benchmark, library_benchmark_group, main};

#[path = "support/allocator.rs"]
mod allocator;
#[path = "support/data.rs"]
mod data;
#[path = "support/embedded.rs"]
mod embedded;
#[path = "support/member.rs"]
mod member;
#[path = "support/node.rs"]
mod node;

use embedded::db_paths;
use member::Load;
use node::Node;

#[global_allocator]
static ALLOCATOR: allocator::Bump = allocator::Bump::new();

/// The number of keys in the index that the benchmarks read.
const KEYS: u64 = 5_000;
/// The number of puts per batch.
const BATCH: u64 = 64;

fn ops() -> Vec<Op> {
    let op = |number| {
        let (key, value) = (data::key(number), data::value(number));
        let change = Change::Put { create: Some(5), version: 3, lease: 0, value, value_crc: 7, value_at: 0 };
        Op { key, old_lease: 0, change }
    };
    (0..BATCH).map(op).collect()
}

fn encoded(ops: &[Op]) -> Bytes {
    let mut encoder = Encoder::new(ops.len() * (data::KEY_BYTES + data::VALUE_BYTES + 64));
    for op in ops {
        encoder.txn(std::slice::from_ref(op));
    }
    encoder.finish(&Header::default())
}

fn batch() -> Bytes {
    encoded(&ops())
}

fn puts(first: u64) -> Vec<(Bytes, Bytes)> {
    (first..first + BATCH).map(|number| (data::key(number), data::value(number))).collect()
}

fn memtable() -> Node {
    let mut node = Node::new(Arc::new(MemoryDisk::new()));
    (0..KEYS).step_by(BATCH as usize).for_each(|first| node.put(&puts(first)));
    node
}

/// A node with all keys flushed to tables, and all table blocks in the cache.
fn tables() -> Node {
    let node = memtable();
    node.flush();
    let (mut rows, revision) = (Vec::new(), node.engine.revision());
    node.engine
        .scan(Space::Kv, &KeyRange::all(), revision, Direction::Forward, usize::MAX, &mut rows)
        .expect("not compacted");
    node
}

/// As [`tables`], followed by four times as many newer keys in the memtable. Also returns the revision before
/// those.
fn tables_before_newer() -> (Node, i64) {
    let mut node = tables();
    let revision = node.engine.revision();
    (KEYS..5 * KEYS).step_by(BATCH as usize).for_each(|first| node.put(&puts(first)));
    (node, revision)
}

fn node_and_puts() -> (Node, Vec<(Bytes, Bytes)>) {
    (memtable(), puts(KEYS / 2))
}

#[library_benchmark]
#[bench::puts_64(setup = ops)]
fn encode(ops: Vec<Op>) -> Bytes {
    black_box(encoded(&ops))
}

#[library_benchmark]
#[bench::puts_64(setup = batch)]
fn decode(batch: Bytes) -> usize {
    let (mut ops, mut items) = (Vec::new(), 0);
    let mut decoder = Decoder::new(batch).expect("a batch");
    while decoder.next_item(&mut ops).expect("a batch").is_some() {
        items += black_box(ops.len());
    }
    items
}

#[library_benchmark]
#[bench::puts_64(setup = node_and_puts)]
fn put((mut node, puts): (Node, Vec<(Bytes, Bytes)>)) -> Node {
    node.put(&puts);
    node
}

#[library_benchmark]
#[bench::memtable(setup = memtable)]
#[bench::tables(setup = tables)]
fn get(node: Node) -> Node {
    let key = data::key(KEYS / 3);
    black_box(node.engine.get(Space::Kv, &key, node.engine.revision()).expect("not compacted"));
    node
}

#[library_benchmark]
#[bench::memtable(setup = memtable)]
#[bench::tables(setup = tables)]
fn scan_500(node: Node) -> Node {
    let (range, mut rows) = (KeyRange { start: data::key(KEYS / 3), end: None }, Vec::new());
    let revision = node.engine.revision();
    node.engine.scan(Space::Kv, &range, revision, Direction::Forward, 500, &mut rows).expect("not compacted");
    assert_eq!(black_box(&rows).len(), 500);
    node
}

// One step of a long list, which must skip everything written since the list began.
#[library_benchmark]
#[bench::before_newer(setup = tables_before_newer)]
fn scan_50_old((node, revision): (Node, i64)) -> Node {
    let (range, mut rows) = (KeyRange { start: data::key(KEYS / 3), end: None }, Vec::new());
    node.engine.scan(Space::Kv, &range, revision, Direction::Forward, 50, &mut rows).expect("not compacted");
    assert_eq!(black_box(&rows).len(), 50);
    node
}

#[library_benchmark]
#[bench::memtable(setup = memtable)]
#[bench::tables(setup = tables)]
fn count(node: Node) -> Node {
    let range = KeyRange { start: data::key(KEYS / 3), end: Some(data::key(KEYS / 2)) };
    black_box(node.engine.count(Space::Kv, &range, node.engine.revision()).expect("not compacted"));
    node
}

// 512 puts from the connection's bytes to the response's: HTTP/2, gRPC, evaluator, raft, log and index.
#[library_benchmark]
#[bench::sequential(args = (512, 1), setup = Load::puts)]
#[bench::concurrent_64(args = (512, 64), setup = Load::puts)]
fn server_put_512(mut load: Load) -> Load {
    load.send();
    load
}

#[library_benchmark]
#[bench::sequential(args = (512, 1), setup = Load::gets)]
#[bench::concurrent_64(args = (512, 64), setup = Load::gets)]
fn server_get_512(mut load: Load) -> Load {
    load.send();
    load
}

#[library_benchmark]
#[bench::first_500(args = (500), setup = Load::first_page)]
fn server_page(mut load: Load) -> Load {
    load.send();
    load
}

// 1,024 compressed values of 6 KB. The member has no workers, so all decompression is counted.
#[library_benchmark]
#[bench::stream(args = ("KV/RangeStream"), setup = Load::compressed_list)]
#[bench::unary(args = ("KV/Range"), setup = Load::compressed_list)]
fn server_list(mut load: Load) -> Load {
    load.send();
    load
}

// 128 puts, 16 at a time, and their 12,800 events.
#[library_benchmark]
#[bench::watchers_100(args = (128, 16, 100), setup = Load::watched_puts)]
fn server_watch(mut load: Load) -> Load {
    load.send();
    load
}

library_benchmark_group!(name = codec; benchmarks = encode, decode);
library_benchmark_group!(name = engine_paths; benchmarks = put, get, scan_500, scan_50_old, count);
library_benchmark_group!(name = server_paths; benchmarks = server_put_512, server_get_512, server_page, server_list, server_watch);
main!(library_benchmark_groups = codec, engine_paths, db_paths, server_paths);
