//! Quotas by prefix: their usage, and their hard limits.

use std::time::Duration;

use engine::disk::MemoryDisk;
use futures_util::future::join_all;
use raft::request::{Put, TxnOp};
use raft::{Error, Store};
use serde_json::json;

use crate::harness::division::settled;
use crate::harness::{Server, delete, poll, put, range, txn};

/// Keys and bytes of each quota, once they are counted.
async fn usage(store: &Store) -> Vec<(u64, u64)> {
    store.linearizable_barrier().await.expect("a leader");
    let usage = poll(10, 10, async || store.quota_usage(), |usage| usage.iter().all(|used| used.is_exact));
    usage.await.iter().map(|used| (used.keys, used.bytes)).collect()
}

/// Keys and bytes from `key` to `end`, by reading them.
async fn scan(store: &Store, key: &str, end: &str) -> (u64, u64) {
    let kvs = store.range(range(key, end)).await.expect("read").answer.kvs;
    (kvs.len() as u64, kvs.iter().map(|kv| (kv.key.len() + kv.value.len()) as u64).sum())
}

async fn try_put(store: &Store, key: &str, value: &str) -> raft::Result<()> {
    store.put(put(key, value)).await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn a_hard_limit_stops_growth_under_its_prefix_alone_and_clears_by_itself() {
    let disk = MemoryDisk::new();
    let server = Server::open(&disk).await;
    server.fill(["a/1", "a/2", "a/3"], "12345").await;
    let quotas =
        json!([{"prefix": "a/", "hard_keys": 2}, {"prefix": "b/", "soft_bytes": 1, "hard_bytes": 10}]);
    server.set_policy(json!({ "quotas": quotas })).await;
    assert_eq!(usage(&server.store).await, [(3, 24), (0, 0)], "a quota below present use is accepted");
    server.kill().await;

    let server = Server::open(&disk).await;
    let store = &server.store;
    assert_eq!(usage(store).await, [(3, 24), (0, 0)]);
    assert_eq!(try_put(store, "a/4", "").await, Err(Error::NoSpace));
    assert_eq!(try_put(store, "a/1", "a longer value").await, Ok(()), "it adds no key");
    assert_eq!(try_put(store, "b/1", "1234567").await, Ok(()), "exactly the limit");
    assert_eq!(try_put(store, "b/1", "12345678").await, Err(Error::NoSpace));
    assert_eq!(try_put(store, "b0", "the first key after the prefix").await, Ok(()));
    let rename = vec![TxnOp::DeleteRange(delete("b/1", "")), TxnOp::Put(put("b/2", "1234567"))];
    store.txn(txn(vec![], rename, vec![])).await.expect("a transaction counts as a whole");
    let partly = vec![TxnOp::Put(put("c", "")), TxnOp::Put(put("b/3", ""))];
    assert_eq!(store.txn(txn(vec![], partly, vec![])).await.map(drop), Err(Error::NoSpace));
    assert_eq!((server.get("c", 0).await, store.alarms()), (None, vec![]));
    assert!(store.quota_usage()[1].exceeds_soft());

    store.delete_range(delete("a/1", "a/3")).await.expect("deletions always work");
    assert_eq!(try_put(store, "a/4", "").await, Ok(()));
    assert_eq!(usage(store).await, [(2, 11), (1, 10)]);
}

#[tokio::test(start_paused = true)]
async fn concurrent_writes_fill_a_quota_exactly_in_every_group() {
    let cluster = settled().await;
    let quotas = ["a", "b", "c"].map(|prefix| json!({"prefix": prefix, "hard_keys": 10}));
    cluster.server(1).set_policy(json!({ "quotas": quotas })).await;
    for id in 1..=3 {
        usage(cluster.store(id)).await;
    }
    for prefix in ["a", "b", "c"] {
        let keys: Vec<String> = (10..40).map(|n| format!("{prefix}{n}")).collect();
        let sent = keys.iter().zip(0..).map(|(key, n)| try_put(cluster.store(n % 3 + 1), key, "v"));
        let rejections: Vec<Error> = join_all(sent).await.into_iter().filter_map(Result::err).collect();
        assert_eq!(rejections, vec![Error::NoSpace; 20], "prefix {prefix}");
    }
    let across = vec![TxnOp::DeleteRange(delete("b", "c")), TxnOp::Put(put("c0", ""))];
    assert_eq!(cluster.store(2).txn(txn(vec![], across, vec![])).await.map(drop), Err(Error::NoSpace));
    for id in 1..=3 {
        assert_eq!(usage(cluster.store(id)).await, [(10, 40); 3], "member {id}");
    }
    let across = vec![TxnOp::DeleteRange(delete("b", "d")), TxnOp::Put(put("d", ""))];
    cluster.store(2).txn(txn(vec![], across, vec![])).await.expect("its locks were released");
    assert_eq!(usage(cluster.store(3)).await, [(10, 40), (0, 0), (0, 0)]);
}

#[tokio::test(start_paused = true)]
async fn usage_equals_a_scan_after_writes_during_the_count_expiry_and_a_large_deletion() {
    let server = Server::open(&MemoryDisk::new()).await;
    let store = &server.store;
    let write = async |numbers: std::ops::Range<usize>, step: usize, round: usize| {
        for number in numbers.step_by(step * 100) {
            let keys = (number..).step_by(step).take(100);
            let ops = keys.map(|n| TxnOp::Put(put(&format!("a/{n:05}"), &"v".repeat((n + round) % 9))));
            store.txn(txn(vec![], ops.collect(), vec![])).await.expect("written");
        }
    };
    let is_exact = async |why: &str| {
        let want = [scan(store, "a/", "a0").await, scan(store, "a/01", "a/02").await];
        assert_eq!(usage(store).await, want, "{why}");
    };
    write(0..8_000, 1, 0).await;
    let quotas = ["a/", "a/01"].map(|prefix| json!({"prefix": prefix, "soft_keys": 1}));
    server.set_policy(json!({ "quotas": quotas })).await;
    write(0..9_000, 7, 1).await;
    is_exact("nested quotas, with writes on both sides of the count").await;

    let lease = server.grant(1, 2).await;
    store.put(Put { lease, ..put("a/01/leased", "value") }).await.expect("written");
    is_exact("a leased key").await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(server.get("a/01/leased", 0).await, None);
    is_exact("its expiry").await;

    store.delete_range(delete("a/01500", "a/07000")).await.expect("deleted");
    write(0..9_000, 11, 2).await;
    is_exact("a deletion that is too large to count while it is applied").await;
}
