//! Cross-group transactions on the same keys, such as the key of a lock or an election.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::{join, join_all};
use raft::Error;
use raft::request::{CompareResult, CompareTarget, Txn, TxnOp};
use tokio::time::{Instant, sleep, timeout};

use crate::harness::cluster::Cluster;
use crate::harness::division::{spread, three};
use crate::harness::{compare, delete, put, puts, txn, wait_while};
use crate::sets::unstarted;

/// Groups and sets in which `b` and the keys with the returned prefix have different owners, neither of them
/// the home group.
pub(crate) async fn clusters() -> [(Cluster, &'static str); 2] {
    let clusters = [(Cluster::divided(3, &three()).started().await, "c"), (unstarted().started().await, "x")];
    spread(&clusters[0].0).await;
    // Wait until the groups reach their preferred leaders.
    sleep(Duration::from_secs(10)).await;
    for (cluster, _) in &clusters {
        cluster.server(1).put("b", "").await;
        (1..cluster.next_id()).for_each(|id| cluster.network.delay(id, Duration::from_millis(2)));
    }
    clusters
}

/// Puts `key`, and deletes a range. Such transactions run one at a time.
fn exclusive(key: &str) -> Txn {
    txn(vec![], vec![TxnOp::Put(put(key, "")), TxnOp::DeleteRange(delete("b1", "b2"))], vec![])
}

/// Puts `key` if `b` has `version`.
fn guarded(key: &str, version: i64) -> Txn {
    let guard = compare("b", CompareResult::Equal, CompareTarget::Version(version));
    txn(vec![guard], vec![TxnOp::Put(put(key, ""))], vec![])
}

/// The number of failed requests. There must be some, and all must have been shed.
fn count_shed<T>(responses: Vec<raft::Result<T>>) -> i64 {
    let errors = Vec::from_iter(responses.into_iter().filter_map(Result::err));
    assert!(!errors.is_empty() && errors.iter().all(|error| *error == Error::TooManyRequests), "{errors:?}");
    errors.len() as i64
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn readers_of_a_guard_share_log_entries() {
    for (cluster, prefix) in clusters().await {
        let store = cluster.store(1);
        let before = store.metrics().proposals_applied;
        for response in join_all((0..1_000).map(|i| store.txn(guarded(&format!("{prefix}{i}"), 1)))).await {
            assert!(response.expect("the burst waits").answer.succeeded);
        }
        let entries = store.metrics().proposals_applied - before;
        // An entry decides at most `part_keys` transactions. One at a time, each would take two.
        assert!(entries < 400, "1,000 transactions took {entries} entries");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn readers_do_not_starve_a_writer_of_their_guard() {
    const READERS: u64 = 32;
    for (cluster, prefix) in clusters().await {
        let store = cluster.store(1);
        for (version, writer) in [(1, puts(["b"], "")), (2, puts(["b", prefix], ""))] {
            let commits = Cell::new(0);
            let read = async |reader| {
                // The readers are staggered, so that some reader always holds a lock.
                sleep(Duration::from_millis(reader)).await;
                let (request, mut last) = (guarded(&format!("{prefix}{reader}"), version), 0);
                loop {
                    let response = store.txn(request.clone()).await.expect("a reader is served");
                    if !response.answer.succeeded {
                        return last;
                    }
                    last = response.revision;
                    commits.set(commits.get() + 1);
                }
            };
            let write = async {
                wait_while(Duration::from_millis(1), || commits.get() < 4 * READERS).await;
                let before = commits.get();
                let revision = store.txn(writer).await.expect("the writer is served").revision;
                (revision, commits.get() - before)
            };
            let (lasts, (revision, overtaken)) = join(join_all((0..READERS).map(read)), write).await;
            assert!(
                lasts.iter().all(|last| *last < revision),
                "{lasts:?} passed a guard that changed at {revision}"
            );
            assert!(overtaken <= 3 * READERS, "{overtaken} readers committed while the writer waited");
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_queue_of_writers_rejects_without_effect() {
    for (cluster, prefix) in clusters().await {
        (1..cluster.next_id()).for_each(|id| cluster.network.delay(id, Duration::from_millis(20)));
        let request = exclusive(prefix);
        let responses = join_all((0..200).map(|_| cluster.store(1).txn(request.clone())));
        let responses = timeout(Duration::from_secs(7), responses).await.expect("within the request timeout");
        let shed = count_shed(responses);
        let written = cluster.server(1).get(prefix, 0).await.expect("some succeed").version;
        assert_eq!(written, 200 - shed);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn overlapping_writers_behind_a_long_queue_are_shed_without_effect() {
    for (cluster, prefix) in clusters().await {
        (1..cluster.next_id()).for_each(|id| cluster.network.delay(id, Duration::from_millis(20)));
        let (store, key) = (cluster.store(1), format!("{prefix}-shed"));
        // They overlap each other, but conflict with the queue.
        let overlapping = puts([prefix, "b", &key], "");
        let queue = join_all((0..200).map(|_| store.txn(exclusive(prefix))));
        let late = async {
            sleep(Duration::from_millis(1)).await;
            join_all((0..50).map(|_| store.txn(overlapping.clone()))).await
        };
        let (_, responses) =
            timeout(Duration::from_secs(7), join(queue, late)).await.expect("within the request timeout");
        let shed = count_shed(responses);
        store.txn(overlapping).await.expect("the queue has drained");
        let written = cluster.server(1).get(&key, 0).await.expect("it exists").version;
        assert_eq!(written, 51 - shed);
    }
}

#[tokio::test(start_paused = true)]
async fn writers_of_the_same_keys_share_their_round_trips_and_see_each_other() {
    for (cluster, key) in clusters().await {
        let (store, start) = (cluster.store(1), Instant::now());
        let write = async |n: u64| {
            // Some are decided while others fetch their rows.
            sleep(Duration::from_millis(n / 2)).await;
            store.txn(puts(["b", key], "")).await.expect("it commits");
        };
        join_all((0..100).map(write)).await;
        // One at a time, each would take at least three round trips of 4 ms.
        assert!(start.elapsed() < Duration::from_millis(600), "{:?}", start.elapsed());
        assert_eq!(cluster.server(1).get(key, 0).await.expect("it exists").version, 100);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_comparison_takes_no_locks() {
    for (cluster, key) in clusters().await {
        let decided = || (1..=3).map(|id| cluster.store(id).metrics().across_decided).sum::<u64>();
        for version in [2, 1] {
            let response = cluster.store(2).txn(guarded(key, version)).await.expect("it is served");
            assert_eq!((response.answer.succeeded, decided()), (version == 1, u64::from(version == 1)));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_home_leader_that_may_be_deposed_reports_no_failed_comparison() {
    let [(cluster, key), _] = clusters().await;
    cluster.network.separate(1, &[2, 3], true);
    let mut request = std::pin::pin!(cluster.store(1).txn(guarded(key, 2)));
    let early = timeout(Duration::from_millis(200), &mut request).await;
    assert!(early.is_err(), "another leader may have changed the guard");
    cluster.network.separate(1, &[2, 3], false);
    assert!(!request.await.expect("it is served").answer.succeeded);
}

#[tokio::test(start_paused = true)]
async fn the_loser_of_a_conflict_keeps_its_locks_briefly_for_retries_and_rivals() {
    let [(cluster, key), _] = clusters().await;
    let store = cluster.store(cluster.leader().await);
    let swap = async |version, keys: &[&str]| {
        let success = keys.iter().map(|key| TxnOp::Put(put(key, ""))).collect();
        let start = Instant::now();
        let response = store.txn(Txn { success, ..guarded(key, version) }).await.expect("it is served");
        (response.answer.succeeded, start.elapsed())
    };
    let ((won, with_locks), (also_won, _)) = join(swap(1, &["b", key]), swap(1, &["b", key])).await;
    assert!(won && !also_won);
    let (retry, rival) = join(swap(2, &["b", key]), swap(3, &["b"])).await;
    assert!(retry.0 && retry.1 < with_locks / 2, "{retry:?}, against {with_locks:?}");
    assert!(rival.0 && store.metrics().across_decided == 4, "its group sends it to the home leader");

    timeout(Duration::from_millis(100), cluster.server(1).put("b", "")).await.expect("the locks have ended");
    assert!(swap(5, &["b"]).await.0 && store.metrics().across_decided == 4, "its group decides again");
}

#[tokio::test(start_paused = true)]
async fn a_write_that_is_cancelled_while_it_takes_its_locks_has_no_effect() {
    for (cluster, key) in clusters().await {
        let store = cluster.store(cluster.leader().await);
        assert!(timeout(Duration::from_millis(2), store.txn(guarded(key, 1))).await.is_err());
        store.txn(guarded(key, 1)).await.expect("it commits");
        assert_eq!(cluster.server(1).get(key, 0).await.expect("it exists").version, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn cancelled_writes_leave_the_queue_through_every_member() {
    for (cluster, key) in clusters().await {
        let mut before = 0;
        for store in [1, 2, 3].map(|id| cluster.store(id)) {
            let burst = join_all((0..200).map(|_| store.txn(exclusive(key))));
            assert!(timeout(Duration::from_millis(50), burst).await.is_err());
            store.txn(exclusive(key)).await.expect("it commits");
            let version = cluster.server(1).get(key, 0).await.expect("it exists").version;
            assert!(version - before < 50, "{} of 200 cancelled writes ran", version - before);
            before = version;
        }
    }
}
