//! The crate's public API. It validates requests and passes them down; the rules are in the lower layers.
//!
//! A [`Store`] is a handle for one shard. The one that [`Store::open`] returns belongs to the home shard, where the home group
//! runs; [`Store::new_shard`] makes one for another shard. Reads run on the caller's shard. Writes go to an evaluator, and their responses
//! return in one message for each shard and batch.
//!
//! A handle has a caller. The member's own handle may do everything; a client's, from [`Store::asked_by`], is limited
//! to that client's permissions.
//!
//! * `open`: builds all parts. `tasks`: starts their tasks. `lifecycle`: joining, stopping, failing.
//! * `readiness`: whether the member may serve. `forming` and `missing_files`: why it may not accept writes.
//! * `group_shards`: the shards of the other groups.
//! * `kv`, `lease`, `maintenance`, `cluster`, `auth`: etcd's services.
//! * `activity`, `groups`, `log`, `policy`, `ranges`, `space`, `versions`: Keelson's own.
//! * `status`, `member_states`: status and metrics. `background`: the steps that the owner runs on its own threads.

mod activity;
mod auth;
mod background;
mod cluster;
mod forming;
mod group_shards;
mod groups;
mod kv;
mod lease;
mod lifecycle;
mod log;
mod maintenance;
mod member_states;
mod missing_files;
mod open;
mod policy;
mod ranges;
mod readiness;
mod set_members;
mod sets;
mod space;
mod status;
mod tasks;
#[cfg(test)]
mod tests;
mod versions;

pub use status::Metrics;
pub use versions::MemberVersion;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use engine::Engine;
use futures_util::FutureExt as _;
use futures_util::future;

use crate::accounting::{Dice, Phase, Recorder, Trace};
use crate::admission::{Gate, Lanes, Pacer, Profile, Sender};
use crate::cluster::{Leaders, PeerService, RangeManager, Router, StandbyLags, VersionRaiser};
use crate::consensus::{Confirmer, Group, GroupSet, Memberships};
use crate::local::{StoreConfig, Versions};
use crate::read::{Histories, LogHolds};
use crate::remote::Remote;
use crate::replica::{
    AppliedState, Availability, CorruptFiles, Flushes, HOME_SHARD, Holds, HubPort, Leadership, Lifecycle,
    OtherGroups, Shards, Usage,
};
use crate::transport::{Links, Relays};
use crate::types::auth::Caller;
use crate::types::policy::{Client, Method};
use crate::types::request::At;
use crate::types::{Command, Counters, Error, Response, Result};
use crate::watch::{Hub, Owner, Sources, WatchStream};
use group_shards::GroupShards;

/// A handle to a member's store, bound to one shard and one caller. Cheap to clone.
#[derive(Clone)]
pub struct Store {
    parts: Arc<Parts>,
    shard: Arc<Shard>,
    caller: Caller,
    client: Client,
    /// The trace of this handle's request, if it is sampled.
    trace: Option<Arc<Trace>>,
}

/// State shared by the handles of one shard.
struct Shard {
    number: usize,
    hub: Arc<Hub>,
    lanes: Arc<Lanes>,
    remote: Arc<Remote>,
    dice: Dice,
}

/// The components behind a [`Store`]. Private to this layer: lower layers receive only the components that they use.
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
    log_holds: LogHolds,
    corrupt: Arc<CorruptFiles>,
    files: Arc<crate::local::MemberFiles>,
    counters: Arc<Counters>,
    usage: Arc<Usage>,
    compression: Arc<crate::replica::ValueCompression>,
    gate: Arc<Gate>,
    recorder: Arc<Recorder>,
    versions: Arc<Versions>,
    memberships: Arc<Memberships>,
    shards: Arc<Shards>,
    relays: Arc<Relays>,
    remote: Arc<Remote>,
    group_shards: GroupShards,
    /// Number of shards that serve clients, including the home shard.
    client_shards: AtomicU32,
    watch_sources: Arc<Sources>,
    groups: Arc<GroupSet>,
    confirmer: Confirmer,
    links: Arc<Links>,
    router: Arc<Router>,
    leaders: Arc<Leaders>,
    standby_lags: Arc<StandbyLags>,
    histories: Arc<Histories>,
    version_raiser: Arc<VersionRaiser>,
    range_manager: Arc<RangeManager>,
    peer_service: PeerService,
    /// Lets only one [`Store::build_list`] run at a time.
    list_turn: Arc<tokio::sync::Mutex<()>>,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store").field("shard", &self.shard.number).finish_non_exhaustive()
    }
}

impl Store {
    /// Adds a shard. Returns its handle, and a task that the shard must run. A shard's tasks may migrate between threads, but no two of
    /// them may run at once. The nth new shard paces its long reads, and runs its connections to other replica sets, on the nth spawner, so
    /// it should run on that spawner too.
    pub fn new_shard(&self) -> (Store, impl Future<Output = ()> + Send + use<>) {
        let Parts { relays, watch_sources, remote, client_shards, group_shards, .. } = &*self.parts;
        let number = client_shards.fetch_add(1, Ordering::Relaxed);
        let position = Some(number as usize - 1).filter(|position| *position < group_shards.spawners.len());
        let (sources, remote) = (Arc::clone(watch_sources), remote.for_clients(number));
        let (shard, task) = add_shard(group_shards, relays, sources, remote, position);
        (Store { shard, ..self.clone() }, task)
    }

    /// A stream for watchers, to be used by one task of this shard.
    #[must_use]
    pub fn watch_stream(&self) -> WatchStream {
        let (gate, lanes) = (Arc::clone(&self.parts.gate), Arc::clone(&self.shard.lanes));
        let (caller, client) = (self.caller.clone(), self.client);
        let owner = Owner { connection: client.connection, caller: caller.clone() };
        let new_pacer =
            move |is_replay| gate.watch_pacer(is_replay, Sender { caller: &caller, client }, &lanes);
        WatchStream::new(
            Arc::clone(&self.shard.hub),
            self.parts.confirmer.clone(),
            Arc::clone(&self.shard.lanes),
            Box::new(new_pacer),
        )
        .with_owner(owner)
    }

    fn sender(&self) -> Sender<'_> {
        Sender { caller: &self.caller, client: self.client }
    }

    /// Runs `build`, which assembles a long list response, on a thread that serves no requests. That thread also reads the log, so only one
    /// list is queued there at a time.
    async fn build_list<T: Send + 'static>(
        &self,
        build: impl FnOnce(&Store) -> T + Send + Sync + 'static,
    ) -> Result<T> {
        let (turn, store) = (Arc::clone(&self.parts.list_turn).lock_owned().await, self.clone());
        let work = move || {
            // Held here, since the request may be canceled.
            let _turn = turn;
            build(&store)
        };
        self.home().run_blocking(work).await
    }

    /// The pacer for a long read that is never shed.
    fn pacer(&self, method: Method) -> Pacer {
        self.parts.gate.pacer(method, self.sender(), &self.shard.lanes)
    }

    fn home(&self) -> &Group {
        &self.parts.groups.home
    }

    /// Waits until this member's applied state is confirmed to be the newest.
    async fn confirm(&self) -> Result<()> {
        self.parts.availability.check_replicating()?;
        self.enter(Phase::Raft);
        let (Parts { router, relays, confirmer, .. }, shard) = (&*self.parts, self.shard.number);
        if shard != HOME_SHARD && confirmer.is_needed() {
            // The home shard confirms many reads at once, and then wakes only the relay.
            relays.of(shard).wait(router.confirm()).await?;
        } else {
            router.confirm().await?;
        }
        self.enter(Phase::Execute);
        Ok(())
    }

    /// Submits a command on behalf of this handle's caller, and waits until it is applied.
    async fn submit(&self, command: Command) -> Result<At<Response>> {
        let parts = &*self.parts;
        if parts.lifecycle.is_stopping() {
            return Err(Error::Stopped);
        }
        parts.availability.check_replicating()?;
        if !parts.versions.is_supported() {
            self.until_version_is_supported().await?;
        }
        if parts.availability.check_durable().is_err() && self.must_be_durable(&command) {
            self.until_durable().await?;
        }

        self.enter(Phase::Queue);
        if self.caller == Caller::Impostor {
            return Err(Error::InvalidToken);
        }
        let permit = parts.gate.admit_command(&command, self.sender(), &self.shard.lanes).await?;
        let note_shed = |command: &Command| parts.gate.note_shed(Profile::of_command(command), &self.caller);
        let _slot = parts.router.reserve().inspect_err(|_| note_shed(&command))?;
        self.enter(Phase::Raft);
        let (command, mut permit) = (command.by(self.caller.clone()), permit);
        let result = parts.router.submit_admitted(&command, self.shard.number, &mut permit).await;
        if matches!(result, Err(Error::TooManyRequests)) {
            note_shed(command.without_caller());
        }
        if let (Some(mut permit), Ok(response)) = (permit, &result) {
            permit
                .charge(Profile::cost_of_response(&response.answer), Profile::is_committed(&response.answer));
        }
        result
    }
}

/// Adds a shard, and returns it with the task that it must run. `position` is that of the shard's spawner,
/// which runs its read schedulers; without a spawner, the shard runs its own.
fn add_shard(
    shards: &GroupShards,
    relays: &Relays,
    sources: Arc<Sources>,
    remote: Remote,
    position: Option<usize>,
) -> (Arc<Shard>, impl Future<Output = ()> + Send + use<>) {
    let (port, lanes) = (Arc::new(HubPort::default()), position.map(|position| shards.lanes_at(position)));
    let (seed, pressure) = (sources.config.seed, Arc::clone(sources.gate.pressure()));
    let (has_own_lanes, lanes, remote) = (lanes.is_none(), lanes.unwrap_or_default(), Arc::new(remote));
    let rounds = future::OptionFuture::from(has_own_lanes.then(|| lanes.run(pressure)));
    let (hub, watching) =
        Hub::new(sources, Arc::clone(&port), &remote, Arc::clone(&lanes), shards.offload.on(position));
    let (number, writing) = shards.register(port, position);
    let task = future::join4(writing, relays.add(number), watching, rounds).map(drop);
    (Arc::new(Shard { number, hub, lanes, remote, dice: Dice::new(seed ^ number as u64) }), task)
}
