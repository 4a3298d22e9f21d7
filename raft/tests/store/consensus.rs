//! The behaviour of openraft that Keelson depends on or overrides, and that an upgrade of it could change.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use raft::Spawner;
use tokio::time::{Instant, sleep, timeout};

use crate::harness::cluster::Cluster;
use crate::harness::{division, put, wait_while};

const ELECTION: Duration = Duration::from_secs(1);

/// Moves the leadership to the next member, and returns the time until that has committed a write.
async fn transfer_pause(cluster: &Cluster) -> Duration {
    let from = cluster.leader().await;
    let (to, began) = (from % 3 + 1, Instant::now());
    cluster.store(from).move_leader(to).await.expect("a transfer");
    cluster.server(to).put("k", "v").await;
    began.elapsed()
}

#[tokio::test(start_paused = true)]
async fn a_new_leaders_first_commit_takes_no_longer_with_a_long_log() {
    const ONE_WAY: Duration = Duration::from_millis(50);
    let mut pauses = Vec::new();
    for puts in [0, 1_000] {
        let mut cluster = Cluster::new(3);
        // No flush, and so no purge.
        cluster.options = engine::Options::default();
        let cluster = cluster.started().await;
        cluster.server(1).fill(vec!["k"; puts], "v").await;
        (1..=3).for_each(|id| cluster.network.delay(id, ONE_WAY));
        sleep(ELECTION).await;
        pauses.push(transfer_pause(&cluster).await);
    }
    assert!(pauses[1] < pauses[0] + ONE_WAY, "{pauses:?}");
}

#[tokio::test(start_paused = true)]
async fn a_leader_does_not_compete_with_a_slow_target_of_its_transfer() {
    let cluster = Cluster::start(3).await;
    let [leader, target, other] = cluster.roles().await;
    cluster.server(other).put("k", "v").await;
    let term = cluster.store(leader).raft_term();
    // The target hears of the transfer late. The third member would grant the leader's pre-vote.
    cluster.network.hold(leader, target, true);
    cluster.network.hold(other, target, true);
    let observe = async {
        for _ in 0..60 {
            sleep(ELECTION / 100).await;
            let store = cluster.store(leader);
            assert!(store.raft_term() == term || store.leader() != Some(leader), "it was elected again");
        }
    };
    _ = tokio::join!(cluster.store(leader).move_leader(target), observe);
}

#[tokio::test(start_paused = true)]
async fn requests_to_a_member_that_never_responds_do_not_pile_up() {
    let mut cluster = Cluster::start(3).await;
    let [leader, hung, candidate] = cluster.roles().await;
    // Its raft hangs in the sync of a vote, while its connections send keepalives.
    cluster.server(hung).syncs.send_replace(false);
    cluster.store(leader).move_leader(candidate).await.expect("a transfer");
    cluster.store(candidate).move_leader(leader).await.expect("a transfer");
    cluster.kill(leader).await;
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    sleep(15 * ELECTION).await;
    let before = tasks();
    sleep(30 * ELECTION).await;
    assert!(tasks() < before + 10, "{before} tasks have become {}", tasks());
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_a_quorum_stops_repeating_its_heartbeats() {
    let cluster = Cluster::start(5).await;
    let [leader, follower, others @ ..] = cluster.roles::<5>().await;
    // These hear the leader and keep their connections alive, but acknowledge nothing.
    for id in others {
        cluster.server(id).syncs.send_replace(false);
    }
    let store = cluster.store(leader).clone();
    tokio::spawn(async move { store.put(put("k", "v")).await });
    // One election timeout until the pause, and one until the followers notice it.
    sleep(ELECTION * 5 / 2).await;
    for id in others.into_iter().chain([follower]) {
        assert_eq!(cluster.store(id).leader(), None, "member {id}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_restarts_as_a_whole_serves_within_an_election_timeout() {
    let mut cluster = Cluster::start(3).await;
    for round in 0..5 {
        cluster.server(1).put("k", "v").await;
        cluster.kill_all(1..=3).await;
        cluster.open_all(1..=3).await;
        let written = timeout(ELECTION + ELECTION / 10, cluster.store(1).put(put("k", "w"))).await;
        assert!(matches!(written, Ok(Ok(_))), "round {round}: {written:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_applies_a_long_backlog_while_it_reads_it() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.server(leader % 3 + 1);
    let first = follower.put("k", "v").await;
    // These entries are no longer in memory once they are durable.
    follower.disk_reads.send_replace(false);
    let mut last = 0;
    for _ in 0..40 {
        last = cluster.server(leader).put("k", &"v".repeat(500_000)).await;
    }
    sleep(ELECTION).await;
    let mut lead_max = 0;
    let reads_before = follower.reads.load(Ordering::Relaxed);
    follower.disk_reads.send_replace(true);
    let began = Instant::now();
    while follower.store.revision() < last {
        // Each read returns an entry at least.
        let read = i64::try_from(follower.reads.load(Ordering::Relaxed) - reads_before).expect("small");
        lead_max = lead_max.max(read - (follower.store.revision() - first));
        tokio::task::yield_now().await;
        assert!(began.elapsed() < ELECTION);
    }
    assert!(follower.reads.load(Ordering::Relaxed) >= reads_before + 10, "the entries came from memory");
    // Up to 4 MiB are applied before they become visible.
    assert!(lead_max <= 10, "{lead_max} reads were ahead of the applied entries");
}

#[tokio::test(start_paused = true)]
async fn an_append_wakes_few_of_a_followers_tasks() {
    let polls = Arc::new(Mutex::new(Vec::<Arc<AtomicU64>>::new()));
    let all = Arc::clone(&polls);
    let counting = Spawner::new(move |mut task| {
        let count = Arc::<AtomicU64>::default();
        all.lock().push(Arc::clone(&count));
        tokio::spawn(std::future::poll_fn(move |context| {
            count.fetch_add(1, Ordering::Relaxed);
            task.as_mut().poll(context)
        }));
    });
    let mut cluster = division::settled().await;
    cluster.kill(3).await;
    cluster.spawners = vec![counting];
    cluster.serve(3).await;
    division::spread(&cluster).await;
    polls.lock().iter().for_each(|count| count.store(0, Ordering::Relaxed));
    let mut last = 0;
    for _ in 0..100 {
        last = cluster.server(2).put("b", "v").await;
        wait_while(Duration::from_millis(1), || cluster.store(3).revision() < last).await;
    }
    assert_eq!(cluster.store(3).revision(), last);
    let woken = polls.lock().iter().filter(|count| count.load(Ordering::Relaxed) >= 100).count();
    // The tasks that carry the entries of the two groups, but none of those that watch a group's role.
    assert!((1..=6).contains(&woken), "{woken} tasks");
}
