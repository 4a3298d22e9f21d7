//! Replica sets: disjoint sets of members, each of which stores only the keys of its own raft groups.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::request::KeyValue;

/// The number of a replica set.
pub type SetId = u32;

/// The set that votes in the home group. A cluster that is not divided has no other.
pub const FIRST_SET: SetId = 0;

/// How fast keys move between sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MovePace {
    /// No further slice starts.
    pub paused: bool,
    /// Bytes of keys and values; at least [`MovePace::BYTES_PER_SECOND_MIN`].
    pub bytes_per_second: u64,
}

impl MovePace {
    /// The lowest rate.
    pub const BYTES_PER_SECOND_MIN: u64 = 1024;
}

impl Default for MovePace {
    fn default() -> Self {
        MovePace { paused: false, bytes_per_second: 32 * 1024 * 1024 }
    }
}

/// A request to the home leader about sets. The order of the variants is their encoding. Since format version 3.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum SetCommand {
    /// Changes the fields of the [`MovePace`] that are given.
    Pace { paused: Option<bool>, bytes_per_second: Option<u64> },
    /// Ends all moves. The slices that have moved stay where they are.
    CancelMoves,
    /// The home leader's own transaction for the next slice. From a peer it has no effect.
    Slice,
}

/// A live key as one member sends it to another.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SentRow {
    pub(crate) key: Bytes,
    pub(crate) create: i64,
    /// Main and sub revision.
    pub(crate) modified: (i64, u32),
    pub(crate) version: i64,
    pub(crate) lease: i64,
    pub(crate) value_bytes: u32,
    /// Empty if values were not requested.
    pub(crate) value: Bytes,
}

impl SentRow {
    /// Bytes of its key and value.
    pub(crate) fn size(&self) -> usize {
        self.key.len() + self.value_bytes as usize
    }
}

impl From<SentRow> for KeyValue {
    fn from(row: SentRow) -> KeyValue {
        KeyValue {
            key: row.key,
            create_revision: row.create,
            mod_revision: row.modified.0,
            version: row.version,
            value: row.value,
            lease: row.lease,
        }
    }
}
