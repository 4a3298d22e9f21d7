//! One running raft group, as the layers above see it.
//!
//! * `start`: starts raft, and `tasks` beside it. `elections`: logs and counts changes of leader.
//! * `leadership`: which member leads. `membership`: voters, learners and their progress.
//! * `check_quorum`: a leader that has lost its quorum. `handover`: leadership transfers.
//! * `proposal`: appending a batch. `read_index`: confirming leadership, by a round of heartbeats to a `quorum`.
//! * `inbound`: other members' messages. `retention`: how much of the log is kept.

mod check_quorum;
mod elections;
mod handover;
mod inbound;
mod leadership;
mod membership;
mod proposal;
mod quorum;
mod read_index;
mod retention;
mod start;
mod tasks;

pub use inbound::{RaftService, lacks};
pub use leadership::{Standing, unless_deposed};
pub use membership::{Configuration, Progress};
pub use proposal::Proposed;
pub use retention::Retention;
pub(in crate::consensus) use start::raft_config;
pub use start::{Starter, with_seed};

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use engine::log::GroupId;
use openraft::metrics::{RaftDataMetrics, RaftServerMetrics};
use openraft::type_config::alias::WatchReceiverOf;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::clock::Clock;
use super::leading::Leading;
use super::log_store::{Committer, LogView};
use super::machine::LoadingMachine;
use super::reversions::Reversions;
use super::types::TypeConfig;
use crate::types::{Boxed, Error, Result, boxed};

type Raft = openraft::Raft<TypeConfig, LoadingMachine>;

/// A handle to one running raft group.
#[derive(Clone)]
pub struct Group {
    raft: Raft,
    log: LogView,
    committer: Arc<Committer>,
    /// Changes at every append, so wait for `changes` instead.
    server: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
    /// Signalled after the vote, role, leader or membership in `server` has changed. Closed when raft ends.
    changes: watch::Receiver<()>,
    data: WatchReceiverOf<TypeConfig, RaftDataMetrics<TypeConfig>>,
    member: u64,
    heard: Arc<Mutex<Option<leadership::Contact>>>,
    /// The highest term in which an append request has matched this member's log since it started; 0 if none has.
    matched_term: Arc<AtomicU64>,
    leading: Arc<Leading>,
    /// The last term in which this member started a leadership transfer; 0 if none.
    transfer_term: watch::Sender<u64>,
    /// The last leadership transfer that this member learned of.
    last_transfer: Arc<Mutex<Option<handover::Transfer>>>,
    /// The term in which this member was last seen to lead, and since when.
    elected: Arc<Mutex<(u64, Instant)>>,
    /// The election timeout. A member that is silent for longer counts as down.
    election: Duration,
    clock: Arc<Clock>,
    quorum: Arc<quorum::Quorum>,
    reversions: Arc<Reversions>,
}

impl Group {
    pub fn id(&self) -> GroupId {
        self.log.group()
    }

    /// This member's id.
    pub fn member(&self) -> u64 {
        self.member
    }

    /// Waits until the leader or the membership changes. Never returns once raft has ended. Cancel safe.
    pub async fn changed(&mut self) {
        if self.changes.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Reads a prefix of the entries with `from <= raft index < to` from this member's log of `group`, as pairs of term and body. Empty if
    /// entry `from` is missing. `group` may be any group, running or not. Entries that are no longer in memory are read outside this shard.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub fn entries_of(&self, group: GroupId, from: u64, to: u64) -> Boxed<'_, Result<Vec<(u64, Bytes)>>> {
        boxed(async move {
            let read = self
                .log
                .of(group)
                .read(from, to)
                .await
                .map_err(|error| Error::Storage(error.to_string()))??;
            Ok(read.into_iter().map(|entry| (entry.term, entry.body)).collect())
        })
    }

    /// Whether a read of any group's log waits for the disk.
    pub fn is_reading_log(&self) -> bool {
        self.log.is_reading()
    }

    /// Starts a sync of the log that changes nothing, unless a sync is pending.
    pub fn start_sync(&self) {
        self.committer.start_sync(self.id());
    }

    /// Encodes a state on a thread that serves no requests.
    pub fn encode(&self, state: super::StoredState) -> Boxed<'_, Result<Bytes>> {
        boxed(async move { self.run_blocking(move || state.encode()).await })
    }

    /// Runs `work` on a thread that serves no requests, so `work` may block on the disk.
    ///
    /// # Errors
    /// [`Error::Stopped`] if that thread has ended.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + Sync + 'static,
    ) -> Result<T> {
        self.log.on_read_thread(work).await.map_err(|_| Error::Stopped)
    }

    /// Starts a flush of the applied state, unless one is in progress.
    ///
    /// # Errors
    /// [`Error::Storage`] if raft has ended.
    pub fn freeze(&self) -> Boxed<'_, Result<()>> {
        boxed(async move {
            let frozen = self.raft.with_state_machine(|loading| {
                loading.machine.freeze();
                Box::pin(std::future::ready(()))
            });
            frozen.await.map_err(fatal)
        })
    }

    /// Ends the group's tasks.
    pub fn shutdown(&self) -> Boxed<'_, ()> {
        boxed(async move {
            if let Err(error) = self.raft.shutdown().await {
                tracing::warn!(%error, "raft did not shut down cleanly");
            }
        })
    }
}

fn fatal(error: impl std::fmt::Display) -> Error {
    Error::Storage(format!("raft: {error}"))
}
