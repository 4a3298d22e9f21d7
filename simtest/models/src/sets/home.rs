//! The home leader: it turns requests, decided transactions and reports into batches.

use std::collections::VecDeque;

use super::across::Transaction;
use super::entry::{Batch, GROUPS, Item, SET_OF, SetId, TxnId, groups_of};
use super::group::Report;
use super::state::State;
use super::world::World;
use super::{Bug, Event};
use crate::entry::{Group, Index, MemberId};
use crate::request::{Command, Request};
use crate::set::Set;

/// Batches in flight at most.
const IN_FLIGHT_MAX: usize = 2;

/// All of it ends with the leader.
pub(super) struct HomeLeader {
    pub(super) member: MemberId,
    /// The state after all that it has proposed.
    pub(super) ahead: State,
    pub(super) in_flight: VecDeque<Batch>,
    /// The next batch.
    batch: Batch,
    pub(super) requests: Vec<Request>,
    /// Sets to add (`true`) or remove.
    pub(super) set_changes: Vec<(SetId, bool)>,
    pub(super) across: Vec<Transaction>,
    /// The next transaction's number.
    pub(super) next: u32,
    /// The highest of each group.
    reports: [Report; GROUPS],
}

impl HomeLeader {
    pub(super) fn new(member: MemberId, ahead: State) -> HomeLeader {
        HomeLeader {
            member,
            batch: Batch { revision: ahead.revision, cuts: ahead.cuts, items: Vec::new() },
            ahead,
            in_flight: VecDeque::new(),
            requests: Vec::new(),
            set_changes: Vec::new(),
            across: Vec::new(),
            next: 0,
            reports: Default::default(),
        }
    }

    pub(super) fn take_report(&mut self, group: Group, report: Report) {
        if report.committed.entries > self.reports[group].committed.entries {
            self.reports[group] = report;
        }
    }

    /// Whether the next batch has items.
    pub(super) fn has_items(&self) -> bool {
        !self.batch.items.is_empty()
    }
}

impl World {
    /// A new leader commits some of the batches in flight, and then its fence.
    pub(super) fn elect_home(&mut self) {
        let Some(member) = self.any_of(0).filter(|id| self.members[*id].received >= self.floor) else {
            return;
        };
        self.probe.count(Event::HomeElection);
        while !self.home.in_flight.is_empty() && self.probe.chance(50) {
            self.commit();
        }
        self.home = HomeLeader::new(member, self.checker.state.clone());
        self.push(Item::Fence);
        self.propose();
        self.commit();
        self.members[member].received = self.logs.last();
        self.is_home_led = true;
    }

    pub(super) fn commit(&mut self) {
        if let Some(batch) = self.home.in_flight.pop_front() {
            self.probe.note(format_args!(
                "home {} after {}: {:?}",
                self.logs.home.len(),
                batch.revision,
                batch.items
            ));
            self.checker.commit(&batch, &self.logs, &mut self.probe);
            self.logs.home.push(batch);
        }
    }

    /// The state that the home leader has applied.
    pub(super) fn applied(&self) -> &State {
        &self.members[self.home.member].store.state
    }

    pub(super) fn home_turn(&mut self) {
        if self.applied().fence < self.home.ahead.fence || self.home.in_flight.len() == IN_FLIGHT_MAX {
            return;
        }
        self.decide_ready();
        for request in std::mem::take(&mut self.home.requests) {
            self.evaluate(request);
        }
        for (set, is_added) in std::mem::take(&mut self.home.set_changes) {
            self.change_set(set, is_added);
        }
        self.continue_job();
        self.withdraw_stalled();
        self.start_phases();
        let passed: Vec<_> = self.home.ahead.groups().iter().flat_map(|group| self.cut(group)).collect();
        passed.into_iter().for_each(|(group, at, txn)| self.rows_passed(group, at, txn));
        self.propose();
    }

    /// Adds an item to the next batch.
    pub(super) fn push(&mut self, item: Item) {
        self.home.ahead.index += usize::from(!self.home.has_items());
        self.home.ahead.take(&item, &self.probe);
        self.home.batch.items.push(item);
    }

    pub(super) fn propose(&mut self) {
        let home = &mut self.home;
        if home.has_items() {
            let next = Batch { revision: home.ahead.revision, cuts: home.ahead.cuts, items: Vec::new() };
            home.in_flight.push_back(std::mem::replace(&mut home.batch, next));
        }
    }

    fn evaluate(&mut self, request: Request) {
        let ahead = &self.home.ahead;
        match request.command {
            Command::Write(write) => self.queue(request, write.keys),
            Command::Revoke(_) => self.queue(request, Set::EMPTY),
            Command::Permit(_) => {
                let are_led = ahead.groups().iter().all(|group| self.leader(group).is_some());
                if are_led || self.probe.has(Bug::PermissionsWaitForDeadSet) {
                    self.queue(request, Self::all_keys());
                }
            }
            Command::Grant(lease) if ahead.leases[lease].is_none() => self.push(Item::Grant(lease)),
            Command::Move(keys, group) if ahead.groups().has(group) => self.push(Item::Job(keys, group)),
            Command::Compact => {
                let age = self.probe.rng.u32(..6).saturating_sub(2);
                let revision = self.applied().revision.saturating_sub(age);
                if revision > self.home.ahead.compacted {
                    // The history has a point only every few batches.
                    let point = self.logs.batch_of(revision).saturating_sub(self.probe.rng.usize(..4));
                    self.push(Item::Compact { revision, history: point.max(self.home.ahead.history) });
                }
            }
            // Rejected.
            Command::Grant(_) | Command::Move(..) => {}
            other => unreachable!("no client sends {other:?}"),
        }
    }

    fn change_set(&mut self, set: SetId, is_added: bool) {
        let (ahead, groups) = (&self.home.ahead, groups_of(set));
        if is_added {
            // A set's ID is used once.
            if !ahead.sets.has(set) && !self.checker.removed.has(set) && self.home.in_flight.is_empty() {
                self.push(Item::AddSet(set));
            }
            return;
        }
        let owns = !ahead.keys_of(groups).is_empty() && !self.probe.has(Bug::RemovedWithKeys);
        let is_listed = ahead.moves.iter().any(|moved| moved.from == set || moved.to == set)
            && !self.probe.has(Bug::RemovedWithHistory);
        let is_needed = !ahead.job.0.is_empty() && groups.has(ahead.job.1)
            || self.home.across.iter().any(|txn| txn.groups().meets(groups));
        if ahead.sets.has(set) && !owns && !is_listed && !is_needed {
            self.push(Item::RemoveSet(set));
        }
    }

    /// Cuts a group up to its report. For a group of its own set, the leader may read its own log instead.
    /// Returns the entries with rows that the cut passes.
    fn cut(&mut self, group: Group) -> Vec<(Group, Index, TxnId)> {
        let from = self.home.ahead.cuts[group];
        if SET_OF[group] == 0 && self.probe.chance(50) {
            let report = self.report_after(group, from);
            self.home.take_report(group, report);
        }
        if self.home.reports[group].committed.entries <= from.entries {
            return Vec::new();
        }
        let Report { committed: to, locks, rows } = self.home.reports[group].clone();
        let first = if self.probe.has(Bug::PassedLocksCutAgain) { 0 } else { from.entries };
        let locks = locks.iter().filter(|(at, _)| *at >= first).map(|(_, lock)| *lock).collect();
        self.push(Item::Cut { group, from, to, locks });
        rows.into_iter().filter(|(at, _)| *at >= from.entries).map(|(at, txn)| (group, at, txn)).collect()
    }
}
