//! Jobs on a whole store that is not in the page cache: they take few reads, give the same result as with a
//! warm cache, and copy no compacted value. A copy also survives a broken link, and a restart.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use engine::disk::{Disk, MemoryDisk, ShadowDisk};
use engine::{CompressionOptions, Engine, Options, ReadBack};
use raft::request::{KeyValue, Put, Range, TxnOp};
use raft::{Archive, Division, Identity, Salvage, StoppedMember, Store, Survivors};
use rand::rngs::SmallRng;
use rand::{RngCore as _, SeedableRng as _};
use tokio::time::{Instant, sleep, timeout};

use crate::harness::cluster::{Cluster, slot};
use crate::harness::cold_disk::ColdDisk;
use crate::harness::division::three;
use crate::harness::logs::lines_of;
use crate::harness::{Server, bytes, config, delete, files_with, range, small, txn};
use crate::sets::until;

const SECOND: Duration = Duration::from_secs(1);
const READS_PER_MB_MAX: u64 = 40;
/// The start of every value that is compacted.
const SECRET: &[u8] = b"password=hunter2";

/// The number and the size of a store's values.
#[derive(Debug, Clone, Copy)]
struct Shape(u64, usize);

const LARGE: Shape = Shape(1_500, 4_000);
const SMALL: Shape = Shape(10_000, 200);

impl Shape {
    fn bytes(self) -> u64 {
        self.0 * self.1 as u64
    }

    fn assert_few_reads(self, disk: &ColdDisk, job: &str) {
        let reads = disk.requests.swap(0, Ordering::Relaxed);
        // The files also hold the index, and dead values.
        let bytes = disk.used_bytes().expect("it succeeds").min(2 * self.bytes());
        assert!(
            reads > 0 && reads <= bytes * READS_PER_MB_MAX / 1_000_000,
            "{job} of {self:?}: {reads} reads"
        );
    }
}

/// Files of 1 MiB, and windows of 1 MiB for reordering values.
fn options() -> Options {
    let mut options = Options { memtable_bytes_max: 1 << 20, sort_bytes: 1 << 20, ..small() };
    (options.log.segment_bytes, options.log_bytes_max_since_flush) = (1 << 20, 2 << 20);
    options
}

/// Writes every `step`th key in scattered order. The keys lie in all three groups.
async fn fill(store: &Store, Shape(keys, len): Shape, step: usize, start: &[u8]) {
    let put = |n: u64| {
        let (key, mut value) = (n * 7919 % keys, vec![0; len]);
        SmallRng::seed_from_u64(key + step as u64 * keys).fill_bytes(&mut value);
        value[..start.len()].copy_from_slice(start);
        let key = format!("{}{key:05}", ["a", "b", "c"][n as usize / 100 % 3]).into();
        TxnOp::Put(Put { key, value: value.into(), ..Put::default() })
    };
    for first in (0..keys).step_by(100) {
        store
            .txn(txn(Vec::new(), (first..first + 100).step_by(step).map(put).collect(), Vec::new()))
            .await
            .expect("it succeeds");
    }
}

/// A cluster on cold disks. Most values have been moved to runs, and the log has others between compacted ones.
async fn aged(mut cluster: Cluster, shape: Shape) -> Cluster {
    cluster.options = options();
    for (id, disk) in (1..).zip(&cluster.disks) {
        cluster.cold.insert(id, ColdDisk::over(disk));
    }
    let cluster = cluster.started().await;
    let store = cluster.store(1);
    fill(store, shape, 1, b"").await;
    store.compact(store.revision()).await.expect("it succeeds");
    for id in cluster.cold.keys() {
        cluster.store(*id).defragment().await.expect("it succeeds");
    }
    fill(store, shape, 5, SECRET).await;
    fill(store, shape, 5, b"changed").await;
    cluster.server(1).grant(7, 3_600).await;
    let leased = Put { key: bytes("b-leased"), value: Bytes::from(vec![1; 100]), lease: 7, ..Put::default() };
    store.put(leased).await.expect("it succeeds");
    store
        .compact(store.delete_range(delete("a00000", "")).await.expect("it succeeds").revision)
        .await
        .expect("it succeeds");
    cluster.server(1).put("later", &"v".repeat(100)).await;
    // For the strict reconfiguration check, and for maintenance.
    sleep(7 * SECOND).await;
    cluster.servers.iter().flatten().for_each(|server| _ = server.upkeep.send_replace(false));
    for disk in cluster.cold.values() {
        disk.requests.store(0, Ordering::Relaxed);
        disk.read_bytes.store(0, Ordering::Relaxed);
    }
    cluster
}

async fn keys(store: &Store) -> Vec<KeyValue> {
    let all = range("a", "z");
    store.range(all).await.expect("it succeeds").answer.kvs
}

fn has_secret(disk: &MemoryDisk) -> bool {
    !files_with(disk, SECRET).is_empty()
}

/// Starts the member `id` on its copy, and compares it with member `source`.
async fn check_copy(cluster: &mut Cluster, id: u64, source: u64) {
    assert!(!has_secret(&cluster.disks[slot(id)]));
    cluster.servers.iter().flatten().for_each(|server| _ = server.upkeep.send_replace(true));
    cluster.serve(id).await;
    let local = Range { serializable: true, ..range("a", "z") };
    let want = keys(cluster.store(source)).await;
    until("it has caught up", async || cluster.store(id).revision() >= cluster.store(source).revision())
        .await;
    assert!(cluster.store(id).range(local).await.expect("it succeeds").answer.kvs == want);
    let hash = |id| {
        cluster.store(id).engine().digest(cluster.store(id).revision()).expect("it succeeds").step(usize::MAX)
    };
    assert_eq!(hash(id).expect("it succeeds"), hash(source).expect("it succeeds"));
}

/// Makes each read of every member's copy take 2 s, until the returned flag is cleared.
fn slow_down(cluster: &Cluster) -> Arc<AtomicBool> {
    let is_slow = Arc::new(AtomicBool::new(true));
    for server in cluster.servers.iter().flatten() {
        let reader = server.store.disk_reader().expect("it succeeds");
        let is_slow = Arc::clone(&is_slow);
        tokio::spawn(async move {
            while let Some(job) = reader.next().await {
                sleep(2 * SECOND * u32::from(is_slow.load(Ordering::Relaxed))).await;
                job();
            }
        });
    }
    is_slow
}

/// Loads a key's index block on member 1, so that its next put does not wait for the slowed reads.
fn cache_key(cluster: &Cluster, key: &str) {
    let engine = cluster.store(1).engine();
    engine.get(engine::Space::Kv, key.as_bytes(), engine.revision()).expect("it is intact");
}

/// Whether the copy of member `id` has flushed some of its keys.
fn has_flushed(cluster: &Cluster, id: u64) -> bool {
    cluster.disks[slot(id)].list().expect("it succeeds").iter().any(|name| name.ends_with(".tab.copy"))
}

fn read_bytes(cluster: &Cluster) -> u64 {
    cluster.cold.values().map(|disk| disk.read_bytes.load(Ordering::Relaxed)).sum()
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_member_joins_with_few_reads_of_a_follower() {
    for (members, division, shape) in [(1, Division::default(), SMALL), (3, three(), LARGE)] {
        let mut cluster = aged(Cluster::divided(members, &division), shape).await;
        assert!(has_secret(&cluster.disks[0]));
        let (leader, new) = (cluster.leader().await, cluster.add(true).await.unwrap());
        sleep(SECOND).await;
        cluster.copy_to(new).await;
        let (source, disk) =
            cluster.cold.iter().max_by_key(|(_, it)| it.requests.load(Ordering::Relaxed)).unwrap();
        assert_eq!(*source == leader, members == 1);
        shape.assert_few_reads(disk, "a join");
        check_copy(&mut cluster, new, leader).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_logs_the_size_of_values_that_were_never_flushed() {
    let mut cluster = Cluster::new(1).started().await;
    cluster.server(1).put("a", &"v".repeat(100)).await;
    sleep(7 * SECOND).await;
    let new = cluster.add(true).await.unwrap();
    let lines = lines_of(tracing::Level::INFO, async { cluster.copy_to(new).await }).await;
    let line = lines.iter().find(|line| line.starts_with("starting to copy the store")).unwrap();
    assert!(line.contains("total_bytes=100"), "{line}");
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_copy_continues_after_a_broken_link() {
    for is_refused in [false, true] {
        let mut cluster = aged(Cluster::new(1), LARGE).await;
        let new = cluster.add(true).await.unwrap();
        slow_down(&cluster);
        let set_broken = |is_broken| match is_refused {
            true => cluster.network.cut(new, is_broken),
            false => cluster.network.separate(1, &[new], is_broken),
        };
        let breaks = async {
            // The second is longer than an ordinary hold, and a compaction passes meanwhile.
            for (after, lasting) in [(5, 3), (8, 12)] {
                sleep(after * SECOND).await;
                set_broken(true);
                cluster.store(1).compact(cluster.server(1).put("later", "").await).await.unwrap();
                sleep(lasting * SECOND).await;
                set_broken(false);
            }
        };
        let lines =
            lines_of(tracing::Level::INFO, async { _ = tokio::join!(cluster.copy_to(new), breaks) }).await;
        let count = |start| lines.iter().filter(|line| line.starts_with(start)).count();
        assert_eq!(count("starting to copy the store"), 1, "{lines:#?}");
        let has_time =
            |line: &String| line.starts_with("copying the store") && line.contains(" seconds_left=");
        assert!(lines.iter().any(has_time), "{lines:#?}");
        check_copy(&mut cluster, new, 1).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_copy_resumes_after_a_restart_and_from_another_source() {
    for (kills_source, promotes_source) in [(false, false), (true, false), (true, true)] {
        let mut cluster = aged(Cluster::new(3), LARGE).await;
        let (mut survivor, new) = (cluster.leader().await, cluster.add(true).await.unwrap());
        sleep(SECOND).await;
        let is_slow = slow_down(&cluster);
        // A move to another source flushes too, however few keys there are.
        let has_most = || cluster.disks[slot(new)].used_bytes().unwrap() > LARGE.bytes() * 2 / 3;
        let has_some = async || has_flushed(&cluster, new) && has_most();
        let lines = lines_of(tracing::Level::INFO, async {
            let interrupt = async {
                until("some keys are copied", has_some).await;
                let busiest = cluster.cold.iter().max_by_key(|(_, it)| it.read_bytes.load(Ordering::Relaxed));
                let source = *busiest.unwrap().0;
                cluster.cold.values().for_each(|it| it.read_bytes.store(0, Ordering::Relaxed));
                // Trials of other sources would read bytes of their own.
                is_slow.store(false, Ordering::Relaxed);
                if promotes_source {
                    cluster.store(cluster.leader().await).move_leader(source).await.unwrap();
                }
                if kills_source {
                    // All members are slow, so the source may be the leader even without a transfer.
                    survivor = source % 3 + 1;
                    cluster.network.cut(source, true);
                    std::future::pending::<()>().await;
                }
            };
            tokio::select! {
                () = cluster.copy_to(new) => assert!(kills_source),
                () = interrupt => {}
            }
            if !kills_source {
                cluster.copy_to(new).await;
            }
        })
        .await;
        assert!(lines.iter().any(|line| line.starts_with("resuming an interrupted copy")), "{lines:#?}");
        let read = read_bytes(&cluster);
        assert!(read < LARGE.bytes(), "{read} bytes were read after the interruption");
        check_copy(&mut cluster, new, survivor).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_partial_copy_is_dropped_after_a_compaction() {
    let mut cluster = aged(Cluster::new(1), LARGE).await;
    let new = cluster.add(true).await.unwrap();
    slow_down(&cluster);
    let has_some = async || has_flushed(&cluster, new);
    tokio::select! {
        () = cluster.copy_to(new) => panic!("it is interrupted"),
        () = until("some keys are copied", has_some) => {}
    }
    cluster
        .store(1)
        .compact(cluster.store(1).delete_range(delete("a", "b")).await.unwrap().revision)
        .await
        .unwrap();
    let lines = lines_of(tracing::Level::INFO, async { cluster.copy_to(new).await }).await;
    assert!(lines.iter().any(|line| line.starts_with("discarding an interrupted copy")), "{lines:#?}");
    check_copy(&mut cluster, new, 1).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_distant_copy_takes_few_round_trips() {
    for is_compacted in [true, false] {
        let mut cluster = Cluster::new(1);
        cluster.options = options();
        let mut cluster = cluster.started().await;
        fill(cluster.store(1), Shape(5_000, 4_000), 1, b"").await;
        if is_compacted {
            cluster.store(1).compact(cluster.store(1).revision()).await.unwrap();
        }
        sleep(7 * SECOND).await;
        let new = cluster.add(true).await.unwrap();
        cluster.network.delay(new, Duration::from_millis(50));
        let began = Instant::now();
        cluster.copy_to(new).await;
        // One request at a time would take 20 round trips for the data alone.
        assert!(began.elapsed() < 2 * SECOND, "compacted: {is_compacted}, {:?}", began.elapsed());
        check_copy(&mut cluster, new, 1).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_standby_keeps_the_log_that_is_written_during_its_copy_while_there_is_room() {
    for has_room in [true, false] {
        let mut cluster = Cluster::new(1);
        cluster.kept_log_bytes = 1_500_000;
        let mut cluster = aged(cluster, LARGE).await;
        cluster.server(1).upkeep.send_replace(true);
        if !has_room {
            cluster.disks[0].set_room(14 << 20);
        }
        let standby = cluster.add_standby(0).await.unwrap();
        slow_down(&cluster);
        let write = async {
            for _ in 0..24 {
                cache_key(&cluster, "later");
                let revision = cluster.server(1).put("later", &"v".repeat(400_000)).await;
                cluster.store(1).compact(revision).await.unwrap();
                sleep(SECOND / 2).await;
            }
        };
        let copying = async { _ = tokio::join!(cluster.copy_to(standby), write) };
        let warnings = lines_of(tracing::Level::WARN, copying).await;
        assert_eq!(
            warnings.iter().any(|line| line.contains("exceed --kept-log-bytes")),
            !has_room,
            "{warnings:#?}"
        );
        if has_room {
            // It responds, but catches up only after its hold has expired.
            cluster.server(1).disk_reads.send_replace(false);
            cluster.open(standby).await;
            for _ in 0..15 {
                cache_key(&cluster, "later");
                cluster.store(1).compact(cluster.server(1).put("later", "").await).await.unwrap();
                sleep(SECOND).await;
            }
            cluster.server(1).disk_reads.send_replace(true);
            cluster.joined(standby).await;
            until("it catches up", async || cluster.store(standby).revision() == cluster.store(1).revision())
                .await;
            assert!(
                timeout(SECOND, cluster.store(standby).failed()).await.is_err(),
                "it needs no second copy"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_history_and_a_defragmentation_take_few_reads() {
    for shape in [LARGE, SMALL] {
        let cluster = aged(Cluster::new(1), shape).await;
        let (store, disk) = (cluster.store(1), &cluster.cold[&1]);
        let (mut history, mut pairs) = (store.open_history(0).await.unwrap(), Vec::new());
        while let Some(changes) = history.next().await.unwrap() {
            pairs.extend(changes.into_iter().filter(|it| !it.deleted).map(|it| it.pair));
        }
        shape.assert_few_reads(disk, "a history");
        assert!(pairs.is_sorted_by_key(|pair| pair.mod_revision));
        pairs.sort_by(|a, b| a.key.cmp(&b.key));
        assert!(pairs == keys(store).await);

        disk.requests.store(0, Ordering::Relaxed);
        cluster.server(1).upkeep.send_replace(true);
        let moved = store.engine().stats().moved_bytes;
        store.defragment().await.unwrap();
        assert!(store.engine().stats().moved_bytes - moved > shape.bytes() / 2);
        shape.assert_few_reads(disk, "a defragmentation");
        assert!(pairs == keys(store).await);
    }
}

type Target = (Arc<dyn Disk>, Options, Identity);

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn restore_recovery_and_salvage_take_few_reads_and_write_the_same_store() {
    let restore = |source, target: Target| {
        let archive = Archive::open(source, options()).unwrap();
        archive.restore(archive.revision(), Default::default(), target, &mut || ()).unwrap();
    };
    let recover = |source: Arc<dyn Disk>, (disk, options, _): Target| {
        let survivors = Survivors::open(vec![("m".to_owned(), Arc::clone(&source))], &options).unwrap();
        let how = raft::RecoverOptions { bump: Some(1000), seed: 1, ..Default::default() };
        survivors.recover(&*source, (disk, options), how, &mut || ()).unwrap();
    };
    let salvage = |source, target: Target| {
        let salvage = Salvage::read_newest(&source).unwrap();
        salvage.write(target, CompressionOptions::default(), 0, Default::default(), &mut |_| ()).unwrap();
    };
    for shape in [LARGE, SMALL] {
        let mut cluster = aged(Cluster::new(1), shape).await;
        cluster.server(1).upkeep.send_replace(true);
        cluster.store(1).engine().end_early();
        cluster.store(1).compact(cluster.server(1).put("z", "").await).await.unwrap();
        sleep(SECOND).await;
        let want = keys(cluster.store(1)).await;
        cluster.kill(1).await;
        let (warm, cold) = (&cluster.disks[0], &cluster.cold[&1]);
        assert!(has_secret(warm));
        for (job, run) in
            [("a restore", &restore as &dyn Fn(_, _)), ("a recovery", &recover), ("a salvage", &salvage)]
        {
            cold.requests.store(0, Ordering::Relaxed);
            let [from_warm, from_cold] = [warm as &dyn Disk, cold].map(|disk| {
                let files =
                    disk.list().unwrap().into_iter().map(|name| (name.clone(), disk.open(&name).unwrap()));
                let target = MemoryDisk::new();
                let source: Arc<dyn Disk> = Arc::new(ShadowDisk::new(files).unwrap());
                run(source, (Arc::new(target.clone()), options(), config().identity));
                target
            });
            shape.assert_few_reads(cold, job);
            let identity = Identity::load(&from_cold).unwrap().unwrap();
            assert_eq!(Identity::load(&from_warm).unwrap().unwrap(), identity, "{job}");
            assert!(!has_secret(&from_cold), "{job}");
            let member = identity.origin.members[0].clone();
            let server =
                Server::open_with(&from_cold, options(), raft::StoreConfig { identity, member, ..config() })
                    .await;
            assert!(keys(&server.store).await == want, "{job}");
            server.kill().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_store_is_written_once_and_verified_with_one_read() {
    let mut cluster = aged(Cluster::new(1), LARGE).await;
    cluster.kill(1).await;
    let (archive, disk) =
        (Archive::open(Arc::new(cluster.disks[0].clone()), options()).unwrap(), ColdDisk::default());
    let mut options = options();
    (options.log.segment_bytes, options.log.reserve_bytes) = (64 << 20, 0);
    let target: Target = (Arc::new(disk.clone()), options.clone(), config().identity);
    archive.restore(archive.revision(), Default::default(), target, &mut || ()).unwrap();
    let once = LARGE.bytes()..LARGE.bytes() * 13 / 10;
    let written = disk.written_bytes.load(Ordering::Relaxed);
    assert!(once.contains(&written), "{written} bytes were written");

    let (engine, mut round) =
        (Engine::open(Arc::new(disk.clone()), options).unwrap().engine, ReadBack::default());
    disk.read_bytes.store(0, Ordering::Relaxed);
    while !round.step(&engine, 1 << 20).unwrap().round_ended {}
    let read = disk.read_bytes.load(Ordering::Relaxed);
    assert!(once.contains(&read), "{read} bytes were read");
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn the_members_of_a_stopped_store_are_found_without_reading_its_flushed_log() {
    for division in [Division::default(), three()] {
        let mut cluster = Cluster::divided(1, &division);
        cluster.options = options();
        let mut cluster = cluster.started().await;
        fill(cluster.store(1), Shape(5_000, 4_000), 1, b"").await;
        sleep(7 * SECOND).await;
        let new = cluster.add(true).await.unwrap();
        cluster.kill(1).await;
        let disk = ColdDisk::over(&cluster.disks[0]);
        let member = StoppedMember::read(&(Arc::new(disk.clone()) as Arc<dyn Disk>)).await.unwrap().unwrap();
        assert_eq!(Vec::from_iter(member.peers().iter().map(|it| it.id)), [new]);
        assert!(member.votes_alone());
        let read = disk.read_bytes.load(Ordering::Relaxed);
        assert!(read < 10_000_000, "{read} bytes of 20 MB were read");
    }
}
