//! Builds the parts of a store from the bottom floor up, and has `tasks` start its tasks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use engine::log::GroupId;
use engine::{Engine, Opened};
use parking_lot::Mutex;

use super::tasks::{Evaluators, spawn_until_stopped, start_cluster_tasks};
use super::{GroupShards, Parts, Store, add_shard};
use crate::accounting::Recorder;
use crate::admission::{Gate, Sender, keep_counted};
use crate::cluster::{
    Activity, DiskGuard, EventLog, PeerService, Peers, RangeInputs, RangeManager, Router, RouterInputs,
    SpaceMonitor, VersionRaiser, end_retired_groups,
};
use crate::consensus::{
    Awaited, Committer, Confirmer, GroupSet, LogReads, Majority, Memberships, Outputs, Publisher,
    RaftService, Starter, StoredState, start_groups, with_seed,
};
use crate::leader::{Inbox, ReachabilityProbe};
use crate::local::{CommitFile, Met, StoreConfig, Versions};
use crate::read::{Histories, HistorySessions, SpaceReader};
use crate::remote::Remote;
use crate::replica::{
    Availability, CorruptFiles, Flushes, GroupProgress, HOME_SHARD, Holds, Leadership, Lifecycle,
    LoadSampler, OtherGroups, Proposals, Registry, Shards, StateWriter, Tail, Usage, ValueCompression,
};
use crate::state::HomeState;
use crate::transfer::ImageSource;
use crate::transport::Relays;
use crate::types::auth::Caller;
use crate::types::policy::{Client, Method};
use crate::types::{Counters, HOME, Result, Spawner, Spawners};
use crate::watch::{SourceState, Sources};

impl Store {
    /// Opens the store of one member in the runtime of the calling task, which becomes the home shard.
    ///
    /// `keep` receives the work that blocks on the disk. The owner of the [`Committer`] calls its step whenever `wake` is called, and
    /// the owner of the [`LogReads`] runs them as they arrive.
    ///
    /// Opening needs no other member; [`Store::joined`] tells when the store can serve.
    ///
    /// # Errors
    /// [`crate::Error::Storage`] if the stored state or the log cannot be used; [`crate::Error::Version`] if their format version is too high.
    pub async fn open(
        opened: Opened,
        config: StoreConfig,
        wake: Arc<dyn Fn() + Send + Sync>,
        keep: impl FnOnce(Arc<Committer>, LogReads),
    ) -> Result<Store> {
        Store::open_with_spawners(opened, config, Vec::new(), wake, keep).await
    }

    /// As [`Store::open`], but the raft groups other than home run on the shards of `spawners`, round-robin: each with its raft instance,
    /// its evaluator and its peer connections. A connection must therefore be usable from the runtimes of those shards.
    ///
    /// # Errors
    /// As [`Store::open`].
    pub async fn open_with_spawners(
        opened: Opened,
        config: StoreConfig,
        spawners: Vec<Spawner>,
        wake: Arc<dyn Fn() + Send + Sync>,
        keep: impl FnOnce(Arc<Committer>, LogReads),
    ) -> Result<Store> {
        // What the disk has.
        let mut stored = StoredState::open(opened.state.as_deref())?;
        let (config, engine) = (Arc::new(config), Arc::new(opened.engine));
        let versions = Arc::new(Versions::open(&**engine.disk(), config.dialer.build())?);
        stored.home.own_set = config.identity.stored_set(&**engine.disk())?;
        let met = Met::load(Arc::clone(engine.disk()))?;
        let commit_file = CommitFile::open(Arc::clone(engine.disk()));
        restore_revisions(&engine, &stored.home);
        end_retired_groups(&engine, &stored.home);
        versions.advance(&**engine.disk(), &config.identity, stored.home.cluster_version)?;

        // The replica.
        let flushed = |group| opened.applied.groups.get(&group).copied().unwrap_or(0);
        let (other_groups, memberships) = restore_groups(&config, &stored, flushed);
        let compression = Arc::new(ValueCompression::new(config.dialer.compression()));
        compression.set_cluster_version(stored.home.cluster_version);
        compression.set_dictionaries(&stored.home.dictionaries, &engine)?;
        let tail = Arc::new(Tail::new(stored.home.revision));
        let state = StateWriter::new(stored.home, config.member.id, config.identity.origin.members.clone());
        let applied = Arc::clone(state.reader());
        let usage = Arc::new(Usage::default());
        usage.set_quotas(&applied.policy().quotas, &applied.placement());
        let load = Arc::new(LoadSampler::new(config.seed));
        let gate = Arc::new(Gate::new(applied.clone(), Duration::from_millis(config.request_ms())));
        let flushes = Arc::new(Flushes::new(flushed(HOME)));
        let (counters, lifecycle) = (Arc::<Counters>::default(), Arc::<Lifecycle>::default());
        let (leadership, availability) = (Arc::<Leadership>::default(), Arc::<Availability>::default());
        let (holds, corrupt) = (Arc::<Holds>::default(), Arc::<CorruptFiles>::default());
        let (shards, proposals) = (Arc::<Shards>::default(), Arc::new(Proposals::new(counters.clone())));

        // Raft.
        let spawners = Spawners::new(spawners);
        let peers = Arc::new(Peers::new(
            config.member.id,
            applied.clone(),
            memberships.clone(),
            versions.clone(),
            met,
        ));
        let links = Arc::new(peers.links(&config, lifecycle.clone(), spawners.clone()));
        let awaited = Arc::new(Awaited::default());
        let starter = Starter {
            awaited: awaited.clone(),
            config: config.clone(),
            links: links.clone(),
            applied: applied.clone(),
            other_groups: other_groups.clone(),
            flushes: flushes.clone(),
            lifecycle: lifecycle.clone(),
            counters: counters.clone(),
            spawners: spawners.clone(),
        };
        let outputs = Outputs {
            state,
            memberships: memberships.clone(),
            proposals: proposals.clone(),
            versions: versions.clone(),
            publisher: Publisher {
                engine: engine.clone(),
                tail: tail.clone(),
                usage: usage.clone(),
                load: load.clone(),
                compression: compression.clone(),
                shards: shards.clone(),
                availability: availability.clone(),
                counters: counters.clone(),
            },
        };
        let started =
            with_seed(config.seed, start_groups(starter, outputs, commit_file.position(), wake, keep))
                .await?;
        let groups = Arc::new(GroupSet { home: Arc::new(started.home), others: Registry::default() });

        // The ways in: watches, routing, peers.
        let remote =
            Arc::new(Remote::new(&config, engine.clone(), applied.clone(), usage.clone(), links.clone()));
        let watch_sources = Arc::new(Sources {
            engine: engine.clone(),
            applied: applied.clone(),
            tail: tail.clone(),
            hubs: Default::default(),
            counters: counters.clone(),
            config: config.clone(),
            merged: SourceState::new(&remote),
        });
        tokio::spawn(watch_sources.clone().wake_polls());
        let relays = Arc::<Relays>::default();
        let (shard, shard_task) = add_shard(&shards, &relays, watch_sources.clone());
        assert_eq!(shard.number, HOME_SHARD, "the first shard is the home shard");
        tokio::spawn(shard_task);
        let (home_queue, home_inbox) = Inbox::channel();
        let evaluators = Evaluators { home_queue: home_queue.downgrade(), group_queues: Arc::default() };
        let confirmer =
            Confirmer::new(applied.clone(), leadership.clone(), groups.home.clone(), links.clone());
        let router = Arc::new(Router::new(RouterInputs {
            engine: engine.clone(),
            applied: applied.clone(),
            leadership: leadership.clone(),
            lifecycle: lifecycle.clone(),
            groups: groups.clone(),
            links: links.clone(),
            relays: relays.clone(),
            remote: remote.clone(),
            confirmer: confirmer.clone(),
            home_queue,
            group_queues: evaluators.group_queues.clone(),
            timeout: Duration::from_millis(config.request_ms()),
        }));
        let version_raiser = Arc::new(VersionRaiser {
            config: config.clone(),
            disk: Arc::clone(engine.disk()),
            versions: versions.clone(),
            applied: applied.clone(),
            groups: groups.clone(),
            links: links.clone(),
            router: router.clone(),
        });
        let range_manager = Arc::new(RangeManager::new(RangeInputs {
            engine: engine.clone(),
            applied: applied.clone(),
            load,
            other_groups: other_groups.clone(),
            remote: remote.clone(),
            quota_bytes: u64::try_from(config.quota_bytes).unwrap_or(0),
            groups: groups.clone(),
            links: links.clone(),
            router: router.clone(),
        }));
        let space = Arc::new(SpaceMonitor {
            config: config.clone(),
            engine: engine.clone(),
            applied: applied.clone(),
            availability: availability.clone(),
            groups: groups.clone(),
            router: router.clone(),
        });
        let disk_guard = Arc::new(DiskGuard {
            election: Duration::from_millis(config.election_ms),
            engine: engine.clone(),
            applied: applied.clone(),
            availability: availability.clone(),
            groups: groups.clone(),
            links: links.clone(),
            router: router.clone(),
            space: space.clone(),
        });
        let recorder = Arc::new(Recorder::new(config.seed, config.wall_clock));
        let activity = Arc::new(Activity {
            recorder: recorder.clone(),
            events: EventLog::new(
                config.clone(),
                applied.clone(),
                groups.clone(),
                counters.clone(),
                remote.clone(),
            ),
            watches: watch_sources.clone(),
            applied: applied.clone(),
            links: links.clone(),
        });
        let new_pacer = {
            let (gate, turns) = (gate.clone(), shard.turns.clone());
            move || {
                gate.pacer(
                    Method::Snapshot,
                    Sender { caller: &Caller::Member, client: Client::default() },
                    &turns,
                )
            }
        };
        let peer_service = PeerService {
            activity,
            links: links.clone(),
            peers,
            engine: engine.clone(),
            quota_bytes: config.quota_bytes,
            raft: RaftService {
                awaited,
                tail: tail.clone(),
                groups: groups.clone(),
                other_groups: other_groups.clone(),
                log: Arc::clone(engine.log()),
                availability: availability.clone(),
                corrupt: corrupt.clone(),
                lifecycle: lifecycle.clone(),
                applied: applied.clone(),
                majority: Arc::new(Majority::new(applied.clone(), memberships.clone(), links.clone())),
                lacked: Mutex::default(),
            },
            router: router.clone(),
            ranges: range_manager.clone(),
            remote: remote.clone(),
            watch_sources: watch_sources.clone(),
            probe: ReachabilityProbe {
                applied: applied.clone(),
                availability: availability.clone(),
                links: links.clone(),
            },
            disk_guard: disk_guard.clone(),
            version: version_raiser.clone(),
            images: ImageSource {
                engine: engine.clone(),
                applied: applied.clone(),
                memberships: memberships.clone(),
                groups: groups.clone(),
                holds: holds.clone(),
                corrupt: corrupt.clone(),
            },
            histories: HistorySessions::new(remote.clone(), new_pacer.clone()),
            space: SpaceReader::new(remote.clone(), new_pacer),
            counters: counters.clone(),
            last_rejection: Mutex::default(),
        };

        let parts = Arc::new(Parts {
            config,
            engine,
            applied,
            other_groups,
            leadership,
            availability,
            lifecycle,
            flushes,
            holds,
            corrupt,
            counters,
            usage,
            compression,
            gate,
            recorder,
            versions,
            memberships,
            commit_file,
            group_shards: GroupShards::new(spawners, shards.clone()),
            shards,
            relays,
            histories: Arc::new(Histories::new(remote.clone())),
            remote,
            watch_sources,
            groups,
            confirmer,
            links,
            router,
            version_raiser,
            range_manager,
            peer_service,
        });
        evaluators.start_home(&parts, home_inbox, proposals);
        for (id, group) in started.others {
            evaluators.start_group(&parts, id, group);
        }
        tokio::spawn(evaluators.start_created_groups(Arc::downgrade(&parts), started.created));
        start_cluster_tasks(&parts, space, disk_guard);
        let store = Store { parts, shard, caller: Caller::Member, client: Client::default(), trace: None };
        let (engine, usage, pacer) =
            (store.parts.engine.clone(), store.parts.usage.clone(), store.pacer(Method::List));
        spawn_until_stopped(&store.parts, async move { keep_counted(&engine, &usage, &pacer).await });
        Ok(store)
    }

    /// The number of raft groups in an opened store, including the home group. A store that was never flushed may have more.
    ///
    /// # Errors
    /// [`crate::Error::Storage`] if the stored state cannot be used.
    pub fn groups_in(opened: &Opened) -> Result<usize> {
        StoredState::groups_in(opened.state.as_deref())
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

/// The groups of this member's set, other than home: those that the cluster was founded with and has not retired, and those in the stored state.
fn restore_groups(
    config: &StoreConfig,
    stored: &StoredState,
    flushed: impl Fn(GroupId) -> u64,
) -> (Arc<OtherGroups>, Arc<Memberships>) {
    let (groups, mut memberships) = (OtherGroups::default(), BTreeMap::new());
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
