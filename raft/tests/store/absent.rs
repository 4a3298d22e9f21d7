//! Members of a cluster with three groups that are absent for longer than the log is kept for them.

use std::time::Duration;

use engine::disk::Disk as _;
use tokio::time::{sleep, timeout};

use crate::harness::cluster::Cluster;
use crate::harness::division::{spread, three};
use crate::harness::{eventually, put, range};

/// The log retained for absent members: about three segments.
const KEPT_BYTES: u64 = 200_000;
const UNLIMITED: u64 = u64::MAX;
const DEADLINE: Duration = Duration::from_secs(60);

/// Starts three members. As a leader, each retains its `kept_bytes` of log for the others. Member `g + 1`
/// leads group `g`.
async fn start(kept_bytes: [u64; 3]) -> Cluster {
    let mut cluster = Cluster::divided(3, &three());
    for (id, kept) in (1..).zip(kept_bytes) {
        cluster.kept_log_bytes = kept;
        cluster.open(id).await;
    }
    for id in 1..=3 {
        cluster.joined(id).await;
    }
    spread(&cluster).await;
    cluster
}

/// Takes member 3 down, once its group is led by `successor`.
async fn lose_third(cluster: &mut Cluster, successor: u64) {
    cluster.store(1).group_lead(2, successor).await.expect("it is a voter");
    eventually("group 2 has another leader", || {
        cluster.store(3).groups().expect("they are known")[2].leader == successor
    })
    .await;
    cluster.server(3).put("c-old", "v").await;
    cluster.kill(3).await;
}

/// Overwrites ten keys under each prefix with 160 kB in all, compacts, and lets the leaders raise the log
/// floors.
async fn load(cluster: &Cluster, prefixes: &[&str]) {
    for n in 0..40 {
        let key = format!("{}{}", prefixes[n % prefixes.len()], n % 10);
        cluster.server(1).put(&key, &"v".repeat(4_000)).await;
    }
    cluster.store(1).compact(cluster.store(1).revision()).await.expect("compacted");
    sleep(Duration::from_secs(2)).await;
}

/// Raft index of the last purged entry and of the last entry of each group, on a member.
fn bounds(cluster: &Cluster, id: u64) -> [(u64, u64); 3] {
    let log = cluster.store(id).engine().log();
    [0, 1, 2].map(|group| log.bounds(group).map(|it| (it.purged.1, it.last.1)).expect("it has the group"))
}

/// For each group, whether member 1 has purged an entry after those in `had`.
fn is_purged_past(cluster: &Cluster, had: [(u64, u64); 3]) -> [bool; 3] {
    [0, 1, 2].map(|group| bounds(cluster, 1)[group].0 > had[group].1)
}

/// Lets member 3 start on its new store; it must then have what member 1 has, and form a quorum with it in
/// every group.
async fn comes_back(cluster: &mut Cluster) {
    cluster.serve(3).await;
    if cluster.servers[1].is_some() {
        cluster.kill(2).await;
    }
    for key in ["a-new", "b-new", "c-new"] {
        let written = async { while cluster.store(3).put(put(key, "v")).await.is_err() {} };
        timeout(DEADLINE, written).await.expect("the group has a quorum");
    }
    let all = || range("a", "z");
    let found = cluster.store(3).range(all()).await.expect("read");
    assert_eq!(found, cluster.store(1).range(all()).await.expect("read"));
    assert_eq!(cluster.disks[2].file_bytes("REBUILD"), None);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn the_others_disks_stay_flat_while_a_member_is_absent_and_it_comes_back() {
    let mut cluster = start([KEPT_BYTES; 3]).await;
    // Group 2 elects another leader and is idle then: its few entries must not hold a segment for ever.
    let had = bounds(&cluster, 3);
    cluster.kill(3).await;
    let mut most_bytes = [0; 2];
    for round in 0..24 {
        load(&cluster, [&["a"][..], &["b"], &["a", "b"]][round % 3]).await;
        for id in [1, 2] {
            let held = cluster.store(id).status().log_held_bytes;
            assert!(held <= KEPT_BYTES * 3 / 2, "member {id} holds {held} bytes in round {round}");
            let half = &mut most_bytes[round / 12];
            *half = cluster.disk(id).used_bytes().expect("listed").max(*half);
        }
    }
    assert!(most_bytes[1] <= most_bytes[0] + KEPT_BYTES, "after 1.9 MB more: {most_bytes:?}");
    assert_eq!(is_purged_past(&cluster, had), [true; 3]);
    cluster.open(3).await;
    cluster.give_up(3).await;
    cluster.copy_to(3).await;
    comes_back(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn an_installed_store_is_kept_although_the_leaders_have_flushed_since() {
    let mut cluster = start([KEPT_BYTES; 3]).await;
    lose_third(&mut cluster, 1).await;
    for _ in 0..4 {
        load(&cluster, &["a", "b", "c"]).await;
    }
    cluster.open(3).await;
    cluster.give_up(3).await;
    cluster.copy_to(3).await;
    load(&cluster, &["a", "b", "c"]).await;
    comes_back(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_waits_at_a_cut_of_purged_entries_gets_a_new_store() {
    let mut cluster = start([UNLIMITED, KEPT_BYTES, KEPT_BYTES]).await;
    let had = bounds(&cluster, 3);
    lose_third(&mut cluster, 1).await;
    for _ in 0..4 {
        load(&cluster, &["a", "b", "c"]).await;
    }
    assert!(bounds(&cluster, 1)[1].0 > had[1].1, "group 1 is purged past it");
    // Member 3 gets the other two logs before it hears from the leader of group 1.
    cluster.network.hold(2, 3, true);
    cluster.open(3).await;
    let ends = bounds(&cluster, 1);
    eventually("it has the home log", || bounds(&cluster, 3)[0].1 >= ends[0].1).await;
    assert!(cluster.store(3).revision() < cluster.store(1).revision(), "it waits at a cut");
    cluster.network.hold(2, 3, false);
    cluster.give_up(3).await;
    cluster.copy_to(3).await;
    comes_back(&mut cluster).await;
}

/// Member 3 has given up its store for being behind in the home group. Only it and member 2 have the
/// committed write of `b-last`. All members are down.
async fn behind_at_home_and_ahead_in_group_1() -> Cluster {
    let mut cluster = start([KEPT_BYTES, UNLIMITED, KEPT_BYTES]).await;
    lose_third(&mut cluster, 2).await;
    for _ in 0..4 {
        load(&cluster, &["a", "b"]).await;
    }
    cluster.network.hold(1, 3, true);
    cluster.open(3).await;
    assert_eq!(is_purged_past(&cluster, bounds(&cluster, 3)), [true, false, false]);
    eventually("it has group 1's log", || bounds(&cluster, 3)[1].1 == bounds(&cluster, 2)[1].1).await;
    cluster.kill(1).await;
    cluster.network.hold(1, 3, false);
    let before = bounds(&cluster, 3)[1].1;
    let written = timeout(Duration::from_millis(100), cluster.store(2).put(put("b-last", "v"))).await;
    assert!(written.is_err(), "the home group has no leader to give it a revision");
    assert!(bounds(&cluster, 3)[1].1 > before, "it has acknowledged the entry");
    // Member 2 becomes the home leader, and cannot send what it lacks.
    cluster.give_up(3).await;
    cluster.kill(2).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn a_committed_entry_survives_a_new_store_and_the_loss_of_its_other_copy() {
    let mut cluster = behind_at_home_and_ahead_in_group_1().await;
    // An attempt without any peer ends in a power cut.
    assert!(timeout(Duration::from_secs(5), cluster.copy_to(3)).await.is_err());
    cluster.disks[2] = cluster.disks[2].crash(1);
    cluster.open(1).await;
    timeout(DEADLINE, cluster.copy_to(3)).await.expect("member 1 has all that was not kept");
    cluster.disks[2] = cluster.disks[2].crash(2);
    assert!(raft::unfinished(&cluster.disks[2]).expect("read").is_none());
    comes_back(&mut cluster).await;
    assert!(cluster.server(1).get("b-last", 0).await.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_member_waits_for_a_corrupt_entry_that_it_has_acknowledged() {
    let mut cluster = behind_at_home_and_ahead_in_group_1().await;
    assert_eq!(crate::repair::rot(&cluster, 3, b"b-last", ".seg"), 1);
    cluster.open(1).await;
    assert!(timeout(Duration::from_secs(5), cluster.copy_to(3)).await.is_err(), "member 1 lacks an entry");
    cluster.open(2).await;
    timeout(DEADLINE, cluster.copy_to(3)).await.expect("the others have applied it");
    comes_back(&mut cluster).await;
    assert!(cluster.server(3).get("b-last", 0).await.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_member_keeps_the_entries_below_the_floor_that_it_has_not_flushed() {
    let mut cluster = start([UNLIMITED; 3]).await;
    cluster.server(3).upkeep.send_replace(false);
    let had = bounds(&cluster, 3);
    for _ in 0..2 {
        load(&cluster, &["a", "b"]).await;
    }
    assert_eq!(is_purged_past(&cluster, had)[..2], [true; 2], "the floors have risen");
    for ((purged, _), (_, last)) in bounds(&cluster, 3).into_iter().zip(had) {
        assert!(purged <= last, "it has purged entry {purged}, and flushed at most {last}");
    }
    cluster.restart(3).await;
    assert_eq!(cluster.server(3).get("b1", 0).await.expect("replayed").version, 8);
}
