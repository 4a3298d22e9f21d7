//! Keeps the applied state from before the large deletion in progress, on which a peer can base its new store.
//!
//! No store can begin amid a deletion's parts, since only memory holds those until the end. Nor can the peer wait
//! for the end, which may need its vote.
//!
//! The earlier state stays usable throughout. No flush starts between the parts, so the log after it is not purged.
//! Compactions wait for the deletion, so the keys as of its compaction revision remain.

use bytes::Bytes;
use engine::batch::{Decoder, Item};
use parking_lot::Mutex;

use super::types::StoredState;
use crate::state::Note;

/// The state before the first part of the deletion in progress. It changes only under the applied state's lock.
#[derive(Default)]
pub struct DeletionStart(Mutex<Option<StoredState>>);

impl DeletionStart {
    /// `None` while no deletion is in progress.
    pub fn state(&self) -> Option<StoredState> {
        self.0.lock().clone()
    }

    pub(super) fn set(&self, state: Option<StoredState>) {
        *self.0.lock() = state;
    }
}

/// Whether a batch is a part of a large deletion, which consists of its note and its changes.
pub(super) fn is_part(body: &Bytes) -> bool {
    let Ok(mut batch) = Decoder::new(body.clone()) else { return false };
    batch.items_left() == 2
        && matches!(
            batch.next_stored(&mut Vec::new()),
            Ok(Some(Item::Note(note))) if matches!(Note::decode(&note), Ok(Note::Part))
        )
}
