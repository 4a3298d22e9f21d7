//! Starts a group's raft instance on its log, and spawns its background tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use engine::log::GroupId;
use openraft::error::{InitializeError, RaftError};
use openraft::{Config, EmptyNode, SnapshotPolicy};
use openraft_rt::deterministic_rng::DeterministicRng;
use parking_lot::Mutex;
use sorted::VecMap;
use tokio::sync::watch;
use tokio::time::Instant;

use super::elections::report_elections;
use super::handover::abort_failed_transfers;
use super::quorum::Quorum;
use super::retention::purge;
use super::tasks::{announce_changes, drive_heartbeats, readmit, supervise};
use super::{Group, Raft, fatal};
use crate::consensus::births::Prepared;
use crate::consensus::clock::{CLOCK, Clock};
use crate::consensus::leading::Leading;
use crate::consensus::machine::LoadingMachine;
use crate::consensus::network::Network;
use crate::consensus::notices::Awaited;
use crate::consensus::reversions::Reversions;
use crate::consensus::runtime::{ShardRuntime, on_shard};
use crate::local::StoreConfig;
use crate::replica::{AppliedState, Flushes, Lifecycle, OtherGroups, unless_retired};
use crate::transport::Links;
use crate::types::{Counters, Result, Spawners};

/// The dependencies for starting any group on this member.
#[derive(Clone)]
pub struct Starter {
    pub config: Arc<StoreConfig>,
    pub links: Arc<Links>,
    pub applied: Arc<AppliedState>,
    pub awaited: Arc<Awaited>,
    pub other_groups: Arc<OtherGroups>,
    pub flushes: Arc<Flushes>,
    pub lifecycle: Arc<Lifecycle>,
    pub counters: Arc<Counters>,
    pub spawners: Spawners,
}

/// Runs `task` so that all randomness in the raft instances that it starts comes from `seed`.
pub async fn with_seed<T>(seed: u64, task: impl Future<Output = T>) -> T {
    DeterministicRng::<ShardRuntime>::scope(seed, task).await
}

impl Starter {
    /// Starts a group on its shard. Each founder of a new group initializes it with all founders.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub(in crate::consensus) async fn start(&self, prepared: Prepared) -> Result<Group> {
        let Prepared { id, store, machine } = prepared;
        let member = self.config.member.id;
        let (log, committer, snapshots) = (store.view(), store.committer(), machine.snapshots().clone());
        let machine = LoadingMachine { machine, log: log.clone() };
        let leading = Arc::new(Leading::default());
        let reversions = Arc::new(Reversions::default());
        let election = Duration::from_millis(self.config.election_ms);
        let clock = Arc::new(Clock::new(election));
        let network = Network {
            clock: Arc::clone(&clock),
            links: Arc::clone(&self.links),
            group: id,
            reversions: Arc::clone(&reversions),
            awaited: Arc::clone(&self.awaited),
            leading: Arc::clone(&leading),
            purge_index: Arc::default(),
        };
        let heartbeat = Duration::from_millis(self.config.heartbeat_ms);
        let quorum = Arc::new(Quorum::new(network.clone(), heartbeat));
        let raft = Raft::new(member, Arc::new(raft_config(&self.config)?), network, store, machine);
        let raft =
            on_shard(self.spawners.of(id), CLOCK.scope(Arc::clone(&clock), raft)).await.map_err(fatal)?;
        let (announcer, changes) = watch::channel(());
        let group = Group {
            server: raft.server_metrics(),
            changes,
            data: raft.data_metrics(),
            raft,
            log,
            committer,
            member,
            heard: Arc::default(),
            matched_term: Arc::default(),
            leading,
            transfer_term: Default::default(),
            last_transfer: Arc::default(),
            elected: Arc::new(Mutex::new((0, Instant::now()))),
            election,
            clock,
            quorum,
            reversions,
        };
        initialize(&group, self.founders(id)).await?;
        elect_if_alone(&group).await?;
        let progress = self.other_groups.progress.get(id);
        let (flushed, floor) = match &progress {
            None => (self.flushes.flushed.subscribe(), self.applied.subscribe_log_floor()),
            Some(progress) => (progress.flushed.subscribe(), progress.log_floor.subscribe()),
        };
        let purging = purge(group.clone(), Arc::clone(&self.applied), snapshots, flushed, floor);
        self.spawners.spawn(id, unless_retired(progress.clone(), purging));
        self.spawners.spawn(id, unless_retired(progress.clone(), drive_heartbeats(group.clone(), heartbeat)));
        self.spawners.spawn(
            id,
            unless_retired(progress.clone(), supervise(group.clone(), Arc::clone(&self.lifecycle))),
        );
        let aborting = abort_failed_transfers(group.clone(), Arc::clone(&self.lifecycle));
        self.spawners.spawn(id, unless_retired(progress.clone(), aborting));
        let readmitting = readmit(group.clone(), Arc::clone(&self.lifecycle));
        self.spawners.spawn(id, unless_retired(progress, readmitting));
        self.spawners.spawn(id, announce_changes(group.clone(), announcer));
        self.spawners.spawn(id, report_elections(group.clone(), Arc::clone(&self.counters)));
        Ok(group)
    }

    /// The initial voters of a group. May be empty on a member that joined later, because the initial voters
    /// add that member.
    fn founders(&self, group: GroupId) -> BTreeSet<u64> {
        let identity = &self.config.identity;
        if identity.origin.founds && group < identity.origin.division.groups {
            return identity.initial_voters(group).collect();
        }
        self.applied.group(group).map(|group| group.founders).unwrap_or_default()
    }
}

async fn initialize(group: &Group, founders: BTreeSet<u64>) -> Result<()> {
    if !founders.contains(&group.member) || group.raft.is_initialized().await.map_err(fatal)? {
        return Ok(());
    }
    let voters: VecMap<_, _> = founders.into_iter().map(|member| (member, EmptyNode {})).collect();
    match group.raft.initialize(BTreeMap::from(voters)).await {
        // Another founder was faster, and has already requested a vote.
        Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
        Err(error) => Err(fatal(error)),
    }
}

/// Starts an election at once if this member is the only voter, which need not wait for an election timeout.
async fn elect_if_alone(group: &Group) -> Result<()> {
    let member = group.member;
    let is_alone =
        group.raft.with_raft_state(move |state| state.membership_state.effective().voter_ids().eq([member]));
    if is_alone.await.map_err(fatal)? {
        group.raft.trigger().elect(false).await.map_err(fatal)?;
    }
    Ok(())
}

/// Builds openraft's configuration from the store's.
///
/// # Errors
/// [`Error::Storage`] if openraft rejects the configuration.
pub(in crate::consensus) fn raft_config(store: &StoreConfig) -> Result<Config> {
    // openraft requires `heartbeat_interval` < min < max, which rounding would break for timeouts under 16 ms.
    let election_timeout_min = (store.election_ms / 4).max(store.election_ms / 5 + 1);
    let config = Config {
        cluster_name: format!("{:x}", store.identity.origin.cluster_id),
        // `drive_heartbeats` triggers them.
        enable_heartbeat: false,
        // The pause before a heartbeat is repeated. It also sets the timeout for the response.
        heartbeat_interval: store.heartbeat_ms.max(store.election_ms / 5),
        // openraft waits for a leader lease first, then for the drawn timeout: so a member campaigns 0.75 to
        // 1 election timeouts after the last heartbeat.
        election_timeout_min,
        election_timeout_max: (store.election_ms / 2).max(election_timeout_min + 1),
        snapshot_policy: SnapshotPolicy::Never,
        // Only `purge` decides which entries to drop.
        max_in_snapshot_log_to_keep: u64::MAX,
        enable_pre_vote: Some(true),
        // Followers may hold entries that a leader lost in a crash. If it resumed the same term, it would
        // write others under their ids.
        enable_leader_restore: Some(false),
        // `reversions` decides when openraft learns of one.
        allow_log_reversion: Some(true),
        ..Config::default()
    };
    config.validate().map_err(fatal)
}
