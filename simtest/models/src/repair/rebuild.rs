//! The survey, and the rules for a rebuilt member's log and vote.

use std::collections::BTreeMap;

use super::Bug;
use super::checker::Violation;
use super::world::{EntryId, Member, Role, Term, Vote, World, last};

/// A member's response to a survey.
#[derive(Debug, Clone)]
struct Inventory {
    is_running: bool,
    /// The highest term in the member's vote and entries, as far as it knows them.
    term: Term,
    reach: Option<EntryId>,
    log: Vec<Term>,
    state: Vec<Term>,
}

/// Two rounds of responses, by peer. The second starts when the first is complete.
///
/// Within one round, a leader or candidate may add a peer that has responded to the forgotten acknowledgement
/// or vote, and stop before it responds itself. The second round sees that peer again.
#[derive(Debug, Clone, Default)]
pub(super) struct Survey([BTreeMap<usize, Inventory>; 2]);

impl Survey {
    fn latest(&self, peer: usize) -> Option<&Inventory> {
        self.0.iter().rev().find_map(|round| round.get(&peer))
    }

    fn responses(&self) -> impl Iterator<Item = &Inventory> {
        self.0.iter().flat_map(BTreeMap::values)
    }
}

impl World {
    pub(super) fn survey(&mut self, n: usize, peer: usize) {
        if n != peer {
            let (round, inventory) = (usize::from(self.is_complete(n, 0)), self.inventory(peer));
            self.members[n].survey.0[round].insert(peer, inventory);
        }
    }

    pub(super) fn rebuild(
        &mut self,
        n: usize,
        (image, older): (usize, usize),
        (tail, omitted): (usize, usize),
    ) -> Result<(), Violation> {
        if self.members[n].is_running() {
            return Ok(());
        }
        if self.has(Bug::DeleteBeforeCopy) {
            self.delete_store(n)?;
        }
        let (old, own) = (&self.members[n], self.inventory(n));
        let source = |peer| if peer == n && !old.has_diverged { Some(&own) } else { old.survey.latest(peer) };
        let Some((image, tail)) = source(image).zip(source(tail)) else { return Ok(()) };
        let state = &image.state[..image.state.len().saturating_sub(older)];
        let log = &tail.log[..tail.log.len().saturating_sub(omitted)];
        let is_supplied = |index| self.members.iter().any(|member| member.supplies(&log[..index]));
        let is_overridden =
            self.has(Bug::ImageOverridesReach) && state.iter().zip(&own.log).any(|(a, b)| a != b);
        let is_allowed = log.starts_with(state)
            && (1..=log.len()).all(is_supplied)
            && (is_overridden || self.may_end_at(n, &own, last(log)));
        let Some((term, vote)) = self.new_vote(n, &own).filter(|_| is_allowed) else { return Ok(()) };

        let (log, state, keeps_for) = (log.to_vec(), state.to_vec(), old.keeps_for.clone());
        let mut new = Member { term, vote, log, state, keeps_for, ..Member::default() };
        if self.has(Bug::ResumesLeadership) && self.checker.leaders.contains(&(term, n)) {
            new.role = Role::Leader(vec![0; self.members.len()]);
        }
        let old = std::mem::replace(&mut self.members[n], new);
        self.note_rebuild(n, &old);
        if old.has_diverged && !self.has(Bug::DivergedFilesDeleted) {
            Ok(())
        } else {
            self.check_deletion(&old)
        }
    }

    fn may_end_at(&self, n: usize, own: &Inventory, end: EntryId) -> bool {
        let covers =
            |reach: EntryId| if self.has(Bug::ReachByIndex) { end.1 >= reach.1 } else { end >= reach };
        if own.reach.is_some_and(|reach| covers(reach) || self.has(Bug::ReachIgnored)) {
            return true;
        }
        let survey = &self.members[n].survey;
        let may_commit = survey.responses().any(|peer| peer.is_running && peer.reach > Some(end));
        let is_ahead =
            |peer: &&Inventory| peer.reach.map_or(!self.has(Bug::UnknownPeersIgnored), |reach| reach > end);
        let ahead = (0..self.members.len()).filter_map(|peer| survey.latest(peer)).filter(is_ahead).count();
        self.have_all_responded(n)
            && (!may_commit || self.has(Bug::RunningVotersIgnored))
            && (!self.is_majority(1 + ahead) || self.has(Bug::StoppedVotersIgnored))
    }

    /// The term and vote of member `n` after its rebuild, or `None` while it must wait for survey responses.
    fn new_vote(&self, n: usize, own: &Inventory) -> Option<(Term, Vote)> {
        let old = &self.members[n];
        let term = old.survey.responses().map(|peer| peer.term).fold(own.term, Term::max);
        if old.has_forgotten_vote {
            let vote = if self.has(Bug::VotesAgain) { Vote::Open } else { Vote::ForNoMember };
            self.have_all_responded(n).then_some((term, vote))
        } else if term > old.term {
            Some((term, Vote::ForNoMember))
        } else {
            Some((term, if self.has(Bug::KnownVoteDropped) { Vote::Open } else { old.vote }))
        }
    }

    fn have_all_responded(&self, n: usize) -> bool {
        self.is_complete(n, usize::from(!self.has(Bug::SingleRound)))
    }

    fn is_complete(&self, n: usize, round: usize) -> bool {
        let count = 1 + self.members[n].survey.0[round].len();
        if self.has(Bug::MajorityResponds) { self.is_majority(count) } else { count == self.members.len() }
    }

    fn inventory(&self, n: usize) -> Inventory {
        let member = &self.members[n];
        let end = last(member.known_log());
        Inventory {
            is_running: member.is_running(),
            term: if member.has_forgotten_vote { end.0 } else { member.term },
            reach: (member.gap_after.is_none() || self.has(Bug::GapIgnored)).then_some(end),
            log: member.known_log().to_vec(),
            state: member.state.clone(),
        }
    }
}
