//! Implements the evaluator of a raft group other than home: the leader's task that executes its writes in
//! sequence.
//!
//! It evaluates writes of the keys that its group owns, on this member's applied state, and proposes the
//! effects to its group. They are durable then, but have no revision: the home group assigns it with a record
//! in its own log (a CUT), and only then are they applied and acknowledged.
//!
//! * `leadership` starts and ends a term, and runs the event loop in between.
//! * `turn` orders the queued requests and builds batches. `writes` evaluates one write.
//! * `lock_queue` orders lock requests behind the writes that wait for their keys.
//! * `pending` holds the written key-value pairs that have no revision yet.
//! * `receive` logs the key-value pairs of a range that moves here from another replica set.
//! * `visible` refreshes the evaluator's copy of the applied state, which changes on another thread.
//! * `reports` sends the commit position to the home leader.
//! * `drain` prompts the home leader to take the next step while this group is being removed.
//!
//! INVARIANT: when a leader starts evaluating, all entries before its first batch (its fence) have revisions
//! and are applied on this member.

mod drain;
mod leadership;
mod lock_queue;
mod pending;
mod receive;
mod reports;
mod turn;
mod visible;
mod writes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use engine::Engine;
use tokio::time::Instant;

use super::admission::Admission;
use super::cold::ColdRequests;
use super::inbox::{Inbox, Queued};
use super::messages::ToHome;
use super::pipeline::Pipeline;
use super::quotas::QuotaGuard;
use super::terms::run_terms;
use crate::consensus::{Group, Proposed, Retention};
use crate::local::StoreConfig;
use crate::replica::OtherGroups;
use crate::replica::{AppliedState, DiskReads, GroupProgress, Lifecycle, Shards, Usage, ValueCompression};
use crate::state::Order;
use crate::types::{Lock, Reply, Settled, TxnId};
use lock_queue::LockQueue;
use pending::PendingRows;
use visible::Visible;

/// The dependencies of a group's evaluator.
pub(crate) struct GroupInputs {
    pub(crate) config: Arc<StoreConfig>,
    pub(crate) engine: Arc<Engine>,
    pub(crate) disk: DiskReads,
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) other_groups: Arc<OtherGroups>,
    pub(crate) progress: Arc<GroupProgress>,
    pub(crate) shards: Arc<Shards>,
    pub(crate) admission: Admission,
    pub(crate) usage: Arc<Usage>,
    pub(crate) compression: Arc<ValueCompression>,
    pub(crate) retention: Retention,
    pub(crate) to_home: ToHome,
}

/// Evaluates writes on the leader of a group other than home.
struct GroupEvaluator {
    io: GroupInputs,
    group: Group,
    inbox: Inbox,
    order: Order,
    quotas: QuotaGuard,
    in_flight: VecDeque<Proposed>,
    /// Batches without revisions, oldest first.
    backlog: VecDeque<Backlogged>,
    backlog_bytes: usize,
    /// Paces proposals. It tracks the same batches as `backlog`, so its latency includes the wait for the
    /// cut.
    pipeline: Pipeline,
    /// The rows of the backlog, and of the batch being built.
    pending: PendingRows,
    locks: BTreeMap<TxnId, Lock>,
    /// The lease that each transaction in `locks` has locked, if any.
    locked_leases: BTreeMap<TxnId, i64>,
    /// The leases in `locked_leases` at the start of this turn whose locks list no keys. Such a lock covers all
    /// keys of its lease.
    frozen_leases: BTreeSet<i64>,
    visible: Visible,
    /// Responses of this turn that need no revision. They are sent together.
    responses: Vec<(Reply, Settled)>,
    /// Writes that wait for keys, in order, each with its barrier (see `lock_queue`).
    blocked: Vec<(Queued, Option<TxnId>)>,
    cold: ColdRequests,
    lock_queue: LockQueue,
    /// When this member last reported that it is out of space.
    reported_shortage: Option<Instant>,
    /// The home group's log floor, and the raft index up to which this group's entries had revisions when
    /// that floor was first seen.
    floor_wanted: (u64, u64),
}

/// A proposed batch to which no cut has assigned revisions yet.
struct Backlogged {
    seq: u64,
    bytes: usize,
}

/// Evaluates the requests in `inbox` whenever this member leads `group`, until the store stops.
pub(crate) async fn run_group_evaluator(
    io: GroupInputs,
    group: Group,
    inbox: Inbox,
    lifecycle: Arc<Lifecycle>,
) {
    let reports = reports::report_commits(
        group.clone(),
        io.progress.clone(),
        io.applied.clone(),
        io.other_groups.clone(),
        io.to_home.clone(),
    );
    let evaluator = GroupEvaluator {
        io,
        group,
        inbox,
        order: Order::default(),
        quotas: QuotaGuard::default(),
        in_flight: VecDeque::new(),
        backlog: VecDeque::new(),
        backlog_bytes: 0,
        pipeline: Pipeline::new(Instant::now()),
        pending: PendingRows::default(),
        locks: BTreeMap::new(),
        locked_leases: BTreeMap::new(),
        frozen_leases: BTreeSet::new(),
        visible: Visible::default(),
        responses: Vec::new(),
        blocked: Vec::new(),
        cold: ColdRequests::default(),
        lock_queue: LockQueue::default(),
        reported_shortage: None,
        floor_wanted: (0, 0),
    };
    tokio::select! {
        biased;
        () = reports => {}
        () = run_terms(evaluator, lifecycle) => {}
    }
}
