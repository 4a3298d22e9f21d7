//! Range moves between two sets: pacing, failures, draining, and reclaimed space.

use std::time::Duration;

use raft::auth::Access;
use raft::request::{Put, Range};
use raft::sets::SetsStatus;
use raft::{Error, Store};
use tokio::time::{Instant, sleep};

use super::{refusal, six};
use crate::harness::auth::{add_user, as_user, enable_auth};
use crate::harness::cluster::Cluster;
use crate::harness::division::to;
use crate::harness::{bytes, poll, put};

/// Waits until a member's status of the sets is as wanted.
async fn until(store: &Store, is_wanted: impl Fn(&SetsStatus) -> bool) {
    poll(120, 10, async || store.sets_without_figures().answer, is_wanted).await;
}

/// Writes keys with 1,000 bytes each.
async fn fill(cluster: &Cluster, prefix: &str, count: usize, lease: i64) {
    let keys = (0..count).map(|number| format!("{prefix}{number:03}"));
    cluster.server(1).attach(keys, &"x".repeat(1000 - 4), lease).await;
}

/// The keys in a member's own index.
async fn stored(store: &Store) -> u64 {
    store.linearizable_barrier().await.expect("confirmed");
    store.ranges().expect("counted").iter().map(|range| range.keys).sum()
}

fn everything() -> Range {
    Range { key: bytes("\0"), range_end: bytes("\0"), ..Range::default() }
}

#[tokio::test(start_paused = true)]
async fn a_move_keeps_its_rate_can_be_paused_and_leaves_one_range() {
    let cluster = six().await;
    fill(&cluster, "a", 40, 0).await;
    let (store, before) = (cluster.store(5), cluster.store(5).range(everything()).await);
    store.pace_moves(None, Some(4000)).await.expect("paced");
    let started = Instant::now();
    store.range_change(to("a", 2)).await.expect("queued");
    until(store, |sets| sets.moves[0].moved_keys >= 20).await;
    assert!(started.elapsed() >= Duration::from_secs(4), "five slices took {:?}", started.elapsed());

    store.pace_moves(Some(true), None).await.expect("paused");
    sleep(Duration::from_secs(5)).await;
    let status = &store.sets_without_figures().answer.moves[0];
    assert_eq!((status.moved_keys, status.moved_bytes, status.from_set, status.to_set), (20, 20_000, 0, 1));
    assert_eq!((stored(cluster.store(1)).await, stored(store).await), (20, 20));
    assert_eq!(cluster.store(2).range(everything()).await, before, "half way");
    let usage = store.space_usage(&raft::space::UsageQuery::default()).await.expect("measured").total;
    assert_eq!((usage.keys, usage.live_bytes), (40, 40_000), "du adds the sets");
    for key in ["a000", "a039"] {
        let history = cluster.store(2).key_history(key.as_bytes(), 0, 10).await.expect("listed");
        assert_eq!(history.versions.len(), 1, "a move is no version of {key}");
    }

    store.pace_moves(Some(false), None).await.expect("resumed");
    until(store, |sets| sets.moves.is_empty()).await;
    assert_eq!((stored(cluster.store(1)).await, stored(store).await), (0, 40));
    assert_eq!(
        cluster.store(2).range(everything()).await,
        before,
        "no revision, version or value has changed"
    );
    assert_eq!(store.ranges().expect("listed").len(), 2, "the slices' boundaries are gone");
}

#[tokio::test(start_paused = true)]
async fn a_move_finishes_whichever_member_crashes() {
    let mut cluster = six().await;
    let lease = cluster.server(1).grant(7, 3600).await;
    fill(&cluster, "a", 60, lease).await;
    let before = cluster.store(1).range(everything()).await;
    cluster.store(1).pace_moves(None, Some(8000)).await.expect("paced");
    cluster.store(1).range_change(to("a", 2)).await.expect("queued");
    for victim in 1..=6 {
        let moved = cluster.store(victim).sets_without_figures().answer.slices_moved;
        cluster.kill(victim).await;
        until(cluster.store(victim % 6 + 1), |sets| sets.slices_moved > moved || sets.moves.is_empty()).await;
        cluster.serve(victim).await;
    }
    until(cluster.store(1), |sets| sets.moves.is_empty()).await;
    for id in 1..=6 {
        assert_eq!(stored(cluster.store(id)).await, if id <= 3 { 0 } else { 60 }, "member {id}");
        assert_eq!(cluster.store(id).range(everything()).await, before, "member {id}");
    }
    cluster.store(1).lease_revoke(lease).await.expect("revoked");
    assert_eq!(stored(cluster.store(4)).await, 0, "the lease has followed its keys");
}

#[tokio::test(start_paused = true)]
async fn a_set_without_members_stops_only_what_touches_it() {
    let mut cluster = six().await;
    let (near, far) = (cluster.server(1).grant(1, 5).await, cluster.server(1).grant(2, 5).await);
    fill(&cluster, "a", 2, near).await;
    fill(&cluster, "x", 2, far).await;
    cluster.kill_all(4..=6).await;
    let (store, unavailable) = (cluster.store(2), Err(Error::SetUnavailable(1)));
    assert_eq!(store.range(everything()).await.map(drop), unavailable);
    assert_eq!(store.put(put("x", "1")).await.map(drop), unavailable);
    assert_eq!(store.delete_range(crate::harness::delete("b", "z")).await.map(drop), unavailable);
    assert_eq!(
        store.auth_change(raft::auth::AuthChange::AddRole { name: "r".to_owned() }).await.map(drop),
        unavailable
    );
    cluster.server(2).put("b", "1").await;
    assert_eq!(
        cluster.server(2).get("a000", 0).await,
        None,
        "a lease that needs only the first set has expired"
    );
}

#[tokio::test(start_paused = true)]
async fn a_set_without_a_quorum_is_named_and_fails_its_health_check() {
    for leader_survives in [true, false] {
        let mut cluster = six().await;
        cluster.server(1).put("x", "0").await;
        let groups = cluster.store(4).groups().unwrap();
        let leader = groups.iter().find(|group| group.group == 2).unwrap().leader;
        let survivor = (4..=6).find(|id| (*id == leader) == leader_survives).unwrap();
        cluster.kill_all((4..=6).filter(|id| *id != survivor)).await;
        tokio::time::sleep(std::time::Duration::from_secs(3)).await;

        let unavailable = Err(Error::SetUnavailable(1));
        for id in [2, survivor] {
            assert_eq!(cluster.store(id).put(put("x", "1")).await.map(drop), unavailable, "at member {id}");
        }
        assert_eq!([2, survivor].map(|id| cluster.store(id).check_own_set()), [Ok(()), unavailable]);
        let sets = cluster.store(survivor).sets().await.unwrap().answer.sets;
        assert_eq!([sets[0].lacks_leader, sets[1].lacks_leader], [false, true]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_draining_set_is_emptied_and_takes_no_range() {
    let cluster = six().await;
    fill(&cluster, "x", 10, 0).await;
    let store = cluster.store(6);
    for (set, reason) in [(0, "runs the home group"), (7, "no replica set 7")] {
        assert!(refusal(store.drain_set(set, true).await).contains(reason));
    }
    store.drain_set(1, true).await.expect("draining");
    assert!(refusal(store.range_change(to("a", 2)).await).contains("draining"));
    until(store, |sets| sets.sets[1].ranges == 0).await;
    let sets = store.sets().await.expect("listed").answer.sets;
    assert_eq!(
        (sets[0].keys, sets[0].live_bytes, sets[1].keys, sets[1].history_until),
        (10, 10_000, 0, Some(11))
    );

    let revision = cluster.server(6).put("y", "1").await;
    store.compact(revision).await.expect("compacted");
    assert_eq!(store.sets_without_figures().answer.sets[1].history_until, None);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn the_reconciler_evens_out_the_sets_and_then_moves_nothing() {
    let cluster = six().await;
    let store = cluster.store(4);
    let policy = serde_json::json!({"split_bytes": 65_536, "merge_bytes": 0, "move_after_seconds": 2, "rest_seconds": 2, "load_window_seconds": 10});
    store.set_range_policy(&serde_json::from_value(policy).expect("a policy")).await.expect("set");
    fill(&cluster, "a", 200, 0).await;
    sleep(Duration::from_secs(15)).await;
    let settled = store.sets().await.expect("listed").answer;
    assert!(settled.sets.iter().all(|set| (87..=113).contains(&set.keys)), "{settled:?}");
    sleep(Duration::from_secs(10)).await;
    assert_eq!(store.sets_without_figures().answer.slices_moved, settled.slices_moved);
}

#[tokio::test(start_paused = true)]
async fn a_user_needs_permission_for_the_keys_that_a_lease_has_in_other_sets() {
    let cluster = six().await;
    let lease = cluster.server(1).grant(7, 3600).await;
    fill(&cluster, "x", 1, lease).await;
    add_user(cluster.store(5), "bob", &[(Access::ReadWrite, "a", "m")]).await;
    enable_auth(cluster.store(1)).await;
    let (bob, denied) = (as_user(cluster.store(1), "bob"), Err(Error::PermissionDenied));
    bob.put(put("a", "1")).await.expect("permitted");
    assert_eq!(bob.put(Put { lease, ..put("a", "1") }).await.map(drop), denied);
    assert_eq!(bob.lease_keep_alive(lease).await.map(drop), denied);
    assert_eq!(bob.lease_time_to_live(lease, true).await.map(drop), denied);
    assert_eq!(bob.leases().await.map(drop), denied);
    assert_eq!(bob.lease_revoke(lease).await.map(drop), denied);
}
