//! A member with a much longer election timeout leads only while no other member can, or on request.

use std::time::Duration;

use raft::Division;
use tokio::time::{Instant, sleep};

use crate::harness::cluster::Cluster;
use crate::harness::division::three;
use crate::harness::poll;

const FAR: u64 = 3;
/// Several of the tiebreaker's election timeouts, in virtual time.
const SETTLING: Duration = Duration::from_secs(15);

async fn start(division: &Division) -> Cluster {
    let mut cluster = Cluster::divided(3, division);
    cluster.election_ms.insert(FAR, 5_000);
    cluster.started().await
}

/// The leader and term of each group, as `member` knows them.
fn leaders(cluster: &Cluster, member: u64) -> Vec<(u64, u64)> {
    let groups = cluster.store(member).groups().expect("they are known");
    groups.iter().map(|group| (group.leader, group.term)).collect()
}

/// The leader of each group, once no group changes its leader any more.
async fn settled(cluster: &Cluster) -> Vec<u64> {
    sleep(SETTLING).await;
    let before = leaders(cluster, FAR);
    sleep(SETTLING).await;
    assert_eq!(leaders(cluster, FAR), before, "leadership keeps moving");
    assert!(before.iter().all(|(leader, _)| *leader != 0), "{before:?}");
    before.into_iter().map(|(leader, _)| leader).collect()
}

/// Checks for a while that `member` never sees the tiebreaker lead.
async fn assert_never_leads(cluster: &Cluster, member: u64) {
    let end = Instant::now() + SETTLING / 3;
    while Instant::now() < end {
        let leaders = leaders(cluster, member);
        assert!(leaders.iter().all(|(leader, _)| *leader != FAR), "{leaders:?}");
        sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn no_restart_hands_a_group_to_the_tiebreaker() {
    for (division, one_way_ms) in [(Division::default(), 8), (three(), 40)] {
        let mut cluster = start(&division).await;
        cluster.network.delay(FAR, Duration::from_millis(one_way_ms));
        assert_never_leads(&cluster, 1).await;
        for (stopped, witness) in [(1, 2), (2, 1), (FAR, 1), (1, 2)] {
            cluster.store(stopped).hand_over().await;
            cluster.kill(stopped).await;
            assert_never_leads(&cluster, witness).await;
            cluster.open(stopped).await;
            assert_never_leads(&cluster, witness).await;
        }
        let leaders = settled(&cluster).await;
        assert!(leaders[1..].iter().all(|leader| ![leaders[0], FAR].contains(leader)), "{leaders:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_tiebreaker_leads_until_another_member_has_the_log() {
    let mut cluster = start(&three()).await;
    settled(&cluster).await;
    cluster.kill(2).await;
    settled(&cluster).await;
    cluster.server(1).fill(["a", "b", "c"], "v").await;
    cluster.kill(1).await;
    cluster.open(2).await;
    // Member 2 lacks entries, so only the tiebreaker can be elected.
    poll(SETTLING.as_secs(), 50, async || cluster.leaders(FAR), |leaders| leaders[0] == FAR).await;
    assert_eq!(settled(&cluster).await, [2, 2, 2]);
}

#[tokio::test(start_paused = true)]
async fn the_tiebreaker_keeps_the_groups_that_an_operator_gives_it() {
    let mut cluster = start(&three()).await;
    let home = settled(&cluster).await[0];
    cluster.store(home).group_lead(1, FAR).await.expect("recorded");
    cluster.store(home).move_leader(FAR).await.expect("transferred");
    let leaders = settled(&cluster).await;
    assert!(leaders[..2] == [FAR, FAR] && leaders[2] != FAR, "{leaders:?}");

    cluster.store(FAR).hand_over().await;
    cluster.kill(FAR).await;
    cluster.open(FAR).await;
    let leaders = settled(&cluster).await;
    assert!(leaders[0] != FAR && leaders[1] == FAR, "only a preferred leader is stored: {leaders:?}");
}
