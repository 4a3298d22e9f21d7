//! Lists, adds and prunes the backups in a location (a directory or an S3 prefix).
//!
//! LAYOUT: each backup has an *entry*, the file `TIME.backup`, which holds a line of JSON and its checksum.
//! The entry lists the backup's data files. A file named `TIME-NAME` belongs to that backup alone. The other
//! files are named after their content, and several backups may share them. A file that ends in `.part` is
//! incomplete. A follower adds *increments* of the log, which extend the backups: see `tails`.
//!
//! INVARIANT: an entry is written last and deleted first, so every listed backup is complete, even after an
//! interruption.

mod continuity;
mod encrypted;
mod histories;
mod increment;
mod lineage;
mod read;
mod summary;
mod tails;

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

use engine::disk::{DirDisk, PermissionWarning};
use sorted::{DynSort as _, VecMap, VecSet};

use super::entry::{Backup, Stored};
use super::names::{
    ENDING, FOLLOWER, PART, content_id, is_data_directory, is_entry, is_ours, is_own, is_removable,
    parse_receipt,
};
use super::storage::{Decrypt, IN_USE, Storage, Upload, corrupt};
use super::{BackupError, Result};
pub(crate) use histories::Standing;
pub(super) use increment::{Increment, add_frame};
pub(super) use lineage::Relative;
pub(crate) use summary::{FollowerState, Gap};
pub(super) use tails::{LogWriter, Tail};

/// The backups in one location.
#[derive(Debug)]
pub struct Catalogue {
    storage: Arc<dyn Storage>,
    path: String,
    /// The backups, oldest first.
    backups: Vec<Backup>,
    /// All increments, by the raft index that they follow.
    increments: Vec<Increment>,
    /// The last sign of life of a follower, as of the time when the catalogue was read.
    follower: Option<Backup>,
    /// Names of `.backup` files that cannot be read, and why.
    unreadable: Vec<(String, io::Error)>,
    /// The paths that [`Catalogue::open`] could not restrict to their owner.
    pub(crate) permission_warnings: Vec<PermissionWarning>,
    /// The private keys for reading encrypted backups.
    pub(super) identities: Option<Box<dyn Decrypt>>,
    /// The start time of the backup that the operator selected to restore from, if any, in Unix milliseconds.
    pub(super) chosen_ms: Option<u64>,
}

impl Catalogue {
    /// Opens a local directory. If `is_writable`, also creates it, locks it and restricts its permissions, as
    /// [`Catalogue::open`] does.
    pub(super) fn open_directory(path: &Path, is_writable: bool) -> Result<Catalogue> {
        let disk = if is_writable { DirDisk::open_or_create(path) } else { DirDisk::open_unlocked(path) };
        let unusable =
            |error: String| BackupError::Folder(format!("cannot use the backup location: {error}"));
        let disk = Arc::new(match disk {
            Err(error) if error.to_string().contains(IN_USE) => {
                // This tells if it is a member's directory.
                Catalogue::open_directory(path, false)?;
                return Err(unusable(format!("{error}: another backup is running, or a follower")));
            }
            disk => disk.map_err(|error| unusable(error.to_string()))?,
        });
        let mut catalogue = Catalogue::read(Box::new(Arc::clone(&disk)), path.display().to_string())?;
        if is_writable {
            catalogue.permission_warnings =
                disk.restrict_permissions(&|name| is_ours(name) || is_entry(name));
        }
        Ok(catalogue)
    }

    /// Loads the catalogue entries from `storage`. `path` names the location in errors.
    pub(super) fn read(storage: Box<dyn Storage>, path: String) -> Result<Catalogue> {
        let failed = |error| BackupError::Folder(format!("{path}: {error}"));
        let all = storage.list().map_err(failed)?;
        if is_data_directory(&all) {
            return Err(BackupError::Folder(format!(
                "{path} is a data directory; specify a separate directory for backups"
            )));
        }
        let names = Vec::from_iter(all.iter().filter(|name| name.ends_with(ENDING)).cloned());
        let entries = storage.load(&names).map_err(failed)?;
        let (mut backups, mut unreadable, mut follower) = (Vec::new(), Vec::new(), None);
        for (name, entry) in names.into_iter().zip(entries) {
            match entry {
                Ok(Some(sign)) if name == FOLLOWER && sign.is_sign_of_life() => follower = Some(sign),
                // No restore needs it, and the follower replaces it.
                Err(error) if name == FOLLOWER && error.kind() == io::ErrorKind::InvalidData => {}
                Ok(Some(backup)) => match backup.validate() {
                    Ok(()) => backups.push(backup.read_from(name)),
                    Err(reason) => unreadable.push((name, corrupt(reason))),
                },
                Ok(None) => {}
                Err(error) => unreadable.push((name, error)),
            }
        }
        backups.dyn_sort_by_key(|backup| (backup.number, backup.made_ms, backup.revision));
        let mut catalogue = Catalogue {
            storage: storage.into(),
            path,
            backups,
            increments: Vec::new(),
            follower,
            unreadable,
            permission_warnings: Vec::new(),
            identities: None,
            chosen_ms: None,
        };
        catalogue.attach(&all);
        Ok(catalogue)
    }

    /// The location's directory; `None` for an S3 bucket.
    pub(super) fn directory(&self) -> Option<&Path> {
        self.storage.is_local().then(|| Path::new(&self.path))
    }

    /// All backups, the oldest first.
    #[must_use]
    pub fn backups(&self) -> &[Backup] {
        &self.backups
    }

    /// The error of each entry that is corrupt or cannot be read. The other backups can be used.
    pub(crate) fn unreadable(&self) -> impl Iterator<Item = BackupError> {
        self.unreadable.iter().map(|(name, error)| self.unread(name, error))
    }

    /// Maps each stored name to the file's record in the last backup that lists it, and whether that backup
    /// was verified.
    pub(super) fn copies(&self) -> HashMap<&str, (&Stored, bool)> {
        let all =
            self.backups.iter().flat_map(|backup| backup.files.iter().map(|file| (file, backup.verified)));
        all.map(|(file, is_verified)| (&*file.stored, (file, is_verified))).collect()
    }

    /// Points older backups to the new copies of files that the last backup had to copy again, and removes
    /// the receipts.
    pub(super) fn finish_sharing(&mut self) -> Result<()> {
        fn content(file: &Stored) -> &str {
            content_id(&file.stored).unwrap_or(&file.stored)
        }
        let Some((last, older)) = self.backups.split_last_mut() else { return Ok(()) };
        let current: VecMap<_, _> = last.files.iter().map(|file| (content(file), file)).collect();
        for backup in older {
            let mut is_changed = false;
            for file in &mut backup.files {
                if let Some(&new) = current.get(content(file))
                    && (&new.stored, new.crc) != (&file.stored, file.crc)
                {
                    *file = Stored { name: file.name.clone(), ..new.clone() };
                    is_changed = true;
                }
            }
            if is_changed {
                backup.verified &= last.verified;
                let name = backup.entry_name();
                self.storage
                    .store(&name, &backup.clone().without_tail())
                    .map_err(|error| BackupError::Folder(format!("{}/{name}: {error}", self.path)))?;
            }
        }
        if last.is_encrypted() { self.remove_unknown(|name| parse_receipt(name).is_some()) } else { Ok(()) }
    }

    /// Starts writing a file of the new backup, under the name `stored`.
    pub(super) fn create(&self, stored: &str) -> Result<Part> {
        let upload = self.storage.create(stored).map_err(|error| self.unwritten(stored, &error))?;
        Ok(Part { stored: stored.to_owned(), upload, bytes: 0, crc: crc32fast::Hasher::new() })
    }

    /// Completes a backup file, and returns its record for the catalogue entry. `name` is the file's name on
    /// the member.
    pub(super) fn end(&self, part: Part, name: &str) -> Result<Stored> {
        let Part { stored, upload, bytes, crc } = part;
        let stored = Stored { name: name.to_owned(), stored, bytes, crc: crc.finalize() };
        upload.finish().map_err(|error| self.unwritten(&stored.stored, &error))?;
        Ok(stored)
    }

    /// Adds a backup whose files are all complete.
    pub(super) fn add(&mut self, backup: Backup) -> Result<()> {
        let backup = self.ranked(backup);
        let name = backup.name();
        self.storage.store(&name, &backup).map_err(|error| self.unwritten(&name, &error))?;
        self.backups.push(backup);
        if self.increments.is_empty() { Ok(()) } else { self.refresh() }
    }

    /// The backups that [`Catalogue::prune`] would remove after one more backup that is not stale.
    #[must_use]
    pub(crate) fn expiring(&self, keep: usize, since_ms: Option<u64>) -> Vec<&Backup> {
        let (excess, protected) = (self.excess(keep.saturating_sub(1), since_ms), self.protected());
        excess.into_iter().map(|at| &self.backups[at]).filter(|it| !protected.contains(it)).collect()
    }

    /// The positions of the backups from before `since_ms` that are not among the `keep` with the newest data.
    fn excess(&self, keep: usize, since_ms: Option<u64>) -> VecSet<usize> {
        let lineage = self.lineage();
        let is_valued =
            |backup| lineage.iter().any(|it| std::ptr::eq(it.backup, backup) && !it.standing.is_stale);
        let mut ranks: Vec<_> = self.backups.iter().enumerate().map(|(at, it)| (is_valued(it), at)).collect();
        ranks.dyn_sort();
        ranks.truncate(ranks.len().saturating_sub(keep));
        let is_old = |at: &usize| since_ms.is_none_or(|since_ms| self.backups[*at].end_ms() < since_ms);
        ranks.iter().map(|(_, at)| *at).filter(is_old).collect()
    }

    /// Keeps the `keep` backups with the newest data, and removes the others and the files that only they
    /// use. Returns the number of backups removed. [Stale](Standing::is_stale) backups, and those of a
    /// history from which the current one does not descend, are removed first.
    /// Unless `keep` is 0, the last backup and the [protected](Catalogue::protected) ones are kept as well.
    /// So are all backups made at or after `since_ms`, stale or not.
    ///
    /// # Errors
    /// [`BackupError::Folder`].
    pub(super) fn thin(&mut self, keep: usize, since_ms: Option<u64>) -> Result<usize> {
        let (mut excess, protected) = (self.excess(keep, since_ms), self.protected());
        excess.retain(|at| {
            keep == 0 || at + 1 < self.backups.len() && !protected.contains(&&self.backups[*at])
        });
        if excess.is_empty() {
            return Ok(0);
        }
        let old: Vec<Backup> = excess.into_iter().rev().map(|at| self.backups.remove(at)).collect();
        let mut names: Vec<String> = old.iter().rev().map(Backup::entry_name).collect();
        if let Some(oldest) = self.backups.iter().map(Backup::name).min() {
            // An entry that merely could not be read may be intact, and have the newest data.
            let is_expired = |(name, error): &mut (String, io::Error)| {
                *name < oldest && error.kind() == io::ErrorKind::InvalidData
            };
            names.extend(self.unreadable.extract_if(.., is_expired).map(|(name, _)| name));
        }
        for name in names {
            self.storage.remove(&name).map_err(|error| self.unwritten(&name, &error))?;
        }
        self.storage.sync().map_err(|error| self.unwritten("", &error))?;
        let theirs: HashSet<&str> =
            old.iter().flat_map(|backup| &backup.files).map(|file| &*file.stored).collect();
        self.remove_unknown(|name| theirs.contains(name))?;
        Ok(old.len())
    }

    /// Removes old backups like `thin`, and also their increments and the leftovers of interrupted backups.
    ///
    /// # Errors
    /// [`BackupError::Folder`].
    pub fn prune(&mut self, keep: usize, since_ms: Option<u64>) -> Result<usize> {
        let gone = self.thin(keep, since_ms)?;
        self.remove_unknown(is_removable)?;
        self.remove_unused_increments()?;
        Ok(gone)
    }

    /// Removes the leftover files of interrupted backups that no other backup can reuse.
    pub(super) fn tidy(&self) -> Result<()> {
        self.remove_unknown(|name| {
            is_removable(name) && (name.ends_with(PART) || is_own(name))
                || is_entry(name) && !name.ends_with(ENDING)
        })
    }

    /// Removes the files that match `may_go` and that no backup lists.
    fn remove_unknown(&self, may_go: impl Fn(&str) -> bool) -> Result<()> {
        if !self.unreadable.is_empty() {
            // An unreadable entry may list any of the files.
            return Ok(());
        }
        let failed = |error: io::Error| BackupError::Folder(format!("{}: {error}", self.path));
        let all = self.backups.iter().flat_map(|backup| &backup.files);
        let known: HashSet<&str> = all.map(|file| &*file.stored).collect();
        for name in self.storage.list().map_err(failed)? {
            if !known.contains(&*name) && may_go(&name) {
                self.storage.remove(&name).map_err(failed)?;
            }
        }
        Ok(())
    }

    /// All names in the location.
    pub(super) fn names(&self) -> Result<Vec<String>> {
        self.storage.list().map_err(|error| self.unwritten("", &error))
    }

    pub(super) fn unwritten(&self, name: &str, error: &io::Error) -> BackupError {
        let is_full = matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
        let remedy =
            if is_full { "; free space, or run once with --prune-first and a lower --keep" } else { "" };
        BackupError::Folder(format!("{}/{name}: {error}{remedy}", self.path))
    }
}

/// A file that is being written.
pub(super) struct Part {
    stored: String,
    upload: Box<dyn Upload>,
    bytes: u64,
    crc: crc32fast::Hasher,
}

impl io::Write for Part {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.upload.write(bytes)?;
        self.bytes += bytes.len() as u64;
        self.crc.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::entry::empty;

    #[test]
    fn pruning_removes_the_entry_that_was_read() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut catalogue = Catalogue::open(dir.path()).expect("it opens");
        let (old, new) = (empty(1, 1000, 1), empty(2, 2000, 1));
        for backup in [&old, &new] {
            catalogue.add(backup.clone()).expect("added");
        }
        drop(catalogue);
        std::fs::copy(dir.path().join(old.name()), dir.path().join("copy.backup")).expect("copied");
        assert_eq!(Catalogue::open(dir.path()).expect("it opens").prune(1, None).expect("it is pruned"), 2);
        assert_eq!(Catalogue::open(dir.path()).expect("it opens").backups(), [new]);
    }

    #[test]
    fn only_what_backups_write_is_theirs() {
        let backup = empty(1, 1_798_765_432_123, 1);
        assert_eq!(backup.name(), "20270101T010352.123Z.backup");
        for (name, is, why) in [
            (&*backup.own_name("MANIFEST-00000001"), true, "a file of one backup"),
            ("20270101T010352.123Z-CURRENT.part", true, "one that was interrupted"),
            ("0badcafe-00000012.tab", true, "a file of several"),
            ("0badcafe0badcafe-00000012.seg.part", true, "one of several that was interrupted"),
            ("20270101T010352.123Z-set1-CURRENT.age.part", true, "the same, encrypted and of a replica set"),
            ("20270101T010352.123Z-notes.txt", false, "the user's notes on a backup"),
            ("notes-of-mine", false, "somebody's"),
            ("household.tab", false, "somebody's"),
            ("README", false, "somebody's"),
        ] {
            assert_eq!(is_removable(name), is, "{name}: {why}");
        }
    }
}
