//! The range policy, which controls automatic splits, merges and moves, and the types that report ranges and
//! planned actions.
//!
//! The policy is one replicated setting. Its JSON form is what operators write and what the log holds. Every
//! field is optional; one that is left out has its default, which suits Kubernetes. It has no effect on a
//! cluster with one group.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use raft_base::types::ranges::{
    BoundaryRule, PREFIX_BYTES_MAX, Pin, RANGES_MAX, RULES_MAX, RangeAction, RangePolicy, SECONDS_MAX,
    SEGMENTS_MAX, WINDOW_SECONDS_MAX,
};
pub(crate) use raft_base::types::ranges::{Quoted, Step};

/// The size and load of a range, as one member measures them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RangeStats {
    /// First key; empty for the first range.
    pub start: Bytes,
    /// The exclusive end key; `None` for the last range.
    pub end: Option<Bytes>,
    /// The group that owns the range.
    pub group: u32,
    /// Number of live keys.
    pub keys: u64,
    /// Bytes of the live keys and their newest values; an estimate.
    pub bytes: u64,
    /// Keys put or deleted per second, estimated from samples. Always 0 in a cluster with one group.
    pub writes_per_second: u64,
    /// Bytes of keys and values written per second, estimated from samples.
    pub write_bytes_per_second: u64,
    /// Whether the reconciler created the boundary at `start`. The reconciler removes only boundaries that it
    /// created.
    pub is_automatic: bool,
    /// The group that a pin keeps the range in.
    pub pinned_to: Option<u32>,
}

/// The actions that the reconciler would take now, and its reasons for skipping others.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RangePlan {
    /// Why none of the actions is carried out: the policy is paused, or the cluster has one group.
    pub inactive: Option<String>,
    /// The actions, in execution order.
    pub actions: Vec<PlannedAction>,
    /// The reasons why actions were skipped, one sentence each, with keys escaped.
    pub notes: Vec<String>,
}

/// An action with its reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedAction {
    /// The action to take.
    pub action: RangeAction,
    /// Why the action is planned: one sentence, with keys escaped.
    pub reason: String,
}

/// How many actions of one kind this member has attempted since it started, by outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
pub struct ActionCounts {
    /// One of [`RangeAction::KINDS`].
    pub kind: &'static str,
    /// Number of committed actions.
    pub done: u64,
    /// Number of actions rejected without effect, because the ranges or the policy had changed since they
    /// were planned.
    pub stale: u64,
    /// Number of actions that failed or have an unknown outcome. Each is retried if the next plan still has
    /// it.
    pub failed: u64,
}
