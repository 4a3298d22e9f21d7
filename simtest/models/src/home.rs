//! The home leader's evaluator: home writes, leases, groups and cuts. Cross-group transactions are in
//! `across`.
//!
//! It is ahead of its member's applied state by the batches in flight. It knows their effects, except for the
//! writes that their cuts name: of those it knows only how many there are.

use crate::across::Transaction;
use crate::entry::{GROUPS, Group, HOME, Index, Item, KEYS, Lease, Place, Revision};
use crate::log::Log;
use crate::planted::Bug;
use crate::probe::Probe;
use crate::request::{Command, Request, Row, Write, attached};
use crate::set::Set;
use crate::state::State;
use crate::tally::Event;
use crate::world::Stage;

pub(crate) struct HomeEvaluator {
    /// The queued requests, each with whether it was sent as a cross-group transaction.
    pub(crate) inbox: Vec<(Request, bool)>,
    /// The state after all batches in flight. Its rows count only where `written` is above the applied
    /// revision.
    pub(crate) ahead: State,
    /// For each key, the revision of this evaluator's last write.
    written: [Revision; KEYS],
    /// For each group, the highest committed position that a leader has reported.
    reports: [Place; GROUPS],
    /// Reports of draining groups, for the next batch.
    pub(crate) drains: Vec<(Group, Option<Index>)>,
    /// The running and waiting cross-group transactions, in the order in which they may start.
    pub(crate) across: Vec<Transaction>,
    /// Number of the next cross-group transaction.
    pub(crate) next: u32,
}

/// An evaluator while it builds one batch.
pub(crate) struct Turn<'a> {
    pub(crate) home: &'a mut HomeEvaluator,
    pub(crate) applied: &'a State,
    pub(crate) logs: &'a [Log],
    pub(crate) probe: &'a mut Probe,
    pub(crate) batch: Vec<Item>,
}

impl HomeEvaluator {
    /// Creates the evaluator. Returns `None` unless this member leads and has applied its fence.
    pub(crate) fn begin(log: &Log, applied: &State) -> Option<HomeEvaluator> {
        (applied.applied[HOME].order == log.leader.as_ref()?.order).then(|| HomeEvaluator {
            inbox: Vec::new(),
            ahead: applied.clone(),
            written: [0; KEYS],
            reports: [Place::default(); GROUPS],
            drains: Vec::new(),
            across: Vec::new(),
            next: 0,
        })
    }

    /// Takes a report of a group's leader, which may be outdated.
    pub(crate) fn report(&mut self, group: Group, place: Place, probe: &Probe) {
        if place.index > self.reports[group].index || probe.has(Bug::LateReportCut) {
            self.reports[group] = place;
        }
    }
}

impl Turn<'_> {
    /// Evaluates the requests that need not wait. Returns those that were routed by outdated ranges.
    pub(crate) fn take_requests(&mut self) -> Vec<(Request, Stage)> {
        for (group, complete) in std::mem::take(&mut self.home.drains) {
            self.advance_drain(group, complete);
        }
        let mut returned = Vec::new();
        for (request, is_across) in std::mem::take(&mut self.home.inbox) {
            let ahead = &self.home.ahead;
            match request.command {
                Command::Write(write) if is_across => self.queue(request, write.keys),
                Command::Write(write)
                    if ahead.owners_of(write.keys) != Set::of(HOME)
                        && !self.probe.has(Bug::HomeIgnoresOwners) =>
                {
                    returned.push((request, Stage::Route));
                }
                Command::Write(write) if self.waits_for_revoke(&write) => {
                    self.home.inbox.push((request, false))
                }
                Command::Write(write) => self.write(request, &write),
                Command::Grant(lease) if ahead.leases[lease].is_none() => self.push(Item::Grant(lease)),
                Command::Revoke(lease) => self.start_revoke(request, lease),
                Command::Move(_, to) if !ahead.targets().has(to) => {}
                Command::Move(keys, to) if self.probe.has(Bug::MoveWithoutLock) => self.assign(keys, to),
                Command::Move(keys, _) => self.queue(request, keys),
                Command::Permit(keys) if self.probe.has(Bug::PermitWithoutLock) => {
                    self.push(Item::Permit(keys))
                }
                Command::Permit(_) => self.queue(request, (0..KEYS).collect()),
                Command::AddGroup => self.add_group(),
                Command::Retire(group) => self.drain(group),
                Command::Compact => self.push(Item::Compact(ahead.revision)),
                Command::Grant(_) => {}
                Command::Read => unreachable!("reads go to no evaluator"),
            }
        }
        returned
    }

    /// The cuts that are due: up to the commit index of this member's replica, or up to a report if its log
    /// has that entry.
    pub(crate) fn cuts(&mut self) -> Vec<Item> {
        let mut cuts = Vec::new();
        let groups =
            if self.probe.has(Bug::RetiredCut) { self.home.ahead.born } else { self.home.ahead.groups() };
        for group in (groups - Set::of(HOME)).iter() {
            let (log, report, from) =
                (&self.logs[group], self.home.reports[group], self.home.ahead.applied[group]);
            let own = if self.probe.has(Bug::CutsByReportsOnly) { Place::default() } else { log.committed() };
            let is_usable = log.has(report) || self.probe.has(Bug::ReportWithoutEntry);
            let to = if report.index > own.index && is_usable { report } else { own };
            if to.index > from.index || self.probe.has(Bug::LateReportCut) && to.index < from.index {
                self.probe.count(if to == own { Event::CutByOwnCommit } else { Event::CutByReport });
                self.probe
                    .require(log.has(to), format_args!("cuts: the home leader would wait at its own cut"));
                cuts.push(Item::Cut { group, from, to });
            }
        }
        cuts
    }

    pub(crate) fn push(&mut self, item: Item) {
        let ahead = &mut self.home.ahead;
        ahead.take(&item, self.probe);
        match &item {
            Item::Txn { ops, .. } => ops.iter().for_each(|(key, _)| self.home.written[*key] = ahead.revision),
            Item::Cut { from, to, .. } => ahead.revision += to.txns.saturating_sub(from.txns),
            _ => {}
        }
        self.batch.push(item);
    }

    /// The newest rows that this evaluator knows. Those of other groups are exact only while a lock stands.
    pub(crate) fn rows(&self) -> [Option<Row>; KEYS] {
        let is_in_flight = |key: usize| self.home.written[key] > self.applied.revision;
        std::array::from_fn(|key| if is_in_flight(key) { &self.home.ahead } else { self.applied }.rows[key])
    }

    pub(crate) fn write(&mut self, request: Request, write: &Write) {
        let ahead = &self.home.ahead;
        let ops = write.evaluate(request.id, &self.rows(), ahead.permitted);
        if ops.is_empty() || write.lease().is_some_and(|lease| ahead.leases[lease].is_none()) {
            self.push(Item::Unchanged(request));
        } else {
            self.push(Item::Txn { request, ops, revision: Some(ahead.revision + 1) });
        }
    }

    /// Deletes the keys of a lease, and ends it with its openings.
    pub(crate) fn revoke(&mut self, request: Request, lease: Lease) {
        let ops: Vec<_> = attached(&self.rows(), lease).iter().map(|key| (key, None)).collect();
        if !ops.is_empty() {
            self.push(Item::Txn { request, ops, revision: Some(self.home.ahead.revision + 1) });
        }
        self.push(Item::Revoke(lease));
    }

    pub(crate) fn assign(&mut self, keys: Set, to: Group) {
        self.probe.count(Event::Move);
        self.push(Item::Assign(keys, to));
    }

    fn start_revoke(&mut self, request: Request, lease: Lease) {
        let (ahead, keys) = (&self.home.ahead, attached(&self.rows(), lease));
        let open = if self.probe.has(Bug::OpeningInFlightMissed) { self.applied } else { ahead }.open(lease);
        let is_at_home = (keys - ahead.keys_of(HOME)).is_empty() || self.probe.has(Bug::MovedKeysMissed);
        let revoking = self.home.revoking();
        if revoking.has(lease) || !revoking.is_empty() && self.probe.has(Bug::OneRevokeAtATime) {
            self.home.inbox.push((request, false));
        } else if ahead.leases[lease].is_none() {
            self.push(Item::Unchanged(request));
        } else if open.is_empty() && is_at_home {
            self.probe.count(Event::RevokeAtHome);
            self.revoke(request, lease);
        } else {
            self.queue(request, keys);
        }
    }

    /// Whether a home write would attach a key to a lease that is being revoked, or detach one.
    fn waits_for_revoke(&self, write: &Write) -> bool {
        let rows = self.rows();
        let leases: Set = write.keys.iter().filter_map(|key| rows[key]?.lease).chain(write.lease()).collect();
        leases.meets(self.home.revoking()) && !self.probe.has(Bug::HomeAttachesDuringRevoke)
    }

    fn add_group(&mut self) {
        let ahead = &self.home.ahead;
        let group = ahead.born.len();
        if group < GROUPS {
            self.probe.count(Event::GroupAdded);
            self.push(Item::Born(group));
        }
    }
}
