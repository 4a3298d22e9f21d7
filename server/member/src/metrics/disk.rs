//! Disk metrics, chiefly the latency of log syncs and flushes.
//!
//! etcd's two alerts for a slow disk use these histograms. Its "backend commit" makes keys and values durable
//! in the database. Here the values are durable with their log frame, and the index with a memtable flush, so
//! that histogram has both.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use prometheus::{Histogram, IntCounter, IntGauge, Registry};

use super::{counter, doubling, gauge, histogram};
use crate::health::thresholds::SLOW_SYNC;

/// Disk metrics, updated by the log and maintenance threads.
#[derive(Debug)]
pub(crate) struct DiskMetrics {
    wal_fsync: Histogram,
    backend_commit: Histogram,
    /// Number of syncs that took longer than [`SLOW_SYNC`].
    pub(super) slow_syncs: AtomicU64,
    /// Corruptions that the scrub found.
    pub(crate) damages: IntCounter,
    /// Size of the data directory, as last measured.
    pub(crate) directory_bytes: IntGauge,
    pub(crate) diverged_bytes: IntGauge,
    /// When the log write in progress started.
    writing_since: Mutex<Option<Instant>>,
}

impl DiskMetrics {
    pub(super) fn new(registry: &Registry) -> Self {
        DiskMetrics {
            wal_fsync: histogram(
                registry,
                "etcd_disk_wal_fsync_duration_seconds",
                "The latency distributions of fsync called by WAL.",
                buckets(),
            ),
            backend_commit: histogram(
                registry,
                "etcd_disk_backend_commit_duration_seconds",
                "The latency distributions of commit called by backend.",
                buckets(),
            ),
            damages: counter(
                registry,
                "keelson_scrub_damages_total",
                "Total number of corrupt locations found by the scrub. The log names the file and offset of each.",
            ),
            directory_bytes: gauge(
                registry,
                "keelson_data_directory_bytes",
                "Size of all files in the data directory in bytes, with reserved space, spare segments and retained log. Measured every 2 s.",
            ),
            diverged_bytes: gauge(
                registry,
                "keelson_diverged_bytes",
                "Size in bytes of the files that this member kept when it diverged from its cluster. They may hold acknowledged writes that the cluster has lost.",
            ),
            slow_syncs: AtomicU64::new(0),
            writing_since: Mutex::default(),
        }
    }

    /// Records the start time of a log write, or its end with `None`.
    pub(crate) fn set_writing(&self, since: Option<Instant>) {
        *self.writing_since.lock() = since;
    }

    /// How long the log write in progress has taken so far; zero if there is none.
    #[must_use]
    pub(crate) fn waits_for(&self) -> Duration {
        self.writing_since.lock().map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Records how long a log frame took to write and sync.
    pub(crate) fn synced(&self, time: Duration) {
        let seconds = time.as_secs_f64();
        self.wal_fsync.observe(seconds);
        self.backend_commit.observe(seconds);
        if time > SLOW_SYNC {
            self.slow_syncs.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// The histogram of log write and sync times.
    pub(crate) fn sync_durations(&self) -> &Histogram {
        &self.wal_fsync
    }

    /// Records the duration of a step that flushed a memtable.
    pub(crate) fn flushed(&self, time: Duration) {
        self.backend_commit.observe(time.as_secs_f64());
    }
}

/// etcd's buckets: 1 ms to 8.192 s, each twice the one before.
fn buckets() -> Vec<f64> {
    doubling(0.001).take(14).collect()
}
