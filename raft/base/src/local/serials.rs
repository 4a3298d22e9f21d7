//! Numbers the checkpoints that backups copy with their compacted values zeroed, and keeps these SERIALS in the
//! file `BACKUP-SERIALS`.
//!
//! A later backup may share such a copy only if its member has compacted the same values. That holds for the
//! member that sent the copy, unless its directory was rolled back since, for example to a disk snapshot. A
//! rollback also takes back this file, and each process starts at a random serial. So a copy may be shared if the
//! member lists its serial. A lost serial only causes another copy, so the file is neither verified nor repaired.

use engine::disk::Disk;

use super::sealed_json;

pub(super) const FILE: &str = "BACKUP-SERIALS";
/// Maximum number of processes whose serials are kept.
const PROCESSES_MAX: usize = 1024;

/// Records the next serial of the process whose first one is `first`. Returns the first and the last serial of
/// each process, ending with this one.
pub(super) fn next(disk: &dyn Disk, first: u32) -> Vec<(u32, u32)> {
    let mut serials: Vec<(u32, u32)> =
        sealed_json::read_optional(disk, FILE).ok().flatten().unwrap_or_default();
    match serials.last_mut() {
        Some((start, last)) if *start == first => *last = last.saturating_add(1),
        _ => serials.push((first, first)),
    }
    serials.drain(..serials.len().saturating_sub(PROCESSES_MAX));
    if let Err(error) = sealed_json::store(disk, FILE, &serials) {
        tracing::warn!(%error, "failed to record a backup; later ones may copy its files again");
    }
    serials
}
