//! Corruption on one member's disk, and its repair from peers.

use std::time::Duration;

use engine::check::Damage;
use engine::disk::Disk as _;
use engine::{KeyRange, Place, Space, Value};
use raft::request::Range;
use raft::{Division, Store};

use crate::harness::cluster::Cluster;
use crate::harness::logs::warnings_of;
use crate::harness::{bytes, files_with, poll, small};

/// A value that is easy to find in the files.
fn value(n: usize) -> String {
    format!("<{n:04}>").repeat(150)
}

/// Writes enough that most values are in sealed segments.
async fn write(cluster: &Cluster) {
    let leader = cluster.leader().await;
    for n in 0..300 {
        cluster.server(leader).put(&format!("k{n:04}"), &value(n)).await;
    }
}

/// Reads a value from the member's own disk.
async fn read(store: &Store, n: usize) -> raft::Result<String> {
    let range = Range { key: bytes(&format!("k{n:04}")), serializable: true, ..Range::default() };
    let answer = store.range(range).await?.answer;
    Ok(String::from_utf8(answer.kvs[0].value.to_vec()).expect("text"))
}

#[tokio::test(start_paused = true)]
async fn who_differs_from_the_others_gets_what_they_have() {
    get_what_they_have(&Division::default()).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn who_differs_gets_the_logs_of_all_groups() {
    // The written keys belong to the two groups other than home.
    get_what_they_have(&Division { groups: 3, boundaries: ["k", "k0150", "l"].map(str::to_owned).into() })
        .await;
}

async fn get_what_they_have(division: &Division) {
    let mut cluster = Cluster::divided(3, division);
    cluster.compare_ms = 5_000;
    cluster.serve_all(1..=3).await;
    write(&cluster).await;
    let leader = cluster.leader().await;
    cluster.store(leader).compact(cluster.store(leader).revision() - 10).await.expect("compacted");
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(cluster.store(leader).damages(), (0, 0), "all have the same");
    // Make a follower diverge, and then the leader.
    for id in [leader % 3 + 1, leader] {
        cluster.diverge(id, "ghost");
        cluster.give_up(id).await;
        cluster.join_and_serve(id).await;
        assert_eq!(cluster.server(id).get("ghost", 0).await, None);
    }
}

/// Flips a bit of `pattern` in each of a member's files whose name has the suffix `ends`. Returns the number
/// of changed files.
pub(crate) fn rot(cluster: &Cluster, id: u64, pattern: &[u8], ends: &str) -> usize {
    let disk = cluster.disk(id);
    let mut hit = files_with(disk, pattern);
    hit.retain(|(name, _)| name.ends_with(ends));
    hit.iter().for_each(|(name, at)| disk.flip_bit(name, at + 3, 2));
    hit.len()
}

#[tokio::test(start_paused = true)]
async fn a_value_that_rots_is_brought_back_by_the_others() {
    let cluster = Cluster::start(3).await;
    write(&cluster).await;
    let id = cluster.leader().await;
    let store = cluster.store(id);
    assert_eq!(rot(&cluster, id, value(7).as_bytes(), ".seg"), 1);
    let error = read(store, 7).await.expect_err("it is never served");
    assert!(error.to_string().contains("corrupt data in"), "{error}");
    poll(20, 10, async || read(store, 7).await, |found| *found == Ok(value(7))).await.expect("it is healed");
    assert!(store.metrics().mended > 0);
    // All log entries are readable again too.
    let log = store.engine().log();
    for segment in log.sealed() {
        let (_, first, last) = segment.groups[0];
        assert_eq!(
            log.entries(0, first, last + 1, usize::MAX).expect("whole").len() as u64,
            last + 1 - first
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_gets_an_entry_that_was_corrupt_on_the_leader() {
    let mut cluster = Cluster::start(3).await;
    let [leader, follower, _] = cluster.roles().await;
    cluster.kill(follower).await;
    write(&cluster).await;
    assert_eq!(rot(&cluster, leader, value(7).as_bytes(), ".seg"), 1);
    let warnings = warnings_of(async {
        cluster.open(follower).await;
        poll(20, 10, async || cluster.store(follower).revision(), |revision| *revision > 300).await;
    })
    .await;
    assert_eq!(read(cluster.store(follower), 7).await, Ok(value(7)));
    assert!(cluster.store(leader).metrics().mended > 0);
    assert!(!warnings.iter().any(|line| line.contains("violates the API contract")), "{warnings:?}");
}

#[tokio::test(start_paused = true)]
async fn a_value_in_a_run_is_brought_back_too() {
    let cluster = Cluster::start(3).await;
    write(&cluster).await;
    let id = cluster.leader().await % 3 + 1;
    let store = cluster.store(id);
    store.compact(store.revision()).await.expect("compacted");
    store.defragment().await.expect("given back");
    // Keep only every third value, so that the survivors move to a run.
    for n in (0..300).filter(|n| n % 3 != 0) {
        cluster.server(id).delete(&format!("k{n:04}")).await;
    }
    store.compact(store.revision()).await.expect("compacted");
    store.defragment().await.expect("given back");
    let mut keys = Vec::new();
    let at = store.engine().revision();
    let all = KeyRange::all();
    store.engine().scan(Space::Kv, &all, at, engine::Direction::Forward, 1_000, &mut keys).expect("read");
    let is_in_run =
        |value: &Option<Value>| matches!(value, Some(Value::Pointer(at)) if at.file.as_run().is_some());
    let moved = keys.iter().find(|key| is_in_run(&key.value)).expect("some values have moved");
    let n: usize = String::from_utf8_lossy(&moved.key[1..]).parse().expect("a number");
    assert_eq!(rot(&cluster, id, value(n).as_bytes(), ".run"), 1);
    read(store, n).await.expect_err("it is never served");
    poll(20, 10, async || read(store, n).await, |found| *found == Ok(value(n))).await.expect("it is healed");
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_table_is_rebuilt_while_another_member_is_down() {
    let mut cluster = Cluster::start(3).await;
    write(&cluster).await;
    let id = cluster.leader().await % 3 + 1;
    let other = id % 3 + 1;
    let names = cluster.disk(id).list().expect("names");
    let name = names.into_iter().rfind(|name| name.ends_with(".tab")).expect("a table");
    assert_eq!(cluster.store(id).engine().place_of(&name), Place::Table);
    let damage = |reason: &str| Damage::new(name.clone(), 100, reason.to_owned());
    cluster.kill(other).await;
    cluster.store(id).heal(&damage("first"));
    let vote = cluster.store(id).engine().log().vote(0);
    cluster.give_up(id).await;
    cluster.join_and_serve(id).await;
    assert!(cluster.store(id).engine().log().vote(0) >= vote, "it keeps to its votes");
    for n in [0, 150, 299] {
        assert_eq!(read(cluster.store(id), n).await.as_deref(), Ok(&*value(n)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_identity_is_rewritten_before_a_rebuild() {
    let mut cluster = Cluster::start(3).await;
    write(&cluster).await;
    cluster.kill(1).await;
    cluster.identity(1).store(&cluster.disks[0]).expect("stored");
    cluster.serve(1).await;
    cluster.disks[0].remove("IDENTITY").expect("it exists");
    let is_table = |name: &String| cluster.store(1).engine().place_of(name) == Place::Table;
    let file = cluster.disks[0].list().expect("names").into_iter().rfind(is_table).expect("a table");
    cluster.store(1).heal(&Damage::new(file, 100, "block"));
    cluster.give_up(1).await;
    let identity = raft::Identity::load(&cluster.disks[0]).expect("intact").expect("rewritten");
    assert_eq!(identity.store_id, cluster.identity(1).store_id);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_cannot_be_opened_is_rebuilt_without_a_leader() {
    let mut cluster = Cluster::start(3).await;
    write(&cluster).await;
    let id = cluster.leader().await;
    cluster.kill(id).await;
    let disk = cluster.disk(id).clone();
    let names = disk.list().expect("names");
    let table = names.into_iter().find(|name| name.ends_with(".tab")).expect("a table");
    let end = disk.file_bytes(&table).expect("there").len() as u64;
    disk.flip_bit(&table, end - 5, 1);
    let reason = engine::Engine::open(std::sync::Arc::new(disk), small()).expect_err("it is damaged");
    let other = id % 3 + 1;
    cluster.kill(other).await;
    assert_eq!(raft::mark_corrupt(cluster.disk(id), &reason), Ok(true));
    cluster.join_and_serve(id).await;
    assert_eq!(read(cluster.store(id), 299).await.as_deref(), Ok(&*value(299)));
}
