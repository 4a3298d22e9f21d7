//! Replaces the store of a data directory with a recovered one, so that a crash leaves one or the other. The
//! directory may be a mount point, so its files are moved, and not the directory itself.
//!
//! 1. The new store is written to `RECOVERY.tmp/new`, and `IDENTITY` is copied to `RECOVERY.tmp/old`.
//! 2. `IDENTITY` is replaced by a placeholder, which every release rejects. This COMMITS the recovery.
//! 3. The old store's files move to `RECOVERY.tmp/old`, which then becomes `before-recovery-N`.
//! 4. The new store's files move up, `IDENTITY` last.
//!
//! An UNDO takes the same steps in `UNDO.tmp`, and keeps the recovered store in `undone-recovery-N`. Its new
//! store is `before-recovery-N`, which becomes `UNDO.tmp/new` only after the commit, so it is never discarded.
//!
//! After a crash, [`settle`] discards the new store if there is no placeholder, and otherwise continues. All
//! functions need the directory's lock.

use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::{fs, io};

use engine::disk::{DirDisk, Disk};
use raft::{Identity, sealed_json};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{ETCD_SOURCE, IDENTITY, LOCK, failed, make};
use crate::errors::ServeError;

/// The file beside a kept store that describes the recovery.
const REPORT: &str = "RECOVERY";

/// The names of the subdirectories for one direction.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Swap {
    /// Has the files of an unfinished swap.
    staging: &'static str,
    /// With a number, has a store that was swapped out.
    kept_prefix: &'static str,
}

const RECOVERY: Swap = Swap { staging: "RECOVERY.tmp", kept_prefix: "before-recovery-" };
const UNDO: Swap = Swap { staging: "UNDO.tmp", kept_prefix: "undone-recovery-" };

/// Whether this is the name of a subdirectory with the files of an unfinished swap.
pub(super) fn is_staging(name: &str) -> bool {
    [RECOVERY, UNDO].iter().any(|swap| name == swap.staging)
}

/// Whether this is the name of a subdirectory with a store that was swapped out.
pub(super) fn is_kept(name: &str) -> bool {
    [RECOVERY, UNDO].iter().any(|swap| name.starts_with(swap.kept_prefix))
}

/// Creates the directory for the new store.
pub(crate) fn begin(path: &Path) -> Result<DirDisk, ServeError> {
    create_staging(path, RECOVERY, &["old", "new"])?;
    make(&path.join(RECOVERY.staging).join("new"))
}

/// Commits the complete new store. [`settle`] then moves it into place.
pub(crate) fn commit(path: &Path, report: &impl Serialize) -> Result<(), ServeError> {
    sealed_json::store(&make(&path.join(RECOVERY.staging).join("old"))?, REPORT, report)?;
    replace_identity(path, RECOVERY)
}

/// Commits the return to the store in [`last_kept`]. [`settle`] then moves it into place.
pub(crate) fn commit_undo(path: &Path) -> Result<(), ServeError> {
    create_staging(path, UNDO, &["old"])?;
    drop(make(&path.join(UNDO.staging).join("old"))?);
    replace_identity(path, UNDO)
}

/// Whether an undo was committed, and has not been settled.
pub(crate) fn is_undoing(path: &Path, disk: &dyn Disk) -> Result<bool, ServeError> {
    Ok(path.join(UNDO.staging).exists() && Identity::is_placeholder(disk)?)
}

/// Finishes a committed swap, or removes the files of one that was not committed.
pub fn settle(path: &Path, disk: &dyn Disk) -> Result<(), ServeError> {
    [RECOVERY, UNDO].into_iter().try_for_each(|swap| settle_one(path, disk, swap))
}

fn settle_one(path: &Path, disk: &dyn Disk, swap: Swap) -> Result<(), ServeError> {
    let staging = path.join(swap.staging);
    if !staging.exists() {
        return Ok(());
    }
    let directories = [&staging.join("old"), &staging.join("new"), &staging];
    let mut is_moving = Identity::is_placeholder(disk)?;
    let mut finish = || -> io::Result<()> {
        while is_moving {
            // Also before the first move, since the last process may have ended before its own were durable.
            directories.into_iter().filter(|it| it.exists()).try_for_each(|it| sync(it))?;
            sync(path)?;
            let moves = next_moves(path, swap)?;
            moves.iter().try_for_each(|(from, to)| fs::rename(from, to))?;
            is_moving = !moves.is_empty();
        }
        sync(path)?;
        // An empty one may still belong to root, and then cannot be listed.
        let mut existing = directories.into_iter().filter(|it| it.exists());
        existing.try_for_each(|it| fs::remove_dir(it).or_else(|_| fs::remove_dir_all(it)))
    };
    finish().map_err(|error| failed(&staging, &error))
}

/// Rejects a directory in which a recovery has moved only some files, for a tool that only reads it.
///
/// # Errors
/// [`engine::Error::Refused`] with the remedy.
pub fn check_finished(disk: &dyn Disk) -> engine::Result<()> {
    match Identity::load(disk) {
        Err(raft::Error::Storage(text)) if Identity::is_placeholder(disk) == Ok(true) => {
            Err(engine::Error::refused(text))
        }
        _ => Ok(()),
    }
}

/// The directory with the store from before the last recovery. It need not exist.
pub(crate) fn last_kept(path: &Path) -> PathBuf {
    kept(path, RECOVERY, 0)
}

/// The directory with the store of the last recovery that was undone.
pub(crate) fn last_undone(path: &Path) -> PathBuf {
    kept(path, UNDO, 0)
}

/// The report of the last recovery, unless its old store was deleted.
pub(crate) fn last_report<T: DeserializeOwned>(path: &Path) -> Option<T> {
    report(&last_kept(path))
}

/// The reports beside the stores that are kept in `path`, and its own if it is such a store.
pub(crate) fn reports<T: DeserializeOwned>(path: &Path) -> Vec<T> {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let kept = entries.filter(|it| it.file_name().to_str().is_some_and(is_kept)).map(|it| it.path());
    kept.chain([path.to_owned()]).filter_map(|directory| report(&directory)).collect()
}

fn report<T: DeserializeOwned>(directory: &Path) -> Option<T> {
    sealed_json::decode(&fs::read(directory.join(REPORT)).ok()?).ok()
}

/// The subdirectory for kept stores whose number is `ahead` of the highest that exists, or of 0.
fn kept(path: &Path, Swap { kept_prefix, .. }: Swap, ahead: u64) -> PathBuf {
    let number =
        |entry: fs::DirEntry| entry.file_name().to_str()?.strip_prefix(kept_prefix)?.parse::<u32>().ok();
    let last = fs::read_dir(path).into_iter().flatten().flatten().filter_map(number).max();
    path.join(format!("{kept_prefix}{}", last.map_or(0, u64::from) + ahead))
}

fn create_staging(path: &Path, swap: Swap, subdirectories: &[&str]) -> Result<(), ServeError> {
    let staging = path.join(swap.staging);
    let create = || {
        let owner = path.join(IDENTITY).metadata()?;
        give(&path.join(LOCK), &owner)?;
        let inner = subdirectories.iter().map(|name| staging.join(name));
        [staging.clone()].into_iter().chain(inner).try_for_each(|directory| {
            fs::DirBuilder::new().mode(0o700).create(&directory).and_then(|()| give(&directory, &owner))
        })
    };
    create().map_err(|error| failed(path, &error))
}

/// Copies the files that both stores need, and then replaces the identity by the placeholder.
fn replace_identity(path: &Path, swap: Swap) -> Result<(), ServeError> {
    let (staging, identity) = (path.join(swap.staging), path.join(IDENTITY));
    Identity::store_placeholder(&make(&staging)?)?;
    let replace = || {
        let old = staging.join("old");
        // After a switch in place, a store starts beside etcd's files only with the record of their import.
        for name in [IDENTITY, ETCD_SOURCE].into_iter().filter(|name| path.join(name).exists()) {
            fs::copy(path.join(name), old.join(name))?;
            sync(&old.join(name))?;
        }
        give(&staging, &identity.metadata()?)?;
        [&old, &staging, path].into_iter().try_for_each(sync)?;
        fs::rename(staging.join(IDENTITY), &identity)
    };
    replace().map_err(|error| failed(path, &error))
}

/// The next renames of a committed swap, which may become durable in any order; none at its end.
fn next_moves(path: &Path, swap: Swap) -> io::Result<Vec<(PathBuf, PathBuf)>> {
    let (old, new) = (path.join(swap.staging).join("old"), path.join(swap.staging).join("new"));
    if swap == UNDO && old.exists() {
        if !new.exists() {
            return Ok(vec![(last_kept(path), new)]);
        }
        // The report, and whatever the operator has put beside it, would be deleted with the directory.
        let others = moves(&new, &old, |name| !name.is_some_and(raft::is_store_file))?;
        if !others.is_empty() {
            return Ok(others);
        }
    }
    let (from, to, last) = if old.exists() {
        (path, old.as_path(), (old.clone(), kept(path, swap, 1)))
    } else {
        (new.as_path(), path, (new.join(IDENTITY), path.join(IDENTITY)))
    };
    // The reserved space holds no data, and the new store needs it.
    let is_moved =
        |name: &str| raft::is_store_file(name) && ![IDENTITY, LOCK, engine::log::RESERVE].contains(&name);
    let mut moves = moves(from, to, |name| name.is_some_and(is_moved))?;
    if moves.is_empty() && last.0.exists() {
        moves.push(last);
    }
    Ok(moves)
}

/// A rename for each entry of `from` that `is_moved`, which gets its name if that is UTF-8.
fn moves(
    from: &Path,
    to: &Path,
    is_moved: impl Fn(Option<&str>) -> bool,
) -> io::Result<Vec<(PathBuf, PathBuf)>> {
    let mut moves = Vec::new();
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        if is_moved(name.to_str()) {
            moves.push((from.join(&name), to.join(&name)));
        }
    }
    Ok(moves)
}

/// If root has created `path`, gives it and its contents to the owner of the old store, as whom the member
/// runs.
fn give(path: &Path, owner: &fs::Metadata) -> io::Result<()> {
    let found = path.symlink_metadata()?;
    if found.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| give(&entry?.path(), owner))?;
    }
    if found.uid() == 0 && owner.uid() != 0 {
        std::os::unix::fs::lchown(path, Some(owner.uid()), Some(owner.gid()))?;
    }
    Ok(())
}

#[allow(clippy::disallowed_methods, reason = "a Disk cannot move files between directories")]
fn sync(path: &Path) -> io::Result<()> {
    fs::File::open(path)?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn store(label: &str, names: &[&str]) -> BTreeMap<String, String> {
        names.iter().map(|name| ((*name).to_owned(), raft::sealed_json::encode(&[label, name]))).collect()
    }

    fn read(path: &Path) -> BTreeMap<String, String> {
        let names = fs::read_dir(path).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap());
        let names = names.filter(|name| raft::is_store_file(name) && name != LOCK);
        names.map(|name| (name.clone(), fs::read_to_string(path.join(name)).unwrap())).collect()
    }

    #[test]
    fn a_crash_at_any_step_leaves_the_old_store_or_the_new_one() {
        let old = store("old", &[IDENTITY, "CURRENT", "00000001.seg", "00000002.seg", "PEERS"]);
        let new = store("new", &[IDENTITY, "CURRENT", "00000001.seg", "LINEAGE"]);
        let all_steps = 1 + old.len() + new.len();
        for steps in 0..=all_steps {
            let dir = tempfile::tempdir().unwrap();
            let (path, disk) = (dir.path(), make(dir.path()).unwrap());
            fs::write(path.join(IDENTITY), "").unwrap();
            drop(begin(path).unwrap());
            fs::write(path.join("config"), "").unwrap();
            for (files, directory) in [(&old, path), (&new, &path.join(RECOVERY.staging).join("new"))] {
                files.iter().for_each(|(name, text)| fs::write(directory.join(name), text).unwrap());
            }
            if steps > 0 {
                commit(path, &7).unwrap();
            }
            for _ in 1..steps {
                assert!(check_finished(&disk).unwrap_err().to_string().contains("run it again"));
                let (from, to) = next_moves(path, RECOVERY).unwrap().remove(0);
                fs::rename(from, to).unwrap();
            }
            settle(path, &disk).unwrap();
            assert_eq!(&read(path), if steps == 0 { &old } else { &new }, "after {steps} steps");
            assert_eq!(last_report(path), (steps > 0).then_some(7));
            assert!(steps == 0 || read(&path.join("before-recovery-1")) == old, "after {steps} steps");
            assert!(
                path.join("config").exists() && !path.join(RECOVERY.staging).exists(),
                "after {steps} steps"
            );
        }
    }

    #[test]
    fn a_crash_at_any_step_of_an_undo_loses_no_file() {
        let old = store("old", &[IDENTITY, "CURRENT", "00000001.seg", "PEERS"]);
        let new = store("new", &[IDENTITY, "CURRENT", "00000001.seg", "LINEAGE"]);
        // The commit, the move of the old store's directory, and those of its three other files.
        for steps in 0..=5 + old.len() + new.len() {
            let dir = tempfile::tempdir().unwrap();
            let (path, disk) = (dir.path(), make(dir.path()).unwrap());
            old.iter().for_each(|(name, text)| fs::write(path.join(name), text).unwrap());
            fs::write(path.join(ETCD_SOURCE), "").unwrap();
            drop(begin(path).unwrap());
            let staged = path.join(RECOVERY.staging).join("new");
            new.iter().for_each(|(name, text)| fs::write(staged.join(name), text).unwrap());
            commit(path, &7).and_then(|()| settle(path, &disk)).unwrap();
            fs::write(last_kept(path).join("notes"), "").unwrap();

            if steps == 0 { create_staging(path, UNDO, &["old"]) } else { commit_undo(path) }.unwrap();
            for _ in 1..steps {
                assert!(is_undoing(path, &disk).unwrap() && check_finished(&disk).is_err());
                let (from, to) = next_moves(path, UNDO).unwrap().remove(0);
                fs::rename(from, to).unwrap();
            }
            settle(path, &disk).unwrap();
            let (current, other, name) = if steps == 0 {
                (&new, &old, "before-recovery-1")
            } else {
                (&old, &new, "undone-recovery-1")
            };
            assert_eq!((&read(path), &read(&path.join(name))), (current, other), "after {steps} steps");
            assert_eq!((reports(path), last_kept(path).exists()), (vec![7], steps == 0));
            for file in
                [path.join(ETCD_SOURCE), path.join(name).join(ETCD_SOURCE), path.join(name).join("notes")]
            {
                assert!(file.exists() && !path.join(UNDO.staging).exists(), "{file:?} after {steps} steps");
            }
        }
    }
}
