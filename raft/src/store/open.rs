//! Builds the parts of a store from the bottom floor up, hands each task the ones that it uses, and starts the tasks.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use engine::log::GroupId;
use engine::{Engine, Opened};
use futures_util::future;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::{GroupShards, Parts, Store, add_shard};
use crate::admission::{Gate, keep_counted};
use crate::cluster::{
    Comparer, DiskGuard, GroupRetirer, PeerService, Peers, RangeInputs, RangeManager, Reconciler, Router,
    RouterInputs, SpaceMonitor, VersionRaiser, end_retired_groups,
};
use crate::consensus::{
    Committer, Confirmer, Group, GroupSet, LogReads, Majority, Memberships, Outputs, Publisher, RaftService,
    Retention, Starter, StoredState, start_groups, with_seed,
};
use crate::leader::{
    Admission, GroupInputs, HomeInputs, Inbox, Queue, Queued, ReachabilityProbe, ToGroups, ToHome,
    run_group_evaluator, run_home_evaluator,
};
use crate::local::{CommitFile, Met, StoreConfig, Versions};
use crate::replica::{
    Availability, CorruptFiles, Flushes, GroupProgress, HOME_SHARD, Holds, Leadership, Lifecycle,
    LoadSampler, OtherGroups, Proposals, Registry, Shards, StateWriter, Tail, Usage, unless_retired,
};
use crate::state::HomeState;
use crate::transfer::{ImageSource, Repairer};
use crate::transport::Relays;
use crate::types::auth::Caller;
use crate::types::policy::{Client, Method};
use crate::types::{Counters, HOME, Result, Spawner, Spawners};
use crate::watch::Sources;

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
        let stored = StoredState::open(opened.state.as_deref())?;
        let (config, engine) = (Arc::new(config), Arc::new(opened.engine));
        let versions = Arc::new(Versions::open(&**engine.disk(), config.dialer.build())?);
        let met = Met::load(Arc::clone(engine.disk()))?;
        let commit_file = CommitFile::open(Arc::clone(engine.disk()));
        restore_revisions(&engine, &stored.home);
        end_retired_groups(&engine, &stored.home);
        versions.advance(&**engine.disk(), &config.identity, stored.home.cluster_version)?;

        // The replica.
        let flushed = |group| opened.applied.groups.get(&group).copied().unwrap_or(0);
        let (other_groups, memberships) = restore_groups(&config, &stored, flushed);
        let tail = Arc::new(Tail::new(stored.home.revision));
        let state = StateWriter::new(stored.home, config.member.id, config.identity.origin.members.clone());
        let applied = Arc::clone(state.reader());
        let usage = Arc::new(Usage::default());
        usage.set_quotas(&applied.policy().quotas);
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
        let starter = Starter {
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
        let watch_sources = Arc::new(Sources {
            engine: engine.clone(),
            applied: applied.clone(),
            tail,
            counters: counters.clone(),
            config: config.clone(),
        });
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
        let peer_service = PeerService {
            links: links.clone(),
            peers,
            raft: RaftService {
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
            gate,
            versions,
            memberships,
            commit_file,
            group_shards: GroupShards::new(spawners, shards.clone()),
            shards,
            relays,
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
        let store = Store { parts, shard, caller: Caller::Member, client: Client::default() };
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

/// The queues of this member's evaluators.
struct Evaluators {
    home_queue: mpsc::WeakUnboundedSender<Queued>,
    group_queues: Arc<Registry<Queue>>,
}

impl Evaluators {
    fn start_home(&self, parts: &Parts, inbox: Inbox, proposals: Arc<Proposals>) {
        let inputs = HomeInputs {
            config: parts.config.clone(),
            engine: parts.engine.clone(),
            applied: parts.applied.clone(),
            other_groups: parts.other_groups.clone(),
            leadership: parts.leadership.clone(),
            proposals,
            shards: parts.shards.clone(),
            counters: parts.counters.clone(),
            flushed: parts.flushes.flushed.subscribe(),
            admission: admission(parts),
            usage: parts.usage.clone(),
            retention: retention(parts),
            to_groups: ToGroups {
                groups: parts.groups.clone(),
                queues: self.group_queues.clone(),
                links: parts.links.clone(),
            },
        };
        tokio::spawn(run_home_evaluator(
            inputs,
            Group::clone(&parts.groups.home),
            inbox,
            parts.lifecycle.clone(),
        ));
    }

    /// Starts the tasks of a group other than home, and makes it known to the router.
    fn start_group(&self, parts: &Parts, id: GroupId, group: Group) {
        let (queue, inbox) = Inbox::channel();
        let progress = parts.other_groups.progress.get(id).expect("the state machine added it");
        let inputs = GroupInputs {
            config: parts.config.clone(),
            engine: parts.engine.clone(),
            applied: parts.applied.clone(),
            progress: progress.clone(),
            shards: parts.shards.clone(),
            admission: admission(parts),
            usage: parts.usage.clone(),
            retention: retention(parts),
            probe: parts.peer_service.probe.clone(),
            to_home: ToHome {
                group: parts.groups.home.clone(),
                queue: self.home_queue.clone(),
                links: parts.links.clone(),
            },
        };
        self.group_queues.add(id, Arc::new(queue));
        parts.groups.others.add(id, Arc::new(group.clone()));
        let evaluating = run_group_evaluator(inputs, group.clone(), inbox, parts.lifecycle.clone());
        parts.group_shards.spawners.spawn(id, evaluating);
        let reconciler = reconciler(parts);
        let reconciling = async move { reconciler.reconcile(id).await };
        spawn_until_stopped(parts, unless_retired(Some(progress.clone()), reconciling));
        let retirer = GroupRetirer {
            election: Duration::from_millis(parts.config.election_ms),
            engine: parts.engine.clone(),
            applied: parts.applied.clone(),
            other_groups: parts.other_groups.clone(),
            flushes: parts.flushes.clone(),
            corrupt: parts.corrupt.clone(),
            groups: parts.groups.clone(),
            queues: self.group_queues.clone(),
            links: parts.links.clone(),
        };
        spawn_until_stopped(parts, async move { retirer.run(group, progress).await });
    }

    /// Runs until the home group's raft ends.
    async fn start_created_groups(
        self,
        parts: Weak<Parts>,
        mut created: mpsc::UnboundedReceiver<(GroupId, Group)>,
    ) {
        while let Some((id, group)) = created.recv().await {
            match parts.upgrade().filter(|parts| !parts.lifecycle.is_stopping()) {
                Some(parts) => self.start_group(&parts, id, group),
                // `Store::shutdown` does not know of this group.
                None => group.shutdown().await,
            }
        }
    }
}

fn start_cluster_tasks(parts: &Parts, space: Arc<SpaceMonitor>, disk: Arc<DiskGuard>) {
    spawn_until_stopped(parts, async move { space.run().await });
    spawn_until_stopped(parts, async move { disk.run().await });
    let reconciler = reconciler(parts);
    spawn_until_stopped(parts, async move {
        future::join(reconciler.reconcile(HOME), reconciler.keep_connected()).await
    });
    let version = parts.version_raiser.clone();
    spawn_until_stopped(parts, async move { version.run().await });
    let ranges = parts.range_manager.clone();
    spawn_until_stopped(parts, async move { ranges.run().await });
    let repairer = Repairer {
        engine: parts.engine.clone(),
        applied: parts.applied.clone(),
        groups: parts.groups.clone(),
        links: parts.links.clone(),
        corrupt: parts.corrupt.clone(),
        holds: parts.holds.clone(),
        lifecycle: parts.lifecycle.clone(),
        counters: parts.counters.clone(),
    };
    spawn_until_stopped(parts, async move { repairer.run().await });
    let comparer = Comparer {
        interval: Duration::from_millis(parts.config.compare_ms),
        engine: parts.engine.clone(),
        applied: parts.applied.clone(),
        home: parts.groups.home.clone(),
        links: parts.links.clone(),
        router: parts.router.clone(),
        corrupt: parts.corrupt.clone(),
        counters: parts.counters.clone(),
    };
    spawn_until_stopped(parts, async move { comparer.run().await });
}

fn spawn_until_stopped<T: Send + 'static>(parts: &Parts, task: impl Future<Output = T> + Send + 'static) {
    let lifecycle = parts.lifecycle.clone();
    tokio::spawn(async move { lifecycle.run(task).await });
}

fn admission(parts: &Parts) -> Admission {
    Admission::new(parts.engine.clone(), parts.applied.clone(), parts.availability.clone(), &parts.config)
}

fn retention(parts: &Parts) -> Retention {
    Retention {
        engine: parts.engine.clone(),
        applied: parts.applied.clone(),
        other_groups: parts.other_groups.clone(),
        holds: parts.holds.clone(),
        majority: parts.peer_service.raft.majority.clone(),
        kept_log_bytes: parts.config.kept_log_bytes,
    }
}

fn reconciler(parts: &Parts) -> Reconciler {
    Reconciler {
        config: parts.config.clone(),
        applied: parts.applied.clone(),
        memberships: parts.memberships.clone(),
        groups: parts.groups.clone(),
        links: parts.links.clone(),
        router: parts.router.clone(),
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

/// The groups other than home: those that the cluster was founded with and has not retired, and those in the stored state.
fn restore_groups(
    config: &StoreConfig,
    stored: &StoredState,
    flushed: impl Fn(GroupId) -> u64,
) -> (Arc<OtherGroups>, Arc<Memberships>) {
    let (groups, mut memberships) = (OtherGroups::default(), BTreeMap::new());
    let founded = (1..config.identity.origin.division.groups).filter(|id| !stored.home.has_ended(*id));
    for id in founded.chain(stored.home.groups.keys().copied()) {
        let state = stored.home.groups.get(&id).cloned().unwrap_or_default();
        groups.progress.add(id, Arc::new(GroupProgress::new(state.numbered, flushed(id), state.log_floor)));
        memberships.insert(id, stored.others.get(&id).cloned().unwrap_or_default());
    }
    (Arc::new(groups), Arc::new(Memberships::new(stored.membership.clone(), memberships)))
}
