//! Detects stalled migrations: their replacement nodes do not meet the requirements either, as when a launch
//! template was not updated.
//!
//! A stall is detected from past NodeDrains. Since those are eventually deleted, the stall is also recorded
//! in the migration's status, until the migration's spec changes.

use jiff::Timestamp;

use super::due;
use crate::api::{NodeDrain, NodeDrainStatus, NodeMigration, Phase};
use crate::cluster::{Cluster, Node};
use crate::desired::Opinion;

/// The condition type of a migration that stopped because its replacement nodes did not meet the
/// requirements. Such replacements are counted from the condition's last transition to `False`.
pub(crate) const STALLED: &str = "Stalled";

/// Consecutive ineffective replacements that stop a migration.
const INEFFECTIVE_MAX: usize = 3;

/// Whether the spec has changed since the status was written. Counting then restarts: earlier replacements
/// were for another spec.
pub(crate) fn is_edited(migration: &NodeMigration) -> bool {
    let generation = migration.metadata.generation.unwrap_or_default();
    migration.status.as_ref().is_some_and(|status| status.observed_generation != generation)
}

/// Why the migration starts no more drains, if it has stalled.
pub(crate) fn stalled(cluster: &Cluster, migration: &NodeMigration, now: Timestamp) -> Option<String> {
    if is_edited(migration) {
        return None;
    }
    let status = migration.status.as_ref();
    let condition =
        status.and_then(|status| status.conditions.iter().find(|condition| condition.kind == STALLED));
    if let Some(condition) = condition.filter(|condition| condition.status == "True") {
        return Some(condition.message.clone());
    }
    let created = migration.metadata.creation_timestamp.as_ref().map(|created| created.0);
    let from = condition.map(|condition| condition.last_transition_time).or(created);
    let mut drains: Vec<(&NodeDrain, &NodeDrainStatus)> = cluster
        .statuses()
        .filter(|(drain, status)| {
            drain.is_for(migration.metadata.name.as_ref()) && status.progress.begun_at >= from
        })
        .collect();
    drains.sort_by_key(|(_, status)| std::cmp::Reverse(status.progress.since));
    let flaw = |node: &Node| match due::opinion(migration, node, now) {
        Opinion::Replace(reasons) => Some(format!("{}: {}", node.name, reasons.join("; "))),
        Opinion::Keep | Opinion::Unknown(_) => None,
    };
    // For each finished drain with a known replacement: what is wrong with that, if anything.
    let outcomes = drains.iter().filter(|(_, status)| status.progress.phase == Phase::Done).filter_map(
        |(drain, status)| {
            let name = status.replaced_by.as_ref().unwrap_or(&drain.spec.node);
            let is_new = |uid: &str, boot: &str| {
                status.machine.as_ref().is_none_or(|old| old.uid != uid || old.boot != boot)
            };
            let was_drained_too = drains.iter().any(|(next, later)| {
                next.spec.node == *name
                    && later.progress.begun_at > status.progress.begun_at
                    && later.machine.as_ref().is_some_and(|machine| is_new(&machine.uid, &machine.boot))
            });
            if was_drained_too {
                return Some(Some(format!("{name} had to be replaced again")));
            }
            match cluster.node(name) {
                Some(node) => is_new(&node.uid, &node.boot_id).then(|| flaw(node)),
                None => late_replacement(cluster, migration, status).map(flaw),
            }
        },
    );
    let flaws: Vec<String> = outcomes.map_while(|flaw| flaw).take(INEFFECTIVE_MAX).collect();
    (flaws.len() == INEFFECTIVE_MAX).then(|| {
        format!(
            "the last {INEFFECTIVE_MAX} replacement nodes were not as desired either ({}); fix the image or template \
             of new nodes, then set spec.pause to true and back to resume",
            flaws[0]
        )
    })
}

/// Finds a replacement that took longer than `settle` to join: the newest node that the migration selects,
/// among those created after the drain began.
fn late_replacement<'a>(
    cluster: &'a Cluster,
    migration: &NodeMigration,
    drain: &NodeDrainStatus,
) -> Option<&'a Node> {
    let policy = cluster.policies.iter().find(|policy| policy.metadata.name == drain.policy);
    let is_of_pool = |node: &Node| policy.is_none_or(|policy| policy.spec.nodes.means_node(&node.labels));
    cluster
        .nodes
        .iter()
        .filter(|node| {
            node.created > drain.progress.begun_at
                && is_of_pool(node)
                && due::concerns(migration, node, policy)
        })
        .max_by_key(|node| node.created)
}
