//! The home log floor, and everything that reads a whole store without an epoch: state transfer, comparison
//! and restore.
//!
//! Two members at one revision can be on either side of a move, so all three read before the transfers of
//! their revision.
//!
//! PROMISES: members of a set agree at every revision that both can read, and one member of each set together
//! have every key once.

use super::cluster::Cluster;
use super::entry::{Change, REPLICAS, SET_OF, SetId, groups_of};
use super::index::{Position, Versions};
use super::member::{Member, Store};
use super::{Bug, Event};
use crate::entry::{Index, MemberId, Revision};

impl Cluster {
    pub(super) fn raise_floor(&mut self, leader: MemberId) {
        let state = &self.members[leader].store.state;
        let of_set = |set: SetId| {
            let mut received: [Index; REPLICAS] = std::array::from_fn(|at| {
                let member = &self.members[set * REPLICAS + at];
                if member.is_empty { 0 } else { member.received }
            });
            received.sort_unstable();
            received[if self.probe.has(Bug::FloorOfOneMember) { REPLICAS - 1 } else { REPLICAS / 2 }]
        };
        let sets = state.sets.iter().filter(|set| *set == 0 || !self.probe.has(Bug::FloorOfVoters));
        self.floor = sets.map(of_set).fold(state.index, Index::min).max(self.floor);
    }

    /// Gives a member the home log, or a copy of `source` if it has no store or needs purged entries. Returns
    /// whether it copied.
    pub(super) fn catch_up(&mut self, id: MemberId, source: MemberId) -> bool {
        let member = &mut self.members[id];
        if !member.is_empty && member.received >= self.floor {
            member.received = self.logs.last();
            return false;
        }
        let (set, state) = (id / REPLICAS, &self.members[source].store.state);
        if source == id || !self.is_up(source) || state.index < self.floor || !state.sets.has(set) {
            return false;
        }
        let is_new = set != 0 && groups_of(set).iter().all(|group| state.cuts[group].entries == 0);
        let has_held = !state.keys_of(groups_of(set)).is_empty();
        let store = if source / REPLICAS == set {
            self.probe.count(Event::Install);
            self.copy(source)
        } else if is_new && !has_held || self.probe.has(Bug::StateCopiedLate) && set >= self.founded {
            self.probe.count(Event::StateCopied);
            Store { state: state.clone(), versions: Versions::default(), first: state.index + 1 }
        } else {
            return false;
        };
        self.probe.note(format_args!("member {id} copies {source} at {}", store.state.index));
        self.members[id] = Member::new(store);
        self.check_index(id);
        true
    }

    pub(super) fn compare(&mut self, set: SetId) {
        let (Some(one), Some(other)) = (self.any_of(set), self.any_of(set)) else { return };
        let Some(revision) = self.common_revision(&[one, other]).filter(|_| one != other) else { return };
        let at = Position::of(revision, self.probe.has(Bug::DigestAfterTransfers));
        let [first, second] =
            [one, other].map(|id| self.members[id].store.versions.rows(Cluster::all_keys(), at));
        self.probe.count(Event::Compared);
        self.probe.require(
            first == second,
            format_args!("compare: members {one} and {other} differ at {revision}"),
        );
    }

    /// Reads one member of each set at one revision, as a restore, a snapshot and HashKV do.
    pub(super) fn restore(&mut self) {
        let sets = self.checker.state.sets;
        let Some(members) = sets.iter().map(|set| self.any_of(set)).collect::<Option<Vec<_>>>() else {
            return;
        };
        let is_current = |id: &MemberId| self.members[*id].store.state.sets == sets;
        let Some(revision) = self.common_revision(&members).filter(|_| members.iter().all(is_current)) else {
            return;
        };
        let at = Position::of(revision, self.probe.has(Bug::RestoreAfterTransfers));
        let rows =
            members.iter().flat_map(|id| self.members[*id].store.versions.rows(Cluster::all_keys(), at));
        self.probe.count(Event::Restored);
        self.checker.check_rows("restore", rows.collect(), Cluster::all_keys(), revision, &mut self.probe);
    }

    /// The newest revision that all of `members` can read.
    fn common_revision(&self, members: &[MemberId]) -> Option<Revision> {
        let states = members.iter().map(|id| &self.members[*id].store.state);
        let revision = states.clone().map(|state| state.revision).min()?;
        states.map(|state| state.compacted).all(|compacted| compacted <= revision).then_some(revision)
    }

    /// Copies the store of `source`: takes its keys as of the compaction revision, and replays the history
    /// after that.
    fn copy(&mut self, source: MemberId) -> Store {
        let Cluster { members, logs, probe, .. } = self;
        let (store, set) = (&members[source].store, source / REPLICAS);
        let (state, compacted) = (&store.state, store.state.compacted);
        let mut versions = Versions::default();
        let at = Position::of(compacted, probe.has(Bug::CopyHasTransfers));
        for (key, row) in store.versions.rows(Cluster::all_keys(), at) {
            versions.insert(key, Position::before_transfers(row.modified), Some(row));
        }
        let first = match probe.has(Bug::HistoryPassesMove) {
            true => logs.batch_of(compacted + 1).max(store.first),
            false => store.history(),
        };
        let freed = logs.home[first.min(state.index)].cuts;
        let by_owner = probe.has(Bug::ReplayFiltersByOwner);
        let holds = |key, revision| {
            set == if by_owner { SET_OF[state.owners[key]] } else { state.holder(key, revision - 1) }
        };
        for change in logs.history(first, state.index, set) {
            match change {
                Change::Txn(revision, _) if revision <= compacted => continue,
                Change::Move(moved, ..)
                    if moved.revision < compacted && !probe.has(Bug::OldMovesReplayed) =>
                {
                    continue;
                }
                Change::Move(moved, ..) if moved.revision == compacted => {
                    probe.count(Event::TransferReplayed)
                }
                _ => {}
            }
            versions.take(&change, (set, logs, &freed), holds, probe);
        }
        Store { state: state.clone(), versions, first: store.first }
    }
}
