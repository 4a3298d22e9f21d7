//! The discard of a store on a disk without room for two. The member has stopped raft, so its reach is final.
//!
//! It needs the consent of a majority, or one peer's promise to keep its store. The model allows a promise at
//! any time, and not only when no majority consents.

use super::Bug;
use super::checker::Violation;
use super::world::{World, last};

impl World {
    /// Member `n` requests the consent of `peer` to discard its store. A consent lasts until `n` has rebuilt
    /// the store.
    pub(super) fn request_consent(&mut self, n: usize, peer: usize) {
        let is_bound = if self.has(Bug::ConsentToSeveral) {
            self.members[n].consents.contains(&peer)
        } else {
            self.members.iter().any(|other| other.consents.contains(&peer))
        };
        if self.has_verified(n, peer) && !is_bound {
            self.members[n].consents.push(peer);
        }
    }

    pub(super) fn request_promise(&mut self, n: usize, peer: usize) {
        if self.has_verified(n, peer) && self.members[n].keeper.is_none() {
            self.members[peer].keeps_for.insert(n);
            self.members[n].keeper = Some(peer);
        }
    }

    /// Ends the promise of member `n` to keep its store for `peer`, if `peer` is running again.
    pub(super) fn release_promise(&mut self, n: usize, peer: usize) {
        if self.members[peer].is_running() || self.has(Bug::PromiseReleasedEarly) {
            self.members[n].keeps_for.remove(&peer);
        }
    }

    pub(super) fn discard(&mut self, n: usize) -> Result<(), Violation> {
        let member = &self.members[n];
        let has_majority = self.is_majority(member.consents.len());
        let is_free = member.keeps_for.is_empty() || self.has(Bug::PromiseIgnored);
        if !is_free || !has_majority && member.keeper.is_none() {
            return Ok(());
        }
        self.delete_store(n)?;
        self.members[n].has_discarded = true;
        if self.has(Bug::DiscardForgetsReach) {
            (self.members[n].log, self.members[n].gap_after) = (Vec::new(), None);
        }
        Ok(())
    }

    /// Deletes the member's data. It still knows its vote and its reach, the id of its last entry.
    pub(super) fn delete_store(&mut self, n: usize) -> Result<(), Violation> {
        let old = self.members[n].clone();
        self.members[n].corrupt = (1..=old.log.len()).collect();
        self.members[n].state.clear();
        if self.checker.outdated_consents.contains(&n) { Ok(()) } else { self.check_deletion(&old) }
    }

    /// Whether `n` may request a verification, and `peer` has an intact copy of all that `n` holds.
    fn has_verified(&self, n: usize, peer: usize) -> bool {
        let (member, asked) = (&self.members[n], &self.members[peer]);
        let may_ask = !member.is_running() && member.gap_after.is_none() && !member.has_diverged;
        let has_applied = last(&asked.state) >= last(&member.log)
            || self.has(Bug::DiscardForgetsReach)
            || self.has(Bug::ConsentBeforeApply);
        let is_intact = asked.corrupt.is_empty() || self.has(Bug::ConsentWithoutScrub);
        may_ask && asked.is_running() && has_applied && is_intact
    }
}
