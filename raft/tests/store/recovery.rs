//! Members that restart without a majority, and members whose disk is full, stalled or replaced by an older
//! copy.

use std::time::Duration;

use raft::auth::Caller;
use raft::request::Range;
use raft::{Error, Store};
use tokio::time::{sleep, timeout};

use crate::harness::auth::enable_auth;
use crate::harness::cluster::{Cluster, slot};
use crate::harness::division::settled;
use crate::harness::logs::warnings_of;
use crate::harness::{poll, put, range};

const DEADLINE: Duration = Duration::from_secs(30);
/// With three groups, each group owns one of these keys.
const KEYS: [&str; 3] = ["a", "b", "c"];

async fn eventually(what: &str, holds: impl Fn() -> bool) {
    poll(DEADLINE.as_secs(), 10, async || (what, holds()), |(_, holds)| *holds).await;
}

/// The revision and the number of keys that a serializable read finds.
async fn local(store: &Store) -> raft::Result<(i64, i64)> {
    let all = Range { serializable: true, ..range("\0", "\0") };
    store.range(all).await.map(|found| (found.revision, found.answer.count))
}

/// Writes `rounds` keys in each group. Returns the last revision.
async fn write(cluster: &Cluster, through: u64, rounds: usize) -> i64 {
    for n in 0..rounds {
        cluster.server(through).fill(KEYS.map(|key| format!("{key}{n}")), "v").await;
    }
    cluster.store(through).revision()
}

/// Takes all members down; `survivor` loses its power first.
async fn black_out(cluster: &mut Cluster, survivor: u64) {
    let remains = cluster.disk(survivor).crash(1);
    cluster.kill_all(1..=3).await;
    cluster.disks[slot(survivor)] = remains;
}

async fn cluster_of(groups: u32) -> Cluster {
    if groups == 1 {
        return Cluster::start(3).await;
    }
    settled().await
}

#[tokio::test(start_paused = true)]
async fn a_member_that_restarts_alone_has_all_that_it_had_applied() {
    for groups in [1, 3] {
        let mut cluster = cluster_of(groups).await;
        let revision = write(&cluster, 2, 10).await;
        enable_auth(cluster.store(2)).await;
        cluster.kill_all([2, 1, 3]).await;
        cluster.disks[slot(2)] = cluster.disk(2).crash(1);
        cluster.open(2).await;
        let store = cluster.store(2);
        assert_eq!(local(store).await, Ok((revision, 30)), "{groups} groups");
        assert_eq!(local(&store.asked_by(Caller::Nobody)).await, Err(Error::UserEmpty), "{groups} groups");
        assert_eq!(store.whole_read().await.expect("a snapshot").history.revision(), revision);
        timeout(Duration::from_secs(2), store.flush())
            .await
            .expect("it waits for no leader")
            .expect("a backup");
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_fails_closed_until_a_leader_confirms_the_end_of_its_log() {
    for (groups, ends_with_auth) in [(1, false), (1, true), (3, false), (3, true)] {
        let mut cluster = cluster_of(groups).await;
        // The commit position is never saved.
        cluster.server(2).upkeep.send_replace(false);
        let revision = write(&cluster, 2, 10).await;
        if ends_with_auth {
            enable_auth(cluster.store(2)).await;
        }
        black_out(&mut cluster, 2).await;
        cluster.open(2).await;
        sleep(Duration::from_secs(10)).await;
        let (store, why) = (cluster.store(2), format!("{groups} groups, auth {ends_with_auth}"));
        assert!(store.revision() >= revision - 1, "{why}: the log itself proves the rest committed");
        assert_eq!(local(store).await, Err(Error::Unconfirmed), "{why}");
        assert_eq!(store.asked_by(Caller::Nobody).check_root(), Err(Error::Unconfirmed), "{why}");
        assert_eq!(store.whole_read().await.map(drop), Err(Error::Unconfirmed), "{why}");
        assert_eq!(store.open_history(0).await.map(drop), Err(Error::Unconfirmed), "{why}");
        assert_eq!(store.flush().await, Err(Error::Unconfirmed), "{why}");
        cluster.open(1).await;
        cluster.joined(2).await;
        assert_eq!(local(cluster.store(2)).await, Ok((revision, 30)), "{why}");
        assert_eq!(cluster.store(2).has_auth(), ends_with_auth, "{why}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_member_goes_on_as_a_new_cluster_with_all_that_it_served() {
    for groups in [1, 3] {
        let mut cluster = cluster_of(groups).await;
        cluster.server(2).upkeep.send_replace(false);
        let revision = write(&cluster, 2, 10).await;
        black_out(&mut cluster, 2).await;
        cluster.forces_new_cluster = true;
        cluster.serve(2).await;
        assert_eq!(local(cluster.store(2)).await, Ok((revision, 30)), "{groups} groups");
        assert_eq!(write(&cluster, 2, 11).await, revision + 33, "{groups} groups: each takes writes");
        cluster.store(2).flush().await.expect("it can be backed up");
        cluster.kill(2).await;
        cluster.forces_new_cluster = false;
        cluster.serve(2).await;
        assert_eq!(write(&cluster, 2, 1).await, revision + 36, "{groups} groups: also without the flag");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_ends_before_a_cut_of_entries_that_only_lost_members_had() {
    let mut cluster = cluster_of(3).await;
    let revision = write(&cluster, 3, 2).await;
    // Group 1 is led by member 2, the home group by member 1.
    cluster.network.hold(2, 3, true);
    cluster.server(1).put("b-lost", "v").await;
    cluster.server(1).put("a-later", "v").await;
    cluster.server(1).put("a-last", "v").await;
    // Member 3 leads group 2, and evaluates this write although it lags. It cannot respond.
    assert!(timeout(Duration::from_millis(50), cluster.store(1).put(put("c-later", "v"))).await.is_err());
    sleep(Duration::from_millis(50)).await;
    assert_eq!(cluster.store(3).revision(), revision, "it waits for the entry");
    black_out(&mut cluster, 3).await;
    cluster.forces_new_cluster = true;
    let warnings = warnings_of(cluster.open(3)).await;
    for (start, end) in [
        ("group=0", "discarded_transactions=2 lost_revisions=2"),
        ("group=1", "discarded_entries=0 discarded_transactions=0 lost_revisions=1"),
        ("group=2", "discarded_entries=1 discarded_transactions=1 lost_revisions=1"),
        ("from this revision", &format!("revision={revision} lost_revisions=4")),
    ] {
        let is_it = |line: &String| line.contains(start) && line.ends_with(end);
        assert!(warnings.iter().any(is_it), "{start} {end}: {warnings:#?}");
    }
    cluster.joined(3).await;
    assert_eq!(local(cluster.store(3)).await, Ok((revision, 6)));
    assert_eq!(write(&cluster, 3, 1).await, revision + 3);

    // The cluster grows again, and every group goes on without the survivor.
    cluster.forces_new_cluster = false;
    cluster.restart(3).await;
    for id in [4, 5] {
        // Wait long enough for the other members to count as healthy.
        sleep(Duration::from_secs(6)).await;
        assert_eq!(cluster.add(false).await, Ok(id));
        cluster.join_and_serve(id).await;
    }
    cluster.kill(3).await;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(write(&cluster, 4, 3).await, revision + 12);
    assert_eq!(local(cluster.store(4)).await, Ok((revision + 12, 9)));
}

#[tokio::test(start_paused = true)]
async fn a_member_that_never_heard_a_leader_serves_no_empty_store() {
    let mut cluster = Cluster::new(3);
    cluster.open(1).await;
    sleep(Duration::from_secs(10)).await;
    assert_eq!(local(cluster.store(1)).await, Err(Error::NoLeader));
    assert_eq!(cluster.store(1).whole_read().await.map(drop), Err(Error::NoLeader));
    assert_eq!(cluster.store(1).flush().await, Err(Error::NoLeader));
}

#[tokio::test(start_paused = true)]
async fn a_member_serves_only_what_it_has_synced() {
    let cluster = Cluster::start(3).await;
    let [leader, slow, _] = cluster.roles().await;
    let before = write(&cluster, slow, 1).await;
    cluster.server(slow).syncs.send_replace(false);
    let after = write(&cluster, leader, 1).await;
    sleep(Duration::from_millis(500)).await;
    assert_eq!(cluster.store(slow).revision(), before, "a power cut would take it back");
    cluster.server(slow).syncs.send_replace(true);
    eventually("it catches up", || cluster.store(slow).revision() == after).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_disk_stalls_hands_over() {
    let cluster = Cluster::start(3).await;
    let [leader, follower, _] = cluster.roles().await;
    cluster.server(leader).syncs.send_replace(false);
    let _ = timeout(Duration::from_millis(100), cluster.store(follower).put(put("stuck", "v"))).await;
    eventually("another member leads", || cluster.store(follower).leader().is_some_and(|now| now != leader))
        .await;
    write(&cluster, follower, 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_on_an_older_copy_catches_up_once_the_others_confirm_the_leader() {
    for groups in [1, 3] {
        let mut cluster = cluster_of(groups).await;
        let [leader, reverted, other] = cluster.roles().await;
        write(&cluster, reverted, 1).await;
        let copy = cluster.disk(reverted).crash(1);
        let revision = write(&cluster, reverted, 7).await;
        sleep(Duration::from_millis(500)).await;
        cluster.kill(reverted).await;
        cluster.disks[slot(reverted)] = copy;
        if groups == 1 {
            // The reverted member may have forgotten its vote for the other follower.
            cluster.network.cut(other, true);
        }
        cluster.open(reverted).await;
        if groups == 1 {
            let written = cluster.store(leader).put(put("a0", "with the reverted member's help")).await;
            assert_eq!(written.map(drop), Err(Error::Timeout));
            cluster.network.cut(other, false);
        }
        cluster.joined(reverted).await;
        eventually("it catches up", || cluster.store(reverted).revision() >= revision).await;
        assert_eq!(local(cluster.store(reverted)).await.expect("read").1, 21, "{groups} groups");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn one_full_disk_stops_only_its_own_member() {
    for (groups, is_leader) in [(1, false), (1, true), (3, false), (3, true)] {
        let (cluster, why) = (cluster_of(groups).await, format!("{groups} groups, leader {is_leader}"));
        let [leader, follower, other] = cluster.roles().await;
        let full = if is_leader { leader } else { follower };
        write(&cluster, other, 1).await;
        cluster.disk(full).set_room(0);
        timeout(DEADLINE, cluster.store(full).until_available(false)).await.expect(&why);
        sleep(Duration::from_millis(100)).await;
        let value = "v".repeat(4_000);
        for n in 0..100 {
            cluster.server(other).put(&format!("{}{n}", KEYS[n % 3]), &value).await;
            sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(cluster.store(other).alarms(), [], "{why}");
        assert_eq!(cluster.store(full).put(put("a", "v")).await.map(drop), Err(Error::DiskFull), "{why}");
        assert_eq!(cluster.store(full).linearizable_barrier().await, Err(Error::DiskFull), "{why}");
        cluster.disk(full).set_room(1 << 30);
        timeout(DEADLINE, cluster.store(full).until_available(true)).await.expect(&why);
        let revision = cluster.store(other).revision();
        eventually(&why, || cluster.store(full).revision() == revision).await;
        write(&cluster, full, 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_member_that_the_majority_needs_raises_the_alarm_and_commits_deletions() {
    let mut cluster = Cluster::start(3).await;
    let [leader, full, other] = cluster.roles().await;
    write(&cluster, full, 1).await;
    cluster.disk(full).set_room(0);
    timeout(DEADLINE, cluster.store(full).until_available(false)).await.expect("it withdraws");
    cluster.kill(other).await;
    eventually("the alarm", || !cluster.store(leader).alarms().is_empty()).await;
    assert_eq!(cluster.store(leader).put(put("a", "v")).await.map(drop), Err(Error::NoSpace));
    cluster.server(leader).delete("a0").await;
    cluster.open(other).await;
    eventually("the alarm ends", || cluster.store(leader).alarms().is_empty()).await;
    write(&cluster, leader, 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_was_full_only_during_a_partition_raises_no_alarm() {
    let cluster = Cluster::start(3).await;
    let [leader, full, _] = cluster.roles().await;
    write(&cluster, full, 1).await;
    cluster.network.cut(full, true);
    cluster.disk(full).set_room(0);
    // By then the member has given up on its peers' reports, and has requested the alarm.
    sleep(Duration::from_secs(5)).await;
    cluster.disk(full).set_room(1 << 30);
    eventually("it has space", || !cluster.store(full).engine().is_short_of_space()).await;
    cluster.network.cut(full, false);
    for _ in 0..10 {
        sleep(Duration::from_secs(1)).await;
        assert_eq!(cluster.store(leader).alarms(), []);
    }
}

#[tokio::test(start_paused = true)]
async fn a_needed_member_survives_a_backlog_beyond_its_reserve() {
    for groups in [1, 3] {
        let mut cluster = cluster_of(groups).await;
        let [leader, full, other] = cluster.roles().await;
        write(&cluster, full, 1).await;
        cluster.disk(full).set_room(0);
        timeout(DEADLINE, cluster.store(full).until_available(false)).await.expect("it withdraws");
        sleep(Duration::from_secs(2)).await;
        cluster.server(leader).fill(KEYS.iter().cycle().take(30), &"v".repeat(20_000)).await;
        cluster.kill(other).await;
        timeout(DEADLINE, cluster.store(full).until_available(true)).await.expect("it is needed");
        sleep(Duration::from_secs(5)).await;
        assert!(cluster.store(full).engine().log().poisoned().is_none(), "{groups} groups");
        let revision = cluster.store(leader).revision();
        assert!(cluster.store(full).revision() < revision, "the backlog does not fit");
        cluster.disk(full).set_room(1 << 30);
        eventually("it catches up", || cluster.store(full).revision() == revision).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_survives_pipelined_appends_that_fit_only_one_at_a_time() {
    for groups in [1, 3] {
        let mut cluster = cluster_of(groups).await;
        // Only the log writes, as in a small store with the default sizes.
        cluster.options.log.segment_bytes = 8 << 20;
        cluster.options.memtable_bytes_max = 8 << 20;
        cluster.options.log_bytes_max_since_flush = 64 << 20;
        for id in 1..=3 {
            cluster.kill(id).await;
            cluster.open(id).await;
        }
        let [leader, full, other] = cluster.roles().await;
        write(&cluster, full, 1).await;
        cluster.disk(full).set_room(0);
        timeout(DEADLINE, cluster.store(full).until_available(false)).await.expect("it withdraws");
        sleep(Duration::from_secs(2)).await;
        cluster.server(leader).fill(KEYS.iter().cycle().take(120), &"v".repeat(40_000)).await;
        cluster.kill(other).await;
        // An append carries up to 1 MiB. After the first, several arrive during one sync.
        cluster.server(full).sync_time.send_replace(Duration::from_millis(20));
        cluster.disk(full).set_room(2560 << 10);
        sleep(Duration::from_secs(10)).await;
        let failure = cluster.store(full).engine().log().poisoned();
        assert!(failure.is_none(), "{groups} groups: {failure:?}");
        let revision = cluster.store(leader).revision();
        assert!(cluster.store(full).revision() < revision, "the backlog does not fit");
        cluster.disk(full).set_room(1 << 30);
        eventually("it catches up", || cluster.store(full).revision() == revision).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_member_is_left_behind_only_while_a_majority_serves_without_it() {
    const SOON: Duration = Duration::from_secs(5);
    for (groups, is_full) in [(1, true), (1, false), (3, true), (3, false)] {
        let why = format!("{groups} groups, full: {is_full}");
        let mut cluster = cluster_of(groups).await;
        let [leader, faulty, other] = cluster.roles().await;
        let store = cluster.store(faulty).clone();
        write(&cluster, leader, 1).await;
        timeout(SOON, store.until_left_behind()).await.expect_err(&why);
        if is_full {
            cluster.disk(faulty).set_room(0);
        } else {
            cluster.server(faulty).syncs.send_replace(false);
        }
        cluster.server(leader).grant(7, 600).await;
        timeout(SOON, store.until_left_behind()).await.expect(&why);
        timeout(SOON, store.until_back()).await.expect_err(&why);
        timeout(SOON, cluster.store(other).until_left_behind()).await.expect_err(&why);
        for lost in [other, leader] {
            cluster.kill(lost).await;
            timeout(SOON, store.until_back()).await.expect(&why);
            timeout(SOON, store.until_left_behind()).await.expect_err(&why);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_leader_is_left_behind_only_after_it_could_hand_over() {
    let cluster = cluster_of(1).await;
    let leader = cluster.leader().await;
    let store = cluster.store(leader);
    let mut left_behind = std::pin::pin!(store.until_left_behind());
    // The stall begins just before a check.
    timeout(Duration::from_millis(900), &mut left_behind).await.expect_err("it is healthy");
    cluster.server(leader).syncs.send_replace(false);
    let put = store.put(put("k", "v"));
    let hiccup = timeout(Duration::from_millis(2900), &mut left_behind);
    let (_, hiccup) = tokio::join!(timeout(Duration::from_secs(1), put), hiccup);
    hiccup.expect_err("a hiccup");
    timeout(Duration::from_secs(2), left_behind).await.expect("a lasting stall");
}

#[tokio::test(start_paused = true)]
async fn a_sole_member_with_a_full_disk_is_not_left_behind() {
    let cluster = Cluster::start(1).await;
    write(&cluster, 1, 1).await;
    cluster.disk(1).set_room(0);
    timeout(DEADLINE, cluster.store(1).until_left_behind()).await.expect_err("no other member serves");
    cluster.server(1).delete("a0").await;
}

#[tokio::test(start_paused = true)]
async fn a_full_member_does_not_make_its_set_look_leaderless() {
    let cluster = crate::sets::six().await;
    cluster.disk(4).set_room(0);
    timeout(DEADLINE, cluster.store(4).until_available(false)).await.expect("it withdraws");
    sleep(Duration::from_secs(3)).await;
    cluster.server(1).put("z", "v").await;
    for member in 1..=3 {
        let set = &cluster.store(member).sets().await.expect("listed").answer.sets[1];
        assert!(set.responded && !set.lacks_leader, "member {member}: {set:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_stale_survivor_of_a_set_is_left_behind() {
    let mut cluster = crate::sets::six().await;
    cluster.kill(4).await;
    crate::sets::until("set 1 commits", async || cluster.store(1).put(put("z", "missed")).await.is_ok())
        .await;
    cluster.kill_all([5, 6]).await;
    cluster.open(4).await;
    timeout(DEADLINE, cluster.store(4).until_left_behind())
        .await
        .expect("it cannot apply the cut of that put");
}
