//! Checkpoints: independent point-in-time copies of a store, made with hard links.
//!
//! Tables, runs and full segments are immutable, so both stores share such a file until one of them unlinks
//! it. Each store has its own manifest, its own end of the log, and its own later files.
//!
//! Without hard links, the shared files are protected from removal and reuse, and are read or copied while
//! background work goes on.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use super::Engine;
use crate::disk::sharing::{CheckpointFile, Unlinked, copy, try_link};
use crate::disk::{Disk, File};
use crate::error::{Error, Result};
use crate::file_names::is_store_file;
use crate::log::{GroupId, HeldSegments, Log};
use crate::manifest::{Manifest, State};
use crate::run::Run;
use crate::table::levels::Levels;

/// A checkpoint whose files can be read for as long as this value lives; see [`Engine::hold_checkpoint`].
#[derive(Debug)]
#[non_exhaustive]
pub struct HeldCheckpoint {
    directory: Arc<dyn Disk>,
    files: Vec<CheckpointFile>,
    /// The checkpoint's files that could not be hard-linked into `directory`.
    unlinked: Unlinked,
    segments: HeldSegments,
    /// Delays the removal of the tables and runs that could not be linked. A file that is removed while in
    /// use must keep its descriptor open.
    retained: (Levels, Vec<Arc<Run>>),
    /// The content of the checkpoint's manifest.
    pub(super) state: State,
    /// The raft groups that had been retired.
    ended_groups: Vec<GroupId>,
}

impl HeldCheckpoint {
    /// All files of the checkpoint.
    #[must_use]
    pub fn files(&self) -> &[CheckpointFile] {
        &self.files
    }

    /// Opens a file of the checkpoint. The handle is only for reading, and only while this checkpoint lives.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn open(&self, name: &str) -> Result<Arc<dyn File>> {
        match self.unlinked.get(name) {
            Some(file) => Ok(Arc::clone(file)),
            None => self.directory.open_sealed(name).map_err(|error| Error::io(name, &error)),
        }
    }

    /// The checkpoint's compaction revision; 0 if there was no compaction.
    #[must_use]
    pub fn compacted(&self) -> i64 {
        self.state.compacted
    }

    /// Whether the checkpoint's tables have the changes of a group's log entry.
    pub(super) fn is_flushed(&self, (group, index): (GroupId, u64)) -> bool {
        let flushed = self.state.applied.groups.get(&group);
        flushed.map_or_else(|| self.ended_groups.contains(&group), |flushed| index <= *flushed)
    }

    fn copy_unlinked(&self) -> Result<()> {
        for CheckpointFile { name, bytes, .. } in &self.files {
            if let Some(file) = self.unlinked.get(name) {
                copy(&**file, *bytes, &*self.directory, name).map_err(|error| Error::io(name, &error))?;
            }
        }
        Ok(())
    }
}

impl Engine {
    /// Creates a store with all durable data in the new directory `path`, and returns its files. The store is
    /// complete and can be opened once this returns. Until then, and after a failure, `path` holds no store.
    ///
    /// Takes milliseconds if the log's newest segment is short: see [`Log::end_segment`]. Maintenance is
    /// paused meanwhile. Files that cannot be hard-linked are copied after it resumes.
    ///
    /// # Errors
    /// [`Error::Io`], also if there is something at `path`; [`Error::Full`].
    pub fn checkpoint(&self, path: &Path) -> Result<Vec<CheckpointFile>> {
        Ok(self.make_checkpoint(path, HeldCheckpoint::copy_unlinked)?.files)
    }

    /// Creates a checkpoint in `path` for a caller that only reads its files. Unlike [`Engine::checkpoint`],
    /// it does not copy files that cannot be linked, so `path` may not be a complete store. The caller
    /// removes `path`.
    ///
    /// # Errors
    /// As [`Engine::checkpoint`].
    pub fn hold_checkpoint(&self, path: &Path) -> Result<HeldCheckpoint> {
        self.make_checkpoint(path, |_| Ok(()))
    }

    fn make_checkpoint(
        &self,
        path: &Path,
        before_manifest: fn(&HeldCheckpoint) -> Result<()>,
    ) -> Result<HeldCheckpoint> {
        let failed = |error| Error::io(&path.display().to_string(), &error);
        let path = &self.disk.resolve_path(path).map_err(failed)?;
        let directory = self.disk.make_directory(path).map_err(failed)?;
        let mut held = HeldCheckpoint {
            directory: Arc::clone(&directory),
            files: Vec::new(),
            unlinked: Unlinked::new(),
            segments: HeldSegments::default(),
            retained: Default::default(),
            state: State::default(),
            ended_groups: self.log.ended_groups(),
        };
        let made = self.share(&mut held, path).and_then(|state| {
            before_manifest(&held)?;
            // Makes the names durable, too.
            Log::create(&*directory)?;
            Manifest::copy(&*directory, &state)?;
            Ok(HeldCheckpoint { files: Self::add_own(&*directory, held.files)?, state, ..held })
        });
        if made.is_err() {
            for name in directory.list().map_err(failed)?.iter().filter(|name| is_store_file(name)) {
                // Leftover files are harmless: without a manifest they are not a store.
                let _ = directory.remove(name);
            }
        }
        made
    }

    /// Hard-links the store's current files into `path`, or retains them in `held` if that is not possible.
    /// Returns the checkpoint's manifest state.
    fn share(&self, held: &mut HeldCheckpoint, path: &Path) -> Result<State> {
        // Held throughout, so that no file is released and the manifest does not change.
        let mut maintenance = self.maintenance.lock();
        maintenance.manifest.settle()?;
        let state = maintenance.manifest.state();
        let tables = state
            .tables
            .iter()
            .map(|table| (crate::table::writer::file_name(table.uid), table.len, table.crc));
        let runs = state.runs.iter().map(|run| (crate::run::file_name(run.uid), run.len, run.crc));
        let HeldCheckpoint { directory, files, unlinked, segments, retained, .. } = held;
        for (name, bytes, crc) in tables.chain(runs) {
            let failed = |error| Error::io(&name, &error);
            if !try_link(&*self.disk, &name, path).map_err(failed)? {
                unlinked.insert(name.clone(), self.disk.open_sealed(&name).map_err(failed)?);
            }
            // The checksum is included because a recreated store numbers its files from 1 again.
            let content = Some(format!("{crc:08x}-{name}"));
            files.push(CheckpointFile { name, bytes, content });
        }
        if !unlinked.is_empty() {
            *retained = (self.view().tables.clone(), self.values.runs.live());
        }
        let log = self.log.link(&**directory, path, files, unlinked, segments)?;
        Ok(State { log: Some(log.encode().into()), ..state.clone() })
    }

    /// Adds the files that were written for this checkpoint rather than shared.
    fn add_own(directory: &dyn Disk, mut files: Vec<CheckpointFile>) -> Result<Vec<CheckpointFile>> {
        let failed = |name: &str, error| Error::io(name, &error);
        let shared: BTreeSet<String> = files.iter().map(|file| file.name.clone()).collect();
        for name in directory.list().map_err(|error| failed("checkpoint", error))? {
            if !shared.contains(&name) {
                let len = directory.open(&name).and_then(|file| file.len());
                let bytes = len.map_err(|error| failed(&name, error))?;
                files.push(CheckpointFile { name, bytes, content: None });
            }
        }
        Ok(files)
    }
}
