//! File permissions: data is accessible to its owner only, in 0600 files in a 0700 directory.
//!
//! New files and directories are created with these modes. [`restrict`] removes group and other access from
//! existing ones.
//!
//! INVARIANTS
//! * Only files that the caller recognises are changed, and symbolic links to files are never followed.
//! * A shared directory (sticky, or with other files in it) keeps its mode: it may be `/tmp` or a home
//!   directory.
//! * A file or directory of another user keeps its mode, even if this process runs as root: the process may
//!   have access only through the group.

#![allow(clippy::disallowed_methods, reason = "this is the real disk")]

use std::fmt;
use std::fs::{DirEntry, File, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use super::dir::LOCK;

/// Mode of new directories.
pub(super) const DIRECTORY_MODE: u32 = 0o700;
const GROUP_AND_OTHER: u32 = 0o077;
const STICKY: u32 = 0o1000;
/// A directory that file systems create in their root. Its presence does not make the data directory count as
/// shared.
const LOST_AND_FOUND: &str = "lost+found";

/// A file or directory that may remain accessible to other users. Its text is a warning for the operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PermissionWarning {
    path: PathBuf,
    reason: String,
}

impl fmt::Display for PermissionWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PermissionWarning { path, reason } = self;
        write!(
            f,
            "cannot restrict {path:?} to its owner: {reason}; use `chmod go=` on it if no other user needs it"
        )
    }
}

/// Restricts `directory`, which is at `path`, and its files that `is_own` accepts. Returns at most one
/// warning for the directory and one for all files.
pub(super) fn restrict(
    directory: &File,
    path: &Path,
    is_own: &dyn Fn(&str) -> bool,
) -> Vec<PermissionWarning> {
    restrict_with(directory, path, is_own, Metadata::uid)
}

/// Finds the user who owns a file. Tests replace it, since only root can give a file away.
type OwnerOf = fn(&Metadata) -> u32;

fn restrict_with(
    directory: &File,
    path: &Path,
    is_own: &dyn Fn(&str) -> bool,
    owner_of: OwnerOf,
) -> Vec<PermissionWarning> {
    let warning = |path: PathBuf, error: io::Error| PermissionWarning { path, reason: error.to_string() };
    let entries = match std::fs::read_dir(path).and_then(Iterator::collect::<io::Result<Vec<_>>>) {
        Ok(entries) => entries,
        Err(error) => return vec![warning(path.to_owned(), error)],
    };
    let (own, others): (Vec<_>, Vec<_>) = entries
        .into_iter()
        .filter(|entry| entry.file_name() != LOST_AND_FOUND)
        .partition(|entry| entry.file_name().to_str().is_some_and(|name| name == LOCK || is_own(name)));
    let mut warnings = Vec::new();
    if let Err(error) = restrict_directory(directory, others.first(), owner_of) {
        warnings.push(warning(path.to_owned(), error));
    }
    let mut failures =
        own.iter().filter_map(|entry| Some(warning(entry.path(), restrict_file(entry, owner_of).err()?)));
    if let Some(mut first) = failures.next() {
        let more = failures.count();
        if more > 0 {
            first.reason += &format!(" ({more} more files in that directory are affected)");
        }
        warnings.push(first);
    }
    warnings
}

fn restrict_directory(directory: &File, other_entry: Option<&DirEntry>, owner_of: OwnerOf) -> io::Result<()> {
    let metadata = directory.metadata()?;
    if is_private(&metadata) {
        return Ok(());
    }
    if metadata.mode() & STICKY != 0 {
        return Err(io::Error::other("it is a shared directory (sticky bit)"));
    }
    if let Some(entry) = other_entry {
        return Err(io::Error::other(format!(
            "it also contains other files, such as {:?}",
            entry.file_name()
        )));
    }
    remove_access(directory, owner_of)
}

fn restrict_file(entry: &DirEntry, owner_of: OwnerOf) -> io::Result<()> {
    let restrict = || {
        let metadata = entry.metadata()?;
        if !metadata.is_file() || is_private(&metadata) {
            return Ok(());
        }
        // The flags matter if the name has been replaced by a link or a pipe since it was listed.
        let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
        remove_access(&OpenOptions::new().read(true).custom_flags(flags).open(entry.path())?, owner_of)
    };
    match restrict() {
        // Background work has removed it.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

fn remove_access(file: &File, owner_of: OwnerOf) -> io::Result<()> {
    let metadata = file.metadata()?;
    let owner = owner_of(&metadata);
    if owner != rustix::process::geteuid().as_raw() {
        return Err(io::Error::other(format!("it is owned by user {owner}")));
    }
    file.set_permissions(Permissions::from_mode(metadata.mode() & 0o7777 & !GROUP_AND_OTHER))?;
    // Some file systems, such as FAT and SMB mounts, accept the call and ignore it.
    if is_private(&file.metadata()?) {
        Ok(())
    } else {
        Err(io::Error::other("the file system ignores modes"))
    }
}

fn is_private(metadata: &Metadata) -> bool {
    metadata.mode() & GROUP_AND_OTHER == 0
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::disk::DirDisk;

    pub(crate) fn mode(path: &Path) -> u32 {
        path.metadata().unwrap().mode() & 0o7777
    }

    pub(crate) fn chmod(path: &Path, mode: u32) {
        std::fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }

    /// Creates the 0644 files `names` in `path` and restricts those that end with `.own`.
    fn restricted(path: &Path, directory_mode: u32, names: &[&str]) -> Vec<String> {
        for name in names {
            std::fs::write(path.join(name), "").unwrap();
            chmod(&path.join(name), 0o644);
        }
        chmod(path, directory_mode);
        let warnings = DirDisk::open(path).unwrap().restrict_permissions(&|name| name.ends_with(".own"));
        warnings.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn only_a_dedicated_directory_is_restricted() {
        for (before, other, after, warning, why) in [
            (0o755, None, 0o700, None, "dedicated"),
            (0o2775, Some(LOST_AND_FOUND), 0o2700, None, "the root of a volume"),
            (0o1777, None, 0o1777, Some("sticky bit"), "like /tmp"),
            (0o755, Some("notes"), 0o755, Some("such as \"notes\""), "like a home directory"),
            (0o700, Some("notes"), 0o700, None, "already private"),
        ] {
            let root = tempfile::tempdir().unwrap();
            let path = root.path();
            let names: Vec<&str> = other.into_iter().chain(["a.own"]).collect();
            let warnings = restricted(path, before, &names);
            assert_eq!((mode(path), mode(&path.join("a.own"))), (after, 0o600), "{why}");
            assert!(other.is_none_or(|name| mode(&path.join(name)) == 0o644), "{why}");
            assert_eq!(warnings.len(), usize::from(warning.is_some()), "{why}: {warnings:?}");
            assert!(warning.is_none_or(|text| warnings[0].contains(text)), "{why}: {warnings:?}");
        }
    }

    #[test]
    fn symbolic_links_are_not_followed() {
        let (root, outside) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
        chmod(outside.path(), 0o644);
        std::os::unix::fs::symlink(outside.path(), root.path().join("a.own")).unwrap();
        assert_eq!(restricted(root.path(), 0o755, &[]), [""; 0]);
        assert_eq!(mode(outside.path()), 0o644);
    }

    #[test]
    fn what_another_user_owns_gives_a_warning() {
        let root = tempfile::tempdir().unwrap();
        for (name, content) in [("a.own", "theirs"), ("b.own", "theirs"), ("c.own", "")] {
            std::fs::write(root.path().join(name), content).unwrap();
            chmod(&root.path().join(name), 0o644);
        }
        chmod(root.path(), 0o775);
        // Another user owns all but the empty file.
        let owner_of: OwnerOf =
            |metadata| metadata.uid() + u32::from(metadata.is_dir() || metadata.len() > 0);
        let reason = format!("owned by user {}", owner_of(&root.path().metadata().unwrap()));
        let warnings = restrict_with(&File::open(root.path()).unwrap(), root.path(), &|_| true, owner_of);
        let warnings: Vec<_> = warnings.iter().map(ToString::to_string).collect();
        assert_eq!(warnings.len(), 2, "{warnings:?}");
        assert!(warnings.iter().all(|text| text.contains(&reason)), "{warnings:?}");
        assert!(warnings[1].contains("1 more files"), "{warnings:?}");
        assert_eq!(["", "a.own", "c.own"].map(|name| mode(&root.path().join(name))), [0o775, 0o644, 0o600]);
    }
}
