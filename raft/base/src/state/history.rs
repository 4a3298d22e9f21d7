//! A sparse index from revisions to log positions, for watches that start at a past revision.

use engine::log::GroupId;
use serde::{Deserialize, Serialize};
use sorted::VecMap;

use super::order::Order;

/// A log position from which revisions can be counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryPoint {
    /// Revision before the entry.
    pub revision: i64,
    /// Raft index of the entry.
    pub index: u64,
    /// The fence and sequence number before the entry.
    pub order: Order,
}

/// A point at which a replay of the history can start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryStart {
    pub point: HistoryPoint,
    /// For each other group, the last raft index that has revisions at this point. A replay needs the entries after it.
    #[serde(default, skip_serializing_if = "VecMap::is_empty")]
    pub groups: VecMap<GroupId, u64>,
}

/// The first move of live keys between sets at one revision. A compaction at that revision keeps the log from this move on, because a state
/// transfer replays it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FirstTransfer {
    pub revision: i64,
    /// The history point before the move's batch, or before the first part of a transaction that was unfinished at that batch.
    pub before: HistoryStart,
}
