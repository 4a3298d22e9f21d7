//! The data sources that all watches of a member share, such as the engine, the applied state and the recent
//! changes. It also looks up the previous key-value pair of a change.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use engine::{Engine, Space, Value};

use super::lag::Hubs;
use super::merged::SourceState;
use super::previous::PreviousPairs;
use crate::admission::Gate;
use crate::eval::{EngineView, View};
use crate::local::StoreConfig;
use crate::replica::{AppliedState, DiskReads, Tail};
use crate::state::{KeyChange, Previous};
use crate::types::request::KeyValue;
use crate::types::{Counters, Error, Result};

/// The data sources that all watches of a member share.
pub(crate) struct Sources {
    /// The source of previous values, and of the log with older changes.
    pub(crate) engine: Arc<Engine>,
    /// The applied state, which supplies the compaction revision and the log position of each revision.
    pub(crate) applied: Arc<AppliedState>,
    /// The in-memory cache of recent changes.
    pub(crate) tail: Arc<Tail>,
    pub(crate) previous: PreviousPairs,
    pub(crate) disk: DiskReads,
    /// Admission control. It paces the reads for other members, and is notified of live watchers that fall
    /// behind.
    pub(crate) gate: Arc<Gate>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) config: Arc<StoreConfig>,
    /// The state for serving and fetching events across replica sets.
    pub(crate) merged: SourceState,
    /// The watch hubs of all shards, which read from these sources.
    pub(crate) hubs: Hubs,
}

/// The key-value pair before a change.
///
/// # Errors
/// [`crate::Error::Compacted`], [`crate::Error::Storage`].
pub(super) fn before(sources: &Sources, change: &KeyChange) -> Result<Option<KeyValue>> {
    match change.previous.as_deref() {
        Some(Previous::Pair(pair)) => return Ok(pair.clone()),
        Some(Previous::Compacted) => return Err(Error::Compacted),
        None => {}
    }
    if change.revision > sources.engine.compacted()
        && let Some(pair) = sources.previous.get(change.revision, &change.key)
    {
        return Ok(Some(pair));
    }
    let view = EngineView::latest(&sources.engine);
    let Some(meta) = sources.engine.get(Space::Kv, &change.key, change.revision - 1)? else {
        return Ok(None);
    };
    let is_compressed = matches!(&meta.value, Some(Value::Pointer(pointer)) if pointer.compression.is_some());
    let mut pair = view.pair(&meta.into())?;
    if !is_compressed {
        // Copied, since the value may be a slice of a frame or a block.
        pair.value = Bytes::copy_from_slice(&pair.value);
    }
    // An older change can only be needed again by another lagging watcher.
    if change.revision > sources.tail.after() || sources.counters.slow_watchers.load(Ordering::Relaxed) > 1 {
        sources.previous.insert(change.revision, pair.clone());
    }
    Ok(Some(pair))
}
