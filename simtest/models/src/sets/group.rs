//! The leader of a group that owns keys: it evaluates writes, appends locks and rows, and reports its
//! commits.

use super::cluster::Cluster;
use super::entry::{Entry, GROUPS, Lock, Prefix, SET_OF, TxnId};
use super::index::Position;
use super::{Bug, Event};
use crate::entry::{Group, Index, KEYS, MemberId};
use crate::request::{Request, Write};
use crate::set::Set;

#[derive(Clone, Copy, Debug)]
pub(super) struct GroupLeader {
    pub(super) member: MemberId,
    /// The log index of this leader's fence.
    fence: Index,
    /// The number of entries in the group's log when this leader last reported.
    reported: Index,
}

/// A group's commit, with the locks and rows in the entries that its leader knows no cut for.
#[derive(Clone, Debug, Default)]
pub(super) struct Report {
    pub(super) committed: Prefix,
    pub(super) locks: Vec<(Index, Lock)>,
    pub(super) rows: Vec<(Index, TxnId)>,
}

/// A message between leaders. It may be lost, delayed or reordered.
#[derive(Debug)]
pub(super) enum Message {
    /// The home leader's request that a group append an entry.
    Append(Group, Entry),
    /// A group leader's commit report to the home leader.
    Report(Group, Report),
}

impl Report {
    pub(super) fn after(log: &[Entry], cut: Prefix) -> Report {
        let mut report = Report { committed: cut, ..Report::default() };
        for (at, entry) in log.iter().enumerate().skip(cut.entries) {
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
}

/// The leaders of the groups that own keys.
#[derive(Default)]
pub(super) struct Groups {
    leaders: [Option<GroupLeader>; GROUPS],
}

impl Groups {
    /// The leader of a group that can commit.
    pub(super) fn leader(&self, cluster: &Cluster, group: Group) -> Option<GroupLeader> {
        self.leaders[group].filter(|leader| cluster.is_up(leader.member) && cluster.has_quorum(SET_OF[group]))
    }

    pub(super) fn elect(&mut self, cluster: &mut Cluster, group: Group) {
        if let Some(member) = cluster.any_of(SET_OF[group]).filter(|_| cluster.has_quorum(SET_OF[group])) {
            cluster.probe.count(Event::GroupElection);
            self.leaders[group] =
                Some(GroupLeader { member, fence: cluster.logs.groups[group].len(), reported: 0 });
            cluster.append(group, Entry::Fence);
        }
    }

    /// A gateway routes a write. Returns whether an evaluator took it; otherwise it is routed again.
    pub(super) fn write(
        &self,
        cluster: &mut Cluster,
        for_home: &mut Vec<Request>,
        request: Request,
        write: &Write,
    ) -> bool {
        let Some(gateway) = cluster.any_member() else { return false };
        let state = &cluster.members[gateway].store.state;
        let (owners, group) =
            (state.owners_of(write.keys), write.keys.first().map_or(0, |key| state.owners[key]));
        if owners.len() > 1 || write.lease().is_some_and(|lease| !state.open(lease).has(group)) {
            for_home.push(request);
            return true;
        }
        let Some(leader) = self.leader(cluster, group) else { return false };
        let store = &cluster.members[leader.member].store;
        let state = &store.state;
        let holds_back = |lock: &Lock| {
            lock.group == group
                && (lock.keys.meets(write.keys) || lock.lease.is_some() && lock.lease == write.lease())
        };
        let uncut = &cluster.logs.groups[group][state.cuts[group].entries..];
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
        for entry in uncut.iter().filter(|_| !cluster.probe.has(Bug::PendingRowsIgnored)) {
            let Entry::Txn(_, ops) = entry else { continue };
            for (key, row) in ops {
                rows[*key] = *row;
                pending.add(*key);
            }
        }
        let ops = write.evaluate(request.id, &rows, state.permitted);
        if write.compares(pending) && !cluster.probe.has(Bug::PendingRevisionCompared)
            || write.follows_pending_creation(&rows) && !cluster.probe.has(Bug::PendingCreationLogged)
            || ops.is_empty() && write.keys.meets(pending)
        {
            return false;
        }
        if !ops.is_empty() {
            cluster.probe.count(Event::GroupWrite);
            cluster.append(group, Entry::Txn(request, ops));
        }
        true
    }

    pub(super) fn report(&mut self, cluster: &mut Cluster, group: Group) {
        let Some(leader) = self.leader(cluster, group) else { return };
        let cut = cluster.members[leader.member].store.state.cuts[group];
        let entries = cluster.logs.groups[group].len();
        if cut.entries == entries
            || cut.entries <= leader.fence && cluster.probe.has(Bug::ReportsAfterFence)
            || leader.reported == entries && cluster.probe.has(Bug::ReportedOnce)
        {
            return;
        }
        self.leaders[group] = Some(GroupLeader { reported: entries, ..leader });
        let mut report = Report::after(&cluster.logs.groups[group], cut);
        if cluster.probe.has(Bug::InheritedLocksUnreported) {
            report.locks.retain(|(at, _)| *at > leader.fence);
        }
        cluster.send(Message::Report(group, report));
    }

    /// Ends the leaderships of a member.
    pub(super) fn depose(&mut self, id: MemberId) {
        for leader in &mut self.leaders {
            leader.take_if(|leader| leader.member == id);
        }
    }
}
