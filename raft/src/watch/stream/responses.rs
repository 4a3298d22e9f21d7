//! Builds watch responses from queued changes: limits their size, splits them into fragments, and adds
//! previous values.

use std::collections::VecDeque;
use std::sync::Arc;

use super::WatchStream;
use crate::admission::Pacer;
use crate::state::KeyChange;
use crate::types::request::KeyValue;
use crate::types::{Counters, Error, Result};
use crate::watch::events::{Event, Events, SharedEvents, encoded_pair_max};
use crate::watch::large::EventPieces;
use crate::watch::messages::WatchAnswer;
use crate::watch::queue::{Changes, Manner};
use crate::watch::sources::before;

/// Bytes of keys and values after which a response ends, at the end of the current revision.
pub(super) const ANSWER_BYTES: usize = 32 * 1024;
/// The response size limit if watchers share the encoding of the whole response. With its framing, such a response fits into one 64 KiB TCP
/// segmentation offload (TSO) packet.
const SHARED_RESPONSE_BYTES: usize = 63 * 1024;
/// Once a response exceeds this many bytes, the remaining previous values of its last revision are read while it is being sent.
const PREVIOUS_BYTES_MAX: usize = 4 << 20;
/// Bytes by which a fragment may exceed the request size limit, as in etcd.
const FRAGMENT_OVERHEAD: usize = 512 * 1024;
/// Upper bound of the encoded size of a fragment without its events, bytes: the header, the watch id and the flag.
const FRAGMENT_FIELDS_BYTES: usize = 64;

/// A large revision that is being sent to one watcher.
pub(super) struct GivingLarge {
    watch_id: i64,
    fragment: bool,
    pieces: EventPieces,
    /// The events for the next response. `bytes` is their encoded size if the watcher accepts fragments, and otherwise
    /// the size of their keys and values.
    events: Vec<Event>,
    bytes: usize,
}

impl GivingLarge {
    pub(super) fn new(watch_id: i64, fragment: bool, pieces: EventPieces) -> Self {
        GivingLarge { watch_id, fragment, pieces, events: Vec::new(), bytes: 0 }
    }

    /// Takes a full fragment, if there are more events than fit into `bytes_max`. It has at least one event, and leaves at least one.
    fn take_fragment(&mut self, bytes_max: usize) -> Option<Vec<Event>> {
        if self.bytes <= bytes_max || self.events.len() < 2 {
            return None;
        }
        let (mut count, mut bytes) = (0, 0);
        for size in self.events.iter().map(Event::encoded_max) {
            if count > 0 && bytes + size > bytes_max {
                break;
            }
            (count, bytes) = (count + 1, bytes + size);
        }
        self.bytes -= bytes;
        let rest = self.events.split_off(count);
        Some(std::mem::replace(&mut self.events, rest))
    }
}

/// Tracks the size of a response being built, and decides where it ends.
struct Filling {
    count: usize,
    bytes: usize,
    /// Bytes after which the response ends, at the end of the current revision.
    bytes_max: usize,
    /// Revision of the last change.
    last: Option<i64>,
    /// Bytes after which a revision may be split into fragments, if the watcher accepts them.
    fragment_bytes: Option<usize>,
}

/// The point at which a response ends while changes remain.
#[derive(Clone, Copy)]
struct End {
    revision: i64,
    /// Whether more events of the same revision follow.
    fragment: bool,
}

impl Filling {
    fn new(bytes_max: usize, fragment_bytes: Option<usize>) -> Self {
        Filling { count: 0, bytes: 0, bytes_max, last: None, fragment_bytes }
    }

    /// Adds a change of `size` bytes, unless the response must end before it.
    fn add(&mut self, revision: i64, size: usize) -> Option<End> {
        let bytes = self.bytes + size;
        if let Some(last) = self.last {
            let is_next = revision != last;
            let fragment = !is_next && self.fragment_bytes.is_some_and(|most| bytes >= most);
            if is_next && bytes > self.bytes_max || fragment {
                return Some(End { revision: last, fragment });
            }
        }
        (self.bytes, self.last) = (bytes, Some(revision));
        self.count += 1;
        None
    }
}

impl WatchStream {
    /// Builds the next response from `changes`. A revision is split only if the watcher accepts fragments. Returns `None` if the call
    /// cancelled the watcher or started a prefetch instead.
    ///
    /// As in etcd, a previous pair is omitted if it was already compacted when the watch was created. If a later
    /// compaction has overtaken the watcher, the watcher is cancelled, because clients take an event without a previous
    /// pair for a new key.
    pub(super) fn give(&mut self, mut changes: Changes) -> Result<Option<WatchAnswer>> {
        let _turn = self.pacer.as_ref().map(Pacer::follow_up);
        let (watch_id, manner, first) = (changes.watch_id, changes.manner, changes.told);
        let is_shared = !manner.prev_kv && changes.batch.encodings.are_wanted();
        let wants_all = changes.picks.len() == changes.batch.changes.len();
        let bytes_max = if is_shared && wants_all { SHARED_RESPONSE_BYTES } else { ANSWER_BYTES };
        let mut filling = Filling::new(bytes_max, manner.fragment.then_some(self.fragment_bytes()));
        let (mut own, mut bytes) = (Vec::new(), 0);
        let (mut end, mut deferred) = (None, VecDeque::new());
        let mut is_cold = false;
        for change in changes.to_tell() {
            let mut size = change.event_size();
            if manner.prev_kv
                && !manner.fragment
                && filling.bytes > PREVIOUS_BYTES_MAX
                && filling.last == Some(change.revision)
                && change.revision > manner.compacted
            {
                deferred.push_back(change.clone());
            } else if !is_shared {
                // If the change is deferred to the next response, its previous pair is read again then.
                let previous = match self.previous(change, manner) {
                    None => {
                        is_cold = true;
                        break;
                    }
                    Some(Err(Error::Compacted)) => {
                        self.end_compacted(watch_id);
                        return Ok(None);
                    }
                    Some(previous) => previous?,
                };
                size += previous.as_ref().map_or(0, encoded_pair_max);
                own.push(Event { prev_kv: previous, ..Event::of(change) });
            }
            end = filling.add(change.revision, size);
            if end.is_some() {
                own.truncate(filling.count - deferred.len());
                break;
            }
            bytes += change.size();
        }
        if is_cold {
            self.prefetch_previous(changes, filling.count);
            return Ok(None);
        }
        changes.told += filling.count;
        self.previous_prefetch.advance(filling.count);
        changes.bytes -= bytes;
        let (revision, fragment) =
            end.map_or((changes.batch.last, false), |end| (end.revision, end.fragment));
        let events = if is_shared {
            let places = if first == 0 && end.is_none() {
                std::mem::take(&mut changes.picks)
            } else {
                changes.picks[first..changes.told].to_vec()
            };
            Events::Shared(SharedEvents { batch: Arc::clone(&changes.batch), places, wants_all })
        } else {
            Events::Own(own)
        };
        if end.is_some() {
            self.hub.lock().streams.get_mut(&self.id).expect("an open stream").put_back(changes);
        }
        let rest = (deferred.front().map(|change| change.revision))
            .map(|revision| EventPieces::with_previous(Arc::clone(&self.hub.gateway), revision, deferred));
        Ok(Some(WatchAnswer { watch_id, revision, fragment, events, rest, ..WatchAnswer::default() }))
    }

    /// Takes one step toward the next response for a large revision. Unless the watcher accepts fragments, the revision
    /// is a single response, and events beyond the first chunk are read as it is sent.
    pub(super) async fn give_large(&mut self) -> Result<Option<WatchAnswer>> {
        let (piece_bytes, fragment_bytes) =
            (self.hub.sources.config.answers.piece_bytes(), self.fragment_bytes());
        let giving = self.giving_large.as_mut().expect("it was looked at");
        let (watch_id, revision) = (giving.watch_id, giving.pieces.revision());
        let answer = |events| WatchAnswer {
            watch_id,
            revision,
            events: Events::Own(events),
            ..WatchAnswer::default()
        };
        if giving.fragment
            && let Some(full) = giving.take_fragment(fragment_bytes)
        {
            return Ok(Some(WatchAnswer { fragment: true, ..answer(full) }));
        }
        let piece = match giving.pieces.step(piece_bytes).await {
            Err(Error::Compacted) => {
                self.giving_large = None;
                self.end_compacted(watch_id);
                return Ok(None);
            }
            piece => piece?,
        };
        let Some(events) = piece else {
            let events = self.giving_large.take().expect("it is there").events;
            return Ok((!events.is_empty()).then(|| answer(events)));
        };
        if events.is_empty() {
            return Ok(None);
        }
        Counters::add(&self.hub.sources.counters.events, events.len() as u64);
        let size = if giving.fragment { Event::encoded_max } else { Event::size };
        giving.bytes += events.iter().map(size).sum::<usize>();
        giving.events.extend(events);
        if giving.fragment || giving.bytes < piece_bytes {
            return Ok(None);
        }
        let GivingLarge { events, pieces, .. } = self.giving_large.take().expect("it is there");
        Ok(Some(WatchAnswer { rest: Some(pieces), ..answer(events) }))
    }

    /// Maximum encoded bytes of a fragment's events, unless it has only one.
    fn fragment_bytes(&self) -> usize {
        self.hub.sources.config.max_request_bytes.saturating_add(FRAGMENT_OVERHEAD - FRAGMENT_FIELDS_BYTES)
    }

    /// Cancels a watcher whose next events need compacted data.
    fn end_compacted(&self, watch_id: i64) {
        let lives = self.hub.lock().streams.get_mut(&self.id).expect("an open stream").forget(watch_id);
        if lives && self.hub.remove(self.id, watch_id) {
            // A queued progress notification would cover events that this watcher no longer receives, so the
            // cancellation goes first.
            let answer = self.hub.compacted(watch_id);
            self.hub.lock().streams.get_mut(&self.id).expect("an open stream").answer_first(answer);
        }
    }

    /// Reads the previous key-value pair of `change`, if the watcher wants it. Returns `None` if the read needs
    /// a prefetch.
    fn previous(&self, change: &KeyChange, manner: Manner) -> Option<Result<Option<KeyValue>>> {
        let sources = &self.hub.sources;
        if !wants_previous(change, manner) {
            return Some(Ok(None));
        }
        self.previous_prefetch.get(change).or_else(|| sources.disk.try_cached(|| before(sources, change)))
    }

    /// Returns `changes` to the front of the queue, and starts prefetching previous values at the change with index `missed`.
    fn prefetch_previous(&mut self, changes: Changes, missed: usize) {
        let mut inner = self.hub.lock();
        let state = inner.streams.get_mut(&self.id).expect("an open stream");
        state.put_back(changes);
        let queued = state.changes().flat_map(|changes| {
            changes.to_tell().map(|change| (change, wants_previous(change, changes.manner)))
        });
        self.previous_prefetch.start(&self.hub.sources, queued, missed);
    }
}

fn wants_previous(change: &KeyChange, manner: Manner) -> bool {
    manner.prev_kv && change.revision > manner.compacted && !change.is_creation()
}
