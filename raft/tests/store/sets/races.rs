//! Races between sets: a member that is behind, a leader that is lost with what it knew, and a move during a
//! revocation.

use std::time::Duration;

use futures_util::future::{join, join3};
use raft::request::{Put, Range, RangeChange};
use tokio::time::sleep;

use super::{move_range, six, until};
use crate::harness::cluster::Cluster;
use crate::harness::division::{to, told};
use crate::harness::{bytes, put, puts, range, silent, watch, watching};

/// Virtual time for all that is not stalled, and for no election.
const PAUSE: Duration = Duration::from_millis(100);

/// Six members whose groups have reached their preferred leaders.
async fn settled() -> Cluster {
    let cluster = six().await;
    sleep(Duration::from_secs(10)).await;
    cluster
}

/// The leader of `group` as member `at` knows it; 0 if it knows none.
fn leader_of(cluster: &Cluster, at: u64, group: u32) -> u64 {
    cluster
        .store(at)
        .groups()
        .expect("they are known")
        .iter()
        .find(|it| it.group == group)
        .map_or(0, |it| it.leader)
}

/// A member of set 1 that leads no group.
fn follower(cluster: &Cluster) -> u64 {
    if leader_of(cluster, 4, 2) == 4 { 5 } else { 4 }
}

/// Stops the syncs of a member that is up to date, so that it applies nothing further.
async fn stall(cluster: &Cluster, member: u64) {
    cluster.store(member).linearizable_barrier().await.expect("a leader");
    cluster.server(member).syncs.send_replace(false);
}

async fn resume_soon(cluster: &Cluster, member: u64) {
    sleep(PAUSE).await;
    cluster.server(member).syncs.send_replace(true);
}

#[tokio::test(start_paused = true)]
async fn a_holder_that_is_behind_waits_for_the_revision_and_the_epoch_of_a_read() {
    let cluster = settled().await;
    let holder = follower(&cluster);
    // A gateway first asks the member of its own rank.
    let gateway = cluster.server(holder - 3);
    gateway.fill(["a", "z"], "old").await;

    stall(&cluster, holder).await;
    gateway.put("z", "new").await;
    let (found, ()) = join(gateway.get("z", 0), resume_soon(&cluster, holder)).await;
    assert_eq!(found.expect("it exists").value, "new");

    stall(&cluster, holder).await;
    move_range(&cluster, "a", 2).await;
    let (found, ()) = join(gateway.get("a", 0), resume_soon(&cluster, holder)).await;
    assert_eq!(found.expect("a move takes no revision, but raises the epoch").value, "old");
}

#[tokio::test(start_paused = true)]
async fn a_gateway_that_has_missed_a_move_starts_its_reads_again() {
    let cluster = settled().await;
    let gateway = follower(&cluster);
    cluster.server(1).fill(["a", "z"], "x").await;
    stall(&cluster, gateway).await;
    move_range(&cluster, "a", 2).await;
    // Set 0 has released `a`, and the gateway has not adopted it yet.
    let store = cluster.store(gateway);
    let get = store.range(Range { serializable: true, ..range("a", "") });
    let count = store.range(Range { serializable: true, count_only: true, ..range("a", "zz") });
    let (found, counted, ()) = join3(get, count, resume_soon(&cluster, gateway)).await;
    assert_eq!((found.unwrap().answer.kvs.len(), counted.unwrap().answer.count), (1, 2));
}

#[tokio::test(start_paused = true)]
async fn a_watch_gets_no_event_that_its_gateway_has_not_applied() {
    let cluster = settled().await;
    let gateway = follower(&cluster);
    let mut stream = watching(cluster.store(gateway), watch("a", "", 0)).await;
    stall(&cluster, gateway).await;
    cluster.server(1).put("a", "x").await;
    silent(&mut stream).await;
    cluster.server(gateway).syncs.send_replace(true);
    assert_eq!(told(&mut stream, 1).await, ["put a=x@2"]);
}

#[tokio::test(start_paused = true)]
async fn a_report_is_repeated_until_a_home_leader_has_cut_it() {
    let cluster = settled().await;
    cluster.network.cut(cluster.leader().await, true);
    assert_eq!(cluster.server(leader_of(&cluster, 4, 2)).put("z", "x").await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_reports_the_lock_that_its_predecessor_has_committed() {
    let cluster = settled().await;
    let (home, old) = (cluster.leader().await, leader_of(&cluster, 4, 2));
    cluster.network.hold(old, home, true);
    let lose = async {
        sleep(PAUSE).await;
        cluster.network.cut(old, true);
    };
    let (written, ()) = join(cluster.store(home).txn(puts(["a", "z"], "x")), lose).await;
    assert_eq!(written.map(|txn| txn.revision), Ok(2));
}

#[tokio::test(start_paused = true)]
async fn a_revocation_locks_its_lease_in_a_group_that_a_move_has_opened_it_for_meanwhile() {
    let cluster = settled().await;
    let home = cluster.leader().await;
    // The home leader fetches from the member of its own rank, so that must not be the stalled one.
    let (store, network, source, target) = (cluster.store(home), &cluster.network, home + 3, home % 3 + 4);
    assert_eq!(store.group_add_to_set(1).await, Ok(3));
    for (group, member) in [(2, source), (3, target)] {
        store.group_lead(group, member).await.unwrap();
        until("it leads", async || leader_of(&cluster, member, group) == member).await;
    }
    sleep(Duration::from_secs(1)).await;
    store.range_change(RangeChange::Split(bytes("y"))).await.unwrap();
    let lease = cluster.server(home).grant(7, 600).await;
    cluster.server(home).attach(["a", "x"], "x", lease).await;

    // The revocation waits for the lock of `a`.
    let first = leader_of(&cluster, home, 1);
    network.hold(home, first, true);
    let attach = async {
        sleep(PAUSE / 10).await;
        store.range_change(to("y", 3)).await.expect("moved");
        cluster.store(target).linearizable_barrier().await.unwrap();
        network.hold(home, target, true);
        network.hold(home, first, false);
        sleep(PAUSE).await;
        let release = async {
            sleep(PAUSE).await;
            network.hold(home, target, false);
        };
        join(cluster.store(target).put(Put { lease, ..put("y", "x") }), release).await.0
    };
    let (revoked, attached) = join(store.lease_revoke(lease), attach).await;
    assert_eq!(revoked.expect("revoked").revision, attached.expect("attached").revision + 1);
    assert_eq!(cluster.server(home).get("y", 0).await, None);
}
