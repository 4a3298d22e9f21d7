//! A seeded model of cross-group transactions that overlap (`docs/internals/groups.md`): writes that hold locks
//! on the same keys at once or use the locks that another has kept, and a large revocation that locks its lease
//! instead of its keys.
//!
//! The home leader evaluates on rows that it has fetched, at any time after the locks. A group evaluates a
//! write, which takes effect at a later cut. Logs, elections and timeouts are left out.
//!
//! PROMISES
//! * When a write takes effect, its keys are as it has read them.
//! * A revocation deletes exactly the keys of its lease.
//! * A comparison is reported as failed only on the current rows.
//! * Every request finishes, unless it is cancelled before it is proposed.

use crate::set::Set;

const KEYS: usize = 4;
const GROUPS: usize = 2;
const REQUESTS: usize = 30;

/// A rule that a run leaves out, to show that it is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Omit {
    /// The writes decided since a fetch replace its rows.
    PatchedRows,
    /// Rows that were fetched before the end of a large revocation are fetched again.
    Refetch,
    /// A lease's lock holds back a group's writes that only read one of the lease's keys.
    ReadersWait,
    /// A lease's lock also covers the keys whose attachment awaits its cut.
    PendingAttachments,
    /// A cross-group write of a key that is being deleted waits for the end of the deletion.
    Deferral,
    /// A move and a large revocation exclude each other.
    MovesWait,
    /// A comparison that fails without locks is repeated as a linearizable read.
    Reread,
    /// A proposed write is not cancelled.
    ProposedStay,
    /// A write uses kept locks only if they cover the keys that it reads too.
    KeptReads,
    /// A transaction that keeps its locks keeps its claims too, so that its keys do not move.
    KeptClaims,
    /// Kept locks are released.
    KeptEnd,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Violation {
    StaleRead,
    WrongKeysDeleted,
    WrongFailure,
    Deadlock,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Row {
    /// The ID of the request that last changed the key.
    writer: usize,
    has_lease: bool,
}

type Rows = [Row; KEYS];

/// Reads `keys`, and puts `row` at `key`, which is one of them.
#[derive(Clone, Copy)]
struct Write {
    keys: Set,
    key: usize,
    row: Row,
}

#[derive(Clone, Copy)]
enum Command {
    Write(Write),
    Move(usize),
    Revoke,
}

struct Transaction {
    id: usize,
    command: Command,
    /// The groups that must lock; `None` until the transaction starts.
    groups: Option<Set>,
    locked: Set,
    /// The fetched rows, and their revision.
    fetched: Option<(Rows, u32)>,
    /// Whether the transaction is decided, and only keeps its locks.
    is_kept: bool,
}

/// An entry of a group's log that awaits its cut.
enum Entry {
    /// A write, and the rows that it has read.
    Write(Write, Rows),
    Lock(usize),
}

#[derive(Default)]
struct World {
    omit: Option<Omit>,
    rows: Rows,
    revision: u32,
    /// The rows as the home leader has applied them, which may be outdated.
    applied: Rows,
    owners: [usize; KEYS],
    /// The writes within one group that are not proposed yet.
    queued: Vec<Write>,
    uncut: [Vec<Entry>; GROUPS],
    txns: Vec<Transaction>,
    /// The home leader's last write of each key, and its revision.
    decided: [(Row, u32); KEYS],
    /// The next key that the revocation examines, and the keys in its parts so far.
    deletion: Option<(usize, Set)>,
    /// The revision of the last revocation.
    revoked_at: u32,
    /// How often a write was decided while another held a lock on its key.
    overlaps: u32,
}

impl Command {
    fn keys(self) -> Set {
        match self {
            Command::Write(write) => write.keys,
            Command::Move(key) => Set::of(key),
            Command::Revoke => Set::EMPTY,
        }
    }
}

fn attached(rows: &Rows) -> Set {
    (0..KEYS).filter(|key| rows[*key].has_lease).collect()
}

impl World {
    fn keeps(&self, rule: Omit) -> bool {
        self.omit != Some(rule)
    }

    fn owners_of(&self, keys: Set) -> Set {
        keys.iter().map(|key| self.owners[key]).collect()
    }

    fn submit(&mut self, id: usize, rng: &mut fastrand::Rng) {
        let (key, row) = (rng.usize(..KEYS), Row { writer: id, has_lease: rng.u32(..3) == 0 });
        match rng.u32(..8) {
            0 => self.queue(id, Command::Revoke),
            1 => self.queue(id, Command::Move(key)),
            _ => self.queued.push(Write { keys: Set::of(key) | Set::of(rng.usize(..KEYS)), key, row }),
        }
    }

    fn queue(&mut self, id: usize, command: Command) {
        self.txns.push(Transaction {
            id,
            command,
            groups: None,
            locked: Set::EMPTY,
            fetched: None,
            is_kept: false,
        });
    }

    /// Passes a queued write to the home leader, or has its group propose it unless it must wait. A group may
    /// `redirect` a write to the home leader instead of holding it.
    fn route(&mut self, at: usize, redirect: bool) -> Result<(), Violation> {
        let write = self.queued[at];
        if self.owners_of(write.keys).len() > 1 {
            return self.receive_at_home(at);
        }
        let (group, mut rows) = (self.owners[write.key], self.rows);
        for entry in &self.uncut[group] {
            if let Entry::Write(pending, _) = entry {
                rows[pending.key] = pending.row;
            }
        }
        let frozen = attached(if self.keeps(Omit::PendingAttachments) { &rows } else { &self.rows });
        let touched = if self.keeps(Omit::ReadersWait) { write.keys } else { Set::of(write.key) };
        let is_held = self.txns.iter().filter(|txn| txn.locked.has(group)).any(|txn| match txn.command {
            Command::Revoke => write.row.has_lease || touched.meets(frozen),
            command => command.keys().meets(write.keys),
        });
        if !is_held {
            self.uncut[group].push(Entry::Write(self.queued.remove(at), rows));
        } else if redirect {
            return self.receive_at_home(at);
        }
        Ok(())
    }

    /// Evaluates a queued write under kept locks, or starts its transaction.
    fn receive_at_home(&mut self, at: usize) -> Result<(), Violation> {
        let write = self.queued[at];
        let kept = self
            .txns
            .iter()
            .filter(|txn| txn.is_kept)
            .fold(Set::EMPTY, |keys, txn| keys | txn.command.keys());
        let needed = if self.keeps(Omit::KeptReads) { write.keys } else { Set::of(write.key) };
        if (needed - kept).is_empty() && !write.row.has_lease {
            if self.deletion.is_some() && self.rows[write.key].has_lease {
                return Ok(());
            }
            // The home leader has applied the cuts of the locks, but perhaps no later ones.
            let rows =
                std::array::from_fn(|key| if kept.has(key) { self.rows[key] } else { self.applied[key] });
            self.queued.remove(at);
            self.commit(write, &rows)?;
            self.decided[write.key] = (write.row, self.revision);
            return Ok(());
        }
        // The write compares its key with the current row, so a linearizable read would route it again.
        if self.applied[write.key] != self.rows[write.key] {
            return if self.keeps(Omit::Reread) { Ok(()) } else { Err(Violation::WrongFailure) };
        }
        self.queued.remove(at);
        self.queue(write.row.writer, Command::Write(write));
        Ok(())
    }

    fn cancel(&mut self, id: usize) {
        self.queued.retain(|write| write.row.writer != id);
        self.txns
            .retain(|txn| txn.id != id || txn.groups.is_some() && !matches!(txn.command, Command::Write(_)));
        if !self.keeps(Omit::ProposedStay) {
            for log in &mut self.uncut {
                log.retain(|entry| !matches!(entry, Entry::Write(write, _) if write.row.writer == id));
            }
        }
    }

    fn cut(&mut self, group: usize) -> Result<(), Violation> {
        match (!self.uncut[group].is_empty()).then(|| self.uncut[group].remove(0)) {
            Some(Entry::Write(write, read)) => self.commit(write, &read),
            _ => Ok(()),
        }
    }

    fn commit(&mut self, write: Write, read: &Rows) -> Result<(), Violation> {
        if write.keys.iter().any(|key| read[key] != self.rows[key]) {
            return Err(Violation::StaleRead);
        }
        self.rows[write.key] = write.row;
        self.revision += 1;
        Ok(())
    }

    fn conflict(&self, a: Command, b: Command) -> bool {
        match (a, b) {
            (Command::Write(_), Command::Write(_)) => false,
            (Command::Revoke, other) | (other, Command::Revoke) => match other {
                Command::Write(write) => write.row.has_lease,
                Command::Move(_) => self.keeps(Omit::MovesWait),
                Command::Revoke => true,
            },
            _ => a.keys().meets(b.keys()),
        }
    }

    /// Whether a transaction must wait for the claims of started ones, or of those that wait ahead of it.
    fn must_wait(&self, at: usize) -> bool {
        let revokes = |txn: &Transaction| matches!(txn.command, Command::Revoke);
        self.txns.iter().enumerate().any(|(place, other)| {
            let claims = match other.command {
                _ if other.groups.is_some() => !other.is_kept || self.keeps(Omit::KeptClaims),
                // A move that waits for a revocation holds back no write.
                Command::Move(_) if matches!(self.txns[at].command, Command::Write(_)) => {
                    place < at && !self.txns[..place].iter().any(revokes)
                }
                _ => place < at,
            };
            claims && self.conflict(other.command, self.txns[at].command)
        })
    }

    /// Takes a transaction one step further, if it need not wait. A decided write keeps its locks until its
    /// last step.
    fn advance(&mut self, at: usize, is_last_step: bool) -> Result<(), Violation> {
        let Transaction { id, command, groups, locked, is_kept, .. } = self.txns[at];
        if is_kept {
            if is_last_step && self.keeps(Omit::KeptEnd) {
                self.txns.remove(at);
            }
            return Ok(());
        }
        let Some(groups) = groups else {
            if !self.must_wait(at) {
                let keys = if let Command::Revoke = command { (0..KEYS).collect() } else { command.keys() };
                self.txns[at].groups = Some(self.owners_of(keys));
            }
            return Ok(());
        };
        if let Some(group) = (groups - locked).first() {
            self.txns[at].locked.add(group);
            self.uncut[group].push(Entry::Lock(id));
        }
        if self.uncut.iter().flatten().any(|entry| matches!(entry, Entry::Lock(of) if *of == id)) {
            return Ok(());
        }
        match command {
            Command::Write(write) => self.decide(at, write),
            Command::Revoke => self.delete_next(at),
            Command::Move(key) => {
                self.owners[key] = (self.owners[key] + 1) % GROUPS;
                self.txns.remove(at);
                Ok(())
            }
        }
    }

    fn decide(&mut self, at: usize, write: Write) -> Result<(), Violation> {
        let is_usable =
            |(_, revision): &(Rows, u32)| *revision >= self.revoked_at || !self.keeps(Omit::Refetch);
        let Some((mut rows, revision)) = self.txns[at].fetched.filter(is_usable) else {
            self.txns[at].fetched = Some((self.rows, self.revision));
            return Ok(());
        };
        for (row, (decided, decided_at)) in rows.iter_mut().zip(self.decided) {
            if decided_at > revision && self.keeps(Omit::PatchedRows) {
                *row = decided;
            }
        }
        if self.deletion.is_some() && rows[write.key].has_lease && self.keeps(Omit::Deferral) {
            return Ok(());
        }
        self.txns[at].is_kept = true;
        self.commit(write, &rows)?;
        self.decided[write.key] = (write.row, self.revision);
        let overlaps =
            |txn: &Transaction| !txn.is_kept && !txn.locked.is_empty() && txn.command.keys().has(write.key);
        self.overlaps += u32::from(self.txns.iter().any(overlaps));
        Ok(())
    }

    /// Adds the next key to the revocation's parts if it is attached, or ends the revocation.
    fn delete_next(&mut self, at: usize) -> Result<(), Violation> {
        let (next, parts) = self.deletion.take().unwrap_or_default();
        if next < KEYS {
            self.deletion = Some((next + 1, parts | (attached(&self.rows) & Set::of(next))));
            return Ok(());
        }
        if parts != attached(&self.rows) {
            return Err(Violation::WrongKeysDeleted);
        }
        let writer = self.txns.remove(at).id;
        parts.iter().for_each(|key| self.rows[key] = Row { writer, has_lease: false });
        self.revision += 1;
        self.revoked_at = self.revision;
        Ok(())
    }
}

/// Runs one seed, and returns how often writes overlapped.
fn run(seed: u64, omit: Option<Omit>) -> Result<u32, Violation> {
    let mut rng = fastrand::Rng::with_seed(seed);
    let mut world = World { omit, owners: std::array::from_fn(|_| rng.usize(..GROUPS)), ..World::default() };
    let mut ids = 1..=REQUESTS;
    for _ in 0..1_000 * REQUESTS {
        match rng.u32(..20) {
            0 => ids.next().into_iter().for_each(|id| world.submit(id, &mut rng)),
            1 if !ids.is_empty() => world.cancel(rng.usize(..REQUESTS)),
            2 | 3 => world.applied = world.rows,
            4..7 => world.cut(rng.usize(..GROUPS))?,
            7..11 if !world.queued.is_empty() => {
                world.route(rng.usize(..world.queued.len()), rng.u32(..8) == 0)?
            }
            _ if !world.txns.is_empty() => world.advance(rng.usize(..world.txns.len()), rng.u32(..8) == 0)?,
            _ if ids.is_empty() && world.queued.is_empty() && world.uncut.iter().all(Vec::is_empty) => {
                return Ok(world.overlaps);
            }
            _ => {}
        }
    }
    Err(Violation::Deadlock)
}

#[test]
fn transactions_overlap_and_promises_hold() {
    let overlaps =
        (0..5_000).map(|seed| run(seed, None).unwrap_or_else(|broken| panic!("seed {seed}: {broken:?}")));
    assert!(overlaps.sum::<u32>() > 5_000);
}

#[test]
fn every_rule_is_needed() {
    for (rule, violation) in [
        (Omit::PatchedRows, Violation::StaleRead),
        (Omit::Refetch, Violation::StaleRead),
        (Omit::ReadersWait, Violation::StaleRead),
        (Omit::PendingAttachments, Violation::StaleRead),
        (Omit::Deferral, Violation::WrongKeysDeleted),
        (Omit::MovesWait, Violation::WrongKeysDeleted),
        (Omit::Reread, Violation::WrongFailure),
        (Omit::ProposedStay, Violation::StaleRead),
        (Omit::KeptReads, Violation::StaleRead),
        (Omit::KeptClaims, Violation::StaleRead),
        (Omit::KeptEnd, Violation::Deadlock),
    ] {
        assert!((0..5_000).any(|seed| run(seed, Some(rule)) == Err(violation)), "{rule:?}");
    }
}
