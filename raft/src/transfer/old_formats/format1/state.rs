//! Decodes the replicated state of format 1, and applies that format's log entries to it.
//!
//! It decodes with types of its own, so that the current state, notes and batches can change without it.

use std::collections::BTreeMap;

use bytes::Bytes;
use engine::Revision;
use serde::Deserialize;
use sorted::{VecMap, VecSet};

use super::fields::Fields;
use super::table::{Value, Version};

const KIND_BATCH: u8 = 2;
const OP_UPDATE: u8 = 0;
const OP_DELETE: u8 = 1;
const OP_CREATE: u8 = 2;

/// The replicated state of a format 1 store, decoded from the field `home` of the manifest's JSON state.
#[derive(Debug, Clone, Default, Deserialize)]
pub(super) struct State {
    /// Raft index of the last applied entry.
    pub(super) index: u64,
    pub(super) revision: i64,
    /// The compaction revision; −1 before the first compaction.
    pub(super) compacted: i64,
    order: Order,
    pub(super) lease_time_ms: u64,
    pub(super) leases: BTreeMap<i64, Lease>,
    pub(super) alarms: VecSet<Alarm>,
    pub(super) members: VecMap<u64, Member>,
}

/// The fence and sequence number of the last valid batch.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
struct Order {
    term: u64,
    generation: u32,
    seq: u64,
}

#[derive(Debug, Clone, Copy, Deserialize)]
pub(super) struct Lease {
    pub(super) ttl_seconds: i64,
    /// When the lease expires, in lease time.
    pub(super) deadline_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(super) struct Alarm {
    pub(super) member: u64,
    pub(super) kind: AlarmKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(super) enum AlarmKind {
    NoSpace,
    Corrupt,
}

#[derive(Debug, Clone, Deserialize)]
pub(super) struct Member {
    id: u64,
    pub(super) name: String,
    pub(super) peer_urls: Vec<String>,
    pub(super) client_urls: Vec<String>,
}

impl State {
    /// Decodes the manifest's state; a store that never flushed has none.
    pub(super) fn decode(json: Option<&[u8]>) -> Option<State> {
        #[derive(Deserialize)]
        struct Stored {
            home: State,
        }
        match json {
            None => Some(State { revision: 1, compacted: -1, ..State::default() }),
            Some(json) => serde_json::from_slice(json).ok().map(|stored: Stored| stored.home),
        }
    }

    /// Applies the next entry, whose raft term is `term`, and returns the key versions that it writes; `None`
    /// if it does not decode.
    pub(super) fn apply(&mut self, term: u64, body: Bytes) -> Option<Vec<Version>> {
        self.index += 1;
        let (mut it, mut changes) = (Fields(body), Vec::new());
        // Lower kinds are raft's own entries.
        if it.u8().filter(|kind| *kind <= KIND_BATCH)? < KIND_BATCH {
            return Some(changes);
        }
        let (order, last) = (Order { term: it.u64()?, generation: it.u32()?, seq: it.u64()? }, self.order);
        let (fence, last_fence) = ((order.term, order.generation), (last.term, last.generation));
        let follows = if order.seq == 0 {
            fence > last_fence
        } else {
            fence == last_fence && order.seq - 1 == last.seq
        };
        if order.term != term || !follows {
            return Some(changes);
        }
        self.order = order;
        let _home_index = it.u64()?;
        self.lease_time_ms = self.lease_time_ms.max(it.u64()?);
        for _ in 0..it.u32()? {
            match u32::try_from(it.varint()?).ok()? {
                0 => self.note(Fields(it.string()?))?,
                ops => {
                    self.revision += 1;
                    for sub in 0..ops {
                        changes.push(op(&mut it, Revision { main: self.revision, sub })?);
                    }
                }
            }
        }
        it.0.is_empty().then_some(changes)
    }

    fn note(&mut self, mut it: Fields) -> Option<()> {
        let now_ms = self.lease_time_ms;
        let start = |ttl_seconds: i64| {
            let ttl_ms = u64::try_from(ttl_seconds).unwrap_or(0).saturating_mul(1000);
            Lease { ttl_seconds, deadline_ms: now_ms.saturating_add(ttl_ms) }
        };
        match it.u8()? {
            // A fence.
            0 => {}
            1 => self.compacted = it.i64().filter(|at| *at > self.compacted && *at <= self.revision)?,
            2 => _ = self.leases.insert(it.i64()?, start(it.i64()?)),
            3 => _ = self.leases.entry(it.i64()?).and_modify(|lease| *lease = start(lease.ttl_seconds)),
            4 => _ = self.leases.remove(&it.i64()?),
            5 => _ = self.alarms.insert(alarm(&mut it)?),
            6 => _ = self.alarms.remove(&alarm(&mut it)?),
            7 => {
                let member: Member = serde_json::from_slice(&std::mem::take(&mut it.0)).ok()?;
                self.members.insert(member.id, member);
            }
            _ => return None,
        }
        it.0.is_empty().then_some(())
    }
}

fn alarm(it: &mut Fields) -> Option<Alarm> {
    let member = it.u64()?;
    match it.u8()? {
        1 => Some(Alarm { member, kind: AlarmKind::NoSpace }),
        2 => Some(Alarm { member, kind: AlarmKind::Corrupt }),
        _ => None,
    }
}

fn op(it: &mut Fields, revision: Revision) -> Option<Version> {
    let (kind, key, _old_lease) = (it.u8()?, it.string()?, it.zigzag()?);
    if kind == OP_DELETE {
        return Some(Version {
            key,
            revision,
            create: 0,
            version: 0,
            lease: 0,
            weight: -1,
            value: Value::Tombstone,
        });
    }
    let (create, weight) = match (kind, it.zigzag()?) {
        (OP_UPDATE, create) => (create, 0),
        (OP_CREATE, _) => (revision.main, 1),
        _ => return None,
    };
    let (version, lease, len, crc) = (it.varint()?.cast_signed(), it.zigzag()?, it.varint()?, it.u32()?);
    let value = Value::Inline(it.take(len).filter(|value| crc32fast::hash(value) == crc)?);
    Some(Version { key, revision, create, version, lease, weight, value })
}
