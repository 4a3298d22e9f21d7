//! Determines how far a majority of the voters has applied the logs of all groups.
//!
//! Raft guarantees that a committed entry is on a majority, but that majority differs by group, and may
//! include a member that is about to replace its store. A member that has applied a position of the home log
//! has the entries of ALL groups up to it, durably. So entries that a majority has applied survive if a
//! lagging member discards its store.
//!
//! With several replica sets, the voters are those of this member's set. The home log is needed by all sets,
//! so purging it also waits for a majority of every other set that has a group: otherwise that set would have
//! no member to copy from.
//!
//! The voters are polled on demand, and only while a member lags too far.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use engine::log::GroupId;
use futures_util::future::join_all;
use parking_lot::Mutex;
use sorted::{DynSort as _, VecMap};

use super::memberships::Memberships;
use crate::replica::{AppliedState, Position};
use crate::transport::{Lane, Links, kinds};
use crate::types::sets::{FIRST_SET, SetId};
use crate::types::{HOME, codec, spawn};

/// Polls the voters for the log positions that a majority has applied.
pub struct Majority {
    applied: Arc<AppliedState>,
    memberships: Arc<Memberships>,
    links: Arc<Links>,
    /// For each replica set, the highest log positions that any poll has found applied by a majority.
    known: Mutex<VecMap<SetId, Position>>,
    is_polling: AtomicBool,
}

impl Majority {
    pub fn new(applied: Arc<AppliedState>, memberships: Arc<Memberships>, links: Arc<Links>) -> Self {
        Majority { applied, memberships, links, known: Mutex::default(), is_polling: AtomicBool::new(false) }
    }

    /// Raft index up to which the log of `group` is known to be applied by a majority of every set that
    /// stores that log. Also starts a background poll, whose result a later call returns.
    pub(super) fn index(self: &Arc<Self>, group: GroupId) -> u64 {
        if !self.is_polling.swap(true, Ordering::SeqCst) {
            let majority = Arc::clone(self);
            spawn(async move {
                join_all(majority.sets_of(HOME).into_iter().map(|set| majority.poll_set(set))).await;
                majority.is_polling.store(false, Ordering::SeqCst);
            });
        }
        let (sets, known) = (self.sets_of(group), self.known.lock());
        let index =
            |set| known.get(set).and_then(|position| position.get(&group)).map_or(0, |(_, index)| *index);
        sets.iter().map(index).min().unwrap_or(0)
    }

    /// The replica sets in which a majority must have applied the log of `group`: this member's set and, for
    /// the home group on the first set, every set that has groups.
    fn sets_of(&self, group: GroupId) -> BTreeSet<SetId> {
        let own = self.applied.own_set();
        let mut sets =
            if group == HOME && own == FIRST_SET { self.applied.sets_with_groups() } else { BTreeSet::new() };
        sets.insert(own);
        sets
    }

    async fn poll_set(&self, set: SetId) {
        let voters =
            if set == FIRST_SET { self.memberships.home().voters } else { self.applied.voters_of(set) };
        let responses = join_all(voters.iter().map(|voter| self.position_of(*voter))).await;
        if let Some(position) = reached_by_majority(responses) {
            let mut known = self.known.lock();
            let known = known.entry(set).or_default();
            if position > *known {
                *known = position;
            }
        }
    }

    async fn position_of(&self, member: u64) -> Option<Position> {
        if member == self.links.us.member_id {
            return Some(self.applied.position_in_all_groups());
        }
        let link = self.links.to(member, Lane::Control);
        let response = tokio::time::timeout(self.links.silence / 2, link.call(kinds::APPLIED, Vec::new()));
        codec::decode(&response.await.ok()?.ok()?)
    }
}

/// The highest position that more than half of the voters have reached; `None` stands for a voter that did
/// not respond.
fn reached_by_majority(mut voters: Vec<Option<Position>>) -> Option<Position> {
    voters.dyn_sort();
    let median = voters.len().checked_sub(1)? / 2;
    voters.swap_remove(median)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_more_than_half_have_applied_counts() {
        let at = |index: u64| (index > 0).then(|| Position::from([(HOME, (1, index)), (1, (1, 2))]));
        for (voters, want, why) in [
            (&[][..], 0, "no voters are known"),
            (&[7], 7, "a single voter"),
            (&[7, 5], 5, "both of two"),
            (&[9, 3, 7], 7, "two of three"),
            (&[9, 0, 7], 7, "one does not respond"),
            (&[9, 0, 0], 0, "two do not respond"),
            (&[9, 8, 3, 0], 3, "half is no majority"),
        ] {
            assert_eq!(reached_by_majority(voters.iter().copied().map(at).collect()), at(want), "{why}");
        }
    }
}
