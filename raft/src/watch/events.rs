//! Defines the events in a watch response.
//!
//! Most events go to many watchers unchanged. A response then refers to them by their positions in a batch
//! that all shards share, which also caches each event's wire encoding. So no event is reference-counted,
//! copied or encoded again for each watcher.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use crate::replica::Batch;
use crate::state::{CHANGE_OVERHEAD, KeyChange};
use crate::types::request::KeyValue;

/// Upper bound of the protobuf bytes that a `KeyValue` adds to its key and value: three lengths and four
/// numbers, each with its tag.
const PAIR_OVERHEAD: usize = 3 * 6 + 4 * 11;
/// Upper bound of the protobuf bytes that an event adds to its key-value pairs: a length and the type, each
/// with its tag.
const EVENT_OVERHEAD: usize = 6 + 2;

/// Upper bound of the encoded size of a pair, bytes.
pub(super) fn encoded_pair_max(pair: &KeyValue) -> usize {
    pair.key.len() + pair.value.len() + PAIR_OVERHEAD
}

// `KeyChange::event_size` is used as an upper bound of the encoded size of an event without a previous pair.
const _: () = assert!(PAIR_OVERHEAD + EVENT_OVERHEAD <= CHANGE_OVERHEAD);

/// A change of a key.
#[derive(Debug, Clone)]
pub struct Event {
    /// Whether the key was deleted.
    pub delete: bool,
    /// The key-value pair; for a deletion, only the key and its revision.
    pub kv: KeyValue,
    /// The previous key-value pair, if requested and not compacted.
    pub prev_kv: Option<KeyValue>,
}

impl Event {
    /// Bytes of the event's keys and values.
    pub(super) fn size(&self) -> usize {
        let size = |pair: &KeyValue| pair.key.len() + pair.value.len();
        size(&self.kv) + self.prev_kv.as_ref().map_or(0, size)
    }

    /// Upper bound of the event's encoded size within a response, bytes.
    pub(super) fn encoded_max(&self) -> usize {
        EVENT_OVERHEAD + encoded_pair_max(&self.kv) + self.prev_kv.as_ref().map_or(0, encoded_pair_max)
    }

    pub(super) fn of(change: &KeyChange) -> Event {
        let mut kv =
            KeyValue { key: change.key.clone(), mod_revision: change.revision, ..KeyValue::default() };
        if let Some(put) = &change.put {
            kv.create_revision = put.create;
            kv.version = put.version;
            kv.lease = put.lease;
            kv.value = put.value.clone();
        }
        Event { delete: change.put.is_none(), kv, prev_kv: None }
    }
}

/// The events of a watch response, in revision order.
#[derive(Debug, Clone)]
pub enum Events {
    /// Events for this watcher only.
    Own(Vec<Event>),
    /// Events that other watchers receive too.
    Shared(SharedEvents),
}

impl Default for Events {
    fn default() -> Self {
        Events::Own(Vec::new())
    }
}

impl Events {
    /// The number of events.
    pub fn len(&self) -> usize {
        match self {
            Events::Own(events) => events.len(),
            Events::Shared(shared) => shared.places.len(),
        }
    }

    /// Whether there are no events.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Iterates over the events.
    pub fn iter(&self) -> impl Iterator<Item = Event> + '_ {
        let (own, shared) = match self {
            Events::Own(events) => (Some(events), None),
            Events::Shared(shared) => (None, Some(shared)),
        };
        let shared = shared.into_iter().flat_map(|shared| shared.changes().map(Event::of));
        own.into_iter().flatten().cloned().chain(shared)
    }
}

/// Events given by their positions in a shared batch of changes.
#[derive(Debug, Clone)]
pub struct SharedEvents {
    pub(super) batch: Arc<Batch>,
    pub(super) places: Vec<u32>,
    /// Whether the watcher receives all changes of the batch. `places` are then consecutive, and the same for
    /// most such watchers.
    pub(super) wants_all: bool,
}

impl SharedEvents {
    fn changes(&self) -> impl Iterator<Item = &KeyChange> {
        self.places.iter().map(|place| &self.batch.changes[*place as usize])
    }

    /// The encodings of all events, in order. `encode` appends the encoding of one event, and its result is
    /// cached for all watchers that receive that event. All callers must encode identically.
    pub fn encodings(&self, encode: impl Fn(Event, &mut Vec<u8>)) -> Vec<&Bytes> {
        let encoded = |changes: &[KeyChange]| {
            let mut bytes = Vec::with_capacity(changes.iter().map(KeyChange::event_size).sum());
            changes.iter().for_each(|change| encode(Event::of(change), &mut bytes));
            bytes.into()
        };
        let (changes, encodings) = (&self.batch.changes, &self.batch.encodings);
        if self.places.len() == changes.len() {
            return vec![encodings.all.get_or_init(|| encoded(changes))];
        }
        if self.wants_all
            && let Some(first) = self.places.first().map(|first| *first as usize)
        {
            let own = &changes[first..first + self.places.len()];
            let responses =
                encodings.responses.get_or_init(|| changes.iter().map(|_| OnceLock::new()).collect());
            let (count, bytes) = responses[first].get_or_init(|| (own.len(), encoded(own)));
            if *count == own.len() {
                return vec![bytes];
            }
        }
        let slots = encodings.slots(changes.len());
        let places = self.places.iter().map(|place| *place as usize);
        places.map(|place| slots[place].get_or_init(|| encoded(&changes[place..=place]))).collect()
    }
}
