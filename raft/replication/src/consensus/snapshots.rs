//! Presents the engine's flushes to openraft as snapshots.
//!
//! The tables hold exactly the entries that were applied up to a flush. So a snapshot is only that log
//! position, carries no data, and allows the log to be purged up to it. A joining member receives its data
//! separately (see `transfer::install`).
//!
//! The snapshot that is sent to a follower names the last purged entry, not the last flush, because a
//! follower that lacks that entry discards its store. During an install the leader retains the log that the
//! new store needs, but keeps flushing.

use std::io;
use std::sync::Arc;

use openraft::storage::RaftSnapshotBuilder;
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::types::{StoredMembership, TypeConfig, log_id, position};
use crate::state::Place;

/// Tracks a group's flushes, and presents the newest durable flush to openraft as its snapshot.
#[derive(Clone)]
pub(super) struct Snapshots {
    /// Raft index up to which the engine's tables hold the applied entries.
    durable: watch::Receiver<u64>,
    /// For a group other than home: the commit position known to its raft instance. A cut may reveal a higher one sooner.
    committed: Option<watch::Receiver<Place>>,
    positions: Arc<Mutex<Positions>>,
}

#[derive(Default)]
struct Positions {
    /// The snapshot metadata of the flush in progress, if any.
    flushing: Option<SnapshotMetaOf<TypeConfig>>,
    flushed: Option<SnapshotMetaOf<TypeConfig>>,
    /// The last entry that is purged or about to be. `None` while raft starts.
    purged: Option<LogIdOf<TypeConfig>>,
}

/// The snapshot metadata at `(term, index)`; `None` for an empty log.
fn meta((term, index): (u64, u64), members: &StoredMembership) -> Option<SnapshotMetaOf<TypeConfig>> {
    (index > 0).then(|| SnapshotMetaOf::<TypeConfig> {
        last_log_id: Some(log_id(term, index)),
        last_membership: members.clone(),
    })
}

impl Snapshots {
    /// Creates the tracker for a group whose state is durable up to `at`.
    pub(super) fn new(
        durable: watch::Receiver<u64>,
        committed: Option<watch::Receiver<Place>>,
        at: (u64, u64),
        members: &StoredMembership,
    ) -> Self {
        let positions = Positions { flushing: None, flushed: meta(at, members), purged: None };
        Snapshots { durable, committed, positions: Arc::new(Mutex::new(positions)) }
    }

    /// Records the start of a flush that will make all entries up to `at` durable.
    pub(super) fn begin(&self, at: (u64, u64), members: &StoredMembership) {
        self.positions.lock().flushing = meta(at, members);
    }

    /// The snapshot metadata of the newest flush that is durable.
    pub(super) fn newest(&self) -> Option<SnapshotMetaOf<TypeConfig>> {
        let mut positions = self.positions.lock();
        let committed = self.committed.as_ref().map_or(u64::MAX, |place| place.borrow().index);
        let durable = (*self.durable.borrow()).min(committed);
        let index =
            |meta: &SnapshotMetaOf<TypeConfig>| meta.last_log_id.as_ref().map_or(0, |id| position(id).1);
        if positions.flushing.as_ref().is_some_and(|meta| index(meta) <= durable) {
            positions.flushed = positions.flushing.take();
        }
        positions.flushed.clone()
    }

    /// Records that the log is to be purged up to `last`. Call it before raft purges.
    pub(super) fn note_purge(&self, last: Option<LogIdOf<TypeConfig>>) {
        let mut positions = self.positions.lock();
        positions.purged = positions.purged.max(last);
    }

    /// The snapshot to send to a follower, which names the log position that the follower must have reached. Its membership is that of the
    /// last flush, and is never sent.
    pub(super) fn required(&self) -> Option<SnapshotMetaOf<TypeConfig>> {
        let mut meta = self.newest()?;
        meta.last_log_id = self.positions.lock().purged.min(meta.last_log_id).or(meta.last_log_id);
        Some(meta)
    }

    pub(super) fn is_flushing(&self) -> bool {
        self.newest();
        self.positions.lock().flushing.is_some()
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Snapshots {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<TypeConfig, ()>> {
        let meta = self.newest().ok_or_else(|| io::Error::other("nothing has been flushed yet"))?;
        Ok(SnapshotOf::<TypeConfig, ()> { meta, snapshot: () })
    }
}
