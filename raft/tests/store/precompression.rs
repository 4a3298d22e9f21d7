//! Values that are compressed and decompressed beside the ordered path, on other shards.

use std::sync::Arc;
use std::time::Duration;

use engine::Space;
use futures_util::future::{join, join_all};
use raft::policy::Client;
use raft::request::{CompareResult, CompareTarget, Put, TxnOp};
use raft::{Division, Spawner, Store, WatchCreate};
use tokio::sync::watch;

use crate::compression::{compressing, value, write};
use crate::harness::cluster::Cluster;
use crate::harness::division::{spread, three};
use crate::harness::{bytes, compare, next, put, txn, watch};

/// Starts members with four shards. While the returned flag is set, the three other shards start no task.
async fn sharded(mut cluster: Cluster) -> (Cluster, Arc<watch::Sender<bool>>) {
    let is_stalled = Arc::new(watch::Sender::new(false));
    let flag = Arc::clone(&is_stalled);
    let spawner = Spawner::new(move |task| {
        let mut is_stalled = flag.subscribe();
        tokio::spawn(async move {
            drop(is_stalled.wait_for(|is_stalled| !is_stalled).await);
            task.await;
        });
    });
    cluster.spawners = vec![spawner; 3];
    (compressing(cluster).await, is_stalled)
}

/// 7,000 bytes, or 700 for every tenth number.
fn pod(number: usize) -> String {
    value(number).repeat(if number % 10 == 9 { 1 } else { 10 })
}

/// Puts 30 keys at once.
async fn burst(store: &Store, round: usize) {
    let puts = (0..30).map(|key| store.put(put(&format!("b/{key:03}"), &pod(round + key))));
    let revisions = join_all(puts).await.into_iter().map(|response| response.expect("written").revision);
    assert!(revisions.is_sorted(), "one shard's writes keep their order");
}

#[tokio::test(start_paused = true)]
async fn evaluators_keep_the_frames_of_local_and_forwarded_writes() {
    for division in [Division::default(), three()] {
        let (cluster, _) = sharded(Cluster::divided(3, &division)).await;
        if division.groups > 1 {
            spread(&cluster).await;
        }
        let compressed = || {
            let stats = [1, 2, 3].map(|id| cluster.store(id).compression_stats());
            stats.iter().fold((0, 0), |sum, one| (sum.0 + one.original_bytes, sum.1 + one.prepared_bytes))
        };
        for id in 1..=3 {
            let before = compressed();
            burst(cluster.store(id), 0).await;
            let bytes = (0..30).map(|number| pod(number).len() as u64).sum::<u64>();
            assert_eq!(compressed(), (before.0 + bytes, before.1 + bytes), "through member {id}");
            // A new dictionary is in place by the next burst.
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn watchers_get_both_values_even_if_the_other_shards_stall() {
    let (cluster, is_stalled) = sharded(Cluster::new(3)).await;
    let leader = cluster.leader().await;
    burst(cluster.store(leader), 0).await;
    let follower = cluster.store(leader % 3 + 1);
    follower.linearizable_barrier().await.unwrap();
    let (second_shard, task) = follower.new_shard();
    tokio::spawn(task);
    let mut streams = [cluster.store(leader), follower, &second_shard].map(Store::watch_stream);
    for stream in &mut streams {
        stream.create(WatchCreate { prev_kv: true, ..watch("b", "c", 0) });
        assert!(next(stream).await.created);
    }
    for round in 1..=4 {
        is_stalled.send_replace(round == 2 || round == 3);
        burst(cluster.store(leader), round).await;
        for stream in &mut streams {
            let mut values = Vec::new();
            while values.len() < 30 {
                let events = next(stream).await.events;
                values.extend(events.iter().map(|event| [event.prev_kv.unwrap().value, event.kv.value]));
            }
            let want = (round..round + 30).map(|number| [bytes(&pod(number - 1)), bytes(&pod(number))]);
            assert!(values.into_iter().eq(want), "round {round}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_frame_of_a_branch_that_does_not_run_is_neither_stored_nor_counted() {
    let (cluster, _) = sharded(Cluster::new(1)).await;
    let store = cluster.store(1);
    write(cluster.server(1), "b").await;
    let before = store.compression_stats();
    let fails = compare("b/new", CompareResult::Equal, CompareTarget::Version(7));
    let [success, failure] = [1, 2].map(|number| vec![TxnOp::Put(put("b/new", &pod(number)))]);
    let revision = store.txn(txn(vec![fails], success, failure)).await.unwrap().revision;
    assert_eq!(cluster.server(1).get("b/new", 0).await.unwrap().value, pod(2));
    let stored = store.engine().get(Space::Kv, b"b/new", revision).unwrap().unwrap().value.unwrap();
    assert!(stored.compression().unwrap().dictionary() > 0, "the evaluator has compressed it");
    let after = store.compression_stats();
    assert_eq!(
        (after.original_bytes, after.prepared_bytes),
        (before.original_bytes + 7000, before.prepared_bytes)
    );
}

#[tokio::test(start_paused = true)]
async fn a_kept_value_is_compressed_again_only_for_another_dictionary() {
    let (cluster, _) = sharded(Cluster::new(1)).await;
    let store = cluster.store(1);
    write(cluster.server(1), "b").await;
    let keep = |key| TxnOp::Put(Put { ignore_value: true, ..put(key, "") });
    // `b/000` is older than the dictionary.
    let ops = vec![keep("b/050"), TxnOp::Put(put("b/new", &pod(1))), keep("b/000"), keep("b/051")];
    let before = store.compression_stats();
    store.txn(txn(vec![], ops, vec![])).await.unwrap();
    let after = store.compression_stats();
    assert_eq!(
        (after.original_bytes, after.prepared_bytes),
        (before.original_bytes + 7000 + 3 * 700, before.prepared_bytes + 7000 + 2 * 700)
    );
    for (key, want) in [("b/050", value(50)), ("b/new", pod(1)), ("b/000", value(0)), ("b/051", value(51))] {
        assert_eq!(cluster.server(1).get(key, 0).await.unwrap().value, want, "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_writes_count_against_the_memory_budget_and_are_not_rejected_for_it() {
    const BUDGET: usize = 1 << 20;
    let (cluster, is_stalled) = sharded(Cluster::new(1)).await;
    let store = cluster.store(1);
    store.limit_request_memory(BUDGET);
    let charge = |bytes| {
        let charge = store.charge_request(Client::default()).expect("there is a budget");
        charge.add(bytes).map(|()| charge)
    };
    let all = BUDGET / 8 * 7;
    is_stalled.send_replace(true);
    join(burst(store, 0), async {
        tokio::time::sleep(Duration::from_millis(1)).await;
        let fits = [190_000, 220_000].map(|less| charge(all - less).is_ok());
        assert_eq!(fits, [false, true], "191,100 bytes of values wait");
    })
    .await;
    assert!(charge(all).is_ok(), "their memory is returned");

    let _most = charge(BUDGET / 2).unwrap();
    let before = store.compression_stats();
    store.put(put("b/new", &pod(0))).await.unwrap();
    let after = store.compression_stats();
    assert_eq!(
        (after.original_bytes, after.prepared_bytes),
        (before.original_bytes + 7000, before.prepared_bytes)
    );
}
