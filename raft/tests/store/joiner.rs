//! A new member whose peers are not where it expects them.

use std::sync::Arc;
use std::time::Duration;

use raft::MemberRules;
use raft::request::{Member, MemberChange};
use tokio::time::timeout;

use crate::harness::cluster::Cluster;
use crate::harness::logs::warnings_of;

const MOVED: &str = "http://moved";
const MINUTE: Duration = Duration::from_secs(60);

#[tokio::test(start_paused = true)]
async fn an_unreachable_peer_is_logged_once_and_found_at_its_listed_url() {
    let mut cluster = Cluster::start(1).await;
    let id = cluster.add(false).await.expect("added");
    cluster.network.close("http://m1");
    cluster.network.listen(MOVED.to_owned(), 1, cluster.store(1).clone());
    let warnings = warnings_of(async { assert!(timeout(MINUTE, cluster.copy_to(id)).await.is_err()) }).await;
    let failures = warnings.iter().filter(|line| line.contains("failed to reach peer peer=1"));
    assert_eq!(failures.count(), 1, "one for all lanes: {warnings:?}");

    let listed = [Member { name: "m1".to_owned(), peer_urls: vec![MOVED.to_owned()], ..Member::default() }];
    let (disk, identity) = (Arc::new(cluster.disks[1].clone()), cluster.identity(id));
    let copy =
        raft::Rebuild::open(disk, cluster.options.clone(), &identity, cluster.dialer(id), 1000, &listed);
    let copy = async { copy.await?.run().await };
    assert_eq!(timeout(MINUTE, copy).await, Ok(Ok(())));
}

#[tokio::test(start_paused = true)]
async fn a_new_url_is_learned_from_another_peer() {
    let mut cluster = Cluster::start_with(2, MemberRules { strict: false, learners_max: 1 }).await;
    let id = cluster.add(false).await.expect("added");
    cluster.network.close("http://m1");
    cluster.network.listen(MOVED.to_owned(), 1, cluster.store(1).clone());
    let change = MemberChange::Move { id: 1, peer_urls: vec![MOVED.to_owned()] };
    cluster.store(2).member_change(change).await.expect("moved");
    cluster.network.record();
    cluster.copy_to(id).await;
    assert!(!cluster.network.said(id, 1).is_empty(), "member 1 is told to keep its log");
}
