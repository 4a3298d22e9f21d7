//! Creates temporary files in `TMPDIR`, for backup data that must be processed before it is written to the
//! destination.
//!
//! INVARIANT: the files have mode 0600 and no name in the file system, so they go with the process, however
//! it ends.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use engine::disk::{Disk, File};
use futures_util::future::try_join_all;
use parking_lot::Mutex;

use super::entry::prefix;
use super::meter::Meter;
use super::source::Source;
use super::spool::{Spool, unnamed};
use super::storage::Files;
use super::{BackupError, Result};

/// A virtual directory of unnamed temporary files. Their names exist only in memory.
#[derive(Debug)]
pub(super) struct Staging {
    path: PathBuf,
    files: Mutex<BTreeMap<String, Arc<dyn File>>>,
}

impl Staging {
    /// Fails if `TMPDIR` is missing, or inside the directory `destination`.
    pub(super) fn new(destination: Option<&Path>) -> Result<Staging> {
        let path = std::env::var_os("TMPDIR").filter(|path| !path.is_empty()).unwrap_or("/tmp".into());
        let staging = Staging { path: path.into(), files: Mutex::default() };
        let resolve = |path: &Path| path.canonicalize().map_err(|error| staging.failed(&error));
        let path = resolve(&staging.path)?;
        if destination.map(resolve).transpose()?.is_some_and(|destination| path.starts_with(destination)) {
            return Err(staging.failed(&"it is inside the backup location"));
        }
        Ok(staging)
    }

    /// Copies all files of the checkpoints.
    pub(super) async fn download(self, sources: &mut [Source], meter: &Meter<'_>) -> Result<Files> {
        let failed = |error: io::Error| self.failed(&error);
        let spool = Spool::new(&self.path);
        let download = async |source: &mut Source| -> Result<()> {
            for remote in source.files.clone() {
                let (file, mut at) = (spool.reserve(remote.bytes).map_err(failed)?, 0);
                let write = |data: &[u8]| {
                    file.write_at(at, &[IoSlice::new(data)]).map_err(failed)?;
                    at += data.len() as u64;
                    Ok(())
                };
                source.download(&remote.name, remote.bytes, Some(meter), write).await?;
                self.files.lock().insert(prefix(source.set) + &remote.name, file);
            }
            Ok(())
        };
        try_join_all(sources.iter_mut().map(download)).await?;
        Ok(self.files())
    }

    pub(super) fn files(&self) -> Files {
        self.files.lock().clone().into_iter().collect()
    }

    pub(super) fn failed(&self, reason: &dyn std::fmt::Display) -> BackupError {
        BackupError::Folder(format!(
            "cannot stage the backup in {}: {reason}; TMPDIR must name a local directory with room for the member's data",
            self.path.display()
        ))
    }
}

impl Disk for Staging {
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let mut files = self.files.lock();
        if files.contains_key(name) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let file = unnamed(&self.path)?;
        files.insert(name.to_owned(), Arc::clone(&file));
        Ok(file)
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.files.lock().get(name).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut files = self.files.lock();
        let file = files.remove(from).ok_or(io::ErrorKind::NotFound)?;
        files.insert(to.to_owned(), file);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.files.lock().remove(name).map(drop).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.files.lock().keys().cloned().collect())
    }

    fn sync_dir(&self) -> io::Result<()> {
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let stats = rustix::fs::statvfs(&self.path)?;
        Ok(stats.f_bavail.saturating_mul(stats.f_frsize))
    }
}
