//! Coordinates cross-group transactions, and other commands that touch keys outside the home group.
//!
//! 1. A transaction starts once no earlier one conflicts with it (see `claims`).
//! 2. Each group that owns some of them is sent a lock request, which is retried until the lock is in that
//!    group's log.
//! 3. Once a cut (the home log record that assigns revisions to a group's entries) covers the lock, all
//!    earlier writes of these keys are applied here, and no later one can follow.
//! 4. When that holds in all groups, the command is evaluated like any other, with the current values of the
//!    home group's keys. Its batch ends the transaction and its locks, and has all its effects under one
//!    revision (see `decide`). Locks on contended keys stay a little longer (see `kept_locks`).
//!
//! All this is in the memory of the home leader. If it loses leadership, the transaction has no effect, and
//! the next leader's first batch (its fence) releases the locks. A group that does not lock in time also ends
//! the transaction without effect.
//!
//! A write that cannot start in time is SHED: it is rejected without effect, and its router retries it. One
//! whose client no longer waits is dropped, at the latest before it would be evaluated.
//!
//! A write that must wait for a large deletion is WITHDRAWN: it ends without effect, and starts again
//! afterwards. So its other keys are not locked meanwhile.
//!
//! With several sets, a transaction that needs an unresponsive group is withdrawn too. Its request is parked
//! until the group responds or its deadline passes (see `remote::outages`). A parked request holds no lock and
//! claims no key, so nothing waits behind it. The members that receive requests from clients limit how many
//! can be parked.
//!
//! The revocation of a lease with keys in other groups is such a transaction (see `revocation`). Requests
//! that would attach or detach a key of that lease in the home group wait for the revocation.
//!
//! A range moves to another group in the same way, so that no write hits it meanwhile. Changes of users also
//! take locks: the leaders of other groups check permissions against their applied state, and could otherwise
//! accept a forbidden write for a moment longer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::batch::{Change, Op};
use engine::log::GroupId;
use engine::{KeyRange, Preloaded};
use sorted::VecMap;
use tokio::time::Instant;

use super::Layout;
use super::claims::{Claims, Shape};
use super::kept_locks::KeptLocks;
use super::transaction::{Supply, Transaction};
use crate::eval::Touched;
use crate::state::{Note, Order};
use crate::types::auth::Caller;
use crate::types::request::RangeChange;
use crate::types::{Command, Error, HOME, Lock, Reply, TxnId};

/// Pause before a lock is requested again.
const LOCK_RETRY: Duration = Duration::from_millis(50);
/// Extra time before the revocation of an expired lease times out. No client waits for that revocation, and
/// on slow disks a retry would time out again.
const EXPIRY_EXTENSION: Duration = Duration::from_secs(60);

/// Coordinates the cross-group transactions: running, waiting and parked.
#[derive(Default)]
pub(crate) struct Coordinator {
    /// The fence under which locks are taken.
    fence: Order,
    /// The number to assign to the next transaction that starts.
    next: u64,
    running: BTreeMap<u64, Transaction>,
    /// The waiting transactions, in order of arrival.
    waiting: Vec<Transaction>,
    /// Whether `waiting` has new transactions. They are started together after the turn, because each start
    /// scans all transactions.
    has_arrivals: bool,
    /// The transaction numbers under which unfinished transactions took locks in earlier phases.
    earlier_phases: BTreeSet<u64>,
    /// The running revocations that wait for the end of a large deletion, and the deletion's own transaction.
    deferred: BTreeSet<u64>,
    kept: KeptLocks,
    /// Leases that are being revoked.
    revoking: BTreeSet<i64>,
    retry_at: Option<Instant>,
    silent: BTreeSet<GroupId>,
    /// The parked transactions, in order of arrival.
    parked: Vec<Parked>,
    /// Whether transactions may have to be withdrawn, or parked requests released.
    has_stalls: bool,
}

/// The follow-up actions for a transaction that has ended.
#[must_use]
pub(crate) struct Ended {
    /// The notes that release the transaction's locks.
    pub(crate) notes: Vec<Note>,
    /// The lease that the transaction was to revoke, for the lessor.
    pub(crate) revokes: Option<i64>,
    /// Whether the transaction was to move a slice, for the mover.
    pub(crate) is_slice: bool,
}

/// The action for a request that is unparked.
pub(crate) enum Release {
    Retry(Command, Reply),
    /// Reject the request, because this group is still unresponsive.
    Reject(GroupId, Reply),
}

/// A request that was withdrawn without effect, and waits for an unresponsive group.
struct Parked {
    command: Command,
    reply: Reply,
    group: GroupId,
    deadline: Instant,
}

impl Coordinator {
    /// Switches to a new fence, which releases all locks and invalidates the data fetched under them.
    pub(crate) fn fence(&mut self, fence: Order) {
        self.fence = fence;
        self.resume();
        self.kept.invalidate();
        self.running.values_mut().for_each(|running| running.supply = Supply::Nothing);
    }

    /// Queues a transaction: a write, or a command that must lock `keys`.
    pub(crate) fn submit(
        &mut self,
        caller: Caller,
        command: Command,
        keys: Vec<KeyRange>,
        reply: Option<Reply>,
        deadline: Instant,
    ) {
        let (keys, leases) = match &command {
            Command::Write(write) => {
                let touched = Touched::by(write);
                (touched.keys, touched.leases)
            }
            Command::LeaseRevoke(id) => {
                self.revoking.insert(*id);
                (keys, vec![*id])
            }
            _ => (keys, Vec::new()),
        };
        let sharing = command.as_write();
        let (written, shape) =
            (sharing.map(Touched::written_by), sharing.map_or(Shape::Exclusive, Shape::of));
        self.waiting.push(Transaction {
            caller,
            command,
            reply,
            keys,
            written,
            shape,
            overlaps: false,
            read_at: None,
            leases,
            locks: VecMap::new(),
            earlier_phases: Vec::new(),
            lease_locks: BTreeSet::new(),
            retry_at: None,
            supply: Supply::Nothing,
            preloaded: None,
            deadline,
        });
        self.has_arrivals = true;
    }

    /// Starts every waiting transaction that conflicts with no earlier one.
    pub(crate) fn start_waiting(&mut self, layout: &Layout, now: Instant) {
        self.has_arrivals = false;
        if self.waiting.is_empty() {
            return;
        }
        let overlapping = if layout.sets.is_divided() { Shape::Points } else { Shape::RangeReads };
        self.waiting.iter_mut().for_each(|txn| txn.overlaps = txn.shape <= overlapping);
        let may_conflict = !self.running.values().chain(&self.waiting).all(|txn| txn.overlaps);
        let mut claims = Claims::default();
        self.running.values().filter(|_| may_conflict).for_each(|running| claims.add(running));
        for mut next in std::mem::take(&mut self.waiting) {
            if self.first_silent(next.needed(layout)).is_some() {
                self.has_stalls = true;
                self.waiting.push(next);
                continue;
            }
            if claims.conflict_with(&next) {
                claims.add_waiting(&next);
                self.waiting.push(next);
                continue;
            }
            if may_conflict {
                claims.add(&next);
            }
            // A lease's lock covers its keys.
            let lists_keys = !next.is_large_revocation();
            for (keys, group) in layout.parts_to_lock(&next.keys, next.revokes()) {
                next.locks.entry(group).or_default().extend(lists_keys.then_some(keys));
            }
            next.lease_locks =
                next.revokes().into_iter().flat_map(|lease| layout.open_leases.groups(lease)).collect();
            for group in &next.lease_locks {
                next.locks.entry(*group).or_default();
            }
            self.running.insert(self.next, next);
            self.next += 1;
            self.retry_locks(now);
        }
    }

    /// Removes the waiting writes that are abandoned, or whose deadline is not after `deadline`. Returns
    /// their replies.
    pub(crate) fn shed(&mut self, deadline: Instant) -> Vec<Reply> {
        let is_shed = |txn: &mut Transaction| {
            let is_client_write = txn.command.as_write().is_some() && txn.reply.is_some();
            txn.is_abandoned() || is_client_write && txn.deadline <= deadline
        };
        let replies = Vec::from_iter(self.waiting.extract_if(.., is_shed).filter_map(|txn| txn.reply));
        // Others may have waited for their claims.
        self.has_arrivals |= !replies.is_empty();
        replies
    }

    /// Makes the check for missing locks due immediately.
    pub(crate) fn retry_locks(&mut self, now: Instant) {
        self.retry_at = Some(now);
    }

    /// The locks to request, each with its group and the lease that it includes.
    pub(crate) fn lock_requests(
        &mut self,
        is_held: impl Fn(GroupId, TxnId) -> bool,
        now: Instant,
    ) -> Vec<(GroupId, Lock, Option<i64>)> {
        let mut requests = Vec::new();
        let (first, mut retry_at) = (self.txn_id(0), None);
        for (&number, running) in &mut self.running {
            let txn = TxnId { number, ..first };
            if running.missing_lock(txn, &is_held).is_none() {
                continue;
            }
            if running.retry_at.is_none_or(|at| at <= now) {
                running.retry_at = Some(now + LOCK_RETRY);
                for (group, keys) in running.locks.iter().filter(|(group, _)| !is_held(**group, txn)) {
                    // A group recognizes a revocation by its lease: see `group::lock_queue`.
                    requests.push((*group, Lock { txn, keys: keys.clone() }, running.revokes()));
                }
            }
            retry_at = retry_at.into_iter().chain(running.retry_at).min();
        }
        self.retry_at = retry_at;
        requests
    }

    /// The transactions that hold all their locks or are past their deadline, each with whether it is to
    /// be evaluated.
    pub(crate) fn decidable(
        &self,
        is_held: impl Fn(GroupId, TxnId) -> bool,
        now: Instant,
    ) -> Vec<(u64, bool)> {
        let due = |(number, running): (&u64, &Transaction)| {
            if let Some(until) = self.kept.until(*number) {
                return (until <= now).then_some((*number, false));
            }
            let is_locked = !matches!(running.supply, Supply::Awaited)
                && running.missing_lock(self.txn_id(*number), &is_held).is_none();
            let is_expiry = running.revokes().is_some() && running.reply.is_none();
            let deadline = if is_expiry { running.deadline + EXPIRY_EXTENSION } else { running.deadline };
            (is_locked || deadline <= now).then_some((*number, is_locked))
        };
        self.running.iter().filter(|(number, _)| !self.deferred.contains(number)).filter_map(due).collect()
    }

    /// Keeps the locks of a write that has lost a conflict. Returns `false` if the transaction must end instead.
    pub(crate) fn keep_locks(&mut self, number: u64, now: Instant) -> bool {
        let txn = &self.running[&number];
        txn.shape == Shape::Points && self.kept.keep(number, txn, now)
    }

    /// The first time after `now` at which kept locks must be released.
    pub(crate) fn release_at(&self, now: Instant) -> Option<Instant> {
        self.kept.release_at(now)
    }

    /// Whether `command` is a write that needs no locks besides the kept ones. With several sets it never is,
    /// since its rows would have to be fetched.
    pub(crate) fn has_locks_for(&self, command: &Command, layout: &Layout) -> bool {
        let Some(write) = command.as_write() else { return false };
        if self.kept.count() == 0 || layout.sets.is_divided() || Shape::of(write) != Shape::Points {
            return false;
        }
        let Touched { keys, leases, .. } = Touched::by(write);
        let needs_lock = |key: &&KeyRange| layout.ranges.owner(&key.start) != HOME;
        leases.is_empty()
            && keys.iter().filter(needs_lock).all(|key| self.kept.may_read(&key.start))
            && Touched::written_by(write).iter().filter(needs_lock).all(|key| self.kept.may_write(&key.start))
    }

    /// Keeps a running transaction from being decided until [`Coordinator::resume`].
    pub(crate) fn defer(&mut self, number: u64) {
        self.deferred.insert(number);
    }

    pub(crate) fn resume(&mut self) {
        self.deferred.clear();
    }

    /// Records the revision of a transaction's fetched view.
    pub(crate) fn set_read_at(&mut self, number: u64, revision: i64) {
        self.running.get_mut(&number).expect("it runs").read_at = Some(revision);
    }

    /// The lowest revision of a running transaction's fetched view.
    pub(crate) fn oldest_read(&self) -> Option<i64> {
        self.running.values().filter_map(|txn| txn.read_at).min()
    }

    /// Stores a transaction's fetched data, unless the transaction has timed out meanwhile.
    pub(crate) fn set_supply(&mut self, number: u64, supply: Supply) {
        if let Some(running) = self.running.get_mut(&number) {
            running.supply = supply;
        }
    }

    /// Stores a transaction's preloaded reads, unless the transaction has timed out meanwhile.
    pub(crate) fn set_preloaded(&mut self, number: u64, preloaded: Preloaded) {
        if let Some(running) = self.running.get_mut(&number) {
            running.preloaded = Some(preloaded);
        }
    }

    pub(crate) fn take_preloaded(&mut self, number: u64) -> Option<Preloaded> {
        self.running.get_mut(&number).expect("it runs").preloaded.take()
    }

    pub(crate) fn take_supply(&mut self, number: u64) -> Supply {
        std::mem::take(&mut self.running.get_mut(&number).expect("it runs").supply)
    }

    pub(crate) fn take_reply(&mut self, number: u64) -> Option<Reply> {
        self.running.get_mut(&number).expect("it runs").reply.take()
    }

    /// Fails the running slice transaction with `error`. The transaction must have been submitted without
    /// keys, which guarantees that it is running rather than waiting on a conflict.
    pub(crate) fn fail_slice(&mut self, error: Error) {
        let slice = self.running.values_mut().find(|txn| txn.is_slice());
        slice.expect("nothing conflicts with it").supply = Supply::Failed(error);
    }

    /// Requeues a running transaction to lock `keys` in a further phase, ahead of all waiting transactions.
    /// It keeps its existing locks until it ends.
    pub(crate) fn start_next_phase(&mut self, number: u64, keys: Vec<KeyRange>) {
        let mut running = self.running.remove(&number).expect("it runs");
        running.earlier_phases.push(number);
        self.earlier_phases.insert(number);
        self.waiting.insert(
            0,
            Transaction { keys, locks: VecMap::new(), retry_at: None, supply: Supply::Nothing, ..running },
        );
    }

    pub(crate) fn end(&mut self, number: u64) -> Ended {
        let ended = self.running.remove(&number).expect("it runs");
        self.end_phases(&ended, Some(number))
    }

    pub(crate) fn set_silent(&mut self, silent: BTreeSet<GroupId>) {
        self.has_stalls |= silent != self.silent;
        self.silent = silent;
    }

    /// Schedules a check for stalls if any group is unresponsive.
    pub(crate) fn tick(&mut self) {
        self.has_stalls |= !self.silent.is_empty();
    }

    /// Withdraws the transactions that need a silent group.
    pub(crate) fn withdraw_stalled(&mut self, layout: &Layout) -> Vec<Ended> {
        let mut ended = Vec::new();
        let stalled =
            |(number, txn): (&u64, &Transaction)| Some((*number, self.first_silent(txn.needed(layout))?));
        for (number, group) in Vec::from_iter(self.running.iter().filter_map(stalled)) {
            let txn = self.running.remove(&number).expect("it runs");
            ended.push(self.withdraw(txn, Some(number), group));
        }
        for txn in std::mem::take(&mut self.waiting) {
            let silent = self.first_silent(txn.needed(layout));
            match silent {
                Some(group) => ended.push(self.withdraw(txn, None, group)),
                None => self.waiting.push(txn),
            }
        }
        ended
    }

    /// Removes and returns the parked requests that need not wait any longer.
    pub(crate) fn release(&mut self, now: Instant) -> Vec<Release> {
        self.has_stalls = false;
        let is_silent = |parked: &Parked| self.silent.contains(&parked.group);
        self.parked
            .extract_if(.., |parked| {
                !is_silent(parked) || parked.deadline <= now || parked.reply.is_abandoned()
            })
            .map(|parked| {
                if is_silent(&parked) {
                    Release::Reject(parked.group, parked.reply)
                } else {
                    Release::Retry(parked.command, parked.reply)
                }
            })
            .collect()
    }

    /// The first unresponsive group in `needed`, if any. In the usual case that all groups respond, `needed`
    /// is not iterated.
    pub(crate) fn first_silent(&self, needed: impl IntoIterator<Item = GroupId>) -> Option<GroupId> {
        if self.silent.is_empty() {
            return None;
        }
        needed.into_iter().find(|group| self.silent.contains(group))
    }

    /// The groups needed by running transactions whose deadline `is_near`. May contain duplicates.
    pub(crate) fn suspects(
        &self,
        layout: &Layout,
        is_near: impl Fn(Instant) -> bool,
    ) -> impl Iterator<Item = GroupId> {
        self.running.values().filter(move |txn| is_near(txn.deadline)).flat_map(move |txn| txn.needed(layout))
    }

    /// Whether a change must wait for the revocation of a lease.
    pub(crate) fn blocks(&self, op: &Op) -> bool {
        !self.revoking.is_empty()
            && (self.revoking.contains(&op.old_lease)
                || matches!(op.change, Change::Put { lease, .. } if self.revoking.contains(&lease)))
    }

    pub(crate) fn is_revoking(&self, lease: i64) -> bool {
        self.revoking.contains(&lease)
    }

    /// Whether any running or waiting transaction locks keys or a lease in `group`, or moves a range to
    /// `group`.
    pub(crate) fn needs(&self, group: GroupId) -> bool {
        self.running.values().chain(&self.waiting).any(|txn| {
            txn.locks.contains_key(&group)
                || matches!(txn.command, Command::Range(RangeChange::Move { to, .. }) if to == group)
        })
    }

    /// Whether the range with `key` is about to move.
    pub(crate) fn moves(&self, key: &[u8]) -> bool {
        self.running.values().chain(&self.waiting).any(|txn| {
            matches!(txn.command, Command::Range(_)) && txn.keys.iter().any(|keys| keys.contains(key))
        })
    }

    /// When locks are to be requested again; `None` if none is missing.
    pub(crate) fn retry_at(&self) -> Option<Instant> {
        self.retry_at
    }

    /// Number of cross-group transactions that have started, and have not released their locks.
    pub(crate) fn running(&self) -> usize {
        self.running.len()
    }

    /// Number of running transactions that have not responded yet.
    pub(crate) fn undecided(&self) -> usize {
        self.running.len() - self.kept.count()
    }

    /// The running transaction with this number, if any.
    pub(crate) fn get(&self, number: u64) -> Option<&Transaction> {
        self.running.get(&number)
    }

    pub(crate) fn has_arrivals(&self) -> bool {
        self.has_arrivals
    }

    pub(crate) fn has_stalls(&self) -> bool {
        self.has_stalls
    }

    pub(crate) fn txn_id(&self, number: u64) -> TxnId {
        TxnId { term: self.fence.term, generation: self.fence.generation, number }
    }

    /// Ends a stalled transaction, and parks its request. A slice, an expiry or a retirement has no reply,
    /// and restarts by itself.
    fn withdraw(&mut self, txn: Transaction, number: Option<u64>, group: GroupId) -> Ended {
        let ended = self.end_phases(&txn, number);
        let command = match txn.command {
            Command::Write(write) => Command::Across(write),
            command => command,
        };
        if let Some(reply) = txn.reply {
            let command = command.by(txn.caller);
            self.parked.push(Parked { command, reply, group, deadline: txn.deadline });
        }
        ended
    }

    /// Ends all phases of a transaction. `number` is that of its current phase, if that has started.
    fn end_phases(&mut self, txn: &Transaction, number: Option<u64>) -> Ended {
        let mut notes = Vec::new();
        for &number in txn.earlier_phases.iter().chain(&number) {
            self.earlier_phases.remove(&number);
            self.kept.remove(number);
            let oldest = self.running.keys().next().into_iter().chain(self.earlier_phases.first()).min();
            notes.push(Note::Decide { number, live: oldest.copied().unwrap_or(self.next) });
        }
        if let Some(id) = txn.revokes() {
            self.revoking.remove(&id);
        }
        Ended { notes, revokes: txn.revokes(), is_slice: txn.is_slice() }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::Receiver;

    use super::*;
    use crate::types::request::{Compare, CompareResult, CompareTarget, DeleteRange, Put, Txn, TxnOp};
    use crate::types::{Settled, Write};

    const TIMEOUT: Duration = Duration::from_secs(5);

    /// No transaction yet. Group 1 owns all keys.
    fn idle() -> (Coordinator, Layout, Instant) {
        let mut layout = Layout::default();
        layout.ranges.assign(&KeyRange::all(), 1);
        (Coordinator::default(), layout, Instant::now())
    }

    /// Compares `guard`, and deletes from `key` to `range_end`.
    fn guarded_delete(guard: &'static str, key: &'static str, range_end: String) -> Command {
        let (result, target) = (CompareResult::Equal, CompareTarget::Version(1));
        let compare = vec![Compare { key: guard.into(), range_end: "".into(), result, target }];
        let delete = DeleteRange { key: key.into(), range_end: range_end.into(), prev_kv: false };
        let success = vec![TxnOp::DeleteRange(delete)];
        Command::Write(Write::Txn(Txn { compare, success, failure: Vec::new() }))
    }

    /// Two transactions on all keys, which group 1 owns.
    fn two_conflicting(reply: Option<Reply>) -> (Coordinator, Layout, Instant) {
        let (mut across, layout, now) = idle();
        for reply in [reply, None] {
            across.submit(Caller::Member, Command::Mark, vec![KeyRange::all()], reply, now + TIMEOUT);
        }
        across.start_waiting(&layout, now);
        (across, layout, now)
    }

    #[test]
    fn conflicting_transactions_lock_and_end_in_turn() {
        let (mut across, layout, now) = two_conflicting(None);
        assert!(matches!(across.lock_requests(|_, _| false, now)[..], [(1, _, None)]));
        assert!(across.lock_requests(|_, _| false, now + LOCK_RETRY / 2).is_empty(), "just requested");
        assert_eq!(across.retry_at(), Some(now + LOCK_RETRY));
        assert!(across.decidable(|_, _| false, now).is_empty());
        assert_eq!(across.decidable(|_, _| true, now), [(0, true)]);
        assert!(matches!(across.end(0).notes[..], [Note::Decide { number: 0, live: 1 }]));
        across.start_waiting(&layout, now);
        assert_eq!(across.decidable(|_, _| false, now + TIMEOUT), [(1, false)], "overdue");
    }

    /// Starts transactions that each compare the first key, and delete the second as a range.
    fn guarded(keys: &[[&'static str; 2]]) -> (Coordinator, Layout, Vec<Receiver<Settled>>) {
        let (mut across, layout, now) = (Coordinator::default(), Layout::default(), Instant::now());
        let submit = |&[guard, key]: &[&'static str; 2]| {
            let write = guarded_delete(guard, key, format!("{key}0"));
            let (reply, response) = Reply::channel(0);
            across.submit(Caller::Member, write, Vec::new(), Some(reply), now + TIMEOUT);
            response
        };
        let responses = keys.iter().map(submit).collect();
        across.start_waiting(&layout, now);
        (across, layout, responses)
    }

    #[test]
    fn range_deletions_share_only_the_keys_that_they_read() {
        for (keys, running, why) in [
            (&[["g", "a"], ["g", "b"]][..], 2, "both read g"),
            (&[["g", "a"], ["h", "a"]], 1, "both write a"),
            (&[["g", "a"], ["a", "b"]], 1, "a reader after a writer"),
            (&[["g", "a"], ["h", "g"], ["g", "b"]], 1, "a reader behind a writer that waits"),
        ] {
            assert_eq!(guarded(keys).0.running(), running, "{why}");
        }
    }

    #[test]
    fn a_waiting_write_is_shed_once_it_is_abandoned_or_late() {
        let (mut across, layout, mut responses) = guarded(&[["g", "a"], ["h", "g"], ["g", "b"], ["h", "a"]]);
        let now = Instant::now();
        assert!(across.shed(now).is_empty());
        drop(responses.remove(1));
        assert!(across.shed(now).len() == 1 && across.has_arrivals());
        across.start_waiting(&layout, now);
        assert_eq!((across.shed(now + TIMEOUT).len(), across.running()), (1, 2));
    }

    #[test]
    fn a_large_revocation_locks_only_its_lease_and_excludes_moves() {
        let (mut across, layout, now) = idle();
        let moving = Command::Range(RangeChange::Move { key: "a".into(), to: 2 });
        for command in [Command::LeaseRevoke(7), moving] {
            across.submit(Caller::Member, command, vec![KeyRange::all()], None, now + TIMEOUT);
        }
        across.start_waiting(&layout, now);
        let requests = across.lock_requests(|_, _| false, now);
        assert!(matches!(&requests[..], [(1, lock, Some(7))] if lock.keys.is_empty()), "{requests:?}");
        let delete = DeleteRange { key: "a".into(), range_end: "".into(), prev_kv: false };
        let write = Command::Write(Write::DeleteRange(delete));
        across.submit(Caller::Member, write, Vec::new(), None, now + TIMEOUT);
        across.start_waiting(&layout, now);
        assert_eq!(across.running(), 2, "a write overtakes the move");
    }

    #[test]
    fn a_large_revocation_waits_for_a_move() {
        let (mut across, layout, now) = idle();
        start(&mut across, &layout, vec![Command::Range(RangeChange::Move { key: "a".into(), to: 2 })]);
        across.submit(Caller::Member, Command::LeaseRevoke(7), vec![KeyRange::all()], None, now + TIMEOUT);
        across.start_waiting(&layout, now);
        assert_eq!(across.running(), 1);
    }

    #[test]
    fn kept_locks_serve_the_writes_within_their_claims_until_they_expire() {
        let write = |guard, key| guarded_delete(guard, key, String::new());
        let (mut across, mut layout, now) = idle();
        layout.ranges.assign(&KeyRange::single(b"home"), HOME);
        across.submit(Caller::Member, write("g", "a"), Vec::new(), None, now + TIMEOUT);
        across.start_waiting(&layout, now);
        assert!(!across.has_locks_for(&write("g", "a"), &layout));
        assert!(across.keep_locks(0, now) && across.undecided() == 0);
        for (guard, key, want, why) in [
            ("g", "a", true, "the retry"),
            ("a", "home", true, "the home group needs no lock"),
            ("b", "a", false, "it reads an unlocked key"),
            ("a", "g", false, "other transactions may share the claim on g"),
        ] {
            assert_eq!(across.has_locks_for(&write(guard, key), &layout), want, "{why}");
        }
        start(&mut across, &layout, vec![Command::Range(RangeChange::Move { key: "a".into(), to: 2 })]);
        assert_eq!(across.running(), 1, "a move waits for the claims of kept locks");
        across.fence(Order::default());
        assert!(!across.has_locks_for(&write("g", "a"), &layout), "a fence releases all locks");

        let until = now + Duration::from_millis(20);
        assert_eq!(across.release_at(now), Some(until));
        assert!(across.decidable(|_, _| true, until - Duration::from_millis(1)).is_empty());
        assert_eq!(across.decidable(|_, _| true, until), [(0, false)]);
        assert_eq!((across.end(0).notes.len(), across.release_at(now)), (1, None));
    }

    #[test]
    fn an_expiry_outlasts_the_deadline_of_a_request() {
        let (mut across, layout, now) = idle();
        across.submit(Caller::Member, Command::LeaseRevoke(7), vec![KeyRange::all()], None, now + TIMEOUT);
        across.start_waiting(&layout, now);
        assert!(across.decidable(|_, _| false, now + TIMEOUT).is_empty());
        assert_eq!(across.decidable(|_, _| false, now + TIMEOUT + EXPIRY_EXTENSION), [(0, false)]);
    }

    #[test]
    fn a_request_for_a_silent_group_is_parked_until_its_deadline() {
        let (reply, _response) = Reply::channel(0);
        let (mut across, layout, now) = two_conflicting(Some(reply));
        across.set_silent([1].into());
        assert_eq!((across.withdraw_stalled(&layout).len(), across.running()), (2, 0));
        assert!(across.release(now).is_empty());
        assert!(matches!(across.release(now + TIMEOUT)[..], [Release::Reject(1, _)]));
    }

    fn attach(key: &'static str, lease: i64) -> Command {
        Command::Write(Write::Put(Put { key: key.into(), lease, ..Put::default() }))
    }

    /// Submits `commands`, and starts those that need not wait. All but the writes lock the key `a`.
    fn start(across: &mut Coordinator, layout: &Layout, commands: Vec<Command>) {
        let now = Instant::now();
        for command in commands {
            across.submit(Caller::Member, command, vec![KeyRange::single(b"a")], None, now + TIMEOUT);
        }
        across.start_waiting(layout, now);
    }

    #[test]
    fn a_revocation_excludes_the_users_of_its_lease_and_shares_keys_with_other_revocations() {
        let revoke = Command::LeaseRevoke;
        for (commands, running, why) in [
            (vec![revoke(7), attach("b", 7)], 1, "the put would open the lease"),
            (vec![attach("b", 7), revoke(7)], 1, "the put may yet attach its key"),
            (vec![revoke(7), revoke(7)], 1, "the same lease"),
            (vec![revoke(7), attach("b", 8)], 2, "a put with another lease"),
            (vec![revoke(7), revoke(8)], 2, "each deletes only its own keys"),
        ] {
            let (mut across, layout, _) = idle();
            start(&mut across, &layout, commands);
            assert_eq!(across.running(), running, "{why}");
        }
    }

    #[test]
    fn a_second_phase_starts_first_and_keeps_the_locks_of_the_first_until_both_end() {
        let (mut across, mut layout, now) = idle();
        start(&mut across, &layout, vec![Command::LeaseRevoke(7), attach("b", 7), attach("c", 0)]);
        across.start_next_phase(0, vec![KeyRange::single(b"b")]);
        layout.open_leases.open(7, 2);
        across.start_waiting(&layout, now);
        let second = across.get(2).expect("it runs");
        assert_eq!(second.revokes(), Some(7), "it is ahead of the put that waits for it");
        assert!(second.lease_locks.contains(&2), "the lease was opened while it waited");
        assert!(matches!(across.end(1).notes[..], [Note::Decide { number: 1, live: 0 }]));
        let notes = across.end(2).notes;
        assert!(matches!(notes[..], [Note::Decide { number: 0, .. }, Note::Decide { number: 2, live: 3 }]));
    }

    #[test]
    fn a_group_without_keys_is_needed_for_the_lock_of_a_lease_and_as_the_target_of_a_move() {
        let (mut across, mut layout, _) = idle();
        layout.open_leases.open(7, 2);
        let moving = Command::Range(RangeChange::Move { key: "a".into(), to: 3 });
        start(&mut across, &layout, vec![Command::LeaseRevoke(7), moving]);
        assert_eq!([2, 3, 4].map(|group| across.needs(group)), [true, true, false]);
    }

    #[test]
    fn a_write_over_several_groups_opens_its_lease_outside_the_first_set() {
        let (mut across, mut layout, _) = idle();
        layout.sets.groups.insert(2, 1);
        layout.ranges.assign(&KeyRange::single(b"z"), 2);
        let put = |key: &'static str, lease| TxnOp::Put(Put { key: key.into(), lease, ..Put::default() });
        let txn = Txn { compare: Vec::new(), success: vec![put("a", 0), put("z", 7)], failure: Vec::new() };
        start(&mut across, &layout, vec![Command::Write(Write::Txn(txn))]);
        assert_eq!(across.get(0).expect("it runs").opens(&layout.sets), [(2, vec![7])]);
    }
}
