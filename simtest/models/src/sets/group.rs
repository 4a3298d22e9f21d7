//! The leader of a group that owns keys: it evaluates writes, appends locks and rows, and reports its commits.

use super::entry::{Entry, Lock, Prefix, SET_OF, TxnId};
use super::index::Position;
use super::world::World;
use super::{Bug, Event};
use crate::entry::{Group, Index, KEYS, MemberId};
use crate::request::{Request, Write};
use crate::set::Set;

#[derive(Clone, Copy, Debug)]
pub(super) struct GroupLeader {
    pub(super) member: MemberId,
    /// The index of its fence.
    fence: Index,
    /// The number of entries at its last report.
    reported: Index,
}

/// A group's commit, with the locks and rows in the entries that its leader knows no cut for.
#[derive(Clone, Debug, Default)]
pub(super) struct Report {
    pub(super) committed: Prefix,
    pub(super) locks: Vec<(Index, Lock)>,
    pub(super) rows: Vec<(Index, TxnId)>,
}

/// It may be lost, late or out of order.
#[derive(Debug)]
pub(super) enum Message {
    /// From the home leader.
    Append(Group, Entry),
    /// To the home leader.
    Report(Group, Report),
}

impl World {
    /// The leader of a group that can commit.
    pub(super) fn leader(&self, group: Group) -> Option<GroupLeader> {
        self.leaders[group].filter(|leader| self.is_up(leader.member) && self.has_quorum(SET_OF[group]))
    }

    pub(super) fn elect(&mut self, group: Group) {
        if let Some(member) = self.any_of(SET_OF[group]).filter(|_| self.has_quorum(SET_OF[group])) {
            self.probe.count(Event::GroupElection);
            self.leaders[group] =
                Some(GroupLeader { member, fence: self.logs.groups[group].len(), reported: 0 });
            self.append(group, Entry::Fence);
        }
    }

    /// A gateway routes a write. Returns whether an evaluator took it; otherwise it is routed again.
    pub(super) fn write(&mut self, request: Request, write: &Write) -> bool {
        let Some(gateway) = self.any_member() else { return false };
        let state = &self.members[gateway].store.state;
        let (owners, group) =
            (state.owners_of(write.keys), write.keys.first().map_or(0, |key| state.owners[key]));
        if owners.len() > 1 || write.lease().is_some_and(|lease| !state.open(lease).has(group)) {
            self.home.requests.push(request);
            return true;
        }
        let Some(leader) = self.leader(group) else { return false };
        let store = &self.members[leader.member].store;
        let state = &store.state;
        let holds_back = |lock: &Lock| {
            lock.group == group
                && (lock.keys.meets(write.keys) || lock.lease.is_some() && lock.lease == write.lease())
        };
        let uncut = &self.logs.groups[group][state.cuts[group].entries..];
        if state.cuts[group].entries <= leader.fence
            || state.owners_of(write.keys) != Set::of(group)
            || write.lease().is_some_and(|lease| !state.open(lease).has(group))
            || state.standing.iter().any(holds_back)
            || uncut.iter().any(|entry| matches!(entry, Entry::Lock(lock) if holds_back(lock)))
        {
            return false;
        }
        let mut rows: [_; KEYS] = std::array::from_fn(|key| store.versions.get(key, Position::NEWEST));
        let mut pending = Set::EMPTY;
        for entry in uncut.iter().filter(|_| !self.probe.has(Bug::PendingRowsIgnored)) {
            let Entry::Txn(_, ops) = entry else { continue };
            for (key, row) in ops {
                rows[*key] = *row;
                pending.add(*key);
            }
        }
        let ops = write.evaluate(request.id, &rows, state.permitted);
        if write.compares(pending) && !self.probe.has(Bug::PendingRevisionCompared)
            || write.follows_pending_creation(&rows) && !self.probe.has(Bug::PendingCreationLogged)
            || ops.is_empty() && write.keys.meets(pending)
        {
            return false;
        }
        if !ops.is_empty() {
            self.probe.count(Event::GroupWrite);
            self.append(group, Entry::Txn(request, ops));
        }
        true
    }

    pub(super) fn report(&mut self, group: Group) {
        let Some(leader) = self.leader(group) else { return };
        let cut = self.members[leader.member].store.state.cuts[group];
        let entries = self.logs.groups[group].len();
        if cut.entries == entries
            || cut.entries <= leader.fence && self.probe.has(Bug::ReportsAfterFence)
            || leader.reported == entries && self.probe.has(Bug::ReportedOnce)
        {
            return;
        }
        self.leaders[group] = Some(GroupLeader { reported: entries, ..leader });
        let mut report = self.report_after(group, cut);
        if self.probe.has(Bug::InheritedLocksUnreported) {
            report.locks.retain(|(at, _)| *at > leader.fence);
        }
        self.send(Message::Report(group, report));
    }

    pub(super) fn report_after(&self, group: Group, cut: Prefix) -> Report {
        let mut report = Report { committed: cut, ..Report::default() };
        for (at, entry) in self.logs.groups[group].iter().enumerate().skip(cut.entries) {
            report.committed.entries += 1;
            match entry {
                Entry::Fence => {}
                Entry::Txn(..) => report.committed.txns += 1,
                Entry::Lock(lock) => report.locks.push((at, *lock)),
                Entry::Rows(txn, _) => report.rows.push((at, *txn)),
            }
        }
        report
    }

    pub(super) fn deliver(&mut self, message: Message) {
        match message {
            Message::Append(group, entry) if self.leader(group).is_some() => self.append(group, entry),
            Message::Append(..) => {}
            Message::Report(group, report) => self.home.take_report(group, report),
        }
    }

    fn append(&mut self, group: Group, entry: Entry) {
        self.probe.note(format_args!("group {group} entry {}: {entry:?}", self.logs.groups[group].len()));
        self.logs.groups[group].push(entry);
    }
}
