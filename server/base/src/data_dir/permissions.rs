//! Restricts an existing data directory, and the files that earlier versions left in it, to their owner.

use engine::disk::{DirDisk, PermissionWarning};

/// The files of a member's data directory other than the engine's. Small files are replaced through
/// `NAME.new`.
const MEMBER_FILES: [&str; 17] = [
    "BACKUP-SERIALS",
    "IDENTITY",
    "PEERS",
    "COMMITTED",
    "JOINING",
    "KEEPING",
    "KEPT",
    "LAST-BACKUP",
    "LINEAGE",
    super::REBUILD,
    "UNFINISHED",
    "MIGRATING",
    super::UNPACKING,
    super::ETCD_SOURCE,
    "fixtures",
    super::CHECKPOINT,
    super::etcd_guard::GUARD,
];

/// Makes a starting member's data directory accessible to its owner only. Logs a warning for each failure.
pub fn restrict_for_server(disk: DirDisk) -> DirDisk {
    for warning in restrict(&disk) {
        tracing::warn!(%warning, "data directory permissions are too open");
    }
    disk
}

/// Makes the data directory that a subcommand writes accessible to its owner only. Subcommands have no log,
/// so warnings go to stderr.
pub(super) fn restrict_for_command(disk: DirDisk) -> DirDisk {
    for warning in restrict(&disk) {
        eprintln!("keelson: warning: {warning}");
    }
    disk
}

fn restrict(disk: &DirDisk) -> Vec<PermissionWarning> {
    disk.restrict_permissions(&|name| {
        engine::is_store_file(name)
            || super::swap::is_kept(name)
            || MEMBER_FILES.contains(&name.strip_suffix(".new").unwrap_or(name))
    })
}
