//! Checks, locks and creates the data directory before the store opens it.
//!
//! INVARIANTS
//! * [`validate`] is read-only, so a start that it rejects leaves no trace.
//! * [`take_existing`] creates nothing: a directory that was never used has no lock file, so no process can
//!   hold it.
//! * Only [`make`] creates anything. It is called last, after all other checks have passed.
//! * Foreign files, such as those of a launcher, do not prevent a start and are never removed.

pub mod etcd_guard;
pub mod permissions;
pub mod shadow;
pub mod swap;

use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use engine::disk::{DirDisk, Disk as _, LOCK};
use sorted::DynSort as _;

use crate::errors::ServeError;
use crate::values::spelling::Remedies;

/// The file that exists in every store that has data.
pub const MANIFEST_POINTER: &str = "CURRENT";
/// The file that exists once a member has been started on the directory.
pub const IDENTITY: &str = "IDENTITY";
/// Marks a directory into which a tool is writing a store, until the store has its identity. A partial store
/// may otherwise look like an unused directory.
const UNFINISHED: &str = "UNFINISHED";
/// Marks a store that is being copied from a peer.
pub const JOINING: &str = "JOINING";
/// Marks a store that is being rebuilt from peers, and will be replaced once the new store is complete.
pub const REBUILD: &str = "REBUILD";
/// The file that holds the source cluster's snapshot during a migration.
pub const MIGRATING: &str = "MIGRATING";
/// The temporary file into which a compressed snapshot is unpacked. It is unlinked right after it is created.
pub(crate) const UNPACKING: &str = "UNPACKING";
/// Records which state of etcd's database was imported in place.
pub const ETCD_SOURCE: &str = "ETCD-SOURCE";
/// The file with the raft vote of a member that switches from etcd in place. It must outlive an interrupted
/// import, so [`clear`] leaves it.
pub const ETCD_VOTE: &str = "ETCD-VOTE";
/// The subdirectory of etcd's data directory into which `--import-etcd-data` writes the store.
pub const IMPORTED_STORE: &str = "keelson-store";
/// The subdirectory with the checkpoint of a running backup. One that a killed process left is removed at the
/// next start.
pub const CHECKPOINT: &str = "checkpoint";
/// Files that an interrupted first start may leave.
const LEFTOVERS: [&str; 6] = [LOCK, "CURRENT.new", "IDENTITY.new", JOINING, "MANIFEST-", "LOG-END"];

/// One message for each kind of file outside the live store that may still contain deleted values, with the
/// remedy.
pub fn other_copies(data_dir: &Path) -> Vec<&'static str> {
    let has_backup = data_dir.join(CHECKPOINT).exists();
    let has_etcd = data_dir.ends_with(IMPORTED_STORE) && data_dir.with_file_name("member").exists();
    let entries = std::fs::read_dir(data_dir).into_iter().flatten().flatten();
    let names: Vec<_> = entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    let has_diverged = names.iter().any(|it| it.ends_with(".diverged") && raft::is_store_file(it));
    let was_recovered = names.iter().any(|it| swap::is_kept(it));
    let reasons = [
        was_recovered.then_some(
            "a recovery has left another store in the data directory; delete `before-recovery-*` and `undone-recovery-*`",
        ),
        has_diverged
            .then_some("the files of a diverged store are still in the data directory; delete `*.diverged`"),
        has_backup.then_some("a running backup uses their files; wait for its end"),
        has_etcd.then_some("etcd's files are still in the data directory; delete its subdirectory `member`"),
    ];
    reasons.into_iter().flatten().collect()
}

/// Resolves `path` against the working directory.
pub fn absolute(path: &Path) -> Result<PathBuf, ServeError> {
    std::path::absolute(path).map_err(|error| failed(path, &error))
}

/// Whether a member was started on the directory before.
pub fn has_member(path: &Path) -> bool {
    path.join(IDENTITY).exists()
}

/// Whether the directory has a store, or the remains of one, that is not an unfinished import.
pub fn has_store(path: &Path) -> bool {
    has_member(path) || path.join(MANIFEST_POINTER).exists() && !path.join(UNFINISHED).exists()
}

/// Whether Keelson may create, overwrite or remove an entry with this name.
fn is_ours(name: &str) -> bool {
    let own = [UNFINISHED, MIGRATING, UNPACKING, ETCD_SOURCE, CHECKPOINT];
    raft::is_store_file(name)
        || swap::is_staging(name)
        || own.contains(&name)
        || name.strip_suffix(".new") == Some(ETCD_SOURCE)
}

/// Rejects a directory that holds another program's data. `remedies` spells the settings in the error.
///
/// # Errors
/// [`ServeError::Config`] naming the directory and its contents; [`ServeError::DataDir`] if it cannot be
/// read.
pub fn validate(path: &Path, remedies: Remedies) -> Result<(), ServeError> {
    let entries = match std::fs::read_dir(path) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(failed(path, &error)),
    };
    let mut names = Vec::new();
    for entry in entries {
        let name = entry.map_err(|error| failed(path, &error))?.file_name();
        names.push(name.to_string_lossy().into_owned());
    }
    names.dyn_sort();
    match strangers(&names, &remedies.import()) {
        None => {
            let is_known = |name: &str| ["lost+found", etcd_guard::GUARD].contains(&name);
            let unrelated =
                names.iter().find(|name| !is_ours(name) && !is_known(name) && !name.starts_with(ETCD_VOTE));
            if let Some(file) = unrelated.filter(|_| !has_store(path)) {
                tracing::warn!(data_dir = %path.display(), file, "creating a new store in a directory with unrelated files");
            }
            Ok(())
        }
        Some(reason) => Err(rejected(path, &reason, remedies)),
    }
}

/// The error for a server that may not import the etcd data directory `path`.
pub(crate) fn is_etcds(path: &Path, remedies: Remedies) -> ServeError {
    rejected(path, &etcd_remedy("is an etcd data directory: start the server", &remedies.import()), remedies)
}

fn etcd_remedy(start: &str, import: &str) -> String {
    format!(
        "{start} with {import} to import it in place, or copy it into a new directory with `keelson import --from`"
    )
}

fn rejected(path: &Path, reason: &str, remedies: Remedies) -> ServeError {
    let other = remedies.data_dir("DIR");
    ServeError::Config(format!("{} {reason}; or choose another directory with {other}", path.display()))
}

/// Why a directory with these sorted entry names cannot be used as a data directory; `None` if it can. `import`
/// is the text that enables an import.
fn strangers(names: &[String], import: &str) -> Option<String> {
    let has = |name: &str| names.iter().any(|other| other == name);
    let has_store = has(MANIFEST_POINTER) || has(IDENTITY);
    if has_store && (has("member") || has(IMPORTED_STORE)) {
        return Some("holds the files of both etcd and Keelson: move one set away".to_owned());
    } else if has("member") && has(IMPORTED_STORE) {
        return Some(format!(
            "has etcd's data in `member` and Keelson's in `keelson-store`, from an import in place: move both away if they are not \
             needed, or start the server with {import}"
        ));
    } else if has("member") {
        return Some(etcd_remedy("is an etcd data directory: start the server", import));
    } else if has("snap") && has("wal") {
        let start = "is the `member` subdirectory of an etcd data directory: start the server on the parent";
        return Some(etcd_remedy(start, import));
    } else if has(IMPORTED_STORE) {
        let text = "has the subdirectory keelson-store, from an import in place: move it away if its data is not needed";
        return Some(text.to_owned());
    }
    if has(UNFINISHED) && !has(IDENTITY) {
        let text = "holds the files of an interrupted import, restore or migration: run that command again";
        return Some(text.to_owned());
    }
    if has_store {
        return None;
    }
    let strange =
        names.iter().find(|name| is_ours(name) && !LEFTOVERS.iter().any(|ours| name.starts_with(ours)))?;
    Some(if strange.ends_with(".seg") || strange.ends_with(".tab") {
        format!(
            "has data ({strange}) but no {MANIFEST_POINTER}, which points to the manifest; restore that \
             file"
        )
    } else {
        format!(
            "has no store, but contains {strange}, a file name that Keelson reserves: move that file away"
        )
    })
}

/// Waits until no other process holds the directory's lock. Ignores other errors, which [`take_existing`]
/// reports.
#[allow(clippy::disallowed_methods, reason = "a simulation has no other processes")]
pub async fn released(path: &Path) {
    let Ok(lock) = std::fs::File::open(path.join(LOCK)) else { return };
    let is_held = || matches!(lock.try_lock_shared(), Err(std::fs::TryLockError::WouldBlock));
    if is_held() {
        tracing::warn!(data_dir = %path.display(), "waiting for another process to release the data directory");
    }
    while is_held() {
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    // Closing would leave the lock to a child that was forked meanwhile.
    let _ = lock.unlock();
}

/// Locks a previously used directory exclusively; `None` if it was never used.
///
/// # Errors
/// [`ServeError::Open`] if another process uses it, or it cannot be written.
pub fn take_existing(path: &Path) -> Result<Option<DirDisk>, ServeError> {
    if !path.join(LOCK).exists() {
        return Ok(None);
    }
    DirDisk::open(path).map(Some).map_err(ServeError::Open)
}

/// Creates the directory if necessary, and locks it exclusively.
///
/// # Errors
/// [`ServeError::DataDir`] if it cannot be created; else as [`take_existing`].
pub fn make(path: &Path) -> Result<DirDisk, ServeError> {
    let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
    made.map_err(|error| failed(path, &error))?;
    DirDisk::open(path).map_err(ServeError::Open)
}

/// Creates and locks a directory for a store that a tool writes, and marks it as unfinished until
/// [`finish_new`]. Removes the remains of an earlier unfinished store. Apart from those, the directory must
/// have none of Keelson's files, except the lock file of a rejected start.
///
/// # Errors
/// [`ServeError::Config`] if the directory is in use; else as [`make`].
pub fn make_new(path: &Path) -> Result<DirDisk, ServeError> {
    if path.join(UNFINISHED).exists() && !path.join(IDENTITY).exists() {
        let held = DirDisk::open(path).map_err(ServeError::Open)?;
        clear(path).map_err(|error| failed(path, &error))?;
        drop(held);
    }
    validate(path, Remedies::FLAGS)?;
    let is_something = |entry: std::io::Result<std::fs::DirEntry>| {
        entry.is_ok_and(|entry| entry.file_name() != LOCK && is_ours(&entry.file_name().to_string_lossy()))
    };
    let is_used = std::fs::read_dir(path).is_ok_and(|mut entries| entries.any(is_something));
    if is_used {
        return Err(ServeError::Config(format!(
            "{} is not empty; specify a new directory with --data-dir",
            path.display()
        )));
    }
    let disk = permissions::restrict_for_command(make(path)?);
    let marked = disk.create(UNFINISHED).and_then(|_| disk.sync_dir());
    marked.map_err(|error| failed(path, &error))?;
    Ok(disk)
}

/// Removes the `UNFINISHED` marker that [`make_new`] created. Call it once the store's identity file is
/// written.
pub fn finish_new(disk: &DirDisk) -> std::io::Result<()> {
    disk.remove(UNFINISHED)?;
    disk.sync_dir()
}

/// Runs [`finish_new`] if the process that wrote the store's identity exited before doing so.
pub fn finish_interrupted(path: &Path, disk: &DirDisk) -> Result<(), ServeError> {
    if has_member(path) && path.join(UNFINISHED).exists() {
        finish_new(disk).map_err(|error| failed(path, &error))?;
    }
    Ok(())
}

/// Removes Keelson's files from a directory that had none before. The `UNFINISHED` mark is removed last,
/// since without it the remaining files may look like an interrupted first start.
pub fn clear(path: &Path) -> std::io::Result<()> {
    for entry in std::fs::read_dir(path)? {
        let entry = entry?;
        let name = entry.file_name();
        if is_ours(&name.to_string_lossy()) && name != UNFINISHED && !entry.file_type()?.is_dir() {
            std::fs::remove_file(entry.path())?;
        }
    }
    match std::fs::remove_file(path.join(UNFINISHED)) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Removes a backup's checkpoint directory, if it exists. If `path` is not a directory or has foreign files,
/// logs a warning and removes nothing.
pub fn remove_checkpoint(path: &Path) {
    let is_generated = |entry: &std::fs::DirEntry| {
        entry.file_name().to_str().is_some_and(|name| name == LOCK || engine::is_store_file(name))
    };
    let remove = || {
        if !path.symlink_metadata()?.is_dir() {
            return Err(std::io::ErrorKind::NotADirectory.into());
        }
        let entries = std::fs::read_dir(path)?.collect::<std::io::Result<Vec<_>>>()?;
        if let Some(entry) = entries.iter().find(|entry| !is_generated(entry)) {
            return Err(std::io::Error::other(format!(
                "{:?} is not part of a checkpoint",
                entry.file_name()
            )));
        }
        entries.iter().try_for_each(|entry| std::fs::remove_file(entry.path()))?;
        std::fs::remove_dir(path)
    };
    if let Err(error) = remove()
        && error.kind() != std::io::ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), %error, "failed to remove the checkpoint directory; move it away, or backups will fail");
    }
}

pub(crate) fn failed(path: &Path, error: &std::io::Error) -> ServeError {
    ServeError::DataDir { path: path.display().to_string(), reason: error.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whose_a_directory_is() {
        for (names, want, why) in [
            ("", None, "empty"),
            ("lost+found", None, "a file system's root"),
            ("LOCK", None, "a start was refused once"),
            ("LOCK MANIFEST-00000001 CURRENT.new LOG-END", None, "a first start was cut off"),
            (
                "LOCK UNFINISHED",
                Some("holds the files of an interrupted import"),
                "a restore was cut off at its beginning",
            ),
            (
                "CURRENT UNFINISHED",
                Some("holds the files of an interrupted import"),
                "the same, a little later",
            ),
            ("IDENTITY UNFINISHED", None, "a member's: only the mark is left"),
            ("CURRENT IDENTITY 00000001.seg", None, "a member's"),
            ("CURRENT notes.txt", None, "a member's, and a file that somebody put there"),
            ("IDENTITY", None, "a member's whose data is gone: said when it is opened"),
            ("member", Some("is an etcd data directory"), "etcd's"),
            ("snap wal", Some("is the `member` subdirectory"), "etcd's member directory"),
            ("CURRENT member", Some("holds the files of both etcd and Keelson"), "both: nobody may touch it"),
            ("config name new_member_envs", None, "a launcher's files"),
            ("LOCK LOCKFILE member_id snap", None, "the same, with similar names"),
            ("checkpoint", Some("has no store, but contains checkpoint"), "a start would remove it"),
            ("export.tab installer.run names.sort", None, "the user's, with the engine's suffixes"),
            ("PEERS", Some("has no store, but contains PEERS"), "the remains of a member"),
            ("keelson-store", Some("has the subdirectory"), "never an empty store beside imported data"),
            ("00000001.seg", Some("has data (00000001.seg) but no CURRENT"), "ours, without its head"),
        ] {
            let names: Vec<String> = names.split_whitespace().map(str::to_owned).collect();
            let got = strangers(&names, "--import-etcd-data");
            match want {
                None => assert_eq!(got, None, "{names:?}: {why}"),
                Some(want) => {
                    let got = got.unwrap_or_else(|| panic!("{names:?}: {why}: not refused"));
                    assert!(got.starts_with(want), "{names:?}: {why}: {got}");
                }
            }
        }
    }

    #[test]
    fn nobody_starts_on_a_store_whose_making_was_cut_off() {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::create_dir(dir.path().join("lost+found")).expect("made");
        drop(make_new(dir.path()).expect("the root of a file system is empty"));
        std::fs::write(dir.path().join(MANIFEST_POINTER), "").expect("written");
        let error =
            validate(dir.path(), Remedies::FLAGS).expect_err("it looks like a first start").to_string();
        assert!(error.contains("interrupted"), "{error}");
        std::fs::write(dir.path().join("config"), "").expect("written");
        let again = make_new(dir.path()).expect("it begins anew");
        assert!(dir.path().join("config").exists(), "a launcher's file stays");
        assert!(!dir.path().join(MANIFEST_POINTER).exists());
        finish_new(&again).expect("ended");
        validate(dir.path(), Remedies::FLAGS).expect("nothing is left");
    }

    #[test]
    fn only_making_makes_anything() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("a").join("b");
        validate(&path, Remedies::FLAGS).expect("nothing is nobody's");
        assert!(take_existing(&path).expect("nothing to take").is_none());
        assert!(!dir.path().join("a").exists(), "looking makes nothing");
        let held = make(&path).expect("made");
        let error = take_existing(&path).expect_err("it is held").to_string();
        assert!(error.contains("in use by another process"), "{error}");
        drop(held);
        assert!(take_existing(&path).expect("free again").is_some());
        let file = dir.path().join("file");
        std::fs::write(&file, "text").expect("written");
        assert!(
            matches!(validate(&file, Remedies::FLAGS), Err(ServeError::DataDir { .. })),
            "a file is no directory"
        );
    }
}
