//! Membership changes: the resulting voters, the data of new members, and the changes that are rejected.

use std::time::Duration;

use raft::request::{Alarm, AlarmKind, LeaseGrant, Member, MemberChange, Put};
use raft::{Division, Error, MemberRules};
use tokio::time::Instant;

use crate::harness::cluster::Cluster;
use crate::harness::{bytes, delete, events, next, put, range, wait_while, watch, watching};

/// Rules that allow a membership change without waiting for the members to be healthy.
const AT_ONCE: MemberRules = MemberRules { strict: false, learners_max: 1 };
/// This wait is longer than a member must be connected to count as healthy.
const HEALTHY: Duration = Duration::from_secs(6);

async fn change(cluster: &Cluster, change: MemberChange) -> raft::Result<Vec<u64>> {
    let leader = cluster.leader().await;
    let members = cluster.store(leader).member_change(change).await?;
    Ok(members.into_iter().map(|member| member.id).collect())
}

/// Waits until a removed member stops with `Error::Removed`.
async fn ends(cluster: &Cluster, id: u64) {
    let ended = tokio::time::timeout(Duration::from_secs(20), cluster.store(id).failed()).await;
    assert_eq!(ended, Ok(Error::Removed), "member {id} is told");
}

/// Adds and starts a member, and waits until it is a voter. Returns its id.
async fn grow(cluster: &mut Cluster) -> u64 {
    let id = cluster.add(false).await.expect("added");
    cluster.join_and_serve(id).await;
    let all: Vec<u64> = cluster.store(id).members().iter().map(|member| member.id).collect();
    cluster.decided_by(&all).await;
    id
}

#[tokio::test(start_paused = true)]
async fn one_becomes_three_and_one_again() {
    grow_and_shrink(&Division::default()).await;
}

#[tokio::test(start_paused = true)]
async fn members_come_and_go_in_all_groups() {
    // The keys belong to two other groups than home.
    grow_and_shrink(&Division { groups: 3, boundaries: ["a", "k005", "m"].map(str::to_owned).into() }).await;
}

/// A restarted member knows only the membership that it had flushed. It may be unaware of a newer member that
/// it needs for a quorum, and whose log is too short to win an election.
#[tokio::test(start_paused = true)]
async fn a_member_finds_one_that_came_after_what_it_knows() {
    for (lost, left) in [(1, 2), (2, 1)] {
        let mut cluster = Cluster::start_with(2, AT_ONCE).await;
        assert_eq!(grow(&mut cluster).await, 3);
        cluster.network.cut(3, true);
        cluster.leader().await;
        cluster.server(left).put("k", "acknowledged by two").await;
        cluster.kill_all([lost, left]).await;
        cluster.network.cut(3, false);
        cluster.serve(left).await;
        let read = cluster.store(3).range(range("k", "")).await.expect("read");
        assert_eq!(read.answer.kvs[0].value, bytes("acknowledged by two"), "without {lost}");
    }
}

/// A rolling replacement proceeds once the new member serves. If it were not yet a voter in some group,
/// removing the next member would cost that group its quorum.
#[tokio::test(start_paused = true)]
async fn a_newcomer_serves_once_it_votes_in_every_group() {
    let division = Division { groups: 3, boundaries: ["a", "k005", "m"].map(str::to_owned).into() };
    let mut cluster = Cluster::divided(2, &division);
    cluster.rules = AT_ONCE;
    cluster.serve_all(1..=2).await;
    let home = cluster.leader().await;
    let other = 3 - home;
    cluster.lead(home, 1, other).await;
    assert_eq!(cluster.add(false).await, Ok(3));
    cluster.copy_to(3).await;
    cluster.network.hold(other, 3, true);
    cluster.open(3).await;
    let voters = |group: usize| cluster.store(home).groups().expect("they are known")[group].voters.clone();
    wait_while(Duration::from_millis(1), || voters(0).len() < 3).await;
    // Wait only briefly, because the group soon gets a leader that can reach the new member.
    let serves = tokio::time::timeout(Duration::from_millis(50), cluster.store(3).joined()).await;
    assert_eq!((serves.is_err(), voters(1)), (true, vec![1, 2]));
    assert!(!cluster.store(3).votes());
    cluster.network.hold(other, 3, false);
    cluster.joined(3).await;
    assert!(cluster.store(3).votes());
    cluster.kill(other).await;
    cluster.leader().await;
    cluster.server(3).put("b", "goes on").await;
}

async fn grow_and_shrink(division: &Division) {
    let mut cluster = Cluster::divided(1, division);
    cluster.rules = AT_ONCE;
    cluster.serve(1).await;
    cluster.server(1).fill((0..200).map(|n| format!("k{n:03}")), &"v".repeat(1_000)).await;
    let lease = cluster.server(1).grant(5, 1_000).await;
    let leased = Put { lease, ..put("leased", "x") };
    cluster.store(1).put(leased).await.expect("put");
    let deleted = cluster.server(1).delete("k000").await;
    cluster.store(1).compact(deleted).await.expect("compacted");
    let updated = cluster.server(1).put("k001", "new").await;
    // Purge the start of the log.
    cluster.store(1).defragment().await.expect("given back");

    for id in [2, 3] {
        assert_eq!(grow(&mut cluster).await, id);
        let all = range("k", "l");
        let got = cluster.store(id).range(all).await.expect("read").answer;
        assert_eq!((got.count, got.kvs.len()), (199, 199), "at {id}");
        assert!(got.kvs.iter().skip(1).all(|kv| kv.value.len() == 1_000 && kv.version == 1), "at {id}");
        let held = cluster.store(id).lease_time_to_live(lease, true).await.expect("there").answer;
        assert_eq!(held.keys, [bytes("leased")], "at {id}");
        // The new member's history goes as far back as that of the others.
        let mut stream = watching(cluster.store(id), watch("k", "l", deleted)).await;
        let mut told = events(&next(&mut stream).await);
        told.extend(events(&next(&mut stream).await));
        assert_eq!(told, [format!("del k000@{deleted}"), format!("put k001=new@{updated}")]);
    }
    // Any two members form a quorum.
    let leader = cluster.leader().await;
    cluster.kill(leader).await;
    let other = leader % 3 + 1;
    let revision = cluster.server(other).put("a", "1").await;
    cluster.serve(leader).await;
    assert_eq!(cluster.server(leader).get("a", 0).await.expect("there").mod_revision, revision);

    for (gone, left) in [(3, &[1, 2][..]), (1, &[2])] {
        assert_eq!(change(&cluster, MemberChange::Remove(gone)).await.expect("removed"), left);
        ends(&cluster, gone).await;
        cluster.kill(gone).await;
        cluster.decided_by(left).await;
        cluster.server(2).put("a", "2").await;
    }
    // The last member is a quorum by itself, also after a restart.
    cluster.restart(2).await;
    assert_eq!(cluster.server(2).get("a", 0).await.expect("there").value, bytes("2"));
    assert_eq!(change(&cluster, MemberChange::Remove(2)).await, Err(Error::NotEnoughMembers));
}

#[tokio::test(start_paused = true)]
async fn a_member_that_never_comes_stops_nobody() {
    let mut cluster = Cluster::start(1).await;
    let id = cluster.add(false).await.expect("added");
    let began = Instant::now();
    for n in 0..300 {
        cluster.server(1).put(&format!("k{n}"), &"v".repeat(1_000)).await;
        if n % 100 == 0 {
            let revision = cluster.store(1).revision();
            cluster.store(1).compact(revision).await.expect("compacted");
        }
    }
    assert!(began.elapsed() < Duration::from_secs(1), "it waited for {:?}", began.elapsed());
    assert_eq!(cluster.store(1).voters(), [1].into());
    // With a third member, two of three would be unstarted.
    assert_eq!(cluster.add(false).await, Err(Error::NotEnoughMembers));
    // The late member still gets everything that was written meanwhile.
    cluster.join_and_serve(id).await;
    cluster.decided_by(&[1, 2]).await;
    assert_eq!(cluster.server(2).get("k299", 0).await.expect("there").value.len(), 1_000);
    // Now both members are needed, for reads too.
    cluster.kill(2).await;
    let read = tokio::time::timeout(Duration::from_secs(60), cluster.store(1).linearizable_barrier()).await;
    assert_eq!(read.expect("it is answered"), Err(Error::Timeout));
    cluster.open(2).await;
    cluster.server(1).put("a", "1").await;
}

#[tokio::test(start_paused = true)]
async fn members_change_while_everybody_writes() {
    let mut cluster = Cluster::start_with(1, AT_ONCE).await;
    let (done, stopped) = tokio::sync::watch::channel(false);
    let store = cluster.store(1).clone();
    let writer = tokio::spawn(async move {
        let (mut written, mut longest) = (0, Duration::ZERO);
        while !*stopped.borrow() {
            let began = Instant::now();
            store.put(put(&format!("w{}", written % 50), &"v".repeat(500))).await.expect("nobody notices");
            longest = longest.max(began.elapsed());
            written += 1;
            if written % 100 == 0 {
                store.compact(store.revision()).await.expect("compacted");
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        (written, longest)
    });
    for _ in 0..4 {
        grow(&mut cluster).await;
    }
    for gone in [5, 4] {
        change(&cluster, MemberChange::Remove(gone)).await.expect("removed");
        ends(&cluster, gone).await;
        cluster.kill(gone).await;
    }
    done.send_replace(true);
    let (written, longest) = writer.await.expect("no error");
    assert!(written > 100 && longest < Duration::from_millis(500), "{written} writes, one took {longest:?}");
    cluster.decided_by(&[1, 2, 3]).await;
    let all = |id| cluster.store(id).range(range("w", "x"));
    let (here, there) = (all(1).await.expect("read"), all(3).await.expect("read"));
    assert_eq!(here, there);
    assert_eq!(here.revision, 1 + written);
}

#[tokio::test(start_paused = true)]
async fn a_learner_gets_its_vote_once_it_is_ready() {
    let mut cluster = Cluster::start_with(1, AT_ONCE).await;
    cluster.server(1).fill((0..50).map(|n| format!("k{n}")), "v").await;
    let id = cluster.add(true).await.expect("added");
    assert_eq!(cluster.add(true).await, Err(Error::TooManyLearners));
    assert_eq!(change(&cluster, MemberChange::Promote(id)).await, Err(Error::LearnerNotReady));
    assert_eq!(change(&cluster, MemberChange::Promote(77)).await, Err(Error::MemberNotFound));
    cluster.join_and_serve(id).await;
    assert!(cluster.store(id).is_learner() && !cluster.store(1).is_learner());
    assert_eq!(cluster.store(id).status().leader, 1);
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(cluster.store(id).status().leader, 1, "it hears its leader, who needs nobody");
    assert_eq!(cluster.store(1).voters(), [1].into(), "it stays a learner");
    assert_eq!(change(&cluster, MemberChange::Promote(id)).await, Ok(vec![1, 2]));
    cluster.decided_by(&[1, 2]).await;
    assert!(!cluster.store(id).is_learner());
    assert_eq!(change(&cluster, MemberChange::Promote(id)).await, Err(Error::NotLearner));
    cluster.store(1).move_leader(id).await.expect("it can lead");
}

#[tokio::test(start_paused = true)]
async fn what_could_lose_the_majority_is_refused() {
    let mut cluster = Cluster::start(3).await;
    let add = |url: &str| {
        MemberChange::Add(Member { id: 90, peer_urls: vec![url.to_owned()], ..Member::default() })
    };
    let [leader, second, third] = cluster.roles().await;
    for (asked, want, why) in [
        (add("http://m90"), Error::Unhealthy, "they have just met"),
        (MemberChange::Remove(second), Error::Unhealthy, "nor may one go"),
        (MemberChange::Remove(77), Error::MemberNotFound, "a stranger"),
    ] {
        assert_eq!(change(&cluster, asked).await, Err(want), "{why}");
    }
    tokio::time::sleep(HEALTHY).await;
    let moved = |id, url: &str| MemberChange::Move { id, peer_urls: vec![url.to_owned()] };
    for (asked, want, why) in [
        (add("http://m2"), Error::PeerUrlTaken, "another member's"),
        (moved(1, "http://m2"), Error::PeerUrlTaken, "another member's"),
        (moved(77, "http://m77"), Error::MemberNotFound, "a stranger"),
        (MemberChange::Promote(second), Error::NotLearner, "it has a vote"),
    ] {
        assert_eq!(change(&cluster, asked).await, Err(want), "{why}");
    }
    cluster.kill(third).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(
        change(&cluster, MemberChange::Remove(second)).await,
        Err(Error::Unhealthy),
        "one would be left of two"
    );
    assert_eq!(
        change(&cluster, add("http://m90")).await,
        Err(Error::Unhealthy),
        "two would be there of four"
    );
    assert_eq!(change(&cluster, MemberChange::Remove(third)).await.expect("it is not missed").len(), 2);
    cluster.decided_by(&[leader, second]).await;
    assert_eq!(change(&cluster, add("http://m90")).await.expect("its place is free").len(), 3);
    let again = MemberChange::Add(Member {
        id: third,
        peer_urls: vec!["http://new".to_owned()],
        ..Member::default()
    });
    assert_eq!(change(&cluster, MemberChange::Remove(90)).await.expect("it never came").len(), 2);
    assert_eq!(change(&cluster, again).await, Err(Error::MemberNotFound), "an id is used once");
    // A member that was down during its removal learns of it when it restarts.
    cluster.open(third).await;
    ends(&cluster, third).await;
}

#[tokio::test(start_paused = true)]
async fn whoever_leads_can_be_removed() {
    let mut cluster = Cluster::start_with(3, AT_ONCE).await;
    for left in [2, 1] {
        let leader = cluster.leader().await;
        assert_eq!(change(&cluster, MemberChange::Remove(leader)).await.expect("removed").len(), left);
        ends(&cluster, leader).await;
        cluster.kill(leader).await;
        let next = cluster.leader().await;
        let began = Instant::now();
        cluster.server(next).put("a", "1").await;
        assert!(began.elapsed() < Duration::from_secs(2), "it took {:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_may_die_at_any_step() {
    // Milliseconds from the request until the leader is killed.
    for delay in [0, 1, 3, 8, 20, 60] {
        let mut cluster = Cluster::start_with(3, AT_ONCE).await;
        let [leader, gone, _] = cluster.roles().await;
        let store = cluster.store(leader).clone();
        let removing = tokio::spawn(async move { store.member_change(MemberChange::Remove(gone)).await });
        tokio::time::sleep(Duration::from_millis(delay)).await;
        cluster.kill(leader).await;
        removing.abort();
        cluster.serve(leader).await;
        let members: Vec<u64> = cluster.store(leader).members().iter().map(|member| member.id).collect();
        cluster.decided_by(&members).await;
        if members.len() == 2 {
            ends(&cluster, gone).await;
        }
        cluster.server(leader).put("a", "1").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_newcomer_or_its_leader_may_die_at_any_step() {
    for delay in [0, 1, 4, 15, 60] {
        let mut cluster = Cluster::start_with(1, AT_ONCE).await;
        cluster.server(1).fill((0..100).map(|n| format!("k{n}")), &"v".repeat(1_000)).await;
        let id = cluster.add(false).await.expect("added");
        // An interrupted install starts over.
        let _ = tokio::time::timeout(Duration::from_millis(delay), cluster.copy_to(id)).await;
        cluster.join(id).await;
        tokio::time::sleep(Duration::from_millis(delay)).await;
        for dies in if delay % 2 == 0 { [1, id] } else { [id, 1] } {
            cluster.kill(dies).await;
            cluster.open(dies).await;
        }
        cluster.joined(id).await;
        cluster.decided_by(&[1, id]).await;
        assert_eq!(
            cluster.server(id).get("k99", 0).await.expect("there").value.len(),
            1_000,
            "after {delay} ms"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_goes_takes_its_alarm_along() {
    let mut cluster = Cluster::start_with(3, AT_ONCE).await;
    let [leader, gone, _] = cluster.roles().await;
    let alarm = Alarm { member: gone, kind: AlarmKind::NoSpace };
    cluster.store(leader).alarm_raise(alarm).await.expect("raised");
    assert_eq!(cluster.store(leader).put(put("a", "1")).await.map(|at| at.revision), Err(Error::NoSpace));
    change(&cluster, MemberChange::Remove(gone)).await.expect("removed");
    cluster.server(leader).put("a", "1").await;
    assert_eq!(cluster.store(leader).alarms(), []);
    cluster.kill(gone).await;
}

#[tokio::test(start_paused = true)]
async fn leases_go_on_through_changes_of_members() {
    let mut cluster = Cluster::start_with(1, AT_ONCE).await;
    let store = cluster.store(1).clone();
    store.lease_grant(LeaseGrant { id: 7, ttl_seconds: 60 }).await.expect("granted");
    let began = Instant::now();
    grow(&mut cluster).await;
    grow(&mut cluster).await;
    change(&cluster, MemberChange::Remove(3)).await.expect("removed");
    cluster.kill(3).await;
    for id in [1, 2] {
        let left = cluster.store(id).lease_time_to_live(7, false).await.expect("it lives").answer.ttl_seconds;
        let want = 60 - i64::try_from(began.elapsed().as_secs()).expect("short");
        assert!((want - 1..=want + 1).contains(&left), "{left} s are left at {id}, not {want}");
    }
    cluster.store(1).delete_range(delete("x", "")).await.expect("both are there");
}

#[tokio::test(start_paused = true)]
async fn the_one_that_is_left_goes_on_alone() {
    let mut cluster = Cluster::start_with(3, AT_ONCE).await;
    cluster.server(1).fill((0..100).map(|n| format!("k{n}")), &"v".repeat(1_000)).await;
    let lease = cluster.server(1).grant(5, 1_000).await;
    let [leader, left, lost] = cluster.roles().await;
    let revision = cluster.server(left).put("last", "1").await;
    cluster.kill_all([leader, lost, left]).await;

    cluster.forces_new_cluster = true;
    cluster.serve(left).await;
    cluster.decided_by(&[left]).await;
    let members = |cluster: &Cluster| -> Vec<u64> {
        cluster.store(left).members().iter().map(|member| member.id).collect()
    };
    assert_eq!(members(&cluster), [left]);
    assert_eq!(cluster.server(left).get("last", 0).await.expect("there").mod_revision, revision);
    assert_eq!(cluster.server(left).put("next", "2").await, revision + 1, "revisions go on");
    cluster.store(left).lease_time_to_live(lease, false).await.expect("leases too");

    // The cluster grows again, and keeps its new member across leader changes.
    cluster.forces_new_cluster = false;
    let new = grow(&mut cluster).await;
    for (from, to) in [(left, new), (new, left)] {
        cluster.store(from).move_leader(to).await.expect("moved");
    }
    cluster.server(new).put("next", "3").await;
    assert_eq!(members(&cluster), [left, new]);
    // A lost member returns, and learns that it was removed.
    cluster.open(lost).await;
    ends(&cluster, lost).await;
}

#[tokio::test(start_paused = true)]
async fn a_forced_member_with_a_slow_disk_ignores_its_running_old_cluster() {
    #[derive(PartialEq)]
    enum OldCluster {
        Unchanged,
        RemovedIt,
        HasUnknownLeader,
    }
    use OldCluster::{HasUnknownLeader, RemovedIt, Unchanged};
    for (groups, old) in [(1, Unchanged), (3, Unchanged), (1, RemovedIt), (1, HasUnknownLeader)] {
        let division = Division { groups, ..Division::default() };
        let mut cluster = Cluster::divided(3, &division);
        cluster.rules = AT_ONCE;
        cluster.serve_all(1..=3).await;
        let forced = cluster.leader().await;
        let revision = cluster.server(forced).put("common", "1").await;
        cluster.kill(forced).await;
        let leader = cluster.leader().await;
        cluster.server(leader).put("old", "1").await;
        if old == RemovedIt {
            change(&cluster, MemberChange::Remove(forced)).await.expect("removed");
        } else if old == HasUnknownLeader {
            let new = cluster.add(false).await.expect("added");
            cluster.join_and_serve(new).await;
            cluster.store(leader).move_leader(new).await.expect("moved");
        }

        cluster.forces_new_cluster = true;
        cluster.open(forced).await;
        // The old leader reconnects before the removals are committed.
        cluster.server(forced).sync_time.send_replace(Duration::from_secs(1));
        cluster.joined(forced).await;
        cluster.decided_by(&[forced]).await;
        assert_eq!(cluster.store(forced).members().len(), 1);
        assert_eq!(cluster.server(forced).get("old", 0).await, None);
        assert_eq!(cluster.server(forced).put("new", "1").await, revision + 1);
        if old != RemovedIt {
            ends(&cluster, leader).await;
        }
    }
}
