//! Corrupt files under real processes: on one member (`matrix`), and on several at once.

#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "tests of the real program and its files")]

pub(crate) mod cluster;
mod matrix;
mod missing;

use std::os::unix::fs::FileExt as _;

use crate::common::eventually;
use crate::common::hosts::Hosts;
use crate::common::scrape::Scrape;
use cluster::{Cluster, Fault};

async fn all_are_repaired(cluster: &Cluster) {
    for n in 0..3 {
        cluster.serves_all(n).await;
        eventually("the repair", async || cluster.is_intact(n).then_some(())).await;
    }
}

#[tokio::test]
async fn a_start_logs_the_write_that_it_discards() {
    const VALUE: &str = "the last write before the crash";
    let mut hosts = Hosts::new("--value-compression=false --log-segment-bytes=1MiB").found(1);
    // These files may come to prove that the write was durable.
    let before = ["LOG-END", "COMMIT"].iter().flat_map(|name| hosts.files(0, name));
    let before: Vec<_> = before.map(|path| (std::fs::read(&path).unwrap(), path)).collect();
    hosts.put(0, "k", VALUE).await;
    hosts.kill(0);
    for (bytes, path) in before {
        std::fs::write(path, bytes).unwrap();
    }
    for path in hosts.files(0, ".seg") {
        let mut bytes = std::fs::read(&path).unwrap();
        if let Some(at) = bytes.windows(VALUE.len()).position(|it| it == VALUE.as_bytes()) {
            bytes[at..].fill(0);
            std::fs::write(path, bytes).unwrap();
        }
    }
    hosts.spawn(0, 1, "");
    let line = hosts.logs(0, "discarded a torn or corrupt write");
    assert!(line.contains(r#""level":"warn""#) && line.contains(".seg"), "{line}");
}

#[tokio::test]
#[ignore = "slow"]
async fn members_that_all_fail_to_open_repair_each_other() {
    let mut cluster = Cluster::found();
    cluster.enable_scrub();
    for (fault, first) in [(Fault::FlippedBit, 0), (Fault::ZeroedPage, 10)] {
        cluster.put_secrets(first..first + 10).await;
        all_are_repaired(&cluster).await;
        for n in 0..3 {
            cluster.hosts.stop(n);
            fault.inject(&cluster.place(n, ".seg", first + 1 + 3 * n));
        }
        cluster.hosts.start_together(&[0, 1, 2], 3, "");
        all_are_repaired(&cluster).await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn an_entry_with_a_different_flipped_bit_on_each_member_is_repaired() {
    let mut cluster = Cluster::found();
    cluster.enable_scrub();
    for (first, stops) in [(0, true), (3, false)] {
        cluster.put_secrets(first..first + 3).await;
        all_are_repaired(&cluster).await;
        (0..3).filter(|_| stops).for_each(|n| drop(cluster.hosts.stop(n)));
        for (n, (file, offset)) in (0..).zip([0, 1, 2].map(|n| cluster.place(n, ".seg", first + 1))) {
            Fault::FlippedBit.inject(&(file, offset + 100 * n));
        }
        if stops {
            cluster.hosts.start_together(&[0, 1, 2], 3, "");
        }
        all_are_repaired(&cluster).await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn the_last_copy_of_a_value_survives_a_corrupt_index_on_its_member() {
    let mut cluster = Cluster::found();
    cluster.put_secrets(0..30).await;
    cluster.defragment().await;
    for n in [1, 2] {
        Fault::FlippedBit.inject(&cluster.place(n, ".run", 5));
    }
    cluster.files(0, ".tab").into_iter().for_each(|table| Fault::FlippedBit.inject(&(table, 40)));
    all_are_repaired(&cluster).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_leader_repairs_the_entry_that_a_follower_needs() {
    let mut cluster = Cluster::found();
    cluster.hosts.stop(2);
    cluster.put_secrets(0..100).await;
    // Corrupt both members, since either may be the leader.
    for n in [0, 1] {
        Fault::FlippedBit.inject(&cluster.place(n, ".seg", 10 + n));
    }
    cluster.hosts.start_together(&[2], 3, "");
    all_are_repaired(&cluster).await;
}

#[tokio::test]
async fn a_majority_that_has_lost_the_end_of_its_log_in_a_crash_does_not_vote() {
    let mut cluster = Cluster::found();
    cluster.hosts.stop(2);
    cluster.put_secrets(0..3).await;
    for n in [0, 1] {
        cluster.hosts.kill(n);
        Fault::Deleted.inject(&cluster.place(n, ".seg", 2));
    }
    (0..3).for_each(|n| cluster.hosts.spawn(n, 3, ""));
    for n in [0, 1] {
        assert!(cluster.hosts.logs(n, "which may have committed more").contains("keelson salvage"));
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_member_that_has_applied_a_lost_entry_keeps_its_files_and_rejoins() {
    let mut cluster = Cluster::found();
    cluster.hosts.stop(2);
    cluster.put_secrets(0..1).await;
    eventually("a saved position", async || cluster.files(1, "COMMITTED").pop()).await;
    let unsynced = ["LOG-END", "COMMITTED"].map(|name| cluster.hosts.dir(1).join(name));
    let unsynced = unsynced.map(|path| (std::fs::read(&path).unwrap(), path));
    cluster.put_secrets(1..2).await;
    // A power loss undoes the updates of those files, and corrupts the last frame.
    cluster.hosts.kill(1);
    cluster.hosts.stop(0);
    unsynced.iter().try_for_each(|(bytes, path)| std::fs::write(path, bytes)).unwrap();
    let (path, offset) = cluster.place(1, ".seg", 1);
    std::fs::File::options().write(true).open(path).unwrap().write_all_at(&[0; 16384], offset).unwrap();
    cluster.written.remove(&b"/secrets/1"[..]);

    cluster.hosts.start_together(&[1, 2], 3, "");
    cluster.put(1, "/later".to_owned(), "1".to_owned()).await;
    cluster.hosts.spawn(0, 3, "");
    cluster.hosts.logs(0, "member has diverged");
    cluster.hosts.logs(0, "snapshot installed");
    all_are_repaired(&cluster).await;
    cluster.place(0, ".seg.diverged", 1);
    let diverged = async || Scrape::of(cluster.hosts.address(0)).await.value("keelson_diverged_bytes");
    eventually("the metric", async || (diverged().await > 0.0).then_some(())).await;
    cluster.defragment().await;
    cluster.hosts.logs(0, "delete `*.diverged`");
}
