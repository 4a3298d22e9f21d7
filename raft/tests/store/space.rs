//! Disk space on one member: the quota, a full disk, the NOSPACE alarm, and reclaiming space.

use std::sync::Arc;
use std::time::Duration;

use engine::disk::MemoryDisk;
use raft::request::{Alarm, AlarmKind, TxnOp};
use raft::{Error, StoreConfig};

use crate::harness::division::three;
use crate::harness::{Server, config, events, next, put, small, txn, watch};

/// Overwrites ten keys until space runs out. Returns the number of the last successful put.
async fn fill(server: &Server, from: u32) -> u32 {
    for number in from..from + 100_000 {
        let key = format!("k{}", number % 10);
        match server.store.put(put(&key, &format!("{number:0>2000}"))).await {
            // Let background work run.
            Ok(_) => tokio::time::sleep(Duration::from_millis(1)).await,
            Err(Error::NoSpace) => return number - 1,
            Err(error) => panic!("put {number}: {error}"),
        }
    }
    panic!("space never ends");
}

/// Checks that the last ten puts are readable.
async fn check(server: &Server, last: u32) {
    for number in last - 9..=last {
        let pair = server.get(&format!("k{}", number % 10), 0).await.expect("there");
        assert_eq!(pair.value, format!("{number:0>2000}"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_small_quota_comes_free_by_a_compaction_and_the_alarm_ends_by_itself() {
    let small_quota = StoreConfig { quota_bytes: 100_000, ..config() };
    let server = Server::configured(small_quota).await;
    let mut last = 0;
    for round in 0..5 {
        last = fill(&server, last + 1).await;
        assert_eq!(server.store.alarms().len(), 1, "round {round}");
        let refused = server.store.put(put("more", "x")).await;
        assert!(matches!(refused, Err(Error::NoSpace)), "while the alarm is on: {refused:?}");
        server.delete("k-none").await;
        server.store.compact(server.store.revision()).await.expect("compaction goes on");
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(server.store.alarms(), [], "round {round}: {:?}", server.store.engine().stats());
        check(&server, last).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_leader_of_every_group_enforces_the_quota() {
    for (key, group) in [("a", 0), ("b", 1)] {
        let mut config = StoreConfig { quota_bytes: 100_000, ..config() };
        config.identity.origin.division = three();
        let server = Server::configured(config).await;
        server.put(key, "fits").await;
        let rejected = server.store.put(put(key, &"x".repeat(100_000))).await;
        assert_eq!(rejected.map(drop), Err(Error::NoSpace), "group {group}");
        let alarm = Alarm { member: server.store.member_id(), kind: AlarmKind::NoSpace };
        assert_eq!(server.store.alarms(), [alarm], "group {group}: the alarm is on by the time of the error");
        assert_eq!(server.get(key, 0).await.expect("the key exists").value, "fits");
        server.delete(key).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_alarm_raised_by_hand_stays() {
    let server = Server::open(&MemoryDisk::new()).await;
    let alarm = Alarm { member: server.store.member_id(), kind: AlarmKind::NoSpace };
    server.store.alarm_raise(alarm).await.expect("raised");
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(server.store.alarms(), [alarm]);
    assert_eq!(server.store.alarm_clear(alarm).await.expect("cleared"), [alarm]);
    assert_eq!(server.store.alarm_clear(alarm).await.expect("nothing to clear is fine"), []);
    server.put("a", "1").await;
}

#[tokio::test(start_paused = true)]
async fn defragmenting_gives_back_what_is_dead_and_a_watch_still_begins_at_the_compaction() {
    let disk = MemoryDisk::new();
    let server = Server::open(&disk).await;
    for number in 0..200 {
        server.put(&format!("k{}", number % 10), &format!("{number:0>2000}")).await;
    }
    let revision = server.store.revision();
    server.store.compact(revision).await.expect("compacted");
    server.store.defragment().await.expect("defragmented");
    let stats = server.store.engine().stats();
    assert!(stats.db_size_bytes < 2 * 10 * 2000, "twenty kilobytes are alive: {stats:?}");
    watch_from_the_compaction(&server, revision).await;
    server.kill().await;
    watch_from_the_compaction(&Server::open(&disk).await, revision).await;
}

/// Checks that a watch can get the last put, made at the compaction revision, but nothing earlier.
async fn watch_from_the_compaction(server: &Server, revision: i64) {
    let mut stream = server.store.watch_stream();
    let all = |start_revision| watch("\0", "\0", start_revision);
    stream.create(all(revision));
    assert!(next(&mut stream).await.created);
    assert_eq!(events(&next(&mut stream).await), [format!("put k9={:0>2000}@{revision}", 199)]);
    stream.create(all(revision - 1));
    assert!(next(&mut stream).await.created);
    assert_eq!(next(&mut stream).await.compact_revision, revision);
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_refuses_puts_and_comes_free_by_compaction_again_and_again() {
    let disk = MemoryDisk::new();
    let server = Server::open(&disk).await;
    server.put("a", "1").await;
    server.grant(7, 3600).await;
    disk.set_room(1 << 20);
    let mut last = 0;
    for round in 0..3 {
        last = fill(&server, last + 1).await;
        assert_eq!(server.store.alarms().len(), 1, "round {round}");
        server.delete("a").await;
        assert_eq!(server.store.lease_keep_alive(7).await.expect("renewed").answer, 3600);
        server.store.compact(server.store.revision()).await.expect("compaction goes on");
        tokio::time::sleep(Duration::from_secs(10)).await;
        let stats = server.store.engine().stats();
        assert_eq!(server.store.alarms(), [], "round {round}: {stats:?}");
        check(&server, last).await;
    }
    server.kill().await;
    let server = Server::open(&disk).await;
    check(&server, last).await;
}

#[tokio::test(start_paused = true)]
async fn a_start_that_has_much_to_read_leaves_little_to_the_next() {
    let (disk, mut options) = (MemoryDisk::new(), small());
    (options.log.segment_bytes, options.memtable_bytes_max) = (512 << 10, 1 << 20);
    let value = "v".repeat(100_000);
    for run in 0..4 {
        // The first run stops before any flush completes.
        options.log_bytes_max_since_flush = if run == 0 { 1 << 30 } else { 4 << 20 };
        let server = Server::open_with(&disk, options.clone(), config()).await;
        // These writes alone are too small to trigger a flush.
        for n in 0..if run == 0 { 60 } else { 36 } {
            server.put(&format!("{run} {n}"), &value).await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let revision = server.store.revision();
        server.kill().await;
        let flushed = engine::check::inspect(&(Arc::new(disk.clone()) as _)).expect("whole").applied.revision;
        let behind = (revision - flushed) * 100_000;
        assert!(run == 0 || behind <= 5 << 20, "run {run}: {behind} bytes behind the last flush");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn puts_wait_for_an_overdue_flush_until_the_request_timeout() {
    let options = engine::Options { memtable_bytes_max: 1 << 20, ..engine::Options::default() };
    let server = Server::open_with(&MemoryDisk::new(), options, config()).await;
    server.put("a", "1").await;
    server.upkeep.send_replace(false);
    let (long, mut taken) = ("k".repeat(50_000), 0);
    let refusal = loop {
        match server.store.put(put(&format!("{taken}{long}"), "")).await {
            Ok(_) => taken += 1,
            Err(refusal) => break refusal,
        }
        let bytes = server.store.engine().stats().memtable_bytes;
        assert!(bytes < 70 << 20, "memtables of {bytes} bytes");
    };
    assert!(matches!(refusal, Error::TooManyRequests), "{refusal:?}");
    assert_eq!(server.delete("a").await, taken + 3, "the refused put took no revision, a deletion goes on");
    let resume = async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(server.store.revision(), taken + 3, "the put waits");
        server.upkeep.send_replace(true);
    };
    tokio::join!(server.put("a", "2"), resume);
    server.kill().await;
}

#[tokio::test(start_paused = true)]
async fn the_alarm_stays_until_there_has_been_room_for_some_seconds() {
    let small_quota = StoreConfig { quota_bytes: 100_000, ..config() };
    let server = Server::configured(small_quota).await;
    fill(&server, 1).await;
    for second in 0..20 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(server.store.alarms().len(), 1, "nothing was deleted, second {second}");
    }
    server.store.compact(server.store.revision()).await.expect("compaction goes on");
    server.store.defragment().await.expect("defragmented");
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(server.store.alarms().len(), 1, "a runbook still finds the alarm to disarm");
    tokio::time::sleep(Duration::from_secs(7)).await;
    assert_eq!(server.store.alarms(), []);
}

const HEARTBEAT: &str = "/registry/leases/kube-node-lease/n1";

/// A store with a quota of 100 kB, under its alarm.
async fn full(clears_alarms: bool) -> Server {
    let config = StoreConfig { quota_bytes: 100_000, clears_alarms, ..config() };
    let server = Server::configured(config).await;
    fill(&server, 1).await;
    server
}

#[tokio::test(start_paused = true)]
async fn the_first_class_writes_under_the_alarm_until_its_reserve_is_used() {
    let server = full(true).await;
    server.put(HEARTBEAT, "renewed").await;
    server.grant(1, 60).await;
    let both = txn(vec![], vec![TxnOp::Put(put(HEARTBEAT, "x")), TxnOp::Put(put("other", "x"))], vec![]);
    assert_eq!(server.store.txn(both).await.map(drop), Err(Error::NoSpace), "one key does not lift another");
    let (mebibyte, mut written) = ("x".repeat(1 << 20), 0);
    while server.store.put(put(HEARTBEAT, &mebibyte)).await.is_ok() {
        written += 1;
        assert!(written <= 16, "the smallest reserve is 16 MiB");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    assert!(written >= 14, "{written} MiB");
    assert_eq!(server.store.put(put(HEARTBEAT, &mebibyte)).await.map(drop), Err(Error::NoSpace));
    server.delete(HEARTBEAT).await;
}

#[tokio::test(start_paused = true)]
async fn there_is_no_reserve_with_etcds_behaviour_a_manual_alarm_or_a_full_disk() {
    let is_rejected = async |server: &Server, why: &str| {
        assert_eq!(server.store.put(put(HEARTBEAT, "x")).await.map(drop), Err(Error::NoSpace), "{why}");
    };
    is_rejected(&full(false).await, "the alarm is as in etcd").await;

    let server = full(true).await;
    server.set_policy(serde_json::json!({"reserve_percent": 0})).await;
    is_rejected(&server, "the policy has no reserve").await;

    let (disk, config) = (MemoryDisk::new(), StoreConfig { quota_bytes: 1 << 30, ..config() });
    let server = Server::open_with(&disk, small(), config).await;
    let alarm = Alarm { member: server.store.member_id(), kind: AlarmKind::NoSpace };
    server.store.alarm_raise(alarm).await.expect("raised");
    is_rejected(&server, "an operator has stopped all writes").await;
    server.store.alarm_clear(alarm).await.expect("cleared");
    disk.set_room(1 << 20);
    fill(&server, 1).await;
    is_rejected(&server, "the disk is full").await;
}

#[tokio::test(start_paused = true)]
async fn one_compaction_ends_the_alarm_although_heartbeats_follow_it() {
    // All of the quota is in one segment.
    let mut options = small();
    options.log.segment_bytes = 1 << 20;
    let config = StoreConfig { quota_bytes: 100_000, ..config() };
    let server = Server::open_with(&MemoryDisk::new(), options, config).await;
    let last = fill(&server, 1).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    let revision = server.put(HEARTBEAT, "before").await;
    server.put(HEARTBEAT, "after").await;
    server.store.compact(revision).await.expect("compacted");
    for _ in 0..15 {
        server.put(HEARTBEAT, "renewed").await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(server.store.alarms(), [], "{:?}", server.store.engine().stats());
    check(&server, last).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_restarts_with_room_clears_its_alarm_at_the_first_check() {
    let disk = MemoryDisk::new();
    let open = |quota_bytes| Server::open_with(&disk, small(), StoreConfig { quota_bytes, ..config() });
    let mut server = open(100_000).await;
    fill(&server, 1).await;
    for (quota_bytes, alarms) in [(100_000, 1), (1_000_000, 0)] {
        server.kill().await;
        server = open(quota_bytes).await;
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        assert_eq!(server.store.alarms().len(), alarms, "quota {quota_bytes}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_quiet_member_merges_the_segments_that_its_backups_end() {
    use crate::harness::{cluster::Cluster, division::three};
    use raft::Division;

    for (members, division) in [(1, Division::default()), (3, Division::default()), (3, three())] {
        let cluster = Cluster::divided(members, &division).started().await;
        let store = cluster.store(members);
        for number in 0..80 {
            let revision = cluster.server(1).put(&format!("b{number:03}"), &"v".repeat(100)).await;
            store.flush().await.expect("it flushes");
            store.compact(revision).await.expect("the revision is new");
        }
        let has_many = || store.engine().stats().sealed_segments > 40;
        crate::harness::wait_while(std::time::Duration::from_secs(10), has_many).await;
    }
}
