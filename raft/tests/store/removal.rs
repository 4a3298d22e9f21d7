//! A successful removal means that the member can be switched off at once.

use std::time::Duration;

use raft::request::MemberChange;
use raft::{Division, Error, MemberRules};

use crate::harness::cluster::Cluster;

/// A cluster in which the keys `0`, `a` and `m` are in different groups, if it has three; and its members,
/// the leader first.
async fn started(size: u64, groups: u32) -> (Cluster, Vec<u64>) {
    let boundaries = if groups == 1 { Vec::new() } else { vec!["a".to_owned(), "m".to_owned()] };
    let mut cluster = Cluster::divided(size, &Division { groups, boundaries });
    cluster.rules = MemberRules { strict: false, learners_max: 1 };
    cluster.serve_all(1..=size).await;
    serves(&cluster, 1).await;
    let leader = cluster.leader().await;
    (cluster, (leader..=size).chain(1..leader).collect())
}

async fn serves(cluster: &Cluster, id: u64) {
    cluster.server(id).fill(["0", "a", "m"], "v").await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn the_rest_serve_without_a_member_that_is_killed_after_its_removal() {
    for (size, groups) in [(2, 1), (2, 3), (3, 1), (3, 3)] {
        for (removed, through) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
            println!("{size} members, {groups} groups: {removed} is removed through {through}; 0 leads");
            let (mut cluster, mut ids) = started(size, groups).await;
            let (through, removed) = (ids[through], ids.remove(removed));
            let members = cluster.store(through).member_change(MemberChange::Remove(removed)).await;
            cluster.kill(removed).await;
            ids.sort_unstable();
            assert_eq!(members.expect("removed").iter().map(|member| member.id).collect::<Vec<_>>(), ids);
            for &id in &ids {
                assert!(!cluster.store(id).voters().contains(&removed), "{id} counts on it");
            }
            serves(&cluster, ids[0]).await;
            cluster.restart(ids[0]).await;
            serves(&cluster, ids[0]).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_removal_that_leaves_no_quorum_times_out_and_completes_later() {
    for (groups, through) in [(1, 1), (3, 0)] {
        println!("{groups} groups, through {through}");
        let (mut cluster, ids) = started(3, groups).await;
        cluster.kill(ids[2]).await;
        for attempt in ["first", "retry"] {
            let result = cluster.store(ids[through]).member_change(MemberChange::Remove(ids[0])).await;
            assert_eq!(result, Err(Error::Timeout), "{attempt}");
        }
        cluster.open(ids[2]).await;
        let ended = tokio::time::timeout(Duration::from_secs(30), cluster.store(ids[0]).failed()).await;
        assert_eq!(ended, Ok(Error::Removed));
        cluster.kill(ids[0]).await;
        serves(&cluster, ids[1]).await;
    }
}
