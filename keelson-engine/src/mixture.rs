//! Detects a data directory that mixes old and new files, because an older copy of the store was copied over
//! it.
//!
//! Such a copy replaces the manifest and the log, but leaves newer tables and manifests in place. The old
//! manifest does not list those files, so they look like the leftovers of a crash, which startup removes. The
//! log distinguishes the two cases. A table or manifest is written only after the log entries that it covers
//! are durable, so a crash never leaves one that is ahead of the log.
//!
//! An unlisted file whose entries are still in the log is safe to remove, since replaying the log recovers
//! its contents. A partially written file is no evidence of a copy, and is ignored. Newer segments are
//! rejected by the log's own recovery, and a copy over an open store is detected by `log::witness`.

use crate::disk::Disk;
use crate::error::{Error, Result};
use crate::log::{LogCheckpoint, LogExtent};
use crate::manifest::{self, Manifest, State};
use crate::table::Applied;
use crate::table::reader::Table;
use crate::table::writer::file_name;

/// How an unlisted file contradicts the store.
#[derive(Debug)]
pub(crate) enum Mismatch {
    /// This file is newer than the log.
    AheadOfLog(String),
    /// The log no longer has the entries of an unlisted table, so the manifest has lost its end.
    AheadOfManifest,
}

/// Fails with [`Error::Corrupt`] if [`find`] reports an unlisted file that contradicts the store.
pub(crate) fn check(
    disk: &dyn Disk,
    names: &[String],
    manifest: &Manifest,
    checkpoint: Option<&LogCheckpoint>,
) -> Result<()> {
    let (file, reason) = match find(disk, names, manifest, checkpoint)? {
        None => return Ok(()),
        Some(Mismatch::AheadOfLog(file)) => {
            (file, "file is newer than the log: the directory is a mixture of old and new files")
        }
        Some(Mismatch::AheadOfManifest) => (manifest.name(), "file is truncated: it lacks the newest tables"),
    };
    Err(Error::Corrupt { file, offset: 0, reason })
}

/// Checks whether a file in `names` that `manifest` does not list contradicts the log or the manifest.
/// Changes nothing. Reads the log only if it finds another manifest, or a table from a later flush.
///
/// # Errors
/// [`Error::Corrupt`] for corruption in the log; [`Error::Io`].
pub(crate) fn find(
    disk: &dyn Disk,
    names: &[String],
    manifest: &Manifest,
    checkpoint: Option<&LogCheckpoint>,
) -> Result<Option<Mismatch>> {
    let state = manifest.state();
    let (mut tables, mut manifests) = (Vec::new(), Vec::new());
    for name in names {
        tables.extend(later_flush(disk, name, state)?.map(|applied| (name, applied)));
        if *name != manifest.name() {
            let bytes = if_intact(manifest::log_checkpoint_in(disk, name))?.flatten();
            manifests.extend(bytes.and_then(|bytes| LogCheckpoint::decode(&bytes)).map(|it| (name, it)));
        }
    }
    if tables.is_empty() && manifests.is_empty() {
        return Ok(None);
    }
    let log = LogExtent::read(disk, checkpoint)?;
    // The log need not keep what the listed tables cover.
    let is_lost = |(group, index)| {
        state.applied.groups.get(group) < Some(index) && log.ends_before_entry(*group, *index)
    };
    let table = tables.iter().find(|(_, applied)| applied.groups.iter().any(is_lost)).map(|it| it.0);
    let manifest = manifests.iter().find(|(_, other)| log.ends_before_checkpoint(other)).map(|it| it.0);
    if let Some(name) = table.or(manifest) {
        return Ok(Some(Mismatch::AheadOfLog(name.clone())));
    }
    let is_only_copy = |(group, index): (_, &u64)| {
        let next = state.applied.groups.get(group).map_or(1, |flushed| flushed + 1);
        next <= *index && log.lacks_entry(*group, next)
    };
    let is_truncated = tables.iter().any(|(_, applied)| applied.groups.iter().any(is_only_copy));
    Ok(is_truncated.then_some(Mismatch::AheadOfManifest))
}

/// The applied position of the file, if it is an intact table from a flush later than `state`.
fn later_flush(disk: &dyn Disk, name: &str, state: &State) -> Result<Option<Applied>> {
    let is_unlisted = |uid: &u64| file_name(*uid) == name && state.tables.iter().all(|it| it.uid != *uid);
    let uid = name.strip_suffix(".tab").and_then(|number| number.parse().ok());
    let Some(uid) = uid.filter(is_unlisted) else { return Ok(None) };
    let applied = if_intact(Table::open_unlisted(disk, uid))?.map(|table| table.footer().applied.clone());
    Ok(applied.filter(|applied| applied.revision > state.applied.revision))
}

/// Maps a read that failed on corruption or an unsupported format to `None`.
fn if_intact<T>(read: Result<T>) -> Result<Option<T>> {
    match read {
        Err(Error::Corrupt { .. } | Error::Refused(_)) => Ok(None),
        read => read.map(Some),
    }
}
