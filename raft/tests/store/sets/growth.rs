//! Sets, and their members and groups, are added and removed.

use raft::request::{MemberChange, RangeChange};
use raft::{Error, FormatVersion};

use super::{add_set, grow, move_range, refusal, set, six, until};
use crate::harness::bytes;
use crate::harness::cluster::{Cluster, member};

#[tokio::test(start_paused = true)]
async fn a_default_cluster_grows_by_a_set_and_shrinks_back() {
    let mut cluster = Cluster::start(3).await;
    let old = cluster.server(1).put("z", "old").await;
    cluster.store(1).compact(old).await.unwrap();
    cluster.server(1).put("z", "new").await;
    assert_eq!(grow(&mut cluster).await, 1);
    assert_eq!((set(&cluster, 0).await.groups, set(&cluster, 1).await.groups), (vec![1], vec![2]));
    assert_eq!(cluster.store(5).metrics().keys, 0, "it has copied no keys");
    assert_eq!(cluster.server(5).get("z", old).await.unwrap().value, "old");

    cluster.store(4).range_change(RangeChange::Split(bytes("m"))).await.unwrap();
    move_range(&cluster, "z", 2).await;
    cluster.server(2).put("z", "moved").await;
    cluster.restart(5).await;
    assert_eq!((cluster.store(5).own_set(), cluster.store(5).metrics().keys), (1, 1));
    assert!(refusal(cluster.store(1).remove_set(1).await).contains("still owns keys"));
    assert!(refusal(cluster.store(1).remove_set(0).await).contains("runs the home group"));
    assert!(refusal(cluster.store(1).remove_set(2).await).contains("no replica set 2"));

    move_range(&cluster, "z", 1).await;
    let needed = cluster.store(1).revision() + 1;
    let reason = refusal(cluster.store(1).remove_set(1).await);
    assert!(reason.contains("write any key") && reason.ends_with(&format!("compact {needed}")), "{reason}");
    cluster.server(1).put("a", "1").await;
    cluster.store(1).compact(needed).await.unwrap();
    cluster.store(1).remove_set(1).await.unwrap();
    for id in 4..=6 {
        assert_eq!(cluster.store(id).failed().await, Error::Removed);
    }
    assert_eq!(cluster.store(1).members().len(), 3);
    assert_eq!(cluster.server(3).get("z", 0).await.unwrap().value, "moved");
    cluster
        .store(1)
        .range_change(RangeChange::Move { key: bytes("z"), to: 0 })
        .await
        .expect("it is undivided");
    assert_eq!(grow(&mut cluster).await, 2, "ids are not used again");
}

#[tokio::test(start_paused = true)]
async fn a_set_that_never_started_or_is_dead_can_be_removed() {
    let mut cluster = Cluster::start(3).await;
    assert_eq!(add_set(&mut cluster).await, 1);
    assert_eq!(cluster.store(2).add_set([4, 5, 6].map(member).into()).await, Ok(1), "a repeated request");
    cluster.server(1).put("a", "1").await;
    cluster.store(3).remove_set(1).await.unwrap();
    assert_eq!(grow(&mut cluster).await, 2);
    cluster.kill_all(7..=9).await;
    cluster.store(2).remove_set(2).await.unwrap();
    assert_eq!(cluster.store(2).members().len(), 3);
    assert_eq!(cluster.server(2).put("z", "1").await, 3);
    until("raft has dropped them", async || cluster.store(2).group_add().await.is_ok()).await;
}

#[tokio::test(start_paused = true)]
async fn the_first_group_waits_for_all_members_and_survives_a_restart_of_all() {
    let mut cluster = Cluster::start(3).await;
    add_set(&mut cluster).await;
    for id in [4, 5] {
        cluster.join_and_serve(id).await;
    }
    cluster.server(4).put("a", "1").await;
    assert_eq!(set(&cluster, 1).await.groups, [0; 0]);
    let (key, range_end) = cluster.store(4).own_interval();
    let own = cluster.store(4).range(raft::request::Range { key, range_end, ..Default::default() }).await;
    assert_eq!(own.unwrap().answer.count, 0);
    cluster.kill_all(1..=5).await;
    cluster.open_all(1..=5).await;
    cluster.joined(1).await;
    // The member that never came is replaced.
    cluster.store(1).member_change(MemberChange::Remove(6)).await.unwrap();
    let id = cluster.add(false).await.unwrap();
    cluster.join_and_serve(id).await;
    until("the set has a group", async || set(&cluster, 1).await.groups == [2]).await;
    move_range(&cluster, "a", 2).await;
    assert_eq!(cluster.server(id).put("a", "2").await, 3);
}

#[tokio::test(start_paused = true)]
async fn a_bad_set_is_refused_before_anything_changes() {
    let cluster = Cluster::start(3).await;
    let store = cluster.store(1);
    assert!(refusal(store.add_set([4, 5].map(member).into()).await).contains("3 or 5 members, not 2"));
    assert!(refusal(store.add_set(Vec::new()).await).contains("not 0"));
    assert_eq!(store.add_set([4, 5, 5].map(member).into()).await, Err(Error::PeerUrlTaken));
    assert_eq!(store.add_set([3, 4, 5].map(member).into()).await, Err(Error::PeerUrlTaken));
    assert_eq!((store.members().len(), store.groups().unwrap().len()), (3, 1));
}

#[tokio::test(start_paused = true)]
async fn a_held_member_cannot_join_a_set_of_a_raised_cluster() {
    let mut cluster = Cluster::start(3).await;
    add_set(&mut cluster).await;
    cluster.max_versions.insert(4, FormatVersion::V9);
    let error = cluster.try_copy_to(4).await.unwrap_err();
    assert!(error.to_string().contains("supports cluster versions up to 9"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn members_are_replaced_within_their_set() {
    let mut cluster = six().await;
    cluster.server(1).put("a", "1").await;
    cluster.server(1).put("z", "1").await;
    assert!(refusal(cluster.add(false).await).contains("no replica set lacks a member"));
    // The strict rules count members that have been connected for a while.
    tokio::time::sleep(std::time::Duration::from_secs(6)).await;
    let leader = cluster.store(4).groups().unwrap()[1].leader;
    cluster.store(1).member_change(MemberChange::Remove(leader)).await.unwrap();
    assert_eq!(cluster.store(leader).failed().await, Error::Removed);
    cluster.kill(leader).await;

    let id = cluster.add(true).await.unwrap();
    let other = raft::request::Member { is_learner: true, ..member(99) };
    assert_eq!(cluster.store(1).member_add_to_set(other.clone(), 1).await, Err(Error::TooManyLearners));
    cluster.store(1).member_add_to_set(other, 0).await.expect("the limit is per set");
    cluster.join_and_serve(id).await;
    until("it is promoted", async || cluster.store(1).member_change(MemberChange::Promote(id)).await.is_ok())
        .await;
    until("it votes", async || cluster.store(id).votes()).await;
    assert_eq!((cluster.store(id).own_set(), cluster.store(id).metrics().keys), (1, 1));
    assert_eq!(cluster.store(id).voters(), [1, 2, 3].into());
    cluster.kill(if leader == 4 { 5 } else { 4 }).await;
    until("the set has a quorum", async || cluster.store(1).put(crate::harness::put("z", "2")).await.is_ok())
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_set_keeps_its_quorum_and_its_last_member() {
    let mut cluster = six().await;
    tokio::time::sleep(std::time::Duration::from_secs(6)).await;
    let remove = async |cluster: &Cluster, id| cluster.store(1).member_change(MemberChange::Remove(id)).await;
    cluster.kill(6).await;
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    assert_eq!(remove(&cluster, 5).await, Err(Error::Unhealthy), "four of the other five are up");
    remove(&cluster, 6).await.unwrap();
    until("two are left", async || cluster.store(4).groups().unwrap()[1].voters == [4, 5]).await;
    let leader = cluster.store(4).groups().unwrap()[1].leader;
    remove(&cluster, leader).await.unwrap();
    assert_eq!(cluster.store(leader).failed().await, Error::Removed);
    assert!(refusal(remove(&cluster, 9 - leader).await).contains("last voter of replica set 1"));
    assert_eq!(cluster.server(2).put("z", "1").await, 2);
}

#[tokio::test(start_paused = true)]
async fn groups_are_added_led_and_retired_within_their_set() {
    let mut cluster = six().await;
    cluster.server(1).put("z", "1").await;
    for group in [1, 2] {
        assert!(
            refusal(cluster.store(1).group_retire(group).await).contains("is the last one of replica set")
        );
    }
    cluster.kill(3).await;
    let store = cluster.store(1);
    assert_eq!(store.group_add_to_set(1).await, Ok(3), "a member of another set is not needed");
    assert!(refusal(store.group_add_to_set(2).await).contains("no replica set 2"));
    assert!(refusal(store.group_lead(3, 1).await).contains("choose a member of that set"));
    store.group_lead(3, 4).await.unwrap();
    until("member 4 leads", async || cluster.store(5).groups().unwrap()[2].leader == 4).await;
    store.group_retire(2).await.unwrap();
    assert_eq!(set(&cluster, 1).await.groups, [3]);
    assert_eq!(cluster.server(2).put("z", "2").await, 3);
}
