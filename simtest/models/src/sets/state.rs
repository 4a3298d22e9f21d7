//! The replicated state without the keys: a function of the home log alone, and the same in every set.

use super::entry::{GROUPS, Item, Lock, Move, Prefix, SET_OF, SetId, TxnId, groups_of};
use super::{Bug, Probe};
use crate::entry::{Group, Index, KEYS, Key, LEASES, Lease, Revision};
use crate::set::Set;

#[derive(Clone, Debug)]
pub(super) struct State {
    /// The last batch applied.
    pub(super) index: Index,
    pub(super) revision: Revision,
    pub(super) compacted: Revision,
    /// The first batch that watches and state transfers can read.
    pub(super) history: Index,
    pub(super) sets: Set,
    pub(super) owners: [Group; KEYS],
    /// The moves that no compaction has passed, oldest first.
    pub(super) moves: Vec<Move>,
    /// The number of all moves between sets.
    pub(super) epoch: u32,
    /// Keys that are yet to move, and their target.
    pub(super) job: (Set, Group),
    pub(super) permitted: Set,
    /// For each lease that exists, the groups that it is open for.
    pub(super) leases: [Option<Set>; LEASES],
    pub(super) cuts: [Prefix; GROUPS],
    /// Locks that a cut has passed, of transactions that are not over.
    pub(super) standing: Vec<Lock>,
    pub(super) fence: Index,
    /// The finished transactions of the current fence. All numbers below `live` are finished too.
    over: Vec<u32>,
    live: u32,
}

impl State {
    /// A cluster founded with sets `0..sets`.
    pub(super) fn new(sets: usize) -> State {
        State {
            index: 0,
            revision: 1,
            compacted: 0,
            history: 1,
            sets: (0..sets).collect(),
            owners: std::array::from_fn(|key| key % sets),
            moves: Vec::new(),
            epoch: 0,
            job: (Set::EMPTY, 0),
            permitted: (0..KEYS).collect(),
            leases: [None; LEASES],
            cuts: [Prefix::default(); GROUPS],
            standing: Vec::new(),
            fence: 0,
            over: Vec::new(),
            live: 0,
        }
    }

    /// The set that has `key` after the known moves at `revision`. Valid from the revision before the
    /// compaction revision on.
    pub(super) fn holder(&self, key: Key, revision: Revision) -> SetId {
        let next = self.moves.iter().find(|moved| moved.revision > revision && moved.keys.has(key));
        next.map_or(SET_OF[self.owners[key]], |moved| moved.from)
    }

    pub(super) fn holders(&self, keys: Set, revision: Revision) -> Set {
        keys.iter().map(|key| self.holder(key, revision)).collect()
    }

    pub(super) fn groups(&self) -> Set {
        (0..GROUPS).filter(|group| self.sets.has(SET_OF[*group])).collect()
    }

    pub(super) fn owners_of(&self, keys: Set) -> Set {
        keys.iter().map(|key| self.owners[key]).collect()
    }

    pub(super) fn keys_of(&self, groups: Set) -> Set {
        (0..KEYS).filter(|key| groups.has(self.owners[*key])).collect()
    }

    pub(super) fn open(&self, lease: Lease) -> Set {
        self.leases[lease].unwrap_or_default()
    }

    pub(super) fn is_over(&self, txn: TxnId) -> bool {
        txn.fence < self.fence
            || txn.fence == self.fence && (txn.number < self.live || self.over.contains(&txn.number))
    }

    /// Applies an item of the batch `self.index`.
    pub(super) fn take(&mut self, item: &Item, probe: &Probe) {
        self.revision += item.revisions();
        match *item {
            Item::Fence => {
                (self.fence, self.live) = (self.index, 0);
                self.over.clear();
                self.standing.clear();
            }
            Item::Txn(..) | Item::Unchanged(_) => {}
            Item::Cut { group, to, ref locks, .. } => {
                self.cuts[group] = to;
                for lock in locks {
                    if !self.is_over(lock.txn) {
                        self.standing.push(*lock);
                    }
                }
            }
            Item::Decide { number, live } => {
                self.standing.retain(|lock| lock.txn.number != number);
                self.live = live;
                self.over.push(number);
                self.over.retain(|number| *number >= live);
            }
            Item::Grant(lease) => self.leases[lease] = Some(Set::EMPTY),
            Item::Open(lease, group) => self.leases[lease].iter_mut().for_each(|open| open.add(group)),
            Item::Revoke(lease) => self.leases[lease] = None,
            Item::Permit(keys) => self.permitted = keys,
            Item::Job(keys, group) => self.job = (keys - self.keys_of(Set::of(group)), group),
            Item::Assign { keys, group, transfer } => {
                keys.iter().for_each(|key| self.owners[key] = group);
                self.job.0 = self.job.0 - self.keys_of(Set::of(self.job.1));
                if let Some((moved, _)) = transfer {
                    self.moves.push(moved);
                    self.epoch += 1;
                }
            }
            Item::Compact { revision, history } => {
                (self.compacted, self.history) = (revision, history);
                let first = revision + u32::from(probe.has(Bug::MoveDroppedEarly));
                self.moves.retain(|moved| moved.revision >= first);
            }
            Item::AddSet(set) => self.sets.add(set),
            Item::RemoveSet(set) => {
                self.sets = self.sets - Set::of(set);
                self.leases.iter_mut().flatten().for_each(|open| *open = *open - groups_of(set));
            }
        }
    }
}
