//! One member: a replica of every group, one applied state, and an evaluator for each group that it leads.

use crate::entry::{Entry, GROUPS, Group, HOME, Index, Item, Place, Term};
use crate::group::GroupEvaluator;
use crate::home::HomeEvaluator;
use crate::log::Log;
use crate::planted::Bug;
use crate::probe::Probe;
use crate::state::State;
use crate::tally::Event;

pub(crate) struct Member {
    /// The log of each group. All of it survives a crash except the commit index, leadership and proposals.
    pub(crate) logs: [Log; GROUPS],
    pub(crate) state: State,
    /// The state that a crash returns to.
    pub(crate) flushed: State,
    pub(crate) home: Option<HomeEvaluator>,
    pub(crate) evaluators: [Option<GroupEvaluator>; GROUPS],
    /// Set if the member has given up its store, and needs a snapshot at this home index or later.
    pub(crate) needs_image: Option<Index>,
}

impl Member {
    pub(crate) fn new() -> Member {
        Member {
            logs: std::array::from_fn(|_| Log::new()),
            state: State::new(),
            flushed: State::new(),
            home: None,
            evaluators: Default::default(),
            needs_image: None,
        }
    }

    /// Whether this member's replica of a group takes part in raft.
    pub(crate) fn serves(&self, group: Group) -> bool {
        self.needs_image.is_none() && self.state.groups().has(group)
    }

    /// Becomes a follower in `term`.
    pub(crate) fn follow(&mut self, group: Group, term: Term) {
        (self.logs[group].term, self.logs[group].leader) = (term, None);
        self.stop_evaluator(group);
    }

    /// Drops the evaluator of `group`. Its requests fail with an unknown outcome.
    pub(crate) fn stop_evaluator(&mut self, group: Group) {
        match group {
            HOME => self.home = None,
            _ => self.evaluators[group] = None,
        }
    }

    /// Restarts the member, which loses all state that is not durable.
    pub(crate) fn restart(&mut self) {
        self.state = self.flushed.clone();
        for group in 0..GROUPS {
            self.follow(group, self.logs[group].term);
            let log = &mut self.logs[group];
            log.proposals.clear();
            log.commit = self.state.applied[group].index.min(log.last().index);
        }
    }

    /// Whether this member's logs have all entries that the cuts in `entry` refer to.
    fn has_cuts_of(&self, entry: &Entry, probe: &Probe) -> bool {
        let has = |log: &Log, to: Place| match probe.has(Bug::CutWithoutTerm) {
            true => to.index <= log.last().index,
            false => log.has(to),
        };
        entry
            .items
            .iter()
            .all(|item| !matches!(*item, Item::Cut { group, to, .. } if !has(&self.logs[group], to)))
    }

    /// Applies the next home entry, if it is committed and all that its cuts name is here. Returns whether it
    /// did.
    pub(crate) fn apply(&mut self, probe: &mut Probe) -> bool {
        let index = self.state.index() + 1;
        if self.needs_image.is_some() || index > self.logs[HOME].commit {
            return false;
        }
        if !self.has_cuts_of(&self.logs[HOME].entries[index], probe) {
            probe.count(Event::WaitsAtCut);
            return false;
        }
        let (before, logs) = (self.state.applied, &self.logs);
        self.state.apply(&logs[HOME].entries[index], |group| &logs[group].entries, probe, |_, _, _| {});
        for (group, log) in logs.iter().enumerate() {
            let (from, to) = (before[group].index, self.state.applied[group].index);
            let is_kept = from == to || from >= log.purged && !log.is_dropped;
            probe.require(
                is_kept,
                format_args!("logs: entry {} of group {group} is needed, and gone", from + 1),
            );
            if from < to && to > log.commit {
                probe.count(Event::AppliedBeforeCommitKnown);
            }
        }
        for group in self.state.retired.iter() {
            self.follow(group, self.logs[group].term);
        }
        true
    }
}
