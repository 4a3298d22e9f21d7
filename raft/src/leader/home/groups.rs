//! The other groups, as the home leader manages them: new groups, and the ownership of ranges.

use engine::KeyRange;
use engine::log::GroupId;

use super::HomeEvaluator;
use crate::eval::Touched;
use crate::local::identity::Division;
use crate::state::assign;
use crate::state::{Note, Place, Placed};
use crate::types::request::RangeChange;
use crate::types::{Command, Error, HOME, Response, Result};

/// Entries that a member may lag by when a group is created.
const LAG_ENTRIES_MAX: u64 = 100;

impl HomeEvaluator {
    /// Whether the home group owns all keys of a command.
    pub(super) fn owns(&self, command: &Command) -> bool {
        let Command::Write(write) = command else { return true };
        self.groups.is_empty()
            || Touched::by(write).keys.iter().all(|keys| self.ranges.owner_of(keys) == Some(HOME))
    }

    pub(super) fn create_initial_groups(&mut self, notes: &mut Vec<Note>) -> Response {
        for group in 1..self.io.config.identity.origin.division.groups {
            self.groups.insert(group, Place::default());
            notes.push(Note::Born(group));
        }
        let intervals = self.io.config.identity.initial_intervals();
        notes.extend(intervals.into_iter().map(|(keys, group)| self.assign(keys, group)));
        Response::Done
    }

    /// Creates a group. Every member must be active and up to date, since none can be left behind afterwards, and raft must agree on the
    /// members. No batch may be in flight.
    pub(super) fn add_group(&mut self, notes: &mut Vec<Note>) -> Result<GroupId> {
        let highest = self.groups.keys().copied().fold(self.retirements.highest, GroupId::max);
        let has_room = 1 + self.groups.len() < Division::GROUPS_MAX as usize;
        let group = highest.checked_add(1).filter(|_| has_room).ok_or(Error::TooManyGroups)?;
        let members = self.io.applied.member_ids();
        let is_ready = |member: &u64| {
            *member == self.group.member()
                || self.group.progress(*member).is_some_and(|progress| progress.is_within(LAG_ENTRIES_MAX))
        };
        let agreed = self.group.agreed_configuration().map(|agreed| agreed.members());
        if agreed.as_ref() != Some(&members) || !members.iter().all(is_ready) {
            return Err(Error::Unhealthy);
        }
        self.groups.insert(group, Place::default());
        notes.push(Note::Born(group));
        Ok(group)
    }

    pub(super) fn prefer_leader(&self, group: GroupId, member: u64, notes: &mut Vec<Note>) -> Result<()> {
        if !self.groups.contains_key(&group) {
            return Err(Error::GroupNotFound);
        }
        if member != 0 && self.io.applied.member(member).is_none() {
            return Err(Error::MemberNotFound);
        }
        notes.push(Note::Lead { group, member });
        Ok(())
    }

    /// The changes of ranges that need no lock. A move to another group is in `across`.
    pub(super) fn change_ranges(&mut self, change: RangeChange, notes: &mut Vec<Note>) -> Result<()> {
        match change {
            RangeChange::Split(at) if self.ranges.automatic.boundaries.contains(&at) => {
                notes.push(self.place(Placed::PermanentBoundary(at)));
            }
            RangeChange::Split(at) => {
                self.ranges.split(&at)?;
                notes.push(Note::Split(at));
            }
            RangeChange::Merge(at) => {
                self.ranges.merge(&at)?;
                notes.push(Note::Merge(at));
            }
            // It is rejected, the group owns the range already, or it is in another set.
            RangeChange::Move { key, to } => {
                self.check_target(to)?;
                if self.ranges.owner(&key) != to {
                    self.move_keys(self.ranges.around(&key), to, notes)?;
                }
            }
        }
        Ok(())
    }

    /// Gives keys to a group of the set that has them; returns the note for the log.
    pub(super) fn assign(&mut self, keys: KeyRange, group: GroupId) -> Note {
        assign(&self.sets, &mut self.ranges, &mut self.open_leases, &keys, group);
        Note::Assign { start: keys.start, end: keys.end, group }
    }
}
