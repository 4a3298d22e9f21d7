//! Stages a store that was converted from format 1 beside the old one, and switches to it crash-safely.
//!
//! Both use the same file names, so each new file is first written as `NAME.staged`, which every release
//! ignores when it opens a store.
//!
//! THE SWITCH
//! 1. [`commit`] replaces `IDENTITY` with a list of the staged files. From here on no older release opens the
//!    directory.
//! 2. [`finish`] removes the old files that the list does not name, and renames the staged ones.
//! 3. It renames `IDENTITY.staged` last.
//!
//! INVARIANT: before step 1 is durable the old store is intact, and staged files are worthless. After it,
//! steps 2 and 3 can be repeated.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use engine::disk::{Disk, File};
use serde::{Deserialize, Serialize};
use sorted::DynSort as _;

use crate::local::{STAGED_SUFFIX, identity, sealed_json};
use crate::types::{Error, Result};

/// Used in place of a file name in errors of the directory itself.
const DIRECTORY: &str = "data directory";

/// A view of a directory that shows only the new store's staged files, under their final names.
#[derive(Debug)]
pub(super) struct Staged(pub(super) Arc<dyn Disk>);

fn staged(name: &str) -> String {
    format!("{name}{STAGED_SUFFIX}")
}

impl Disk for Staged {
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.0.create(&staged(name))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.0.open(&staged(name))
    }

    fn open_uncached(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.0.open_uncached(&staged(name))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(&staged(from), &staged(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(&staged(name))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let all = self.0.list()?;
        let ours = all.iter().filter(|name| crate::local::is_store_file(name));
        let mut names: Vec<String> =
            ours.filter_map(|name| name.strip_suffix(STAGED_SUFFIX)).map(Into::into).collect();
        names.dyn_sort();
        Ok(names)
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.0.sync_dir()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.0.free_bytes()
    }

    fn total_bytes(&self) -> io::Result<u64> {
        self.0.total_bytes()
    }
}

/// The content of `IDENTITY` while the new store replaces the old one.
#[derive(Serialize, Deserialize)]
struct Switch {
    format: u32,
    /// Length of each file of the new store, by its final name.
    staged: BTreeMap<String, u64>,
}

/// Removes all staged files. Must not be called after [`commit`].
pub(super) fn discard(new: &Staged) -> Result<()> {
    for name in new.list().map_err(failed(DIRECTORY))? {
        new.remove(&name).map_err(failed(&staged(&name)))?;
    }
    Ok(())
}

/// Durably commits to the switch to the staged store.
pub(super) fn commit(new: &Staged) -> Result<()> {
    let mut switch = Switch { format: 1, staged: BTreeMap::new() };
    for name in new.list().map_err(failed(DIRECTORY))? {
        let len = new.open(&name).and_then(|file| file.sync().and_then(|()| file.len()));
        let len = len.map_err(failed(&staged(&name)))?;
        switch.staged.insert(name, len);
    }
    new.sync_dir().map_err(failed(DIRECTORY))?;
    sealed_json::store(&*new.0, identity::FILE, &switch)
}

/// Replaces the old store with the staged store. Must be called after `commit`.
pub(super) fn finish(disk: &dyn Disk) -> Result<()> {
    let switch: Option<Switch> = sealed_json::load(disk, identity::FILE)?;
    let files = switch.ok_or_else(|| Error::Storage(format!("{} is missing", identity::FILE)))?.staged;
    // The process that renamed `IDENTITY` may have died before it synced.
    disk.sync_dir().map_err(failed(DIRECTORY))?;
    let names = disk.list().map_err(failed(DIRECTORY))?;
    let is_staged = |name: &str| names.binary_search(&staged(name)).is_ok();
    for (name, len) in &files {
        let current = if is_staged(name) || name == identity::FILE { staged(name) } else { name.clone() };
        if !disk.open(&current).and_then(|file| file.len()).is_ok_and(|found| found == *len) {
            let name = staged(name);
            return Err(Error::Storage(format!("{name} of the converted store is missing or has changed")));
        }
    }
    for name in names.iter().filter(|name| engine::is_store_file(name) && !files.contains_key(*name)) {
        disk.remove(name).map_err(failed(name))?;
    }
    for name in files.keys().filter(|name| is_staged(name) && *name != identity::FILE) {
        disk.rename(&staged(name), name).map_err(failed(name))?;
    }
    disk.sync_dir().map_err(failed(DIRECTORY))?;
    disk.rename(&staged(identity::FILE), identity::FILE).map_err(failed(identity::FILE))?;
    disk.sync_dir().map_err(failed(DIRECTORY))
}

fn failed(name: &str) -> impl Fn(io::Error) -> Error {
    move |error| engine::Error::io(name, &error).into()
}
