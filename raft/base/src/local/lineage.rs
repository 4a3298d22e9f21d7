//! Reads and writes the file `LINEAGE`, in which the survivor of a lost quorum records the cluster that it
//! has left, and a member that joins by itself records that its cluster has formed.
//!
//! Old members know only the survivor's member ID, so no other member needs the file. It is kept outside the
//! store because the survivor must reject them also before it has replayed its log, and while it rebuilds a
//! corrupt store.
//!
//! LAYOUT (see `sealed_json`): an object with the fields of [`Lineage`], all optional.

use std::collections::BTreeSet;

use engine::disk::Disk;
use serde::{Deserialize, Serialize};

use super::sealed_json;
use crate::types::Result;

pub(super) const FILE: &str = "LINEAGE";

/// The contents of the file `LINEAGE`. The default is that of a member without the file.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Lineage {
    /// Whether the member was created with `--force-new-cluster`, which had no effect then.
    pub had_force_flag: bool,
    /// Whether a forced start has begun, and may not have logged the removal of the other members yet.
    pub is_forcing: bool,
    /// The state's `fork_digest` after this member's last forced start.
    pub fork_digest: u64,
    /// The members that forced starts have left behind.
    pub abandoned: BTreeSet<u64>,
    /// The cluster IDs that this member had before `keelson recover`.
    pub former_clusters: BTreeSet<u64>,
    /// Whether the member has seen all listed members vote in its present cluster. Only for `--auto-join`.
    pub has_formed: bool,
}

impl Lineage {
    /// Loads the file. A corrupt one is reset: the store's log and its cluster ID also reject old members.
    pub fn load(disk: &dyn Disk) -> Result<Lineage> {
        match sealed_json::read_optional(disk, FILE) {
            Err(error) if error.is_corruption() => {
                tracing::error!(%error, "detected data corruption; taking the record of forced clusters from the log");
                Lineage::default().store(disk).map(|()| Lineage::default())
            }
            read => Ok(read?.unwrap_or_default()),
        }
    }

    pub fn store(&self, disk: &dyn Disk) -> Result<()> {
        Ok(sealed_json::write(disk, FILE, self).map_err(|error| engine::Error::io(FILE, &error))?)
    }
}

/// Records that the new member in `disk` has `--force-new-cluster` among its flags, so that a later start
/// does not take the flag for a request.
///
/// # Errors
/// [`crate::types::Error::Storage`].
pub fn record_force_flag(disk: &dyn Disk) -> Result<()> {
    let lineage = Lineage::load(disk)?;
    if lineage.had_force_flag || lineage.fork_digest != 0 {
        return Ok(());
    }
    Lineage { had_force_flag: true, ..lineage }.store(disk)
}

/// Whether recoveries have made the member in `disk` from a member of the cluster `cluster_id`. Writes nothing.
///
/// # Errors
/// [`crate::types::Error::Storage`].
pub fn was_recovered_from(disk: &dyn Disk, cluster_id: u64) -> Result<bool> {
    let lineage: Option<Lineage> = sealed_json::read_optional(disk, FILE)?;
    Ok(lineage.is_some_and(|it| it.former_clusters.contains(&cluster_id)))
}
