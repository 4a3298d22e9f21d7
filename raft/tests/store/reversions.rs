//! Linearizable reads while a follower runs on an older copy of its directory, and so may have forgotten a
//! vote.

use std::time::Duration;

use engine::disk::MemoryDisk;
use raft::Error;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::harness::cluster::Cluster;
use crate::harness::{poll, put, range};

/// Virtual time for a few heartbeats, and for no election.
const HEARTBEATS: Duration = Duration::from_millis(300);
/// This wait also covers the longest pause between attempts to connect.
const RECONNECT: Duration = Duration::from_secs(1);
const GAP: Duration = Duration::from_millis(2);

/// A cluster at rest, its leader and its followers.
async fn start<const FOLLOWERS: usize>() -> (Cluster, u64, [u64; FOLLOWERS]) {
    let members = FOLLOWERS as u64 + 1;
    let cluster = Cluster::start(members).await;
    sleep(Duration::from_secs(2)).await;
    let leader = cluster.leader().await;
    (cluster, leader, std::array::from_fn(|n| (leader + n as u64) % members + 1))
}

/// Copies all disks, and then has all members acknowledge a write that the copies lack.
async fn outdated_copies(cluster: &Cluster, leader: u64) -> Vec<MemoryDisk> {
    // The copied logs then end with lease time alone, so a member serves from one without waiting for a
    // leader.
    cluster.server(leader).grant(1, 1000).await;
    sleep(Duration::from_secs(3)).await;
    let copies = copies(cluster);
    cluster.server(leader).put("a", "old").await;
    sleep(HEARTBEATS).await;
    copies
}

fn copies(cluster: &Cluster) -> Vec<MemoryDisk> {
    cluster.disks.iter().map(|disk| disk.crash(1)).collect()
}

async fn restore(cluster: &mut Cluster, id: u64, copies: &[MemoryDisk]) {
    let at = usize::try_from(id - 1).expect("small");
    cluster.kill(id).await;
    cluster.disks[at] = copies[at].clone();
    cluster.open(id).await;
}

/// Cuts `leader` off until the others have elected another. Returns that one and its follower.
async fn depose(cluster: &Cluster, leader: u64, [a, b]: [u64; 2]) -> (u64, u64) {
    cluster.network.cut(leader, true);
    let new = poll(30, 2, async || cluster.store(a).leader().unwrap_or(leader), |new| *new != leader).await;
    (new, if new == a { b } else { a })
}

/// Starts a linearizable read, which returns its revision.
fn read(cluster: &Cluster, id: u64) -> JoinHandle<raft::Result<i64>> {
    let store = cluster.store(id).clone();
    tokio::spawn(async move { Ok(store.range(range("a", "")).await?.revision) })
}

/// The follower reaches the deposed leader's commit index while it catches up with the new leader.
#[tokio::test(start_paused = true)]
async fn a_follower_whose_log_was_not_checked_yet_does_not_confirm_a_deposed_leader() {
    let (mut cluster, deposed, followers) = start().await;
    let outdated = outdated_copies(&cluster, deposed).await;
    let (leader, follower) = depose(&cluster, deposed, followers).await;
    let mut revision = 0;
    // Write more entries than one append request carries.
    for _ in 0..700 {
        revision = cluster.server(leader).put("a", "new").await;
    }
    cluster.network.cut(leader, true);
    restore(&mut cluster, follower, &outdated).await;
    cluster.network.cut(deposed, false);
    let reading = read(&cluster, follower);
    sleep(HEARTBEATS).await;
    cluster.network.cut(leader, false);
    assert_eq!(reading.await.expect("no panic"), Ok(revision));
}

#[tokio::test(start_paused = true)]
async fn a_quarantined_follower_does_not_confirm_a_deposed_leader() {
    let (mut cluster, deposed, followers) = start().await;
    let outdated = outdated_copies(&cluster, deposed).await;
    cluster.network.cut(deposed, true);
    let before_the_vote = copies(&cluster);
    let (leader, follower) = depose(&cluster, deposed, followers).await;
    let revision = cluster.server(leader).put("a", "new").await;
    cluster.network.cut(leader, true);
    restore(&mut cluster, follower, &outdated).await;
    cluster.network.cut(deposed, false);
    sleep(RECONNECT).await;
    // The follower's log matches again, so only the quarantine tells that it was restored.
    restore(&mut cluster, follower, &before_the_vote).await;
    sleep(RECONNECT).await;
    assert_eq!(read(&cluster, follower).await.expect("no panic"), Err(Error::Timeout));
    cluster.network.cut(leader, false);
    assert_eq!(read(&cluster, follower).await.expect("no panic"), Ok(revision));
}

/// The first late acknowledgement commits an entry, which queues a notice. The second must not pass for a
/// response to that notice.
#[tokio::test(start_paused = true)]
async fn acknowledgements_that_were_sent_before_a_quarantine_do_not_end_it() {
    let (mut cluster, leader, [follower, _, late @ ..]) = start::<4>().await;
    let outdated = outdated_copies(&cluster, leader).await;
    let (network, store) = (cluster.network.clone(), cluster.store(leader).clone());
    network.cut(follower, true);
    late.into_iter().for_each(|id| network.hold(id, leader, true));
    let writing = tokio::spawn(async move { store.put(put("a", "v")).await });
    sleep(GAP).await;
    // From here on these two and the follower could elect another leader, unnoticed.
    late.into_iter().for_each(|id| network.hold(leader, id, true));
    restore(&mut cluster, follower, &outdated).await;
    sleep(HEARTBEATS).await;
    for id in late {
        network.hold(id, leader, false);
        sleep(GAP).await;
    }
    let revision = writing.await.expect("no panic").expect("the acknowledgements have arrived").revision;
    let reading = read(&cluster, leader);
    sleep(HEARTBEATS).await;
    assert!(!reading.is_finished(), "only two of five members have confirmed the leader");
    late.into_iter().for_each(|id| network.hold(leader, id, false));
    assert_eq!(reading.await.expect("no panic"), Ok(revision));
    assert_eq!(read(&cluster, follower).await.expect("no panic"), Ok(revision));
}

#[tokio::test(start_paused = true)]
async fn a_quarantined_majority_is_readmitted_only_once_every_voter_responds() {
    let (mut cluster, leader, [first, second]) = start().await;
    let outdated = outdated_copies(&cluster, leader).await;
    let revision = cluster.store(leader).revision();
    cluster.network.cut(second, true);
    restore(&mut cluster, first, &outdated).await;
    sleep(HEARTBEATS).await;
    // For all that the leader knows, the second now elects the first.
    cluster.network.cut(first, true);
    sleep(Duration::from_secs(2)).await;
    restore(&mut cluster, second, &outdated).await;
    assert_eq!(read(&cluster, leader).await.expect("no panic"), Err(Error::Timeout));
    cluster.network.cut(first, false);
    for id in [leader, first, second] {
        assert_eq!(read(&cluster, id).await.expect("no panic"), Ok(revision), "member {id}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_only_follower_is_readmitted() {
    let (mut cluster, leader, [follower]) = start().await;
    let outdated = outdated_copies(&cluster, leader).await;
    restore(&mut cluster, follower, &outdated).await;
    assert_eq!(read(&cluster, follower).await.expect("no panic"), Ok(cluster.store(leader).revision()));
}
