//! Shares the replicated state, as this member has applied it, between the state machine and all other tasks.
//!
//! The state machine owns the one [`StateWriter`]. Every other task reads through [`AppliedState`]. Most of
//! its methods return a copy. `policy`, `ranges` and `locks` return lock guards, which must be dropped before
//! an await.
//!
//! INVARIANT: `index() <= position().1`: the raft index that is visible to readers never exceeds that of the
//! last entry in the state. The state is ahead while entries are being applied; the two are equal again once
//! the entries are visible in the engine's index.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use engine::log::GroupId;
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard};
use sorted::{VecMap, VecSet};
use tokio::sync::watch;

use super::auth::Published;
use super::placement::PublishedPlacement;
use crate::state::Placement;
use crate::state::{GroupState, HistoryPoint, HomeState, Lease, Order, Place, Ranges};
use crate::types::policy::Policy;
use crate::types::request::{Alarm, AlarmKind, Member, RetirementStage};
use crate::types::{Error, FormatVersion, HOME, Lock, Result, TxnId};

/// Shared read access to the home group's applied state.
pub struct AppliedState {
    pub(super) state: Mutex<HomeState>,
    /// A copy of the auth state that every request may check without the lock of `state`.
    auth: Published,
    /// A copy of the range map, readable without the lock of `state`.
    ranges: RwLock<Ranges>,
    /// A copy of the placement, readable without the lock of `state`.
    pub(super) placement: PublishedPlacement,
    /// A copy of the policy, readable without the lock of `state`.
    policy: RwLock<Arc<Policy>>,
    /// Raft index up to which the log is applied and visible.
    index: watch::Sender<u64>,
    /// Raft index up to which every member has the log.
    log_floor: watch::Sender<u64>,
    /// Signalled when the members or raft's membership change.
    members_changed: watch::Sender<()>,
    is_learner: AtomicBool,
    /// This member's id.
    pub(super) member: u64,
    /// The members as of this member's first start.
    initial_members: Vec<Member>,
    /// After a start that forces a new cluster: the last revision that was known to be committed.
    pub forced_after: std::sync::OnceLock<i64>,
    /// After such a start: the old cluster's members, including this one and those already removed.
    pub members_before_force: std::sync::OnceLock<BTreeSet<u64>>,
}

/// The state machine's handle for changing and publishing the applied state.
pub struct StateWriter(Arc<AppliedState>);

/// A read view of the cross-group transactions' locks. Holding it blocks the state machine, so drop it before
/// an await.
pub struct LockView<'a> {
    state: MutexGuard<'a, HomeState>,
    applied: &'a AppliedState,
}

/// The part of the state that a status response shows, as of one moment.
pub struct StateSummary {
    pub index: u64,
    pub revision: i64,
    /// The compaction revision; −1 before the first compaction.
    pub compacted: i64,
    pub alarms: Vec<Alarm>,
}

impl AppliedState {
    /// Raft index up to which the log is applied and visible.
    pub fn index(&self) -> u64 {
        *self.index.borrow()
    }

    /// Waits until [`AppliedState::index`] reaches `index`.
    pub async fn until_index(&self, index: u64) {
        // The sender lives as long as `self`.
        let _ = self.index.subscribe().wait_for(|applied| *applied >= index).await;
    }

    /// Term and raft index of the last entry in the state.
    pub fn position(&self) -> (u64, u64) {
        let state = self.state.lock();
        (state.term, state.index)
    }

    /// The fence and sequence number of the last valid batch.
    pub fn order(&self) -> Order {
        self.state.lock().order
    }

    /// Raft index of the last entry in the state.
    pub fn state_index(&self) -> u64 {
        self.state.lock().index
    }

    /// A copy of the whole state.
    pub fn snapshot(&self) -> HomeState {
        self.state.lock().clone()
    }

    /// Calls `read` at a moment when the engine's index matches the state; nothing is applied until it
    /// returns.
    pub async fn read_consistent<T>(&self, read: impl FnOnce(&HomeState) -> T) -> T {
        loop {
            let index = {
                let state = self.state.lock();
                if state.index == self.index() {
                    return read(&state);
                }
                state.index
            };
            self.until_index(index).await;
        }
    }

    pub fn summary(&self) -> StateSummary {
        let state = self.state.lock();
        let HomeState { index, revision, compacted, .. } = *state;
        StateSummary { index, revision, compacted, alarms: state.alarms.iter().copied().collect() }
    }

    pub fn cluster_version(&self) -> FormatVersion {
        self.state.lock().cluster_version
    }

    pub fn auth(&self) -> &Published {
        &self.auth
    }

    pub fn policy(&self) -> RwLockReadGuard<'_, Arc<Policy>> {
        self.policy.read()
    }

    pub fn highest_dictionary(&self) -> u32 {
        self.state.lock().dictionaries.highest
    }

    /// Whether superseded compression dictionaries must be kept until `group` has applied a batch that was
    /// built after they were superseded.
    pub fn awaits_batch_of(&self, group: GroupId) -> bool {
        self.state.lock().dictionaries.awaits(group)
    }

    // --- history ---

    /// The compaction revision; −1 before the first compaction.
    pub fn compacted(&self) -> i64 {
        self.state.lock().compacted
    }

    /// Returns two log positions from which a watch can replay: the last one before revision `from`, and the
    /// oldest one.
    ///
    /// # Errors
    /// [`Error::Compacted`] if `from` is below the compaction revision.
    pub fn history_points(&self, from: i64) -> Result<(Option<HistoryPoint>, Option<HistoryPoint>)> {
        let state = self.state.lock();
        if from < state.compacted {
            return Err(Error::Compacted);
        }
        // The first change has revision 2.
        let next = state.history.partition_point(|start| start.point.revision < from.max(2));
        let before = next.checked_sub(1).map(|at| state.history[at].point);
        Ok((before, state.history.front().map(|start| start.point)))
    }

    /// The first raft index of each group that the watch history needs.
    pub fn history_floors(&self) -> VecMap<GroupId, u64> {
        self.state.lock().history_floors().collect()
    }

    /// Raft index of the first part of the large deletion in progress.
    pub fn first_part(&self) -> Option<u64> {
        self.state.lock().parts.as_ref().map(|parts| parts.before.point.index)
    }

    /// Raft index up to which every member has a group's log.
    pub fn log_floor(&self, group: GroupId) -> u64 {
        let state = self.state.lock();
        if group == HOME {
            state.log_floor
        } else {
            state.groups.get(&group).map_or(0, |group| group.log_floor)
        }
    }

    /// Subscribes to the log floor of the home group.
    pub fn subscribe_log_floor(&self) -> watch::Receiver<u64> {
        self.log_floor.subscribe()
    }

    // --- leases and alarms ---

    pub fn lease(&self, id: i64) -> Option<Lease> {
        self.state.lock().leases.get(id).copied()
    }

    /// Whether a group other than home may attach keys to all of these leases.
    pub fn are_open(&self, leases: &[i64], group: GroupId) -> bool {
        leases.iter().all(|lease| self.state.lock().open_leases.is_open(*lease, group))
    }

    /// All leases, by deadline.
    pub fn lease_ids(&self) -> Vec<i64> {
        let leases = self.state.lock().leases.clone();
        leases.ids_by_deadline()
    }

    pub fn lease_count(&self) -> usize {
        self.state.lock().leases.len()
    }

    /// Lease time of the last valid batch.
    pub fn lease_time_ms(&self) -> u64 {
        self.state.lock().lease_time_ms
    }

    pub fn alarms(&self) -> VecSet<Alarm> {
        self.state.lock().alarms.clone()
    }

    /// Members whose NOSPACE alarm was raised for lack of space, not by an operator.
    pub fn out_of_space(&self) -> BTreeSet<u64> {
        self.state.lock().short.clone()
    }

    /// Whether an operator has raised a NOSPACE alarm.
    pub fn has_manual_nospace_alarm(&self) -> bool {
        let state = self.state.lock();
        state
            .alarms
            .iter()
            .any(|alarm| alarm.kind == AlarmKind::NoSpace && !state.short.contains(&alarm.member))
    }

    // --- members ---

    /// The members, by ID. Until the log names this member, returns the members from its startup
    /// configuration.
    pub fn members(&self) -> Vec<Member> {
        let state = self.state.lock();
        if !state.members.contains_key(&self.member) && !state.removed.contains_key(&self.member) {
            return self.initial_members.clone();
        }
        state.members.values().cloned().collect()
    }

    /// The members recorded in the applied log, by ID.
    pub fn logged_members(&self) -> VecMap<u64, Member> {
        self.state.lock().members.clone()
    }

    /// The ids of [`AppliedState::logged_members`].
    pub fn member_ids(&self) -> BTreeSet<u64> {
        self.state.lock().members.keys().copied().collect()
    }

    /// The number of [`AppliedState::logged_members`], without the standbys.
    pub fn member_count(&self) -> usize {
        self.state.lock().members.values().filter(|member| !member.is_standby()).count()
    }

    /// The IDs of the standbys of all replica sets.
    pub fn standbys(&self) -> BTreeSet<u64> {
        self.state.lock().members.values().filter(|it| it.is_standby()).map(|it| it.id).collect()
    }

    pub fn is_standby(&self, id: u64) -> bool {
        self.state.lock().members.get(&id).is_some_and(Member::is_standby)
    }

    /// Looks up a member in [`AppliedState::logged_members`].
    pub fn member(&self, id: u64) -> Option<Member> {
        self.state.lock().members.get(&id).cloned()
    }

    /// The peer URLs of removed members, by id.
    pub fn removed_members(&self) -> VecMap<u64, Vec<String>> {
        self.state.lock().removed.clone()
    }

    pub fn is_removed(&self, id: u64) -> bool {
        self.state.lock().removed.contains_key(&id)
    }

    /// See [`HomeState::fork_digest`].
    pub fn fork_digest(&self) -> u64 {
        self.state.lock().fork_digest()
    }

    /// Whether the cluster began with a restore or an import.
    pub fn was_imported(&self) -> bool {
        self.state.lock().imported
    }

    /// Whether `member` is among the founders in `origin`, and has never served.
    pub fn is_unstarted_founder(&self, origin: &crate::local::Origin, member: u64) -> bool {
        origin.has_founder(member) && self.store_of(member).is_none()
    }

    /// The clusters that recoveries have replaced by this one, oldest first.
    pub fn predecessors(&self) -> Vec<crate::state::Predecessor> {
        self.state.lock().predecessors.clone()
    }

    /// The store id that a member has published.
    pub fn store_of(&self, id: u64) -> Option<u64> {
        self.state.lock().stores.get(&id).copied()
    }

    pub fn is_learner(&self) -> bool {
        self.is_learner.load(Ordering::Relaxed)
    }

    /// Signals each change of the members, of raft's membership and of the cluster version.
    pub fn subscribe_members(&self) -> watch::Receiver<()> {
        self.members_changed.subscribe()
    }

    // --- groups ---

    /// The state of a group other than home, if it exists.
    pub fn group(&self, id: GroupId) -> Option<GroupState> {
        self.state.lock().groups.get(&id).cloned()
    }

    /// The applied revision, and for each group other than home the log position up to which its entries have
    /// revisions.
    pub fn numbered(&self) -> (i64, Vec<(GroupId, Place)>) {
        let state = self.state.lock();
        (state.revision, state.groups.iter().map(|(id, group)| (*id, group.numbered)).collect())
    }

    /// The raft index at which a retired group's last cut ended; 0 if the group is already dropped, and
    /// `None` if it is not retired.
    pub fn end_of(&self, group: GroupId) -> Option<u64> {
        let state = self.state.lock();
        state.has_ended(group).then(|| state.last_cut(group))
    }

    /// The highest id that a group has or had.
    pub fn highest_group(&self) -> GroupId {
        let state = self.state.lock();
        state.groups.keys().copied().fold(state.highest_retired, GroupId::max)
    }

    /// The groups that are draining, or retired and not yet dropped.
    pub fn retirements(&self) -> VecMap<GroupId, RetirementStage> {
        let state = self.state.lock();
        let draining = state.groups.iter().filter(|(_, group)| group.is_draining);
        let retired = state.retired.keys().map(|id| (*id, RetirementStage::Retired));
        draining.map(|(id, _)| (*id, RetirementStage::Draining)).chain(retired).collect()
    }

    /// The term and raft index of the last applied entry of each of this member's groups. All entries up to
    /// those are durable on this member.
    pub fn position_in_all_groups(&self) -> super::Position {
        super::groups::position_of(&self.state.lock())
    }

    pub fn ranges(&self) -> RwLockReadGuard<'_, Ranges> {
        self.ranges.read()
    }

    pub fn locks(&self) -> LockView<'_> {
        LockView { state: self.state.lock(), applied: self }
    }
}

impl LockView<'_> {
    /// Whether the engine's index has caught up with the state that this view shows.
    pub fn is_visible(&self) -> bool {
        self.state.index == self.applied.index()
    }

    /// Whether a transaction has ended.
    pub fn is_over(&self, txn: TxnId) -> bool {
        self.state.locks.is_over(txn, &self.state.order)
    }

    /// Whether `group` holds a lock for `txn` that an applied cut covers.
    pub fn is_held(&self, group: GroupId, txn: TxnId) -> bool {
        self.state.locks.stands(group, txn)
    }

    /// Returns a fast equivalent of [`LockView::is_held`] for repeated lookups. Each call of `is_held` scans
    /// all locks.
    pub fn held(&self) -> impl Fn(GroupId, TxnId) -> bool + use<> {
        let held = self.state.locks.held();
        move |group, txn| held.contains(&(group, txn))
    }

    /// The key locks of `group` that applied cuts cover.
    pub fn of(&self, group: GroupId) -> impl Iterator<Item = &Lock> {
        self.state.locks.of(group)
    }

    /// The lease locks of `group` that applied cuts cover, as transaction and lease ID.
    pub fn leases_of(&self, group: GroupId) -> impl Iterator<Item = (TxnId, i64)> {
        self.state.locks.leases_of(group)
    }
}

impl StateWriter {
    /// Creates the applied state of `member` from its stored `state`. `initial_members` are the cluster's
    /// members at its first start.
    pub fn new(state: HomeState, member: u64, initial_members: Vec<Member>) -> StateWriter {
        StateWriter(Arc::new(AppliedState {
            auth: Published::new(state.auth.clone()),
            ranges: RwLock::new(state.ranges.clone()),
            placement: PublishedPlacement::new(&state),
            policy: RwLock::new(policy_of(&state)),
            index: watch::Sender::new(state.index),
            log_floor: watch::Sender::new(state.log_floor),
            members_changed: watch::Sender::new(()),
            forced_after: std::sync::OnceLock::new(),
            members_before_force: std::sync::OnceLock::new(),
            is_learner: AtomicBool::new(false),
            state: Mutex::new(state),
            member,
            initial_members,
        }))
    }

    pub fn reader(&self) -> &Arc<AppliedState> {
        &self.0
    }

    pub fn lock(&self) -> MutexGuard<'_, HomeState> {
        self.0.state.lock()
    }

    /// Publishes the state's users and permissions, for checking requests.
    pub fn publish_auth(&self) {
        let auth = self.lock().auth.clone();
        self.0.auth.set(auth);
    }

    /// Publishes the state's ranges and placement, for routing requests.
    pub fn publish_ranges(&self) {
        let placement = Placement::of(&self.lock());
        *self.0.ranges.write() = placement.ranges.clone();
        self.0.placement.set(placement);
    }

    /// Publishes the state's policy, for admitting requests, and returns it.
    pub fn publish_policy(&self) -> Arc<Policy> {
        let policy = policy_of(&self.lock());
        *self.0.policy.write() = Arc::clone(&policy);
        policy
    }

    /// Notifies the subscribers of [`AppliedState::subscribe_members`].
    pub fn publish_members(&self) {
        let applied = &self.0;
        let is_learner =
            applied.members().iter().any(|member| member.id == applied.member && member.is_learner);
        applied.is_learner.store(is_learner, Ordering::SeqCst);
        applied.members_changed.send_replace(());
    }

    /// Publishes that the engine has applied all entries up to `index`, and raises the published log floor to
    /// `log_floor`.
    pub fn publish_index(&self, index: u64, log_floor: u64) {
        self.0.index.send_replace(index);
        if log_floor > *self.0.log_floor.borrow() {
            self.0.log_floor.send_replace(log_floor);
        }
    }
}

fn policy_of(state: &HomeState) -> Arc<Policy> {
    state.policy.clone().map_or_else(Arc::default, Arc::from)
}
