//! Defines the types that describe replica sets: disjoint sets of members, each of which stores only the keys
//! of its own raft groups.

use bytes::Bytes;

pub use raft_base::types::sets::{FIRST_SET, MovePace, SET_SIZES, SetId};
pub(crate) use raft_base::types::sets::{SentRow, SetCommand};

/// The replica sets of a cluster, and the moves between them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SetsStatus {
    /// The set of the member that responds.
    pub own_set: SetId,
    /// Whether the groups of `own_set` have leaders; see [`crate::Store::check_own_set`].
    pub own_set_has_leaders: bool,
    /// The sets, sorted by ID.
    pub sets: Vec<SetStatus>,
    /// The queued moves; the first is in progress.
    pub moves: Vec<MoveStatus>,
    /// The rate limit and pause state of the moves.
    pub pace: MovePace,
    /// Whether moves wait for a compaction, because too many slices have moved since the last one.
    pub waits_for_compaction: bool,
    /// Number of slices that have moved since the cluster was created.
    pub slices_moved: u64,
}

/// The status of one replica set.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SetStatus {
    /// The replica set's ID.
    pub id: SetId,
    /// The IDs of the set's members, ascending, without its standbys.
    pub members: Vec<u64>,
    /// The IDs of the set's standbys, ascending.
    pub standbys: Vec<u64>,
    /// The set's raft groups, without the home group. A new set has none until all its members have started.
    pub groups: Vec<u32>,
    /// Whether the set is draining: its ranges move to the other sets.
    pub is_draining: bool,
    /// Number of ranges that the set's groups own.
    pub ranges: u64,
    /// The revision of the set's last move, until a compaction has passed it. The set cannot be removed while
    /// this is `Some`.
    pub history_until: Option<i64>,
    /// Whether a member of the set responded. If not, `lacks_leader` is false, and the fields from `keys` to
    /// `quota_bytes` are 0.
    pub responded: bool,
    /// Whether one of the set's groups has no leader, according to the reporting member.
    pub lacks_leader: bool,
    /// Number of live keys.
    pub keys: u64,
    /// Bytes of live keys and values as they are stored, estimated.
    pub live_bytes: u64,
    /// The set's write rate, averaged over the load window.
    pub writes_per_second: u64,
    /// Bytes that count against the reporting member's quota.
    pub db_bytes: u64,
    /// The reporting member's quota; 0 for none.
    pub quota_bytes: u64,
}

/// A range on its way to another set.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MoveStatus {
    /// The range's first key.
    pub start: Bytes,
    /// The exclusive end key; `None` if unbounded.
    pub end: Option<Bytes>,
    /// The first key that has not moved yet.
    pub next: Bytes,
    /// The source set, which holds the key `next`.
    pub from_set: SetId,
    /// The set of `to_group`.
    pub to_set: SetId,
    /// The group that the range moves to.
    pub to_group: u32,
    /// Number of live keys moved so far.
    pub moved_keys: u64,
    /// Bytes of the keys and values moved so far.
    pub moved_bytes: u64,
}
