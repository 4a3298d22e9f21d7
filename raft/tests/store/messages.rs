//! Counts the peer messages of a write and of a linearizable read among three members, and checks that no
//! request waits for a message that is omitted.
//!
//! Time is virtual and the network has no latency, so any time that passes during a request is a wait for a
//! timer.

use std::time::Duration;

use raft::FormatVersion;
use tokio::time::{Instant, sleep};

use crate::harness::cluster::Cluster;
use crate::harness::{events, next, put, range, watch, watching};

const GAP: Duration = Duration::from_millis(2);

/// A cluster at rest, its leader and its followers.
async fn start() -> (Cluster, u64, [u64; 2]) {
    let cluster = Cluster::start(3).await;
    sleep(Duration::from_secs(2)).await;
    assert!((1..=3).all(|id| cluster.store(id).allows(FormatVersion::NEWEST)));
    let [leader, followers @ ..] = cluster.roles::<3>().await;
    (cluster, leader, followers)
}

/// The messages of all members for each of 50 requests, rounded down: heartbeats add a few percent.
async fn messages_each(cluster: &Cluster, request: impl AsyncFn()) -> u64 {
    let count = || -> u64 {
        let sent = (1..=3).map(|id| cluster.store(id).peer_messages());
        sent.map(|sent| sent.control + sent.data + sent.requests + sent.responses).sum()
    };
    let before = count();
    for _ in 0..50 {
        request().await;
        sleep(GAP).await;
    }
    (count() - before) / 50
}

/// Writes often enough that commit notices are deferred. Returns the last revision, whose notice is pending.
async fn write_often(cluster: &Cluster, leader: u64) -> i64 {
    let mut revision = 0;
    for _ in 0..3 {
        revision = cluster.server(leader).put("a", "v").await;
        sleep(GAP).await;
    }
    revision
}

#[tokio::test(start_paused = true)]
async fn a_write_costs_a_notice_only_for_followers_with_watchers() {
    for (watchers, want, why) in
        [(0, 4, "two appends and their responses"), (1, 5, "and one notice"), (2, 6, "and two")]
    {
        let (cluster, leader, followers) = start().await;
        let mut streams = Vec::new();
        for id in &followers[..watchers] {
            streams.push(watching(cluster.store(*id), watch("a", "", 0)).await);
        }
        let write = async || _ = cluster.server(leader).put("b", "v").await;
        assert_eq!(messages_each(&cluster, write).await, want, "{why}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_follower_learns_of_a_commit_soon_and_of_a_lone_one_at_once() {
    let (cluster, leader, [follower, _]) = start().await;
    let mut waited = 0;
    // Repeat at every phase of the heartbeats, which carry the commit index too.
    for _ in 0..10 {
        let revision = write_often(&cluster, leader).await;
        waited += u32::from(cluster.store(follower).revision() < revision);
        sleep(Duration::from_millis(10)).await;
        assert_eq!(cluster.store(follower).revision(), revision, "the delay is bounded");
        let revision = cluster.server(leader).put("a", "v").await;
        sleep(Duration::from_millis(1)).await;
        assert_eq!(cluster.store(follower).revision(), revision, "a lone write");
        sleep(Duration::from_millis(20)).await;
    }
    assert!(waited >= 8, "only {waited} of 10 notices waited");
}

#[tokio::test(start_paused = true)]
async fn no_request_at_a_follower_waits_for_a_delayed_notice() {
    let (cluster, leader, [follower, _]) = start().await;
    let server = cluster.server(follower);
    server.grant(1, 1000).await;
    for what in ["read", "write", "delete without a match", "time to live"] {
        let revision = write_often(&cluster, leader).await;
        let began = Instant::now();
        match what {
            "read" => assert_eq!(server.get("a", 0).await.expect("it exists").mod_revision, revision),
            "write" => assert_eq!(server.put("a", "w").await, revision + 1),
            "delete without a match" => assert_eq!(server.delete("none").await, revision),
            _ => drop(server.store.lease_time_to_live(1, false).await.expect("the lease exists")),
        }
        assert_eq!(began.elapsed(), Duration::ZERO, "{what}");
    }

    let revision = write_often(&cluster, leader).await;
    let mut stream = watching(&server.store, watch("a", "", revision + 1)).await;
    for _ in 0..5 {
        let began = Instant::now();
        let revision = cluster.server(leader).put("a", "x").await;
        assert_eq!(events(&next(&mut stream).await), [format!("put a=x@{revision}")]);
        assert_eq!(began.elapsed(), Duration::ZERO, "the event of revision {revision}");
        sleep(GAP).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_at_the_leader_asks_one_follower_and_avoids_a_silent_one() {
    let (cluster, leader, followers) = start().await;
    let read = async || _ = cluster.server(leader).get("a", 0).await;
    assert_eq!(messages_each(&cluster, read).await, 2);
    for silent in followers.into_iter().cycle().take(3) {
        cluster.network.hold(silent, leader, true);
        for allowed in [GAP, Duration::ZERO] {
            let began = Instant::now();
            read().await;
            assert!(began.elapsed() <= allowed, "{:?} with {silent} silent", began.elapsed());
        }
        cluster.network.hold(silent, leader, false);
    }
}

/// The first acknowledgement commits an entry, which queues a notice for the other follower. That follower's
/// acknowledgement is older than the read, and must not pass for a response to the notice.
#[tokio::test(start_paused = true)]
async fn acknowledgements_that_were_sent_before_a_read_do_not_confirm_it() {
    let (cluster, leader, followers) = start().await;
    let (network, store) = (&cluster.network, cluster.store(leader).clone());
    followers.into_iter().for_each(|id| network.hold(id, leader, true));
    let writer = store.clone();
    tokio::spawn(async move { writer.put(put("a", "v")).await });
    sleep(GAP).await;
    // From here on the followers could elect another leader, unnoticed.
    followers.into_iter().for_each(|id| network.hold(leader, id, true));
    let read = tokio::spawn(async move { store.range(range("a", "")).await });
    for id in followers {
        sleep(GAP).await;
        network.hold(id, leader, false);
    }
    sleep(Duration::from_millis(100)).await;
    assert_eq!(cluster.store(leader).revision(), 2, "the acknowledgements have arrived");
    assert!(!read.is_finished(), "no follower has heard from the leader since the read began");
    followers.into_iter().for_each(|id| network.hold(leader, id, false));
    read.await.expect("no panic").expect("it is confirmed now");
}
