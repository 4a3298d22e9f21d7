//! Defines the raft safety rules for a rebuilt member. For one group, they determine how far the new log must
//! reach and which vote it must hold, so that the member's earlier acknowledgements and votes stay valid.
//! They are pure functions, modelled in `simtest/models/src/repair/`.
//!
//! Their input is the members' reports on their logs (see `inventory`). The members are queried twice, both
//! times after this member's raft has stopped.

use std::collections::BTreeSet;

use engine::log::GroupId;

use super::inventory::{EntryId, GroupInventory, Inventories};
use crate::consensus::Voters;

/// The constraints that a member's earlier votes and acknowledgements put on its new log, in one group.
pub(super) struct Promises<'a> {
    pub(super) me: u64,
    pub(super) group: GroupId,
    /// The inventories of all members that responded, including this member.
    pub(super) inventories: &'a Inventories,
}

/// The configurations of all groups that the running members are no majority of; `None` if no configuration is known.
pub(super) fn lost_quorums(me: u64, inventories: &Inventories) -> Option<Vec<BTreeSet<u64>>> {
    let groups = inventories.values().flat_map(|it| it.groups.keys());
    let mut all = groups.flat_map(|&group| Promises { me, group, inventories }.voters().configs).peekable();
    let is_running = |voter: u64| inventories.get(&voter).is_some_and(|it| it.is_running);
    all.peek()
        .is_some()
        .then(|| all.filter(|voters| !crate::types::is_majority(voters, is_running)).collect())
}

impl Promises<'_> {
    /// Checks that the new log may end at `last`.
    ///
    /// # Errors
    /// The reason why an entry after `last` may have been committed with this member's acknowledgement.
    pub(super) fn check_last(&self, last: EntryId) -> Result<(), String> {
        let group = self.group;
        if self.reach_of(self.me).is_some_and(|reach| reach <= last) {
            return Ok(());
        }
        self.check_responses()?;
        if self.reports().any(|it| it.running_last > last) {
            return Err(format!("a leader of group {group} may still commit the entries after {}", last.1));
        }
        for voters in self.voters().configs {
            let is_ahead = |voter: &&u64| self.reach_of(**voter).is_none_or(|reach| reach > last);
            let ahead: Vec<_> = voters.iter().filter(is_ahead).collect();
            if ahead.len() > voters.len() / 2 {
                return Err(format!(
                    "the log of group {group} is lost after entry {} on members {ahead:x?}, which may have committed more",
                    last.1
                ));
            }
        }
        Ok(())
    }

    /// The entries at which the new log may end, best first: those that cover all of this member's possible
    /// acknowledgements, in ascending order, then the other safe ones, in descending order.
    ///
    /// # Errors
    /// The reason why no known entry is a safe end for the log.
    pub(super) fn ends(&self) -> Result<Vec<EntryId>, String> {
        let reach = self.reach_of(self.me);
        let all: BTreeSet<_> =
            self.reports().flat_map(|it| [it.last, it.running_last]).chain([(0, 0)]).collect();
        self.check_last(*all.last().expect("it has zeros"))?;
        let allowed = all.into_iter().filter(|last| self.check_last(*last).is_ok());
        let (mut ends, shorter): (Vec<_>, Vec<_>) =
            allowed.partition(|it| reach.is_some_and(|reach| reach <= *it));
        ends.extend(shorter.into_iter().rev());
        Ok(ends)
    }

    /// The term in which this member must not vote; `None` if it keeps its vote from term `voted_in`.
    ///
    /// # Errors
    /// The reason why the term of a lost vote cannot be bounded.
    pub(super) fn abstains_in(&self, voted_in: u64) -> Result<Option<u64>, String> {
        if !self.inventories[&self.me].is_vote_known(self.group) {
            self.check_responses()?;
            return Ok(self.reports().map(|it| it.term).max().filter(|term| *term > 0));
        }
        let others = self.inventories.iter().filter(|(member, _)| **member != self.me);
        let terms = others.filter_map(|(_, it)| Some(it.groups.get(&self.group)?.term));
        Ok(terms.max().filter(|term| *term > voted_in))
    }

    /// The newest configuration that any member has.
    pub(super) fn voters(&self) -> Voters {
        self.reports().map(|it| &it.voters).max().cloned().unwrap_or_default()
    }

    /// Checks that every member that may lead or campaign has responded.
    fn check_responses(&self) -> Result<(), String> {
        let committed = self.reports().map(|it| &it.committed_voters).max().cloned().unwrap_or_default();
        let mut voters: BTreeSet<u64> =
            self.voters().configs.into_iter().chain(committed.configs).flatten().collect();
        let group = self.group;
        if voters.is_empty() {
            return Err(format!("no responding member knows the voters of group {group}"));
        }
        voters.retain(|voter| !self.inventories.contains_key(voter));
        if voters.is_empty() {
            return Ok(());
        }
        Err(format!(
            "this member may have forgotten a vote or an entry of group {group}, and needs a response from members {voters:x?}"
        ))
    }

    fn reach_of(&self, member: u64) -> Option<EntryId> {
        self.inventories.get(&member)?.reach(self.group)
    }

    fn reports(&self) -> impl Iterator<Item = &GroupInventory> {
        self.inventories.values().filter_map(|it| it.groups.get(&self.group))
    }
}

#[cfg(test)]
mod tests {
    use super::super::inventory::Inventory;
    use super::*;

    #[derive(Clone, Copy)]
    enum Is {
        Down,
        Running(u64),
        Stopped(u64),
        Forgetful,
    }
    use Is::{Down, Forgetful, Running, Stopped};

    /// Member N is in term N. All entries have term 1.
    fn inventories(members: &[Is]) -> Inventories {
        let voters = Voters { at: (0, 1), configs: vec![(1..=members.len() as u64).collect()] };
        let inventory = |(id, is): (u64, &Is)| {
            let (last, running_last, is_known) = match *is {
                Down => return None,
                Running(last) => ((1, last), (1, last), true),
                Stopped(last) => ((1, last), (0, 0), true),
                Forgetful => ((1, 1), (0, 0), false),
            };
            let mut group =
                GroupInventory { term: id, last, running_last, voters: voters.clone(), ..Default::default() };
            (group.is_last_known, group.is_vote_known) = (is_known, is_known);
            Some((id, Inventory { groups: [(0, group)].into(), ..Inventory::default() }))
        };
        (1..).zip(members).filter_map(inventory).collect()
    }

    #[test]
    fn a_log_ends_no_earlier_than_any_entry_that_may_be_committed() {
        for (members, want, why) in [
            (&[Stopped(7), Down, Down][..], Some(7), "a known reach needs no peer"),
            (&[Stopped(7), Running(5), Down], Some(7), "the third may have entry 7"),
            (&[Stopped(7), Running(5), Stopped(4)], Some(5), "a majority lacks entry 6"),
            (&[Forgetful, Running(5), Down], None, "the third may have more"),
            (&[Forgetful, Running(5), Stopped(9)], Some(9), "two may have committed entry 9"),
            (&[Forgetful, Forgetful, Running(5)], None, "two may have committed anything"),
            (&[Forgetful, Stopped(9), Running(5), Running(5), Running(5)], Some(5), "two of five"),
            (&[Forgetful, Running(9), Running(5), Running(5), Running(5)], Some(9), "a leader counts on"),
            (&[Forgetful], None, "a single member"),
        ] {
            let promises = Promises { me: 1, group: 0, inventories: &inventories(members) };
            assert_eq!((0..20).find(|last| promises.check_last((1, *last)).is_ok()), want, "{why}");
        }
    }

    #[test]
    fn the_reach_is_compared_by_term_and_then_by_index() {
        let promises = Promises { me: 1, group: 0, inventories: &inventories(&[Stopped(7), Down, Down]) };
        assert_eq!([(0, 9), (2, 3)].map(|last| promises.check_last(last).is_ok()), [false, true]);
    }

    #[test]
    fn a_forgotten_vote_needs_every_voter() {
        for (members, want, why) in [
            (&[Stopped(7), Down, Down], Some(None), "it keeps its vote"),
            (&[Stopped(7), Running(7), Down], Some(Some(2)), "a peer has a later term"),
            (&[Forgetful, Running(7), Down], None, "the third may hold the vote"),
            (&[Forgetful, Running(7), Forgetful], Some(Some(3)), "the highest term"),
        ] {
            let promises = Promises { me: 1, group: 0, inventories: &inventories(members) };
            assert_eq!(promises.abstains_in(1).ok(), want, "{why}");
        }
    }
}
