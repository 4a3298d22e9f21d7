//! A request that waits for the disk delays neither raft nor the requests that do not depend on it.

use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{join, join_all};
use raft::request::{CompareResult, CompareTarget, Put, TxnOp};
use raft::{DiskReader, Store};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::harness::cluster::{Cluster, slot};
use crate::harness::cold_disk::ColdDisk;
use crate::harness::division::three;
use crate::harness::{bytes, compare, delete, put, range, txn, wait_while};
use crate::sets;

/// With groups or sets, these prefixes have several owners.
const PREFIXES: [&str; 3] = ["a", "b", "x"];
/// Several election timeouts, and less than the request timeout.
const STALL: Duration = Duration::from_secs(4);

/// A cluster whose first keys are only on disks without a page cache.
struct Cold {
    cluster: Cluster,
    /// Whether the disk readers run their jobs.
    is_served: watch::Sender<bool>,
}

fn value(key: &str) -> String {
    key.repeat(50)
}

async fn serve(reader: DiskReader, mut is_served: watch::Receiver<bool>) {
    while let Some(job) = reader.next().await {
        if is_served.wait_for(|is_served| *is_served).await.is_err() {
            return;
        }
        job();
    }
}

/// One group, three groups, and two sets, none of them started.
fn topologies() -> [Cluster; 3] {
    [Cluster::new(3), Cluster::divided(3, &three()), sets::unstarted()]
}

impl Cold {
    /// Writes the keys `0` to `9` under each prefix. Key `0` has lease 1.
    async fn new(mut cluster: Cluster) -> Cold {
        cluster.options.block_cache_bytes = 0;
        cluster.cold =
            (1..cluster.next_id()).map(|id| (id, ColdDisk::over(&cluster.disks[slot(id)]))).collect();
        let cluster = cluster.started().await;
        // Wait until the groups reach their preferred leaders.
        sleep(Duration::from_secs(10)).await;
        cluster.server(1).grant(1, 600).await;
        for prefix in PREFIXES {
            for (n, key) in (0..10).map(|n| (n, format!("{prefix}{n}"))) {
                let put = Put { lease: i64::from(n == 0), ..put(&key, &value(&key)) };
                cluster.store(1).put(put).await.expect("put");
            }
        }
        // These push the keys out of the memtables and the logs' tails.
        for n in 0..100 {
            let key = format!("{}~{n}{}", PREFIXES[n % 3], "-".repeat(2_000));
            cluster.server(1).put(&key, "").await;
        }
        sleep(Duration::from_secs(1)).await;
        let is_served = watch::Sender::new(true);
        for id in 1..cluster.next_id() {
            cluster.server(id).upkeep.send_replace(false);
            let reader = cluster.store(id).disk_reader().expect("the first call");
            tokio::spawn(serve(reader, is_served.subscribe()));
        }
        for prefix in PREFIXES {
            cluster.server(1).put(&format!("{prefix}-warm"), "").await;
        }
        Cold { cluster, is_served }
    }

    /// Runs `request` on disks that hang at first. Meanwhile it must wait, while other requests succeed and
    /// no leader changes.
    async fn stalled<T>(&self, request: impl Future<Output = T>) -> T {
        let leaders = || self.cluster.store(1).metrics().leader_changes;
        let (before, mut request) = (leaders(), pin!(request));
        self.is_served.send_replace(false);
        assert!(timeout(STALL / 2, &mut request).await.is_err(), "it needs the disk");
        for (id, prefix) in (1..=3).zip(PREFIXES) {
            let (server, key) = (self.cluster.server(id), format!("{prefix}-warm"));
            let others = async { server.get(&key, server.put(&key, "").await).await };
            timeout(Duration::from_millis(100), others)
                .await
                .expect("others do not wait")
                .expect("it exists");
        }
        assert!(timeout(STALL / 4, &mut request).await.is_err(), "it needs the disk");
        assert_eq!(leaders(), before);
        self.is_served.send_replace(true);
        request.await
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn other_requests_pass_one_that_waits_for_the_disk() {
    for cluster in topologies() {
        let cold = Cold::new(cluster).await;
        let store = cold.cluster.store(2);
        for prefix in ["a", "b"] {
            let key = |n| format!("{prefix}{n}");
            let pair = cold.stalled(store.range(range(&key(1), ""))).await.expect("get").answer.kvs.remove(0);
            assert_eq!(pair.value, value(&key(1)));
            let put = store.put(Put { prev_kv: true, ..put(&key(2), "") });
            assert_eq!(
                cold.stalled(put).await.expect("put").answer.prev_kv.expect("it existed").value,
                value(&key(2))
            );
            let large = store.delete_range(delete(&key(4), &key(9)));
            assert_eq!(cold.stalled(large).await.expect("deleted").answer.deleted, 5);
        }
        let guard = compare("b3", CompareResult::Equal, CompareTarget::Value(bytes(&value("b3"))));
        let across = store.txn(txn(vec![guard], vec![TxnOp::Put(put("a3", ""))], vec![]));
        assert!(cold.stalled(across).await.expect("committed").answer.succeeded);
        cold.stalled(store.lease_revoke(1)).await.expect("revoked");
        assert_eq!(cold.cluster.server(2).get("x0", 0).await, None);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn writes_of_a_cold_key_keep_their_order_and_cancelled_ones_have_no_effect() {
    for cluster in topologies() {
        let cold = Cold::new(cluster).await;
        let store = cold.cluster.store(1);
        for key in ["a1", "b1"] {
            cold.is_served.send_replace(false);
            assert!(timeout(Duration::from_secs(1), store.put(put(key, "cancelled"))).await.is_err());
            // Only the first transaction needs the disk for its other key.
            let swap = |version| {
                let guard = compare(key, CompareResult::Equal, CompareTarget::Version(version));
                let other = range(&key.replace('1', if version == 1 { "2" } else { "-warm" }), "");
                store.txn(txn(vec![guard], vec![TxnOp::Put(put(key, "")), TxnOp::Range(other)], vec![]))
            };
            let responses = cold.stalled(join_all((1..=20).map(swap))).await;
            assert!(responses.into_iter().all(|response| response.expect("committed").answer.succeeded));
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_lease_expires_once_the_disk_has_its_keys() {
    for cluster in topologies() {
        let mut cold = Cold::new(cluster).await;
        cold.cluster.server(1).grant(2, 5).await;
        cold.cluster.store(1).put(Put { lease: 2, ..put("a-leased", "") }).await.expect("put");
        cold.flush().await;
        let leader = cold.cluster.store(cold.cluster.leader().await);
        cold.is_served.send_replace(false);
        sleep(Duration::from_secs(5)).await;
        cold.stalled(wait_while(Duration::from_millis(10), || leader.lease_count() > 1)).await;
        assert_eq!(cold.cluster.server(1).get("a-leased", 0).await, None);
    }
}

impl Cold {
    /// Pushes the newest keys of the first prefix out of the memtables.
    async fn flush(&mut self) {
        let servers = || (1..self.cluster.next_id()).map(|id| self.cluster.server(id));
        servers().for_each(|server| _ = server.upkeep.send_replace(true));
        for n in 0..30 {
            self.cluster.server(1).put(&format!("a~flush{n}{}", "-".repeat(2_000)), "").await;
        }
        sleep(Duration::from_millis(500)).await;
        servers().for_each(|server| _ = server.upkeep.send_replace(false));
        for prefix in PREFIXES {
            self.cluster.server(1).put(&format!("{prefix}-warm"), "").await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_passes_a_crowd_of_cold_gets_that_probe_the_page_cache_sparingly() {
    const GETS: u64 = 2_000;
    let mut cluster = Cluster::new(1);
    cluster.options.block_cache_bytes = 0;
    let disk = ColdDisk::over(&cluster.disks[0]);
    cluster.cold.insert(1, disk.clone());
    let cluster = cluster.started().await;
    for n in 0..100 {
        cluster
            .server(1)
            .put(&format!("k{n}{}", if n < 2 { String::new() } else { "-".repeat(2_000) }), &value("k"))
            .await;
    }
    sleep(Duration::from_secs(1)).await;
    cluster.server(1).upkeep.send_replace(false);
    let (store, probes_before) = (cluster.store(1), disk.tries.load(Ordering::Relaxed));
    let reader = store.disk_reader().expect("the first call");

    let mut gets = pin!(join_all((0..GETS).map(|_| store.range(range("k0", "")))));
    let mut write = pin!(store.put(put("k1", "")));
    assert!(timeout(Duration::from_millis(10), join(&mut gets, &mut write)).await.is_err());
    let probes = disk.tries.load(Ordering::Relaxed) - probes_before;
    assert!((1..=64).contains(&probes), "{probes} probes may have started requests to the disk");

    let mut jobs = Vec::new();
    for _ in 0..64 {
        jobs.extend(timeout(Duration::from_millis(1), reader.next()).await.expect("many threads have work"));
    }
    let mut jobs = jobs.into_iter();
    jobs.by_ref().take(2).for_each(|job| job());
    timeout(Duration::from_millis(10), write).await.expect("its read is among the first").expect("put");
    jobs.for_each(|job| job());
    tokio::spawn(serve(reader, watch::Sender::new(true).subscribe()));
    assert!(gets.await.into_iter().all(|response| response.expect("get").answer.kvs.len() == 1));
}

/// Whether each of the store's quotas is counted exactly, with its keys and bytes.
fn usage(store: &Store) -> Vec<(bool, u64, u64)> {
    store.quota_usage().iter().map(|used| (used.is_exact, used.keys, used.bytes)).collect()
}

#[tokio::test(start_paused = true)]
async fn members_apply_writes_under_a_quota_without_their_disks_and_correct_the_usage() {
    let mut cold = Cold::new(Cluster::new(3)).await;
    cold.cluster.server(1).set_policy(json!({ "quotas": [{ "prefix": "a1" }, { "prefix": "a2" }] })).await;
    cold.flush().await;
    let (cluster, leader) = (&cold.cluster, cold.cluster.leader().await);
    let follower = cluster.store(leader % 3 + 1);
    assert_eq!(usage(follower), [(true, 1, 102); 2]);

    let ops = vec![TxnOp::Put(put("a1", "short")), TxnOp::DeleteRange(delete("a2", ""))];
    cluster.network.delay(leader % 3 + 1, Duration::from_millis(50));
    cluster.store(leader).txn(txn(vec![], ops, vec![])).await.expect("committed");
    cold.is_served.send_replace(false);
    let applied = timeout(Duration::from_secs(1), follower.linearizable_barrier()).await;
    applied.expect("applying does not wait").expect("a leader");
    assert_eq!(usage(follower), [(false, 1, 102), (false, 0, 100)]);
    cold.is_served.send_replace(true);
    sleep(Duration::from_millis(10)).await;
    assert_eq!(usage(follower), [(true, 1, 7), (true, 0, 0)]);
}
