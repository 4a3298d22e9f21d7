//! The scrubber: periodically verifies all stored data at a limited rate, to detect corruption before the
//! data is needed.

use std::sync::Arc;
use std::time::Duration;

use raft::Store;

use super::keepers::{Bell, take_time};
use super::storage::Host;
use crate::metrics::disk::DiskMetrics;
use crate::util::clock;

/// Bytes read in one step.
const STEP_BYTES: u64 = 1 << 20;
/// Minimum and maximum scrub rate, bytes per second. The minimum keeps a small store's round from lasting
/// days; the maximum leaves disk bandwidth for other work.
const RATES: (f64, f64) = (1048576.0, 16_777_216.0);
/// Delay of the first round after the start, unless the interval is shorter.
const FIRST_AFTER: Duration = Duration::from_secs(3600);

/// Verifies the whole store once per `every`, until `bell` ends; zero disables it. Corruption is logged and
/// counted.
pub(super) async fn keep_scrubbed(
    bell: Arc<Bell>,
    store: Store,
    every: Duration,
    metrics: Arc<DiskMetrics>,
    host: Arc<dyn Host>,
) {
    let mut pause = every.min(FIRST_AFTER);
    while !every.is_zero() && !bell.sleep(pause).await {
        let began = clock::now();
        round(&bell, &store, every, &metrics, &*host).await;
        pause = every.saturating_sub(began.elapsed());
    }
}

async fn round(bell: &Bell, store: &Store, every: Duration, metrics: &DiskMetrics, host: &dyn Host) {
    let (engine, began) = (store.engine(), clock::now());
    #[allow(clippy::cast_precision_loss, reason = "a rate need not be exact")]
    let rate = (4.0 * engine.db_size_bytes() as f64 / every.as_secs_f64()).clamp(RATES.0, RATES.1);
    let (mut bytes, mut damages) = (0, 0);
    loop {
        take_time(host).await;
        let mut step = match engine.scrub_step(STEP_BYTES) {
            Ok(step) => step,
            Err(error @ engine::Error::Io { .. }) => {
                tracing::warn!(%error, "scrub failed to read a file");
                if bell.sleep(Duration::from_secs(1)).await { return } else { continue }
            }
            Err(error) => {
                tracing::error!(%error, "scrub failed");
                return;
            }
        };
        bytes += step.bytes;
        if step.round_ended {
            step.damages.extend(store.scrub_member_files());
        }
        for damage in &step.damages {
            damages += 1;
            metrics.damages.inc();
            let found = if damage.is_io_error() { "unreadable data" } else { "data corruption" };
            tracing::error!(%damage, "scrub detected {found}");
            store.heal(damage);
        }
        if step.round_ended {
            let seconds = began.elapsed().as_secs();
            tracing::info!(bytes, damages, seconds, "scrub completed");
            return;
        }
        #[allow(clippy::cast_precision_loss, reason = "as above")]
        if bell.sleep(Duration::from_secs_f64(step.bytes as f64 / rate)).await {
            return;
        }
    }
}
