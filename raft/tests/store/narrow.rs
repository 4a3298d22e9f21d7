//! A watch of a few keys catches up from the index, and gets the same events as from the log.

use std::sync::atomic::Ordering;

use proptest::collection::vec;
use proptest::prelude::*;
use raft::request::Put;
use raft::{Division, StoreConfig, WatchCreate};

use crate::compression::{compressing, value};
use crate::harness::cluster::Cluster;
use crate::harness::cold_disk::ColdDisk;
use crate::harness::division::told;
use crate::harness::{Server, config, delete, next, put, puts, small, watch, watching};
use crate::sets::move_range;

const KEYS: u8 = 24;
/// The production limit.
const CHANGES_MAX: usize = 1024;

#[derive(Debug, Clone)]
enum Step {
    /// The value is short, or compressed.
    Put {
        key: u8,
        is_long: bool,
        is_leased: bool,
    },
    Txn(Vec<u8>),
    /// More than four keys are deleted in parts.
    Delete(u8, u8),
    Compact,
    /// Moves the upper half of the keys to the other group.
    Move,
}

#[derive(Debug, Clone)]
struct Watch {
    key: u8,
    /// 0 for a single key.
    keys: u8,
    start: prop::sample::Index,
    options: [bool; 3],
}

fn key(number: u8) -> String {
    char::from(b'a' + number).to_string()
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        30 => (0..KEYS, any::<(bool, bool)>())
            .prop_map(|(key, (is_long, is_leased))| Step::Put { key, is_long, is_leased }),
        10 => prop::sample::subsequence(Vec::from_iter(0..KEYS), 2..12).prop_shuffle().prop_map(Step::Txn),
        8 => (0..KEYS, 1..KEYS).prop_map(|(key, keys)| Step::Delete(key, keys)),
        1 => Just(Step::Compact),
        2 => Just(Step::Move),
    ]
}

fn watches() -> impl Strategy<Value = Vec<Watch>> {
    let keys = prop_oneof![Just(0), 1..4u8, 1..KEYS];
    let options = prop::array::uniform3(prop::bool::weighted(0.25));
    let watch = (0..KEYS, keys, any::<prop::sample::Index>(), options);
    vec(watch.prop_map(|(key, keys, start, options)| Watch { key, keys, start, options }), 20..90)
}

/// Runs `steps`, and returns the revisions at which a watch can start.
async fn write(cluster: &Cluster, steps: &[Step], groups: u32) -> Vec<i64> {
    let (store, mut compacted, mut moves) = (cluster.store(1), 1, 0);
    let lease = cluster.server(1).grant(7, 3600).await;
    for (number, step) in steps.iter().enumerate() {
        match step {
            &Step::Put { key: name, is_long, is_leased } => {
                let request = put(&key(name), &if is_long { value(number) } else { number.to_string() });
                store.put(Put { lease: if is_leased { lease } else { 0 }, ..request }).await.expect("put");
            }
            Step::Txn(keys) => {
                _ = store.txn(puts(keys.iter().copied().map(key), &value(number))).await.expect("txn")
            }
            Step::Delete(first, keys) => {
                store.delete_range(delete(&key(*first), &key(first + keys))).await.expect("delete");
            }
            Step::Compact if store.revision() > compacted => {
                compacted = store.revision();
                store.compact(compacted).await.expect("compact");
            }
            Step::Move if groups > 1 => {
                move_range(cluster, "m", 1 + moves % 2).await;
                moves += 1;
            }
            Step::Compact | Step::Move => {}
        }
    }
    let last = store.lease_revoke(lease).await.expect("revoke").revision;
    Vec::from_iter(compacted..=last)
}

/// All events of each watch, on one stream.
async fn replay(server: &Server, watches: &[Watch], starts: &[i64]) -> Vec<Vec<String>> {
    server.store.linearizable_barrier().await.expect("a leader");
    let (mut stream, mut events) = (server.store.watch_stream(), vec![Vec::new(); watches.len()]);
    for &Watch { key: first, keys, start, options: [prev_kv, no_put, no_delete] } in watches {
        let end = if keys == 0 { String::new() } else { key(first + keys) };
        stream.create(WatchCreate {
            prev_kv,
            no_put,
            no_delete,
            ..watch(&key(first), &end, *start.get(starts))
        });
    }
    stream.progress();
    loop {
        let mut response = next(&mut stream).await;
        assert!(!response.canceled, "{response:?}");
        let Ok(id) = usize::try_from(response.watch_id) else { return events };
        let mut received = Vec::from_iter(response.events.iter());
        while let Some(rest) = &mut response.rest
            && let Some(more) = rest.next(4096).await.expect("history")
        {
            received.extend(more);
        }
        assert!(received.iter().all(|event| event.kv.mod_revision <= response.revision), "{response:?}");
        events[id].extend(received.iter().map(|event| format!("{event:?}")));
    }
}

/// Six members are two replica sets.
async fn compare(members: u64, groups: u32, steps: &[Step], watches: &[Watch]) {
    let boundaries = if groups > 1 { vec!["m".to_owned()] } else { Vec::new() };
    let mut cluster = Cluster::divided(members, &Division { groups, boundaries });
    cluster.replication_factor = (members > 1).then_some(3);
    let mut cluster = compressing(cluster).await;
    let (starts, mut from_log) = (write(&cluster, steps, groups).await, None);
    for changes_max in [0, 2, CHANGES_MAX] {
        // The restart also empties the caches.
        cluster.narrow_changes_max = changes_max;
        cluster.kill_all(1..=members).await;
        cluster.serve_all(1..=members).await;
        let events = replay(cluster.server(members), watches, &starts).await;
        for ((watch, got), want) in watches.iter().zip(&events).zip(&*from_log.get_or_insert(events.clone()))
        {
            assert_eq!(
                got, want,
                "{watch:?} with a limit of {changes_max}, {members} members, {groups} groups"
            );
        }
    }
}

proptest! {
    #![proptest_config(tiers::proptest(2))]

    #[test]
    #[ignore = "slow"]
    fn the_index_and_the_log_give_the_same_events(steps in vec(step(), 60..200), watches in watches()) {
        for (members, groups) in [(1, 1), (1, 3), (6, 3)] {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            let runtime = runtime.enable_time().start_paused(true).build().expect("a runtime");
            runtime.block_on(Box::pin(compare(members, groups, &steps, &watches)));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_narrow_watch_reads_little_of_a_long_history() {
    const BUSY: usize = 600;
    for (narrow_changes_max, end, want, why) in [
        (CHANGES_MAX, "", 0..64, "one key"),
        (CHANGES_MAX, "r", 0..64, "a prefix with many older keys"),
        (2, "", 0..64, "more changes than one step takes"),
        (0, "", BUSY as u64..u64::MAX, "the log"),
    ] {
        let (disk, config) = (ColdDisk::default(), StoreConfig { narrow_changes_max, ..config() });
        let server = Server::begin_on(&disk, small(), config, Vec::new()).await;
        server.store.joined().await.expect("it serves");
        for part in 0..10 {
            server.store.txn(puts((0..100).map(|n| format!("q/{part}/{n}")), "v")).await.expect("txn");
        }
        let (start, mut events) = (server.store.revision() + 1, Vec::new());
        for part in 0..3 {
            events.push(format!("put q={part}@{}", server.put("q", &part.to_string()).await));
            server.fill(["busy"; BUSY / 3], &"v".repeat(1024)).await;
        }
        server.upkeep.send_replace(false);
        let before = disk.read_bytes.load(Ordering::Relaxed);
        let mut stream = watching(&server.store, watch("q", end, start)).await;
        assert_eq!(told(&mut stream, 3).await, events, "{why}");
        let revision = server.put("q", "live").await;
        assert_eq!(told(&mut stream, 1).await, [format!("put q=live@{revision}")], "{why}");
        let read_kib = (disk.read_bytes.load(Ordering::Relaxed) - before) / 1024;
        assert!(want.contains(&read_kib), "{why}: {read_kib} KiB");
    }
}
