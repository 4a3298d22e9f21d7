//! A slow minority does not set the pace.

use std::time::Duration;

use raft::request::LeaseGrant;
use tokio::time::{Instant, sleep, timeout};

use crate::harness::cluster::Cluster;
use crate::harness::{division, put};

const SECOND: Duration = Duration::from_secs(1);
const SLOW: Duration = Duration::from_millis(100);

/// Writes to all groups through member `id` for so many seconds. Every write must succeed. Returns the time
/// of the last round.
async fn write_for(cluster: &Cluster, id: u64, seconds: u32) -> Duration {
    let (end, mut took) = (Instant::now() + seconds * SECOND, Duration::MAX);
    while Instant::now() < end {
        let start = Instant::now();
        cluster.server(id).fill(["a", "b", "c"], "v").await;
        took = start.elapsed();
        sleep(SECOND / 4).await;
    }
    took
}

/// Kills `leader` or has it hand over, and waits until member `through` can write.
async fn fail_over(cluster: &mut Cluster, leader: u64, is_killed: bool, through: u64) {
    if is_killed {
        cluster.kill(leader).await;
    } else {
        cluster.store(leader).hand_over().await;
    }
    while cluster.store(through).put(put("k", "v")).await.is_err() {}
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_slow_leader_hands_over_once() {
    for slow in [1, 2] {
        let cluster = division::settled().await;
        let mut want = cluster.terms(3);
        want[slow as usize - 1] += 1;
        cluster.server(slow).sync_time.send_replace(SLOW);
        assert!(write_for(&cluster, 3, 3).await >= SLOW);
        assert!(write_for(&cluster, 3, 10).await < SLOW / 4, "member {slow} sets the pace");
        cluster.server(slow).sync_time.send_replace(Duration::ZERO);
        write_for(&cluster, 3, 8).await;
        assert_eq!(cluster.terms(3), want, "member {slow}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn leadership_stays_unless_a_majority_is_much_faster() {
    for (sync_ms, why) in [
        (&[100, 100, 100][..], "all are slow"),
        (&[1_500, 1_500, 1_500], "all are slower than the election timeout"),
        (&[1_500; 5], "the same with a check of the quorum"),
        (&[100, 100, 0], "every majority is slow"),
        (&[100, 40, 40], "a small factor"),
        (&[15, 0, 0], "a small difference"),
    ] {
        let members = sync_ms.len() as u64;
        let cluster = Cluster::start(members).await;
        let leader = cluster.leader().await;
        write_for(&cluster, leader, 2).await;
        let before = cluster.terms(3);
        for (rank, ms) in (0..).zip(sync_ms) {
            cluster
                .server((leader - 1 + rank) % members + 1)
                .sync_time
                .send_replace(Duration::from_millis(*ms));
        }
        write_for(&cluster, leader % members + 1, 15).await;
        assert_eq!(cluster.terms(3), before, "{why}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_is_elected_though_syncs_outlast_the_election_timeout() {
    let sync_time = 25 * SLOW;
    for (fast_followers, is_killed) in [(0, false), (0, true), (1, true)] {
        let mut cluster = Cluster::start(3).await;
        let members @ [leader, ..] = cluster.roles::<3>().await;
        write_for(&cluster, leader, 1).await;
        for id in &members[..3 - fast_followers] {
            cluster.server(*id).sync_time.send_replace(sync_time);
        }
        let failover = fail_over(&mut cluster, leader, is_killed, members[1]);
        // The limit allows a sync each for four votes, the leader's first entry, its fence and the put; and
        // as much again for split votes.
        let is_elected = timeout(14 * sync_time, failover).await.is_ok();
        assert!(is_elected, "{fast_followers} fast followers, killed: {is_killed}");
    }
}

#[tokio::test(start_paused = true)]
async fn leadership_stays_after_a_hiccup() {
    let cluster = division::settled().await;
    let before = cluster.terms(3);
    for sync_time in [9 * SLOW, SLOW] {
        write_for(&cluster, 3, 5).await;
        cluster.server(1).sync_time.send_replace(sync_time);
        write_for(&cluster, 3, 1).await;
        cluster.server(1).sync_time.send_replace(Duration::ZERO);
    }
    write_for(&cluster, 3, 5).await;
    assert_eq!(cluster.terms(3), before);
}

#[tokio::test(start_paused = true)]
async fn leadership_does_not_return_if_leading_makes_a_disk_slow() {
    let cluster = Cluster::start(3).await;
    let mut leaders = Vec::new();
    for _ in 0..45 {
        let leader = cluster.leader().await;
        leaders.push(leader);
        (1..=3).for_each(|id| _ = cluster.server(id).sync_time.send_replace(SLOW * u32::from(id == leader)));
        write_for(&cluster, 1, 1).await;
    }
    leaders.dedup();
    leaders.sort_unstable();
    assert_eq!(leaders, [1, 2, 3], "each member has led once");
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_slow_follower_delays_no_failover_or_transfer() {
    for (rank, is_killed) in (0..4).flat_map(|rank| [(rank, true), (rank, false)]) {
        let mut cluster = Cluster::start(5).await;
        let leader = cluster.leader().await;
        let [slow, other] = [rank, (rank + 1) % 4].map(|rank| (leader + rank) % 5 + 1);
        cluster.server(slow).sync_time.send_replace(4 * SLOW);
        write_for(&cluster, leader, 7).await;
        // It catches up, so that its log is as long as any.
        sleep(SECOND).await;
        let limit = if is_killed { SECOND + SLOW } else { SLOW };
        let failover = fail_over(&mut cluster, leader, is_killed, other);
        assert!(timeout(limit, failover).await.is_ok(), "follower {rank}, killed: {is_killed}");
        assert_ne!(cluster.leader().await, slow);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_leader_hands_over_though_its_quorum_needs_its_disk() {
    let cluster = division::settled().await;
    cluster.network.hold(1, 3, true);
    cluster.server(1).syncs.send_replace(false);
    _ = cluster.store(2).put(put("a", "v")).await;
    sleep(4 * SECOND).await;
    assert!(write_for(&cluster, 3, 1).await < SLOW);
}

#[tokio::test(start_paused = true)]
async fn renewals_reach_a_new_leader_while_a_disk_is_stalled() {
    // Members are counted from the leader.
    for (stalled, renewing, why) in [
        (0, 0, "the leader hands over, and cannot persist its successor's term"),
        (0, 1, "a follower has forwarded the renewal to that leader"),
        (1, 1, "a follower cannot persist the term of a new leader"),
    ] {
        let cluster = Cluster::start(3).await;
        let leader = cluster.leader().await;
        let member = |rank: u64| (leader - 1 + rank) % 3 + 1;
        let store = cluster.store(member(renewing));
        store.lease_grant(LeaseGrant { id: 7, ttl_seconds: 4 }).await.expect("granted");
        cluster.server(member(stalled)).syncs.send_replace(false);
        if stalled != 0 {
            cluster.store(leader).move_leader(member(2)).await.expect("moved");
        }
        for _ in 0..8 {
            let renewed = timeout(2 * SECOND, store.lease_keep_alive(7)).await.expect(why);
            assert_eq!(renewed.expect(why).answer, 4, "{why}");
            sleep(SECOND).await;
        }
        assert_ne!(cluster.store(member(2)).leader(), Some(leader), "{why}");
        sleep(5 * SECOND).await;
        assert_eq!(cluster.store(member(2)).lease_count(), 0, "it expires without renewals: {why}");
    }
}

/// Stalls the syncs of member `id` for three seconds, during a write.
async fn stall(cluster: &Cluster, id: u64) {
    cluster.server(id).syncs.send_replace(false);
    _ = cluster.store(id % 3 + 1).put(put("a", "v")).await;
    sleep(3 * SECOND).await;
    cluster.server(id).syncs.send_replace(true);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_group_returns_to_its_preferred_leader_soon_after_one_stall_but_not_after_two() {
    let cluster = division::settled().await;
    let mut want = cluster.terms(3);
    for (is_stalled, seconds, transfers, why) in
        [(true, 3, 1, "it leaves"), (false, 10, 1, "it returns"), (true, 20, 1, "it leaves, and stays away")]
    {
        if is_stalled {
            stall(&cluster, 2).await;
        }
        write_for(&cluster, 3, seconds).await;
        want[1] += transfers;
        assert_eq!(cluster.terms(3), want, "{why}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_slow_leader_hands_over_to_members_that_have_stalled_before() {
    let cluster = Cluster::start(3).await;
    let [first, others @ ..] = cluster.roles::<3>().await;
    // The second stall of each starts a long cooldown.
    for id in [others, others].concat() {
        let leader = cluster.leader().await;
        cluster.store(leader).move_leader(id).await.expect("a transfer");
        stall(&cluster, id).await;
        write_for(&cluster, first, 11).await;
    }
    assert_eq!(cluster.leader().await, first, "the member without a stall ranks first");
    cluster.server(first).sync_time.send_replace(SLOW);
    assert!(write_for(&cluster, others[0], 13).await < SLOW / 4);
}

/// Bytes per second of a slow connection, which then takes 0.8 s for a value of [`put_large`].
const SLOW_LINK: Option<u32> = Some(20_000);

/// Writes a large value through member 1, and returns how long that took. The write must succeed.
async fn put_large(cluster: &Cluster, key: &str) -> Duration {
    let start = Instant::now();
    cluster.server(1).put(key, &"v".repeat(16_000)).await;
    start.elapsed()
}

#[tokio::test(start_paused = true)]
async fn a_group_leaves_a_leader_whose_link_is_too_slow_for_its_entries() {
    let cluster = division::settled().await;
    let mut want = cluster.terms(3);
    want[2] += 1;
    cluster.network.throttle_from(3, SLOW_LINK);
    let write = async || {
        let mut took = Vec::new();
        for _ in 0..12 {
            took.push(put_large(&cluster, "c").await);
        }
        assert!(took[0] > SECOND / 2 && took[11] < SLOW, "{took:?}");
    };
    tokio::join!(write(), write());
    write_for(&cluster, 1, 20).await;
    assert_eq!(cluster.terms(3), want, "one transfer, and no return");
}

#[tokio::test(start_paused = true)]
async fn a_group_leaves_a_leader_that_the_other_groups_leave_behind() {
    let cluster = division::settled().await;
    let mut want = cluster.terms(3);
    want[2] += 1;
    cluster.network.throttle(3, SLOW_LINK);
    let write = async {
        for _ in 0..30 {
            put_large(&cluster, "a").await;
            sleep(SECOND / 3).await;
        }
    };
    tokio::join!(write, cluster.store(3).until_left_behind());
    assert!(put_large(&cluster, "c").await < SLOW);
    cluster.network.throttle(3, None);
    cluster.store(3).until_back().await;
    write_for(&cluster, 1, 10).await;
    assert_eq!(cluster.terms(3), want, "one transfer, and no return");
}

#[tokio::test(start_paused = true)]
async fn a_group_stays_if_its_leaders_link_is_not_the_bottleneck() {
    type Fault = fn(&Cluster);
    let faults: [(Fault, &str); 3] = [
        (|cluster| cluster.network.throttle(2, SLOW_LINK), "one follower's link"),
        (|cluster| cluster.network.delay(3, 3 * SLOW), "long round trips"),
        (
            |cluster| (1..=3).for_each(|id| _ = cluster.server(id).sync_time.send_replace(6 * SLOW)),
            "slow disks",
        ),
    ];
    for (fault, why) in faults {
        let cluster = division::settled().await;
        let before = cluster.terms(3);
        fault(&cluster);
        for _ in 0..8 {
            put_large(&cluster, "c").await;
        }
        assert_eq!(cluster.terms(3), before, "{why}");
    }
}
