//! Checkpoints of two replica sets that were taken at different moments, restored as one store and as sets.

use std::sync::Arc;
use std::time::Duration;

use engine::KeyRange;
use engine::disk::{Disk, MemoryDisk};
use raft::request::{KeyValue, Put, Range};
use raft::{Archive, Division, Identity, Store};

use super::{move_range, refusal, six};
use crate::harness::cluster::Cluster;
use crate::harness::{Server, bytes, put, restored, small};

/// Flushes a member, and returns a copy of its disk.
async fn checkpoint(cluster: &Cluster, member: u64) -> MemoryDisk {
    cluster.store(member).flush().await.expect("flushed");
    cluster.disk(member).crash(1)
}

fn open(parts: &[&MemoryDisk]) -> raft::Result<Archive> {
    let disks = parts.iter().map(|disk| Arc::new(disk.crash(1)) as Arc<dyn Disk>);
    Archive::open_sets((0..).zip(disks).collect(), &small())
}

pub(super) async fn keys(store: &Store, revision: i64) -> Vec<KeyValue> {
    let range = Range { key: bytes("\0"), range_end: bytes("\0"), revision, ..Range::default() };
    store.range(range).await.expect("read").answer.kvs
}

/// Revisions 2 to 13 on keys of both sets; `b` and `y` have lease 7, `c` has lease 8.
pub(super) async fn filled() -> Cluster {
    let cluster = six().await;
    for lease in [7, 8] {
        cluster.server(1).grant(lease, 600).await;
    }
    for round in ["1", "2"] {
        for (key, lease) in [("a", 0), ("b", 7), ("c", 8), ("x", 0), ("y", 7), ("z", 0)] {
            cluster.store(1).put(Put { lease, ..put(key, &round.repeat(200)) }).await.expect("written");
        }
    }
    cluster
}

/// Kills member 4, once it has all of [`filled`], and writes `z` at revision 14.
pub(super) async fn miss_a_write(cluster: &mut Cluster) {
    keys(cluster.store(4), 0).await;
    cluster.kill(4).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(cluster.store(1).put(put("z", "missed")).await.expect("written").revision, 14);
}

#[tokio::test(start_paused = true)]
async fn checkpoints_on_either_side_of_a_move_are_one_store() {
    let cluster = filled().await;
    let store = cluster.store(1);
    let (earlier, wanted) = (keys(store, 9).await, keys(store, 13).await);
    let before = [checkpoint(&cluster, 1).await, checkpoint(&cluster, 4).await];
    move_range(&cluster, "a", 2).await;
    let moved = [checkpoint(&cluster, 2).await, checkpoint(&cluster, 5).await];
    store.lease_revoke(8).await.expect("revoked");
    store.put(put("a", "later")).await.expect("written");
    store.compact(9).await.expect("compacted");
    let later = [checkpoint(&cluster, 3).await, checkpoint(&cluster, 6).await];

    for (parts, oldest, why) in [
        ([&before[0], &moved[1]], 1, "both have the moved keys"),
        ([&moved[0], &before[1]], 1, "neither has them"),
        ([&later[0], &before[1]], 9, "the first set has gone on"),
        ([&before[0], &later[1]], 9, "the second set has gone on"),
    ] {
        let archive = open(&parts).expect(why);
        assert_eq!((archive.oldest(), archive.revision()), (oldest, 13), "{why}");
        assert_eq!(archive.keys(&KeyRange::all(), 13, 4).expect(why), wanted[..4], "{why}");
        let single = Server::open(&restored(&archive, 13)).await;
        assert_eq!(
            (&keys(&single.store, 9).await, &keys(&single.store, 0).await),
            (&earlier, &wanted),
            "{why}"
        );
        for (lease, attached) in [(7, vec![bytes("b"), bytes("y")]), (8, vec![bytes("c")])] {
            let status = single.store.lease_time_to_live(lease, true).await.expect(why).answer;
            assert_eq!((status.granted_ttl_seconds, status.keys), (600, attached), "{why}");
        }
    }

    let reason = refusal(Archive::open(Arc::new(before[0].crash(1)), small()));
    assert!(reason.contains("only one of several replica sets"), "{reason}");
    assert_eq!(refusal(open(&[&before[0]])), "there is no checkpoint of replica set 1");
    store.compact(15).await.expect("compacted");
    let reason = refusal(open(&[&before[0], &checkpoint(&cluster, 4).await]));
    assert!(reason.contains("ends with revision 13, but another is compacted at 15"), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn all_founders_refuse_a_restore_that_overfills_one_set() {
    let cluster = filled().await;
    cluster.server(1).delete("a").await;
    cluster.store(4).linearizable_barrier().await.expect("a leader");
    let parts = [checkpoint(&cluster, 1).await, checkpoint(&cluster, 4).await];
    for member in [1, 4] {
        let restore = |quota_bytes| {
            let target = (Arc::new(MemoryDisk::new()) as Arc<dyn Disk>, small(), cluster.identity(member));
            let archive = open(&[&parts[0], &parts[1]]).expect("one store").with_set_quota(quota_bytes);
            archive.restore(14, Default::default(), target, &mut || ())
        };
        let reason = refusal(restore(600));
        assert!(reason.starts_with("replica set 1 would store about 699 bytes"), "member {member}: {reason}");
        assert_eq!(restore(700), Ok(14), "neither history nor the other set counts");
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_into_other_sets_gives_each_its_keys_and_keeps_the_leases() {
    let cluster = filled().await;
    let wanted = keys(cluster.store(1), 0).await;
    let second = checkpoint(&cluster, 4).await;
    move_range(&cluster, "a", 2).await;
    let archive = open(&[&checkpoint(&cluster, 1).await, &second]).expect("they fit");

    // Three sets: `a`; `b`, `c` and `x`; `y` and `z`.
    let mut restored =
        Cluster::divided(9, &Division { groups: 4, boundaries: ["b", "y"].map(String::from).into() });
    restored.replication_factor = Some(3);
    let restore = |member: u64, revision, disk: &MemoryDisk| {
        let target = (Arc::new(disk.clone()) as Arc<dyn Disk>, small(), restored.identity(member));
        assert_eq!(archive.restore(revision, Default::default(), target, &mut || ()), Ok(revision));
        Identity::load(disk).expect("read").expect("written").origin.cluster_id
    };
    let ids: Vec<u64> = (1..).zip(&restored.disks).map(|(member, disk)| restore(member, 13, disk)).collect();
    assert!(ids.iter().all(|id| *id == ids[0]), "one cluster: {ids:x?}");
    assert_ne!(restore(1, 12, &MemoryDisk::new()), ids[0], "the points differ only in another set's key");

    let mut restored = restored.started().await;
    for (member, own) in [(1, 1), (5, 3), (9, 2)] {
        let store = restored.store(member);
        assert_eq!((&keys(store, 0).await, store.revision()), (&wanted, 13), "member {member}");
        let stored: u64 = store.ranges().expect("counted").iter().map(|range| range.keys).sum();
        assert_eq!(stored, own, "member {member}");
    }
    restored.kill(5).await;
    assert_eq!(restored.store(2).lease_revoke(7).await.expect("revoked").revision, 14);
    move_range(&restored, "c", 1).await;
    restored.serve(5).await;
    restored.store(5).lease_revoke(8).await.expect("revoked");
    let left: Vec<_> = keys(restored.store(5), 0).await.into_iter().map(|pair| pair.key).collect();
    assert_eq!(left, ["a", "x", "z"]);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_stale_survivor_gives_checkpoints_repeatedly_and_after_a_restart() {
    // Without later entries, its log does not show that the cut at which it waits is committed.
    for later_writes in [0, 3] {
        let mut cluster = filled().await;
        let wanted = keys(cluster.store(4), 0).await;
        miss_a_write(&mut cluster).await;
        cluster.kill_all([5, 6]).await;
        for _ in 0..later_writes {
            cluster.store(1).put(put("a", "later")).await.expect("written");
        }
        for _ in 0..2 {
            cluster.open(4).await;
            tokio::time::sleep(Duration::from_secs(3)).await;
            for _ in 0..2 {
                let stale = tokio::time::timeout(Duration::from_secs(12), checkpoint(&cluster, 4))
                    .await
                    .expect("it ends");
                let archive = open(&[&checkpoint(&cluster, 1).await, &stale]).expect("they fit");
                assert_eq!(archive.revision(), 13);
                assert_eq!(archive.keys(&KeyRange::all(), 13, 10).expect("read"), wanted);
            }
            cluster.kill(4).await;
        }
    }
}
