//! The home group's sequential evaluator.
//!
//! It takes all waiting requests, evaluates each on the applied state with the batches in flight on top, and proposes the effects as one
//! batch. Revisions and responses are known at evaluation; a response is held until its batch is applied. Meanwhile the next batch is
//! evaluated, so requests gather into batches by themselves.
//!
//! * `leadership`: the start and end of a term, and the event loop in between.
//! * `turn`: dispatches each request. `admit`: permissions and admission. `batch`: building and proposing batches.
//! * `writes`, `leases`, `admin`, `members`, `groups`, `range_steps`, `retire`, `dictionaries`: the requests, by subject.
//! * `large`: deletions that take several batches. `across`, `decide`: transactions over several groups. `cuts`: revisions for other groups.
//! * `revocation`, `expiry`: leases with keys in other groups. `stalls`: requests that wait for a silent group.
//! * `sets`, `set_changes`: replica sets. `fetches`: rows from other sets. `moves`: ranges on their way to another set.
//!
//! INVARIANTS
//! * `revision`, `compacted`, `leases`, `open_leases`, `alarms`, `auth`, `groups`, `sets` and `ranges` are what the home state will hold once all
//!   batches in flight are applied. The state machine asserts the revision of each batch.
//! * `order.seq` is the number of the last batch proposed after the fence.

mod across;
mod admin;
mod admit;
mod batch;
mod cuts;
mod decide;
mod dictionaries;
mod expiry;
mod fetches;
mod groups;
mod large;
mod leadership;
mod leases;
mod members;
mod misfit;
mod moves;
mod range_steps;
mod retire;
mod revocation;
mod set_changes;
mod sets;
mod stalls;
mod turn;
mod writes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use engine::Engine;
use engine::log::GroupId;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use tokio::sync::watch;
use tokio::time::Instant;

use super::admission::Admission;
use super::inbox::{Inbox, Queued};
use super::messages::ToGroups;
use super::quotas::QuotaGuard;
use super::terms::run_terms;
use crate::consensus::{Group, Retention, Standing};
use crate::eval::Overlay;
use crate::local::StoreConfig;
use crate::remote::Remote;
use crate::replica::{
    AppliedState, Leadership, Lifecycle, OtherGroups, Proposals, Shards, Usage, ValueCompression,
};
use crate::state::Sets;
use crate::state::{Auth, Leases, OpenLeases, Order, Place, Ranges};
use crate::types::Counters;
use crate::types::request::Alarm;
use across::Across;
use batch::InFlight;
use cuts::CutPacing;
use expiry::Expiry;
use fetches::Fetches;
use large::LargeDeletion;
use moves::Mover;
use retire::Retirements;

/// What the home evaluator reads and writes.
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

/// See the module's text.
struct HomeEvaluator {
    io: HomeInputs,
    group: Group,
    inbox: Inbox,
    /// The changes of keys in the batches in flight.
    overlay: Overlay,
    in_flight: VecDeque<InFlight>,
    order: Order,
    quotas: QuotaGuard,
    revision: i64,
    compacted: i64,
    /// An expired lease is suspended here while its revocation waits.
    leases: Leases,
    open_leases: OpenLeases,
    expiry: Expiry,
    alarms: BTreeSet<Alarm>,
    auth: Auth,
    /// Up to where the other groups' entries have revisions.
    groups: BTreeMap<GroupId, Place>,
    cuts: CutPacing,
    ranges: Ranges,
    retirements: Retirements,
    across: Across,
    sets: Sets,
    fetches: Fetches,
    mover: Mover,
    /// At most one is in progress.
    large: Option<LargeDeletion>,
    /// Requests that wait for a large deletion or for the end of a lease, in order.
    blocked: Vec<Queued>,
    last_proposal: Instant,
    /// Raft index up to which some member wants to purge its log.
    floor_wanted: u64,
    standing: Standing,
    /// The other members are lost, and are still to be removed.
    forces_new_cluster: bool,
    random: SmallRng,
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
        in_flight: VecDeque::new(),
        order: Order::default(),
        quotas: QuotaGuard::default(),
        revision: 0,
        compacted: -1,
        leases: Leases::default(),
        open_leases: OpenLeases::default(),
        expiry: Expiry::default(),
        alarms: BTreeSet::new(),
        auth: Auth::default(),
        groups: BTreeMap::new(),
        cuts: CutPacing::default(),
        ranges: Ranges::default(),
        retirements: Retirements::default(),
        across: Across::default(),
        sets: Sets::default(),
        fetches: Fetches::default(),
        mover: Mover::default(),
        large: None,
        blocked: Vec::new(),
        last_proposal: Instant::now(),
        floor_wanted: 0,
        standing: Standing::default(),
        forces_new_cluster: io.config.forces_new_cluster,
        random: SmallRng::seed_from_u64(io.config.seed ^ 0x6c65_6173_6573),
        io,
    };
    run_terms(evaluator, lifecycle).await;
}
