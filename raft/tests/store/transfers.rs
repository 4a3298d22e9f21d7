//! Leadership transfers and elections that coincide with other changes, in a cluster with three groups.

use std::time::Duration;

use raft::request::MemberChange;
use tokio::time::{sleep, timeout};

use crate::harness::cluster::Cluster;
use crate::harness::logs::warnings_of;
use crate::harness::{division, put};

const ELECTION: Duration = Duration::from_secs(1);

/// Members 1, 2 and 3 lead one group each, and have been connected long enough for a change of members.
async fn healthy() -> Cluster {
    let cluster = division::settled().await;
    sleep(6 * ELECTION).await;
    cluster
}

/// Waits for `elections` election timeouts, then checks that each of `members` can write to every group.
async fn assert_serves(cluster: &Cluster, members: &[u64], elections: u32) {
    sleep(elections * ELECTION).await;
    for (id, key) in members.iter().flat_map(|id| ["a", "b", "c"].map(|key| (*id, key))) {
        let written = timeout(ELECTION / 2, cluster.store(id).put(put(key, "v"))).await;
        assert!(
            matches!(written, Ok(Ok(_))),
            "{key} at member {id}: {written:?}; {:?}",
            cluster.store(id).groups()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_transfer_to_the_leader_a_learner_or_no_member_changes_nothing() {
    let mut cluster = healthy().await;
    let (learner, term) = (cluster.add(true).await.unwrap(), cluster.store(1).raft_term());
    cluster.join(learner).await;
    for (to, succeeds) in [(1, true), (learner, false), (77, false)] {
        let (moved, ()) = tokio::join!(cluster.store(1).move_leader(to), assert_serves(&cluster, &[2], 0));
        assert_eq!((moved.is_ok(), cluster.store(1).raft_term()), (succeeds, term), "to {to}");
    }
}

#[tokio::test(start_paused = true)]
async fn two_transfers_at_once_leave_one_leader() {
    for second in [1, 2, 3] {
        let cluster = division::settled().await;
        let moved = tokio::join!(cluster.store(1).move_leader(2), cluster.store(1).move_leader(second));
        assert_eq!(moved.0, Ok(()), "then to {second}");
        assert_serves(&cluster, &[1, 2, 3], 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_transfer_waits_for_a_target_that_is_behind() {
    for behind in [ELECTION / 10, ELECTION * 6 / 10] {
        let cluster = division::settled().await;
        cluster.server(3).syncs.send_replace(false);
        cluster.server(1).put("a", "v").await;
        let resume = async {
            sleep(behind).await;
            cluster.server(3).syncs.send_replace(true);
        };
        assert_eq!(tokio::join!(cluster.store(1).move_leader(3), resume).0, Ok(()), "{behind:?}");
        assert_serves(&cluster, &[1, 2, 3], 0).await;
    }
}

/// Runs `task` after `delay`, while clients of member 1 keep every group's batches in flight.
async fn beside_writes<T>(cluster: &Cluster, delay: Duration, task: impl Future<Output = T>) -> T {
    let write = async |key| loop {
        _ = cluster.store(1).put(put(key, "v")).await;
        sleep(ELECTION / 50).await;
    };
    tokio::select! {
        biased;
        _ = futures_util::future::join_all(["a", "b", "c"].map(write)) => unreachable!("they never end"),
        output = async { sleep(delay).await; task.await } => output,
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_transfer_succeeds_despite_slow_syncs() {
    for (slow, is_stop) in [(&[3][..], false), (&[1, 2, 3], false), (&[2, 3], true), (&[1, 2, 3], true)] {
        for phase in 0..6 {
            let cluster = division::settled().await;
            let sync_time = ELECTION * 3 / 10 + ELECTION / 25 * phase;
            slow.iter().for_each(|id| _ = cluster.server(*id).sync_time.send_replace(sync_time));
            let (store, why) = (cluster.store(1), format!("slow: {slow:?}, stop: {is_stop}, phase {phase}"));
            let (term, delay) = (store.raft_term(), ELECTION + ELECTION / 19 * phase);
            if is_stop {
                beside_writes(&cluster, delay, store.hand_over()).await;
                assert!(matches!(store.leader(), Some(2 | 3)), "{why}: {:?}", store.leader());
            } else {
                assert_eq!(beside_writes(&cluster, delay, store.move_leader(3)).await, Ok(()), "{why}");
                assert_eq!(store.leader(), Some(3), "{why}");
            }
            assert_eq!(store.raft_term(), term + 1, "{why}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_keeps_its_term_if_its_target_misses_the_last_batch() {
    let cluster = division::settled().await;
    let (store, term) = (cluster.store(1), cluster.store(1).raft_term());
    cluster.network.delay(3, ELECTION / 10);
    cluster.server(1).put("a", "v").await;
    let fault = async {
        // The target has synced the entries from before the request, and its response is on the way.
        sleep(ELECTION * 3 / 20).await;
        cluster.server(3).sync_time.send_replace(5 * ELECTION);
        cluster.server(1).put("a", "w").await;
    };
    assert_eq!(tokio::join!(store.move_leader(3), fault).0, Err(raft::Error::Timeout));
    timeout(ELECTION / 10, cluster.server(1).put("a", "x")).await.expect("writes go on");
    sleep(10 * ELECTION).await;
    assert_eq!((store.leader(), store.raft_term()), (Some(1), term));
}

#[tokio::test(start_paused = true)]
async fn the_source_or_target_of_a_transfer_can_be_removed_meanwhile() {
    for (removed, rest) in [(1, [2, 3]), (2, [1, 3])] {
        let cluster = healthy().await;
        let removal = cluster.store(1).member_change(MemberChange::Remove(removed));
        let (removal, _) = tokio::join!(removal, cluster.store(1).move_leader(2));
        assert_eq!(removal.map(|members| members.len()), Ok(2), "member {removed}");
        assert_serves(&cluster, &rest, 2).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_returns_deposes_no_leader_even_if_it_was_removed() {
    for is_removed in [false, true] {
        let cluster = healthy().await;
        let terms = || Vec::from_iter(cluster.store(1).groups().unwrap()[..2].iter().map(|group| group.term));
        let before = terms();
        cluster.network.cut(3, true);
        assert_serves(&cluster, &[1, 2], 5).await;
        if is_removed {
            cluster.store(1).member_change(MemberChange::Remove(3)).await.unwrap();
        }
        cluster.network.cut(3, false);
        assert_serves(&cluster, &[1, 2], 4).await;
        assert_eq!(terms(), before, "removed: {is_removed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_learner_that_has_missed_its_promotion_still_votes() {
    let mut cluster = healthy().await;
    let learner = cluster.add(true).await.unwrap();
    cluster.join(learner).await;
    sleep(ELECTION).await;
    cluster.network.cut(learner, true);
    cluster.store(1).member_change(MemberChange::Promote(learner)).await.unwrap();
    sleep(2 * ELECTION).await;
    assert!(cluster.store(2).voters().contains(&learner) && cluster.store(learner).is_learner());
    cluster.kill(1).await;
    cluster.network.cut(learner, false);
    assert_serves(&cluster, &[2, 3, learner], 5).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_stepped_down_returns_without_an_election() {
    let cluster = Cluster::start(5).await;
    let [old, near, far @ ..] = cluster.roles::<5>().await;
    let hold = |is_held| cluster.network.hold_all(&[old, near], &far, is_held);
    hold(true);
    assert_serves(&cluster, &far, 3).await;
    for _ in 0..20 {
        sleep(ELECTION / 2).await;
        assert_eq!(cluster.store(near).leader(), None, "its watches must end");
    }
    let term = cluster.store(far[0]).raft_term();
    hold(false);
    assert_serves(&cluster, &[old, near], 3).await;
    assert_eq!(cluster.store(old).raft_term(), term);
}

#[tokio::test(start_paused = true)]
async fn a_clean_stop_hands_over_every_group_and_fails_no_write() {
    for (stopped, rest) in [(1, [2, 3]), (2, [1, 3])] {
        let mut cluster = division::settled().await;
        cluster.network.delay(stopped, ELECTION / 100);
        let write = async |number: u32| {
            sleep(ELECTION / 200 * number).await;
            cluster.server(3).put(["a", "b", "c"][number as usize % 3], "v").await
        };
        tokio::join!(futures_util::future::join_all((0..60).map(write)), cluster.store(stopped).hand_over());
        // No group returns while the member drains its connections.
        sleep(ELECTION).await;
        cluster.kill(stopped).await;
        assert_serves(&cluster, &rest, 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_clean_stop_hands_over_to_members_that_have_just_restarted() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    for follower in (1..=3).filter(|id| *id != leader) {
        cluster.kill(follower).await;
        cluster.open(follower).await;
    }
    // The followers are connected again, but their second assessment is not due yet.
    sleep(ELECTION / 5).await;
    cluster.store(leader).hand_over().await;
    assert!(cluster.store(leader).leader().is_some_and(|successor| successor != leader));
}

#[tokio::test(start_paused = true)]
async fn a_transfer_is_reported_as_a_lost_leader_only_if_it_fails() {
    for fails in [false, true] {
        let cluster = Cluster::start(3).await;
        let leader = cluster.leader().await;
        (1..=3).for_each(|id| cluster.network.delay(id, ELECTION / 50));
        sleep(ELECTION).await;
        let mut saw_election = false;
        let observe = async {
            for _ in 0..500 {
                for store in (1..=3).map(|id| cluster.store(id)) {
                    assert!(store.reported_leader().is_some(), "member {}", store.member_id());
                    saw_election |= store.leader().is_none();
                }
                if fails && saw_election {
                    (1..=3).for_each(|id| cluster.network.cut(id, true));
                }
                sleep(ELECTION / 1000).await;
            }
            sleep(3 * ELECTION).await;
        };
        let warnings =
            warnings_of(async { _ = tokio::join!(observe, cluster.store(leader).hand_over()) }).await;
        assert!(saw_election);
        assert!((1..=3).all(|id| cluster.store(id).reported_leader().is_none() == fails), "fails: {fails}");
        let lost = warnings.iter().filter(|line| line.contains("lost leader"));
        assert_eq!(lost.count(), if fails { 3 } else { 0 }, "{warnings:?}");
    }
}
