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
    Cause, CauseKind, Machine, NodeDrain, NodeDrainStatus, NodeMigrationStatus, NodePolicy, NodePolicyStatus,
    Phase, Share,
};
use crate::cluster::{Cluster, Node};
use crate::drain::{Lock, REFUSED};
use crate::eviction::Fate;
use crate::plan::{Plan, Question, Turn, due, plan_with};
use crate::text::word;

pub(crate) use explain::{Stepped, Wait};
pub use order::order;

/// Maximum number of finished drains that are kept per policy. `HISTORY_LASTS` limits their age.
const HISTORY: usize = 50;
const HISTORY_LASTS: SignedDuration = SignedDuration::from_hours(7 * 24);

/// After all drains have been blocked for this long, the newest is rolled back to break the deadlock.
const DEADLOCK: SignedDuration = SignedDuration::from_mins(10);

/// Cluster-wide limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of unavailable nodes.
    pub max_unavailable: Share,
    /// Whether pods may be deleted at a forced deadline.
    pub may_force: bool,
    /// Number of consecutive errors from the API server, or from one provider, after which requests to it
    /// pause.
    pub errors: u32,
}

/// A change to write to the API server. Every change is idempotent.
#[derive(Debug, Clone, PartialEq)]
pub enum Change {
    /// Admits a node's drain.
    Admit(Box<Admission>),
    /// Updates an existing drain's causes, after a new cause has appeared or the machine's termination time
    /// has changed.
    AddCauses {
        /// The drain's name.
        drain: String,
        /// The drain's complete new list of causes.
        causes: Vec<Cause>,
    },
    /// Updates a drain's status with a result that depends on all drains.
    Note {
        /// The drain's name.
        drain: String,
        /// The drain's complete new status.
        status: Box<NodeDrainStatus>,
    },
    /// Removes a lock that belongs to no running drain, or to an earlier machine.
    Unlock {
        /// The node's name.
        node: String,
        /// The lock to remove.
        lock: Lock,
    },
    /// Deletes a drain that is no longer wanted, or finished long ago. A running drain is rolled back.
    Delete {
        /// The drain's name.
        drain: String,
    },
    /// Updates a node's annotations, such as the drain time of a preemptible machine.
    Annotate {
        /// The node's name.
        node: String,
        /// Keys and values. An empty value removes the annotation.
        annotations: Vec<(&'static str, String)>,
    },
    /// Updates a policy's status.
    Policy {
        /// The policy's name.
        name: String,
        /// The policy's complete new status.
        status: NodePolicyStatus,
    },
    /// Updates a migration's status.
    Migration {
        /// The migration's name.
        name: String,
        /// The migration's complete new status.
        status: NodeMigrationStatus,
    },
}

/// The admission of a node's drain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Admission {
    /// The name of the NodeDrain.
    pub drain: String,
    /// Whether the NodeDrain already exists.
    pub exists: bool,
    /// The node's name.
    pub node: String,
    /// The causes of the drain.
    pub causes: Vec<Cause>,
    /// The drain's status, written as the last step of the admission. Once it is stored, the node counts as
    /// unavailable.
    pub status: NodeDrainStatus,
}

/// The changes to write now, and the time of the next evaluation.
#[derive(Debug)]
pub struct Steering {
    /// The plan on which the changes are based.
    pub plan: Plan,
    /// The changes, to be written in order.
    pub changes: Vec<Change>,
    /// When to evaluate the drains again: the next time at which something becomes due, such as a drain, the
    /// end of a backoff or `settle` period, or a change of budget.
    pub look_again: Option<Timestamp>,
}

/// Evaluates all drains, and returns the changes to write.
#[must_use]
pub fn steer(cluster: &Cluster, limits: Limits, now: Timestamp) -> Steering {
    steer_with(cluster, limits, &BTreeSet::new(), &BTreeMap::new(), now)
}

/// Evaluates all drains like [`steer`], taking into account that the operator lacks the `unconfigured`
/// providers and cannot terminate the `unsupported` nodes.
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
        let found = cluster.node(&node.node).expect("it was planned");
        let drain = cluster.open_drain(found);
        match &node.turn {
            Turn::Now => {
                // Before the admission, since a termination time changes how the node is drained.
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
        // Delete a queued drain that its policy or migration no longer requests.
        if let Some(drain) = drain
            && node.causes.is_empty()
            && !drain.phase().is_running()
        {
            changes.extend(delete(drain));
        }
    }
    for drain in cluster.drains.iter().filter(|drain| drain.phase().is_running() && is_undone(cluster, drain))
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
        let annotations = due::annotations(node, NodePolicy::governing(&cluster.policies, &node.labels), now);
        if !annotations.is_empty() {
            changes.push(Change::Annotate { node: node.name.clone(), annotations });
        }
    }
    changes.extend(explain::pending(cluster, &plan, now));
    changes.extend(status::policies(cluster, &plan, unconfigured, now));
    changes.extend(status::migrations(cluster, &plan, now));
    Steering { plan, changes, look_again }
}

fn name_of(drain: &NodeDrain) -> String {
    drain.metadata.name.clone().unwrap_or_default()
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

/// Adds new causes to an existing drain, so that an imminent termination is not delayed by the rules for the
/// drain's original cause.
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

/// Whether all of the drain's causes are migrations that are being undone.
fn is_undone(cluster: &Cluster, drain: &NodeDrain) -> bool {
    drain.spec.causes.iter().all(|cause| {
        cluster.migrations.iter().any(|migration| {
            migration.spec.undo && cause.kind == CauseKind::Migration && cause.by == migration.metadata.name
        })
    })
}

/// Whether a node's lock is orphaned: the drain that took it is not running. A manual drain's lock is left to
/// its user, unless the machine has rebooted or been replaced.
fn is_orphan(cluster: &Cluster, node: &Node, lock: &Lock) -> bool {
    let runs =
        |drain: &NodeDrain| drain.phase().is_running() && drain.metadata.name.as_ref() == Some(&lock.by);
    let is_new = lock.uid != node.uid || lock.boot != node.boot_id;
    !cluster.drains.iter().any(runs) && (is_new || !lock.is_by_hand())
}

/// Breaks a possible deadlock: if several drains have all been blocked for long, the newest voluntary one is
/// rolled back.
fn give_way(cluster: &Cluster, now: Timestamp) -> Option<Change> {
    let draining: Vec<_> =
        cluster.statuses().filter(|(_, status)| status.progress.phase == Phase::Draining).collect();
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
    let voluntary = draining.into_iter().filter(|(drain, _)| !drain.is_involuntary());
    let (drain, status) = voluntary.max_by_key(|(_, status)| status.progress.since)?;
    let status = NodeDrainStatus {
        progress: status.progress.to(Phase::Undoing, now),
        message: Some("gives way, since all drains wait for one another".to_owned()),
        ..status.clone()
    };
    Some(Change::Note { drain: name_of(drain), status: Box::new(status) })
}

/// Deletes the finished drains that exceed the history's age limit, or its count limit per policy.
fn forget(cluster: &Cluster, now: Timestamp) -> Vec<Change> {
    let mut over: BTreeMap<Option<&str>, Vec<(Timestamp, &NodeDrain)>> = BTreeMap::new();
    for (drain, status) in cluster.statuses().filter(|(drain, _)| drain.phase().is_final()) {
        if let Some(since) = status.progress.since {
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
