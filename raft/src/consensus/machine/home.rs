//! The home group's state machine: applies batches to the home state and the engine, and answers who waits.
//!
//! Everything that openraft hands over in one call, up to a few MiB, is applied to the engine under one lock; then the
//! watch hubs are woken and the answers go out, so an answer is never seen before its write. A part of a large deletion, or
//! its end, is the last of such a lot.
//!
//! A CUT gives revisions to what other groups have committed. What that is stands in the logs of those groups on this member. An
//! entry that has not come yet is waited for: then everything before the cut is made visible first.
//!
//! INVARIANTS
//! * The revision after a batch is the one that its evaluator predicted.
//! * An entry is applied only once it is durable on this member, also if the others have committed it: so a restarted member still has
//!   all that it served.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use engine::Applied;
use engine::batch::{Decoder, Item, Malformed};
use engine::log::GroupId;
use futures_util::{Stream, StreamExt};
use openraft::EntryPayload;
use openraft::storage::EntryResponder;
use openraft::type_config::alias::{LogIdOf, StoredMembershipOf};

use super::births::{Births, Prepared};
use super::log_store::Committer;
use super::other_log::OtherLog;
use super::snapshots::Snapshots;
use super::types::{Command, HOME, StoredMembership, StoredState, TypeConfig, log_id, payload_of, position};
use crate::eval::{Reply, Settled, WriteAnswer};
use crate::note::Note;
use crate::order::{Cut, Other, Place, number};
use crate::request::At;
use crate::shared::{Counters, Shared};
use crate::state::{BodyAt, Effects, Numbering, Order, PartsEffect};

/// Bytes of batches after which what was gathered is made visible: a member that starts or catches up has a long way.
const GATHERED_BYTES_MAX: usize = 4 * 1024 * 1024;

/// See the module's text.
pub(super) struct Home {
    shared: Arc<Shared>,
    shard: usize,
    membership: StoredMembership,
    snapshots: Snapshots,
    others: BTreeMap<GroupId, OtherLog>,
    births: Births,
    committer: Arc<Committer>,
}

/// What to do at a cut of entries that have not reached this member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Missing {
    Wait,
    /// Before raft starts, none can arrive.
    Stop,
}

/// What one call of apply has gathered.
#[derive(Default)]
struct Gathered {
    want_events: bool,
    effects: Effects,
    replies: Vec<(Reply, Settled)>,
    entries: u64,
    /// Of the batches.
    bytes: usize,
    /// Where cuts have ended.
    numbered: BTreeMap<GroupId, Place>,
}

impl Gathered {
    fn new(shared: &Shared) -> Self {
        Gathered { want_events: shared.tail.is_wanted(), ..Gathered::default() }
    }
}

impl Home {
    pub(super) fn new(
        shared: Arc<Shared>,
        shard: usize,
        others: BTreeMap<GroupId, OtherLog>,
        births: Births,
        committer: Arc<Committer>,
    ) -> Self {
        let membership = shared.membership.lock().clone();
        shared.note_members();
        let at = {
            let state = shared.state.lock();
            (state.term, state.index)
        };
        let snapshots = Snapshots::new(shared.flushed.subscribe(), None, at, &membership);
        Home { shared, shard, membership, snapshots, others, births, committer }
    }

    /// See [`Births::end_replay`].
    pub(super) fn end_replay(&mut self) -> Vec<Prepared> {
        self.births.end_replay()
    }

    pub(super) fn snapshots(&self) -> &Snapshots {
        &self.snapshots
    }

    pub(super) fn applied(&self) -> (Option<LogIdOf<TypeConfig>>, StoredMembership) {
        let state = self.shared.state.lock();
        ((state.index > 0).then(|| log_id(state.term, state.index)), self.membership.clone())
    }

    fn apply_batch(
        &mut self,
        (term, index): (u64, u64),
        command: Command,
        gathered: &mut Gathered,
    ) -> io::Result<()> {
        let at = command.at.expect("an entry read from the log knows its place");
        let mut state = self.shared.state.lock();
        let body = command.body;
        let header = state
            .apply((term, index), body, at, gathered.want_events, &mut gathered.effects)
            .map_err(|malformed| invalid(HOME, index, malformed))?;
        let Some(header) = header else { return Ok(()) };
        let order = Order { term: header.fence_term, generation: header.fence_gen, seq: header.seq };
        let mut pending = self.shared.pending.lock();
        if pending.front().is_some_and(|front| front.order == order) {
            let front = pending.pop_front().expect("there is a front");
            assert_eq!(
                front.revision, state.revision,
                "the revision after batch {order:?} was predicted otherwise"
            );
            gathered.replies.extend(front.replies);
            self.shared.counters.proposals_pending.fetch_sub(1, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Another group begins: those found it who vote here now.
    async fn begin_group(&mut self, group: GroupId) -> io::Result<()> {
        let founders = self.membership.voter_ids().collect();
        self.shared.state.lock().groups.get_mut(&group).expect("it was born").founders = founders;
        if !self.others.contains_key(&group) {
            let other = Other::new(Place::default(), StoredMembership::default(), 0, 0);
            self.shared.others.add(group, Arc::new(other));
            self.others.insert(group, self.births.open(group).await?);
        }
        Ok(())
    }

    /// Waits until the logs of other groups have what a cut names, durably; what was gathered is visible before. `false` if an entry is
    /// missing and not to be waited for.
    async fn until_all_is_here(
        &mut self,
        body: &Bytes,
        gathered: &mut Gathered,
        missing: Missing,
    ) -> io::Result<bool> {
        for cut in cuts_in(body).unwrap_or_default() {
            let Some(log) = self.others.get(&cut.group) else { continue };
            if cut.to.index > cut.from.index && !log.has(cut.to).await? {
                if missing == Missing::Stop {
                    return Ok(false);
                }
                let next = Gathered::new(&self.shared);
                self.publish(std::mem::replace(gathered, next));
                self.others[&cut.group].until_at(cut.to, &self.shared.stopping).await?;
            }
            self.until_durable(cut.group, cut.to.index, gathered).await?;
        }
        Ok(true)
    }

    /// Waits until a group's log is durable here up to raft index `index`; what was gathered is visible before.
    async fn until_durable(&mut self, group: GroupId, index: u64, gathered: &mut Gathered) -> io::Result<()> {
        let Some(sync) = self.committer.pending_sync(group, index) else { return Ok(()) };
        if gathered.entries > 0 {
            let next = Gathered::new(&self.shared);
            self.publish(std::mem::replace(gathered, next));
        }
        self.shared.availability.set_syncing(true);
        let synced = tokio::select! {
            biased;
            synced = sync => synced.ok(),
            () = self.shared.until_stopped() => None,
        };
        self.shared.availability.set_syncing(false);
        synced.unwrap_or_else(|| Err(io::Error::other("the store has ended")))
    }

    /// Takes in what a cut names, and gives it its revisions.
    async fn number(&mut self, numbering: Numbering, gathered: &mut Gathered) -> io::Result<()> {
        let mut revision = numbering.after;
        for cut in numbering.cuts {
            let log = self.others.get_mut(&cut.group).expect("a member has every group");
            let mut place = cut.from;
            while place.index < cut.to.index {
                let entries = log.next(place.index, cut.to).await?;
                for entry in entries {
                    let malformed = |error| invalid(cut.group, entry.index, error);
                    let Some(batch) =
                        place.pass((entry.term, entry.index), &entry.body).map_err(malformed)?
                    else {
                        let payload = payload_of(entry.body.clone(), None, entry.index)?;
                        if let EntryPayload::Membership(members) = payload {
                            let id = Some(log_id(entry.term, entry.index));
                            *log.other.membership.lock() = StoredMembershipOf::<TypeConfig>::new(id, members);
                        }
                        continue;
                    };
                    let at = BodyAt { segment: entry.segment, offset: entry.body_offset };
                    let first = revision + 1;
                    revision = {
                        let (mut state, effects) = (self.shared.state.lock(), &mut gathered.effects);
                        state.number(cut.group, batch, revision, at, gathered.want_events, effects)
                    }
                    .map_err(malformed)?;
                    let mut pending = log.other.pending.lock();
                    if pending.front().is_some_and(|front| front.order == place.order) {
                        let front = pending.pop_front().expect("there is a front");
                        gathered.replies.extend(
                            front
                                .replies
                                .into_iter()
                                .map(|(reply, answer, txn)| (reply, settled(answer, first + i64::from(txn)))),
                        );
                    }
                }
            }
            assert_eq!(place, cut.to, "what group {} has committed was counted otherwise", cut.group);
            gathered.numbered.insert(cut.group, place);
        }
        Ok(())
    }

    /// Makes what was gathered visible, then tells watches and whoever waits.
    fn publish(&mut self, gathered: Gathered) {
        let Gathered { want_events, mut effects, replies, entries, bytes: _, numbered } = gathered;
        let shared = &self.shared;
        let (revision, (term, applied), log_floor, group_floors) = {
            let state = shared.state.lock();
            for (group, floor) in state.history_floors() {
                shared.engine.set_history_floor(group, floor);
            }
            let floors: Vec<(GroupId, u64)> =
                state.groups.iter().map(|(group, state)| (*group, state.log_floor)).collect();
            (state.revision, (state.term, state.index), state.log_floor, floors)
        };
        let count = |live: bool| {
            let kv = effects.writes.iter().filter(|write| write.space == engine::Space::Kv);
            kv.filter(|write| write.value.is_some() == live).count() as u64
        };
        Counters::add(&shared.counters.puts, count(true));
        Counters::add(&shared.counters.deletes, count(false));
        if effects.auth {
            let auth = shared.state.lock().auth.clone();
            // Before the keys: what may be seen no longer is not shown.
            shared.auth.set(auth);
        }
        if effects.ranges {
            let ranges = shared.state.lock().ranges.clone();
            *shared.ranges.write() = ranges;
        }
        let parts = effects.parts.take();
        let mut large = None;
        let before = revision - i64::from(matches!(parts, Some(PartsEffect::End { .. })));
        shared.engine.apply(&effects.writes, before);
        match parts {
            None => {}
            Some(PartsEffect::Part(writes)) => shared.engine.stage(&writes),
            Some(PartsEffect::End { ops, change }) => {
                shared.engine.join(revision);
                Counters::add(&shared.counters.deletes, u64::from(ops));
                large = Some(change);
            }
            Some(PartsEffect::Void) => shared.engine.unstage(),
        }
        if let Some(compacted) = effects.compacted {
            shared.engine.compact(compacted);
        }
        if effects.members {
            shared.note_members();
        }
        Counters::add(&shared.counters.proposals_applied, entries);
        shared.availability.note_applied((term, applied));
        shared.applied.send_replace(applied);
        if log_floor > *shared.log_floor.borrow() {
            shared.log_floor.send_replace(log_floor);
        }
        let mut is_news = shared.tail.push(before, want_events.then_some(effects.events));
        is_news |= large.is_some_and(|change| shared.tail.push_large(change));
        shared.tell(self.shard, replies, is_news);
        for (group, floor) in group_floors {
            if let Some(log) = self.others.get(&group) {
                log.other.log_floor.send_if_modified(|known| std::mem::replace(known, floor) != floor);
            }
        }
        let concerns_all = effects.ranges || effects.frees;
        for (group, log) in &self.others {
            let place = numbered.get(group);
            if place.is_some() || concerns_all {
                log.other.numbered.send_modify(|(numbered, times)| {
                    *numbered = place.copied().unwrap_or(*numbered);
                    *times += 1;
                });
            }
        }
    }

    /// Starts a flush if the engine asks for one.
    fn freeze_if_due(&mut self) {
        if self.shared.engine.wants_flush() {
            self.freeze();
        }
    }

    /// Starts a flush, unless one is under way.
    pub(super) fn freeze(&mut self) {
        if self.snapshots.is_flushing() {
            return;
        }
        let home = self.shared.state.lock().clone();
        let at = (home.term, home.index);
        let places: BTreeMap<GroupId, Place> =
            home.groups.iter().map(|(group, state)| (*group, state.numbered)).collect();
        let others = places.iter().map(|(group, place)| (*group, place.index));
        let groups = std::iter::once((HOME, home.index)).chain(others).collect();
        let applied = Applied { revision: home.revision, groups };
        let memberships =
            self.others.iter().map(|(group, log)| (*group, log.other.membership.lock().clone())).collect();
        let state = StoredState { home, membership: self.membership.clone(), others: memberships };
        if self.shared.engine.freeze(applied, state.encode()) {
            self.snapshots.begin(at, &self.membership);
            for (group, place) in places {
                let Some(log) = self.others.get(&group) else { continue };
                log.snapshots.begin((place.term, place.index), &log.other.membership.lock());
            }
        }
    }

    /// Applies entries; `false` if it stopped before their end, as `missing` allows.
    pub(super) async fn apply<S>(&mut self, mut entries: S, missing: Missing) -> io::Result<bool>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        let mut gathered = Gathered::new(&self.shared);
        let (mut responders, mut is_complete) = (Vec::new(), true);
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let id = position(&entry.log_id);
            self.until_durable(HOME, id.1, &mut gathered).await?;
            match entry.payload {
                EntryPayload::Normal(command) => {
                    gathered.bytes += command.body.len();
                    if !self.others.is_empty()
                        && !self.until_all_is_here(&command.body, &mut gathered, missing).await?
                    {
                        is_complete = false;
                        break;
                    }
                    self.apply_batch(id, command, &mut gathered)?;
                    if gathered.effects.members {
                        self.shared.advance_version().map_err(io::Error::other)?;
                    }
                    for group in std::mem::take(&mut gathered.effects.born) {
                        self.begin_group(group).await?;
                    }
                    if let Some(numbering) = gathered.effects.numbering.take() {
                        self.number(numbering, &mut gathered).await?;
                    }
                }
                EntryPayload::Blank => self.shared.state.lock().skip(id),
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembershipOf::<TypeConfig>::new(Some(entry.log_id), membership);
                    {
                        let mut state = self.shared.state.lock();
                        state.skip(id);
                        *self.shared.membership.lock() = self.membership.clone();
                    }
                    self.shared.note_members();
                }
            }
            gathered.entries += 1;
            responders.extend(responder);
            if gathered.bytes >= GATHERED_BYTES_MAX || gathered.effects.parts.is_some() {
                let next = Gathered::new(&self.shared);
                self.publish(std::mem::replace(&mut gathered, next));
                self.freeze_if_due();
                // There may be much more, and raft's heartbeats come from this thread.
                tokio::task::yield_now().await;
            }
        }
        self.publish(gathered);
        for responder in responders {
            responder.send(());
        }
        self.freeze_if_due();
        Ok(is_complete)
    }
}

/// The cuts that a batch of the home group has, if it has any.
fn cuts_in(body: &Bytes) -> Option<Vec<Cut>> {
    let mut batch = Decoder::new(body.clone()).ok()?;
    if !batch.is_at_note() {
        return None;
    }
    let Ok(Some(Item::Note(bytes))) = batch.next_item(&mut Vec::new()) else { return None };
    match Note::decode(&bytes) {
        Ok(Note::Cuts(cuts)) => Some(cuts),
        _ => None,
    }
}

/// An answer, now that its revision is known.
fn settled(mut answer: WriteAnswer, revision: i64) -> Settled {
    if let WriteAnswer::Op(answer) = &mut answer {
        number(answer, revision);
    }
    Settled { result: Ok(At { revision, answer }), confirm: None }
}

fn invalid(group: GroupId, index: u64, error: Malformed) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("entry {index} of group {group}: {error}"))
}
