//! The NOSPACE alarm and moves. Under the alarm no put raises the revision, so a compaction cannot pass a
//! move.

use std::time::Duration;

use raft::Error;
use raft::request::{MemberChange, Range, RangeChange};
use tokio::time::sleep;

use super::{move_range, unstarted, until};
use crate::harness::cluster::Cluster;
use crate::harness::{bytes, put};

/// Six members, of which set 0 is full of the versions of `a`. `b` is live there, in a range of its own.
async fn full() -> Cluster {
    let mut cluster = unstarted();
    cluster.quotas = (1..=3).map(|id| (id, 200_000)).collect();
    let cluster = cluster.started().await;
    cluster.store(1).range_change(RangeChange::Split(bytes("b"))).await.expect("split");
    cluster.server(1).put("b", "live").await;
    let refused = loop {
        if let Err(error) = cluster.store(1).put(put("a", &"v".repeat(2000))).await {
            break error;
        }
    };
    assert_eq!(refused, Error::NoSpace);
    cluster
}

/// Compacts at the newest revision, and waits until writes are accepted again.
async fn recover(cluster: &Cluster) {
    cluster.store(1).compact(cluster.store(1).revision()).await.expect("compacted");
    until("the alarms clear", async || cluster.store(1).alarms().is_empty()).await;
    sleep(Duration::from_secs(3)).await;
    assert_eq!(cluster.store(1).alarms(), []);
}

#[tokio::test(start_paused = true)]
async fn a_move_without_keys_keeps_no_history() {
    let cluster = full().await;
    cluster.server(1).delete("a").await;
    move_range(&cluster, "a", 2).await;
    recover(&cluster).await;
    cluster.server(1).put("a", "room").await;
}

#[tokio::test(start_paused = true)]
async fn a_move_after_the_deletion_keeps_only_the_history_that_a_new_member_needs() {
    let mut cluster = full().await;
    // The members end their segments when they learn of their alarms.
    sleep(Duration::from_secs(3)).await;
    cluster.server(1).delete("a").await;
    move_range(&cluster, "b", 2).await;
    recover(&cluster).await;

    for lost in [3, 6] {
        cluster.store(1).member_change(MemberChange::Remove(lost)).await.expect("removed");
        cluster.kill(lost).await;
        let id = cluster.add(false).await.expect("added");
        cluster.join_and_serve(id).await;
        let keys: u64 = cluster.store(id).ranges().expect("counted").iter().map(|range| range.keys).sum();
        assert_eq!(keys, u64::from(lost == 6), "the successor of member {lost} has replayed the move");
        let found = cluster.store(id).range(Range { key: bytes("b"), ..Range::default() }).await;
        assert_eq!(found.expect("read").answer.kvs[0].value, "live");
    }
    cluster.server(1).put("a", "room").await;
}
