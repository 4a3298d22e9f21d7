//! Applies log entries and compactions to the index, after a commit and during recovery.

use super::effects::{self, GROUP, TERM};
use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::log::Entry;
use crate::table::Write;

/// Maximum number of writes that are decoded and added to the memtable in one batch.
const APPLY_WRITES: usize = 1024;
/// Maximum bytes of log entries per read while the log is replayed at startup.
const REPLAY_BYTES: usize = 4 << 20;
/// A deletion gets a memtable of its own from one key per this many bytes of a full memtable on. Ordinary
/// tombstones would then take about a quarter of that.
const MEMTABLE_BYTES_PER_DELETION: u64 = 1024;

/// The state of the index's only writer. Its buffers are reused between commits.
#[derive(Debug, Default)]
pub(super) struct Applier {
    /// The transactions to apply next, in revision order.
    pub(super) entries: Vec<Entry>,
    writes: Vec<Write>,
}

impl Applier {
    /// Applies `entries`, passes them to `on_applied`, and clears them.
    pub(super) fn apply(
        &mut self,
        engine: &Engine,
        on_applied: impl FnOnce(&[Entry]) -> Result<()>,
    ) -> Result<()> {
        let Some(revision) = self.entries.last().map(effects::revision) else { return Ok(()) };
        let keys_min = engine.options().memtable_bytes_max / MEMTABLE_BYTES_PER_DELETION;
        for entry in &self.entries {
            if let Some((space, deletions)) =
                effects::as_deletions(entry, keys_min.try_into().unwrap_or(usize::MAX))
            {
                engine.apply(&self.writes, effects::revision(entry) - 1);
                self.writes.clear();
                engine.apply_deletions(space, deletions, effects::revision(entry));
                continue;
            }
            effects::for_each_write(entry, |write| {
                if self.writes.len() == APPLY_WRITES {
                    // Readers do not see them before the revision rises.
                    engine.apply(&self.writes, engine.revision());
                    self.writes.clear();
                }
                self.writes.push(write);
            })?;
        }
        engine.apply(&self.writes, revision);
        self.writes.clear();
        on_applied(&self.entries)?;
        self.entries.clear();
        self.entries.shrink_to(APPLY_WRITES);
        Ok(())
    }

    /// Applies the log entries after the last flush.
    pub(super) fn replay(&mut self, engine: &Engine, flushed: u64) -> Result<()> {
        let log = engine.log();
        let last = log.bounds(GROUP).map_or(0, |bounds| bounds.last.1);
        let mut next = flushed + 1;
        while next <= last {
            self.entries = log.entries(GROUP, next, u64::MAX, REPLAY_BYTES)?;
            if self.entries.is_empty() {
                let (file, reason) =
                    (format!("log entry {next}"), "entry is missing, but later entries exist");
                return Err(Error::Corrupt { file, offset: 0, reason });
            }
            next += self.entries.len() as u64;
            self.apply(engine, |_| Ok(()))?;
        }
        Ok(())
    }
}

/// Compacts the revisions below `revision`: they become unreadable, and maintenance reclaims their space.
pub(super) fn compact(engine: &Engine, revision: i64) {
    if revision > 0 {
        engine.compact(revision);
        let index = revision.cast_unsigned();
        engine.log().purge(GROUP, TERM, index);
        engine.set_history_floor(GROUP, index + 1);
    }
}
