//! Frees disk space while the engine is nearly idle. The engine has no clock: its owner calls
//! [`Engine::tick`] every second.
//!
//! Every idle engine removes its surplus segment files. The embedded store also *shrinks*: it drops all
//! preallocated files, scales the file `RESERVE` (space set aside for a full disk) to the size of its data,
//! and reclaims dead space that would not be worth the work under load.

use std::sync::atomic::Ordering;

use super::Engine;
use crate::error::{Error, Result};
use crate::space::dead_percent;

/// Number of consecutive quiet ticks after which the engine counts as idle.
const IDLE_TICKS: u64 = 5;
/// A tick is quiet if at most `segment_bytes / QUIET_SHARE` bytes were appended since the previous tick.
const QUIET_SHARE: u64 = 512;
/// Share of obsolete versions that justifies rewriting the whole index, in percent of the data.
const DEAD_PERCENT_MAX: u64 = 10;
/// Size of an idle store's `RESERVE` file, in percent of its data.
const RESERVE_PERCENT: u64 = 40;

/// Tracks how long the engine has been idle, and the progress of shrinking.
#[derive(Debug, Default)]
pub(super) struct Idle {
    /// Total bytes that had been appended to the log at the last tick.
    appended_bytes: u64,
    quiet_ticks: u64,
    pub(super) shrinking: Option<Shrinking>,
    /// The inputs of the last estimate of dead versions, to avoid repeating it: the revision, the revision
    /// above which tombstones were held, and the number of flushes. Cleared when the engine becomes busy.
    estimated_at: Option<(i64, i64, u64)>,
}

/// Extra maintenance that runs until the engine is busy again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Shrinking {
    /// The compaction revision up to which merges must drop all compacted versions; `None` if no such merge
    /// is requested.
    pub(super) merge_upto: Option<i64>,
}

impl Engine {
    /// Detects that the engine is idle. Call it once a second; it does no I/O. Returns `true` after every
    /// five consecutive calls with hardly any writes, and maintenance then removes the spare segment files,
    /// except those for the next two segments.
    pub fn tick(&self) -> bool {
        let appended = self.log.appended_bytes();
        let mut idle = self.idle.lock();
        let before = std::mem::replace(&mut idle.appended_bytes, appended);
        if appended.saturating_sub(before) > u64::from(self.options.log.segment_bytes) / QUIET_SHARE {
            (idle.quiet_ticks, idle.shrinking, idle.estimated_at) = (0, None, None);
            return false;
        }
        idle.quiet_ticks += 1;
        let is_due = idle.quiet_ticks.is_multiple_of(IDLE_TICKS);
        if is_due {
            self.log.discard_surplus_files();
        }
        is_due
    }

    /// Stops preallocation, and scales the reserve to the data size, until the engine is busy again. Does no
    /// I/O.
    pub(crate) fn pause_preallocation(&self) {
        let stats = self.stats();
        // Before deleted keys free anything, they are written to the log, to a flushed table and to a merged
        // one.
        let for_deletes =
            (3 * (stats.table_bytes + stats.memtable_bytes)).min(self.options.log.reserve_bytes / 8);
        self.log.pause_preallocation(stats.db_size_in_use_bytes / 100 * RESERVE_PERCENT + for_deletes);
    }

    /// Starts to release an idle store's spare disk space. Returns whether the owner should seal the newest
    /// segment, because its file is mostly unused or all compacted.
    pub(crate) fn shrink(&self) -> Result<bool> {
        self.idle.lock().shrinking.get_or_insert_default();
        let free = self.disk.free_bytes().map_err(|source| Error::io("data directory", &source))?;
        let (bytes, is_oversized) = self.log.newest_usage()?;
        let is_compacted = bytes > self.idle_slack_bytes() && self.compacted() == self.revision();
        if free < self.options.log.low_bytes() {
            // The program that fills the disk would take the preallocated space, which deletes and merges
            // need.
            return Ok(is_compacted);
        }
        self.pause_preallocation();
        self.log.discard_preallocated()?;
        Ok(is_oversized || is_compacted)
    }

    /// The amount of dead bytes that is not worth reclaiming, even when idle. It exceeds the size of an empty
    /// segment.
    pub(crate) fn idle_slack_bytes(&self) -> u64 {
        (u64::from(self.options.log.segment_bytes) / 16).max(8 << 10)
    }

    /// Estimates, by sampling the index, whether a compaction at `revision` makes enough versions obsolete to
    /// justify [`Engine::merge_compacted`]. Returns `false` while such a merge is running.
    pub(crate) fn has_dead_versions(&self, revision: i64) -> Result<bool> {
        let held_above = self.tombstones_held_above().min(revision);
        let now = Some((revision, held_above, self.counters.flushes.load(Ordering::Relaxed)));
        let is_merging = self.shrinking().is_some_and(|it| it.merge_upto.is_some());
        if revision <= 0 || is_merging || self.idle.lock().estimated_at == now {
            return Ok(false);
        }
        let view = self.view();
        let percent = self.noted(dead_percent(&view, revision, held_above))?;
        let bytes = (view.table_bytes() + view.tables.pointed_to()) / 100 * percent;
        self.idle.lock().estimated_at = now;
        Ok(percent >= DEAD_PERCENT_MAX && bytes > self.idle_slack_bytes())
    }

    /// Requests merges that drop all compacted versions from the index. The request is cancelled if the
    /// engine becomes busy.
    pub(crate) fn merge_compacted(&self) {
        self.idle.lock().shrinking = Some(Shrinking { merge_upto: Some(self.compacted()) });
    }

    pub(super) fn shrinking(&self) -> Option<Shrinking> {
        self.idle.lock().shrinking
    }
}
