//! Defines the requests and responses of a watch stream.

use bytes::Bytes;

use super::events::Events;
use super::large::EventPieces;

/// Begins a watch.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct WatchCreate {
    /// First key; empty is the first of all.
    pub key: Bytes,
    /// As in [`crate::request::Range::range_end`].
    pub range_end: Bytes,
    /// First revision wanted, 0: the next one.
    pub start_revision: i64,
    /// Tell the watcher at intervals how far it is when there is nothing else to tell.
    pub progress_notify: bool,
    /// Changes come with the pair as it was.
    pub prev_kv: bool,
    /// No puts.
    pub no_put: bool,
    /// No deletions.
    pub no_delete: bool,
    /// Wanted id, 0: the stream picks one.
    pub watch_id: i64,
    /// Large answers may come in pieces.
    pub fragment: bool,
    /// Why the client may not have it, if it may not; it is told in turn.
    pub refusal: Option<&'static str>,
}

/// What a stream tells its client.
#[derive(Debug, Clone, Default)]
pub struct WatchAnswer {
    /// The watcher, −1 for the stream as a whole.
    pub watch_id: i64,
    /// etcd's `header.revision`.
    pub revision: i64,
    /// The watcher was created.
    pub created: bool,
    /// The watcher ended.
    pub canceled: bool,
    /// Set if it ended because what it wants was compacted: the oldest revision that can be watched.
    pub compact_revision: i64,
    /// Why it ended.
    pub cancel_reason: &'static str,
    /// More pieces of this answer follow.
    pub fragment: bool,
    /// Changes, in order.
    pub events: Events,
    /// More changes of this very answer, too many to be in memory at once.
    pub rest: Option<EventPieces>,
}

impl WatchAnswer {
    /// Whether it tells how far the stream or a watcher is, and nothing else.
    pub(super) fn is_progress(&self) -> bool {
        !self.created && !self.canceled && self.events.is_empty()
    }
}
