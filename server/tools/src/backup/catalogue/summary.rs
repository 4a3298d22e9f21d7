//! Tells the state of a location: how new its data is, which revisions it lacks, and whether a follower is
//! alive. It reads no backup's files.

use std::collections::HashMap;

use super::super::entry::Backup;
use super::super::names::is_increment;
use super::super::{BackupError, Result};
use super::Catalogue;

/// A follower gives a sign of life each minute. It counts as dead after this long without one, in milliseconds.
const SILENCE_MS_MAX: u64 = 90_000;

/// Revisions of one history that are in no backup, because a compaction passed them first.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Gap<'a> {
    /// The last backup before the gap.
    pub(crate) before: &'a Backup,
    /// The first backup after it.
    pub(crate) after: &'a Backup,
}

/// The last follower of a location.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FollowerState {
    /// The time of its last sign of life, in Unix milliseconds.
    pub(crate) seen_ms: u64,
    /// Whether it, or another process, has the location's lock.
    pub(crate) is_locked: bool,
    /// Whether the location is locked, and that sign is recent.
    pub(crate) is_alive: bool,
    /// Whether it is alive, and then had all of the cluster's log.
    pub(crate) is_current: bool,
}

impl Catalogue {
    /// The first backup that a revision or a time can select.
    pub(crate) fn oldest(&self) -> Option<&Backup> {
        self.lineage().first().map(|it| it.backup)
    }

    /// The gaps in the current history and its ancestors, oldest first.
    pub(crate) fn gaps(&self) -> Vec<Gap<'_>> {
        let (mut gaps, mut last) = (Vec::new(), HashMap::<usize, &Backup>::new());
        for it in self.lineage().into_iter().filter(|it| !it.standing.is_stale) {
            let before = last.insert(it.standing.history, it.backup);
            let before = before.filter(|before| it.backup.oldest > before.revision.saturating_add(1));
            gaps.extend(before.map(|before| Gap { before, after: it.backup }));
        }
        gaps
    }

    /// The size of all backups and increments, with each shared file counted once.
    pub(crate) fn stored_bytes(&self) -> Result<u64> {
        let files = self.copies().into_values().map(|(file, _)| file.bytes);
        Ok(files.fold(self.increments_bytes()?, u64::saturating_add))
    }

    pub(super) fn increments_bytes(&self) -> Result<u64> {
        if self.increments.is_empty() {
            return Ok(0);
        }
        self.storage.bytes_of(&is_increment).map_err(|error| self.unlisted(&error))
    }

    /// The last sign of life, when the catalogue was read.
    pub(in super::super) fn sign_of_life(&self) -> Option<&Backup> {
        self.follower.as_ref()
    }

    /// The state of the follower at `now_ms`; `None` if the location has had none. The catalogue must be read-only.
    pub(crate) fn follower(&self, now_ms: u64) -> Result<Option<FollowerState>> {
        let Some(sign) = &self.follower else { return Ok(None) };
        let saved = self.backups.last().filter(|it| it.log.is_some()).map(|it| it.made_ms);
        let seen_ms = self.increments.iter().map(|it| it.made_ms).chain(saved).fold(sign.made_ms, u64::max);
        let is_locked = self.storage.is_locked(&self.path).map_err(|error| self.unlisted(&error))?;
        let is_alive = is_locked && now_ms.abs_diff(seen_ms) <= SILENCE_MS_MAX;
        // Its last sign of life is the end of the newest data, and not the report of a failure.
        let is_current = is_alive && self.newest().is_ok_and(|newest| newest.end_ms() >= seen_ms);
        Ok(Some(FollowerState { seen_ms, is_locked, is_alive, is_current }))
    }

    fn unlisted(&self, error: &std::io::Error) -> BackupError {
        BackupError::Folder(format!("{}: {error}", self.path))
    }
}

impl Gap<'_> {
    /// The first and the last revision that are missing.
    pub(crate) fn revisions(&self) -> (i64, i64) {
        (self.before.revision + 1, self.after.oldest - 1)
    }
}
