//! Restores a new member's data directory from backups, at a chosen revision or time.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use raft::{Archive, Bump, FinishOptions, Past};

use super::catalogue::Catalogue;
use super::entry::{Backup, timestamp};
use super::{BackupError, Result};
use crate::data_dir::{clear, finish_new, make_new as new_data_dir};
use crate::errors::ServeError;
use crate::settings::Settings;
use crate::util::clock;

/// Number of restored changes between two progress reports.
const TOLD_EVERY: u64 = 10_000;

/// A restore point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum At {
    /// The end of the backup with the newest data.
    #[default]
    Newest,
    /// This revision of the current history, or of [one backup](Catalogue::with_backup).
    Revision(i64),
    /// The revision that was current at this time, by the leader's clock, in Unix milliseconds.
    Time(u64),
}

/// The result of a restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restored {
    /// The revision of the new store, before a bump by its first leader.
    pub revision: i64,
    /// The number of changes that were written.
    pub(crate) changes: u64,
    /// The time of the backup that was restored.
    pub(crate) from: String,
    /// The value of `--at` that gives the other members of a cluster the same data.
    pub point: String,
}

/// Creates the data directory of `settings` from the backups in `catalogue`. [`Bump::AtStart`] exceeds the
/// revisions of all of them. `told` periodically receives the number of changes written.
///
/// # Errors
/// [`BackupError`]. A directory that already has a store is rejected. Partial output is removed.
pub fn restore(
    catalogue: &Catalogue,
    at: At,
    mut bump: Bump,
    settings: &Settings,
    told: &mut dyn FnMut(u64),
) -> Result<Restored> {
    let scratch = scratch(&settings.data_dir);
    let (mut backup, mut archive, revision) = catalogue.find_moment(at, true, &scratch)?;
    // Members form a cluster only from the same backup. So a time takes the one that its revision does, if
    // that is as good.
    let by_revision = catalogue.find_revision(revision);
    if let (At::Time(_), Some(other)) = (at, by_revision)
        && other != backup
        && let Ok(opened) = catalogue.fetch_until(other, (revision, true), &scratch)
        && opened.agrees_with(&archive, revision) == Ok(true)
    {
        (backup, archive) = (other, opened);
    }
    let point =
        if by_revision == Some(backup) { revision.to_string() } else { backup.restore_point(revision) };
    if let Bump::AtStart(other) = &mut bump {
        let highest = catalogue.backups().iter().max_by_key(|it| it.revision);
        *other =
            highest.map(|it| Past { highest: it.revision, last_write_ms: it.changed_ms, recovery: None });
    }
    let finish = FinishOptions { source_cluster_id: backup.cluster_id, ..settings.finish_options(bump) };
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
    let archive = archive.compressing(settings.compression.clone()).with_set_quota(settings.quota_bytes);
    let restored = archive.restore(revision, finish, target, &mut count).and_then(|revision| {
        finish_new(&disk).map_err(|error| raft::Error::Storage(error.to_string()))?;
        Ok(revision)
    });
    match restored {
        Ok(revision) => Ok(Restored { revision, changes, from, point }),
        Err(error) => {
            // If this fails, the directory stays marked as unfinished, and is rejected as such.
            _ = clear(&settings.data_dir);
            Err(BackupError::Interrupted(match error {
                raft::Error::NoSpace => raft::Error::Storage(format!(
                    "no space left on the disk of {}",
                    settings.data_dir.display()
                )),
                error => error,
            }))
        }
    }
}

/// The directory that a remote backup is downloaded to: `TMPDIR` if it is set, or else on the data
/// directory's file system, which is sized for the data.
fn scratch(data_dir: &Path) -> PathBuf {
    let chosen = std::env::var_os("TMPDIR").filter(|path| !path.is_empty()).map(PathBuf::from);
    chosen.unwrap_or_else(|| {
        data_dir.ancestors().find(|path| path.is_dir()).unwrap_or(Path::new(".")).to_owned()
    })
}

impl Catalogue {
    /// Makes [`At::Revision`] refer to the backup of this time, whichever history that belongs to.
    #[must_use]
    pub fn with_backup(mut self, made_ms: u64) -> Catalogue {
        self.chosen_ms = Some(made_ms);
        self
    }

    /// Opens a backup that covers the restore point `at`, and resolves `at` to a revision. Remote files are
    /// downloaded to `scratch`. If `compacts`, increments leave no more history than the cluster had then.
    pub(super) fn find_moment(
        &self,
        at: At,
        compacts: bool,
        scratch: &Path,
    ) -> Result<(&Backup, Archive, i64)> {
        let (backup, revision) = match at {
            At::Newest => self.newest().map(|newest| (newest, newest.revision))?,
            At::Revision(revision) => (self.backup_with(revision)?, revision),
            At::Time(time_ms) => match self.find_time(time_ms, scratch)? {
                (backup, _, revision) if compacts && backup.has_increments() => (backup, revision),
                found => return Ok(found),
            },
        };
        Ok((backup, self.fetch_until(backup, (revision, compacts), scratch)?, revision))
    }

    fn backup_with(&self, revision: i64) -> Result<&Backup> {
        let mut all =
            self.backups().iter().filter(|backup| (backup.oldest..=backup.revision).contains(&revision));
        if let Some(made_ms) = self.chosen_ms {
            return all
                .find(|backup| backup.made_ms == made_ms)
                .ok_or_else(|| self.no_moment("revision and was created at that time"));
        }
        self.find_revision(revision).ok_or_else(|| match all.max_by_key(|backup| !backup.lacked_quorum()) {
            None => self.no_moment("revision"),
            Some(abandoned) => BackupError::NotThere(format!(
                "revision {revision} exists only in backups taken before a restore or a forced new cluster, or before a recovery, \
                 and its number may have been reused since; specify a time instead, or --at {}",
                abandoned.restore_point(revision)
            )),
        })
    }

    /// Selects the backup from which to restore `revision` of the current history: among the backups that
    /// contain it, the first that also has a later revision, or else the last.
    fn find_revision(&self, revision: i64) -> Option<&Backup> {
        let mut all = self.lineage();
        all.retain(|it| (it.backup.oldest..=it.backup.revision.min(it.shared_revision)).contains(&revision));
        let last = all.iter().max_by_key(|it| !it.standing.is_stale)?.backup;
        // Only members that confirm a backup also record forks. After any other, the revision may have been
        // issued again.
        let confirmed = all.iter().rev().filter(|it| !it.standing.is_stale).map(|it| it.backup);
        let confirmed = confirmed.take_while(|backup| backup.confirmed.is_some());
        confirmed.filter(|backup| backup.revision > revision).last().or(Some(last))
    }

    pub(super) fn no_moment(&self, what: &str) -> BackupError {
        if self.backups().is_empty() {
            return BackupError::NotThere("no backup found".to_owned());
        }
        let lineage = self.lineage();
        let each = self.backups().iter().map(|backup| {
            let remark = match lineage.iter().find(|it| std::ptr::eq(it.backup, backup)) {
                None => format!(
                    " (stale or replaced: only --at {} restores it)",
                    backup.restore_point(backup.revision)
                ),
                Some(_) if backup.clean => " (clean: restore it by revision)".to_owned(),
                Some(it) if it.until_ms < backup.end_ms() => {
                    format!(" (a time selects it only up to the recovery at {})", timestamp(it.until_ms))
                }
                Some(_) => String::new(),
            };
            let followed =
                backup.tail.as_ref().map(|_| format!(", followed until {}", timestamp(backup.end_ms())));
            let followed = followed.unwrap_or_default();
            format!(
                "\n  created {}: revisions {} to {}{followed}{remark}",
                backup.time(),
                backup.oldest,
                backup.revision
            )
        });
        BackupError::NotThere(format!(
            "no backup covers that {what}; each covers the range from its last compaction to its creation, or as far as it \
             was followed. For the newest data, omit --at:{}",
            each.collect::<String>()
        ))
    }
}
