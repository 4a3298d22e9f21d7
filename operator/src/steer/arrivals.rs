//! Lists the nodes that have joined a pool, so that each can be counted as the replacement of a removed node.
//!
//! A new node still counts as a replacement after it has itself been drained and removed, because its own
//! drain waits for a further replacement. Its Node object is gone by then, so each drain records its node's
//! creation time in the condition `NodeRegistered`.

use jiff::Timestamp;

use crate::api::{Condition, NodeDrain, NodeDrainStatus, NodePolicy, Phase};
use crate::cluster::{Cluster, Node};

const REGISTERED: &str = "NodeRegistered";

/// A node that has joined the cluster, and so may be a drained node's replacement. It may have been removed
/// since.
pub(super) struct Arrival<'a> {
    pub(super) name: &'a str,
    pub(super) created: Timestamp,
    pub(super) policy: Option<&'a str>,
    /// Whether the node can count as a replacement: it is available, or its own drain accounts for it.
    pub(super) counts: bool,
    /// The finished drain for which this node is the replacement.
    pub(super) replaces: Option<&'a NodeDrain>,
}

/// Records the node's creation time in the conditions of its drain.
pub(super) fn record(node: &Node, conditions: &mut Vec<Condition>) {
    if let Some(created) = node.created {
        Condition::set(conditions, REGISTERED, true, "Registered", None, created);
    }
}

/// All arrivals, oldest first.
pub(super) fn all<'a>(cluster: &'a Cluster) -> Vec<Arrival<'a>> {
    let arrival = |name: &'a str, created, policy, counts| {
        let replaces = cluster.drains.iter().find(|drain| is_replaced_by(drain, name, created));
        Arrival { name, created, policy, counts, replaces }
    };
    let is_of =
        |drain: &NodeDrain, node: &Node| drain.machine().is_some_and(|machine| machine.uid == node.uid);
    let present = cluster.nodes.iter().filter_map(|node| {
        let policy = NodePolicy::governing(&cluster.policies, &node.labels);
        let policy = policy.and_then(|policy| policy.metadata.name.as_deref());
        let counts = node.is_available()
            || cluster.drains.iter().any(|drain| drain.phase().is_running() && is_of(drain, node));
        Some(arrival(&node.name, node.created?, policy, counts))
    });
    let removed =
        cluster.statuses().filter(|(drain, _)| matches!(drain.phase(), Phase::Settling | Phase::Done));
    let removed = removed.filter_map(|(drain, status)| {
        let created =
            status.conditions.iter().find(|condition| condition.kind == REGISTERED)?.last_transition_time;
        Some(arrival(&drain.spec.node, created, status.policy.as_deref(), true))
    });
    let mut all: Vec<_> = present.chain(removed).collect();
    // The sort is stable, so a node that still exists takes precedence over the records of its drains.
    all.sort_by_key(|node| (node.created, node.name));
    all.dedup_by_key(|node| (node.created, node.name));
    all
}

/// Whether the node `name` is the replacement for a finished drain. A node that returns under the drained
/// node's name can end the drain without `replacedBy`. Comparing `created` with the drain's times rules out
/// other nodes with the same name.
fn is_replaced_by(drain: &NodeDrain, name: &str, created: Timestamp) -> bool {
    drain.status.as_ref().is_some_and(|NodeDrainStatus { progress, replaced_by, .. }| {
        let is_named = match replaced_by {
            Some(replacement) => replacement == name,
            None => drain.spec.node == name && progress.begun_at.is_some_and(|at| created > at),
        };
        is_named && progress.phase.is_final() && progress.since >= Some(created)
    })
}
