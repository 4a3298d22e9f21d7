//! The folder with backups, and its catalogue.
//!
//! LAYOUT: `TIME.backup` is one backup: a line of JSON and its checksum. It names its files: `TIME-NAME` is its own, `CONTENT` is named by
//! what is in it and may belong to several. A name that ends with `.part` is a file on its way.
//!
//! INVARIANT: a `.backup` is written last and removed first. So whatever was interrupted, each one that is there is whole.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;

use engine::disk::{DirDisk, Disk as _, File, PermissionWarning, ShadowDisk};
use jiff::Timestamp;
use raft::{Archive, sealed_json};
use serde::{Deserialize, Serialize};

use super::names::{self, ENDING, Listed, PART, TIME, is_entry, is_ours, is_own};
use super::{BackupError, Result};

const FORMAT: u32 = 1;
/// Bytes read at once.
const READ_BYTES: u64 = 1024 * 1024;

/// One backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    pub(super) format: u32,
    /// Higher than that of all that were there when it was made: clocks go back. Backups that have none came before.
    #[serde(default)]
    pub(super) number: u64,
    /// When it was made: milliseconds since 1970.
    pub made_ms: u64,
    /// When its newest change was made, by the clock of the member that led: milliseconds since 1970.
    pub changed_ms: u64,
    /// The cluster's id. A store that was restored with the same flags has another one, with the same upper half.
    pub cluster_id: u64,
    /// The newest revision in it.
    pub revision: i64,
    /// The oldest revision that can be had from it.
    pub oldest: i64,
    /// The members, each with the number of its store, which no other store has.
    #[serde(default)]
    pub(super) stores: BTreeMap<u64, u64>,
    pub(super) files: Vec<Stored>,
    /// The name of its entry, if that was renamed or copied and no longer follows from `made_ms`.
    #[serde(skip)]
    renamed: Option<String>,
}

/// A file of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stored {
    /// What the member calls it.
    pub(super) name: String,
    /// Its name in the folder.
    pub(super) stored: String,
    pub(super) bytes: u64,
    pub(super) crc: u32,
}

impl Backup {
    /// Bytes of all its files, also those that others have too.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }

    /// When it was made, for people.
    #[must_use]
    pub fn time(&self) -> String {
        self.made().to_string()
    }

    /// Validates the files that it lists.
    fn validate(&self) -> std::result::Result<(), String> {
        let files = self.files.iter();
        names::validate(files.map(|file| Listed {
            name: &file.name,
            stored: &file.stored,
            bytes: file.bytes,
        }))
    }

    /// Whether nothing was restored between an older backup and this one, as far as they tell.
    fn goes_on_from(&self, older: &Backup) -> bool {
        // Who restores the same moment twice has the same id again, but members with new stores.
        let is_other = |(member, store)| self.stores.get(member).is_some_and(|now| now != store);
        self.cluster_id == older.cluster_id && !older.stores.iter().any(is_other)
    }

    fn made(&self) -> Timestamp {
        let made = i64::try_from(self.made_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
        made.unwrap_or_default()
    }

    /// The same as it stands in names, which are copied by tools that take a colon for a host's end.
    fn time_in_names(&self) -> String {
        self.made().strftime(TIME).to_string()
    }

    fn name(&self) -> String {
        format!("{}{ENDING}", self.time_in_names())
    }

    /// What a file is called in the folder that is its own.
    pub(super) fn own_name(&self, name: &str) -> String {
        format!("{}-{name}", self.time_in_names())
    }
}

/// See the module's text.
#[derive(Debug)]
pub struct Catalogue {
    disk: Arc<DirDisk>,
    path: String,
    /// Oldest first.
    backups: Vec<Backup>,
    /// Names of `.backup` files that cannot be read, and why.
    unreadable: Vec<(String, String)>,
    permission_warnings: Vec<PermissionWarning>,
}

impl Catalogue {
    /// Takes the folder for this process alone, and makes it if there is none. Restricts it and the backups in it to their owner.
    ///
    /// # Errors
    /// [`BackupError::Folder`], [`BackupError::Damaged`].
    pub fn open(path: &Path) -> Result<Catalogue> {
        let mut catalogue = Catalogue::read(DirDisk::open_or_create(path), path)?;
        catalogue.permission_warnings =
            catalogue.disk.restrict_permissions(&|name| is_ours(name) || is_entry(name));
        Ok(catalogue)
    }

    /// Opens a folder in which nothing is written, also while somebody else does: what is in it now is whole.
    ///
    /// # Errors
    /// As [`Catalogue::open`].
    pub fn open_read_only(path: &Path) -> Result<Catalogue> {
        Catalogue::read(DirDisk::open_unlocked(path), path)
    }

    fn read(disk: engine::Result<DirDisk>, path: &Path) -> Result<Catalogue> {
        let path = path.display().to_string();
        let unusable = |error| BackupError::Folder(format!("the folder of backups cannot be used: {error}"));
        let disk = disk.map_err(unusable)?;
        let names = disk.list().map_err(|error| BackupError::Folder(format!("{path}: {error}")))?;
        if names.iter().any(|name| name == "CURRENT" || name == "member") {
            return Err(BackupError::Folder(format!(
                "{path} is a data directory: name a folder for backups"
            )));
        }
        let (mut backups, mut unreadable) = (Vec::new(), Vec::new());
        for name in names.into_iter().filter(|name| name.ends_with(ENDING)) {
            match sealed_json::load::<Backup>(&disk, &name) {
                Ok(Some(backup)) if backup.format == FORMAT => match backup.validate() {
                    Ok(()) => {
                        backups.push(Backup { renamed: (name != backup.name()).then_some(name), ..backup })
                    }
                    Err(reason) => unreadable.push((name, reason)),
                },
                Ok(Some(_)) => unreadable.push((name, "it is of another version of the format".to_owned())),
                Ok(None) => {}
                Err(error) => unreadable.push((name, error.to_string())),
            }
        }
        backups.sort_by_key(|backup| (backup.number, backup.made_ms, backup.revision));
        Ok(Catalogue { disk: Arc::new(disk), path, backups, unreadable, permission_warnings: Vec::new() })
    }

    /// What [`Catalogue::open`] could not restrict to its owner.
    #[must_use]
    pub fn permission_warnings(&self) -> &[PermissionWarning] {
        &self.permission_warnings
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
                    "; the newest that can be read was made {}: name a revision or a time that it has",
                    newest.time()
                )
            });
            let (file, reason) = (format!("{}/{newer}", self.path), format!("{reason}{instead}"));
            return Err(BackupError::Damaged { file, reason });
        }
        newest.ok_or_else(|| BackupError::NotThere("there is no backup".to_owned()))
    }

    /// How many of them, the oldest ones, are of a past that ended with a restore: what came after gave their revisions out again.
    #[must_use]
    pub fn abandoned(&self) -> usize {
        let ends = |pair: &[Backup]| !pair[1].goes_on_from(&pair[0]);
        self.backups.windows(2).rposition(ends).map_or(0, |last| last + 1)
    }

    /// What is in a backup, opened for reading; nothing in the folder is changed.
    ///
    /// # Errors
    /// [`BackupError::Damaged`].
    pub(super) fn archive(&self, files: &[Stored]) -> Result<Archive> {
        self.archive_of(self.opened(files)?)
    }

    /// All these files, by what the member calls them: from now on they can be read, even if the backup is removed.
    fn opened(&self, files: &[Stored]) -> Result<Vec<(String, Arc<dyn File>)>> {
        files.iter().map(|file| Ok((file.name.clone(), self.file(file)?))).collect()
    }

    fn archive_of(&self, opened: Vec<(String, Arc<dyn File>)>) -> Result<Archive> {
        let damaged = |reason: String| BackupError::Damaged { file: self.path.clone(), reason };
        let disk = ShadowDisk::new(opened).map_err(|error| damaged(error.to_string()))?;
        Archive::open(Arc::new(disk), engine::Options::default()).map_err(|error| damaged(error.to_string()))
    }

    /// Reads every file of a backup; `told` hears how many bytes were read.
    ///
    /// # Errors
    /// [`BackupError::Damaged`] with the first that is not as it was written.
    pub fn check(&self, backup: &Backup, told: &mut dyn FnMut(u64)) -> Result<()> {
        let opened = self.opened(&backup.files)?;
        for (stored, (_, file)) in backup.files.iter().zip(&opened) {
            if self.crc(stored, &**file, told)? != stored.crc {
                return Err(self.damaged(stored, "its checksum does not match"));
            }
        }
        self.archive_of(opened).map(drop)
    }

    /// Reads a file for its checksum.
    fn crc(&self, stored: &Stored, file: &dyn File, told: &mut dyn FnMut(u64)) -> Result<u32> {
        let (mut at, mut crc) = (0, crc32fast::Hasher::new());
        while at < stored.bytes {
            let len = READ_BYTES.min(stored.bytes - at);
            let mut part = vec![0; usize::try_from(len).expect("1 MiB at most")];
            file.read_at(at, &mut part).map_err(|error| self.damaged(stored, &error.to_string()))?;
            crc.update(&part);
            at += len;
            told(len);
        }
        Ok(crc.finalize())
    }

    /// Opens a file that is as long as it was.
    fn file(&self, stored: &Stored) -> Result<Arc<dyn File>> {
        let opened = self.disk.open(&stored.stored);
        let file = opened.map_err(|error| self.damaged(stored, &error.to_string()))?;
        match file.len() {
            Ok(len) if len == stored.bytes => Ok(file),
            Ok(len) => Err(self.damaged(stored, &format!("{len} bytes of {}", stored.bytes))),
            Err(error) => Err(self.damaged(stored, &error.to_string())),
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
        let name = format!("{stored}{PART}");
        let file = self.create_anew(&name).map_err(|error| self.unwritten(&name, &error))?;
        Ok(Part { name, stored: stored.to_owned(), file, bytes: 0, crc: crc32fast::Hasher::new() })
    }

    fn create_anew(&self, name: &str) -> std::io::Result<Arc<dyn File>> {
        // A part that was interrupted.
        if self.disk.list()?.iter().any(|there| there == name) {
            self.disk.remove(name)?;
        }
        self.disk.create(name)
    }

    /// Writes the next bytes of a file.
    pub(super) fn write(&self, part: &mut Part, bytes: &[u8]) -> Result<()> {
        let written = part.file.write_at(part.bytes, &[IoSlice::new(bytes)]);
        written.map_err(|error| self.unwritten(&part.name, &error))?;
        part.bytes += bytes.len() as u64;
        part.crc.update(bytes);
        Ok(())
    }

    /// Ends a file that the member calls `name` and that has this checksum there.
    pub(super) fn end(&self, part: Part, name: &str, crc: u32) -> Result<Stored> {
        let Part { name: old, stored, file, bytes, crc: found } = part;
        let stored = Stored { name: name.to_owned(), stored, bytes, crc };
        if found.finalize() != crc {
            return Err(self.damaged(&stored, "it came with another checksum"));
        }
        let ended = file.sync().and_then(|()| self.disk.rename(&old, &stored.stored));
        ended.map_err(|error| self.unwritten(&old, &error))?;
        Ok(stored)
    }

    /// Adds a backup whose files are all there.
    pub(super) fn add(&mut self, backup: Backup) -> Result<()> {
        let name = backup.name();
        self.disk.sync_dir().map_err(|error| self.unwritten(&name, &error))?;
        sealed_json::store(&*self.disk, &name, &backup)
            .map_err(|error| BackupError::Folder(error.to_string()))?;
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
            self.disk.remove(&name).map_err(|error| self.unwritten(&name, &error))?;
        }
        self.disk.sync_dir().map_err(|error| self.unwritten("", &error))?;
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
        self.remove_unknown(|name| is_ours(name) && !name.ends_with(ENDING))?;
        Ok(gone)
    }

    /// Removes what interrupted backups have left and no other one can use.
    pub(super) fn tidy(&self) -> Result<()> {
        self.remove_unknown(|name| name.ends_with(PART) && is_ours(name) || is_own(name))
    }

    /// Removes the files that `may_go` admits and no backup has.
    fn remove_unknown(&self, may_go: impl Fn(&str) -> bool) -> Result<()> {
        if !self.unreadable.is_empty() {
            // Nobody knows which files are theirs.
            return Ok(());
        }
        let failed = |error: std::io::Error| BackupError::Folder(format!("{}: {error}", self.path));
        let all = self.backups.iter().flat_map(|backup| &backup.files);
        let known: BTreeSet<&str> = all.map(|file| &*file.stored).collect();
        for name in self.disk.list().map_err(failed)? {
            if !known.contains(&*name) && may_go(&name) {
                self.disk.remove(&name).map_err(failed)?;
            }
        }
        Ok(())
    }

    fn unwritten(&self, name: &str, error: &std::io::Error) -> BackupError {
        BackupError::Folder(format!("{}/{name}: {error}", self.path))
    }
}

/// A file on its way.
pub(super) struct Part {
    name: String,
    stored: String,
    file: Arc<dyn File>,
    bytes: u64,
    crc: crc32fast::Hasher,
}

/// A backup that has no files yet.
pub(super) fn empty(number: u64, made_ms: u64, cluster_id: u64) -> Backup {
    Backup {
        format: FORMAT,
        number,
        made_ms,
        changed_ms: 0,
        cluster_id,
        revision: 0,
        oldest: 0,
        stores: BTreeMap::new(),
        files: Vec::new(),
        renamed: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
            ("notes-of-mine", false, "somebody's"),
            ("household.tab", false, "somebody's"),
            ("README", false, "somebody's"),
        ] {
            assert_eq!(is_ours(name), is, "{name}: {why}");
        }
    }
}
