//! Defines a batch of recent changes whose values are decompressed on first use.
//!
//! The state machine thus leaves decompression to the readers of the tail, and a batch that no watch reads is
//! never decompressed. A batch holds the dictionaries that it needs, so it stays readable after a compaction.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use engine::Engine;
use engine::compression::StoredValue;
use tokio::sync::Notify;

use super::batch::Batch;
use crate::state::KeyChange;

/// A batch in the tail.
#[derive(Debug)]
pub struct LazyBatch {
    /// The changes, with empty values in place of those in `compressed`.
    outline: Arc<Batch>,
    /// The compressed values, each with the position of its change.
    compressed: Vec<(usize, StoredValue)>,
    /// The size of the changes in memory, once they are decompressed.
    pub bytes: usize,
    /// Holds `None` if a value is corrupt.
    decompressed: OnceLock<Option<Arc<Batch>>>,
    is_claimed: AtomicBool,
    finished: Notify,
}

impl LazyBatch {
    pub(super) fn new(outline: Batch, compressed: Vec<(usize, StoredValue)>) -> Self {
        let values = compressed.iter().map(|(_, value)| value.original_len());
        let bytes = outline.changes.iter().map(KeyChange::size).chain(values).sum();
        let (outline, is_claimed, finished) = (Arc::new(outline), AtomicBool::new(false), Notify::new());
        let decompressed =
            if compressed.is_empty() { Some(Arc::clone(&outline)).into() } else { OnceLock::new() };
        LazyBatch { outline, compressed, bytes, decompressed, is_claimed, finished }
    }

    /// The batch's keys and revisions. Values may be missing, so it must not reach a watcher.
    pub fn outline(&self) -> &Batch {
        &self.outline
    }

    /// The complete batch. Decompresses it, or blocks while another thread does. `None` if a value is
    /// corrupt: the engine reports that, and watches get the error when they read the log instead.
    pub fn decompressed(&self, engine: &Engine) -> Option<Arc<Batch>> {
        if let Some(batch) = self.decompressed.get() {
            return batch.clone();
        }
        let batch = self.decompressed.get_or_init(|| self.decompress(engine)).clone();
        self.finished.notify_waiters();
        batch
    }

    pub fn is_decompressed(&self) -> bool {
        self.decompressed.get().is_some()
    }

    /// Returns `true` to one caller at most, which is then expected to have the batch decompressed.
    pub fn claim(&self) -> bool {
        !self.is_decompressed() && !self.is_claimed.swap(true, Ordering::Relaxed)
    }

    /// Waits until another task has decompressed the batch.
    pub async fn until_decompressed(&self) {
        let finished = self.finished.notified();
        if !self.is_decompressed() {
            finished.await;
        }
    }

    fn decompress(&self, engine: &Engine) -> Option<Arc<Batch>> {
        let Batch { after, last, ref changes, .. } = *self.outline;
        let mut changes = changes.clone();
        for (position, stored) in &self.compressed {
            let mut value = Vec::with_capacity(stored.original_len());
            engine.append_value(stored, &mut value).ok()?;
            changes[*position].put.as_mut().expect("it has a compressed value").value = value.into();
        }
        Some(Arc::new(Batch { after, last, changes, ..Batch::default() }))
    }
}
