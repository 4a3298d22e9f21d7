//! Keeps merges from dropping the tombstones that open transactions need to detect conflicts.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;

use super::Engine;

/// The revision of each [`TombstoneHold`], ascending.
pub(super) type Holds = Arc<Mutex<VecDeque<i64>>>;

/// A guard that makes the index keep the newest version of every key that changes while it exists, even if
/// that is a compacted tombstone.
#[derive(Debug)]
pub(crate) struct TombstoneHold {
    holds: Holds,
    revision: i64,
}

impl Engine {
    pub(crate) fn hold_tombstones(&self) -> TombstoneHold {
        let mut holds = self.tombstone_holds.lock();
        let revision = self.revision();
        holds.push_back(revision);
        TombstoneHold { holds: Arc::clone(&self.tombstone_holds), revision }
    }

    /// The revision above which a merge that starts now must keep tombstones. No future `TombstoneHold` can
    /// have a lower revision.
    pub(super) fn tombstones_held_above(&self) -> i64 {
        let holds = self.tombstone_holds.lock();
        holds.front().copied().unwrap_or_else(|| self.revision())
    }
}

impl Drop for TombstoneHold {
    fn drop(&mut self) {
        let mut holds = self.holds.lock();
        let at = holds.binary_search(&self.revision).expect("it was registered");
        holds.remove(at);
    }
}
