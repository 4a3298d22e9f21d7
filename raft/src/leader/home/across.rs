//! Transactions over several groups, and whatever else touches keys that the home group does not own.
//!
//! 1. The transaction begins once no other one is about the same keys.
//! 2. Each group that owns some of them is asked to lock them, again and again until it has: an entry of its log.
//! 3. Once a cut has passed a group's lock, all earlier writes of these keys are applied here, and no later one can come.
//! 4. When that is so in all groups, the request is evaluated like any other, together with home keys as they are then. Its batch
//!    says that it is over, has all its effects, and so takes one revision. With it the locks end.
//!
//! All this is in the memory of the home leader. If it is lost, nothing has happened: the next fence ends the locks. A group that
//! does not lock in time ends the transaction too, with nothing done.
//!
//! A lease may hold keys of other groups. Keys are attached and detached here alone, so the end of a lease knows them all: it
//! locks them, and whoever would attach or detach one waits.
//!
//! A range goes to another group in the same way: nobody writes its keys while they change hands. And so do users change: the
//! leaders of other groups judge by what they have applied, and could let pass for a moment longer what is forbidden. Once
//! everything has stood still for the change, nobody can.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::KeyRange;
use engine::batch::{Change, Op};
use engine::log::GroupId;
use tokio::time::Instant;

use super::{Ask, Evaluator, LargeDeletion, Reply, attached_keys};
use crate::auth::Caller;
use crate::error::{Error, Result};
use crate::eval::touched::Touched;
use crate::group::HOME;
use crate::note::Note;
use crate::order::{Latches, Lock, TxnId};
use crate::request::RangeChange;
use crate::shared::Counters;

/// Pause before a group is asked again to lock.
const ASK_AGAIN: Duration = Duration::from_millis(50);

/// A transaction that runs, or waits for its turn.
struct Running {
    caller: Caller,
    ask: Ask,
    reply: Option<Reply>,
    /// Everything that it is about.
    keys: Vec<KeyRange>,
    /// Leases that it ends, or attaches keys to.
    leases: Vec<i64>,
    /// What each group has to lock; not known before it runs.
    locks: BTreeMap<GroupId, Vec<KeyRange>>,
    /// When it is given up.
    until: Instant,
}

impl Running {
    /// Its leases, and whether it ends them.
    fn leases(&self) -> impl Iterator<Item = (i64, bool)> {
        let ends = matches!(self.ask, Ask::LeaseRevoke(_));
        self.leases.iter().map(move |lease| (*lease, ends))
    }
}

/// See the module's text.
#[derive(Default)]
pub(super) struct Across {
    /// Number of the next transaction.
    next: u64,
    running: BTreeMap<u64, Running>,
    /// In the order in which they came.
    waiting: Vec<Running>,
    /// Leases that are ending.
    ending: BTreeSet<i64>,
    /// When groups are asked again.
    again: Option<Instant>,
}

impl Across {
    /// Whether a change has to wait for the end of a lease.
    pub(super) fn holds(&self, op: &Op) -> bool {
        !self.ending.is_empty()
            && (self.ending.contains(&op.old_lease)
                || matches!(op.change, Change::Put { lease, .. } if self.ending.contains(&lease)))
    }

    /// Whether a lease is ending.
    pub(super) fn ends(&self, lease: i64) -> bool {
        self.ending.contains(&lease)
    }

    /// Whether any lease is ending.
    pub(super) fn ends_any(&self) -> bool {
        !self.ending.is_empty()
    }

    /// When groups are to be asked again; `None`: nobody waits for a lock.
    pub(super) fn again(&self) -> Option<Instant> {
        self.again
    }

    /// Transactions that have begun and are not decided.
    pub(super) fn running(&self) -> u64 {
        self.running.len() as u64
    }

    /// All below are over.
    fn live(&self) -> u64 {
        self.running.keys().next().copied().unwrap_or(self.next)
    }
}

impl Evaluator {
    /// Whether the home group owns all that a request is about.
    pub(super) fn owns(&self, ask: &Ask) -> bool {
        let Ask::Write(write) = ask else { return true };
        self.groups.is_empty()
            || Touched::by(write).keys.iter().all(|keys| self.ranges.owner_of(keys) == Some(HOME))
    }

    /// Which keys must stand still for what is no write; none: it concerns no other group.
    pub(super) fn still_for(&self, ask: &Ask) -> Result<Vec<KeyRange>> {
        if self.groups.is_empty() {
            return Ok(Vec::new());
        }
        match ask {
            Ask::LeaseRevoke(id) if self.leases.get(*id).is_some() => self.attached_elsewhere(*id),
            // What is refused, or changes nothing, needs nobody.
            Ask::Auth(change) if !change.is_session() && self.auth.clone().apply(change) == Ok(true) => {
                Ok(vec![KeyRange::all()])
            }
            Ask::Range(RangeChange::Move { key, to })
                if self.is_group(*to) && self.ranges.owner(key) != *to =>
            {
                Ok(vec![self.ranges.around(key)])
            }
            _ => Ok(Vec::new()),
        }
    }

    fn is_group(&self, group: GroupId) -> bool {
        group == HOME || self.groups.contains_key(&group)
    }

    /// Changes ranges for which nothing has to stand still; gives what the log is to say of it.
    pub(super) fn change_ranges(&mut self, change: RangeChange) -> Result<Option<Note>> {
        match change {
            RangeChange::Split(at) => {
                self.ranges.split(&at)?;
                Ok(Some(Note::Split(at)))
            }
            RangeChange::Merge(at) => {
                self.ranges.merge(&at)?;
                Ok(Some(Note::Merge(at)))
            }
            RangeChange::Move { to, .. } if !self.is_group(to) => Err(Error::GroupNotFound),
            // It is there already.
            RangeChange::Move { .. } => Ok(None),
        }
    }

    /// The keys that a lease holds, if some of them are other groups'. No attachment is under way.
    pub(super) fn attached_elsewhere(&self, lease: i64) -> Result<Vec<KeyRange>> {
        if self.groups.is_empty() {
            return Ok(Vec::new());
        }
        let attached = attached_keys(&self.shared.engine, lease)?;
        if attached.iter().all(|key| self.ranges.owner(key) == HOME) {
            return Ok(Vec::new());
        }
        // Those of the home group too: they must not change hands meanwhile.
        Ok(attached.iter().map(|key| KeyRange::single(key)).collect())
    }

    /// Takes up what concerns other groups: a write, or something for which `keys` must stand still.
    pub(super) fn run_across(&mut self, caller: Caller, ask: Ask, keys: Vec<KeyRange>, reply: Option<Reply>) {
        let ask = match ask {
            // These keys and no others, whatever is split or merged until then.
            Ask::Range(RangeChange::Move { to, .. }) => Ask::Assign(keys[0].clone(), to),
            ask => ask,
        };
        let (keys, leases) = match &ask {
            Ask::Write(write) => {
                let touched = Touched::by(write);
                (touched.keys, touched.leases)
            }
            Ask::LeaseRevoke(id) => {
                self.across.ending.insert(*id);
                (keys, vec![*id])
            }
            _ => (keys, Vec::new()),
        };
        let until = Instant::now() + Duration::from_millis(self.shared.config.request_ms());
        self.across.waiting.push(Running { caller, ask, reply, keys, leases, locks: BTreeMap::new(), until });
        self.begin_across();
    }

    /// Begins all that no other transaction is in the way of.
    pub(super) fn begin_across(&mut self) {
        let (mut taken, mut leases) = (Latches::default(), BTreeSet::new());
        for running in self.across.running.values() {
            running.keys.iter().for_each(|keys| taken.take(keys));
            leases.extend(running.leases());
        }
        for mut one in std::mem::take(&mut self.across.waiting) {
            // Whoever ends a lease is alone with it; any number may attach keys.
            let is_taken = |(lease, ends): (i64, bool)| {
                leases.contains(&(lease, true)) || ends && leases.contains(&(lease, false))
            };
            let must_wait = one.keys.iter().any(|keys| taken.meets(keys)) || one.leases().any(is_taken);
            one.keys.iter().for_each(|keys| taken.take(keys));
            leases.extend(one.leases());
            if must_wait {
                self.across.waiting.push(one);
                continue;
            }
            for (keys, group) in one.keys.iter().flat_map(|keys| self.ranges.parts(keys)) {
                if group != HOME {
                    one.locks.entry(group).or_default().push(keys);
                }
            }
            self.across.running.insert(self.across.next, one);
            self.across.next += 1;
            self.across.again = Some(Instant::now());
        }
    }

    fn txn_id(&self, number: u64) -> TxnId {
        TxnId { term: self.order.term, generation: self.order.generation, number }
    }

    /// Asks for the locks that do not stand yet.
    pub(super) fn ask_for_locks(&mut self) {
        self.across.again = None;
        let state = self.shared.state.lock();
        for (number, running) in &self.across.running {
            let txn = self.txn_id(*number);
            for (group, keys) in running.locks.iter().filter(|(group, _)| !state.locks.stands(**group, txn)) {
                self.doors.lock(*group, Lock { txn, keys: keys.clone() });
                self.across.again = Some(Instant::now() + ASK_AGAIN);
            }
        }
    }

    /// A transaction whose locks all stand, or whose time is up.
    pub(super) fn decidable(&self) -> Option<u64> {
        // A large deletion must find at its end what it found at its beginning.
        if self.across.running.is_empty() || self.large.is_some() {
            return None;
        }
        let (now, state) = (Instant::now(), self.shared.state.lock());
        if !self.shared.is_visible(&state) {
            // What came before a lock may not be in the index yet. It will be once the batch is applied that says so.
            return None;
        }
        let is_due = |(number, running): &(&u64, &Running)| {
            let txn = self.txn_id(**number);
            running.until <= now || running.locks.keys().all(|group| state.locks.stands(*group, txn))
        };
        self.across.running.iter().find(is_due).map(|(number, _)| *number)
    }

    /// Forgets a transaction; gives what the log is to say of it.
    pub(super) fn end_across(&mut self, number: u64) -> Note {
        let ended = self.across.running.remove(&number).expect("it runs");
        if let Ask::LeaseRevoke(id) = ended.ask {
            self.across.ending.remove(&id);
        }
        Note::Decide { number, live: self.across.live() }
    }

    /// What must stand still for the end of a lease, if that has changed since it was asked for: what came before it may have attached
    /// keys, or detached some.
    fn attached_since(&self, number: u64) -> Result<Option<Vec<KeyRange>>> {
        let running = &self.across.running[&number];
        let Ask::LeaseRevoke(id) = running.ask else { return Ok(None) };
        let keys = self.attached_elsewhere(id)?;
        Ok((keys != running.keys).then_some(keys))
    }

    /// Lets a transaction begin anew with other keys, before all that wait.
    async fn lock_again(&mut self, number: u64, keys: Vec<KeyRange>) -> Result<()> {
        let running = self.across.running.remove(&number).expect("it runs");
        self.across.waiting.insert(0, Running { keys, locks: BTreeMap::new(), ..running });
        let mut batch = self.building(0);
        batch.encoder.note(&Note::Decide { number, live: self.across.live() }.encode());
        self.propose(batch).await?;
        self.begin_across();
        Ok(())
    }

    /// A new fence has ended all locks.
    pub(super) fn lock_anew(&mut self) {
        self.across.again = Some(Instant::now());
    }

    /// Ends a transaction: with its effects, if everything stands still for it. A large deletion only begins then.
    pub(super) async fn decide(&mut self, number: u64) -> Result<()> {
        // Which keys a lease holds is read from the applied state alone.
        let nothing = self.building(0);
        self.settle_attachments(nothing).await?;
        if let Some(keys) = self.attached_since(number)? {
            return self.lock_again(number, keys).await;
        }
        let txn = self.txn_id(number);
        let running = self.across.running.get_mut(&number).expect("it runs");
        let is_locked = {
            let state = self.shared.state.lock();
            running.locks.keys().all(|group| state.locks.stands(*group, txn))
        };
        let (caller, ask, reply) = (running.caller.clone(), running.ask.clone(), running.reply.take());
        if is_locked
            && let Some(keys) = self.large_deletion_of(&ask)
            && (!self.auth.is_enabled() || self.permit(&caller, &ask).is_ok())
        {
            // What is under way may change the same keys.
            self.quiesce().await?;
            self.large = Some(LargeDeletion::new(keys, reply, Some(number)));
            return Ok(());
        }
        let mut batch = self.building(0);
        let decided = self.end_across(number);
        batch.encoder.note(&decided.encode());
        // Whoever waits for one that is given up is told that nothing was done.
        if is_locked {
            Counters::add(&self.shared.counters.across_decided, 1);
            let mut notes = Vec::new();
            let fill = self.fill();
            // Users may have changed while it waited.
            let forbidden = if self.auth.is_enabled() { self.permit(&caller, &ask).err() } else { None };
            let refused = forbidden.or_else(|| self.refusal(&ask, fill, &mut notes));
            let evaluated = match (refused, ask) {
                (Some(error), _) => Err(error),
                (None, Ask::Write(write)) => {
                    self.outcome(&write).map(|outcome| self.write(outcome, &mut batch))
                }
                (None, ask) => self.evaluate(ask, &mut batch, &mut notes),
            };
            for note in &notes {
                batch.encoder.note(&note.encode());
            }
            self.hold(&mut batch, evaluated, !notes.is_empty(), reply);
        }
        self.propose(batch).await?;
        self.begin_across();
        let mut waiting = std::mem::take(&mut self.waiting);
        self.turn(&mut waiting).await
    }
}
