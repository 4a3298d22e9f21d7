//! Defines the replicated state of replica sets (docs/internals/sets.md): their members and groups, and the
//! moves of keys between them.
//!
//! * `note` defines the logged changes, and `apply` applies them to the home state.
//! * `holders` finds the set that stores a key at a given revision.
//!
//! INVARIANTS
//! * `moved`, the list of completed moves, ascends by revision and by epoch (a count of moves). It has every
//!   move at or above the compaction revision.
//! * While the cluster has several sets, the home group owns no keys.

mod apply;
mod holders;
mod note;

use std::collections::VecDeque;

use engine::KeyRange;
use engine::log::GroupId;
use serde::{Deserialize, Serialize};
use sorted::VecMap;

pub use apply::assign;
pub use holders::Placement;
pub use note::{SetNote, Slice};

use crate::types::interval;
use crate::types::sets::{FIRST_SET, MovePace, SetId};

/// The replicated state of the replica sets. The default is a cluster that never had a second set.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Sets {
    /// The sets other than the first.
    pub others: VecMap<SetId, SetState>,
    /// The highest id that a set has or had.
    pub highest: SetId,
    /// The replica set of each member that is not in the first set. An entry stays until its set is removed,
    /// since a removed member may vote there a while longer.
    pub members: VecMap<u64, SetId>,
    /// The replica set of each group that is not in the first set. An entry stays until its group is dropped.
    pub groups: VecMap<GroupId, SetId>,
    /// Number of transitions between one replica set and several. It is odd while there are several.
    pub division: u64,
    /// The revision at which the cluster last went from one set to several. The first set has all events up
    /// to this revision.
    pub(crate) divided_at: i64,
    /// The placement epoch: the number of slices that have ever moved between sets.
    pub epoch: u32,
    /// The completed moves that compaction has not passed, oldest first.
    pub moved: VecDeque<Moved>,
    /// Ranges that are still to move; the first is moving.
    pub jobs: VecDeque<MoveJob>,
    pub pace: MovePace,
    /// Why the last move to each set was abandoned, until another is queued.
    #[serde(default, skip_serializing_if = "VecMap::is_empty")]
    pub abandoned: VecMap<SetId, String>,
}

/// The replicated state of a replica set other than the first.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SetState {
    /// Whether the set is draining: its keys are to move to the other sets, and none to it.
    pub is_draining: bool,
}

/// A completed move between sets: one slice, or several adjacent slices that moved at the same revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moved {
    #[serde(with = "interval")]
    pub keys: KeyRange,
    pub from: SetId,
    pub to: SetId,
    /// The first revision at which `to` is the holder.
    pub revision: i64,
    /// The placement epoch after this move.
    pub epoch: u32,
}

/// A range on its way to a group of another set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveJob {
    /// The whole range to move.
    #[serde(with = "interval")]
    pub keys: KeyRange,
    /// The part of `keys` that has not moved yet.
    #[serde(with = "interval")]
    pub rest: KeyRange,
    pub to: GroupId,
    pub moved_keys: u64,
    pub moved_bytes: u64,
    /// Whether the last slice created the range boundary at the start of `rest`. If so, the next slice
    /// removes that boundary.
    made_boundary: bool,
}

impl Sets {
    /// Maximum length of `moved`. Further slices wait for a compaction.
    pub const MOVED_MAX: usize = 4096;
    /// Maximum number of queued moves.
    pub const JOBS_MAX: usize = 1024;

    pub fn is_divided(&self) -> bool {
        !self.others.is_empty()
    }

    pub fn of_group(&self, group: GroupId) -> SetId {
        self.groups.get(&group).copied().unwrap_or(FIRST_SET)
    }

    pub fn of_member(&self, member: u64) -> SetId {
        self.members.get(&member).copied().unwrap_or(FIRST_SET)
    }

    pub fn is_draining(&self, set: SetId) -> bool {
        self.others.get(&set).is_some_and(|set| set.is_draining)
    }

    pub fn has_removed(&self, set: SetId) -> bool {
        set != FIRST_SET && set <= self.highest && !self.others.contains_key(&set)
    }

    /// The IDs of all replica sets, starting with set 0.
    pub fn ids(&self) -> impl Iterator<Item = SetId> {
        std::iter::once(FIRST_SET).chain(self.others.keys().copied())
    }
}
