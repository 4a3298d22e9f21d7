//! No shard waits for the disk: with a page cache that always misses, every kind of request is served without
//! a blocking read on a shard's thread.
//!
//! A seccomp filter fails the non-blocking reads of an in-process server. This binary replaces the C library's
//! `pread64`, to see which threads do the blocking ones.

#![cfg(all(target_os = "linux", target_env = "gnu"))]
#![allow(clippy::disallowed_methods, reason = "the server runs beside the test, in real time")]

mod common;

use std::backtrace::Backtrace;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use common::auth::{authenticate, enable_auth, with_token};
use common::kv::{grant, op, txn_of, watch_request};
use common::program::run_at;
use common::topology::{Topology, allow_large_requests, topology};
use common::{Connection, Running, page, served_with, settings, soon, until};
use futures_util::{StreamExt as _, stream};
use pb::request_op::Request::{RequestDeleteRange, RequestPut, RequestRange};
use server_base::protocol::pb::etcdserverpb as pb;
use tonic::Streaming;

/// With groups or sets, neighbouring prefixes have different owners.
const PREFIXES: [&str; 3] = ["a", "b", "c"];
/// Keys under each prefix. A batch of a large deletion has four.
const KEYS: usize = 40;
/// Leases of one key, and of more keys than fit into a batch, under each prefix.
const SMALL_LEASES: [i64; 2] = [1, 2];
const LARGE_LEASE: i64 = 3;
/// A lease whose keys are replaced last, so that its expiry reads the index.
const EXPIRING_LEASE: i64 = 4;

/// Whether a shard's blocking reads are recorded. At startup, the home shard reads the member's files.
static IS_CHECKED: AtomicBool = AtomicBool::new(false);
/// The stack of each blocking read on a shard.
static ON_SHARDS: Mutex<Vec<Backtrace>> = Mutex::new(Vec::new());
/// Number of blocking reads on other threads.
static ELSEWHERE: AtomicU64 = AtomicU64::new(0);

#[unsafe(no_mangle)]
unsafe extern "C" fn pread64(fd: i32, buf: *mut libc::c_void, len: usize, offset: i64) -> isize {
    if !std::thread::current().name().is_some_and(|name| name.starts_with("keelson-shard")) {
        ELSEWHERE.fetch_add(1, Ordering::Relaxed);
    } else if IS_CHECKED.load(Ordering::Relaxed) {
        ON_SHARDS.lock().expect("no panic").push(Backtrace::force_capture());
    }
    // SAFETY: the caller has passed valid arguments for this system call.
    unsafe { libc::syscall(libc::SYS_pread64, fd, buf, len, offset) as isize }
}

#[test]
fn no_request_reads_the_disk_on_a_shard() {
    common::surroundings::deny_here(libc::SYS_preadv2, libc::EAGAIN).expect("a seccomp filter");
    let dir = tempfile::tempdir().expect("a directory");
    let mut settings = settings(dir.path());
    allow_large_requests(&mut settings);
    settings.election_ms = settings.election_ms.min(3_000);
    settings.compare_ms = 2_000;
    let engine = &mut settings.engine;
    (engine.block_cache_bytes, engine.memtable_bytes_max, engine.log.tail_bytes) = (0, 16 << 10, 16 << 10);
    served_with(settings, dir, async |running| {
        running.until_healthy().await;
        IS_CHECKED.store(true, Ordering::Relaxed);
        let connection = running.connect().await;
        let first_revision = fill(&connection).await;
        set_quotas(running);
        reads(&connection).await;
        tools(running).await;
        let events = watch(&connection, first_revision, None).await;
        writes(&connection).await;
        leases(&connection).await;
        // Enabling authentication ends this watch, which has no user.
        let mut kv = connection.kv();
        let last = soon(kv.put(put(key("a", 39)))).await.expect("written").into_inner();
        let last = last.header.expect("a header").revision;
        let previous_values = previous_values_until(events, last).await;
        assert!(previous_values >= KEYS, "{previous_values} previous values");
        let (token, revision) = with_permissions(&connection).await;
        let events = watch(&connection, last + 1, Some(&token)).await;
        assert!(previous_values_until(events, revision).await >= PREFIXES.len());
        check("watch");
    });
}

#[test]
fn nor_with_groups_or_sets() {
    for topology in ["groups", "sets"].into_iter().filter(|_| topology() == Topology::OneGroup) {
        let mut command = Command::new(std::env::current_exe().expect("a path"));
        command.env("TEST_TOPOLOGY", topology).args(["--exact", "no_request_reads_the_disk_on_a_shard"]);
        let output = command.output().expect("it runs");
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && text.contains("1 passed"), "{topology}: {text}");
    }
}

/// Fails if a shard has done a blocking read.
fn check(subject: &str) {
    if let Some(stack) = ON_SHARDS.lock().expect("no panic").first() {
        panic!("{subject}: a shard has read the disk:\n{stack}");
    }
}

/// Awaits a request that must succeed, and must have needed the disk.
async fn cold<T>(subject: &str, request: impl Future<Output = tonic::Result<tonic::Response<T>>>) -> T {
    let before = ELSEWHERE.load(Ordering::Relaxed);
    let response = soon(request).await.expect(subject).into_inner();
    check(subject);
    assert!(ELSEWHERE.load(Ordering::Relaxed) > before, "{subject}: the caches have served it");
    response
}

fn key(prefix: &str, n: usize) -> Bytes {
    format!("{prefix}{n:02}").into()
}

fn value(key: &[u8]) -> Bytes {
    key.repeat(100).into()
}

fn put(key: Bytes) -> pb::PutRequest {
    pb::PutRequest { value: value(&key), key, ..Default::default() }
}

fn get(key: Bytes) -> pb::RangeRequest {
    pb::RangeRequest { key, ..Default::default() }
}

fn all() -> pb::RangeRequest {
    pb::RangeRequest { range_end: "d".into(), ..get("a".into()) }
}

fn delete(key: Bytes, range_end: Bytes) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key, range_end, prev_kv: true }
}

/// A transaction that runs `ops` if `guard` has its first value.
fn guarded(guard: Bytes, ops: impl IntoIterator<Item = pb::request_op::Request>) -> pb::TxnRequest {
    let compare = pb::Compare {
        target: pb::compare::CompareTarget::Value.into(),
        target_union: Some(pb::compare::TargetUnion::Value(value(&guard))),
        key: guard,
        ..Default::default()
    };
    pb::TxnRequest { compare: vec![compare], ..txn(ops) }
}

fn txn(ops: impl IntoIterator<Item = pb::request_op::Request>) -> pb::TxnRequest {
    txn_of(ops.into_iter().map(op))
}

/// Writes the keys and their leases, and returns the first revision.
async fn fill(connection: &Connection) -> i64 {
    for id in 1..=LARGE_LEASE {
        grant(connection, id, 600).await;
    }
    let lease = |n| match n {
        0 | 1 => SMALL_LEASES[n],
        2..8 => LARGE_LEASE,
        _ => 0,
    };
    let keys = PREFIXES.iter().flat_map(|prefix| (0..KEYS).map(move |n| (key(prefix, n), lease(n))));
    let puts = keys.map(|(key, lease)| RequestPut(pb::PutRequest { lease, ..put(key) }));
    let response = soon(connection.kv().txn(txn(puts))).await.expect("written");
    evict(connection).await;
    response.into_inner().header.expect("a header").revision
}

/// Pushes all earlier writes out of the memtable and the log's tail.
async fn evict(connection: &Connection) {
    let mut kv = connection.kv();
    // Long keys fill the memtable. With sets, each set gets some.
    let filler = |prefix: &str, n: usize| Bytes::from(format!("{prefix}~{n}{}", "-".repeat(2_000)));
    for n in 0..4 {
        let keys = ["/", "/registry/", "/registry/p"]
            .iter()
            .flat_map(|prefix| (0..10).map(move |at| filler(prefix, 10 * n + at)));
        let puts =
            keys.map(|key| RequestPut(pb::PutRequest { value: key.clone(), key, ..Default::default() }));
        soon(kv.txn(txn(puts))).await.expect("written");
    }
    connection.defragment().await;
    check("evict");
}

/// Runs a subcommand, and returns its output.
fn run(running: &Running, words: &str) -> String {
    let stdout = run_at(running.client, &Vec::from_iter(words.split(' '))).expect(words);
    check(words);
    stdout
}

/// Sets quotas, for which the state machine and the evaluators need the previous size of each key.
fn set_quotas(running: &Running) {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let quotas = PREFIXES.map(|prefix| serde_json::json!({ "prefix": prefix, "hard_keys": 1000 }));
    std::fs::write(&file, serde_json::json!({ "quotas": quotas }).to_string()).expect("written");
    run(running, &format!("policy set {}", file.path().display()));
}

async fn reads(connection: &Connection) {
    let mut kv = connection.kv();
    for key in PREFIXES.map(|prefix| key(prefix, 9)) {
        for serializable in [false, true] {
            let response = cold("get", kv.range(pb::RangeRequest { serializable, ..get(key.clone()) })).await;
            assert_eq!(response.kvs[0].value, value(&key));
        }
        let read_only = guarded(key.clone(), [RequestRange(get(key))]);
        assert!(cold("read-only transaction", kv.txn(read_only)).await.succeeded);
    }
    let by_value = pb::range_request::SortTarget::Value.into();
    for (subject, request) in [
        ("list", all()),
        ("page", pb::RangeRequest { limit: 5, ..all() }),
        ("keys", pb::RangeRequest { keys_only: true, ..all() }),
        ("count", pb::RangeRequest { count_only: true, ..all() }),
        ("sorted list", pb::RangeRequest { sort_target: by_value, sort_order: 2, ..all() }),
        ("filtered list", pb::RangeRequest { min_mod_revision: 2, ..all() }),
    ] {
        assert_eq!(cold(subject, kv.range(request)).await.count, 3 * KEYS as i64, "{subject}");
    }
    cold("transaction with a list", kv.txn(txn([RequestRange(all())]))).await;
    let chunks = cold("streamed list", kv.range_stream(all())).await;
    assert!(soon(chunks.all(async |chunk| chunk.is_ok())).await);

    let mut maintenance = connection.maintenance();
    cold("hash", maintenance.hash_kv(pb::HashKvRequest { revision: 0 })).await;
    cold("hash of a past revision", maintenance.hash_kv(pb::HashKvRequest { revision: 2 })).await;
    let snapshot = soon(maintenance.snapshot(pb::SnapshotRequest {})).await.expect("opened").into_inner();
    assert!(soon(snapshot.all(async |chunk| chunk.is_ok())).await);
    soon(maintenance.status(pb::StatusRequest {})).await.expect("a status");
    check("snapshot and status");
}

async fn tools(running: &Running) {
    for words in ["du", "history b09", "ranges", "ranges plan", "groups", "top --once", "policy usage"] {
        run(running, words);
    }
    for path in ["/metrics", "/health", "/readyz"] {
        assert_eq!(page(running.metrics, "GET", path).await.status, 200, "{path}");
        check(path);
    }
}

/// Watches the keys from `start_revision` on, with their previous values.
async fn watch(
    connection: &Connection,
    start_revision: i64,
    token: Option<&str>,
) -> Streaming<pb::WatchResponse> {
    let pb::RangeRequest { key, range_end, .. } = all();
    let create =
        pb::WatchCreateRequest { key, range_end, start_revision, prev_kv: true, ..Default::default() };
    let request = with_token(token, stream::iter([watch_request(create)]).chain(stream::pending()));
    soon(connection.watch().watch(request)).await.expect("opened").into_inner()
}

/// Reads `events` up to `revision`, and counts those that have a previous value.
async fn previous_values_until(mut events: Streaming<pb::WatchResponse>, revision: i64) -> usize {
    let mut count = 0;
    loop {
        let response = soon(events.message()).await.expect("events").expect("an open stream");
        count += response.events.iter().filter(|event| event.prev_kv.is_some()).count();
        if response.events.iter().any(|event| event.kv.as_ref().is_some_and(|kv| kv.mod_revision == revision))
        {
            return count;
        }
    }
}

async fn writes(connection: &Connection) {
    let mut kv = connection.kv();
    for prefix in PREFIXES {
        let key = |n| key(prefix, n);
        let response = cold("put", kv.put(pb::PutRequest { prev_kv: true, ..put(key(10)) })).await;
        assert_eq!(response.prev_kv.expect("it existed").value, value(&key(10)));
        cold(
            "put that keeps the value",
            kv.put(pb::PutRequest { key: key(11), ignore_value: true, ..Default::default() }),
        )
        .await;
        assert!(cold("swap", kv.txn(guarded(key(12), [RequestPut(put(key(12)))]))).await.succeeded);
        let mut refuted = guarded(key(13), [RequestPut(put(key(13)))]);
        refuted.compare[0].result = pb::compare::CompareResult::NotEqual.into();
        assert!(!cold("failed swap", kv.txn(refuted)).await.succeeded);
        for (subject, first, end, deleted) in [
            ("deletion", 14, Bytes::new(), 1),
            ("range deletion", 15, key(18), 3),
            ("large deletion", 20, key(30), 10),
        ] {
            let response = cold(subject, kv.delete_range(delete(key(first), end))).await;
            assert!(response.prev_kvs.iter().all(|kv| kv.value == value(&kv.key)));
            assert_eq!((response.deleted, response.prev_kvs.len() as i64), (deleted, deleted), "{subject}");
        }
    }
    let puts = PREFIXES.map(|prefix| RequestPut(pb::PutRequest { prev_kv: true, ..put(key(prefix, 31)) }));
    let across = guarded(key("b", 32), puts.into_iter().chain([RequestRange(all())]));
    assert!(cold("transaction on all prefixes", kv.txn(across)).await.succeeded);
    let large = guarded(key("c", 32), [RequestDeleteRange(delete(key("b", 33), key("b", KEYS)))]);
    assert!(cold("guarded large deletion", kv.txn(large)).await.succeeded);
}

async fn leases(connection: &Connection) {
    let (mut kv, mut leases) = (connection.kv(), connection.lease());
    let request = pb::LeaseTimeToLiveRequest { id: LARGE_LEASE, keys: true };
    assert_eq!(cold("keys of a lease", leases.lease_time_to_live(request)).await.keys.len(), 18);
    for id in [SMALL_LEASES[0], LARGE_LEASE] {
        cold("revocation", leases.lease_revoke(pb::LeaseRevokeRequest { id })).await;
    }
    soon(leases.lease_grant(pb::LeaseGrantRequest { id: EXPIRING_LEASE, ttl: 1 })).await.expect("granted");
    let puts =
        PREFIXES.map(|prefix| RequestPut(pb::PutRequest { lease: EXPIRING_LEASE, ..put(key(prefix, 8)) }));
    soon(kv.txn(txn(puts))).await.expect("attached");
    evict(connection).await;
    until(async || kv.range(get(key("a", 8))).await.expect("read").into_inner().kvs.is_empty()).await;
    check("expiry");
}

/// Enables authentication, and sends the requests whose permission depends on the keys of a lease. Returns the
/// user's token, and the revision of the last request.
async fn with_permissions(connection: &Connection) -> (String, i64) {
    let users = [("root", "secret"), ("user", "secret")];
    enable_auth(connection.clone(), &users, Some((all().key, all().range_end))).await;
    let token = authenticate(connection, "user", "secret").await.expect("logged in");

    let (mut kv, mut leases) = (connection.kv(), connection.lease());
    let id = SMALL_LEASES[1];
    let renew = async {
        let request = with_token(&*token, stream::iter([pb::LeaseKeepAliveRequest { id }]));
        let response = leases.lease_keep_alive(request).await?.into_inner().message().await?;
        Ok(tonic::Response::new(response.expect("a response")))
    };
    assert_eq!(cold("renewal", renew).await.ttl, 600);
    cold("list of leases", leases.lease_leases(with_token(&*token, pb::LeaseLeasesRequest {}))).await;
    for prefix in PREFIXES {
        let attach = pb::PutRequest { lease: id, ..put(key(prefix, 9)) };
        cold("put with a lease", kv.put(with_token(&*token, attach))).await;
    }
    let revoke = leases.lease_revoke(with_token(&*token, pb::LeaseRevokeRequest { id }));
    let revision = cold("revocation by a user", revoke).await.header.expect("a header").revision;
    (token, revision)
}
