//! Matches new nodes to removed ones, one to one, and ends their drains.
//!
//! A removed node counts as unavailable while its drain is `Settling`. Without a replacement the drain ends when it is deleted, or
//! after the policy's `settle` period unless [`replacement`] requires one.

use jiff::Timestamp;

use super::{Change, Wait, name_of, phase};
use crate::api::{NodeDrain, NodeDrainStatus, NodePolicy, Phase};
use crate::cluster::{Cluster, Node};
use crate::plan::replacement;

fn settling(cluster: &Cluster) -> Vec<(&NodeDrain, &NodeDrainStatus)> {
    let mut settling: Vec<_> = cluster
        .drains
        .iter()
        .filter(|drain| phase(drain) == Phase::Settling)
        .filter_map(|drain| Some((drain, drain.status.as_ref()?)))
        .collect();
    settling.sort_by_key(|(_, status)| status.progress.since);
    settling
}

/// When the next `settle` period ends.
pub(super) fn next(cluster: &Cluster, now: Timestamp) -> Option<Timestamp> {
    let ends =
        settling(cluster).into_iter().filter_map(|(_, status)| replacement::expected_by(cluster, status));
    ends.filter(|ends| *ends > now).min()
}

/// Whether a finished drain must be kept, because a waiting drain would otherwise count its replacement a second time.
pub(super) fn is_needed(cluster: &Cluster, finished: &NodeDrain) -> bool {
    let Some(status) = &finished.status else { return false };
    let node = cluster.nodes.iter().find(|node| is_replaced_by(finished, node));
    node.is_some_and(|node| {
        settling(cluster).iter().any(|(_, waiting)| {
            waiting.policy == status.policy && node.created > joined_after(cluster, waiting)
        })
    })
}

/// Status updates for drains that end now, or whose replacement is overdue.
pub(super) fn settled(cluster: &Cluster, now: Timestamp) -> Vec<Change> {
    let mut taken: Vec<&str> = Vec::new();
    let mut changes = Vec::new();
    for (drain, status) in settling(cluster) {
        let after = joined_after(cluster, status);
        let new = cluster.nodes.iter().find(|node| {
            !taken.contains(&node.name.as_str())
                && after.is_some()
                && node.created > after
                && takes_place(cluster, node, status)
                && is_free(cluster, node)
        });
        let (phase, message) = if let Some(node) = new {
            taken.push(&node.name);
            (Phase::Done, format!("{} has taken its place", node.name))
        } else if drain.metadata.deletion_timestamp.is_some() {
            (Phase::Done, "it was deleted before anything had taken its place".to_owned())
        } else if replacement::expected_by(cluster, status).is_some_and(|ends| ends > now) {
            continue;
        } else if let Some(message) = replacement::missing(cluster, drain, now) {
            let mut overdue = NodeDrainStatus { message: Some(message.clone()), ..status.clone() };
            Wait::set(Some(&Wait::new(replacement::MISSING, message)), &mut overdue.conditions, now);
            if overdue != *status {
                changes.push(Change::Note { drain: name_of(drain), status: Box::new(overdue) });
            }
            continue;
        } else {
            let since = status.progress.begun_at.unwrap_or(now);
            match cluster.pods.iter().find(|pod| pod.homeless_since.is_some_and(|at| at >= since)) {
                None => (Phase::Done, "nothing has taken its place, and no pod lacks room".to_owned()),
                Some(pod) => {
                    let pod = format!("{}/{}", pod.namespace, pod.name);
                    (Phase::Failed, format!("nothing has taken its place, and {pod} finds no room"))
                }
            }
        };
        let status = NodeDrainStatus {
            progress: status.progress.to(phase, now),
            replaced_by: new.map(|node| node.name.clone()),
            message: Some(message),
            ..status.clone()
        };
        changes.push(Change::Note { drain: name_of(drain), status: Box::new(status) });
    }
    changes
}

/// The time after which a drain's replacement must have been created: the start of the drain, or of an earlier one that was matched
/// to a node that this one could have had. Replacements become ready in any order.
fn joined_after(cluster: &Cluster, waiting: &NodeDrainStatus) -> Option<Timestamp> {
    let mut matched: Vec<(Timestamp, Timestamp)> = cluster
        .drains
        .iter()
        .filter_map(|drain| {
            let status = drain.status.as_ref().filter(|status| status.policy == waiting.policy)?;
            let node = cluster.nodes.iter().find(|node| is_replaced_by(drain, node))?;
            node.created.zip(status.progress.begun_at)
        })
        .collect();
    matched.sort_unstable();
    let mut after = waiting.progress.begun_at?;
    for (created, begun_at) in matched.into_iter().rev() {
        if created > after {
            after = after.min(begun_at);
        }
    }
    Some(after)
}

/// Whether the node is in the drain's pool, and either available or already accounted for by a drain of its own.
fn takes_place(cluster: &Cluster, node: &Node, status: &NodeDrainStatus) -> bool {
    let policy = match NodePolicy::selecting(&cluster.policies, &node.labels).as_slice() {
        [policy] => policy.metadata.name.clone(),
        _ => None,
    };
    let is_own = |other: &NodeDrainStatus| {
        other.progress.phase.is_running()
            && other.machine.as_ref().is_some_and(|machine| machine.uid == node.uid)
    };
    policy == status.policy
        && (node.is_available()
            || cluster.drains.iter().filter_map(|drain| drain.status.as_ref()).any(is_own))
}

/// Whether the node replaces no other yet.
fn is_free(cluster: &Cluster, node: &Node) -> bool {
    !cluster.drains.iter().any(|drain| is_replaced_by(drain, node))
}

/// A node that returns under the drained node's name can end the drain without `replacedBy`. The times rule out reused names.
fn is_replaced_by(drain: &NodeDrain, node: &Node) -> bool {
    drain.status.as_ref().is_some_and(|NodeDrainStatus { progress, replaced_by, .. }| {
        let is_named = match replaced_by {
            Some(name) => *name == node.name,
            None => {
                drain.spec.node == node.name && progress.begun_at.is_some_and(|at| node.created > Some(at))
            }
        };
        is_named && progress.phase.is_final() && progress.since >= node.created
    })
}
