//! Holds the raft groups that run on this member, and looks them up by ID.

use std::sync::Arc;

use engine::log::GroupId;

use super::group::Group;
use crate::replica::Registry;
use crate::types::HOME;
use crate::types::sets::{FIRST_SET, SetId};

/// The raft groups that run on this member.
pub struct GroupSet {
    pub home: Arc<Group>,
    pub others: Registry<Group>,
}

impl GroupSet {
    /// Looks up a group; `None` if it does not exist, or has not started on this member yet.
    pub fn get(&self, id: GroupId) -> Option<Arc<Group>> {
        if id == HOME { Some(Arc::clone(&self.home)) } else { self.others.get(id) }
    }

    /// The groups in which this member's replica set `set` votes: all local groups, except that only the
    /// first set votes in the home group.
    pub fn voted_in(&self, set: SetId) -> Vec<Group> {
        self.all().split_off(usize::from(set != FIRST_SET))
    }

    /// All groups, the home group first.
    pub fn all(&self) -> Vec<Group> {
        let others = self.others.all().into_iter().map(|(_, group)| Group::clone(&group));
        std::iter::once(Group::clone(&self.home)).chain(others).collect()
    }
}
