//! Streams all changes of another cluster, in revision order and without gaps.
//!
//! A watch of all keys delivers each revision in one response. After a disconnect, a new watch resumes at the
//! next revision, on any member, so no change is lost or duplicated. The changes are recorded in the
//! `Failover`, which then rejects a cluster that has lost them.
//!
//! The watch runs on a thread of its own and reads ahead into a queue (`backlog`), so the cluster may compact
//! what the consumer has not reached yet.

mod backlog;

use std::path::PathBuf;
use std::time::Duration;

use raft::ImportedChange;
use raft::request::KeyValue;
use tokio::sync::oneshot;

use crate::client::{Client, ClientError, Failover, REQUEST_TIMEOUT, within};
use crate::protocol::pb::mvccpb;

/// After this long without a response, the member is probed: one that is cut off from its peers keeps its
/// watches open.
const PROBE_AFTER: Duration = Duration::from_secs(1);
/// A silent watch is replaced once this many probes have found the member's revision ahead of it.
const SILENT_PROBES_MAX: u32 = 30;

/// Why a cluster's changes cannot be streamed.
#[derive(Debug, thiserror::Error)]
pub enum FollowError {
    /// The cluster is unavailable, or rejects a request.
    #[error(transparent)]
    Store(#[from] ClientError),
    /// The cluster compacted changes before they were read.
    #[error(
        "history up to revision {0} was compacted before it was read; compact the source less often \
         (kube-apiserver: --etcd-compaction-interval, etcd: --auto-compaction-retention) and retry. A \
         recovery or a restore also compacts the source, and starts a new history"
    )]
    Compacted(i64),
}

type Result<T> = std::result::Result<T, FollowError>;

/// The consumer's end of the stream of a cluster's changes.
pub(crate) struct Follower {
    backlog: backlog::Receiver,
    /// The newest revision that was returned or skipped.
    revision: i64,
    /// Dropping this sender stops the thread that watches the cluster.
    _running: oneshot::Sender<()>,
}

impl Follower {
    /// Starts streaming the changes after `revision`. A backlog that exceeds the memory limit spills to
    /// unnamed files in `spool`; without `spool`, the watch pauses.
    #[allow(clippy::disallowed_methods, reason = "a command's, which no simulation runs")]
    pub(crate) fn start(cluster: &Failover, revision: i64, spool: Option<PathBuf>) -> Result<Follower> {
        let (sender, backlog) = backlog::channel(backlog::MEMORY_BYTES, spool);
        let (running, dropped) = oneshot::channel();
        let mut watcher = Watcher { cluster: cluster.fork(), backlog: sender, revision };
        let run = move || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime.block_on(async {
                tokio::select! {
                    error = watcher.run() => watcher.backlog.fail(error),
                    _ = dropped => {}
                }
            }),
            Err(error) => watcher.backlog.fail(local_error("failed to start the watch", &error)),
        };
        let started = std::thread::Builder::new().name("keelson-follow".to_owned()).spawn(run);
        started.map_err(|error| local_error("failed to start the watch", &error))?;
        Ok(Follower { backlog, revision, _running: running })
    }

    /// The newest revision that was returned or skipped.
    pub(crate) fn revision(&self) -> i64 {
        self.revision
    }

    /// Leaves out the changes up to `revision`.
    pub(crate) fn skip_to(&mut self, revision: i64) {
        self.revision = self.revision.max(revision);
    }

    /// The next changes: one or more complete revisions. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<Vec<ImportedChange>> {
        loop {
            let mut pairs = self.backlog.receive().await?;
            pairs.retain(|event| event.kv.as_ref().is_some_and(|pair| pair.mod_revision > self.revision));
            if !pairs.is_empty() {
                return self.changes(pairs);
            }
        }
    }

    fn changes(&mut self, events: Vec<mvccpb::Event>) -> Result<Vec<ImportedChange>> {
        let (mut sub, mut changes) = (0, Vec::with_capacity(events.len()));
        for event in events {
            let deleted = event.r#type == mvccpb::event::EventType::Delete as i32;
            let mvccpb::KeyValue { key, create_revision, mod_revision, version, value, lease } =
                event.kv.unwrap_or_default();
            if mod_revision > self.revision + 1 {
                // Before 3.4.34 and 3.5.16, a compaction silently drops the deletions at its own revision.
                return Err(FollowError::Compacted(mod_revision - 1));
            }
            sub = if mod_revision == self.revision { sub + 1 } else { 0 };
            self.revision = mod_revision;
            let pair = if deleted {
                KeyValue { key, ..KeyValue::default() }
            } else {
                KeyValue { key, create_revision, mod_revision, version, value, lease }
            };
            changes.push(ImportedChange {
                revision: engine::Revision { main: mod_revision, sub },
                pair,
                deleted,
            });
        }
        Ok(changes)
    }
}

/// Watches the cluster, and appends its changes to the backlog that a `Follower` reads.
struct Watcher {
    cluster: Failover,
    backlog: backlog::Sender,
    /// The newest revision that was queued.
    revision: i64,
}

impl Watcher {
    /// Watches the cluster, and reconnects after transient errors. Returns the first permanent error.
    async fn run(&mut self) -> FollowError {
        loop {
            let error = match self.cluster.client().await {
                Ok(client) => self.watch(&client).await,
                Err(error) => return error.into(),
            };
            let Err(error) = error;
            let FollowError::Store(error) = error else { return error };
            if let Err(error) = self.cluster.recover(error).await {
                return error.into();
            }
        }
    }

    async fn watch(&mut self, client: &Client) -> Result<std::convert::Infallible> {
        let mut responses = within(REQUEST_TIMEOUT, client.watch_prefix(b"", self.revision + 1)).await?;
        loop {
            let response = tokio::select! {
                biased;
                response = responses.message() => response.map_err(ClientError::from)?,
                error = stalled(client, self.revision) => return Err(error.into()),
            };
            let closed = || ClientError::from(tonic::Status::unavailable("the watch was closed"));
            let response = response.ok_or_else(closed)?;
            if response.compact_revision > 0 {
                return Err(FollowError::Compacted(response.compact_revision));
            }
            if response.canceled {
                return Err(
                    ClientError::from(tonic::Status::failed_precondition(response.cancel_reason)).into()
                );
            }
            if let Some(last) = response.events.last().and_then(|event| event.kv.as_ref()) {
                self.revision = last.mod_revision;
                self.cluster.continuity().record(&response.events);
                self.backlog.send(response).await?;
            }
        }
    }
}

/// Completes when a watch that has no events after `revision` is found to be stuck, or a probe fails.
async fn stalled(client: &Client, revision: i64) -> ClientError {
    let mut probes = 0;
    while probes < SILENT_PROBES_MAX {
        tokio::time::sleep(PROBE_AFTER).await;
        match within(REQUEST_TIMEOUT, client.revision()).await {
            Ok(newest) => probes += u32::from(newest > revision),
            Err(error) => return error,
        }
    }
    tonic::Status::unavailable(format!("the watch is stuck at revision {revision}")).into()
}

/// Builds the error for a failure on this host. Such an error is not retried.
fn local_error(action: &str, error: &dyn std::fmt::Display) -> FollowError {
    ClientError::Options(format!("{action}: {error}")).into()
}
