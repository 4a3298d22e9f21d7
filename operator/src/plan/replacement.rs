//! Finds removed nodes whose replacements have not joined the cluster in time.
//!
//! INVARIANT: a node that a policy or migration chose to remove counts as unavailable until it is replaced,
//! so the operator never shrinks a pool by more than its budget. The node's NodeDrain records this by staying
//! in the phase `Settling`. A pool that is annotated as autoscaled may shrink, and is exempt.

use jiff::Timestamp;
use kube::ResourceExt as _;

use crate::api::{NodeDrain, NodeDrainStatus, NodePolicy, Phase, Span};
use crate::cluster::Cluster;

/// Annotation of a NodePolicy whose pool an autoscaler may shrink, if `true`.
const AUTOSCALED: &str = "ops.keelson.dev/autoscaled";

/// The condition reason for a [`missing`] replacement node.
pub(crate) const MISSING: &str = "ReplacementMissing";

/// When the `settle` period of a `Settling` drain ends.
pub(crate) fn expected_by(cluster: &Cluster, status: &NodeDrainStatus) -> Option<Timestamp> {
    let settle = policy(cluster, status).map_or(Span::from_seconds(600), |policy| policy.spec.settle);
    Some(status.progress.since? + settle.duration())
}

/// The message that reports a missing replacement node; `None` unless the drain is past its `settle` period
/// and must keep waiting for one.
pub(crate) fn missing(cluster: &Cluster, drain: &NodeDrain, now: Timestamp) -> Option<String> {
    let status = drain.status.as_ref().filter(|status| status.progress.phase == Phase::Settling)?;
    (expected_by(cluster, status)? <= now && is_required(cluster, drain, status)).then(|| {
format!("no replacement for node {} has become ready: fix its node group, delete NodeDrain {} to accept a smaller pool, \
             or annotate the NodePolicy with {AUTOSCALED}=true", drain.spec.node, drain.name_any())
})
}

/// The message for the first drain in a pool whose replacement node is [`missing`].
pub(crate) fn missing_in(cluster: &Cluster, policy: Option<&str>, now: Timestamp) -> Option<String> {
    cluster.statuses_in(policy).find_map(|(drain, _)| missing(cluster, drain, now))
}

fn is_required(cluster: &Cluster, drain: &NodeDrain, status: &NodeDrainStatus) -> bool {
    let may_shrink = match policy(cluster, status) {
        Some(policy) => policy.annotations().get(AUTOSCALED).is_some_and(|value| value == "true"),
        // No node can join the pool of a deleted policy.
        None => status.policy.is_some(),
    };
    let is_voluntary =
        drain.spec.causes.iter().any(|cause| cause.kind.is_by_policy()) && !drain.is_involuntary();
    // A node that has returned under its name counts against the budget itself, and may need a drain of its
    // own.
    is_voluntary && !may_shrink && cluster.node(&drain.spec.node).is_none()
}

fn policy<'a>(cluster: &'a Cluster, status: &NodeDrainStatus) -> Option<&'a NodePolicy> {
    cluster.policies.iter().find(|policy| policy.metadata.name == status.policy)
}
