//! Defines the peer messages for fetching watch events from a replica set. The order of fields and variants
//! defines the wire format.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::wants::Wants;
use crate::state::{KeyChange, Previous, PutChange};
use crate::types::request::KeyValue;

/// A response shorter than this is copied once, so that its events do not keep the connection's read buffer
/// alive.
const SHARED_BYTES_MIN: usize = 64 * 1024;

/// The cohort number that marks a request as a catch-up read for lagging watchers.
pub(super) const CATCH_UP: u64 = u64::MAX;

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
        /// The sender's number for its live cohort, or [`CATCH_UP`]. A new request ends the sender's pending
        /// long poll with the same number.
        cohort: u64,
        /// Whether this is a long poll: the source waits a while if there are no changes.
        waits: bool,
    },
    /// One page of the changes of the request's revision, starting at this position.
    Page(PageStart),
}

/// A position within one revision, the same on every member. The default is the beginning.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct PageStart {
    pub(super) sub: u32,
    /// For a large deletion: the raft index of a part at or before `sub`, and the sub revision of that part's
    /// first change.
    pub(super) part: Option<(u64, u32)>,
}

/// The response to a [`WatchRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct WatchResponse {
    /// The source's compaction revision.
    pub(super) compacted: i64,
    /// The changes, in revision order.
    pub(super) changes: Vec<KeyChange>,
    pub(super) end: End,
}

/// Where a response ends.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum End {
    /// The response has all changes up to this revision.
    At(i64),
    /// The response has all changes below this revision, which must be read in pages. The keys are the lowest
    /// and the highest that it may change.
    Large(i64, (Bytes, Bytes)),
    /// The response is one page of a large revision. Holds the start of the next page; `None` after the last
    /// page.
    Page(Option<PageStart>),
    /// The first revision that was requested has been compacted.
    Compacted,
}

/// The fields of a [`KeyChange`], borrowed from a message.
type BorrowedChange<'a> =
    (i64, u32, &'a [u8], Option<(i64, i64, i64, &'a [u8])>, Option<BorrowedPrevious<'a>>);
/// The fields of a [`KeyValue`], borrowed from a message.
type BorrowedPair<'a> = (&'a [u8], i64, i64, i64, &'a [u8], i64);

/// A [`Previous`], borrowed from a message.
#[derive(Deserialize)]
enum BorrowedPrevious<'a> {
    Pair(#[serde(borrow)] Option<BorrowedPair<'a>>),
    Compacted,
}

impl WatchResponse {
    /// The last revision that a response to [`Subject::Changes`] covers.
    pub(super) fn last(&self) -> i64 {
        match &self.end {
            End::At(revision) | End::Large(revision, _) => *revision,
            end => unreachable!("{end:?} does not end a response with whole revisions"),
        }
    }

    /// Decodes an `Option<WatchResponse>`. Keys and values are slices of the message rather than copies,
    /// which matters because a gateway decodes the events of all sets.
    pub(super) fn decode(mut message: Bytes) -> Option<Self> {
        if message.len() < SHARED_BYTES_MIN {
            message = Bytes::copy_from_slice(&message);
        }
        let (compacted, changes, end) = postcard::from_bytes::<Option<(_, Vec<_>, _)>>(&message).ok()??;
        let pair = |(key, create_revision, mod_revision, version, value, lease): BorrowedPair<'_>| {
            let (key, value) = (message.slice_ref(key), message.slice_ref(value));
            KeyValue { key, create_revision, mod_revision, version, value, lease }
        };
        let change = |(revision, sub, key, put, previous): BorrowedChange<'_>| KeyChange {
            revision,
            sub,
            key: message.slice_ref(key),
            put: put.map(|(create, version, lease, value)| PutChange {
                create,
                version,
                lease,
                value: message.slice_ref(value),
            }),
            previous: previous.map(|previous| {
                Box::new(match previous {
                    BorrowedPrevious::Pair(borrowed) => Previous::Pair(borrowed.map(pair)),
                    BorrowedPrevious::Compacted => Previous::Compacted,
                })
            }),
        };
        Some(WatchResponse { compacted, changes: changes.into_iter().map(change).collect(), end })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::codec;

    #[test]
    fn only_a_large_response_shares_its_message() {
        for (value_bytes, is_shared) in [(0, false), (10, false), (SHARED_BYTES_MIN, true)] {
            let pair = KeyValue {
                key: "k".into(),
                create_revision: 2,
                mod_revision: 3,
                version: 4,
                value: "old".into(),
                lease: 5,
            };
            let put = PutChange { create: 6, version: 7, lease: 8, value: vec![1; value_bytes].into() };
            let changes = [
                (Some(put), Some(Previous::Pair(Some(pair)))),
                (None, Some(Previous::Pair(None))),
                (None, Some(Previous::Compacted)),
                (None, None),
            ]
            .map(|(put, previous)| KeyChange {
                revision: 9,
                sub: 10,
                key: "k".into(),
                put,
                previous: previous.map(Box::new),
            });
            let message = codec::encode(&Some(WatchResponse {
                compacted: 1,
                changes: changes.into(),
                end: End::At(11),
            }));
            let decoded = WatchResponse::decode(message.clone()).expect("a response");
            assert_eq!(message.as_ptr_range().contains(&decoded.changes[0].key.as_ptr()), is_shared);
            assert_eq!(codec::encode(&Some(decoded)), message);
            assert!(WatchResponse::decode(message.slice(..message.len() - 1)).is_none(), "it is truncated");
        }
        assert!(WatchResponse::decode(codec::encode(&None::<WatchResponse>)).is_none());
    }
}
