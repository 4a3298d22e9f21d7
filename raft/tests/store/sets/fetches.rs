//! What happens between the rounds in which a request fetches rows from other sets.

use std::time::Duration;

use raft::Error;
use raft::request::{CompareResult, CompareTarget, Range, Txn, TxnOp};
use tokio::time::sleep;

use super::{move_range, six};
use crate::harness::cluster::Cluster;
use crate::harness::{bytes, compare, put, range, txn};

fn get(key: &str, revision: i64) -> TxnOp {
    TxnOp::Range(Range { revision, ..range(key, "") })
}

/// A transaction that compares the value of `x`, which is in set 1.
fn if_x_is(value: &str, success: Vec<TxnOp>, failure: Vec<TxnOp>) -> Txn {
    txn(vec![compare("x", CompareResult::Equal, CompareTarget::Value(bytes(value)))], success, failure)
}

/// Runs `request` on a follower in set 0 whose traffic to set 1 is stalled, and runs `event` during the
/// stall.
async fn delayed<T>(
    cluster: &Cluster,
    request: impl AsyncFnOnce(&raft::Store) -> T,
    event: impl AsyncFnOnce(&raft::Store),
) -> T {
    let [leader, gateway, _] = cluster.roles().await;
    let hold = |hold| (4..=6).for_each(|holder| cluster.network.hold(gateway, holder, hold));
    hold(true);
    let meanwhile = async {
        sleep(Duration::from_millis(100)).await;
        event(cluster.store(leader)).await;
        sleep(Duration::from_millis(200)).await;
        hold(false);
    };
    tokio::join!(request(cluster.store(gateway)), meanwhile).0
}

#[tokio::test(start_paused = true)]
async fn a_compaction_fails_a_transaction_only_if_the_branch_that_it_takes_reads_below_it() {
    let cluster = six().await;
    for (value, is_refused) in [("now", false), ("other", true)] {
        let old = cluster.server(1).put("y", "old").await;
        let now = cluster.server(1).put("x", "now").await;
        // The first round lacks `x`, takes the failure branch, and requests `y` too.
        let request = if_x_is(value, vec![get("x", 0)], vec![get("y", old)]);
        let compact = async |store: &raft::Store| _ = store.compact(now).await.expect("compacted");
        let result = delayed(&cluster, async |store| store.txn(request).await, compact).await;
        let want = if is_refused { Err(Error::Compacted) } else { Ok(true) };
        assert_eq!(result.map(|response| response.answer.succeeded), want);
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_goes_on_when_the_set_that_it_waits_for_is_removed() {
    let cluster = six().await;
    cluster.server(1).put("x", "1").await;
    let leader = cluster.leader().await;
    // Member 1 watches the move, for which it needs the other set.
    let gateway = if leader == 2 { 3 } else { 2 };
    (4..=6).for_each(|holder| cluster.network.hold(gateway, holder, true));
    let remove = async {
        sleep(Duration::from_millis(100)).await;
        move_range(&cluster, "x", 1).await;
        let revision = cluster.server(leader).put("a", "1").await;
        cluster.store(leader).compact(revision).await.expect("compacted");
        cluster.store(leader).remove_set(1).await.expect("removed");
    };
    let request = if_x_is("1", Vec::new(), Vec::new());
    let (result, ()) = tokio::join!(cluster.store(gateway).txn(request), remove);
    assert_eq!(result.map(|response| response.answer.succeeded), Ok(true));
}

#[tokio::test(start_paused = true)]
async fn a_transaction_keeps_fetching_when_the_last_other_set_is_removed() {
    let mut cluster = six().await;
    let old = cluster.server(1).put("x", "1").await;
    assert_eq!(cluster.store(1).group_add_to_set(0).await, Ok(3));
    let now = cluster.server(1).put("a", "1").await;
    move_range(&cluster, "x", 3).await;
    cluster.kill_all(4..=6).await;
    let store = cluster.store(1);
    // The first round waits for the dead set, which has the past of `x`. Only the second one finds that `b`
    // is needed.
    let request = if_x_is("1", vec![TxnOp::Put(put("b", "1"))], vec![get("x", old)]);
    let remove = async {
        sleep(Duration::from_millis(100)).await;
        assert_eq!(cluster.server(1).put("c", "1").await, now + 1, "the transaction waits");
        store.compact(now + 1).await.expect("compacted");
        store.remove_set(1).await.expect("removed");
    };
    let (result, ()) = tokio::join!(store.txn(request), remove);
    assert_eq!(result.map(|response| (response.revision, response.answer.succeeded)), Ok((now + 2, true)));
}
