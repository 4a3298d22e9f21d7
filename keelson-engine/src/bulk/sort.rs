//! An external merge sort of records, which are byte strings with a numeric key.
//!
//! Records are buffered up to a memory limit, sorted, and spilled to a temporary file as a sorted run. At the
//! end all runs are merged. Records that fit in memory need no file.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use bytes::Bytes;

use super::scratch::{Block, Scratch, ScratchFile};
use crate::encoding::fields::Fields;
use crate::encoding::varint::put_varint;
use crate::error::Result;

/// Target size of a block, bytes: the unit of reading, and the memory per run during the merge.
const BLOCK_BYTES: usize = 64 << 10;

/// The key of a record. Records with equal keys are returned in no particular order.
pub type SortKey = (u64, u64);

/// The input stage of the external sort: collects records in any order.
#[derive(Debug)]
pub struct Sorter {
    scratch: Scratch,
    /// The records that have not been spilled yet.
    records: Vec<u8>,
    places: Vec<Place>,
    file: Option<ScratchFile>,
    runs: Vec<Vec<Block>>,
}

/// The position of a record in memory.
#[derive(Debug, Clone, Copy)]
struct Place {
    key: SortKey,
    from: usize,
    to: usize,
}

/// A merge of the sorted runs, lowest key first. A clone continues from the same record.
#[derive(Debug, Clone)]
pub struct Sorted {
    scratch: Scratch,
    runs: Arc<[Vec<Block>]>,
    cursors: Vec<Cursor>,
    /// The unfinished runs, ordered by their next key.
    next: BinaryHeap<Reverse<(SortKey, usize)>>,
}

/// The read position in a run.
#[derive(Debug, Clone, Default)]
struct Cursor {
    /// Index of the run's next block to read.
    block: usize,
    bytes: Bytes,
    at: usize,
    /// The record whose key is in [`Sorted::next`].
    record: Bytes,
}

impl Sorter {
    /// Starts a sort without records.
    #[must_use]
    pub fn new(scratch: Scratch) -> Self {
        Sorter { scratch, records: Vec::new(), places: Vec::new(), file: None, runs: Vec::new() }
    }

    /// Adds the record that `write` appends to its argument, and spills a sorted run once the memory limit is
    /// reached.
    ///
    /// # Errors
    /// [`Error::Full`](crate::Error::Full) if the spill would leave too little free space;
    /// [`Error::Io`](crate::Error::Io).
    pub fn push(&mut self, key: SortKey, write: impl FnOnce(&mut Vec<u8>)) -> Result<()> {
        let from = self.records.len();
        write(&mut self.records);
        self.places.push(Place { key, from, to: self.records.len() });
        if self.records.len() + size_of::<Place>() * self.places.len() < self.scratch.memory_bytes {
            return Ok(());
        }
        self.scratch.require_free(self.scratch.free_bytes_min.saturating_add(self.records.len() as u64))?;
        if self.file.is_none() {
            self.file = Some(self.scratch.create()?);
        }
        self.end_run()
    }

    /// Starts merging the records, and leaves the sorter empty.
    ///
    /// # Errors
    /// As [`Sorter::push`].
    pub fn finish(&mut self) -> Result<Sorted> {
        self.end_run()?;
        let Sorter { scratch, runs, .. } = std::mem::replace(self, Sorter::new(self.scratch.clone()));
        let mut sorted = Sorted { scratch, runs: runs.into(), cursors: Vec::new(), next: BinaryHeap::new() };
        sorted.restart()?;
        Ok(sorted)
    }

    fn end_run(&mut self) -> Result<()> {
        self.places.sort_unstable_by_key(|place| place.key);
        let (mut blocks, mut block, mut left) = (Vec::new(), Vec::new(), self.places.len());
        for Place { key, from, to } in self.places.drain(..) {
            for number in [key.0, key.1, (to - from) as u64] {
                put_varint(&mut block, number);
            }
            block.extend_from_slice(&self.records[from..to]);
            left -= 1;
            if block.len() >= BLOCK_BYTES || left == 0 {
                match &mut self.file {
                    Some(file) => blocks.extend(self.scratch.append(file, &[&block])?),
                    None => blocks.push(Block::Memory(Bytes::copy_from_slice(&block))),
                }
                block.clear();
            }
        }
        self.runs.push(blocks);
        self.records.clear();
        Ok(())
    }
}

impl Sorted {
    /// Rewinds to the first record.
    ///
    /// # Errors
    /// As [`Sorted::pop`].
    pub fn restart(&mut self) -> Result<()> {
        (self.cursors, self.next) = (vec![Cursor::default(); self.runs.len()], BinaryHeap::new());
        (0..self.runs.len()).try_for_each(|run| self.advance(run))
    }

    /// The key of the next record; `None` at the end.
    #[must_use]
    pub fn peek(&self) -> Option<SortKey> {
        self.next.peek().map(|Reverse((key, _))| *key)
    }

    /// Removes the next record; `None` at the end. It shares the memory of its block.
    ///
    /// # Errors
    /// [`Error::Corrupt`](crate::Error::Corrupt) and [`Error::Io`](crate::Error::Io) from the temporary file.
    pub fn pop(&mut self) -> Result<Option<(SortKey, Bytes)>> {
        let Some(Reverse((key, run))) = self.next.pop() else { return Ok(None) };
        let record = std::mem::take(&mut self.cursors[run].record);
        self.advance(run)?;
        Ok(Some((key, record)))
    }

    pub(crate) fn scratch(&self) -> &Scratch {
        &self.scratch
    }

    fn advance(&mut self, run: usize) -> Result<()> {
        let cursor = &mut self.cursors[run];
        if cursor.at == cursor.bytes.len() {
            (cursor.bytes, cursor.at) = (Bytes::new(), 0);
            let Some(block) = self.runs[run].get(cursor.block) else { return Ok(()) };
            cursor.bytes = self.scratch.read(block)?;
            cursor.block += 1;
        }
        let mut fields = Fields::new(&cursor.bytes, cursor.at);
        let mut decode = || Ok(((fields.varint()?, fields.varint()?), fields.shared_string(&cursor.bytes)?));
        let (key, record) = decode().map_err(|reason| self.scratch.corrupt(reason))?;
        (cursor.at, cursor.record) = (cursor.bytes.len() - fields.left(), record);
        self.next.push(Reverse((key, run)));
        Ok(())
    }
}
