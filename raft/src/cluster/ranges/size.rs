//! Estimates the live bytes of a range, and their distribution over its keys. It reads a bounded part of the
//! index, and no values. A compressed value counts as it is stored, since placement compares these sizes with
//! quotas.
//!
//! The index's running totals give the number of live keys between any two keys. Its totals of bytes include
//! dead versions, so lengths are taken from the entries instead. A range with few keys is added up exactly. A
//! larger one is divided into subranges (CELLS): the cell that may hold the most bytes is split repeatedly,
//! at the first byte in which its keys differ, which separates keys of different kinds. A cell's size is then
//! estimated as its key count times the mean size of the entries at its two ends.

use bytes::Bytes;
use engine::{Direction, Engine, KeyRange, Space, Value};

use super::plan::Point;
use crate::replica::DiskReads;
use crate::types::Result;
use crate::types::ranges::PREFIX_BYTES_MAX;

/// A range with at most this many keys is measured exactly instead of sampled.
const EXACT_KEYS_MAX: u64 = 8192;
/// Maximum number of cells (subranges) into which a range is divided when its size is estimated by sampling.
const CELLS: usize = 64;
/// Number of keys sampled at each end of a cell, a subrange whose size is estimated.
const END_KEYS: usize = 24;
/// Number of keys read between yields.
const STEP_KEYS: usize = 512;
/// The cost of a count or of starting a scan, as the equivalent number of keys read.
const SEEK_KEYS: usize = 16;

/// The measured size of a range's live keys.
#[derive(Debug, Clone, Default)]
pub(super) struct Size {
    pub(super) keys: u64,
    /// Bytes of keys and values.
    pub(super) bytes: u64,
    /// The distribution of the range's bytes: each point has a key, and the bytes from that key up to the
    /// next point. The range's first and last key are always points.
    pub(super) points: Vec<Point>,
}

/// Reads the newest revision of the index, in steps.
pub(super) struct IndexReader<'a> {
    engine: &'a Engine,
    disk: &'a DiskReads,
    /// Number of keys read since the last yield.
    spent: usize,
}

struct Cell {
    first: Bytes,
    last: Bytes,
    bytes: u64,
    /// The cell's size in bytes if all keys were like the largest one sampled; 0 if `bytes` is exact. The
    /// cell with the highest value is refined first.
    doubt: u64,
}

impl<'a> IndexReader<'a> {
    pub(super) fn new(engine: &'a Engine, disk: &'a DiskReads) -> Self {
        IndexReader { engine, disk, spent: 0 }
    }

    /// Counts the live keys in `keys`.
    ///
    /// # Errors
    /// [`crate::Error::Storage`].
    pub(super) async fn count(&mut self, keys: &KeyRange) -> Result<u64> {
        self.spend(SEEK_KEYS).await;
        let engine = self.engine;
        self.disk.step_in_place(engine, (), || Ok(engine.count(Space::Kv, keys, engine.revision())?)).await
    }

    /// Measures a range that has `count` keys.
    ///
    /// # Errors
    /// [`crate::Error::Storage`].
    pub(super) async fn measure(&mut self, keys: &KeyRange, count: u64) -> Result<Size> {
        let mut points = match count {
            // A scan would still walk over all deleted keys.
            0 => Vec::new(),
            1..=EXACT_KEYS_MAX => coarsen(self.all(keys, count as usize).await?),
            _ => self.estimate(keys).await?,
        };
        for point in &mut points {
            // Copied: the key is a slice of a block.
            point.key = Bytes::copy_from_slice(&point.key[..point.key.len().min(PREFIX_BYTES_MAX)]);
        }
        Ok(Size { keys: count, bytes: points.iter().map(|point| point.weight).sum(), points })
    }

    async fn all(&mut self, keys: &KeyRange, count: usize) -> Result<Vec<Point>> {
        let (mut all, mut rest) = (Vec::with_capacity(count), keys.clone());
        while all.len() < count {
            let found = self.scan(&rest, Direction::Forward, STEP_KEYS.min(count - all.len())).await?;
            let Some(last) = found.last() else { break };
            rest = rest.after(&last.key, Direction::Forward);
            all.extend(found);
        }
        Ok(all)
    }

    async fn estimate(&mut self, keys: &KeyRange) -> Result<Vec<Point>> {
        let mut cells = Vec::from_iter(self.cell(keys).await?);
        for _ in 1..CELLS {
            let doubtful = (0..cells.len()).filter(|at| cells[*at].doubt > 0);
            let Some(at) = doubtful.max_by_key(|at| cells[*at].doubt) else { break };
            let (first, last) = (cells[at].first.clone(), &cells[at].last);
            let (middle, end) = (between(&first, last), KeyRange::single(last).end);
            let left = self.cell(&KeyRange { start: first, end: Some(middle.clone()) }).await?;
            let right = self.cell(&KeyRange { start: middle, end }).await?;
            cells.splice(at..=at, left.into_iter().chain(right));
        }
        let last = cells.last().map(|cell| Point { key: cell.last.clone(), weight: 0, is_recent: false });
        Ok(cells
            .into_iter()
            .map(|cell| Point { key: cell.first, weight: cell.bytes, is_recent: false })
            .chain(last)
            .collect())
    }

    /// Measures one cell of a range; `None` if it has no key.
    async fn cell(&mut self, keys: &KeyRange) -> Result<Option<Cell>> {
        let count = self.count(keys).await?;
        let mut seen = self.scan(keys, Direction::Forward, END_KEYS).await?;
        let Some(last) = seen.last() else { return Ok(None) };
        let rest = keys.after(&last.key, Direction::Forward);
        seen.extend(self.scan(&rest, Direction::Backward, END_KEYS).await?.into_iter().rev());
        let (sizes, read) = (|| seen.iter().map(|point| point.weight), seen.len() as u64);
        let count = if seen.len() < 2 * END_KEYS { read } else { count.max(read) };
        Ok(Some(Cell {
            first: seen[0].key.clone(),
            last: seen[seen.len() - 1].key.clone(),
            bytes: sizes().sum::<u64>() * count / read,
            doubt: if count == read { 0 } else { count * sizes().max().unwrap_or(0) },
        }))
    }

    async fn scan(&mut self, keys: &KeyRange, direction: Direction, limit: usize) -> Result<Vec<Point>> {
        self.spend(SEEK_KEYS + limit).await;
        let engine = self.engine;
        let scan = || {
            let mut found = Vec::with_capacity(limit);
            engine.scan(Space::Kv, keys, engine.revision(), direction, limit, &mut found)?;
            Ok(found)
        };
        let found = self.disk.step_in_place(engine, (), scan).await?;
        let points = found.into_iter().map(|meta| {
            let stored_len = |value: &Value| match value {
                Value::Inline(bytes) => bytes.len(),
                Value::Pointer(pointer) => pointer.len as usize,
            };
            let bytes = meta.key.len() + meta.value.as_ref().map_or(0, stored_len);
            Point { key: meta.key, weight: bytes as u64, is_recent: false }
        });
        Ok(points.collect())
    }

    async fn spend(&mut self, keys: usize) {
        if self.spent >= STEP_KEYS {
            self.spent = 0;
            tokio::task::yield_now().await;
        }
        self.spent += keys;
    }
}

/// Merges adjacent points into about [`CELLS`] points. The last key remains a separate point.
fn coarsen(keys: Vec<Point>) -> Vec<Point> {
    let share = keys.iter().map(|key| key.weight).sum::<u64>() / CELLS as u64;
    let (count, mut points) = (keys.len(), Vec::<Point>::new());
    for (at, key) in keys.into_iter().enumerate() {
        match points.last_mut() {
            Some(point) if point.weight + key.weight <= share && at + 1 < count => point.weight += key.weight,
            _ => points.push(key),
        }
    }
    points
}

/// A key above `first` and not above `last`, halfway at the first byte in which they differ. `first` is below
/// `last`.
fn between(first: &[u8], last: &[u8]) -> Bytes {
    let shared = first.iter().zip(last).take_while(|(a, b)| a == b).count();
    let byte = first.get(shared).map_or(last[shared], |low| last[shared] - (last[shared] - low) / 2);
    [&last[..shared], &[byte]].concat().into()
}
