//! Hashes a member's key history up to a revision, so that members can be checked for divergence.

use std::time::Duration;

use engine::Engine;
use tokio::time::Instant;

use crate::types::{Error, Result};

/// Number of versions hashed between yields.
const DIGEST_STEP_VERSIONS: usize = 1024;
/// How long a member may take to apply the revision that is compared.
const BEHIND_MAX: Duration = Duration::from_secs(10);

/// The hash of the history up to `revision`, after a compaction at `compacted`. Waits until the engine has
/// that revision.
///
/// # Errors
/// [`Error::Compacted`] if the engine's compaction revision is not `compacted`; [`Error::FutureRevision`] if
/// the engine does not reach `revision` in time; [`Error::Storage`].
pub(crate) async fn digest(engine: &Engine, revision: i64, compacted: i64) -> Result<u32> {
    let started = Instant::now();
    while engine.revision() < revision {
        if started.elapsed() > BEHIND_MAX {
            return Err(Error::FutureRevision);
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let mut digest = engine.digest(revision)?;
    if digest.compacted() != compacted {
        return Err(Error::Compacted);
    }
    loop {
        if let Some(sum) = digest.step(DIGEST_STEP_VERSIONS)? {
            return Ok(sum);
        }
        tokio::task::yield_now().await;
    }
}
