//! Defines the peer messages for fetching watch events from a replica set. The order of fields and variants
//! defines the wire format. Requires format version 3.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::wants::Wants;
use crate::state::KeyChange;

/// A request for changes of keys that the receiver's set held.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct WatchRequest {
    /// The source first waits until it has applied this revision.
    pub(super) revision: i64,
    pub(super) wants: Wants,
    /// Bytes of changes after which the response ends.
    pub(super) bytes_max: usize,
    pub(super) subject: Subject,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Subject {
    /// The changes of whole revisions above `after`.
    Changes {
        after: i64,
        /// The sender's number for its cohort. A request ends the wait of an earlier one with the same.
        cohort: u64,
        /// Whether the source waits a while if there are none.
        waits: bool,
    },
    /// The changes of the request's revision from here on.
    Page(PageStart),
}

/// A place within one revision. It is the same on every member. The default is the beginning.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct PageStart {
    pub(super) sub: u32,
    /// Of a large deletion: the raft index of a part at or before `sub`, and the sub revision of that part's first change.
    pub(super) part: Option<(u64, u32)>,
}

/// The response to a [`WatchRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct WatchResponse {
    /// The source's compaction revision.
    pub(super) compacted: i64,
    /// In order.
    pub(super) changes: Vec<KeyChange>,
    pub(super) end: End,
}

/// Where a response ends.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum End {
    /// It has all changes up to this revision.
    At(i64),
    /// It has all below this revision, which must be read in pages. With the lowest and the highest key that may be in it.
    Large(i64, (Bytes, Bytes)),
    /// Where the next page starts, if there is one.
    Page(Option<PageStart>),
    /// The first revision that was requested is gone.
    Compacted,
}
