//! Defines the records from which watch events are built: `KeyChange`, a put or deletion of one key, and
//! `LargeChange`, the log location of a deletion that spans several entries.

use std::ops::Range;

use bytes::Bytes;
use engine::KeyRange;
use engine::batch::Op;
use engine::compression::StoredValue;

use engine::batch;
use serde::{Deserialize, Serialize};

use crate::types::request::KeyValue;

/// Memory overhead of a change beyond its key and value, in bytes.
pub const CHANGE_OVERHEAD: usize = 96;

/// One change of one key, as watches see it. Sets exchange it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyChange {
    pub revision: i64,
    /// The sub revision.
    pub sub: u32,
    pub key: Bytes,
    /// `None`: the key was deleted.
    pub put: Option<PutChange>,
    /// The key's previous state, if its holder has looked that up for a merged watch.
    pub previous: Option<Box<Previous>>,
}

/// A key's state before a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Previous {
    Pair(Option<KeyValue>),
    Compacted,
}

/// The state of a key after a put.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutChange {
    pub create: i64,
    pub version: i64,
    pub lease: i64,
    pub value: Bytes,
}

impl KeyChange {
    /// The change that `op` makes at `revision`.
    pub fn of(revision: i64, sub: u32, op: &Op) -> KeyChange {
        let put = match &op.change {
            batch::Change::Delete => None,
            batch::Change::Put { create, version, lease, value, .. } => Some(PutChange {
                create: created(*create, revision),
                version: *version,
                lease: *lease,
                value: value.clone(),
            }),
        };
        KeyChange { revision, sub, key: op.key.clone(), put, previous: None }
    }

    /// Whether the key did not exist before this revision.
    pub fn is_creation(&self) -> bool {
        self.put.as_ref().is_some_and(|put| put.create == self.revision)
    }

    /// The change's size in memory, in bytes.
    pub fn size(&self) -> usize {
        match self.previous.as_deref() {
            Some(Previous::Pair(Some(pair))) => {
                self.event_size() + pair.key.len() + pair.value.len() + CHANGE_OVERHEAD
            }
            _ => self.event_size(),
        }
    }

    /// The change's size without the previous key-value pair.
    pub fn event_size(&self) -> usize {
        self.key.len() + self.put.as_ref().map_or(0, |put| put.value.len()) + CHANGE_OVERHEAD
    }
}

/// Applied changes, some of whose values are still compressed.
#[derive(Debug, Default)]
pub struct StoredChanges {
    /// The changes, with empty values in place of those in `compressed`.
    pub changes: Vec<KeyChange>,
    /// The compressed values, each with the position of its change.
    pub compressed: Vec<(usize, StoredValue)>,
}

#[cfg(test)]
impl From<Vec<KeyChange>> for StoredChanges {
    fn from(changes: Vec<KeyChange>) -> Self {
        StoredChanges { changes, compressed: Vec::new() }
    }
}

/// The log location of a large deletion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LargeChange {
    pub revision: i64,
    /// The raft indexes that span the deletion's parts, including other entries between them.
    pub entries: Range<u64>,
    /// Term and generation of the fence under which the deletion was proposed.
    pub fence: (u64, u32),
    /// The first and the last deleted key.
    pub keys: (Bytes, Bytes),
}

impl LargeChange {
    /// Whether the deletion may include keys of `range`.
    pub fn may_concern(&self, range: &KeyRange) -> bool {
        range.start <= self.keys.1 && range.end.as_ref().is_none_or(|end| self.keys.0 < *end)
    }
}

/// The create revision of a key that is changed at `revision`, given the logged one, `told`. A transaction that creates a key and changes
/// it again may log a placeholder above all real revisions, which resolves to `revision`.
pub(super) fn created(told: Option<i64>, revision: i64) -> i64 {
    told.map_or(revision, |create| create.min(revision))
}
