//! Revoking a lease whose keys span groups or sets, and are too many for one batch.

use std::time::Duration;

use futures_util::future::{join, join_all, join3};
use raft::request::{CompareResult, CompareTarget, Put, TxnOp};
use tokio::time::{sleep, timeout};

use crate::guards::clusters;
use crate::harness::cluster::Cluster;
use crate::harness::division::{told, watch_all};
use crate::harness::{bytes, compare, delete, put, range, txn};

const LEASE: i64 = 7;

/// Attaches 100 keys under `b`, and as many under `prefix`. Returns them in order.
async fn attach(cluster: &Cluster, prefix: &str, ttl_seconds: i64) -> Vec<String> {
    cluster.server(1).grant(LEASE, ttl_seconds).await;
    let keys = ["b", prefix].map(|prefix| Vec::from_iter((0..100).map(|n| format!("{prefix}{n:02}"))));
    for keys in &keys {
        let puts = keys.iter().map(|key| TxnOp::Put(Put { lease: LEASE, ..put(key, "") }));
        cluster.store(1).txn(txn(vec![], puts.collect(), vec![])).await.expect("attached");
    }
    keys.concat()
}

#[tokio::test(start_paused = true)]
async fn only_the_writes_that_touch_its_keys_wait_for_a_large_revocation() {
    for (cluster, prefix) in clusters().await {
        attach(&cluster, prefix, 600).await;
        let (store, key) = (cluster.store(2), |suffix: &str| format!("{prefix}{suffix}"));
        let write = async |compares, keys: &[&str]| {
            let puts = keys.iter().map(|key| TxnOp::Put(put(key, ""))).collect();
            store.txn(txn(compares, puts, vec![])).await.expect("it is served")
        };
        let others = async {
            sleep(Duration::from_millis(60)).await;
            // These keys lie between those of the lease.
            write(vec![], &[&key("50-")]).await;
            let unrelated = write(vec![], &["b50-", &key("50-")]).await.revision;
            let exists = compare(&key("01"), CompareResult::Equal, CompareTarget::Version(1));
            let (reader, ..) = join3(
                write(vec![exists], &[&key("-")]),
                write(vec![], &[&key("02")]),
                write(vec![], &["b03", &key("03")]),
            )
            .await;
            (unrelated, reader.answer.succeeded)
        };
        let (revoked, (unrelated, saw_key)) = join(store.lease_revoke(LEASE), others).await;
        let revoked = revoked.expect("revoked").revision;
        assert!(unrelated < revoked && !saw_key, "{unrelated}, {revoked}, {saw_key}");

        let all = range("b0", "z");
        let left = store.range(all).await.expect("listed").answer.kvs;
        let left = Vec::from_iter(left.into_iter().map(|kv| (kv.key, kv.create_revision > revoked)));
        let want =
            [("b03", true), ("b50-", false), (&key("02"), true), (&key("03"), true), (&key("50-"), false)];
        assert_eq!(left, want.map(|(key, is_new)| (bytes(key), is_new)));
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_transaction_does_not_lock_its_guard_while_it_waits_for_a_large_revocation() {
    for is_cancelled in [false, true] {
        for (cluster, prefix) in clusters().await {
            attach(&cluster, prefix, 600).await;
            let (store, key) = (cluster.store(2), format!("{prefix}01"));
            let guard = compare("b", CompareResult::Greater, CompareTarget::Version(0));
            let guarded = async {
                sleep(Duration::from_millis(60)).await;
                let request = store.txn(txn(vec![guard], vec![TxnOp::Put(put(&key, ""))], vec![]));
                timeout(Duration::from_millis(if is_cancelled { 40 } else { 5_000 }), request).await.ok()
            };
            let owner = async {
                sleep(Duration::from_millis(110)).await;
                cluster.server(1).put("b", "").await
            };
            let (revoked, guarded, owner) = join3(store.lease_revoke(LEASE), guarded, owner).await;
            let revoked = revoked.expect("revoked").revision;
            assert!(owner < revoked, "the guard was written at {owner}, after the revocation at {revoked}");
            let written = guarded.map(|response| response.expect("it is served").revision);
            assert_eq!(written, (!is_cancelled).then_some(revoked + 1));
            assert_eq!(cluster.server(1).get(&key, 0).await.map(|kv| kv.create_revision), written);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_revocation_locks_a_key_whose_attachment_awaits_its_cut() {
    let [(cluster, _), _] = clusters().await;
    // A lock request then takes 20 ms, and a write waits at least 100 ms for its cut.
    (1..=3).for_each(|id| cluster.network.delay(id, Duration::from_millis(20)));
    let owner = cluster.server(3);
    owner.grant(LEASE, 600).await;
    owner.attach((0..10).map(|n| format!("c{n}")), "", LEASE).await;
    owner.put("c-late", "").await;
    sleep(Duration::from_secs(1)).await;
    let read = async {
        sleep(Duration::from_millis(50)).await;
        let exists = compare("c-late", CompareResult::Greater, CompareTarget::Version(0));
        cluster.store(3).txn(txn(vec![exists], vec![TxnOp::Put(put("c-other", ""))], vec![])).await
    };
    let ((), revoked, read) =
        join3(owner.attach(["c-late"], "", LEASE), cluster.store(1).lease_revoke(LEASE), read).await;
    revoked.expect("revoked");
    assert!(!read.expect("it is served").answer.succeeded, "the reader waits for the revocation");
}

#[tokio::test(start_paused = true)]
async fn rows_that_were_fetched_before_the_end_of_a_large_revocation_are_fetched_again() {
    let [_, (cluster, prefix)] = clusters().await;
    attach(&cluster, prefix, 600).await;
    let store = cluster.store(cluster.leader().await);
    let exists = compare(&format!("{prefix}01"), CompareResult::Greater, CompareTarget::Version(0));
    let request = txn(vec![exists], vec![TxnOp::Put(put("b", "yes"))], vec![TxnOp::Put(put("b", "no"))]);
    // Each reader has its own pace, so that some fetch is in flight when the revocation ends.
    let last_success = async |pause_ms: u64| {
        let mut last = 0;
        loop {
            sleep(Duration::from_millis(pause_ms)).await;
            let response = store.txn(request.clone()).await.expect("it is served");
            if !response.answer.succeeded {
                return last;
            }
            last = response.revision;
        }
    };
    let revoke = async { store.lease_revoke(LEASE).await.expect("revoked").revision };
    let (revoked, lasts) = join(revoke, join_all((1..=16).map(last_success))).await;
    assert!(lasts.iter().any(|last| *last > 0), "readers run beside the revocation");
    assert!(lasts.iter().all(|last| *last < revoked), "{lasts:?} saw a key that was deleted at {revoked}");
}

#[tokio::test(start_paused = true)]
async fn a_large_lease_expires_in_one_revision_in_key_order() {
    for (cluster, prefix) in clusters().await {
        let keys = attach(&cluster, prefix, 3).await;
        let revision = cluster.store(1).revision() + 1;
        sleep(Duration::from_secs(5)).await;
        let want = Vec::from_iter(keys.iter().map(|key| format!("del {key}@{revision}")));
        assert_eq!(told(&mut watch_all(cluster.server(2), revision), keys.len()).await, want);
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_lease_that_has_lost_its_keys_meanwhile_ends_without_a_revision() {
    for (cluster, prefix) in clusters().await {
        attach(&cluster, prefix, 600).await;
        let store = cluster.store(cluster.leader().await);
        let revoke = async {
            // The deletion is still waiting for its locks.
            sleep(Duration::from_millis(1)).await;
            store.lease_revoke(LEASE).await.expect("revoked").revision
        };
        let (deleted, revoked) = join(store.delete_range(delete("b0", "z")), revoke).await;
        assert_eq!(deleted.expect("deleted").revision, revoked);
        assert_eq!(store.lease_count(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_revocation_beside_a_large_deletion_deletes_no_key_a_second_time() {
    let [(cluster, prefix), _] = clusters().await;
    let store = cluster.store(cluster.leader().await);
    let write = async |ops| store.txn(txn(vec![], ops, vec![])).await.expect("written").revision;
    let leased = |key| TxnOp::Put(Put { lease: LEASE, ..put(key, "") });
    cluster.server(1).grant(LEASE, 600).await;
    write((1..100).map(|n| TxnOp::Put(put(&format!("a{n:02}"), ""))).collect()).await;
    // Transactions over two groups open the lease for neither.
    write(vec![leased("b"), TxnOp::Put(put(prefix, ""))]).await;
    let to_home = vec![TxnOp::DeleteRange(delete("b", "")), TxnOp::Put(put(prefix, "")), leased("a00")];
    let (moved, deleted, revoked) =
        join3(write(to_home), store.delete_range(delete("a0", "b")), store.lease_revoke(LEASE)).await;
    let revisions = (deleted.expect("deleted").revision, revoked.expect("revoked").revision);
    assert_eq!(revisions, (moved + 1, moved + 1), "the deletion leaves the lease no key");
}
