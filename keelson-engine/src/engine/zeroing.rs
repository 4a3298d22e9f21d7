//! Replaces the compacted values in a copy of a checkpoint's file with zeros.
//!
//! A value is LIVE if a read at or after the checkpoint's compaction revision can return it, or if its log entry
//! is not flushed yet. A later checkpoint of the same history needs no other value of the same file, so it can
//! share the copy.
//!
//! INVARIANT: the copy has the length and the checksums of the file. A CRC is linear, so four bytes can give
//! any data any CRC. In each log record, table block and run block, the last four zeroed bytes are set to keep
//! its CRC. A value of fewer than four bytes in a table stays unless a longer one follows it in its block.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::HeldCheckpoint;
use crate::batch::{Change, Decoder};
use crate::error::Result;
use crate::log::verify::ListedSegment;
use crate::log::{GroupId, LogCheckpoint};
use crate::run::{Run, RunRecord, RunScan};
use crate::table::KeyRange;
use crate::table::block::Interval;
use crate::table::levels::Levels;
use crate::table::reader::{Table, new_cache};
use crate::table::versions::{MergedVersions, Versions};
use crate::types::{FileId, Space, Value};

/// Length of a CRC-32, bytes.
const CRC_BYTES: usize = 4;
/// The polynomial of CRC-32, least significant bit first.
const CRC_POLYNOMIAL: u32 = 0xedb8_8320;

/// The live values of a checkpoint. It takes eight bytes of memory for each.
#[derive(Debug)]
pub struct LiveValues<'a> {
    checkpoint: &'a HeldCheckpoint,
    tables: Vec<Arc<Table>>,
    /// The offsets of the values in each segment and run, sorted.
    pointed_to: BTreeMap<FileId, Vec<Range<u32>>>,
    /// The [`fingerprint`] of each value that is stored in a table, sorted.
    inline: Vec<u64>,
}

/// The parts of one file that its copy has as zeros.
#[derive(Debug, Default)]
pub struct Zeros {
    /// Sorted and disjoint.
    ranges: Vec<Range<u64>>,
    /// The bytes in these ranges that keep the checksums, sorted by offset.
    patches: Vec<(u64, u8)>,
}

impl<'a> LiveValues<'a> {
    /// Reads the checkpoint's whole index.
    ///
    /// # Errors
    /// [`crate::Error::Corrupt`] and [`crate::Error::Io`] from a table.
    pub fn of(checkpoint: &'a HeldCheckpoint) -> Result<Self> {
        let mut tables = Vec::new();
        for record in &checkpoint.state.tables {
            let file = checkpoint.open(&crate::table::writer::file_name(record.uid))?;
            tables.push(Arc::new(Table::of(file, *record, new_cache(0))?));
        }
        let levels = Levels::new(tables.iter().cloned()).map_err(|it| it.corrupt(0, "tables overlap"))?;
        let versions =
            |row| Versions::of_tables(row, Space::Kv, KeyRange::all(), (i64::MIN, i64::MAX), false);
        let rows = levels.meeting(Space::Kv, &KeyRange::all()).into_iter().map(versions);
        let mut versions = MergedVersions::new(rows.collect::<Result<_>>()?);

        let mut live = LiveValues { checkpoint, tables, pointed_to: BTreeMap::new(), inline: Vec::new() };
        // The last key whose version at the compaction revision was seen. Its older versions follow.
        let mut passed: Option<Vec<u8>> = None;
        while let Some((key, version)) = versions.peek() {
            if passed.as_deref() != Some(key) {
                match &version.value {
                    Some(Value::Inline(value)) => live.inline.push(fingerprint(key, value)),
                    Some(Value::Pointer(at)) => {
                        live.pointed_to.entry(at.file).or_default().push(at.offset..at.offset + at.len);
                    }
                    None => {}
                }
                if !version.is_after(checkpoint.compacted()) {
                    key.clone_into(passed.get_or_insert_default());
                }
            }
            versions.advance()?;
        }
        live.inline.sort_unstable();
        live.pointed_to.values_mut().for_each(|ranges| ranges.sort_unstable_by_key(|range| range.start));
        Ok(live)
    }

    /// Reads the checkpoint's file `name`, and finds the values in it that are not live. In a segment, the
    /// search ends at a corrupt frame.
    ///
    /// # Errors
    /// [`crate::Error::Corrupt`] and [`crate::Error::Io`].
    pub fn zeros(&self, name: &str) -> Result<Zeros> {
        let (state, mut zeros) = (&self.checkpoint.state, Zeros::default());
        let log = state.log.as_ref().and_then(|log| LogCheckpoint::decode(log));
        let is_table = |table: &&Arc<Table>| crate::table::writer::file_name(table.record().uid) == name;
        if let Some(table) = self.tables.iter().find(is_table) {
            self.in_table(table, &mut zeros)?;
        } else if let Some(run) = state.runs.iter().find(|run| crate::run::file_name(run.uid) == name) {
            self.in_run(*run, &mut zeros)?;
        } else if let Some(segment) = log.iter().flat_map(ListedSegment::all).find(|it| it.name() == name) {
            let file = FileId::segment(segment.uid());
            segment.entries(self.checkpoint.open(name)?, |entry, at, body| {
                zeros.add(at, body, self.in_entry(entry, (file, at), body));
            })?;
        }
        Ok(zeros)
    }

    fn in_table(&self, table: &Table, zeros: &mut Zeros) -> Result<()> {
        let mut interval = Interval::default();
        for (number, entry) in table.index().blocks.iter().enumerate() {
            let (block, mut dead) = (table.read_block(number)?, Vec::new());
            for at in 0..block.n_intervals() {
                block.interval(at, &mut interval).map_err(|reason| table.corrupt(number, reason))?;
                for (key, version) in (0..interval.len()).map(|at| interval.entry(at)) {
                    if let Some(Value::Inline(value)) = &version.value
                        && !value.is_empty()
                        && !self.is_inline(key, value)
                    {
                        let start = value.as_ptr().addr() - block.bytes().as_ptr().addr();
                        dead.push(start..start + value.len());
                    }
                }
            }
            zeros.add(entry.offset, block.bytes(), dead);
        }
        Ok(())
    }

    fn in_run(&self, record: RunRecord, zeros: &mut Zeros) -> Result<()> {
        if self.checkpoint.state.dictionaries.iter().any(|dictionary| dictionary.run == record.uid) {
            return Ok(());
        }
        let run = Run::of(self.checkpoint.open(&crate::run::file_name(record.uid))?, record)?;
        RunScan::new(run)?.blocks(|at, block| {
            zeros.add(at, block, self.unused(FileId::run(record.uid), at, block.len()));
        })
    }

    /// The parts of a log entry's body, which starts at `at` in `file`, that hold values that are not live.
    fn in_entry(&self, entry: (GroupId, u64), (file, at): (FileId, u64), body: &[u8]) -> Vec<Range<usize>> {
        // A bulk load writes bare values, and indexes them before its store is used.
        let Some(puts) = puts_of(body) else { return self.unused(file, at, body.len()) };
        if !self.checkpoint.is_flushed(entry) {
            return Vec::new();
        }
        let dead = puts.into_iter().filter_map(|(key, value)| {
            let is_live = self.pointed_in(file, at + value.start as u64, value.len()).next().is_some()
                || value.len() <= Value::INLINE_MAX && self.is_inline(&key, &body[value.clone()]);
            // The value's checksum precedes it.
            (!is_live && !value.is_empty()).then(|| value.start - CRC_BYTES..value.end)
        });
        dead.collect()
    }

    /// The parts of `len` bytes at `at` in `file` that no live value occupies, relative to `at`.
    fn unused(&self, file: FileId, at: u64, len: usize) -> Vec<Range<usize>> {
        let (mut unused, mut from) = (Vec::new(), 0);
        for used in self.pointed_in(file, at, len).chain(std::iter::once(len..len)) {
            unused.extend((from < used.start).then_some(from..used.start));
            from = from.max(used.end);
        }
        unused
    }

    /// The live values that overlap `len` bytes at `at` in `file`, relative to `at`.
    fn pointed_in(&self, file: FileId, at: u64, len: usize) -> impl Iterator<Item = Range<usize>> {
        let all = self.pointed_to.get(&file).map_or(&[][..], Vec::as_slice);
        let relative = move |offset: u32| u64::from(offset).saturating_sub(at) as usize;
        let later = all[all.partition_point(|range| u64::from(range.end) <= at)..].iter();
        later.map(move |it| relative(it.start)..relative(it.end)).take_while(move |it| it.start < len)
    }

    fn is_inline(&self, key: &[u8], value: &[u8]) -> bool {
        self.inline.binary_search(&fingerprint(key, value)).is_ok()
    }
}

impl Zeros {
    /// Changes `bytes`, which were read from the file at `offset`, into those of the copy.
    pub fn apply(&self, offset: u64, bytes: &mut [u8]) {
        let end = offset + bytes.len() as u64;
        let relative = |at: u64| (at.clamp(offset, end) - offset) as usize;
        let ranges = &self.ranges[self.ranges.partition_point(|range| range.end <= offset)..];
        for range in ranges.iter().take_while(|range| range.start < end) {
            bytes[relative(range.start)..relative(range.end)].fill(0);
        }
        let patches = &self.patches[self.patches.partition_point(|(at, _)| *at < offset)..];
        for (at, byte) in patches.iter().take_while(|(at, _)| *at < end) {
            bytes[relative(*at)] = *byte;
        }
    }

    /// Zeroes the sorted ranges `dead` of `unit`, which starts at `at` and is covered by one CRC.
    fn add(&mut self, at: u64, unit: &[u8], mut dead: Vec<Range<usize>>) {
        let Some(last) = dead.iter().rposition(|range| range.len() >= CRC_BYTES) else { return };
        dead.truncate(last + 1);
        let original = &unit[..dead[last].end];
        let mut copy = original.to_vec();
        for range in dead {
            self.ranges.push(at + range.start as u64..at + range.end as u64);
            copy[range].fill(0);
        }
        // Runs the CRC backwards over the last four bytes, from the difference that they must make.
        let difference = crc32fast::hash(original) ^ crc32fast::hash(&copy);
        let undo = |crc: u32, _| if crc >> 31 == 0 { crc << 1 } else { (crc ^ CRC_POLYNOMIAL) << 1 | 1 };
        let patch = (0..u32::BITS).fold(difference, undo).to_le_bytes();
        self.patches.extend((at + (copy.len() - CRC_BYTES) as u64..).zip(patch));
    }
}

/// Identifies a key with a value. A collision only keeps a value that could be zeroed.
fn fingerprint(key: &[u8], value: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64_with_seed(value, xxhash_rust::xxh3::xxh3_64(key))
}

/// The key of each put in a batch, and the position of its value. `None` if `body` is not a batch.
fn puts_of(body: &[u8]) -> Option<Vec<(Bytes, Range<usize>)>> {
    let mut batch = Decoder::new(Bytes::copy_from_slice(body)).ok()?;
    let (mut ops, mut puts) = (Vec::new(), Vec::new());
    while batch.next_stored(&mut ops).ok()?.is_some() {
        for stored in ops.drain(..) {
            if let Change::Put { value, value_at, .. } = stored.op.change {
                puts.push((stored.op.key, value_at as usize..value_at as usize + value.len()));
            }
        }
    }
    Some(puts)
}
