//! Tracks the newest known version of each key during a salvage, and the lost data that may have contained a
//! newer version. Only values that are stored inline in the index are held in memory; the others stay on
//! disk.

use std::collections::BTreeMap;

use bytes::Bytes;
use engine::batch::{Change, StoredOp};
use engine::log::GroupId;
use engine::{KeyMeta, KeyRange, Pointer, Revision, ScavengedIndex, ScavengedValues, Value};

use super::entries::Entries;
use crate::types::Result;

pub(super) type Rows = BTreeMap<Bytes, Row>;

pub(super) struct Row {
    /// The revision at which this version entered this member's index.
    pub(super) position: Revision,
    /// The version's original modification revision, if it was adopted from another replica set.
    pub(super) origin: Option<Revision>,
    /// The key's create revision; `None` if this version created the key.
    pub(super) create: Option<i64>,
    pub(super) version: i64,
    pub(super) lease: i64,
    /// The stored value; `None` for a deletion.
    pub(super) value: Option<Value>,
    /// Group and raft index of the entry into whose body `value` points; `None` for a version from a table.
    entry: Option<(GroupId, u64)>,
    /// The depth of the version's table in the index; 0 for a version from the log.
    depth: usize,
}

/// Lost changes of `keys`. They may have superseded any version with a revision up to `revision` and a depth
/// of at least `depth`.
pub(super) struct Hole {
    pub(super) keys: KeyRange,
    pub(super) revision: i64,
    pub(super) depth: usize,
}

impl Hole {
    pub(super) fn may_supersede(&self, key: &[u8], row: &Row) -> bool {
        row.position.main <= self.revision && row.depth >= self.depth && self.keys.contains(key)
    }
}

impl Row {
    pub(super) fn indexed(meta: KeyMeta, position: Revision, depth: usize) -> Row {
        let KeyMeta { create, modified, version, lease, value, .. } = meta;
        let origin = (modified != position).then_some(modified);
        Row { position, origin, create: Some(create), version, lease, value, entry: None, depth }
    }

    pub(super) fn deleted(position: Revision) -> Row {
        Row { position, origin: None, create: None, version: 0, lease: 0, value: None, entry: None, depth: 0 }
    }

    pub(super) fn logged(stored: &StoredOp, position: Revision, entry: (GroupId, u64)) -> Row {
        let Change::Put { create, version, lease, .. } = stored.op.change else {
            return Row::deleted(position);
        };
        let value = match stored.index_value(0, 0) {
            // A slice would keep the whole entry in memory.
            Some(Value::Inline(bytes)) => Some(Value::Inline(Bytes::copy_from_slice(&bytes))),
            value => value,
        };
        Row { position, origin: None, create, version, lease, value, entry: Some(entry), depth: 0 }
    }

    pub(super) fn modified(&self) -> Revision {
        self.origin.unwrap_or(self.position)
    }

    /// The pointer to the value, if a table has it.
    pub(super) fn indexed_pointer(&self) -> Option<Pointer> {
        match (&self.value, self.entry) {
            (Some(Value::Pointer(pointer)), None) => Some(*pointer),
            _ => None,
        }
    }

    /// Reads, verifies and decompresses the value; `None` if it is lost. If the row has an
    /// [indexed pointer](Row::indexed_pointer), that must be the next of `ordered`.
    pub(super) fn read(
        &self,
        entries: &mut Entries,
        index: &ScavengedIndex,
        ordered: Option<&mut ScavengedValues>,
    ) -> Result<Option<Bytes>> {
        let Some(value) = &self.value else { return Ok(None) };
        let stored = match (value, self.entry) {
            (Value::Pointer(pointer), Some((group, at))) => entries
                .seek(group, at)?
                .filter(|entry| entry.index == at)
                .map(|entry| {
                    entry.body.slice(pointer.offset as usize..(pointer.offset + pointer.len) as usize)
                })
                .filter(|bytes| crc32fast::hash(bytes) == pointer.crc),
            _ => match self.indexed_pointer().zip(ordered) {
                Some((pointer, ordered)) => ordered.read_next(&entries.files, &pointer),
                None => entries.files.stored_value(value),
            },
        };
        Ok(match value.compression() {
            Some(compression) => stored.and_then(|stored| index.decompress(&stored, compression)),
            None => stored,
        })
    }
}
