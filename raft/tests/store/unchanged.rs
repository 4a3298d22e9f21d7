//! The condition that a range is unchanged since a revision.

use std::time::Duration;

use engine::disk::MemoryDisk;
use futures_util::future::{join, join_all};
use raft::request::{Compare, CompareResult, CompareTarget, Txn, TxnOp};
use raft::{Error, Result, Store};

use crate::harness::cluster::Cluster;
use crate::harness::division::settled;
use crate::harness::{Server, bytes, compare, config, delete, put, puts, txn};
use crate::sets::{move_range, six};

/// Puts `keys` if `range` is unchanged since `revision`.
fn request(range: [&str; 2], revision: i64, keys: &[&str]) -> Txn {
    let unchanged = Compare::unchanged_since(bytes(range[0]), bytes(range[1]), revision);
    Txn { compare: vec![unchanged], ..puts(keys, "") }
}

async fn holds(store: &Store, range: [&str; 2], revision: i64, keys: &[&str]) -> Result<bool> {
    store.linearizable_barrier().await?;
    Ok(store.txn(request(range, revision, keys)).await?.answer.succeeded)
}

/// Starts three clusters: with one group, with three groups, and with two sets.
async fn clusters() -> [Cluster; 3] {
    [Cluster::start(3).await, settled().await, six().await]
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn every_put_and_deletion_in_the_range_is_a_change() {
    for cluster in clusters().await {
        let (server, store) = (cluster.server(1), cluster.store(2));
        // The first range lies within one group, and the second spans all groups and sets.
        for (range, key) in [(["b1", "b5"], "b3"), (["b1", "y"], "x")] {
            let assert_holds = async |revision, want: Result<bool>, why: &str| {
                // Check the condition as a read, as a write of the range's first group, and as a write of
                // another one.
                for keys in [&[][..], &["b0"], &["z"]] {
                    assert_eq!(holds(store, range, revision, keys).await, want, "{range:?} {keys:?}: {why}");
                }
            };
            let empty = server.put("a", "").await;
            server.put(range[1], "").await;
            assert_holds(empty, Ok(true), "the range's end is outside").await;
            let created = server.put(key, "").await;
            assert_holds(created - 1, Ok(false), "a creation").await;
            assert_holds(created, Ok(true), "the revision itself").await;
            let updated = server.put(key, "").await;
            assert_holds(created, Ok(false), "an update").await;
            let deleted = server.delete(key).await;
            assert_holds(updated, Ok(false), "a deletion").await;
            assert_holds(empty, Ok(false), "a key that came and went").await;
            assert_holds(-1, Ok(false), "before the first revision").await;

            let mut filled = 0;
            for number in 0..2 * config().part_keys {
                filled = server.put(&format!("{key}{number}"), "").await;
            }
            let cleared =
                server.store.delete_range(delete(key, &format!("{key}:"))).await.expect("deleted").revision;
            assert_holds(filled, Ok(false), "a large deletion").await;
            server.store.compact(cleared).await.expect("compacted");
            tokio::time::sleep(Duration::from_secs(1)).await;
            assert_holds(deleted, Err(Error::Compacted), "below the compaction").await;
            assert_holds(cleared, Ok(true), "at the compaction").await;
            assert_holds(i64::MAX - 1, Ok(true), "the probe for support").await;
            assert_holds(i64::MAX - 2, Ok(false), "the last future revision").await;
            let next = server.put("a", "").await + 1;
            assert_holds(next, Ok(false), "the first future revision").await;
            let otherwise = Txn { failure: vec![TxnOp::Put(put("b0", ""))], ..request(range, next, &[]) };
            let written = store.txn(otherwise).await.expect("served");
            assert_eq!((written.answer.succeeded, written.revision), (false, next), "{range:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn writes_in_flight_are_changes() {
    for cluster in clusters().await {
        for (range, keys) in [(["b", "c"], ["b1", "b2", "b3"]), (["a", "z"], ["b1", "c1", "x1"])] {
            let revision = cluster.server(1).put("zz", "").await;
            let commit =
                async |key| cluster.store(1).txn(request(range, revision, &[key])).await.expect("served");
            let responses = join_all(keys.map(commit)).await;
            assert_eq!(responses.iter().filter(|response| response.answer.succeeded).count(), 1, "{range:?}");

            let after = cluster.server(1).put("b5", "").await;
            let guarded = cluster.store(1).txn(request(range, after, &["b1"]));
            let (deleted, guarded) = join(cluster.server(1).delete("b5"), guarded).await;
            let guarded = guarded.expect("served");
            assert_eq!(guarded.answer.succeeded, guarded.revision < deleted, "{range:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_move_between_sets_is_no_change_and_hides_none() {
    let cluster = six().await;
    let server = cluster.server(1);
    let created = server.put("b1", "").await;
    server.put("b2", "").await;
    let deleted = server.delete("b2").await;
    for group in [2, 1] {
        server.put("z", "").await;
        move_range(&cluster, "b", group).await;
        for (member, keys) in [(1, &[][..]), (4, &[]), (1, &["c"]), (4, &["c", "z"])] {
            for (revision, want) in [(created, false), (deleted, true)] {
                let got = holds(cluster.store(member), ["b", "c"], revision, keys).await;
                assert_eq!(got, Ok(want), "group {group}, member {member}, {keys:?}, revision {revision}");
            }
        }
    }
    // Only a set that held the range in between knows of this key.
    move_range(&cluster, "b", 2).await;
    server.put("b3", "").await;
    server.delete("b3").await;
    move_range(&cluster, "b", 1).await;
    for keys in [&[][..], &["c"]] {
        assert_eq!(holds(&server.store, ["b", "c"], deleted, keys).await, Ok(false), "{keys:?}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_range_may_have_more_keys_than_a_transaction_may_read() {
    let server = Server::open_with(&MemoryDisk::new(), engine::Options::default(), config()).await;
    let mut revision = 0;
    for first in (0..100_100).step_by(100) {
        let keys = (first..first + 100).map(|number| format!("k{number:06}"));
        revision = server.store.txn(puts(keys, "")).await.expect("written").revision;
    }
    assert_eq!(holds(&server.store, ["k", "l"], revision, &["a"]).await, Ok(true));
    assert_eq!(holds(&server.store, ["k", "l"], revision, &["a"]).await, Ok(true), "after another write");
    server.delete("k050000").await;
    assert_eq!(holds(&server.store, ["k", "l"], revision, &["a"]).await, Ok(false));

    let each_key =
        Compare { range_end: bytes("l"), ..compare("k", CompareResult::Greater, CompareTarget::Mod(0)) };
    let unchanged = Compare::unchanged_since(bytes("k"), bytes("l"), server.store.revision());
    for (condition, want) in [(each_key, Err(Error::TxnTooLarge)), (unchanged, Ok(true))] {
        let deletion = txn(vec![condition], vec![TxnOp::DeleteRange(delete("k", "k001"))], vec![]);
        assert_eq!(server.store.txn(deletion).await.map(|at| at.answer.succeeded), want);
        assert_eq!(server.get("k000000", 0).await.is_none(), want.is_ok());
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_comparison_of_each_key_is_long_in_every_set() {
    let cluster = six().await;
    for first in (0..300).step_by(100) {
        let keys = (first..first + 100).map(|number| format!("x{number:03}"));
        cluster.store(1).txn(puts(keys, "")).await.expect("written");
    }
    let each_key = |end| Compare {
        range_end: bytes(end),
        ..compare("x", CompareResult::Greater, CompareTarget::Mod(0))
    };
    let unchanged = Compare::unchanged_since(bytes("x"), bytes("y"), 1);
    for (condition, want) in [(each_key("y"), true), (each_key("x1"), false), (unchanged, false)] {
        let request = txn(vec![condition], vec![], vec![]);
        for member in [1, 4] {
            cluster.store(member).txn(request.clone()).await.expect("served");
            assert_eq!(
                cluster.store(member).is_long_txn_in_cluster(&request).await,
                want,
                "member {member}: {request:?}"
            );
        }
    }
}
