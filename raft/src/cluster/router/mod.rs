//! From any member to the evaluator that decides.
//!
//! A request goes to this member's evaluator if it leads, else over [`crate::peer`] to the member that does, and is
//! answered once it is applied here, so whoever wrote can read it here at once.
//!
//! WITH SEVERAL GROUPS a write goes to the leader of the group that owns its keys, as this member knows them. What concerns several
//! groups, or a lease, the home leader runs. What would change nothing is answered here, as a read.
//!
//! REFUSED OR UNKNOWN. [`Error::NoLeader`] says that nothing was done: the request is sent again, to whoever leads then,
//! as long as its time lasts. [`Error::LeaderChanged`] says that nobody knows: it is never sent again.

use std::io;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use engine::log::GroupId;
use tokio::sync::{mpsc, oneshot};

use crate::auth::Caller;
use crate::confirm::Confirmer;
use crate::disk_guard::DiskReport;
use crate::error::{Error, Result};
use crate::eval::{
    Ask, Context, EngineView, Permit, Reply, Touched, View as _, Write, WriteAnswer, attached_keys, evaluate,
};
use crate::group::{Group, HOME};
use crate::install;
use crate::order::Lock;
use crate::peer::{CallError, Lane, Links};
use crate::registry::Registry;
use crate::request::{At, LeaseStatus};
use crate::shared::{ReplyTo, Shared};
use crate::{version, wire};

/// Pause before a refused request is sent again, unless the leader changes before.
const PAUSE: Duration = Duration::from_millis(20);

/// Entries of the home group's log that one member may have applied before another and be no better for that: a moment's worth.
const REACH_ENTRIES: u64 = 100;

/// One of a member's groups.
pub(crate) enum Found<'a> {
    Home(&'a Group),
    Other(Arc<Door>),
}

impl Deref for Found<'_> {
    type Target = Group;

    fn deref(&self) -> &Group {
        match self {
            Found::Home(group) => group,
            Found::Other(door) => &door.group,
        }
    }
}

/// The ways to the evaluators of other groups than home. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Doors {
    pub(crate) links: Arc<Links>,
    pub(crate) others: Arc<Registry<Door>>,
}

/// One of them.
pub(crate) struct Door {
    pub(crate) group: Group,
    /// This member's evaluator of the group.
    pub(crate) asks: Asks,
}

/// Where an evaluator is asked.
pub(crate) type Asks = mpsc::UnboundedSender<(Ask, Option<Reply>)>;

impl Doors {
    /// Asks a group to keep keys still. Whether it did is told by its log alone.
    pub(crate) fn lock(&self, group: GroupId, lock: Lock) {
        // One that has only just begun is asked again.
        let Some(door) = self.others.get(group) else { return };
        match door.group.leader() {
            Some(leader) if leader == door.group.member() => {
                // Who is gone keeps nothing still.
                let _ = door.asks.send((Ask::Lock(lock), None));
            }
            Some(leader) => {
                tell(&self.links, leader, wire::ASK_GROUP, &(group, Ask::Lock(lock)));
            }
            None => {}
        }
    }
}

/// Sends a request of which nobody waits for the answer.
fn tell(links: &Links, to: u64, kind: u8, request: &impl serde::Serialize) {
    let answer = links.to(to, Lane::Control).send(kind, vec![wire::encode(request)]);
    // One that nobody waits for is not sent.
    tokio::spawn(async move { drop(answer.await) });
}

/// How another group's evaluator tells the home leader something. Keeps nobody from ending.
pub(crate) struct HomeDoor {
    pub(crate) group: Group,
    pub(crate) links: Arc<Links>,
    pub(crate) asks: mpsc::WeakUnboundedSender<(Ask, Option<Reply>)>,
}

impl HomeDoor {
    /// Tells it, if it can be reached. Whoever must be sure tells it again.
    pub(crate) fn tell(&self, ask: Ask) {
        match self.group.leader() {
            Some(leader) if leader == self.group.member() => {
                if let Some(asks) = self.asks.upgrade() {
                    let _ = asks.send((ask, None));
                }
            }
            Some(leader) => {
                tell(&self.links, leader, wire::ASK, &ask);
            }
            None => {}
        }
    }

    /// What this member could do for a group that it leads.
    pub(crate) fn reach(&self, shared: &Shared) -> Reach {
        Reach::of(shared, &self.links)
    }

    /// What another member could; `None` if it does not say so in `time`.
    pub(crate) async fn reach_of(&self, member: u64, time: Duration) -> Option<Reach> {
        let link = self.links.to(member, Lane::Control);
        let answer = tokio::time::timeout(time, link.call(wire::REACH, Vec::new())).await;
        wire::decode(&answer.ok()?.ok()?)
    }
}

/// What a member could do for another group than home if it led it. The home leader must hear it, or nothing there gets a revision; and it must
/// have applied what it is to answer.
#[derive(Debug, Clone, Copy, serde::Serialize, serde::Deserialize)]
pub(crate) struct Reach {
    /// Members that it does not hear.
    missed: usize,
    /// Raft index up to which it has applied the home group's log.
    applied: u64,
}

impl Reach {
    fn of(shared: &Shared, links: &Links) -> Reach {
        let mut others: Vec<u64> = shared.state.lock().members.keys().copied().collect();
        others.retain(|member| *member != shared.config.member.id);
        let missed = others.iter().filter(|member| links.connected_since(**member).is_none()).count();
        // A member that is about to stop replicating is the worst choice.
        let missed = if shared.availability.participation().is_withdrawn() { usize::MAX } else { missed };
        Reach { missed, applied: shared.applied() }
    }

    /// Whether it hears everybody.
    pub(crate) fn is_whole(&self) -> bool {
        self.missed == 0
    }

    /// Whether a group is better off with it than with the other one.
    pub(crate) fn outdoes(&self, other: &Reach) -> bool {
        self.missed < other.missed
            || self.missed == other.missed && self.applied > other.applied + REACH_ENTRIES
    }
}

/// See the module's text. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Router {
    pub(crate) shared: Arc<Shared>,
    pub(crate) group: Group,
    pub(crate) links: Arc<Links>,
    pub(crate) confirmer: Confirmer,
    /// This member's evaluator.
    pub(crate) asks: Asks,
    pub(crate) doors: Doors,
}

impl Router {
    /// One of the raft groups; `None` if there is none with this number.
    pub(crate) fn group_of(&self, id: GroupId) -> Option<Found<'_>> {
        if id == HOME { Some(Found::Home(&self.group)) } else { self.doors.others.get(id).map(Found::Other) }
    }

    /// Has a request evaluated and applied, for a caller on `shard`.
    ///
    /// # Errors
    /// What the request is refused for; [`Error::Timeout`] if it took longer than requests may.
    pub(crate) async fn ask(&self, ask: Ask, shard: usize) -> Result<At<WriteAnswer>> {
        if !self.doors.others.is_empty()
            && let Some(write) = ask.as_write()
        {
            let write = write.clone();
            // Boxed, as below: the room that this takes is not to be part of each call that needs none of it.
            return self.in_time(Box::pin(self.ask_owner(ask, &write, shard))).await;
        }
        if self.shared.leads_alone.load(Ordering::SeqCst) {
            let answer = self.here(&self.asks, ask, shard).await;
            return if answer == Err(Error::NoLeader) { Err(self.no_leader()) } else { answer };
        }
        self.in_time(Box::pin(async {
            loop {
                match self.ask_home(&ask, shard).await {
                    Err(Error::NoLeader) if self.no_leader() == Error::Stopped => return Err(Error::Stopped),
                    Err(Error::NoLeader) => self.group.clone().leader_changed_within(PAUSE).await,
                    answer => return answer,
                }
            }
        }))
        .await
    }

    /// Has a request evaluated by this member, and never forwards it.
    ///
    /// # Errors
    /// What the request is refused for; [`Error::NoLeader`] if this member does not lead; [`Error::Timeout`].
    pub(crate) async fn ask_here(&self, ask: Ask, shard: usize) -> Result<At<WriteAnswer>> {
        self.in_time(self.here(&self.asks, ask, shard)).await
    }

    /// Asks the home group's leader once.
    async fn ask_home(&self, ask: &Ask, shard: usize) -> Result<At<WriteAnswer>> {
        match self.group.leader() {
            Some(leader) if leader == self.group.member() => self.here(&self.asks, ask.clone(), shard).await,
            Some(leader) => self.there(leader, wire::ASK, ask).await,
            None => Err(Error::NoLeader),
        }
    }

    /// Asks the leader of another group once.
    async fn ask_group(&self, group: GroupId, ask: &Ask, shard: usize) -> Result<At<WriteAnswer>> {
        let door = self.doors.others.get(group).ok_or(Error::NoLeader)?;
        match door.group.leader() {
            Some(leader) if leader == self.group.member() => self.here(&door.asks, ask.clone(), shard).await,
            Some(leader) => self.there(leader, wire::ASK_GROUP, &(group, ask)).await,
            None => Err(Error::NoLeader),
        }
    }

    /// Has a write evaluated by whoever owns its keys.
    async fn ask_owner(&self, ask: Ask, write: &Write, shard: usize) -> Result<At<WriteAnswer>> {
        let touched = Touched::by(write);
        let mut is_across = false;
        loop {
            let owner = {
                let ranges = self.shared.ranges.read();
                let mut owners = touched.keys.iter().map(|keys| ranges.owner_of(keys));
                let first = owners.next().unwrap_or(Some(HOME));
                if owners.all(|owner| owner == first) { first } else { None }
            };
            let answer = match owner {
                Some(HOME) => self.ask_home(&ask, shard).await,
                Some(group) if !is_across && !touched.needs_home => self.ask_group(group, &ask, shard).await,
                _ => self.ask_home(&ask.clone().across(), shard).await,
            };
            match answer {
                Ok(At { answer: WriteAnswer::Home, .. }) => is_across = true,
                Ok(At { answer: WriteAnswer::Nothing, .. }) => {
                    if let Some(answer) = self.as_read(ask.caller(), write).await? {
                        return Ok(answer);
                    }
                }
                Err(Error::NoLeader) if self.no_leader() == Error::Stopped => return Err(Error::Stopped),
                Err(Error::NoLeader) => {
                    let group = owner.and_then(|owner| self.group_of(owner));
                    let mut group = group.map_or_else(|| self.group.clone(), |group| group.clone());
                    group.leader_changed_within(PAUSE).await;
                }
                answer => return answer,
            }
        }
    }

    /// The answer to a write that changes nothing, if that is still so.
    async fn as_read(&self, caller: &Caller, write: &Write) -> Result<Option<At<WriteAnswer>>> {
        self.confirmer.confirm().await?;
        if self.shared.auth.is_enabled() {
            let auth = self.shared.auth.read();
            Permit { auth: &auth, caller, engine: &self.shared.engine }.write(write)?;
        }
        let view = EngineView::latest(&self.shared.engine);
        let compacted = self.shared.state.lock().compacted;
        let lease_exists = |id| self.shared.state.lock().leases.get(id).is_some();
        let context = Context { compacted, lease_exists: &lease_exists, holds_up: true };
        let outcome = evaluate(&view, write, &context)?;
        let answer = At { revision: view.revision(), answer: WriteAnswer::Op(outcome.answer) };
        Ok(outcome.ops.is_empty().then_some(answer))
    }

    /// Waits until what this member has applied is known to be the newest.
    ///
    /// # Errors
    /// [`Error::Timeout`], [`Error::Stopped`].
    pub(crate) async fn confirm(&self) -> Result<()> {
        if self.shared.leads_alone.load(Ordering::SeqCst) {
            return Ok(());
        }
        self.in_time(self.confirmer.confirm()).await.map(drop)
    }

    /// How long a lease has: only the leader knows what time it is.
    ///
    /// # Errors
    /// [`Error::Timeout`], [`Error::Stopped`].
    pub(crate) async fn time_to_live(&self, id: i64, keys: bool) -> Result<At<LeaseStatus>> {
        if self.shared.leads_alone.load(Ordering::SeqCst) {
            return time_to_live(&self.shared, id, keys);
        }
        self.in_time(async {
            loop {
                let answer = match self.group.leader() {
                    Some(leader) if leader == self.group.member() => self.time_to_live_here(id, keys).await,
                    Some(leader) => self.there(leader, wire::TIME_TO_LIVE, &(id, keys)).await,
                    None => Err(Error::NoLeader),
                };
                match answer {
                    // Nothing is written, so an answer that was lost is asked for again.
                    Err(Error::NoLeader | Error::LeaderChanged) => {
                        self.group.clone().leader_changed_within(PAUSE).await;
                    }
                    answer => return answer,
                }
            }
        })
        .await
    }

    async fn time_to_live_here(&self, id: i64, keys: bool) -> Result<At<LeaseStatus>> {
        let term = self.confirmer.confirm().await?;
        if self.group.leads_in() == Some(term) {
            time_to_live(&self.shared, id, keys)
        } else {
            Err(Error::NoLeader)
        }
    }

    async fn in_time<T>(&self, asking: impl Future<Output = Result<T>>) -> Result<T> {
        let time = Duration::from_millis(self.shared.config.request_ms());
        tokio::time::timeout(time, asking).await.unwrap_or(Err(Error::Timeout))
    }

    /// Why nobody here can lead.
    fn no_leader(&self) -> Error {
        if self.shared.stopping.load(Ordering::SeqCst) { Error::Stopped } else { Error::NoLeader }
    }

    /// Has a request evaluated by an evaluator of this member.
    async fn here(&self, asks: &Asks, ask: Ask, shard: usize) -> Result<At<WriteAnswer>> {
        let (sender, answered) = oneshot::channel();
        let reply = ReplyTo { shard, sender };
        asks.send((ask, Some(reply))).map_err(|_| Error::NoLeader)?;
        let Ok(settled) = answered.await else {
            // Dropped before it was proposed: nothing was done.
            return Err(Error::NoLeader);
        };
        if let Some(term) = settled.confirm
            && !self.shared.leads_alone.load(Ordering::SeqCst)
            && self.confirmer.confirm().await.ok() != Some(term)
        {
            // It wrote nothing, and what it found may be old.
            return Err(Error::NoLeader);
        }
        settled.result
    }

    /// Asks the leader, and waits until this member has applied what the answer rests on.
    async fn there<T: serde::de::DeserializeOwned>(
        &self,
        leader: u64,
        kind: u8,
        request: &impl serde::Serialize,
    ) -> Result<At<T>> {
        let link = self.links.to(leader, Lane::Requests);
        let answer = link.call(kind, vec![wire::encode(request)]).await.map_err(|error| match error {
            CallError::Unsent => Error::NoLeader,
            CallError::Unanswered => Error::LeaderChanged,
        })?;
        if answer.is_empty() {
            // A leader that cannot make sense of a request has done nothing with it.
            return Err(Error::NoLeader);
        }
        let (answer, index): (Result<At<T>>, u64) = wire::decode(&answer).ok_or(Error::LeaderChanged)?;
        if !matches!(answer, Err(Error::NoLeader)) {
            self.shared.until_applied(index).await;
        }
        answer
    }

    /// Answers the member `from`, for a task on `shard`.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if the request is malformed.
    pub(crate) async fn answer(
        &self,
        from: u64,
        kind: u8,
        request: Bytes,
        shard: usize,
    ) -> io::Result<Bytes> {
        let malformed = || io::Error::new(io::ErrorKind::InvalidData, "a request that is malformed");
        Ok(match kind {
            wire::ASK => {
                let ask = wire::decode(&request).ok_or_else(malformed)?;
                wire::encode(&(self.here(&self.asks, ask, shard).await, self.shared.applied()))
            }
            wire::ASK_GROUP => {
                let (group, ask): (GroupId, Ask) = wire::decode(&request).ok_or_else(malformed)?;
                // Who asks may know of a group that has only just begun.
                let answer = match self.doors.others.get(group) {
                    Some(door) => self.here(&door.asks, ask, shard).await,
                    None => Err(Error::NoLeader),
                };
                wire::encode(&(answer, self.shared.applied()))
            }
            wire::TIME_TO_LIVE => {
                let (id, keys) = wire::decode(&request).ok_or_else(malformed)?;
                wire::encode(&(self.time_to_live_here(id, keys).await, self.shared.applied()))
            }
            wire::CONFIRM => {
                let term = wire::decode(&request).ok_or_else(malformed)?;
                wire::encode(&self.confirm_here(from, term).await)
            }
            wire::REACH => wire::encode(&Reach::of(&self.shared, &self.links)),
            wire::DISK => wire::encode(&DiskReport::of(self)),
            wire::PREPARE_VERSION => {
                let version = wire::decode(&request).ok_or_else(malformed)?;
                wire::encode(&version::prepare(&self.shared, version))
            }
            wire::IMAGE => {
                let want = wire::decode(&request).ok_or_else(malformed)?;
                wire::encode(&install::give(self, from, want).await)
            }
            _ => return Err(io::Error::new(io::ErrorKind::InvalidData, "a request of an unknown kind")),
        })
    }

    /// Whether this member leads, for `from`, which was in `term` when it asked: the term, and the index of the log up to which whoever reads
    /// must have applied.
    async fn confirm_here(&self, from: u64, term: u64) -> Result<(u64, u64)> {
        // With an entry of its own term it has applied all that was committed before.
        let is_in_step = self.shared.state.lock().term == term;
        if is_in_step && let Some(committed) = self.group.leads_with(from, term).await {
            // Of three members these two are a majority, and need not ask the third. Others may have applied more than this one has.
            return Ok((term, committed));
        }
        // Not in turn with those who ask here: if leadership has just moved to whoever asks, their round would ask back, and each
        // member wait for the other for ever.
        let term = self.group.confirm().await?;
        Ok((term, self.shared.applied()))
    }
}

/// How long a lease has, as this member has applied it. Only the leader knows how far lease time is.
fn time_to_live(shared: &Shared, id: i64, keys: bool) -> Result<At<LeaseStatus>> {
    let revision = shared.engine.revision();
    let lease = shared.state.lock().leases.get(id).copied();
    let Some(lease) = lease else {
        let answer = LeaseStatus { id, ttl_seconds: -1, ..LeaseStatus::default() };
        return Ok(At { revision, answer });
    };
    let left_ms = lease.deadline_ms.saturating_sub(shared.lease_time_ms());
    let keys = if keys { attached_keys(&shared.engine, id)? } else { Vec::new() };
    let ttl_seconds = i64::try_from(left_ms / 1000).unwrap_or(i64::MAX);
    let answer = LeaseStatus { id, ttl_seconds, granted_ttl_seconds: lease.ttl_seconds, keys };
    Ok(At { revision, answer })
}
