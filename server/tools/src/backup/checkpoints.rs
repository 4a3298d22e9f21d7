//! Opens the checkpoints (consistent copies of members' storage files) of one backup as a store, and verifies
//! the files against the storage engine's checksums. The caller supplies open files, which may be local or
//! remote.
//!
//! INVARIANT: a failed read is reported as [`Unusable::Unreadable`], even if the engine turns it into another
//! error, such as corruption.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use engine::check::FileVerifier;
use engine::disk::{Disk, File, ShadowDisk};
use parking_lot::Mutex;
use raft::sets::{FIRST_SET, SetId};
use raft::{Archive, Clocks, LogLimit, LogPosition};

use super::entry::prefix;
use super::storage::Files;

/// Why a backup's checkpoints cannot be restored. Files are identified by their names within the backup.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unusable {
    /// Each checkpoint is intact, but they do not form one store.
    #[error("{0}")]
    Incomplete(String),
    #[error("{reason}")]
    Corrupt { name: Option<String>, reason: String },
    #[error("cannot read {name}: {error}")]
    Unreadable { name: String, error: io::Error },
}

/// Checkpoints that can be restored.
pub(super) struct Verified {
    pub(super) archive: Archive,
    pub(super) clocks: Clocks,
    /// See [`Archive::log_end`].
    pub(super) log_end: Option<(LogPosition, Vec<SetId>)>,
    /// Files that are corrupt only in parts that no restore reads, each with the reason.
    pub(super) tainted: BTreeMap<String, String>,
}

/// The first read that failed, with its file's name.
type FailedRead = Arc<Mutex<Option<(String, io::Error)>>>;

/// The files of a backup's checkpoints.
pub(super) struct Checkpoints {
    sets: Vec<SetId>,
    files: BTreeMap<String, Arc<dyn File>>,
    failed_read: FailedRead,
}

impl Checkpoints {
    /// Wraps the files of the checkpoints of `sets`. `sets` is empty for one checkpoint with all keys.
    pub(super) fn new(sets: &[SetId], files: Files) -> Checkpoints {
        let failed_read = FailedRead::default();
        let observe = |(name, file): (String, _)| {
            (name.clone(), Arc::new(Observed { name, file, failed_read: Arc::clone(&failed_read) }) as _)
        };
        Checkpoints { sets: sets.to_vec(), files: files.into_iter().map(observe).collect(), failed_read }
    }

    /// Whether [`Checkpoints::find_corrupt`] needs this file to verify others.
    pub(super) fn is_manifest(sets: &[SetId], name: &str) -> bool {
        prefixes(sets).iter().any(|prefix| name.strip_prefix(prefix).is_some_and(FileVerifier::needs))
    }

    /// Opens the checkpoints as a store, which reads only metadata.
    pub(super) fn open(&self) -> Result<Archive, Unusable> {
        let mut disks: Vec<_> =
            prefixes(&self.sets).iter().map(|prefix| self.disk(prefix)).collect::<Result<_, _>>()?;
        let options = engine::Options::default();
        let opened = if self.sets.is_empty() {
            Archive::open(disks.remove(0), options)
        } else {
            Archive::open_sets(self.sets.iter().copied().zip(disks).collect(), &options)
        };
        opened.map_err(|error| match error {
            raft::Error::SetChange(reason) => Unusable::Incomplete(reason),
            error => self.failed(None, &error),
        })
    }

    /// Opens the checkpoints as a store, and replays `pages` of the log on it.
    pub(super) fn open_extended(&self, pages: Vec<Bytes>, limit: LogLimit) -> Result<Archive, Unusable> {
        let sets = if self.sets.is_empty() { &[FIRST_SET][..] } else { &self.sets };
        let disks =
            sets.iter().zip(prefixes(&self.sets)).map(|(set, prefix)| Ok((*set, self.disk(&prefix)?)));
        Archive::open_extended(disks.collect::<Result<_, _>>()?, &engine::Options::default(), pages, limit)
            .map_err(|error| self.failed(None, &error))
    }

    /// Opens the checkpoints, and verifies the files in `names`. Corruption is an error only if a restore
    /// would read it.
    pub(super) fn verify(&self, names: &BTreeSet<String>) -> Result<Verified, Unusable> {
        let tainted = self.find_corrupt(names)?;
        let archive = self.open().map_err(|error| match (error, tainted.first_key_value()) {
            (Unusable::Corrupt { .. }, Some((name, reason))) => self.failed(Some(name), reason),
            (error, _) => error,
        })?;
        for (store, prefix) in prefixes(&self.sets).iter().enumerate() {
            for (name, reason) in &tainted {
                if let Some(own) = name.strip_prefix(prefix) {
                    archive.check_unaffected(store, own).map_err(|_| self.failed(Some(name), reason))?;
                }
            }
        }
        let clocks = archive.clocks().map_err(|error| self.failed(None, &error))?;
        let log_end = archive.log_end().map_err(|error| self.failed(None, &error))?;
        Ok(Verified { archive, clocks, log_end, tainted })
    }

    /// Reads the values that a restore would, except those up to `revision` in the files `verified`.
    pub(super) fn check_values(&self, verified: &[&str], revision: i64) -> Result<(), Unusable> {
        let archive = self.open()?;
        for (store, prefix) in prefixes(&self.sets).iter().enumerate() {
            let own = Vec::from_iter(verified.iter().filter_map(|name| name.strip_prefix(prefix)));
            archive.check_values(store, &own, revision).map_err(|error| self.failed(None, &error))?;
        }
        Ok(())
    }

    /// Reads the files in `names` in full, and returns the corrupt ones with the reason.
    pub(super) fn find_corrupt(
        &self,
        names: &BTreeSet<String>,
    ) -> Result<BTreeMap<String, String>, Unusable> {
        let mut corrupt = BTreeMap::new();
        for prefix in prefixes(&self.sets).iter().filter(|_| !names.is_empty()) {
            let verifier =
                FileVerifier::open(self.disk(prefix)?).map_err(|error| self.failed(None, &error))?;
            for name in names {
                let Some((own, file)) = name.strip_prefix(prefix).zip(self.files.get(name)) else { continue };
                match verifier.verify(own, Arc::clone(file)) {
                    Ok(()) => {}
                    Err(error @ engine::Error::Corrupt { .. }) => {
                        _ = corrupt.insert(name.clone(), error.to_string())
                    }
                    Err(error) => return Err(self.failed(Some(name), &error)),
                }
            }
        }
        Ok(corrupt)
    }

    fn disk(&self, prefix: &str) -> Result<Arc<dyn Disk>, Unusable> {
        let own = self
            .files
            .iter()
            .filter_map(|(name, file)| Some((name.strip_prefix(prefix)?.to_owned(), Arc::clone(file))));
        Ok(Arc::new(ShadowDisk::new(own).map_err(|error| self.failed(None, &error))?))
    }

    fn failed(&self, name: Option<&String>, reason: &dyn std::fmt::Display) -> Unusable {
        match self.failed_read.lock().take() {
            Some((name, error)) => Unusable::Unreadable { name, error },
            None => Unusable::Corrupt { name: name.cloned(), reason: reason.to_string() },
        }
    }
}

/// The prefix of each checkpoint's file names.
fn prefixes(sets: &[SetId]) -> Vec<String> {
    if sets.is_empty() { vec![prefix(None)] } else { sets.iter().copied().map(Some).map(prefix).collect() }
}

/// A read-only file wrapper that records a failed read in `failed_read`.
#[derive(Debug)]
struct Observed {
    name: String,
    file: Arc<dyn File>,
    failed_read: FailedRead,
}

impl Observed {
    fn record(&self, error: &io::Error) {
        self.failed_read
            .lock()
            .get_or_insert_with(|| (self.name.clone(), io::Error::new(error.kind(), error.to_string())));
    }
}

impl File for Observed {
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        self.file.read_at(offset, buf).inspect_err(|error| self.record(error))
    }

    fn read_cached_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<bool> {
        self.file.read_cached_at(offset, buf).inspect_err(|error| self.record(error))
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len().inspect_err(|error| self.record(error))
    }

    super::storage::read_only!();
}
