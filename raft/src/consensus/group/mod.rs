//! A group as the rest of the store sees it: proposing, confirming leadership, status.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use engine::log::GroupId;
use openraft::async_runtime::WatchReceiver;
use openraft::error::{ClientWriteError, InitializeError, RaftError};
use openraft::impls::ProgressResponder;
use openraft::metrics::{RaftDataMetrics, RaftServerMetrics};
use openraft::raft::{AppendEntriesRequest, ClientWriteResult, StreamAppendError};
use openraft::type_config::alias::{LogIdOf, VoteOf, WatchReceiverOf};
use openraft::{
    Config, EmptyNode, EntryPayload, Instant as _, Membership, Precondition, ReadPolicy, ServerState,
};
use openraft_rt::deterministic_rng::DeterministicRng;
use openraft_rt_tokio::TokioRuntime;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior};

use super::births::Prepared;
use super::log_store::LogView;
use super::machine::Machine;
use super::network::Network;
use super::reversions::Reversions;
use super::snapshots::Snapshots;
use super::types::{Command, CommittedLeaderId, HOME, StoredMembership, TypeConfig, position};
use super::wire;
use crate::availability::Participation;
use crate::error::{Error, Result};
use crate::install;
use crate::peer::Links;
use crate::shared::{Counters, Shared};

/// How long a snapshot, which is only a position, may take.
const SNAPSHOT_WAIT: Duration = Duration::from_secs(5);
/// How long a leader that lost a proposal waits before it proposes a fence again.
const PAUSE_AFTER_LOSS: Duration = Duration::from_millis(10);

type Raft = openraft::Raft<TypeConfig, Machine>;

/// See the module's text.
#[derive(Clone)]
pub(crate) struct Group {
    raft: Raft,
    log: LogView,
    server: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
    data: WatchReceiverOf<TypeConfig, RaftDataMetrics<TypeConfig>>,
    member: u64,
    /// When a leader was last heard here; `None`: not yet.
    heard: Arc<Mutex<Option<Instant>>>,
    /// The term in which this member was last seen to lead, and since when.
    elected: Arc<Mutex<(u64, Instant)>>,
    /// One election timeout: a leader that is not heard for longer, or not answered, is taken for gone.
    election: Duration,
}

/// What status and metrics show of the group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct GroupStatus {
    /// Member that leads, 0 for none, or one that was not heard for an election timeout.
    pub(crate) leader: u64,
    pub(crate) term: u64,
    /// Raft index up to which entries are known to be committed.
    pub(crate) committed: u64,
}

/// Who takes part in the group.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Configuration {
    /// Those of whom a majority decides.
    pub(crate) voters: BTreeSet<u64>,
    /// Those who only get the log.
    pub(crate) learners: BTreeSet<u64>,
}

impl Configuration {
    pub(crate) fn of(membership: &StoredMembership) -> Self {
        Configuration {
            voters: membership.voter_ids().collect(),
            learners: membership.membership().learner_ids().collect(),
        }
    }

    /// All of them.
    pub(crate) fn members(&self) -> BTreeSet<u64> {
        self.voters.union(&self.learners).copied().collect()
    }
}

/// How much a leader needs others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Standing {
    /// It is a majority by itself.
    pub(crate) decides_alone: bool,
    /// Nobody else gets its log.
    pub(crate) is_alone: bool,
}

/// How far another member is, as its leader knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Progress {
    /// Raft index up to which it has the log, durably.
    pub(crate) has: u64,
    /// Raft index of the last entry of the leader.
    pub(crate) last: u64,
    /// Whether it has answered within an election timeout.
    pub(crate) answers: bool,
}

impl Progress {
    /// Whether it answers, and lacks so many entries at most.
    pub(crate) fn is_within(&self, entries: u64) -> bool {
        self.answers && self.has + entries >= self.last
    }
}

/// What every group of a member is opened with.
#[derive(Clone)]
pub(super) struct Opening {
    pub(super) shared: Arc<Shared>,
    pub(super) links: Arc<Links>,
    pub(super) config: Arc<Config>,
}

/// A proposal under way.
pub(crate) struct Proposed {
    done: oneshot::Receiver<ClientWriteResult<TypeConfig>>,
}

impl Proposed {
    /// Waits until the proposal is applied here. Safe to drop and call again until it returns.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if it was refused: neither it nor what was evaluated on top of it can take effect.
    /// [`Error::LeaderChanged`] if nobody knows.
    pub(crate) async fn applied(&mut self) -> Result<()> {
        match (&mut self.done).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(lost)) => Err(outcome(&lost)),
            Err(_) => Err(Error::LeaderChanged),
        }
    }
}

impl Group {
    /// Runs `opening` so that all chance in the group's tasks comes from `seed`.
    pub(crate) async fn with_seed<T>(seed: u64, opening: impl Future<Output = T>) -> T {
        DeterministicRng::<TokioRuntime>::scope(seed, opening).await
    }

    /// Starts raft on a group's log. A new group is given the members that found it, by each of them.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub(super) async fn start(opening: &Opening, prepared: Prepared) -> Result<Group> {
        let Prepared { id, store, machine } = prepared;
        let shared = &opening.shared;
        let member = shared.config.member.id;
        let view = store.view();
        let snapshots = machine.snapshots().clone();
        let reversions = Arc::new(Reversions::default());
        let network =
            Network { links: Arc::clone(&opening.links), group: id, reversions: Arc::clone(&reversions) };
        let raft = Raft::new(member, Arc::clone(&opening.config), network, store, machine).await;
        let raft = raft.map_err(fatal)?;
        let group = Group {
            server: raft.server_metrics(),
            data: raft.data_metrics(),
            raft,
            log: view,
            member,
            heard: Arc::default(),
            elected: Arc::new(Mutex::new((0, Instant::now()))),
            election: Duration::from_millis(shared.config.election_ms),
        };
        let founders = founders(shared, id);
        if founders.contains(&member) && !group.raft.is_initialized().await.map_err(fatal)? {
            let voters: BTreeMap<_, _> = founders.into_iter().map(|member| (member, EmptyNode {})).collect();
            match group.raft.initialize(voters).await {
                // Another member was faster, and has asked for a vote already.
                Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
                Err(error) => return Err(fatal(error)),
            }
        }
        group.elect_if_alone().await?;
        let (flushed, floor) = match shared.others.get(id) {
            None => (shared.flushed.subscribe(), shared.log_floor.subscribe()),
            Some(other) => (other.flushed.subscribe(), other.log_floor.subscribe()),
        };
        tokio::spawn(purge(group.clone(), Arc::clone(shared), snapshots, flushed, floor));
        tokio::spawn(keep_time(group.clone(), Duration::from_millis(shared.config.heartbeat_ms)));
        tokio::spawn(watch_over(group.clone(), Arc::clone(shared)));
        tokio::spawn(readmit(group.clone(), Arc::clone(shared), reversions));
        if id == HOME {
            tokio::spawn(count_leaders(group.clone(), Arc::clone(shared)));
        }
        Ok(group)
    }

    /// Makes the only voter leader at once: nobody else could be, so there is no election timeout to wait.
    async fn elect_if_alone(&self) -> Result<()> {
        let member = self.member;
        let alone = self.raft.with_raft_state(move |state| {
            let mut voters = state.membership_state.effective().voter_ids();
            voters.next() == Some(member) && voters.next().is_none()
        });
        if alone.await.map_err(fatal)? {
            self.raft.trigger().elect(false).await.map_err(fatal)?;
        }
        Ok(())
    }

    /// Term and body of the first entries with `from <= raft index < to`; none if the first is not there. What is no longer in
    /// memory is read apart from this shard.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub(crate) async fn entries(&self, from: u64, to: u64) -> Result<Vec<(u64, Bytes)>> {
        let read = self.log.entries(from, to).await.map_err(|error| Error::Storage(error.to_string()))?;
        Ok(read.into_iter().map(|entry| (entry.term, entry.body)).collect())
    }

    /// Answers another member's message of raft; with nothing if raft has ended, or replication is suspended.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if it is malformed.
    pub(crate) async fn answer(&self, shared: &Shared, kind: u8, message: Bytes) -> io::Result<Bytes> {
        let participation = shared.availability.participation();
        let answer = match kind {
            _ if participation == Participation::Suspended => None,
            wire::TRANSFER_LEADER if participation == Participation::Leaving => None,
            wire::APPEND => self.append(wire::decode_append(message)?).await,
            wire::VOTE => {
                self.raft.vote(wire::decode(&message)?).await.ok().map(|answer| wire::encode(&answer))
            }
            wire::PRE_VOTE => {
                self.raft.pre_vote(wire::decode(&message)?).await.ok().map(|answer| wire::encode(&answer))
            }
            wire::TRANSFER_LEADER => {
                let to = wire::decode(&message)?;
                self.raft.handle_transfer_leader(to).await.ok().map(|answer| wire::encode(&answer))
            }
            wire::GONE => Some(wire::encode(&self.has(shared, wire::decode(&message)?))),
            _ => return Err(io::Error::new(io::ErrorKind::InvalidData, "a message of an unknown kind")),
        };
        Ok(answer.unwrap_or_default())
    }

    /// This member's vote if its log has a committed entry, or what follows it. Else it needs a new store.
    fn has(&self, shared: &Shared, committed: Option<LogIdOf<TypeConfig>>) -> Option<VoteOf<TypeConfig>> {
        if let Some((term, index)) = committed.map(|id| position(&id)) {
            match install::lacks(shared.engine.log(), self.log.group(), (term, index)) {
                Ok(false) => {}
                Ok(true) if shared.others.is_empty() => {
                    shared.fail(Error::Behind { term, index });
                    return None;
                }
                // With several groups nobody lets go of what a member lacks (see `log_floor`), unless it got its store from one that had not
                // applied as much. In other groups it may have what few others have, so they are asked first.
                Ok(true) => {
                    if shared.damaged.add_all() {
                        tracing::warn!(
                            term,
                            index,
                            "the others have let go of a part of the log that is missing here"
                        );
                    }
                    return None;
                }
                // Whoever asks will ask again.
                Err(_) => return None,
            }
        }
        Some(self.server.borrow_watched().vote)
    }

    async fn append(&self, request: AppendEntriesRequest<TypeConfig>) -> Option<Bytes> {
        let previous = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id).or(previous);
        let answer = self.raft.append_entries(request).await.ok()?.into_stream_result(previous, last);
        if !matches!(answer, Err(StreamAppendError::HigherVote(_))) {
            *self.heard.lock() = Some(Instant::now());
        }
        Some(wire::encode(&answer))
    }

    /// The group's number.
    pub(crate) fn id(&self) -> GroupId {
        self.log.group()
    }

    /// Whether this member starts elections when it hears no leader.
    pub(crate) fn allow_campaigns(&self, allow: bool) {
        self.raft.runtime_config().elect(allow);
    }

    /// This member's id.
    pub(crate) fn member(&self) -> u64 {
        self.member
    }

    /// The member that leads, as far as this one knows.
    pub(crate) fn leader(&self) -> Option<u64> {
        self.server.borrow_watched().current_leader
    }

    /// Waits until what is known of the leader changes, for `time` at most.
    pub(crate) async fn leader_changed_within(&mut self, time: Duration) {
        let leader = self.server.borrow_and_update().current_leader;
        let changed = async {
            while self.server.borrow_and_update().current_leader == leader {
                self.changed().await;
            }
        };
        // Whether it changed or not, whoever waits looks again.
        let _ = tokio::time::timeout(time, changed).await;
    }

    /// Raft index up to which the log may go: every member has it, durably, and nobody needs it who gets a store right now. `None`: this
    /// member does not lead, or does not know of all.
    ///
    /// One that has been away for too long does not count, but for a cluster with several groups: there it may be the only one left that has
    /// what it acknowledged in another group, and must not have to give its store up for what it lacks in this one. Nor does one that gets a
    /// store, once the disk is short of space: it will have to begin anew.
    pub(crate) fn log_floor(&self, shared: &Shared) -> Option<u64> {
        let mut members: BTreeSet<u64> = shared.state.lock().members.keys().copied().collect();
        members.extend(self.configuration().members());
        if shared.others.is_empty() && shared.engine.log_held_bytes() > shared.config.kept_log_bytes {
            members.retain(|member| !self.is_given_up(shared, *member));
        }
        let held = self.held_by(&members)?;
        if shared.others.is_empty() && shared.engine.is_short_of_space() {
            return Some(held);
        }
        Some(held.min(shared.holds.floor(self.log.group())))
    }

    /// Whether a member is away, and more of the log would be kept for it than may be.
    fn is_given_up(&self, shared: &Shared, member: u64) -> bool {
        let progress = self.progress(member);
        let has = progress.map_or(0, |progress| progress.has);
        member != self.member
            && !progress.is_some_and(|progress| progress.answers)
            && shared.engine.log().bytes_behind(self.log.group(), has) > shared.config.kept_log_bytes
    }

    /// Raft index up to which each of `members` has the log, durably.
    fn held_by(&self, members: &BTreeSet<u64>) -> Option<u64> {
        let data = self.data.borrow_watched();
        let held = data.replication.as_ref()?;
        members.iter().map(|member| held.get(member)?.as_ref().map(|id| position(id).1)).min().flatten()
    }

    /// How far a member is; `None` if it does not take part, or this one does not lead.
    pub(crate) fn progress(&self, member: u64) -> Option<Progress> {
        let data = self.data.borrow_watched();
        let has = data.replication.as_ref()?.get(&member)?.as_ref().map_or(0, |id| position(id).1);
        let answered = data.heartbeat.as_ref()?.get(&member).copied().flatten();
        Some(Progress {
            has,
            last: data.last_log.as_ref().map_or(0, |id| position(id).1),
            answers: answered.is_some_and(|at| at.into_inner().elapsed() <= self.election),
        })
    }

    /// Who takes part, by the newest word in the log.
    pub(crate) fn configuration(&self) -> Configuration {
        Configuration::of(&self.server.borrow_watched().membership_config)
    }

    /// Who takes part, if that word is committed.
    pub(crate) fn agreed_configuration(&self) -> Option<Configuration> {
        let server = self.server.borrow_watched();
        let newest = &server.membership_config;
        (*newest == server.committed_membership_config).then(|| Configuration::of(newest))
    }

    /// Lets others take part from now on: one voter more or less at most. Ends once a majority of them agrees, and this
    /// member has applied it; whoever drops it before finds it done, or not, by [`Group::agreed_configuration`].
    ///
    /// # Errors
    /// [`Error::NoLeader`] if it was refused: this member does not lead, has not committed anything in its term yet, or
    /// another change is under way. [`Error::LeaderChanged`] if nobody knows.
    pub(crate) async fn reconfigure(&self, to: &Configuration) -> Result<()> {
        let last_membership_log_id = *self.server.borrow_watched().membership_config.log_id();
        let all = to.members().into_iter().map(|member| (member, EmptyNode {}));
        let membership = Membership::new(vec![to.voters.clone()], all.collect::<BTreeMap<_, _>>());
        let membership = membership.map_err(|_| Error::NoLeader)?;
        let unchanged = [Precondition::LastMembershipLogId { last_membership_log_id }];
        match self.raft.append_membership(membership, EntryPayload::Blank, unchanged).await {
            Ok(_) => Ok(()),
            Err(RaftError::Fatal(_)) => Err(Error::Stopped),
            Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_))) => Err(Error::LeaderChanged),
            Err(RaftError::APIError(_)) => Err(Error::NoLeader),
        }
    }

    /// Waits until `is_so` holds for those who take part, as agreed.
    pub(crate) async fn until_agreed(&mut self, is_so: impl Fn(&Configuration) -> bool) {
        loop {
            drop(self.server.borrow_and_update());
            if self.agreed_configuration().is_some_and(|agreed| is_so(&agreed)) {
                return;
            }
            self.changed().await;
        }
    }

    /// Waits until leadership or those who take part change: for ever once raft has ended. Safe to drop and call again.
    pub(crate) async fn changed(&mut self) {
        if self.server.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Proposes a batch in `term`. It is in the log, or refused, in the order of these calls.
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub(crate) async fn propose(&self, term: u64, body: Bytes) -> Result<Proposed> {
        let (responder, done) = ProgressResponder::complete_only();
        let request = self.raft.write(Command { body, at: None });
        request
            .with_leader(CommittedLeaderId::new(term))
            .responder(responder)
            .await
            .map_err(|_| Error::Stopped)?;
        Ok(Proposed { done })
    }

    /// The term in which this member leads, if it does.
    pub(crate) fn leads_in(&self) -> Option<u64> {
        let server = self.server.borrow_watched();
        (server.state == ServerState::Leader).then_some(server.vote.leader_id.term)
    }

    /// Waits until this member leads; gives the term.
    pub(crate) async fn until_leader(&mut self) -> u64 {
        loop {
            // What changes after this look is seen by `changed`.
            drop(self.server.borrow_and_update());
            if let Some(term) = self.leads_in() {
                return term;
            }
            self.changed().await;
        }
    }

    /// Waits until this member no longer leads in `term`; gives what to tell those who wait.
    pub(crate) async fn until_not_leader(&mut self, term: u64) -> Error {
        loop {
            if self.leads_in() != Some(term) {
                return Error::LeaderChanged;
            }
            if self.server.changed().await.is_err() {
                return Error::Stopped;
            }
        }
    }

    /// As [`Group::until_not_leader`], but gives `None` if this member's standing is no longer `standing`. A new membership
    /// counts from the moment it is in the log.
    pub(crate) async fn until_standing_changes(&mut self, term: u64, standing: Standing) -> Option<Error> {
        loop {
            if self.leads_in() != Some(term) {
                return Some(Error::LeaderChanged);
            }
            if self.standing() != standing {
                return None;
            }
            if self.server.changed().await.is_err() {
                return Some(Error::Stopped);
            }
        }
    }

    pub(crate) async fn pause_after_loss(&self) {
        tokio::time::sleep(PAUSE_AFTER_LOSS).await;
    }

    /// How much this member needs others if it leads.
    pub(crate) fn standing(&self) -> Standing {
        let server = self.server.borrow_watched();
        let membership = server.membership_config.membership();
        let decides_alone = membership.voter_ids().eq([self.member]);
        Standing { decides_alone, is_alone: decides_alone && membership.nodes().count() == 1 }
    }

    /// How long ago a quorum last answered this leader: the age of what was sent then. `None`: not yet.
    pub(crate) fn quorum_age(&self) -> Option<Duration> {
        let acked = self.data.borrow_watched().last_quorum_acked?;
        Some(acked.into_inner().elapsed())
    }

    /// Confirms by a quorum that this member leads, and waits until all committed before is applied; gives
    /// the term.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if it does not lead or no quorum answers.
    pub(crate) async fn confirm(&self) -> Result<u64> {
        let term = self.leads_in().ok_or(Error::NoLeader)?;
        let mut group = self.clone();
        let confirmed = tokio::select! {
            biased;
            confirmed = self.raft.ensure_linearizable(ReadPolicy::ReadIndex) => confirmed,
            // It waits for an entry of this term, which may never be committed.
            _ = group.until_not_leader(term) => return Err(Error::NoLeader),
        };
        match confirmed {
            Ok(_) => self.leads_in().ok_or(Error::NoLeader),
            Err(RaftError::Fatal(_)) => Err(Error::Stopped),
            Err(RaftError::APIError(_)) => Err(Error::NoLeader),
        }
    }

    /// The term that this member is in right now: it has given its vote in no higher one.
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub(crate) async fn term(&self) -> Result<u64> {
        let term = self.raft.with_raft_state(|state| state.vote_ref().leader_id.term).await;
        term.map_err(|_| Error::Stopped)
    }

    /// Index up to which the log is committed, if this member leads in `term`, and is a majority together with `other`. If that one was in
    /// this term a moment ago, then nobody had been elected in a higher one.
    pub(crate) async fn leads_with(&self, other: u64, term: u64) -> Option<u64> {
        let two = [self.member, other];
        let decide = self.raft.with_raft_state(move |state| {
            let configurations = state.membership_state.effective().get_joint_config();
            let is_majority = |voters: &BTreeSet<u64>| {
                2 * two.iter().filter(|member| voters.contains(member)).count() > voters.len()
            };
            let decides = state.vote_ref().leader_id.term == term && configurations.iter().all(is_majority);
            decides.then(|| state.cluster_committed().map_or(0, |id| position(id).1))
        });
        decide.await.ok().flatten().filter(|_| self.leads_in() == Some(term))
    }

    /// How long this member is known to lead in `term`, which it does.
    fn since_elected(&self, term: u64) -> Duration {
        let mut elected = self.elected.lock();
        if elected.0 != term {
            *elected = (term, Instant::now());
        }
        elected.1.elapsed()
    }

    /// The newest term that this member knows.
    pub(crate) fn known_term(&self) -> u64 {
        self.server.borrow_watched().vote.leader_id.term
    }

    pub(crate) fn status(&self) -> GroupStatus {
        let committed = self.data.borrow_watched().local_committed.as_ref().map_or(0, |id| position(id).1);
        let server = self.server.borrow_watched();
        let (leader, term) = (server.current_leader.unwrap_or(0), server.vote.leader_id.term);
        drop(server);
        let silence = if leader != self.member {
            self.heard.lock().map(|heard| heard.elapsed())
        } else if self.standing().decides_alone {
            Some(Duration::ZERO)
        } else {
            // Whoever was just elected was answered by a quorum too: with its votes.
            self.quorum_age().or_else(|| Some(self.since_elected(term)))
        };
        let is_there = silence.is_some_and(|silence| silence <= self.election);
        GroupStatus { leader: if is_there { leader } else { 0 }, term, committed }
    }

    /// The voter that could lead best instead of this one, which leads: of those that `may`, and answer, the one with most
    /// of the log.
    pub(crate) fn successor(&self, may: impl Fn(u64) -> bool) -> Option<u64> {
        let data = self.data.borrow_watched();
        let (logs, answers) = (data.replication.as_ref()?, data.heartbeat.as_ref()?);
        let server = self.server.borrow_watched();
        let others =
            server.membership_config.voter_ids().filter(|voter| *voter != self.member && may(*voter));
        let answering = others.filter(|voter| {
            let answered = answers.get(voter).copied().flatten();
            answered.is_some_and(|at| at.into_inner().elapsed() <= self.election)
        });
        answering.max_by_key(|voter| logs.get(voter).cloned().flatten().map(|id| position(&id).1))
    }

    /// Starts a flush of what is applied here, unless one is under way.
    ///
    /// # Errors
    /// [`Error::Storage`] if raft has ended.
    pub(crate) async fn freeze(&self) -> Result<()> {
        let frozen = self.raft.with_state_machine(|machine| {
            machine.freeze();
            Box::pin(std::future::ready(()))
        });
        frozen.await.map_err(fatal)
    }

    /// Asks `to` to lead from now on. This leader takes no proposals any more.
    pub(crate) async fn transfer_leader(&self, to: u64) {
        // If raft has ended, others will lead anyway.
        let _ = self.raft.trigger().transfer_leader(to).await;
    }

    /// Ends the group's tasks.
    pub(crate) async fn shutdown(&self, shared: &Shared) {
        shared.leads_alone.store(false, Ordering::SeqCst);
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "raft did not end cleanly");
        }
    }
}

/// Counts how often somebody else leads.
async fn count_leaders(mut group: Group, shared: Arc<Shared>) {
    let mut last = 0;
    loop {
        let leader = group.server.borrow_and_update().current_leader.unwrap_or(0);
        if leader != last && leader != 0 {
            Counters::add(&shared.counters.leader_changes, 1);
        }
        last = leader;
        if group.server.changed().await.is_err() {
            return;
        }
    }
}

/// Lets followers that lost entries catch up as soon as that is safe.
async fn readmit(group: Group, shared: Arc<Shared>, reversions: Arc<Reversions>) {
    let confirmed_at = |voter| {
        let sent = (*group.data.borrow_watched().heartbeat.as_ref()?.get(&voter)?)?;
        Instant::now().checked_sub(sent.into_inner().elapsed())
    };
    let readmitting = async {
        loop {
            reversions.found.notified().await;
            while let Some(term) = group.leads_in()
                && reversions.readmit((group.member, term), &group.configuration().voters, confirmed_at)
            {
                tokio::time::sleep(Duration::from_millis(shared.config.heartbeat_ms)).await;
            }
        }
    };
    tokio::select! {
        biased;
        () = shared.until_stopped() => {}
        () = readmitting => {}
    }
}

/// A member whose raft ends by itself can serve no more.
async fn watch_over(mut group: Group, shared: Arc<Shared>) {
    let metrics = group.raft.metrics();
    while group.server.changed().await.is_ok() {}
    if !shared.stopping.load(Ordering::SeqCst) {
        let state = &metrics.borrow_watched().running_state;
        shared.fail(Error::Storage(match state {
            Err(fatal) => format!("raft ended: {fatal}"),
            Ok(()) => "raft ended".to_owned(),
        }));
    }
}

/// Those with whom a group begins, as far as this member is to know: who comes later is let in by them.
fn founders(shared: &Shared, group: GroupId) -> BTreeSet<u64> {
    let origin = &shared.config.identity.origin;
    if group >= origin.division.groups {
        let state = shared.state.lock();
        return state.groups.get(&group).map(|group| group.founders.clone()).unwrap_or_default();
    }
    let members = origin.members.iter().filter(|_| origin.founds);
    members.map(|member| member.id).collect()
}

/// Lets raft's clock tick while somebody else leads. It ticks five times for each heartbeat, which is most of what an idle
/// leader would do; so that one rests, and is told when a heartbeat is due. Who is alone needs neither.
async fn keep_time(mut group: Group, heartbeat: Duration) {
    loop {
        group.raft.runtime_config().tick(true);
        let term = group.until_leader().await;
        group.raft.runtime_config().tick(false);
        let mut beat = tokio::time::interval(heartbeat);
        beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let standing = group.standing();
            tokio::select! {
                biased;
                lost = group.until_standing_changes(term, standing) => match lost {
                    Some(Error::Stopped) => return,
                    Some(_) => break,
                    None => {}
                },
                _ = beat.tick(), if !standing.is_alone => {
                    if group.raft.trigger().heartbeat().await.is_err() {
                        return;
                    }
                }
            }
        }
    }
}

/// Lets go of entries that nobody needs: those that this member's tables hold, and that every member has, also one that has
/// not started yet.
async fn purge(
    group: Group,
    shared: Arc<Shared>,
    snapshots: Snapshots,
    mut flushed: watch::Receiver<u64>,
    mut floor: watch::Receiver<u64>,
) {
    loop {
        let changed = tokio::select! {
            changed = flushed.changed() => changed,
            changed = floor.changed() => changed,
        };
        let upto = *flushed.borrow_and_update();
        // Who was added before this flush is known here by now.
        let is_alone = group.standing().is_alone && shared.state.lock().members.len() <= 1;
        let upto = if is_alone { upto } else { upto.min(*floor.borrow_and_update()) };
        if changed.is_err() {
            return;
        }
        // openraft counts from 0.
        let Some(upto) = upto.checked_sub(1) else { continue };
        if snapshots.newest().is_none() {
            // openraft would end if it asked for one. In another group than home raft may be later than a cut to know what is committed.
            continue;
        }
        let trigger = group.raft.trigger();
        if trigger.snapshot().await.is_err() {
            return;
        }
        // openraft keeps what no snapshot covers, and makes the snapshot while this goes on.
        let mut metrics = group.raft.metrics();
        while metrics.borrow_watched().snapshot.is_none_or(|covered| covered.index() < upto) {
            match tokio::time::timeout(SNAPSHOT_WAIT, metrics.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return,
                // What an earlier one covers goes; the rest with the next flush.
                Err(_) => break,
            }
        }
        if trigger.purge_log(upto).await.is_err() {
            return;
        }
    }
}

/// What is known of a proposal that was not applied here.
fn outcome(lost: &ClientWriteError<TypeConfig>) -> Error {
    match lost {
        // Said before it is appended.
        ClientWriteError::ForwardToLeader(_) => Error::NoLeader,
        _ => Error::LeaderChanged,
    }
}

fn fatal(error: impl std::fmt::Display) -> Error {
    Error::Storage(format!("raft: {error}"))
}

#[cfg(test)]
mod tests {
    use openraft::error::ForwardToLeader;

    use super::*;

    #[test]
    fn a_refusal_is_told_from_an_unknown_outcome() {
        for (lost, want, why) in [
            (ClientWriteError::ForwardToLeader(ForwardToLeader::empty()), Error::NoLeader, "never appended"),
            (
                ClientWriteError::LogEntryDiscarded(ForwardToLeader::empty()),
                Error::LeaderChanged,
                "another member may have committed it",
            ),
        ] {
            assert_eq!(outcome(&lost), want, "{why}");
        }
    }
}
