//! The state machine of another group than home: it notes how far its log is committed, and what of it counts.
//!
//! What the entries change is applied by the home group's machine, once a cut gives them their revisions.

use std::io;
use std::sync::Arc;

use futures_util::Stream;
use futures_util::StreamExt as _;
use openraft::EntryPayload;
use openraft::storage::EntryResponder;
use openraft::type_config::alias::{LogIdOf, StoredMembershipOf};

use crate::consensus::snapshots::Snapshots;
use crate::consensus::types::{StoredMembership, TypeConfig, log_id, position};
use crate::replica::{GroupProgress, OtherGroups};
use crate::state::Place;

/// See the module's text.
pub(in crate::consensus) struct Committed {
    groups: Arc<OtherGroups>,
    progress: Arc<GroupProgress>,
    place: Place,
    membership: StoredMembership,
    snapshots: Snapshots,
}

impl Committed {
    pub(in crate::consensus) fn new(
        groups: Arc<OtherGroups>,
        progress: Arc<GroupProgress>,
        membership: StoredMembership,
    ) -> Self {
        let place = *progress.committed.borrow();
        let (flushed, committed) = (progress.flushed.subscribe(), progress.committed.subscribe());
        let snapshots = Snapshots::new(flushed, Some(committed), (place.term, place.index), &membership);
        Committed { groups, progress, place, membership, snapshots }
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
            self.place.pass(id, &body).map_err(malformed)?;
            responders.extend(responder);
        }
        self.progress.committed.send_replace(self.place);
        self.groups.commits.notify_one();
        for responder in responders {
            responder.send(());
        }
        Ok(())
    }
}
