//! What a snapshot or a backup includes if its member is behind, with and without a quorum.

use std::time::Duration;

use raft::{Error, Store};
use tokio::time::{sleep, timeout};

use crate::harness::cluster::Cluster;
use crate::harness::division::settled;
use crate::harness::logs::warnings_of;
use crate::sets::six;

/// The lag is longer than an election, shorter than the request timeout.
const LAG: Duration = Duration::from_secs(4);
const DEADLINE: Duration = Duration::from_secs(20);

/// The revisions of a snapshot and of a backup that begin now.
async fn copies(store: &Store) -> [raft::Result<i64>; 2] {
    let snapshot = async { Ok(store.whole_read().await?.history.revision()) };
    let backup = async { store.flush().await.map(|()| store.revision()) };
    timeout(DEADLINE, async { tokio::join!(snapshot, backup) }).await.expect("bounded").into()
}

/// Asserts that a snapshot and a backup of the lagging `store` wait until it has reached `revision`.
/// `recover` lets it catch up, and runs `LAG` after they began.
async fn assert_waits(store: &Store, revision: i64, recover: impl FnOnce()) {
    assert!(store.revision() < revision, "it lags");
    let (copies, ()) = tokio::join!(copies(store), async {
        sleep(LAG).await;
        recover();
    });
    assert_eq!(copies, [Ok(revision), Ok(revision)]);
}

/// Asserts that a snapshot and a backup begun now both have `revision`, and that each warns that it was
/// taken without a quorum.
async fn assert_warns(store: &Store, revision: i64) {
    let warnings = warnings_of(async { assert_eq!(copies(store).await, [Ok(revision), Ok(revision)]) }).await;
    assert_eq!(warnings.iter().filter(|line| line.contains("without a quorum")).count(), 2, "{warnings:#?}");
}

fn hold_all_to(cluster: &Cluster, member: u64, hold: bool) {
    (1..cluster.next_id()).for_each(|from| cluster.network.hold(from, member, hold));
}

/// Writes `key` through `writer` while nothing reaches `slow`, for long enough that it knows no leader.
async fn assert_waits_for_link(cluster: &Cluster, writer: u64, slow: u64, key: &str) {
    hold_all_to(cluster, slow, true);
    sleep(LAG).await;
    let revision = cluster.server(writer).put(key, "v").await;
    assert_waits(cluster.store(slow), revision, || hold_all_to(cluster, slow, false)).await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_or_learner_behind_a_slow_link_catches_up() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    // Wait until all members count as healthy.
    sleep(Duration::from_secs(6)).await;
    let learner = cluster.add(true).await.expect("added");
    cluster.join_and_serve(learner).await;
    for slow in [learner, leader % 3 + 1] {
        assert_waits_for_link(&cluster, leader, slow, "a").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_catches_up_with_other_groups_and_sets() {
    assert_waits_for_link(&settled().await, 1, 3, "b").await;
    assert_waits_for_link(&six().await, 1, 5, "a").await;
}

#[tokio::test(start_paused = true)]
async fn an_election_is_waited_for() {
    let mut cluster = Cluster::start(3).await;
    let [leader, slow, _] = cluster.roles().await;
    cluster.network.hold(leader, slow, true);
    let revision = cluster.server(leader).put("a", "v").await;
    cluster.kill(leader).await;
    assert_eq!(copies(cluster.store(slow)).await, [Ok(revision), Ok(revision)]);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_cannot_catch_up_with_a_quorum_gives_no_copy() {
    let cluster = Cluster::start(3).await;
    let [leader, slow, _] = cluster.roles().await;
    cluster.server(slow).syncs.send_replace(false);
    let revision = cluster.server(leader).put("a", "v").await;
    assert_eq!(copies(cluster.store(slow)).await, [Err(Error::Timeout), Err(Error::Timeout)]);
    assert_waits(cluster.store(slow), revision, || _ = cluster.server(slow).syncs.send_replace(true)).await;

    cluster.network.hold(leader, slow, true);
    cluster.server(leader).put("a", "w").await;
    let copies = copies(cluster.store(slow)).await;
    assert_eq!(copies, [Err(Error::Timeout), Err(Error::Timeout)], "it reaches only the other follower");
}

#[tokio::test(start_paused = true)]
async fn a_member_with_a_full_disk_gives_a_snapshot_only_without_a_quorum() {
    let mut cluster = Cluster::start(3).await;
    let revision = cluster.server(3).put("a", "v").await;
    cluster.disks[2].set_room(0);
    timeout(DEADLINE, cluster.store(3).until_available(false)).await.expect("it stops replicating");
    sleep(LAG).await;
    cluster.server(1).put("a", "w").await;
    assert_eq!(copies(cluster.store(3)).await, [Err(Error::DiskFull), Err(Error::DiskFull)]);
    cluster.kill_all([1, 2]).await;
    assert_eq!(cluster.store(3).whole_read().await.expect("a snapshot").history.revision(), revision);
}

#[tokio::test(start_paused = true)]
async fn a_minority_gives_what_it_has_with_a_warning() {
    for is_silent in [false, true] {
        let mut cluster = Cluster::start(5).await;
        let leader = cluster.leader().await;
        let follower = leader % 5 + 1;
        let revision = cluster.server(follower).put("a", "v").await;
        for lost in (1..=5).filter(|id| ![leader, follower].contains(id)) {
            if is_silent {
                hold_all_to(&cluster, lost, true);
            } else {
                cluster.kill(lost).await;
            }
        }
        assert_warns(cluster.store(leader), revision).await;
        assert_warns(cluster.store(follower), revision).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_member_of_a_set_gives_a_snapshot_although_the_home_group_is_ahead() {
    let mut cluster = six().await;
    let revision = cluster.server(6).put("x", "v").await;
    hold_all_to(&cluster, 6, true);
    sleep(LAG).await;
    cluster.server(4).put("x", "w").await;
    cluster.kill_all([4, 5]).await;
    (1..=3).for_each(|from| cluster.network.hold(from, 6, false));
    sleep(LAG).await;
    let snapshot = timeout(DEADLINE, cluster.store(6).whole_read()).await.expect("bounded");
    assert_eq!(snapshot.expect("a snapshot").history.revision(), revision);
}
