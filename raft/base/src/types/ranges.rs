//! The range policy, which controls automatic splits, merges and moves, and the types that report ranges and
//! planned actions.
//!
//! The policy is one replicated setting. Its JSON form is what operators write and what the log holds. Every
//! field is optional; one that is left out has its default, which suits Kubernetes. It has no effect on a
//! cluster with one group.

use std::fmt;

use bytes::Bytes;
use engine::KeyRange;
use serde::{Deserialize, Serialize};

/// Maximum number of boundary rules, and of pins, in a policy.
pub const RULES_MAX: usize = 256;
/// Maximum length of a prefix in a policy, in bytes.
pub const PREFIX_BYTES_MAX: usize = 1024;
/// Maximum number of path segments in a rule.
pub const SEGMENTS_MAX: u32 = 16;
/// The highest [`RangePolicy::ranges_max`].
pub const RANGES_MAX: u32 = 4096;
/// The maximum of any duration in a range policy: 30 days.
pub const SECONDS_MAX: u64 = 30 * 24 * 3600;
/// The longest [`RangePolicy::load_window_seconds`].
pub const WINDOW_SECONDS_MAX: u64 = 600;

/// The policy for automatic range splits, merges and moves.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RangePolicy {
    /// Suspends all actions. Ranges are still measured, and the plan is still shown.
    pub paused: bool,
    /// A range with more live bytes than this is split at once.
    pub split_bytes: u64,
    /// A range is split once its write rate has exceeded this for `split_after_seconds`.
    pub split_writes_per_second: u64,
    /// How long a range must exceed `split_writes_per_second` before it is split.
    pub split_after_seconds: u64,
    /// Adjacent ranges merge once, for `merge_after_seconds`, they have together had fewer live bytes than
    /// this and no more writes than `merge_writes_per_second`. At most half of `split_bytes`; 0 turns merges
    /// off.
    pub merge_bytes: u64,
    /// The combined write rate up to which neighbours merge. At most half of `split_writes_per_second`.
    pub merge_writes_per_second: u64,
    /// How long neighbours must stay below both merge thresholds before they merge.
    pub merge_after_seconds: u64,
    /// Ranges move away from a group that has more writes than this, and `move_above_mean_percent` more than
    /// the mean of the groups, for `move_after_seconds`.
    pub move_writes_per_second: u64,
    /// How far a group's load must exceed the mean before ranges move away, from 10 to 1000.
    pub move_above_mean_percent: u32,
    /// How long a group must be overloaded (see `move_writes_per_second`) before ranges move away. Leaders
    /// must be uneven for as long before one is moved.
    pub move_after_seconds: u64,
    /// The cooldown after an action: the minimum time before a new boundary is removed, a moved range moves
    /// again, or a group's new leader is replaced.
    pub rest_seconds: u64,
    /// The period that load is averaged over. Ranges are checked ten times per period.
    pub load_window_seconds: u64,
    /// Whether the groups' leaders are spread over the members.
    pub spread_leaders: bool,
    /// Once the cluster has this many ranges, no range is split for its size or load.
    pub ranges_max: u32,
    /// The rules that determine the keys at which ranges are split.
    pub boundaries: Vec<BoundaryRule>,
    /// Whether a range that must be split is split at its middle key if no rule provides a boundary.
    pub split_anywhere: bool,
    /// Prefixes that stay in a given group. Of nested prefixes the longest counts.
    pub pins: Vec<Pin>,
}

/// Where ranges are split. In JSON: `{"at": "/a/"}`, `{"segments": {"prefix": "/a/", "count": 2}}`,
/// `{"never_inside": "/a/b/"}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum BoundaryRule {
    /// Requires range boundaries at both ends of this prefix's keys.
    At(String),
    /// A range that must be split is split between paths of `count` segments: `/registry/pods/` has two. Of
    /// several such rules, the one with the fewest segments that divides the range is used.
    Segments {
        /// The rule is for keys with this prefix.
        prefix: String,
        /// Number of path segments, counted from the start of the key.
        count: u32,
    },
    /// The keys with this prefix are never divided.
    NeverInside(String),
}

/// Keeps the keys with a prefix in one group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Pin {
    /// The key prefix to pin; empty for all keys.
    pub prefix: String,
    /// The group that must own the keys; 0 is the home group.
    pub group: u32,
}

/// One step of the reconciler. It is displayed as one line, with keys escaped.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RangeAction {
    /// Splits a range in two.
    Split {
        /// The first key of the new range.
        at: Bytes,
    },
    /// Merges a range into the preceding one.
    Merge {
        /// The boundary to remove.
        at: Bytes,
    },
    /// Moves a range to another group.
    Move {
        /// The range's first key.
        start: Bytes,
        /// The range's exclusive end key; `None` if unbounded.
        end: Option<Bytes>,
        /// The group that owns the range before the move.
        from: u32,
        /// The group that owns the range after the move.
        to: u32,
    },
    /// Changes a group's preferred leader.
    Lead {
        /// The group; never the home group.
        group: u32,
        /// The member ID of the new preferred leader.
        member: u64,
    },
}

impl Default for RangePolicy {
    fn default() -> Self {
        // A resource; a namespace, or a custom resource; a custom resource's namespace.
        let kubernetes = |count| BoundaryRule::Segments { prefix: "/registry/".to_owned(), count };
        RangePolicy {
            paused: false,
            split_bytes: 256 << 20,
            split_writes_per_second: 2000,
            split_after_seconds: 30,
            merge_bytes: 64 << 20,
            merge_writes_per_second: 200,
            merge_after_seconds: 600,
            move_writes_per_second: 1000,
            move_above_mean_percent: 25,
            move_after_seconds: 300,
            rest_seconds: 1800,
            load_window_seconds: 30,
            spread_leaders: true,
            ranges_max: 1024,
            boundaries: [2, 3, 4].map(kubernetes).into(),
            split_anywhere: true,
            pins: Vec::new(),
        }
    }
}

impl Pin {
    /// Keeps the keys with `prefix` in `group`.
    #[must_use]
    pub fn new(prefix: impl Into<String>, group: u32) -> Pin {
        Pin { prefix: prefix.into(), group }
    }
}

impl RangeAction {
    /// The names of the kinds, as in metrics.
    pub const KINDS: [&str; 4] = ["split", "merge", "move", "lead"];

    /// One of [`RangeAction::KINDS`].
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            RangeAction::Split { .. } => "split",
            RangeAction::Merge { .. } => "merge",
            RangeAction::Move { .. } => "move",
            RangeAction::Lead { .. } => "lead",
        }
    }
}

impl fmt::Display for RangeAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RangeAction::Split { at } => write!(f, "split at {}", Quoted(at)),
            RangeAction::Merge { at } => write!(f, "merge at {}", Quoted(at)),
            RangeAction::Move { start, from, to, .. } => {
                write!(f, "move range {} from group {from} to group {to}", Quoted(start))
            }
            RangeAction::Lead { group, member } => write!(f, "lead group {group} from member {member:x}"),
        }
    }
}

/// An action with its preconditions. The home leader rejects it if they have changed since it was planned.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Step {
    pub action: RangeAction,
    /// Start and end of the range to split or move, or of the two to merge.
    pub span: (Bytes, Option<Bytes>),
    /// The version of the policy that the action was planned under.
    pub policy_version: u64,
}

impl Step {
    pub fn keys(&self) -> KeyRange {
        KeyRange { start: self.span.0.clone(), end: self.span.1.clone() }
    }

    pub fn is_lead(&self) -> bool {
        matches!(self.action, RangeAction::Lead { .. })
    }
}

/// Displays a key in quotes, with all but printable ASCII escaped.
pub struct Quoted<'a>(pub &'a [u8]);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.0.escape_ascii())
    }
}
