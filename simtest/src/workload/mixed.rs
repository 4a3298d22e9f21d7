//! Generates requests of all types on a small key space. Most of them are valid.

use bytes::Bytes;
use rand::Rng as _;
use rand::rngs::StdRng;

use crate::op::{Compare, Delete, Operand, Put, Range, Request, Txn, TxnOp, WatchCreate};
use crate::workload::chance::{permille, prefix_end, skewed, value, weighted};
use crate::workload::knowledge::Knowledge;

/// Number of distinct keys for `plain_key`.
const KEYS: usize = 64;

/// Indexes of the keys that guarded transactions compare.
const GUARDS: [usize; 3] = [0, 0, 5];

/// The weight of each kind of request.
const KINDS: [(u32, Kind); 11] = [
    (220, Kind::Put),
    (60, Kind::Delete),
    (240, Kind::Range),
    (50, Kind::RangeStream),
    (260, Kind::Txn),
    (8, Kind::Compact),
    (30, Kind::Grant),
    (25, Kind::Revoke),
    (40, Kind::KeepAlive),
    (50, Kind::TimeToLive),
    (10, Kind::Leases),
];

#[derive(Debug, Clone, Copy)]
enum Kind {
    Put,
    Delete,
    Range,
    RangeStream,
    Txn,
    Compact,
    Grant,
    Revoke,
    KeepAlive,
    TimeToLive,
    Leases,
}

pub(crate) fn next(random: &mut StdRng, known: &mut Knowledge) -> Request {
    match weighted(random, &KINDS) {
        Kind::Put => Request::Put(put(random, known, None)),
        Kind::Delete => Request::Delete(delete(random)),
        Kind::Range => Request::Range(range(random, known)),
        Kind::RangeStream => Request::RangeStream(stream(random, known)),
        Kind::Txn => Request::Txn(txn(random, known)),
        Kind::Compact => compact(random, known),
        Kind::Grant => grant(random, known),
        Kind::Revoke => Request::Revoke { id: lease(random, known) },
        Kind::KeepAlive => Request::KeepAlive { id: lease(random, known) },
        Kind::TimeToLive => Request::TimeToLive { id: lease(random, known), keys: random.random_bool(0.6) },
        Kind::Leases => Request::Leases,
    }
}

/// An infrequent request: HashKV, Status, Alarm, MemberList, or a put near the size limit.
pub(crate) fn rare(random: &mut StdRng, known: &mut Knowledge) -> Request {
    match random.random_range(0..6) {
        0 | 1 => Request::Put(large_put(random, known)),
        2 => {
            let revision = if random.random_bool(0.5) { 0 } else { revision(random, known).max(0) };
            Request::Hash { revision }
        }
        3 => Request::Status,
        4 => Request::Alarms,
        _ => Request::Members { linearizable: random.random_bool(0.5) },
    }
}

/// A random key: usually under one of eight prefixes, sometimes an edge case of the byte order.
fn key(random: &mut StdRng) -> Bytes {
    const ODD: [&[u8]; 6] = [b"\0", b"\0\0", b"\xff", b"\xff\xff", b"m", b"m\0"];
    if permille(random, 40) {
        return Bytes::from_static(ODD[random.random_range(0..ODD.len())]);
    }
    plain_key(skewed(random, KEYS))
}

pub(super) fn plain_key(index: usize) -> Bytes {
    Bytes::from(format!("{}/{index:02}", char::from(b'a' + (index % 8) as u8)))
}

/// A random key range: a single key, a prefix, a bounded or open-ended range, all keys, or an inverted range.
fn interval(random: &mut StdRng) -> (Bytes, Bytes) {
    let start = key(random);
    match random.random_range(0..100) {
        0..45 => (start, Bytes::new()),
        45..65 => {
            let group = Bytes::copy_from_slice(&start[..1]);
            let end = prefix_end(&group);
            (group, end)
        }
        65..80 => {
            let other = key(random);
            (start.clone().min(other.clone()), start.max(other))
        }
        80..88 => (start, Bytes::from_static(b"\0")),
        88..97 => (Bytes::from_static(b"\0"), Bytes::from_static(b"\0")),
        _ => {
            let other = key(random);
            (start.clone().max(other.clone()), start.min(other))
        }
    }
}

/// Returns `key`, or once in 200 times an invalid empty key.
fn given(random: &mut StdRng, key: Bytes) -> Bytes {
    if permille(random, 5) { Bytes::new() } else { key }
}

/// A value's length: mostly short, sometimes a few pages.
fn value_len(random: &mut StdRng) -> usize {
    match random.random_range(0..100) {
        0..80 => random.random_range(0..40),
        80..97 => random.random_range(40..400),
        _ => random.random_range(400..6000),
    }
}

fn put(random: &mut StdRng, known: &mut Knowledge, at: Option<Bytes>) -> Put {
    let key = match at {
        Some(key) => key,
        None => key(random),
    };
    let mut put = Put { key: given(random, key), prev_kv: random.random_bool(0.3), ..Put::default() };
    if !permille(random, 30) {
        put.value = value(known.number(), value_len(random));
    }
    if permille(random, 250) {
        put.lease = lease(random, known);
    }
    if permille(random, 60) {
        put.ignore_value = true;
        // One in eight also carries a value, which is invalid.
        if !permille(random, 125) {
            put.value = Bytes::new();
        }
    }
    if permille(random, 60) {
        put.ignore_lease = true;
        if !permille(random, 125) {
            put.lease = 0;
        }
    }
    put
}

/// Large puts may succeed only if the request size limit is at most this, because stored values are read many
/// times.
const FITTING_BYTES_MAX: usize = 64 << 10;

/// A put whose size is close to the request size limit.
fn large_put(random: &mut StdRng, known: &mut Knowledge) -> Put {
    let most = known.request_bytes_max;
    let less = if most > FITTING_BYTES_MAX { 0 } else { random.random_range(0..100) };
    Put { key: key(random), value: value(known.number(), most - less), ..Put::default() }
}

fn delete(random: &mut StdRng) -> Delete {
    let (key, range_end) = match random.random_range(0..100) {
        0..70 => (key(random), Bytes::new()),
        70..97 => {
            let start = key(random);
            let end = prefix_end(&start[..1]);
            (start, end)
        }
        _ => interval(random),
    };
    Delete { key: given(random, key), range_end, prev_kv: random.random_bool(0.4) }
}

/// A revision to read at: mostly the newest.
fn revision(random: &mut StdRng, known: &Knowledge) -> i64 {
    match random.random_range(0..100) {
        0..55 => 0,
        55..80 => known.newest - random.random_range(0..20),
        80..92 => random.random_range(known.compacted.min(known.newest)..=known.newest),
        92..95 => known.compacted - random.random_range(0..3),
        95..97 => known.compacted + 1,
        97..98 => -1,
        _ => known.newest + 1_000_000,
    }
}

fn range(random: &mut StdRng, known: &Knowledge) -> Range {
    let (key, range_end) = interval(random);
    let mut range = Range {
        key: given(random, key),
        range_end,
        revision: revision(random, known),
        serializable: permille(random, 150),
        keys_only: permille(random, 120),
        count_only: permille(random, 100),
        ..Range::default()
    };
    if permille(random, 400) {
        range.limit = random.random_range(-1..12);
    }
    if permille(random, 350) {
        range.sort_order = random.random_range(0..3);
        range.sort_target = random.random_range(0..5);
    }
    if permille(random, 5) {
        range.sort_order = 3;
    }
    if permille(random, 5) {
        range.sort_target = 5;
    }
    if permille(random, 150) {
        let near = |random: &mut StdRng| (known.newest - random.random_range(0..200)).max(0);
        match random.random_range(0..5) {
            0 => range.min_mod_revision = near(random),
            1 => range.max_mod_revision = near(random),
            2 => range.min_create_revision = near(random),
            3 => range.max_create_revision = near(random),
            _ => {
                (range.min_mod_revision, range.max_create_revision) = (near(random), near(random));
            }
        }
    }
    range
}

/// A RangeStream request. A sort target other than the key would sort only within each chunk, so it is used
/// only in requests that get rejected.
fn stream(random: &mut StdRng, known: &Knowledge) -> Range {
    let mut range = range(random, known);
    if range.sort_order == 0 && (0..=4).contains(&range.sort_target) {
        range.sort_target = 0;
    }
    if permille(random, 800) {
        (range.sort_order, range.sort_target) = (0, 0);
        (range.min_mod_revision, range.max_mod_revision) = (0, 0);
        (range.min_create_revision, range.max_create_revision) = (0, 0);
    }
    range
}

fn compact(random: &mut StdRng, known: &Knowledge) -> Request {
    let top = known.witnessed;
    let revision = match random.random_range(0..100) {
        0..60 => top - random.random_range(0..200),
        60..75 => random.random_range(known.compacted.min(top)..=top),
        75..85 => top,
        85..92 => known.compacted,
        92..95 => random.random_range(-1..=1),
        _ => known.newest + 1_000_000,
    };
    Request::Compact { revision, physical: random.random_bool(0.2) }
}

/// The id of a lease that probably exists, or sometimes of one that was never granted.
fn lease(random: &mut StdRng, known: &Knowledge) -> i64 {
    if known.leases.is_empty() || permille(random, 40) {
        return 999;
    }
    known.leases[random.random_range(0..known.leases.len())]
}

/// The base of client-chosen lease ids. No id is granted twice, so each has a single lifetime.
const LEASE_IDS: i64 = 0x1000;

/// Derives a lease id from a unique number.
pub(crate) fn lease_id(number: u64) -> i64 {
    LEASE_IDS + i64::try_from(number).expect("a run is shorter")
}

fn grant(random: &mut StdRng, known: &mut Knowledge) -> Request {
    let own = lease_id(known.number());
    let id = match random.random_range(0..100) {
        0..30 => 0,
        30..90 => own,
        _ => -own,
    };
    let ttl = match random.random_range(0..100) {
        0..20 => random.random_range(2..5),
        20..25 => random.random_range(-5..2),
        25..27 => 9_000_000_001,
        27..30 => 9_000_000_000,
        _ => random.random_range(60..4000),
    };
    Request::Grant { id, ttl }
}

/// Restricts a transaction's operations so that it never puts and deletes a key in a way that etcd's overlap
/// check misses. etcd's behaviour in that case is accidental.
#[derive(Debug, Clone, Copy)]
enum Shape {
    Read,
    /// Puts on even keys, deletes of single odd ones.
    Write,
    /// Range deletes and reads, but no puts.
    Clear,
    /// Malformed, to exercise request validation.
    Wrong,
}

/// A put under one or two of a few guards, as under a lock. Other requests write these keys most often.
pub(super) fn guarded(random: &mut StdRng, known: &mut Knowledge) -> Txn {
    let guards = random.random_range(1..=2);
    let guard = |_| {
        let key = plain_key(GUARDS[random.random_range(0..GUARDS.len())]);
        let operand = Some(Operand::ModRevision(known.mod_revision(&key)));
        Compare { key, range_end: Bytes::new(), result: 0, target: 2, operand }
    };
    let compare = (0..guards).map(guard).collect();
    let key = plain_key(random.random_range(0..KEYS));
    let put = Put { key, value: value(known.number(), value_len(random)), ..Put::default() };
    Txn { compare, success: vec![TxnOp::Put(put)], failure: Vec::new() }
}

/// A transaction under the condition that an interval is unchanged. Often it puts only the interval's first
/// key, so that one group decides it.
pub(super) fn if_unchanged(random: &mut StdRng, known: &mut Knowledge) -> Txn {
    let (key, range_end) = interval(random);
    let since = match revision(random, known) {
        0 => known.newest - random.random_range(0..3),
        revision => revision,
    };
    let mut txn = if random.random_bool(0.5) {
        txn(random, known)
    } else {
        Txn { success: vec![TxnOp::Put(put(random, known, Some(key.clone())))], ..Txn::default() }
    };
    txn.compare.insert(random.random_range(0..=txn.compare.len()), unchanged(key, range_end, since));
    txn
}

/// The condition that no key of an interval was put or deleted after revision `since`.
pub(super) fn unchanged(key: Bytes, range_end: Bytes, since: i64) -> Compare {
    Compare {
        key,
        range_end,
        result: 2,
        target: Compare::LAST_CHANGE,
        operand: Some(Operand::ModRevision(since + 1)),
    }
}

fn txn(random: &mut StdRng, known: &mut Knowledge) -> Txn {
    let shapes = [(150, Shape::Read), (700, Shape::Write), (110, Shape::Clear), (40, Shape::Wrong)];
    let shape = weighted(random, &shapes);
    let mut used = Vec::new();
    let mut txn = branch_pair(random, known, shape, 0, &mut used);
    if matches!(shape, Shape::Wrong) {
        spoil(random, known, &mut txn);
    }
    txn
}

fn branch_pair(
    random: &mut StdRng,
    known: &mut Knowledge,
    shape: Shape,
    depth: u32,
    used: &mut Vec<Bytes>,
) -> Txn {
    let compares = random.random_range(0..3);
    let compare = (0..compares).map(|_| compare(random, known)).collect();
    // Only one branch runs, so both may put the same keys.
    let (mut used_else, before) = (used.clone(), used.len());
    let success = branch(random, known, shape, depth, used);
    let failure = branch(random, known, shape, depth, &mut used_else);
    used.extend(used_else.split_off(before));
    Txn { compare, success, failure }
}

fn branch(
    random: &mut StdRng,
    known: &mut Knowledge,
    shape: Shape,
    depth: u32,
    used: &mut Vec<Bytes>,
) -> Vec<TxnOp> {
    let len = if permille(random, 8) { random.random_range(4..60) } else { random.random_range(0..4) };
    let mut operations = Vec::new();
    for _ in 0..len {
        if depth < 2 && permille(random, 120) {
            operations.push(TxnOp::Txn(branch_pair(random, known, shape, depth + 1, used)));
            continue;
        }
        operations.push(match (shape, random.random_range(0..10)) {
            (Shape::Write | Shape::Wrong, 0..5) => {
                let key = plain_key(skewed(random, KEYS / 2) * 2);
                // A duplicate key gets the transaction rejected, which should happen only occasionally.
                if used.contains(&key) && !permille(random, 20) {
                    TxnOp::Range(range(random, known))
                } else {
                    used.push(key.clone());
                    TxnOp::Put(put(random, known, Some(key)))
                }
            }
            (Shape::Write | Shape::Wrong, 5..7) => {
                let key = plain_key(skewed(random, KEYS / 2) * 2 + 1);
                TxnOp::Delete(Delete { key, range_end: Bytes::new(), prev_kv: random.random_bool(0.4) })
            }
            (Shape::Clear, 0..5) => TxnOp::Delete(delete(random)),
            _ => TxnOp::Range(range(random, known)),
        });
    }
    operations
}

fn compare(random: &mut StdRng, known: &Knowledge) -> Compare {
    let (key, range_end) = if permille(random, 800) { (key(random), Bytes::new()) } else { interval(random) };
    let target = random.random_range(0..5);
    let pair = known.pair(&key);
    let hit = permille(random, 750);
    let near = |random: &mut StdRng, number: i64| {
        if hit { number } else { number + random.random_range(-2..3) }
    };
    let operand = match target {
        0 => Operand::Version(near(random, pair.map_or(0, |pair| pair.version))),
        1 => Operand::CreateRevision(near(random, pair.map_or(0, |pair| pair.create_revision))),
        2 => Operand::ModRevision(near(random, pair.map_or(0, |pair| pair.mod_revision))),
        3 => Operand::Value(match pair {
            Some(pair) if hit => pair.value.clone(),
            _ => value(random.random_range(0..100), 0),
        }),
        _ => Operand::Lease(near(random, pair.map_or(0, |pair| pair.lease))),
    };
    Compare {
        key: given(random, key),
        range_end,
        result: if permille(random, 5) { 7 } else { random.random_range(0..4) },
        target,
        operand: (!permille(random, 20)).then_some(operand),
    }
}

/// Adds an empty operation or a duplicate key to `txn`, or brings it near the limit on operations.
fn spoil(random: &mut StdRng, known: &mut Knowledge, txn: &mut Txn) {
    let key = plain_key(2);
    match random.random_range(0..5) {
        0 => txn.success.push(TxnOp::Nothing),
        1 => {
            let many = random.random_range(126..131);
            txn.failure = vec![TxnOp::Range(Range { key, ..Range::default() }); many];
        }
        2 => {
            txn.success.push(TxnOp::Put(put(random, known, Some(key.clone()))));
            txn.success.push(TxnOp::Put(put(random, known, Some(key))));
        }
        3 => {
            txn.success.push(TxnOp::Put(put(random, known, Some(key.clone()))));
            txn.success.push(TxnOp::Delete(Delete { key, ..Delete::default() }));
        }
        _ => {
            let inner = vec![TxnOp::Range(Range { key, ..Range::default() }); random.random_range(122..130)];
            txn.success = vec![TxnOp::Txn(Txn { success: inner, ..Txn::default() }); 2];
        }
    }
}

/// Draws a watch request with a random interval, start revision and options.
pub(crate) fn watch(random: &mut StdRng, known: &Knowledge) -> WatchCreate {
    let (key, range_end) = interval(random);
    let start_revision = match random.random_range(0..100) {
        0..40 => 0,
        40..70 => (known.newest - random.random_range(0..100)).max(1),
        70..85 => random.random_range(known.compacted.min(known.newest)..=known.newest).max(1),
        85..90 => (known.compacted - random.random_range(0..3)).max(1),
        90..97 => known.newest + random.random_range(1..50),
        97..98 => -1,
        _ => known.newest + 1_000_000,
    };
    WatchCreate {
        key: given(random, key),
        range_end,
        start_revision,
        progress_notify: random.random_bool(0.3),
        no_put: permille(random, 120),
        no_delete: permille(random, 120),
        prev_kv: random.random_bool(0.5),
        watch_id: if permille(random, 150) { random.random_range(1..6) } else { 0 },
        fragment: permille(random, 150),
    }
}
