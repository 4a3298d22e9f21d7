//! Periodically checks that the store's files are in place, and measures the size of the data directory for the
//! metrics and the status page. A stalled disk must not block a shard, so both use another thread.

use std::sync::Arc;
use std::time::Duration;

use engine::disk::Disk;
use raft::Store;

use crate::metrics::disk::DiskMetrics;
use crate::util::flag::Flag;

const INTERVAL: Duration = Duration::from_secs(2);
const FILES_INTERVAL: Duration = Duration::from_secs(1);

/// Runs [`Store::check_files`] until `stopping` is raised.
#[expect(clippy::disallowed_methods, reason = "a thread of the real process; no simulation runs this")]
pub(super) async fn keep_checking_files(store: Store, mut stopping: Flag) {
    let mut was_failing = false;
    while tokio::time::timeout(FILES_INTERVAL, stopping.raised()).await.is_err() {
        let store = store.clone();
        let Ok(checked) = tokio::task::spawn_blocking(move || store.check_files()).await else { return };
        if let (Err(error), false) = (&checked, was_failing) {
            tracing::warn!(%error, "failed to check the files of the data directory");
        }
        was_failing = checked.is_err();
    }
}

/// Periodically measures the data directory and updates its size gauges, until the runtime ends. After an
/// error the gauges keep their last values.
#[expect(clippy::disallowed_methods, reason = "a thread of the real process; no simulation runs this")]
pub(super) async fn keep_measuring(disk: Arc<dyn Disk>, metrics: Arc<DiskMetrics>) {
    let mut was_failing = false;
    loop {
        let disk = Arc::clone(&disk);
        let measure =
            move || std::io::Result::Ok((disk.used_bytes()?, raft::diverged_store(&disk).used_bytes()?));
        let Ok(measured) = tokio::task::spawn_blocking(measure).await else { return };
        match &measured {
            Ok((all, diverged)) => {
                metrics.directory_bytes.set(all.cast_signed());
                metrics.diverged_bytes.set(diverged.cast_signed());
            }
            Err(error) if !was_failing => tracing::warn!(%error, "failed to measure the data directory"),
            Err(_) => {}
        }
        was_failing = measured.is_err();
        tokio::time::sleep(INTERVAL).await;
    }
}
