//! The home leader: it turns requests, decided transactions and reports into batches.

use std::collections::VecDeque;

use super::across::Transaction;
use super::cluster::Cluster;
use super::entry::{Batch, GROUPS, Item, SET_OF, SetId, TxnId, groups_of};
use super::group::{Groups, Report};
use super::state::State;
use super::{Bug, Event};
use crate::entry::{Group, Index, MemberId};
use crate::request::{Command, Request};
use crate::set::Set;

/// Maximum number of proposed but uncommitted batches.
const IN_FLIGHT_MAX: usize = 2;

/// The home leader's in-memory state, which is lost when the leader changes.
pub(super) struct HomeLeader {
    pub(super) member: MemberId,
    /// False after a crash, when only the batches in flight still matter.
    pub(super) is_leading: bool,
    /// The state after all items that this leader has proposed.
    pub(super) ahead: State,
    pub(super) in_flight: VecDeque<Batch>,
    /// The batch that is being built.
    batch: Batch,
    pub(super) requests: Vec<Request>,
    /// Sets to add (`true`) or remove.
    pub(super) set_changes: Vec<(SetId, bool)>,
    pub(super) across: Vec<Transaction>,
    /// The next transaction's number.
    pub(super) next: u32,
    /// The most advanced report from each group.
    reports: [Report; GROUPS],
}

impl HomeLeader {
    pub(super) fn new(member: MemberId, ahead: State) -> HomeLeader {
        HomeLeader {
            member,
            is_leading: false,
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

    pub(super) fn has_items(&self) -> bool {
        !self.batch.items.is_empty()
    }

    /// A new leader commits some of the batches in flight, and then its fence.
    pub(super) fn elect(&mut self, cluster: &mut Cluster) {
        let Some(member) = cluster.any_of(0).filter(|id| cluster.members[*id].received >= cluster.floor)
        else {
            return;
        };
        cluster.probe.count(Event::HomeElection);
        while !self.in_flight.is_empty() && cluster.probe.chance(50) {
            self.commit(cluster);
        }
        *self = HomeLeader::new(member, cluster.checker.state.clone());
        self.push(cluster, Item::Fence);
        self.propose();
        self.commit(cluster);
        cluster.members[member].received = cluster.logs.last();
        self.is_leading = true;
    }

    pub(super) fn commit(&mut self, cluster: &mut Cluster) {
        if let Some(batch) = self.in_flight.pop_front() {
            cluster.probe.note(format_args!(
                "home {} after {}: {:?}",
                cluster.logs.home.len(),
                batch.revision,
                batch.items
            ));
            cluster.checker.commit(&batch, &cluster.logs, &mut cluster.probe);
            cluster.logs.home.push(batch);
        }
    }

    /// The state that the home leader has applied.
    pub(super) fn applied<'a>(&self, cluster: &'a Cluster) -> &'a State {
        &cluster.members[self.member].store.state
    }

    pub(super) fn turn(&mut self, cluster: &mut Cluster, groups: &Groups) {
        if self.applied(cluster).fence < self.ahead.fence || self.in_flight.len() == IN_FLIGHT_MAX {
            return;
        }
        self.decide_ready(cluster);
        for request in std::mem::take(&mut self.requests) {
            self.evaluate(cluster, groups, request);
        }
        for (set, is_added) in std::mem::take(&mut self.set_changes) {
            self.change_set(cluster, set, is_added);
        }
        self.continue_job(cluster);
        self.withdraw_stalled(cluster);
        self.start_phases(cluster);
        let passed: Vec<_> = self.ahead.groups().iter().flat_map(|group| self.cut(cluster, group)).collect();
        passed.into_iter().for_each(|(group, at, txn)| self.rows_passed(cluster, group, at, txn));
        self.propose();
    }

    /// Adds an item to the next batch.
    pub(super) fn push(&mut self, cluster: &Cluster, item: Item) {
        self.ahead.index += usize::from(!self.has_items());
        self.ahead.take(&item, &cluster.probe);
        self.batch.items.push(item);
    }

    pub(super) fn propose(&mut self) {
        if self.has_items() {
            let next = Batch { revision: self.ahead.revision, cuts: self.ahead.cuts, items: Vec::new() };
            self.in_flight.push_back(std::mem::replace(&mut self.batch, next));
        }
    }

    fn evaluate(&mut self, cluster: &mut Cluster, groups: &Groups, request: Request) {
        let ahead = &self.ahead;
        match request.command {
            Command::Write(write) => self.queue(request, write.keys),
            Command::Revoke(_) => self.queue(request, Set::EMPTY),
            Command::Permit(_) => {
                let are_led = ahead.groups().iter().all(|group| groups.leader(cluster, group).is_some());
                if are_led || cluster.probe.has(Bug::PermissionsWaitForDeadSet) {
                    self.queue(request, Cluster::all_keys());
                }
            }
            Command::Grant(lease) if ahead.leases[lease].is_none() => self.push(cluster, Item::Grant(lease)),
            Command::Move(keys, group) if ahead.groups().has(group) => {
                self.push(cluster, Item::Job(keys, group))
            }
            Command::Compact => {
                let age = cluster.probe.rng.u32(..6).saturating_sub(2);
                let revision = self.applied(cluster).revision.saturating_sub(age);
                if revision > self.ahead.compacted {
                    // The history has a point only every few batches.
                    let point = cluster.logs.batch_of(revision).saturating_sub(cluster.probe.rng.usize(..4));
                    self.push(cluster, Item::Compact { revision, history: point.max(self.ahead.history) });
                }
            }
            // The lease already exists or the target group does not, so the request is rejected.
            Command::Grant(_) | Command::Move(..) => {}
            other => unreachable!("no client sends {other:?}"),
        }
    }

    fn change_set(&mut self, cluster: &Cluster, set: SetId, is_added: bool) {
        let (ahead, groups) = (&self.ahead, groups_of(set));
        if is_added {
            // The ID of a removed set is never reused.
            if !ahead.sets.has(set) && !cluster.checker.removed.has(set) && self.in_flight.is_empty() {
                self.push(cluster, Item::AddSet(set));
            }
            return;
        }
        let owns = !ahead.keys_of(groups).is_empty() && !cluster.probe.has(Bug::RemovedWithKeys);
        let is_listed = ahead.moves.iter().any(|moved| moved.from == set || moved.to == set)
            && !cluster.probe.has(Bug::RemovedWithHistory);
        let is_needed = !ahead.job.0.is_empty() && groups.has(ahead.job.1)
            || self.across.iter().any(|txn| txn.groups().meets(groups));
        if ahead.sets.has(set) && !owns && !is_listed && !is_needed {
            self.push(cluster, Item::RemoveSet(set));
        }
    }

    /// Cuts a group up to its report. For a group of its own set, the leader may read its own log instead.
    /// Returns the entries with rows that the cut passes.
    fn cut(&mut self, cluster: &mut Cluster, group: Group) -> Vec<(Group, Index, TxnId)> {
        let from = self.ahead.cuts[group];
        if SET_OF[group] == 0 && cluster.probe.chance(50) {
            let report = Report::after(&cluster.logs.groups[group], from);
            self.take_report(group, report);
        }
        if self.reports[group].committed.entries <= from.entries {
            return Vec::new();
        }
        let Report { committed: to, locks, rows } = self.reports[group].clone();
        let first = if cluster.probe.has(Bug::PassedLocksCutAgain) { 0 } else { from.entries };
        let locks = locks.iter().filter(|(at, _)| *at >= first).map(|(_, lock)| *lock).collect();
        self.push(cluster, Item::Cut { group, from, to, locks });
        rows.into_iter().filter(|(at, _)| *at >= from.entries).map(|(at, txn)| (group, at, txn)).collect()
    }

    /// Receives a client's request.
    pub(super) fn submit(&mut self, cluster: &mut Cluster, command: Command) {
        self.requests.push(cluster.request(command));
    }
}
