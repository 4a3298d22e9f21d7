//! The shape of the cluster, and what its logs hold.

use crate::entry::{Group, Index, Key, Lease, Revision};
use crate::request::{Op, Request, Row};
use crate::set::Set;

pub(super) type SetId = usize;

pub(super) const SETS: usize = 3;
/// Number of members in each set. Member `id` is in set `id / REPLICAS`.
pub(super) const REPLICAS: usize = 3;
/// Number of groups that own keys, which excludes the home group.
pub(super) const GROUPS: usize = 4;
/// The set of each group. Set 1 has two groups, so that keys also move within a set.
pub(super) const SET_OF: [SetId; GROUPS] = [0, 1, 2, 1];

pub(super) fn groups_of(set: SetId) -> Set {
    (0..GROUPS).filter(|group| SET_OF[*group] == set).collect()
}

pub(super) fn sets_of(groups: Set) -> Set {
    groups.iter().map(|group| SET_OF[group]).collect()
}

/// Live keys with their rows.
pub(super) type Rows = Vec<(Key, Row)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TxnId {
    /// The index, in the home log, of the fence of the leader that started the transaction.
    pub(super) fence: Index,
    pub(super) number: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lock {
    pub(super) txn: TxnId,
    pub(super) group: Group,
    pub(super) keys: Set,
    pub(super) lease: Option<Lease>,
}

/// An entry of a group's log.
#[derive(Clone, Debug)]
pub(super) enum Entry {
    Fence,
    Txn(Request, Vec<Op>),
    Lock(Lock),
    /// A slice on its way to this group. It has no effect by itself.
    Rows(TxnId, Rows),
}

/// A prefix of a group's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Prefix {
    pub(super) entries: Index,
    pub(super) txns: u32,
}

/// A move between sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Move {
    /// The number of earlier moves between sets.
    pub(super) number: u32,
    /// The cluster's revision when the move happened.
    pub(super) revision: Revision,
    pub(super) keys: Set,
    /// The moved keys that exist. Listing them lets the source release them without a read.
    pub(super) live: Set,
    pub(super) from: SetId,
    pub(super) to: SetId,
}

#[derive(Clone, Debug)]
pub(super) enum Item {
    Fence,
    Txn(Request, Vec<Op>),
    /// A request without effects. The server logs nothing; the checker needs its place in the order.
    Unchanged(Request),
    Cut {
        group: Group,
        from: Prefix,
        to: Prefix,
        locks: Vec<Lock>,
    },
    /// Ends transaction `number`, and all transactions with a number below `live`.
    Decide {
        number: u32,
        live: u32,
    },
    Grant(Lease),
    Open(Lease, Group),
    Revoke(Lease),
    Permit(Set),
    /// Replaces the job of moving keys to a group.
    Job(Set, Group),
    /// Assigns keys to a group. For a move between sets, `transfer` has the move and the index of its rows in
    /// the group's log.
    Assign {
        keys: Set,
        group: Group,
        transfer: Option<(Move, Index)>,
    },
    /// Compacts at `revision`. The index `history` is at or before the batch that produced that revision.
    Compact {
        revision: Revision,
        history: Index,
    },
    AddSet(SetId),
    RemoveSet(SetId),
}

/// An entry of the home log, with the position before it.
#[derive(Clone, Debug, Default)]
pub(super) struct Batch {
    pub(super) revision: Revision,
    pub(super) cuts: [Prefix; GROUPS],
    pub(super) items: Vec<Item>,
}

/// The committed entries of all logs.
pub(super) struct Logs {
    /// The home log. Batch 0 is an empty placeholder.
    pub(super) home: Vec<Batch>,
    pub(super) groups: [Vec<Entry>; GROUPS],
}

/// An item's effect on a member's key index.
pub(super) enum Change<'a> {
    Txn(Revision, &'a [Op]),
    /// A move between sets, with the group and log index of the entry that has its rows.
    Move(Move, Group, Index),
}

impl Item {
    pub(super) fn revisions(&self) -> u32 {
        match self {
            Item::Txn(..) => 1,
            Item::Cut { from, to, .. } => to.txns - from.txns,
            _ => 0,
        }
    }
}

impl Logs {
    pub(super) fn last(&self) -> Index {
        self.home.len() - 1
    }

    /// The last batch that starts below `revision`, or the first one.
    pub(super) fn batch_of(&self, revision: Revision) -> Index {
        self.home.partition_point(|batch| batch.revision < revision).max(2) - 1
    }

    /// The changes of an item that follows `revision`, as far as `set` has the logs for them.
    pub(super) fn changes<'a>(&'a self, item: &'a Item, revision: Revision, set: SetId) -> Vec<Change<'a>> {
        match *item {
            Item::Txn(_, ref ops) => vec![Change::Txn(revision + 1, ops)],
            Item::Cut { group, from, to, .. } if SET_OF[group] == set => self.groups[group]
                [from.entries..to.entries]
                .iter()
                .filter_map(|entry| if let Entry::Txn(_, ops) = entry { Some(ops) } else { None })
                .zip(revision + 1..)
                .map(|(ops, revision)| Change::Txn(revision, ops))
                .collect(),
            Item::Assign { group, transfer: Some((moved, at)), .. } => vec![Change::Move(moved, group, at)],
            _ => Vec::new(),
        }
    }

    /// The changes of the batches `first..=last` for `set`.
    pub(super) fn history(&self, first: Index, last: Index, set: SetId) -> impl Iterator<Item = Change<'_>> {
        self.home[..=last].iter().skip(first).flat_map(move |batch| {
            let mut revision = batch.revision;
            batch.items.iter().flat_map(move |item| {
                let changes = self.changes(item, revision, set);
                revision += item.revisions();
                changes
            })
        })
    }
}
