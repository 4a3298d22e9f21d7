//! Moves the reads that miss the page cache to threads that serve no requests, so that no shard waits for
//! the disk.
//!
//! Work is first attempted on the caches alone. After a [`Miss`] a reader thread either repeats the work, or
//! preloads what it needs for another attempt in place. The owner of the store provides the threads. Until it
//! does, every attempt blocks its caller and succeeds.
//!
//! Each [`ReadKind`] has its own queue, and the threads serve the queues round-robin. So thousands of waiting
//! gets delay a write's read by only a few reads.
//!
//! From Linux 6.12, even an attempt with `RWF_NOWAIT` starts a request to the disk, and blocks if the
//! device's queue is full. So while many misses of one kind wait, further attempts use only the engine's own
//! caches.

use std::future::poll_fn;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Poll;

use engine::{Caches, Engine, Preloaded};
use tokio::sync::{Mutex, Semaphore, mpsc, oneshot};

use crate::types::{Error, Result};

/// Maximum number of jobs that misses of one kind have queued. Further misses wait where a cancelled request
/// leaves nothing behind.
const QUEUED_MAX: usize = 256;
/// Maximum number of unserved page cache misses of one kind; further attempts skip the page cache. Each miss
/// may have started a request to the disk, and a full device queue would block the shard and delay the log.
pub(super) const PROBES_MAX: usize = 32;
const KINDS: usize = 4;

type Job = Box<dyn FnOnce() + Send>;

/// The purpose of a read.
#[derive(Debug, Clone, Copy)]
pub enum ReadKind {
    Get,
    /// A lookup for the evaluation of a write.
    Write,
    /// A lookup for the renewal or expiry of a lease.
    Lease,
    /// A step of a list, a watch, a copy or background work. Their number is bounded by admission control.
    Long,
}

/// The sending end of the queues of blocking disk reads. Cheap to clone.
#[derive(Clone, Default)]
pub struct DiskReads(Arc<OnceLock<[Queue; KINDS]>>);

struct Queue {
    jobs: mpsc::UnboundedSender<Job>,
    /// One permit for each of [`QUEUED_MAX`].
    slots: Arc<Semaphore>,
    /// Number of existing [`Miss`]es that have probed the page cache.
    probes: AtomicUsize,
}

/// An attempt that needs the disk.
pub struct Miss {
    disk: DiskReads,
    kind: ReadKind,
    has_probed: bool,
}

/// The receiving end of the queues of blocking disk reads; see `raft::Store::disk_reader`. Clones share the
/// queues.
#[derive(Debug, Clone)]
pub struct DiskReader(Arc<Mutex<Vec<mpsc::UnboundedReceiver<Job>>>>);

impl DiskReader {
    /// The next job, which blocks on the disk; `None` once the store is dropped. Cancel safe.
    pub async fn next(&self) -> Option<Box<dyn FnOnce() + Send>> {
        let mut queues = self.0.lock().await;
        poll_fn(|context| {
            for _ in 0..KINDS {
                queues.rotate_left(1);
                if let Poll::Ready(job) = queues[0].poll_recv(context) {
                    return Poll::Ready(job);
                }
            }
            Poll::Pending
        })
        .await
    }
}

impl DiskReads {
    /// Creates the queues and returns their receiving end; `None` after the first call.
    pub fn reader(&self) -> Option<DiskReader> {
        let mut receivers = Vec::new();
        let queues = std::array::from_fn(|_| {
            let (jobs, receiver) = mpsc::unbounded_channel();
            receivers.push(receiver);
            Queue { jobs, slots: Arc::new(Semaphore::new(QUEUED_MAX)), probes: AtomicUsize::new(0) }
        });
        self.0.set(queues).ok().map(|()| DiskReader(Arc::new(Mutex::new(receivers))))
    }

    /// Runs `read` on this thread, on the caches and `preloaded` alone. It must have no effect if a read of the
    /// engine fails.
    ///
    /// # Errors
    /// A [`Miss`] if any of its reads needs the disk.
    pub fn attempt<T>(
        &self,
        kind: ReadKind,
        preloaded: Option<&mut Preloaded>,
        read: impl FnOnce() -> T,
    ) -> std::result::Result<T, Miss> {
        let Some(queue) = self.queue(kind) else { return Ok(read()) };
        let has_probed = queue.probes.load(Ordering::Relaxed) < PROBES_MAX;
        engine::unless_cold(if has_probed { Caches::All } else { Caches::Engine }, preloaded, read)
            .ok_or_else(|| {
                queue.probes.fetch_add(usize::from(has_probed), Ordering::Relaxed);
                Miss { disk: self.clone(), kind, has_probed }
            })
    }

    /// Runs a step of a long read on this thread. `None` if it failed because it needs the disk.
    pub fn try_cached<T>(&self, read: impl FnOnce() -> Result<T>) -> Option<Result<T>> {
        if self.0.get().is_some() { engine::cached_only(read) } else { Some(read()) }
    }

    /// Queues a step of a long read for a reader thread, or runs it at once if there is no queue. A queued
    /// step is skipped if the returned receiver has been dropped.
    pub fn start<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        self.enqueue(ReadKind::Long, read)
    }

    /// Runs a step of a long read on a reader thread.
    ///
    /// # Errors
    /// Those of `read`; [`Error::Stopped`] if the readers have ended.
    pub async fn run<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.start(read).await.unwrap_or(Err(Error::Stopped))
    }

    /// Tries `read` on this thread, from the caches only. If it needs the disk, drops `turn` and reruns it on
    /// a reader thread.
    ///
    /// # Errors
    /// As [`DiskReads::run`].
    pub async fn step<T: Send + 'static>(
        &self,
        turn: impl Send,
        read: impl Fn() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        if let Some(result) = self.try_cached(&read) {
            return result;
        }
        drop(turn);
        self.run(read).await
    }

    /// As [`DiskReads::step`], for a step that must stay on this thread. It is repeated after each miss, so it
    /// should need few reads. It must read no log entries.
    ///
    /// # Errors
    /// As [`DiskReads::run`].
    pub async fn step_in_place<T>(
        &self,
        engine: &Engine,
        turn: impl Send,
        mut read: impl FnMut() -> Result<T>,
    ) -> Result<T> {
        let (mut preloaded, mut turn) = (engine.preloaded(), Some(turn));
        loop {
            let miss = match self.attempt(ReadKind::Long, Some(&mut preloaded), &mut read) {
                Ok(result) => return result,
                Err(miss) => miss,
            };
            drop(turn.take());
            preloaded = miss.preload(preloaded, || ()).await?;
        }
    }

    /// Whether a lookup for a write or a lease is queued or running, even if its request was cancelled.
    pub fn delays_writes(&self) -> bool {
        let is_busy = |queue: &Queue| queue.slots.available_permits() < QUEUED_MAX;
        [ReadKind::Write, ReadKind::Lease].into_iter().filter_map(|kind| self.queue(kind)).any(is_busy)
    }

    fn queue(&self, kind: ReadKind) -> Option<&Queue> {
        self.0.get().map(|queues| &queues[kind as usize])
    }

    fn enqueue<T: Send + 'static>(
        &self,
        kind: ReadKind,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (sender, result) = oneshot::channel();
        let job = move || {
            if !sender.is_closed() {
                drop(sender.send(read()));
            }
        };
        match self.queue(kind) {
            // If the readers have ended, the receiver reports it.
            Some(queue) => drop(queue.jobs.send(Box::new(job))),
            None => job(),
        }
        result
    }
}

impl Miss {
    /// Runs `read` on a reader thread. Dropping the future cancels it, unless it has started.
    ///
    /// # Errors
    /// Those of `read`; [`Error::Stopped`] if the readers have ended.
    pub async fn run<T: Send + 'static>(
        self,
        read: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let slot = Arc::clone(&self.queue().slots).acquire_owned().await;
        let result = self.disk.enqueue(self.kind, move || {
            let _slot = slot;
            read()
        });
        result.await.unwrap_or(Err(Error::Stopped))
    }

    /// Has a reader thread extend `preloaded` for the next attempt; see [`Preloaded::load`].
    ///
    /// # Errors
    /// [`Error::Stopped`] if the readers have ended.
    pub async fn preload(
        self,
        mut preloaded: Preloaded,
        dry_run: impl FnOnce() + Send + 'static,
    ) -> Result<Preloaded> {
        self.run(move || {
            preloaded.load(dry_run);
            Ok(preloaded)
        })
        .await
    }

    fn queue(&self) -> &Queue {
        self.disk.queue(self.kind).expect("without queues, no attempt misses")
    }
}

impl Drop for Miss {
    fn drop(&mut self) {
        self.queue().probes.fetch_sub(usize::from(self.has_probed), Ordering::Relaxed);
    }
}
