//! Regression tests for bugs that were reported against etcd. Each test names its report.

use std::time::Duration;

use engine::disk::MemoryDisk;
use raft::request::{Put, Range, TxnOp};
use raft::{Error, WatchCreate};

use crate::harness::{Server, next, put, range, txn, watch};

/// etcd#17780, etcd#16693: after a crash, the revision fell back to that of the last put, and revisions were
/// reused. etcd#6567: an empty store that was compacted to its head could not be read after a restart.
#[tokio::test(start_paused = true)]
async fn deletions_that_were_compacted_away_keep_their_revisions() {
    let mut disk = MemoryDisk::new();
    let mut last = 1;
    for round in 0..6 {
        let server = Server::open(&disk).await;
        assert_eq!(server.store.revision(), last, "round {round}");
        server.fill(["a", "b", "c"], "v").await;
        for key in ["a", "b", "c"] {
            last = server.delete(key).await;
        }
        server.store.compact(last).await.expect("compact");
        server.kill().await;
        disk = disk.crash(round);
        let server = Server::open(&disk).await;
        let all = range("a", "z");
        let read = server.store.range(all.clone()).await.expect("the head can be read");
        assert_eq!((read.revision, read.answer.count), (last, 0), "round {round}");
        let at_head = Range { revision: last, ..all };
        assert_eq!(server.store.range(at_head).await.expect("also by its number").answer.count, 0);
        last = server.put("zz", "v").await;
        assert_eq!(last, read.revision + 1, "round {round}");
        server.kill().await;
    }
}

/// etcd#17529: events were silently lost when a compaction overtook many watchers on a slow stream.
#[tokio::test(start_paused = true)]
async fn a_watcher_that_a_compaction_overtakes_is_told_all_or_that_it_ended() {
    const WATCHERS: usize = 500;
    let server = Server::open(&MemoryDisk::new()).await;
    let mut stream = server.store.watch_stream();
    for _ in 0..WATCHERS {
        stream.create(WatchCreate { prev_kv: true, ..watch("a", "", 0) });
    }
    for _ in 0..WATCHERS {
        assert!(next(&mut stream).await.created);
    }
    let value = "v".repeat(20_000);
    for n in 0..300 {
        let revision = server.put("a", &value).await;
        if n % 50 == 49 {
            server.store.compact(revision - 10).await.expect("compact");
        }
        if n % 10 == 9 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
    let mut seen = vec![1; WATCHERS];
    let (mut open, mut ended) = (WATCHERS, 0);
    while open > 0 {
        let answer = next(&mut stream).await;
        let watcher = usize::try_from(answer.watch_id).expect("its id");
        if answer.canceled {
            assert!(answer.compact_revision > seen[watcher], "what it misses was compacted");
            open -= 1;
            ended += 1;
        }
        for event in answer.events.iter() {
            assert_eq!(event.kv.mod_revision, seen[watcher] + 1, "watcher {watcher}: none is left out");
            assert_eq!(event.prev_kv.is_some(), seen[watcher] > 1, "watcher {watcher}");
            seen[watcher] += 1;
            open -= usize::from(seen[watcher] == 301);
        }
    }
    println!("{ended} of {WATCHERS} were ended by a compaction");
    assert_eq!(server.store.metrics().watchers as usize, WATCHERS - ended);
}

/// etcd PR 21174: watchers of a compacted revision were cancelled twice, and stayed in the list of slow
/// watchers.
#[tokio::test(start_paused = true)]
async fn thousands_of_watchers_of_a_compacted_revision_end_once() {
    const WATCHERS: i64 = 3000;
    let server = Server::open(&MemoryDisk::new()).await;
    server.fill(["a"; 10], "v").await;
    server.store.compact(9).await.expect("compact");
    let mut stream = server.store.watch_stream();
    for _ in 0..WATCHERS {
        stream.create(watch("a", "", 3));
    }
    let (mut created, mut ended) = (0, 0);
    while ended < WATCHERS {
        let answer = next(&mut stream).await;
        created += i64::from(answer.created);
        if answer.canceled {
            assert_eq!(answer.compact_revision, 9);
            ended += 1;
        }
    }
    assert_eq!(created, WATCHERS);
    crate::harness::silent(&mut stream).await;
    let left = server.store.metrics();
    assert_eq!((left.watchers, left.slow_watchers), (0, 0));
}

/// etcd#6102, etcd#6093, etcd#6133: keys were attached to leases that they had left, or to none, after a
/// restart.
#[tokio::test(start_paused = true)]
async fn keys_belong_to_their_last_lease_after_crashes() {
    let mut disk = MemoryDisk::new();
    let server = Server::open(&disk).await;
    for id in [1, 2, -3] {
        server.grant(id, 1000).await;
    }
    server.attach(["detached", "moved", "anew", "kept", "deleted"], "v", 1).await;
    server.put("detached", "v").await;
    server.attach(["moved"], "v", 2).await;
    server.delete("anew").await;
    server.put("anew", "v").await;
    let kept = Put { ignore_lease: true, ..put("kept", "later") };
    server.store.put(kept).await.expect("put");
    server.delete("deleted").await;
    let inside = TxnOp::Put(Put { lease: -3, ..put("inside", "v") });
    let last = server.store.txn(txn(vec![], vec![inside], vec![])).await.expect("txn").revision;
    server.store.compact(last).await.expect("compact");
    server.kill().await;
    for round in 0..2 {
        disk = disk.crash(round);
        Server::open(&disk).await.kill().await;
    }
    let server = Server::open(&disk).await;
    for (id, keys) in [(1, vec!["kept"]), (2, vec!["moved"]), (-3, vec!["inside"])] {
        let status = server.store.lease_time_to_live(id, true).await.expect("ttl").answer;
        assert_eq!(status.keys, keys, "lease {id}");
        for key in keys {
            assert_eq!(server.get(key, 0).await.expect("there").lease, id, "{key}");
        }
    }
    for (key, lease) in [("detached", 0), ("anew", 0)] {
        assert_eq!(server.get(key, 0).await.expect("there").lease, lease, "{key}");
    }
    assert_eq!(server.store.lease_revoke(1).await.expect("revoke").revision, last + 1);
    let all = range("a", "z");
    let left: Vec<_> =
        server.store.range(all).await.expect("range").answer.kvs.into_iter().map(|pair| pair.key).collect();
    assert_eq!(left, ["anew", "detached", "inside", "moved"]);
    server.grant(1, 1000).await;
    assert_eq!(server.store.lease_time_to_live(1, true).await.expect("ttl").answer.keys.len(), 0);
    assert_eq!(server.store.lease_revoke(404).await, Err(Error::LeaseNotFound));
}
