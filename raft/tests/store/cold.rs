//! Long reads that miss the page cache wait for the disk readers, take few reads, and return what warm ones
//! do.

use std::cell::Cell;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use raft::request::{Put, Range, SortOrder};
use raft::{Budget, DiskReader, Error, StoreConfig, WatchCreate};
use rand::rngs::SmallRng;
use rand::{RngCore as _, SeedableRng as _};

use crate::harness::cold_disk::ColdDisk;
use crate::harness::{Server, config, files_with, next, range, silent, small, watch, watching};
use crate::read::{open, read};

const KEYS: u64 = 600;

struct Cold {
    server: Server,
    disk: ColdDisk,
    reader: DiskReader,
    /// The reader's jobs that `serve` has run.
    jobs: Cell<u64>,
}

/// The key's value: inline, compressible or random.
fn value(key: u64) -> Bytes {
    let mut value = vec![0; if key.is_multiple_of(10) { 8 } else { 2_000 }];
    SmallRng::seed_from_u64(key).fill_bytes(if key % 10 == 1 { &mut value[..8] } else { &mut value });
    value.into()
}

fn all() -> Range {
    range("k", "l")
}

impl Cold {
    /// Starts a store whose keys were written in scattered order, and stops its maintenance.
    async fn new(budget_bytes: usize) -> Cold {
        let (disk, mut options) = (ColdDisk::default(), small());
        (options.log.segment_bytes, options.block_cache_bytes) = (1 << 20, 0);
        let config = StoreConfig { answers: Budget::new(budget_bytes), ..config() };
        let server = Server::begin_on(&disk, options, config, Vec::new()).await;
        server.store.joined().await.expect("it serves");
        for key in (0..KEYS).map(|n| n * 247 % KEYS) {
            let put = Put { key: format!("k{key:03}").into(), value: value(key), ..Put::default() };
            server.store.put(put).await.expect("put");
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        server.upkeep.send_replace(false);
        let reader = server.store.disk_reader().expect("the first call");
        Cold { server, disk, reader, jobs: Cell::new(0) }
    }

    fn take_reads(&self) -> u64 {
        self.disk.reads.swap(0, Ordering::Relaxed)
    }

    /// Serves a range in chunks, and returns its values.
    async fn list(&self, range: Range) -> (Vec<Bytes>, u64, u64) {
        let request = async { read(open(&self.server, range).await, 20_000).await.0.kvs };
        self.serve(async { request.await.into_iter().map(|pair| pair.value).collect() }).await
    }

    /// Runs a request and the reader's jobs. Returns its output, the jobs' reads, and its own blocking reads.
    async fn serve<T>(&self, request: impl Future<Output = T>) -> (T, u64, u64) {
        self.take_reads();
        let (mut request, mut of_jobs, mut own) = (pin!(request), 0, 0);
        loop {
            tokio::select! {
                biased;
                output = &mut request => return (output, of_jobs, own + self.take_reads()),
                Some(job) = self.reader.next() => {
                    own += self.take_reads();
                    job();
                    self.jobs.set(self.jobs.get() + 1);
                    of_jobs += self.take_reads();
                }
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_list_never_blocks_and_reads_ahead_as_far_as_its_budget_allows() {
    for (budget_bytes, want_reads) in [(256 << 20, 3..KEYS / 20), (1 << 20, KEYS / 10..KEYS)] {
        let cold = Cold::new(budget_bytes).await;
        let (values, reads, _) = cold.list(all()).await;
        assert!(values.into_iter().eq((0..KEYS).map(value)));
        assert!(want_reads.contains(&reads), "{reads} reads with a budget of {budget_bytes}");
        for request in [
            all(),
            Range { limit: 100, ..all() },
            Range { revision: 300, sort_order: SortOrder::Descend, ..all() },
            Range { keys_only: true, ..all() },
            Range { min_mod_revision: 500, limit: 50, ..all() },
            Range { max_mod_revision: 1, ..all() },
        ] {
            let compare = async {
                let whole = cold.server.store.range(request.clone()).await.expect("range").answer;
                let pieces = open(&cold.server, request.clone()).await;
                assert_eq!(pieces.measure(|_| 1).await, Ok((whole.kvs.len() as u64, whole.more)));
                assert!(read(pieces, 20_000).await.0 == whole, "{request:?}");
            };
            let ((), reads, blocking) = cold.serve(compare).await;
            assert!(reads > 0 && blocking == 0, "{reads} and {blocking} reads for {request:?}");
        }
        assert!(cold.server.store.engine().take_damages().is_empty(), "a miss is no corruption");
    }
}

#[tokio::test(start_paused = true)]
async fn a_list_of_a_small_prefix_reads_little_more_than_its_size() {
    let cold = Cold::new(256 << 20).await;
    let before = cold.disk.read_bytes.load(Ordering::Relaxed);
    let (values, ..) = cold.list(range("k10", "k11")).await;
    let size: usize = values.iter().map(Bytes::len).sum();
    assert!(values.into_iter().eq((100..110).map(value)));
    let read_bytes = cold.disk.read_bytes.load(Ordering::Relaxed) - before;
    assert!(read_bytes <= 16 * size as u64, "{read_bytes} bytes read for {size}");
}

#[tokio::test(start_paused = true)]
async fn the_last_page_of_a_large_list_reads_as_its_first_does() {
    let cold = Cold::new(256 << 20).await;
    let read_bytes = async |key, range_end| {
        let before = cold.disk.read_bytes.load(Ordering::Relaxed);
        cold.list(range(key, range_end)).await;
        cold.disk.read_bytes.load(Ordering::Relaxed) - before
    };
    let (last_page, small_range) = (read_bytes("k595", "l").await, read_bytes("k585", "k590").await);
    let limit = 16 * 5 * 2_000;
    assert!(last_page > limit && small_range <= limit, "{last_page} and {small_range} bytes");
}

#[tokio::test(start_paused = true)]
async fn a_list_has_several_reads_in_flight_and_cancels_them() {
    let cold = Cold::new(256 << 20).await;
    let (mut pieces, ..) = cold.serve(open(&cold.server, all())).await;
    let three_reads = async {
        cold.reader.next().await.expect("the index is read first")();
        [cold.reader.next().await, cold.reader.next().await, cold.reader.next().await]
    };
    let jobs = tokio::select! {
        _ = pieces.next(20_000) => panic!("no value was read"),
        jobs = tokio::time::timeout(Duration::from_secs(1), three_reads) => jobs.expect("queued at once"),
    };
    cold.server.put("heartbeat", "1").await;
    cold.take_reads();
    jobs.into_iter().flatten().for_each(|job| job());
    assert_eq!(cold.take_reads(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_list_reports_a_corrupt_value() {
    let (cold, wanted) = (Cold::new(256 << 20).await, value(247));
    for (name, offset) in files_with(&cold.disk.memory, &wanted[..16]) {
        cold.disk.memory.flip_bit(&name, offset, 0);
    }
    let (piece, ..) = cold.serve(async { open(&cold.server, all()).await.next(usize::MAX).await }).await;
    assert!(matches!(piece, Err(Error::Storage(text)) if text.contains("corrupt")));
    assert!(!cold.server.store.engine().take_damages().is_empty(), "it is reported for repair");
}

#[tokio::test(start_paused = true)]
async fn a_watch_waits_for_history_and_previous_values_without_blocking() {
    let cold = Cold::new(256 << 20).await;
    for (key, start_revision) in [(247, 2), (494, 0)] {
        let name = format!("k{key}");
        let create = WatchCreate { prev_kv: true, ..watch(&name, "", start_revision) };
        let mut stream = watching(&cold.server.store, create).await;
        if start_revision == 0 {
            cold.serve(cold.server.put(&name, "new")).await;
        }
        cold.take_reads();
        silent(&mut stream).await;
        assert_eq!(cold.take_reads(), 0, "from revision {start_revision}");
        let event = cold.serve(next(&mut stream)).await.0.events.iter().next().expect("an event");
        assert_eq!(event.prev_kv.unwrap_or(event.kv).value, value(key));
    }
}

#[tokio::test(start_paused = true)]
async fn a_mostly_cached_list_reads_extents_only_for_its_misses() {
    let (cold, mut reads) = (Cold::new(1 << 20).await, Vec::new());
    for hits_per_miss in [0, 100] {
        cold.disk.hits_per_miss.store(hits_per_miss, Ordering::Relaxed);
        let (values, of_jobs, blocking) = cold.list(all()).await;
        assert!(values.into_iter().eq((0..KEYS).map(value)));
        assert!(of_jobs > 0 && blocking == 0, "{of_jobs} and {blocking} reads");
        reads.push(of_jobs);
    }
    assert!(reads[1] * 3 < reads[0], "{reads:?}");
}

#[tokio::test(start_paused = true)]
async fn one_prefetch_of_previous_values_serves_many_responses() {
    let cold = Cold::new(256 << 20).await;
    let mut stream = watching(&cold.server.store, WatchCreate { prev_kv: true, ..watch("k", "l", 0) }).await;
    for key in 0..KEYS {
        cold.serve(cold.server.put(&format!("k{key:03}"), "new")).await;
    }
    let (mut previous, mut waits) = (Vec::new(), 0);
    while previous.len() < KEYS as usize {
        let (response, of_jobs, _) = cold.serve(next(&mut stream)).await;
        waits += u32::from(of_jobs > 0);
        previous.extend(response.events.iter().map(|event| event.prev_kv.expect("it existed").value));
    }
    assert!(previous.into_iter().eq((0..KEYS).map(value)));
    assert!((1..=3).contains(&waits), "{waits} responses waited for the disk readers");
}

#[tokio::test(start_paused = true)]
async fn a_lagging_watcher_prefetches_across_pieces_of_history() {
    const EVENTS: u64 = 24;
    // The history itself misses the cache too, so the replay without previous values is the baseline.
    let mut jobs = Vec::new();
    for prev_kv in [false, true] {
        let cold = Cold::new(256 << 20).await;
        for key in 0..EVENTS {
            cold.serve(cold.server.put(&format!("k{key:03}"), "new")).await;
            // This value fills one chunk of the history.
            cold.serve(cold.server.put("other", &"x".repeat(300_000))).await;
        }
        cold.jobs.set(0);
        let (mut stream, Range { key, range_end, .. }) = (cold.server.store.watch_stream(), all());
        let start_revision = KEYS.cast_signed() + 2;
        stream.create(WatchCreate { key, range_end, start_revision, prev_kv, ..WatchCreate::default() });
        let mut previous = Vec::new();
        while previous.len() < EVENTS as usize {
            let (response, ..) = cold.serve(next(&mut stream)).await;
            previous.extend(response.events.iter().map(|event| event.prev_kv.map(|pair| pair.value)));
        }
        assert!(previous.into_iter().eq((0..EVENTS).map(|key| prev_kv.then(|| value(key)))));
        jobs.push(cold.jobs.get());
    }
    assert!((jobs[0] + 1..=jobs[0] + EVENTS / 4).contains(&jobs[1]), "jobs without and with: {jobs:?}");
}
