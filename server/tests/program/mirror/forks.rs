//! The mirror between clusters whose histories have forked.

use std::time::Duration;

use server_base::protocol::pb::etcdserverpb as pb;

use super::{DEADLINE, Mirror, connect, content};
use crate::common::hosts::Hosts;
use crate::common::kv::{deletion, put};
use crate::common::program::port;
use crate::common::surroundings::Proxy;

/// Runs the words of `script`: `KEY` is a put, `-KEY` a deletion, and a number a compaction. Returns the
/// revision.
async fn write(cluster: &Hosts, script: &str) -> i64 {
    let client = connect(cluster.address(0)).await;
    for word in script.split_whitespace() {
        if let Ok(revision) = word.parse() {
            client.kv().compact(pb::CompactionRequest { revision, physical: true }).await.expect("compacted");
        } else if let Some(key) = word.strip_prefix('-') {
            client.kv().delete_range(deletion(key, "")).await.expect("deleted");
        } else {
            put(&client, word, "v").await;
        }
    }
    client.revision().await.expect("a revision")
}

async fn cluster(flags: &str, script: &str) -> Hosts {
    let cluster = Hosts::with_topology(flags).found(1);
    write(&cluster, script).await;
    cluster
}

async fn assert_not_compacted(cluster: &Hosts) {
    let request = pb::RangeRequest { key: "a".into(), revision: 1, ..Default::default() };
    connect(cluster.address(0)).await.kv().range(request).await.expect("the first revision is readable");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_source_that_returns_with_another_history_is_not_followed() {
    // The writes that the target starts with, those that are mirrored, and all those of the fork.
    for (copied, mirrored, forked, has_same_id, cause) in [
        ("a", "lost b", "a new b c", true, "the keys at revision 4 have changed"),
        ("a b -a", "", "a b new c", true, "the keys at revision 4 have changed"),
        ("a", "lost", "a", true, "the revision fell from 3 to 2"),
        ("a", "lost", "a b c d e 6", true, "was compacted before it was read"),
        ("a", "lost", "a b c d e 6", false, "the cluster ID changed"),
    ] {
        let peer = format!("http://127.0.0.1:{}", port());
        let flags = format!("--initial-advertise-peer-urls={peer} --initial-cluster=m0={peer}");
        let (source, target) = (cluster(&flags, copied).await, cluster("", copied).await);
        let fork = cluster(if has_same_id { &flags } else { "" }, forked).await;
        let link = Proxy::to(fork.address(0).port());
        link.set_connect_delay(DEADLINE);
        let (from, to) = ([source.address(0), link.address()], [target.address(0)]);
        let mirror = Mirror::start(&from, &to);
        mirror.reaches(write(&source, mirrored).await).await;
        let before = content(source.address(0)).await;

        drop(source);
        link.set_connect_delay(Duration::ZERO);
        mirror.fails(cause);
        // A supervisor starts it again.
        Mirror::begin(&from, &to, &[]).fails("source");
        assert_eq!(content(target.address(0)).await, before, "{cause}");
        assert_not_compacted(&target).await;
    }
}

#[tokio::test]
async fn a_rejected_target_is_not_compacted() {
    // First only the keys differ, and then only the changes since the compaction.
    for (ours, theirs) in [("a b c d 4", "a x c d"), ("a b c -c 3", "a b x -x")] {
        let (source, target) = (cluster("", ours).await, cluster("", theirs).await);
        Mirror::begin(&[source.address(0)], &[target.address(0)], &[]).fails("up to revision 5 differ");
        assert_not_compacted(&target).await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_copy_that_lacks_a_compaction_is_followed_across_a_restart_of_the_source() {
    let (mut source, target) = (cluster("", "a a b -b c 3").await, cluster("", "a a b -b").await);
    let mirror = Mirror::between(&source, &target);
    put(&source.address(0), "large", "v".repeat(5000)).await;
    mirror.reaches(write(&source, "c -a").await).await;
    source.restart(0, 1);
    write(&source, "b large").await;
    mirror.cut_over();
    assert_eq!(content(target.address(0)).await, content(source.address(0)).await);
}
