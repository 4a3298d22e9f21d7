//! What the logs hold, and which batches are valid.
//!
//! Raft may reject one proposal and still commit later ones that were evaluated on top of it. So a batch that
//! does not directly follow the last valid one is void.

use crate::planted::Bug;
use crate::probe::Probe;
use crate::request::{Op, Request};
use crate::set::Set;

pub(crate) type Key = usize;
pub(crate) type Group = usize;
pub(crate) type Lease = usize;
pub(crate) type MemberId = usize;
pub(crate) type Index = usize;
pub(crate) type Term = u32;
pub(crate) type Revision = u32;

pub(crate) const KEYS: usize = 6;
/// Number of group ids in a run. Ids are not reused.
pub(crate) const GROUPS: usize = 6;
/// Number of groups in a new cluster, including the home group.
pub(crate) const FIRST_GROUPS: usize = 3;
/// Number of lease ids. Each is granted repeatedly.
pub(crate) const LEASES: usize = 3;
pub(crate) const HOME: Group = 0;

/// Identifies a batch or a cross-group transaction by its leader's fence (term and generation) and a sequence
/// number. Batch 0 is the fence itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Order {
    pub(crate) term: Term,
    pub(crate) generation: u32,
    pub(crate) seq: u32,
}

impl Order {
    pub(crate) fn fence(self) -> (Term, u32) {
        (self.term, self.generation)
    }
}

/// A position in a log, with a summary of the entries up to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) index: Index,
    pub(crate) term: Term,
    /// Number of transactions in valid batches so far.
    pub(crate) txns: u32,
    /// The order of the last valid batch.
    pub(crate) order: Order,
}

/// Holds back writes in one group until a cross-group transaction is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lock {
    pub(crate) group: Group,
    pub(crate) txn: Order,
    pub(crate) keys: Set,
    /// Puts that name this lease are held back too.
    pub(crate) lease: Option<Lease>,
}

/// A part of a batch. Groups other than home have only `Txn` and `Lock`.
#[derive(Clone, Debug)]
pub(crate) enum Item {
    /// A write that takes one revision. Only the home leader knows `revision` in advance, and puts it in its
    /// response.
    Txn {
        request: Request,
        ops: Vec<Op>,
        revision: Option<Revision>,
    },
    /// The home leader responded that a request has no effect. Only the checker reads this.
    Unchanged(Request),
    Lock(Lock),
    Cut {
        group: Group,
        from: Place,
        to: Place,
    },
    /// Ends transaction `number`, and all transactions with a number below `live`.
    Decide {
        number: u32,
        live: u32,
    },
    Grant(Lease),
    Open(Lease, Group),
    Revoke(Lease),
    Assign(Set, Group),
    /// The keys that the user may write from here on.
    Permit(Set),
    Born(Group),
    Drain(Group),
    Retire(Group),
    Compact(Revision),
}

/// The items that a leader proposes as one raft entry.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) order: Order,
    pub(crate) items: Vec<Item>,
}

#[derive(Debug, Default)]
pub(crate) struct Entry {
    pub(crate) place: Place,
    /// The batch's items. A void batch has none.
    pub(crate) items: Vec<Item>,
}

impl Entry {
    /// The entry that a leader of `term` appends after `last`.
    pub(crate) fn after(last: Place, term: Term, Batch { order, items }: Batch, probe: &Probe) -> Entry {
        let follows = match order.seq {
            0 => order.fence() > last.order.fence(),
            _ if probe.has(Bug::VoidCounts) => order.fence() == last.order.fence(),
            _ => order == Order { seq: last.order.seq + 1, ..last.order },
        };
        let place = Place { index: last.index + 1, term, ..last };
        if !follows || order.term != term {
            return Entry { place, items: Vec::new() };
        }
        let txns = items.iter().filter(|item| matches!(item, Item::Txn { .. })).count() as u32;
        Entry { place: Place { txns: last.txns + txns, order, ..place }, items }
    }
}
