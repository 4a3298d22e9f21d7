//! Tracks the corrupt files that await repair, and defines the reasons for rebuilding a member's whole store.

use std::collections::BTreeMap;

use engine::check::Damage;
use engine::log::GroupId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::groups::Position;

/// Why a store must be rebuilt.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Replacement {
    /// The reason, for log and error messages.
    pub reason: String,
    /// The minimum log positions that the new raft snapshot must have applied.
    pub floor: Position,
    /// Whether the store has applied entries that its peers have not. Its files are then kept.
    pub has_diverged: bool,
    /// Whether the member has already copied the raft snapshot while it was running.
    pub has_image: bool,
}

impl Replacement {
    pub fn corrupt(reason: &impl ToString) -> Self {
        Replacement { reason: reason.to_string(), ..Replacement::default() }
    }

    /// A rebuild request for a store that needs the committed entry `id` of `group`, which its peers have
    /// purged.
    pub fn behind(group: GroupId, id: (u64, u64)) -> Self {
        let reason = format!("peers have purged entry {} of group {group}, which this member needs", id.1);
        Replacement { reason, floor: [(group, id)].into(), ..Replacement::default() }
    }

    /// A rebuild request for a diverged store: it has applied the entry `applied`, which a later leader of
    /// `group` lacks.
    pub fn contradicted(group: GroupId, applied: (u64, u64)) -> Self {
        let reason = format!(
            "the leader of group {group} lacks entry {} of term {}, which this member has applied; the cluster may have lost acknowledged writes",
            applied.1, applied.0
        );
        Replacement {
            reason,
            floor: [(group, (applied.0 + 1, 0))].into(),
            has_diverged: true,
            has_image: false,
        }
    }

    /// Whether the store is intact, and only lacks entries that its peers have purged.
    pub fn is_behind(&self) -> bool {
        !self.floor.is_empty() && !self.has_diverged
    }

    /// Logs the reason, if it is a divergence.
    pub fn log_divergence(&self) {
        if self.has_diverged {
            tracing::error!(reason = self.reason, "member has diverged from its cluster, and stops serving");
        }
    }

    pub fn hash_differs() -> Self {
        Replacement { has_diverged: true, ..Replacement::corrupt(&"local data differs from the majority") }
    }
}

/// The corrupt files that await repair.
#[derive(Debug, Default)]
pub struct CorruptFiles {
    /// The first corruption reported for each file, by file name.
    files: Mutex<BTreeMap<String, Damage>>,
    added: Notify,
    /// The compaction revision at the last call of [`CorruptFiles::mark_dispensable`] for each file.
    marked_at: Mutex<BTreeMap<String, i64>>,
    dispensable: Notify,
}

impl CorruptFiles {
    /// Records and logs a corrupt file, unless it was already reported.
    pub fn report(&self, damage: &Damage) {
        self.files.lock().entry(damage.file.clone()).or_insert_with(|| {
            let found = if damage.is_io_error() { "unreadable data" } else { "data corruption" };
            tracing::error!(%damage, "detected {found}");
            self.added.notify_one();
            damage.clone()
        });
    }

    pub fn remove(&self, file: &str) {
        self.files.lock().remove(file);
        self.marked_at.lock().remove(file);
    }

    /// Reports that no readable version is corrupt in `file`, so that a defragmentation can free the file.
    /// Only a compaction makes another attempt worthwhile, so this signals once per compaction revision
    /// `compacted`.
    pub fn mark_dispensable(&self, file: &str, compacted: i64) {
        if self.marked_at.lock().insert(file.to_owned(), compacted) != Some(compacted) {
            self.dispensable.notify_one();
        }
    }

    /// Waits until [`CorruptFiles::mark_dispensable`] signals. Only one task may wait.
    pub async fn until_dispensable(&self) {
        self.dispensable.notified().await;
    }

    pub fn list(&self) -> Vec<Damage> {
        self.files.lock().values().cloned().collect()
    }

    pub fn is_empty(&self) -> bool {
        self.files.lock().is_empty()
    }

    /// Waits until a corrupt file is added. Only one task may wait.
    pub async fn until_added(&self) {
        self.added.notified().await;
    }
}
