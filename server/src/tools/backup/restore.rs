//! A new member's data directory as the store was at some moment.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use raft::{Archive, RevisionAt};

use super::catalogue::Catalogue;
use super::entry::{Backup, timestamp};
use super::{BackupError, Result};
use crate::data_dir::{clear, finish_new, make_new as new_data_dir};
use crate::errors::ServeError;
use crate::settings::Settings;
use crate::util::clock;

/// What a restore adds to the revision of an [offline](Backup::offline) backup by default.
pub const OFFLINE_BUMP: u64 = 1_000_000_000;
/// Changes between two reports of how far it is.
const TOLD_EVERY: u64 = 10_000;
/// A backup that was made this long before a time is not searched for it, whatever times its changes have.
const SKEW_MS: u64 = 60_000;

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

/// Makes the data directory of `settings` from the backups in `folder`. `told` hears how many changes were written, now and then. The
/// revision of an offline backup is bumped by [`OFFLINE_BUMP`].
///
/// # Errors
/// [`BackupError`]. A directory that already has a store is rejected; of what was begun nothing is left.
pub fn restore(folder: &Path, at: At, settings: &Settings, told: &mut dyn FnMut(u64)) -> Result<Restored> {
    restore_from(&Catalogue::open_read_only(folder)?, at, None, settings, told)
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
    restore_from(&Catalogue::open_read_only(folder)?, at, Some(bump), settings, told)
}

/// As [`restore_bumped`], from an open catalogue, which may have [identities](Catalogue::with_identities). Without a `bump`,
/// as [`restore`].
///
/// # Errors
/// As [`restore`].
pub fn restore_from(
    catalogue: &Catalogue,
    at: At,
    bump: Option<u64>,
    settings: &Settings,
    told: &mut dyn FnMut(u64),
) -> Result<Restored> {
    let (backup, archive, revision) = catalogue.find_moment(at, &scratch(&settings.data_dir))?;
    let bump = bump.unwrap_or(if backup.offline.is_some() { OFFLINE_BUMP } else { 0 });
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
    let archive = archive.compressing(settings.dialer.compression()).with_set_quota(settings.quota_bytes);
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
            At::Time(time_ms) => self.find_time(time_ms, scratch),
        }
    }

    fn find_time(&self, time_ms: u64, scratch: &Path) -> Result<(&Backup, Archive, i64)> {
        // A clean backup has no times.
        let backups: Vec<&Backup> = self.backups().iter().filter(|backup| !backup.clean).collect();
        for (at, &backup) in backups.iter().enumerate() {
            // Its own time may be from a clock that was ahead.
            let made_ms = backups[at..].iter().map(|later| later.made_ms).fold(u64::MAX, u64::min);
            // The first with a later change has all that was there by then. So has the newest one until it was made.
            let has_later = backup.changed_ms > time_ms && made_ms.saturating_add(SKEW_MS) >= time_ms;
            if !(has_later || at + 1 == backups.len() && made_ms >= time_ms) {
                continue;
            }
            let archive = self.fetch_archive(backup, scratch)?;
            let failed = |error: raft::Error| BackupError::NotThere(error.to_string());
            match archive.find_time(time_ms, made_ms).map_err(failed)? {
                RevisionAt::Exactly(revision) => return Ok((backup, archive, revision)),
                RevisionAt::Ambiguous { first, last, likely } => {
                    return Err(ambiguous(backup, first, last, &likely));
                }
                RevisionAt::TooLate => {}
                _ => break,
            }
        }
        Err(self.no_moment("time"))
    }

    fn no_moment(&self, what: &str) -> BackupError {
        if self.backups().is_empty() {
            return BackupError::NotThere("no backup found".to_owned());
        }
        let each = self.backups().iter().map(|backup| {
            let clean = if backup.clean { " (clean: restore it by revision)" } else { "" };
            format!(
                "\n  created {}: revisions {} to {}{clean}",
                backup.time(),
                backup.oldest,
                backup.revision
            )
        });
        BackupError::NotThere(format!(
            "no backup covers that {what}; each covers the range from its last compaction to its \
             creation:{}",
            each.collect::<String>()
        ))
    }
}

fn ambiguous(backup: &Backup, first: i64, last: i64, likely: &[(i64, u64)]) -> BackupError {
    let each = likely.iter().map(|(revision, time_ms)| {
        format!(
            "\n  revision {revision} was the newest when the leader's clock passed that time, coming from {}",
            timestamp(*time_ms)
        )
    });
    BackupError::NotThere(format!(
        "that time is ambiguous, because a clock was wrong or was set back; the candidates are revisions {first} to {last} in the \
         backup of {}: choose one with --at REVISION{}",
        backup.time(),
        each.collect::<String>()
    ))
}
