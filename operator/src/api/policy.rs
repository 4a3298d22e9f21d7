//! Defines the NodePolicy custom resource, which configures when and how the nodes of a pool are drained.

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Condition, Labels, Selector, Share, Span};

/// Specifies when the nodes of a pool are replaced, and how many may be unavailable. A node that matches more than one
/// policy is drained by none of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, CustomResource, JsonSchema)]
#[kube(
    group = "ops.keelson.dev",
    version = "v1alpha1",
    kind = "NodePolicy",
    status = "NodePolicyStatus",
    derive = "PartialEq",
    doc = "NodePolicy defines when and how the nodes of a pool are drained and replaced.",
    printcolumn(name = "Expire-After", type_ = "string", json_path = ".spec.expireAfter"),
    printcolumn(name = "Max-Unavailable", type_ = "string", json_path = ".spec.budget.maxUnavailable"),
    printcolumn(name = "Nodes", type_ = "integer", json_path = ".status.nodes"),
    printcolumn(name = "Due", type_ = "integer", json_path = ".status.due"),
    printcolumn(name = "Draining", type_ = "integer", json_path = ".status.draining"),
    printcolumn(name = "Blocked", type_ = "integer", json_path = ".status.blocked")
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[allow(clippy::duplicated_attributes, reason = "columns have the same attributes")]
pub struct NodePolicySpec {
    /// Label selector for the nodes of the pool. An empty selector matches all nodes. Control plane nodes match only if the
    /// selector names the label `node-role.kubernetes.io/control-plane`.
    #[serde(default)]
    pub nodes: Selector,
    /// Maximum age of a node before it is due for replacement. If unset, nodes do not expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expire_after: Option<Span>,
    /// Maximum percentage of `expireAfter` by which a node expires early, so that nodes created together do not expire
    /// together. Each node's offset is derived from its UID.
    #[serde(default = "default_jitter")]
    #[schemars(range(max = 100))]
    pub jitter_percent: u8,
    /// Lifetime of preemptible machines, which the cloud provider terminates at a fixed age.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lifetime: Option<Lifetime>,
    /// Sort keys for the order in which due nodes are drained, the most significant first.
    #[serde(default = "default_precedence")]
    pub precedence: Vec<Precedence>,
    /// Limits on the number of unavailable nodes in the pool.
    #[serde(default)]
    pub budget: Budget,
    /// Maintenance windows in which drains may start. If empty, drains may start at any time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub windows: Vec<Window>,
    /// Options for evicting pods.
    #[serde(default)]
    pub drain: Drain,
    /// Timeout of a drain, and the action to take when it expires.
    #[serde(default)]
    pub deadline: Deadline,
    /// Time to wait for a replacement node to become ready before it is reported as missing. A node removed for its age or by a
    /// migration counts as unavailable until it is replaced, or only for this long if the policy has the annotation
    /// `ops.keelson.dev/autoscaled: "true"`.
    #[serde(default = "default_settle")]
    pub settle: Span,
    /// Name of the provider, in the operator's configuration, that terminates drained machines. If unset, a drained node stays
    /// cordoned until its machine is restarted or removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provider: Option<String>,
    /// If true, no drains start for age or migrations. Running drains, requested drains, interruptions and expiring lifetimes
    /// are not affected.
    #[serde(default)]
    pub pause: bool,
}

/// Most recently observed status of the pool.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct NodePolicyStatus {
    /// The `metadata.generation` most recently observed by the operator.
    pub observed_generation: i64,
    /// Number of nodes in the pool.
    pub nodes: u32,
    /// Number of nodes that are not ready, cordoned, or tainted for removal.
    pub unavailable: u32,
    /// Number of nodes that are queued for a drain.
    pub due: u32,
    /// Number of drains in progress, including those that wait for a replacement node.
    pub draining: u32,
    /// Number of nodes that are due but cannot be drained without intervention.
    pub blocked: u32,
    /// Number of failed NodeDrains. See `spec.budget.allowedFailedDrains`.
    pub failed: u32,
    /// Current conditions. `Valid`: the windows and the lifetime are usable as specified. `Clear`: no other policy selects the
    /// pool's nodes. `OnTime`: all nodes can be drained within their lifetime. `Degraded`: a failure halts the pool, or a
    /// replacement node is missing. `Waiting`: a drain is delayed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

impl NodePolicy {
    /// The policies that select a node with these labels. A policy applies only if it is the only one.
    #[must_use]
    pub fn selecting<'a>(policies: &'a [Self], labels: &Labels) -> Vec<&'a Self> {
        policies.iter().filter(|policy| policy.spec.nodes.means_node(labels)).collect()
    }

    /// The policy that applies to a node with these labels; `None` if none or several select it.
    #[must_use]
    pub fn governing<'a>(policies: &'a [Self], labels: &Labels) -> Option<&'a Self> {
        let selecting = Self::selecting(policies, labels);
        (selecting.len() == 1).then(|| selecting[0])
    }
}

fn default_jitter() -> u8 {
    20
}

fn default_settle() -> Span {
    Span::from_seconds(600)
}

fn default_precedence() -> Vec<Precedence> {
    vec![Precedence::Deadline, Precedence::Age]
}

/// Lifetime of a preemptible machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Lifetime {
    /// Age at which the cloud provider terminates the machine.
    pub max: Span,
    /// Minimum age at which a node is drained for its lifetime. Drains are spread between this age and `max` minus
    /// `deadline.after`, or halfway to `max` if the deadline does not fit. A value equal to `max` means as late as the deadline
    /// allows.
    #[serde(default)]
    pub start_after: Span,
}

/// Sort key for due nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Precedence {
    /// Earliest end of lifetime first.
    Deadline,
    /// Oldest node first.
    Age,
    /// Node with the fewest pods first.
    FewestPods,
    /// By zone name.
    Zone,
}

/// Limits on unavailable nodes. A node is unavailable if it is not ready, cordoned, or tainted for removal, regardless of
/// the cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Budget {
    /// Maximum number of unavailable nodes in the pool: an absolute number or a percentage. A nonzero percentage is rounded
    /// down, to a minimum of 1.
    pub max_unavailable: Share,
    /// Maximum number of the pool's nodes that can be unavailable in one zone.
    pub max_per_zone: u32,
    /// Minimum number of nodes in the pool that must remain available.
    pub min_ready: u32,
    /// Number of nodes by which these limits and the cluster's may be exceeded when `lifetime` is about to expire. An imminent
    /// interruption ignores all budgets.
    pub over_budget: u32,
    /// Maximum number of failed NodeDrains. Above it, no drains start for age or migrations until the failed ones are deleted.
    pub allowed_failed_drains: u32,
}

impl Default for Budget {
    fn default() -> Self {
        Self {
            max_unavailable: Share::Count(1),
            max_per_zone: 1,
            min_ready: 0,
            over_budget: 1,
            allowed_failed_drains: 3,
        }
    }
}

/// A recurring maintenance window.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Window {
    /// Start of the window in five-field cron format, such as `0 22 * * MON-FRI`.
    pub schedule: String,
    /// Length of the window, in elapsed time.
    pub duration: Span,
    /// IANA time zone name for the schedule, such as `Europe/Berlin`.
    #[serde(default = "default_time_zone")]
    pub time_zone: String,
    /// Overrides `budget.maxUnavailable` while the window is open; 0 freezes the pool. If several windows are open, the lowest
    /// limit applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_unavailable: Option<Share>,
}

fn default_time_zone() -> String {
    "UTC".to_owned()
}

/// Options for evicting pods. PodDisruptionBudgets apply in addition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Drain {
    /// Whether pods with emptyDir or generic ephemeral volumes are evicted, which deletes that data, or block the drain. An
    /// interruption or an expiring `lifetime` always evicts them.
    pub empty_dir: Verdict,
    /// Whether a node with data in a local PersistentVolume is drained, which loses the data if the machine is terminated, or
    /// is blocked. An interruption or an expiring `lifetime` always drains it.
    pub local_volumes: Verdict,
    /// Whether pods that are not managed by a controller are evicted or block the drain. Such pods are not recreated.
    pub unmanaged: Verdict,
    /// Whether to respect these annotations on pods and nodes: `ops.keelson.dev/do-not-disrupt`, `karpenter.sh/do-not-disrupt`,
    /// and the cluster autoscaler's `safe-to-evict: "false"` and `scale-down-disabled`.
    pub opt_out: OptOut,
    /// Namespaces whose pods are evicted after all other pods have terminated.
    pub last_namespaces: Vec<String>,
    /// Maximum time to wait for volumes to detach from a drained node.
    pub detach: Span,
    /// Time to retry evictions, since a pod last left the node, when a PodDisruptionBudget allows no disruptions at all. Some
    /// operators relax theirs once the node is cordoned. After this time the drain is rolled back. With `0s` such a drain does
    /// not start.
    pub try_blocked: Span,
    /// Time between excluding an empty node from external load balancers and terminating its machine.
    pub load_balancer_delay: Span,
}

impl Default for Drain {
    fn default() -> Self {
        Self {
            empty_dir: Verdict::Block,
            local_volumes: Verdict::Block,
            unmanaged: Verdict::Block,
            opt_out: OptOut::Respect,
            last_namespaces: vec!["kube-system".to_owned()],
            detach: Span::from_seconds(300),
            try_blocked: Span::from_seconds(600),
            load_balancer_delay: Span::from_seconds(10),
        }
    }
}

impl Drain {
    /// The options for a machine that will be terminated anyway, so that blocking would save no data.
    pub(crate) fn involuntary(self) -> Self {
        Self { empty_dir: Verdict::Evict, local_volumes: Verdict::Evict, ..self }
    }
}

/// How a class of pods is handled in a drain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Verdict {
    /// The pods are evicted.
    Evict,
    /// The node is not drained.
    Block,
}

/// How opt-out annotations are handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum OptOut {
    /// The node is not drained.
    Respect,
    /// The annotations have no effect.
    Ignore,
}

/// Timeout of a drain, and the action to take when it expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Deadline {
    /// Maximum duration of a drain attempt. The drain of a preemptible machine starts at least this long before `lifetime.max`,
    /// if `lifetime.startAfter` allows.
    pub after: Span,
    /// Action if pods remain at the deadline. `Undo` uncordons the node. `Force` deletes the pods, bypassing
    /// PodDisruptionBudgets, and requires the chart's `force.enabled`.
    pub late: Late,
    /// Time to wait before retrying a drain that was rolled back.
    pub undo_backoff: Span,
    /// Number of rollbacks after which the drain is marked as failed.
    #[schemars(range(min = 1))]
    pub max_undos: u32,
}

impl Default for Deadline {
    fn default() -> Self {
        let hour = Span::from_hours(1);
        Self { after: Span::from_hours(2), late: Late::Undo, undo_backoff: hour, max_undos: 3 }
    }
}

/// Action if pods remain at the deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Late {
    /// The node is uncordoned.
    Undo,
    /// The pods are deleted, bypassing PodDisruptionBudgets, if the operator has that permission.
    Force,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_control_plane_is_of_no_pool_that_does_not_name_it() {
        let worker = Labels::from([("zone".to_owned(), "a".to_owned())]);
        let mut control_plane = worker.clone();
        control_plane.insert("node-role.kubernetes.io/control-plane".to_owned(), String::new());
        for (nodes, of_worker, of_control_plane) in [
            ("{}", true, false),
            ("{matchLabels: {zone: a}}", true, false),
            ("{matchLabels: {node-role.kubernetes.io/control-plane: ''}}", false, true),
            (
                "{matchExpressions: [{key: node-role.kubernetes.io/control-plane, operator: Exists}]}",
                false,
                true,
            ),
        ] {
            let policy =
                NodePolicy::new("p", serde_saphyr::from_str(&format!("{{nodes: {nodes}}}")).expect(nodes));
            let selects = |labels| !NodePolicy::selecting(std::slice::from_ref(&policy), labels).is_empty();
            assert_eq!((selects(&worker), selects(&control_plane)), (of_worker, of_control_plane), "{nodes}");
        }
    }
}
