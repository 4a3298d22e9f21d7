//! Retires a group: moves its ranges away, and ends it once nothing needs its raft.
//!
//! The leader of a draining group reports periodically, and each report prompts the next step. That step depends on the replicated state
//! and the running transactions alone, so any home leader can take it.
//!
//! INVARIANT: when a group is retired, every member of its set has its log up to the last cut, or the set ends too. No member could get
//! those entries afterwards.

use std::collections::{BTreeMap, BTreeSet};

use engine::log::GroupId;

use super::HomeEvaluator;
use crate::state::{HomeState, Note};
use crate::types::auth::Caller;
use crate::types::request::RangeChange;
use crate::types::{Command, Error, HOME, Result};

/// Ranges of one draining group that move at the same time.
const MOVES_MAX: usize = 64;

/// What the home state will hold once all batches in flight are applied.
#[derive(Default)]
pub(super) struct Retirements {
    pub(super) draining: BTreeSet<GroupId>,
    /// The highest id of a group that was ever retired; 0 if there is none.
    pub(super) highest: GroupId,
}

impl Retirements {
    pub(super) fn of(state: &HomeState) -> Retirements {
        let draining = state.groups.iter().filter(|(_, group)| group.is_draining).map(|(id, _)| *id);
        Retirements { draining: draining.collect(), highest: state.highest_retired }
    }
}

impl HomeEvaluator {
    /// Whether a range may be moved to a group.
    ///
    /// # Errors
    /// [`Error::GroupNotFound`], [`Error::GroupDraining`].
    pub(super) fn check_target(&self, group: GroupId) -> Result<()> {
        if group != HOME && !self.groups.contains_key(&group) {
            return Err(Error::GroupNotFound);
        }
        if group == HOME && self.sets.is_divided() {
            return Err(Error::SetChange(
                "with several replica sets the home group owns no keys; choose another group".into(),
            ));
        }
        if self.retirements.draining.contains(&group) { Err(Error::GroupDraining) } else { Ok(()) }
    }

    /// Starts draining a group. It has no effect on one that is draining or has ended.
    pub(super) fn start_retirement(&mut self, group: GroupId, notes: &mut Vec<Note>) -> Result<()> {
        if group == HOME {
            return Err(Error::HomeGroupRequired);
        }
        if !self.groups.contains_key(&group) {
            return if group <= self.retirements.highest { Ok(()) } else { Err(Error::GroupNotFound) };
        }
        if let Some(pin) = self.ranges.automatic.policy().pins.into_iter().find(|pin| pin.group == group) {
            return Err(Error::GroupPinned(pin.prefix));
        }
        self.check_version_3()?;
        let set = self.sets.of_group(group);
        if self.sets.is_divided() && self.running_groups(set).eq([group]) {
            return Err(Error::SetChange(format!(
                "group {group} is the last one of replica set {set}; add another group to the set first, or remove the set"
            )));
        }
        if self.retirements.draining.insert(group) {
            tracing::info!(group, "draining raft group");
            notes.push(Note::Drain(group));
            self.move_ranges_from(group);
        }
        Ok(())
    }

    /// Takes the next step for a draining group. Every member has its log up to raft index `replicated`, if that is given.
    pub(super) fn continue_retirement(
        &mut self,
        group: GroupId,
        replicated: Option<u64>,
        notes: &mut Vec<Note>,
    ) {
        if !self.retirements.draining.contains(&group) {
            return;
        }
        if self.ranges.all().any(|(_, owner)| owner == group) {
            return self.move_ranges_from(group);
        }
        if self.across.needs(group)
            || self.is_move_target(group)
            || replicated.is_none_or(|index| index < self.groups[&group].index)
        {
            return;
        }
        notes.push(self.end_group(group));
    }

    /// Ends a group that owns nothing; returns the note for the log.
    pub(super) fn end_group(&mut self, group: GroupId) -> Note {
        self.groups.remove(&group);
        self.open_leases.close_for(group);
        self.ranges.automatic.leaders.remove(&group);
        self.retirements.draining.remove(&group);
        self.retirements.highest = self.retirements.highest.max(group);
        Note::Retire(group)
    }

    /// Starts moves of a group's first ranges, each to the remaining group of its set with the fewest.
    fn move_ranges_from(&mut self, group: GroupId) {
        let targets = std::iter::once(&HOME).chain(self.groups.keys());
        let is_target = |to: &&GroupId| {
            self.check_target(**to).is_ok() && self.sets.of_group(**to) == self.sets.of_group(group)
        };
        let mut counts: BTreeMap<GroupId, usize> = targets.filter(is_target).map(|to| (*to, 0)).collect();
        let mut owned = Vec::new();
        for (keys, owner) in self.ranges.all() {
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
