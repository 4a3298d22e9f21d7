//! The one sequential evaluator of another group than home.
//!
//! It evaluates writes of keys that its group owns, on what this member has applied, and proposes the effects to its own group.
//! They are durable then, but have no revision: the home group gives it with a cut, and only then are they applied and
//! answered.
//!
//! WHO WAITS. A request that reads or writes a key that was changed and has no revision yet waits for the cut; so does what comes
//! after it and meets it. So everything is evaluated on numbers that are known, and only the revision that the request itself will
//! get stands open in its answer. Keys that are locked for a transaction of the home group wait for its end.
//!
//! WHAT IT DOES NOT DECIDE. A request that would change nothing is sent back: it is answered as a read, wherever it was asked.
//! What concerns a lease is sent to the home group.
//!
//! INVARIANT: when a leader begins, all that is before its fence has revisions, and is applied here.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engine::batch::{Change, Encoder, Header, Op};
use engine::log::GroupId;
use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;

use super::evaluator::{Ask, BATCH_BYTES, IN_FLIGHT_MAX, Reply, Settled, WriteAnswer, cost, front};
use super::inbox::{ASKS_MAX, Asked, Inbox, is_given_up};
use super::overlay::{Layered, Overlay};
use super::permit::Permit;
use super::touched::Touched;
use super::view::EngineView;
use super::write::{Context, Outcome, Write, deletes_many, evaluate};
use crate::auth::Caller;
use crate::error::{Error, Result};
use crate::group::{Group, Progress, Proposed};
use crate::note::Note;
use crate::order::{BEFORE, Latches, Lock, Other, TxnId, Unnumbered};
use crate::request::{AlarmKind, At};
use crate::route::HomeDoor;
use crate::shared::Shared;
use crate::state::Order;

/// So many requests are worth a batch beside one that is under way. Fewer wait for that: each batch costs every member a sync, and the
/// home group a part of a cut.
const ASKS_WORTH_A_BATCH: usize = 32;
/// Bytes of batches that may wait for their revisions; then more is refused, and surely not done.
const BACKLOG_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Entries that the member may lack which is meant to lead, to be let.
const NEARLY_ALL: u64 = 64;

/// Looks in a row at which another member would have led better, before it does: an election timeout.
const LOOKS_OUTDONE: u32 = 4;

/// A batch without revisions.
struct Waiting {
    seq: u64,
    keys: Vec<Bytes>,
    bytes: usize,
}

/// A batch being made.
#[derive(Default)]
struct Building {
    keys: Vec<Bytes>,
    replies: Vec<(Reply, WriteAnswer, u32)>,
    txns: u32,
}

/// See the module's text.
pub(crate) struct GroupEvaluator {
    id: GroupId,
    shared: Arc<Shared>,
    other: Arc<Other>,
    group: Group,
    home: HomeDoor,
    asks: Inbox,
    shard: usize,
    order: Order,
    in_flight: VecDeque<Proposed>,
    /// Oldest first.
    backlog: VecDeque<Waiting>,
    backlog_bytes: usize,
    /// The keys of the backlog.
    changing: Latches,
    locks: BTreeMap<TxnId, Lock>,
    /// Requests that wait for keys, in order.
    waiting: Vec<Asked>,
    /// Looks in a row at which another member would have led better.
    outdone: u32,
}

impl GroupEvaluator {
    pub(crate) fn new(
        id: GroupId,
        group: Group,
        shared: Arc<Shared>,
        home: HomeDoor,
        asks: mpsc::UnboundedReceiver<Asked>,
        shard: usize,
    ) -> Self {
        GroupEvaluator {
            id,
            other: shared.others.get(id).expect("it was added"),
            shared,
            group,
            home,
            asks: Inbox::new(asks),
            shard,
            order: Order::default(),
            in_flight: VecDeque::new(),
            backlog: VecDeque::new(),
            backlog_bytes: 0,
            changing: Latches::default(),
            locks: BTreeMap::new(),
            waiting: Vec::new(),
            outdone: 0,
        }
    }

    /// Evaluates whenever this member leads the group, until all who could ask are gone.
    pub(crate) async fn run(mut self) {
        let mut refused = Vec::new();
        loop {
            let term = tokio::select! {
                biased;
                term = self.group.until_leader() => term,
                taken = self.asks.take(&mut refused) => {
                    if taken == 0 {
                        return;
                    }
                    // Whoever waits is told by the end of the channel that nothing was done.
                    refused.clear();
                    continue;
                }
            };
            let lost = match self.begin(term).await {
                Ok(()) => self.lead(term).await,
                Err(error) => error,
            };
            self.fail_pending();
            self.in_flight.clear();
            self.backlog.clear();
            self.backlog_bytes = 0;
            self.changing = Latches::default();
            self.waiting.clear();
            self.outdone = 0;
            if lost == Error::Stopped {
                return;
            }
            self.asks.forget_given_up();
            self.group.pause_after_loss().await;
        }
    }

    /// Proposes a fence, and waits until it and all before it have their places in the order.
    async fn begin(&mut self, term: u64) -> Result<()> {
        let last = self.other.committed.borrow().order;
        self.order = last.fence(term, self.order);
        let mut encoder = Encoder::new(64);
        encoder.note(&Note::Fence.encode());
        let header = self.header(0);
        let election = Duration::from_millis(self.shared.config.election_ms);
        let mut fence = self.group.propose(term, encoder.finish(&header)).await?;
        let (order, mut numbered) = (self.order, self.other.numbered.subscribe());
        let group = self.group.clone();
        let stands = async {
            fence.applied().await?;
            // The sender lives as long as this.
            let _ = numbered.wait_for(|(place, _)| place.order.term >= term && place.order >= order).await;
            Ok::<_, Error>(())
        };
        tokio::select! {
            biased;
            stands = stands => stands?,
            lost = self.group.until_not_leader(term) => return Err(lost),
            heir = until_outdone(&group, &self.home, &self.shared) => {
                group.transfer_leader(heir).await;
                return Err(Error::NoLeader);
            }
            () = self.asks.keep_forgetting(election) => {}
        }
        let index = {
            let state = self.shared.state.lock();
            if state.groups[&self.id].numbered.order != self.order {
                return Err(Error::LeaderChanged);
            }
            self.locks = state.locks.of(self.id).map(|lock| (lock.txn, lock.clone())).collect();
            state.index
        };
        // What ended the other locks is in the index by then.
        self.shared.until_applied(index).await;
        Ok(())
    }

    /// Evaluates until something is lost; gives what to tell those who wait.
    async fn lead(&mut self, term: u64) -> Error {
        let mut asks = Vec::with_capacity(ASKS_MAX);
        let mut numbered = self.other.numbered.subscribe();
        let mut group = self.group.clone();
        let mut look = tokio::time::interval(Duration::from_millis(self.shared.config.election_ms / 4));
        look.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let room = self.in_flight.len() < IN_FLIGHT_MAX;
            let takes_asks = self.in_flight.is_empty() || room && self.asks.len() >= ASKS_WORTH_A_BATCH;
            let turn = tokio::select! {
                biased;
                lost = group.until_not_leader(term) => return lost,
                applied = front(self.in_flight.front_mut()) => {
                    self.in_flight.pop_front();
                    applied
                }
                changed = numbered.changed(), if room => {
                    if changed.is_err() {
                        return Error::Stopped;
                    }
                    let order = numbered.borrow_and_update().0.order;
                    if (order.term, order.generation) != (self.order.term, self.order.generation) {
                        // Somebody else leads, and this member does not know yet.
                        return Error::LeaderChanged;
                    }
                    self.settle(order);
                    if self.waiting.is_empty() { Ok(()) } else { self.turn(&mut asks).await }
                }
                taken = self.asks.take(&mut asks), if takes_asks => {
                    if taken == 0 {
                        return Error::Stopped;
                    }
                    self.turn(&mut asks).await
                }
                _ = look.tick() => {
                    self.asks.forget_given_up();
                    if room {
                        self.tell_log_floor();
                        self.give_way().await
                    } else {
                        Ok(())
                    }
                }
            };
            if let Err(error) = turn {
                return error;
            }
        }
    }

    /// Everything up to `upto` has revisions, and is applied.
    fn settle(&mut self, upto: Order) {
        while let Some(batch) = self.backlog.pop_front_if(|batch| batch.seq <= upto.seq) {
            self.backlog_bytes -= batch.bytes;
            for key in &batch.keys {
                self.changing.free_key(key);
            }
        }
    }

    /// Evaluates what waits and then what is new.
    async fn turn(&mut self, asks: &mut Vec<Asked>) -> Result<()> {
        {
            let state = self.shared.state.lock();
            if self.shared.is_visible(&state) {
                self.locks.retain(|txn, _| !state.locks.is_over(*txn, &state.order));
            }
        }
        // What others wait for, or have locked.
        let mut held = Latches::default();
        self.locks.values().flat_map(|lock| &lock.keys).for_each(|keys| held.take(keys));
        let (mut encoder, mut batch) = (Encoder::new(0), Building::default());
        let mut waiting = std::mem::take(&mut self.waiting);
        waiting.append(asks);
        for (ask, reply) in waiting.into_iter().filter(|asked| !is_given_up(asked)) {
            let (caller, ask) = ask.apart();
            let write = match ask {
                Ask::Write(write) => write,
                Ask::Lock(lock) => {
                    self.propose(
                        std::mem::replace(&mut encoder, Encoder::new(0)),
                        std::mem::take(&mut batch),
                    )
                    .await?;
                    lock.keys.iter().for_each(|keys| held.take(keys));
                    self.lock(lock).await?;
                    continue;
                }
                // Nobody asks anything else here; whoever did is told that nothing was done.
                _ => continue,
            };
            let touched = Touched::by(&write);
            if touched.keys.iter().any(|keys| held.meets(keys) || self.changing.meets(keys)) {
                touched.keys.iter().for_each(|keys| held.take(keys));
                self.waiting.push((Ask::Write(write).by(caller), reply));
                continue;
            }
            let Some(reply) = reply else { continue };
            match self.evaluate(&caller, write, &touched) {
                Ok((ops, answer)) => {
                    encoder.txn(&ops);
                    for Op { key, .. } in ops {
                        self.changing.take_key(&key);
                        batch.keys.push(key);
                    }
                    batch.replies.push((reply, answer, batch.txns));
                    batch.txns += 1;
                }
                Err(result) => {
                    self.shared.answer(self.shard, vec![(reply, Settled { result, confirm: None })])
                }
            }
            if encoder.len() >= BATCH_BYTES {
                self.propose(std::mem::replace(&mut encoder, Encoder::new(0)), std::mem::take(&mut batch))
                    .await?;
            }
        }
        self.propose(encoder, batch).await
    }

    /// The changes that a write makes and its answer, or what to tell at once.
    fn evaluate(
        &self,
        caller: &Caller,
        write: Write,
        touched: &Touched,
    ) -> std::result::Result<(Vec<Op>, WriteAnswer), Result<At<WriteAnswer>>> {
        let engine = &self.shared.engine;
        let applied = EngineView::latest(engine);
        let tell = |answer| Err(Ok(At { revision: applied.engine().revision(), answer }));
        let owns_all = {
            let ranges = self.shared.ranges.read();
            touched.keys.iter().all(|keys| ranges.owner_of(keys) == Some(self.id))
        };
        let (compacted, corrupt, no_space) = {
            let state = self.shared.state.lock();
            let is_on = |kind| state.alarms.iter().any(|alarm| alarm.kind == kind);
            (state.compacted, is_on(AlarmKind::Corrupt), is_on(AlarmKind::NoSpace))
        };
        if !owns_all {
            // Whoever asked has an old map, or a newer one.
            return Err(Err(Error::NoLeader));
        }
        if self.shared.auth.is_enabled() {
            let auth = self.shared.auth.read();
            // Whoever leads no more may not know of a permission: who asked confirms that before it refuses.
            if (Permit { auth: &auth, caller, engine }).write(&write).is_err() {
                return tell(WriteAnswer::Nothing);
            }
        }
        if touched.needs_home {
            return tell(WriteAnswer::Home);
        }
        if corrupt {
            return Err(Err(Error::CorruptAlarm));
        }
        let write = Ask::Write(write);
        if no_space && cost(&write) > 0 {
            return Err(Err(Error::NoSpace));
        }
        if self.backlog_bytes > BACKLOG_BYTES_MAX || cost(&write) > 0 && self.shared.engine.is_flush_overdue()
        {
            return Err(Err(Error::TooManyRequests));
        }
        let Ask::Write(write) = write else { unreachable!("it was made so") };
        let nothing = Overlay::default();
        let view = Layered::new(&applied, &nothing, BEFORE);
        if deletes_many(&view, &write, self.shared.config.part_keys) {
            return tell(WriteAnswer::Home);
        }
        let context = Context { compacted, lease_exists: &|_| false, holds_up: true };
        let outcome = evaluate(&view, &write, &context);
        // Why it is refused is told by whoever answers it as a read.
        let Ok(Outcome { ops, answer, .. }) = outcome else { return tell(WriteAnswer::Nothing) };
        let has_lease =
            |op: &Op| op.old_lease != 0 || matches!(op.change, Change::Put { lease, .. } if lease != 0);
        if ops.is_empty() {
            tell(WriteAnswer::Nothing)
        } else if ops.iter().any(has_lease) {
            tell(WriteAnswer::Home)
        } else {
            Ok((ops, WriteAnswer::Op(answer)))
        }
    }

    /// Keeps keys still for a transaction, unless that is done already or the transaction is over.
    async fn lock(&mut self, lock: Lock) -> Result<()> {
        let is_over = {
            let state = self.shared.state.lock();
            state.locks.is_over(lock.txn, &state.order)
        };
        if is_over || self.locks.contains_key(&lock.txn) {
            return Ok(());
        }
        let mut encoder = Encoder::new(0);
        encoder.note(&Note::Lock(lock.clone()).encode());
        self.locks.insert(lock.txn, lock);
        self.propose(encoder, Building::default()).await
    }

    fn header(&self, seq: u64) -> Header {
        let Order { term, generation, .. } = self.order;
        let s0_seen = self.shared.state.lock().index;
        Header { fence_term: term, fence_gen: generation, seq, s0_seen, lease_time_ms: 0, wall_time_ms: 0 }
    }

    async fn propose(&mut self, encoder: Encoder, batch: Building) -> Result<()> {
        if encoder.is_empty() {
            return Ok(());
        }
        self.order.seq += 1;
        let body = encoder.finish(&self.header(self.order.seq));
        self.other.pending.lock().push_back(Unnumbered { order: self.order, replies: batch.replies });
        self.backlog_bytes += body.len();
        self.backlog.push_back(Waiting { seq: self.order.seq, keys: batch.keys, bytes: body.len() });
        self.in_flight.push_back(self.group.propose(self.order.term, body).await?);
        Ok(())
    }

    /// Ends the wait of everybody whose write has no revision yet. Even if a proposal was refused, what came before it may be
    /// committed: the outcome is unknown.
    fn fail_pending(&self) {
        let pending: Vec<Unnumbered> = self.other.pending.lock().drain(..).collect();
        let replies = pending.into_iter().flat_map(|batch| batch.replies);
        let unknown = replies.map(|(reply, ..)| (reply, Settled::unknown(Error::LeaderChanged)));
        self.shared.answer(self.shard, unknown.collect());
    }

    /// Tells the home group up to where nobody needs the log, if it could be shortened for it.
    fn tell_log_floor(&self) {
        let useful = *self.other.flushed.borrow();
        let known = self.shared.state.lock().groups[&self.id].log_floor;
        let floor = if useful > known { self.group.log_floor(&self.shared) } else { None };
        let Some(index) = floor.map(|floor| floor.min(useful)).filter(|floor| *floor > known) else { return };
        self.home.tell(Ask::GroupLogFloor { group: self.id, index });
    }

    /// Lets the member lead that is meant to, or one that hears members which this one does not.
    async fn give_way(&mut self) -> Result<()> {
        let is_whole = self.home.reach(&self.shared).is_whole();
        let heir = if is_whole { None } else { outdone_by(&self.group, &self.home, &self.shared).await };
        self.outdone = if heir.is_some() { self.outdone + 1 } else { 0 };
        let heir = heir.filter(|_| self.outdone >= LOOKS_OUTDONE);
        let Some(to) = (if heir.is_some() { heir } else { self.meant_to_lead().await }) else {
            return Ok(());
        };
        // What is under way is finished first; nobody is left with an unknown outcome.
        let (order, mut numbered) = (self.order, self.other.numbered.subscribe());
        let finished = numbered.wait_for(|(place, _)| place.order >= order);
        let time = Duration::from_millis(self.shared.config.election_ms / 4);
        // Unless this member will never hear of it.
        if tokio::time::timeout(time, finished).await.is_err() && heir.is_none() {
            return Ok(());
        }
        self.group.transfer_leader(to).await;
        Err(Error::NoLeader)
    }

    /// The member that is meant to lead, if it is another one and can: who was told to, else groups are spread over the members by their
    /// numbers. Never one that is to leave.
    async fn meant_to_lead(&self) -> Option<u64> {
        let mut voters = self.group.configuration().voters;
        let told = {
            let state = self.shared.state.lock();
            voters.retain(|voter| state.members.contains_key(voter));
            state.groups.get(&self.id).map_or(0, |group| group.leader)
        };
        if !voters.contains(&self.group.member()) {
            // Who leaves need not wait for the one that is meant to lead.
            return self.group.successor(|voter| voters.contains(&voter));
        }
        let place = self.id as usize % voters.len().max(1);
        let wanted = voters.get(&told).or_else(|| voters.iter().nth(place)).copied();
        let wanted = wanted.filter(|wanted| *wanted != self.group.member())?;
        let is_ready = |progress: Progress| progress.is_within(NEARLY_ALL);
        if !self.group.progress(wanted).is_some_and(is_ready) {
            return None;
        }
        let time = Duration::from_millis(self.shared.config.election_ms / 4);
        let reach = self.home.reach_of(wanted, time).await?;
        (!self.home.reach(&self.shared).outdoes(&reach)).then_some(wanted)
    }
}

/// A voter with which a group would be better off than with this member, which leads it.
async fn outdone_by(group: &Group, home: &HomeDoor, shared: &Shared) -> Option<u64> {
    let time = Duration::from_millis(shared.config.election_ms / 4);
    let mut asked = BTreeSet::new();
    let stays = |voter| shared.state.lock().members.contains_key(&voter);
    while let Some(voter) = group.successor(|voter| !asked.contains(&voter) && stays(voter)) {
        let reach = home.reach_of(voter, time).await;
        if reach.is_some_and(|reach| reach.outdoes(&home.reach(shared))) {
            return Some(voter);
        }
        asked.insert(voter);
    }
    None
}

/// Looks for one each election timeout, until there is one.
async fn until_outdone(group: &Group, home: &HomeDoor, shared: &Shared) -> u64 {
    loop {
        tokio::time::sleep(Duration::from_millis(shared.config.election_ms)).await;
        if let Some(voter) = outdone_by(group, home, shared).await {
            return voter;
        }
    }
}
