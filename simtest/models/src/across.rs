//! Cross-group transactions: writes, moves, permission changes and revokes. They live in the home leader's
//! memory.
//!
//! A transaction starts once no earlier one concerns its keys or its lease. It requests a lock from each
//! owner until a cut has passed that lock. Then one batch decides it and has all its effects. A write may
//! also open its lease for the owners of its keys.
//!
//! A revoke locks the keys that are attached, and the lease in each group that it is open for. Until those
//! locks stand, the groups may attach more keys. If they did, a second phase locks all attached keys under a
//! new number, while the first locks stay.
//!
//! PROMISES: a revoke waits for no other and needs at most two phases, and a retired group is asked for no
//! lock.

use crate::entry::{Group, HOME, Item, LEASES, Lease, Lock, Order};
use crate::home::{HomeEvaluator, Turn};
use crate::planted::Bug;
use crate::probe::Probe;
use crate::request::{Command, Request, attached};
use crate::set::Set;
use crate::tally::Event;

pub(crate) struct Transaction {
    request: Request,
    /// The keys that the current phase locks.
    keys: Set,
    /// The current phase has not started.
    is_waiting: bool,
    /// The transaction number of each phase that has started.
    numbers: Vec<u32>,
    /// The locks of the current phase; empty while it waits.
    pub(crate) locks: Vec<Lock>,
    is_requested: bool,
    /// The leases' open groups when the request arrived. Used only by [`Bug::OpenGroupsAtArrival`].
    leases_at_arrival: [Option<Set>; LEASES],
}

impl Transaction {
    pub(crate) fn revokes(&self) -> Option<Lease> {
        if let Command::Revoke(lease) = self.request.command { Some(lease) } else { None }
    }

    pub(crate) fn moves_to(&self) -> Option<Group> {
        if let Command::Move(_, to) = self.request.command { Some(to) } else { None }
    }

    fn attaches(&self) -> Option<Lease> {
        if let Command::Write(write) = self.request.command { write.lease() } else { None }
    }

    fn conflicts_with(&self, other: &Transaction, probe: &Probe) -> bool {
        // Two revokes may lock the same keys, since each deletes only those of its own lease. Otherwise a
        // stuck revoke would hold up the other.
        let shares =
            self.revokes().is_some() && other.revokes().is_some() && !probe.has(Bug::RevokesExcludeEachOther);
        let excludes =
            |a: &Transaction, b: &Transaction| a.revokes().is_some() && a.revokes() == b.attaches();
        self.keys.meets(other.keys) && !shares && !probe.has(Bug::TransactionsOverlap)
            || (excludes(self, other) || excludes(other, self)) && !probe.has(Bug::OpenedDuringRevoke)
    }
}

impl HomeEvaluator {
    /// The leases whose revoke runs or waits.
    pub(crate) fn revoking(&self) -> Set {
        self.across.iter().filter_map(Transaction::revokes).collect()
    }

    /// The locks that running transactions have or need.
    pub(crate) fn locks(&self) -> impl Iterator<Item = &Lock> {
        self.across.iter().flat_map(|txn| &txn.locks)
    }
}

impl Turn<'_> {
    pub(crate) fn queue(&mut self, request: Request, keys: Set) {
        self.home.across.push(Transaction {
            request,
            keys,
            is_waiting: true,
            numbers: Vec::new(),
            locks: Vec::new(),
            is_requested: false,
            leases_at_arrival: self.home.ahead.leases,
        });
    }

    /// Starts every phase that need not wait.
    pub(crate) fn start_waiting(&mut self) {
        for at in 0..self.home.across.len() {
            let (across, probe) = (&self.home.across, &*self.probe);
            let blocks = |other: usize| {
                (other < at || !across[other].is_waiting) && across[at].conflicts_with(&across[other], probe)
            };
            if across[at].is_waiting && !(0..across.len()).any(blocks) {
                self.start(at);
            }
        }
        let across = &self.home.across;
        let is_held_up =
            across.iter().all(|txn| txn.revokes().is_some()) && across.iter().any(|txn| txn.is_waiting);
        self.probe.require(!is_held_up, format_args!("leases: a revoke waits for another"));
    }

    /// The locks to request now: those that do not stand yet.
    pub(crate) fn lock_requests(&mut self) -> Vec<Lock> {
        let mut requests = Vec::new();
        for txn in &mut self.home.across {
            if !txn.is_requested || self.probe.chance(20) && !self.probe.has(Bug::LockRequestedOnce) {
                requests.extend(txn.locks.iter().filter(|lock| !self.applied.standing.contains(lock)));
                txn.is_requested = true;
            }
        }
        let is_retired = requests.iter().any(|lock: &Lock| self.home.ahead.retired.has(lock.group));
        self.probe.require(!is_retired, format_args!("retiring: a transaction waits for a retired group"));
        requests
    }

    /// Decides each transaction whose locks all stand, or gives it a second phase.
    pub(crate) fn decide_locked(&mut self) {
        while let Some(at) = self.home.across.iter().position(|txn| self.is_locked(txn)) {
            let txn = &self.home.across[at];
            let keys = txn.revokes().map_or(Set::EMPTY, |lease| attached(&self.rows(), lease));
            if (keys - txn.keys).is_empty() || self.probe.has(Bug::OnePhase) {
                let request = self.end(at);
                self.execute(request);
                continue;
            }
            let mut txn = self.home.across.remove(at);
            self.probe.require(txn.numbers.len() == 1, format_args!("leases: a revoke needs a third phase"));
            self.probe.count(Event::SecondPhase);
            (txn.keys, txn.is_waiting, txn.locks) = (keys, true, Vec::new());
            // Queue it first, since waiting transactions may attach more keys to its lease.
            let at = if self.probe.has(Bug::SecondPhaseQueues) { self.home.across.len() } else { 0 };
            self.home.across.insert(at, txn);
        }
    }

    /// Ends a transaction without effects, as after its deadline.
    pub(crate) fn time_out(&mut self, at: usize) {
        self.probe.count(Event::TimedOut);
        self.end(at);
    }

    fn start(&mut self, at: usize) {
        let HomeEvaluator { ahead, across, next, .. } = &mut *self.home;
        let txn = &mut across[at];
        let (keys, lease) = (txn.keys, txn.revokes());
        let leases =
            if self.probe.has(Bug::OpenGroupsAtArrival) { txn.leases_at_arrival } else { ahead.leases };
        let open = lease.and_then(|lease| leases[lease]).unwrap_or_default();
        let to_lock = match txn.revokes() {
            Some(_) if self.probe.has(Bug::AttachedNotLocked) => Set::EMPTY,
            _ => keys,
        };
        let id = Order { seq: *next, ..ahead.applied[HOME].order };
        for group in ((ahead.owners_of(to_lock) | open) - Set::of(HOME)).iter() {
            let (keys, lease) = (to_lock & ahead.keys_of(group), lease.filter(|_| open.has(group)));
            txn.locks.push(Lock { group, txn: id, keys, lease });
        }
        txn.numbers.push(*next);
        (txn.is_waiting, txn.is_requested) = (false, false);
        *next += 1;
    }

    fn is_locked(&self, txn: &Transaction) -> bool {
        let is_committed = |lock: &Lock| {
            let log = &self.logs[lock.group];
            let mut items = log.entries[..=log.commit].iter().rev().take(8).flat_map(|entry| &entry.items);
            items.any(|item| matches!(item, Item::Lock(logged) if logged == lock))
        };
        let stands = |lock| {
            self.applied.standing.contains(lock) || self.probe.has(Bug::DecideBeforeCut) && is_committed(lock)
        };
        !txn.is_waiting && txn.locks.iter().all(stands)
    }

    /// Removes a transaction, and marks the numbers of all its phases as decided. Returns its request.
    fn end(&mut self, at: usize) -> Request {
        let txn = self.home.across.remove(at);
        let oldest = |txn: &Transaction| match self.probe.has(Bug::FirstPhaseNotLive) {
            true => txn.numbers.last().copied().filter(|_| !txn.is_waiting),
            false => txn.numbers.first().copied(),
        };
        let live = self.home.across.iter().filter_map(oldest).min().unwrap_or(self.home.next);
        let skipped = usize::from(txn.numbers.len() > 1 && self.probe.has(Bug::FirstPhaseNotDecided));
        for number in txn.numbers.into_iter().skip(skipped) {
            self.push(Item::Decide { number, live });
        }
        txn.request
    }

    fn execute(&mut self, request: Request) {
        match request.command {
            Command::Write(write) => {
                self.probe.count(Event::CrossGroupWrite);
                self.write(request, &write);
                let ahead = &self.home.ahead;
                let exists =
                    |lease: &Lease| ahead.leases[*lease].is_some() || self.probe.has(Bug::OpensRevokedLease);
                let kept = || {
                    self.rows()[write.keys.first()?]?.lease.filter(|_| self.probe.has(Bug::KeptLeaseOpened))
                };
                let Some(lease) = write.lease().or_else(kept).filter(exists) else { return };
                for group in (ahead.owners_of(write.keys) - ahead.open(lease) - Set::of(HOME)).iter() {
                    // Opening a lease is an optimization that the server sometimes skips, so no promise may
                    // depend on it.
                    if self.probe.chance(85) {
                        self.probe.count(Event::LeaseOpened);
                        self.push(Item::Open(lease, group));
                    }
                }
            }
            Command::Revoke(lease) => {
                self.probe.count(Event::CrossGroupRevoke);
                self.revoke(request, lease);
            }
            Command::Move(keys, to) => self.assign(keys, to),
            Command::Permit(keys) => {
                self.probe.count(Event::PermissionChange);
                self.push(Item::Permit(keys));
            }
            other => unreachable!("{other:?} takes no locks"),
        }
    }
}
