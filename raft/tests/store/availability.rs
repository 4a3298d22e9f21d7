//! A connected majority serves while other members, links or disks only half work.

use std::time::Duration;

use raft::Error;
use tokio::time::{sleep, timeout};

use crate::harness::cluster::Cluster;
use crate::harness::{division, put, range};

const ELECTION: Duration = Duration::from_secs(1);

/// The other four of five members.
fn followers(leader: u64) -> [u64; 4] {
    [0, 1, 2, 3].map(|n| (leader + n) % 5 + 1)
}

#[tokio::test(start_paused = true)]
async fn a_majority_replaces_a_leader_that_reaches_only_one_of_them() {
    for (group, key) in [(0, "a"), (1, "b")] {
        let mut cluster = Cluster::divided(5, &division::three()).started().await;
        division::spread(&cluster).await;
        let leader = group + 1;
        cluster.server(leader).put(key, "before").await;
        let [down, near, a, b] = followers(leader);
        cluster.kill(down).await;
        cluster.network.separate(leader, &[a, b], true);
        // Reads cause heartbeats too.
        let store = cluster.store(leader).clone();
        let reads = tokio::spawn(async move {
            loop {
                _ = store.range(range(key, "")).await;
                sleep(ELECTION / 10).await;
            }
        });
        sleep(4 * ELECTION).await;
        for id in [near, a, b] {
            let written = timeout(ELECTION, cluster.store(id).put(put(key, "after"))).await;
            assert!(matches!(written, Ok(Ok(_))), "group {group}, member {id}: {written:?}");
        }
        reads.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_of_five_stays_with_a_bare_late_or_slow_quorum() {
    let cluster = Cluster::start(5).await;
    let leader = cluster.leader().await;
    let ([a, b, c, _], term) = (followers(leader), cluster.store(leader).raft_term());
    cluster.network.separate(leader, &[a, b], true);
    sleep(5 * ELECTION).await;
    cluster.network.hold(c, leader, true);
    sleep(ELECTION * 6 / 10).await;
    cluster.network.hold(c, leader, false);
    sleep(2 * ELECTION).await;
    cluster.network.delay(leader, ELECTION * 3 / 10);
    sleep(5 * ELECTION).await;
    cluster.server(c).put("k", "v").await;
    assert_eq!(cluster.store(c).raft_term(), term);
}

#[tokio::test(start_paused = true)]
async fn a_transfer_to_a_member_that_has_not_started_changes_nothing() {
    let mut cluster = Cluster::start(1).await;
    let (new, term) = (cluster.add(false).await.unwrap(), cluster.store(1).raft_term());
    assert_eq!(cluster.store(1).move_leader(new).await, Err(Error::Timeout));
    cluster.join(new).await;
    cluster.decided_by(&[1, new]).await;
    cluster.server(1).put("k", "v").await;
    assert_eq!(cluster.store(1).raft_term(), term);
    cluster.store(1).move_leader(new).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_leader_returns_after_a_failed_transfer_if_no_other_member_can_win() {
    for restarts in [false, true] {
        let mut cluster = Cluster::start(5).await;
        let leader = cluster.leader().await;
        let ([target, a, b, c], term) = (followers(leader), cluster.store(leader).raft_term());
        for (from, to) in [(a, b), (b, c), (c, a)] {
            cluster.network.separate(from, &[to], true);
        }
        cluster.network.cut(target, true);
        let store = cluster.store(leader).clone();
        let moved = tokio::spawn(async move { store.move_leader(target).await });
        sleep(ELECTION * 21 / 10).await;
        assert_eq!(cluster.store(leader).raft_term(), term + 1, "it has stepped down");
        if restarts {
            cluster.kill(leader).await;
            cluster.open(leader).await;
            sleep(ELECTION / 100).await;
            assert!(cluster.store(leader).raft_term() > term, "the term is durable");
        }
        sleep(2 * ELECTION).await;
        timeout(ELECTION, cluster.server(a).put("k", "v")).await.expect("writes continue");
        assert_eq!(moved.await.unwrap(), Err(Error::Timeout));
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_with_a_stalled_disk_has_a_leader_until_it_is_isolated() {
    let cluster = Cluster::start(3).await;
    let [leader, stalled, _] = cluster.roles().await;
    cluster.server(stalled).syncs.send_replace(false);
    for second in 0..30 {
        cluster.server(leader).put("k", "v").await;
        sleep(ELECTION).await;
        assert_eq!(cluster.store(stalled).leader(), Some(leader), "second {second}");
    }
    cluster.network.cut(stalled, true);
    sleep(2 * ELECTION).await;
    assert_eq!(cluster.store(stalled).leader(), None);
}

#[tokio::test(start_paused = true)]
async fn requests_at_a_follower_do_not_wait_for_a_stalled_former_leader() {
    for (leader, key) in [(1, "a"), (2, "b")] {
        let cluster = division::settled().await;
        let follower = cluster.server(3);
        follower.put(key, "before").await;
        sleep(ELECTION).await;
        cluster.server(leader).syncs.send_replace(false);
        let reads = async {
            for _ in 0..25 {
                follower.get(key, 0).await;
                sleep(ELECTION / 10).await;
            }
        };
        let (written, ()) =
            tokio::join!(timeout(4 * ELECTION, follower.store.put(put(key, "during"))), reads);
        assert!(matches!(written, Ok(Err(Error::LeaderChanged))), "{key}: {written:?}");
        cluster.server(leader).syncs.send_replace(true);
        sleep(2 * ELECTION).await;
        assert_eq!(follower.get(key, 0).await.unwrap().version, 2, "{key} is written once");
    }
}

#[tokio::test(start_paused = true)]
async fn leases_outlast_a_disk_stall_and_then_expire_unless_renewed() {
    let cluster = Cluster::start(1).await;
    let server = cluster.server(1);
    let (renewed, _abandoned) = (server.grant(1, 10).await, server.grant(2, 10).await);
    sleep(3 * ELECTION).await;
    server.syncs.send_replace(false);
    sleep(20 * ELECTION).await;
    server.syncs.send_replace(true);
    // This renewal arrives late, as if it had waited in its client's socket.
    sleep(ELECTION).await;
    assert_eq!(server.store.lease_keep_alive(renewed).await.unwrap().answer, 10);
    sleep(6 * ELECTION).await;
    assert_eq!(server.store.leases().await.unwrap().answer, [renewed]);
}

#[tokio::test(start_paused = true)]
async fn leases_expire_while_every_sync_is_slow() {
    let cluster = Cluster::start(1).await;
    let server = cluster.server(1);
    server.grant(1, 10).await;
    server.syncs.send_replace(false);
    for _ in 0..13 {
        sleep(ELECTION * 3 / 2).await;
        server.sync_once();
    }
    assert_eq!(server.store.lease_count(), 0);
}
