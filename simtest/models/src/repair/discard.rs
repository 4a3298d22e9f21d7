//! The discard of a store on a disk without room for two. The member has stopped raft, so its reach is final.

use super::Bug;
use super::checker::Violation;
use super::world::{World, last};

impl World {
    /// A consent lasts until the member has rebuilt its store.
    pub(super) fn request_consent(&mut self, n: usize, peer: usize) {
        let (member, asked) = (&self.members[n], &self.members[peer]);
        let may_ask = !member.is_running() && member.gap_after.is_none() && !member.has_diverged;
        let has_applied = last(&asked.state) >= last(&member.log) || self.has(Bug::DiscardForgetsReach);
        let is_intact = asked.corrupt.is_empty() || self.has(Bug::ConsentWithoutScrub);
        let is_bound = if self.has(Bug::ConsentToSeveral) {
            member.consents.contains(&peer)
        } else {
            self.members.iter().any(|other| other.consents.contains(&peer))
        };
        if may_ask && asked.is_running() && has_applied && is_intact && !is_bound {
            self.members[n].consents.push(peer);
        }
    }

    pub(super) fn discard(&mut self, n: usize) -> Result<(), Violation> {
        if !self.is_majority(self.members[n].consents.len()) {
            return Ok(());
        }
        self.delete_store(n)?;
        self.members[n].has_discarded = true;
        if self.has(Bug::DiscardForgetsReach) {
            (self.members[n].log, self.members[n].gap_after) = (Vec::new(), None);
        }
        Ok(())
    }

    /// Leaves only the vote and the reach.
    pub(super) fn delete_store(&mut self, n: usize) -> Result<(), Violation> {
        let old = self.members[n].clone();
        self.members[n].corrupt = (1..=old.log.len()).collect();
        self.members[n].state.clear();
        if self.checker.outdated_consents.contains(&n) { Ok(()) } else { self.check_deletion(&old) }
    }
}
