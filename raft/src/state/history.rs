//! A sparse index from revisions to log positions, for watches that start at a past revision.

use std::collections::BTreeMap;

use engine::log::GroupId;
use serde::{Deserialize, Serialize};

use super::order::Order;

/// A place in the log from which revisions can be counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HistoryPoint {
    /// Revision before the entry.
    pub(crate) revision: i64,
    /// Raft index of the entry.
    pub(crate) index: u64,
    /// Order before the entry.
    pub(crate) order: Order,
}

/// A point at which the history can be entered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HistoryStart {
    pub(crate) point: HistoryPoint,
    /// Up to where the entries of other groups have revisions there: what comes after is needed too.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) groups: BTreeMap<GroupId, u64>,
}

/// The first move of live keys at a revision. A compaction at that revision keeps the log from here on: a state transfer replays it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FirstTransfer {
    pub(crate) revision: i64,
    /// The point before its batch, or before the parts that were unfinished then.
    pub(crate) before: HistoryStart,
}
