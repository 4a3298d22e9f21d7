//! Records the raft groups for which each lease is OPEN. Such a group may attach keys to the lease without
//! going through the home leader.
//!
//! Leases that are open for the same groups share one record (a class). So each step of a range move updates
//! only the classes, and does not iterate over the leases.
//!
//! INVARIANT: an open lease is revoked only while every group that it is open for holds a lock on it.

use std::collections::{BTreeMap, BTreeSet};

use engine::log::GroupId;
use serde::{Deserialize, Serialize};

use crate::state::cow_map::{CowMap, from_pairs};

type Groups = BTreeSet<GroupId>;
/// The serialized form of `OpenLeases`: each lease's groups, never empty.
type ByLease = BTreeMap<i64, Groups>;

/// For each lease, the groups other than home that it is open for, meaning that they may attach keys to it.
/// Leases with the same groups share a `Class`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(from = "ByLease", into = "ByLease")]
pub struct OpenLeases {
    class_of: CowMap<i64, u64>,
    classes: CowMap<u64, Class>,
    /// Maps each set of groups to the ID of one class with exactly those groups. After a move, other classes
    /// may have the same groups.
    by_groups: CowMap<Groups, u64>,
    last_class: u64,
}

#[derive(Debug, Clone, Default)]
struct Class {
    /// The groups that these leases are open for. Empty once all of them are retired.
    groups: Groups,
    /// Number of leases in the class. Invariant: leases > 0.
    leases: usize,
}

impl OpenLeases {
    pub fn is_empty(&self) -> bool {
        self.classes.into_iter().all(|(_, class)| class.groups.is_empty())
    }

    pub fn is_open(&self, lease: i64, group: GroupId) -> bool {
        self.groups(lease).any(|open| open == group)
    }

    pub fn groups(&self, lease: i64) -> impl Iterator<Item = GroupId> {
        self.class_of.get(&lease).into_iter().flat_map(|class| &self.classes[class].groups).copied()
    }

    /// Lets `group` attach keys to `lease`. Returns `false` if it already could.
    pub fn open(&mut self, lease: i64, group: GroupId) -> bool {
        let was_closed = !self.is_open(lease, group);
        if was_closed {
            self.set(lease, self.groups(lease).chain([group]).collect());
        }
        was_closed
    }

    /// Opens for `to` all leases that are open for `from`.
    pub(crate) fn inherit(&mut self, from: GroupId, to: GroupId) {
        self.change_classes(|groups| groups.extend(groups.contains(&from).then_some(to)));
    }

    /// Closes all leases for a retired group.
    pub fn close_for(&mut self, group: GroupId) {
        self.change_classes(|groups| groups.retain(|open| *open != group));
    }

    /// Forgets a revoked lease.
    pub fn close(&mut self, lease: i64) {
        let Some(id) = self.class_of.remove_cow(&lease) else { return };
        let class = self.classes.get_mut_cow(&id).expect("it has a lease");
        class.leases -= 1;
        if class.leases == 0 {
            if self.by_groups.get(&class.groups) == Some(&id) {
                self.by_groups.remove_cow(&class.groups);
            }
            self.classes.remove_cow(&id);
        }
    }

    fn set(&mut self, lease: i64, groups: Groups) {
        self.close(lease);
        let id = self.by_groups.get(&groups).copied().unwrap_or_else(|| {
            self.last_class += 1;
            self.by_groups.insert_cow(groups.clone(), self.last_class);
            self.last_class
        });
        let class = self.classes.get_or_default_cow(id);
        (class.groups, class.leases) = (groups, class.leases + 1);
        self.class_of.insert_cow(lease, id);
    }

    fn change_classes(&mut self, change: impl Fn(&mut Groups)) {
        self.classes.iter_mut_cow().for_each(|(_, class)| change(&mut class.groups));
        self.by_groups = from_pairs(self.classes.into_iter().map(|(id, class)| (class.groups.clone(), *id)));
    }

    fn iter(&self) -> impl Iterator<Item = (i64, &Groups)> {
        let all = self.class_of.into_iter().map(|(lease, class)| (*lease, &self.classes[class].groups));
        all.filter(|(_, groups)| !groups.is_empty())
    }
}

impl PartialEq for OpenLeases {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for OpenLeases {}

impl From<ByLease> for OpenLeases {
    fn from(by_lease: ByLease) -> Self {
        let mut open = OpenLeases::default();
        by_lease.into_iter().for_each(|(lease, groups)| open.set(lease, groups));
        open
    }
}

impl From<OpenLeases> for ByLease {
    fn from(open: OpenLeases) -> Self {
        open.iter().map(|(lease, groups)| (lease, groups.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{Rng as _, SeedableRng as _};

    use super::*;

    #[test]
    fn classes_agree_with_a_set_for_each_lease() {
        let (mut open, mut model, mut random) =
            (OpenLeases::default(), ByLease::new(), SmallRng::seed_from_u64(1));
        for _ in 0..2_000 {
            let (lease, group, to) =
                (random.random_range(0..8), random.random_range(1..4), random.random_range(1..4));
            match random.random_range(0..6) {
                0 => {
                    let _copy = open.clone();
                    open.inherit(group, to);
                    assert!(model.is_empty() || open.class_of.strong_count() == 2, "no lease is touched");
                    model
                        .values_mut()
                        .filter(|groups| groups.contains(&group))
                        .for_each(|groups| groups.extend([to]));
                }
                1 => {
                    open.close_for(group);
                    model.retain(|_, groups| !groups.remove(&group) || !groups.is_empty());
                }
                2 => {
                    open.close(lease);
                    model.remove(&lease);
                }
                _ => assert_eq!(open.open(lease, group), model.entry(lease).or_default().insert(group)),
            }
            let stored = serde_json::to_string(&model).unwrap();
            assert_eq!(
                (&serde_json::to_string(&open).unwrap(), open.is_empty()),
                (&stored, model.is_empty())
            );
            assert_eq!(serde_json::from_str::<OpenLeases>(&stored).unwrap(), open);
            assert!(open.by_groups.len() <= open.classes.len() && open.classes.len() <= 8);
        }
    }
}
