//! Deletions too large for one batch are applied in parts, but appear atomic.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::disk::MemoryDisk;
use raft::request::{
    At, CompareResult, CompareTarget, DeleteRange, DeleteRangeAnswer, LeaseGrant, Put, Range, TxnAnswer,
    TxnOp, TxnOpAnswer,
};
use raft::{Error, Store, WatchCreate};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use crate::harness::cluster::Cluster;
use crate::harness::{
    Server, compare, delete, division, events, next, put, range, silent, txn, wait_while, watch, watching,
};
use crate::install::left_behind;

async fn fill(server: &Server, prefix: &str, keys: usize) {
    server.fill((0..keys).map(|n| format!("{prefix}{n:03}")), "v").await;
}

async fn count(store: &Store, key: &str, end: &str, revision: i64) -> i64 {
    let request = Range { revision, serializable: true, ..range(key, end) };
    store.range(request).await.expect("range").answer.count
}

/// Waits until `parts` entries after index `before` have been applied.
async fn until_parts(store: &Store, before: u64, parts: u64) {
    wait_while(Duration::from_millis(1), || store.status().raft_applied_index < before + parts).await;
}

#[tokio::test(start_paused = true)]
async fn others_write_beside_it_and_those_whom_it_concerns_wait() {
    let server = Server::open(&MemoryDisk::new()).await;
    fill(&server, "d", 400).await;
    let (store, before) = (server.store.clone(), server.store.status().raft_applied_index);
    let deletion = tokio::spawn(async move { store.delete_range(delete("d", "e")).await.expect("delete") });
    until_parts(&server.store, before, 3).await;
    let store = server.store.clone();
    let inside = tokio::spawn(async move { store.put(put("d007", "new")).await.expect("put").revision });
    for n in 0..20 {
        let revision = server.put("x", &n.to_string()).await;
        assert_eq!(revision, 402 + n, "the deletion has no revision yet");
        assert_eq!(count(&server.store, "d", "e", 0).await, 400, "nobody sees a part of it");
    }
    assert!(!deletion.is_finished() && !inside.is_finished());
    let deletion = deletion.await.expect("no panic");
    assert_eq!(
        (deletion.answer.deleted, deletion.revision),
        (400, server.store.revision().min(deletion.revision))
    );
    assert_eq!(count(&server.store, "d", "e", deletion.revision - 1).await, 400);
    assert_eq!(count(&server.store, "d", "e", deletion.revision).await, 0);
    let inside = inside.await.expect("no panic");
    assert!(inside > deletion.revision, "it waited");
    let pair = server.get("d007", 0).await.expect("written");
    assert_eq!((pair.version, pair.create_revision), (1, inside), "it is a new key");
}

#[tokio::test(start_paused = true)]
async fn a_transaction_that_only_deletes_is_one_too() {
    let server = Server::open(&MemoryDisk::new()).await;
    fill(&server, "d", 400).await;
    let compared = server.put("compared", "v").await;
    let (store, before) = (server.store.clone(), server.store.status().raft_applied_index);
    let request = txn(
        vec![compare("compared", CompareResult::Equal, CompareTarget::Mod(compared))],
        vec![TxnOp::DeleteRange(delete("d", "e"))],
        vec![],
    );
    let deletion = tokio::spawn(async move { store.txn(request).await.expect("txn") });
    until_parts(&server.store, before, 3).await;
    let store = server.store.clone();
    let changed = tokio::spawn(async move { store.put(put("compared", "w")).await.expect("put").revision });
    let beside = server.put("x", "v").await;
    assert_eq!(count(&server.store, "d", "e", 0).await, 400, "nobody sees a part of it");
    assert!(!deletion.is_finished() && !changed.is_finished());
    let At { revision, answer } = deletion.await.expect("no panic");
    assert!(revision > beside, "others go on beside it");
    assert!(changed.await.expect("no panic") > revision, "what it looked at stays as it was");
    let deleted = TxnOpAnswer::DeleteRange(DeleteRangeAnswer { deleted: 400, prev_kvs: vec![] });
    assert_eq!(answer, TxnAnswer { succeeded: true, answers: vec![deleted], revisions: vec![revision] });
    assert_eq!(count(&server.store, "d", "e", revision - 1).await, 400);
    assert_eq!(count(&server.store, "d", "e", revision).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_watch_is_told_all_of_it_in_one_answer() {
    let disk = MemoryDisk::new();
    let server = Server::open(&disk).await;
    fill(&server, "d", 50).await;
    let watch = |start_revision| WatchCreate { prev_kv: true, ..watch("d", "e", start_revision) };
    let mut live = watching(&server.store, watch(0)).await;
    let deleted =
        server.store.delete_range(DeleteRange { prev_kv: true, ..delete("d", "e") }).await.expect("delete");
    assert_eq!((deleted.revision, deleted.answer.deleted, deleted.answer.prev_kvs.len()), (52, 50, 50));
    let want: Vec<String> = (0..50).map(|n| format!("del d{n:03}@52")).collect();
    let answer = next(&mut live).await;
    assert_eq!((events(&answer), answer.revision), (want.clone(), 52));
    assert!(answer.events.iter().all(|event| event.prev_kv.is_some()));
    server.put("d", "later").await;
    assert_eq!(events(&next(&mut live).await), ["put d=later@53"]);
    server.kill().await;
    let server = Server::open(&disk).await;
    for compact in [None, Some(51), Some(52)] {
        if let Some(revision) = compact {
            server.store.compact(revision).await.expect("compact");
        }
        let mut past = watching(&server.store, WatchCreate { prev_kv: false, ..watch(52) }).await;
        assert_eq!(events(&next(&mut past).await), want, "compacted at {compact:?}");
        assert_eq!(events(&next(&mut past).await), ["put d=later@53"]);
        silent(&mut past).await;
    }
}

#[tokio::test(start_paused = true)]
async fn what_is_long_is_told_in_pieces_and_only_to_whom_it_concerns() {
    let config = raft::StoreConfig { max_request_bytes: 20_000, part_keys: 7, ..crate::harness::config() };
    let server = Server::configured(config).await;
    let key = |n: usize| format!("d{n:03}{}", "x".repeat(10_000));
    server.fill((0..120).map(key), "v").await;
    let watch = |watch_id, key: &str, end: &str| WatchCreate { watch_id, ..watch(key, end, 0) };
    let mut whole = server.store.watch_stream();
    let mut fragments = server.store.watch_stream();
    let mut others = server.store.watch_stream();
    whole.create(watch(1, "d", "e"));
    fragments.create(WatchCreate { fragment: true, ..watch(2, "d050", "e") });
    others.create(watch(3, "d", "d000"));
    others.create(watch(4, "d0501", "d0502"));
    others.create(watch(5, "d120", "z"));
    others.create(WatchCreate { no_delete: true, ..watch(6, "d", "e") });
    for (stream, watchers) in [(&mut whole, 1), (&mut fragments, 1), (&mut others, 4)] {
        for _ in 0..watchers {
            assert!(next(stream).await.created);
        }
    }
    let revision = server.store.delete_range(delete("d", "e")).await.expect("delete").revision;
    let want: Vec<String> = (0..120).map(|n| format!("del {}@{revision}", key(n))).collect();

    let mut answer = next(&mut whole).await;
    let mut told = events(&answer);
    let mut rest = answer.rest.take().expect("it is too long for one piece");
    let expected = rest.measure(|event| event.kv.key.len()).await.expect("it is in the log");
    let mut bytes = 0;
    while let Some(events_of_piece) = rest.next(30_000).await.expect("it is in the log") {
        assert!(events_of_piece.len() <= 3, "a piece of {} events", events_of_piece.len());
        bytes += events_of_piece.iter().map(|event| event.kv.key.len() as u64).sum::<u64>();
        told.extend(events(&raft::WatchAnswer {
            events: raft::Events::Own(events_of_piece),
            ..raft::WatchAnswer::default()
        }));
    }
    assert_eq!((bytes, told), (expected, want.clone()));

    let (mut told, mut more) = (Vec::new(), Vec::new());
    while more.last() != Some(&false) {
        let answer = next(&mut fragments).await;
        assert!(answer.rest.is_none(), "a fragment is short");
        more.push(answer.fragment);
        told.extend(events(&answer));
    }
    assert_eq!((more, told), (vec![true, false], want[50..].to_vec()));
    silent(&mut others).await;
}

#[tokio::test(start_paused = true)]
async fn a_crash_between_parts_leaves_nothing_of_it() {
    let mut disk = MemoryDisk::new();
    for round in 0..10 {
        let server = Server::open(&disk).await;
        fill(&server, "d", 100).await;
        let (store, before) = (server.store.clone(), server.store.status().raft_applied_index);
        let deletion = tokio::spawn(async move { store.delete_range(delete("d", "e")).await });
        until_parts(&server.store, before, round * 2 + 1).await;
        let other = server.put("x", "beside").await;
        server.kill().await;
        assert!(deletion.await.expect("no panic").is_err(), "round {round}: it has no end");
        disk = disk.crash(round);
        let server = Server::open(&disk).await;
        assert_eq!(server.store.revision(), other, "round {round}: parts take no revision");
        assert_eq!(count(&server.store, "d", "e", 0).await, 100, "round {round}");
        let deleted = server.store.delete_range(delete("d", "e")).await.expect("delete");
        assert_eq!((deleted.answer.deleted, deleted.revision), (100, other + 1), "round {round}");
        assert_eq!(count(&server.store, "d", "e", 0).await, 0, "round {round}");
        server.kill().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_lost_between_parts_takes_them_with_it() {
    let mut cluster = Cluster::start(3).await;
    for round in 0..6 {
        let [leader, other, _] = cluster.roles().await;
        fill(cluster.server(leader), "d", 100).await;
        let (store, before) =
            (cluster.store(leader).clone(), cluster.store(leader).status().raft_applied_index);
        let deletion = tokio::spawn(async move { store.delete_range(delete("d", "e")).await });
        until_parts(cluster.store(leader), before, round * 3 + 1).await;
        if round % 2 == 0 {
            cluster.kill(leader).await;
            assert!(deletion.await.expect("no panic").is_err(), "round {round}");
            let revision = cluster.server(other).put("x", "v").await;
            assert_eq!(count(cluster.store(other), "d", "e", 0).await, 100, "round {round}");
            let deleted = cluster.store(other).delete_range(delete("d", "e")).await.expect("delete");
            assert_eq!((deleted.answer.deleted, deleted.revision), (100, revision + 1), "round {round}");
            cluster.serve(leader).await;
        } else {
            cluster.store(leader).move_leader(other).await.expect("it moves");
            let deleted = deletion.await.expect("no panic").expect("it is sent again, to the new leader");
            assert_eq!(deleted.answer.deleted, 100, "round {round}");
        }
        let revision = cluster.server(leader).put("x", "v").await;
        for id in 1..=3 {
            cluster.server(id).get("x", 0).await;
            assert_eq!(cluster.store(id).revision(), revision, "round {round}: at {id}");
            assert_eq!(count(cluster.store(id), "d", "e", 0).await, 0, "round {round}: at {id}");
            assert_eq!(count(cluster.store(id), "d", "e", revision - 2).await, 100, "round {round}: at {id}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_between_parts_without_a_quorum_names_the_offline_one() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    fill(cluster.server(leader), "d", 100).await;
    let (store, before) = (cluster.store(leader).clone(), cluster.store(leader).status().raft_applied_index);
    tokio::spawn(async move { store.delete_range(delete("d", "e")).await });
    until_parts(cluster.store(leader), before, 2).await;
    cluster.kill_all((1..=3).filter(|id| *id != leader)).await;
    let flushed = tokio::time::timeout(Duration::from_secs(30), cluster.store(leader).flush()).await;
    let error = flushed.expect("it does not hang").expect_err("no part can be flushed");
    assert!(error.to_string().contains("--from-data-dir"), "{error}");
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn the_only_store_that_is_left_can_be_copied_between_parts() {
    for restarts in [false, true] {
        let (mut cluster, leader, behind) = left_behind().await;
        fill(cluster.server(leader), "d", 400).await;
        let store = cluster.store(leader).clone();
        let (deleter, compactor) = (store.clone(), store.clone());
        let before = store.status().raft_applied_index;
        tokio::spawn(async move { deleter.delete_range(delete("d", "e")).await });
        until_parts(&store, before, 2).await;
        let compaction = tokio::spawn(async move { compactor.compact(compactor.revision()).await });
        let beside = cluster.server(leader).put("x", "beside").await;
        until_parts(&store, before, 10).await;
        assert!(!compaction.is_finished(), "it waits for the deletion");
        drop(store);

        // The third member stays down, so that the rebuild is the only way to a quorum.
        cluster.kill(6 - leader - behind).await;
        if restarts {
            cluster.kill(leader).await;
            cluster.open(leader).await;
        }
        let copied = tokio::time::timeout(Duration::from_secs(60), cluster.copy_to(behind)).await;
        copied.expect("the copy does not wait for the deletion's end");
        cluster.serve(behind).await;
        let written = cluster.server(behind).get("x", 0).await.expect("it was acknowledged");
        assert_eq!(written.mod_revision, beside, "restarts: {restarts}");
        cluster.store(behind).delete_range(delete("d", "e")).await.expect("delete");
        assert_eq!(count(cluster.store(behind), "d", "e", beside).await, 400, "restarts: {restarts}");
        assert_eq!(count(cluster.store(behind), "d", "e", 0).await, 0, "restarts: {restarts}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_holds_many_keys_ends_as_one() {
    let server = Server::open(&MemoryDisk::new()).await;
    for (id, ttl_seconds) in [(5, 1000), (6, 10)] {
        server.grant(id, ttl_seconds).await;
        // Interleave the keys of the two leases.
        server.attach((0..60).map(|n| format!("k{:03}", 2 * n + id)), "v", id).await;
    }
    let (store, before) = (server.store.clone(), server.store.status().raft_applied_index);
    let revoked = tokio::spawn(async move { store.lease_revoke(5).await.expect("revoke").revision });
    until_parts(&server.store, before, 3).await;
    let store = server.store.clone();
    let renewed = tokio::spawn(async move { store.lease_keep_alive(5).await.expect("renew").answer });
    let store = server.store.clone();
    let attached = tokio::spawn(async move { store.put(Put { lease: 5, ..put("x", "v") }).await });
    let beside = server.put("k000", "v").await;
    let revoked = revoked.await.expect("no panic");
    assert!(beside < revoked, "a key between those of the lease");
    assert_eq!(renewed.await.expect("no panic"), 0, "nobody is told that it lives on");
    assert_eq!(attached.await.expect("no panic").map(|put| put.revision), Err(Error::LeaseNotFound));
    assert_eq!(count(&server.store, "k", "l", revoked - 1).await, 121);
    assert_eq!(count(&server.store, "k", "l", revoked).await, 61);
    tokio::time::sleep(Duration::from_secs(15)).await;
    assert_eq!(count(&server.store, "k", "l", 0).await, 1, "the other one has ended by itself");
    assert_eq!(server.store.revision(), revoked + 1);
}

const KEYS: u32 = 40;

/// A completed request and its result.
#[derive(Debug, Clone)]
enum Done {
    Put {
        key: String,
        lease: i64,
    },
    Delete {
        from: String,
        to: String,
        deleted: i64,
    },
    /// Counts a range and puts a key.
    CountAndPut {
        from: String,
        to: String,
        count: i64,
        key: String,
    },
    Revoke(i64),
}

fn key(n: u32) -> String {
    format!("k{n:02}")
}

/// Sends a random request. Returns its revision and result, unless it changed nothing.
async fn ask(store: &Store, random: &mut SmallRng, leases: &mut i64) -> Option<(i64, Done)> {
    let one = key(random.random_range(0..KEYS));
    let (from, to) = (random.random_range(0..KEYS), random.random_range(0..=KEYS));
    let (from, to) = (key(from.min(to)), key(from.max(to)));
    match random.random_range(0..100) {
        0..60 => {
            let lease = if random.random_bool(0.3) { *leases } else { 0 };
            let done = store.put(Put { lease, ..put(&one, "v") }).await;
            let revision = match done {
                Err(Error::LeaseNotFound) => return None,
                done => done.expect("put").revision,
            };
            Some((revision, Done::Put { key: one, lease }))
        }
        60..75 => {
            let done = store.delete_range(delete(&from, &to)).await.expect("delete");
            let deleted = done.answer.deleted;
            (deleted > 0).then_some((done.revision, Done::Delete { from, to, deleted }))
        }
        75..93 => {
            let request =
                txn(vec![], vec![TxnOp::Range(range(&from, &to)), TxnOp::Put(put(&one, "v"))], vec![]);
            let done = store.txn(request).await.expect("txn");
            let TxnOpAnswer::Range(range) = &done.answer.answers[0] else { panic!("{done:?}") };
            Some((done.revision, Done::CountAndPut { from, to, count: range.count, key: one }))
        }
        _ => {
            let old = *leases;
            *leases =
                store.lease_grant(LeaseGrant { id: 0, ttl_seconds: 1000 }).await.expect("grant").answer.id;
            let revoked = if old == 0 { return None } else { store.lease_revoke(old).await };
            Some((revoked.expect("revoke").revision, Done::Revoke(old)))
        }
    }
}

/// Replays the completed requests in revision order. Returns the keys after each revision, and the events.
fn replay(mut done: Vec<(i64, Done)>, last: i64) -> (Vec<Vec<String>>, Vec<String>) {
    // Revoking a lease without keys takes no revision. Its response has that of another request, which must
    // sort first.
    done.sort_by_key(|(revision, done)| (*revision, matches!(done, Done::Revoke(_))));
    let (mut keys, mut after, mut told) = (BTreeMap::<String, i64>::new(), vec![Vec::new(); 2], Vec::new());
    for (revision, done) in done {
        let next = after.len() as i64;
        let mut gone = Vec::new();
        match &done {
            Done::Revoke(lease) => {
                gone.extend(keys.iter().filter(|(_, held)| *held == lease).map(|(key, _)| key.clone()));
                if gone.is_empty() {
                    continue;
                }
            }
            Done::Put { key, lease } => {
                told.push(format!("put {key}=v@{next}"));
                keys.insert(key.clone(), *lease);
            }
            Done::Delete { from, to, deleted } => {
                gone.extend(keys.range(from.clone()..to.clone()).map(|(key, _)| key.clone()));
                assert_eq!(gone.len() as i64, *deleted, "at {revision}: {done:?}");
            }
            Done::CountAndPut { from, to, count, key } => {
                assert_eq!(
                    keys.range(from.clone()..to.clone()).count() as i64,
                    *count,
                    "at {revision}: {done:?}"
                );
                told.push(format!("put {key}=v@{next}"));
                keys.insert(key.clone(), 0);
            }
        }
        assert_eq!(revision, next, "every revision is somebody's: {done:?}");
        for key in gone {
            keys.remove(&key);
            told.push(format!("del {key}@{next}"));
        }
        after.push(keys.keys().cloned().collect());
    }
    assert_eq!(after.len() as i64, last + 1, "the newest revision");
    (after, told)
}

async fn judge(store: &Store, after: &[Vec<String>], told: &[String], seed: u64) {
    for (revision, want) in after.iter().enumerate().skip(1) {
        let all = Range { revision: revision as i64, ..range("\0", "\0") };
        let got = store.range(all).await.expect("range").answer;
        let got: Vec<String> =
            got.kvs.iter().map(|kv| String::from_utf8_lossy(&kv.key).into_owned()).collect();
        assert_eq!(&got, want, "seed {seed}: at revision {revision}");
        assert_eq!(count(store, "\0", "\0", revision as i64).await, want.len() as i64, "seed {seed}");
    }
    let mut stream = watching(store, watch("\0", "\0", 2)).await;
    assert_eq!(division::told(&mut stream, told.len()).await, told, "seed {seed}");
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn large_and_small_changes_have_one_order() {
    for seed in 0..10 {
        let disk = MemoryDisk::new();
        let server = Server::open(&disk).await;
        let clients: Vec<_> = (0..6)
            .map(|client| {
                let store = server.store.clone();
                let mut random = SmallRng::seed_from_u64(seed * 100 + client);
                tokio::spawn(async move {
                    let (mut done, mut lease) = (Vec::new(), 0);
                    for _ in 0..60 {
                        done.extend(ask(&store, &mut random, &mut lease).await);
                        if random.random_bool(0.1) {
                            tokio::time::sleep(Duration::from_millis(random.random_range(0..10))).await;
                        }
                    }
                    done
                })
            })
            .collect();
        let mut done = Vec::new();
        for client in clients {
            done.extend(client.await.expect("no panic"));
        }
        let (after, told) = replay(done, server.store.revision());
        judge(&server.store, &after, &told, seed).await;
        server.kill().await;
        let server = Server::open(&disk.crash(seed)).await;
        judge(&server.store, &after, &told, seed).await;
        server.kill().await;
    }
}
