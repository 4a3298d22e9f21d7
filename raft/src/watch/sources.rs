//! What the watches of a member read from.

use std::sync::Arc;

use engine::{Engine, Space};

use super::lag::Hubs;
use super::merged::SourceState;
use crate::admission::Pressure;
use crate::eval::{EngineView, View};
use crate::local::StoreConfig;
use crate::replica::{AppliedState, DiskReads, Tail};
use crate::state::{KeyChange, Previous};
use crate::types::request::KeyValue;
use crate::types::{Counters, Error, Result};

/// See the module's text.
pub(crate) struct Sources {
    /// Previous values, and the log with older changes.
    pub(crate) engine: Arc<Engine>,
    /// The compaction revision, and where a revision lies in the log.
    pub(crate) applied: Arc<AppliedState>,
    /// Recent changes.
    pub(crate) tail: Arc<Tail>,
    pub(crate) disk: DiskReads,
    /// Is notified of live watchers that fall behind.
    pub(crate) pressure: Arc<Pressure>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) config: Arc<StoreConfig>,
    /// The changes of other replica sets.
    pub(crate) merged: SourceState,
    /// All hubs that read from these.
    pub(crate) hubs: Hubs,
}

/// The pair as it was before a change.
///
/// # Errors
/// [`crate::Error::Compacted`], [`crate::Error::Storage`].
pub(super) fn before(sources: &Sources, change: &KeyChange) -> Result<Option<KeyValue>> {
    match change.previous.as_deref() {
        Some(Previous::Pair(pair)) => return Ok(pair.clone()),
        Some(Previous::Compacted) => return Err(Error::Compacted),
        None => {}
    }
    let view = EngineView::latest(&sources.engine);
    match sources.engine.get(Space::Kv, &change.key, change.revision - 1) {
        Ok(None) => Ok(None),
        Ok(Some(meta)) => view.pair(&meta.into()).map(Some),
        Err(error) => Err(error.into()),
    }
}
