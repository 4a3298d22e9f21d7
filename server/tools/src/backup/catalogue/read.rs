//! Reads and verifies the files of a location's backups.
//!
//! INVARIANT: only a file that is missing or has wrong bytes is called corrupt, since operators delete those.
//! Any other failed read is [`BackupError::Folder`].

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use engine::disk::File;
use raft::{Archive, LogLimit};
use sorted::{VecMap, VecSet};

use super::super::checkpoints::{Checkpoints, Unusable};
use super::super::entry::{Backup, Stored};
use super::super::spool::Spool;
use super::super::storage::UNAVAILABLE;
use super::super::{BackupError, Result};
use super::Catalogue;

/// The size of one read.
const READ_BYTES: u64 = 1024 * 1024;

/// The results collected while verifying backups, so that a file that several backups share is read only
/// once.
#[derive(Default)]
struct Findings<'a> {
    /// Whether each file matched the checksum in its catalogue entry. Keyed by stored name and expected
    /// checksum.
    matches: BTreeMap<(&'a str, u32), bool>,
    /// Stored names of the files that pass the store's own checksums.
    intact: BTreeSet<&'a str>,
    /// Names of the increments that were read.
    increments: BTreeSet<String>,
    /// The last backup whose values are all readable.
    restorable: Option<&'a Backup>,
    /// The reason for each corrupt file, by stored name.
    corrupt: BTreeMap<String, String>,
}

impl Catalogue {
    /// Reads every file of a backup, and verifies that it can be restored. `told` gets the length of each
    /// read.
    ///
    /// # Errors
    /// [`BackupError::Damaged`] with the first corrupt file; [`BackupError::Folder`] if one cannot be read.
    pub fn check(&self, backup: &Backup, told: &mut dyn FnMut(u64)) -> Result<()> {
        self.check_readable(backup)?;
        backup.files.iter().try_for_each(|stored| self.check_crc(stored, told))?;
        let names = backup.files.iter().filter(|_| self.reads_twice(backup)).map(|file| file.name.clone());
        let verified = self.checkpoints(backup, |_| true)?.verify(&names.collect());
        verified.map_err(|error| self.unusable(backup, error))?;
        self.check_values(backup, None)?;
        self.check_tail(backup)
    }

    /// Verifies every backup like [`Catalogue::check`], and returns the name of each corrupt file with the
    /// reason. Without identities, only the ciphertext of encrypted backups is verified. `progress` gets the
    /// bytes read so far, and the total.
    ///
    /// # Errors
    /// [`BackupError::Folder`] if a file cannot be read.
    pub fn check_all(&self, progress: &mut dyn FnMut(u64, u64)) -> Result<Vec<(String, String)>> {
        let all = self.backups.iter().flat_map(|backup| &backup.files);
        let sizes: VecMap<_, _> = all.map(|file| ((&file.stored, file.crc), file.bytes)).collect();
        let (mut done, total) = (0, sizes.into_values().fold(self.increments_bytes()?, u64::saturating_add));
        let mut count = |bytes| {
            done += bytes;
            progress(done, total);
        };
        let mut findings = Findings::default();
        for error in self.unreadable() {
            self.record(Err(error), &mut findings)?;
        }
        for backup in &self.backups {
            let checked = self.check_next(backup, &mut findings, &mut count);
            self.record(checked, &mut findings)?;
            for increment in backup.increments() {
                if findings.increments.insert(increment.name()) {
                    let read = self.read_increment(increment).map(|(content, _)| count(content.len() as u64));
                    self.record(read, &mut findings)?;
                }
            }
            self.record(self.check_unbroken(backup), &mut findings)?;
            let is_readable = self.identities.is_some() || !backup.is_encrypted();
            if is_readable && findings.corrupt.is_empty() && self.storage.is_local() {
                self.record(self.check_tail(backup), &mut findings)?;
            }
        }
        Ok(findings.corrupt.into_iter().collect())
    }

    fn check_next<'a>(
        &self,
        backup: &'a Backup,
        findings: &mut Findings<'a>,
        told: &mut dyn FnMut(u64),
    ) -> Result<()> {
        let mut all_match = true;
        for file in &backup.files {
            let key = (&*file.stored, file.crc);
            if let Entry::Vacant(unread) = findings.matches.entry(key) {
                let checked = self.check_crc(file, told);
                unread.insert(checked.is_ok());
                self.record(checked, findings)?;
            }
            all_match &= findings.matches[&key];
        }
        if self.identities.is_some() {
            self.check_readable(backup)?;
        } else if backup.is_encrypted() || !self.reads_twice(backup) {
            return Ok(());
        }
        if !all_match {
            return Ok(());
        }
        let new = backup.files.iter().filter(|file| !findings.intact.contains(&*file.stored));
        let new: BTreeSet<_> = new.map(|file| file.name.clone()).collect();
        let is_needed = |name: &str| new.contains(name) || Checkpoints::is_manifest(&backup.sets, name);
        let failed = |error| self.unusable(backup, error);
        let corrupt = self.checkpoints(backup, is_needed)?.find_corrupt(&new).map_err(failed)?;
        let intact = backup.files.iter().filter(|file| !corrupt.contains_key(&file.name));
        findings.intact.extend(intact.map(|file| &*file.stored));
        if !corrupt.is_empty() {
            let whole = self.checkpoints(backup, |_| true)?;
            for name in corrupt.into_keys() {
                self.record(whole.verify(&[name].into()).map(drop).map_err(failed), findings)?;
            }
        }
        if backup.files.iter().all(|file| !findings.corrupt.contains_key(&file.stored)) {
            self.check_values(backup, findings.restorable)?;
            findings.restorable = Some(backup);
        }
        Ok(())
    }

    /// Verifies each value that `backup` does not share with the `restorable` one. Does nothing in S3, where
    /// each of these scattered reads would be a request.
    fn check_values(&self, backup: &Backup, restorable: Option<&Backup>) -> Result<()> {
        if !self.storage.is_local() {
            return Ok(());
        }
        let known = VecSet::from_iter(restorable.iter().flat_map(|it| &it.files).map(|file| &file.stored));
        let shared = backup.files.iter().filter(|file| known.contains(&file.stored)).map(|file| &*file.name);
        self.checkpoints(backup, |_| true)?
            .check_values(&Vec::from_iter(shared), restorable.map_or(0, |it| it.revision))
            .map_err(|error| self.unusable(backup, error))
    }

    /// Verifies the increments of `backup`, and in a directory also that they replay.
    fn check_tail(&self, backup: &Backup) -> Result<()> {
        if self.storage.is_local() && backup.has_increments() {
            self.fetch_archive(backup, Path::new("")).map(drop)
        } else {
            self.read_tail(backup, backup.revision).map(drop)
        }
    }

    /// Records a corruption error from `result` in `findings`. Ignores the error for a backup that was pruned
    /// meanwhile, and returns any other error.
    fn record(&self, result: Result<()>, findings: &mut Findings<'_>) -> Result<()> {
        match result {
            Err(BackupError::Damaged { file, reason }) => {
                let name = file.rsplit('/').next().unwrap_or_default();
                findings.corrupt.entry(name.to_owned()).or_insert(reason);
                Ok(())
            }
            // The backup was pruned during the check.
            Err(BackupError::NotThere(_)) => Ok(()),
            result => result,
        }
    }

    /// Whether verification reads the files of `backup` a second time, to check the store's own checksums.
    /// False for a backup in S3 that was verified when it was taken.
    fn reads_twice(&self, backup: &Backup) -> bool {
        self.storage.is_local() || !backup.verified
    }

    /// Opens the files of `backup` whose names pass the filter `wanted`. Suitable only for few or sequential
    /// reads.
    pub(in super::super) fn checkpoints(
        &self,
        backup: &Backup,
        wanted: impl Fn(&str) -> bool,
    ) -> Result<Checkpoints> {
        let open = |file: &Stored| Ok((file.name.clone(), self.decrypted(backup, file, self.file(file)?)?));
        let files = backup.files.iter().filter(|file| wanted(&file.name)).map(open);
        Ok(Checkpoints::new(&backup.sets, files.collect::<Result<_>>()?))
    }

    /// Opens a backup for reading all of it. Remote files are first downloaded to `scratch`.
    pub(in super::super) fn fetch_archive(&self, backup: &Backup, scratch: &Path) -> Result<Archive> {
        self.fetch_until(backup, (backup.revision, false), scratch)
    }

    /// Opens a backup like [`Catalogue::fetch_archive`], but replays its increments only until they exceed
    /// `revision`. If `compacts`, the archive has no more history than the cluster had then.
    pub(in super::super) fn fetch_until(
        &self,
        backup: &Backup,
        (revision, compacts): (i64, bool),
        scratch: &Path,
    ) -> Result<Archive> {
        self.check_readable(backup)?;
        // First, since a follower may soon fold them.
        let pages = self.read_tail(backup, revision)?;
        let spool = Spool::new(scratch);
        let fetch = |file: &Stored| {
            let fetched = self.with_length(file, self.storage.fetch(&file.stored, &spool))?;
            Ok((file.name.clone(), self.decrypted(backup, file, fetched)?))
        };
        let files = backup.files.iter().map(fetch).collect::<Result<_>>()?;
        let checkpoints = Checkpoints::new(&backup.sets, files);
        let opened = match backup.log_end().filter(|_| !pages.is_empty()) {
            Some((_, end)) => {
                checkpoints.open_extended(pages, LogLimit { index: end.index, revision, compacts })
            }
            None => checkpoints.open(),
        };
        let archive = opened.map_err(|error| self.unusable(backup, error))?;
        if backup.has_increments() && archive.revision() < revision {
            let reason = format!("its increments end with revision {}, not {revision}", archive.revision());
            return Err(self.damaged(&backup.entry_name(), &reason));
        }
        Ok(archive)
    }

    /// Converts `error` to a `BackupError` that names the affected file by its stored name.
    pub(in super::super) fn unusable(&self, backup: &Backup, error: Unusable) -> BackupError {
        let stored = |name: &str| {
            let file = backup.files.iter().find(|file| file.name == name);
            file.map_or_else(|| backup.entry_name(), |file| file.stored.clone())
        };
        match error {
            Unusable::Unreadable { name, error } => self.unread(&stored(&name), &error),
            Unusable::Corrupt { name: Some(name), reason } => self.damaged(&stored(&name), &reason),
            error => self.damaged(&backup.entry_name(), &error.to_string()),
        }
    }

    /// Checks a stored file before a new backup shares it. An S3 object only has to be readable and of the
    /// right length, since a checksum would need a download. The outer error is an outage of the storage.
    pub(in super::super) fn check_shared(&self, stored: &Stored) -> Result<Result<()>> {
        match self.storage.readable_len(&stored.stored) {
            Err(error) if error.kind() == UNAVAILABLE => Err(self.unread(&stored.stored, &error)),
            Ok(_) if self.storage.is_local() => Ok(self.check_crc(stored, &mut |_| ())),
            len => Ok(self.check_length(stored, len)),
        }
    }

    /// Compares a file with its entry's checksum.
    pub(super) fn check_crc(&self, stored: &Stored, told: &mut dyn FnMut(u64)) -> Result<()> {
        if self.crc(stored, told)? == stored.crc {
            Ok(())
        } else {
            Err(self.damaged(&stored.stored, "checksum mismatch"))
        }
    }

    /// Computes a file's checksum.
    pub(in super::super) fn crc(&self, stored: &Stored, told: &mut dyn FnMut(u64)) -> Result<u32> {
        let (file, mut crc) = (self.file(stored)?, crc32fast::Hasher::new());
        let mut buffer = vec![0; READ_BYTES.min(stored.bytes) as usize];
        for at in (0..stored.bytes).step_by(READ_BYTES as usize) {
            let chunk = &mut buffer[..READ_BYTES.min(stored.bytes - at) as usize];
            file.read_at(at, chunk).map_err(|error| self.unread(&stored.stored, &error))?;
            crc.update(chunk);
            told(chunk.len() as u64);
        }
        Ok(crc.finalize())
    }

    /// Opens a file, and checks its length.
    pub(in super::super) fn file(&self, stored: &Stored) -> Result<Arc<dyn File>> {
        self.with_length(stored, self.storage.open(&stored.stored))
    }

    fn with_length(&self, stored: &Stored, opened: io::Result<Arc<dyn File>>) -> Result<Arc<dyn File>> {
        let file = opened.map_err(|error| self.unread(&stored.stored, &error))?;
        self.check_length(stored, file.len()).map(|()| file)
    }

    fn check_length(&self, stored: &Stored, len: io::Result<u64>) -> Result<()> {
        let Stored { stored, bytes, .. } = stored;
        match len {
            Ok(len) if len == *bytes => Ok(()),
            Ok(len) => Err(self.damaged(stored, &format!("size is {len} bytes, expected {bytes}"))),
            Err(error) => Err(self.unread(stored, &error)),
        }
    }

    /// Classifies a failed read of the file `stored`.
    pub(super) fn unread(&self, stored: &str, error: &io::Error) -> BackupError {
        match error.kind() {
            ErrorKind::NotFound if self.was_pruned(stored) => BackupError::NotThere(format!(
                "{}/{stored} was pruned while it was being read; pause the backups with --keep, or choose a later backup",
                self.path
            )),
            ErrorKind::NotFound | ErrorKind::UnexpectedEof | ErrorKind::InvalidData => {
                self.damaged(stored, &error.to_string())
            }
            _ => BackupError::Folder(format!("cannot read {}/{stored}: {error}", self.path)),
        }
    }

    /// Whether every backup that listed the file `stored` has been removed since the catalogue was loaded.
    fn was_pruned(&self, stored: &str) -> bool {
        let users =
            self.backups.iter().filter(|backup| backup.files.iter().any(|file| file.stored == stored));
        let entries: BTreeSet<_> = users.map(Backup::entry_name).collect();
        !entries.is_empty()
            && self.names().is_ok_and(|names| !names.iter().any(|name| entries.contains(name)))
    }

    pub(super) fn damaged(&self, stored: &str, reason: &str) -> BackupError {
        BackupError::Damaged { file: format!("{}/{stored}", self.path), reason: reason.to_owned() }
    }
}
