//! Defines the types that describe replica sets: disjoint sets of members, each of which stores only the keys
//! of its own raft groups.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::request::{KeyValue, Member};

/// The ID of a replica set.
pub type SetId = u32;

/// The set whose members vote in the home group. It is the only set unless the cluster has several replica
/// sets.
pub const FIRST_SET: SetId = 0;

/// The numbers of members that a set may start with.
pub const SET_SIZES: [usize; 2] = [3, 5];

/// How fast keys move between sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovePace {
    /// Whether moves are paused, so that no further slice starts.
    pub paused: bool,
    /// The rate limit of moves, in bytes of keys and values per second; at least
    /// [`MovePace::BYTES_PER_SECOND_MIN`].
    pub bytes_per_second: u64,
}

impl MovePace {
    /// The lowest rate limit that may be set.
    pub const BYTES_PER_SECOND_MIN: u64 = 1024;
}

impl Default for MovePace {
    fn default() -> Self {
        MovePace { paused: false, bytes_per_second: 32 * 1024 * 1024 }
    }
}

/// A request to the home leader about sets. The order of the variants is their encoding.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum SetCommand {
    /// Updates the [`MovePace`]; a field that is `None` stays unchanged.
    Pace { paused: Option<bool>, bytes_per_second: Option<u64> },
    /// Ends all moves. The slices that have moved stay where they are.
    CancelMoves,
    /// Starts or stops draining a set.
    Drain { set: SetId, is_draining: bool },
    /// The transaction that moves the next slice. Only the home leader issues it; if a peer sends it, it has
    /// no effect.
    Slice,
    /// Adds a set of these new members.
    Add(Vec<Member>),
    /// Removes a set with its groups and members.
    Remove(SetId),
    /// Adds a member to a set.
    AddMember(Member, SetId),
    /// Creates a group in a set.
    AddGroup(SetId),
}

/// A live key as one member sends it to another.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentRow {
    pub key: Bytes,
    pub create: i64,
    /// Main and sub revision of the key's last change.
    pub modified: (i64, u32),
    pub version: i64,
    pub lease: i64,
    pub value_bytes: u32,
    /// The key's value; empty if values were not requested.
    pub value: Bytes,
}

impl SentRow {
    /// Bytes of the row's key and value.
    pub fn size(&self) -> usize {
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
