//! Evaluates the home leader's commands for managing the other raft groups: creating a group, setting its
//! preferred leader, and the range changes that need no lock.

use std::collections::BTreeSet;

use engine::log::GroupId;

use super::HomeEvaluator;
use crate::state::{Note, Place, Placed, SetNote};
use crate::types::request::RangeChange;
use crate::types::sets::{FIRST_SET, SetId};
use crate::types::{Error, Response, Result};

/// Maximum number of home log entries by which a member may lag for a new group to be created in its set.
const LAG_ENTRIES_MAX: u64 = 100;

impl HomeEvaluator {
    pub(super) fn create_initial_groups(&mut self, notes: &mut Vec<Note>) -> Response {
        for group in 1..self.io.config.identity.origin.division.groups {
            self.layout.groups.insert(group, Place::default());
            notes.push(Note::Born(group));
        }
        let intervals = self.io.config.identity.initial_intervals();
        notes.extend(intervals.into_iter().map(|(keys, group)| self.layout.assign(keys, group)));
        Response::Done
    }

    /// Creates a group in the set with the fewest groups. No batch may be in flight.
    pub(super) fn add_group(&mut self, notes: &mut Vec<Note>) -> Result<GroupId> {
        let sets = self
            .layout
            .sets
            .ids()
            .filter(|set| self.layout.has_group(*set) && !self.layout.sets.is_draining(*set));
        let set = sets
            .min_by_key(|set| self.layout.running_groups(*set).count())
            .expect("the first set never drains");
        self.add_group_to(set, notes)
    }

    /// Creates a group in a set that [is up to date](Self::is_up_to_date). No batch may be in flight.
    pub(super) fn add_group_to(&mut self, set: SetId, notes: &mut Vec<Note>) -> Result<GroupId> {
        self.layout.check_set(set)?;
        let highest = self.layout.groups.keys().copied().fold(self.layout.retirements.highest, GroupId::max);
        let has_room = self.layout.free_groups() > 0 || !self.layout.has_group(set);
        let group = highest.checked_add(1).filter(|_| has_room).ok_or(Error::TooManyGroups)?;
        if !self.is_up_to_date(set) {
            return Err(Error::Unhealthy);
        }
        if set != FIRST_SET {
            notes.push(self.change_sets(SetNote::Group { group, set }));
        }
        self.layout.groups.insert(group, Place::default());
        notes.push(Note::Born(group));
        Ok(group)
    }

    /// Whether every member of a set is active, caught up on the home log and in the committed raft
    /// membership, so that a new group omits none. Standbys do not count: the group's leader adds them later.
    pub(super) fn is_up_to_date(&self, set: SetId) -> bool {
        let members: BTreeSet<u64> = self.io.applied.serving_members_of(set).into_keys().collect();
        let is_ready = |member: &u64| {
            *member == self.group.member()
                || self.group.progress(*member).is_some_and(|progress| progress.is_within(LAG_ENTRIES_MAX))
        };
        let Some(mut agreed) = self.group.agreed_configuration().map(|agreed| agreed.members()) else {
            return false;
        };
        agreed.retain(|member| {
            self.layout.sets.of_member(*member) == set && !self.io.applied.is_standby(*member)
        });
        !members.is_empty() && agreed == members && members.iter().all(is_ready)
    }

    pub(super) fn prefer_leader(&self, group: GroupId, member: u64, notes: &mut Vec<Note>) -> Result<()> {
        if !self.layout.groups.contains_key(&group) {
            return Err(Error::GroupNotFound);
        }
        if member != 0 && self.io.applied.member(member).is_none() {
            return Err(Error::MemberNotFound);
        }
        let set = self.layout.sets.of_group(group);
        if member != 0 && self.layout.sets.of_member(member) != set {
            return Err(Error::SetChange(format!(
                "group {group} is in replica set {set}, and member {member:x} is not; choose a member of that set"
            )));
        }
        notes.push(Note::Lead { group, member });
        Ok(())
    }

    /// Evaluates a split, merge or move of a range that needs no lock. Moves that need a lock run as
    /// cross-group transactions; see `across`.
    pub(super) fn change_ranges(&mut self, change: RangeChange, notes: &mut Vec<Note>) -> Result<()> {
        match change {
            RangeChange::Split(at) if self.layout.ranges.automatic.boundaries.contains(&at) => {
                notes.push(self.layout.place(Placed::PermanentBoundary(at)));
            }
            RangeChange::Split(at) => {
                self.layout.ranges.split(&at)?;
                notes.push(Note::Split(at));
            }
            RangeChange::Merge(at) => {
                self.layout.ranges.merge(&at)?;
                notes.push(Note::Merge(at));
            }
            // It is rejected, the group owns the range already, or it is in another set.
            RangeChange::Move { key, to } => {
                self.layout.check_target(to)?;
                if self.layout.ranges.owner(&key) != to {
                    self.move_keys(self.layout.ranges.around(&key), to, notes)?;
                }
            }
        }
        Ok(())
    }
}
