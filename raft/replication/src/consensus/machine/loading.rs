//! Reads the committed entries for a state machine, one chunk at a time.
//!
//! openraft collects all entries of an apply before it passes on the first, and up to 1,024 more meanwhile. It
//! has no limit in bytes, and a batch can have a MiB. So the log store gives it placeholders, which carry only
//! a log ID, and this state machine replaces them as it applies them.
//!
//! INVARIANT: at most one read of the log is in memory here, however far the member lags.

use std::io;
use std::pin::pin;

use futures_util::{Stream, StreamExt as _, stream};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};

use super::Machine;
use crate::consensus::log_store::LogView;
use crate::consensus::snapshots::Snapshots;
use crate::consensus::types::{TypeConfig, entry_of, position};

/// A group's state machine and its log, as openraft runs them.
pub(in crate::consensus) struct LoadingMachine {
    pub(in crate::consensus) machine: Machine,
    pub(in crate::consensus) log: LogView,
}

impl RaftStateMachine<TypeConfig> for LoadingMachine {
    type SnapshotData = ();
    type SnapshotBuilder = Snapshots;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<TypeConfig>>, StoredMembershipOf<TypeConfig>)> {
        Ok(self.machine.applied())
    }

    async fn apply<S>(&mut self, placeholders: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        self.machine.apply(pin!(load(&self.log, placeholders))).await
    }

    async fn get_snapshot_builder(&mut self) -> Snapshots {
        self.machine.snapshots().clone()
    }

    async fn install_snapshot(&mut self, _: &SnapshotMetaOf<TypeConfig>, (): ()) -> io::Result<()> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "installing a snapshot through raft is not supported"))
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<TypeConfig, ()>>> {
        let required = self.machine.snapshots().required();
        Ok(required.map(|meta| SnapshotOf::<TypeConfig, ()> { meta, snapshot: () }))
    }
}

/// Replaces each of the consecutive `placeholders` by its entry in `log`.
fn load<S>(
    log: &LogView,
    placeholders: S,
) -> impl Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Send
where
    S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
{
    stream::try_unfold(
        (placeholders, Vec::new().into_iter()),
        move |(mut placeholders, mut chunk)| async move {
            let Some((placeholder, responder)) = placeholders.next().await.transpose()? else {
                return Ok(None);
            };
            let (term, index) = position(&placeholder.log_id);
            if chunk.len() == 0 {
                let following = placeholders.size_hint().0 as u64;
                chunk = log.entries(index, index + 1 + following).await?.into_iter();
            }
            let stored = chunk.next().filter(|stored| (stored.term, stored.index) == (term, index));
            let stored = stored.ok_or_else(|| log.missing(index))?;
            Ok(Some(((entry_of(stored)?, responder), (placeholders, chunk))))
        },
    )
}
