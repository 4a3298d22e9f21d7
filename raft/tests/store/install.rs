//! Members that were down for longer than the log is retained: when the log is purged, and how they install a
//! snapshot.

use std::time::Duration;

use engine::Engine;
use engine::disk::Disk as _;
use futures_util::{StreamExt as _, stream};
use raft::MemberRules;
use raft::auth::AuthChange;

use crate::harness::cluster::Cluster;
use crate::harness::logs::warnings_of;
use crate::harness::{events, next, poll, range, small, watch, watching};

/// The log retained for absent members: about three segments.
pub(crate) const KEPT_BYTES: u64 = 200_000;

async fn start(members: u64) -> Cluster {
    let mut cluster = Cluster::new(members);
    cluster.kept_log_bytes = KEPT_BYTES;
    cluster.started().await
}

/// Writes `n` values of 1 kB and compacts, so that the running members no longer need the log.
pub(crate) async fn write(cluster: &Cluster, at: u64, n: u64) {
    // Concurrent puts share a log entry, so they fill the log with fewer rounds of raft.
    let put = |n: u64| async move {
        cluster.server(at).put(&format!("k{:02}", n % 50), &"v".repeat(1_000)).await;
    };
    stream::iter(0..n).for_each_concurrent(10, put).await;
    cluster.store(at).compact(cluster.store(at).revision()).await.expect("compacted");
    // More writes, to trigger flushes.
    cluster.server(at).fill((0..100).map(|n| format!("l{n:02}")), &"v".repeat(1_000)).await;
}

/// Opens the engine that a member has installed but not yet started on.
fn copied(cluster: &Cluster, id: u64) -> Engine {
    let disk = cluster.disk(id).clone();
    Engine::open(std::sync::Arc::new(disk), small()).expect("it is whole").engine
}

/// Waits until the leader no longer retains the log for an absent member.
pub(crate) async fn forgotten(cluster: &Cluster) {
    let leader = cluster.leader().await;
    poll(20, 20, async || cluster.store(leader).status(), |status| status.log_held_bytes < KEPT_BYTES).await;
}

/// Three members, their leader, and a stopped one that has given up its store for being too far behind.
pub(crate) async fn left_behind() -> (Cluster, u64, u64) {
    let mut cluster = start(3).await;
    let [leader, away, _] = cluster.roles().await;
    cluster.kill(away).await;
    write(&cluster, leader, 400).await;
    forgotten(&cluster).await;
    cluster.open(away).await;
    cluster.give_up(away).await;
    (cluster, leader, away)
}

#[tokio::test(start_paused = true)]
async fn a_member_that_was_away_for_too_long_gets_a_new_store() {
    let mut cluster = start(3).await;
    let [leader, other, away] = cluster.roles().await;
    cluster.server(leader).put("old", "1").await;
    cluster
        .server(leader)
        .set_policy(serde_json::json!({"quotas": [{"prefix": "l", "hard_keys": 100}]}))
        .await;
    let vote = cluster.store(away).engine().log().vote(0);
    assert!(vote.is_some());
    cluster.kill(away).await;
    write(&cluster, leader, 1_000).await;
    forgotten(&cluster).await;

    cluster.open(away).await;
    cluster.give_up(away).await;
    cluster.copy_to(away).await;
    let engine = copied(&cluster, away);
    assert_eq!(engine.log().vote(0), vote, "it keeps its word");
    drop(engine);

    cluster.serve(away).await;
    let all = || range("a", "z");
    let got = cluster.store(away).range(all()).await.expect("read");
    assert_eq!(got, cluster.store(leader).range(all()).await.expect("read"));
    assert_eq!(got.answer.count, 151);
    // The returned member's history goes as far back as that of the others.
    let start_revision = cluster.store(leader).status().compacted + 1;
    let mut stream = watching(cluster.store(away), watch("l00", "", start_revision)).await;
    assert!(events(&next(&mut stream).await)[0].starts_with("put l00="));
    assert_eq!(cluster.store(away).policy(), cluster.store(leader).policy());
    // The member counts towards the quorum again.
    cluster.kill(other).await;
    let revision = cluster.server(leader).put("new", "2").await;
    assert_eq!(cluster.server(away).get("new", 0).await.expect("there").mod_revision, revision);
}

/// The log then contains changes to users that the new member has never seen created.
#[tokio::test(start_paused = true)]
async fn users_that_are_older_than_the_history_keep_nobody_out() {
    let mut cluster = start(3).await;
    let leader = cluster.leader().await;
    let change = async |cluster: &Cluster, change| {
        cluster.store(leader).auth_change(change).await.expect("changed");
    };
    change(&cluster, AuthChange::AddUser { name: "ann".to_owned(), password: None }).await;
    change(&cluster, AuthChange::AddRole { name: "reader".to_owned() }).await;
    write(&cluster, leader, 400).await;
    change(&cluster, AuthChange::GrantRole { user: "ann".to_owned(), role: "reader".to_owned() }).await;
    // Wait until the members count as healthy.
    tokio::time::sleep(Duration::from_secs(6)).await;
    let added = cluster.add(false).await.expect("added");
    tokio::time::timeout(Duration::from_secs(60), cluster.join(added)).await.expect("it gets a store");
    cluster.joined(added).await;
    assert_eq!(cluster.store(added).user_roles("ann").await.expect("known").answer, ["reader"]);
}

/// Bugs in other systems: a member campaigned while it waited, and then rejected the snapshot for ever for
/// its older term (nebula#1769); the remains of the old log were trusted after the install
/// (RedisLabs/raft#49).
#[tokio::test(start_paused = true)]
async fn who_waits_for_a_store_raises_no_term_and_keeps_no_log() {
    let mut cluster = start(3).await;
    let [leader, away, _] = cluster.roles().await;
    cluster.server(leader).put("old", "1").await;
    let term = cluster.store(leader).status().raft_term;
    cluster.kill(away).await;
    write(&cluster, leader, 400).await;
    forgotten(&cluster).await;
    // Isolate the member for many election timeouts.
    cluster.network.cut(away, true);
    cluster.open(away).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    let old = cluster.store(away).engine().log().bounds(0).expect("a log").last;
    cluster.network.cut(away, false);
    cluster.give_up(away).await;
    cluster.join_and_serve(away).await;
    assert_eq!(cluster.store(leader).status().raft_term, term);
    let log = cluster.store(away).engine().log();
    assert!(log.bounds(0).expect("a log").purged.1 >= old.1, "it begins behind the end of the old one");
    assert_eq!(log.entries(0, old.1, old.1 + 1, 1).expect("read"), []);
}

#[tokio::test(start_paused = true)]
async fn one_that_restarts_is_not_given_up_for_another() {
    let mut cluster = start(5).await;
    let leader = cluster.leader().await;
    let [lost, restarts] = [leader % 5 + 1, (leader + 1) % 5 + 1];
    cluster.kill(lost).await;
    write(&cluster, leader, 400).await;
    cluster.kill(restarts).await;
    write(&cluster, leader, 50).await;
    forgotten(&cluster).await;
    cluster.serve(restarts).await;
    assert_eq!(cluster.server(restarts).get("l00", 0).await.expect("there").value.len(), 1_000);
    cluster.open(lost).await;
    cluster.give_up(lost).await;
    cluster.join_and_serve(lost).await;
}

#[tokio::test(start_paused = true)]
async fn an_install_waits_for_space() {
    let (mut cluster, _, away) = left_behind().await;
    let disk = cluster.disk(away).clone();
    disk.set_free_bytes(Some(100_000));
    let copied = tokio::time::timeout(Duration::from_secs(30), cluster.copy_to(away)).await;
    assert!(copied.is_err(), "it does not fit");
    disk.set_free_bytes(None);
    cluster.join_and_serve(away).await;
    assert_eq!(cluster.server(away).get("l99", 0).await.expect("there").value.len(), 1_000);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_copy_starts_over_at_once_after_its_sources_were_silent_for_long() {
    let mut cluster = start(2).await;
    cluster.server(1).fill((0..60).map(|n| format!("/secrets/{n}")), &"v".repeat(300_000)).await;
    tokio::time::sleep(Duration::from_secs(6)).await;
    let added = cluster.add(false).await.expect("added");
    // Otherwise all responses in flight could arrive before the silence.
    cluster.network.throttle(added, Some(1_000_000));
    let silence = async {
        while cluster.disk(added).used_bytes().expect("listed") < 9_000_000 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        (1..=2).for_each(|peer| cluster.network.hold(peer, added, true));
        // Longer than the sources keep their holds, which a copy notices at the end of a period.
        tokio::time::sleep(Duration::from_secs(100)).await;
        cluster.network.throttle(added, None);
        (1..=2).for_each(|peer| cluster.network.hold(peer, added, false));
    };
    let warnings = warnings_of(async {
        let copy = tokio::time::timeout(Duration::from_secs(116), cluster.copy_to(added));
        tokio::join!(copy, silence).0.expect("it completes");
    });
    // Missing data is an error, and costs a pause.
    let warnings = warnings.await;
    assert!(warnings.iter().any(|line| line.contains("a peer stopped responding")), "{warnings:?}");
}

#[tokio::test(start_paused = true)]
async fn a_complete_image_outlasts_a_crash_a_force_and_its_sources() {
    let (mut cluster, _, away) = left_behind().await;
    let disk = cluster.disk(away).clone();
    let until_marked = async {
        while !String::from_utf8_lossy(&disk.file_bytes("REBUILD").expect("marked"))
            .contains(r#""has_image":true"#)
        {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        biased;
        () = cluster.copy_to(away) => panic!("the image was never recorded"),
        () = until_marked => {}
    }
    cluster.kill_all((1..=3).filter(|id| *id != away)).await;
    assert!(raft::cancel_rebuild(&disk).expect_err("no force").to_string().contains("has a complete copy"));
    tokio::time::timeout(Duration::from_secs(30), cluster.copy_to(away)).await.expect("it needs no peer");
    assert!(copied(&cluster, away).revision() > 400);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn an_install_may_be_cut_off_at_any_step() {
    for delay in [0, 1, 4, 15, 60] {
        let (mut cluster, leader, away) = left_behind().await;
        let _ = tokio::time::timeout(Duration::from_millis(delay), cluster.copy_to(away)).await;
        // The snapshot's source restarts, and the log advances.
        cluster.restart(leader).await;
        write(&cluster, leader, 100).await;
        cluster.join_and_serve(away).await;
        assert_eq!(cluster.server(away).get("l99", 0).await.expect("there").value.len(), 1_000);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_copy_goes_on_while_the_cluster_compacts() {
    let mut cluster = start(3).await;
    let leader = cluster.leader().await;
    // Enough data for ten snapshot chunks.
    cluster.server(leader).fill((0..200).map(|n| format!("k{n:03}")), &"v".repeat(50_000)).await;
    cluster.store(leader).compact(cluster.store(leader).revision()).await.expect("compacted");
    // These later writes are copied from the log, and compaction must not remove them either.
    cluster.server(leader).fill((0..20).map(|n| format!("k{n:03}")), &"u".repeat(50_000)).await;
    // Wait until the members count as healthy.
    tokio::time::sleep(Duration::from_secs(6)).await;
    let added = cluster.add(false).await.expect("added");
    let hold = |hold| (1..=3).for_each(|member| cluster.network.hold(member, added, hold));
    let compacting = async {
        for n in 0..100 {
            hold(true);
            let server = cluster.server(leader);
            server.put(&format!("k{:03}", n * 7 % 200), &"w".repeat(50_000)).await;
            server.put("l", "").await;
            let revision = server.delete("l").await;
            server.store.compact(revision).await.expect("compacted");
            hold(false);
            // Let one chunk through, but not the whole snapshot.
            for _ in 0..3 {
                tokio::task::yield_now().await;
            }
        }
    };
    tokio::select! {
        () = cluster.copy_to(added) => {}
        () = compacting => panic!("it begins anew for ever"),
    }
    hold(false);
    cluster.serve(added).await;
    let all = || range("a", "z");
    let got = cluster.store(added).range(all()).await.expect("read");
    assert_eq!(got, cluster.store(leader).range(all()).await.expect("read"));
}

#[tokio::test(start_paused = true)]
async fn a_newcomer_copies_from_nobody_who_has_not_heard_of_it() {
    // The test adds a member while another is unreachable, which strict rules reject.
    let rules = MemberRules { strict: false, ..MemberRules::default() };
    let mut cluster = Cluster::start_with(3, rules).await;
    if cluster.leader().await == 1 {
        cluster.store(1).move_leader(3).await.expect("moved");
    }
    // Keep the change from member 1, which the new member contacts first.
    cluster.network.hold_all(&[2, 3], &[1], true);
    let leader = cluster.store(2).status().leader;
    let revision = cluster.server(leader).put("new", "1").await;
    let id = cluster.add(true).await.expect("added");
    cluster.copy_to(id).await;
    let engine = copied(&cluster, id);
    assert_eq!(engine.revision(), revision, "from one that is not behind");
}
