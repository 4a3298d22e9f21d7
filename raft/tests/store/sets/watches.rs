//! Watches over several sets. Members 1 to 3 have the keys below `m`, and 4 to 6 the others.

use std::time::Duration;

use bytes::Bytes;
use raft::request::RangeChange;
use raft::{Event, WatchAnswer, WatchCreate, WatchStream};
use tokio::time::{Instant, sleep, timeout};

use super::{grow, move_range, six, unstarted};
use crate::harness::cluster::Cluster;
use crate::harness::{Server, bytes, delete, next, put, puts, silent, watching};

/// A watch of an interval, with previous values. An empty `end` is past all keys.
fn keys(start: &str, end: &str) -> WatchCreate {
    let range_end = if end.is_empty() { Bytes::from_static(&[0]) } else { bytes(end) };
    WatchCreate { key: bytes(start), range_end, prev_kv: true, ..WatchCreate::default() }
}

async fn watch(server: &Server, create: WatchCreate) -> WatchStream {
    server.store.linearizable_barrier().await.expect("a leader");
    let mut stream = server.store.watch_stream();
    stream.create(create);
    let created = next(&mut stream).await;
    assert!(created.created && !created.canceled, "{created:?}");
    stream
}

/// `key@revision previous>value`, with `-` for no value, and only the first characters of each.
fn text(event: Event) -> String {
    let short = |bytes: &Bytes| String::from_utf8_lossy(&bytes[..bytes.len().min(8)]).into_owned();
    let previous = event.prev_kv.map_or("-".to_owned(), |pair| short(&pair.value));
    let value = if event.delete { "-".to_owned() } else { short(&event.kv.value) };
    format!("{}@{} {previous}>{value}", short(&event.kv.key), event.kv.mod_revision)
}

/// All events of a response, the streamed ones included.
async fn events_of(mut answer: WatchAnswer) -> Vec<String> {
    assert!(!answer.canceled, "{answer:?}");
    let mut events: Vec<String> = answer.events.iter().map(text).collect();
    if let Some(rest) = &mut answer.rest {
        let want = events.len() + rest.measure(|_| 1).await.expect("history") as usize;
        while let Some(more) = rest.next(4096).await.expect("history") {
            events.extend(more.into_iter().map(text));
        }
        assert_eq!(events.len(), want, "as measured");
    }
    events
}

/// The next `count` events. It leaves time for a source to fail over.
async fn receive(stream: &mut WatchStream, count: usize) -> Vec<String> {
    let mut events = Vec::new();
    while events.len() < count {
        let answer = timeout(Duration::from_secs(10), stream.next()).await;
        events
            .extend(events_of(answer.unwrap_or_else(|_| panic!("only {events:?}")).expect("history")).await);
    }
    events
}

/// Puts several keys in one transaction.
async fn put_all(server: &Server, keys: &[&str], value: &str) -> i64 {
    server.store.txn(puts(keys, value)).await.expect("txn").revision
}

/// Restarts each member, so that its history is in the log alone.
async fn restart_all(cluster: &mut Cluster) {
    cluster.kill_all(1..=6).await;
    cluster.serve_all(1..=6).await;
}

#[tokio::test(start_paused = true)]
async fn every_member_merges_the_events_of_both_sets_in_order() {
    let cluster = six().await;
    let mut streams = Vec::new();
    for id in 1..=6 {
        streams.push(watch(cluster.server(id), keys("a", "")).await);
    }
    let mut deletions = watch(cluster.server(2), WatchCreate { no_put: true, ..keys("a", "") }).await;
    let mut remote = watch(cluster.server(2), WatchCreate { prev_kv: false, ..keys("z", "") }).await;
    let server = cluster.server(3);
    server.put("z", "1").await;
    server.put("a", "2").await;
    for stream in &mut streams {
        assert_eq!(receive(stream, 2).await, ["z@2 ->1", "a@3 ->2"]);
    }
    put_all(server, &["z", "b", "y", "a"], "3").await;
    for stream in &mut streams {
        let answer = next(stream).await;
        assert_eq!(answer.revision, 4);
        assert_eq!(events_of(answer).await, ["z@4 1>3", "b@4 ->3", "y@4 ->3", "a@4 2>3"], "in one response");
    }
    server.delete("y").await;
    assert_eq!(receive(&mut deletions, 1).await, ["y@5 3>-"]);
    assert_eq!(receive(&mut remote, 2).await, ["z@2 ->1", "z@4 ->3"]);
    remote.cancel(0);
    assert!(next(&mut remote).await.canceled);
    server.put("z", "4").await;
    silent(&mut remote).await;
    drop((streams, deletions, remote));
    let metrics = cluster.store(2).metrics();
    assert_eq!((metrics.watchers, metrics.slow_watchers, metrics.watch_streams), (0, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn watches_follow_moves_there_and_back_live_and_from_the_past() {
    let mut cluster = six().await;
    cluster.store(1).range_change(RangeChange::Split(bytes("k"))).await.expect("split");
    let mut live = Vec::new();
    for (id, end) in [(1, "l"), (5, "l"), (2, "")] {
        live.push(watch(cluster.server(id), keys("k", end)).await);
    }
    let (mut want, mut previous) = (Vec::new(), "-".to_owned());
    for (step, groups) in [&[][..], &[2], &[1], &[2, 1], &[2, 1, 2], &[]].into_iter().enumerate() {
        for group in groups {
            move_range(&cluster, "k", *group).await;
        }
        let (server, value, began) = (cluster.server(1), step.to_string(), Instant::now());
        // Every second write goes through the home log.
        let revision = put_all(server, &["k", "a"][..1 + step % 2], &value).await;
        want.push(format!("k@{revision} {previous}>{value}"));
        previous = value;
        for stream in &mut live {
            assert_eq!(receive(stream, 1).await, want[step..]);
        }
        assert!(began.elapsed() < Duration::from_millis(200), "step {step} waited for a poll to time out");
    }
    drop(live);
    for is_restarted in [false, true] {
        if is_restarted {
            restart_all(&mut cluster).await;
        }
        for (id, skipped) in
            [1, 6].into_iter().flat_map(|id| (0..want.len()).map(move |skipped| (id, skipped)))
        {
            let create = WatchCreate { start_revision: 2 + skipped as i64, ..keys("k", "l") };
            let mut stream = watch(cluster.server(id), create).await;
            assert_eq!(receive(&mut stream, want.len() - skipped).await, want[skipped..], "at {id}");
            silent(&mut stream).await;
            assert_eq!(cluster.store(id).metrics().slow_watchers, 0, "it has caught up");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn requested_progress_is_prompt_and_in_order_with_the_events_of_busy_sets() {
    let cluster = six().await;
    let mut stream = watch(cluster.server(5), keys("a", "b")).await;
    stream.create(keys("z", ""));
    stream.create(keys("a", ""));
    let writers = [(1, "a"), (2, "a"), (4, "z"), (6, "z")].map(|(id, key)| {
        let store = cluster.store(id).clone();
        tokio::spawn(async move {
            for count in 0..60 {
                store.put(put(key, "v")).await.expect("put");
                sleep(Duration::from_millis(count % 3)).await;
            }
        })
    });
    let (mut seen, mut highest, mut promised) = ([0; 3], 0, 0);
    while promised < 241 {
        let (wanted, began) = (cluster.store(1).revision(), Instant::now());
        stream.progress();
        promised = loop {
            let answer = next(&mut stream).await;
            let Ok(watcher) = usize::try_from(answer.watch_id) else { break answer.revision };
            for event in answer.events.iter() {
                assert!(event.kv.mod_revision > promised, "{event:?} after progress {promised}");
                highest = highest.max(event.kv.mod_revision);
                seen[watcher] += 1;
            }
        };
        assert!(promised >= wanted.max(highest), "progress {promised} after {wanted} and {highest}");
        assert_eq!([seen[0] + seen[1], seen[2]], [promised - 1; 2], "all events up to {promised}");
        assert!(began.elapsed() < Duration::from_millis(200), "{:?}", began.elapsed());
        sleep(Duration::from_millis(1)).await;
    }
    for writer in writers {
        writer.await.expect("no panic");
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_watch_gets_periodic_progress_with_the_newest_revision() {
    let mut cluster = unstarted();
    cluster.progress_interval_ms = 200;
    let cluster = cluster.started().await;
    let mut stream = watch(cluster.server(1), WatchCreate { progress_notify: true, ..keys("z", "") }).await;
    for key in ["a", "n", "b"] {
        let revision = cluster.server(1).put(key, "v").await;
        let answer = next(&mut stream).await;
        assert_eq!((answer.watch_id, answer.revision, answer.events.len()), (0, revision, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_deletion_over_both_sets_is_one_response_or_fragments() {
    let mut cluster = six().await;
    let names: Vec<String> =
        ["d", "x"].iter().flat_map(|set| (0..40).map(move |n| format!("{set}{n:02}"))).collect();
    let value = "v".repeat(40_000);
    cluster.server(1).fill(&names, &value).await;
    let mut whole = watch(cluster.server(2), keys("a", "")).await;
    let mut part = watch(cluster.server(6), keys("d30", "x05")).await;
    let revision = cluster.store(3).delete_range(delete("a", "z")).await.expect("delete").revision;
    let want: Vec<String> = names.iter().map(|name| format!("{name}@{revision} vvvvvvvv>-")).collect();
    let answer = next(&mut whole).await;
    assert!(answer.rest.is_some(), "it is streamed");
    assert_eq!(events_of(answer).await, want);
    assert_eq!(events_of(next(&mut part).await).await, want[30..45]);

    restart_all(&mut cluster).await;
    let create = WatchCreate { fragment: true, start_revision: revision, ..keys("a", "") };
    let mut stream = watch(cluster.server(4), create).await;
    let (first, last) = (next(&mut stream).await, next(&mut stream).await);
    assert!(first.fragment && !last.fragment);
    assert_eq!([events_of(first).await, events_of(last).await].concat(), want);
}

#[tokio::test(start_paused = true)]
async fn a_transaction_with_large_previous_values_is_read_in_pages() {
    let cluster = six().await;
    let names = ["z1", "a1", "z2", "z3", "a2", "z4", "z5"];
    for name in names {
        cluster.server(1).put(name, &"v".repeat(if name < "m" { 8 } else { 1_000_000 })).await;
    }
    let mut stream = watch(cluster.server(2), keys("a", "")).await;
    let mut deletions = watch(cluster.server(2), WatchCreate { no_put: true, ..keys("a", "") }).await;
    let revision = put_all(cluster.server(1), &names, "w").await;
    let answer = next(&mut stream).await;
    assert!(answer.rest.is_some(), "it is streamed");
    assert_eq!(events_of(answer).await, names.map(|name| format!("{name}@{revision} vvvvvvvv>w")));
    silent(&mut deletions).await;
}

#[tokio::test(start_paused = true)]
async fn compactions_cancel_only_watches_that_start_below_them() {
    let cluster = six().await;
    let server = cluster.server(1);
    let mut idle = watch(server, keys("x", "y")).await;
    let mut busy = watch(server, WatchCreate { prev_kv: false, ..keys("z", "") }).await;
    let mut revision = 0;
    for step in 0..12 {
        if step % 4 == 3 {
            move_range(&cluster, "x", 1 + step / 4 % 2).await;
        }
        let first = server.put("z", "1").await;
        revision = server.put("z", "2").await;
        server.store.compact(revision).await.expect("compact");
        assert_eq!(receive(&mut busy, 2).await, [format!("z@{first} ->1"), format!("z@{revision} ->2")]);
        sleep(Duration::from_millis(170)).await;
    }
    let later = server.put("x", "v").await;
    assert_eq!(receive(&mut idle, 1).await, [format!("x@{later} ->v")]);
    for id in [2, 5] {
        let from = |start_revision| WatchCreate { start_revision, ..keys("z", "") };
        let answer = next(&mut watch(cluster.server(id), from(revision - 1)).await).await;
        assert_eq!((answer.canceled, answer.compact_revision), (true, revision));
        let mut stream = watch(cluster.server(id), from(revision)).await;
        assert_eq!(receive(&mut stream, 1).await, [format!("z@{revision} ->2")]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_fails_over_to_another_member_of_its_source() {
    let mut cluster = six().await;
    let mut stream = watch(cluster.server(1), keys("z", "")).await;
    for id in 4..=6 {
        cluster.kill(id).await;
        sleep(Duration::from_secs(4)).await;
        let revision = cluster.server(1).put(&format!("z{id}"), "v").await;
        assert_eq!(receive(&mut stream, 1).await, [format!("z{id}@{revision} ->v")]);
        cluster.serve(id).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_set_that_is_down_stalls_only_the_watchers_that_touch_it() {
    let mut cluster = six().await;
    let mut stream = watch(cluster.server(1), keys("a", "")).await;
    cluster.kill_all(4..=6).await;
    cluster.server(1).put("a", "1").await;
    for end in ["b", ""] {
        stream.create(WatchCreate { start_revision: 2, ..keys("a", end) });
        assert!(next(&mut stream).await.created);
    }
    stream.progress();
    assert_eq!(receive(&mut stream, 1).await, ["a@2 ->1"]);
    sleep(Duration::from_secs(20)).await;
    cluster.server(1).put("a", "2").await;
    let answer = next(&mut stream).await;
    assert_eq!((answer.watch_id, events_of(answer).await), (1, vec!["a@3 1>2".to_owned()]));
    silent(&mut stream).await;

    cluster.open_all(4..=6).await;
    let mut events = receive(&mut stream, 4).await;
    events.sort();
    assert_eq!(events, ["a@2 ->1", "a@2 ->1", "a@3 1>2", "a@3 1>2"]);
    let progress = next(&mut stream).await;
    assert_eq!((progress.watch_id, progress.revision), (-1, 3));
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_slow_client_lags_and_misses_nothing() {
    let cluster = six().await;
    let mut stream = watch(cluster.server(1), keys("a", "")).await;
    let (value, mut want) = ("v".repeat(200_000), Vec::new());
    for key in ["z", "z", "a"].into_iter().cycle().take(60) {
        let previous = if [0, 2].contains(&want.len()) { "-" } else { "vvvvvvvv" };
        want.push(format!("{key}@{} {previous}>vvvvvvvv", cluster.server(1).put(key, &value).await));
    }
    assert_eq!(cluster.store(1).metrics().slow_watchers, 1);
    assert_eq!(receive(&mut stream, want.len()).await, want);
    silent(&mut stream).await;
    assert_eq!(cluster.store(1).metrics().slow_watchers, 0);
}

#[tokio::test(start_paused = true)]
async fn a_catch_up_takes_few_round_trips_and_fetches_each_change_once() {
    let cluster = six().await;
    let (server, value) = (cluster.server(1), "v".repeat(50_000));
    let start_revision = server.put("b", "").await + 1;
    // The other set has an eighth of the changes, so its responses reach further than this one's.
    for number in 0..128 {
        server.put(if number % 8 == 0 { "z" } else { "a" }, &value).await;
    }
    (4..=6).for_each(|member| cluster.network.delay(member, Duration::from_millis(20)));
    let received = || server.store.peer_traffic().iter().map(|peer| peer.received_bytes).sum::<u64>();
    let (before, began) = (received(), Instant::now());
    let mut stream = watch(server, WatchCreate { start_revision, ..keys("a", "") }).await;
    assert_eq!(receive(&mut stream, 128).await.len(), 128);
    assert!(received() - before < 16 * 110_000, "{} bytes", received() - before);
    assert!(began.elapsed() < 12 * Duration::from_millis(40), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn streams_that_resume_together_share_their_scans() {
    let mut cluster = six().await;
    cluster.server(1).fill((0..100).map(|number| format!("y{number}")), &"v".repeat(20_000)).await;
    let last = cluster.server(1).put("z", "v").await;
    restart_all(&mut cluster).await;
    for member in [1, 4] {
        let server = cluster.server(member);
        server.store.linearizable_barrier().await.expect("a leader");
        let before = server.store.peer_messages().requests;
        let resume = async |number: i64| {
            let mut stream = server.store.watch_stream();
            stream.create(WatchCreate { start_revision: 2 + number * 7 % 100, ..keys("z", "") });
            assert_eq!(receive(&mut stream, 1).await, [format!("z@{last} ->v")]);
        };
        futures_util::future::join_all((0..1000).map(resume)).await;
        let requests = server.store.peer_messages().requests - before;
        assert!(requests < 500, "{requests} requests from member {member}");
        let steps = |id| cluster.store(id).class_stats().iter().map(|class| class.served).sum::<u64>();
        assert!((4..=6).map(steps).sum::<u64>() > 0, "the source admits the scans");
    }
}

#[tokio::test(start_paused = true)]
async fn thousands_of_watchers_on_one_stream_share_their_requests() {
    let cluster = six().await;
    let (server, key) = (cluster.server(1), |number: i64| format!("x{:04}", number * 7 % 3000));
    let sent = || server.store.peer_traffic().iter().map(|peer| peer.sent_bytes).sum::<u64>();
    let (mut stream, before) = (server.store.watch_stream(), sent());
    for number in 0..3000 {
        stream.create(WatchCreate { key: bytes(&key(number)), ..WatchCreate::default() });
        assert!(next(&mut stream).await.created);
    }
    for number in [2999, 0, 1234] {
        server.put(&format!("{}/unwatched", key(number)), "v").await;
        let revision = server.put(&key(number), "v").await;
        let answer = next(&mut stream).await;
        assert_eq!(answer.watch_id, number);
        assert_eq!(events_of(answer).await, [format!("{}@{revision} ->v", key(number))]);
    }
    assert!(sent() - before < 1_000_000, "{} bytes", sent() - before);
}

#[tokio::test(start_paused = true)]
async fn streams_from_before_the_division_go_on_and_outlast_it() {
    let mut cluster = Cluster::start(3).await;
    let mut live = watch(cluster.server(2), keys("z", "")).await;
    let mut slow = watch(cluster.server(3), WatchCreate { fragment: true, ..keys("y", "") }).await;
    let (names, server) = (["y1", "y2", "y3"], cluster.server(1));
    server.fill(names, &"v".repeat(900_000)).await;
    put_all(server, &names, "w").await;
    server.put("z", "1").await;
    receive(&mut slow, 3).await;
    let first = next(&mut slow).await;
    assert!(first.fragment && first.events.len() == 2, "it stops within revision 5");
    let mut past = watch(cluster.server(1), WatchCreate { start_revision: 2, ..keys("z", "") }).await;

    let set = grow(&mut cluster).await;
    move_range(&cluster, "z", 2).await;
    cluster.server(1).put("z", "2").await;
    let mut joined = watch(cluster.server(5), WatchCreate { start_revision: 2, ..keys("z", "") }).await;
    assert_eq!(receive(&mut slow, 1).await, ["y3@5 vvvvvvvv>w"]);
    for stream in [&mut live, &mut slow, &mut past, &mut joined] {
        assert_eq!(receive(stream, 2).await, ["z@6 ->1", "z@7 1>2"]);
    }

    move_range(&cluster, "z", 1).await;
    let revision = cluster.server(1).put("a", "v").await;
    cluster.store(1).compact(revision).await.expect("compact");
    cluster.store(1).remove_set(set).await.expect("it has no keys");
    cluster.server(1).put("z", "3").await;
    let create = WatchCreate { start_revision: revision, ..keys("z", "") };
    let mut undivided = watch(cluster.server(2), create).await;
    for stream in [&mut live, &mut slow, &mut past, &mut undivided] {
        assert_eq!(receive(stream, 1).await, ["z@9 2>3"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_from_before_the_first_election_gets_the_events_of_all_sets() {
    let (mut cluster, mut streams) = (unstarted(), Vec::new());
    for id in [1, 4] {
        cluster.open(id).await;
        for (start, start_revision) in [("a", 0), ("a", 1), ("x", 0)] {
            let stream = watching(cluster.store(id), WatchCreate { start_revision, ..keys(start, "") }).await;
            streams.push((id, start, stream));
        }
    }
    cluster.open_all([2, 3, 5, 6]).await;
    for id in 1..=6 {
        cluster.joined(id).await;
    }
    put_all(cluster.server(1), &["z"], "1").await;
    put_all(cluster.server(1), &["a", "z"], "2").await;
    for (id, start, mut stream) in streams {
        let want =
            Vec::from_iter(["z@2 ->1", "a@3 ->2", "z@3 1>2"].into_iter().filter(|event| *event > start));
        assert_eq!(receive(&mut stream, want.len()).await, want, "member {id}, keys from {start}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_leaves_a_member_of_another_set_whose_disk_is_slow() {
    let cluster = six().await;
    // Member 1 first polls member 4, which has the same position in the other set.
    let mut stream = watch(cluster.server(1), keys("x", "y")).await;
    cluster.server(4).sync_time.send_replace(Duration::from_millis(120));
    for n in 0..150 {
        cluster.server(2).put("x", "v").await;
        let acknowledged = Instant::now();
        assert_eq!(events_of(next(&mut stream).await).await.len(), 1);
        // The member takes some seconds to find its disk slow.
        let late = acknowledged.elapsed();
        assert!(n < 100 || late < Duration::from_millis(30), "event {n} is {late:?} late");
        // The member syncs all the time, so an event that it delivers is 100 ms late.
        sleep(Duration::from_millis(20)).await;
    }
}
