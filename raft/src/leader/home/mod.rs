//! The home group's sequential evaluator.
//!
//! It takes all waiting requests, evaluates each on the applied state with the batches in flight on top, and proposes the effects as one
//! batch. Revisions and responses are known at evaluation; a response is held until its batch is applied. Meanwhile the next batch is
//! evaluated, so requests gather into batches by themselves.
//!
//! `machines` has the state and the rules of batching, leases, transactions over several groups, moves and large deletions. The other
//! modules evaluate requests, pass events to the machines, and carry out what they return:
//!
//! * `leadership`: the start and end of a term. `event_loop`: the events and the work in between.
//! * `turn`: dispatches each request. `admit`: permissions and admission. `batch`: building and proposing batches.
//! * `reads`: the reads of the index for one command, which come before its effects.
//! * `writes`, `leases`, `admin`, `members`, `groups`, `range_steps`, `retire`, `dictionaries`: the requests, by subject.
//! * `large`: deletions that take several batches. `across`, `decide`: transactions over several groups. `cuts`: revisions for other groups.
//! * `revocation`: leases with keys in other groups.
//! * `sets`, `set_changes`: replica sets. `fetches`: rows from other sets. `moves`: ranges on their way to another set.
//!
//! INVARIANT: `revision`, `compacted`, `alarms`, `auth`, `layout` and the lessor's leases are what the home state will hold once all batches
//! in flight are applied. The state machine asserts the revision of each batch.

mod across;
mod admin;
mod admit;
mod batch;
mod cuts;
mod decide;
mod dictionaries;
mod event_loop;
mod fetches;
mod groups;
mod large;
mod leadership;
mod leases;
mod machines;
mod members;
mod misfit;
mod moves;
mod range_steps;
mod reads;
mod retire;
mod revocation;
mod set_changes;
mod sets;
mod turn;
mod writes;

use std::sync::Arc;

use engine::Engine;
use sorted::VecSet;
use tokio::sync::watch;
use tokio::time::Instant;

use super::admission::Admission;
use super::cold::ColdRequests;
use super::inbox::{Inbox, Queued};
use super::messages::ToGroups;
use super::quotas::QuotaGuard;
use super::terms::run_terms;
use crate::consensus::{Group, Proposed, Retention, Standing};
use crate::eval::Overlay;
use crate::local::StoreConfig;
use crate::remote::Remote;
use crate::replica::{
    AppliedState, Leadership, Lifecycle, OtherGroups, Proposals, Shards, Usage, ValueCompression,
};
use crate::state::Auth;
use crate::types::Counters;
use crate::types::request::Alarm;
use fetches::Fetches;
use machines::{Batcher, Coordinator, LargeDeletion, Layout, Lessor, Mover};

/// The dependencies of the home evaluator.
pub(crate) struct HomeInputs {
    pub(crate) config: Arc<StoreConfig>,
    pub(crate) engine: Arc<Engine>,
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) other_groups: Arc<OtherGroups>,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) proposals: Arc<Proposals>,
    pub(crate) shards: Arc<Shards>,
    pub(crate) counters: Arc<Counters>,
    /// Raft index up to which this member's tables hold the log.
    pub(crate) flushed: watch::Receiver<u64>,
    pub(crate) admission: Admission,
    pub(crate) usage: Arc<Usage>,
    pub(crate) compression: Arc<ValueCompression>,
    pub(crate) retention: Retention,
    pub(crate) to_groups: ToGroups,
    pub(crate) remote: Arc<Remote>,
}

/// The home group's evaluator. It connects the state machines to the inbox, raft, the clock and the other groups.
struct HomeEvaluator {
    io: HomeInputs,
    group: Group,
    inbox: Inbox,
    /// The changes of keys in the batches in flight.
    overlay: Overlay,
    quotas: QuotaGuard,
    revision: i64,
    compacted: i64,
    alarms: VecSet<Alarm>,
    auth: Auth,
    layout: Layout,
    batcher: Batcher<Proposed>,
    lessor: Lessor,
    /// The term in which the lease clock was last started.
    lease_clock_term: u64,
    across: Coordinator,
    fetches: Fetches,
    mover: Mover,
    /// The large deletion in progress. There is at most one.
    large: Option<LargeDeletion>,
    /// Requests that wait for a large deletion or for the end of a lease, in order.
    blocked: Vec<Queued>,
    /// Cross-group writes that have released their locks, and start again after the large deletion.
    withdrawn: Vec<Queued>,
    cold: ColdRequests,
    /// Raft index up to which some member wants to purge its log.
    floor_wanted: u64,
    standing: Standing,
    /// Set after `--force-new-cluster`, until the lost members are removed.
    forces_new_cluster: bool,
}

/// Evaluates the requests in `inbox` whenever this member leads the home group, until the store stops.
pub(crate) async fn run_home_evaluator(
    io: HomeInputs,
    group: Group,
    inbox: Inbox,
    lifecycle: Arc<Lifecycle>,
) {
    let evaluator = HomeEvaluator {
        group,
        inbox,
        overlay: Overlay::default(),
        quotas: QuotaGuard::default(),
        revision: 0,
        compacted: -1,
        alarms: VecSet::new(),
        auth: Auth::default(),
        layout: Layout::default(),
        batcher: Batcher::new(Instant::now()),
        lessor: Lessor::new(io.config.min_lease_ttl_seconds(), io.config.seed),
        lease_clock_term: 0,
        across: Coordinator::default(),
        fetches: Fetches::default(),
        mover: Mover::new(io.remote.election),
        large: None,
        blocked: Vec::new(),
        withdrawn: Vec::new(),
        cold: ColdRequests::default(),
        floor_wanted: 0,
        standing: Standing::default(),
        forces_new_cluster: io.config.forces_new_cluster,
        io,
    };
    run_terms(evaluator, lifecycle).await;
}
