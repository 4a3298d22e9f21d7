//! A move must fit on every member of its target.

use std::time::Duration;

use tokio::time::sleep;

use super::{refusal, set, unstarted, until};
use crate::harness::cluster::Cluster;
use crate::harness::division::to;

const QUOTA_BYTES: i64 = 200_000;

/// Starts a cluster in whose set 0 only member 3 has a quota.
async fn with_small_member() -> Cluster {
    let mut cluster = unstarted();
    cluster.quotas = [(3, QUOTA_BYTES)].into_iter().collect();
    cluster.started().await
}

/// Writes more than `QUOTA_BYTES` to set 1.
async fn fill(cluster: &Cluster) {
    cluster.server(1).fill((10..50).map(|number| format!("z{number}")), &"v".repeat(6000)).await;
}

async fn notes(cluster: &Cluster, member: u64) -> String {
    cluster.store(member).range_plan().await.expect("planned").notes.join("\n")
}

#[tokio::test(start_paused = true)]
async fn no_move_starts_that_would_overfill_one_member() {
    let mut cluster = with_small_member().await;
    fill(&cluster).await;
    let reason = refusal(cluster.store(1).range_change(to("z", 1)).await);
    assert!(reason.contains("80 % of the 200000") && reason.contains("member 3"), "{reason}");

    cluster.store(1).drain_set(1, true).await.expect("draining");
    sleep(Duration::from_secs(15)).await;
    let notes = notes(&cluster, 1).await;
    assert!(notes.contains("fits into no other set"), "{notes}");
    assert_eq!(set(&cluster, 0).await.keys, 0);

    cluster.kill(3).await;
    let reason = refusal(cluster.store(1).range_change(to("z", 1)).await);
    assert!(reason.contains("member 3"), "it counts while it is down: {reason}");
}

#[tokio::test(start_paused = true)]
async fn a_move_that_no_longer_fits_is_cancelled_with_a_reason() {
    let mut cluster = with_small_member().await;
    let store = cluster.store(1);
    // The planner would move the keys back off the full set.
    let manual = serde_json::from_str(r#"{"paused": true}"#).expect("a policy");
    store.set_range_policy(&manual).await.expect("it is valid");
    store.pace_moves(Some(true), None).await.expect("paused");
    store.range_change(to("z", 1)).await.expect("the range is empty");
    fill(&cluster).await;
    store.pace_moves(Some(false), None).await.expect("resumed");
    until("the move ends", async || store.sets_without_figures().answer.moves.is_empty()).await;
    sleep(Duration::from_secs(3)).await;
    let moved = set(&cluster, 0).await.keys;
    assert!((1..40).contains(&moved), "{moved} keys have moved");
    assert_eq!((set(&cluster, 1).await.keys, store.alarms()), (40 - moved, vec![]));

    cluster.store(5).flush().await.expect("flushed");
    cluster.restart(5).await;
    let notes = notes(&cluster, 5).await;
    assert!(notes.contains(&format!("cancelled after {moved} keys: replica set 0 stores")), "{notes}");
}

#[tokio::test(start_paused = true)]
async fn one_members_alarm_makes_its_whole_set_free_space() {
    let mut cluster = unstarted();
    // The quota is less than a segment, which a member does not end by itself.
    cluster.quotas = [(3, 40_000)].into_iter().collect();
    let cluster = cluster.started().await;
    let store = cluster.store(1);
    // Member 3 rejects the last puts if it leads.
    for _ in 0..8 {
        let _ = store.put(crate::harness::put("a", &"v".repeat(5500))).await;
    }
    until("the alarm is on", async || !store.alarms().is_empty()).await;
    sleep(Duration::from_secs(3)).await;
    store.compact(cluster.server(1).delete("a").await).await.expect("compacted");
    until("all have room", async || (1..=3).all(|id| cluster.store(id).engine().db_size_bytes() < 20_000))
        .await;
}
