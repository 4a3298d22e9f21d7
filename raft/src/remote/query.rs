//! Defines the peer messages for reading keys from the replica set that stores them. The order of fields and
//! variants defines the wire format.

use bytes::Bytes;
use engine::KeyRange;
use serde::{Deserialize, Serialize};

use crate::types::interval;
use crate::types::sets::SentRow;

/// A read request to the set that holds the keys.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Query {
    pub(super) revision: i64,
    /// The sender's placement epoch when it chose the set to query.
    pub(super) epoch: u32,
    pub(super) subject: Subject,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Subject {
    /// Requests these keys with their values. The response may cover only the first keys.
    Keys(Vec<Bytes>),
    /// The number of keys in an interval that this set holds.
    Count(#[serde(with = "interval")] KeyRange),
    Rows(#[serde(with = "interval")] KeyRange, Page),
    /// The keys attached to `lease`, starting at key `from`.
    Attached {
        lease: i64,
        from: Bytes,
    },
    /// Whether this set has a put or deletion in an interval after this revision.
    Changed(#[serde(with = "interval")] KeyRange, i64),
}

/// The limits of one page of a range read.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Page {
    pub(crate) is_descending: bool,
    pub(crate) keys_max: usize,
    /// Bytes of keys and values after which the page ends, whether or not the values are sent.
    pub(crate) bytes_max: usize,
    pub(crate) has_values: bool,
}

impl Page {
    /// Maximum number of keys in a page.
    pub(crate) const KEYS_MAX: usize = 4096;
    /// A page ends once it has this many bytes of keys and values to send.
    pub(crate) const BYTES_MAX: usize = 4 * 1024 * 1024;

    /// The limits for a page of at most `keys_max` keys, without values.
    pub(crate) fn of_keys(keys_max: usize) -> Page {
        Page { is_descending: false, keys_max, bytes_max: usize::MAX, has_values: false }
    }
}

/// The response to a [`Query`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Found {
    /// The row of each requested key, or `None` if it does not exist. May cover only the first keys.
    Keys(Vec<Option<SentRow>>),
    Count(i64),
    /// The rows, and whether more may follow.
    Rows(Vec<SentRow>, bool),
    /// A lease's keys, and whether more may follow.
    Attached(Vec<Bytes>, bool),
    /// Keys have moved since the sender's epoch. The value is the holder's epoch.
    Moved(u32),
    Compacted,
    /// Whether any key in the interval has changed.
    Changed(bool),
}
