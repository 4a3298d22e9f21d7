//! Prefix quotas apply to the whole cluster, whichever sets hold their keys.

use std::time::Duration;

use futures_util::future::join_all;
use raft::request::{Put, TxnOp};
use raft::{Error, Store};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{move_range, six};
use crate::harness::cluster::Cluster;
use crate::harness::{delete, put, txn};

async fn with_quota(quota: serde_json::Value) -> Cluster {
    let cluster = six().await;
    cluster.server(1).set_policy(json!({ "quotas": [quota] })).await;
    // Wait until the groups reach their preferred leaders.
    sleep(Duration::from_secs(10)).await;
    cluster
}

/// The first quota's usage in keys and bytes, and whether those counts are exact.
async fn usage(store: &Store) -> (u64, u64, bool) {
    store.linearizable_barrier().await.expect("a leader");
    store.refresh_quota_usage().await;
    let usage = &store.quota_usage()[0];
    (usage.keys, usage.bytes, usage.is_exact)
}

/// Puts `key` with a new lease, so that the home leader evaluates the put.
async fn leased_put(cluster: &Cluster, key: &str, lease: i64) -> raft::Result<()> {
    cluster.server(1).grant(lease, 600).await;
    cluster.store(1).put(Put { lease, ..put(key, "v") }).await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_write_meets_a_quota_in_another_set() {
    let cluster = with_quota(json!({"prefix": "z", "hard_keys": 5, "hard_bytes": 20})).await;
    let store = cluster.store(1);
    cluster.server(1).put("z00", "v").await;
    let sent = (10..30).map(async |lease| leased_put(&cluster, &format!("z{lease}"), lease).await);
    let rejections: Vec<Error> = join_all(sent).await.into_iter().filter_map(Result::err).collect();
    assert_eq!(rejections, vec![Error::NoSpace; 16]);
    for id in 1..=6 {
        assert_eq!(usage(cluster.store(id)).await, (5, 20, true), "member {id}");
    }
    assert_eq!(store.measure_quota(&store.policy().quotas[0]).await, Ok(store.quota_usage().remove(0)));
    assert_eq!(store.put(put("z", "")).await.map(drop), Err(Error::NoSpace));

    let write = |key, value| TxnOp::Put(put(key, value));
    for (mut ops, want, why) in [
        (vec![write("z", "")], Err(Error::NoSpace), "a further key"),
        (vec![write("z00", "vv")], Err(Error::NoSpace), "a further byte"),
        (vec![write("z00", "w")], Ok(()), "no growth"),
        (vec![TxnOp::DeleteRange(delete("z0", "z1")), write("z99", "v")], Ok(()), "a rename"),
    ] {
        ops.push(write("a", ""));
        assert_eq!(store.txn(txn(vec![], ops, vec![])).await.map(drop), want, "{why}");
    }
    for group in [1, 2] {
        move_range(&cluster, "z", group).await;
        for id in [1, 4] {
            assert_eq!(usage(cluster.store(id)).await, (5, 20, true), "member {id}, group {group}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_prefix_that_spans_sets_has_one_limit() {
    let cluster = with_quota(json!({"prefix": "", "hard_keys": 3})).await;
    cluster.server(1).fill(["a", "y", "z"], "v").await;
    sleep(Duration::from_millis(50)).await;
    for (key, lease) in [("b", 1), ("x", 2)] {
        assert_eq!(cluster.store(1).put(put(key, "v")).await.map(drop), Err(Error::NoSpace), "{key}");
        assert_eq!(leased_put(&cluster, key, lease).await, Err(Error::NoSpace), "{key}");
    }
    cluster.server(1).delete("a").await;
    sleep(Duration::from_millis(50)).await;
    cluster.server(1).put("x", "v").await;
    sleep(Duration::from_secs(2)).await;
    for id in 1..=6 {
        assert_eq!(cluster.store(id).quota_usage()[0].keys, 3, "member {id} follows without a request");
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_set_keeps_its_share_and_delays_no_write() {
    let mut cluster = with_quota(json!({"prefix": "", "hard_keys": 3})).await;
    cluster.server(1).put("z", "v").await;
    sleep(Duration::from_secs(2)).await;
    cluster.kill_all(4..=6).await;
    let (store, start) = (cluster.store(1), Instant::now());
    cluster.server(1).put("a", "v").await;
    assert_eq!(leased_put(&cluster, "b", 1).await, Ok(()));
    assert!(start.elapsed() < Duration::from_millis(500), "{:?}", start.elapsed());
    assert_eq!(usage(store).await, (3, 6, false));
    assert_eq!(store.put(put("c", "v")).await.map(drop), Err(Error::NoSpace));
    assert!(!store.measure_quota(&store.policy().quotas[0]).await.expect("measured").is_exact);

    cluster.restart(3).await;
    assert_eq!(usage(cluster.store(3)).await, (2, 4, false), "it has never seen the share");
}
