//! Opens new raft groups as the home log is applied. When the home state machine applies an entry that
//! creates a group, it waits until the group is open, so no later entry finds it missing.
//!
//! During the replay at startup a group is only prepared, and its raft instance starts after the replay.
//! Later groups are started by a separate task, since one raft instance must not be started from within
//! another.

use std::io;
use std::sync::Arc;

use engine::log::GroupId;
use tokio::sync::{mpsc, oneshot};

use super::group::{Group, Starter, with_seed};
use super::log_store::LogStore;
use super::machine::{Committed, Machine, OtherLog};
use super::memberships::Memberships;
use crate::replica::{GroupProgress, OtherGroups};
use crate::state::Place;
use crate::types::spawn;

/// A group whose raft has not started.
pub(super) struct Prepared {
    pub(super) id: GroupId,
    pub(super) store: LogStore,
    pub(super) machine: Machine,
}

/// A group to start, and the channel for the result.
type Birth = (Prepared, oneshot::Sender<io::Result<()>>);

/// Opens new groups. Its background task ends when it is dropped.
pub(super) struct Births {
    other_groups: Arc<OtherGroups>,
    memberships: Arc<Memberships>,
    /// The home group's log store.
    store: LogStore,
    /// The groups opened during the log replay, which start after it; `None` once the replay is over.
    deferred: Option<Vec<Prepared>>,
    requests: mpsc::UnboundedSender<Birth>,
}

impl Births {
    /// Opens groups on the log of `store`. Each group that starts after the replay is sent to `born`.
    pub(super) fn start(
        starter: Starter,
        memberships: Arc<Memberships>,
        store: LogStore,
        born: mpsc::UnboundedSender<(GroupId, Group)>,
    ) -> Births {
        let (requests, mut asked) = mpsc::unbounded_channel::<Birth>();
        let births = Births {
            other_groups: Arc::clone(&starter.other_groups),
            memberships,
            store,
            deferred: Some(Vec::new()),
            requests,
        };
        spawn(async move {
            while let Some((prepared, started)) = asked.recv().await {
                let id = prepared.id;
                let seed = starter.config.seed ^ u64::from(id);
                let group = with_seed(seed, starter.start(prepared)).await;
                let result = group.map(|group| {
                    tracing::info!(group = id, "starting raft group");
                    // The receiver is gone only if the store has stopped.
                    let _ = born.send((id, group));
                });
                let _ = started.send(result.map_err(|error| io::Error::other(error.to_string())));
            }
        });
        births
    }

    /// Registers a newly created group, and opens it.
    pub(super) async fn create(&mut self, id: GroupId) -> io::Result<OtherLog> {
        let progress = Arc::new(GroupProgress::new(Place::default(), 0, 0));
        self.other_groups.progress.add(id, Arc::clone(&progress));
        self.open(id, progress).await
    }

    /// Opens a group, and returns a reader of its log, from which the home group applies cuts.
    pub(super) async fn open(&mut self, id: GroupId, progress: Arc<GroupProgress>) -> io::Result<OtherLog> {
        let store = self.store.of(id, Arc::clone(&progress), Arc::clone(&self.other_groups));
        let machine = Committed::new(
            id,
            Arc::clone(&self.other_groups),
            Arc::clone(&progress),
            self.memberships.get(id),
        );
        let log = OtherLog::new(store.view(), progress, machine.snapshots().clone());
        let prepared = Prepared { id, store, machine: Machine::Other(machine) };
        if let Some(deferred) = &mut self.deferred {
            deferred.push(prepared);
            return Ok(log);
        }
        let ended = || io::Error::other("store is closed");
        let (started, result) = oneshot::channel();
        self.requests.send((prepared, started)).map_err(|_| ended())?;
        result.await.map_err(|_| ended())?.map(|()| log)
    }

    /// Ends the replay, and returns the groups that were opened so far.
    pub(super) fn end_replay(&mut self) -> Vec<Prepared> {
        self.deferred.take().unwrap_or_default()
    }
}
