//! Measures the data directory for the metrics and the status page. A stalled disk must not block those, so it uses another thread.

use std::sync::Arc;
use std::time::Duration;

use engine::disk::Disk;
use prometheus::IntGauge;

const INTERVAL: Duration = Duration::from_secs(2);

/// Updates `gauge` until the runtime ends. After an error it keeps its last value.
#[expect(clippy::disallowed_methods, reason = "a thread of the real process; no simulation runs this")]
pub(super) async fn keep_measuring(disk: Arc<dyn Disk>, gauge: IntGauge) {
    let mut was_failing = false;
    loop {
        let disk = Arc::clone(&disk);
        let Ok(measured) = tokio::task::spawn_blocking(move || disk.used_bytes()).await else { return };
        match &measured {
            Ok(bytes) => gauge.set(bytes.cast_signed()),
            Err(error) if !was_failing => tracing::warn!(%error, "failed to measure the data directory"),
            Err(_) => {}
        }
        was_failing = measured.is_err();
        tokio::time::sleep(INTERVAL).await;
    }
}
