//! Retires (removes) a raft group: moves its ranges to other groups, and ends it once its raft instance is no
//! longer needed.
//!
//! The leader of a draining group reports periodically, and each report prompts the next step. That step
//! depends on the replicated state and the running transactions alone, so any home leader can take it.
//!
//! INVARIANT: when a group is retired, every member of its replica set has all of the group's entries that
//! were assigned revisions, unless the set is removed too, or the member is a standby that is down. No member
//! could get those entries afterwards.

use engine::log::GroupId;
use sorted::VecMap;

use super::HomeEvaluator;
use crate::state::Note;
use crate::types::auth::Caller;
use crate::types::request::RangeChange;
use crate::types::{Command, Error, HOME, Result};

/// Maximum number of a draining group's ranges that move concurrently.
const MOVES_MAX: usize = 64;

impl HomeEvaluator {
    /// Starts draining a group. It has no effect on one that is draining or has ended.
    pub(super) fn start_retirement(&mut self, group: GroupId, notes: &mut Vec<Note>) -> Result<()> {
        if group == HOME {
            return Err(Error::HomeGroupRequired);
        }
        if !self.layout.groups.contains_key(&group) {
            return if group <= self.layout.retirements.highest { Ok(()) } else { Err(Error::GroupNotFound) };
        }
        if let Some(pin) =
            self.layout.ranges.automatic.policy().pins.into_iter().find(|pin| pin.group == group)
        {
            return Err(Error::GroupPinned(pin.prefix));
        }
        let set = self.layout.sets.of_group(group);
        if self.layout.sets.is_divided() && self.layout.running_groups(set).eq([group]) {
            return Err(Error::SetChange(format!(
                "group {group} is the last one of replica set {set}; add another group to the set first, or remove the set"
            )));
        }
        if self.layout.retirements.draining.insert(group) {
            tracing::info!(group, "draining raft group");
            notes.push(Note::Drain(group));
            self.move_ranges_from(group);
        }
        Ok(())
    }

    /// Takes the next step in retiring a draining group: moves its ranges away, or ends the group.
    /// `replicated`, if known, is the raft index up to which every member has the group's log.
    pub(super) fn continue_retirement(
        &mut self,
        group: GroupId,
        replicated: Option<u64>,
        notes: &mut Vec<Note>,
    ) {
        if !self.layout.retirements.draining.contains(&group) {
            return;
        }
        if self.layout.ranges.all().any(|(_, owner)| owner == group) {
            return self.move_ranges_from(group);
        }
        if self.across.needs(group)
            || self.is_move_target(group)
            || replicated.is_none_or(|index| index < self.layout.groups[&group].index)
        {
            return;
        }
        notes.push(self.layout.end_group(group));
    }

    /// Starts moving up to `MOVES_MAX` ranges out of a draining group. Each range goes to the remaining group
    /// of the same set that has the fewest ranges.
    fn move_ranges_from(&mut self, group: GroupId) {
        let targets = std::iter::once(&HOME).chain(self.layout.groups.keys());
        let is_target = |to: &&GroupId| {
            self.layout.check_target(**to).is_ok()
                && self.layout.sets.of_group(**to) == self.layout.sets.of_group(group)
        };
        let mut counts: VecMap<GroupId, usize> = targets.filter(is_target).map(|to| (*to, 0)).collect();
        let mut owned = Vec::new();
        for (keys, owner) in self.layout.ranges.all() {
            if let Some(count) = counts.get_mut(&owner) {
                *count += 1;
            } else if owner == group && owned.len() < MOVES_MAX {
                owned.push(keys);
            }
        }
        owned.retain(|keys| !self.across.moves(&keys.start));
        for keys in owned {
            // The last group of a set keeps its ranges until they are moved to another set.
            let Some((to, count)) = counts.iter_mut().min_by_key(|(_, count)| **count) else { return };
            *count += 1;
            let command = Command::Range(RangeChange::Move { key: keys.start.clone(), to: *to });
            self.start_across(Caller::Member, command, vec![keys], None);
        }
    }
}
