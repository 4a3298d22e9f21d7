//! Work on thousands of watches is done in steps, between which other tasks run.

use std::time::Duration;

use engine::disk::MemoryDisk;
use futures_util::FutureExt as _;
use raft::policy::Class;
use raft::{WatchCreate, WatchStream};
use tokio::task::yield_now;
use tokio::time::sleep;

use crate::harness::{Server, config, events, next, puts, range, silent, watch};
use crate::listings::in_steps;

const STEP: u64 = 1024;
const WATCHES: u64 = 3 * STEP;

/// A stream with `count` live watches, and nothing queued.
async fn live(server: &Server, count: u64, create: impl Fn(u64) -> WatchCreate) -> WatchStream {
    let mut stream = server.store.watch_stream();
    for id in 0..count {
        stream.create(create(id));
        assert!(next(&mut stream).await.created);
    }
    stream
}

/// The output of `future`, and how often it was pending.
async fn with_yields<T>(future: impl Future<Output = T>) -> (T, usize) {
    let (output, polls) = in_steps(future).await;
    (output, polls - 1)
}

#[tokio::test(start_paused = true)]
async fn watches_catch_up_in_steps_with_a_write_after_each() {
    assert_eq!(catch_up_during_writes(256).await, 0, "all go live while the writes continue");
    assert!(catch_up_during_writes(8).await > 0, "the client is too slow for these, so its queue fills");
}

/// Checks the events of watches of which every `nth` has any. Returns how many still lagged after the last
/// write.
async fn catch_up_during_writes(nth: usize) -> u64 {
    let server = Server::open(&MemoryDisk::new()).await;
    let start = server.put("b", "v").await;
    let mut want = vec![format!("put b=v@{start}")];
    let mut stream = server.store.watch_stream();
    // The keys without events sort before and after the one that is written.
    let key = |id: usize| if id.is_multiple_of(nth) { "b" } else { ["a", "c"][id % 2] };
    let mut got = vec![Vec::new(); WATCHES as usize];
    (0..got.len()).for_each(|id| stream.create(watch(key(id), "", start)));
    let mut lagging = WATCHES;
    for _ in 0..20 {
        while let Some(response) = stream.next().now_or_never() {
            let response = response.expect("a response");
            got[response.watch_id as usize].extend(events(&response));
        }
        let before = std::mem::replace(&mut lagging, server.store.metrics().slow_watchers);
        assert!(before - lagging <= STEP, "from {before} to {lagging} in one step");
        want.push(format!("put b=v@{}", server.put("b", "v").await));
        sleep(Duration::from_millis(20)).await;
    }
    stream.progress();
    loop {
        let response = next(&mut stream).await;
        let Ok(id) = usize::try_from(response.watch_id) else { break };
        got[id].extend(events(&response));
    }
    for (id, got) in got.iter().enumerate() {
        assert_eq!(got, if key(id) == "b" { &want[..] } else { &[] }, "watch {id}");
    }
    lagging
}

#[tokio::test(start_paused = true)]
async fn scans_that_find_no_event_count_towards_a_step() {
    let server = Server::open(&MemoryDisk::new()).await;
    let start = server.put("a", "v").await;
    let mut stream = server.store.watch_stream();
    (0..STEP).for_each(|_| stream.create(WatchCreate { no_put: true, ..watch("a", "", start) }));
    assert!(next(&mut stream).await.created);
    assert_eq!(server.store.metrics().slow_watchers, STEP - 64);
}

#[tokio::test(start_paused = true)]
async fn compacted_watches_are_canceled_in_steps() {
    let server = Server::open(&MemoryDisk::new()).await;
    let start = server.put("a", "1").await;
    let compacted = server.put("a", "2").await;
    server.store.compact(compacted).await.expect("compacted");
    let mut stream = server.store.watch_stream();
    (0..WATCHES).for_each(|_| stream.create(watch("a", "", start)));
    for steps in 1..=WATCHES {
        assert!(next(&mut stream).await.created);
        assert_eq!(server.store.metrics().watchers, WATCHES.saturating_sub(steps * STEP));
    }
    for id in 0..WATCHES as i64 {
        let response = next(&mut stream).await;
        assert_eq!((response.watch_id, response.compact_revision), (id, compacted));
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_yields_after_each_watch_whose_previous_value_is_compacted() {
    let server = Server::open(&MemoryDisk::new()).await;
    server.put("a", "1").await;
    let mut stream = live(&server, 3, |_| WatchCreate { prev_kv: true, ..watch("a", "", 0) }).await;
    let compacted = server.put("a", "2").await;
    server.store.compact(compacted).await.expect("compacted");
    sleep(Duration::from_millis(20)).await;
    for id in 0..3 {
        let (response, yields) = with_yields(next(&mut stream)).await;
        assert_eq!((response.watch_id, response.compact_revision, yields), (id, compacted, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_closed_stream_is_freed_in_steps() {
    let server = Server::open(&MemoryDisk::new()).await;
    let mut other = live(&server, 1, |_| watch("a", "", 0)).await;
    drop(live(&server, WATCHES, |_| watch("a", "", 0)).await);
    let mut left = WATCHES + 1;
    for _ in 0..20 {
        let before = std::mem::replace(&mut left, server.store.metrics().watchers);
        // The order of two tasks that yield is not fixed, so two steps may lie between two samples.
        assert!(before - left <= 2 * STEP, "from {before} to {left}");
        yield_now().await;
    }
    assert_eq!((left, server.store.metrics().watch_streams), (1, 1));
    drop(live(&server, WATCHES, |_| watch("a", "", 0)).await);
    server.put("a", "v").await;
    assert_eq!(events(&next(&mut other).await), ["put a=v@2"]);
}

#[tokio::test(start_paused = true)]
async fn periodic_progress_visits_each_watch_once_in_steps() {
    let server = Server::configured(raft::StoreConfig { progress_interval_ms: 100, ..config() }).await;
    let notified = [STEP - 1, STEP, WATCHES - 1];
    let create = |id| WatchCreate { progress_notify: notified.contains(&id), ..watch("a", "", 0) };
    let mut stream = live(&server, WATCHES, create).await;
    for _ in 0..2 {
        sleep(Duration::from_millis(200)).await;
        for (id, yields_min) in notified.into_iter().zip([1, 1, 0]) {
            let (response, yields) = with_yields(next(&mut stream)).await;
            assert_eq!((response.watch_id, response.revision), (id as i64, 1));
            assert!(yields >= yields_min, "watch {id}");
        }
        yield_now().await;
        assert!((0..3).all(|_| stream.next().now_or_never().is_none()), "the pass has ended");
    }
}

#[tokio::test(start_paused = true)]
async fn a_future_start_holds_back_progress_until_it_is_reached_or_canceled() {
    let server = Server::open(&MemoryDisk::new()).await;
    let mut stream = live(&server, 3, |id| watch("a", "", if id < 2 { 9 } else { 2 })).await;
    server.put("b", "v").await;
    for id in 0..2 {
        stream.progress();
        silent(&mut stream).await;
        stream.cancel(id);
        assert!(next(&mut stream).await.canceled);
    }
    stream.progress();
    let response = next(&mut stream).await;
    assert_eq!((response.watch_id, response.revision), (-1, 2));
}

#[tokio::test(start_paused = true)]
async fn the_hub_yields_between_batches_for_many_watches() {
    let (server, watches) = (Server::open(&MemoryDisk::new()).await, 8 * STEP);
    let mut stream = live(&server, watches, |_| watch("k0", "", 0)).await;
    // The hub rests after the first batch. The others are too large to be joined.
    for _ in 0..5 {
        server.store.txn(puts((0..40).map(|n| format!("k{n}")), "v")).await.expect("txn");
    }
    assert_eq!(server.store.metrics().events, watches, "four batches wait");
    stream.progress();
    for revision in 2..=6 {
        for id in 0..watches as i64 {
            let response = next(&mut stream).await;
            assert_eq!((response.watch_id, events(&response)), (id, vec![format!("put k0=v@{revision}")]));
            if (revision, id) == (3, 0) {
                assert!(server.store.metrics().events < 5 * watches, "the stream runs before the last batch");
            }
        }
    }
    let response = next(&mut stream).await;
    assert_eq!((response.watch_id, response.revision), (-1, 6));
}

#[tokio::test(start_paused = true)]
async fn progress_is_not_below_an_event_that_was_read_ahead_of_the_hub() {
    let server = Server::open(&MemoryDisk::new()).await;
    // These watches make the hub rest after the first put.
    let _busy = live(&server, STEP, |_| watch("a", "", 0)).await;
    let start = server.put("a", "1").await;
    sleep(Duration::from_millis(1)).await;
    let mut stream = server.store.watch_stream();
    stream.create(watch("a", "", start));
    stream.progress();
    server.put("a", "2").await;
    assert!(next(&mut stream).await.created);
    assert_eq!(events(&next(&mut stream).await), ["put a=1@2", "put a=2@3"]);
    assert_eq!(server.store.metrics().events, STEP + 2, "the hub still rests");
    let response = next(&mut stream).await;
    assert_eq!((response.watch_id, response.revision), (-1, 3));
}

#[tokio::test(start_paused = true)]
async fn a_live_watcher_that_falls_behind_does_not_queue_with_lists() {
    const PUTS: usize = 200;
    let server = Server::open(&MemoryDisk::new()).await;
    let mut slipped = live(&server, 1, |_| watch("a", "", 0)).await;
    server.fill(["a"; PUTS], &"v".repeat(30_000)).await;
    assert_eq!(server.store.metrics().slow_watchers, 1);
    let mut lists = tokio::task::JoinSet::new();
    for _ in 0..100 {
        let all = range("a", "b");
        let list = crate::read::open(&server, all).await;
        lists.spawn(async move { while list.paced(|| true).await {} });
    }
    let served = || server.store.class_stats()[Class::Lists as usize].served;
    let before = served();
    let catch_up = async {
        let mut received = 0;
        while received < PUTS {
            received += next(&mut slipped).await.events.len();
        }
    };
    let ((), waits) = with_yields(catch_up).await;
    assert!(waits < 15, "{waits} waits for about 60 steps");
    assert_eq!(served(), before);
    live(&server, 1, |_| watch("a", "", 2)).await;
    assert_eq!(served(), before + 1, "a watch that starts in the past is a list");
}
