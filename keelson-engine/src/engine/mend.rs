//! In-place repair: finds corrupt values, and overwrites them with intact copies.
//!
//! Any store with the same history has the same values, though possibly in other files. A value pointer
//! contains the value's checksum, so a replacement that differs from the original is rejected. Intact data is
//! never changed.

use bytes::Bytes;

use super::Engine;
use crate::compression::Registry;
use crate::error::Result;
use crate::mvcc::KeyRange;
use crate::mvcc::view::View;
use crate::table::Direction;
use crate::table::versions::{MergedVersions, Versions};
use crate::table::writer::file_name;
use crate::types::{FileId, Pointer, Revision, Space, Value};

/// The revision range that includes every revision.
const EVERYTHING: (i64, i64) = (i64::MIN, i64::MAX);

/// The role of a file in the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// An immutable file of values: a run, or a sealed log segment.
    Values(FileId),
    /// A log segment that is still being written.
    Filling,
    /// A table of the index, or a dictionary that does not match the index.
    Table,
    /// The store does not use the file.
    Nowhere,
}

/// A value that is unreadable or corrupt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostValue {
    /// The key that the value belongs to.
    pub key: Bytes,
    /// The revision that wrote it, or the position at which it was adopted. Pass it to [`Engine::value_at`].
    pub revision: Revision,
    pointer: Pointer,
}

impl LostValue {
    /// Length of the value as it is stored, bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.pointer.len as usize
    }

    /// The value's location on disk.
    #[must_use]
    pub fn pointer(&self) -> &Pointer {
        &self.pointer
    }

    /// Whether the stored value has no bytes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// One page of a scan for lost values.
#[derive(Debug, Default)]
pub struct LostValues {
    /// The lost values in this page.
    pub values: Vec<LostValue>,
    /// The key after which to resume; `None` on the last page.
    pub next: Option<Bytes>,
}

impl Engine {
    /// The role of the file `name`.
    #[must_use]
    pub fn place_of(&self, name: &str) -> Place {
        let is_table = self.view().tables.iter().any(|table| file_name(table.record().uid) == name);
        if is_table || name.starts_with(Registry::NAME_PREFIX) {
            return Place::Table;
        }
        if let Some(run) = self.values.runs.live().iter().find(|run| run.name() == name) {
            return Place::Values(FileId::run(run.record().uid));
        }
        match self.log.segment_in(name) {
            Some((uid, true)) => Place::Values(FileId::segment(uid)),
            Some((_, false)) => Place::Filling,
            None => Place::Nowhere,
        }
    }

    /// The ID of the segment or run stored in the file `name`. Unlike `place_of`, it also identifies the
    /// active segment.
    #[must_use]
    pub fn values_in(&self, name: &str) -> Option<FileId> {
        match self.place_of(name) {
            Place::Values(file) => Some(file),
            _ => self.log.segment_in(name).map(|(uid, _)| FileId::segment(uid)),
        }
    }

    /// Writes the manifest, `CURRENT` or `LOG-END` again from memory; does nothing for another name.
    ///
    /// # Errors
    /// [`Error::Io`] and [`Error::Full`].
    pub fn rewrite_metadata(&self, name: &str) -> Result<()> {
        match name {
            crate::log::LOG_END => self.log.rewrite_end(),
            _ if name == crate::manifest::CURRENT || crate::manifest::is_file_name(name) => {
                self.rewrite_manifest()
            }
            _ => Ok(()),
        }
    }

    /// Rewrites the manifest as a single edit, so that a truncated manifest cannot look like a valid earlier
    /// state, such as half of a bulk load.
    ///
    /// # Errors
    /// [`Error::Io`] and [`Error::Full`].
    pub fn rewrite_manifest(&self) -> Result<()> {
        self.maintenance.lock().manifest.rewrite()
    }

    /// Reads the bytes at `pointer` without verifying their checksum; `None` if they cannot be read.
    #[must_use]
    pub fn unverified_bytes(&self, pointer: &Pointer) -> Option<Bytes> {
        let _pin = self.pin();
        match self.values.locate(pointer)? {
            crate::log::Location::Memory(bytes) => Some(bytes),
            crate::log::Location::File { file, .. } => read_unverified(&*file, pointer),
        }
    }

    /// Lets merges retry the tables that were excluded after a failed read.
    pub fn retry_tables(&self) {
        self.maintenance.lock().retry_tables();
    }

    /// Scans about `versions` versions after the key `after`, verifies their values in `file`, and returns
    /// those that are lost.
    ///
    /// # Errors
    /// [`crate::Error::Corrupt`] and [`crate::Error::Io`] from a table.
    pub fn lost_values(&self, file: FileId, after: Option<&[u8]>, versions: usize) -> Result<LostValues> {
        let _pin = self.pin();
        let view = self.view();
        let all = KeyRange::all();
        let range = after.map_or_else(|| all.clone(), |after| all.after(after, Direction::Forward));
        let mut sources: Vec<Versions> = view
            .memtables()
            .map(|memtable| Versions::of_memtable(memtable.clone(), Space::Kv, range.clone(), EVERYTHING))
            .collect();
        for table in view.tables.iter().filter(|table| table.footer().files.contains_key(&file)) {
            let row = std::slice::from_ref(table);
            sources.push(Versions::of_tables(row, Space::Kv, range.clone(), EVERYTHING, false)?);
        }
        let mut merged = MergedVersions::new(sources);
        let (mut found, mut seen, mut last) = (LostValues::default(), 0, Vec::new());
        while let Some((key, version)) = merged.peek() {
            if key != last {
                if seen >= versions {
                    found.next = Some(last.into());
                    break;
                }
                last = key.to_vec();
            }
            seen += 1;
            if let Some(value @ Value::Pointer(pointer)) = &version.value
                && pointer.file == file
                && self.values.is_corrupt(value)?
            {
                let key = Bytes::copy_from_slice(key);
                found.values.push(LostValue { key, revision: version.revision(), pointer: *pointer });
            }
            merged.advance()?;
        }
        Ok(found)
    }

    /// Finds the value that was written or adopted for a user key at revision `at`, to repair another store
    /// with the same history. `None` if there is no such value, or it was compacted. Unlike a get, this also
    /// finds a value whose key was transferred away at the same revision.
    ///
    /// # Errors
    /// [`crate::Error::Corrupt`] and [`crate::Error::Io`] from a table.
    pub fn value_at(&self, key: &[u8], at: Revision) -> Result<Option<Value>> {
        let view = self.view();
        // Read after the view, so that no merge in the view has applied a later compaction.
        self.noted(value_in(&view, self.compacted(), key, at))
    }

    /// Overwrites a lost value in place with its stored bytes; `false` if `value` does not match the
    /// original. Durable on return.
    ///
    /// # Errors
    /// [`crate::Error::Corrupt`] if its file is gone; [`crate::Error::Io`] and [`crate::Error::Full`] from
    /// writing.
    pub fn mend_value(&self, lost: &LostValue, value: &[u8]) -> Result<bool> {
        let _pin = self.pin();
        let pointer = &lost.pointer;
        match (pointer.file.as_run(), pointer.file.as_segment()) {
            (Some(uid), _) => self.values.runs.get(uid)?.mend(pointer, value),
            (None, Some(uid)) => self.log.mend_value(uid, pointer, value),
            (None, None) => unreachable!("a file is a run or a segment"),
        }
    }

    /// Reports that the values in `file` are readable again, so that maintenance may move them.
    pub fn is_mended(&self, file: FileId) {
        self.mended.lock().push(file);
    }
}

/// Finds the value written or adopted for a user key at position `at` in `view`; see [`Engine::value_at`].
pub(super) fn value_in(view: &View, compacted: i64, key: &[u8], at: Revision) -> Result<Option<Value>> {
    let main = at.main.max(compacted);
    let is_adopted = at.sub >= Revision::FIRST_TRANSFER_SUB;
    let found = if is_adopted && at.main == main {
        let found = view.find(key, main, |version| !version.is_after(main) || !version.is_tombstone());
        found?.filter(|version| version.is_after(main))
    } else {
        // In a copied store, a version that was adopted before the compaction revision is indexed at its
        // origin revision.
        let found = view.find(key, main, |version| !version.is_after(main))?;
        found.filter(|version| version.modified() == at || is_adopted && version.modified() < at)
    };
    Ok(found.and_then(|version| version.value))
}

pub(super) fn read_unverified(file: &dyn crate::disk::File, pointer: &Pointer) -> Option<Bytes> {
    let mut bytes = vec![0; pointer.len as usize];
    file.read_at(pointer.offset.into(), &mut bytes).ok().map(|()| bytes.into())
}
