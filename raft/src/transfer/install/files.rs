//! Manages and swaps the stores that can share a data directory during a rebuild: the current one, the new
//! one, and a saved one that had diverged. File name suffixes distinguish them.

use std::io;
use std::sync::Arc;

use engine::disk::{Disk, File};
use engine::log::RESERVE;
use sorted::DynSort as _;

use super::plan::{JOINING, Mark, Plan, REBUILD, Swap};
use crate::local::{COMMIT_FILE, COPY_SUFFIX, DIVERGED_SUFFIX};

/// A view of the engine files whose names end with `suffix`, with the suffix stripped from their names.
#[derive(Debug)]
struct Suffixed {
    disk: Arc<dyn Disk>,
    suffix: &'static str,
    /// Whether a swap has renamed some of them. The view then includes those, and is read-only.
    is_swapping: bool,
}

/// The directory of the new store.
pub(super) fn new_store(disk: &Arc<dyn Disk>) -> Arc<dyn Disk> {
    Arc::new(Suffixed { disk: Arc::clone(disk), suffix: COPY_SUFFIX, is_swapping: false })
}

/// The files that the member in `disk` kept when it last diverged, under their original names. It is empty if
/// there are none.
#[must_use]
pub fn diverged_store(disk: &Arc<dyn Disk>) -> Arc<dyn Disk> {
    Arc::new(Suffixed { disk: Arc::clone(disk), suffix: DIVERGED_SUFFIX, is_swapping: false })
}

/// The stores of a stopped member, for a reader that changes nothing.
pub(in crate::transfer) struct Stores {
    /// The new store of a rebuild, which may be incomplete or empty.
    pub(in crate::transfer) new: Option<Arc<dyn Disk>>,
    /// The store that the member last ran on, unless it is being deleted.
    pub(in crate::transfer) old: Option<Arc<dyn Disk>>,
}

/// Finds the stores in `disk`, wherever a rebuild has stopped. A corrupt marker counts as absent.
pub(in crate::transfer) fn stores(disk: &Arc<dyn Disk>) -> io::Result<Stores> {
    let (old, new) = (Some(Arc::clone(disk)), Some(new_store(disk)));
    Ok(match Plan::load(&**disk).ok().flatten() {
        Some(Plan { swap: Some(_), .. }) if !exists(&**disk, REBUILD)? => {
            let new = Suffixed { disk: Arc::clone(disk), suffix: COPY_SUFFIX, is_swapping: true };
            Stores { new: Some(Arc::new(new)), old: None }
        }
        Some(_) => Stores { new, old: None },
        // The peers have the new store's data, and only the old one has the diverged writes.
        None if Mark::load(&**disk).is_ok_and(|mark| mark.is_some_and(|it| it.replacement.has_diverged)) => {
            Stores { new: None, old }
        }
        None => Stores { new, old },
    })
}

pub(super) fn exists(disk: &dyn Disk, name: &str) -> io::Result<bool> {
    Ok(disk.list()?.iter().any(|found| found == name))
}

/// Durably removes a file, if it exists.
pub(super) fn remove(disk: &dyn Disk, name: &str) -> io::Result<()> {
    if exists(disk, name)? { disk.remove(name).and_then(|()| disk.sync_dir()) } else { Ok(()) }
}

/// Durably removes the store whose files end with `suffix`.
pub(super) fn remove_store(disk: &dyn Disk, suffix: &str) -> io::Result<()> {
    let names = names(disk, suffix)?;
    names.iter().try_for_each(|name| disk.remove(&format!("{name}{suffix}")))?;
    if names.is_empty() { Ok(()) } else { disk.sync_dir() }
}

/// The total length of the files of the store whose files end with `suffix`.
pub(super) fn store_bytes(disk: &dyn Disk, suffix: &str) -> io::Result<u64> {
    names(disk, suffix)?.iter().map(|name| disk.open(&format!("{name}{suffix}"))?.len()).sum()
}

/// Replaces the old store by the new one. `JOINING` records the swap, so it can be repeated after a crash at
/// any point.
pub(super) fn swap(disk: &dyn Disk, swap: Swap) -> io::Result<()> {
    // The last process may have ended before its last step was durable.
    disk.sync_dir()?;
    // While this file exists, files without a suffix are the old store's.
    if exists(disk, REBUILD)? {
        match swap {
            Swap::RemoveOld => remove_store(disk, "")?,
            Swap::KeepOld => remove(disk, RESERVE).and_then(|()| rename_store(disk, "", DIVERGED_SUFFIX))?,
        }
        remove(disk, REBUILD)?;
    }
    rename_store(disk, COPY_SUFFIX, "")?;
    remove(disk, JOINING)
}

fn rename_store(disk: &dyn Disk, from: &str, to: &str) -> io::Result<()> {
    let rename = |name: &String| disk.rename(&format!("{name}{from}"), &format!("{name}{to}"));
    names(disk, from)?.iter().try_for_each(rename)?;
    disk.sync_dir()
}

/// The names of a store's files, without `suffix`.
fn names(disk: &dyn Disk, suffix: &str) -> io::Result<Vec<String>> {
    let all = disk.list()?;
    let names = all.iter().filter_map(|name| name.strip_suffix(suffix));
    let mut names: Vec<_> =
        names.filter(|it| engine::is_store_file(it) || *it == COMMIT_FILE).map(str::to_owned).collect();
    names.dyn_sort();
    Ok(names)
}

impl Suffixed {
    fn name(&self, name: &str) -> String {
        let suffixed = format!("{name}{}", self.suffix);
        if self.is_swapping && self.disk.open(name).is_ok() { name.to_owned() } else { suffixed }
    }

    fn writable(&self) -> io::Result<&dyn Disk> {
        if self.is_swapping { Err(io::ErrorKind::ReadOnlyFilesystem.into()) } else { Ok(&*self.disk) }
    }
}

impl Disk for Suffixed {
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.writable()?.create(&self.name(name))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.disk.open(&self.name(name))
    }

    fn open_uncached(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.disk.open_uncached(&self.name(name))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.writable()?.rename(&self.name(from), &self.name(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.writable()?.remove(&self.name(name))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let renamed = if self.is_swapping { names(&*self.disk, "")? } else { Vec::new() };
        Ok([renamed, names(&*self.disk, self.suffix)?].concat())
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.writable().map_or(Ok(()), Disk::sync_dir)
    }

    fn is_read_only(&self) -> bool {
        self.is_swapping || self.disk.is_read_only()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.disk.free_bytes()
    }

    fn total_bytes(&self) -> io::Result<u64> {
        self.disk.total_bytes()
    }
}
