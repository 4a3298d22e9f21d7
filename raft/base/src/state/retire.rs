//! Defines the stages of removing a raft group. The group is DRAINING while its ranges move away, RETIRED
//! after its last entries have been assigned revisions, and DROPPED once no watch can read those entries any
//! more.
//!
//! Each of the first two stages starts with a record (note) in the home log. The last needs no record: it
//! starts when compaction has moved the start of the history past the retirement.
//!
//! INVARIANTS
//! * A group is in at most one of `groups` and `retired`.
//! * Ids only grow: an id up to `highest_retired` that is not in `groups` belongs to a group that has ended.

use engine::log::GroupId;
use serde::{Deserialize, Serialize};

use super::apply::HISTORY_STEP_BYTES;
use super::effects::Effects;
use super::home::HomeState;
use crate::types::HOME;

/// A retired group whose log the history still refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetiredGroup {
    /// Raft index in the group's own log at which its last cut ended.
    pub last_cut: u64,
    /// Raft index of the home entry that retired the group.
    pub at: u64,
}

impl HomeState {
    /// Whether a group is retired or dropped.
    pub fn has_ended(&self, group: GroupId) -> bool {
        group != HOME && group <= self.highest_retired && !self.groups.contains_key(&group)
    }

    /// The raft index at which the last cut of `group` ended; 0 if the group is unknown or dropped.
    pub fn last_cut(&self, group: GroupId) -> u64 {
        let running = self.groups.get(&group).map(|state| state.numbered.index);
        running.or_else(|| self.retired.get(&group).map(|retired| retired.last_cut)).unwrap_or(0)
    }

    pub(super) fn drain(&mut self, group: GroupId) {
        if let Some(state) = self.groups.get_mut(&group) {
            state.is_draining = true;
        }
    }

    pub(super) fn retire(&mut self, group: GroupId, effects: &mut Effects) {
        let Some(state) = self.groups.remove(&group) else { return };
        assert!(self.ranges.all().all(|(_, owner)| owner != group), "retired group {group} owns a range");
        self.retired.insert(group, RetiredGroup { last_cut: state.numbered.index, at: self.index });
        self.open_leases.close_for(group);
        effects.dictionaries |= self.dictionaries.pass(group, u64::MAX);
        effects.ranges |= self.ranges.automatic.leaders.remove(&group);
        self.highest_retired = self.highest_retired.max(group);
        // With a history point right after this entry, any later compaction drops the group.
        self.history_bytes = HISTORY_STEP_BYTES;
        if self.is_local(group) {
            effects.retired.push(group);
        }
    }

    /// Forgets the groups that were retired before the history starts.
    pub(super) fn drop_retired(&mut self, effects: &mut Effects) {
        let start = self.history.front().map_or(0, |start| start.point.index);
        let dropped = self.retired.iter().filter(|(_, retired)| retired.at < start);
        let dropped: Vec<_> = dropped.map(|(group, _)| *group).collect();
        self.retired.retain(|_, retired| retired.at >= start);
        for group in dropped {
            if self.is_local(group) {
                effects.dropped.push(group);
            }
            effects.ranges |= self.sets.groups.remove(&group).is_some();
        }
    }
}
