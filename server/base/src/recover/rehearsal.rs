//! Rehearses a recovery: writes the store that it would write to another directory, as an unrelated cluster.
//!
//! The old stores are only read, and no peer is contacted.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use engine::disk::{DirDisk, Disk};

use super::{Report, Source, not_locked};
use crate::data_dir::{clear, finish_new, make_new};
use crate::errors::ServeError;
use crate::import::store_dir;
use crate::settings::Settings;

/// Writes what [`super::run`] would make of `survivor` and `others` into the new directory `target`. The
/// old members and their backup location reject the result, and it does not stop them. Blocks on the disk.
///
/// # Errors
/// As [`super::run`], and if `target` is not empty. No store is left in it then.
pub fn rehearse(
    survivor: &Path,
    others: &[PathBuf],
    target: &Path,
    settings: &Settings,
    revision_bump: Option<u64>,
    progress: &mut dyn FnMut(u64),
) -> Result<Report, ServeError> {
    let mut locked = Vec::new();
    for path in [survivor].into_iter().chain(others.iter().map(PathBuf::as_path)).map(store_dir) {
        locked.push((DirDisk::open_read_only(&path).map_err(|error| not_locked(&path, &error))?, path));
    }
    let all: Vec<_> = locked.iter().map(|(disk, path)| (disk as &dyn Disk, path.as_path())).collect();
    let mut source = Source::open(&all, &settings.engine, revision_bump)?;
    source.how.is_rehearsal = true;
    let new = Arc::new(make_new(target).map_err(|error| match error {
        ServeError::Config(text) => ServeError::Config(text.replace("--data-dir", "--rehearse-into")),
        error => error,
    })?);
    let written = source.write(Arc::clone(&new) as Arc<dyn Disk>, progress).and_then(|report| {
        finish_new(&new).map(|()| report).map_err(|error| raft::Error::Storage(error.to_string()))
    });
    written.map_err(|error| {
        // Files that remain are marked as unfinished, so no member starts on them.
        _ = clear(target);
        let reason = match error {
            raft::Error::NoSpace => "no space left on its disk".to_owned(),
            error => error.to_string(),
        };
        ServeError::Config(format!("cannot write the rehearsal to {}: {reason}", target.display()))
    })
}
