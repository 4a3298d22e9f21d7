//! The folder with backups, and its catalogue.
//!
//! LAYOUT: `TIME.backup` is one backup: a line of JSON and its checksum. It names its files: `TIME-NAME` is its own, `CONTENT` is named by
//! what is in it and may belong to several. A name that ends with `.part` is a file on its way.
//!
//! INVARIANT: a `.backup` is written last and removed first. So whatever was interrupted, each one that is there is whole.

mod encrypted;

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use engine::disk::{DirDisk, Disk, File, PermissionWarning, ShadowDisk};
use raft::Archive;
use raft::sets::SetId;

use super::entry::{Backup, Stored, prefix};
use super::names::{ENDING, PART, is_data_directory, is_entry, is_ours, is_own, is_removable};
use super::storage::{Decrypt, Files, Storage, UNAVAILABLE, Upload};
use super::{BackupError, Result};

/// Bytes read at once.
const READ_BYTES: u64 = 1024 * 1024;

/// See the module's text.
#[derive(Debug)]
pub struct Catalogue {
    storage: Box<dyn Storage>,
    path: String,
    /// Oldest first.
    backups: Vec<Backup>,
    /// Names of `.backup` files that cannot be read, and why.
    unreadable: Vec<(String, String)>,
    permission_warnings: Vec<PermissionWarning>,
    /// For reading encrypted backups.
    pub(super) identities: Option<Box<dyn Decrypt>>,
}

impl Catalogue {
    /// Opens a local directory; see [`Catalogue::open`] for `is_writable`.
    pub(super) fn open_directory(path: &Path, is_writable: bool) -> Result<Catalogue> {
        let disk = if is_writable { DirDisk::open_or_create(path) } else { DirDisk::open_unlocked(path) };
        let unusable = |error| BackupError::Folder(format!("cannot use the backup location: {error}"));
        let disk = Arc::new(disk.map_err(unusable)?);
        let mut catalogue = Catalogue::read(Box::new(Arc::clone(&disk)), path.display().to_string())?;
        if is_writable {
            catalogue.permission_warnings =
                disk.restrict_permissions(&|name| is_ours(name) || is_entry(name));
        }
        Ok(catalogue)
    }

    /// Reads the entries; `path` names the storage in errors.
    pub(super) fn read(storage: Box<dyn Storage>, path: String) -> Result<Catalogue> {
        let failed = |error| BackupError::Folder(format!("{path}: {error}"));
        let mut names = storage.list().map_err(failed)?;
        if is_data_directory(&names) {
            return Err(BackupError::Folder(format!(
                "{path} is a data directory; specify a separate directory for backups"
            )));
        }
        names.retain(|name| name.ends_with(ENDING));
        let entries = storage.load(&names).map_err(failed)?;
        let (mut backups, mut unreadable) = (Vec::new(), Vec::new());
        for (name, entry) in names.into_iter().zip(entries) {
            match entry {
                Ok(Some(backup)) => match backup.validate() {
                    Ok(()) => {
                        backups.push(Backup { renamed: (name != backup.name()).then_some(name), ..backup })
                    }
                    Err(reason) => unreadable.push((name, reason)),
                },
                Ok(None) => {}
                Err(error) => unreadable.push((name, error)),
            }
        }
        backups.sort_by_key(|backup| (backup.number, backup.made_ms, backup.revision));
        Ok(Catalogue {
            storage,
            path,
            backups,
            unreadable,
            permission_warnings: Vec::new(),
            identities: None,
        })
    }

    /// What [`Catalogue::open`] could not restrict to its owner.
    #[must_use]
    pub fn permission_warnings(&self) -> &[PermissionWarning] {
        &self.permission_warnings
    }

    /// Its path, unless it is in a bucket.
    pub(super) fn directory(&self) -> Option<&Path> {
        self.storage.is_local().then(|| Path::new(&self.path))
    }

    /// All backups, the oldest first.
    #[must_use]
    pub fn backups(&self) -> &[Backup] {
        &self.backups
    }

    /// What cannot be read of the catalogue: each is a backup that nobody can use. The others can be used.
    pub fn unreadable(&self) -> impl Iterator<Item = BackupError> {
        self.unreadable.iter().map(|(name, reason)| BackupError::Damaged {
            file: format!("{}/{name}", self.path),
            reason: reason.clone(),
        })
    }

    /// The newest backup.
    ///
    /// # Errors
    /// [`BackupError::NotThere`] if there is none; [`BackupError::Damaged`] if perhaps one that cannot be read is newer.
    pub fn newest(&self) -> Result<&Backup> {
        let newest = self.backups.last();
        let name = newest.map(Backup::name).unwrap_or_default();
        if let Some((newer, reason)) = self.unreadable.iter().rfind(|(other, _)| *other > name) {
            let instead = newest.map_or_else(String::new, |newest| {
                format!(
                    "; the newest readable backup was created {}: specify a revision or a time that it \
                     covers",
                    newest.time()
                )
            });
            let (file, reason) = (format!("{}/{newer}", self.path), format!("{reason}{instead}"));
            return Err(BackupError::Damaged { file, reason });
        }
        newest.ok_or_else(|| BackupError::NotThere("no backup found".to_owned()))
    }

    /// How many of them, the oldest ones, are of a past that ended with a restore: what came after gave their revisions out again.
    #[must_use]
    pub fn abandoned(&self) -> usize {
        let ends = |pair: &[Backup]| !pair[1].goes_on_from(&pair[0]);
        self.backups.windows(2).rposition(ends).map_or(0, |last| last + 1)
    }

    /// What is in a plain backup, opened for reading; nothing in the folder is changed.
    ///
    /// # Errors
    /// [`BackupError::Damaged`]. The inner error is the reason why its checkpoints are not one whole store.
    pub(super) fn archive(&self, backup: &Backup) -> Result<std::result::Result<Archive, String>> {
        match open_archive(backup.sets(), &self.opened(&backup.files)?) {
            Err(raft::Error::SetChange(reason)) => Ok(Err(reason)),
            opened => opened.map(Ok).map_err(|error| self.unopened(&error)),
        }
    }

    /// As [`Catalogue::archive`], for reading all of it: remote files are first downloaded to `scratch`.
    pub(super) fn fetch_archive(&self, backup: &Backup, scratch: &Path) -> Result<Archive> {
        self.check_readable(backup)?;
        let fetch = |file: &Stored| {
            Ok((file.name.clone(), self.with_length(file, self.storage.fetch(&file.stored, scratch))?))
        };
        let fetched: Vec<_> = backup.files.iter().map(fetch).collect::<Result<_>>()?;
        open_archive(backup.sets(), &self.decrypted(backup, fetched)?).map_err(|error| self.unopened(&error))
    }

    /// All these files, by what the member calls them: from now on they can be read, even if the backup is removed.
    fn opened(&self, files: &[Stored]) -> Result<Files> {
        files.iter().map(|file| Ok((file.name.clone(), self.file(file)?))).collect()
    }

    fn unopened(&self, error: &raft::Error) -> BackupError {
        BackupError::Damaged { file: self.path.clone(), reason: error.to_string() }
    }

    /// Reads every file of a backup; `told` hears how many bytes were read.
    ///
    /// # Errors
    /// [`BackupError::Damaged`] with the first that is not as it was written.
    pub fn check(&self, backup: &Backup, told: &mut dyn FnMut(u64)) -> Result<()> {
        self.check_readable(backup)?;
        let opened = self.opened(&backup.files)?;
        for (stored, (_, file)) in backup.files.iter().zip(&opened) {
            if self.crc(stored, &**file, told)? != stored.crc {
                return Err(self.damaged(stored, "checksum mismatch"));
            }
        }
        open_archive(backup.sets(), &self.decrypted(backup, opened)?)
            .map(drop)
            .map_err(|error| self.unopened(&error))
    }

    /// Reads every file of every backup once, and returns the name of each corrupt one with the reason. `progress` gets the bytes that
    /// were read, and their total.
    ///
    /// # Errors
    /// [`BackupError::Folder`] if the storage service fails.
    pub fn check_all(&self, progress: &mut dyn FnMut(u64, u64)) -> Result<Vec<(String, String)>> {
        let mut files: Vec<&Stored> = self.backups.iter().flat_map(|backup| &backup.files).collect();
        files.sort_by_key(|file| (&file.stored, file.bytes, file.crc));
        files.dedup_by_key(|file| (file.stored.clone(), file.bytes, file.crc));
        let (mut done, total) = (0, files.iter().fold(0u64, |total, file| total.saturating_add(file.bytes)));
        let mut count = |bytes| {
            done += bytes;
            progress(done, total);
        };
        let mut corrupt = self.unreadable.clone();
        for stored in files {
            match self.file(stored).and_then(|file| self.crc(stored, &*file, &mut count)) {
                Ok(crc) if crc == stored.crc => {}
                Ok(_) => corrupt.push((stored.stored.clone(), "checksum mismatch".to_owned())),
                Err(BackupError::Damaged { reason, .. }) => corrupt.push((stored.stored.clone(), reason)),
                Err(error) => return Err(error),
            }
        }
        Ok(corrupt)
    }

    /// Reads a file for its checksum.
    fn crc(&self, stored: &Stored, file: &dyn File, told: &mut dyn FnMut(u64)) -> Result<u32> {
        let (mut at, mut crc) = (0, crc32fast::Hasher::new());
        while at < stored.bytes {
            let len = READ_BYTES.min(stored.bytes - at);
            let mut part = vec![0; usize::try_from(len).expect("1 MiB at most")];
            file.read_at(at, &mut part).map_err(|error| self.unread(stored, &error))?;
            crc.update(&part);
            at += len;
            told(len);
        }
        Ok(crc.finalize())
    }

    /// Opens a file that is as long as it was.
    fn file(&self, stored: &Stored) -> Result<Arc<dyn File>> {
        self.with_length(stored, self.storage.open(&stored.stored))
    }

    fn with_length(&self, stored: &Stored, opened: io::Result<Arc<dyn File>>) -> Result<Arc<dyn File>> {
        let file = opened.map_err(|error| self.unread(stored, &error))?;
        match file.len() {
            Ok(len) if len == stored.bytes => Ok(file),
            Ok(len) => Err(self.damaged(stored, &format!("size is {len} bytes, expected {}", stored.bytes))),
            Err(error) => Err(self.unread(stored, &error)),
        }
    }

    /// A failed read means corruption, unless the storage service has failed.
    fn unread(&self, stored: &Stored, error: &io::Error) -> BackupError {
        if error.kind() == UNAVAILABLE {
            self.unwritten(&stored.stored, error)
        } else {
            self.damaged(stored, &error.to_string())
        }
    }

    fn damaged(&self, stored: &Stored, reason: &str) -> BackupError {
        BackupError::Damaged { file: format!("{}/{}", self.path, stored.stored), reason: reason.to_owned() }
    }

    /// A file that is here already, for what the member calls `name`: some backup has it, or an interrupted one has left it whole.
    pub(super) fn find(&self, name: &str, content: &str, bytes: u64) -> Option<Stored> {
        let mut all = self.backups.iter().flat_map(|backup| &backup.files);
        if let Some(known) = all.find(|file| file.stored == content && file.bytes == bytes) {
            // What was lost since then is copied anew, for all that need it.
            return self.file(known).is_ok().then(|| Stored { name: name.to_owned(), ..known.clone() });
        }
        let left = Stored { name: name.to_owned(), stored: content.to_owned(), bytes, crc: 0 };
        if content.is_empty() {
            return None;
        }
        let crc = self.file(&left).and_then(|file| self.crc(&left, &*file, &mut |_| ())).ok()?;
        Some(Stored { crc, ..left })
    }

    /// Whether a backup has a file of this name with another length. Replacing that file would corrupt the backup.
    pub(super) fn conflicts(&self, stored: &str, bytes: u64) -> bool {
        let mut all = self.backups.iter().flat_map(|backup| &backup.files);
        all.any(|file| file.stored == stored && file.bytes != bytes)
    }

    /// Begins a file of the next backup.
    pub(super) fn create(&self, stored: &str) -> Result<Part> {
        let upload = self.storage.create(stored).map_err(|error| self.unwritten(stored, &error))?;
        Ok(Part { stored: stored.to_owned(), upload, bytes: 0, crc: crc32fast::Hasher::new() })
    }

    /// Ends a file that the member calls `name`.
    pub(super) fn end(&self, part: Part, name: &str) -> Result<Stored> {
        let Part { stored, upload, bytes, crc } = part;
        let stored = Stored { name: name.to_owned(), stored, bytes, crc: crc.finalize() };
        upload.finish().map_err(|error| self.unwritten(&stored.stored, &error))?;
        Ok(stored)
    }

    /// Adds a backup whose files are all there.
    pub(super) fn add(&mut self, backup: Backup) -> Result<()> {
        let name = backup.name();
        self.storage.store(&name, &backup).map_err(|error| self.unwritten(&name, &error))?;
        self.backups.push(backup);
        Ok(())
    }

    /// Removes all backups but the newest `keep`, and their files that no other one has; gives how many backups went.
    ///
    /// # Errors
    /// [`BackupError::Folder`].
    pub fn thin(&mut self, keep: usize) -> Result<usize> {
        let gone = self.backups.len().saturating_sub(keep);
        if gone == 0 {
            return Ok(0);
        }
        let old: Vec<Backup> = self.backups.drain(..gone).collect();
        let mut names: Vec<String> =
            old.iter().map(|backup| backup.renamed.clone().unwrap_or_else(|| backup.name())).collect();
        if let Some(oldest) = self.backups.first().map(Backup::name) {
            let too_old = |(name, _): &mut (String, String)| *name < oldest;
            names.extend(self.unreadable.extract_if(.., too_old).map(|(name, _)| name));
        }
        for name in names {
            self.storage.remove(&name).map_err(|error| self.unwritten(&name, &error))?;
        }
        self.storage.sync().map_err(|error| self.unwritten("", &error))?;
        self.remove_unknown(|name| {
            old.iter().flat_map(|backup| &backup.files).any(|file| file.stored == name)
        })?;
        Ok(gone)
    }

    /// Does the same, and removes what interrupted backups have left.
    ///
    /// # Errors
    /// [`BackupError::Folder`].
    pub fn prune(&mut self, keep: usize) -> Result<usize> {
        let gone = self.thin(keep)?;
        self.remove_unknown(is_removable)?;
        Ok(gone)
    }

    /// Removes what interrupted backups have left and no other one can use.
    pub(super) fn tidy(&self) -> Result<()> {
        self.remove_unknown(|name| is_removable(name) && (name.ends_with(PART) || is_own(name)))
    }

    /// Removes the files that `may_go` admits and no backup has.
    fn remove_unknown(&self, may_go: impl Fn(&str) -> bool) -> Result<()> {
        if !self.unreadable.is_empty() {
            // Nobody knows which files are theirs.
            return Ok(());
        }
        let failed = |error: io::Error| BackupError::Folder(format!("{}: {error}", self.path));
        let all = self.backups.iter().flat_map(|backup| &backup.files);
        let known: BTreeSet<&str> = all.map(|file| &*file.stored).collect();
        for name in self.storage.list().map_err(failed)? {
            if !known.contains(&*name) && may_go(&name) {
                self.storage.remove(&name).map_err(failed)?;
            }
        }
        Ok(())
    }

    pub(super) fn unwritten(&self, name: &str, error: &io::Error) -> BackupError {
        BackupError::Folder(format!("{}/{name}: {error}", self.path))
    }
}

/// Opens the checkpoints of a backup from its files.
pub(super) fn open_archive(sets: &[SetId], files: &[(String, Arc<dyn File>)]) -> raft::Result<Archive> {
    let disk = |set| -> raft::Result<Arc<dyn Disk>> {
        let prefix = prefix(set);
        let own = files
            .iter()
            .filter_map(|(name, file)| Some((name.strip_prefix(&prefix)?.to_owned(), Arc::clone(file))));
        Ok(Arc::new(ShadowDisk::new(own).map_err(|error| raft::Error::Storage(error.to_string()))?))
    };
    let options = engine::Options::default();
    if sets.is_empty() {
        return Archive::open(disk(None)?, options);
    }
    let disks = sets.iter().map(|set| Ok((*set, disk(Some(*set))?)));
    Archive::open_sets(disks.collect::<raft::Result<_>>()?, &options)
}

/// A file on its way.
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
    use crate::tools::backup::entry::empty;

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
        assert_eq!(Catalogue::open(dir.path()).expect("it opens").prune(1).expect("it is pruned"), 2);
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
