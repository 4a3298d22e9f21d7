//! What the watches of a member read from.

use std::sync::Arc;

use engine::Engine;

use crate::local::StoreConfig;
use crate::replica::{AppliedState, Tail};
use crate::types::Counters;

/// See the module's text.
pub(crate) struct Sources {
    /// Previous values, and the log with older changes.
    pub(crate) engine: Arc<Engine>,
    /// The compaction revision, and where a revision lies in the log.
    pub(crate) applied: Arc<AppliedState>,
    /// Recent changes.
    pub(crate) tail: Arc<Tail>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) config: Arc<StoreConfig>,
}
