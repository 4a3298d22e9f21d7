//! A store of its own that is this one as it is now, made by giving files a second name.
//!
//! Tables and runs never change, and full segments do not either. So both stores have the same files until one of them gives its
//! name up. What each writes itself is its own: the manifest, the log's end, all that comes later.

use std::path::Path;

use super::Engine;
use crate::disk::Disk;
use crate::error::{Error, Result};
use crate::log::Log;
use crate::manifest::{Manifest, State};

/// A file of a checkpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckpointFile {
    /// Its name there.
    pub name: String,
    /// Bytes of it that count, from the beginning: a segment that was ended early is a longer file.
    pub bytes: u64,
    /// What is in it, named so that no other content of any file ever has this name: whoever has it from an earlier checkpoint needs no
    /// second copy. `None` if it was written for this checkpoint.
    pub content: Option<String>,
}

impl Engine {
    /// Makes a store in the new directory `path`, on the same file system, with everything that is durable now; tells its files. It is
    /// complete, and can be opened, once this returns; before, and if it fails, there is none.
    ///
    /// Milliseconds, if the log's newest segment is short: see [`Log::end_segment`]. Background work waits for it.
    ///
    /// # Errors
    /// [`Error::Io`], also if there is something at `path` or the disk has no links; [`Error::Full`].
    pub fn checkpoint(&self, path: &Path) -> Result<Vec<CheckpointFile>> {
        // Held to the end: no file is given up, and the manifest stays as it is.
        let mut maintenance = self.maintenance.lock();
        maintenance.manifest.settle()?;
        let failed = |error| Error::io(&path.display().to_string(), &error);
        let directory = self.disk.make_directory(path).map_err(failed)?;
        let made = self.fill(&*directory, path, maintenance.manifest.state());
        if made.is_err() {
            for name in directory.list().map_err(failed)? {
                // Whatever stays, there is no store without its manifest.
                let _ = directory.remove(&name);
            }
        }
        made
    }

    fn fill(&self, directory: &dyn Disk, path: &Path, state: &State) -> Result<Vec<CheckpointFile>> {
        let tables = state
            .tables
            .iter()
            .map(|table| (crate::table::writer::file_name(table.uid), table.len, table.crc));
        let runs = state.runs.iter().map(|run| (crate::run::file_name(run.uid), run.len, run.crc));
        let mut files = Vec::new();
        for (name, bytes, crc) in tables.chain(runs) {
            self.disk.link(&name, path).map_err(|error| Error::io(&name, &error))?;
            // A store that was made anew counts from 1 again.
            let content = Some(format!("{crc:08x}-{name}"));
            files.push(CheckpointFile { name, bytes, content });
        }
        let log = self.log.link(directory, path, &mut files)?;
        // Makes the names durable, too.
        Log::create(directory)?;
        Manifest::copy(directory, &State { log: Some(log.encode().into()), ..state.clone() })?;
        Self::add_own(directory, files)
    }

    /// Adds what is not shared.
    fn add_own(directory: &dyn Disk, mut files: Vec<CheckpointFile>) -> Result<Vec<CheckpointFile>> {
        let failed = |name: &str, error| Error::io(name, &error);
        for name in directory.list().map_err(|error| failed("checkpoint", error))? {
            if files.iter().all(|file| file.name != name) {
                let len = directory.open(&name).and_then(|file| file.len());
                let bytes = len.map_err(|error| failed(&name, error))?;
                files.push(CheckpointFile { name, bytes, content: None });
            }
        }
        Ok(files)
    }
}
