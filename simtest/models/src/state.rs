//! The replicated state: a pure function of the home log, and of the entries that its cuts name.
//!
//! It has one position for all groups, the last home entry applied. A flush is a copy of it, and so is the
//! image that another member installs.

use std::rc::Rc;

use crate::entry::{
    Entry, FIRST_GROUPS, GROUPS, Group, HOME, Index, Item, KEYS, LEASES, Lease, Lock, Order, Place, Revision,
};
use crate::planted::Bug;
use crate::probe::Probe;
use crate::request::Row;
use crate::set::Set;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) revision: Revision,
    pub(crate) compacted: Revision,
    pub(crate) rows: [Option<Row>; KEYS],
    pub(crate) owners: [Group; KEYS],
    /// Keys that the user may write.
    pub(crate) permitted: Set,
    /// For each lease that exists, the groups that it is open for.
    pub(crate) leases: [Option<Set>; LEASES],
    /// All groups ever created, including the retired ones.
    pub(crate) born: Set,
    pub(crate) draining: Set,
    pub(crate) retired: Set,
    /// For each group, the end of its last cut. For the home group, the last entry applied.
    pub(crate) applied: [Place; GROUPS],
    /// For each group, the revision after its last cut.
    pub(crate) last_cut: [Revision; GROUPS],
    /// Locks that a cut has passed, of transactions that are not over.
    pub(crate) standing: Vec<Lock>,
    /// The finished transactions of the current fence. All numbers below `live` are finished too.
    over: Vec<u32>,
    live: u32,
}

impl State {
    pub(crate) fn new() -> State {
        State {
            revision: 1,
            compacted: 0,
            rows: [None; KEYS],
            owners: std::array::from_fn(|key| key % FIRST_GROUPS),
            permitted: (0..KEYS).collect(),
            leases: [None; LEASES],
            born: (0..FIRST_GROUPS).collect(),
            draining: Set::EMPTY,
            retired: Set::EMPTY,
            applied: [Place::default(); GROUPS],
            last_cut: [0; GROUPS],
            standing: Vec::new(),
            over: Vec::new(),
            live: 0,
        }
    }

    /// The last entry of the home log that is applied.
    pub(crate) fn index(&self) -> Index {
        self.applied[HOME].index
    }

    /// The groups in service.
    pub(crate) fn groups(&self) -> Set {
        self.born - self.retired
    }

    /// The groups that keys may move to.
    pub(crate) fn targets(&self) -> Set {
        self.groups() - self.draining
    }

    pub(crate) fn owners_of(&self, keys: Set) -> Set {
        keys.iter().map(|key| self.owners[key]).collect()
    }

    pub(crate) fn keys_of(&self, group: Group) -> Set {
        (0..KEYS).filter(|key| self.owners[*key] == group).collect()
    }

    /// The groups that a lease is open for; none if it does not exist.
    pub(crate) fn open(&self, lease: Lease) -> Set {
        self.leases[lease].unwrap_or_default()
    }

    pub(crate) fn is_over(&self, txn: Order) -> bool {
        let fence = self.applied[HOME].order.fence();
        txn.fence() < fence || txn.fence() == fence && (txn.seq < self.live || self.over.contains(&txn.seq))
    }

    /// Applies the next entry of the home log. `log` must give logs that have what its cuts name. `observe`
    /// sees each item, also those of other groups, with the state after it.
    pub(crate) fn apply<'a>(
        &mut self,
        entry: &Entry,
        log: impl Fn(Group) -> &'a [Rc<Entry>],
        probe: &Probe,
        mut observe: impl FnMut(Group, &Item, &State),
    ) {
        if entry.place.order.fence() != self.applied[HOME].order.fence() {
            (self.over, self.live) = (Vec::new(), 0);
            if !probe.has(Bug::FenceKeepsLocks) {
                self.standing.clear();
            }
        }
        self.applied[HOME] = entry.place;
        for item in &entry.items {
            if let Item::Cut { group, from, to } = *item {
                for item in log(group)[from.index + 1..=to.index].iter().flat_map(|entry| &entry.items) {
                    self.take(item, probe);
                    observe(group, item, self);
                }
            }
            self.take(item, probe);
            observe(HOME, item, self);
        }
    }

    /// Applies one item. For a cut, the caller applies the entries that it covers.
    pub(crate) fn take(&mut self, item: &Item, probe: &Probe) {
        match *item {
            Item::Txn { ref ops, .. } => {
                self.revision += 1;
                for (key, row) in ops {
                    self.rows[*key] = row.map(|row| row.at(self.revision));
                }
            }
            Item::Unchanged(_) => {}
            Item::Lock(lock) if self.is_over(lock.txn) && !probe.has(Bug::LateLockStands) => {}
            Item::Lock(lock) => self.standing.push(lock),
            Item::Cut { group, to, .. } => (self.applied[group], self.last_cut[group]) = (to, self.revision),
            Item::Decide { number, live } => {
                let fence = self.applied[HOME].order.fence();
                self.standing.retain(|lock| (lock.txn.fence(), lock.txn.seq) != (fence, number));
                self.live = self.live.max(live);
                self.over.push(number);
                self.over.retain(|number| *number >= live);
            }
            Item::Grant(lease) => self.leases[lease] = Some(Set::EMPTY),
            Item::Open(lease, group) => self.leases[lease] = Some(self.open(lease) | Set::of(group)),
            Item::Revoke(lease) => self.leases[lease] = None,
            Item::Assign(keys, group) => keys.iter().for_each(|key| self.owners[key] = group),
            Item::Permit(keys) => self.permitted = keys,
            Item::Born(group) => self.born.add(group),
            Item::Drain(group) => self.draining.add(group),
            Item::Retire(group) => {
                self.draining = self.draining - Set::of(group);
                self.retired.add(group);
                if !probe.has(Bug::RetiredStaysOpen) {
                    self.leases.iter_mut().flatten().for_each(|open| *open = *open - Set::of(group));
                }
            }
            Item::Compact(revision) => self.compacted = revision,
        }
    }
}
