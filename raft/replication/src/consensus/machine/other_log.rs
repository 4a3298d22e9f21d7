//! Reads another group's log for the home state machine, which applies it one cut at a time. A cut is a
//! record in the home log that assigns revisions to a span of the group's entries.
//!
//! Up to 1 MiB of entries beyond a cut are cached for the following cuts. A lagging member must apply many
//! cuts whose entries are no longer in memory, and each would otherwise need disk reads.
//!
//! INVARIANT: if a local entry has the index and term of a committed one, the logs are identical up to it
//! (log matching; Raft, 5.3). So all earlier entries that were read with it are committed too.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use engine::log::Entry;

use crate::consensus::log_store::LogView;
use crate::consensus::snapshots::Snapshots;
use crate::replica::{GroupProgress, Lifecycle};
use crate::state::Place;

/// A reader of another group's log, with read-ahead.
pub(in crate::consensus) struct OtherLog {
    log: LogView,
    /// Consecutive entries that were read ahead; the last ones may still be replaced.
    ahead: VecDeque<Entry>,
    pub(super) progress: Arc<GroupProgress>,
    pub(super) snapshots: Snapshots,
}

impl OtherLog {
    pub(in crate::consensus) fn new(
        log: LogView,
        progress: Arc<GroupProgress>,
        snapshots: Snapshots,
    ) -> OtherLog {
        OtherLog { log, ahead: VecDeque::new(), progress, snapshots }
    }

    /// Waits until the local log has the entry at `place`. By log matching, all entries up to it are then the
    /// committed ones.
    pub(super) async fn until_at(&self, place: Place, lifecycle: &Lifecycle) -> io::Result<()> {
        while !self.has(place).await? {
            if lifecycle.is_stopping() {
                return Err(io::Error::other("store is closed"));
            }
            *self.progress.awaited.lock() = Some(place);
            self.progress.appended.notified().await;
        }
        *self.progress.awaited.lock() = None;
        Ok(())
    }

    /// Whether the local log has the entry at `place`.
    pub(super) async fn has(&self, place: Place) -> io::Result<bool> {
        if self.has_ahead(place) {
            return Ok(true);
        }
        let last = self.log.entries(place.index, place.index + 1).await?;
        Ok(last.first().is_some_and(|entry| entry.term == place.term))
    }

    fn has_ahead(&self, place: Place) -> bool {
        let first = self.ahead.front().map_or(u64::MAX, |entry| entry.index);
        let at = place.index.checked_sub(first).and_then(|at| self.ahead.get(at as usize));
        at.is_some_and(|entry| entry.term == place.term)
    }

    /// Reads the next entries after raft index `after`: at least one, and none beyond `to`. The log must
    /// already have them.
    pub(super) async fn next(&mut self, after: u64, to: Place) -> io::Result<Vec<Entry>> {
        let first = after + 1;
        let follows = self.ahead.front().is_some_and(|entry| entry.index == first);
        if !follows || !self.has_ahead(to) {
            self.ahead = self.log.entries(first, u64::MAX).await?.into();
        }
        let count = self.ahead.partition_point(|entry| entry.index <= to.index);
        if count == 0 {
            let reason = format!("entry {first} of group {} is not in the log", self.log.group());
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }
        Ok(self.ahead.drain(..count).collect())
    }
}
