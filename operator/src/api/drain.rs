//! The NodeDrain custom resource: a request to drain one node, and its progress.
//!
//! Policies and migrations create one for each drain. So can users, autoscalers and handlers of termination
//! notices. It does not duplicate state that can be read from the API server, so a crash of the operator
//! loses nothing.

use jiff::Timestamp;
use kube::CustomResource;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Deadline;

/// The condition of a drain whose last attempt was undone because its provider rejected the termination.
pub(crate) const TERMINATION_REJECTED: &str = "TerminationRejected";

/// The condition whose reason and message say what a drain or a pool waits for.
pub(crate) const WAITING: &str = "Waiting";

/// Specifies the drain of one node, within the budgets of its policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, CustomResource, JsonSchema)]
#[kube(
    group = "ops.keelson.dev",
    version = "v1alpha1",
    kind = "NodeDrain",
    status = "NodeDrainStatus",
    derive = "PartialEq",
    doc = "NodeDrain is a request to cordon one node and evict its pods.",
    printcolumn(name = "Node", type_ = "string", json_path = ".spec.node"),
    printcolumn(name = "Cause", type_ = "string", json_path = ".spec.causes[*].kind"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Pods", type_ = "integer", json_path = ".status.podsLeft"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message")
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules()))]
#[allow(clippy::duplicated_attributes, reason = "columns have the same attributes")]
pub struct NodeDrainSpec {
    /// Name of the node to drain. Immutable.
    #[schemars(length(max = 253))]
    pub node: String,
    /// UID of the node, so that a later node with the same name is not drained. Defaults to the node that has the name when the
    /// drain starts.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 128))]
    pub uid: Option<String>,
    /// Reasons for the drain. Causes can be added but not removed.
    #[schemars(length(min = 1, max = Cause::MAX))]
    pub causes: Vec<Cause>,
    /// Overrides the policy's `deadline`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Deadline>,
    /// If true, the provider does not terminate the machine. The node stays cordoned until its machine is restarted or removed.
    #[serde(default)]
    pub keep_machine: bool,
}

impl NodeDrain {
    /// The stored progress. A drain without a status is `Pending`.
    pub(crate) fn progress(&self) -> Progress {
        self.status.as_ref().map(|status| status.progress).unwrap_or_default()
    }

    pub(crate) fn phase(&self) -> Phase {
        self.progress().phase
    }

    /// The machine for which the drain was admitted.
    pub(crate) fn machine(&self) -> Option<&Machine> {
        self.status.as_ref()?.machine.as_ref()
    }

    /// Whether the named migration is among the causes.
    pub(crate) fn is_for(&self, migration: Option<&String>) -> bool {
        self.spec
            .causes
            .iter()
            .any(|cause| cause.kind == CauseKind::Migration && cause.by.as_ref() == migration)
    }

    /// Whether the machine will be terminated even without the drain.
    pub(crate) fn is_involuntary(&self) -> bool {
        self.spec.causes.iter().any(Cause::is_involuntary)
    }
}

/// CEL validation rules that the API server enforces.
fn rules() -> Value {
    json!([{
        "rule": "self.node == oldSelf.node && oldSelf.causes.all(old, self.causes.exists(new, new.kind == old.kind))",
        "message": "a drain keeps its node and its causes; more causes may be added",
    }])
}

/// A reason for a drain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Cause {
    /// Type of the cause, which determines whether windows and budgets apply.
    pub kind: CauseKind,
    /// Name of the policy, migration, taint, user or controller that requested the drain.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub by: Option<String>,
    /// Human-readable description of the cause.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = Cause::REASON_MAX))]
    pub reason: Option<String>,
    /// Time at which the machine terminates, drained or not. Evictions are paced to finish before it. Pods that cannot be
    /// evicted are deleted only if the chart's `force.enabled` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "time")]
    pub gone_at: Option<Timestamp>,
}

impl Cause {
    /// Maximum number of causes of a drain, enforced by the API server.
    pub(crate) const MAX: usize = 16;
    /// Maximum length of a reason in characters, enforced by the API server.
    pub(crate) const REASON_MAX: usize = 1024;

    /// Whether the machine will be terminated even without a drain.
    pub(crate) fn is_involuntary(&self) -> bool {
        self.kind == CauseKind::Interruption || self.gone_at.is_some()
    }
}

/// Type of a cause.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
pub enum CauseKind {
    /// A user requested the drain. Windows need not be open.
    #[default]
    Manual,
    /// The node does not meet a migration's requirements.
    Migration,
    /// The node has reached its policy's `expireAfter`.
    Age,
    /// The node has reached the drain time of its `lifetime` or its annotation.
    Deadline,
    /// The machine is about to terminate. Windows do not apply, nor do budgets once termination is imminent.
    Interruption,
    /// The node is removed without a replacement.
    ScaleDown,
}

impl CauseKind {
    /// Whether a policy or a migration adds this cause, and may withdraw it.
    #[must_use]
    pub fn is_by_policy(self) -> bool {
        matches!(self, Self::Migration | Self::Age | Self::Deadline)
    }
}

/// Most recently observed status of the drain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeDrainStatus {
    /// Progress of the drain.
    #[serde(flatten)]
    pub progress: Progress,
    /// Name of the NodePolicy whose budget the drain counts against.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// Identity of the machine when the drain was admitted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub machine: Option<Machine>,
    /// Name of the provider that terminates the machine. Recorded so that termination completes even if the policy is deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provider: Option<String>,
    /// Up to ten pods that cannot be evicted now or were left on the node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub held: Vec<Held>,
    /// Human-readable details of the current phase.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// Name of the replacement node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaced_by: Option<String>,
    /// Current conditions. `Drained`: no pods remain to be evicted. `Blocked`: a pod cannot be evicted. `Waiting`: the drain is
    /// delayed for the given reason. `Complete`: the phase is Done.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

impl NodeDrainStatus {
    /// Returns the status with its conditions derived from the other fields.
    #[must_use]
    pub fn with_conditions(mut self, now: Timestamp) -> Self {
        let phase = self.progress.phase;
        let word = format!("{phase:?}");
        let is_empty = self.progress.moved_at.is_some() && self.progress.pods_left == 0;
        let can_be_blocked = matches!(
            phase,
            Phase::Pending | Phase::Draining | Phase::Undoing | Phase::Undone | Phase::Failed
        );
        let blocked_by = self.message.clone().filter(|_| can_be_blocked && !self.held.is_empty());
        let all = &mut self.conditions;
        Condition::set(all, "Drained", is_empty, &word, None, now);
        Condition::set(all, "Blocked", blocked_by.is_some(), &word, blocked_by.as_deref(), now);
        Condition::set(all, "Complete", phase == Phase::Done, &word, None, now);
        all.retain(|condition| phase != Phase::Admitted || condition.kind != TERMINATION_REJECTED);
        if phase.is_final() || matches!(phase, Phase::Admitted) {
            Condition::set(all, WAITING, false, "None", None, now);
        }
        self
    }
}

/// Progress of a drain. It is stored before the actions of a step are performed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Progress {
    /// Current phase of the drain.
    #[serde(default)]
    pub phase: Phase,
    /// Time at which the drain entered the current phase.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "time")]
    pub since: Option<Timestamp>,
    /// Time at which the drain was first admitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "time")]
    pub begun_at: Option<Timestamp>,
    /// Number of times the drain was rolled back.
    #[serde(default)]
    pub undone: u32,
    /// Number of pods that have yet to leave the node.
    #[serde(default)]
    pub pods_left: u32,
    /// Last time `podsLeft` changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "time")]
    pub moved_at: Option<Timestamp>,
}

/// Phase of a drain.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
pub enum Phase {
    /// The drain is queued, and the node is unchanged.
    #[default]
    Pending,
    /// The drain may start, and counts against the budgets.
    Admitted,
    /// The node is cordoned, and its pods are being evicted.
    Draining,
    /// The node's volumes are being detached.
    Detaching,
    /// The machine can be terminated or restarted.
    Drained,
    /// The provider is terminating the machine.
    Terminating,
    /// The machine has terminated, and the Node is being deleted.
    Removing,
    /// The drain waits for a replacement node.
    Settling,
    /// The machine has restarted, and the node is being uncordoned.
    Renewed,
    /// The drain timed out or was canceled, and the node is being uncordoned.
    Undoing,
    /// The drain was rolled back, and waits for a retry.
    Undone,
    /// The drain has finished.
    Done,
    /// The drain was rolled back too often, or ended without a replacement while pods were unschedulable.
    Failed,
}

impl Phase {
    /// Whether the phase is terminal.
    #[must_use]
    pub fn is_final(self) -> bool {
        matches!(self, Self::Done | Self::Failed)
    }

    /// Whether the drain is admitted and in progress, so that the node is unavailable or about to be.
    #[must_use]
    pub fn is_running(self) -> bool {
        !self.is_final() && !matches!(self, Self::Pending | Self::Undone)
    }
}

/// Identity of one boot of a machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Machine {
    /// UID of the Node.
    pub uid: String,
    /// Boot ID reported by the node.
    pub boot: String,
    /// The Node's `spec.providerID`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provider_id: Option<String>,
    /// Value of the node's `topology.kubernetes.io/zone` label.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
}

/// A pod that cannot be evicted now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Held {
    /// The pod, as `namespace/name`.
    pub pod: String,
    /// One of `waiting`, `stuck`, `never`, `misconfigured`, `opt-out`, `unmanaged`, `emptyDir` and `stays`.
    pub why: String,
    /// Human-readable explanation.
    pub reason: String,
}

/// One aspect of a resource's current state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Condition {
    /// Type of the condition.
    #[serde(rename = "type")]
    pub kind: String,
    /// Status of the condition: `True` or `False`.
    pub status: String,
    /// Machine-readable reason for the status, in CamelCase.
    pub reason: String,
    /// Human-readable details.
    #[serde(default)]
    pub message: String,
    /// Last time the status changed.
    #[schemars(schema_with = "time")]
    pub last_transition_time: Timestamp,
}

impl Condition {
    /// Whether it is a `Waiting` condition that reports an error, not ordinary progress.
    pub(crate) fn is_failure(&self) -> bool {
        matches!(
            self.reason.as_str(),
            "ProviderError" | "ProviderNotConfigured" | "RequestFailed" | "ReplacementMissing"
        )
    }

    /// Adds or updates a condition. `now` becomes its transition time only if its status changes.
    pub fn set(
        all: &mut Vec<Self>,
        kind: &str,
        holds: bool,
        reason: &str,
        message: Option<&str>,
        now: Timestamp,
    ) {
        let status = if holds { "True" } else { "False" };
        let place = all.iter().position(|condition| condition.kind == kind);
        let since = place.map(|place| &all[place]).filter(|old| old.status == status);
        let new = Self {
            kind: kind.to_owned(),
            status: status.to_owned(),
            reason: reason.to_owned(),
            message: message.unwrap_or_default().to_owned(),
            last_transition_time: since.map_or(now, |old| old.last_transition_time),
        };
        match place {
            Some(place) => all[place] = new,
            None => all.push(new),
        }
    }
}

pub(super) fn time(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "string", "format": "date-time" })
}
