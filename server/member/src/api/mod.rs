//! The gRPC services. They convert protobuf requests to typed store requests, and the results back. etcd's
//! semantics are implemented in the store.
//!
//! * `call`: the metrics, metadata checks and response header of every call; `deadline`: enforces
//!   `grpc-timeout`.
//! * `routes`: the handler of each method. `unary`: the fast path for KV; `erased`: the other unary methods,
//!   through tonic. It begins and ends their calls, so a handler only maps a request to a response.
//! * `kv`, `watch`, `lease`, `cluster`, `maintenance`, `auth`: one of etcd's services each. `hash`,
//!   `snapshot`, `downgrade`: methods of `maintenance`.
//! * `range`: Range and RangeStream; `rows`: sends a message of any length in chunks; `framing`: gRPC's wire
//!   format; `position`: finds message boundaries in a body.
//! * `readers`: the thread for long reads; `apart`: builds large responses there; `read_ahead`: prepares the
//!   next chunks of lists and snapshots on idle cores; `spools`: buffers long responses on disk.
//! * `recipes`: locks and elections, built on keys, leases and watches.
//! * `activity`: load by client and key; `accounted`: classifies requests for it.
//! * `checkpoints`: streams a member's files for a backup; `stalled`: aborts a stream whose client does not
//!   read.
//! * `groups`, `sets`, `backups`, `policies`, `space`: Keelson's own services for raft
//!   groups, replica sets, backups, admission control and space usage. `reconciler`: the range reconciler's
//!   methods; `versions`: the members' releases.
//!
//! Response streams are pull-based: the connection polls for the next response when it can send. So a slow
//! client applies backpressure, and at most a few chunks are queued for it. No task is spawned for a call.

mod accounted;
mod activity;
mod apart;
mod auth;
mod backups;
mod call;
pub(crate) mod checkpoints;
mod cluster;
pub(crate) mod deadline;
pub(crate) mod diagnose;
mod downgrade;
mod erased;
mod far_revisions;
mod framing;
mod groups;
mod hash;
mod kv;
mod lease;
mod maintenance;
mod policies;
pub(crate) mod position;
mod range;
mod read_ahead;
mod readers;
mod recipes;
mod reconciler;
mod routes;
mod rows;
mod sets;
mod snapshot;
mod space;
mod spools;
mod stalled;
mod unary;
mod versions;
mod watch;

use std::sync::Arc;

use raft::Store;

use crate::auth::Logins;
use crate::metrics::Metrics;
use crate::util::flag::Flag;
use checkpoints::Checkpoints;

pub(crate) use far_revisions::FarRevisions;
pub(crate) use hash::AskedHashes;
pub(crate) use read_ahead::Workers;
pub(crate) use readers::Readers;
pub(crate) use spools::Spools;

/// Number of bytes by which a gRPC message may exceed `--max-request-bytes`.
const MESSAGE_OVERHEAD: usize = 512 * 1024;

/// State shared by the services of one shard.
#[derive(Debug)]
pub(crate) struct Context {
    /// The shard's unrestricted store handle, for requests that need no permission or are already authorized.
    pub(crate) store: Store,
    /// The store handle for a client without credentials.
    pub(crate) public: Store,
    /// Authenticates callers.
    pub(crate) logins: Arc<Logins>,
    /// The member's metrics.
    pub(crate) metrics: Arc<Metrics>,
    /// Creates checkpoints of the member's files for backups.
    pub(crate) checkpoints: Checkpoints,
    /// Runs long reads on a dedicated thread.
    pub(crate) readers: Readers,
    /// Buffers long responses of the JSON gateway on disk.
    pub(crate) spools: Spools,
    /// The workers that decompress the next chunks of lists and snapshots.
    pub(crate) workers: Workers,
    /// Hashes recently returned to clients.
    pub(crate) hashes: Arc<AskedHashes>,
    pub(crate) far_revisions: Arc<FarRevisions>,
    /// Configured size limits.
    pub(crate) limits: Limits,
    /// Set once the server is shutting down.
    pub(crate) stopping: Flag,
    /// Set while there has been no leader for so long that streams that require one must end.
    pub(crate) leaderless: Flag,
    /// Set while the member sheds its clients.
    pub(crate) shedding: Flag,
}

/// Configured limits on request and database size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Limits {
    /// Largest request, bytes.
    pub(crate) max_request_bytes: usize,
    /// The database quota in bytes, as reported to clients.
    pub(crate) quota_bytes: i64,
}

/// The gRPC services of one shard. Cloned for each call.
#[derive(Debug, Clone)]
pub(crate) struct Services {
    context: Arc<Context>,
    largest: usize,
}

impl Services {
    /// Creates the services of a shard.
    #[must_use]
    pub(crate) fn new(context: Context) -> Self {
        let largest = context.limits.max_request_bytes.saturating_add(MESSAGE_OVERHEAD);
        Services { context: Arc::new(context), largest }
    }

    /// Largest gRPC message accepted from a client, bytes.
    pub(crate) fn message_bytes_max(&self) -> usize {
        self.largest
    }

    /// The job queue for long reads.
    pub(crate) fn readers(&self) -> Readers {
        self.context.readers.clone()
    }

    /// The member's temporary files for long responses.
    pub(crate) fn spools(&self) -> Spools {
        self.context.spools.clone()
    }
}
