//! Automatic splits, merges and moves of ranges.

use std::time::Duration;

use engine::disk::MemoryDisk;
use futures_util::future::join_all;
use raft::ranges::{RangeAction, RangePolicy, RangeStats};
use raft::request::{RangeChange, TxnOp};
use raft::{Error, Store};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::harness::division::{open_divided, owners, settled, started, to, told, watch_all};
use crate::harness::{Server, bytes, config, delete, put, small, txn};

/// A policy with small thresholds and short periods, and these changes.
fn policy(changes: &Value) -> RangePolicy {
    let mut fields = json!({
        "split_bytes": 4000, "merge_bytes": 1000, "split_writes_per_second": 100_000, "merge_writes_per_second": 5,
        "move_writes_per_second": 100_000, "split_after_seconds": 1, "merge_after_seconds": 2, "move_after_seconds": 2,
        "rest_seconds": 3, "load_window_seconds": 2,
    });
    fields.as_object_mut().expect("an object").extend(changes.as_object().expect("an object").clone());
    serde_json::from_value(fields).expect("a policy")
}

async fn set(server: &Server, changes: Value) {
    server.store.set_range_policy(&policy(&changes)).await.expect("it is valid");
}

async fn until(store: &Store, seconds: u64, is_done: impl Fn(&[RangeStats]) -> bool) -> Vec<RangeStats> {
    let deadline = Instant::now() + Duration::from_secs(seconds);
    loop {
        let stats = store.range_stats().await.expect("they are measured");
        if is_done(&stats) {
            return stats;
        }
        assert!(Instant::now() < deadline, "{stats:#?}\n{:#?}", store.range_plan().await);
        sleep(Duration::from_millis(100)).await;
    }
}

/// The actions of one kind that these members have taken.
fn done<'a>(stores: impl IntoIterator<Item = &'a Store>, kind: &str) -> u64 {
    let counts = stores.into_iter().flat_map(Store::range_action_counts);
    counts.filter(|counts| counts.kind == kind).map(|counts| counts.done).sum()
}

/// Writes keys with values of these lengths, a hundred to a transaction.
async fn load(store: &Store, keys: impl Iterator<Item = (String, usize)>) {
    let puts: Vec<TxnOp> = keys.map(|(key, len)| TxnOp::Put(put(&key, &"v".repeat(len)))).collect();
    for chunk in puts.chunks(100) {
        store.txn(txn(Vec::new(), chunk.to_vec(), Vec::new())).await.expect("it is written");
    }
}

#[tokio::test(start_paused = true)]
async fn ranges_split_at_namespaces_and_merge_after_a_deletion() {
    let disk = MemoryDisk::new();
    let server = open_divided(&disk).await;
    set(&server, json!({"paused": true})).await;
    let founded = owners(&server);
    let pods = (0..400).map(|pod| (format!("/registry/pods/ns{:02}/p{pod:03}", pod / 10), 200));
    load(&server.store, pods).await;
    sleep(Duration::from_secs(5)).await;
    let plan = server.store.range_plan().await.expect("a plan");
    assert_eq!(plan.inactive.as_deref(), Some("the range policy is paused"));
    assert_eq!(plan.actions[0].action, RangeAction::Split { at: bytes("/registry/pods/ns20/") }, "{plan:?}");
    assert_eq!(owners(&server), founded, "neither the pause nor the plan changes anything");

    set(&server, json!({})).await;
    let stats = until(&server.store, 1, |stats| stats.iter().all(|range| range.bytes <= 4000)).await;
    assert_eq!(stats.iter().map(|range| range.bytes).sum::<u64>(), 400 * 224);
    let made: Vec<_> =
        stats.iter().filter(|range| range.is_automatic).map(|range| range.start.clone()).collect();
    assert_eq!(made, (1..40).map(|ns| bytes(&format!("/registry/pods/ns{ns:02}/"))).collect::<Vec<_>>());
    assert_eq!(done([&server.store], "split"), 39);

    server.store.range_change(RangeChange::Split(made[0].clone())).await.expect("it becomes permanent");
    assert_eq!(server.store.range_change(RangeChange::Split(made[0].clone())).await, Err(Error::RangeExists));
    server.store.range_change(to("/registry/pods/ns07/", 2)).await.expect("it moves");
    server.kill().await;
    let server = open_divided(&disk).await;
    assert_eq!(*server.store.range_policy(), policy(&json!({})));
    server.store.delete_range(delete("/", "0")).await.expect("deleted");
    sleep(Duration::from_millis(2800)).await;
    assert_eq!(done([&server.store], "merge"), 0, "after a start everything rests");
    let stats = until(&server.store, 10, |stats| stats.iter().all(|range| !range.is_automatic)).await;
    let starts: Vec<_> = stats.iter().map(|range| range.start.clone()).collect();
    assert_eq!(starts, ["", "/registry/pods/ns01/", "b", "c", "d"].map(bytes), "those made by hand stay");
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_skewed_load_evens_out_and_then_nothing_moves() {
    let mut cluster = started().await;
    set(cluster.server(1), json!({"move_writes_per_second": 30, "spread_leaders": false})).await;
    // 120 writes a second, all in group 1.
    let write = async |server: &Server, seconds: u64| {
        let mut pace = tokio::time::interval(Duration::from_millis(100));
        for _ in 0..seconds * 10 {
            pace.tick().await;
            join_all((0..12).map(async |key| server.put(&format!("b{key:02}"), "v").await)).await;
        }
    };
    let mut watching = watch_all(cluster.server(2), 2);
    write(cluster.server(2), 12).await;
    for id in 1..=3 {
        let mut loads = [0; 3];
        for range in cluster.store(id).last_range_stats().iter() {
            loads[range.group as usize] += range.writes_per_second;
        }
        assert!(loads.iter().all(|load| (25..=50).contains(load)), "member {id}: {loads:?}");
    }
    assert_eq!(told(&mut watching, 12 * 120).await.len(), 12 * 120);
    assert!(done((1..=3).map(|id| cluster.store(id)), "move") >= 2);

    let (even, leader) = (owners(cluster.server(2)), cluster.leader().await);
    let next = leader % 3 + 1;
    cluster.store(leader).move_leader(next).await.expect("it moves");
    write(cluster.server(next), 8).await;
    assert_eq!(owners(cluster.server(next)), even, "also under a new leader");
    cluster.kill(leader).await;
    until(cluster.store(next), 30, |stats| stats.iter().all(|range| !range.is_automatic)).await;
}

#[tokio::test(start_paused = true)]
async fn a_pin_gets_its_own_range_and_outlasts_a_move_by_hand() {
    let cluster = started().await;
    set(cluster.server(2), json!({"pins": [{"prefix": "b/x/", "group": 2}]})).await;
    let is_pinned = |range: &RangeStats| range.pinned_to == Some(2) && range.group == 2;
    let stats = until(cluster.store(3), 5, |stats| stats.iter().any(is_pinned)).await;
    let pinned: Vec<_> = stats.into_iter().filter(is_pinned).map(|range| (range.start, range.end)).collect();
    assert_eq!(pinned, [(bytes("b/x/"), Some(bytes("b/x0")))]);
    cluster.store(3).range_change(to("b/x/", 0)).await.expect("a move by hand is accepted");
    until(cluster.store(3), 5, |stats| stats.iter().any(is_pinned)).await;
}

#[tokio::test(start_paused = true)]
async fn leaders_spread_unless_they_were_set_by_hand() {
    let cluster = settled().await;
    set(cluster.server(1), json!({})).await;
    cluster.store(1).move_leader(2).await.expect("it moves");
    sleep(Duration::from_secs(8)).await;
    assert_eq!(cluster.leaders(1), [2, 1, 3]);
    cluster.store(1).group_lead(1, 2).await.expect("it is set");
    sleep(Duration::from_secs(15)).await;
    assert_eq!(cluster.leaders(1), [2, 2, 3]);
    let notes = cluster.store(3).range_plan().await.expect("a plan").notes;
    assert!(notes[0].ends_with("the leader of group 1 was set by hand"), "{notes:?}");
}

#[tokio::test(start_paused = true)]
async fn one_group_is_measured_on_request_and_never_split() {
    let server = Server::open_with(
        &MemoryDisk::new(),
        engine::Options { log: small().log, ..Default::default() },
        config(),
    )
    .await;
    set(&server, json!({})).await;
    // Too many keys to read them all, and a few of them have a third of the bytes.
    let many = (0..9000).map(|key| (format!("/pods/{key:04}"), key % 21));
    load(&server.store, many.chain((0..50).map(|key| (format!("/p/{key:04}"), 1793)))).await;
    sleep(Duration::from_secs(5)).await;
    let stats = server.store.range_stats().await.expect("they are measured");
    assert_eq!((stats.len(), stats[0].keys, stats[0].writes_per_second), (1, 9050, 0));
    assert!(stats[0].bytes.abs_diff(270_000) < 8000, "{stats:?}");
    let plan = server.store.range_plan().await.expect("a plan");
    assert!(plan.inactive.is_some() && plan.actions.is_empty() && server.store.last_range_stats().is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_invalid_policy_is_refused_with_the_reason() {
    let server = open_divided(&MemoryDisk::new()).await;
    for (changes, want) in [
        (json!({"merge_bytes": 5000}), "at most half of split_bytes"),
        (json!({"pins": [{"prefix": "a", "group": 3}]}), "group 3, which does not exist"),
    ] {
        let policy = policy(&changes);
        for result in
            [server.store.check_range_policy(&policy), server.store.set_range_policy(&policy).await.map(drop)]
        {
            assert!(
                matches!(&result, Err(Error::InvalidPolicy(reason)) if reason.contains(want)),
                "{result:?}"
            );
        }
    }
    assert_eq!(*server.store.range_policy(), RangePolicy::default());
}
