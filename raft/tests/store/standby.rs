//! A standby beside three voters: whatever happens to it, they go on as without it, and it catches up.

use std::time::Duration;

use engine::disk::Disk as _;
use raft::request::{MemberChange, Put, Range};
use tokio::time::{Instant, sleep, timeout};

use crate::harness::cluster::{Cluster, member, slot};
use crate::harness::division::{spread, three, to};
use crate::harness::{put, range};
use crate::sets::{move_range, refusal, set, six, until};

const SECOND: Duration = Duration::from_secs(1);
/// The log retained for absent members: about three segments.
const KEPT_BYTES: u64 = 200_000;

/// Starts a standby of `set`, 60 ms away.
async fn add_standby(cluster: &mut Cluster, set: u32) -> u64 {
    // For the strict reconfiguration check.
    sleep(7 * SECOND).await;
    let standby = cluster.add_standby(set).await.expect("added");
    cluster.network.delay(standby, Duration::from_millis(30));
    cluster.join_and_serve(standby).await;
    standby
}

/// Three voters that lead one group each, and their standby.
async fn with_standby() -> (Cluster, u64) {
    let mut cluster = Cluster::divided(3, &three());
    cluster.kept_log_bytes = KEPT_BYTES;
    let mut cluster = cluster.started().await;
    let standby = add_standby(&mut cluster, 0).await;
    spread(&cluster).await;
    // Until then, a failure of the standby counts as part of its catch-up, for which the voters hold their logs.
    sleep(11 * SECOND).await;
    follows(&cluster, standby).await;
    (cluster, standby)
}

/// Checks that the standby gets a new write to each group, and then has the same keys as a voter.
async fn follows(cluster: &Cluster, standby: u64) {
    for key in ["a", "b", "c"] {
        let revision = cluster.server(1).put(key, "v").await;
        until("the standby follows", async || cluster.store(standby).revision() >= revision).await;
    }
    let all = || Range { serializable: true, ..range("a", "z") };
    let found = cluster.store(standby).range(all()).await.expect("read");
    assert_eq!(found, cluster.store(1).range(all()).await.expect("read"));
}

/// Writes and compacts 160 kB in each of 24 rounds. No put may take as long as a round trip to the standby, no
/// leader may change, and the voters' disks must stay flat.
async fn voters_are_unaffected(cluster: &Cluster) {
    let (terms_before, mut most_bytes) = (cluster.terms(1), [0; 2]);
    for round in 0..24 {
        for n in 0..10 {
            let began = Instant::now();
            cluster.server(1).put(["a", "b", "c"][n % 3], &"v".repeat(16_000)).await;
            assert!(began.elapsed() < Duration::from_millis(60), "round {round}: {:?}", began.elapsed());
        }
        cluster.store(1).compact(cluster.store(1).revision()).await.expect("compacted");
        sleep(2 * SECOND).await;
        for disk in &cluster.disks[..3] {
            most_bytes[round / 12] = disk.used_bytes().expect("listed").max(most_bytes[round / 12]);
        }
    }
    assert!(most_bytes[1] <= most_bytes[0] + 2 * KEPT_BYTES, "after 1.9 MB more: {most_bytes:?}");
    assert_eq!((cluster.terms(1), cluster.store(1).alarms()), (terms_before, Vec::new()));
}

/// Replaces the store of a standby that finds itself too far behind, as the server does.
async fn reinstalls(cluster: &mut Cluster, standby: u64) {
    cluster.give_up(standby).await;
    cluster.join(standby).await;
    follows(cluster, standby).await;
}

#[tokio::test(start_paused = true)]
async fn it_takes_no_learners_slot_and_is_not_promoted() {
    let (mut cluster, standby) = with_standby().await;
    let promoted = cluster.store(2).member_change(MemberChange::Promote(standby)).await;
    assert!(refusal(promoted).contains("is a standby"));
    cluster.kill(standby).await;

    let learner = cluster.add(true).await.expect("the slot is free");
    assert_eq!(cluster.add(true).await, Err(raft::Error::TooManyLearners));
    cluster.add_standby(0).await.expect("it needs no slot");
    assert!(refusal(cluster.add_standby(0).await).contains("at most 2 standbys"));
    cluster.join(learner).await;
    let promote = || cluster.store(1).member_change(MemberChange::Promote(learner));
    until("the learner is promoted", async || promote().await.is_ok()).await;
    cluster.store(1).member_change(MemberChange::Remove(3)).await.expect("removed");
    cluster.decided_by(&[1, 2, learner]).await;
    cluster.open(standby).await;
    follows(&cluster, standby).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_stalled_standby_that_answers_heartbeats_fills_no_disk() {
    let (mut cluster, standby) = with_standby().await;
    cluster.server(standby).syncs.send_replace(false);
    voters_are_unaffected(&cluster).await;
    cluster.server(standby).syncs.send_replace(true);
    reinstalls(&mut cluster, standby).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_full_standby_raises_no_alarm() {
    let (mut cluster, standby) = with_standby().await;
    cluster.kill(standby).await;
    cluster.quotas.insert(standby, 1);
    cluster.open(standby).await;
    follows(&cluster, standby).await;
    sleep(5 * SECOND).await;
    assert_eq!(cluster.store(1).alarms(), [], "it is over its quota");

    cluster.disks[slot(standby)].set_room(0);
    voters_are_unaffected(&cluster).await;
    cluster.disks[slot(standby)].set_room(1 << 30);
    reinstalls(&mut cluster, standby).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_standby_that_one_voter_cannot_reach_moves_no_leader() {
    let (cluster, standby) = with_standby().await;
    cluster.network.separate(2, &[standby], true);
    voters_are_unaffected(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn groups_come_and_go_while_it_is_down() {
    let (mut cluster, standby) = with_standby().await;
    cluster.kill(standby).await;
    sleep(3 * SECOND).await;
    let store = cluster.store(1);
    let group = store.group_add().await.expect("added");
    store.range_change(to("b", group)).await.expect("moved");
    cluster.server(1).put("b-missed", "v").await;
    timeout(60 * SECOND, store.group_retire(group)).await.expect("in time").expect("retired");
    cluster.open(standby).await;
    reinstalls(&mut cluster, standby).await;
}

#[tokio::test(start_paused = true)]
async fn the_lag_is_the_time_since_it_had_every_write() {
    let (mut cluster, standby) = with_standby().await;
    let lag = |cluster: &Cluster, at| cluster.store(at).standby_lags()[&standby].as_secs_f64().round();
    sleep(10 * SECOND).await;
    assert_eq!([1, 2, standby].map(|at| lag(&cluster, at)), [0.0; 3], "an idle cluster");

    cluster.server(standby).syncs.send_replace(false);
    for _ in 0..5 {
        cluster.server(1).put("b", "v").await;
        sleep(SECOND).await;
    }
    assert_eq!([1, 2, standby].map(|at| lag(&cluster, at)), [5.0; 3], "a stalled disk");
    cluster.server(standby).syncs.send_replace(true);
    until("it has caught up", async || lag(&cluster, 2) < 1.0).await;

    cluster.kill(standby).await;
    sleep(10 * SECOND).await;
    assert!((9.0..=11.0).contains(&lag(&cluster, 2)), "it is down, and nothing is written");
    cluster.store(1).member_change(MemberChange::Remove(standby)).await.expect("removed");
    until("it has no lag", async || cluster.store(2).standby_lags().is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn a_set_does_not_count_its_standby() {
    let mut cluster = six().await;
    add_standby(&mut cluster, 0).await;
    cluster.quotas.insert(member(8).into_standby().id, 1);
    let standby = add_standby(&mut cluster, 1).await;
    let status = set(&cluster, 1).await;
    assert_eq!((status.members, status.standbys), (vec![4, 5, 6], vec![standby]));

    cluster.server(1).put("a", "v").await;
    move_range(&cluster, "a", 2).await;
    assert_eq!(set(&cluster, 0).await.ranges, 0, "the standby's quota does not limit a move");
    follows(&cluster, standby).await;

    cluster.store(1).member_change(MemberChange::Remove(6)).await.expect("removed");
    let new = cluster.add(false).await.expect("set 1 lacks a member");
    until("it is in set 1", async || set(&cluster, 1).await.members == [4, 5, new]).await;
}

#[tokio::test(start_paused = true)]
async fn a_lease_outlasts_its_absence_and_expires_after_the_site_is_lost() {
    let (mut cluster, standby) = with_standby().await;
    cluster.server(1).grant(7, 5).await;
    cluster.store(1).put(Put { lease: 7, ..put("a-lock", "held") }).await.expect("put");
    cluster.kill(standby).await;
    for second in 0..25 {
        if second == 20 {
            cluster.open(standby).await;
        }
        cluster.store(1).lease_keep_alive(7).await.expect("renewed");
        sleep(SECOND).await;
    }
    follows(&cluster, standby).await;
    cluster.kill_all([1, 2, 3, standby]).await;
    cluster.forces_new_cluster = true;
    cluster.serve(standby).await;
    assert!(cluster.server(standby).get("a-lock", 0).await.is_some());
    until("the lease expires", async || cluster.server(standby).get("a-lock", 0).await.is_none()).await;
}
