//! Reads data directories of format 1, which release c6e6d92 wrote, and converts them to the current format.
//!
//! READING ORDER
//! 1. `fields` decodes integers and strings. `manifest`, `segment`, `log` and `table` parse the engine's
//!    files. `state` decodes the replicated state and its log entries.
//! 2. `reader` combines them, and returns the old store's changes in revision order.
//! 3. `staging` keeps the new store's files beside the old ones, and switches to them.
//! 4. `convert` runs the import, the verification and the switch.
//!
//! Format 1 always has one member and one raft group, and no users. docs/reference/file-format.md describes
//! it.
//!
//! INVARIANTS
//! * The old files are not modified until the new store is durable and verified.
//! * Corruption is reported with file and offset, and stops the conversion. A torn tail, which was never
//!   acknowledged, is left out.
//! * After a crash at any step, the next [`convert()`] ends with the same data.

mod convert;
mod fields;
mod log;
mod manifest;
mod reader;
mod segment;
mod staging;
mod state;
mod table;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use engine::disk::Disk;
use serde::Serialize;
use serde_json::Value;

pub use convert::{Outcome, convert};

use crate::local::{identity, sealed_json};

/// The conversion stage of a format 1 directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The old store is complete, and release c6e6d92 can still open it.
    Unconverted,
    /// The new store is verified, but the switch from the old store to the new one was interrupted.
    Switching,
}

/// The conversion stage of a directory; `None` if [`convert()`] has nothing to do. Also `None` if `IDENTITY`
/// is unreadable, which opening the store reports.
#[must_use]
pub fn stage(disk: &dyn Disk) -> Option<Stage> {
    let identity = sealed_json::load::<Value>(disk, identity::FILE).ok()??;
    let stage = if identity.get("staged").is_some() { Stage::Switching } else { Stage::Unconverted };
    (identity.get("format")? == 1).then_some(stage)
}

/// The contents of an unconverted directory, with the end of its log applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Summary {
    /// etcd's cluster id.
    #[serde(skip)]
    pub cluster_id: u64,
    /// etcd's member id.
    #[serde(skip)]
    pub member_id: u64,
    /// The newest revision.
    pub revision: i64,
    /// The compaction revision, 0 if there is none.
    pub compacted: i64,
    /// Number of keys at the newest revision.
    pub keys: i64,
    /// Number of key versions, including compacted versions that no merge has dropped yet.
    pub versions: u64,
    /// Number of leases.
    pub leases: usize,
    /// Number of active alarms.
    pub alarms: usize,
    /// Number of live log segments.
    pub segments: usize,
    /// Number of index tables.
    pub tables: usize,
}

/// Reads and verifies everything that a conversion of a [`Stage::Unconverted`] directory would read. Changes
/// nothing.
///
/// # Errors
/// [`engine::Error::Corrupt`] for the first corruption; [`engine::Error::Io`].
pub fn check(disk: &Arc<dyn Disk>) -> engine::Result<Summary> {
    let reader = reader::Reader::open(&**disk)?;
    let (mut keys, mut versions) = (0, 0);
    reader.changes(reader::SORT_BYTES, |_, weight| -> engine::Result<()> {
        keys += weight;
        versions += 1;
        Ok(())
    })?;
    let state = &reader.state;
    Ok(Summary {
        cluster_id: reader.ids.cluster_id,
        member_id: reader.ids.member_id,
        revision: state.revision,
        compacted: state.compacted.max(0),
        keys,
        versions,
        leases: state.leases.len(),
        alarms: state.alarms.len(),
        segments: reader.log.segment_count(),
        tables: reader.tables.len(),
    })
}
