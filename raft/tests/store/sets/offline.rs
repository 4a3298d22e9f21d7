//! New stores from the disks of stopped members.

use std::sync::Arc;
use std::time::Duration;

use engine::KeyRange;
use engine::disk::{Disk, MemoryDisk};
use raft::request::KeyValue;
use raft::{Archive, Identity, Recovered, Survivors};

use super::backup::{filled, keys, miss_a_write};
use super::{move_range, refusal};
use crate::harness::cluster::Cluster;
use crate::harness::{bytes, config, put, small};

/// A member's disk after a power cut.
fn disk(cluster: &Cluster, member: u64) -> MemoryDisk {
    cluster.disk(member).crash(1)
}

fn recover(
    disks: &[&MemoryDisk],
    write: impl Fn(Survivors, (Arc<dyn Disk>, engine::Options, Identity)) -> raft::Result<Recovered>,
) -> raft::Result<(Recovered, Vec<KeyValue>)> {
    let disks =
        disks.iter().enumerate().map(|(n, disk)| (format!("d{n}"), Arc::new(disk.crash(1)) as Arc<dyn Disk>));
    let target: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    let report =
        write(Survivors::open(disks.collect(), &small())?, (target.clone(), small(), config().identity))?;
    let archive = Archive::open(target, small())?;
    assert_eq!((archive.oldest(), archive.revision()), (report.oldest, report.revision));
    Ok((report, archive.keys(&KeyRange::all(), archive.revision(), 100)?))
}

#[tokio::test(start_paused = true)]
async fn a_stale_set_ends_the_consistent_history_but_not_the_newest_keys() {
    let mut cluster = filled().await;
    let before = keys(cluster.store(1), 0).await;
    miss_a_write(&mut cluster).await;
    let (store, stale) = (cluster.store(1), disk(&cluster, 4));
    store.put(put("a", "later")).await.expect("written");
    store.lease_revoke(7).await.expect("revoked");
    let after = keys(store, 0).await;

    let (report, found) =
        recover(&[&disk(&cluster, 1), &stale], Survivors::write_consistent).expect("recovered");
    assert_eq!((report.oldest, report.revision, report.highest, &found), (1, 13, 16, &before));
    assert_eq!(report.sets, [(0, Some(16)), (1, Some(13))].into());

    store.compact(16).await.expect("compacted");
    store.flush().await.expect("flushed");
    let first = disk(&cluster, 1);
    let reason = refusal(recover(&[&first, &stale], Survivors::write_consistent));
    assert!(reason.contains("d1 ends at revision 13, but the history is compacted at 16"), "{reason}");
    let (report, found) = recover(&[&stale, &first], Survivors::write_newest).expect("recovered");
    assert_eq!((report.revision, report.revoked_keys, report.lost), (16, 1, vec![]));
    assert_eq!(
        found,
        [&after[..3], &before[5..]].concat(),
        "the new `a`, the old `z`, and no key of lease 7"
    );

    for (disk, missing, lost, wanted) in [
        (&first, 1, KeyRange { start: bytes("m"), end: None }, &after[..2]),
        (&stale, 0, KeyRange { start: bytes(""), end: Some(bytes("m")) }, &before[3..]),
    ] {
        let reason = refusal(recover(&[disk], Survivors::write_consistent));
        assert!(reason.contains(&format!("no directory is of replica set {missing}")), "{reason}");
        let (report, found) = recover(&[disk], Survivors::write_newest).expect("recovered");
        assert_eq!((report.sets[&missing], report.lost, &found[..]), (None, vec![lost], wanted));
    }
}

#[tokio::test(start_paused = true)]
async fn a_deposed_leader_follows_the_newer_home_log_of_another_set() {
    let mut cluster = filled().await;
    let leader = cluster.leader().await;
    keys(cluster.store(leader), 0).await;
    cluster.network.cut(leader, true);
    let compaction = tokio::time::timeout(Duration::from_millis(50), cluster.store(leader).compact(13)).await;
    assert!(compaction.is_err(), "it is logged, but never committed");
    cluster.kill(leader).await;
    let (alone, _) = recover(&[&disk(&cluster, leader), &disk(&cluster, 4)], Survivors::write_consistent)
        .expect("recovered");
    assert_eq!(alone.oldest, 13, "so far its log is the newest");

    tokio::time::sleep(Duration::from_secs(10)).await;
    cluster.store(4).put(put("z", "later")).await.expect("written");
    // The revocation's effects on both sets are in the home log. The stopped member lacks only a lock.
    cluster.store(4).lease_revoke(7).await.expect("revoked");
    let wanted = keys(cluster.store(4), 0).await;
    let (report, found) =
        recover(&[&disk(&cluster, leader), &disk(&cluster, 4)], Survivors::write_consistent)
            .expect("recovered");
    assert_eq!((report.oldest, report.revision, found), (1, 15, wanted));
}

#[tokio::test(start_paused = true)]
async fn moved_keys_come_from_their_last_owner_or_are_reported_lost() {
    for (key, group, kept, lost) in [("x", 1, 0..6, 0), ("a", 2, 3..6, 1)] {
        let mut cluster = filled().await;
        let before = keys(cluster.store(1), 0).await;
        miss_a_write(&mut cluster).await;
        move_range(&cluster, key, group).await;
        let after = keys(cluster.store(5), 0).await;
        let [first, stale, current] = [1, 4, 5].map(|member| disk(&cluster, member));
        assert_eq!(recover(&[&first, &stale], Survivors::write_consistent).expect(key).1, before);
        assert_eq!(recover(&[&first, &current], Survivors::write_consistent).expect(key).1, after);
        assert_eq!(recover(&[&first, &current], Survivors::write_newest).expect(key).1, after);
        let (report, found) = recover(&[&first, &stale], Survivors::write_newest).expect(key);
        let wanted = if lost == 0 { &after } else { &before };
        assert_eq!((report.lost.len(), &found[..]), (lost, &wanted[kept]), "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn disks_that_do_not_belong_together_are_rejected() {
    let cluster = filled().await;
    let changed = |change: fn(&mut Identity)| {
        let disk = disk(&cluster, 4);
        let mut identity = Identity::load(&disk).expect("read").expect("there");
        change(&mut identity);
        identity.store(&disk).expect("written");
        disk
    };
    for (other, wanted) in [
        (disk(&cluster, 2), "both of replica set 0"),
        (changed(|identity| identity.origin.cluster_id += 1), "different clusters, with the IDs"),
        (changed(|identity| identity.store_id += 1), "founded with the same flags"),
    ] {
        cluster.store(1).put(put("a", "later")).await.expect("written");
        let reason = refusal(recover(&[&other, &disk(&cluster, 1)], Survivors::write_newest));
        assert!(reason.contains(wanted), "{reason}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_recovery_merges_one_survivor_of_each_set() {
    let mut cluster = filled().await;
    let before = keys(cluster.store(1), 0).await;
    miss_a_write(&mut cluster).await;
    let highest = cluster.store(1).put(put("a", "later")).await.expect("written").revision;
    let recover = |members| crate::successor::recover(&cluster, members, 1000, 1 << 30);
    assert!(refusal(recover(&[1]).await.map(drop)).contains("replica set 1; add one with --data-dir"));
    for members in [&[1, 4], &[4, 1]] {
        let server = recover(members).await.expect("recovered");
        assert_eq!((server.store.revision(), &keys(&server.store, 0).await), (highest + 1000, &before));
        server.put("z", "the group of the lost set takes writes").await;
        server.store.lease_revoke(7).await.expect("revoked");
        assert!(keys(&server.store, 0).await.iter().all(|pair| pair.lease != 7));
    }
}
