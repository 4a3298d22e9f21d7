//! Logs the progress of a rebuild's long steps, with the time left.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// Time between two log lines.
const INTERVAL: Duration = Duration::from_secs(10);

/// Runs `work`, which adds the bytes that it processes to `counter`, and logs `message` with its progress.
/// `total_bytes` is an estimate; `None` if there is none.
pub(super) async fn logging<T>(
    message: &str,
    counter: &AtomicU64,
    total_bytes: Option<u64>,
    work: impl Future<Output = T>,
) -> T {
    let (begun, before) = (Instant::now(), counter.load(Ordering::Relaxed));
    let log = || async {
        let bytes = counter.load(Ordering::Relaxed) - before;
        let total_bytes = total_bytes.map(|total| total.max(bytes));
        let bytes_per_second = bytes / begun.elapsed().as_secs().max(1);
        let seconds_left = total_bytes.and_then(|total| (total - bytes).checked_div(bytes_per_second));
        tracing::info!(bytes, total_bytes, bytes_per_second, seconds_left, "{message}");
    };
    super::beside(work, INTERVAL, log).await
}
