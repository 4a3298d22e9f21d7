//! Builds the parameters for [`drain`](crate::drain) from a NodeDrain and the policy of its pool.

use jiff::Timestamp;

use super::Limits;
use crate::api::{Cause, CauseKind, Late, NodeDrain, NodePolicy};
use crate::cluster::{Cluster, Node};
use crate::desired::Opinion;
use crate::drain::{MachineEnds, Order, Overdue};
use crate::plan::due;

/// The drain's current parameters. Policies are read on each call, so edits take effect at once.
#[must_use]
pub fn order(drain: &NodeDrain, cluster: &Cluster, limits: Limits, now: Timestamp) -> Order {
    let (spec, status) = (&drain.spec, drain.status.clone().unwrap_or_default());
    let node = cluster.node(&spec.node);
    let policy = policy(cluster, status.policy.as_deref(), node);
    let deadline = spec.deadline.or(policy.map(|policy| policy.spec.deadline)).unwrap_or_default();
    let causes: Vec<&Cause> =
        spec.causes.iter().filter(|cause| node.is_none_or(|node| !node.has_withdrawn(cause))).collect();
    let has = |kind| causes.iter().any(|cause| cause.kind == kind);
    // A termination time that had passed when the drain began was wrong, since the machine still exists.
    let was_ahead = |gone_at: &Timestamp| status.progress.begun_at.is_none_or(|begun_at| *gone_at > begun_at);
    let gone_at = causes.iter().filter_map(|cause| cause.gone_at).filter(was_ahead).min();
    let overdue = match (deadline.late, gone_at) {
        (Late::Force, _) | (_, Some(_)) if limits.may_force => Overdue::Force,
        // Keep evicting as many pods as possible before the machine is terminated.
        (_, Some(_)) => Overdue::Persist,
        (_, None) if has(CauseKind::Interruption) => Overdue::Persist,
        (_, None) => Overdue::Undo { backoff: deadline.undo_backoff, max: deadline.max_undos },
    };
    let options = policy.map(|policy| policy.spec.drain.clone()).unwrap_or_default();
    let is_involuntary = gone_at.is_some() || has(CauseKind::Interruption);
    let keeps_machine = spec.keep_machine || node.is_some_and(|node| kept_for_others(drain, node).is_some());
    let provider = policy.and_then(|policy| policy.spec.provider.clone()).filter(|_| !keeps_machine);
    let provider = status.provider.or(provider);
    let machine = status.machine.unwrap_or_default();
    let uid = spec.uid.clone().or(Some(machine.uid).filter(|uid| !uid.is_empty()));
    Order {
        name: drain.metadata.name.clone().unwrap_or_default(),
        node: spec.node.clone(),
        uid: uid.or_else(|| node.map(|node| node.uid.clone())).unwrap_or_default(),
        deadline: deadline.after,
        gone_at,
        overdue,
        drain: if is_involuntary { options.involuntary() } else { options },
        machine_ends: provider.map_or(MachineEnds::ByHand, MachineEnds::ByProvider),
        is_replaced: !has(CauseKind::ScaleDown),
        is_as_desired: node.is_some_and(|node| is_as_desired(drain, cluster, node, now)),
        is_withdrawn: drain.metadata.deletion_timestamp.is_some()
            || causes.is_empty() && !spec.causes.is_empty(),
    }
}

/// The taint or label, if any, that forbids terminating the node's machine, because another tool is removing
/// the machine or the drain is only for maintenance.
pub(super) fn kept_for_others(drain: &NodeDrain, node: &Node) -> Option<&'static str> {
    let standing = drain.spec.causes.iter().filter(|cause| !node.has_withdrawn(cause));
    let taints: Option<Vec<&'static str>> = standing
        .map(|cause| node.notice_for(cause).filter(|notice| notice.keeps_machine).map(|notice| notice.taint))
        .collect();
    node.claim().or_else(|| taints?.first().copied())
}

/// The policy that governs a drain: the policy named `noted`, whose budget the drain uses, or else the only
/// policy that selects `node`.
fn policy<'a>(cluster: &'a Cluster, noted: Option<&str>, node: Option<&Node>) -> Option<&'a NodePolicy> {
    let noted = noted.and_then(|name| {
        cluster.policies.iter().find(|policy| policy.metadata.name.as_deref() == Some(name))
    });
    noted.or_else(|| NodePolicy::governing(&cluster.policies, &node?.labels))
}

/// Whether all causes are migrations whose requirements the node now meets.
fn is_as_desired(drain: &NodeDrain, cluster: &Cluster, node: &Node, now: Timestamp) -> bool {
    drain.spec.causes.iter().all(|cause| {
        cause.kind == CauseKind::Migration
            && cluster
                .migrations
                .iter()
                .filter(|migration| migration.metadata.name == cause.by)
                .any(|migration| due::opinion(migration, node, now) == Opinion::Keep)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    /// The order for a drain whose node and policy do not exist.
    fn order_of(causes: Value, status: Value, may_force: bool, now: Timestamp) -> Order {
        let drain = json!({
            "apiVersion": "ops.keelson.dev/v1alpha1", "kind": "NodeDrain", "metadata": {"name": "d"},
            "spec": {"node": "n", "causes": causes}, "status": status,
        });
        let limits = Limits { max_unavailable: "50%".parse().expect("a share"), may_force, errors: 3 };
        order(&from_value(drain).expect("a drain"), &Cluster::default(), limits, now)
    }

    /// A machine that was to be turned off when its policy was deleted stood half gone for ever.
    #[test]
    fn a_machine_that_is_being_turned_off_needs_no_policy() {
        let ends = |status| order_of(json!([]), status, false, Timestamp::UNIX_EPOCH).machine_ends;
        let by = MachineEnds::ByProvider("gce".to_owned());
        assert_eq!(ends(json!({"phase": "Terminating", "policy": "gone", "provider": "gce"})), by);
        assert_eq!(ends(json!({"phase": "Draining", "policy": "gone"})), MachineEnds::ByHand);
    }

    #[test]
    fn an_end_that_was_over_before_the_drain_began_hurries_no_pods() {
        for (gone_at, is_forced) in [("2026-12-17T11:59:00Z", false), ("2026-12-17T12:02:00Z", true)] {
            let causes = json!([{"kind": "Interruption", "goneAt": gone_at}]);
            let status = json!({"phase": "Draining", "begunAt": "2026-12-17T12:00:00Z"});
            let order = order_of(causes, status, true, "2026-12-17T12:10:00Z".parse().expect("a time"));
            assert_eq!(
                (order.gone_at.is_some(), order.overdue == Overdue::Force),
                (is_forced, is_forced),
                "{gone_at}"
            );
        }
    }
}
