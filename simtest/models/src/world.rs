//! A cluster: its members, the messages between them, and the steps of its evaluators.

use crate::checker::Checker;
use crate::entry::{GROUPS, Group, HOME, Index, Item, Lock, MemberId, Place, Revision, Term};
use crate::group::GroupEvaluator;
use crate::home::{HomeEvaluator, Turn};
use crate::member::Member;
use crate::mix::Mix;
use crate::planted::Bug;
use crate::probe::Probe;
use crate::request::Request;
use crate::set::Set;
use crate::tally::Event;

/// Maximum number of messages in flight. Further ones are dropped.
const MESSAGES_MAX: usize = 24;

pub(crate) struct World {
    pub(crate) probe: Probe,
    pub(crate) mix: Mix,
    pub(crate) checker: Checker,
    pub(crate) members: Vec<Member>,
    /// For each group, the term of its last election.
    pub(crate) terms: [Term; GROUPS],
    /// For each group, the index up to which members may purge its log.
    pub(crate) floors: [Index; GROUPS],
    /// The members that a floor has ever passed.
    pub(crate) abandoned: Set,
    /// Whether faults are injected. False in the last part of a run.
    pub(crate) has_faults: bool,
    /// A minority that no other member can reach. Clients still can.
    pub(crate) away: Set,
    /// For each group, the members that get its log late.
    pub(crate) slow: [Set; GROUPS],
    /// Groups that take no lock requests.
    pub(crate) stuck: Set,
    /// The messages in flight. They arrive in any order, or never.
    pub(crate) messages: Vec<Message>,
    /// The pending requests that no evaluator has queued.
    pub(crate) requests: Vec<(Request, Stage)>,
    pub(crate) last_request: u32,
    /// The highest revision that any member has applied.
    pub(crate) visible: Revision,
}

/// What the member that received a request does with it next.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stage {
    Route,
    /// The member sends the request to the home leader as a cross-group transaction.
    Across,
    /// The member gets a read index from the home leader.
    Confirm,
    /// The member executes the request as a read, once this home entry is applied.
    Read(Index),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Message {
    /// A group's leader reports its committed position to the home leader.
    Report(Group, Place),
    Lock(Lock),
    /// The leader of a draining group reports the last cut, if every member has the log up to there.
    Draining(Group, Option<Index>),
}

impl World {
    pub(crate) fn new(probe: Probe, mix: Mix) -> World {
        World {
            probe,
            mix,
            checker: Checker::new(),
            members: (0..mix.members).map(|_| Member::new()).collect(),
            terms: [0; GROUPS],
            floors: [0; GROUPS],
            abandoned: Set::EMPTY,
            has_faults: true,
            away: Set::EMPTY,
            slow: [Set::EMPTY; GROUPS],
            stuck: Set::EMPTY,
            messages: Vec::new(),
            requests: Vec::new(),
            last_request: 0,
            visible: 1,
        }
    }

    pub(crate) fn everyone(&self) -> Set {
        (0..self.members.len()).collect()
    }

    pub(crate) fn members_that(&self, test: impl Fn(&Member) -> bool) -> Set {
        (0..self.members.len()).filter(|id| test(&self.members[*id])).collect()
    }

    /// Lets a member apply a random number of committed entries.
    pub(crate) fn apply(&mut self, id: MemberId) {
        let member = &mut self.members[id];
        while self.probe.broken.is_none() && member.apply(&mut self.probe) {
            self.checker.compare(&member.state, &mut self.probe);
            self.visible = self.visible.max(member.state.revision);
            if self.probe.chance(20) {
                break;
            }
        }
    }

    /// Lets the home evaluator of a member build and propose one batch.
    pub(crate) fn with_home(&mut self, id: MemberId, build: impl FnOnce(&mut Turn<'_>)) {
        let Member { home, logs, state, .. } = &mut self.members[id];
        if home.is_none() {
            *home = HomeEvaluator::begin(&logs[HOME], state);
        }
        let Some(home) = home else { return };
        let mut turn = Turn { home, applied: state, logs, probe: &mut self.probe, batch: Vec::new() };
        build(&mut turn);
        turn.start_waiting();
        let (requests, batch) = (turn.lock_requests(), turn.batch);
        if !batch.is_empty() {
            logs[HOME].propose(batch);
        }
        requests.into_iter().for_each(|lock| self.send(id, Message::Lock(lock)));
    }

    /// Lets the home evaluator of member `id` propose one batch of decisions and requests, with the cuts at
    /// its end.
    pub(crate) fn home_turn(&mut self, id: MemberId) {
        let (mut returned, cuts) = (Vec::new(), self.probe.chance(self.mix.cuts));
        self.with_home(id, |turn| {
            let early = turn.probe.has(Bug::CutChosenEarly).then(|| turn.cuts());
            if turn.probe.chance(70) {
                turn.decide_locked();
            }
            returned = turn.take_requests();
            let before = turn.batch.len();
            if cuts {
                early.unwrap_or_else(|| turn.cuts()).into_iter().for_each(|cut| turn.push(cut));
            }
            if before > 0 && turn.batch.len() > before {
                let has_decide = turn.batch.iter().any(|item| matches!(item, Item::Decide { .. }));
                turn.probe.count(if has_decide { Event::CutAfterDecide } else { Event::CutAfterRequests });
                if turn.probe.has(Bug::CutNotLast) {
                    turn.batch.rotate_left(before);
                }
            }
        });
        self.requests.append(&mut returned);
    }

    pub(crate) fn group_turn(&mut self, id: MemberId, group: Group) {
        let Member { evaluators, logs, state, .. } = &mut self.members[id];
        let (evaluator, log) = (&mut evaluators[group], &mut logs[group]);
        if evaluator.is_none() {
            *evaluator = GroupEvaluator::begin(group, log, state, &self.probe);
        }
        let Some(evaluator) = evaluator else { return };
        for (request, stage) in evaluator.turn(log, state, &mut self.probe) {
            if matches!(stage, Stage::Confirm) && self.probe.has(Bug::FailureFromEvaluator) {
                self.checker.read(&request, state, &mut self.probe);
            } else {
                self.requests.push((request, stage));
            }
        }
    }

    /// A group's leader reports what it has committed. It does so once, and the report may be lost.
    pub(crate) fn report(&mut self, id: MemberId, group: Group) {
        let log = &self.members[id].logs[group];
        let place = if self.probe.has(Bug::ReportBeforeCommit) { log.last() } else { log.committed() };
        self.send(id, Message::Report(group, place));
    }

    /// Delivers a random message to a random member that believes it leads the target group.
    pub(crate) fn deliver(&mut self) {
        if self.messages.is_empty() {
            return;
        }
        let message = self.messages.swap_remove(self.probe.rng.usize(..self.messages.len()));
        let group = if let Message::Lock(lock) = message { lock.group } else { HOME };
        let receiver = self.probe.pick(self.leaders(group) - self.away);
        let Some(id) = receiver.filter(|_| !self.stuck.has(group)) else { return };
        let Member { home, evaluators, logs, state, .. } = &mut self.members[id];
        match (message, home, &mut evaluators[group]) {
            (Message::Report(group, place), Some(home), _) => home.report(group, place, &self.probe),
            (Message::Lock(lock), _, Some(evaluator)) => {
                evaluator.lock(lock, &mut logs[group], state, &mut self.probe)
            }
            (Message::Draining(group, complete), Some(home), _) => home.drains.push((group, complete)),
            _ => {}
        }
    }

    pub(crate) fn send(&mut self, from: MemberId, message: Message) {
        let is_lost = self.away.has(from) || self.probe.chance(5);
        if !is_lost && self.messages.len() < MESSAGES_MAX {
            self.messages.push(message);
        }
    }
}
