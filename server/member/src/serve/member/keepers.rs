//! The storage engine's background loops, called *keepers*. One writes and syncs the log, one reads log
//! entries that are no longer in memory, several serve the reads of lists and watches that miss the page
//! cache, and one flushes memtables, merges tables and reclaims space. The loop that verifies stored data is
//! in `scrubber`.
//!
//! The server and the simulator run the same loops. [`Host`] abstracts the differences.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use engine::Work;
use raft::{Committer, DiskReader, LogReads, Store};
use tokio::sync::Notify;

use super::storage::Host;
use crate::errors::ServeError;
use crate::metrics::disk::DiskMetrics;
use crate::util::clock;

/// Maximum number of bytes that one maintenance step may move.
const STEP_BYTES: u64 = 4 * 1024 * 1024;
/// How long the maintenance loop pauses when it has no work.
const IDLE_PAUSE: Duration = Duration::from_millis(100);
/// How long the maintenance loop pauses after a disk error or a full disk.
const FAILED_PAUSE: Duration = Duration::from_secs(1);
/// Pause of the log writer when the process has no free descriptor.
const STALLED_PAUSE: Duration = Duration::from_millis(20);

/// Wakes an idle background thread, or stops it. A wake-up costs one atomic exchange unless the thread is
/// waiting.
#[derive(Debug, Default)]
pub(super) struct Bell {
    rings: Notify,
    ended: AtomicBool,
}

impl Bell {
    /// Signals that there is work.
    pub(super) fn ring(&self) {
        self.rings.notify_one();
    }

    /// Tells the background loop to finish its pending work and stop.
    pub(super) fn end(&self) {
        self.ended.store(true, Ordering::SeqCst);
        self.ring();
    }

    /// Sleeps for `time`, or until `end` is called. Returns whether `end` was called.
    pub(super) async fn sleep(&self, time: Duration) -> bool {
        // The bell of a keeper that uses `sleep` is rung only by `end`.
        self.has_ended() || tokio::time::timeout(time, self.rung()).await.is_ok()
    }

    fn has_ended(&self) -> bool {
        self.ended.load(Ordering::SeqCst)
    }

    /// Waits for a call to `ring`. Returns at once if there was one since the last wait.
    async fn rung(&self) {
        self.rings.notified().await;
    }

    /// Waits for a call to `ring`, or until `most` has elapsed.
    async fn rung_within(&self, most: Duration) {
        // The caller checks for work after a ring and after a timeout alike.
        let _ = tokio::time::timeout(most, self.rung()).await;
    }
}

/// Sleeps for the simulated disk latency of one step, if there is any.
pub(super) async fn take_time(host: &dyn Host) {
    let time = host.step_time();
    if !time.is_zero() {
        tokio::time::sleep(time).await;
    }
}

/// Writes and syncs the log whenever `bell` rings, until it ends and no write is pending. Retries during a
/// shortage of descriptors.
///
/// # Errors
/// [`ServeError::Storage`]: the log accepts no more writes.
pub(super) async fn keep_log(
    bell: Arc<Bell>,
    committer: Arc<Committer>,
    metrics: Arc<DiskMetrics>,
    host: Arc<dyn Host>,
) -> Result<(), ServeError> {
    let mut stalled_since = None;
    loop {
        // Read before the step, so that a final step covers all writes that were queued before the end.
        let ended = bell.has_ended();
        take_time(&*host).await;
        let began = clock::now();
        metrics.set_writing(stalled_since.or(Some(began)));
        let has_written = match committer.step() {
            Err(error) if !ended && !committer.is_poisoned() => {
                if stalled_since.is_none() {
                    tracing::error!(%error, "failed to open a log file; retrying");
                    stalled_since = Some(began);
                }
                tokio::time::sleep(STALLED_PAUSE).await;
                continue;
            }
            step => step?,
        };
        stalled_since = None;
        metrics.set_writing(None);
        if has_written {
            metrics.synced(began.elapsed());
        } else if ended {
            return Ok(committer.end()?);
        } else {
            bell.rung().await;
        }
    }
}

/// Reads the log for tasks that must not block on the disk, until `bell` ends.
///
/// # Errors
/// None: a read error is returned to the task that requested the read.
pub(super) async fn keep_reads(
    bell: Arc<Bell>,
    mut reads: LogReads,
    host: Arc<dyn Host>,
) -> Result<(), ServeError> {
    loop {
        let read = tokio::select! {
            biased;
            // This bell is rung only by `end`.
            () = bell.rung() => return Ok(()),
            Some(read) = reads.next() => read,
            else => return Ok(()),
        };
        take_time(&*host).await;
        read.run();
    }
}

/// Runs the reads that missed the page cache, until `bell` ends.
pub(super) async fn keep_disk_reads(bell: Arc<Bell>, reader: DiskReader, host: Arc<dyn Host>) {
    loop {
        let read = tokio::select! {
            biased;
            () = bell.rung() => return,
            Some(read) = reader.next() => read,
        };
        take_time(&*host).await;
        // The panic hook has reported a panic. It fails only its request, as it would on a shard.
        drop(catch_unwind(AssertUnwindSafe(read)));
    }
}

/// Runs the engine's maintenance until `bell` ends. Corrupt data is reported once and skipped, and failed
/// writes are retried; other maintenance continues.
///
/// # Errors
/// [`ServeError::Storage`]: the log accepts no more writes.
pub(super) async fn keep_engine(
    bell: Arc<Bell>,
    store: Store,
    metrics: Arc<DiskMetrics>,
    host: Arc<dyn Host>,
) -> Result<(), ServeError> {
    let mut failing = false;
    while !bell.has_ended() {
        take_time(&*host).await;
        let began = clock::now();
        match store.maintain_step(STEP_BYTES) {
            Ok(Work::Idle) => {
                bell.rung_within(IDLE_PAUSE).await;
                continue;
            }
            Ok(Work::Flushed(_)) => metrics.flushed(began.elapsed()),
            Ok(Work::Damaged(_) | Work::More) => {}
            Err(error) => {
                if let Some(poison) = store.engine().log().poisoned() {
                    return Err(poison.into());
                }
                if !failing {
                    tracing::error!(%error, "storage maintenance failed; retrying every second");
                }
                failing = true;
                bell.rung_within(FAILED_PAUSE).await;
                continue;
            }
        }
        failing = false;
        // Leave CPU time for requests.
        let rest = 1.0 / store.upkeep_share() - 1.0;
        bell.rung_within(began.elapsed().mul_f64(rest)).await;
    }
    Ok(())
}
