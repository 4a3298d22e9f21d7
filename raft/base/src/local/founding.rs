//! Computes the initial replica sets of a new cluster. Every initial member (founder) derives them from the
//! same flags, before there is a log.
//!
//! The members form sets in the order listed. The groups other than home are assigned to the sets
//! round-robin, and the key ranges likewise to those groups.
//!
//! The layout is mixed into the upper half of the cluster id, so founders that disagree on it reject each
//! other, and can tell why:
//! ```text
//! | replication factor u8 | checksum of the order and the boundaries u24 | unchanged u32 |
//! ```

use bytes::Bytes;
use engine::KeyRange;
use engine::log::GroupId;

use super::identity::{Division, Identity};
use crate::types::request::Member;
use crate::types::sets::{FIRST_SET, SET_SIZES, SetId};
use crate::types::{Error, HOME, Result, codec};

const FACTOR_SHIFT: u32 = 56;
const ORDER_SHIFT: u32 = 32;

impl Identity {
    /// Divides a new cluster's members into replica sets of `factor` members, in the order listed. This
    /// changes the cluster ID, and gives each set at least one group. If the members form only one set, the
    /// identity is returned unchanged.
    ///
    /// # Errors
    /// [`Error::SetChange`] if the factor is not 3 or 5, or does not fit the members.
    pub fn with_replication_factor(mut self, factor: u32) -> Result<Identity> {
        let refused = |reason: String| Err(Error::SetChange(reason));
        let (origin, size) = (&mut self.origin, factor as usize);
        let count = origin.members.len();
        if !SET_SIZES.contains(&size) {
            return refused(format!("the replication factor must be 3 or 5, not {factor}"));
        }
        let place = origin.members.iter().position(|member| member.id == origin.member_id);
        let Some(place) = place.filter(|_| origin.founds && self.replication_factor.is_none()) else {
            return refused("only a founder of a new cluster takes a replication factor, once".into());
        };
        if !count.is_multiple_of(size) {
            return refused(format!(
                "the number of members, {count}, is not a multiple of the replication factor {factor}; list {} members",
                count.next_multiple_of(size)
            ));
        }
        if count == size {
            return Ok(self);
        }
        let (sets, sets_max) = (count / size, Division::GROUPS_MAX as usize - 1);
        if sets > sets_max {
            return refused(format!(
                "{count} members form {sets} replica sets, but at most {sets_max} are supported"
            ));
        }
        if origin.members.iter().any(|member| member.is_learner) {
            return refused("a founder of a replica set cannot be a learner".into());
        }
        origin.division.groups = origin.division.groups.max(sets as u32 + 1);
        let ids: Vec<u64> = origin.members.iter().map(|member| member.id).collect();
        let order = u64::from(crc32fast::hash(&codec::encode(&(ids, &origin.division.boundaries))) >> 8);
        origin.cluster_id ^= u64::from(factor) << FACTOR_SHIFT | order << ORDER_SHIFT;
        (self.replication_factor, self.set) = (Some(factor), (place / size) as SetId);
        Ok(self)
    }

    /// The number of members in each replica set, if this member founded a cluster with several sets.
    #[must_use]
    pub fn replication_factor(&self) -> Option<u32> {
        self.replication_factor
    }

    /// This member's replica set. A joining member learns its set in `raft::Rebuild`, and then keeps it in
    /// the stored identity.
    #[must_use]
    pub fn set(&self) -> SetId {
        self.set
    }

    /// The replica set that stores `group`, which must be one of the cluster's initial groups.
    pub(crate) fn set_of_initial_group(&self, group: GroupId) -> SetId {
        if group == HOME { FIRST_SET } else { (group - 1) % self.founding_sets().count().max(1) as SetId }
    }

    /// The founding members of each replica set. Empty if this member joined an existing cluster.
    pub fn founding_sets(&self) -> impl Iterator<Item = (SetId, &[Member])> {
        let members = if self.origin.founds { &self.origin.members[..] } else { &[] };
        (FIRST_SET..)
            .zip(members.chunks(self.replication_factor.map_or(usize::MAX, |factor| factor as usize)))
    }

    /// The cluster's initial groups other than home, each with its replica set.
    pub fn initial_groups(&self) -> impl Iterator<Item = (GroupId, SetId)> {
        (1..self.origin.division.groups).map(|group| (group, self.set_of_initial_group(group)))
    }

    /// The first voters of a group that the cluster is founded with.
    pub fn initial_voters(&self, group: GroupId) -> impl Iterator<Item = u64> {
        let set = self.founding_sets().nth(self.set_of_initial_group(group) as usize);
        set.into_iter()
            .flat_map(|(_, members)| members)
            .filter(|member| !member.is_learner)
            .map(|member| member.id)
    }

    /// The initial key ranges of the groups other than home, each with its group.
    pub fn initial_intervals(&self) -> Vec<(KeyRange, GroupId)> {
        let division = &self.origin.division;
        if self.replication_factor.is_none() {
            return division.intervals().collect();
        }
        let boundaries = || division.boundaries.iter().map(|start| Bytes::copy_from_slice(start.as_bytes()));
        let starts = std::iter::once(Bytes::new()).chain(boundaries());
        let intervals = starts.zip(boundaries().map(Some).chain([None]));
        intervals.map(|(start, end)| KeyRange { start, end }).zip((1..division.groups).cycle()).collect()
    }
}

/// Explains why two cluster IDs differ, if the only cause is that their founders configured replica sets
/// differently.
#[must_use]
pub fn set_disagreement(cluster_id: u64, other: u64) -> Option<&'static str> {
    let difference = cluster_id ^ other;
    if difference == 0 || difference.trailing_zeros() < ORDER_SHIFT {
        return None;
    }
    Some(match difference >> FACTOR_SHIFT {
        0 => {
            "the members list --initial-cluster in different orders, or disagree on --raft-boundaries; set both alike on all"
        }
        _ => "the members disagree on --replication-factor; set it alike on all",
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::local::Origin;

    fn founder(member_id: u64, ids: impl IntoIterator<Item = u64>) -> Identity {
        let members = ids.into_iter().map(|id| Member { id, ..Member::default() }).collect();
        let division = Division { groups: 4, boundaries: ["b", "c", "d"].map(str::to_owned).into() };
        Identity::new(Origin { cluster_id: 9, member_id, founds: true, members, division }, 1)
    }

    #[test]
    fn members_groups_and_intervals_go_to_the_sets_in_order() {
        let identity = founder(2, [6, 5, 4, 3, 2, 1]).with_replication_factor(3).unwrap();
        assert_eq!(identity.set(), 1);
        let voters = |group| identity.initial_voters(group).collect::<Vec<_>>();
        assert_eq!([0, 1, 2, 3].map(voters), [[6, 5, 4], [6, 5, 4], [3, 2, 1], [6, 5, 4]]);
        let owners: Vec<_> = identity.initial_intervals().into_iter().map(|(_, group)| group).collect();
        assert_eq!(owners, [1, 2, 3, 1]);
        assert_eq!(founder(1, 1..=3).with_replication_factor(3), Ok(founder(1, 1..=3)), "one set");
        assert_eq!(founder(1, 1..=15).with_replication_factor(3).unwrap().origin.division.groups, 6);
    }

    #[test]
    fn a_factor_that_does_not_fit_is_refused() {
        for (members, factor, want) in [
            (6, 0, "must be 3 or 5, not 0"),
            (6, 2, "must be 3 or 5, not 2"),
            (7, 3, "7, is not a multiple of the replication factor 3; list 9"),
            (1, 3, "list 3 members"),
            (48, 3, "at most 15"),
        ] {
            let error = founder(1, 1..=members).with_replication_factor(factor).unwrap_err();
            assert!(error.to_string().contains(want), "{error}");
        }
    }

    #[test]
    fn the_cluster_ids_tell_what_founders_disagree_on() {
        let id =
            |identity: Identity, factor| identity.with_replication_factor(factor).unwrap().origin.cluster_id;
        let ours = id(founder(1, 1..=15), 3);
        for (theirs, want) in [
            (id(founder(9, 1..=15), 3), None),
            (id(founder(1, 1..=15), 5), Some("--replication-factor")),
            (9, Some("--replication-factor")),
            (id(founder(1, (1..=15).rev()), 3), Some("different orders")),
            (ours ^ 1, None),
        ] {
            let reason = set_disagreement(ours, theirs);
            assert!(
                reason.zip(want).map_or(reason == want, |(reason, want)| reason.contains(want)),
                "{reason:?}"
            );
        }
    }
}
