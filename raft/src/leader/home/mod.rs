//! The home group's one sequential evaluator.
//!
//! It takes what waits, evaluates each request on the applied state with everything in flight on top, and
//! proposes the effects as one batch. Revisions are known at evaluation; so are the answers, which are held
//! until their batch is applied. Meanwhile the next batch is evaluated: at most [`IN_FLIGHT_MAX`] are under
//! way, one being synced and one waiting for that, so that requests gather into batches by themselves.
//!
//! A MEMBER THAT DECIDES ALONE makes no small batch behind a large one: those who come a moment later would wait for both syncs, and have a
//! third. Among members a second batch is always worth it, since it travels while the first is synced.
//!
//! WHAT DOES NOT WRITE (a failed compare, a deletion of nothing, a refusal that depends on state) is answered
//! once what it was evaluated on is applied and leadership in that same term is confirmed afterwards: nobody
//! else can then have acknowledged a write in between.
//!
//! A PROPOSAL THAT FAILS voids all that was evaluated on top of it: a new fence is proposed, and evaluation starts
//! anew from the applied state. If the oldest under way was refused, nothing under way took effect, and that is what
//! is answered; otherwise its outcome is unknown.
//!
//! A LARGE DELETION goes in parts, with batches of others between them: see `large`.
//!
//! OTHER GROUPS commit writes of the keys that they own by themselves. This evaluator gives them their revisions, with cuts, and runs
//! what concerns several groups: see `across`.
//!
//! INVARIANTS
//! * `revision`, `leases`, `alarms`, `auth`, `compacted` are what the home state will hold once all in flight is
//!   applied. The applier asserts the revision of each batch.
//! * `order.seq` is the number of the last batch proposed after the fence.

mod across;
mod large;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use engine::batch::{Change, Encoder, Header, Op};
use engine::log::GroupId;
use engine::{Direction, KeyRange, Space};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior};

use super::inbox::{ASKS_MAX, Asked, Inbox, is_given_up};
use super::overlay::{Layered, Overlay};
use super::permit::Permit;
use super::view::EngineView;
use super::write::{Context, Outcome, Write, evaluate};
use crate::auth::{Access, Auth, AuthChange, Caller};
use crate::availability::Participation;
use crate::error::{Error, Result};
use crate::group::{Group, Proposed, Standing};
use crate::identity::Division;
use crate::lease::{Leases, TTL_SECONDS_MAX};
use crate::lease_clock::LeaseClock;
use crate::members::{Situation, judge};
use crate::note::Note;
use crate::order::{Cut, Lock, Place, Ranges};
use crate::request::{
    Alarm, AlarmKind, At, LeaseGrant, Member, MemberChange, RangeChange, Txn, TxnOp, TxnOpAnswer,
};
use crate::route::Doors;
use crate::shared::{Counters, Pending, ReplyTo, Shared};
use crate::state::{Order, attachments};
use crate::version::FormatVersion;
use crate::wire::nested;
use across::Across;
use large::LargeDeletion;

/// Batches under way at most.
pub(super) const IN_FLIGHT_MAX: usize = 2;
/// A batch is proposed once it has this many bytes.
pub(super) const BATCH_BYTES: usize = 1024 * 1024;
/// A batch that answers so many requests is taken for a sign that more are about to come.
const CROWD: usize = 8;
/// So many requests, or so many bytes of them, are worth a batch behind such a one: evaluating them takes about as long as a quick sync.
const WORTH_A_BATCH: (usize, usize) = (32, 64 * 1024);
/// Leases revoked in one turn at most.
const EXPIRED_MAX: usize = 1000;
/// While there are leases, lease time is recorded at least this often: a crash loses at most so much of it.
const LEASE_TIME_EVERY: Duration = Duration::from_secs(1);

/// Entries that a member may lack when another group begins: a moment's worth.
const NEARLY_ALL: u64 = 100;

/// Where an answer goes.
pub(crate) type Reply = ReplyTo<Settled>;

/// What only the evaluator may do.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
#[allow(missing_docs, reason = "the names say it")]
pub(crate) enum Ask {
    Write(Write),
    Compact(i64),
    LeaseGrant(LeaseGrant),
    LeaseRevoke(i64),
    LeaseRenew(i64),
    AlarmRaise(Alarm),
    AlarmClear(Alarm),
    /// A member has no space left.
    Short(u64),
    /// A member says who it is and which store it has.
    MemberStart(Member, u64),
    /// Somebody is to come, to go, or to change.
    Member(MemberChange),
    /// Every voter has the log up to here.
    LogFloor(u64),
    /// An entry is wanted, whatever is in it.
    Mark,
    /// Users, roles or sessions change.
    Auth(AuthChange),
    /// A write that concerns several groups, or a lease and keys of another group than home.
    Across(Write),
    /// Every member has a group's log up to here.
    GroupLogFloor {
        group: GroupId,
        index: u64,
    },
    /// Of another group than home: keys are to stand still.
    Lock(Lock),
    /// The same, with who asks it. Without that it is a client that says nothing of itself, or of what only members ask a
    /// member.
    By(Caller, #[serde(deserialize_with = "nested")] Box<Ask>),
    /// Who owns which keys changes.
    Range(RangeChange),
    /// Another group than home is to be led by this member; 0: by whom its number says.
    Lead {
        group: GroupId,
        member: u64,
    },
    /// Another group is to begin.
    GroupAdd,
    // What no other member may ask comes last: serde numbers the others without it.
    /// One of those with whom the cluster begins.
    #[serde(skip)]
    Founder(Member),
    /// A member is lost for good.
    #[serde(skip)]
    Lost(u64),
    /// The groups that the cluster begins with.
    #[serde(skip)]
    Divide,
    /// An interval of keys, which stands still, goes to a group.
    #[serde(skip)]
    Assign(KeyRange, GroupId),
    /// Let this member lead instead. Nobody waits for an answer.
    #[serde(skip)]
    HandOver(u64),
    /// Raise the cluster version; these members have marked their directories.
    #[serde(skip)]
    RaiseVersion {
        version: FormatVersion,
        prepared: BTreeSet<u64>,
    },
}

impl Ask {
    /// The request as `caller` asks it.
    pub(crate) fn by(self, caller: Caller) -> Ask {
        if caller == Caller::Nobody { self } else { Ask::By(caller, Box::new(self)) }
    }

    /// The write that it is, if it is one.
    pub(crate) fn as_write(&self) -> Option<&Write> {
        match self {
            Ask::Write(write) => Some(write),
            Ask::By(_, ask) => ask.as_write(),
            _ => None,
        }
    }

    /// The same write, for the home group to run over all groups.
    pub(crate) fn across(self) -> Ask {
        match self.apart() {
            (caller, Ask::Write(write)) => Ask::Across(write).by(caller),
            (caller, ask) => ask.by(caller),
        }
    }

    /// Who asks.
    pub(crate) fn caller(&self) -> &Caller {
        if let Ask::By(caller, _) = self { caller } else { &Caller::Nobody }
    }

    /// Who asks, and what.
    pub(super) fn apart(self) -> (Caller, Ask) {
        match self {
            Ask::By(caller, ask) => (caller, *ask),
            ask => (Caller::Nobody, ask),
        }
    }
}

/// Answer to an [`Ask`].
#[derive(Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[allow(missing_docs, reason = "the names say it")]
pub(crate) enum WriteAnswer {
    Op(TxnOpAnswer),
    Lease {
        id: i64,
        ttl_seconds: i64,
    },
    Alarms(Vec<Alarm>),
    Members(Vec<Member>),
    Done,
    /// Of another group than home: as things are, the write would change nothing. It is to be answered as a read.
    Nothing,
    /// The same: the home group has to do it.
    Home,
    /// The number of a group that begins.
    Group(GroupId),
}

/// An answer, and what must still be known before it is given out.
#[derive(Debug)]
pub(crate) struct Settled {
    pub(crate) result: Result<At<WriteAnswer>>,
    /// Nothing was written: leadership in this term must be confirmed first.
    pub(crate) confirm: Option<u64>,
}

impl Settled {
    /// The outcome is not known.
    pub(crate) fn unknown(error: Error) -> Self {
        Settled { result: Err(error), confirm: None }
    }
}

/// How full the engine is; looked at once for all requests of a turn.
#[derive(Clone, Copy)]
struct Fill {
    /// Bytes that count against the quota.
    db_size: u64,
    is_flush_overdue: bool,
}

/// A batch being made.
struct Building {
    encoder: Encoder,
    lease_time_ms: u64,
    /// How many keys it changes.
    keys: usize,
    replies: Vec<(Reply, Settled)>,
    /// Whether it attaches keys to leases or detaches them.
    attaches: bool,
    is_cut: bool,
}

/// A batch under way.
struct InFlight {
    /// It gives revisions to what other groups have committed.
    is_cut: bool,
    revision: i64,
    attaches: bool,
    /// How many it answers.
    requests: usize,
    proposed: Proposed,
}

/// See the module's text.
pub(crate) struct Evaluator {
    shared: Arc<Shared>,
    group: Group,
    asks: Inbox,
    shard: usize,
    overlay: Overlay,
    in_flight: VecDeque<InFlight>,
    order: Order,
    revision: i64,
    compacted: i64,
    leases: Leases,
    alarms: BTreeSet<Alarm>,
    auth: Auth,
    /// Up to where other groups have their revisions.
    groups: BTreeMap<GroupId, Place>,
    ranges: Ranges,
    across: Across,
    doors: Doors,
    /// At most one is under way.
    large: Option<LargeDeletion>,
    /// What waits for the end of it, in order.
    waiting: Vec<Asked>,
    last_proposal: Instant,
    /// That of the last batch proposed.
    wall_time_ms: u64,
    /// Raft index up to which some member wants to let go of the log, if every member has it.
    floor_wanted: u64,
    /// How much it needs others, while it leads.
    standing: Standing,
    /// All other members are lost, and that is still to be written down.
    forces_new_cluster: bool,
    random: SmallRng,
}

/// Why a leader stops evaluating.
enum Lost {
    /// Leadership, or a proposal.
    Leadership(Error),
    /// All who could ask are gone.
    Callers,
}

impl Evaluator {
    pub(crate) fn new(
        shared: Arc<Shared>,
        group: Group,
        asks: mpsc::UnboundedReceiver<Asked>,
        shard: usize,
        doors: Doors,
    ) -> Self {
        let random = SmallRng::seed_from_u64(shared.config.seed ^ 0x6c65_6173_6573);
        let now = Instant::now();
        let forces_new_cluster = shared.config.forces_new_cluster;
        Evaluator {
            shared,
            group,
            asks: Inbox::new(asks),
            shard,
            overlay: Overlay::default(),
            in_flight: VecDeque::new(),
            order: Order::default(),
            revision: 0,
            compacted: -1,
            leases: Leases::default(),
            alarms: BTreeSet::new(),
            auth: Auth::default(),
            groups: BTreeMap::new(),
            ranges: Ranges::default(),
            across: Across::default(),
            doors,
            large: None,
            waiting: Vec::new(),
            last_proposal: now,
            wall_time_ms: 0,
            floor_wanted: 0,
            standing: Standing { decides_alone: false, is_alone: false },
            forces_new_cluster,
            random,
        }
    }

    /// Evaluates whenever this member leads, until all who could ask are gone.
    pub(crate) async fn run(mut self) {
        loop {
            let Some(term) = self.follow().await else { return };
            let lost = match self.begin(term).await {
                Ok(()) => {
                    let lost = self.lead(term).await;
                    tracing::warn!(term, "evaluation ends");
                    lost
                }
                Err(error) => Lost::Leadership(error),
            };
            self.shared.leads_alone.store(false, Ordering::SeqCst);
            *self.shared.lease_clock.lock() = None;
            let error = match &lost {
                Lost::Leadership(error) => error.clone(),
                Lost::Callers => Error::Stopped,
            };
            self.shared.fail_pending(self.shard, &error);
            self.in_flight.clear();
            self.overlay.clear();
            // Whoever waits here is told by the end of the channel that nothing was done.
            self.large = None;
            Counters::add(&self.shared.counters.across_lost, self.across.running());
            self.across = Across::default();
            self.waiting.clear();
            if matches!(lost, Lost::Callers) || self.shared.stopping.load(Ordering::SeqCst) {
                return;
            }
            self.asks.forget_given_up();
            self.group.pause_after_loss().await;
        }
    }

    /// Refuses what is asked until this member leads; gives the term, or `None` if nobody can ask any more.
    async fn follow(&mut self) -> Option<u64> {
        let mut refused = Vec::new();
        loop {
            tokio::select! {
                biased;
                term = self.group.until_leader() => return Some(term),
                taken = self.asks.take(&mut refused) => {
                    if taken == 0 {
                        return None;
                    }
                    // Whoever waits is told by the end of the channel that nothing was done.
                    refused.clear();
                }
            }
        }
    }

    /// Proposes a fence and, once it is applied, takes over the applied state.
    async fn begin(&mut self, term: u64) -> Result<()> {
        let last = self.shared.state.lock().order;
        self.order = last.fence(term, self.order);
        let mut encoder = Encoder::new(64);
        encoder.note(&Note::Fence.encode());
        let lease_time_ms = self.shared.lease_time_ms();
        let header = self.header(0, lease_time_ms);
        let body = encoder.finish(&header);
        let election = Duration::from_millis(self.shared.config.election_ms);
        let mut fence = self.group.propose(term, body).await?;
        tokio::select! {
            biased;
            applied = fence.applied() => applied?,
            lost = self.group.until_not_leader(term) => return Err(lost),
            () = self.asks.keep_forgetting(election) => {}
        }
        {
            let state = self.shared.state.lock();
            if state.order != self.order {
                return Err(Error::LeaderChanged);
            }
            self.revision = state.revision;
            self.compacted = state.compacted;
            self.leases = state.leases.clone();
            self.alarms = state.alarms.clone();
            self.auth = state.auth.clone();
            self.groups = state.groups.iter().map(|(group, state)| (*group, state.numbered)).collect();
            self.ranges = state.ranges.clone();
            // From here on, not from before the fence: what was committed before it carries lease time too.
            let now = Instant::now();
            *self.shared.lease_clock.lock() = Some(LeaseClock::new(state.lease_time_ms, now, Some(now)));
        }
        self.note_standing();
        // Other groups may have committed something meanwhile.
        self.shared.commits.notify_one();
        Ok(())
    }

    /// Notes whether this leader is a quorum by itself, as the membership in force says: reads and lease time then need
    /// nobody else.
    fn note_standing(&mut self) {
        self.standing = self.group.standing();
        let alone = self.standing.decides_alone;
        let now = Instant::now();
        if let Some(clock) = &mut *self.shared.lease_clock.lock() {
            clock.bound(now, (!alone).then(|| self.followed_until(now)));
        }
        self.shared.leads_alone.store(alone, Ordering::SeqCst);
    }

    /// Until when a quorum is known, at `now`, to follow this leader: nobody else is elected before.
    fn followed_until(&self, now: Instant) -> Instant {
        let election = Duration::from_millis(self.shared.config.election_ms);
        self.group.quorum_age().map_or(now, |age| now + election.saturating_sub(age))
    }

    /// Those with whom the cluster begins, if its log does not name them yet.
    fn first_members(&self) -> Vec<Member> {
        let state = self.shared.state.lock();
        if state.members.is_empty() { self.shared.config.identity.origin.members.clone() } else { Vec::new() }
    }

    /// What makes this member the only one, once, if it was started for that. Members that are added later stay.
    fn end_of_others(&mut self) -> Vec<Ask> {
        if !std::mem::take(&mut self.forces_new_cluster) {
            return Vec::new();
        }
        let (us, state) = (self.group.member(), self.shared.state.lock());
        let lost = state.members.keys().filter(|member| **member != us).copied().map(Ask::Lost);
        // A learner has nobody to learn from any more.
        let decides = state.members.get(&us).filter(|member| member.is_learner);
        let decides = decides.map(|member| Ask::Founder(Member { is_learner: false, ..member.clone() }));
        lost.chain(decides).collect()
    }

    async fn lead(&mut self, term: u64) -> Lost {
        let mut asks = Vec::with_capacity(ASKS_MAX);
        asks.extend(self.first_members().into_iter().map(|member| (Ask::Founder(member), None)));
        asks.extend(self.end_of_others().into_iter().map(|ask| (ask, None)));
        if self.groups.is_empty() && !self.shared.others.is_empty() {
            asks.push((Ask::Divide, None));
        }
        if !asks.is_empty()
            && let Err(error) = self.turn(&mut asks).await
        {
            return Lost::Leadership(error);
        }
        // Often enough that lease time never stands still while a quorum follows.
        let mut look = tokio::time::interval(Duration::from_millis(self.shared.config.election_ms / 4));
        look.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let room = self.in_flight.len() < IN_FLIGHT_MAX;
            let alarm = self.next_lease_work();
            let standing = self.standing;
            let decidable = if room { self.decidable() } else { None };
            let ask_again = self.across.again();
            // One at a time: what is committed meanwhile, in whichever group, goes with the next.
            let may_cut = room && !self.groups.is_empty() && !self.in_flight.iter().any(|batch| batch.is_cut);
            let turn = tokio::select! {
                biased;
                changed = self.group.until_standing_changes(term, standing) => match changed {
                    Some(lost) => return Lost::Leadership(lost),
                    None => {
                        self.note_standing();
                        Ok(())
                    }
                },
                applied = front(self.in_flight.front_mut().map(|batch| &mut batch.proposed)) => applied.map(|()| self.settle_front()),
                () = std::future::ready(()), if room && self.is_due(&asks) => {
                    self.asks.take_waiting(&mut asks);
                    self.turn(&mut asks).await
                }
                () = std::future::ready(()), if decidable.is_some() => {
                    self.decide(decidable.expect("it was looked at")).await
                }
                () = self.shared.commits.notified(), if may_cut => self.cut().await,
                () = tokio::time::sleep_until(ask_again.unwrap_or(self.last_proposal)), if ask_again.is_some() => {
                    self.ask_for_locks();
                    Ok(())
                }
                // Before others: they have their turn while the part is on its way.
                () = std::future::ready(()), if room && self.is_part_due() => self.next_part().await,
                taken = self.asks.take(&mut asks), if room => {
                    if taken == 0 {
                        return Lost::Callers;
                    }
                    if self.is_due(&asks) { self.turn(&mut asks).await } else { Ok(()) }
                }
                now = look.tick(), if !standing.is_alone || !room => {
                    if !room {
                        self.asks.forget_given_up();
                    }
                    let until = self.followed_until(now);
                    if !standing.decides_alone
                        && let Some(clock) = &mut *self.shared.lease_clock.lock()
                    {
                        clock.extend(now, until);
                    }
                    match self.new_log_floor() {
                        Some(floor) if room => self.turn(&mut vec![(Ask::LogFloor(floor), None)]).await,
                        _ => Ok(()),
                    }
                }
                () = tokio::time::sleep_until(alarm.unwrap_or(self.last_proposal)), if room && alarm.is_some() => {
                    self.lease_work().await
                }
            };
            if let Err(error) = turn {
                return Lost::Leadership(error);
            }
        }
    }

    /// Whether requests that were taken are to be evaluated now, and not with those that come until the batch under way is applied.
    fn is_due(&self, asks: &[Asked]) -> bool {
        // Cuts and parts follow each other without a pause: nobody could wait for their end.
        let gathers = self.standing.decides_alone && self.groups.is_empty() && self.large.is_none();
        let is_crowded = self.in_flight.front().is_some_and(|batch| batch.requests >= CROWD);
        let (requests, bytes) = WORTH_A_BATCH;
        let is_worth_it =
            || asks.len() >= requests || asks.iter().map(|(ask, _)| cost(ask)).sum::<usize>() >= bytes;
        !asks.is_empty() && (!gathers || !is_crowded || is_worth_it())
    }

    /// Gives revisions to what other groups have committed.
    async fn cut(&mut self) -> Result<()> {
        let mut cuts = Vec::new();
        for (group, from) in &mut self.groups {
            // One that has only just begun has committed nothing.
            let Some(other) = self.shared.others.get(*group) else { continue };
            let to = *other.committed.borrow();
            if to.index > from.index {
                cuts.push(Cut { group: *group, from: std::mem::replace(from, to), to });
            }
        }
        if cuts.is_empty() {
            return Ok(());
        }
        self.revision += cuts.iter().map(Cut::revisions).sum::<i64>();
        let mut batch = self.building(0);
        batch.encoder.note(&Note::Cuts(cuts).encode());
        batch.is_cut = true;
        self.propose(batch).await
    }

    /// Up to where nobody needs the log, if it could be shortened for knowing that.
    fn new_log_floor(&self) -> Option<u64> {
        let useful = self.floor_wanted.max(*self.shared.flushed.borrow());
        let known = self.shared.state.lock().log_floor;
        if useful <= known {
            return None;
        }
        self.group.log_floor(&self.shared).map(|floor| floor.min(useful)).filter(|floor| *floor > known)
    }

    /// The oldest batch under way is applied.
    fn settle_front(&mut self) {
        let done = self.in_flight.pop_front().expect("the front was awaited");
        self.overlay.settle(done.revision);
    }

    /// Waits until nothing is under way.
    async fn quiesce(&mut self) -> Result<()> {
        while !self.in_flight.is_empty() {
            front(self.in_flight.front_mut().map(|batch| &mut batch.proposed)).await?;
            self.settle_front();
        }
        Ok(())
    }

    async fn turn(&mut self, asks: &mut Vec<Asked>) -> Result<()> {
        let fill = self.fill();
        // Just the room that is needed: the log's tail keeps the batch in memory for a while.
        let expected = asks.iter().map(|(ask, _)| cost(ask)).sum::<usize>().min(BATCH_BYTES);
        let mut batch = self.building(expected);
        for (ask, reply) in asks.drain(..).filter(|asked| !is_given_up(asked)) {
            if let Ask::HandOver(to) = ask {
                // What is under way is finished; what waits is refused, and then sent to the new leader.
                self.propose(batch).await?;
                self.quiesce().await?;
                self.group.transfer_leader(to).await;
                return Err(Error::NoLeader);
            }
            let (caller, ask) = ask.apart();
            let (is_across, ask) = match ask {
                Ask::Across(write) => (true, Ask::Write(write)),
                ask => (false, ask),
            };
            if !is_across && !self.owns(&ask) {
                // Whoever asked has an old map, and is told that nothing was done.
                continue;
            }
            if self.must_wait(&ask) || self.is_lease_ending(&ask) {
                self.waiting.push((ask.by(caller), reply));
                continue;
            }
            if matches!(ask, Ask::LeaseRevoke(_)) {
                batch = self.settle_attachments(batch).await?;
            }
            if self.auth.is_enabled()
                && let Err(error) = self.permit(&caller, &ask)
            {
                self.hold(&mut batch, Err(error), false, reply);
                continue;
            }
            match self.still_for(&ask) {
                Ok(keys) if is_across || !keys.is_empty() => {
                    self.run_across(caller, ask, keys, reply);
                    continue;
                }
                Ok(_) => {}
                Err(error) => {
                    self.hold(&mut batch, Err(error), false, reply);
                    continue;
                }
            }
            if let Some(keys) = self.large_deletion_of(&ask) {
                if self.large.is_some() {
                    self.waiting.push((ask.by(caller), reply));
                    continue;
                }
                // What is under way may change the same keys.
                self.propose(batch).await?;
                self.quiesce().await?;
                batch = self.building(expected);
                self.large = Some(LargeDeletion::new(keys, reply, None));
                continue;
            }
            if matches!(
                ask,
                Ask::MemberStart(..)
                    | Ask::Member(_)
                    | Ask::Short(_)
                    | Ask::GroupAdd
                    | Ask::RaiseVersion { .. }
            ) {
                // Who the members are is read from the applied state.
                self.propose(batch).await?;
                self.quiesce().await?;
                batch = self.building(0);
            }
            let mut notes = Vec::new();
            let evaluated = match (self.refusal(&ask, fill, &mut notes), ask) {
                (Some(error), _) => Err(error),
                (None, Ask::Write(write)) => match self.outcome(&write) {
                    Ok(outcome)
                        if self.is_held(&outcome.ops)
                            || outcome.ops.iter().any(|op| self.across.holds(op)) =>
                    {
                        self.waiting.push((Ask::Write(write).by(caller), reply));
                        continue;
                    }
                    outcome => outcome.map(|outcome| self.write(outcome, &mut batch)),
                },
                (None, ask) => self.evaluate(ask, &mut batch, &mut notes),
            };
            for note in &notes {
                batch.encoder.note(&note.encode());
            }
            self.hold(&mut batch, evaluated, !notes.is_empty(), reply);
            if batch.encoder.len() >= BATCH_BYTES {
                let full = std::mem::replace(&mut batch, self.building(expected));
                self.propose(full).await?;
                // What has taken long so far may go on for long, and raft's heartbeats come from this thread.
                tokio::task::yield_now().await;
            }
        }
        self.propose(batch).await
    }

    /// Which keys a lease holds is read from the applied state alone, so attachments under way come first.
    async fn settle_attachments(&mut self, batch: Building) -> Result<Building> {
        if !batch.attaches && !self.in_flight.iter().any(|batch| batch.attaches) {
            return Ok(batch);
        }
        self.propose(batch).await?;
        self.quiesce().await?;
        Ok(self.building(0))
    }

    /// Keeps an answer until its time. `noted`: it changed state without keys.
    fn hold(
        &mut self,
        batch: &mut Building,
        evaluated: Result<(WriteAnswer, bool)>,
        noted: bool,
        reply: Option<Reply>,
    ) {
        let Some(reply) = reply else { return };
        let wrote = noted || matches!(evaluated, Ok((_, true)));
        let result = evaluated.map(|(answer, _)| At { revision: self.revision, answer });
        let settled = Settled { result, confirm: (!wrote).then_some(self.order.term) };
        if wrote || !batch.encoder.is_empty() {
            batch.replies.push((reply, settled));
        } else if let Some(last) = self.shared.pending.lock().back_mut() {
            last.replies.push((reply, settled));
        } else {
            self.shared.answer(self.shard, vec![(reply, settled)]);
        }
    }

    /// Whether `caller` may ask this. What is not named here is either asked by members alone, or has been looked at by the
    /// member that was asked.
    fn permit(&self, caller: &Caller, ask: &Ask) -> Result<()> {
        let permit = Permit { auth: &self.auth, caller, engine: &self.shared.engine };
        match ask {
            Ask::Write(write) => permit.write(write),
            Ask::LeaseGrant(_) => self.auth.check_somebody(caller),
            Ask::LeaseRevoke(id) | Ask::LeaseRenew(id) => {
                self.auth.check_somebody(caller)?;
                permit.lease(Access::Write, *id)
            }
            Ask::Auth(_) | Ask::Member(_) | Ask::Range(_) | Ask::Lead { .. } | Ask::GroupAdd => {
                self.auth.check_root(caller)
            }
            _ => Ok(()),
        }
    }

    fn fill(&self) -> Fill {
        let engine = &self.shared.engine;
        Fill { db_size: engine.db_size_bytes(), is_flush_overdue: engine.is_flush_overdue() }
    }

    /// Whether an alarm, the quota or want of memory forbids the request.
    fn refusal(&mut self, ask: &Ask, fill: Fill, notes: &mut Vec<Note>) -> Option<Error> {
        let Fill { db_size, is_flush_overdue } = fill;
        let corrupt = self.alarms.iter().any(|alarm| alarm.kind == AlarmKind::Corrupt);
        if corrupt
            && !matches!(
                ask,
                Ask::AlarmClear(_)
                    | Ask::AlarmRaise(_)
                    | Ask::Short(_)
                    | Ask::LeaseRenew(_)
                    | Ask::Founder(_)
                    | Ask::Lost(_)
                    | Ask::Member(_)
                    | Ask::MemberStart(..)
                    | Ask::LogFloor(_)
                    | Ask::GroupLogFloor { .. }
                    | Ask::Divide
                    | Ask::Range(_)
                    | Ask::Assign(..)
                    | Ask::Lead { .. }
                    | Ask::GroupAdd
                    | Ask::RaiseVersion { .. }
                    | Ask::Mark
                    | Ask::Auth(_)
            )
        {
            return Some(Error::CorruptAlarm);
        }
        let cost = cost(ask);
        if cost == 0 {
            return None;
        }
        if self.alarms.iter().any(|alarm| alarm.kind == AlarmKind::NoSpace) {
            return Some(Error::NoSpace);
        }
        let quota = u64::try_from(self.shared.config.quota_bytes).unwrap_or(0);
        let is_short = self.shared.engine.is_short_of_space();
        let is_required = self.shared.availability.participation() == Participation::Required;
        if is_short && !is_required && !self.standing.decides_alone {
            // Another member may have space and take over (see `disk_guard`); the request is retried until that is decided.
            return Some(Error::NoLeader);
        }
        if quota > 0 && db_size + cost as u64 >= quota || is_short {
            let alarm = Alarm { member: self.shared.config.member.id, kind: AlarmKind::NoSpace };
            let reason = if is_short { "the disk is full" } else { "the space quota is used up" };
            tracing::warn!(db_size, quota, "{reason}: alarm raised; deletions and compactions go on");
            self.alarms.insert(alarm);
            notes.push(Note::Short { member: alarm.member });
            return Some(Error::NoSpace);
        }
        is_flush_overdue.then_some(Error::TooManyRequests)
    }

    /// The answer, and whether keys change.
    fn evaluate(
        &mut self,
        ask: Ask,
        batch: &mut Building,
        notes: &mut Vec<Note>,
    ) -> Result<(WriteAnswer, bool)> {
        let done = Ok((WriteAnswer::Done, false));
        match ask {
            Ask::Write(_) => unreachable!("it has its own way"),
            Ask::Compact(revision) => {
                if revision <= self.compacted {
                    return Err(Error::Compacted);
                }
                if revision > self.revision {
                    return Err(Error::FutureRevision);
                }
                self.compacted = revision;
                notes.push(Note::Compact(revision));
                done
            }
            Ask::LeaseGrant(grant) => self.grant(grant, batch, notes),
            Ask::LeaseRenew(id) => {
                let Some(ttl_seconds) = self.leases.get(id).map(|lease| lease.ttl_seconds) else {
                    return Ok((WriteAnswer::Lease { id, ttl_seconds: 0 }, false));
                };
                self.leases.renew(id, batch.lease_time_ms);
                notes.push(Note::LeaseRenew { id });
                Counters::add(&self.shared.counters.leases_renewed, 1);
                Ok((WriteAnswer::Lease { id, ttl_seconds }, false))
            }
            Ask::LeaseRevoke(id) => self.revoke(id, batch),
            Ask::AlarmRaise(alarm) => {
                // Also if it is on: who raised it by hand wants it on until it is cleared by hand.
                self.alarms.insert(alarm);
                notes.push(Note::AlarmRaise(alarm));
                Ok((WriteAnswer::Alarms(vec![alarm]), false))
            }
            // One that was removed while it asked has no alarms any more.
            Ask::Short(member) if !self.shared.state.lock().members.contains_key(&member) => done,
            Ask::Short(member) => {
                if self.alarms.insert(Alarm { member, kind: AlarmKind::NoSpace }) {
                    tracing::warn!(member = %format_args!("{member:x}"), "a member has no space left: alarm raised");
                    notes.push(Note::Short { member });
                }
                done
            }
            Ask::AlarmClear(alarm) => {
                if !self.alarms.remove(&alarm) {
                    return Ok((WriteAnswer::Alarms(Vec::new()), false));
                }
                notes.push(Note::AlarmClear(alarm));
                Ok((WriteAnswer::Alarms(vec![alarm]), false))
            }
            Ask::Founder(member) => {
                notes.push(Note::MemberUpdate(member));
                done
            }
            Ask::Lost(member) => {
                tracing::warn!(
                    member = format!("{member:x}"),
                    "a member is lost: the cluster is made anew without it"
                );
                self.alarms.retain(|alarm| alarm.member != member);
                notes.push(Note::MemberRemove { member });
                done
            }
            Ask::Member(change) => {
                let (note, members) = self.judge_members(&change)?;
                tracing::info!(?change, "the members change");
                if let Note::MemberRemove { member } = note {
                    self.alarms.retain(|alarm| alarm.member != member);
                }
                notes.push(note);
                Ok((WriteAnswer::Members(members), false))
            }
            Ask::MemberStart(mut member, store) => {
                // Name and client URLs are the member's to tell; the rest the cluster has decided.
                {
                    let state = self.shared.state.lock();
                    let known = state.members.get(&member.id).ok_or(Error::MemberNotFound)?;
                    member.peer_urls.clone_from(&known.peer_urls);
                    member.is_learner = known.is_learner;
                }
                notes.push(Note::MemberStore { member: member.id, store });
                notes.push(Note::MemberUpdate(member));
                done
            }
            Ask::HandOver(_) => unreachable!("it ends the turn"),
            Ask::Across(_) => unreachable!("it is a write by now"),
            // No member asks so: there is nothing to do.
            Ask::By(..) | Ask::Lock(_) => done,
            Ask::GroupLogFloor { group, index } => {
                notes.push(Note::GroupLogFloor { group, index });
                done
            }
            Ask::Divide => {
                self.divide(notes);
                done
            }
            Ask::Range(change) => {
                notes.extend(self.change_ranges(change)?);
                done
            }
            Ask::Assign(keys, group) => {
                self.ranges.assign(&keys, group);
                notes.push(Note::Assign { start: keys.start, end: keys.end, group });
                done
            }
            Ask::Lead { group, .. } if !self.groups.contains_key(&group) => Err(Error::GroupNotFound),
            Ask::Lead { group, member } => {
                if member != 0 && !self.shared.state.lock().members.contains_key(&member) {
                    return Err(Error::MemberNotFound);
                }
                notes.push(Note::Lead { group, member });
                done
            }
            Ask::GroupAdd => {
                let group = self.new_group()?;
                notes.push(Note::Born(group));
                Ok((WriteAnswer::Group(group), false))
            }
            Ask::Auth(change) => {
                if self.auth.apply(&change)? {
                    notes.push(Note::Auth(change));
                }
                done
            }
            Ask::RaiseVersion { version, prepared } => {
                let state = self.shared.state.lock();
                if let Some(added) = state.members.keys().find(|member| !prepared.contains(member)) {
                    return Err(Error::Version(format!("member {added:x} was added meanwhile")));
                }
                if version > state.cluster_version {
                    notes.push(Note::ClusterVersion(version));
                }
                done
            }
            Ask::LogFloor(index) => {
                notes.push(Note::LogFloor(index));
                done
            }
            Ask::Mark => {
                // Who asks gives back space: with this entry begins what it still needs.
                self.floor_wanted = self.shared.applied() + self.in_flight.len() as u64 + 1;
                notes.push(Note::Mark);
                done
            }
        }
    }

    /// Begins the other groups, and gives them their keys.
    fn divide(&mut self, notes: &mut Vec<Note>) {
        for (group, _) in self.shared.others.all() {
            self.groups.insert(group, Place::default());
            notes.push(Note::Born(group));
        }
        for (keys, group) in self.shared.config.identity.origin.division.intervals() {
            self.ranges.assign(&keys, group);
            notes.push(Note::Assign { start: keys.start, end: keys.end, group });
        }
    }

    /// The number of a group that may begin: every member is there and has the log, since from then on nobody can be left behind; and
    /// raft agrees on who they are. Nothing is under way.
    fn new_group(&mut self) -> Result<GroupId> {
        let group = self.groups.keys().last().map_or(1, |last| last + 1);
        if group >= Division::GROUPS_MAX {
            return Err(Error::TooManyGroups);
        }
        let members: BTreeSet<u64> = self.shared.state.lock().members.keys().copied().collect();
        let is_there = |member: &u64| {
            *member == self.group.member()
                || self.group.progress(*member).is_some_and(|progress| progress.is_within(NEARLY_ALL))
        };
        let agreed = self.group.agreed_configuration().map(|agreed| agreed.members());
        if agreed.as_ref() != Some(&members) || !members.iter().all(is_there) {
            return Err(Error::Unhealthy);
        }
        self.groups.insert(group, Place::default());
        Ok(group)
    }

    /// Whether a request is about a lease that is ending.
    fn is_lease_ending(&self, ask: &Ask) -> bool {
        matches!(ask, Ask::LeaseRevoke(id) | Ask::LeaseRenew(id) if self.across.ends(*id))
    }

    /// What the log is to say of a change of members, and who they are then. Nothing is under way.
    fn judge_members(&self, change: &MemberChange) -> Result<(Note, Vec<Member>)> {
        let state = self.shared.state.lock();
        let situation = Situation {
            members: &state.members,
            removed: &state.removed,
            leader: self.group.member(),
            connected_for: &|member| self.doors.links.connected_since(member).map(|since| since.elapsed()),
            progress: &|member| self.group.progress(member),
            rules: self.shared.config.member_rules,
        };
        let note = judge(&situation, change)?;
        let mut members = state.members.clone();
        match &note {
            Note::MemberRemove { member } => _ = members.remove(member),
            Note::MemberUpdate(member) => _ = members.insert(member.id, member.clone()),
            _ => unreachable!("a change of members is one of these"),
        }
        Ok((note, members.into_values().collect()))
    }

    /// What a write comes to now. Changes nothing.
    fn outcome(&self, write: &Write) -> Result<Outcome> {
        let applied = EngineView::latest(&self.shared.engine);
        let view = Layered::new(&applied, &self.overlay, self.revision);
        let lease_exists = |id| self.leases.get(id).is_some();
        let context = Context { compacted: self.compacted, lease_exists: &lease_exists, holds_up: true };
        evaluate(&view, write, &context)
    }

    /// Takes the outcome of a write into the batch: the answer, and whether keys change.
    fn write(&mut self, outcome: Outcome, batch: &mut Building) -> (WriteAnswer, bool) {
        let Outcome { ops, rows, answer } = outcome;
        if ops.is_empty() {
            return (WriteAnswer::Op(answer), false);
        }
        self.revision += 1;
        batch.encoder.txn(&ops);
        for (op, row) in ops.into_iter().zip(rows) {
            let lease = row.as_ref().map_or(0, |row| row.lease);
            batch.attaches |= lease != op.old_lease;
            self.overlay.put(&op.key, self.revision, row);
            batch.keys += 1;
        }
        (WriteAnswer::Op(answer), true)
    }

    fn grant(
        &mut self,
        grant: LeaseGrant,
        batch: &Building,
        notes: &mut Vec<Note>,
    ) -> Result<(WriteAnswer, bool)> {
        if grant.ttl_seconds > TTL_SECONDS_MAX {
            return Err(Error::LeaseTtlTooLarge);
        }
        let mut id = grant.id;
        while id == 0 || (grant.id == 0 && self.leases.get(id).is_some()) {
            id = self.random.random_range(1..=i64::MAX);
        }
        if self.leases.get(id).is_some() {
            return Err(Error::LeaseExists);
        }
        let ttl_seconds = grant.ttl_seconds.max(self.shared.config.min_lease_ttl_seconds());
        self.leases.start(id, ttl_seconds, batch.lease_time_ms);
        notes.push(Note::LeaseGrant { id, ttl_seconds });
        Counters::add(&self.shared.counters.leases_granted, 1);
        Ok((WriteAnswer::Lease { id, ttl_seconds }, false))
    }

    /// Ends a lease and deletes its keys in one revision. No attachment is under way.
    fn revoke(&mut self, id: i64, batch: &mut Building) -> Result<(WriteAnswer, bool)> {
        if self.leases.get(id).is_none() {
            return Err(Error::LeaseNotFound);
        }
        let ops: Vec<Op> = attached_keys(&self.shared.engine, id)?
            .into_iter()
            .map(|key| Op { key, old_lease: id, change: Change::Delete })
            .collect();
        self.leases.end(id);
        batch.encoder.note(&Note::LeaseRevoke { id }.encode());
        Counters::add(&self.shared.counters.leases_revoked, 1);
        if !ops.is_empty() {
            self.revision += 1;
            batch.encoder.txn(&ops);
            batch.attaches = true;
            for op in ops {
                self.overlay.put(&op.key, self.revision, None);
                batch.keys += 1;
            }
        }
        Ok((WriteAnswer::Done, true))
    }

    /// An empty batch with room for `bytes`.
    fn building(&self, bytes: usize) -> Building {
        Building {
            encoder: Encoder::new(bytes),
            lease_time_ms: self.shared.lease_time_ms(),
            keys: 0,
            replies: Vec::new(),
            attaches: false,
            is_cut: false,
        }
    }

    fn header(&mut self, seq: u64, lease_time_ms: u64) -> Header {
        let (s0_seen, written) = {
            let state = self.shared.state.lock();
            (state.index, state.wall_time_ms)
        };
        // A calendar may be set back.
        let now = (self.shared.config.wall_clock)();
        self.wall_time_ms = self.wall_time_ms.max(written).max(now);
        Header {
            fence_term: self.order.term,
            fence_gen: self.order.generation,
            seq,
            s0_seen,
            lease_time_ms,
            wall_time_ms: self.wall_time_ms,
        }
    }

    async fn propose(&mut self, batch: Building) -> Result<()> {
        if batch.encoder.is_empty() {
            assert!(batch.replies.is_empty(), "answers held by a batch that is not proposed");
            return Ok(());
        }
        self.propose_any(batch).await
    }

    async fn propose_any(&mut self, batch: Building) -> Result<()> {
        self.order.seq += 1;
        let header = self.header(self.order.seq, batch.lease_time_ms);
        let body = batch.encoder.finish(&header);
        let requests = batch.replies.len();
        let pending = Pending { order: self.order, revision: self.revision, replies: batch.replies };
        self.shared.pending.lock().push_back(pending);
        Counters::add(&self.shared.counters.proposals_pending, 1);
        let proposed = self.group.propose(self.order.term, body).await?;
        self.last_proposal = Instant::now();
        self.in_flight.push_back(InFlight {
            is_cut: batch.is_cut,
            revision: self.revision,
            attaches: batch.attaches,
            requests,
            proposed,
        });
        Ok(())
    }

    /// When leases next need something: the first to end, or lease time to be recorded.
    fn next_lease_work(&self) -> Option<Instant> {
        let (deadline_ms, _) = self.leases.next_deadline()?;
        let left = Duration::from_millis(deadline_ms.saturating_sub(self.shared.lease_time_ms()));
        let record = self.last_proposal + LEASE_TIME_EVERY;
        if self.large.is_some() || self.across.ends_any() {
            // A lease that ends may hold keys that are being deleted: it waits.
            return Some(record);
        }
        // A lease may outlive what an instant can express; then there is nothing to wait for but recording.
        let ends = Instant::now().checked_add(left);
        Some(ends.map_or(record, |ends| record.min(ends)))
    }

    async fn lease_work(&mut self) -> Result<()> {
        let now = self.shared.lease_time_ms();
        let due = |leases: &Leases| leases.next_deadline().is_some_and(|(deadline_ms, _)| deadline_ms <= now);
        if self.large.is_some() || self.across.ends_any() || !due(&self.leases) {
            let batch = self.building(0);
            return self.propose_any(batch).await;
        }
        // A leader that was cut off or paused must not end what its successor keeps alive.
        if !self.shared.leads_alone.load(Ordering::SeqCst) {
            // What is under way may still land.
            self.group.confirm().await.map_err(|_| Error::LeaderChanged)?;
        }
        let mut batch = self.building(0);
        batch = self.settle_attachments(batch).await?;
        for _ in 0..EXPIRED_MAX {
            if !due(&self.leases) {
                break;
            }
            let (_, id) = self.leases.next_deadline().expect("one is due");
            Counters::add(&self.shared.counters.leases_expired, 1);
            let elsewhere = self.attached_elsewhere(id)?;
            if !elsewhere.is_empty() {
                self.propose(batch).await?;
                self.run_across(Caller::Member, Ask::LeaseRevoke(id), elsewhere, None);
                return Ok(());
            }
            if let Some(keys) = self.large_deletion_of(&Ask::LeaseRevoke(id)) {
                self.propose(batch).await?;
                self.quiesce().await?;
                self.large = Some(LargeDeletion::new(keys, None, None));
                return Ok(());
            }
            self.revoke(id, &mut batch)?;
            if batch.encoder.len() >= BATCH_BYTES || batch.keys >= self.shared.config.part_keys {
                // However many end together, what else there is to do has its turn in between.
                break;
            }
        }
        self.propose(batch).await
    }
}

/// Keys that the applied state attaches to a lease, in key order.
pub(crate) fn attached_keys(engine: &engine::Engine, lease: i64) -> Result<Vec<Bytes>> {
    let mut range = attachments(lease);
    let revision = engine.revision();
    let (mut keys, mut chunk) = (Vec::new(), Vec::new());
    loop {
        engine.scan(Space::Lease, &range, revision, Direction::Forward, ASKS_MAX, &mut chunk)?;
        let Some(last) = chunk.last() else { return Ok(keys) };
        range.start = super::view::after(&last.key);
        let full = chunk.len() == ASKS_MAX;
        keys.extend(chunk.drain(..).map(|attached| attached.key.slice(8..)));
        if !full {
            return Ok(keys);
        }
    }
}

/// What etcd's quota charges for a transaction: the dearer of its branches.
/// What a request is reckoned to add to the log, bytes: keys, values and, as in etcd, 256 for each put.
pub(super) fn cost(ask: &Ask) -> usize {
    match ask {
        Ask::Write(Write::Put(put)) => 256 + put.key.len() + put.value.len(),
        Ask::Write(Write::Txn(txn)) => txn_cost(txn),
        Ask::LeaseGrant(_) => 64,
        Ask::By(_, ask) => cost(ask),
        _ => 0,
    }
}

fn txn_cost(txn: &Txn) -> usize {
    let cost = |ops: &[TxnOp]| {
        let one = |op: &TxnOp| match op {
            TxnOp::Put(put) => 256 + put.key.len() + put.value.len(),
            TxnOp::Txn(nested) => txn_cost(nested),
            TxnOp::Range(_) | TxnOp::DeleteRange(_) | TxnOp::Unknown => 0,
        };
        ops.iter().map(one).sum::<usize>()
    };
    cost(&txn.success).max(cost(&txn.failure))
}

/// Waits for the oldest proposal under way; for ever if there is none.
pub(super) async fn front(oldest: Option<&mut Proposed>) -> Result<()> {
    match oldest {
        Some(oldest) => oldest.applied().await,
        None => std::future::pending().await,
    }
}
