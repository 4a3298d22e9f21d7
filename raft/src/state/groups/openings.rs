//! Which groups may attach keys to which leases by themselves.
//!
//! INVARIANT: an open lease is revoked only while every group that it is open for holds a lock on it.

use std::collections::BTreeSet;

use engine::log::GroupId;
use serde::{Deserialize, Serialize};

use crate::state::cow_map::{CowMap, from_pairs};

/// The groups other than home that each lease is open for. No set is empty.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct OpenLeases(CowMap<i64, BTreeSet<GroupId>>);

impl OpenLeases {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.len() == 0
    }

    pub(crate) fn is_open(&self, lease: i64, group: GroupId) -> bool {
        self.0.get(&lease).is_some_and(|groups| groups.contains(&group))
    }

    pub(crate) fn groups(&self, lease: i64) -> impl Iterator<Item = GroupId> {
        self.0.get(&lease).into_iter().flatten().copied()
    }

    /// Returns whether the lease was closed for the group.
    pub(crate) fn open(&mut self, lease: i64, group: GroupId) -> bool {
        self.0.get_or_default_cow(lease).insert(group)
    }

    /// Opens for `to` all leases that are open for `from`.
    pub(crate) fn inherit(&mut self, from: GroupId, to: GroupId) {
        for (_, groups) in self.0.iter_mut_cow().filter(|(_, groups)| groups.contains(&from)) {
            groups.insert(to);
        }
    }

    /// The group is retired.
    pub(crate) fn close_for(&mut self, group: GroupId) {
        let rest = self.0.into_iter().map(|(lease, groups)| (*lease, groups - &[group].into()));
        self.0 = from_pairs(rest.filter(|(_, groups)| !groups.is_empty()));
    }

    /// The lease has ended.
    pub(crate) fn close(&mut self, lease: i64) {
        self.0.remove_cow(&lease);
    }
}
