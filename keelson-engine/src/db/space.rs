//! Automatic compaction and disk space reclamation in the embedded store.
//!
//! Space is reclaimed when the store is idle, when it is closed, and on request. An interrupted table merge
//! restarts from the beginning, so if merges are due, closing the store completes at least one. Otherwise a
//! program that only runs briefly would never free anything.
//!
//! Closing also spares the next start most of its work: it flushes the memtables and seals the newest segment,
//! unless they are small. Each costs a file, so a run that writes little does neither.

use super::effects::GROUP;
use super::sequencer::{Durability, STEP_BYTES, Sequencer};
use crate::engine::{Options, Work};
use crate::error::{Error, Result};
use crate::log::LogOptions;
use crate::table::levels::LEVELS;

/// Minimum number of discardable revisions that triggers an automatic compaction. Each compaction costs a
/// flush.
const COMPACT_REVISIONS: i64 = 1000;
/// Minimum amount of discardable log, in segments, that triggers an automatic compaction regardless of the
/// number of revisions.
const COMPACT_SEGMENTS: u64 = 4;
/// Lower bound, in bytes, on the log size that `COMPACT_SEGMENTS` sets. It matters only if segments are very
/// small.
const COMPACT_BYTES_MIN: u64 = 4 << 20;
/// Write budget for maintenance while the store closes, bytes. Once it is spent, no further flush or merge
/// starts.
const CLOSE_BYTES: u64 = 32 << 20;
/// Closing flushes the memtables if, with their values, they have at least this fraction of a full one.
const CLOSE_FLUSH_SHARE: u64 = 64;
/// Closing seals the newest segment, which a start must otherwise scan, from this fraction of a full one on.
const CLOSE_SEAL_SHARE: u64 = 4;

/// The engine's default options, but with smaller segments, because a single retained revision keeps its
/// whole segment on disk.
pub(super) fn default_options() -> Options {
    let log = LogOptions { segment_bytes: 16 << 20, pool_files: 32, ..LogOptions::default() };
    Options { log, ..Options::default() }
}

impl Sequencer {
    /// Compacts once enough revisions or bytes are beyond [`super::DbOptions::keep_revisions`].
    ///
    /// Each compaction causes a flush, and flushes take precedence over merges. So the revision count
    /// triggers no compaction until the previous compaction's space is reclaimed. Otherwise unsynced commits
    /// could pass the threshold during every step, and starve merges.
    pub(super) fn compact_if_due(&self, durability: Durability) -> Result<()> {
        let oldest = self.oldest_wanted();
        let (excess, kept) = (oldest - self.engine.compacted(), self.engine.revision() - oldest);
        let bytes_min = COMPACT_BYTES_MIN.max(COMPACT_SEGMENTS * self.engine.log().segment_bytes());
        let has_excess_revisions = excess >= COMPACT_REVISIONS.max(kept / 4) && !self.engine.is_reclaiming();
        if has_excess_revisions || self.has_excess_log(oldest, bytes_min) {
            self.start_compaction(oldest, durability)?;
        }
        Ok(())
    }

    /// Called once a second. If the store is idle, starts to release all disk space that its data does not
    /// need.
    pub(super) fn tick(&self) -> Result<()> {
        let Some(_reclaiming) = self.reclaiming.try_lock() else { return Ok(()) };
        if self.engine.tick() {
            self.compact_and_shrink()?;
            self.merge_dead_versions()?;
        }
        Ok(())
    }

    /// Compacts, runs maintenance and releases preallocated files; implements [`super::Db::reclaim_space`].
    pub(super) fn reclaim_space(&self) -> Result<()> {
        self.check_writable()?;
        let (_reclaiming, _saving) = (self.reclaiming.lock(), self.engine.save_space());
        self.compact(self.oldest_wanted())?;
        self.shrink()?;
        self.engine.merge_compacted();
        // Enough to rewrite everything at each level. Concurrent writers could otherwise keep this busy for
        // ever.
        let mut budget_bytes = CLOSE_BYTES + (LEVELS as u64 + 1) * self.engine.db_size_bytes();
        self.maintain(&mut budget_bytes)?;
        self.release_preallocated()
    }

    /// Flushes the memtables unless they are small, and reclaims space as an idle store would. After that
    /// flush, it starts no further flush or merge once it has written `CLOSE_BYTES`. Skips a store that needs
    /// no flush and fits into one segment. A failure loses no data, and is logged.
    pub(super) fn maintain_before_close(&self) {
        let maintain = || {
            let mut budget_bytes = CLOSE_BYTES;
            self.compact_and_shrink()?;
            if self.is_replay_long() {
                self.flush()?;
            }
            // First, because only flushed versions are sampled.
            self.maintain(&mut budget_bytes)?;
            self.merge_dead_versions()?;
            self.maintain(&mut budget_bytes)?;
            self.engine.stop_maintenance()
        };
        if (self.engine.db_size_bytes() > self.engine.log().segment_bytes() || self.is_replay_long())
            && let Err(error) = maintain()
        {
            ::log::warn!("failed to complete maintenance before closing the store: {error}");
        }
    }

    /// Seals the newest segment unless it is short, or disk space is.
    pub(super) fn seal_before_close(&self) -> Result<()> {
        // First, so that the next segment does not start in a preallocated file.
        self.shrink()?;
        let log = self.engine.log();
        let is_long = log.newest_usage()?.0 >= log.segment_bytes() / CLOSE_SEAL_SHARE;
        if is_long && !self.engine.is_short_of_space() && log.has_room_for_segment()? {
            self.end_segment()?;
        }
        Ok(())
    }

    /// Whether a flush would spare the next start enough work, and the disk has space for it.
    fn is_replay_long(&self) -> bool {
        let view = self.engine.view();
        let bytes: u64 = view.memtables().map(|memtable| memtable.bytes() + memtable.log_bytes()).sum();
        bytes > self.engine.options().memtable_bytes_max / CLOSE_FLUSH_SHARE
            && !self.engine.is_short_of_space()
    }

    /// Flushes all memtables. No other thread may write meanwhile.
    fn flush(&self) -> Result<()> {
        self.engine.request_flush();
        while self.engine.memtable_bytes() > 0 && !matches!(self.upkeep_step(STEP_BYTES)?, Work::Idle) {
            self.engine.log().poisoned().map_or(Ok(()), Err)?;
        }
        Ok(())
    }

    /// Runs maintenance until it is idle, or completed flushes and merges have used the budget up.
    fn maintain(&self, budget_bytes: &mut u64) -> Result<()> {
        let spent_bytes = || {
            let stats = self.engine.stats();
            // Empty flushes count too: with a memtable size of 0, one is always due.
            stats.flushes * STEP_BYTES + stats.flushed_bytes + stats.merged_bytes + stats.moved_bytes
        };
        let (limit, mut result) = (spent_bytes() + *budget_bytes, Ok(()));
        while *budget_bytes > 0 {
            self.engine.log().poisoned().map_or(Ok(()), Err)?;
            let was_flush_pending = self.engine.is_flush_pending();
            match self.upkeep_step(STEP_BYTES)? {
                Work::Idle if !was_flush_pending => break,
                // The flush waits for a commit.
                Work::Idle => self.sync().map(|_| std::thread::yield_now())?,
                // The other tables are still merged.
                Work::Damaged(error) => result = Err(error),
                Work::More | Work::Flushed(_) => {}
            }
            *budget_bytes = limit.saturating_sub(spent_bytes());
        }
        result
    }

    fn compact_and_shrink(&self) -> Result<()> {
        let oldest = self.oldest_wanted();
        if self.has_excess_log(oldest, self.engine.idle_slack_bytes()) {
            self.compact(oldest)?;
        }
        self.shrink()
    }

    /// Schedules a rewrite of the index, if that frees enough space.
    fn merge_dead_versions(&self) -> Result<()> {
        let oldest = self.oldest_wanted();
        if self.engine.has_dead_versions(oldest)? {
            self.compact(oldest)?;
            self.engine.merge_compacted();
        }
        Ok(())
    }

    /// Releases preallocated space immediately.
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

    /// Whether compacting at `oldest` would discard at least `bytes_min` of log, and at least a quarter as
    /// much as it keeps.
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
