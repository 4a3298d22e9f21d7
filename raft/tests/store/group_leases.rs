//! Leases whose keys belong to groups other than home.

use std::time::Duration;

use engine::disk::MemoryDisk;
use futures_util::future::{join, join_all};
use raft::request::{Put, Range, TxnOp};
use raft::{Error, Store};
use tokio::time::{Instant, sleep, timeout};

use crate::harness::division::{open_divided, settled, to};
use crate::harness::{bytes, poll, put, range, txn};

async fn attach(store: &Store, key: &str, lease: i64) -> raft::Result<i64> {
    store.put(Put { lease, ..put(key, "x") }).await.map(|put| put.revision)
}

async fn count(store: &Store, start: &str, end: &str) -> i64 {
    let range = Range { key: bytes(start), range_end: bytes(end), count_only: true, ..Range::default() };
    store.range(range).await.expect("counted").answer.count
}

#[tokio::test(start_paused = true)]
async fn only_the_first_put_with_a_lease_goes_through_the_home_leader() {
    let cluster = settled().await;
    let (store, lease) = (cluster.store(3), cluster.server(1).grant(7, 60).await);
    let through_home = || cluster.store(1).metrics().across_decided;
    cluster.server(3).attach(["b1", "b2", "b3", "b1"], "x", lease).await;
    cluster.server(3).put("b2", "detached").await;
    cluster.server(3).delete("b3").await;
    assert_eq!(through_home(), 1);
    attach(store, "c1", lease).await.expect("attached");
    assert_eq!(through_home(), 2, "once for each group");
    let status = store.lease_time_to_live(lease, true).await.expect("it lives").answer;
    assert_eq!(status.keys, [bytes("b1"), bytes("c1")]);

    store.lease_revoke(lease).await.expect("revoked");
    assert_eq!(count(store, "b", "d").await, 1, "the detached key stays");
    assert_eq!(attach(store, "b1", lease).await, Err(Error::LeaseNotFound));
    cluster.server(1).grant(lease, 60).await;
    let before = through_home();
    attach(store, "b1", lease).await.expect("attached");
    assert_eq!(through_home(), before + 1, "a new lease with the same id is not open");
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_does_not_exist_is_not_opened_by_a_branch_that_names_it() {
    let server = open_divided(&MemoryDisk::new()).await;
    let [success, failure] = [0, 7].map(|lease| vec![TxnOp::Put(Put { lease, ..put("b", "x") })]);
    server.store.txn(txn(Vec::new(), success, failure)).await.expect("it does not take that branch");
    assert_eq!(attach(&server.store, "b", 7).await, Err(Error::LeaseNotFound));
}

#[tokio::test(start_paused = true)]
async fn a_revocation_ends_while_groups_keep_attaching_keys_and_leaves_none() {
    let cluster = settled().await;
    let lease = cluster.server(1).grant(7, 60).await;
    cluster.server(1).attach(["b", "c"], "x", lease).await;
    // The groups attach keys that the home leader does not know of when the revocation starts.
    (2..=3).for_each(|id| cluster.network.hold(id, 1, true));
    let writer = async |(id, prefix): (u64, &str)| {
        let mut last = 0;
        for n in 0.. {
            match attach(cluster.store(id), &format!("{prefix}{id}-{n}"), lease).await {
                Ok(revision) => last = revision,
                Err(Error::LeaseNotFound) => break,
                Err(error) => panic!("{error}"),
            }
        }
        last
    };
    let revoke = async {
        sleep(Duration::from_millis(10)).await;
        let release = async {
            sleep(Duration::from_millis(10)).await;
            (2..=3).for_each(|id| cluster.network.hold(id, 1, false));
        };
        join(cluster.store(1).lease_revoke(lease), release).await.0.expect("revoked").revision
    };
    let (attached, revoked) =
        join(join_all([(2, "b"), (3, "c"), (2, "c"), (3, "b")].map(writer)), revoke).await;
    assert!(revoked > 4, "keys were attached meanwhile");
    assert_eq!(attached.into_iter().max(), Some(revoked - 1));
    assert_eq!(count(cluster.store(2), "b", "d").await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_lease_takes_keys_that_moved_to_a_group_for_which_it_is_not_open() {
    let cluster = settled().await;
    let (store, lease) = (cluster.store(1), cluster.server(1).grant(7, 60).await);
    cluster.server(1).attach(["b1", "b2"], "x", lease).await;
    store.range_change(to("b", 2)).await.expect("moved");
    store.lease_revoke(lease).await.expect("revoked");
    assert_eq!(count(store, "b", "c").await, 0);
}

#[tokio::test(start_paused = true)]
async fn leases_expire_while_revocations_wait_for_a_group_without_a_leader() {
    let cluster = settled().await;
    let store = cluster.store(1);
    // The group of `c` has more leases than are revoked at a time, and all are due before the other two.
    let keys =
        (1..=70).map(|id| (id, format!("c{id}"))).chain([(101, "a".to_owned()), (102, "b".to_owned())]);
    let keys: Vec<(i64, String)> = keys.collect();
    let granted = Instant::now();
    join_all(keys.iter().map(|(id, _)| cluster.server(1).grant(*id, 10))).await;
    for (id, key) in &keys {
        attach(store, key, *id).await.expect("attached");
    }
    // An election takes at least 750 ms.
    tokio::time::sleep_until(granted + Duration::from_millis(9_900)).await;
    cluster.network.cut(3, true);
    sleep(Duration::from_millis(400)).await;
    assert_eq!(count(store, "a", "c").await, 0, "these need no lock from the group of `c`");
    assert_eq!(count(store, "c", "d").await, 70);
    // The others expire once their group has a leader.
    poll(10, 50, async || count(store, "c", "d").await, |left| *left == 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_revocation_locks_keys_that_moved_although_its_lease_is_open_for_no_group() {
    let cluster = settled().await;
    let (store, lease) = (cluster.store(1), cluster.server(1).grant(7, 60).await);
    attach(store, "a", lease).await.expect("attached");
    store.range_change(to("a", 1)).await.expect("moved");
    cluster.network.hold(1, 2, true);
    let mut revoke = std::pin::pin!(store.lease_revoke(lease));
    timeout(Duration::from_millis(200), &mut revoke).await.expect_err("group 1 may still write the key");
    cluster.network.hold(1, 2, false);
    revoke.await.expect("revoked");
    assert_eq!(count(store, "a", "b").await, 0);
}

#[tokio::test(start_paused = true)]
async fn no_key_outlives_a_lease_that_is_revoked_before_during_or_after_its_opening() {
    let cluster = settled().await;
    let store = cluster.store(2);
    // The opening transaction then takes about 100 ms.
    (2..=3).for_each(|id| cluster.network.delay(id, Duration::from_millis(10)));
    for (lease, pause_ms) in (1..).zip((0..120).step_by(3)) {
        cluster.server(1).grant(lease, 60).await;
        let mut branches = [lease, 0].map(|lease| vec![TxnOp::Put(Put { lease, ..put("b", "x") })]);
        // Every second one names the lease only in the branch that it does not take.
        branches.rotate_left(usize::from(lease % 2 == 1));
        let [success, failure] = branches;
        let write = async {
            store.txn(txn(Vec::new(), success, failure)).await?;
            attach(store, "b1", lease).await
        };
        let revoke = async {
            sleep(Duration::from_millis(pause_ms)).await;
            cluster.store(1).lease_revoke(lease).await.expect("revoked");
        };
        let (written, ()) = join(write, revoke).await;
        assert!(matches!(written, Ok(_) | Err(Error::LeaseNotFound)), "{written:?}");
        let left = store.range(range("b", "c")).await.expect("listed").answer.kvs;
        assert!(left.iter().all(|pair| pair.lease == 0), "after {pause_ms} ms: {left:?}");
    }
}
