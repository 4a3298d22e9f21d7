//! Holds the home evaluator's copy of the cluster layout: groups, replica sets, range owners, and the groups
//! that may use each lease. It includes the effects of the batches in flight.

use std::collections::BTreeSet;

use engine::KeyRange;
use engine::log::GroupId;
use sorted::VecMap;

use super::lessor::Needed;
use crate::eval::Touched;
use crate::local::identity::Division;
use crate::state::{HomeState, Note, OpenLeases, Place, Placed, Ranges, Sets, assign};
use crate::types::sets::{FIRST_SET, SetId};
use crate::types::{Command, Error, HOME, Result, Write};

/// The home leader's copy of the replicated ranges, groups and sets. Every change to this copy must also be
/// logged as a note.
#[derive(Default)]
pub(crate) struct Layout {
    /// For each other group, the position up to which its entries have revisions.
    pub(crate) groups: VecMap<GroupId, Place>,
    pub(crate) retirements: Retirements,
    pub(crate) sets: Sets,
    pub(crate) ranges: Ranges,
    pub(crate) open_leases: OpenLeases,
}

/// The groups that are draining or have ended.
#[derive(Default)]
pub(crate) struct Retirements {
    pub(crate) draining: BTreeSet<GroupId>,
    /// The highest id of a group that was ever retired; 0 if there is none.
    pub(crate) highest: GroupId,
}

impl Retirements {
    pub(crate) fn of(state: &HomeState) -> Retirements {
        let draining = state.groups.iter().filter(|(_, group)| group.is_draining).map(|(id, _)| *id);
        Retirements { draining: draining.collect(), highest: state.highest_retired }
    }
}

impl Layout {
    /// Whether the home group owns all keys of a command.
    pub(crate) fn owns(&self, command: &Command) -> bool {
        match command {
            _ if self.groups.is_empty() => true,
            Command::Write(Write::Put(put)) => self.ranges.owner(&put.key) == HOME,
            Command::Write(write) => {
                Touched::by(write).keys.iter().all(|keys| self.ranges.owner_of(keys) == Some(HOME))
            }
            _ => true,
        }
    }

    /// Checks that ranges may be moved to `group`.
    ///
    /// # Errors
    /// [`Error::GroupNotFound`], [`Error::GroupDraining`].
    pub(crate) fn check_target(&self, group: GroupId) -> Result<()> {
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

    /// Whether assigning keys to a group requires copying some of them to another set.
    pub(crate) fn crosses_sets(&self, keys: &KeyRange, to: GroupId) -> bool {
        let set = self.sets.of_group(to);
        self.sets.is_divided()
            && self.ranges.parts(keys).iter().any(|(_, owner)| self.sets.of_group(*owner) != set)
    }

    /// Checks that the replica set exists.
    ///
    /// # Errors
    /// [`Error::SetChange`] if there is no such set.
    pub(crate) fn check_set(&self, set: SetId) -> Result<()> {
        if set == FIRST_SET || self.sets.others.contains_key(&set) {
            return Ok(());
        }
        Err(Error::SetChange(format!("there is no replica set {set}; `keelson sets` lists them")))
    }

    /// The groups of a set, other than home.
    pub(crate) fn groups_of(&self, set: SetId) -> impl Iterator<Item = GroupId> {
        self.groups.keys().copied().filter(move |group| self.sets.of_group(*group) == set)
    }

    /// The groups of a set that are not draining.
    pub(crate) fn running_groups(&self, set: SetId) -> impl Iterator<Item = GroupId> {
        self.groups_of(set).filter(|group| !self.retirements.draining.contains(group))
    }

    /// Whether a replica set votes in any group. The first set always does.
    pub(crate) fn has_group(&self, set: SetId) -> bool {
        set == FIRST_SET || self.groups_of(set).next().is_some()
    }

    /// How many more groups may be created, after reserving one for each new set.
    pub(crate) fn free_groups(&self) -> usize {
        let reserved = self.sets.ids().filter(|set| !self.has_group(*set)).count();
        (Division::GROUPS_MAX as usize).saturating_sub(1 + self.groups.len() + reserved)
    }

    /// Rejects a change with `reason` if the range policy pins keys to a group for which `is_affected` is
    /// true.
    pub(crate) fn check_unpinned(&self, is_affected: impl Fn(GroupId) -> bool, reason: &str) -> Result<()> {
        let Some(pin) = self.ranges.automatic.policy().pins.into_iter().find(|pin| is_affected(pin.group))
        else {
            return Ok(());
        };
        Err(Error::SetChange(format!(
            "{reason}: the range policy pins {:?} to group {}; remove that pin first",
            pin.prefix, pin.group
        )))
    }

    /// Divides `keys` among their owners other than home. If they are locked to revoke a lease, omits the groups
    /// that cannot have a key of that lease.
    pub(crate) fn parts_to_lock(
        &self,
        keys: &[KeyRange],
        revoked: Option<i64>,
    ) -> impl Iterator<Item = (KeyRange, GroupId)> {
        let may_have = move |lease, group| {
            self.sets.of_group(group) == FIRST_SET || self.open_leases.is_open(lease, group)
        };
        let parts = keys.iter().flat_map(|keys| self.ranges.parts(keys));
        parts.filter(move |(_, group)| *group != HOME && revoked.is_none_or(|lease| may_have(lease, *group)))
    }

    /// The groups that the revocation of a lease with these keys needs locks from.
    pub(crate) fn groups_of_revocation(&self, lease: i64, keys: &[KeyRange]) -> Needed {
        let owners = self.parts_to_lock(keys, Some(lease)).map(|(_, owner)| owner);
        owners.chain(self.open_leases.groups(lease)).collect()
    }

    /// Assigns keys to a group of the set that holds them; returns the note for the log.
    pub(crate) fn assign(&mut self, keys: KeyRange, group: GroupId) -> Note {
        assign(&self.sets, &mut self.ranges, &mut self.open_leases, &keys, group);
        Note::Assign { start: keys.start, end: keys.end, group }
    }

    /// Records whether a placement decision was made by the reconciler or by an operator; returns the note
    /// for the log.
    pub(crate) fn place(&mut self, placed: Placed) -> Note {
        self.ranges.automatic.record(placed.clone());
        Note::Placed(placed)
    }

    /// Ends a group that owns nothing; returns the note for the log.
    pub(crate) fn end_group(&mut self, group: GroupId) -> Note {
        self.groups.remove(&group);
        self.open_leases.close_for(group);
        self.ranges.automatic.leaders.remove(&group);
        self.retirements.draining.remove(&group);
        self.retirements.highest = self.retirements.highest.max(group);
        Note::Retire(group)
    }
}
