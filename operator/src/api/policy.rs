//! NodePolicy: what holds for the nodes of a pool, always.

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Condition, Labels, Selector, Share, Span};

/// How the nodes of a pool are renewed: how old they may get, how many may be away at once, and when.
///
/// A node that two policies select is drained by neither.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, CustomResource, JsonSchema)]
#[kube(
    group = "ops.keelson.dev",
    version = "v1alpha1",
    kind = "NodePolicy",
    status = "NodePolicyStatus",
    derive = "PartialEq",
    doc = "How the nodes of a pool are renewed.",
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
    /// Its pool, by the labels of nodes. Without it: all nodes but those of the control plane, which are in no pool that does not ask
    /// for `node-role.kubernetes.io/control-plane`.
    #[serde(default)]
    pub nodes: Selector,
    /// Age at which a node is due. Without it nodes grow as old as they like.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expire_after: Option<Span>,
    /// By how many of a hundred a node may be due earlier than `expireAfter`, so that those born together don't go together.
    /// Each node has its own share, and keeps it.
    #[serde(default = "default_jitter")]
    #[schemars(range(max = 100))]
    pub jitter_percent: u8,
    /// For machines that their provider takes away at a certain age: preemptible ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lifetime: Option<Lifetime>,
    /// Who goes first of those that are due; what comes first in the list decides first.
    #[serde(default = "default_precedence")]
    pub precedence: Vec<Precedence>,
    /// How many nodes may be away at once.
    #[serde(default)]
    pub budget: Budget,
    /// When drains may begin. Without any: always.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub windows: Vec<Window>,
    /// What becomes of pods that an eviction would harm.
    #[serde(default)]
    pub drain: Drain,
    /// How long a drain may take.
    #[serde(default)]
    pub deadline: Deadline,
    /// How long another node may take to come up in place of one that is gone. Longer is a failure if pods find no room.
    #[serde(default = "default_settle")]
    pub settle: Span,
    /// Who turns empty machines off, as the operator's configuration names it. Without it they wait for hands.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provider: Option<String>,
    /// Begins nothing new, except where a machine is taken away anyway.
    #[serde(default)]
    pub pause: bool,
}

/// How a pool stands.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodePolicyStatus {
    /// The `metadata.generation` that this is about.
    #[serde(default)]
    pub observed_generation: i64,
    /// Nodes of the pool.
    #[serde(default)]
    pub nodes: u32,
    /// Those that cannot take pods.
    #[serde(default)]
    pub unavailable: u32,
    /// Those that are to go, and wait for their turn.
    #[serde(default)]
    pub due: u32,
    /// Those that go.
    #[serde(default)]
    pub draining: u32,
    /// Those that are to go, and whose pods never would.
    #[serde(default)]
    pub blocked: u32,
    /// Drains that failed. More than `allowedFailedDrains` stop the pool until they are deleted.
    #[serde(default)]
    pub failed: u32,
    /// `Clear` unless another policy selects nodes of it, `OnTime` unless machines are taken away before their turn comes,
    /// `Degraded` while nothing new begins because something fails, `Waiting` with what holds up its nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

impl NodePolicy {
    /// Those that select a node with these labels. Only one alone holds for it.
    #[must_use]
    pub fn selecting<'a>(policies: &'a [Self], labels: &Labels) -> Vec<&'a Self> {
        policies.iter().filter(|policy| policy.spec.nodes.means_node(labels)).collect()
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

/// The life of a machine that is taken away at a certain age.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Lifetime {
    /// Age at which the provider takes it.
    pub max: Span,
    /// Age from which on it may be drained: its time is drawn between this and the last moment.
    #[serde(default)]
    pub start_after: Span,
}

/// What decides who goes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Precedence {
    /// Who must be gone soonest.
    Deadline,
    /// The oldest.
    Age,
    /// Who has the fewest pods.
    FewestPods,
    /// One zone after the other.
    Zone,
}

/// How many nodes of a pool may be away at once. Away is who is not ready, or cordoned by anybody.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Budget {
    /// In the pool: a number, or a share of it like `10%`, which is rounded down but at least 1.
    pub max_unavailable: Share,
    /// In each zone.
    pub max_per_zone: u32,
    /// Nodes of the pool that stay ready.
    pub min_ready: u32,
    /// Nodes beyond these numbers and the cluster's limit that may go when `lifetime` is running out. An imminent interruption ignores all budgets.
    pub over_budget: u32,
    /// Failed drains at which nothing new begins. Delete them to go on.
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

/// A time that comes again and again, in which drains may begin.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Window {
    /// When it opens, as five fields of cron: `0 22 * * 1-5` is ten in the evening on weekdays.
    pub schedule: String,
    /// How long it stays open.
    pub duration: Span,
    /// Whose clock is meant, like `Europe/Berlin`.
    #[serde(default = "default_time_zone")]
    pub time_zone: String,
    /// Holds in place of the budget's while this window is open.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_unavailable: Option<Share>,
}

fn default_time_zone() -> String {
    "UTC".to_owned()
}

/// What becomes of pods that an eviction would harm, apart from what disruption budgets say.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Drain {
    /// Pods with an emptyDir, whose content is lost.
    pub empty_dir: Verdict,
    /// Pods that nobody makes again, since no controller owns them.
    pub unmanaged: Verdict,
    /// Pods and nodes whose annotations ask not to be disrupted: `ops.keelson.dev/do-not-disrupt`, `karpenter.sh/do-not-disrupt`,
    /// and the cluster autoscaler's `safe-to-evict: "false"` and `scale-down-disabled`.
    pub opt_out: OptOut,
    /// Their pods go once all others are gone: the cluster's own services, which others need to end well.
    pub last_namespaces: Vec<String>,
    /// How long to wait until the volumes of an empty node are detached.
    pub detach: Span,
    /// How long to keep trying, after the last pod left, when a PodDisruptionBudget allows no eviction at all. Some operators
    /// relax theirs once the node is cordoned or an eviction is requested. Then the drain is undone. `0s` never starts such a drain.
    pub try_blocked: Span,
    /// Time between excluding an empty node from external load balancers and terminating its machine.
    pub load_balancer_delay: Span,
}

impl Default for Drain {
    fn default() -> Self {
        Self {
            empty_dir: Verdict::Evict,
            unmanaged: Verdict::Block,
            opt_out: OptOut::Respect,
            last_namespaces: vec!["kube-system".to_owned()],
            detach: Span::from_seconds(300),
            try_blocked: Span::from_seconds(600),
            load_balancer_delay: Span::from_seconds(10),
        }
    }
}

/// Whether such pods are evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Verdict {
    /// They go like others.
    Evict,
    /// Their node stays.
    Block,
}

/// Whether pods may ask to be left alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum OptOut {
    /// Their node stays.
    Respect,
    /// They go like others.
    Ignore,
}

/// How long a drain may take, and what happens then.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Deadline {
    /// From its begin. A machine that its provider takes away is drained so much earlier.
    pub after: Span,
    /// What becomes of a node that is not empty then.
    pub late: Late,
    /// Pause before an undone drain begins again.
    pub undo_backoff: Span,
    /// Times that it is undone before it has failed.
    #[schemars(range(min = 1))]
    pub max_undos: u32,
}

impl Default for Deadline {
    fn default() -> Self {
        let hour = Span::from_hours(1);
        Self { after: Span::from_hours(2), late: Late::Undo, undo_backoff: hour, max_undos: 3 }
    }
}

/// What becomes of a node that is not empty in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Late {
    /// It takes pods again.
    Undo,
    /// What is left is deleted, whatever disruption budgets say. The operator must be allowed to.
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
