//! Defines the logged changes (notes) of replica sets and moves.

use bytes::Bytes;
use engine::KeyRange;
use engine::log::GroupId;
use serde::{Deserialize, Serialize};

use crate::types::request::Member;
use crate::types::sets::{FIRST_SET, MovePace, SetId};
use crate::types::{TxnId, interval};

/// A logged change of the replica sets, or of the moves between them. The order of the variants is their
/// encoding. Append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SetNote {
    /// Creates a set, without members or groups.
    Add(SetId),
    /// Assigns a member to a set. Precedes the member's first `MemberUpdate`.
    Member {
        member: u64,
        set: SetId,
    },
    /// Assigns a group to a set. Precedes the group's `Born` note.
    Group {
        group: GroupId,
        set: SetId,
    },
    /// A set starts or stops draining.
    Drain {
        set: SetId,
        is_draining: bool,
    },
    /// Removes a replica set, which must have no running group and appear in no recorded move.
    Remove(SetId),
    /// Queues the move of a range to a group.
    Queue {
        #[serde(with = "interval")]
        keys: KeyRange,
        to: GroupId,
    },
    /// Cancels the first `count` moves; slices that have moved stay moved.
    Cancel {
        count: u32,
    },
    /// Sends the first move to the back of the queue, because it is failing.
    Defer,
    Pace(MovePace),
    /// Moves the next slice of the first queued move to its target group, at the end of this batch.
    Slice(Box<Slice>),
    /// The cut in this batch covers a lock that `txn` holds in a group outside the first set.
    Locked {
        group: GroupId,
        txn: TxnId,
    },
    /// Announces the rows of a slice, in the target group's log after the transaction's `Lock`. The batch's
    /// next item holds the rows as puts, which get no new revision; `modified` has each row's main and sub
    /// revision. A slice without rows has no such note.
    Rows {
        txn: TxnId,
        modified: Vec<(i64, u32)>,
    },
    /// Abandons the first move for this reason; slices that have moved stay moved.
    Abandon(String),
}

impl SetNote {
    /// Builds the notes that create a new cluster's replica sets, given each set's founding members and each
    /// group's set.
    pub fn founding<'a>(
        sets: impl Iterator<Item = (SetId, &'a [Member])>,
        groups: impl Iterator<Item = (GroupId, SetId)>,
    ) -> Vec<SetNote> {
        let mut notes = Vec::new();
        for (set, members) in sets.filter(|(set, _)| *set != FIRST_SET) {
            notes.push(SetNote::Add(set));
            notes.extend(members.iter().map(|member| SetNote::Member { member: member.id, set }));
        }
        notes.extend(
            groups.filter(|(_, set)| *set != FIRST_SET).map(|(group, set)| SetNote::Group { group, set }),
        );
        notes
    }
}

/// The part of a range that moves to another group in one step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slice {
    /// The transaction that locked the slice. If the slice changes sets, the cut in this batch covers the
    /// entry with its rows.
    pub txn: TxnId,
    #[serde(with = "interval")]
    pub keys: KeyRange,
    pub group: GroupId,
    pub from: SetId,
    pub to: SetId,
    /// The placement epoch before this slice.
    pub epoch: u32,
    /// The slice's live keys with their leases, so that the source releases them without reading.
    pub live: Vec<(Bytes, i64)>,
    /// Total bytes of the live keys and their values.
    pub bytes: u64,
}

impl Slice {
    /// Whether the slice moves live keys to another replica set, and so changes members' indexes.
    pub fn has_transfers(&self) -> bool {
        self.from != self.to && !self.live.is_empty()
    }
}
