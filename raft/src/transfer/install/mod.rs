//! How a member gets what the others have: one that joins, or that was away for longer than the log is kept for it.
//!
//! THE IMAGE of a member at a moment p, the raft index up to which it has applied the log:
//! * the keys as of the compaction revision, with those that were deleted right at it;
//! * the log from where the history begins up to p, entry for entry, and what cuts in it name of other groups' logs;
//! * the home state at p, and the compression dictionaries. Values stay compressed.
//!
//! The member puts that together ([`join`]) before its store opens. From p on it is a follower like others. Its history goes as
//! far back as everybody's, so a watch may resume there.
//!
//! So that the log goes on from p, it tells the others what they must keep for it ([`Want::Hold`]), until it is a follower.
//!
//! A member that was away is told by the leader that what it lacks is gone. Its store ends then, is marked as unfinished (`plan`)
//! and installed again like that of a new member, so the disk never holds two stores. With several groups it
//! carries over the entries that the image may lack (`kept`).
//!
//! REPLICA SETS. The state tells a member its set, and only members of that set have its image. While the set has no group, its image is the
//! state alone, and any member has that.
//!
//! It asks piece by piece (`source`), and each piece says by itself which it is. The other side keeps what it shows readable, however often
//! the cluster compacts meanwhile: until the newcomer is done, or silent for some seconds, or the disk is short of space. If a compaction then
//! takes away what is still to come, or the other side restarts or is gone, the newcomer begins anew.

mod consent;
mod copy;
mod join;
mod kept;
mod plan;
mod replay;
mod source;
mod target;

use std::time::Duration;

use bytes::Bytes;
use engine::log::GroupId;
use serde::{Deserialize, Serialize};

use crate::replica::Indexes;
use crate::state::HomeState;
use crate::transport::{Lane, Links, kinds};
use crate::types::{HOME, Result, codec};
use plan::Reach;

pub(crate) use consent::all_agree;
pub use consent::renew_damaged;
pub use join::{join, join_with_urls, unfinished};
pub(crate) use plan::{give_up, give_up_keeping, reach_of, renew};
pub(crate) use source::ImageSource;

/// Up to where a state has applied each group's log. Of another set's log its member needs nothing.
fn ends(home: &HomeState) -> Indexes {
    let end = |group: GroupId| if home.is_local(group) { home.last_cut(group) } else { u64::MAX };
    let others = home.groups.keys().map(|group| (*group, end(*group)));
    std::iter::once((HOME, home.index)).chain(others).collect()
}

/// What a newcomer asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Want {
    /// The state, as it is now.
    State,
    /// The next keys behind `after`, as of the compaction revision `revision`; with `deleted` those that were deleted at it.
    Keys { revision: i64, after: Option<Bytes>, deleted: bool },
    /// The first entries of a group's log with `from <= raft index < to`.
    Entries { group: GroupId, from: u64, to: u64 },
    /// That the logs are kept behind these raft indexes, for some seconds; whole, if none is named.
    Hold { behind: Indexes },
    /// The values of these keys, as written at these revisions (main and sub).
    Values(Vec<(Bytes, (i64, u32))>),
    /// The sum of its history up to this revision, after a compaction at `compacted`.
    Digest { revision: i64, compacted: i64 },
    /// That it gets another store: what it has is not what the others have.
    Renew,
    /// Consent that the asker gives up its store, which reaches so far, for a copy.
    Renewal { reach: Reach },
    /// Whether this group is retired or dropped. Since format version 3.
    HasEnded(GroupId),
}

/// What it is given.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Piece {
    /// A stored state.
    State(Bytes),
    /// In the order of keys; none: there are no more.
    Keys(Vec<Row>),
    /// Term and body of each; never none.
    Entries(Vec<(u64, Bytes)>),
    /// It is kept, unless it is gone already; of a renewal: agreed, and the log is kept.
    Held,
    /// The sum.
    Digest(u32),
    /// In their order; none for one that is not there, or not any more.
    Values(Vec<Option<Bytes>>),
    /// See [`Want::HasEnded`].
    HasEnded(bool),
    /// In the place of [`Piece::State`], if the store has dictionaries: the state, and each of them encoded. Since format version 3.
    StateWithDictionaries(Bytes, Vec<Bytes>),
    /// In the place of [`Piece::Keys`], if a value is compressed: each row with its original length and its dictionary then. Since format
    /// version 3.
    CompressedKeys(Vec<(Row, Option<(u32, u32)>)>),
}

/// A key as it was at the compaction revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Row {
    key: Bytes,
    /// Main and sub revision of its last change.
    revision: (i64, u32),
    create: i64,
    version: i64,
    lease: i64,
    /// `None`: that change deleted it.
    value: Option<Bytes>,
}

/// Requests something from another member; `None` if it does not have it, or does not respond within `timeout`.
pub(crate) async fn fetch(links: &Links, member: u64, want: &Want, timeout: Duration) -> Option<Piece> {
    let link = links.to(member, Lane::Data);
    let response = tokio::time::timeout(timeout, link.call(kinds::IMAGE, vec![codec::encode(want)])).await;
    codec::decode::<Result<Piece>>(&response.ok()?.ok()?)?.ok()
}
