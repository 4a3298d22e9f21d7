//! The public face of the crate. It checks requests and passes them down; the rules are on the floors below.
//!
//! A [`Store`] is a handle for one shard. The one that [`Store::open`] returns belongs to the home shard, where the evaluators and raft
//! run; [`Store::new_shard`] makes one for another shard. Reads run on the caller's shard. Writes go to an evaluator, and their responses
//! return in one message for each shard and batch.
//!
//! A handle has a caller: the member's own may do everything, a client's what [`Store::asked_by`] says.
//!
//! * `open`: builds all parts, and starts their tasks. `lifecycle`: joining, stopping, failing. `recovery`: whether the member may serve.
//! * `kv`, `lease`, `maintenance`, `cluster`, `auth`: etcd's services. `groups`, `versions`: Keelson's own.
//! * `status`: status and metrics. `background`: the steps that the owner runs on its own threads.

mod auth;
mod background;
mod cluster;
mod groups;
mod kv;
mod lease;
mod lifecycle;
mod maintenance;
mod open;
mod recovery;
mod status;
#[cfg(test)]
mod tests;
mod versions;

pub use status::Metrics;

use std::sync::Arc;

use engine::Engine;
use futures_util::FutureExt as _;
use futures_util::future;

use crate::cluster::{PeerService, Router, VersionRaiser};
use crate::consensus::{Confirmer, Group, GroupSet, Memberships};
use crate::local::{CommitFile, StoreConfig, Versions};
use crate::replica::{
    AppliedState, Availability, CorruptFiles, Flushes, Holds, HubPort, Leadership, Lifecycle, OtherGroups,
    Shards,
};
use crate::transport::Links;
use crate::types::auth::Caller;
use crate::types::request::At;
use crate::types::{Command, Counters, Error, Response, Result};
use crate::watch::{Hub, Sources, WatchStream};

/// See the module's text. Cheap to clone.
#[derive(Clone)]
pub struct Store {
    parts: Arc<Parts>,
    hub: Arc<Hub>,
    shard: usize,
    caller: Caller,
}

/// What the methods of [`Store`] use. It is private to this floor: the floors below get only the parts that they use.
struct Parts {
    config: Arc<StoreConfig>,
    engine: Arc<Engine>,
    applied: Arc<AppliedState>,
    other_groups: Arc<OtherGroups>,
    leadership: Arc<Leadership>,
    availability: Arc<Availability>,
    lifecycle: Arc<Lifecycle>,
    flushes: Arc<Flushes>,
    holds: Arc<Holds>,
    corrupt: Arc<CorruptFiles>,
    counters: Arc<Counters>,
    versions: Arc<Versions>,
    memberships: Arc<Memberships>,
    commit_file: CommitFile,
    shards: Arc<Shards>,
    watch_sources: Arc<Sources>,
    groups: Arc<GroupSet>,
    confirmer: Confirmer,
    links: Arc<Links>,
    router: Arc<Router>,
    version_raiser: Arc<VersionRaiser>,
    peer_service: PeerService,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store").field("shard", &self.shard).finish_non_exhaustive()
    }
}

impl Store {
    /// A handle for another shard, and a task for that shard to run. The tasks of a shard may change their thread, but never run two at
    /// once.
    pub fn new_shard(&self) -> (Store, impl Future<Output = ()> + Send + use<>) {
        let (hub, shard, task) = add_shard(&self.parts.shards, Arc::clone(&self.parts.watch_sources));
        (Store { hub, shard, ..self.clone() }, task)
    }

    /// A handle for the runtime of the calling task, which runs the new shard's task.
    #[deprecated(note = "use `Store::new_shard`")]
    #[must_use]
    pub fn on_this_shard(&self) -> Store {
        let (store, task) = self.new_shard();
        tokio::spawn(task);
        store
    }

    /// A stream for watchers, to be used by one task of this shard.
    #[must_use]
    pub fn watch_stream(&self) -> WatchStream {
        WatchStream::new(Arc::clone(&self.hub), self.parts.confirmer.clone())
    }

    fn home(&self) -> &Group {
        &self.parts.groups.home
    }

    /// Waits until this member's applied state is confirmed to be the newest.
    async fn confirm(&self) -> Result<()> {
        self.parts.availability.check_replicating()?;
        self.parts.router.confirm().await
    }

    /// Has a command evaluated and applied for this handle's caller.
    async fn submit(&self, command: Command) -> Result<At<Response>> {
        let parts = &*self.parts;
        if parts.lifecycle.is_stopping() {
            return Err(Error::Stopped);
        }
        parts.availability.check_replicating()?;
        let _slot = parts.router.reserve()?;
        if self.caller == Caller::Impostor {
            return Err(Error::InvalidToken);
        }
        parts.router.submit(command.by(self.caller.clone()), self.shard).await
    }
}

/// Adds a shard. Returns its watch hub, its number, and the task that it must run.
fn add_shard(
    shards: &Shards,
    sources: Arc<Sources>,
) -> (Arc<Hub>, usize, impl Future<Output = ()> + Send + use<>) {
    let port = Arc::new(HubPort::default());
    let hub = Hub::new(sources, Arc::clone(&port));
    let (shard, deliveries) = shards.add(port);
    let task = future::join(deliveries, Arc::clone(&hub).run()).map(drop);
    (hub, shard, task)
}
