//! The raft state machine of a group other than home. It only tracks the commit position, which batches are
//! valid (see `state::order`), and the locks that they take for cross-group transactions.
//!
//! The home group's state machine applies the entries' writes, once a cut in the home log has assigned their
//! revisions.

use std::io;
use std::sync::Arc;

use engine::batch::{Decoder, Item, Malformed};
use engine::log::GroupId;
use futures_util::Stream;
use futures_util::StreamExt as _;
use openraft::EntryPayload;
use openraft::storage::EntryResponder;
use openraft::type_config::alias::{LogIdOf, StoredMembershipOf};

use crate::consensus::snapshots::Snapshots;
use crate::consensus::types::{StoredMembership, TypeConfig, log_id, position};
use crate::replica::{GroupProgress, OtherGroups};
use crate::state::{Note, Place};

/// Tracks the commit position of a group other than home.
pub(in crate::consensus) struct Committed {
    id: GroupId,
    groups: Arc<OtherGroups>,
    progress: Arc<GroupProgress>,
    place: Place,
    membership: StoredMembership,
    snapshots: Snapshots,
}

impl Committed {
    pub(in crate::consensus) fn new(
        id: GroupId,
        groups: Arc<OtherGroups>,
        progress: Arc<GroupProgress>,
        membership: StoredMembership,
    ) -> Self {
        let place = *progress.committed.borrow();
        let (flushed, committed) = (progress.flushed.subscribe(), progress.committed.subscribe());
        let snapshots = Snapshots::new(flushed, Some(committed), (place.term, place.index), &membership);
        Committed { id, groups, progress, place, membership, snapshots }
    }

    pub(in crate::consensus) fn snapshots(&self) -> &Snapshots {
        &self.snapshots
    }

    pub(super) fn applied(&self) -> (Option<LogIdOf<TypeConfig>>, StoredMembership) {
        let last = (self.place.index > 0).then(|| log_id(self.place.term, self.place.index));
        (last, self.membership.clone())
    }

    pub(super) async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        let mut responders = Vec::new();
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let id = position(&entry.log_id);
            let body = match entry.payload {
                EntryPayload::Normal(command) => command.body,
                EntryPayload::Blank => bytes::Bytes::new(),
                EntryPayload::Membership(members) => {
                    self.membership = StoredMembershipOf::<TypeConfig>::new(Some(entry.log_id), members);
                    bytes::Bytes::new()
                }
            };
            let malformed = |error| {
                io::Error::new(io::ErrorKind::InvalidData, format!("raft group log entry {}: {error}", id.1))
            };
            if let Some(batch) = self.place.pass(id, &body).map_err(malformed)? {
                self.add_locks(id.1, batch).map_err(malformed)?;
            }
            responders.extend(responder);
        }
        self.progress.committed.send_replace(self.place);
        self.groups.commits.notify_one();
        for responder in responders {
            responder.send(());
        }
        Ok(())
    }

    /// Records the locks in a committed batch, so that they are included in the group's reports to the home
    /// leader.
    fn add_locks(&self, index: u64, mut batch: Decoder) -> Result<(), Malformed> {
        while batch.is_at_note()
            && let Some(Item::Note(bytes)) = batch.next_item(&mut Vec::new())?
        {
            if let Note::Lock(lock) = Note::decode(&bytes)? {
                self.groups.reports.add_lock(self.id, index, lock.txn);
            }
        }
        Ok(())
    }
}
