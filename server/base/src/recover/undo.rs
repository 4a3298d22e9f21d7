//! Undoes the last recovery of a data directory: the store from before it becomes the member's again.
//!
//! INVARIANT: nothing is deleted. The recovered store moves to a subdirectory, which is a data directory.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use engine::disk::{DirDisk, Disk};
use raft::{Identity, StoppedMember, Survivors};

use super::{Report, offline_options};
use crate::data_dir::shadow::shadow;
use crate::data_dir::{has_member, swap};
use crate::errors::ServeError;
use crate::import::store_dir;
use crate::settings::Settings;

/// A recovery that was undone.
#[derive(Debug, Clone)]
pub struct Undone {
    /// The directory that has the recovered store now.
    pub recovered_store: PathBuf,
}

/// Undoes the last recovery of the stopped member in `data_dir`, or finishes an interrupted undo. Blocks on the
/// disk.
///
/// # Errors
/// [`ServeError::Config`] if the old store is gone, if the last recovery is already undone or, unless `is_forced`, if the recovered cluster has been
/// changed; others from the disk.
pub async fn undo(data_dir: &Path, settings: &Settings, is_forced: bool) -> Result<Undone, ServeError> {
    let path = store_dir(data_dir);
    let rejected = |reason: &str| {
        ServeError::Config(format!(
            "cannot undo the recovery of {}, which is unchanged: {reason}",
            path.display()
        ))
    };
    if !has_member(&path) {
        return Err(rejected("it has no file IDENTITY; specify the --data-dir of a Keelson member"));
    }
    let in_use = |error: engine::Error| rejected(&format!("{error}; the member must be stopped"));
    let disk = DirDisk::open(&path).map_err(in_use)?;
    let was_interrupted = swap::is_undoing(&path, &disk)?;
    swap::settle(&path, &disk)?;
    if was_interrupted {
        return Ok(Undone { recovered_store: swap::last_undone(&path) });
    }
    let kept = swap::last_kept(&path);
    if !has_member(&kept) {
        return Err(rejected(
            "it has no store in a subdirectory before-recovery-N. It was not recovered, the recovery is already undone, or that \
             subdirectory was moved or deleted",
        ));
    }
    let undone = swap::last_undone(&path);
    if has_member(&undone) {
        let cluster_id = Identity::load(&disk)?.map_or(0, |it| it.origin.cluster_id);
        if raft::was_recovered_from(&DirDisk::open_unlocked(&undone).map_err(ServeError::Open)?, cluster_id)?
        {
            return Err(rejected(&format!(
                "its last recovery is already undone. To go back one more, to the store in {}, first move {} out of the data \
                 directory",
                kept.display(),
                undone.display()
            )));
        }
    }
    let old = DirDisk::open_read_only(&kept).map_err(in_use)?;
    if !is_forced {
        let reason = match changes((&disk, &path), (&old, &kept), settings).await {
            Ok(changes) if changes.is_empty() => None,
            Ok(changes) => Some(format!("since the recovery, {}", changes.join(", and "))),
            Err(error) => Some(format!("it is unknown what has changed since the recovery ({error})")),
        };
        if let Some(reason) = reason {
            return Err(rejected(&format!(
                "{reason}. The old store lacks those changes. To go back anyway, stop all members of the recovered cluster, and pass \
                 --force; its store is kept"
            )));
        }
    }
    let committed = swap::commit_undo(&path);
    let settled = swap::settle(&path, &disk);
    committed.and(settled).map(|()| Undone { recovered_store: swap::last_undone(&path) })
}

/// The changes that the recovered store `new` has, and the store `old` lacks.
async fn changes(
    new: (&dyn Disk, &Path),
    old: (&dyn Disk, &Path),
    settings: &Settings,
) -> Result<Vec<String>, Box<dyn Error>> {
    let view = |disk: &dyn Disk| shadow(disk).map(|view| Arc::new(view) as Arc<dyn Disk>);
    let member_id = |disk: &dyn Disk| Identity::load(disk).map(|it| it.map(|it| it.origin.member_id));
    if member_id(new.0)? != member_id(old.0)? {
        return Ok(vec!["the directory was given to another member".to_owned()]);
    }
    let current = view(new.0)?;
    if StoppedMember::read(&current).await?.is_some_and(|member| member.is_freshly_recovered()) {
        return Ok(Vec::new());
    }
    let report: Report = swap::last_report(new.1).ok_or("the old store's file RECOVERY is unreadable")?;
    let open = |view, path: &Path| {
        Survivors::open(vec![(path.display().to_string(), view)], &offline_options(&settings.engine))
    };
    let (now, before) = (open(current, new.1)?, view(old.0)?);
    Ok(now.changes_since_recovery(&open(before, old.1)?, report.revision))
}
