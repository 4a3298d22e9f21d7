//! The home group's replicated state, and what one entry of its log does to it.
//!
//! [`HomeState::apply`] is a pure function of the state and an entry: no clock, no chance, no read of the
//! index. It gives the changes for the engine and the events for watches, both with their revisions. Every
//! replica that applies the same log has the same state.
//!
//! WHICH ENTRIES COUNT. Proposals may be refused one by one while later ones, evaluated on top of them, land.
//! So every batch carries a fence and a sequence number ([`Order`]): what does not follow directly is void on
//! every replica, changes nothing and takes no revision.
//!
//! OTHER GROUPS have logs of their own (see [`crate::order`]). The state says up to where their entries have revisions; what these
//! entries change comes in with the cut that numbers them.
//!
//! A LARGE DELETION comes in parts, each in a batch of its own, with others between them. Parts change nothing that
//! anybody sees; the end makes them one transaction at one revision. A new fence voids parts without their end.
//!
//! INVARIANTS
//! * `revision` grows by exactly one for each transaction of a valid batch, and by nothing else.
//! * `lease_time_ms` and `wall_time_ms` never go back.
//! * `history` is sorted by index and by revision; its first point is at or before the first revision that can still
//!   be watched, or right behind it: the changes of the compaction revision itself are in the index. No point lies between
//!   a part and the end of its transaction: whoever reads the end needs the parts.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::{BufMut, Bytes, BytesMut};
use engine::batch::{Change, Decoder, Header, Item, Malformed, Op};
use engine::log::GroupId;
use engine::{FileId, KeyRange, Pointer, Revision, Space, Value, Write};
use serde::{Deserialize, Serialize};

use crate::auth::Auth;
use crate::group::HOME;
use crate::lease::Leases;
use crate::note::Note;
use crate::order::{Cut, Locks, Place, Ranges};
use crate::request::{Alarm, AlarmKind, Member};
use crate::version::FormatVersion;
use crate::watch::{Change as WatchChange, LargeChange};

/// Bytes of log between two points of the sparse index from revisions to the log.
const HISTORY_STEP_BYTES: u64 = 256 * 1024;

/// Which batch may follow: the fence it must name and the number before its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub(crate) struct Order {
    /// Raft term of the last valid fence.
    pub(crate) term: u64,
    /// Its generation within the term.
    pub(crate) generation: u32,
    /// Number of the last valid batch after it.
    pub(crate) seq: u64,
}

impl Order {
    /// The fence with which a leader begins in `term`, on a log whose last one is `self`. `last` is the last that this process has
    /// proposed: its generations only grow, even if an earlier fence has not landed.
    pub(crate) fn fence(self, term: u64, last: Order) -> Order {
        let after = |order: Order| if order.term == term { order.generation + 1 } else { 0 };
        Order { term, generation: after(self).max(after(last)), seq: 0 }
    }

    /// Whether a batch that lies in the log with `log_term` counts; if so it becomes the last one.
    pub(crate) fn admit(&mut self, header: &Header, log_term: u64) -> bool {
        if header.fence_term != log_term {
            return false;
        }
        let fence = (header.fence_term, header.fence_gen);
        if header.seq == 0 {
            let newer = fence > (self.term, self.generation);
            if newer {
                *self = Order { term: fence.0, generation: fence.1, seq: 0 };
            }
            return newer;
        }
        let follows = fence == (self.term, self.generation) && header.seq == self.seq + 1;
        if follows {
            self.seq = header.seq;
        }
        follows
    }
}

/// A place in the log from which revisions can be counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HistoryPoint {
    /// Revision before the entry.
    pub(crate) revision: i64,
    /// Raft index of the entry.
    pub(crate) index: u64,
    /// Order before the entry.
    pub(crate) order: Order,
}

/// A point at which the history can be entered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HistoryStart {
    pub(crate) point: HistoryPoint,
    /// Up to where the entries of other groups have revisions there: what comes after is needed too.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) groups: BTreeMap<GroupId, u64>,
}

/// Another group, as the order of revisions sees it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct GroupState {
    /// Up to where its entries have revisions.
    pub(crate) numbered: Place,
    /// Every member has its log up to this raft index, durably.
    pub(crate) log_floor: u64,
    /// The member that was told to lead it; 0: the one that its number says.
    #[serde(default)]
    pub(crate) leader: u64,
    /// Who voted in the home group when it was born, and so begins it.
    #[serde(default)]
    pub(crate) founders: BTreeSet<u64>,
}

/// Where the body of an entry lies in the log of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BodyAt {
    /// Uid of the segment.
    pub(crate) segment: u32,
    /// Offset of the body's first byte.
    pub(crate) offset: u32,
}

/// The parts, so far, of a transaction whose end is still to come.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Parts {
    /// Right before the first.
    pub(crate) before: HistoryStart,
    /// Changes in them.
    ops: u32,
}

/// What a batch does to a transaction that comes in parts.
#[derive(Debug)]
pub(crate) enum PartsEffect {
    /// A further part: changes whose main revision is 0, since nobody knows it yet.
    Part(Vec<Write>),
    /// All parts take effect, as the newest revision; `ops` changes of keys.
    End { ops: u32, change: LargeChange },
    /// There will be no end.
    Void,
}

/// What a cut gives revisions to.
#[derive(Debug)]
pub(crate) struct Numbering {
    /// The revision before.
    pub(crate) after: i64,
    pub(crate) cuts: Vec<Cut>,
}

/// What a valid batch gave.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    /// Changes for the engine, in order.
    pub(crate) writes: Vec<Write>,
    /// Changes for watches, in order; filled only if wanted.
    pub(crate) events: Vec<WatchChange>,
    /// The compaction revision, if it changed.
    pub(crate) compacted: Option<i64>,
    /// Whether the members changed, or the version that they must support.
    pub(crate) members: bool,
    /// Users, roles or sessions changed. To be made known before the writes are.
    pub(crate) auth: bool,
    /// Keys changed hands.
    pub(crate) ranges: bool,
    /// Something that stood still for a transaction is free.
    pub(crate) frees: bool,
    /// Groups that begin. To be taken before the next batch is applied.
    pub(crate) born: Vec<GroupId>,
    /// Comes after all the others. To be taken before the next batch is applied.
    pub(crate) parts: Option<PartsEffect>,
    /// The same. What it says is to be read from the logs of these groups.
    pub(crate) numbering: Option<Numbering>,
}

impl Effects {
    /// Adds a change of a key; `at` is where its batch lies.
    pub(crate) fn write(&mut self, revision: Revision, op: &Op, at: BodyAt, want_events: bool) {
        let mut write = Write {
            space: Space::Kv,
            key: op.key.clone(),
            revision,
            create: 0,
            version: 0,
            lease: 0,
            weight: op.change.weight(),
            value: None,
        };
        if let Change::Put { create, version, lease, value, value_crc, value_at } = &op.change {
            write.create = created(*create, revision.main);
            write.version = *version;
            write.lease = *lease;
            write.value = Some(if value.len() <= Value::INLINE_MAX {
                Value::Inline(Bytes::copy_from_slice(value))
            } else {
                Value::Pointer(Pointer {
                    file: FileId::segment(at.segment),
                    offset: at.offset + value_at,
                    len: u32::try_from(value.len()).expect("a value lies in one batch"),
                    crc: *value_crc,
                })
            });
        }
        if op.old_lease != write.lease {
            if op.old_lease != 0 {
                self.writes.push(attachment(op.old_lease, &op.key, revision, -1));
            }
            if write.lease != 0 {
                self.writes.push(attachment(write.lease, &op.key, revision, 1));
            }
        }
        if want_events {
            self.events.push(WatchChange::of(revision.main, op));
        }
        self.writes.push(write);
    }
}

/// When a key that is changed at `revision` was created. A transaction that creates it and changes it again may not have known
/// its own revision yet: the number that stands for it is above all others.
pub(crate) fn created(told: Option<i64>, revision: i64) -> i64 {
    told.map_or(revision, |create| create.min(revision))
}

/// See the module's text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HomeState {
    /// Raft index of the last entry applied.
    pub(crate) index: u64,
    /// Its term.
    pub(crate) term: u64,
    /// Revision after it; 1 on an empty store, as in etcd.
    pub(crate) revision: i64,
    /// Newest compaction revision, −1 if there was none, as in etcd.
    pub(crate) compacted: i64,
    /// Which batch may follow.
    pub(crate) order: Order,
    /// Lease time of the last valid batch.
    pub(crate) lease_time_ms: u64,
    /// When the last valid batch was proposed, by its leader's calendar.
    pub(crate) wall_time_ms: u64,
    /// Leases.
    pub(crate) leases: Leases,
    /// Alarms that are on.
    pub(crate) alarms: BTreeSet<Alarm>,
    /// Members whose alarm NOSPACE is on for want of space, so that it ends once there is some.
    #[serde(default)]
    pub(crate) short: BTreeSet<u64>,
    /// Users and roles, and what they may do.
    #[serde(default)]
    pub(crate) auth: Auth,
    /// Members, by id: who is to be in the cluster. Raft's own membership follows (see `members`).
    pub(crate) members: BTreeMap<u64, Member>,
    /// Members that were removed, and where their peers reached them. Their ids are never used again.
    #[serde(default)]
    pub(crate) removed: BTreeMap<u64, Vec<String>>,
    /// The store of each member that has told it, by the member's id. A member with another one lost its data.
    pub(crate) stores: BTreeMap<u64, u64>,
    /// Every voter has the log up to this raft index, durably: nobody will ask for it.
    pub(crate) log_floor: u64,
    /// The format version in use.
    #[serde(default, skip_serializing_if = "FormatVersion::is_default")]
    pub(crate) cluster_version: FormatVersion,
    /// The other groups.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) groups: BTreeMap<GroupId, GroupState>,
    /// Which group owns which keys.
    #[serde(default)]
    pub(crate) ranges: Ranges,
    /// What stands still for transactions over several groups.
    #[serde(default)]
    pub(crate) locks: Locks,
    /// Sparse index from revisions to the log.
    pub(crate) history: VecDeque<HistoryStart>,
    /// Bytes of entries since the last point of `history`.
    history_bytes: u64,
    /// A transaction under way in parts.
    pub(crate) parts: Option<Parts>,
    /// Whether it began in the middle of the log: what entries say of anything but keys is passed over then.
    #[serde(skip)]
    follows_keys_alone: bool,
}

impl Default for HomeState {
    fn default() -> Self {
        HomeState {
            index: 0,
            term: 0,
            revision: 1,
            compacted: -1,
            order: Order::default(),
            lease_time_ms: 0,
            wall_time_ms: 0,
            leases: Leases::default(),
            alarms: BTreeSet::new(),
            short: BTreeSet::new(),
            auth: Auth::default(),
            members: BTreeMap::new(),
            removed: BTreeMap::new(),
            stores: BTreeMap::new(),
            log_floor: 0,
            cluster_version: FormatVersion::default(),
            groups: BTreeMap::new(),
            ranges: Ranges::default(),
            locks: Locks::default(),
            history: VecDeque::new(),
            history_bytes: 0,
            parts: None,
            follows_keys_alone: false,
        }
    }
}

impl HomeState {
    /// A state that knows no more than its place in the log: good for finding out which keys entries from there on change.
    pub(crate) fn at(point: &HistoryPoint) -> HomeState {
        let HistoryPoint { revision, index, order } = *point;
        HomeState { revision, order, index: index - 1, follows_keys_alone: true, ..HomeState::default() }
    }

    /// Applies the batch at `index`. `Some(header)` if it counted. `effects` is added to, never cleared.
    ///
    /// # Errors
    /// [`Malformed`] if the bytes are no batch; the state is then unusable.
    pub(crate) fn apply(
        &mut self,
        (term, index): (u64, u64),
        body: Bytes,
        at: BodyAt,
        want_events: bool,
        effects: &mut Effects,
    ) -> Result<Option<Header>, Malformed> {
        assert!(index > self.index, "entry {index} applied after {}", self.index);
        assert!(effects.parts.is_none() && effects.numbering.is_none(), "an effect was left behind");
        self.index = index;
        self.term = term;
        let bytes = body.len() as u64;
        let mut decoder = Decoder::new(body)?;
        let header = decoder.header();
        let before = self.start_at(index);
        if !self.order.admit(&header, term) {
            return Ok(None);
        }
        // A new fence: the end of what came in parts before it will never count.
        let void = header.seq == 0 && self.parts.take().is_some();
        if header.seq == 0 {
            self.locks.end_all();
            effects.frees = true;
        }
        if self.parts.is_none() && (self.history.is_empty() || self.history_bytes >= HISTORY_STEP_BYTES) {
            self.history.push_back(before.clone());
            self.history_bytes = 0;
        }
        self.history_bytes += bytes;
        self.lease_time_ms = self.lease_time_ms.max(header.lease_time_ms);
        self.wall_time_ms = self.wall_time_ms.max(header.wall_time_ms);
        let mut ops = Vec::new();
        while let Some(item) = decoder.next_item(&mut ops)? {
            if effects.parts.is_some() || effects.numbering.is_some() {
                return Err(Malformed("an item after one that must be the last"));
            }
            match item {
                Item::Txn => {
                    self.revision += 1;
                    for (sub, op) in ops.iter().enumerate() {
                        let sub = u32::try_from(sub).map_err(|_| Malformed("4 Gi ops in a transaction"))?;
                        effects.write(Revision { main: self.revision, sub }, op, at, want_events);
                    }
                }
                Item::Note(bytes) => match Note::decode(&bytes)? {
                    note if self.follows_keys_alone && !note.is_about_keys() => {}
                    Note::Part => {
                        if decoder.next_item(&mut ops)? != Some(Item::Txn) {
                            return Err(Malformed("a part without changes"));
                        }
                        self.part(&ops, &before, at, effects)?;
                    }
                    Note::PartsEnd { first, keys } => {
                        let parts = self.parts.take().filter(|parts| parts.before.point.index == first);
                        let Parts { ops, .. } = parts.ok_or(Malformed("an end of other parts"))?;
                        self.revision += 1;
                        let fence = (header.fence_term, header.fence_gen);
                        let change =
                            LargeChange { revision: self.revision, entries: first..index, fence, keys };
                        effects.parts = Some(PartsEffect::End { ops, change });
                    }
                    Note::Auth(change) => {
                        if self.auth.apply(&change) != Ok(true) {
                            return Err(Malformed("a change of users that does not fit"));
                        }
                        effects.auth = true;
                    }
                    Note::Cuts(cuts) => effects.numbering = Some(self.cut(cuts)?),
                    Note::Lock(_) => return Err(Malformed("a lock in the home group's log")),
                    Note::Split(key) => {
                        self.ranges.split(&key).map_err(|_| Malformed("a split where a range begins"))?;
                        effects.ranges = true;
                    }
                    Note::Merge(key) => {
                        self.ranges.merge(&key).map_err(|_| Malformed("a merge of what is no range"))?;
                        effects.ranges = true;
                    }
                    note => self.note(note, effects),
                },
            }
        }
        // Entries that change no key are needed by no watch: the log may end behind them, as if they were compacted.
        let is_quiet = self.parts.is_none()
            && self.history.len() == 1
            && self.history.front().is_some_and(|start| start.point.revision == self.revision);
        if effects.compacted == Some(self.revision) || is_quiet {
            // Nothing before the next entry is needed any more, but for parts.
            let next = self.start_at(index + 1);
            self.history.clear();
            self.history.push_back(self.parts.as_ref().map_or(next, |parts| parts.before.clone()));
            self.history_bytes = 0;
        }
        if void {
            effects.parts = Some(PartsEffect::Void);
        }
        Ok(Some(header))
    }

    /// The entry at `index` is raft's own and changes nothing here.
    pub(crate) fn skip(&mut self, (term, index): (u64, u64)) {
        assert!(index > self.index, "entry {index} applied after {}", self.index);
        self.index = index;
        self.term = term;
    }

    /// The point before the entry at `index`, which is the next one.
    fn start_at(&self, index: u64) -> HistoryStart {
        HistoryStart {
            point: HistoryPoint { revision: self.revision, index, order: self.order },
            groups: self.groups.iter().map(|(group, state)| (*group, state.numbered.index)).collect(),
        }
    }

    /// Gives revisions to what other groups have committed.
    fn cut(&mut self, cuts: Vec<Cut>) -> Result<Numbering, Malformed> {
        let after = self.revision;
        for cut in &cuts {
            if self.follows_keys_alone {
                // Where the last one ended is known from this one alone.
                let group = || GroupState { numbered: cut.from, ..GroupState::default() };
                self.groups.entry(cut.group).or_insert_with(group);
            }
            let group =
                self.groups.get_mut(&cut.group).ok_or(Malformed("a cut of a group that there is not"))?;
            if group.numbered != cut.from {
                return Err(Malformed("a cut that does not begin where the last one ended"));
            }
            group.numbered = cut.to;
            self.revision += cut.revisions();
            self.history_bytes += cut.to.bytes - cut.from.bytes;
        }
        Ok(Numbering { after, cuts })
    }

    /// Takes in a batch of another group, whose transactions get the revisions after `revision`; gives the last one.
    ///
    /// # Errors
    /// [`Malformed`] if the batch has what does not belong there.
    pub(crate) fn number(
        &mut self,
        group: GroupId,
        mut batch: Decoder,
        mut revision: i64,
        at: BodyAt,
        want_events: bool,
        effects: &mut Effects,
    ) -> Result<i64, Malformed> {
        let mut ops = Vec::new();
        while let Some(item) = batch.next_item(&mut ops)? {
            match item {
                Item::Txn => {
                    revision += 1;
                    for (sub, op) in ops.iter().enumerate() {
                        let sub = u32::try_from(sub).map_err(|_| Malformed("4 Gi ops in a transaction"))?;
                        effects.write(Revision { main: revision, sub }, op, at, want_events);
                    }
                }
                Item::Note(bytes) => match Note::decode(&bytes)? {
                    Note::Fence | Note::Mark => {}
                    Note::Lock(_) if self.follows_keys_alone => {}
                    Note::Lock(lock) => self.locks.stand(group, lock, &self.order),
                    _ => return Err(Malformed("a note that belongs to the home group")),
                },
            }
        }
        Ok(revision)
    }

    /// Takes in a part; `before` is the point before its batch.
    fn part(
        &mut self,
        ops: &[Op],
        before: &HistoryStart,
        at: BodyAt,
        effects: &mut Effects,
    ) -> Result<(), Malformed> {
        let mut parts = self.parts.take().unwrap_or_else(|| Parts { before: before.clone(), ops: 0 });
        let mut own = Effects::default();
        for op in ops {
            if op.change != Change::Delete {
                return Err(Malformed("a part that puts"));
            }
            own.write(Revision { main: 0, sub: parts.ops }, op, at, false);
            parts.ops = parts.ops.checked_add(1).ok_or(Malformed("4 Gi ops in a transaction"))?;
        }
        self.parts = Some(parts);
        effects.parts = Some(PartsEffect::Part(own.writes));
        Ok(())
    }

    fn note(&mut self, note: Note, effects: &mut Effects) {
        match note {
            Note::Fence | Note::Mark => {}
            Note::Part
            | Note::PartsEnd { .. }
            | Note::Auth(_)
            | Note::Cuts(_)
            | Note::Lock(_)
            | Note::Split(_)
            | Note::Merge(_) => unreachable!("they can be malformed"),
            Note::Compact(revision) => {
                assert!(revision > self.compacted && revision <= self.revision, "compaction at {revision}");
                self.compacted = revision;
                effects.compacted = Some(revision);
                // A watch from `revision` on needs the point before it.
                while self.history.get(1).is_some_and(|second| second.point.revision < revision) {
                    self.history.pop_front();
                }
            }
            Note::LeaseGrant { id, ttl_seconds } => self.leases.start(id, ttl_seconds, self.lease_time_ms),
            Note::LeaseRenew { id } => self.leases.renew(id, self.lease_time_ms),
            Note::LeaseRevoke { id } => {
                self.leases.end(id);
            }
            Note::AlarmRaise(alarm) => {
                self.alarms.insert(alarm);
                self.forget_short(alarm);
            }
            Note::AlarmClear(alarm) => {
                self.alarms.remove(&alarm);
                self.forget_short(alarm);
            }
            // A leader that was removed leads on until another one does, and its alarm would be nobody's.
            Note::Short { member } if self.removed.contains_key(&member) => {}
            Note::Short { member } => {
                self.alarms.insert(Alarm { member, kind: AlarmKind::NoSpace });
                self.short.insert(member);
            }
            Note::MemberUpdate(member) => {
                self.members.insert(member.id, member);
                effects.members = true;
            }
            Note::MemberRemove { member } => {
                if let Some(gone) = self.members.remove(&member) {
                    self.removed.insert(member, gone.peer_urls);
                }
                // Nobody else could end them.
                self.alarms.retain(|alarm| alarm.member != member);
                self.short.remove(&member);
                effects.members = true;
            }
            Note::MemberStore { member, store } => {
                self.stores.entry(member).or_insert(store);
            }
            Note::ClusterVersion(version) => {
                self.cluster_version = self.cluster_version.max(version);
                effects.members = true;
            }
            Note::LogFloor(index) => self.log_floor = self.log_floor.max(index),
            Note::GroupLogFloor { group, index } => {
                if let Some(group) = self.groups.get_mut(&group) {
                    group.log_floor = group.log_floor.max(index);
                }
            }
            Note::Lead { group, member } => {
                if let Some(group) = self.groups.get_mut(&group) {
                    group.leader = member;
                }
            }
            Note::Born(group) => {
                self.groups.entry(group).or_default();
                effects.born.push(group);
            }
            Note::Assign { start, end, group } => {
                self.ranges.assign(&KeyRange { start, end }, group);
                effects.ranges = true;
            }
            Note::Decide { number, live } => {
                self.locks.end(number, live);
                effects.frees = true;
            }
        }
    }

    fn forget_short(&mut self, alarm: Alarm) {
        if alarm.kind == AlarmKind::NoSpace {
            self.short.remove(&alarm.member);
        }
    }

    /// First raft index that the watch history still needs, of each group.
    pub(crate) fn history_floors(&self) -> impl Iterator<Item = (GroupId, u64)> {
        let front = self.history.front();
        let others =
            front.into_iter().flat_map(|start| &start.groups).map(|(group, last)| (*group, last + 1));
        std::iter::once((HOME, front.map_or(0, |start| start.point.index))).chain(others)
    }
}

/// The key of an attachment in [`Space::Lease`].
pub(crate) fn attachment_key(lease: i64, key: &[u8]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(8 + key.len());
    bytes.put_i64(lease);
    bytes.put_slice(key);
    bytes.freeze()
}

/// Where the keys of a lease are in [`Space::Lease`].
pub(crate) fn attachments(lease: i64) -> KeyRange {
    let start = attachment_key(lease, b"");
    // Leases below zero come after all others.
    let end = lease.cast_unsigned().checked_add(1).map(|next| attachment_key(next.cast_signed(), b""));
    KeyRange { start, end }
}

/// The lease that an attachment's key begins with; `None` if it is none.
pub(crate) fn holder(key: &[u8]) -> Option<i64> {
    key.first_chunk().map(|id| i64::from_be_bytes(*id))
}

pub(crate) fn attachment(lease: i64, key: &[u8], revision: Revision, weight: i8) -> Write {
    let attached = weight > 0;
    Write {
        space: Space::Lease,
        key: attachment_key(lease, key),
        revision,
        create: if attached { revision.main } else { 0 },
        version: i64::from(attached),
        lease: 0,
        weight,
        value: attached.then(|| Value::Inline(Bytes::new())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(term: u64, generation: u32, seq: u64) -> Header {
        Header { fence_term: term, fence_gen: generation, seq, s0_seen: 0, lease_time_ms: 0, wall_time_ms: 0 }
    }

    #[test]
    fn a_member_that_goes_takes_its_alarms_along() {
        let mut state = HomeState::default();
        let mut note = |note| state.note(note, &mut Effects::default());
        for id in [1, 2] {
            note(Note::MemberUpdate(Member {
                id,
                peer_urls: vec![format!("http://m{id}")],
                ..Member::default()
            }));
            note(Note::Short { member: id });
            note(Note::AlarmRaise(Alarm { member: id, kind: AlarmKind::Corrupt }));
        }
        note(Note::MemberRemove { member: 2 });
        // It may have been leading, and short of space, a moment longer.
        note(Note::Short { member: 2 });
        assert_eq!(state.members.keys().collect::<Vec<_>>(), [&1]);
        assert_eq!(state.removed, [(2, vec!["http://m2".to_owned()])].into());
        assert!(state.alarms.iter().all(|alarm| alarm.member == 1), "{:?}", state.alarms);
        assert_eq!((state.alarms.len(), state.short), (2, [1].into()), "those of others stay");
    }

    #[test]
    fn only_what_follows_the_fence_counts() {
        let mut order = Order::default();
        for (batch, log_term, want, why) in [
            (header(1, 0, 1), 1, false, "no fence yet"),
            (header(1, 0, 0), 2, false, "a fence of another term"),
            (header(1, 1, 0), 1, true, "a fence of its own term"),
            (header(1, 1, 2), 1, false, "the batch before it is missing"),
            (header(1, 1, 1), 1, true, "the first after the fence"),
            (header(1, 1, 1), 1, false, "a repeat"),
            (header(1, 1, 2), 2, false, "a proposal of an older term that landed in a newer one"),
            (header(1, 2, 0), 1, true, "a new fence of the same term"),
            (header(1, 1, 2), 1, false, "what was evaluated before the new fence"),
            (header(1, 1, 0), 1, false, "an old fence that comes late"),
            (header(1, 2, 1), 1, true, "the first after the new fence"),
        ] {
            assert_eq!(order.admit(&batch, log_term), want, "{why}");
        }
    }
}
