//! Groups that are born while the home group's log is applied. Its machine opens one when it applies the entry that says so, and goes on
//! once it is open: no later entry finds a group missing.
//!
//! During the replay at a start a group is only prepared; its raft starts when the replay is over. Later a task of its own starts them,
//! since raft is not to be started from within raft.

use std::io;
use std::sync::Arc;

use engine::log::GroupId;
use tokio::sync::{mpsc, oneshot};

use super::committed::Committed;
use super::handle::{Group, Opening};
use super::log_store::LogStore;
use super::machine::Machine;
use super::other_log::OtherLog;

/// A group whose raft has not started.
pub(super) struct Prepared {
    pub(super) id: GroupId,
    pub(super) store: LogStore,
    pub(super) machine: Machine,
}

/// A group to be started, and who waits for it.
type Birth = (Prepared, oneshot::Sender<io::Result<()>>);

/// Where groups are asked for. The task ends with it.
pub(super) struct Births {
    opening: Opening,
    /// The home group's.
    store: LogStore,
    /// `None` once the replay is over.
    deferred: Option<Vec<Prepared>>,
    starter: mpsc::UnboundedSender<Birth>,
}

impl Births {
    /// Opens groups on the log of `store`; each one that starts after the replay is given away by `born`.
    pub(super) fn start(
        opening: Opening,
        store: LogStore,
        born: mpsc::UnboundedSender<(GroupId, Group)>,
    ) -> Births {
        let (starter, mut asked) = mpsc::unbounded_channel::<Birth>();
        let births = Births { opening: opening.clone(), store, deferred: Some(Vec::new()), starter };
        tokio::spawn(async move {
            while let Some((prepared, started)) = asked.recv().await {
                let id = prepared.id;
                let seed = opening.shared.config.seed ^ u64::from(id);
                let group = Group::with_seed(seed, Group::start(&opening, prepared)).await;
                let result = group.map(|group| {
                    tracing::info!(group = id, "a raft group begins");
                    // Whoever is gone needs no groups.
                    let _ = born.send((id, group));
                });
                let _ = started.send(result.map_err(|error| io::Error::other(error.to_string())));
            }
        });
        births
    }

    /// Opens a group that is in `Shared::others`; gives what the home group applies from.
    pub(super) async fn open(&mut self, id: GroupId) -> io::Result<OtherLog> {
        let shared = &self.opening.shared;
        let other = shared.others.get(id).expect("it was added");
        let store = self.store.of(id, Arc::clone(&other));
        let machine = Committed::new(Arc::clone(shared), Arc::clone(&other));
        let log = OtherLog::new(store.view(), other, machine.snapshots().clone());
        let prepared = Prepared { id, store, machine: Machine::Other(machine) };
        if let Some(deferred) = &mut self.deferred {
            deferred.push(prepared);
            return Ok(log);
        }
        let ended = || io::Error::other("the store has ended");
        let (started, result) = oneshot::channel();
        self.starter.send((prepared, started)).map_err(|_| ended())?;
        result.await.map_err(|_| ended())?.map(|()| log)
    }

    /// Ends the replay; gives the groups that were opened so far.
    pub(super) fn end_replay(&mut self) -> Vec<Prepared> {
        self.deferred.take().unwrap_or_default()
    }
}
