//! A forced new cluster that gains members.

use super::{FORCE, SHARED_FLAGS};
use crate::common::hosts::Hosts;
use crate::common::program::READY;

const FORCING: &str = "forcing a new cluster from this revision";
const IGNORING: &str = "ignoring --force-new-cluster";

/// Three members, of which the first still runs in the process that forced the cluster.
async fn forced_and_grown() -> Hosts {
    let mut hosts = Hosts::new(SHARED_FLAGS).found(1);
    hosts.stop(0);
    hosts.start(0, 1, FORCE);
    hosts.logs(0, FORCING);
    for n in [1, 2] {
        hosts.add(n).await;
    }
    hosts
}

#[tokio::test]
#[ignore = "slow"]
async fn a_restart_within_the_process_does_not_force_again() {
    let mut hosts = forced_and_grown().await;
    hosts.signal(0, "STOP");
    hosts.purge_log(&[1, 2]).await;
    hosts.put(1, "acknowledged", "yes").await;
    hosts.signal(0, "CONT");
    hosts.logs(0, "too far behind");
    // The check for a forgotten flag would save the member too, so the flag must not even be considered.
    for line in std::iter::repeat_with(|| hosts.logs(0, "")).take_while(|line| !line.contains(READY)) {
        assert!(!line.contains(FORCING) && !line.contains(IGNORING), "{line}");
    }
    assert_eq!(hosts.get(0, "acknowledged").await.as_deref(), Some("yes"));
    assert_eq!(hosts.members(1).await, 3);
    hosts.stop(0);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_forgotten_flag_acts_only_without_a_majority() {
    let mut hosts = forced_and_grown().await;
    hosts.stop(0);
    hosts.put(1, "acknowledged", "yes").await;
    hosts.start(0, 1, FORCE);
    hosts.logs(0, IGNORING);
    assert_eq!((hosts.get(0, "acknowledged").await.as_deref(), hosts.members(0).await), (Some("yes"), 3));

    // This member completes the majority.
    hosts.stop(2);
    hosts.stop(0);
    hosts.start(0, 1, FORCE);
    hosts.logs(0, IGNORING);
    assert_eq!(hosts.members(0).await, 3);

    hosts.stop(1);
    hosts.stop(0);
    hosts.start(0, 1, FORCE);
    hosts.logs(0, FORCING);
    assert_eq!(hosts.members(0).await, 1);

    // The dropped members form a majority of their own, which does not count.
    hosts.stop(0);
    hosts.start_together(&[1, 2], 3, "");
    hosts.put(1, "elsewhere", "yes").await;
    hosts.start(0, 1, FORCE);
    hosts.logs(0, FORCING);
    assert_eq!((hosts.members(0).await, hosts.get(0, "elsewhere").await), (1, None));
}

#[tokio::test]
async fn a_first_force_drops_running_members_and_tells_them_to_keep_their_data() {
    let mut hosts = Hosts::new(SHARED_FLAGS).found(3);
    hosts.stop(0);
    hosts.put(1, "newest", "yes").await;
    hosts.start(0, 3, FORCE);
    assert_eq!((hosts.members(0).await, hosts.get(0, "newest").await), (1, None));
    hosts.logs(1, "keep the directory");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_flag_from_the_first_start_does_not_drop_running_members() {
    let mut hosts = Hosts::new(SHARED_FLAGS);
    hosts.start(0, 1, FORCE);
    for n in [1, 2] {
        hosts.add(n).await;
    }
    hosts.stop(0);
    hosts.put(1, "acknowledged", "yes").await;
    hosts.start(0, 1, FORCE);
    hosts.logs(0, IGNORING);
    assert_eq!((hosts.get(0, "acknowledged").await.as_deref(), hosts.members(0).await), (Some("yes"), 3));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_member_that_the_survivor_never_knew_stays_shut_out_after_a_restart() {
    let mut hosts = Hosts::new(SHARED_FLAGS).found(3);
    hosts.stop(0);
    hosts.announce_through(1, 3).await;
    hosts.start(3, 4, "--initial-cluster-state=existing");
    hosts.put(3, "key", "old").await;
    (1..4).for_each(|n| hosts.kill(n));
    hosts.start(0, 3, FORCE);
    assert!(hosts.logs(0, FORCING).contains("skip events"));
    hosts.put(0, "key", "new").await;
    hosts.spawn(3, 4, "");
    // A cluster that an earlier release has forced lacks the file.
    for has_lineage in [true, false] {
        hosts.kill(0);
        if !has_lineage {
            std::fs::remove_file(hosts.dir(0).join("LINEAGE")).unwrap();
        }
        hosts.start(0, 3, "");
        let lines = std::iter::repeat_with(|| hosts.logs(0, ""));
        let mut lines = lines.take_while(|line| !line.contains("is unknown to this cluster"));
        assert!(!lines.any(|line| line.contains("single-member cluster")));
        assert_eq!(hosts.get(0, "key").await.as_deref(), Some("new"));
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn an_interrupted_force_is_finished_only_if_it_had_left_the_cluster() {
    let mark = |hosts: &Hosts| {
        let text = raft::sealed_json::encode(&serde_json::json!({"is_forcing": true}));
        std::fs::write(hosts.dir(0).join("LINEAGE"), text).unwrap();
    };
    let mut hosts = Hosts::new(SHARED_FLAGS).found(2);
    hosts.stop(0);
    mark(&hosts);
    hosts.start(0, 2, "");
    assert_eq!(hosts.members(0).await, 2);
    (0..2).for_each(|n| hosts.kill(n));
    hosts.start(0, 2, FORCE);
    hosts.put(0, "key", "value").await;
    hosts.stop(0);
    mark(&hosts);
    for is_unfinished in [true, false] {
        hosts.start(0, 2, "");
        hosts.logs(0, if is_unfinished { FORCING } else { "" });
        assert_eq!(hosts.get(0, "key").await.as_deref(), Some("value"));
        assert!(!hosts.stop(0).contains(FORCING), "it is finished once");
    }
}
