//! Defines the INVENTORY, the report that each member sends to a peer that is rebuilding its store. It holds
//! the member's applied position, and each raft group's term, voters and last entry. It also lists where
//! terms begin in each log, from which the peer derives the terms of the entries that it needs.

use std::collections::BTreeSet;
use std::ops::Range;

use engine::log::{GroupId, GroupPosition};
use serde::{Deserialize, Serialize};
use sorted::VecMap;

use crate::consensus::{Voters, vote_term};
use crate::types::request::Member;
use crate::types::sets::SetId;

/// Term and raft index of an entry; zeros for none. A log is more up to date than another if its last entry
/// is greater.
pub(super) type EntryId = (u64, u64);

/// The inventory of each member, by member ID.
pub(super) type Inventories = VecMap<u64, Inventory>;

/// A member's report on its store and logs, for a peer that is rebuilding.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Inventory {
    pub(super) store_id: u64,
    pub(super) set: SetId,
    /// Whether raft is running on the member.
    pub(super) is_running: bool,
    /// Whether the member has a store. It is false for a new member, and for one that has discarded its
    /// store.
    pub(super) has_store: bool,
    /// The last home log entry applied to the replicated state that the member can supply; `None` if it can
    /// supply no state.
    pub(super) applied: Option<EntryId>,
    /// The cluster members that the reporting member knows, including removed members that are still in
    /// raft's configuration.
    pub(super) members: Vec<Member>,
    /// Members that have left the cluster permanently.
    pub(super) departed: BTreeSet<u64>,
    /// The store ID of each member, as far as the reporting member knows.
    pub(super) stores: VecMap<u64, u64>,
    pub(super) groups: VecMap<GroupId, GroupInventory>,
    /// Whether `groups` is complete: the member has certainly had no vote and no entry in any other group.
    pub(super) has_all_groups: bool,
}

/// One group's part of an [`Inventory`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct GroupInventory {
    /// The highest term of a vote or an entry that the member has.
    pub(super) term: u64,
    pub(super) is_vote_known: bool,
    pub(super) last: EntryId,
    /// Whether `last` is known to be the last entry that the member may have acknowledged.
    pub(super) is_last_known: bool,
    /// The last entry that the member reported during the survey while its raft was running.
    pub(super) running_last: EntryId,
    /// For each term: its lowest known raft index and, if that is the term's first entry, the term of the
    /// preceding entry.
    pub(super) terms: VecMap<u64, (u64, Option<u64>)>,
    /// The newest voter configuration in the member's log.
    pub(super) voters: Voters,
    /// The newest voter configuration that the member knows to be committed. The leader may be in this
    /// configuration but not in `voters`.
    pub(super) committed_voters: Voters,
}

impl GroupInventory {
    pub(super) fn of(position: &GroupPosition) -> Self {
        let terms = position.terms.iter().map(|(term, start)| (*term, (start.first, start.previous)));
        let seen = position.terms.keys().copied().chain(position.vote.as_deref().and_then(vote_term));
        GroupInventory {
            term: seen.fold(position.last.0, u64::max),
            is_vote_known: position.is_vote_known,
            last: position.last,
            is_last_known: position.is_last_known,
            terms: terms.collect(),
            ..GroupInventory::default()
        }
    }
}

impl Inventory {
    /// The last entry that the member may have acknowledged; `None` if it does not know.
    pub(super) fn reach(&self, group: GroupId) -> Option<EntryId> {
        match self.groups.get(&group) {
            Some(group) => group.is_last_known.then_some(group.last),
            None => self.has_all_groups.then_some((0, 0)),
        }
    }

    pub(super) fn is_vote_known(&self, group: GroupId) -> bool {
        self.groups.get(&group).map_or(self.has_all_groups, |group| group.is_vote_known)
    }

    /// Merges in the same member's report from the survey's first round, since the member may have forgotten
    /// a term or an entry meanwhile.
    pub(super) fn add_earlier(&mut self, earlier: &Inventory) {
        for (id, group) in &mut self.groups {
            let Some(earlier) = earlier.groups.get(id) else { continue };
            group.term = group.term.max(earlier.term);
            group.running_last = group.running_last.max(earlier.running_last);
        }
    }
}

/// Each term of the log that ends at `last`, with its range of raft indexes. Newest first, as far back as the
/// inventories show.
pub(super) fn terms_before(
    inventories: &Inventories,
    group: GroupId,
    last: EntryId,
) -> impl Iterator<Item = (u64, Range<u64>)> {
    let mut next = Some(last);
    std::iter::from_fn(move || {
        let (term, last) = next?;
        let starts = inventories.values().filter_map(|it| it.groups.get(&group)?.terms.get(&term).copied());
        let starts = starts.filter(|(first, _)| (1..=last).contains(first));
        let (first, previous) =
            starts.min_by_key(|(first, it)| (it.is_none(), *first)).unwrap_or((last, None));
        next = previous.filter(|previous| *previous < term).map(|previous| (previous, first - 1));
        Some((term, first..last + 1))
    })
}

/// The terms of the entries after `base` up to `last`, oldest first. `None` if `last` is not known to follow
/// `base`.
pub(super) fn terms_between(
    inventories: &Inventories,
    group: GroupId,
    base: EntryId,
    last: EntryId,
) -> Option<Vec<(u64, Range<u64>)>> {
    let mut terms = Vec::new();
    for (term, indexes) in terms_before(inventories, group, last) {
        if term == base.0 && indexes.end > base.1 {
            terms.push((term, base.1 + 1..indexes.end));
            terms.reverse();
            return Some(terms);
        }
        terms.push((term, indexes));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_derived_from_the_facts_of_several_members() {
        let member = |terms: &[(u64, (u64, Option<u64>))]| {
            let group = GroupInventory { terms: terms.iter().copied().collect(), ..Default::default() };
            Inventory { groups: [(0, group)].into(), ..Inventory::default() }
        };
        let inventories = Inventories::from([
            (1, member(&[(1, (2, None)), (2, (5, Some(1))), (4, (9, None)), (6, (12, None))])),
            (2, member(&[(3, (4, Some(1))), (4, (8, Some(2)))])),
        ]);
        for (base, last, want, why) in [
            ((1, 2), (4, 9), Some(vec![(1, 3..5), (2, 5..8), (4, 8..10)]), "each knows one link"),
            ((4, 8), (4, 20), Some(vec![(4, 9..21)]), "one term needs no link"),
            ((1, 4), (3, 6), None, "term 3 has replaced the base"),
            ((3, 4), (4, 9), None, "the base is on another branch"),
            ((4, 11), (6, 12), None, "a gap may hide term 5"),
        ] {
            assert_eq!(terms_between(&inventories, 0, base, last), want, "{why}");
        }
    }
}
