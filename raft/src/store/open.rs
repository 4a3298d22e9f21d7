//! Opens a store: builds its components from the lowest layer up, and starts its background tasks through
//! `tasks`.

use std::sync::Arc;
use std::time::Duration;

use engine::log::GroupId;
use engine::{Engine, Opened};
use parking_lot::Mutex;
use sorted::VecMap;

use super::tasks::{Evaluators, spawn_until_stopped, start_cluster_tasks};
use super::{GroupShards, Parts, Shard, Store, add_shard};
use crate::accounting::Recorder;
use crate::admission::{Gate, Sender, keep_counted};
use crate::cluster::{
    Activity, DiskGuard, DiskProbe, EventLog, Leaders, PeerService, Peers, RangeInputs, RangeManager,
    ReachabilityProbe, Router, RouterInputs, SpaceMonitor, VersionRaiser, end_retired_groups,
};
use crate::consensus::{
    Awaited, Committer, Confirmer, DeletionStart, GroupSet, LogCosts, LogReads, Majority, Memberships,
    Outputs, Publisher, RaftService, Starter, Startup, StoredState, start_groups, with_seed,
};
use crate::leader::{Inbox, Precompression, Queue};
use crate::local::{MemberFiles, Met, StoreConfig, Versions};
use crate::read::{Histories, HistorySessions, SpaceReader};
use crate::remote::Remote;
use crate::replica::{
    AppliedState, Availability, CorruptFiles, Flushes, GroupProgress, HOME_SHARD, Holds, Leadership,
    Lifecycle, LoadSampler, OtherGroups, Proposals, Registry, Shards, StateWriter, Tail, Usage,
    ValueCompression,
};
use crate::state::HomeState;
use crate::transfer::{ImageSource, mark_corrupt};
use crate::transport::{Links, Relays};
use crate::types::auth::Caller;
use crate::types::policy::{Client, Method};
use crate::types::{Boxed, Counters, Error, HOME, Result, Spawner, Spawners, boxed, spawn};
use crate::watch::{SourceState, Sources};

impl Store {
    /// Opens the store of one member in the runtime of the calling task, which becomes the home shard.
    ///
    /// `keep` receives the work that blocks on the disk. The owner of the [`Committer`] calls its step
    /// whenever `wake` is called, and the owner of the [`LogReads`] runs them as they arrive.
    ///
    /// The raft groups other than home run on the shards of `spawners`, if there are any, round-robin: each with
    /// its raft instance, its evaluator and its peer connections. Those shards also receive forwarded writes, and
    /// share the work of compression. A connection must therefore be usable from their runtimes.
    ///
    /// Opening needs no other member; [`Store::joined`] tells when the store can serve.
    ///
    /// # Errors
    /// [`crate::Error::Storage`] if the stored state or the log cannot be used; [`crate::Error::Version`] if
    /// their format version is too high. [`crate::Error::Damaged`] if the log is corrupt: the directory is
    /// then [`crate::unfinished`].
    pub async fn open(
        opened: Opened,
        config: StoreConfig,
        spawners: Vec<Spawner>,
        wake: Arc<dyn Fn() + Send + Sync>,
        keep: impl FnOnce(Arc<Committer>, LogReads),
    ) -> Result<Store> {
        let (base, state) = Base::restore(opened, config, spawners)?;
        let (starter, outputs) = base.raft_inputs(state);
        let (startup, reads) =
            Startup::new(starter, outputs, wake).map_err(|error| base.start_error(error))?;
        keep(Arc::clone(&startup.committer), reads);
        Store::start(base, startup).await
    }

    /// Starts the raft groups, and then the store's tasks.
    fn start(base: Base, startup: Startup) -> Boxed<'static, Result<Store>> {
        boxed(async move {
            let starting = start_groups(startup, base.files.committed.position());
            let started =
                with_seed(base.config.seed, starting).await.map_err(|error| base.start_error(error))?;
            let groups = Arc::new(GroupSet { home: Arc::new(started.home), others: Registry::default() });

            let (home_queue, home_inbox) = Inbox::channel();
            let evaluators = Evaluators { home_queue: home_queue.downgrade(), group_queues: Arc::default() };
            let paths = base.open_paths(groups, home_queue, evaluators.group_queues.clone());
            let (shard, proposals) = (paths.shard.clone(), base.proposals.clone());
            let parts = Arc::new(base.into_parts(paths));

            evaluators.start_home(&parts, home_inbox, proposals);
            for (id, group) in started.others {
                evaluators.start_group(&parts, id, group);
            }
            spawn(evaluators.start_created_groups(Arc::downgrade(&parts), started.created));
            start_cluster_tasks(&parts);
            let store =
                Store { parts, shard, caller: Caller::Member, client: Client::default(), trace: None };
            let disk = store.parts.remote.disk.clone();
            let (engine, usage, pacer) =
                (store.parts.engine.clone(), store.parts.usage.clone(), store.pacer(Method::List));
            spawn_until_stopped(
                &store.parts,
                async move { keep_counted(&engine, &disk, &usage, &pacer).await },
            );
            spawn_until_stopped(&store.parts, store.clone().free_corrupt_files());
            Ok(store)
        })
    }
}

/// The store's components that exist before raft starts.
struct Base {
    config: Arc<StoreConfig>,
    engine: Arc<Engine>,
    versions: Arc<Versions>,
    applied: Arc<AppliedState>,
    other_groups: Arc<OtherGroups>,
    memberships: Arc<Memberships>,
    deletion_start: Arc<DeletionStart>,
    compression: Arc<ValueCompression>,
    tail: Arc<Tail>,
    usage: Arc<Usage>,
    load: Arc<LoadSampler>,
    gate: Arc<Gate>,
    flushes: Arc<Flushes>,
    counters: Arc<Counters>,
    lifecycle: Arc<Lifecycle>,
    leadership: Arc<Leadership>,
    availability: Arc<Availability>,
    holds: Arc<Holds>,
    corrupt: Arc<CorruptFiles>,
    met: Arc<Met>,
    files: Arc<MemberFiles>,
    shards: Arc<Shards>,
    proposals: Arc<Proposals>,
    peers: Arc<Peers>,
    links: Arc<Links>,
    awaited: Arc<Awaited>,
    relays: Arc<Relays>,
    spawners: Spawners,
}

/// The store's components that reads, watches and writes go through.
struct Paths {
    groups: Arc<GroupSet>,
    remote: Arc<Remote>,
    watch_sources: Arc<Sources>,
    shard: Arc<Shard>,
    group_shards: GroupShards,
    confirmer: Confirmer,
    router: Arc<Router>,
    leaders: Arc<Leaders>,
}

impl Base {
    /// Restores the stored state from disk. The returned writer is for the state machine.
    fn restore(opened: Opened, config: StoreConfig, spawners: Vec<Spawner>) -> Result<(Base, StateWriter)> {
        let mut stored = StoredState::open(opened.state.as_deref())?;
        let (config, engine) = (Arc::new(config), Arc::new(opened.engine));
        let versions = Arc::new(Versions::open(&**engine.disk(), config.dialer.build())?);
        stored.home.own_set = config.identity.stored_set(&**engine.disk())?;
        let met = Arc::new(Met::load(Arc::clone(engine.disk()))?);
        let files =
            MemberFiles::open(engine.disk().clone(), config.identity.clone(), versions.clone(), met.clone())?;
        files.update_lineage(|lineage| lineage.is_forcing = config.forces_new_cluster);
        restore_revisions(&engine, &stored.home);
        end_retired_groups(&engine, &stored.home);
        versions.advance(&**engine.disk(), &config.identity, stored.home.cluster_version)?;

        let flushed = |group| opened.applied.groups.get(&group).copied().unwrap_or(0);
        let (other_groups, memberships) = restore_groups(&config, &stored, flushed);
        let compression = Arc::new(ValueCompression::new(config.compression.clone()));
        compression.set_dictionaries(&stored.home.dictionaries, &engine)?;
        let tail = Arc::new(Tail::new(stored.home.revision));
        let awaits_bump = !config.identity.bump_above.is_empty() && stored.home.members.is_empty();
        let availability = Arc::new(Availability::new(awaits_bump, versions.build().min_version()));
        if !stored.home.members.is_empty() {
            availability.note_version(stored.home.cluster_version);
        }
        let state = StateWriter::new(stored.home, config.member.id, config.identity.origin.members.clone());
        let applied = Arc::clone(state.reader());
        let usage = Arc::new(Usage::default());
        usage.set_quotas(&applied.policy().quotas, &applied.placement());
        let (counters, lifecycle) = (Arc::<Counters>::default(), Arc::<Lifecycle>::default());

        let spawners = Spawners::new(spawners);
        let peers = Arc::new(Peers::new(
            config.member.id,
            applied.clone(),
            memberships.clone(),
            versions.clone(),
            met.clone(),
            files.lineage(),
        ));
        let links = Arc::new(peers.links(&config, lifecycle.clone(), spawners.clone()));
        let base = Base {
            load: Arc::new(LoadSampler::new(config.seed)),
            gate: Arc::new(Gate::new(applied.clone(), config.request_timeout())),
            flushes: Arc::new(Flushes::new(flushed(HOME))),
            proposals: Arc::new(Proposals::new(counters.clone())),
            leadership: Arc::default(),
            availability,
            holds: Arc::default(),
            corrupt: Arc::default(),
            met,
            files: Arc::new(files),
            shards: Arc::default(),
            awaited: Arc::default(),
            relays: Arc::default(),
            config,
            engine,
            versions,
            applied,
            other_groups,
            memberships,
            deletion_start: Arc::default(),
            compression,
            tail,
            usage,
            counters,
            lifecycle,
            peers,
            links,
            spawners,
        };
        Ok((base, state))
    }

    /// The error to report for a failed start. If corruption was found, marks the store for a rebuild, except
    /// under `--force-new-cluster`, which leaves no peers to rebuild from.
    fn start_error(&self, error: Error) -> Error {
        if matches!(error, Error::SetChange(_)) {
            // The forced start was rejected, so the next start must not resume it.
            self.files.update_lineage(|lineage| lineage.is_forcing = false);
        }
        match self.engine.take_damages().first().filter(|_| !self.config.forces_new_cluster) {
            Some(damage) => mark_corrupt(&**self.engine.disk(), damage).err().unwrap_or(Error::Damaged),
            None => error,
        }
    }

    fn raft_inputs(&self, state: StateWriter) -> (Starter, Outputs) {
        let starter = Starter {
            awaited: self.awaited.clone(),
            config: self.config.clone(),
            links: self.links.clone(),
            applied: self.applied.clone(),
            other_groups: self.other_groups.clone(),
            flushes: self.flushes.clone(),
            lifecycle: self.lifecycle.clone(),
            counters: self.counters.clone(),
            spawners: self.spawners.clone(),
        };
        let outputs = Outputs {
            state,
            memberships: self.memberships.clone(),
            deletion_start: self.deletion_start.clone(),
            proposals: self.proposals.clone(),
            versions: self.versions.clone(),
            publisher: Publisher {
                engine: self.engine.clone(),
                tail: self.tail.clone(),
                usage: self.usage.clone(),
                load: self.load.clone(),
                compression: self.compression.clone(),
                shards: self.shards.clone(),
                availability: self.availability.clone(),
                counters: self.counters.clone(),
            },
        };
        (starter, outputs)
    }

    /// Creates the components that serve requests, and starts the tasks of the home shard and of its watches.
    fn open_paths(
        &self,
        groups: Arc<GroupSet>,
        home_queue: Queue,
        group_queues: Arc<Registry<Queue>>,
    ) -> Paths {
        let remote = Arc::new(Remote::new(
            &self.config,
            self.engine.clone(),
            self.applied.clone(),
            self.usage.clone(),
            self.links.clone(),
        ));
        let watch_sources = Arc::new(Sources {
            engine: self.engine.clone(),
            applied: self.applied.clone(),
            tail: self.tail.clone(),
            disk: remote.disk.clone(),
            gate: self.gate.clone(),
            hubs: Default::default(),
            previous: Default::default(),
            counters: self.counters.clone(),
            config: self.config.clone(),
            merged: SourceState::default(),
        });
        spawn(watch_sources.clone().wake_polls());
        let precompression =
            Arc::new(Precompression::new(self.compression.clone(), self.applied.clone(), self.gate.clone()));
        let group_shards = GroupShards::new(
            self.spawners.clone(),
            self.shards.clone(),
            self.gate.clone(),
            precompression.clone(),
        );
        let (shard, shard_task) =
            add_shard(&group_shards, &self.relays, watch_sources.clone(), remote.for_clients(0), None);
        assert_eq!(shard.number, HOME_SHARD, "the first shard is the home shard");
        spawn(shard_task);
        let confirmer = Confirmer::new(
            self.applied.clone(),
            self.leadership.clone(),
            groups.home.clone(),
            self.links.clone(),
        );
        let router = Arc::new(Router::new(RouterInputs {
            engine: self.engine.clone(),
            applied: self.applied.clone(),
            availability: self.availability.clone(),
            leadership: self.leadership.clone(),
            lifecycle: self.lifecycle.clone(),
            groups: groups.clone(),
            links: self.links.clone(),
            relays: self.relays.clone(),
            precompression,
            remote: remote.clone(),
            confirmer: confirmer.clone(),
            home_queue,
            group_queues,
            timeout: self.config.request_timeout(),
        }));
        let probe =
            ReachabilityProbe::new(self.applied.clone(), self.availability.clone(), self.links.clone());
        let disk = DiskProbe { engine: self.engine.clone(), reads: remote.disk.clone() };
        let leaders = Arc::new(Leaders::new(remote.election, groups.clone(), probe, disk, router.clone()));
        Paths { groups, remote, watch_sources, shard, group_shards, confirmer, router, leaders }
    }

    fn into_parts(self, paths: Paths) -> Parts {
        let peer_service = self.peer_service(&paths);
        Parts {
            client_shards: 1.into(),
            standby_lags: Arc::default(),
            config: self.config,
            engine: self.engine,
            applied: self.applied,
            other_groups: self.other_groups,
            leadership: self.leadership,
            availability: self.availability,
            lifecycle: self.lifecycle,
            flushes: self.flushes,
            holds: self.holds,
            corrupt: self.corrupt,
            files: self.files,
            counters: self.counters,
            usage: self.usage,
            compression: self.compression,
            gate: self.gate,
            recorder: peer_service.activity.recorder.clone(),
            versions: self.versions,
            memberships: self.memberships,
            group_shards: paths.group_shards,
            shards: self.shards,
            relays: self.relays,
            histories: Arc::new(Histories::new(paths.remote.clone())),
            remote: paths.remote,
            watch_sources: paths.watch_sources,
            groups: paths.groups,
            confirmer: paths.confirmer,
            links: self.links,
            router: paths.router,
            leaders: paths.leaders,
            version_raiser: peer_service.version.clone(),
            range_manager: peer_service.ranges.clone(),
            list_turn: Arc::default(),
            log_holds: Default::default(),
            peer_service,
        }
    }

    fn peer_service(&self, paths: &Paths) -> PeerService {
        let new_pacer = {
            let (gate, lanes) = (self.gate.clone(), paths.shard.lanes.clone());
            move || {
                gate.pacer(
                    Method::Snapshot,
                    Sender { caller: &Caller::Member, client: Client::default() },
                    &lanes,
                )
            }
        };
        PeerService {
            activity: self.activity(paths),
            links: self.links.clone(),
            peers: self.peers.clone(),
            engine: self.engine.clone(),
            quota_bytes: self.config.quota_bytes,
            raft: RaftService {
                awaited: self.awaited.clone(),
                tail: self.tail.clone(),
                groups: paths.groups.clone(),
                other_groups: self.other_groups.clone(),
                engine: self.engine.clone(),
                has_rejected_entries: false.into(),
                append_bytes: 0.into(),
                availability: self.availability.clone(),
                lifecycle: self.lifecycle.clone(),
                applied: self.applied.clone(),
                majority: Arc::new(Majority::new(
                    self.applied.clone(),
                    self.memberships.clone(),
                    self.links.clone(),
                )),
            },
            router: paths.router.clone(),
            ranges: self.range_manager(paths),
            remote: paths.remote.clone(),
            watch_sources: paths.watch_sources.clone(),
            probe: paths.leaders.probe.clone(),
            disk_guard: self.disk_guard(paths),
            version: self.version_raiser(paths),
            images: Arc::new(ImageSource {
                store_id: self.config.identity.store_id,
                engine: self.engine.clone(),
                applied: self.applied.clone(),
                memberships: self.memberships.clone(),
                deletion_start: self.deletion_start.clone(),
                groups: paths.groups.clone(),
                holds: self.holds.clone(),
                costs: Arc::new(LogCosts::new(
                    self.config.kept_log_bytes,
                    self.engine.clone(),
                    self.applied.clone(),
                    self.links.clone(),
                )),
                corrupt: self.corrupt.clone(),
                lifecycle: self.lifecycle.clone(),
                met: self.met.clone(),
                keeping: self.files.keeping.clone(),
                verifying: Default::default(),
                disk: paths.remote.disk.clone(),
                reading: Default::default(),
            }),
            histories: HistorySessions::new(paths.remote.clone(), new_pacer.clone()),
            space: SpaceReader::new(paths.remote.clone(), new_pacer),
            counters: self.counters.clone(),
            rejections: Mutex::default(),
        }
    }

    fn version_raiser(&self, paths: &Paths) -> Arc<VersionRaiser> {
        Arc::new(VersionRaiser {
            config: self.config.clone(),
            disk: Arc::clone(self.engine.disk()),
            versions: self.versions.clone(),
            applied: self.applied.clone(),
            availability: self.availability.clone(),
            groups: paths.groups.clone(),
            links: self.links.clone(),
            router: paths.router.clone(),
        })
    }

    fn range_manager(&self, paths: &Paths) -> Arc<RangeManager> {
        Arc::new(RangeManager::new(RangeInputs {
            availability: self.availability.clone(),
            engine: self.engine.clone(),
            applied: self.applied.clone(),
            load: self.load.clone(),
            other_groups: self.other_groups.clone(),
            remote: paths.remote.clone(),
            quota_bytes: u64::try_from(self.config.quota_bytes).unwrap_or(0),
            groups: paths.groups.clone(),
            links: self.links.clone(),
            router: paths.router.clone(),
        }))
    }

    fn disk_guard(&self, paths: &Paths) -> Arc<DiskGuard> {
        let space = Arc::new(SpaceMonitor {
            config: self.config.clone(),
            engine: self.engine.clone(),
            applied: self.applied.clone(),
            availability: self.availability.clone(),
            groups: paths.groups.clone(),
            router: paths.router.clone(),
        });
        Arc::new(DiskGuard {
            election: Duration::from_millis(self.config.election_ms),
            engine: self.engine.clone(),
            applied: self.applied.clone(),
            availability: self.availability.clone(),
            groups: paths.groups.clone(),
            links: self.links.clone(),
            router: paths.router.clone(),
            leaders: paths.leaders.clone(),
            space,
        })
    }

    fn activity(&self, paths: &Paths) -> Arc<Activity> {
        Arc::new(Activity {
            recorder: Arc::new(Recorder::new(self.config.seed, self.config.wall_clock)),
            events: EventLog::new(
                self.config.clone(),
                self.applied.clone(),
                paths.groups.clone(),
                self.counters.clone(),
                paths.remote.clone(),
                self.links.clone(),
            ),
            watches: paths.watch_sources.clone(),
            applied: self.applied.clone(),
            links: self.links.clone(),
            counters: self.counters.clone(),
            wall_clock: self.config.wall_clock,
        })
    }
}

/// Brings the engine's revision and compaction revision to those of the stored state.
fn restore_revisions(engine: &Engine, home: &HomeState) {
    if home.compacted > 0 {
        engine.compact(home.compacted);
        for (group, floor) in home.history_floors() {
            engine.set_history_floor(group, floor);
        }
    }
    // A new engine has no revision; an empty store is at 1.
    engine.apply(&[], home.revision);
}

/// The groups of this member's set, other than home: those that the cluster was founded with and has not
/// retired, and those in the stored state.
fn restore_groups(
    config: &StoreConfig,
    stored: &StoredState,
    flushed: impl Fn(GroupId) -> u64,
) -> (Arc<OtherGroups>, Arc<Memberships>) {
    let (groups, mut memberships) = (OtherGroups::default(), VecMap::new());
    let (identity, home) = (&config.identity, &stored.home);
    let is_founder =
        |id: &GroupId| identity.initial_voters(*id).any(|voter| voter == identity.origin.member_id);
    let founded = (1..identity.origin.division.groups).filter(|id| is_founder(id) && !home.has_ended(*id));
    for id in founded.chain(home.groups.keys().copied().filter(|id| home.is_local(*id))) {
        let state = stored.home.groups.get(&id).cloned().unwrap_or_default();
        groups.progress.add(id, Arc::new(GroupProgress::new(state.numbered, flushed(id), state.log_floor)));
        memberships.insert(id, stored.others.get(&id).cloned().unwrap_or_default());
    }
    (Arc::new(groups), Arc::new(Memberships::new(stored.membership.clone(), memberships)))
}
