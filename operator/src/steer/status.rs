//! Computes the status of NodePolicies and NodeMigrations. A status is written only if it has changed.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};

use super::{Change, Wait, explain};
use crate::api::{
    Condition, MigrationPhase, NodeDrain, NodeMigration, NodeMigrationStatus, NodePolicy, NodePolicyStatus,
    Phase, WAITING,
};
use crate::cluster::{Cluster, LOCAL_DATA};
use crate::desired::Opinion;
use crate::lint;
use crate::plan::{NodePlan, Plan, Turn, due, halt, hosts, replacement, stall};

/// The reason in the conditions of a stalled migration.
const INEFFECTIVE: &str = "ReplacementsIneffective";

fn number(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

pub(super) fn policies(
    cluster: &Cluster,
    plan: &Plan,
    unconfigured: &BTreeSet<String>,
    now: Timestamp,
) -> Vec<Change> {
    let changes = cluster.policies.iter().filter_map(|policy| {
        let name = policy.metadata.name.clone()?;
        let nodes = || plan.nodes.iter().filter(|node| node.policy.as_ref() == Some(&name));
        let turns = |wanted: fn(&Turn) -> bool| number(nodes().filter(|node| wanted(&node.turn)).count());
        let drains = |wanted: Phase| {
            number(cluster.statuses_in(Some(&name)).filter(|(drain, _)| drain.phase() == wanted).count())
        };
        let old = policy.status.clone().unwrap_or_default();
        let mut conditions = old.conditions.clone();
        let selected = cluster.nodes.iter().filter(|node| policy.spec.nodes.means_node(&node.labels));
        let contested = selected
            .filter(|node| NodePolicy::selecting(&cluster.policies, &node.labels).len() > 1)
            .map(|node| node.name.as_str())
            .next();
        let message =
            contested.map(|node| format!("another policy selects {node} too, so neither holds for it"));
        let (holds, reason) = if contested.is_none() { (true, "Alone") } else { (false, "Conflict") };
        Condition::set(&mut conditions, "Clear", holds, reason, message.as_deref(), now);
        let mistake = lint::policy(policy, now).into_iter().next();
        let reason = mistake.as_ref().map_or("Valid", |(reason, _)| *reason);
        let message = mistake.map(|(_, finding)| format!("{}; {}", finding.problem, finding.remedy));
        Condition::set(&mut conditions, "Valid", message.is_none(), reason, message.as_deref(), now);
        let late = late(cluster, policy, nodes(), now);
        let (holds, reason) = if late.is_none() { (true, "Enough") } else { (false, "LifetimeAtRisk") };
        Condition::set(&mut conditions, "OnTime", holds, reason, late.as_deref(), now);
        let halted = halt::halted(cluster, policy, unconfigured, now).filter(|_| !policy.spec.pause);
        let (reason, message) = match (halted, replacement::missing_in(cluster, Some(&name), now)) {
            (_, Some(missing)) => (replacement::MISSING, Some(missing)),
            (Some(halted), None) => ("Halted", Some(halted)),
            (None, None) => ("Working", None),
        };
        Condition::set(&mut conditions, "Degraded", message.is_some(), reason, message.as_deref(), now);
        match held_by_machine(cluster, &name) {
            Some((node, wait)) => {
                let message = format!("{node}: {}", wait.message);
                Condition::set(&mut conditions, WAITING, true, &wait.reason, Some(&message), now);
            }
            None => {
                let wait = nodes().find_map(|node| {
                    let wait = explain::of_node(node)?;
                    Some(Wait::new(wait.reason, format!("{}: {}", node.node, wait.message)))
                });
                Wait::set(wait.as_ref(), &mut conditions, now);
            }
        }
        let away = cluster
            .nodes
            .iter()
            .filter(|node| policy.spec.nodes.means_node(&node.labels) && !node.is_available())
            .count();
        let status = NodePolicyStatus {
            observed_generation: policy.metadata.generation.unwrap_or_default(),
            nodes: number(nodes().count()),
            unavailable: number(away),
            due: turns(|turn| matches!(turn, Turn::Now | Turn::Next { .. })),
            draining: turns(|turn| matches!(turn, Turn::Running { .. })) + drains(Phase::Settling),
            blocked: turns(|turn| matches!(turn, Turn::Blocked)),
            failed: drains(Phase::Failed),
            conditions,
        };
        (status != old).then_some(Change::Policy { name, status })
    });
    changes.collect()
}

/// Finds a drain that counts against the budget of `policy` until a user intervenes. Returns its node's name
/// and its `Waiting` condition.
fn held_by_machine<'a>(cluster: &'a Cluster, policy: &str) -> Option<(&'a str, &'a Condition)> {
    cluster.statuses_in(Some(policy)).find_map(|(drain, status)| {
        let wait = status
            .conditions
            .iter()
            .find(|condition| condition.kind == WAITING && condition.status == "True")?;
        (status.progress.phase == Phase::Drained || wait.is_failure())
            .then_some((drain.spec.node.as_str(), wait))
    })
}

/// Returns a warning if a machine is predicted, possibly days ahead, to be terminated before the budget lets
/// its drain start.
fn late<'a>(
    cluster: &Cluster,
    policy: &NodePolicy,
    nodes: impl Iterator<Item = &'a NodePlan>,
    now: Timestamp,
) -> Option<String> {
    policy.spec.lifetime?;
    let mut ends: Vec<(Timestamp, &str)> =
        nodes.filter_map(|node| Some((node.at_latest?, node.node.as_str()))).collect();
    ends.sort_unstable();
    let budget = policy.spec.budget;
    let at_once = budget.max_unavailable.at_least_one(number(ends.len())) + budget.over_budget;
    let lasts =
        median(cluster, policy.metadata.name.as_deref()).unwrap_or(policy.spec.deadline.after.duration());
    let late = ends.iter().enumerate().find(|(place, (at_latest, _))| {
        let rounds = i32::try_from(number(*place) / at_once.max(1)).unwrap_or(i32::MAX);
        now.checked_add(lasts.saturating_mul(rounds)).is_ok_and(|begins| begins > *at_latest)
    });
    let (place, (at_latest, node)) = late?;
    // In whole hours, so that it does not change all the time.
    let hours = lasts.as_hours().max(1);
    Some(format!(
        "{node} is to be begun by {at_latest}, and {place} nodes are before it: {at_once} at once, each for about {hours} h"
    ))
}

/// The median duration of a policy's drains, from admission to completion.
fn median(cluster: &Cluster, policy: Option<&str>) -> Option<SignedDuration> {
    let mut lasted: Vec<SignedDuration> = cluster
        .statuses_in(policy)
        .filter(|(drain, _)| drain.phase() == Phase::Done)
        .filter_map(|(_, status)| Some(status.progress.since?.duration_since(status.progress.begun_at?)))
        .collect();
    lasted.sort_unstable();
    lasted.get(lasted.len() / 2).copied()
}

pub(super) fn migrations(cluster: &Cluster, plan: &Plan, now: Timestamp) -> Vec<Change> {
    let changes =
        cluster.migrations.iter().filter(|migration| !due::is_over(migration)).filter_map(|migration| {
            let name = migration.metadata.name.clone()?;
            let old = migration.status.clone().unwrap_or_default();
            let mut status = count(cluster, plan, migration, now);
            status.conditions.clone_from(&old.conditions);
            if stall::is_edited(migration) {
                status.conditions.retain(|condition| condition.kind != stall::STALLED);
            }
            let stalled =
                stall::stalled(cluster, migration, now).filter(|_| status.phase != MigrationPhase::Completed);
            let reason = if stalled.is_some() { INEFFECTIVE } else { "None" };
            Condition::set(
                &mut status.conditions,
                stall::STALLED,
                stalled.is_some(),
                reason,
                stalled.as_deref(),
                now,
            );
            if stalled.is_some() {
                status.phase = MigrationPhase::Paused;
            }
            let missing: Vec<String> = drains_of(cluster, migration)
                .filter_map(|drain| replacement::missing(cluster, drain, now))
                .collect();
            let waits = stalled.as_ref().or(missing.first()).cloned().or_else(|| waits_for(plan, &name));
            let waits =
                waits.or_else(|| lint::migration(migration, cluster).pop().map(|mistake| mistake.problem));
            let (holds, reason) = match status.phase {
                _ if stalled.is_some() => (false, INEFFECTIVE),
                MigrationPhase::Running if !missing.is_empty() => {
                    (status.draining > number(missing.len()), replacement::MISSING)
                }
                MigrationPhase::Running => (true, "Running"),
                MigrationPhase::Completed => (false, "Completed"),
                MigrationPhase::Paused => (false, "Paused"),
                MigrationPhase::Pending => (false, "NoNodes"),
            };
            Condition::set(&mut status.conditions, "Progressing", holds, reason, waits.as_deref(), now);
            let by = blocked_by(plan, &name);
            let (holds, reason, by) = match by {
                Some((reason, by)) => (true, reason, Some(by)),
                None => to_be_tried(plan, &name)
                    .map_or((false, "None", None), |by| (false, "ToBeTried", Some(by))),
            };
            Condition::set(&mut status.conditions, "Blocked", holds, reason, by.as_deref(), now);
            status.eta = old.eta;
            if status == old {
                return None;
            }
            status.eta = eta(cluster, migration, &status, now);
            Some(Change::Migration { name, status })
        });
    changes.collect()
}

fn count(cluster: &Cluster, plan: &Plan, migration: &NodeMigration, now: Timestamp) -> NodeMigrationStatus {
    let mut status = NodeMigrationStatus {
        observed_generation: migration.metadata.generation.unwrap_or_default(),
        ..NodeMigrationStatus::default()
    };
    for node in &cluster.nodes {
        if !due::concerns(migration, node, NodePolicy::governing(&cluster.policies, &node.labels)) {
            continue;
        }
        status.nodes += 1;
        let turn = plan.nodes.iter().find(|planned| planned.node == node.name).map(|planned| &planned.turn);
        let place = match (due::opinion(migration, node, now), turn) {
            (_, Some(Turn::Running { .. })) => &mut status.draining,
            (Opinion::Keep, _) => &mut status.as_desired,
            (Opinion::Unknown(_), _) => &mut status.unknown,
            (Opinion::Replace(_), Some(Turn::Blocked)) => &mut status.blocked,
            (Opinion::Replace(_), _) => &mut status.due,
        };
        *place += 1;
    }
    let settling = drains_of(cluster, migration).filter(|drain| drain.phase() == Phase::Settling);
    status.draining += number(settling.count());
    let open = status.due + status.draining + status.blocked + status.unknown;
    status.phase = match (status.nodes, open) {
        _ if migration.spec.pause || migration.spec.undo => MigrationPhase::Paused,
        (0, 0) => MigrationPhase::Pending,
        (_, 0) => MigrationPhase::Completed,
        _ => MigrationPhase::Running,
    };
    status
}

fn drains_of<'a>(cluster: &'a Cluster, migration: &NodeMigration) -> impl Iterator<Item = &'a NodeDrain> {
    cluster.drains.iter().filter(|drain| drain.is_for(migration.metadata.name.as_ref()))
}

/// The reason why a migration's next node waits.
fn waits_for(plan: &Plan, migration: &str) -> Option<String> {
    let wants = |node: &&NodePlan| node.causes.iter().any(|cause| cause.by.as_deref() == Some(migration));
    plan.nodes.iter().filter(wants).find_map(|node| match &node.turn {
        Turn::Next { limit, .. } => Some(format!("waits for others: {limit}")),
        Turn::Later { at } => Some(format!("goes on at {at}")),
        Turn::Stays => Some(format!("{}: {}", node.node, node.reasons.join("; "))),
        Turn::Running { .. } | Turn::Now | Turn::Blocked => None,
    })
}

/// The reason and message for the first blocked node of a migration.
fn blocked_by(plan: &Plan, migration: &str) -> Option<(&'static str, String)> {
    let wants = |node: &&NodePlan| node.causes.iter().any(|cause| cause.by.as_deref() == Some(migration));
    let mut blocked = plan.nodes.iter().filter(|node| node.turn == Turn::Blocked).filter(wants);
    let node = blocked.next()?;
    let more = match blocked.count() {
        0 => String::new(),
        more => format!(", and so with {more} more"),
    };
    if let Some(reason) = node.reasons.last().filter(|reason| *reason == hosts::ONLY_HOST) {
        return Some(("OperatorNode", format!("{} stays: {reason}", node.node)));
    }
    let Some(pod) = node.pods.iter().find(|pod| pod.fate.bars_node()) else {
        let reason = node.reasons.last()?;
        let kind = if reason.starts_with(LOCAL_DATA) { "LocalVolumes" } else { "NodeOptsOut" };
        return Some((kind, format!("{} stays: {reason}{more}", node.node)));
    };
    let reason = pod.reason.as_deref().unwrap_or_default();
    Some(("PodsNeverGo", format!("{} stays because of {}: {reason}{more}", node.node, pod.pod)))
}

/// The first pod that will block a queued node of the migration, unless its PDB is relaxed during the drain.
fn to_be_tried(plan: &Plan, migration: &str) -> Option<String> {
    let wants = |node: &&NodePlan| node.causes.iter().any(|cause| cause.by.as_deref() == Some(migration));
    plan.nodes.iter().filter(wants).find_map(|node| {
        let pod = node.pods.iter().find(|pod| pod.fate.bars_node())?;
        Some(format!("{} may be held by {}: {}", node.node, pod.pod, pod.reason.as_deref()?))
    })
}

fn eta(
    cluster: &Cluster,
    migration: &NodeMigration,
    status: &NodeMigrationStatus,
    now: Timestamp,
) -> Option<Timestamp> {
    let rounds = (status.due + status.draining).div_ceil(status.draining.max(1));
    let lasts = median(cluster, migration.spec.policy.as_deref())?;
    let is_known = status.phase == MigrationPhase::Running && rounds > 0;
    is_known.then(|| now.checked_add(lasts.saturating_mul(i32::try_from(rounds).ok()?)).ok())?
}
