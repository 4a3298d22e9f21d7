//! Gives access to the cached wire encoding of one watch event, so that it is encoded once for all watchers.
//! The server instead uses [`super::SharedEvents::encodings`], which encodes a whole response at once.

#![allow(deprecated, reason = "the module defines the deprecated type")]

use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use super::events::{Event, Events};
use crate::replica::Batch;

/// The cached encoding of one change, shared by all watchers that receive it. Returned by
/// [`Events::with_encodings`].
#[deprecated(note = "use `SharedEvents::encodings`")]
#[derive(Debug, Clone)]
pub struct SharedEncoding {
    batch: Arc<Batch>,
    place: usize,
}

impl SharedEncoding {
    /// Returns the cached encoding of the event, and calls `encode` if there is none yet. All callers must
    /// encode identically.
    pub fn get_or_init(&self, encode: impl FnOnce() -> Bytes) -> &Bytes {
        let Batch { changes, encodings, .. } = &*self.batch;
        let slots = encodings.by_handle.get_or_init(|| changes.iter().map(|_| OnceLock::new()).collect());
        slots[self.place].get_or_init(encode)
    }
}

impl Events {
    /// Each event, with its shared encoding if other watchers receive the same event.
    #[deprecated(note = "use `SharedEvents::encodings`")]
    pub fn with_encodings(&self) -> impl Iterator<Item = (Event, Option<SharedEncoding>)> + '_ {
        self.iter().enumerate().map(move |(number, event)| match self {
            Events::Own(_) => (event, None),
            Events::Shared(shared) => {
                let place = shared.places[number] as usize;
                (event, Some(SharedEncoding { batch: Arc::clone(&shared.batch), place }))
            }
        })
    }
}
