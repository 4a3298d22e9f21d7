//! Marks a store as needing a rebuild, and detects that mark at startup.

use engine::Engine;
use engine::disk::Disk;

use super::plan::{JOINING, Mark, REBUILD};
use super::tail::NewStore;
use super::{failed, files, kept, target};
use crate::local::COPY_SUFFIX;
use crate::local::identity::Identity;
use crate::replica::Replacement;
use crate::types::request::Member;
use crate::types::sets::SetId;
use crate::types::{Error, Result};

/// The identity of the member in `disk`, if its store must be rebuilt with [`crate::Rebuild`] before it
/// can start.
///
/// # Errors
/// [`crate::Error::Storage`] if the directory cannot be read or written.
pub fn unfinished(disk: &dyn Disk) -> Result<Option<Identity>> {
    if !disk.list().map_err(failed)?.iter().any(|name| [JOINING, REBUILD].contains(&&name[..])) {
        // A crash may have left these, before the store was marked or after it was replaced.
        files::remove(disk, kept::FILE).map_err(failed)?;
        files::remove_store(disk, COPY_SUFFIX).map_err(failed)?;
        return Ok(None);
    }
    let identity = Identity::load(disk)?;
    if identity.is_none() {
        // The first start ended before it stored one.
        files::remove(disk, JOINING).map_err(failed)?;
    }
    Ok(identity)
}

/// Whether the rebuild in `disk` has copied a complete raft snapshot beside the old store.
///
/// # Errors
/// [`crate::Error::Storage`] if the directory cannot be read.
pub fn has_complete_copy(disk: &dyn Disk) -> Result<bool> {
    Ok(Mark::load(disk)?.is_some_and(|mark| mark.replacement.has_image))
}

/// Lets a member that still has its old store start on it, instead of rebuilding it.
///
/// # Errors
/// [`crate::Error::Storage`] if the directory cannot be read or written, or if the rebuild has a complete
/// raft snapshot, which may be the last intact copy of data that is corrupt in the old store.
pub fn cancel_rebuild(disk: &dyn Disk) -> Result<()> {
    if files::exists(disk, JOINING).map_err(failed)? {
        Ok(())
    } else if has_complete_copy(disk)? {
        Err(Error::Storage(
            "this member was repairing its store, and has a complete copy; start it without --force-new-cluster and \
             --auto-join-recover until it logs `snapshot installed`, or use `keelson salvage`"
                .to_owned(),
        ))
    } else {
        files::remove(disk, REBUILD).map_err(failed)
    }
}

/// Marks the store in `disk`, which cannot be opened for `reason`, as [`unfinished`]. Returns `false` if
/// `reason` is not corruption.
///
/// # Errors
/// [`crate::Error::Storage`] if the mark cannot be written.
pub fn mark_corrupt(disk: &dyn Disk, reason: &engine::Error) -> Result<bool> {
    if reason.is_corruption() {
        tracing::error!(%reason, "failed to open the store; rebuilding it");
        Mark { members: Vec::new(), replacement: Replacement::corrupt(reason) }.store(disk)?;
    }
    Ok(reason.is_corruption())
}

/// Marks the store of `engine`, whose raft has stopped, as [`unfinished`].
///
/// # Errors
/// [`crate::Error::Storage`]; the store is then unchanged.
pub(crate) fn give_up(
    disk: &dyn Disk,
    engine: &Engine,
    set: SetId,
    members: Vec<Member>,
    replacement: Replacement,
) -> Result<()> {
    engine.log().release_reserve();
    if replacement.has_image {
        let new = NewStore::open(engine.disk(), &target::options_beside(engine.options()), set);
        if let Err(failure) = new.and_then(|new| Ok(new.append_from(engine.log())?)) {
            tracing::warn!(%failure, "failed to copy the end of the log; fetching it from peers");
        }
    }
    Mark { members, replacement }.store(disk)
}
