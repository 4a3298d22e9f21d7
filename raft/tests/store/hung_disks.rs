//! A disk that hangs while its process lives keeps no healthy majority from serving, whenever it begins to.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use crate::harness::cluster::{Cluster, slot};
use crate::harness::cold_disk::ColdDisk;
use crate::harness::{division, put, range, wait_while};

const ELECTION: Duration = Duration::from_secs(1);
/// A sync counts as stalled after one election timeout. The check, a failed transfer and an election take one more.
const FAILOVER: Duration = Duration::from_millis(2_500);

fn hang(cluster: &Cluster, id: u64, hangs: bool) {
    let server = cluster.server(id);
    for works in [&server.syncs, &server.disk_reads, &server.upkeep] {
        works.send_replace(!hangs);
    }
}

/// Asserts that member `id` writes and reads `keys` at once, [`FAILOVER`] from now.
async fn assert_fails_over(cluster: &Cluster, id: u64, keys: &[&str], why: &str) {
    sleep(FAILOVER).await;
    for key in keys {
        let store = cluster.store(id);
        let served = async {
            store.put(put(key, "v")).await?;
            store.range(range(key, "")).await
        };
        let served = timeout(ELECTION / 4, served).await;
        assert!(matches!(served, Ok(Ok(_))), "{why}: {served:?}; {:?}", store.groups());
    }
}

/// Each message and each sync takes one step, so the stall falls between any two of them.
#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_new_leader_is_replaced_wherever_its_disk_stalls_from_its_vote_to_its_first_commit() {
    const STEP: Duration = Duration::from_millis(4);
    let mut has_committed = false;
    for steps in 0.. {
        let mut cluster = Cluster::start(3).await;
        cluster.server(1).count_up("k", 40).await;
        // After a restart, the log is only on the disk.
        cluster.kill_all(1..=3).await;
        cluster.open_all(1..=3).await;
        let [old, new, other] = cluster.roles().await;
        cluster.server(other).put("k", "v").await;
        for id in 1..=3 {
            cluster.network.delay(id, STEP);
            cluster.server(id).sync_time.send_replace(STEP);
        }
        let (store, applied) = (cluster.store(old).clone(), cluster.store(old).status().raft_applied_index);
        tokio::spawn(async move { store.move_leader(new).await });
        sleep(STEP * steps + STEP / 2).await;
        hang(&cluster, new, true);
        // The blank entry and the fence.
        let is_last = std::mem::replace(
            &mut has_committed,
            cluster.store(new).status().raft_applied_index >= applied + 2,
        );
        // A leader that has nothing to do is not known to hang.
        let store = cluster.store(other).clone();
        tokio::spawn(async move { store.put(put("k", "w")).await });
        assert_fails_over(&cluster, other, &["k"], &format!("after {steps} steps")).await;
        if is_last {
            assert!(steps > 6, "only {steps} steps");
            return;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_is_replaced_if_its_disk_hangs_while_it_reads_entries_for_its_followers() {
    for (groups, leader, key) in [(1, 1, "a"), (3, 1, "a"), (3, 2, "b")] {
        let cluster = if groups == 1 { Cluster::start(3).await } else { division::settled().await };
        cluster.store(cluster.leader().await).move_leader(1).await.expect("a transfer");
        cluster.server(leader).put(key, "v").await;
        // The entry is durable on the leader alone, and too large for the part of the log in memory.
        cluster.network.cut(leader, true);
        let store = cluster.store(leader).clone();
        tokio::spawn(async move { store.put(put(key, &"v".repeat(40_000))).await });
        sleep(ELECTION / 20).await;
        hang(&cluster, leader, true);
        cluster.network.cut(leader, false);
        assert_fails_over(&cluster, 3, &[key], &format!("member {leader}, {groups} groups")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_is_replaced_if_its_disk_hangs_while_it_reads_a_key_for_a_write() {
    let mut cluster = Cluster::new(3);
    cluster.options.block_cache_bytes = 0;
    cluster.cold = (1..=3).map(|id| (id, ColdDisk::over(&cluster.disks[slot(id)]))).collect();
    let cluster = cluster.started().await;
    let [leader, follower, _] = cluster.roles().await;
    cluster.server(leader).put("cold", "v").await;
    cluster.server(leader).fill((0..40).map(|n| format!("{n}{}", "-".repeat(2_000))), "").await;
    sleep(ELECTION).await;
    let _unserved = cluster.store(leader).disk_reader().expect("the first call");
    hang(&cluster, leader, true);
    let store = cluster.store(follower).clone();
    tokio::spawn(async move { store.put(put("cold", "w")).await });
    assert_fails_over(&cluster, follower, &["cold"], "no entry was proposed").await;
}

#[tokio::test(start_paused = true)]
async fn an_idle_leader_syncs_nothing() {
    let cluster = Cluster::start(3).await;
    sleep(5 * ELECTION).await;
    let syncs = || [1, 2, 3].map(|id| cluster.store(id).engine().log().metrics().syncs);
    let before = syncs();
    sleep(5 * ELECTION).await;
    assert_eq!(syncs(), before);
}

/// The follower's short election timeout makes this as long for its timers as a hang of over an hour.
#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_follower_returns_after_a_long_hang_in_the_sync_of_a_vote() {
    let mut cluster = Cluster::start(3).await;
    let [leader, successor, hung] = cluster.roles().await;
    cluster.kill(hung).await;
    cluster.election_ms.insert(hung, 25);
    cluster.serve(hung).await;
    hang(&cluster, hung, true);
    cluster.store(cluster.leader().await).move_leader(successor).await.expect("a transfer");
    let revision = cluster.server(successor).put("k", "v").await;
    sleep(150 * ELECTION).await;
    hang(&cluster, hung, false);
    wait_while(ELECTION / 10, || cluster.store(hung).revision() < revision).await;
    cluster.kill(leader).await;
    assert_fails_over(&cluster, successor, &["k"], "it is part of the quorum").await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_with_a_hung_disk_is_no_successor() {
    let mut cluster = Cluster::start(3).await;
    let [leader, hung, other] = cluster.roles().await;
    hang(&cluster, hung, true);
    cluster.server(leader).put("k", "v").await;
    sleep(2 * ELECTION).await;
    let term = cluster.store(leader).raft_term();
    assert!(cluster.store(leader).move_leader(hung).await.is_err());
    cluster.kill(other).await;
    cluster.store(leader).hand_over().await;
    assert_eq!(cluster.store(leader).raft_term(), term);
    hang(&cluster, hung, false);
    timeout(ELECTION / 2, cluster.server(leader).put("k", "w")).await.expect("no transfer has begun");
}

#[tokio::test(start_paused = true)]
async fn a_follower_with_a_hung_disk_completes_no_quorum_that_blocks_an_election() {
    let cluster = Cluster::start(5).await;
    let [leader, hung, near, far @ ..] = cluster.roles::<5>().await;
    hang(&cluster, hung, true);
    cluster.server(leader).put("k", "v").await;
    cluster.network.separate(leader, &far, true);
    assert_fails_over(&cluster, near, &["k"], "the healthy majority includes a member that hears the leader")
        .await;
}

#[tokio::test(start_paused = true)]
async fn reads_at_the_leader_do_not_wait_for_the_followers_syncs() {
    let cluster = Cluster::start(3).await;
    let [leader, followers @ ..] = cluster.roles::<3>().await;
    for id in followers {
        cluster.server(id).sync_time.send_replace(Duration::from_millis(200));
    }
    let writing = async {
        loop {
            cluster.server(leader).put("k", "v").await;
        }
    };
    let reading = async {
        for n in 0..200 {
            sleep(Duration::from_millis(23)).await;
            let began = Instant::now();
            cluster.server(leader).get("k", 0).await;
            assert!(began.elapsed() < Duration::from_millis(10), "read {n} took {:?}", began.elapsed());
        }
    };
    tokio::select! {
        () = writing => {}
        () = reading => {}
    }
}
