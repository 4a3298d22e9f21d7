//! A store on a memory disk, its log written by a task.

pub(crate) mod auth;
pub(crate) mod cluster;
pub(crate) mod cold_disk;
pub(crate) mod division;
pub(crate) mod logs;
pub(crate) mod network;

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use engine::disk::{Disk, MemoryDisk};
use engine::log::LogOptions;
use engine::{Engine, Options};
use raft::request::{
    Compare, CompareResult, CompareTarget, DeleteRange, KeyValue, LeaseGrant, Member, Put, Range, Txn, TxnOp,
};
use raft::{Committer, LogReads, Spawner, Store, StoreConfig, WatchAnswer, WatchCreate, WatchStream};
use tokio::sync::{Notify, watch};

pub(crate) fn config() -> StoreConfig {
    let member = Member { id: 7, name: "m".to_owned(), ..Member::default() };
    StoreConfig { wall_clock: || 1_000_000, ..StoreConfig::alone(9, member) }
}

/// Small segments and memtables, so that short tests seal, flush and merge.
pub(crate) fn small() -> Options {
    let log = LogOptions {
        segment_bytes: 64 * 1024,
        tail_bytes: 32 * 1024,
        reserve_bytes: 64 * 1024,
        ..LogOptions::default()
    };
    Options {
        log,
        memtable_bytes_max: 16 * 1024,
        log_bytes_max_since_flush: 128 * 1024,
        ..Options::default()
    }
}

pub(crate) struct Server {
    pub(crate) store: Store,
    /// Whether the disk gives what is no longer in memory, and how often it did.
    pub(crate) disk_reads: watch::Sender<bool>,
    pub(crate) reads: Arc<AtomicU64>,
    /// Whether the log is written.
    pub(crate) syncs: watch::Sender<bool>,
    pub(crate) sync_time: watch::Sender<Duration>,
    /// Whether flushes and merges go on.
    pub(crate) upkeep: watch::Sender<bool>,
    committer: Arc<std::sync::OnceLock<Arc<Committer>>>,
    tasks: Vec<tokio::task::JoinHandle<()>>,
}

/// Stops a member that was not killed. Otherwise the clusters of a test's earlier cases would keep sending
/// heartbeats, which costs more CPU time than the cases do.
impl Drop for Server {
    fn drop(&mut self) {
        if !self.tasks.is_empty()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            self.tasks.iter().for_each(tokio::task::JoinHandle::abort);
            let store = self.store.clone();
            runtime.spawn(async move { store.shutdown().await });
        }
    }
}

impl Server {
    pub(crate) async fn open(disk: &MemoryDisk) -> Server {
        Server::open_with(disk, small(), config()).await
    }

    /// Opens a store on a new disk.
    pub(crate) async fn configured(config: StoreConfig) -> Server {
        Server::open_with(&MemoryDisk::new(), small(), config).await
    }

    pub(crate) async fn open_with(disk: &MemoryDisk, options: Options, config: StoreConfig) -> Server {
        let server = Server::begin(disk, options, config).await;
        server.store.joined().await.expect("it serves");
        server
    }

    /// Opens a store without waiting until it serves.
    pub(crate) async fn begin(disk: &MemoryDisk, options: Options, config: StoreConfig) -> Server {
        Server::begin_on(disk, options, config, Vec::new()).await
    }

    /// The same, with shards for the groups other than home.
    pub(crate) async fn begin_on(
        disk: &(impl Disk + Clone),
        options: Options,
        config: StoreConfig,
        spawners: Vec<Spawner>,
    ) -> Server {
        let opened = Engine::open(Arc::new(disk.clone()), options).expect("the engine opens");
        let work = Arc::new(Notify::new());
        let wake = Arc::clone(&work);
        let (sender, mut committers) = tokio::sync::mpsc::unbounded_channel::<Arc<Committer>>();
        let mut tasks = Vec::new();
        let committer = Arc::new(std::sync::OnceLock::new());
        let shared = Arc::clone(&committer);
        let (syncs, mut may_sync) = watch::channel(true);
        let (sync_time, delay) = watch::channel(Duration::ZERO);
        let (synced, mut has_synced) = watch::channel(());
        tasks.push(tokio::spawn(async move {
            let committer = committers.recv().await.expect("a committer");
            let committer = shared.get_or_init(|| committer);
            while may_sync.wait_for(|may_sync| *may_sync).await.is_ok() {
                let delay = *delay.borrow();
                if !delay.is_zero() {
                    tokio::time::sleep(delay).await;
                }
                while committer.step().expect("the disk works") {
                    synced.send_replace(());
                }
                work.notified().await;
            }
        }));
        let disk_reads = watch::Sender::new(true);
        let reads = Arc::new(AtomicU64::new(0));
        let (mut reading, counted) = (disk_reads.subscribe(), Arc::clone(&reads));
        let keep = |committer, mut asked: LogReads| {
            sender.send(committer).expect("a task waits for it");
            tasks.push(tokio::spawn(async move {
                while let Some(read) = asked.next().await {
                    reading.wait_for(|reading| *reading).await.expect("it is held as long as the store");
                    read.run();
                    counted.fetch_add(1, Ordering::Relaxed);
                }
            }));
        };
        let opening = Store::open(opened, config, spawners, Arc::new(move || wake.notify_one()), keep);
        let store = opening.await.expect("the store opens");
        let maintained = store.clone();
        let (upkeep, mut goes_on) = watch::channel(true);
        tasks.push(tokio::spawn(async move {
            while goes_on.wait_for(|goes_on| *goes_on).await.is_ok() {
                match maintained.maintain_step(64 * 1024) {
                    // The server's pause, but a write ends it: small memtables fill quickly.
                    Ok(engine::Work::Idle) => {
                        _ = tokio::time::timeout(Duration::from_millis(95), has_synced.changed()).await
                    }
                    // Tried again, as the server does.
                    Ok(_) | Err(engine::Error::Full(_)) => {}
                    Err(error) => panic!("the disk works: {error}"),
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }));
        Server { store, disk_reads, reads, syncs, sync_time, upkeep, committer, tasks }
    }

    /// Writes and syncs the log once, while `syncs` is off.
    pub(crate) fn sync_once(&self) {
        self.committer.get().expect("the store is open").step().expect("the disk works");
    }

    /// Ends the process at once: nothing more is written, unless a vote is being saved.
    pub(crate) async fn kill(mut self) {
        for task in self.tasks.drain(..) {
            task.abort();
        }
        let mut shutdown = self.store.shutdown();
        // A raft group that is saving its vote stops only after that sync.
        while tokio::time::timeout(Duration::from_secs(10), &mut shutdown).await.is_err() {
            self.sync_once();
        }
    }

    pub(crate) async fn put(&self, key: &str, value: &str) -> i64 {
        self.store.put(put(key, value)).await.expect("put").revision
    }

    /// Puts `value` under each of `keys` in turn.
    pub(crate) async fn fill(&self, keys: impl IntoIterator<Item = impl AsRef<str>>, value: &str) {
        for key in keys {
            self.put(key.as_ref(), value).await;
        }
    }

    /// Puts the numbers below `end` under `key` in turn.
    pub(crate) async fn count_up(&self, key: &str, end: u32) {
        for number in 0..end {
            self.put(key, &number.to_string()).await;
        }
    }

    /// Puts `value` under each of `keys` in turn, attached to `lease`.
    pub(crate) async fn attach(
        &self,
        keys: impl IntoIterator<Item = impl AsRef<str>>,
        value: &str,
        lease: i64,
    ) {
        for key in keys {
            self.store.put(Put { lease, ..put(key.as_ref(), value) }).await.expect("attached");
        }
    }

    pub(crate) async fn delete(&self, key: &str) -> i64 {
        self.store.delete_range(delete(key, "")).await.expect("delete").revision
    }

    pub(crate) async fn get(&self, key: &str, revision: i64) -> Option<KeyValue> {
        let request = Range { key: bytes(key), revision, ..Range::default() };
        self.store.range(request).await.expect("range").answer.kvs.pop()
    }

    pub(crate) async fn grant(&self, id: i64, ttl_seconds: i64) -> i64 {
        self.store.lease_grant(LeaseGrant { id, ttl_seconds }).await.expect("grant").answer.id
    }

    pub(crate) async fn set_policy(&self, json: serde_json::Value) {
        self.store.set_policy(&policy(json)).await.expect("the policy is set");
    }
}

pub(crate) fn policy(json: serde_json::Value) -> raft::policy::Policy {
    serde_json::from_value(json).expect("a policy")
}

pub(crate) fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

pub(crate) fn put(key: &str, value: &str) -> Put {
    Put { key: bytes(key), value: bytes(value), ..Put::default() }
}

pub(crate) fn delete(key: &str, end: &str) -> DeleteRange {
    DeleteRange { key: bytes(key), range_end: bytes(end), prev_kv: false }
}

pub(crate) fn range(key: &str, end: &str) -> Range {
    Range { key: bytes(key), range_end: bytes(end), ..Range::default() }
}

pub(crate) fn watch(key: &str, end: &str, start_revision: i64) -> WatchCreate {
    WatchCreate { key: bytes(key), range_end: bytes(end), start_revision, ..WatchCreate::default() }
}

pub(crate) fn compare(key: &str, result: CompareResult, target: CompareTarget) -> Compare {
    Compare { key: bytes(key), range_end: Bytes::new(), result, target }
}

pub(crate) fn txn(compare: Vec<Compare>, success: Vec<TxnOp>, failure: Vec<TxnOp>) -> Txn {
    Txn { compare, success, failure }
}

/// A transaction that puts `value` under each of `keys`.
pub(crate) fn puts(keys: impl IntoIterator<Item = impl AsRef<str>>, value: &str) -> Txn {
    txn(vec![], keys.into_iter().map(|key| TxnOp::Put(put(key.as_ref(), value))).collect(), vec![])
}

/// The files of `disk` that contain `pattern`, each with the offset of its first occurrence.
pub(crate) fn files_with(disk: &MemoryDisk, pattern: impl AsRef<[u8]>) -> Vec<(String, u64)> {
    let find = |name: String| {
        let at = memchr::memmem::find(&disk.file_bytes(&name).expect("it is listed"), pattern.as_ref())?;
        Some((name, at as u64))
    };
    disk.list().expect("names").into_iter().filter_map(find).collect()
}

/// Restores `revision` of an archive onto a new disk, for a single member.
pub(crate) fn restored(archive: &raft::Archive, revision: i64) -> MemoryDisk {
    let disk = MemoryDisk::new();
    let target = (Arc::new(disk.clone()) as Arc<dyn Disk>, small(), config().identity);
    archive.restore(revision, Default::default(), target, &mut || ()).expect("it is restored");
    disk
}

/// Calls `read` every `pause_ms` until its result `is_wanted`, and returns that. Panics with the last result
/// once the pauses add up to `limit_seconds`.
pub(crate) async fn poll<T: Debug>(
    limit_seconds: u64,
    pause_ms: u64,
    read: impl AsyncFn() -> T,
    is_wanted: impl Fn(&T) -> bool,
) -> T {
    let mut pauses_left = limit_seconds * 1000 / pause_ms;
    loop {
        let found = read().await;
        if is_wanted(&found) {
            return found;
        }
        assert!(pauses_left > 0, "after {limit_seconds} s: {found:?}");
        pauses_left -= 1;
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
    }
}

/// Checks `holds` every `pause` until it is false; panics after a minute.
pub(crate) async fn wait_while(pause: Duration, holds: impl Fn() -> bool) {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
    while holds() {
        assert!(tokio::time::Instant::now() < deadline, "the condition still holds after a minute");
        tokio::time::sleep(pause).await;
    }
}

/// Waits until `holds`; panics after a minute.
pub(crate) async fn eventually(what: &str, holds: impl Fn() -> bool) {
    let waiting = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), waiting).await.expect(what);
}

/// A new stream with one watch, whose creation has been confirmed.
pub(crate) async fn watching(store: &Store, create: WatchCreate) -> WatchStream {
    let mut stream = store.watch_stream();
    stream.create(create);
    assert!(next(&mut stream).await.created);
    stream
}

/// The next answer of a stream; there must be one within a second.
pub(crate) async fn next(stream: &mut WatchStream) -> WatchAnswer {
    tokio::time::timeout(Duration::from_secs(1), stream.next())
        .await
        .expect("an answer within a second")
        .expect("history")
}

/// Asserts that a stream has nothing to say for a while.
pub(crate) async fn silent(stream: &mut WatchStream) {
    let answer = tokio::time::timeout(Duration::from_millis(300), stream.next()).await;
    assert!(answer.is_err(), "an answer nobody expected: {answer:?}");
}

/// The events of an answer as short text: `put key=value@revision` or `del key@revision`.
pub(crate) fn events(answer: &WatchAnswer) -> Vec<String> {
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let event = |event: raft::Event| {
        let (key, revision) = (text(&event.kv.key), event.kv.mod_revision);
        if event.delete {
            format!("del {key}@{revision}")
        } else {
            format!("put {key}={}@{revision}", text(&event.kv.value))
        }
    };
    answer.events.iter().map(event).collect()
}
