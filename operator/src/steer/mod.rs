//! Coordinates all drains: a pure function of the cluster and the time, which returns the changes to write.
//!
//! [`plan`](crate::plan) selects the nodes to drain now. This module creates a [`NodeDrain`] for each, and
//! admits it. As the only module that sees all drains, it also matches removed nodes with their replacements,
//! resolves deadlocks between drains, and deletes old finished ones.
//!
//! The caller must apply the changes in order before it calls again, or budgets may be exceeded.

mod arrivals;
mod explain;
mod name;
mod notices;
mod order;
mod settle;
mod status;

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};

use crate::api::{
    Cause, CauseKind, Machine, NodeDrain, NodeDrainStatus, NodeMigrationStatus, NodePolicyStatus, Phase,
    Share,
};
use crate::cluster::{Cluster, Node};
use crate::drain::{Lock, REFUSED};
use crate::eviction::Fate;
use crate::plan::{Plan, Question, Turn, due, plan_with};
use crate::text::word;

pub(crate) use explain::{Stepped, Wait};
pub use order::order;

/// Drains of a policy that are remembered, and how long.
const HISTORY: usize = 50;
const HISTORY_LASTS: SignedDuration = SignedDuration::from_hours(7 * 24);

/// All drains may wait for one another so long, before the youngest gives way.
const DEADLOCK: SignedDuration = SignedDuration::from_mins(10);

/// What holds for the whole cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Nodes that may be away at once.
    pub max_unavailable: Share,
    /// Pods may be deleted where a deadline asks for it.
    pub may_force: bool,
    /// Errors in a row that the API server and each provider are forgiven.
    pub errors: u32,
}

/// Something to be written. All of it may be written again without harm.
#[derive(Debug, Clone, PartialEq)]
pub enum Change {
    /// It is this node's turn.
    Admit(Box<Admission>),
    /// More speaks for a drain that is there, or the machine is gone sooner.
    AddCauses {
        /// The drain.
        drain: String,
        /// All of its causes.
        causes: Vec<Cause>,
    },
    /// How a drain stands, as only who sees all of them can say.
    Note {
        /// The drain.
        drain: String,
        /// All of its status.
        status: Box<NodeDrainStatus>,
    },
    /// A lock that no drain knows of, or that was meant for an older machine.
    Unlock {
        /// The node.
        node: String,
        /// What is on it.
        lock: Lock,
    },
    /// Nobody wants the drain any more, or it was over long ago. One that runs is undone by that.
    Delete {
        /// The drain.
        drain: String,
    },
    /// When a machine is to be drained that is taken away later.
    Annotate {
        /// The node.
        node: String,
        /// Keys and values. An empty value removes the annotation.
        annotations: Vec<(&'static str, String)>,
    },
    /// How a policy's pool stands.
    Policy {
        /// Its name.
        name: String,
        /// All of its status.
        status: NodePolicyStatus,
    },
    /// How far a migration is.
    Migration {
        /// Its name.
        name: String,
        /// All of its status.
        status: NodeMigrationStatus,
    },
}

/// A node whose turn it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Admission {
    /// The name of its drain, which may be there already.
    pub drain: String,
    /// It is.
    pub exists: bool,
    /// The node's name.
    pub node: String,
    /// Why it goes.
    pub causes: Vec<Cause>,
    /// To be stored last: then the node counts as away.
    pub status: NodeDrainStatus,
}

/// What is to be written now, and when to look again if nothing happens.
#[derive(Debug)]
pub struct Steering {
    /// What it is about.
    pub plan: Plan,
    /// To be written one after the other.
    pub changes: Vec<Change>,
    /// When something becomes due.
    pub look_again: Option<Timestamp>,
}

/// Looks at all drains.
#[must_use]
pub fn steer(cluster: &Cluster, limits: Limits, now: Timestamp) -> Steering {
    steer_with(cluster, limits, &BTreeSet::new(), &BTreeMap::new(), now)
}

/// [`steer`] for an operator that lacks the `unconfigured` providers, and cannot terminate the `unsupported` nodes.
pub(crate) fn steer_with(
    cluster: &Cluster,
    limits: Limits,
    unconfigured: &BTreeSet<String>,
    unsupported: &BTreeMap<String, String>,
    now: Timestamp,
) -> Steering {
    let question = Question {
        at: now,
        by_hand: Vec::new(),
        max_unavailable: limits.max_unavailable,
        may_force: limits.may_force,
    };
    let (plan, mut look_again) = plan_with(cluster, &question, unconfigured, unsupported);
    let mut changes = Vec::new();
    let mut at = |time: Timestamp| look_again = Some(look_again.map_or(time, |sooner| sooner.min(time)));

    for node in &plan.nodes {
        let found = cluster.nodes.iter().find(|found| found.name == node.node).expect("it was planned");
        let drain = open_drain(cluster, found);
        match &node.turn {
            Turn::Now => {
                // First, since a machine that is taken away is drained in another way.
                changes.extend(drain.and_then(|drain| add_causes(drain, &node.causes)));
                let policy = node.policy.clone();
                changes.push(Change::Admit(Box::new(admit(
                    cluster,
                    found,
                    drain,
                    &node.causes,
                    policy,
                    now,
                ))));
            }
            Turn::Running { .. } => changes.extend(drain.and_then(|drain| add_causes(drain, &node.causes))),
            Turn::Later { at: due } => at(*due),
            Turn::Stays | Turn::Blocked | Turn::Next { .. } => {}
        }
        // A drain that waits for its turn, and whose policy or migration has changed its mind.
        if let Some(drain) = drain
            && node.causes.is_empty()
            && !phase(drain).is_running()
        {
            changes.extend(delete(drain));
        }
    }
    for drain in cluster.drains.iter().filter(|drain| phase(drain).is_running() && is_undone(cluster, drain))
    {
        changes.extend(delete(drain));
    }
    changes.extend(notices::changes(cluster, now));
    let settled = settle::settled(cluster, now);
    if let Some(next) = settle::next(cluster, now) {
        at(next);
    }
    changes.extend(settled);
    changes.extend(give_way(cluster, now));
    changes.extend(forget(cluster, now));
    for node in &cluster.nodes {
        if let Ok(Some(lock)) = Lock::on(node)
            && is_orphan(cluster, node, &lock)
        {
            changes.push(Change::Unlock { node: node.name.clone(), lock: Lock { since: now, ..lock } });
        }
        let policy = match crate::api::NodePolicy::selecting(&cluster.policies, &node.labels)[..] {
            [policy] => Some(policy),
            _ => None,
        };
        let annotations = due::annotations(node, policy, now);
        if !annotations.is_empty() {
            changes.push(Change::Annotate { node: node.name.clone(), annotations });
        }
    }
    changes.extend(explain::pending(cluster, &plan, now));
    changes.extend(status::policies(cluster, &plan, unconfigured, now));
    changes.extend(status::migrations(cluster, &plan, now));
    Steering { plan, changes, look_again }
}

fn phase(drain: &NodeDrain) -> Phase {
    drain.status.as_ref().map(|status| status.progress.phase).unwrap_or_default()
}

fn name_of(drain: &NodeDrain) -> String {
    drain.metadata.name.clone().unwrap_or_default()
}

/// The node's drain that is not over; the one that runs, if there are several.
fn open_drain<'a>(cluster: &'a Cluster, node: &Node) -> Option<&'a NodeDrain> {
    let of_node =
        cluster.drains.iter().filter(|drain| drain.spec.node == node.name && !phase(drain).is_final());
    of_node.max_by_key(|drain| phase(drain).is_running())
}

fn admit(
    cluster: &Cluster,
    node: &Node,
    drain: Option<&NodeDrain>,
    causes: &[Cause],
    policy: Option<String>,
    now: Timestamp,
) -> Admission {
    let mut old = drain.and_then(|drain| drain.status.clone()).unwrap_or_default();
    arrivals::record(node, &mut old.conditions);
    let machine = Machine {
        uid: node.uid.clone(),
        boot: node.boot_id.clone(),
        provider_id: node.provider_id.clone(),
        zone: node.zone().map(str::to_owned),
    };
    Admission {
        drain: drain.map_or_else(|| name::unused(cluster, node, causes), name_of),
        exists: drain.is_some(),
        node: node.name.clone(),
        causes: causes.to_vec(),
        status: NodeDrainStatus {
            progress: old.progress.to(Phase::Admitted, now),
            policy,
            machine: Some(machine),
            held: Vec::new(),
            message: None,
            ..old
        },
    }
}

/// More causes for a drain that is there: a machine that is taken away need not wait for what an older cause would.
fn add_causes(drain: &NodeDrain, causes: &[Cause]) -> Option<Change> {
    let is_known = |new: &&Cause| {
        let is_same = |old: &Cause| old.kind == new.kind && (old.by.is_none() || old.by == new.by);
        drain.spec.causes.iter().any(is_same)
    };
    let new: Vec<Cause> = causes.iter().filter(|cause| !is_known(cause)).cloned().collect();
    let causes: Vec<Cause> =
        drain.spec.causes.iter().cloned().chain(new.iter().cloned()).take(Cause::MAX).collect();
    (!new.is_empty() && causes.len() > drain.spec.causes.len())
        .then(|| Change::AddCauses { drain: name_of(drain), causes })
}

fn delete(drain: &NodeDrain) -> Option<Change> {
    drain.metadata.deletion_timestamp.is_none().then(|| Change::Delete { drain: name_of(drain) })
}

/// Whether only migrations want it that are to be undone.
fn is_undone(cluster: &Cluster, drain: &NodeDrain) -> bool {
    drain.spec.causes.iter().all(|cause| {
        cluster.migrations.iter().any(|migration| {
            migration.spec.undo && cause.kind == CauseKind::Migration && cause.by == migration.metadata.name
        })
    })
}

/// Whether nobody would take a lock off. Who drains by hand does so himself, unless the machine has started anew.
fn is_orphan(cluster: &Cluster, node: &Node, lock: &Lock) -> bool {
    let runs =
        |drain: &NodeDrain| phase(drain).is_running() && drain.metadata.name.as_ref() == Some(&lock.by);
    let is_new = lock.uid != node.uid || lock.boot != node.boot_id;
    !cluster.drains.iter().any(runs) && (is_new || !lock.is_by_hand())
}

/// If no pod has gone from any of several nodes for long, each may wait for what another holds: the youngest is undone.
fn give_way(cluster: &Cluster, now: Timestamp) -> Option<Change> {
    let draining: Vec<(&NodeDrain, &NodeDrainStatus)> = cluster
        .drains
        .iter()
        .filter_map(|drain| Some((drain, drain.status.as_ref()?)))
        .filter(|(_, status)| status.progress.phase == Phase::Draining)
        .collect();
    let rests = |status: &NodeDrainStatus| {
        let moved_at = status.progress.moved_at.unwrap_or(now);
        // Undoing another drain does not change what a webhook responds, or a PDB that never allows anything.
        let waits =
            status.held.iter().any(|held| !held.reason.starts_with(REFUSED) && held.why != word(Fate::Never));
        waits && now.duration_since(moved_at) >= DEADLOCK
    };
    if draining.len() < 2 || !draining.iter().all(|(_, status)| rests(status)) {
        return None;
    }
    let ends_anyway = |cause: &Cause| cause.kind == CauseKind::Interruption || cause.gone_at.is_some();
    let voluntary = draining.into_iter().filter(|(drain, _)| !drain.spec.causes.iter().any(ends_anyway));
    let (drain, status) = voluntary.max_by_key(|(_, status)| status.progress.since)?;
    let status = NodeDrainStatus {
        progress: status.progress.to(Phase::Undoing, now),
        message: Some("gives way, since all drains wait for one another".to_owned()),
        ..status.clone()
    };
    Some(Change::Note { drain: name_of(drain), status: Box::new(status) })
}

/// Drains that were over long ago, or before many others of their policy.
fn forget(cluster: &Cluster, now: Timestamp) -> Vec<Change> {
    let mut over: BTreeMap<Option<&str>, Vec<(Timestamp, &NodeDrain)>> = BTreeMap::new();
    for drain in &cluster.drains {
        let status = drain.status.as_ref().filter(|status| status.progress.phase.is_final());
        if let Some((status, since)) = status.and_then(|status| Some((status, status.progress.since?))) {
            over.entry(status.policy.as_deref()).or_default().push((since, drain));
        }
    }
    let mut changes = Vec::new();
    let needed = std::cell::LazyCell::new(|| settle::needed(cluster));
    for drains in over.values_mut() {
        drains.sort_by_key(|(since, _)| std::cmp::Reverse(*since));
        let old = drains
            .iter()
            .enumerate()
            .filter(|(place, (since, _))| *place >= HISTORY || now.duration_since(*since) > HISTORY_LASTS);
        let old = old.filter(|(_, (_, drain))| !needed.contains(&name_of(drain)));
        changes.extend(old.filter_map(|(_, (_, drain))| delete(drain)));
    }
    changes
}
