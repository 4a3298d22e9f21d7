//! Plans which nodes to drain and when, and explains why others wait: a pure function of the cluster and the
//! time.
//!
//! Each node passes four checks, and the first that fails is reported: it has a cause (`due`), a maintenance
//! window is open (`candidate`), all its pods can be evicted ([`eviction`](crate::eviction)) and no local
//! volume would be lost, and the budgets allow it (`room`). Due nodes are checked in the order that their
//! policies specify, so the plan also shows which is next.

mod candidate;
pub(crate) mod due;
pub(crate) mod halt;
pub(crate) mod hosts;
pub(crate) mod lifetime;
pub(crate) mod replacement;
mod room;
pub(crate) mod stall;

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::Serialize;

use crate::api::{Cause, Phase, Share};
use crate::cluster::{Cluster, Pod};
use crate::eviction::{Evictions, Left, PodPlan};
use crate::window;
use candidate::Candidate;
use hosts::Hosts;
use room::Room;

/// The inputs of a plan, other than the cluster's state.
#[derive(Debug, Clone)]
pub struct Question {
    /// The time to plan for.
    pub at: Timestamp,
    /// Nodes to drain manually, regardless of policies and windows. If there are any, only they are planned.
    pub by_hand: Vec<String>,
    /// Maximum number of unavailable nodes in the whole cluster.
    pub max_unavailable: Share,
    /// Whether pods may be deleted at a forced deadline. Pods that cannot be evicted then do not block such a
    /// drain.
    pub may_force: bool,
}

/// The planned outcome for each node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Plan {
    /// The time that the plan is for.
    pub at: Timestamp,
    /// The nodes in this order: running, starting now, queued, due later, blocked, and staying.
    pub nodes: Vec<NodePlan>,
}

/// The plan for one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NodePlan {
    /// The node's name.
    pub node: String,
    /// Name of the policy that applies to the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// When the node would be drained.
    pub turn: Turn,
    /// The reasons why the node is or is not drained.
    pub reasons: Vec<String>,
    /// The predicted outcome for its pods, if it has a cause to be drained.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pods: Vec<PodPlan>,
    /// The causes that are due now, in the form that a NodeDrain stores.
    #[serde(skip)]
    pub causes: Vec<Cause>,
    /// The latest time to start its drain, because its machine will be terminated.
    #[serde(skip)]
    pub at_latest: Option<Timestamp>,
}

/// When a node would be drained.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(tag = "state", rename_all = "camelCase")]
pub enum Turn {
    /// Its drain is in progress.
    Running {
        /// The drain's phase.
        phase: Phase,
    },
    /// Its drain can start now.
    Now,
    /// The node is queued until a budget has room.
    Next {
        /// Number of due nodes ahead of this node in the queue.
        after: usize,
        /// The budget that is exhausted.
        limit: String,
    },
    /// The node is drained at a later time, if nothing changes.
    Later {
        /// The first time at which the node is due and a window is open.
        at: Timestamp,
    },
    /// The node's drain is blocked until a user intervenes; waiting would not help.
    Blocked,
    /// The node has no cause to be drained.
    Stays,
}

/// Computes the plan. Requested nodes that do not exist are omitted.
#[must_use]
pub fn plan(cluster: &Cluster, question: &Question) -> Plan {
    plan_with(cluster, question, &BTreeSet::new(), &BTreeMap::new()).0
}

/// Computes the [`plan`], taking the operator's providers into account: `unconfigured` has the providers that
/// it lacks, and `unsupported` the nodes that their provider cannot terminate, with the reason. Also returns
/// the next time at which a backoff ends, a node becomes urgent, or a window changes the budget of a queued
/// node.
pub(crate) fn plan_with(
    cluster: &Cluster,
    question: &Question,
    unconfigured: &BTreeSet<String>,
    unsupported: &BTreeMap<String, String>,
) -> (Plan, Option<Timestamp>) {
    let now = question.at;
    let stalled: BTreeMap<&str, String> = cluster
        .migrations
        .iter()
        .filter(|migration| !due::is_over(migration))
        .filter_map(|migration| {
            Some((migration.metadata.name.as_deref()?, stall::stalled(cluster, migration, now)?))
        })
        .collect();
    let pods = Pods::new(cluster, now);
    let untouched = pods.evictions.left();
    let candidates: Vec<Candidate<'_>> = cluster
        .nodes
        .iter()
        .map(|node| {
            let mut candidate =
                Candidate::new(node, cluster, &stalled, question.by_hand.contains(&node.name), now);
            if candidate.is_due(now) {
                let (plans, drain) = (pods.plan(&candidate, &mut untouched.clone()), candidate.drain(now));
                candidate.needs_trial = plans.iter().any(|pod| pod.fate.is_tried(&drain));
            }
            candidate
        })
        .collect();
    // `keelson-operator drain` runs outside the cluster, and needs no node.
    let mut hosts = if question.by_hand.is_empty() { Hosts::new(cluster) } else { Hosts::default() };
    let mut room = Room::new(question.max_unavailable);
    for candidate in &candidates {
        let is_running = matches!(candidate.turn(now).0, Turn::Running { .. });
        let node = candidate.node;
        room.count(node.zone(), candidate.policy_name(), node.is_available(), is_running);
        if is_running {
            hosts.remove(&node.name);
        }
    }
    for (drain, status) in cluster.statuses() {
        // A cloud controller may delete the Node before the drain has seen its machine end.
        let is_gone = || cluster.node(&drain.spec.node).is_none();
        if status.progress.phase == Phase::Settling || status.progress.phase.is_running() && is_gone() {
            let zone = status.machine.as_ref().and_then(|machine| machine.zone.as_deref());
            room.count(zone, status.policy.as_deref(), false, true);
        }
    }
    let halted: BTreeMap<&str, String> = cluster
        .policies
        .iter()
        .filter_map(|policy| {
            Some((policy.metadata.name.as_deref()?, halt::halted(cluster, policy, unconfigured, now)?))
        })
        .collect();
    let mut migrating = halt::migrating(cluster);

    let mut due = Vec::new();
    let mut nodes = Vec::new();
    for candidate in &candidates {
        if !question.by_hand.is_empty() && !question.by_hand.contains(&candidate.node.name) {
            continue;
        }
        match candidate.turn(now) {
            (Turn::Now, reasons) => due.push((candidate, reasons)),
            (turn @ (Turn::Stays | Turn::Running { .. }), reasons) => {
                nodes.push(node(candidate, turn, reasons, Vec::new(), now));
            }
            (turn, reasons) => {
                let pods = pods.plan(candidate, &mut untouched.clone());
                nodes.push(node(candidate, turn, reasons, pods, now));
            }
        }
    }

    due.sort_by_cached_key(|(candidate, _)| candidate.place(pods.of(candidate).len(), now));
    let mut left = untouched;
    let mut waiting = 0;
    let mut missing = BTreeMap::new();
    for (candidate, mut reasons) in due {
        let mut left_after = left.clone();
        let pods = pods.plan(candidate, &mut left_after);
        let is_forced = candidate.is_forced(now, question.may_force);
        let drain = candidate.drain(now);
        let turn = if let Some(reason) = cluster.blocking_volumes(candidate.node, &drain, &[]) {
            reasons.push(reason);
            Turn::Blocked
        } else if pods.iter().any(|pod| pod.fate.prevents(&drain, is_forced)) {
            Turn::Blocked
        } else if let Some(reason) = unsupported.get(&candidate.node.name)
            && !candidate.must_go(now)
            && !candidate.drain.is_some_and(|drain| drain.spec.keep_machine)
        {
            reasons.push(reason.clone());
            Turn::Blocked
        } else if hosts.is_only(&candidate.node.name) && !candidate.is_urgent(now) {
            reasons.push(hosts::ONLY_HOST.to_owned());
            Turn::Blocked
        } else {
            if candidate.needs_trial && !is_forced {
                reasons.push(format!("is tried for {}", drain.try_blocked));
            }
            let budget = candidate.budget(room.pool_size(candidate.policy_name()), now);
            let must_go = candidate.must_go(now);
            let halted = candidate.policy_name().and_then(|name| halted.get(name));
            let may_begin = match halted.filter(|_| !must_go && !candidate.is_asked_for(now)) {
                Some(reason) => Err(reason.clone()),
                None => migration_has_room(cluster, &candidates, candidate, &migrating, now),
            };
            let taken = if candidate.is_urgent(now) {
                room.take_anyway(candidate.node, candidate.policy_name());
                Ok(())
            } else {
                may_begin
                    .and_then(|()| hosts.can_spare(&candidate.node.name))
                    .and_then(|()| room.take(candidate.node, candidate.policy_name(), &budget, must_go))
            };
            match taken {
                Ok(()) => {
                    left = left_after;
                    hosts.remove(&candidate.node.name);
                    for cause in candidate.migrations(now) {
                        *migrating.entry(cause.to_owned()).or_default() += 1;
                    }
                    Turn::Now
                }
                Err(limit) => {
                    let pool = candidate.policy_name();
                    reasons.extend(
                        missing
                            .entry(pool)
                            .or_insert_with(|| replacement::missing_in(cluster, pool, now))
                            .clone(),
                    );
                    waiting += 1;
                    Turn::Next { after: waiting - 1, limit }
                }
            }
        };
        nodes.push(node(candidate, turn, reasons, pods, now));
    }
    // Stable, so those with the same turn keep their order.
    nodes.sort_by(|one, other| one.turn.cmp(&other.turn));
    let times = candidates
        .iter()
        .flat_map(|candidate| [candidate.pauses_until(), candidate.urgent_at(), candidate.at_latest()]);
    let is_queued = |node: &&NodePlan| matches!(node.turn, Turn::Next { .. });
    let windows = cluster
        .policies
        .iter()
        .filter(|policy| nodes.iter().filter(is_queued).any(|node| node.policy == policy.metadata.name))
        .map(|policy| window::next_change(&policy.spec.windows, now));
    let look_again = times.chain(windows).flatten().filter(|at| *at > now).min();
    (Plan { at: now, nodes }, look_again)
}

/// Checks the `maxUnavailable` of the node's migrations, unless it has another cause. A percentage is of the
/// nodes that a migration selects.
fn migration_has_room(
    cluster: &Cluster,
    all: &[Candidate<'_>],
    candidate: &Candidate<'_>,
    migrating: &BTreeMap<String, u32>,
    now: Timestamp,
) -> Result<(), String> {
    let wanted_by: Vec<&str> = candidate.migrations(now).collect();
    if wanted_by.len() < candidate.holding(now).len() {
        return Ok(());
    }
    let mut limit = Ok(());
    for migration in &cluster.migrations {
        let Some(name) = migration.metadata.name.as_deref().filter(|name| wanted_by.contains(name)) else {
            continue;
        };
        let max = migration.spec.max_unavailable.map(|max| {
            let nodes = all.iter().filter(|other| due::concerns(migration, other.node, other.policy));
            max.at_least_one(u32::try_from(nodes.count()).unwrap_or(u32::MAX))
        });
        let running = migrating.get(name).copied().unwrap_or(0);
        match max {
            Some(max) if running >= max => limit = Err(format!("{running} of {max} away, migration {name}")),
            _ => return Ok(()),
        }
    }
    limit
}

fn node(
    candidate: &Candidate<'_>,
    turn: Turn,
    reasons: Vec<String>,
    pods: Vec<PodPlan>,
    now: Timestamp,
) -> NodePlan {
    NodePlan {
        node: candidate.node.name.clone(),
        policy: candidate.policy_name().map(str::to_owned),
        turn,
        reasons,
        pods,
        causes: candidate.holding(now),
        at_latest: candidate.at_latest(),
    }
}

/// The pods of a cluster by their nodes.
struct Pods<'a> {
    by_node: BTreeMap<&'a str, Vec<&'a Pod>>,
    evictions: Evictions<'a>,
    now: Timestamp,
}

impl<'a> Pods<'a> {
    fn new(cluster: &'a Cluster, now: Timestamp) -> Self {
        let mut by_node: BTreeMap<&str, Vec<&Pod>> = BTreeMap::new();
        for pod in &cluster.pods {
            if let Some(node) = &pod.node {
                by_node.entry(node).or_default().push(pod);
            }
        }
        Self { by_node, evictions: Evictions::new(cluster, now), now }
    }

    fn of(&self, candidate: &Candidate<'_>) -> &[&'a Pod] {
        self.by_node.get(candidate.node.name.as_str()).map_or(&[], Vec::as_slice)
    }

    fn plan(&self, candidate: &Candidate<'_>, left: &mut Left) -> Vec<PodPlan> {
        let drain = candidate.drain(self.now);
        self.of(candidate).iter().map(|pod| self.evictions.plan(pod, &drain, left)).collect()
    }
}
