//! Hashes a member's key history up to a revision, so that members can be checked for divergence.

use std::sync::Arc;
use std::time::Duration;

use engine::Engine;
use tokio::time::Instant;

use crate::replica::DiskReads;
use crate::types::{Error, Result};

/// Number of versions hashed in one step.
const DIGEST_STEP_VERSIONS: usize = 1024;
/// How long a member may take to apply the revision that is compared.
const BEHIND_MAX: Duration = Duration::from_secs(10);

/// The hash of the history up to `revision`, after a compaction at `compacted`. Waits until the engine has
/// that revision. The steps run on the disk reader threads.
///
/// # Errors
/// [`Error::Compacted`] if the engine's compaction revision is not `compacted`; [`Error::FutureRevision`] if
/// the engine does not reach `revision` in time; [`Error::Storage`].
pub(crate) async fn digest(
    engine: &Arc<Engine>,
    disk: &DiskReads,
    revision: i64,
    compacted: i64,
) -> Result<u32> {
    let started = Instant::now();
    while engine.revision() < revision {
        if started.elapsed() > BEHIND_MAX {
            return Err(Error::FutureRevision);
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let engine = Arc::clone(engine);
    let mut digest = disk.run(move || Ok(engine.digest(revision)?)).await?;
    if digest.compacted() != compacted {
        return Err(Error::Compacted);
    }
    loop {
        let sum;
        (sum, digest) = disk.run(move || Ok((digest.step(DIGEST_STEP_VERSIONS)?, digest))).await?;
        if let Some(sum) = sum {
            return Ok(sum);
        }
        tokio::task::yield_now().await;
    }
}
