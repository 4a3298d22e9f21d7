//! Frees the preallocated space of an idle log. Until another `prepare_after_bytes` bytes are appended, the
//! log then behaves like a new one: its newest file grows in steps, and the file `RESERVE` (space set aside
//! for a full disk) stays small.

use super::Log;
use super::commit::GROWTH;
use crate::error::{Error, Result};

impl Log {
    /// Stops preallocating until the log is busy again, and sets the size of the reserve until then. No I/O.
    pub(crate) fn pause_preallocation(&self, reserve_bytes: u64) {
        self.reserve.set_small_bytes(reserve_bytes);
        let mut state = self.state.lock();
        state.paused_at = Some(state.appended_bytes());
    }

    /// Marks spare files for removal, except those for the next segments. No I/O.
    pub(crate) fn discard_surplus_files(&self) {
        self.pool.condemn_free();
    }

    /// Marks all spare files for removal, and truncates the reserve to its small size.
    pub(crate) fn discard_preallocated(&self) -> Result<()> {
        self.stop_filling();
        self.pool.condemn_free();
        self.pool.condemn_planned();
        self.reserve.shrink()
    }

    /// Returns the newest segment's durable size in bytes, and whether its file exceeds that by more than one
    /// growth step.
    pub(crate) fn newest_usage(&self) -> Result<(u64, bool)> {
        let Some(segment) = self.state.lock().newest_segment().cloned() else { return Ok((0, false)) };
        let (file, name) = segment.readable()?;
        let len = file.len().map_err(|error| Error::io(name, &error))?;
        Ok((segment.durable_end(), len > segment.durable_end() + GROWTH))
    }

    /// Carries out all queued removals and truncations of segment files.
    pub(crate) fn clean_up(&self) -> Result<()> {
        self.check_poison()?;
        let mut preparation = self.preparation.lock();
        while self.clean_up_step(&mut preparation)? {}
        Ok(())
    }
}
