//! A new member's data directory as the store was at some moment.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use raft::Archive;

use super::catalogue::Catalogue;
use super::entry::Backup;
use super::{BackupError, Result};
use crate::clock;
use crate::data_dir::{clear, finish_new, make_new as new_data_dir};
use crate::serve_error::ServeError;
use crate::settings::Settings;

/// Changes between two reports of how far it is.
const TOLD_EVERY: u64 = 10_000;

/// The moment that is wanted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum At {
    /// That of the newest backup.
    #[default]
    Newest,
    /// This revision, since the last restore.
    Revision(i64),
    /// What was the newest revision at this time, by the calendar of the member that led: milliseconds since 1970.
    Time(u64),
}

/// What was restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restored {
    /// The newest revision of the new store.
    pub revision: i64,
    /// Changes that it has.
    pub changes: u64,
    /// When the backup was made that it comes from.
    pub from: String,
}

/// Makes the data directory of `settings` from the backups in `folder`. `told` hears how many changes were written, now and then.
///
/// # Errors
/// [`BackupError`]. A directory that already has a store is rejected; of what was begun nothing is left.
pub fn restore(folder: &Path, at: At, settings: &Settings, told: &mut dyn FnMut(u64)) -> Result<Restored> {
    restore_bumped(folder, at, 0, settings, told)
}

/// As [`restore`]; then raises the revision by `bump` and compacts to it, unless `bump` is 0.
///
/// # Errors
/// As [`restore`].
pub fn restore_bumped(
    folder: &Path,
    at: At,
    bump: u64,
    settings: &Settings,
    told: &mut dyn FnMut(u64),
) -> Result<Restored> {
    let catalogue = Catalogue::open_read_only(folder)?;
    let (backup, archive, revision) = catalogue.find_moment(at, &scratch(&settings.data_dir))?;
    let from = backup.time();
    let origin = settings.bootstrap.clone().map_err(ServeError::Config)?;
    let identity = settings.new_identity(origin, clock::seed())?;
    let disk = Arc::new(new_data_dir(&settings.data_dir)?);
    let mut options = settings.engine.clone();
    options.log.seed = clock::seed();
    let mut changes = 0u64;
    let mut count = || {
        changes += 1;
        if changes.is_multiple_of(TOLD_EVERY) {
            told(changes);
        }
    };
    let target = (Arc::clone(&disk) as Arc<dyn engine::disk::Disk>, options, identity);
    let archive = archive.compressing(settings.dialer.compression());
    let restored = archive.restore_bumped(revision, bump, target, &mut count).and_then(|revision| {
        finish_new(&disk).map_err(|error| raft::Error::Storage(error.to_string()))?;
        Ok(revision)
    });
    match restored {
        Ok(revision) => Ok(Restored { revision, changes, from }),
        Err(error) => {
            // What is left is marked, and refused by name.
            _ = clear(&settings.data_dir);
            Err(BackupError::Interrupted(error))
        }
    }
}

/// Where a remote backup is downloaded to: `TMPDIR` if it is set, else the file system of the data directory, which is the one sized for it.
fn scratch(data_dir: &Path) -> PathBuf {
    let chosen = std::env::var_os("TMPDIR").filter(|path| !path.is_empty()).map(PathBuf::from);
    chosen.unwrap_or_else(|| {
        data_dir.ancestors().find(|path| path.is_dir()).unwrap_or(Path::new(".")).to_owned()
    })
}

impl Catalogue {
    /// A backup that has the moment, opened, and the revision that was the newest then. Remote files are downloaded to `scratch`.
    pub(super) fn find_moment(&self, at: At, scratch: &Path) -> Result<(&Backup, Archive, i64)> {
        let backups = self.backups();
        match at {
            At::Newest => {
                let newest = self.newest()?;
                Ok((newest, self.fetch_archive(newest, scratch)?, newest.revision))
            }
            At::Revision(revision) => {
                let has = |backup: &&Backup| (backup.oldest..=backup.revision).contains(&revision);
                let (abandoned, present) = backups.split_at(self.abandoned());
                if let Some(backup) = present.iter().rfind(has) {
                    return Ok((backup, self.fetch_archive(backup, scratch)?, revision));
                }
                if abandoned.iter().any(|backup| has(&backup)) {
                    return Err(BackupError::NotThere(format!(
                        "revision {revision} exists only in backups taken before a restore, and its \
                         number may have been reused since; specify a time instead"
                    )));
                }
                Err(self.no_moment("revision"))
            }
            At::Time(time_ms) => {
                // The first with a later change has all that was there by then. So has the newest one until it was made.
                let later = backups.iter().find(|backup| backup.changed_ms > time_ms);
                let backup = later.or(backups.last().filter(|newest| newest.made_ms >= time_ms));
                let backup = backup.ok_or_else(|| self.no_moment("time"))?;
                let archive = self.fetch_archive(backup, scratch)?;
                let failed = |error: raft::Error| BackupError::NotThere(error.to_string());
                let revision = archive.revision_at(time_ms).map_err(failed)?;
                Ok((backup, archive, revision.ok_or_else(|| self.no_moment("time"))?))
            }
        }
    }

    fn no_moment(&self, what: &str) -> BackupError {
        if self.backups().is_empty() {
            return BackupError::NotThere("no backup found".to_owned());
        }
        let each = self.backups().iter().map(|backup| {
            format!("\n  created {}: revisions {} to {}", backup.time(), backup.oldest, backup.revision)
        });
        BackupError::NotThere(format!(
            "no backup covers that {what}; each covers the range from its last compaction to its \
             creation:{}",
            each.collect::<String>()
        ))
    }
}
