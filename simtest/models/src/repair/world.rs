//! The state of the model, its steps, and the faults among them.

use std::collections::BTreeSet;

use super::Bug;
use super::checker::{Checker, Violation};
use super::rebuild::Survey;

pub(super) type Term = u8;
/// An entry's term and index, which counts from 1.
pub(super) type EntryId = (Term, usize);

/// The last entry of a log, which is given as the terms of its entries.
pub(super) fn last(log: &[Term]) -> EntryId {
    (log.last().copied().unwrap_or(0), log.len())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Vote {
    #[default]
    Open,
    For(usize),
    ForNoMember,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) enum Role {
    #[default]
    Follower,
    /// Whether each member has granted its vote.
    Candidate(Vec<bool>),
    /// The index that each member has acknowledged.
    Leader(Vec<usize>),
    /// Raft is stopped until the store is rebuilt.
    Stopped,
}

/// `term`, `vote` and `log` are what the member has promised. Only the checker reads the parts that it has
/// forgotten.
#[derive(Debug, Clone, Default)]
pub(super) struct Member {
    pub(super) role: Role,
    pub(super) term: Term,
    pub(super) vote: Vote,
    pub(super) log: Vec<Term>,
    /// The applied entries. Invariant: a prefix of `log`.
    pub(super) state: Vec<Term>,
    /// Indexes of the entries whose bodies are unreadable.
    pub(super) corrupt: Vec<usize>,
    /// The index after which the log is lost, if the reach is unknown.
    pub(super) gap_after: Option<usize>,
    pub(super) has_forgotten_vote: bool,
    pub(super) has_diverged: bool,
    pub(super) has_discarded: bool,
    /// The peers that have consented to a discard.
    pub(super) consents: Vec<usize>,
    /// The peer that has promised to keep its store for this member.
    pub(super) keeper: Option<usize>,
    /// The members for which this one has promised to keep its store. It is persisted outside the store.
    pub(super) keeps_for: BTreeSet<usize>,
    pub(super) survey: Survey,
}

impl Member {
    pub(super) fn is_running(&self) -> bool {
        self.role != Role::Stopped
    }

    pub(super) fn known_log(&self) -> &[Term] {
        &self.log[..self.gap_after.unwrap_or(self.log.len())]
    }

    /// Whether this member can read the last entry of `log`.
    pub(super) fn supplies(&self, log: &[Term]) -> bool {
        self.known_log().starts_with(log) && !self.corrupt.contains(&log.len())
    }
}

/// The first field is the member that acts or is hit. A step that is not enabled does nothing.
#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    Campaign(usize),
    RequestVote(usize, usize),
    Propose(usize),
    /// Sends a peer the first entry that it lacks, and the commit index.
    Append(usize, usize),
    Restart(usize),
    /// The body of the entry with this index rots.
    Rot(usize, usize),
    /// The log is lost after this index.
    ForgetTail(usize, usize),
    ForgetVote(usize),
    /// A crash corrupts the last entry, which then looks like a torn write.
    Tear(usize),
    Stop(usize),
    Survey(usize, usize),
    /// Takes the state of `image` as it was `older` entries ago, and the log of `tail` without its last `omitted` entries.
    Rebuild {
        member: usize,
        image: usize,
        older: usize,
        tail: usize,
        omitted: usize,
    },
    RequestConsent(usize, usize),
    RequestPromise(usize, usize),
    ReleasePromise(usize, usize),
    Discard(usize),
}

#[derive(Debug)]
pub(super) struct World {
    pub(super) members: Vec<Member>,
    pub(super) checker: Checker,
    bug: Option<Bug>,
}

impl World {
    pub(super) fn new(members: usize, bug: Option<Bug>) -> World {
        World { members: vec![Member::default(); members], checker: Checker::default(), bug }
    }

    pub(super) fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    pub(super) fn is_majority(&self, count: usize) -> bool {
        count > self.members.len() / 2
    }

    pub(super) fn step(&mut self, step: Step) -> Result<(), Violation> {
        match step {
            Step::Campaign(n) => self.campaign(n),
            Step::RequestVote(n, peer) => self.request_vote(n, peer)?,
            Step::Propose(n) => self.propose(n)?,
            Step::Append(n, peer) => self.append(n, peer),
            Step::Restart(n) => self.restart(n),
            Step::Rot(n, index) => self.rot(n, index),
            Step::ForgetTail(n, index) => self.forget_tail(n, index),
            Step::ForgetVote(n) => {
                self.stop(n);
                self.members[n].has_forgotten_vote = true;
            }
            Step::Tear(n) => self.tear(n),
            Step::Stop(n) => self.stop(n),
            Step::Survey(n, peer) => self.survey(n, peer),
            Step::Rebuild { member, image, older, tail, omitted } => {
                self.rebuild(member, (image, older), (tail, omitted))?
            }
            Step::RequestConsent(n, peer) => self.request_consent(n, peer),
            Step::RequestPromise(n, peer) => self.request_promise(n, peer),
            Step::ReleasePromise(n, peer) => self.release_promise(n, peer),
            Step::Discard(n) => self.discard(n)?,
        }
        self.check()
    }

    pub(super) fn stop(&mut self, n: usize) {
        if !self.has(Bug::SurveyBeforeStop) {
            self.members[n].survey = Survey::default();
        }
        self.members[n].role = Role::Stopped;
    }

    fn restart(&mut self, n: usize) {
        if self.has(Bug::PromiseForgottenAtRestart) {
            self.members[n].keeps_for.clear();
        }
        let member = &mut self.members[n];
        member.survey = Survey::default();
        if member.is_running() {
            member.role = Role::Follower;
        }
    }

    fn rot(&mut self, n: usize, index: usize) {
        if (1..=self.members[n].log.len()).contains(&index) {
            self.members[n].corrupt.push(index);
            self.note_corruption(n);
        }
    }

    fn forget_tail(&mut self, n: usize, index: usize) {
        self.stop(n);
        let member = &mut self.members[n];
        member.gap_after = Some(index.min(member.known_log().len()));
        member.state.truncate(index);
        self.note_corruption(n);
    }

    fn tear(&mut self, n: usize) {
        let member = &mut self.members[n];
        if member.is_running() && member.log.len() > member.state.len() {
            self.checker.torn.push(last(&member.log));
            member.corrupt.retain(|index| *index < member.log.len());
            member.log.pop();
            self.restart(n);
        }
    }
}
