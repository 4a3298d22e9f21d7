//! Value garbage collection: during a table merge, copies live values out of the files that are being
//! reclaimed.
//!
//! The merge passes each surviving version to the [`Mover`]. If its value is in such a file, that version and
//! the following ones are buffered until a batch is full. The values are then read in file order and written
//! to a run in key order, and the versions' pointers are updated. Values that were not in the page cache have
//! been staged before the merge, and come from their table's windows.
//!
//! A corrupt value stays where it is, and so does its file. Any other read error fails the merge.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::Output;
use crate::bulk::Windows;
use crate::disk::Disk;
use crate::error::{Error, Result};
use crate::run::{RunRecord, RunWriter};
use crate::table::Version;
use crate::table::reader::Table;
use crate::types::{FileId, Pointer, Space, Value};
use crate::values::Values;

/// Bytes of values to move at which the buffered versions are processed as one batch.
const TOGETHER_BYTES: u64 = 8 << 20;
/// Maximum number of buffered versions.
const WAITING_MAX: usize = 64 << 10;

/// A version with its key.
pub(crate) type Keyed = (Space, Vec<u8>, Version);

/// The label of a window of staged values: the uid of their table, and their first key.
pub(crate) type WindowStart = (u64, Vec<u8>);

/// Counts of the moved values, and the files whose values could not be moved.
#[derive(Debug, Clone, Default)]
pub(crate) struct Moved {
    pub(crate) values: u64,
    pub(crate) bytes: u64,
    /// Files with a value that cannot be read, and the first error of each.
    pub(crate) damaged: BTreeMap<FileId, Error>,
}

#[derive(Debug)]
pub(crate) struct Mover {
    values: Values,
    /// The segments and runs being garbage-collected, whose live values move to new runs.
    from: Arc<BTreeSet<FileId>>,
    run_bytes_max: u64,
    /// The staged values of each input table that the merge has not passed.
    staged: Vec<(Arc<Table>, Windows<WindowStart>)>,
    waiting: Vec<Keyed>,
    /// Bytes of the buffered versions' values that must move.
    waiting_bytes: u64,
    run: Option<RunWriter>,
    runs: Vec<RunRecord>,
    moved: Moved,
}

impl Mover {
    /// Moves values out of the files `from`, into runs of about `run_bytes_max`.
    pub(crate) fn new(values: Values, from: Arc<BTreeSet<FileId>>, run_bytes_max: u64) -> Self {
        Mover {
            values,
            from,
            run_bytes_max,
            staged: Vec::new(),
            waiting: Vec::new(),
            waiting_bytes: 0,
            run: None,
            runs: Vec::new(),
            moved: Moved::default(),
        }
    }

    /// Takes the windows of the merge's input `tables` out of `staged`.
    pub(crate) fn with_staged<'a>(
        mut self,
        tables: impl Iterator<Item = &'a Arc<Table>>,
        staged: Option<&mut Windows<WindowStart>>,
    ) -> Self {
        if let Some(staged) = staged {
            let own =
                |table: &Arc<Table>| (Arc::clone(table), staged.take(|(of, _)| *of == table.record().uid));
            self.staged = tables.map(own).collect();
        }
        self
    }

    /// Bytes to move for this version; 0 if its value stays in place.
    pub(super) fn wants(&self, version: &Version) -> u64 {
        match version.stored_bytes() {
            Some((file, len)) if self.from.contains(&file) => len.max(1),
            _ => 0,
        }
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Buffers a version. [`Mover::moved`] returns the buffered versions in order.
    pub(super) fn wait(&mut self, keyed: Keyed) {
        self.waiting_bytes += self.wants(&keyed.2);
        self.waiting.push(keyed);
    }

    pub(super) fn is_full(&self) -> bool {
        self.waiting_bytes >= TOGETHER_BYTES || self.waiting.len() >= WAITING_MAX
    }

    /// Moves the buffered values, and returns their versions with updated pointers, in the original order.
    ///
    /// # Errors
    /// [`Error::Full`] and [`Error::Io`] from writing, and read errors other than corruption.
    pub(super) fn moved(&mut self, output: &mut Output<'_>) -> Result<Vec<Keyed>> {
        let mut waiting = std::mem::take(&mut self.waiting);
        self.waiting_bytes = 0;
        let moving: Vec<(usize, Pointer)> = waiting
            .iter()
            .enumerate()
            .filter_map(|(at, (_, _, version))| match &version.value {
                Some(Value::Pointer(pointer)) if self.from.contains(&pointer.file) => Some((at, *pointer)),
                _ => None,
            })
            .collect();
        let staged: Vec<_> =
            moving.iter().map(|(at, pointer)| self.staged(&waiting[*at].1, pointer)).collect();
        let others = moving.iter().zip(&staged).filter(|(_, staged)| staged.is_none());
        let mut others = self.read(&Vec::from_iter(others.map(|((_, pointer), _)| *pointer)))?.into_iter();
        for ((at, pointer), staged) in moving.iter().zip(staged) {
            let Some(bytes) = staged.or_else(|| others.next().flatten()) else { continue };
            let pointer = self.write(&bytes, *pointer, output)?;
            waiting[*at].2.value = Some(Value::Pointer(pointer));
            self.moved.values += 1;
            self.moved.bytes += bytes.len() as u64;
        }
        Ok(waiting)
    }

    /// The stored bytes of a value of `key`, if it was staged. Must be called with ascending keys.
    fn staged(&mut self, key: &[u8], pointer: &Pointer) -> Option<Bytes> {
        self.staged.retain(|(table, _)| {
            let (space, last) = &table.footer().last;
            (*space, &last[..]) >= (Space::Kv, key)
        });
        self.staged.iter_mut().find_map(|(_, windows)| {
            while !windows.load_step(&self.values, |(_, first)| &first[..] <= key) {}
            windows.get(pointer)
        })
    }

    /// Reads the stored bytes of the values at `pointers`. A corrupt value yields `None`, and its file is
    /// recorded as corrupt.
    fn read(&mut self, pointers: &[Pointer]) -> Result<Vec<Option<Bytes>>> {
        let mut found = Vec::with_capacity(pointers.len());
        if self.values.many(pointers, &mut found).is_ok() {
            return Ok(found.into_iter().map(Some).collect());
        }
        // The batch read failed, so read the values one by one to isolate the corrupt ones.
        let one = |pointer: &Pointer| match self.values.stored(&Value::Pointer(*pointer)) {
            Err(error) if error.is_corruption() => {
                self.moved.damaged.entry(pointer.file).or_insert(error);
                Ok(None)
            }
            read => read.map(Some),
        };
        pointers.iter().map(one).collect()
    }

    fn write(&mut self, bytes: &Bytes, from: Pointer, output: &mut Output<'_>) -> Result<Pointer> {
        if let Some(full) = self.run.take_if(|run| !run.has_room(bytes.len(), self.run_bytes_max)) {
            self.end(full)?;
        }
        if self.run.is_none() {
            let uid = u32::try_from(output.take_uid()).expect("fewer than 4 Gi tables and runs");
            self.run = Some(RunWriter::create(output.disk, uid)?);
        }
        let run = self.run.as_mut().expect("made if there was none");
        let offset = run.add(bytes)?;
        Ok(from.moved_to(FileId::run(run.uid()), offset))
    }

    fn end(&mut self, mut run: RunWriter) -> Result<()> {
        let finished = run.finish();
        // If that failed, `abort` removes it.
        self.run = Some(run);
        self.runs.push(finished?);
        self.run = None;
        Ok(())
    }

    /// Finishes the last run. Returns all runs, and the counts of moved values.
    ///
    /// # Errors
    /// [`Error::Full`] and [`Error::Io`] from writing.
    pub(super) fn finish(&mut self) -> Result<(Vec<RunRecord>, Moved)> {
        if let Some(run) = self.run.take() {
            self.end(run)?;
        }
        Ok((std::mem::take(&mut self.runs), std::mem::take(&mut self.moved)))
    }

    /// Removes the runs that were written.
    pub(super) fn abort(self, disk: &dyn Disk) {
        if let Some(run) = self.run {
            run.abort(disk);
        }
        for run in self.runs {
            let _ = disk.remove(&crate::run::file_name(run.uid));
        }
    }
}
