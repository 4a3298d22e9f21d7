//! The latency of writes between distant members, in round trips of virtual time: a write waits for its own
//! messages alone.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::harness::cluster::Cluster;
use crate::harness::division::{settled, watch_all};

const ROUND_TRIP: Duration = Duration::from_millis(40);
/// Twenty writes start within a round trip.
const GAP: Duration = Duration::from_millis(2);

/// A member, the prefix of the keys that are written there, and the round trips that each write needs.
type Path = (u64, &'static str, f64);

/// Delays all messages. Some writes then open the connections, and show the leaders the latency.
async fn move_apart(cluster: &Cluster, paths: &[Path]) {
    (1..=3).for_each(|id| cluster.network.delay(id, ROUND_TRIP / 2));
    for (member, prefix, _) in paths.repeat(2) {
        cluster.server(member).put(prefix, "x").await;
    }
}

/// Writes on the paths in turn, for five round trips. Each write may take a tenth longer than its path, for
/// the pacing of batches.
async fn assert_round_trips(cluster: &Cluster, paths: &[Path]) {
    let write = async |(n, &(member, prefix, want)): (u32, &Path)| {
        sleep(GAP * n).await;
        let began = Instant::now();
        cluster.server(member).put(&format!("{prefix}{n}"), "x").await;
        let took = began.elapsed().div_duration_f64(ROUND_TRIP);
        assert!((want..=want * 1.1).contains(&took), "{prefix}{n} at member {member}: {took}, not {want}");
    };
    join_all((0..100).zip(paths.iter().cycle()).map(write)).await;
}

async fn one_group() -> (Cluster, [Path; 3]) {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let paths = [1, 2, 3].map(|member| (member, "a", if member == leader { 1.0 } else { 2.0 }));
    move_apart(&cluster, &paths).await;
    (cluster, paths)
}

#[tokio::test(start_paused = true)]
async fn a_write_takes_one_round_trip_at_the_leader_and_two_at_a_follower() {
    let (cluster, paths) = one_group().await;
    assert_round_trips(&cluster, &paths).await;
    // Followers with watchers get their commit notices by another rule.
    let _streams = [1, 2, 3].map(|id| watch_all(cluster.server(id), 0));
    assert_round_trips(&cluster, &paths).await;
}

#[tokio::test(start_paused = true)]
async fn no_write_waits_for_the_expiry_of_a_lease() {
    let (cluster, paths) = one_group().await;
    let leader = cluster.server(cluster.leader().await);
    leader.grant(1, 2).await;
    sleep(Duration::from_secs(2) - 2 * ROUND_TRIP).await;
    let expired = || leader.store.metrics().leases_expired;
    assert_eq!(expired(), 0);
    assert_round_trips(&cluster, &paths).await;
    assert_eq!(expired(), 1);
}

/// The group's commit and the cut take a round trip each. The report and the cut's commit notice take half of
/// one each.
#[tokio::test(start_paused = true)]
async fn a_write_to_another_group_takes_two_more_round_trips() {
    let cluster = settled().await;
    let mut paths = Vec::new();
    for member in 1..=3 {
        for (leader, prefix, at_leader) in [(1, "a", 1.0), (2, "b", 3.0), (3, "c", 3.0)] {
            paths.push((member, prefix, if member == leader { at_leader } else { at_leader + 1.0 }));
        }
    }
    move_apart(&cluster, &paths).await;
    assert_round_trips(&cluster, &paths).await;
}
