//! Flushes this member's memtable, and frees its unused space, on request.

use std::time::Duration;

use engine::Engine;

use super::router::Router;
use crate::consensus::Group;
use crate::replica::{AppliedState, Flushes, Leadership};
use crate::types::{Command, Result};

/// How long to wait for a flush before it is requested again.
const FLUSH_WAIT: Duration = Duration::from_millis(200);
/// How long to wait until all members are known to have the log.
const FLOOR_WAIT: Duration = Duration::from_secs(2);
/// Idle steps of the engine's maintenance after which all space is freed that can be.
const IDLE_STEPS: u64 = 4;

/// See the module's text.
pub(crate) struct Reclaimer<'a> {
    pub(crate) engine: &'a Engine,
    pub(crate) applied: &'a AppliedState,
    pub(crate) leadership: &'a Leadership,
    pub(crate) flushes: &'a Flushes,
    pub(crate) home: &'a Group,
    pub(crate) router: &'a Router,
    /// The shard of the calling task.
    pub(crate) shard: usize,
}

impl Reclaimer<'_> {
    /// Frees all unused space, and returns when that is done.
    ///
    /// # Errors
    /// As [`Reclaimer::flush`].
    pub(crate) async fn free_space(&self) -> Result<()> {
        let _saving = self.engine.save_space();
        let mut idle_steps = self.flushes.idle_steps.subscribe();
        let flushed = self.flush().await?;
        if !self.leadership.leads_alone() {
            // The log is purged once all members are known to have it; one that is down is not waited for.
            let mut floor = self.applied.subscribe_log_floor();
            let _ = tokio::time::timeout(FLOOR_WAIT, floor.wait_for(|floor| *floor >= flushed)).await;
        }
        let start = *idle_steps.borrow_and_update();
        let _ = idle_steps.wait_for(|steps| *steps >= start + IDLE_STEPS).await;
        Ok(())
    }

    /// Writes all applied entries to the tables, which needs no other member, and returns the raft index of the last. If there is a
    /// leader, the log's newest segment ends too.
    ///
    /// # Errors
    /// [`crate::Error::Storage`] if the store has ended.
    pub(crate) async fn flush(&self) -> Result<u64> {
        let mut flushed = self.flushes.flushed.subscribe();
        self.engine.end_early();
        // The next segment starts with an entry.
        if self.home.status().leader != 0
            && let Err(error) = self.router.submit(Command::Mark, self.shard).await
        {
            tracing::debug!(%error, "failed to roll over the log segment");
        }
        let applied = self.applied.index();
        while *flushed.borrow_and_update() < applied {
            // This has no effect until a flush in progress has ended.
            self.home.freeze().await?;
            let _ = tokio::time::timeout(FLUSH_WAIT, flushed.changed()).await;
        }
        Ok(applied)
    }
}
