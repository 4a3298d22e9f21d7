//! Members of a set lose their place in the log, or their store.

use std::sync::Arc;
use std::time::Duration;

use engine::Engine;
use futures_util::future::try_join_all;
use raft::request::RangeChange;
use raft::{Store, StoreConfig};

use super::{grow, six, unstarted, until};
use crate::harness::cluster::Cluster;
use crate::harness::{bytes, config, put, puts, small};

/// Overwrites keys under `prefix` with more data than the log retains, and compacts.
async fn outrun(cluster: &Cluster, prefix: &str) {
    let value = "v".repeat(32 * 1024);
    for _ in 0..2 {
        for number in 0..8 {
            let revision = cluster.server(1).put(&format!("{prefix}{}", number % 2), &value).await;
            cluster.store(1).compact(revision).await.expect("compacted");
        }
        try_join_all(cluster.servers.iter().flatten().map(|server| server.store.flush()))
            .await
            .expect("flushed");
        tokio::time::sleep(Duration::from_millis(1500)).await;
    }
}

async fn with_short_logs() -> Cluster {
    let mut cluster = unstarted();
    cluster.kept_log_bytes = 64 * 1024;
    cluster.started().await
}

#[tokio::test(start_paused = true)]
async fn an_absent_member_gets_a_new_store_from_its_own_set() {
    for (prefix, keys) in [("z", 3), ("a", 1)] {
        let mut cluster = with_short_logs().await;
        cluster.server(1).put("a", "first").await;
        cluster.server(1).put("z", "first").await;
        cluster.kill(6).await;
        outrun(&cluster, prefix).await;
        cluster.open(6).await;
        cluster.give_up(6).await;
        cluster.join_and_serve(6).await;
        assert_eq!(cluster.store(6).metrics().keys, keys, "after writes to {prefix}");
        for key in ["a", "z"] {
            assert_eq!(cluster.server(6).get(key, 0).await.unwrap().value, "first");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_home_log_is_kept_for_a_set_without_a_majority() {
    let mut cluster = with_short_logs().await;
    cluster.server(1).put("z", "kept").await;
    cluster.kill_all(4..=6).await;
    outrun(&cluster, "a").await;
    cluster.serve_all(4..=6).await;
    assert_eq!(cluster.server(1).get("z", 0).await.unwrap().value, "kept");
}

#[tokio::test(start_paused = true)]
async fn the_home_log_is_kept_until_a_majority_of_each_set_has_applied_it() {
    let mut cluster = with_short_logs().await;
    cluster.server(1).put("z", "first").await;
    cluster.kill(4).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    cluster.server(1).put("z", "missed").await;
    cluster.kill(6).await;
    // Members 4 and 5 acknowledge the home log, but member 4 waits at the cut of the write that it missed.
    cluster.network.separate(4, &[5], true);
    cluster.open(4).await;
    outrun(&cluster, "a").await;
    cluster.network.separate(4, &[5], false);
    cluster.serve(6).await;
    assert_eq!(cluster.server(6).get("z", 0).await.unwrap().value, "missed");
}

#[tokio::test(start_paused = true)]
async fn a_new_member_replays_each_write_by_the_holders_of_its_revision() {
    let mut cluster = six().await;
    cluster.store(1).range_change(RangeChange::Split(bytes("b"))).await.unwrap();
    // The effects of these writes are in the home log.
    let write = async || cluster.store(1).txn(puts(["a", "b", "z"], "x")).await.unwrap().revision;
    write().await;
    super::move_range(&cluster, "a", 2).await;
    let compacted = write().await;
    write().await;
    super::move_range(&cluster, "a", 1).await;
    let last = write().await;
    // One move is below the compaction revision, and one above it.
    cluster.store(1).compact(compacted).await.unwrap();
    tokio::time::sleep(Duration::from_secs(6)).await;
    let members = cluster.store(1).member_add_to_set(crate::harness::cluster::member(7), 1).await.unwrap();
    let id = cluster.expect(members);
    cluster.join_and_serve(id).await;
    let digest = |id| cluster.store(id).engine().digest(last).unwrap().step(usize::MAX).unwrap().unwrap();
    assert_eq!((digest(id), cluster.store(id).metrics().keys), (digest(4), 1));
}

#[tokio::test(start_paused = true)]
async fn a_member_copies_a_peer_whose_history_starts_where_it_joined() {
    let mut cluster = Cluster::start(3).await;
    let old = cluster.server(1).put("a", "1").await;
    cluster.server(1).put("a", "2").await;
    grow(&mut cluster).await;
    super::move_range(&cluster, "a", 2).await;
    cluster.server(1).put("b", "1").await;
    tokio::time::sleep(Duration::from_secs(6)).await;
    let members = cluster.store(1).member_add_to_set(crate::harness::cluster::member(7), 1).await.unwrap();
    let id = cluster.expect(members);
    cluster.join_and_serve(id).await;
    assert_eq!(cluster.store(id).metrics().keys, 2);
    assert_eq!(cluster.server(id).get("a", 0).await.unwrap().value, "2");
    assert_eq!(cluster.server(id).get("a", old).await.unwrap().value, "1");
}

#[tokio::test(start_paused = true)]
async fn members_are_compared_with_their_own_set() {
    let mut cluster = unstarted();
    cluster.compare_ms = 500;
    let mut cluster = cluster.started().await;
    cluster.server(1).put("a", "1").await;
    cluster.server(1).put("z", "1").await;
    super::move_range(&cluster, "z", 1).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    for id in 1..=6 {
        assert_eq!((cluster.store(id).metrics().members_differ, cluster.store(id).alarms()), (0, Vec::new()));
    }

    // Member 6 differs. It needs no consent from another set.
    cluster.kill(3).await;
    cluster.diverge(6, "zz");
    cluster.give_up(6).await;
    cluster.join_and_serve(6).await;
    assert_eq!((cluster.store(6).own_set(), cluster.store(6).metrics().keys), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_member_with_a_full_disk_steps_aside_if_its_own_set_has_room() {
    let mut cluster = six().await;
    cluster.kill(3).await;
    cluster.disks[5].set_room(0);
    let value = "v".repeat(16 * 1024);
    until("member 6 is suspended", async || {
        // Leadership may move meanwhile.
        let _ = cluster.store(1).put(put("z", &value)).await;
        cluster.store(6).check_available().is_err()
    })
    .await;
    cluster.server(1).put("z", "goes on").await;
    assert_eq!(cluster.store(1).alarms(), []);
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_cannot_be_forced() {
    let mut cluster = six().await;
    cluster.server(1).put("z", "1").await;
    for id in [1, 4] {
        cluster.kill(id).await;
        let opened = Engine::open(Arc::new(cluster.disk(id).clone()), small()).unwrap();
        let member = crate::harness::cluster::member(id);
        let config =
            StoreConfig { identity: cluster.identity(id), member, forces_new_cluster: true, ..config() };
        let reads = |_, mut reads: raft::LogReads| {
            tokio::spawn(async move {
                while let Some(read) = reads.next().await {
                    read.run();
                }
            });
        };
        let reason =
            super::refusal(Store::open(opened, config, Vec::new(), Arc::new(|| {}), reads).await.map(drop));
        assert!(reason.contains("restore a backup"), "{reason}");
        cluster.serve(id).await;
        until("it is as it was", async || cluster.store(id).voters() == [1, 2, 3].into()).await;
    }
}
