//! The invariants. Those of elections and commits fail as soon as a majority could break them, whether or not
//! it goes on to do so.

use std::collections::BTreeSet;

use super::world::{EntryId, Member, Term, Vote, World, last};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Violation {
    /// A term has, or can get, a second leader.
    TwoLeaders,
    /// Two entries have the same term and index.
    EntryIdReused,
    /// A committed entry is no longer on a majority, so a leader without it can be elected.
    CommitLost,
    LastCopyDeleted,
    /// Two members are without a store, each by the consent of a majority.
    TwoDiscards,
    /// A member is without a store while another relies on it. Mutual reliance is a case of this.
    KeeperDiscarded,
    /// A member runs with an applied entry that its log contradicts.
    ServesDiverged,
}

/// The checker's record of a history. Members cannot read it.
#[derive(Debug, Default)]
pub(super) struct Checker {
    /// The leader of each term of which some member knows an entry. A term that has left no trace may be used
    /// again.
    pub(super) leaders: Vec<(Term, usize)>,
    /// The log up to each entry that a leader has committed in its own term.
    pub(super) commits: Vec<Vec<Term>>,
    /// Entries that were taken for torn writes. Losing one of them is not a violation.
    pub(super) torn: Vec<EntryId>,
    /// Members with the consent or promise of a peer that became corrupt after its scrub. No rule can prevent
    /// that.
    pub(super) outdated_consents: BTreeSet<usize>,
    /// The causes of the completed rebuilds.
    pub(super) rebuilds: BTreeSet<&'static str>,
}

impl World {
    pub(super) fn check(&mut self) -> Result<(), Violation> {
        let members = &self.members;
        self.checker
            .leaders
            .retain(|(term, _)| members.iter().any(|member| member.known_log().contains(term)));
        let count = |holds: &dyn Fn(&Member) -> bool| members.iter().filter(|member| holds(member)).count();
        for &(term, leader) in &self.checker.leaders {
            let is_bound = |member: &Member| {
                member.term > term
                    || member.term == term && [Vote::For(leader), Vote::ForNoMember].contains(&member.vote)
            };
            require(self.is_majority(count(&is_bound)), Violation::TwoLeaders)?;
        }
        for commit in self.checker.commits.iter().filter(|commit| !self.is_torn(commit)) {
            require(
                self.is_majority(count(&|member| member.log.starts_with(commit))),
                Violation::CommitLost,
            )?;
        }
        require(
            count(&|member| member.has_discarded && member.keeper.is_none()) <= 1,
            Violation::TwoDiscards,
        )?;
        let is_let_down = |member: &Member| member.keeper.is_some_and(|keeper| members[keeper].has_discarded);
        require(count(&is_let_down) == 0, Violation::KeeperDiscarded)?;
        require(count(&|member| !member.log.starts_with(&member.state)) == 0, Violation::ServesDiverged)
    }

    pub(super) fn check_proposal(&self, leader: usize) -> Result<(), Violation> {
        let (term, index) = last(&self.members[leader].log);
        let holders = self.members.iter().filter(|member| member.known_log().get(index - 1) == Some(&term));
        require(holders.count() == 1, Violation::EntryIdReused)
    }

    /// Some member must still supply each committed entry that the deleted store `old` did. A torn one counts
    /// after a divergence.
    pub(super) fn check_deletion(&self, old: &Member) -> Result<(), Violation> {
        let is_protected =
            |commit: &&Vec<Term>| old.log.starts_with(commit) && (old.has_diverged || !self.is_torn(commit));
        let commits = self.checker.commits.iter().filter(is_protected);
        let mut entries = commits.flat_map(|commit| (1..=commit.len()).map(|index| &commit[..index]));
        let is_kept =
            |entry| !old.supplies(entry) || self.members.iter().any(|member| member.supplies(entry));
        require(entries.all(is_kept), Violation::LastCopyDeleted)
    }

    pub(super) fn note_election(&mut self, n: usize) -> Result<(), Violation> {
        let term = self.members[n].term;
        require(self.checker.leaders.iter().all(|leader| leader.0 != term), Violation::TwoLeaders)?;
        self.checker.leaders.push((term, n));
        Ok(())
    }

    pub(super) fn note_corruption(&mut self, peer: usize) {
        let relies = |member: &Member| member.consents.contains(&peer) || member.keeper == Some(peer);
        let relying = (0..self.members.len()).filter(|n| relies(&self.members[*n]));
        self.checker.outdated_consents.extend(relying);
    }

    pub(super) fn note_rebuild(&mut self, n: usize, old: &Member) {
        self.checker.outdated_consents.remove(&n);
        let causes = [
            ("corruption", !old.corrupt.is_empty()),
            ("discard", old.has_discarded && old.keeper.is_none()),
            ("discard by promise", old.has_discarded && old.keeper.is_some()),
            ("divergence", old.has_diverged),
            ("unknown reach", old.gap_after.is_some()),
            ("unknown vote", old.has_forgotten_vote),
        ];
        self.checker
            .rebuilds
            .extend(causes.into_iter().filter_map(|(cause, applies)| applies.then_some(cause)));
    }

    fn is_torn(&self, commit: &[Term]) -> bool {
        self.checker.torn.contains(&last(commit))
    }
}

fn require(holds: bool, violation: Violation) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(violation) }
}
