//! When the library compacts by itself and gives disk space back.

use super::effects::GROUP;
use super::sequencer::Sequencer;
use crate::engine::Options;
use crate::error::{Error, Result};
use crate::log::LogOptions;

/// Revisions that are worth an automatic compaction, which costs a flush.
const COMPACT_REVISIONS: i64 = 1000;
/// Segments of log that are worth one, however few revisions they hold.
const COMPACT_SEGMENTS: u64 = 4;
/// The same in bytes, if segments are very small.
const COMPACT_BYTES_MIN: u64 = 4 << 20;

/// The engine's defaults, with smaller segments: one retained revision keeps its whole segment.
pub(super) fn default_options() -> Options {
    let log = LogOptions { segment_bytes: 16 << 20, pool_files: 32, ..LogOptions::default() };
    Options { log, ..Options::default() }
}

impl Sequencer {
    /// Compacts once enough revisions or bytes are beyond [`super::DbOptions::keep_revisions`].
    pub(super) fn compact_if_due(&self) -> Result<()> {
        let oldest = self.oldest_wanted();
        let (excess, kept) = (oldest - self.engine.compacted(), self.engine.revision() - oldest);
        let bytes_min = COMPACT_BYTES_MIN.max(COMPACT_SEGMENTS * self.engine.log().segment_bytes());
        if excess >= COMPACT_REVISIONS.max(kept / 4) || self.has_excess_log(oldest, bytes_min) {
            self.compact(oldest)?;
        }
        Ok(())
    }

    /// Called once a second. If the store is idle, starts to give back all space that its data does not need.
    pub(super) fn tick(&self) -> Result<()> {
        if !self.engine.tick() {
            return Ok(());
        }
        let oldest = self.oldest_wanted();
        if self.has_excess_log(oldest, self.engine.idle_slack_bytes()) {
            self.compact(oldest)?;
        }
        self.shrink()?;
        if self.engine.has_dead_versions(oldest)? {
            self.compact(oldest)?;
            self.engine.merge_compacted();
        }
        Ok(())
    }

    /// Gives back preallocated space at once, before the store is closed.
    pub(super) fn release_preallocated(&self) -> Result<()> {
        self.shrink()?;
        match self.engine.log().clean_up() {
            // A footer is optional, and the next start writes it.
            Err(Error::Full(_)) => Ok(()),
            result => result,
        }
    }

    fn shrink(&self) -> Result<()> {
        if self.engine.shrink()? { self.end_segment() } else { Ok(()) }
    }

    /// The oldest revision that must stay readable.
    fn oldest_wanted(&self) -> i64 {
        let kept = self.keep_revisions.and_then(|kept| i64::try_from(kept).ok()).unwrap_or(i64::MAX);
        self.engine.compacted().max(self.engine.revision() - kept)
    }

    /// Whether the uncompacted log up to `oldest` has `bytes_min`, and a quarter of the bytes after it.
    fn has_excess_log(&self, oldest: i64, bytes_min: u64) -> bool {
        let compacted = self.engine.compacted();
        if oldest <= compacted {
            return false;
        }
        let after = |revision: i64| self.engine.log().bytes_from(GROUP, revision.cast_unsigned() + 1);
        let (all, kept) = (after(compacted), after(oldest));
        all.saturating_sub(kept) >= bytes_min.max(kept / 4)
    }
}
