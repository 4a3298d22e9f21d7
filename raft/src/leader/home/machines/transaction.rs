//! Defines the state of one cross-group transaction. Only the coordinator changes it.

use std::collections::BTreeSet;

use bytes::Bytes;
use engine::log::GroupId;
use engine::{KeyRange, Preloaded};
use sorted::VecMap;
use tokio::time::Instant;

use super::Layout;
use super::claims::Shape;
use crate::eval::Fetched;
use crate::state::Sets;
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
    /// A fetch or a disk read is running, or the rows of a slice wait for their cut.
    Awaited,
    View(Box<Fetched>),
    /// The keys of the lease that the transaction revokes, in order. Of a large lease, only the first ones.
    Attached(Vec<Bytes>),
    Failed(Error),
}

/// A running or queued cross-group transaction.
pub(crate) struct Transaction {
    pub(crate) caller: Caller,
    pub(crate) command: Command,
    pub(super) reply: Option<Reply>,
    /// All keys that the transaction accesses. For a move, this is the range as it was when requested,
    /// whatever is split or merged later. For a large revocation it is the whole key space.
    pub(crate) keys: Vec<KeyRange>,
    /// The subset of `keys` that the transaction claims exclusively, while it shares the remaining keys with
    /// other readers. `None` if all its claims are exclusive.
    pub(super) written: Option<Vec<KeyRange>>,
    pub(super) shape: Shape,
    /// Whether this write may run beside others of its kind on the same keys. Fixed once it starts.
    pub(super) overlaps: bool,
    /// The revision of the transaction's fetched view, once it has one.
    pub(super) read_at: Option<i64>,
    /// Leases that the transaction revokes, or attaches keys to.
    pub(super) leases: Vec<i64>,
    /// The keys that each group must lock; empty until the transaction runs.
    pub(super) locks: VecMap<GroupId, Vec<KeyRange>>,
    /// The transaction's numbers in its earlier phases, under which it has locked other keys.
    pub(super) earlier_phases: Vec<u64>,
    /// The groups that lock the lease being revoked, in this phase.
    pub(crate) lease_locks: BTreeSet<GroupId>,
    /// When to request the transaction's missing locks again; `None` before the first request of the current
    /// phase.
    pub(super) retry_at: Option<Instant>,
    pub(super) supply: Supply,
    /// The results of its disk reads, from their arrival until the next attempt to decide it.
    pub(super) preloaded: Option<Preloaded>,
    pub(super) deadline: Instant,
}

impl Transaction {
    pub(crate) fn revokes(&self) -> Option<i64> {
        if let Command::LeaseRevoke(id) = self.command { Some(id) } else { None }
    }

    /// Whether this is a write whose client no longer waits.
    pub(crate) fn is_abandoned(&self) -> bool {
        self.command.as_write().is_some() && self.reply.as_ref().is_some_and(Reply::is_abandoned)
    }

    /// Whether the transaction revokes a lease with too many keys to list.
    pub(crate) fn is_large_revocation(&self) -> bool {
        self.revokes().is_some() && self.keys == [KeyRange::all()]
    }

    /// Whether the transaction must be evaluated on the home leader's own index, even if there are several sets
    /// by now. It has started with one set, and its claims keep its keys there.
    pub(crate) fn is_local(&self) -> bool {
        self.overlaps && self.shape != Shape::Points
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
        let owners = layout.parts_to_lock(&self.keys, self.revokes()).map(|(_, owner)| owner);
        let open = self.revokes().into_iter().flat_map(|lease| layout.open_leases.groups(lease));
        let is_slice = self.is_slice() && !self.keys.is_empty();
        owners.chain(open).chain(layout.sets.jobs.front().filter(|_| is_slice).map(|job| job.to))
    }

    pub(super) fn exclusive_keys(&self) -> &[KeyRange] {
        self.written.as_ref().unwrap_or(&self.keys)
    }

    /// Whether the transaction moves a slice to another set.
    pub(crate) fn is_slice(&self) -> bool {
        matches!(self.command, Command::Set(_))
    }
}
