//! NodeDrain: one machine that is to be emptied, and how far that is.
//!
//! There is one for each drain, whoever wants it: policies and migrations make them, and so may people, autoscalers and
//! whoever hears of a machine's end. Whatever can be asked of the API server is not written here, so that nothing is lost
//! with an operator that dies.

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

/// One machine, emptied within the budgets of its policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, CustomResource, JsonSchema)]
#[kube(
    group = "ops.keelson.dev",
    version = "v1alpha1",
    kind = "NodeDrain",
    status = "NodeDrainStatus",
    derive = "PartialEq",
    doc = "Empties one node.",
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
    /// The node's name.
    #[schemars(length(max = 253))]
    pub node: String,
    /// Its UID, so that no other machine is meant that gets the name later. Without it: the one that is there.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 128))]
    pub uid: Option<String>,
    /// Why. More may be added while it runs.
    #[schemars(length(min = 1, max = Cause::MAX))]
    pub causes: Vec<Cause>,
    /// How long it may take, in place of what the policy says.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Deadline>,
    /// The empty machine is not turned off, whatever provider its policy names: it waits for hands.
    #[serde(default)]
    pub keep_machine: bool,
}

/// What the API server refuses, in CEL.
fn rules() -> Value {
    json!([{
        "rule": "self.node == oldSelf.node && oldSelf.causes.all(old, self.causes.exists(new, new.kind == old.kind))",
        "message": "a drain keeps its node and its causes; more causes may be added",
    }])
}

/// One reason for a drain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Cause {
    /// What kind of reason. It decides what may wait for what.
    pub kind: CauseKind,
    /// Who asks: the policy, the migration, a person, a program.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub by: Option<String>,
    /// For people.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = Cause::REASON_MAX))]
    pub reason: Option<String>,
    /// The machine is taken away then, empty or not. Evictions are paced to end before that; pods that cannot be evicted are
    /// deleted only if the chart's `force.enabled` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "time")]
    pub gone_at: Option<Timestamp>,
}

impl Cause {
    /// So many a drain has at most: the API server refuses more.
    pub(crate) const MAX: usize = 16;
    /// Characters of a reason, likewise.
    pub(crate) const REASON_MAX: usize = 1024;
}

/// Kinds of reasons.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
pub enum CauseKind {
    /// Somebody asks for it: no window is awaited.
    #[default]
    Manual,
    /// It is not what a migration wants.
    Migration,
    /// It is too old for its policy.
    Age,
    /// Its machine is taken away at a known age.
    Deadline,
    /// Its machine is taken away soon: it waits for no window, and once that is imminent for no budget.
    Interruption,
    /// There are too many nodes: nothing takes its place.
    ScaleDown,
}

impl CauseKind {
    /// Whether a policy or a migration gives it, and may take it back.
    #[must_use]
    pub fn is_by_policy(self) -> bool {
        matches!(self, Self::Migration | Self::Age | Self::Deadline)
    }
}

/// What is known of a drain that the cluster does not show.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeDrainStatus {
    /// How far it is.
    #[serde(flatten)]
    pub progress: Progress,
    /// The policy whose budget it uses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// The machine that was found.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub machine: Option<Machine>,
    /// Who turns the machine off, once that has begun: it is finished even if the policy is gone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provider: Option<String>,
    /// Pods that do not go now, or that were left on the node, and why: the first few.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub held: Vec<Held>,
    /// What it waits for, or what became of it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The node that took its place.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaced_by: Option<String>,
    /// `Drained` once its pods are gone, `Blocked` while pods hold it, `Waiting` with what it waits for, `Complete` at the end.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

impl NodeDrainStatus {
    /// The same, with its conditions as the rest of it says.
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

/// What is noted about a drain. It is stored before the actions of its step are carried out.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Progress {
    /// How far it is.
    #[serde(default)]
    pub phase: Phase,
    /// Since when.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "time")]
    pub since: Option<Timestamp>,
    /// When its turn came for the first time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "time")]
    pub begun_at: Option<Timestamp>,
    /// How often it was undone.
    #[serde(default)]
    pub undone: u32,
    /// Pods that are still to go.
    #[serde(default)]
    pub pods_left: u32,
    /// When their number changed last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "time")]
    pub moved_at: Option<Timestamp>,
}

/// How far a drain is.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
pub enum Phase {
    /// The node is as it was, and waits for its turn.
    #[default]
    Pending,
    /// Its turn has come, and the budgets count it as away.
    Admitted,
    /// The node is locked, and its pods go.
    Draining,
    /// They are gone, and their volumes are to follow.
    Detaching,
    /// It is empty. The machine may be turned off, or started anew.
    Drained,
    /// The provider turns the machine off.
    Terminating,
    /// The machine is gone, and the node is to follow.
    Removing,
    /// Both are gone, and another node is to take their place.
    Settling,
    /// The machine has started anew, and is to be unlocked.
    Renewed,
    /// The node is to be unlocked, since the deadline has passed or nobody wants the drain any more.
    Undoing,
    /// It was unlocked, and waits for its turn again.
    Undone,
    /// The machine is a new one, or gone.
    Done,
    /// It was undone too often, or nothing took the node's place.
    Failed,
}

impl Phase {
    /// Nothing more will happen.
    #[must_use]
    pub fn is_final(self) -> bool {
        matches!(self, Self::Done | Self::Failed)
    }

    /// It is its turn: the node is away, or about to be.
    #[must_use]
    pub fn is_running(self) -> bool {
        !self.is_final() && !matches!(self, Self::Pending | Self::Undone)
    }
}

/// One start of one machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Machine {
    /// The UID of its node.
    pub uid: String,
    /// Its boot ID.
    pub boot: String,
    /// Its name at the provider.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provider_id: Option<String>,
    /// Its zone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
}

/// A pod that does not go now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Held {
    /// As `namespace/name`.
    pub pod: String,
    /// In a word: `waiting`, `stuck`, `never`, `misconfigured`, `opt-out`, `unmanaged`, `emptyDir`, `stays`.
    pub why: String,
    /// In a sentence.
    pub reason: String,
}

/// A condition, as everywhere in Kubernetes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Condition {
    /// Which.
    #[serde(rename = "type")]
    pub kind: String,
    /// `True` or `False`.
    pub status: String,
    /// In one word.
    pub reason: String,
    /// In a sentence.
    #[serde(default)]
    pub message: String,
    /// When `status` changed last.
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

    /// Notes how something stands. `now` counts only if that is new.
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
