//! Takes a backup from the data directories of stopped members. As with `--clean`, the data is written to a
//! temporary store, whose files are saved. The backup is marked so that a restore bumps the revision.
//!
//! INVARIANT: the directories are opened read-only, under a shared lock that prevents a member from starting
//! on them. Writes that result from replaying their logs stay in memory.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use engine::disk::{DirDisk, Disk, ShadowDisk};
use raft::{Recovered, Survivors};

use super::catalogue::Catalogue;
use super::entry::{Backup, OfflineMode};
use super::meter::Progress;
use super::save::next_backup;
use super::{BackupError, Result, SaveOptions, Saved, clean};
use crate::data_dir::{IMPORTED_STORE, has_member};

/// The data directories of stopped members, one of each replica set.
pub struct DataDirs {
    survivors: Survivors,
    locks: Vec<DirDisk>,
}

impl DataDirs {
    /// Locks the data directories and replays their logs, for a backup to `destination`.
    ///
    /// # Errors
    /// [`BackupError::Folder`] if one is in use, incomplete or corrupt, or contains `destination`; or if they
    /// do not belong together.
    pub fn open(paths: &[PathBuf], destination: &Path) -> Result<DataDirs> {
        let (mut locks, mut disks) = (Vec::new(), Vec::new());
        for path in paths {
            let name = path.display().to_string();
            let (lock, disk) = shadow(path, destination)
                .map_err(|reason| BackupError::Folder(format!("cannot back up {name}: {reason}")))?;
            locks.push(lock);
            disks.push((name, Arc::new(disk) as Arc<dyn Disk>));
        }
        let options = crate::recover::offline_options(&engine::Options::default());
        let survivors = Survivors::open(disks, &options).map_err(clean::unusable)?;
        Ok(DataDirs { survivors, locks })
    }

    /// Adds a backup of the data directories to `catalogue`. Also returns a report of what was recovered and
    /// what is missing.
    ///
    /// # Errors
    /// [`BackupError`]; existing backups are kept.
    pub async fn save(
        self,
        mode: OfflineMode,
        catalogue: &mut Catalogue,
        how: &SaveOptions,
        told: &mut dyn FnMut(Progress),
    ) -> Result<(Saved, Recovered)> {
        let DataDirs { survivors, locks: _locks } = self;
        let encrypts = how.recipients.is_some();
        let backup = next_backup(catalogue, survivors.cluster_id(), how.now_ms(), encrypts)?;
        let mut backup =
            Backup { clean: true, offline: Some(mode), ..backup }.with_format(Vec::new(), encrypts);
        catalogue.tidy()?;
        let fill = move |target| {
            let recovered = match mode {
                OfflineMode::Consistent => survivors.write_consistent(target),
                OfflineMode::NewestKeys => survivors.write_newest(target),
            };
            recovered.map(|recovered| (recovered.oldest..=recovered.revision, recovered))
        };
        let (copied_bytes, recovered) = clean::write_with(fill, &mut backup, catalogue, how, told).await?;
        (backup.oldest, backup.revision) = (recovered.oldest, recovered.revision);
        (backup.changed_ms, backup.stores) = (recovered.wall_time_ms, recovered.stores.clone());
        (backup.forks, backup.imported) = (recovered.forks.clone(), recovered.was_imported);
        backup.predecessors = recovered.predecessors.iter().map(Into::into).collect();
        // If its files cannot be removed now, the next backup does that.
        how.admit(&mut backup, catalogue).inspect_err(|_| _ = catalogue.tidy())?;
        let backup = backup.concealed();
        catalogue.add(backup.clone())?;
        Ok((Saved { backup, copied_bytes }, recovered))
    }
}

/// Locks a data directory, and returns a view of it whose writes go to memory.
fn shadow(
    path: &Path,
    destination: &Path,
) -> std::result::Result<(DirDisk, ShadowDisk), Box<dyn std::error::Error>> {
    let path = path.canonicalize()?;
    let is_url = destination.to_string_lossy().contains("://");
    let existing = std::path::absolute(destination)?.ancestors().find_map(|above| above.canonicalize().ok());
    if !is_url && existing.is_some_and(|existing| existing.starts_with(&path)) {
        return Err("--to is inside it; specify a separate directory for backups".into());
    }
    let path = Some(path.join(IMPORTED_STORE)).filter(|imported| has_member(imported)).unwrap_or(path);
    let disk = DirDisk::open_read_only(&path)
        .map_err(|error| format!("{error}; --from-data-dir needs the directory of a stopped member"))?;
    let view = crate::data_dir::shadow::shadow(&disk)?;
    Ok((disk, view))
}
