//! What the home leader coordinates with locks: transactions over sets, revocations, permission changes and
//! the slices of a move.
//!
//! Each waits for earlier ones that conflict, locks, fetches rows, and is decided. A slice first sends its
//! rows to the target. A revocation starts over with more locks until the attachments that it fetched cannot
//! change.
//!
//! One that needs a set without a quorum is stalled: it releases its locks, takes none, and no other waits
//! for it.

use super::cluster::Cluster;
use super::entry::{Entry, Item, Lock, Move, Rows, SET_OF, TxnId, sets_of};
use super::group::Message;
use super::home::HomeLeader;
use super::remote::{At, Fetch};
use super::{Bug, Event, Probe};
use crate::entry::{Group, Index, KEYS, LEASES, Lease};
use crate::request::{Command, Request, Write};
use crate::set::Set;

/// Maximum number of keys in one slice of a move.
const SLICE_KEYS_MAX: usize = 2;

pub(super) struct Transaction {
    request: Request,
    /// The keys of all phases so far.
    keys: Set,
    /// Assigned when the first phase starts.
    id: Option<TxnId>,
    locks: Vec<Lock>,
    /// The last batch that was proposed when the transaction's current phase started.
    barrier: Index,
    stage: Stage,
}

enum Stage {
    Waiting,
    Locking,
    Fetching(Fetch),
    /// The rows of a slice go to the target.
    Sending(Rows),
    /// For [`Bug::AssignedAfterCut`]: a cut has passed the rows at this index.
    Passed(Rows, Index),
}

impl Transaction {
    /// The groups that the transaction has locked, or moves keys to.
    pub(super) fn groups(&self) -> Set {
        self.locks.iter().map(|lock| lock.group).chain(self.target()).collect()
    }

    pub(super) fn revokes(&self) -> Option<Lease> {
        if let Command::Revoke(lease) = self.request.command { Some(lease) } else { None }
    }

    fn target(&self) -> Option<Group> {
        if let Command::Move(_, group) = self.request.command { Some(group) } else { None }
    }

    fn attaches(&self) -> Option<Lease> {
        if let Command::Write(write) = self.request.command { write.lease() } else { None }
    }

    /// The groups in which the transaction has locked its lease.
    fn lease_groups(&self) -> Set {
        self.locks.iter().filter(|lock| lock.lease.is_some()).map(|lock| lock.group).collect()
    }

    fn conflicts_with(&self, other: &Transaction, probe: &Probe) -> bool {
        match (self.revokes(), other.revokes()) {
            // Two revocations may lock the same keys, since each deletes only those of its own lease.
            (Some(a), Some(b)) => a == b && !probe.has(Bug::RevokedTwice) || probe.has(Bug::RevokesInTurn),
            (Some(lease), None) if other.attaches() == Some(lease) => true,
            (None, Some(lease)) if self.attaches() == Some(lease) => true,
            _ => self.keys.meets(other.keys),
        }
    }
}

impl HomeLeader {
    pub(super) fn queue(&mut self, request: Request, keys: Set) {
        let txn =
            Transaction { request, keys, id: None, locks: Vec::new(), barrier: 0, stage: Stage::Waiting };
        self.across.push(txn);
    }

    /// Queues the next slice of the replicated job, unless one runs.
    pub(super) fn continue_job(&mut self, cluster: &mut Cluster) {
        let ahead = &self.ahead;
        let (keys, target) = ahead.job;
        let Some(first) = keys.first() else { return };
        if self.across.iter().all(|txn| txn.target().is_none()) {
            let of_source = keys & ahead.keys_of(Set::of(ahead.owners[first]));
            let slice = of_source.iter().take(SLICE_KEYS_MAX).collect();
            let request = cluster.request(Command::Move(slice, target));
            self.queue(request, slice);
        }
    }

    /// The groups without which a transaction cannot finish.
    pub(super) fn needed_by(&self, txn: &Transaction) -> Set {
        let ahead = &self.ahead;
        txn.groups() | ahead.owners_of(txn.keys) | txn.revokes().map_or(Set::EMPTY, |lease| ahead.open(lease))
    }

    fn is_stalled(&self, cluster: &Cluster, txn: &Transaction) -> bool {
        let needed = match txn.request.command {
            Command::Move(..) if cluster.probe.has(Bug::DeadTargetIgnored) => self.ahead.owners_of(txn.keys),
            Command::Permit(_) if cluster.probe.has(Bug::PermissionsWaitForDeadSet) => Set::EMPTY,
            _ => self.needed_by(txn),
        };
        sets_of(needed).iter().any(|set| !cluster.has_quorum(set))
    }

    /// Ends the stalled transactions that have started, and queues their requests again.
    pub(super) fn withdraw_stalled(&mut self, cluster: &Cluster) {
        while !cluster.probe.has(Bug::LocksKeptForDeadSet)
            && let Some(at) =
                self.across.iter().position(|txn| txn.id.is_some() && self.is_stalled(cluster, txn))
        {
            let txn = &self.across[at];
            let keys = if txn.revokes().is_some() { Set::EMPTY } else { txn.keys };
            let request = self.end(cluster, at);
            self.queue(request, keys);
        }
    }

    pub(super) fn start_phases(&mut self, cluster: &mut Cluster) {
        for at in 0..self.across.len() {
            let across = &self.across;
            let is_waiting = |at: usize| matches!(across[at].stage, Stage::Waiting);
            let claims = |txn: &Transaction| {
                !self.is_stalled(cluster, txn)
                    || cluster.probe.has(Bug::StalledClaimsKeys)
                    || cluster.probe.has(Bug::RevokesInTurn) && txn.revokes().is_some()
            };
            let blocks = |other: usize| {
                (other < at && claims(&across[other]) || !is_waiting(other))
                    && across[at].conflicts_with(&across[other], &cluster.probe)
            };
            if is_waiting(at) && !self.is_stalled(cluster, &across[at]) && !(0..across.len()).any(blocks) {
                self.start_phase(at);
                self.pursue(cluster, at);
            }
        }
    }

    /// Sends or resends the requests that a transaction is waiting on.
    pub(super) fn pursue(&mut self, cluster: &mut Cluster, at: usize) {
        let txn = &self.across[at];
        let applied = self.applied(cluster);
        match &txn.stage {
            Stage::Locking => {
                let missing: Vec<Lock> =
                    txn.locks.iter().filter(|lock| !applied.standing.contains(lock)).copied().collect();
                let is_applied =
                    applied.index >= txn.barrier || cluster.probe.has(Bug::AttachmentsBeforeApply);
                if (missing.is_empty() || cluster.probe.has(Bug::FetchedBeforeLock)) && is_applied {
                    self.across[at].stage = Stage::Fetching(self.fetch_for(cluster, txn));
                }
                missing
                    .into_iter()
                    .for_each(|lock| cluster.send(Message::Append(lock.group, Entry::Lock(lock))));
            }
            Stage::Fetching(fetch) => {
                let mut fetch = fetch.clone();
                let result = fetch.step(cluster);
                self.across[at].stage = result.map_or(Stage::Locking, |()| Stage::Fetching(fetch));
            }
            Stage::Sending(rows) => {
                let (id, group) = txn.id.zip(txn.target()).expect("a slice that has started");
                cluster.send(Message::Append(group, Entry::Rows(id, rows.clone())));
            }
            Stage::Waiting | Stage::Passed(..) => {}
        }
    }

    /// Advances each transaction that has all its rows.
    pub(super) fn decide_ready(&mut self, cluster: &mut Cluster) {
        let is_ready =
            |txn: &Transaction| matches!(&txn.stage, Stage::Fetching(fetch) if fetch.sets.is_empty());
        while let Some(at) = self.across.iter().position(is_ready) {
            let txn = &mut self.across[at];
            let Stage::Fetching(Fetch { rows, .. }) = std::mem::replace(&mut txn.stage, Stage::Waiting)
            else {
                unreachable!("it is ready")
            };
            match txn.request.command {
                Command::Write(write) => self.decide_write(cluster, at, &write, &rows),
                Command::Revoke(lease) => self.decide_revoke(cluster, at, lease, &rows),
                Command::Move(keys, group) if sets_of(txn.groups()).len() == 1 => {
                    self.move_within(cluster, at, keys, group)
                }
                Command::Move(..) => {
                    txn.stage = Stage::Sending(rows);
                    self.pursue(cluster, at);
                }
                Command::Permit(keys) => {
                    cluster.probe.count(Event::PermissionChange);
                    self.end(cluster, at);
                    self.push(cluster, Item::Permit(keys));
                }
                other => unreachable!("{other:?} takes no locks"),
            }
        }
        let passed = self.across.iter().enumerate().find_map(|(at, txn)| match &txn.stage {
            Stage::Passed(rows, index) => Some((at, rows.clone(), *index)),
            _ => None,
        });
        if let Some((at, rows, index)) = passed.filter(|_| cluster.probe.chance(3)) {
            self.assign(cluster, at, &rows, index);
        }
    }

    /// A cut of the next batch passes rows. If their slice still runs, that batch assigns it, after all its
    /// cuts.
    pub(super) fn rows_passed(&mut self, cluster: &mut Cluster, group: Group, index: Index, id: TxnId) {
        let takes_any = cluster.probe.has(Bug::LateRowsAdopted);
        let slice = self.across.iter().enumerate().find_map(|(at, txn)| match &txn.stage {
            Stage::Sending(rows) if txn.id == Some(id) || takes_any && txn.target() == Some(group) => {
                Some((at, rows.clone()))
            }
            _ => None,
        });
        match slice {
            Some((at, rows)) if cluster.probe.has(Bug::AssignedAfterCut) => {
                self.across[at].stage = Stage::Passed(rows, index);
            }
            Some((at, rows)) => self.assign(cluster, at, &rows, index),
            None => cluster.probe.count(Event::UnusedRows),
        }
    }

    /// Forgets a transaction, and releases its locks.
    pub(super) fn end(&mut self, cluster: &Cluster, at: usize) -> Request {
        let txn = self.across.remove(at);
        if let Some(TxnId { number, .. }) = txn.id {
            let live = self.across.iter().filter_map(|txn| Some(txn.id?.number)).min();
            self.push(cluster, Item::Decide { number, live: live.unwrap_or(self.next) });
        }
        txn.request
    }

    fn start_phase(&mut self, at: usize) {
        let (txn, ahead) = (&mut self.across[at], &self.ahead);
        let id = *txn.id.get_or_insert(TxnId { fence: ahead.fence, number: self.next });
        self.next += 1;
        let keys = txn.locks.iter().fold(txn.keys, |keys, lock| keys - lock.keys);
        let open = txn.revokes().map_or(Set::EMPTY, |lease| ahead.open(lease)) - txn.lease_groups();
        for group in (ahead.owners_of(keys) | open).iter() {
            let lease = txn.revokes().filter(|_| open.has(group));
            txn.locks.push(Lock { txn: id, group, keys: keys & ahead.keys_of(Set::of(group)), lease });
        }
        // Only a revocation needs the barrier: a standing lock implies it, but a revocation may have no
        // locks.
        txn.barrier = if txn.revokes().is_some() { ahead.index } else { 0 };
        txn.stage = Stage::Locking;
    }

    fn fetch_for(&self, cluster: &Cluster, txn: &Transaction) -> Fetch {
        let applied = self.applied(cluster);
        if txn.revokes().is_none() {
            let sets = sets_of(self.ahead.owners_of(txn.keys));
            return Fetch::new(At::Newest(applied.index), txn.keys, sets);
        }
        let at = match cluster.probe.has(Bug::AttachmentsAtNewest) {
            true => At::Newest(applied.index),
            false => At::Revision { revision: applied.revision, epoch: applied.epoch },
        };
        let sets = match cluster.probe.has(Bug::AttachmentsFromAllSets) {
            true => applied.sets,
            false => sets_of(txn.lease_groups()) | Set::of(0),
        };
        Fetch::new(at, Cluster::all_keys(), sets)
    }

    fn decide_write(&mut self, cluster: &mut Cluster, at: usize, write: &Write, fetched: &Rows) {
        let request = self.end(cluster, at);
        let ahead = &self.ahead;
        let mut rows = [None; KEYS];
        fetched.iter().for_each(|(key, row)| rows[*key] = Some(*row));
        let ops = write.evaluate(request.id, &rows, ahead.permitted);
        if ops.is_empty() || write.lease().is_some_and(|lease| ahead.leases[lease].is_none()) {
            return self.push(cluster, Item::Unchanged(request));
        }
        let groups = ahead.owners_of(write.keys);
        if sets_of(groups).len() > 1 {
            cluster.probe.count(Event::CrossSetWrite);
        }
        self.push(cluster, Item::Txn(request, ops));
        for (lease, group) in
            write.lease().into_iter().flat_map(|lease| groups.iter().map(move |group| (lease, group)))
        {
            // The home leader finds attachments in its own set without an opening.
            let is_optional = SET_OF[group] == 0 || cluster.probe.has(Bug::OpeningLeftOut);
            if !is_optional || cluster.probe.chance(40) {
                self.push(cluster, Item::Open(lease, group));
            }
        }
    }

    fn decide_revoke(&mut self, cluster: &mut Cluster, at: usize, lease: Lease, rows: &Rows) {
        let txn = &self.across[at];
        let attached: Set =
            rows.iter().filter(|(_, row)| row.lease == Some(lease)).map(|(key, _)| *key).collect();
        let has_key = !(attached - txn.keys).is_empty() && !cluster.probe.has(Bug::UnlockedKeyIgnored);
        let has_group = !(self.ahead.open(lease) - txn.lease_groups()).is_empty()
            && !cluster.probe.has(Bug::FurtherGroupIgnored);
        if has_key || has_group {
            cluster.probe.count(if has_group { Event::FurtherGroup } else { Event::FurtherPhase });
            let mut txn = self.across.remove(at);
            txn.keys = txn.keys | attached;
            // Queue it first, since the waiting transactions may be blocked by its locks.
            return self.across.insert(0, txn);
        }
        let request = self.end(cluster, at);
        if self.ahead.leases[lease].is_some() {
            cluster.probe.count(Event::Revoke);
            let ops: Vec<_> = attached.iter().map(|key| (key, None)).collect();
            self.push(
                cluster,
                if ops.is_empty() { Item::Unchanged(request) } else { Item::Txn(request, ops) },
            );
            self.push(cluster, Item::Revoke(lease));
        }
    }

    /// Moves keys within a set. The server fetches no rows for that, so it opens every lease that the keys
    /// may have.
    fn move_within(&mut self, cluster: &mut Cluster, at: usize, keys: Set, group: Group) {
        cluster.probe.count(Event::MoveWithinSet);
        self.end(cluster, at);
        if !cluster.probe.has(Bug::MoveWithinSetOpensNothing) {
            self.leases_open_at(keys).iter().for_each(|lease| self.push(cluster, Item::Open(lease, group)));
        }
        self.push(cluster, Item::Assign { keys, group, transfer: None });
    }

    fn assign(&mut self, cluster: &Cluster, at: usize, rows: &Rows, index: Index) {
        let Command::Move(keys, group) = self.end(cluster, at).command else {
            unreachable!("only slices send rows")
        };
        let leases = match cluster.probe.has(Bug::SliceOpensLikeSource) {
            true => self.leases_open_at(keys),
            false => rows.iter().filter_map(|(_, row)| row.lease).collect(),
        };
        leases.iter().for_each(|lease| self.push(cluster, Item::Open(lease, group)));
        let ahead = &self.ahead;
        let from = sets_of(ahead.owners_of(keys)).first().expect("a slice has keys");
        let live = rows.iter().map(|(key, _)| *key).collect();
        let moved =
            Move { number: ahead.epoch, revision: ahead.revision, keys, live, from, to: SET_OF[group] };
        self.push(cluster, Item::Assign { keys, group, transfer: Some((moved, index)) });
    }

    /// The leases that are open for an owner of `keys`.
    fn leases_open_at(&self, keys: Set) -> Set {
        let ahead = &self.ahead;
        (0..LEASES).filter(|lease| ahead.open(*lease).meets(ahead.owners_of(keys))).collect()
    }
}
