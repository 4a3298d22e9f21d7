//! A seeded model of shared claims (`docs/internals/groups.md`).
//!
//! Cross-group transactions read and write keys of two groups, while each group's own writes wait for locks.
//! Lock requests arrive in any order, and a revocation locks further keys in a second phase. Nothing times
//! out.
//!
//! PROMISES
//! * No key changes between a transaction's read and its decision.
//! * No transaction overtakes an earlier write of a key that it reads, unless a revocation is involved,
//!   or both are writes that may overlap (see `overlap`).
//! * Every request finishes.

use crate::set::Set;

const KEYS: usize = 4;
const GROUPS: usize = 2;
const REQUESTS: usize = 40;

/// A rule that a run leaves out, to show that it is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Omit {
    /// A transaction claims the keys that it writes exclusively.
    ExclusiveWrites,
    /// A transaction that waits has claims too.
    WaitingClaims,
    /// A group's blocked write holds back locks on its keys.
    HoldBack,
    /// A blocked write holds back only transactions that are newer than all that the group had seen.
    OlderLocksPass,
    /// A write that waits for a revocation holds back no locks.
    RevocationsPass,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Violation {
    StaleRead,
    Overtaken,
    Deadlock,
}

struct Transaction {
    arrival: usize,
    keys: Set,
    written: Set,
    is_revocation: bool,
    /// The transaction does not wait for others of this kind, and reads at the moment of its decision.
    overlaps: bool,
    /// The keys that a revocation locks in its second phase, until that is queued.
    second_phase: Option<Set>,
    /// The transaction number of the current phase, once it has started.
    number: Option<usize>,
    /// The groups that the transaction's lock request has not reached.
    unsent: Set,
    /// The version of each key when the transaction read it.
    read: Option<[u32; KEYS]>,
}

#[derive(Clone, Copy)]
struct Lock {
    number: usize,
    /// Identifies the transaction over all its phases.
    arrival: usize,
    keys: Set,
    is_revocation: bool,
}

/// A write within one group.
struct Write {
    arrival: usize,
    keys: Set,
    /// The write holds back locks whose number is above this.
    barrier: Option<usize>,
    has_met_revocation: bool,
}

#[derive(Default)]
struct Group {
    locks: Vec<Lock>,
    requested: Vec<Lock>,
    /// The highest transaction number that has requested a lock in this group.
    newest: usize,
    blocked: Vec<Write>,
}

#[derive(Default)]
struct World {
    omit: Option<Omit>,
    versions: [u32; KEYS],
    /// The running and waiting transactions, in the order in which they may start.
    txns: Vec<Transaction>,
    groups: [Group; GROUPS],
    last_number: usize,
    /// How often a transaction started beside another one on the same key.
    shared: u32,
}

fn keys_of(group: usize) -> Set {
    (0..KEYS).filter(|key| key % GROUPS == group).collect()
}

impl World {
    fn submit(&mut self, arrival: usize, rng: &mut fastrand::Rng) {
        let (kind, group) = (rng.u32(..10), rng.usize(..GROUPS));
        let mut any = |most: usize| (0..most).map(|_| rng.usize(..KEYS)).collect::<Set>();
        let (keys, written, second_phase) = match kind {
            0..3 => {
                let keys = any(3) & keys_of(group);
                self.groups[group].blocked.push(Write {
                    arrival,
                    keys,
                    barrier: None,
                    has_met_revocation: false,
                });
                return self.turn(group);
            }
            3..8 => (any(3), Set::EMPTY, None),
            8 => (any(2), any(1), None),
            _ => (Set::EMPTY, any(1), Some(any(1))),
        };
        self.txns.push(Transaction {
            arrival,
            keys: keys | written,
            written,
            is_revocation: second_phase.is_some(),
            overlaps: second_phase.is_none() && rng.bool(),
            second_phase,
            number: None,
            unsent: Set::EMPTY,
            read: None,
        });
    }

    /// Takes a transaction one step further, if it need not wait.
    fn advance(&mut self, at: usize, rng: &mut fastrand::Rng) -> Result<(), Violation> {
        let txn = &self.txns[at];
        let Some(number) = txn.number else {
            self.start(at);
            return Ok(());
        };
        let is_held = |group: usize| {
            !txn.keys.meets(keys_of(group))
                || self.groups[group].locks.iter().any(|lock| lock.number == number)
        };
        if let Some(group) = txn.unsent.iter().nth(rng.usize(..GROUPS)) {
            let Transaction { arrival, keys, is_revocation, .. } = *txn;
            self.txns[at].unsent = txn.unsent - Set::of(group);
            let to = &mut self.groups[group];
            to.newest = to.newest.max(number);
            to.requested.push(Lock { number, arrival, keys: keys & keys_of(group), is_revocation });
        } else if (0..GROUPS).all(is_held) {
            return self.finish_phase(at);
        }
        Ok(())
    }

    fn start(&mut self, at: usize) {
        let txn = &self.txns[at];
        let blocks = |(place, other): (usize, &Transaction)| {
            let claims = other.number.is_some() || place < at && self.omit != Some(Omit::WaitingClaims);
            let conflicts = txn.written.meets(other.keys) || txn.keys.meets(other.written);
            claims
                && conflicts
                && !(txn.overlaps && other.overlaps)
                && self.omit != Some(Omit::ExclusiveWrites)
        };
        if self.txns.iter().enumerate().any(blocks) {
            return;
        }
        self.shared +=
            u32::from(self.txns.iter().any(|other| other.number.is_some() && other.keys.meets(txn.keys)));
        self.last_number += 1;
        let txn = &mut self.txns[at];
        txn.number = Some(self.last_number);
        txn.unsent = (0..GROUPS).filter(|group| txn.keys.meets(keys_of(*group))).collect();
    }

    /// Advances a transaction that holds all its locks: it queues a second phase, reads, or is decided.
    fn finish_phase(&mut self, at: usize) -> Result<(), Violation> {
        let mut txn = self.txns.remove(at);
        if let Some(more) = txn.second_phase.take() {
            let keys = txn.keys | more;
            self.txns.insert(0, Transaction { keys, written: keys, number: None, ..txn });
            return Ok(());
        }
        let Some(read) = txn.read.or(txn.overlaps.then_some(self.versions)) else {
            self.txns.insert(at, Transaction { read: Some(self.versions), ..txn });
            return Ok(());
        };
        if txn.keys.iter().any(|key| read[key] != self.versions[key]) {
            return Err(Violation::StaleRead);
        }
        let across = self
            .txns
            .iter()
            .filter(|other| !(other.is_revocation || txn.overlaps && other.overlaps))
            .map(|other| (other.arrival, other.written));
        let within =
            self.groups.iter().flat_map(|group| &group.blocked).filter(|write| !write.has_met_revocation);
        let mut writes = across.chain(within.map(|write| (write.arrival, write.keys)));
        let overtakes = writes.any(|(arrival, keys)| arrival < txn.arrival && keys.meets(txn.keys));
        if overtakes && !txn.is_revocation && self.omit != Some(Omit::ExclusiveWrites) {
            return Err(Violation::Overtaken);
        }
        txn.written.iter().for_each(|key| self.versions[key] += 1);
        Ok(())
    }

    /// A group drops the locks that have ended, evaluates its writes, and then takes locks.
    fn turn(&mut self, group: usize) {
        let Group { locks, requested, newest, blocked } = &mut self.groups[group];
        locks.retain(|lock| self.txns.iter().any(|txn| txn.arrival == lock.arrival));
        let mut held: Set = locks.iter().flat_map(|lock| lock.keys.iter()).collect();
        let mut for_revocation: Set =
            locks.iter().filter(|lock| lock.is_revocation).flat_map(|lock| lock.keys.iter()).collect();
        blocked.retain_mut(|write| {
            if !write.keys.meets(held) {
                write.keys.iter().for_each(|key| self.versions[key] += 1);
                return false;
            }
            held = held | write.keys;
            if write.keys.meets(for_revocation) && self.omit != Some(Omit::RevocationsPass) {
                for_revocation = for_revocation | write.keys;
                (write.barrier, write.has_met_revocation) = (None, true);
            } else {
                write.barrier.get_or_insert(if self.omit == Some(Omit::OlderLocksPass) {
                    0
                } else {
                    *newest
                });
            }
            true
        });
        let passes = |lock: &mut Lock| {
            let holds_back = |write: &Write| {
                write.keys.meets(lock.keys) && write.barrier.is_some_and(|last| last < lock.number)
            };
            !blocked.iter().any(holds_back) || self.omit == Some(Omit::HoldBack)
        };
        locks.extend(requested.extract_if(.., passes));
    }
}

/// Runs one seed, and returns how often a claim was shared.
fn run(seed: u64, omit: Option<Omit>) -> Result<u32, Violation> {
    let (mut world, mut rng) = (World { omit, ..World::default() }, fastrand::Rng::with_seed(seed));
    let mut arrivals = 0..REQUESTS;
    for _ in 0..1_000 * REQUESTS {
        match rng.u32(..10) {
            0 => arrivals.next().into_iter().for_each(|arrival| world.submit(arrival, &mut rng)),
            1 | 2 => world.turn(rng.usize(..GROUPS)),
            _ if !world.txns.is_empty() => world.advance(rng.usize(..world.txns.len()), &mut rng)?,
            _ if arrivals.is_empty() && world.groups.iter().all(|group| group.blocked.is_empty()) => {
                return Ok(world.shared);
            }
            _ => {}
        }
    }
    Err(Violation::Deadlock)
}

#[test]
fn readers_share_claims_and_promises_hold() {
    let shared =
        (0..2_000).map(|seed| run(seed, None).unwrap_or_else(|broken| panic!("seed {seed}: {broken:?}")));
    assert!(shared.sum::<u32>() > 10_000);
}

#[test]
fn every_rule_is_needed() {
    for (rule, violation) in [
        (Omit::ExclusiveWrites, Violation::StaleRead),
        (Omit::WaitingClaims, Violation::Overtaken),
        (Omit::HoldBack, Violation::Overtaken),
        (Omit::OlderLocksPass, Violation::Deadlock),
        (Omit::RevocationsPass, Violation::Deadlock),
    ] {
        assert!((0..2_000).any(|seed| run(seed, Some(rule)) == Err(violation)), "{rule:?}");
    }
}
