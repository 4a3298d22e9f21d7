//! Defines the peer messages for reading another replica set's change history. The order of fields and
//! variants defines the wire format.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::types::sets::SentRow;

/// A session expires after this long without a request.
pub(super) const SESSION_IDLE_MAX: Duration = Duration::from_secs(30);
/// Maximum number of keys in one [`Step::LastChanges`].
pub(super) const LOOKUP_KEYS_MAX: usize = 256;

/// Main revision and sub-revision.
pub(super) type Position = (i64, u32);

/// The revision bounds of one read of the change history; the same for every replica set.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Span {
    /// The history's last revision.
    pub(super) revision: i64,
    /// The compaction revision; 0 if there was none.
    pub(super) compacted: i64,
}

/// The response to a request to open a session.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Opening {
    /// The session is open. `has_keys` is whether the set has a live key at the revision.
    Open { has_keys: bool },
    /// The serving member has already compacted at this revision, which is later than the request's
    /// compaction revision.
    Compacted(i64),
    /// The holder has reached its session limit.
    Full,
}

/// A request in a session. Each may be repeated, also in another session with the same [`Span`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Step {
    /// Requests the next page of changes after a position, or the first page.
    Page {
        after: Option<Position>,
        has_values: bool,
    },
    /// Requests the revision of each key's newest change above the compaction revision.
    LastChanges(Vec<Bytes>),
    KeepAlive,
    Close,
}

/// The response to a [`Step`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Stepped {
    /// A page of changes, oldest first. Empty and not the last while the holder sorts its index.
    Page {
        changes: Vec<SentChange>,
        is_last: bool,
    },
    LastChanges(Vec<Option<Position>>),
    Done,
    /// The session has expired, or the holder has restarted.
    NoSession,
}

/// A change of a key, as sent to the gateway in a history page.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SentChange {
    pub(super) row: SentRow,
    pub(super) is_deleted: bool,
    /// Whether this is the key's newest change in the sending replica set.
    pub(super) is_newest: bool,
}
