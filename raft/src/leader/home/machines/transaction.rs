//! Defines the state of one cross-group transaction, and detects its conflicts with earlier ones. Only the
//! coordinator changes it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use engine::KeyRange;
use engine::log::GroupId;
use tokio::time::Instant;

use super::Layout;
use crate::eval::Fetched;
use crate::state::{Latches, Sets};
use crate::types::auth::Caller;
use crate::types::sets::{FIRST_SET, SentRow};
use crate::types::{Command, Error, Reply, TxnId};

/// A page of rows in key order, and the unread remainder of the key range, if any.
pub(crate) type Rows = (Vec<SentRow>, Option<KeyRange>);

/// The data that a transaction has fetched from other sets.
#[derive(Default)]
pub(crate) enum Supply {
    #[default]
    Nothing,
    /// A fetch is running, or the rows of a slice wait for their cut.
    Awaited,
    View(Box<Fetched>),
    /// The keys of the lease that the transaction revokes, in order.
    Attached(Vec<Bytes>),
    Failed(Error),
}

/// A running or queued cross-group transaction.
pub(crate) struct Transaction {
    pub(crate) caller: Caller,
    pub(crate) command: Command,
    pub(super) reply: Option<Reply>,
    /// All keys that the transaction accesses. For a move, this is the range as it was when requested,
    /// whatever is split or merged later.
    pub(crate) keys: Vec<KeyRange>,
    /// The subset of `keys` that the transaction claims exclusively, while it shares the remaining keys with
    /// other readers. `None` if all its claims are exclusive.
    pub(super) written: Option<Vec<KeyRange>>,
    /// Leases that the transaction revokes, or attaches keys to.
    pub(super) leases: Vec<i64>,
    /// The keys that each group must lock; empty until the transaction runs.
    pub(super) locks: BTreeMap<GroupId, Vec<KeyRange>>,
    /// The transaction's numbers in its earlier phases, under which it has locked other keys.
    pub(super) earlier_phases: Vec<u64>,
    /// The groups that lock the lease being revoked, in this phase.
    pub(crate) lease_locks: BTreeSet<GroupId>,
    /// When to request the transaction's missing locks again; `None` before the first request of the current
    /// phase.
    pub(super) retry_at: Option<Instant>,
    pub(super) supply: Supply,
    pub(super) deadline: Instant,
}

impl Transaction {
    pub(crate) fn revokes(&self) -> Option<i64> {
        if let Command::LeaseRevoke(id) = self.command { Some(id) } else { None }
    }

    /// The groups to open this write's leases for, each with those leases. An opened group may attach keys to
    /// the lease by itself. A group in the first set is opened only if the write concerns no other group; the
    /// next such write can then bypass the home leader. Groups outside the first set are always opened, since
    /// a revocation finds keys there only in opened groups.
    pub(crate) fn opens(&self, sets: &Sets) -> Vec<(GroupId, Vec<i64>)> {
        let opens = |group: &&GroupId| {
            self.revokes().is_none() && (self.locks.len() == 1 || sets.of_group(**group) != FIRST_SET)
        };
        self.locks.keys().filter(opens).map(|group| (*group, self.leases.clone())).collect()
    }

    /// The first group that does not hold its lock for `txn` yet, if any.
    pub(crate) fn missing_lock(
        &self,
        txn: TxnId,
        is_held: impl Fn(GroupId, TxnId) -> bool,
    ) -> Option<GroupId> {
        self.locks.keys().copied().find(|group| !is_held(*group, txn))
    }

    /// The groups that the transaction needs in order to finish. May contain duplicates.
    pub(super) fn needed(&self, layout: &Layout) -> impl Iterator<Item = GroupId> {
        let owners = self.keys.iter().flat_map(|keys| layout.ranges.parts(keys)).map(|(_, owner)| owner);
        let open = self.revokes().into_iter().flat_map(|lease| layout.open_leases.groups(lease));
        let is_slice = self.is_slice() && !self.keys.is_empty();
        owners.chain(open).chain(layout.sets.jobs.front().filter(|_| is_slice).map(|job| job.to))
    }

    fn exclusive_keys(&self) -> &[KeyRange] {
        self.written.as_ref().unwrap_or(&self.keys)
    }

    /// Whether the transaction moves a slice to another set.
    pub(crate) fn is_slice(&self) -> bool {
        matches!(self.command, Command::Set(_))
    }
}

/// The keys and leases claimed by earlier transactions, against which a waiting transaction is checked for
/// conflicts.
///
/// Transactions share the keys that none of them writes. A revocation needs its lease exclusively, while any
/// number of writes may attach keys to it. Revocations share keys with each other, since each deletes only
/// those that are attached to its own lease at the end.
#[derive(Default)]
pub(super) struct Claims {
    of_revocations: (Latches, BTreeSet<i64>),
    of_others: (Latches, BTreeSet<i64>),
    /// All keys of the non-revocation transactions that claim some keys as shared. `of_others` has only their
    /// exclusive keys.
    read: Latches,
}

impl Claims {
    pub(super) fn add(&mut self, txn: &Transaction) {
        let (keys, leases) =
            if txn.revokes().is_some() { &mut self.of_revocations } else { &mut self.of_others };
        txn.exclusive_keys().iter().for_each(|claimed| keys.take(claimed));
        leases.extend(&txn.leases);
        if txn.written.is_some() {
            txn.keys.iter().for_each(|claimed| self.read.take(claimed));
        }
    }

    pub(super) fn conflict_with(&self, txn: &Transaction) -> bool {
        let on_keys = |(keys, _): &(Latches, _)| txn.keys.iter().any(|claimed| keys.meets(claimed));
        let on_leases =
            |(_, leases): &(_, BTreeSet<i64>)| txn.leases.iter().any(|lease| leases.contains(lease));
        on_keys(&self.of_others)
            || txn.exclusive_keys().iter().any(|claimed| self.read.meets(claimed))
            || on_leases(&self.of_revocations)
            || if txn.revokes().is_some() {
                on_leases(&self.of_others)
            } else {
                on_keys(&self.of_revocations)
            }
    }
}
