//! Reads the intact parts of a store that may be too corrupt to open: its state as of a flush, its keys and
//! values, and its log entries. Nothing is written.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::disk::{Disk, File};
use crate::encoding::envelope::HEADER_LEN;
use crate::error::{Error, Result};
use crate::log::{EntryVisitor, GroupId, LogCheckpoint, Positions, ScavengedLog, unless_corrupt};
use crate::manifest::{self, Manifest, State};
use crate::mvcc::view::View;
use crate::mvcc::{KeyMeta, KeyRange};
use crate::table::levels::Levels;
use crate::table::reader::{Table, new_cache};
use crate::types::{FileId, Pointer, Revision, Value};

const CACHE_BYTES: u64 = 8 << 20;

/// Read-only access to the intact parts of a store that may be too corrupt to open.
#[derive(Debug)]
pub struct Scavenged {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) state: State,
    /// A view of the tables that could be opened.
    view: View,
    /// The error of a table that could not be opened.
    lost_table: Option<Error>,
    log: ScavengedLog,
    /// Whether the log is older than a table or manifest, as when an old copy has overwritten it.
    is_mixture: bool,
}

impl Scavenged {
    /// Reads the manifest, as far as it is intact, and opens the files. [`Scavenged::scan_step`] reads the
    /// log.
    ///
    /// # Errors
    /// [`Error::Refused`] for another format; [`Error::Io`] for a failure other than corruption.
    pub fn open(disk: Arc<dyn Disk>) -> Result<Scavenged> {
        let names = disk.list().map_err(|source| Error::io("data directory", &source))?;
        let manifest = unless_corrupt(Manifest::open(Arc::clone(&disk), &names))?.flatten();
        let state = match &manifest {
            Some(manifest) => manifest.state().clone(),
            None => manifest::last_intact_state(&*disk, &names)?,
        };
        let (cache, mut tables, mut lost_table) = (new_cache(CACHE_BYTES), Vec::new(), None);
        for record in &state.tables {
            match Table::open(&*disk, *record, Arc::clone(&cache)) {
                Ok(table) => tables.push(Arc::new(table)),
                Err(error) if error.is_corruption() => lost_table = Some(error),
                Err(error) => return Err(error),
            }
        }
        // A missing permission must not pass for lost values.
        for name in names.iter().filter(|name| crate::file_names::number_of(name, ".run").is_some()) {
            unless_corrupt(disk.open(name).map_err(|source| Error::io(name, &source)))?;
        }
        let tables = Levels::new(tables).map_err(|table| super::open::overlap(&table))?;
        let checkpoint = state.log.as_deref().and_then(LogCheckpoint::decode);
        let mixed = manifest.as_ref().map(|it| crate::mixture::find(&*disk, &names, it, checkpoint.as_ref()));
        let mixed = mixed.map(unless_corrupt).transpose()?.flatten().flatten();
        Ok(Scavenged {
            log: ScavengedLog::open(&*disk, checkpoint.as_ref(), manifest.is_some() && mixed.is_none())?,
            is_mixture: matches!(mixed, Some(crate::mixture::Mismatch::AheadOfLog(_))),
            view: View { active: Arc::default(), waiting: Vec::new(), tables },
            disk,
            state,
            lost_table,
        })
    }

    /// Lets the scan omit entries up to each group's index in `applied`, if the log opens.
    /// [`Scavenged::positions`] stays complete, but omitted entries cannot be read.
    pub fn skip_applied(&mut self, applied: &BTreeMap<GroupId, u64>) {
        self.log.skip_applied(applied);
    }

    /// Reads the next segment, and passes its intact entries to `visit`. Returns `false` if none was left.
    ///
    /// # Errors
    /// [`Error::Io`] for a failure other than corruption.
    pub fn scan_step(&mut self, visit: EntryVisitor<'_>) -> Result<bool> {
        self.log.step(visit)
    }

    /// Returns the state of each group's log, and whether the result certainly includes every group that had
    /// a vote or an entry. Call it after the scan is complete.
    #[must_use]
    pub fn positions(&self) -> (Positions, bool) {
        let (mut groups, is_complete) = self.log.positions();
        for position in groups.values_mut().filter(|_| self.is_mixture) {
            (position.is_vote_known, position.is_last_known) = (false, false);
        }
        (groups, is_complete && !self.is_mixture)
    }

    /// The term and index range of each sequence of a group's consecutive entries that the scan found, in
    /// order. Their bodies may be corrupt.
    #[must_use]
    pub fn runs(&self, group: GroupId) -> Vec<(u64, Range<u64>)> {
        self.log.runs(group)
    }

    /// Reads the bodies of the entries in `wanted`, stopping at the first entry that is corrupt or not of
    /// `term`. May return fewer.
    ///
    /// # Errors
    /// [`crate::Error::Io`].
    pub fn entries(&self, group: GroupId, term: u64, wanted: Range<u64>) -> Result<Vec<Bytes>> {
        self.log.entries(group, term, wanted)
    }

    /// The CRC-32 that an entry's body should have, and the stored body, which may be corrupt. `None` if its
    /// header is missing or corrupt.
    ///
    /// # Errors
    /// [`crate::Error::Io`].
    pub fn unverified_entry(&self, group: GroupId, term: u64, index: u64) -> Result<Option<(u32, Bytes)>> {
        self.log.unverified_entry(group, term, index)
    }

    /// The caller's state at the last flush that the manifest still records.
    #[must_use]
    pub fn state(&self) -> Option<&Bytes> {
        self.state.state.as_ref()
    }

    /// The encoded dictionaries that the manifest lists; `None` for each that is corrupt.
    #[must_use]
    pub fn dictionaries(&self) -> Vec<Option<Bytes>> {
        let pointers =
            self.state.dictionaries.iter().map(|record| {
                Pointer::new(FileId::run(record.run), HEADER_LEN as u32, record.len, record.crc)
            });
        pointers.map(|pointer| self.stored_value(&Value::Pointer(pointer))).collect()
    }

    /// The first `limit` user keys of `range` at `revision`, before its transfers; with `deleted`, the keys
    /// deleted exactly at `revision` instead.
    ///
    /// # Errors
    /// [`Error::Compacted`] and [`Error::Future`] if the tables lack that revision; [`Error::Corrupt`] and
    /// [`Error::Io`].
    pub fn keys(&self, revision: i64, range: &KeyRange, deleted: bool, limit: usize) -> Result<Vec<KeyMeta>> {
        let (oldest, latest) = (self.state.compacted, self.state.applied.revision);
        match &self.lost_table {
            Some(error) => Err(error.clone()),
            None if revision < oldest => Err(Error::Compacted { oldest }),
            None if revision > latest => Err(Error::Future { asked: revision, latest }),
            None => super::image::keys_in(&self.view, revision, range, deleted, limit),
        }
    }

    /// Finds the value of a user key at position `at` like [`super::Engine::value_at`], but only in the
    /// intact tables.
    #[must_use]
    pub fn value_at(&self, key: &[u8], at: Revision) -> Option<Value> {
        super::mend::value_in(&self.view, self.state.compacted, key, at).ok()?
    }

    /// The stored bytes of a value; `None` if they are corrupt or cannot be read.
    #[must_use]
    pub fn stored_value(&self, value: &Value) -> Option<Bytes> {
        match value {
            Value::Inline(bytes) => Some(bytes.clone()),
            Value::Pointer(pointer) => self.unverified_bytes(pointer).filter(|bytes| pointer.leads_to(bytes)),
        }
    }

    /// The bytes at a pointer, without verifying their checksum; `None` if they cannot be read.
    #[must_use]
    pub fn unverified_bytes(&self, pointer: &Pointer) -> Option<Bytes> {
        super::mend::read_unverified(&*self.file_of(pointer)?, pointer)
    }

    pub(super) fn file_of(&self, pointer: &Pointer) -> Option<Arc<dyn File>> {
        match pointer.file.as_run() {
            Some(uid) => self.disk.open(&crate::run::file_name(uid)).ok(),
            None => self.log.file_of(pointer),
        }
    }

    /// The store's data directory.
    #[must_use]
    pub fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }
}
