//! Spawns a store's background tasks, such as its evaluators, and passes each the components that it needs.

use std::sync::{Arc, Weak};
use std::time::Duration;

use engine::log::GroupId;
use futures_util::FutureExt as _;
use futures_util::future;
use tokio::sync::mpsc;

use super::Parts;
use crate::cluster::{Comparer, DictionaryKeeper, GroupRetirer, OutageMonitor, Reconciler, RivalMonitor};
use crate::consensus::{Group, Retention};
use crate::leader::{
    Admission, GroupInputs, HomeInputs, Inbox, Queue, Queued, ToHome, run_group_evaluator, run_home_evaluator,
};
use crate::replica::{Proposals, Registry, unless_retired};
use crate::transfer::{Repairer, release_promises};
use crate::types::{HOME, spawn};

/// The queues of this member's evaluators.
pub(super) struct Evaluators {
    pub(super) home_queue: mpsc::WeakUnboundedSender<Queued>,
    pub(super) group_queues: Arc<Registry<Queue>>,
}

impl Evaluators {
    pub(super) fn start_home(&self, parts: &Parts, inbox: Inbox, proposals: Arc<Proposals>) {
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
            compression: parts.compression.clone(),
            retention: retention(parts),
            remote: parts.remote.clone(),
            to_groups: parts.router.to_groups(),
        };
        spawn(run_home_evaluator(inputs, Group::clone(&parts.groups.home), inbox, parts.lifecycle.clone()));
    }

    /// Starts the tasks of a group other than home, and makes it known to the router.
    pub(super) fn start_group(&self, parts: &Parts, id: GroupId, group: Group) {
        let (queue, inbox) = Inbox::channel();
        let progress = parts.other_groups.progress.get(id).expect("the state machine added it");
        let inputs = GroupInputs {
            disk: parts.remote.disk.clone(),
            config: parts.config.clone(),
            engine: parts.engine.clone(),
            applied: parts.applied.clone(),
            other_groups: parts.other_groups.clone(),
            progress: progress.clone(),
            shards: parts.shards.clone(),
            admission: admission(parts),
            usage: parts.usage.clone(),
            compression: parts.compression.clone(),
            retention: retention(parts),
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
            lifecycle: parts.lifecycle.clone(),
            groups: parts.groups.clone(),
            queues: self.group_queues.clone(),
            links: parts.links.clone(),
        };
        spawn_until_stopped(parts, async move { retirer.run(group, progress).await });
    }

    /// Starts the tasks of each newly created group, until the home group's raft ends.
    pub(super) async fn start_created_groups(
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

pub(super) fn start_cluster_tasks(parts: &Parts) {
    let disk = parts.peer_service.disk_guard.clone();
    let space = disk.space.clone();
    spawn_until_stopped(parts, async move { space.run().await });
    spawn_until_stopped(parts, async move { disk.run().await });
    let leaders = parts.leaders.clone();
    spawn_until_stopped(parts, async move { leaders.run().await });
    let reconciler = reconciler(parts);
    spawn_until_stopped(parts, async move {
        future::join3(
            reconciler.reconcile(HOME),
            reconciler.keep_connected(),
            reconciler.keep_connected_to_leader(),
        )
        .await
    });
    spawn_until_stopped(parts, OutageMonitor::new(parts.router.to_groups()).run());
    let sources = parts.watch_sources.clone();
    spawn_until_stopped::<()>(parts, async move {
        loop {
            // So that a quiet watch ends with its permission too.
            sources.applied.auth().until_changed().await;
            sources.hubs.wake_streams();
        }
    });
    let version = parts.version_raiser.clone();
    spawn_until_stopped(parts, async move { version.run().await });
    let activity = parts.peer_service.activity.clone();
    spawn_until_stopped(parts, async move { activity.run().await });
    let ranges = parts.range_manager.clone();
    spawn_until_stopped(parts, async move { ranges.run().await });
    let (remote, groups) = (parts.remote.clone(), parts.groups.clone());
    let leads = move || {
        groups.home.leads_in().is_some()
            || groups.others.all().iter().any(|(_, group)| group.leads_in().is_some())
    };
    spawn_until_stopped(parts, async move { remote.follow_shares(leads).await });
    let dictionaries = DictionaryKeeper {
        interval: Duration::from_millis(parts.config.election_ms),
        compression: parts.compression.clone(),
        groups: parts.groups.clone(),
        remote: parts.remote.clone(),
        router: parts.router.clone(),
    };
    spawn_until_stopped(parts, async move { dictionaries.run().await });

    let repairer = Repairer {
        own: parts.peer_service.images.clone(),
        files: parts.files.clone(),
        links: parts.links.clone(),
        counters: parts.counters.clone(),
    };
    spawn_until_stopped(parts, async move { repairer.run().await });
    let (images, links) = (parts.peer_service.images.clone(), parts.links.clone());
    spawn_until_stopped(parts, async move { release_promises(&images, &links).await });
    let comparer = Comparer {
        interval: Duration::from_millis(parts.config.compare_ms),
        disk: parts.remote.disk.clone(),
        engine: parts.engine.clone(),
        applied: parts.applied.clone(),
        groups: parts.groups.clone(),
        links: parts.links.clone(),
        router: parts.router.clone(),
        lifecycle: parts.lifecycle.clone(),
        counters: parts.counters.clone(),
    };
    spawn_until_stopped(parts, async move { comparer.run().await });
    let (lags, groups, probe) =
        (parts.standby_lags.clone(), parts.groups.clone(), parts.peer_service.probe.clone());
    spawn_until_stopped(parts, async move { lags.run(&groups.home, &probe).await });
    let rivals = RivalMonitor {
        applied: parts.applied.clone(),
        links: parts.links.clone(),
        wall_clock: parts.config.wall_clock,
    };
    if !rivals.former_peers().is_empty() {
        spawn_until_stopped(parts, rivals.run());
    }
}

pub(super) fn spawn_until_stopped<T: Send + 'static>(
    parts: &Parts,
    task: impl Future<Output = T> + Send + 'static,
) {
    let (lifecycle, task) = (parts.lifecycle.clone(), task.boxed());
    spawn(async move { drop(lifecycle.run(task).await) });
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
        costs: parts.peer_service.images.costs.clone(),
    }
}

fn reconciler(parts: &Parts) -> Reconciler {
    Reconciler {
        config: parts.config.clone(),
        applied: parts.applied.clone(),
        leaders: parts.leaders.clone(),
        memberships: parts.memberships.clone(),
        groups: parts.groups.clone(),
        links: parts.links.clone(),
        router: parts.router.clone(),
    }
}
