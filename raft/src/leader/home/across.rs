//! Transactions over several groups, and other commands that touch keys outside the home group.
//!
//! 1. A transaction starts once no other one concerns the same keys.
//! 2. Each group that owns some of them is asked for a lock, repeatedly, until it has one: an entry of its log.
//! 3. Once a cut has passed a group's lock, all earlier writes of these keys are applied here, and no later one can follow.
//! 4. When that holds in all groups, the command is evaluated like any other, with the home keys as they are then. Its batch ends the
//!    transaction and its locks, and has all its effects under one revision (see `decide`).
//!
//! All this is in the memory of the home leader. If it loses leadership, nothing has happened: the next fence ends the locks. A group that
//! does not lock in time also ends the transaction without effect.
//!
//! With several sets, a transaction that needs a silent group is WITHDRAWN: it ends without effect, and its request waits in `stalls`.
//!
//! The revocation of a lease with keys in other groups is such a transaction (see `revocation`). Requests that would attach or detach a
//! key here wait for it.
//!
//! A range moves to another group in the same way, so that no write hits it meanwhile. So do changes of users: the leaders of other groups
//! check permissions against their applied state, and could otherwise accept a forbidden write for a moment longer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::KeyRange;
use engine::batch::{Change, Op};
use engine::log::GroupId;
use tokio::time::Instant;

use super::HomeEvaluator;
use super::batch::Building;
use super::fetches::Supply;
use super::stalls::{Parked, Release, Stalls};
use crate::eval::Touched;
use crate::replica::LockView;
use crate::state::Sets;
use crate::state::{Latches, Note};
use crate::types::auth::Caller;
use crate::types::request::RangeChange;
use crate::types::sets::FIRST_SET;
use crate::types::{Command, Error, HOME, Lock, Reply, Result, TxnId};

/// Pause before a lock is requested again.
const LOCK_RETRY: Duration = Duration::from_millis(50);

/// A transaction that runs, or waits for its turn.
pub(super) struct Transaction {
    pub(super) caller: Caller,
    pub(super) command: Command,
    pub(super) reply: Option<Reply>,
    /// All keys that it concerns. Of a move: the range as it was when requested, whatever is split or merged later.
    pub(super) keys: Vec<KeyRange>,
    /// Leases that it revokes, or attaches keys to.
    leases: Vec<i64>,
    /// What each group has to lock; empty until it runs.
    locks: BTreeMap<GroupId, Vec<KeyRange>>,
    /// The numbers under which it has locked other keys.
    earlier_phases: Vec<u64>,
    /// The groups that lock the lease which it revokes, in this phase.
    pub(super) lease_locks: BTreeSet<GroupId>,
    pub(super) supply: Supply,
    pub(super) deadline: Instant,
}

impl Transaction {
    pub(super) fn revokes(&self) -> Option<i64> {
        if let Command::LeaseRevoke(id) = self.command { Some(id) } else { None }
    }

    /// The groups for which a write opens its leases. If it concerns one group, the next such write need not come here. Outside the
    /// first set, a revocation finds keys only in open groups.
    pub(super) fn opens(&self, sets: &Sets) -> Vec<(GroupId, Vec<i64>)> {
        let opens = |group: &&GroupId| {
            self.revokes().is_none() && (self.locks.len() == 1 || sets.of_group(**group) != FIRST_SET)
        };
        self.locks.keys().filter(opens).map(|group| (*group, self.leases.clone())).collect()
    }

    /// A group that has not locked.
    pub(super) fn missing_lock(&self, txn: TxnId, locks: &LockView<'_>) -> Option<GroupId> {
        self.locks.keys().copied().find(|group| !locks.is_held(*group, txn))
    }

    pub(super) fn has_all_locks(&self, txn: TxnId, locks: &LockView<'_>) -> bool {
        self.missing_lock(txn, locks).is_none()
    }
}

/// The keys and leases of earlier transactions.
///
/// A revocation needs its lease exclusively, while any number of writes may attach keys to it. Revocations share keys with each other,
/// since each deletes only those that are attached to its own lease at the end.
#[derive(Default)]
struct Claims {
    of_revocations: (Latches, BTreeSet<i64>),
    of_others: (Latches, BTreeSet<i64>),
}

impl Claims {
    fn add(&mut self, txn: &Transaction) {
        let (keys, leases) =
            if txn.revokes().is_some() { &mut self.of_revocations } else { &mut self.of_others };
        txn.keys.iter().for_each(|claimed| keys.take(claimed));
        leases.extend(&txn.leases);
    }

    fn conflict_with(&self, txn: &Transaction) -> bool {
        let on_keys = |(keys, _): &(Latches, _)| txn.keys.iter().any(|claimed| keys.meets(claimed));
        let on_leases =
            |(_, leases): &(_, BTreeSet<i64>)| txn.leases.iter().any(|lease| leases.contains(lease));
        on_keys(&self.of_others)
            || on_leases(&self.of_revocations)
            || if txn.revokes().is_some() {
                on_leases(&self.of_others)
            } else {
                on_keys(&self.of_revocations)
            }
    }
}

/// See the module's text.
#[derive(Default)]
pub(super) struct Across {
    /// Number of the next transaction.
    next: u64,
    pub(super) running: BTreeMap<u64, Transaction>,
    /// In order of arrival.
    waiting: Vec<Transaction>,
    /// Whether some of `waiting` are new. They start together after the turn, since that visits all transactions.
    pub(super) has_arrivals: bool,
    /// Those of all transactions.
    earlier_phases: BTreeSet<u64>,
    /// Leases that are being revoked.
    revoking: BTreeSet<i64>,
    retry_at: Option<Instant>,
    pub(super) stalls: Stalls,
}

impl Across {
    /// Whether a change must wait for the revocation of a lease.
    pub(super) fn blocks(&self, op: &Op) -> bool {
        !self.revoking.is_empty()
            && (self.revoking.contains(&op.old_lease)
                || matches!(op.change, Change::Put { lease, .. } if self.revoking.contains(&lease)))
    }

    pub(super) fn is_revoking(&self, lease: i64) -> bool {
        self.revoking.contains(&lease)
    }

    /// Whether a transaction locks keys or a lease in a group, or is to move a range to it.
    pub(super) fn needs(&self, group: GroupId) -> bool {
        self.running.values().chain(&self.waiting).any(|txn| {
            txn.locks.contains_key(&group)
                || matches!(txn.command, Command::Range(RangeChange::Move { to, .. }) if to == group)
        })
    }

    /// Whether the range with `key` is about to move.
    pub(super) fn moves(&self, key: &[u8]) -> bool {
        self.running.values().chain(&self.waiting).any(|txn| {
            matches!(txn.command, Command::Range(_)) && txn.keys.iter().any(|keys| keys.contains(key))
        })
    }

    /// When locks are to be requested again; `None` if none is missing.
    pub(super) fn retry_at(&self) -> Option<Instant> {
        self.retry_at
    }

    /// Has the missing locks requested at once.
    pub(super) fn retry_now(&mut self) {
        self.retry_at = Some(Instant::now());
    }

    /// Transactions that have started and are not decided.
    pub(super) fn running(&self) -> u64 {
        self.running.len() as u64
    }

    /// The note that ends a transaction, or a phase, which no longer runs.
    fn decision(&self, number: u64) -> Note {
        let oldest = self.running.keys().next().into_iter().chain(self.earlier_phases.first()).min();
        Note::Decide { number, live: oldest.copied().unwrap_or(self.next) }
    }
}

impl HomeEvaluator {
    /// The keys that a command other than a write must lock; `None` if it concerns no other group.
    pub(super) fn keys_to_lock(&self, command: &Command) -> Result<Option<Vec<KeyRange>>> {
        if self.groups.is_empty() {
            return Ok(None);
        }
        match command {
            Command::LeaseRevoke(id) if self.leases.get(*id).is_some() => self.keys_of_revocation(*id),
            // A change that is rejected, or has no effect, needs no lock.
            Command::Auth(change) if !change.is_session() && self.auth.clone().apply(change) == Ok(true) => {
                Ok(Some(vec![KeyRange::all()]))
            }
            Command::Range(RangeChange::Move { key, to })
                if self.check_target(*to).is_ok() && self.ranges.owner(key) != *to =>
            {
                // A move between sets locks its slices.
                Ok(Some(self.ranges.around(key))
                    .filter(|keys| !self.crosses_sets(keys, *to))
                    .map(|keys| vec![keys]))
            }
            Command::RangeStep(step) => Ok(self.keys_of_step(step)),
            _ => Ok(None),
        }
    }

    /// Queues a transaction: a write, or a command that must lock `keys`.
    pub(super) fn start_across(
        &mut self,
        caller: Caller,
        command: Command,
        keys: Vec<KeyRange>,
        reply: Option<Reply>,
    ) {
        let (keys, leases) = match &command {
            Command::Write(write) => {
                let touched = Touched::by(write);
                (touched.keys, touched.leases)
            }
            Command::LeaseRevoke(id) => {
                self.across.revoking.insert(*id);
                (keys, vec![*id])
            }
            _ => (keys, Vec::new()),
        };
        // With several sets it ends in time to name the one that is unavailable.
        let time = if self.sets.is_divided() {
            self.io.remote.patience
        } else {
            Duration::from_millis(self.io.config.request_ms())
        };
        let deadline = Instant::now() + time;
        self.across.waiting.push(Transaction {
            caller,
            command,
            reply,
            keys,
            leases,
            locks: BTreeMap::new(),
            earlier_phases: Vec::new(),
            lease_locks: BTreeSet::new(),
            supply: Supply::Nothing,
            deadline,
        });
        self.across.has_arrivals = true;
    }

    /// Starts every waiting transaction that conflicts with no earlier one.
    pub(super) fn start_waiting_across(&mut self) {
        self.across.has_arrivals = false;
        let mut claims = Claims::default();
        self.across.running.values().for_each(|running| claims.add(running));
        for mut next in std::mem::take(&mut self.across.waiting) {
            if self.across.stalls.first_silent(self.needed_by(&next)).is_some() {
                self.across.stalls.is_due = true;
                self.across.waiting.push(next);
                continue;
            }
            let must_wait = claims.conflict_with(&next);
            claims.add(&next);
            if must_wait {
                self.across.waiting.push(next);
                continue;
            }
            for (keys, group) in next.keys.iter().flat_map(|keys| self.ranges.parts(keys)) {
                if group != HOME {
                    next.locks.entry(group).or_default().push(keys);
                }
            }
            next.lease_locks =
                next.revokes().into_iter().flat_map(|lease| self.open_leases.groups(lease)).collect();
            for group in &next.lease_locks {
                next.locks.entry(*group).or_default();
            }
            self.across.running.insert(self.across.next, next);
            self.across.next += 1;
            self.across.retry_now();
        }
    }

    /// Requests the locks that are not held yet.
    pub(super) fn request_locks(&mut self) {
        self.across.retry_at = None;
        let locks = self.io.applied.locks();
        for (number, running) in &self.across.running {
            let txn = self.txn_id(*number);
            for (group, keys) in running.locks.iter().filter(|(group, _)| !locks.is_held(**group, txn)) {
                let lease = running.revokes().filter(|_| running.lease_locks.contains(group));
                self.io.to_groups.request_lock(*group, Lock { txn, keys: keys.clone() }, lease);
                self.across.retry_at = Some(Instant::now() + LOCK_RETRY);
            }
        }
    }

    /// Forgets a transaction, and adds the notes that end it to `batch`.
    pub(super) fn end_across(&mut self, number: u64, batch: &mut Building) {
        let ended = self.across.running.remove(&number).expect("it runs");
        self.end_phases(&ended, Some(number), batch);
    }

    /// Has the groups of slow transactions probed.
    pub(super) fn suspect_slow_groups(&self, now: Instant) {
        let remote = &self.io.remote;
        let is_slow = |txn: &&Transaction| txn.deadline + remote.election / 4 <= now + remote.patience;
        let slow = self.across.running.values().filter(is_slow);
        remote.outages.suspects.lock().extend(slow.flat_map(|txn| self.needed_by(txn)));
    }

    /// Withdraws the transactions that need a silent group, and retries or rejects the parked requests that are due. No large deletion may
    /// be in progress.
    pub(super) async fn withdraw_stalled(&mut self) -> Result<()> {
        let mut batch = self.new_batch(0);
        let stalled = |(number, txn): (&u64, &Transaction)| {
            Some((*number, self.across.stalls.first_silent(self.needed_by(txn))?))
        };
        for (number, group) in Vec::from_iter(self.across.running.iter().filter_map(stalled)) {
            let txn = self.across.running.remove(&number).expect("it runs");
            self.withdraw(txn, Some(number), group, &mut batch);
        }
        for txn in std::mem::take(&mut self.across.waiting) {
            let silent = self.across.stalls.first_silent(self.needed_by(&txn));
            match silent {
                Some(group) => self.withdraw(txn, None, group, &mut batch),
                None => self.across.waiting.push(txn),
            }
        }
        for release in self.across.stalls.release(Instant::now()) {
            match release {
                Release::Retry(Parked { command, reply, .. }) => {
                    self.blocked.push((command.into(), Some(reply)))
                }
                Release::Reject(Parked { group, reply, .. }) => {
                    let error = Error::SetUnavailable(self.sets.of_group(group));
                    self.record(&mut batch, Err(error), &[], Some(reply));
                }
            }
        }
        self.propose(batch).await?;
        self.start_waiting_across();
        self.retry_blocked().await
    }

    /// A slice, an expiry or a retirement has no reply, and starts again by itself.
    fn withdraw(&mut self, txn: Transaction, number: Option<u64>, group: GroupId, batch: &mut Building) {
        self.end_phases(&txn, number, batch);
        let command = match txn.command {
            Command::Set(_) => return self.mover.abandon_slice(),
            Command::Write(write) => Command::Across(write),
            command => command,
        };
        if let Some(reply) = txn.reply {
            self.across.stalls.park(Parked {
                command: command.by(txn.caller),
                reply,
                group,
                deadline: txn.deadline,
            });
        }
    }

    /// The groups without which a transaction cannot finish, with repetitions.
    fn needed_by(&self, txn: &Transaction) -> impl Iterator<Item = GroupId> {
        let owners = txn.keys.iter().flat_map(|keys| self.ranges.parts(keys)).map(|(_, owner)| owner);
        let open = txn.revokes().into_iter().flat_map(|lease| self.open_leases.groups(lease));
        let is_slice = matches!(txn.command, Command::Set(_)) && !txn.keys.is_empty();
        owners.chain(open).chain(self.sets.jobs.front().filter(|_| is_slice).map(|job| job.to))
    }

    /// `number` is that of its current phase, if that has started.
    fn end_phases(&mut self, ended: &Transaction, number: Option<u64>, batch: &mut Building) {
        for phase in ended.earlier_phases.iter().chain(&number) {
            self.across.earlier_phases.remove(phase);
            batch.encoder.note(&self.across.decision(*phase).encode());
        }
        if let Some(id) = ended.revokes() {
            self.across.revoking.remove(&id);
            self.expiry.finish(id);
            self.expiry.resume(&mut self.leases);
            // If it has expired and is not revoked now, that is tried again.
            self.leases.resume(id);
        }
    }

    pub(super) fn txn_id(&self, number: u64) -> TxnId {
        TxnId { term: self.order.term, generation: self.order.generation, number }
    }

    /// Queues a transaction again with other keys, ahead of all that wait. Its locks stay until it ends.
    pub(super) fn start_next_phase(&mut self, number: u64, keys: Vec<KeyRange>) {
        let mut running = self.across.running.remove(&number).expect("it runs");
        running.earlier_phases.push(number);
        self.across.earlier_phases.insert(number);
        self.across
            .waiting
            .insert(0, Transaction { keys, locks: BTreeMap::new(), supply: Supply::Nothing, ..running });
    }
}
