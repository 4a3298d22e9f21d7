//! Transactions over several groups, and other commands that touch keys outside the home group.
//!
//! 1. A transaction starts once no other one concerns the same keys.
//! 2. Each group that owns some of them is asked for a lock, repeatedly, until it has one: an entry of its log.
//! 3. Once a cut has passed a group's lock, all earlier writes of these keys are applied here, and no later one can follow.
//! 4. When that holds in all groups, the command is evaluated like any other, with the home keys as they are then. Its batch ends the
//!    transaction and its locks, and has all its effects under one revision.
//!
//! All this is in the memory of the home leader. If it loses leadership, nothing has happened: the next fence ends the locks. A group that
//! does not lock in time also ends the transaction without effect.
//!
//! A lease may hold keys of other groups. Only this evaluator attaches and detaches keys, so a revocation knows them all: it locks them,
//! and requests that would attach or detach one wait.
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
use super::large::LargeDeletion;
use crate::eval::{Touched, attached_keys};
use crate::replica::LockView;
use crate::state::{Latches, Note};
use crate::types::auth::Caller;
use crate::types::request::RangeChange;
use crate::types::{Command, Counters, HOME, Lock, Reply, Response, Result, TxnId};

/// Pause before a lock is requested again.
const LOCK_RETRY: Duration = Duration::from_millis(50);

/// A transaction that runs, or waits for its turn.
struct Transaction {
    caller: Caller,
    command: Command,
    reply: Option<Reply>,
    /// All keys that it concerns. Of a move: the range as it was when requested, whatever is split or merged later.
    keys: Vec<KeyRange>,
    /// Leases that it revokes, or attaches keys to.
    leases: Vec<i64>,
    /// What each group has to lock; empty until it runs.
    locks: BTreeMap<GroupId, Vec<KeyRange>>,
    deadline: Instant,
}

impl Transaction {
    /// Its leases, and whether it revokes them.
    fn leases(&self) -> impl Iterator<Item = (i64, bool)> {
        let revokes = matches!(self.command, Command::LeaseRevoke(_));
        self.leases.iter().map(move |lease| (*lease, revokes))
    }

    fn has_all_locks(&self, txn: TxnId, locks: &LockView<'_>) -> bool {
        self.locks.keys().all(|group| locks.is_held(*group, txn))
    }
}

/// See the module's text.
#[derive(Default)]
pub(super) struct Across {
    /// Number of the next transaction.
    next: u64,
    running: BTreeMap<u64, Transaction>,
    /// In order of arrival.
    waiting: Vec<Transaction>,
    /// Leases that are being revoked.
    revoking: BTreeSet<i64>,
    retry_at: Option<Instant>,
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

    pub(super) fn is_revoking_any(&self) -> bool {
        !self.revoking.is_empty()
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

    /// The note that ends a transaction which no longer runs.
    fn decision(&self, number: u64) -> Note {
        Note::Decide { number, live: self.running.keys().next().copied().unwrap_or(self.next) }
    }
}

impl HomeEvaluator {
    /// The keys that a command other than a write must lock; none if it concerns no other group.
    pub(super) fn keys_to_lock(&self, command: &Command) -> Result<Vec<KeyRange>> {
        if self.groups.is_empty() {
            return Ok(Vec::new());
        }
        match command {
            Command::LeaseRevoke(id) if self.leases.get(*id).is_some() => self.attached_elsewhere(*id),
            // A change that is rejected, or has no effect, needs no lock.
            Command::Auth(change) if !change.is_session() && self.auth.clone().apply(change) == Ok(true) => {
                Ok(vec![KeyRange::all()])
            }
            Command::Range(RangeChange::Move { key, to })
                if self.is_group(*to) && self.ranges.owner(key) != *to =>
            {
                Ok(vec![self.ranges.around(key)])
            }
            _ => Ok(Vec::new()),
        }
    }

    /// The keys of a lease, if other groups own some of them. No change of attachments may be in flight.
    pub(super) fn attached_elsewhere(&self, lease: i64) -> Result<Vec<KeyRange>> {
        if self.groups.is_empty() {
            return Ok(Vec::new());
        }
        let attached = attached_keys(&self.io.engine, lease)?;
        if attached.iter().all(|key| self.ranges.owner(key) == HOME) {
            return Ok(Vec::new());
        }
        // Those of the home group too: they must not move meanwhile.
        Ok(attached.iter().map(|key| KeyRange::single(key)).collect())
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
        let deadline = Instant::now() + Duration::from_millis(self.io.config.request_ms());
        self.across.waiting.push(Transaction {
            caller,
            command,
            reply,
            keys,
            leases,
            locks: BTreeMap::new(),
            deadline,
        });
        self.start_waiting_across();
    }

    /// Starts every waiting transaction that conflicts with no earlier one.
    pub(super) fn start_waiting_across(&mut self) {
        let (mut taken, mut leases) = (Latches::default(), BTreeSet::new());
        for running in self.across.running.values() {
            running.keys.iter().for_each(|keys| taken.take(keys));
            leases.extend(running.leases());
        }
        for mut next in std::mem::take(&mut self.across.waiting) {
            // A revocation needs its lease exclusively; any number of transactions may attach keys.
            let is_taken = |(lease, revokes): (i64, bool)| {
                leases.contains(&(lease, true)) || revokes && leases.contains(&(lease, false))
            };
            let must_wait = next.keys.iter().any(|keys| taken.meets(keys)) || next.leases().any(is_taken);
            next.keys.iter().for_each(|keys| taken.take(keys));
            leases.extend(next.leases());
            if must_wait {
                self.across.waiting.push(next);
                continue;
            }
            for (keys, group) in next.keys.iter().flat_map(|keys| self.ranges.parts(keys)) {
                if group != HOME {
                    next.locks.entry(group).or_default().push(keys);
                }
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
                self.io.to_groups.request_lock(*group, Lock { txn, keys: keys.clone() });
                self.across.retry_at = Some(Instant::now() + LOCK_RETRY);
            }
        }
    }

    /// A transaction that has all its locks, or whose deadline has passed.
    pub(super) fn decidable(&self) -> Option<u64> {
        // A large deletion must find its keys unchanged at its end.
        if self.across.running.is_empty() || self.large.is_some() {
            return None;
        }
        let (now, locks) = (Instant::now(), self.io.applied.locks());
        if !locks.is_visible() {
            // Writes before a lock may not be in the index yet. They will be once the batch with the cut is published.
            return None;
        }
        let is_due = |(number, running): &(&u64, &Transaction)| {
            running.deadline <= now || running.has_all_locks(self.txn_id(**number), &locks)
        };
        self.across.running.iter().find(is_due).map(|(number, _)| *number)
    }

    /// Ends a transaction, with its effects if it has all its locks. A large deletion only starts here.
    pub(super) async fn decide(&mut self, number: u64) -> Result<()> {
        self.settle_attachments(&mut self.new_batch(0)).await?;
        if let Some(keys) = self.changed_attachments(number)? {
            return self.restart_across(number, keys).await;
        }
        let txn = self.txn_id(number);
        let running = self.across.running.get_mut(&number).expect("it runs");
        let is_locked = running.has_all_locks(txn, &self.io.applied.locks());
        let (caller, command, reply) =
            (running.caller.clone(), running.command.clone(), running.reply.take());
        let first_range = running.keys.first().cloned();
        if is_locked
            && let Some(keys) = self.large_deletion_of(&command)
            && self.authorize(&caller, &command).is_ok()
        {
            // Batches in flight may change the same keys.
            self.drain().await?;
            self.large = Some(LargeDeletion::new(keys, reply, Some(number)));
            return Ok(());
        }
        let mut batch = self.new_batch(0);
        batch.encoder.note(&self.end_across(number).encode());
        // After a timeout the reply is dropped, which tells the client that the request had no effect.
        if is_locked {
            Counters::add(&self.io.counters.across_decided, 1);
            let mut notes = Vec::new();
            let evaluated = if let Command::Range(RangeChange::Move { to, .. }) = command {
                notes.push(self.assign(first_range.expect("a move locks its range"), to));
                Ok((Response::Done, false))
            } else {
                // Permissions may have changed while it waited.
                self.authorize(&caller, &command)
                    .and_then(|()| self.admit(&caller, &command, self.io.admission.fill(), &mut notes))
                    .and_then(|()| self.evaluate(command, &mut batch, &mut notes))
            };
            self.record(&mut batch, evaluated, &notes, reply);
        }
        self.propose_with_cut(batch).await?;
        self.start_waiting_across();
        self.retry_blocked().await
    }

    /// Forgets a transaction; returns the note that ends it.
    pub(super) fn end_across(&mut self, number: u64) -> Note {
        let ended = self.across.running.remove(&number).expect("it runs");
        if let Command::LeaseRevoke(id) = ended.command {
            self.across.revoking.remove(&id);
        }
        self.across.decision(number)
    }

    fn txn_id(&self, number: u64) -> TxnId {
        TxnId { term: self.order.term, generation: self.order.generation, number }
    }

    /// The keys that a revocation must lock, if earlier requests have attached or detached some since it started.
    fn changed_attachments(&self, number: u64) -> Result<Option<Vec<KeyRange>>> {
        let running = &self.across.running[&number];
        let Command::LeaseRevoke(id) = running.command else { return Ok(None) };
        let keys = self.attached_elsewhere(id)?;
        Ok((keys != running.keys).then_some(keys))
    }

    /// Restarts a transaction with other keys, ahead of all that wait.
    async fn restart_across(&mut self, number: u64, keys: Vec<KeyRange>) -> Result<()> {
        let running = self.across.running.remove(&number).expect("it runs");
        self.across.waiting.insert(0, Transaction { keys, locks: BTreeMap::new(), ..running });
        let mut batch = self.new_batch(0);
        batch.encoder.note(&self.across.decision(number).encode());
        self.propose(batch).await?;
        self.start_waiting_across();
        Ok(())
    }
}
