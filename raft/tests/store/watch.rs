//! Watches of one member.

use std::sync::Arc;
use std::time::Duration;

use engine::disk::MemoryDisk;
use raft::request::TxnOp;
use raft::{Budget, WatchCreate, WatchQuota, WatchStream};

use crate::harness::division::told;
use crate::harness::{Server, bytes, events, next, put, silent, txn, watch, watching};

#[tokio::test(start_paused = true)]
async fn a_watch_gets_what_comes_and_nothing_else() {
    let server = Server::open(&MemoryDisk::new()).await;
    server.put("a", "before").await;
    let mut stream = server.store.watch_stream();
    stream.create(watch("a", "c", 0));
    let created = next(&mut stream).await;
    assert_eq!((created.watch_id, created.revision, created.created), (0, 2, true));
    server.put("a", "1").await;
    server.put("c", "outside").await;
    server.delete("a").await;
    assert_eq!(events(&next(&mut stream).await), ["put a=1@3"]);
    let last = next(&mut stream).await;
    assert_eq!((events(&last), last.revision), (vec!["del a@5".to_owned()], 5));
    silent(&mut stream).await;
}

#[tokio::test(start_paused = true)]
async fn watches_beyond_the_quota_are_cancelled_until_others_end() {
    async fn create(stream: &mut WatchStream, start_revision: i64) -> &'static str {
        stream.create(watch("a", "", start_revision));
        let response = next(stream).await;
        assert_eq!((response.created, response.canceled), (true, response.watch_id == -1));
        response.cancel_reason
    }
    let server = Server::open(&MemoryDisk::new()).await;
    server.put("b", "1").await;
    let revision = server.put("b", "2").await;
    server.store.compact(revision).await.expect("compacted");
    let quota = WatchQuota::new(2, 3);
    let [mut first, mut second] = [(); 2].map(|()| server.store.watch_stream().with_quota(quota.clone()));
    assert_eq!([create(&mut first, 0).await, create(&mut first, 0).await], ["", ""]);
    assert!(create(&mut first, 0).await.contains("too many watches on this stream"));
    assert_eq!(create(&mut second, 1).await, "");
    assert_eq!(next(&mut second).await.compact_revision, revision);
    assert_eq!(create(&mut second, 0).await, "", "a compacted watch frees its place");
    assert!(create(&mut second, 0).await.contains("too many watches on this connection"));
    first.cancel(0);
    assert!(next(&mut first).await.canceled);
    assert_eq!(create(&mut first, 0).await, "", "so does a cancelled one");
    drop(first);
    assert_eq!(create(&mut second, 0).await, "", "and a closed stream");
}

#[tokio::test(start_paused = true)]
async fn a_transaction_is_one_answer_in_the_order_of_its_operations() {
    let server = Server::open(&MemoryDisk::new()).await;
    let mut stream = watching(&server.store, watch("\0", "\0", 0)).await;
    server
        .store
        .txn(txn(vec![], vec![TxnOp::Put(put("b", "1")), TxnOp::Put(put("a", "2"))], vec![]))
        .await
        .expect("txn");
    assert_eq!(events(&next(&mut stream).await), ["put b=1@2", "put a=2@2"]);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn the_past_is_watched_from_any_kept_revision_also_after_a_restart() {
    let disk = MemoryDisk::new();
    let server = Server::open(&disk).await;
    for n in 0..3000 {
        server.put(&format!("k{}", n % 10), &format!("{n:0>100}")).await;
    }
    server.kill().await;
    let server = Server::open(&disk).await;
    for start in [2, 1000, 2999, 3001] {
        let mut stream = watching(&server.store, watch("k3", "", start)).await;
        let want: Vec<String> = (0..3000)
            .filter(|n| n % 10 == 3 && n + 2 >= start)
            .map(|n| format!("put k3={n:0>100}@{}", n + 2))
            .collect();
        assert_eq!(told(&mut stream, want.len()).await, want, "from {start}");
        silent(&mut stream).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_compacted_start_is_told_after_the_creation() {
    let server = Server::open(&MemoryDisk::new()).await;
    server.count_up("a", 5).await;
    server.store.compact(4).await.expect("compact");
    let mut stream = server.store.watch_stream();
    stream.create(watch("a", "", 3));
    let created = next(&mut stream).await;
    assert!(created.created && !created.canceled);
    let canceled = next(&mut stream).await;
    assert_eq!((canceled.canceled, canceled.compact_revision, canceled.revision), (true, 4, 0));
    stream.create(watch("a", "", 4));
    assert!(next(&mut stream).await.created);
    let past = events(&next(&mut stream).await);
    assert_eq!(past[0], "put a=2@4", "the compaction revision itself can be watched");
}

#[tokio::test(start_paused = true)]
async fn a_deletion_at_the_compaction_revision_is_still_delivered() {
    // etcd#18089, etcd#19179.
    let disk = MemoryDisk::new();
    let server = Server::open(&disk).await;
    for value in ["1", "2", "3"] {
        server.put("a", value).await;
    }
    let deleted = server.delete("a").await;
    server.put("a", "4").await;
    server.store.compact(deleted).await.expect("compact");
    server.kill().await;
    let server = Server::open(&disk).await;
    let mut stream = watching(&server.store, watch("a", "", deleted)).await;
    assert_eq!(told(&mut stream, 2).await, ["del a@5", "put a=4@6"]);
}

#[tokio::test(start_paused = true)]
async fn what_cannot_be_watched_is_refused_with_id_minus_one() {
    let server = Server::open(&MemoryDisk::new()).await;
    server.put("a", "1").await;
    let mut stream = server.store.watch_stream();
    stream.create(WatchCreate { watch_id: 5, ..watch("a", "", 0) });
    assert_eq!(next(&mut stream).await.watch_id, 5);
    for (create, reason) in [
        (watch("b", "a", 0), "mvcc: watcher range is empty"),
        (watch("b", "a", -1), "etcdserver: mvcc: required revision has been compacted"),
        (watch("a", "", -1), "etcdserver: mvcc: required revision has been compacted"),
        (
            WatchCreate { watch_id: 5, ..watch("a", "", 0) },
            "mvcc: duplicate watch ID provided on the WatchStream",
        ),
    ] {
        stream.create(create);
        let answer = next(&mut stream).await;
        assert_eq!((answer.watch_id, answer.created, answer.canceled), (-1, true, true), "{reason}");
        assert_eq!(answer.cancel_reason, reason);
    }
    stream.cancel(5);
    assert!(next(&mut stream).await.canceled);
    stream.cancel(5);
    silent(&mut stream).await;
}

#[tokio::test(start_paused = true)]
async fn progress_is_promised_only_for_what_was_delivered() {
    let server = Server::open(&MemoryDisk::new()).await;
    server.put("a", "1").await;
    let mut stream = server.store.watch_stream();
    stream.progress();
    silent(&mut stream).await;
    stream.create(watch("quiet", "", 0));
    assert!(next(&mut stream).await.created);
    stream.progress();
    let progress = next(&mut stream).await;
    assert_eq!(
        (progress.watch_id, progress.revision),
        (-1, 2),
        "a fresh watch of a quiet key is answered at once"
    );
    stream.create(watch("a", "", 1));
    assert!(next(&mut stream).await.created);
    for n in 0..50 {
        server.put("a", &n.to_string()).await;
        stream.progress();
    }
    let mut promised = 2;
    let mut delivered = 0;
    while promised < 52 {
        let answer = next(&mut stream).await;
        if answer.watch_id == -1 {
            promised = answer.revision;
            assert_eq!(delivered, promised, "everything up to the promise was delivered");
        } else {
            for event in answer.events.iter() {
                assert!(event.kv.mod_revision > promised || delivered == 0, "an event at or below a promise");
                delivered = event.kv.mod_revision;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_in_the_future_waits_for_its_revision() {
    let server = Server::open(&MemoryDisk::new()).await;
    let mut stream = watching(&server.store, watch("a", "", 4)).await;
    stream.progress();
    server.put("a", "1").await;
    server.put("a", "2").await;
    silent(&mut stream).await;
    server.put("a", "3").await;
    assert_eq!(events(&next(&mut stream).await), ["put a=3@4"]);
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_loses_nothing() {
    let server = Server::open(&MemoryDisk::new()).await;
    let mut stream = watching(&server.store, watch("a", "", 0)).await;
    let value = "v".repeat(100_000);
    server.fill(["a"; 200], &value).await;
    assert!(server.store.metrics().slow_watchers > 0, "20 MB do not wait in memory");
    let mut seen = 1;
    while seen < 201 {
        for event in next(&mut stream).await.events.iter() {
            assert_eq!(event.kv.mod_revision, seen + 1, "in order, each once");
            seen += 1;
        }
    }
    server.put("a", "live").await;
    assert_eq!(events(&next(&mut stream).await), ["put a=live@202"]);
    crate::harness::silent(&mut stream).await;
    assert_eq!(server.store.metrics().slow_watchers, 0);
}

#[tokio::test(start_paused = true)]
async fn history_is_read_on_only_once_what_was_read_is_on_its_way() {
    let answers = Budget::new(100_000);
    let config = raft::StoreConfig { answers: Arc::clone(&answers), ..crate::harness::config() };
    let server = Server::configured(config).await;
    server.fill(["a"; 300], &"v".repeat(1000)).await;
    let whole = answers.piece_bytes();
    let mut stream = watching(&server.store, watch("a", "", 2)).await;
    assert!(next(&mut stream).await.events.len() > 10, "a piece of history");
    let held = answers.hold(60_000);
    assert_eq!(answers.piece_bytes(), whole, "no second piece waits behind it");
    drop(held);
}

#[tokio::test(start_paused = true)]
async fn an_idle_watch_is_told_its_progress_if_it_asked() {
    let disk = MemoryDisk::new();
    let config = raft::StoreConfig { progress_interval_ms: 100, ..crate::harness::config() };
    let server = Server::open_with(&disk, crate::harness::small(), config).await;
    let mut stream =
        watching(&server.store, WatchCreate { progress_notify: true, ..watch("a", "", 0) }).await;
    server.put("other", "1").await;
    tokio::time::sleep(Duration::from_millis(1)).await;
    let note = next(&mut stream).await;
    assert_eq!((note.watch_id, note.revision, note.events.len()), (0, 2, 0));
}

#[tokio::test(start_paused = true)]
async fn previous_pairs_and_filters() {
    let server = Server::open(&MemoryDisk::new()).await;
    let mut stream = server.store.watch_stream();
    stream.create(WatchCreate { prev_kv: true, ..watch("a", "", 0) });
    stream.create(WatchCreate { no_put: true, ..watch("a", "", 0) });
    next(&mut stream).await;
    next(&mut stream).await;
    server.put("a", "1").await;
    server.put("a", "2").await;
    server.delete("a").await;
    let mut previous = Vec::new();
    let mut deletions = 0;
    while previous.len() < 3 || deletions < 1 {
        let answer = next(&mut stream).await;
        for event in answer.events.iter() {
            if answer.watch_id == 0 {
                previous.push(event.prev_kv.as_ref().map(|pair| pair.value.clone()));
            } else {
                assert!(event.delete, "puts are filtered");
                deletions += 1;
            }
        }
    }
    assert_eq!(previous, [None, Some(bytes("1")), Some(bytes("2"))]);
}

#[tokio::test(start_paused = true)]
async fn a_late_cancel_of_a_compacted_watch_ends_no_other() {
    let server = Server::open(&MemoryDisk::new()).await;
    server.put("a", "1").await;
    server.store.compact(server.put("a", "2").await).await.expect("compacted");
    let mut stream = server.store.watch_stream();
    for watch_id in [1, 2] {
        stream.create(WatchCreate { watch_id, ..watch("a", "", 1) });
        assert!(next(&mut stream).await.created && next(&mut stream).await.canceled);
    }
    stream.cancel(2);
    for assigned in [0, 2, 3] {
        stream.create(watch("a", "", 0));
        assert_eq!(next(&mut stream).await.watch_id, assigned);
    }
    stream.cancel(1);
    silent(&mut stream).await;
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_a_compaction_ends_is_promised_nothing_before() {
    let server = Server::open(&MemoryDisk::new()).await;
    let mut stream = watching(&server.store, WatchCreate { prev_kv: true, ..watch("a", "", 0) }).await;
    server.fill(["a"; 5], "v").await;
    tokio::time::sleep(Duration::from_millis(1)).await;
    stream.progress();
    server.store.compact(6).await.expect("compact");
    loop {
        let answer = next(&mut stream).await;
        assert!(answer.watch_id != -1, "progress up to {} before it ended", answer.revision);
        if answer.canceled {
            assert_eq!(answer.compact_revision, 6);
            break;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_compaction_that_overtakes_previous_pairs_ends_the_watch() {
    let server = Server::open(&MemoryDisk::new()).await;
    server.put("a", "1").await;
    server.put("a", "2").await;
    let deleted = server.delete("a").await;
    server.store.compact(deleted).await.expect("compact");
    let mut stream = watching(&server.store, WatchCreate { prev_kv: true, ..watch("a", "", deleted) }).await;
    let first = next(&mut stream).await;
    assert_eq!(events(&first), ["del a@4"]);
    assert!(first.events.iter().all(|event| event.prev_kv.is_none()), "it was gone before the watch began");

    server.put("a", "3").await;
    server.put("a", "4").await;
    let deleted = server.delete("a").await;
    stream.create(watch("a", "", 0));
    server.store.compact(deleted).await.expect("compact");
    let created = next(&mut stream).await;
    assert_eq!(events(&created), ["put a=3@5"], "a new key has no previous pair");
    let mut ended = next(&mut stream).await;
    if ended.created {
        ended = next(&mut stream).await;
    }
    assert_eq!((ended.watch_id, ended.canceled, ended.compact_revision), (0, true, deleted));
    server.put("a", "5").await;
    let mut other = next(&mut stream).await;
    if other.created {
        other = next(&mut stream).await;
    }
    assert_eq!((other.watch_id, &events(&other)[..]), (1, &["put a=5@8".to_owned()][..]), "nobody else ends");
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_is_cancelled_is_told_what_came_before() {
    let server = Server::open(&MemoryDisk::new()).await;
    let mut stream = watching(&server.store, watch("a", "", 0)).await;
    server.put("a", "1").await;
    tokio::time::sleep(Duration::from_millis(1)).await;
    // The promise covers the change, whatever becomes of its watcher.
    stream.progress();
    stream.cancel(0);
    assert_eq!(events(&next(&mut stream).await), ["put a=1@2"]);
    let promised = next(&mut stream).await;
    assert_eq!((promised.watch_id, promised.revision), (-1, 2));
    assert!(next(&mut stream).await.canceled);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_reader_that_stands_still_for_long_loses_nothing() {
    let server = Server::open(&MemoryDisk::new()).await;
    let mut stream = server.store.watch_stream();
    // The first of them wants little of what is written, the second much, the third all.
    for (id, key, end) in [(1, "a", ""), (2, "b", ""), (3, "a", "c")] {
        stream.create(WatchCreate { watch_id: id, ..watch(key, end, 0) });
        assert!(next(&mut stream).await.created);
    }
    let (little, much) = ("v".repeat(2000), "v".repeat(200_000));
    for n in 0..300 {
        server.put("a", &little).await;
        server.put("b", &much).await;
        if n % 100 == 50 {
            stream.progress();
        }
    }
    let mut seen = [(1, 0), (2, 1), (3, 1)].map(|(id, last)| (id, last, if id == 3 { 1 } else { 2 }));
    let mut received = 0;
    while received < 600 * 2 {
        let answer = next(&mut stream).await;
        if answer.watch_id == -1 {
            for (id, last, step) in &seen {
                assert!(last + step > answer.revision, "{id} is promised {} at {last}", answer.revision);
            }
        }
        for event in answer.events.iter() {
            let (id, last, step) = &mut seen[answer.watch_id as usize - 1];
            *last += *step;
            assert_eq!(event.kv.mod_revision, *last, "watcher {id}: in order, each once");
            received += 1;
        }
    }
    let progress = next(&mut stream).await;
    assert_eq!((progress.watch_id, progress.revision), (-1, 601), "it follows the last event");
    server.put("b", "live").await;
    for _ in 0..2 {
        assert_eq!(events(&next(&mut stream).await), ["put b=live@602"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_resumes_after_each_header_misses_nothing() {
    let server = Server::open(&MemoryDisk::new()).await;
    server.fill(["a"; 40], &"v".repeat(4000)).await;
    let (mut from, mut revisions) = (2, Vec::new());
    while from <= 41 {
        let mut stream = watching(&server.store, watch("a", "", from)).await;
        let response = next(&mut stream).await;
        revisions.extend(response.events.iter().map(|event| event.kv.mod_revision));
        from = response.revision + 1;
    }
    assert_eq!(revisions, Vec::from_iter(2..=41));
}

#[tokio::test(start_paused = true)]
async fn pending_events_and_compacted_versions_are_counted() {
    let server = Server::open(&MemoryDisk::new()).await;
    let mut stream = server.store.watch_stream();
    stream.create(watch("a", "", 0));
    let revisions = [server.put("a", "1").await, server.put("a", "2").await, server.delete("a").await];
    for (revision, want) in revisions.into_iter().zip([0, 1, 3]) {
        server.store.compact(revision).await.unwrap();
        assert_eq!(server.store.compacted_versions(), want);
    }
    assert_eq!(server.store.pending_events(), 3);
    drop(stream);
    assert_eq!(server.store.pending_events(), 0);
}
