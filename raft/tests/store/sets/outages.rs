//! A set without a quorum stops only its own keys.

use std::time::Duration;

use futures_util::future::join_all;
use raft::auth::{Access, AuthChange};
use raft::request::{MemberChange, Put, Range, TxnOp};
use raft::{Error, Store};
use tokio::time::{Instant, sleep, timeout};

use super::{move_range, refusal, six, until};
use crate::harness::auth::{add_user, as_user, enable_auth};
use crate::harness::cluster::{Cluster, member};
use crate::harness::division::to;
use crate::harness::{delete, put, puts, range, txn};

/// The time limit for a prompt response, far below any timeout.
const PROMPT: Duration = Duration::from_millis(200);
const UNAVAILABLE: raft::Result<()> = Err(Error::SetUnavailable(1));

/// Kills members, and waits until the others have noticed.
async fn kill(cluster: &mut Cluster, members: &[u64]) {
    cluster.kill_all(members.iter().copied()).await;
    sleep(Duration::from_secs(3)).await;
}

/// Separates the members of set 1 from each other, but not from set 0.
fn separate(cluster: &Cluster, is_held: bool) {
    for (from, to) in [(4, 5), (5, 4), (4, 6), (6, 4), (5, 6), (6, 5)] {
        cluster.network.hold(from, to, is_held);
    }
}

async fn put_in_both_sets(store: &Store) -> raft::Result<()> {
    store.txn(puts(["a", "z"], "both")).await.map(drop)
}

/// Writes the key `a` of set 0 for five seconds: in its group, and through the home leader.
async fn assert_writable(store: &Store, within: Duration) {
    let end = Instant::now() + Duration::from_secs(5);
    while Instant::now() < end {
        let revision = timeout(within, store.put(put("a", "1")))
            .await
            .expect("no lock delays it")
            .expect("written")
            .revision;
        let read = TxnOp::Range(Range { revision, ..range("a", "") });
        let across = txn(Vec::new(), vec![read, TxnOp::Put(put("a", "2"))], Vec::new());
        timeout(within, store.txn(across)).await.expect("no claim delays it").expect("written");
        sleep(Duration::from_millis(500)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_move_to_a_dead_set_locks_nothing_under_any_home_leader() {
    let mut cluster = six().await;
    cluster.server(1).put("a", "0").await;
    let leader = cluster.store(1).leader().unwrap();
    let store = cluster.store(leader % 3 + 1).clone();
    kill(&mut cluster, &[5, 6]).await;
    store.range_change(to("a", 2)).await.expect("queued");
    assert_writable(&store, PROMPT).await;
    cluster.kill(leader).await;
    until("set 0 has leaders", async || store.delete_range(delete("b", "")).await.is_ok()).await;
    assert_writable(&store, PROMPT).await;
    assert_eq!(store.unavailable_sets(), [1]);
    cluster.open(5).await;
    until("the move ends", async || store.sets_without_figures().answer.moves.is_empty()).await;
    until("the set is available", async || store.unavailable_sets().is_empty()).await;
    let query = raft::activity::Query { limit: 100, ..Default::default() };
    let events = store.activity(&query).await.unwrap().events;
    for text in ["replica set 1 is unavailable", "replica set 1 is available again"] {
        assert!(events.iter().any(|event| event.text == text), "{text}: {events:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_move_outlives_a_source_that_dies_before_a_slice() {
    let mut cluster = six().await;
    cluster.server(1).put("z", "0").await;
    cluster.kill_all(4..=6).await;
    cluster.store(1).range_change(to("z", 1)).await.expect("queued");
    assert_writable(cluster.store(1), PROMPT).await;
    cluster.open_all(4..=5).await;
    until("the move ends", async || cluster.store(1).sets_without_figures().answer.moves.is_empty()).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn requests_for_a_dead_set_delay_no_other() {
    let mut cluster = six().await;
    cluster.server(1).set_policy(serde_json::json!({"write_window_bytes": 65536})).await;
    let (expiring, revoked) = (cluster.server(1).grant(1, 4).await, cluster.server(1).grant(2, 600).await);
    for (key, lease) in [("a", expiring), ("x", expiring), ("b", revoked), ("y", revoked)] {
        cluster.store(1).put(Put { lease, ..put(key, "0") }).await.unwrap();
    }
    kill(&mut cluster, &[4, 5, 6]).await;
    let (store, large) = (cluster.store(1), put("z", &"v".repeat(64 * 1024)));
    let (both, deletion, revocation, role, puts, ()) = tokio::join!(
        put_in_both_sets(store),
        store.delete_range(delete("a", "z")),
        store.lease_revoke(revoked),
        store.auth_change(AuthChange::AddRole { name: "r".into() }),
        join_all((0..8).map(|_| store.put(large.clone()))),
        async {
            sleep(Duration::from_millis(1500)).await;
            timeout(PROMPT, store.put(put("b", "1"))).await.expect("its lease is not locked").unwrap();
            assert_writable(store, PROMPT).await;
        }
    );
    assert_eq!([both, deletion.map(drop), revocation.map(drop), role.map(drop)], [UNAVAILABLE; 4]);
    puts.into_iter().for_each(|put| assert_eq!(put.map(drop), UNAVAILABLE));
    cluster.open_all(4..=5).await;
    until("the lease expires", async || cluster.store(1).leases().await.unwrap().answer == [revoked]).await;
}

#[tokio::test(start_paused = true)]
async fn a_transaction_that_reads_history_of_a_dead_set_fails_at_once() {
    let mut cluster = six().await;
    let revision = cluster.server(1).put("z", "0").await;
    cluster.server(1).put("z", "1").await;
    move_range(&cluster, "z", 1).await;
    kill(&mut cluster, &[4, 5, 6]).await;
    let read = TxnOp::Range(Range { revision, ..range("z", "") });
    let request = txn(Vec::new(), vec![read, TxnOp::Put(put("a", "1"))], Vec::new());
    assert_eq!(timeout(PROMPT, cluster.store(1).txn(request)).await.unwrap().map(drop), UNAVAILABLE);
}

#[tokio::test(start_paused = true)]
async fn locks_are_released_when_a_connected_set_loses_its_quorum() {
    let cluster = six().await;
    let store = cluster.store(1);
    put_in_both_sets(store).await.unwrap();
    separate(&cluster, true);
    let (both, ()) = tokio::join!(put_in_both_sets(store), assert_writable(store, Duration::from_secs(2)));
    assert_eq!(both, UNAVAILABLE);
    assert!(refusal(store.member_change(MemberChange::Remove(6)).await).contains("set 1 has no quorum"));
    separate(&cluster, false);
    until("the set serves", async || put_in_both_sets(store).await.is_ok()).await;
}

#[tokio::test(start_paused = true)]
async fn an_election_fails_no_transaction() {
    let mut cluster = six().await;
    put_in_both_sets(cluster.store(1)).await.unwrap();
    let leader = cluster.store(4).groups().unwrap().iter().find(|group| group.group == 2).unwrap().leader;
    cluster.kill(leader).await;
    let (store, before) = (cluster.store(1), cluster.store(1).revision());
    let (both, role) =
        tokio::join!(put_in_both_sets(store), store.auth_change(AuthChange::AddRole { name: "r".into() }));
    assert_eq!((both, role.map(drop), store.revision()), (Ok(()), Ok(()), before + 1));
    assert!(store.unavailable_sets().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_renewal_checks_the_keys_that_are_reachable() {
    let mut cluster = six().await;
    let store = cluster.store(1).clone();
    for (lease, keys) in [(1, ["b", "x"]), (2, ["a", "y"]), (3, ["c", "z"])] {
        cluster.server(1).grant(lease, 600).await;
        cluster.server(1).attach(keys, "0", lease).await;
    }
    add_user(&store, "app", &[(Access::Write, "b", "z")]).await;
    enable_auth(&store).await;
    cluster.store(6).linearizable_barrier().await.unwrap();

    cluster.server(6).syncs.send_replace(false);
    store.put(put("d", "0")).await.unwrap();
    let stalled = as_user(cluster.store(6), "app");
    for (lease, want) in [(1, Ok(600)), (2, Err(Error::PermissionDenied))] {
        let renewed = timeout(Duration::from_secs(1), stalled.lease_keep_alive(lease)).await;
        assert_eq!(renewed.expect("it needs no disk").map(|ttl| ttl.answer), want);
    }
    drop(stalled);
    cluster.server(6).syncs.send_replace(true);
    cluster.store(6).linearizable_barrier().await.unwrap();

    let app = as_user(&store, "app");
    let renew =
        async |lease| timeout(PROMPT, app.lease_keep_alive(lease)).await.unwrap().map(|ttl| ttl.answer);
    kill(&mut cluster, &[4, 5]).await;
    assert_eq!(renew(3).await, Err(Error::PermissionDenied), "the survivor has z");
    kill(&mut cluster, &[6]).await;
    assert_eq!(renew(1).await, Ok(600));
    assert_eq!(renew(2).await, Err(Error::PermissionDenied), "set 0 has a");
    assert_eq!(
        app.put(Put { lease: 3, ..put("d", "0") }).await.map(drop),
        UNAVAILABLE,
        "a put checks all keys"
    );
}

#[tokio::test(start_paused = true)]
async fn members_of_a_set_without_a_quorum_do_not_change() {
    let mut cluster = six().await;
    cluster.server(1).put("z", "0").await;
    let leader = cluster.store(4).groups().unwrap().iter().find(|group| group.group == 2).unwrap().leader;
    let dead: Vec<u64> = (4..=6).filter(|id| *id != leader).collect();
    cluster.kill_all(dead.clone()).await;
    // The leader has not noticed yet.
    sleep(PROMPT).await;
    let store = cluster.store(1).clone();
    let removal = store.member_change(MemberChange::Remove(dead[0])).await;
    for result in [removal, store.member_add_to_set(member(7), 1).await] {
        assert!(refusal(result).contains("keelson recover"));
    }
    cluster.serve(dead[1]).await;
    sleep(Duration::from_secs(2)).await;
    assert_eq!(store.member_change(MemberChange::Remove(dead[0])).await.unwrap().len(), 5);
}

#[tokio::test(start_paused = true)]
async fn a_write_does_not_wait_for_the_stalled_former_leader_of_another_set() {
    let cluster = six().await;
    sleep(Duration::from_secs(3)).await;
    let gateway = cluster.server(cluster.leader().await % 3 + 1);
    gateway.put("z", "before").await;
    let leader = cluster.store(4).groups().unwrap().last().unwrap().leader;
    assert!(leader >= 4, "it leads the group of set 1");
    sleep(PROMPT).await;
    cluster.server(leader).syncs.send_replace(false);
    assert_eq!(gateway.store.put(put("z", "during")).await.map(drop), Err(Error::LeaderChanged));
    cluster.server(leader).syncs.send_replace(true);
    assert_eq!(gateway.get("z", 0).await.unwrap().version, 2, "it is written once");
}

#[tokio::test(start_paused = true)]
async fn a_member_that_hears_only_a_leader_without_a_quorum_has_no_leader() {
    let cluster = six().await;
    let old = cluster.store(1).leader().expect("a home leader");
    for is_cut in [true, false] {
        for id in (1..=3).filter(|id| *id != old) {
            cluster.network.separate(id, &[old, 6], is_cut);
        }
        sleep(Duration::from_secs(5)).await;
        assert_eq!(cluster.store(6).leader().is_none(), is_cut);
    }
}
