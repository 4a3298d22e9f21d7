//! Reads a range in chunks (pieces) of a target size.
//!
//! A unary gRPC response starts with its total length. That can be computed without reading values, because
//! the index has the length of every key and value. So [`RangePieces::measure`] scans the index first, and
//! each chunk is then read when the connection has room for it. For a short range, one index scan serves both
//! purposes.

use std::sync::Arc;
use std::vec;

use engine::PinTime;
use engine::compression::StoredValue;

use super::cold::{self, Limits, Loaded, value_of};
use super::cursor::Cursor;
use super::stored::{StoredRow, StoredRows};
use crate::admission::Pacer;
use crate::eval::{EngineView, Row};
use crate::remote::{Page, Remote};
use crate::replica::DiskReads;
use crate::types::request::{KeyValue, Range, RangeAnswer};
use crate::types::{Boxed, Budget, Held, Result, boxed};

/// Maximum number of keys scanned in one step: a kube-apiserver page, plus the row that shows whether there
/// are more.
const STEP_KEYS: usize = 512;
/// Memory of a scanned row that is not returned yet, in bytes, excluding its key.
const ROW_BYTES: usize = size_of::<Row>();
/// A read-ahead scans one key for every this many bytes of its memory limit.
const LOAD_BYTES_PER_KEY: usize = 4096;

/// A range opened for reading.
#[derive(Debug)]
pub enum RangeRead {
    /// The complete response, for a single key, a count, or a sort order that needs all rows at once.
    Whole(RangeAnswer),
    /// A response that is read in chunks.
    Pieces(Box<RangePieces>),
}

/// The fields that determine the encoded length of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RowSize {
    /// Bytes of the key.
    pub key: usize,
    /// Bytes of the value.
    pub value: usize,
    /// The revision at which the key was created.
    pub create_revision: i64,
    /// The revision of the key's last modification.
    pub mod_revision: i64,
    /// The number of puts of the key since its creation.
    pub version: i64,
    /// The ID of the key's lease; 0 for none.
    pub lease: i64,
}

/// A range read in progress. Rows are read only on demand.
pub struct RangePieces {
    /// The position after the rows that were returned.
    cursor: Cursor,
    /// The memory budget that read-ahead rows are charged to.
    budget: Arc<Budget>,
    pacer: Pacer,
    disk: DiskReads,
    /// Rows that were scanned but not returned yet.
    ahead: Option<Ahead>,
    keys_only: bool,
    /// Number of rows still to return before the end set by `cut`.
    wanted: usize,
    /// Number of rows that the request's limit allows beyond the end set by `cut`.
    behind: usize,
    count: i64,
}

/// Rows that were read ahead; at least one. They pin no file, since their client may stall.
struct Ahead {
    rows: vec::IntoIter<Row>,
    /// The position after these rows.
    cursor: Cursor,
    values: Values,
    _held: Held,
}

enum Values {
    /// The values are still on disk, at locations that were valid at this pin time. If a file has been
    /// released since, the rows are looked up again.
    InFiles(PinTime),
    /// The values are in memory, one for each row.
    Loaded(vec::IntoIter<StoredValue>),
}

/// One chunk of a range's rows, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Piece {
    /// The chunk's key-value pairs.
    pub kvs: Vec<KeyValue>,
    /// Set in the last chunk: whether more rows follow it.
    pub last: Option<bool>,
}

impl std::fmt::Debug for RangePieces {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RangePieces").field("count", &self.count).finish_non_exhaustive()
    }
}

impl RangePieces {
    /// Starts reading `request` at `revision`. `count` is the number of keys in its range.
    pub(crate) fn new(
        remote: Arc<Remote>,
        budget: Arc<Budget>,
        pacer: Pacer,
        request: &Range,
        revision: i64,
        count: i64,
    ) -> Self {
        RangePieces {
            disk: remote.disk.clone(),
            cursor: Cursor::new(remote, request, revision),
            budget,
            pacer,
            ahead: None,
            keys_only: request.keys_only,
            wanted: request.rows_max(),
            behind: 0,
            count,
        }
    }

    /// The number of keys in the range, regardless of the limit and filters.
    #[must_use]
    pub fn count(&self) -> i64 {
        self.count
    }

    /// Ends the read after the next `rows` rows. Calling it again resumes a read that has reached such an
    /// end.
    pub fn cut(&mut self, rows: usize) {
        let wanted = self.wanted.saturating_add(self.behind);
        self.wanted = rows.min(wanted);
        self.behind = wanted - self.wanted;
    }

    /// Whether `cut` ends the read before the request's limit, so that more rows may follow.
    #[must_use]
    pub fn is_cut(&self) -> bool {
        self.behind > 0
    }

    /// Reads rows with their values, until they have `bytes_max` bytes of keys and values; the last row may
    /// exceed that. Yields between steps.
    ///
    /// # Errors
    /// [`crate::Error::Compacted`] if the revision was compacted meanwhile, after the rows already scanned
    /// have been returned; [`crate::Error::Storage`].
    pub async fn next(&mut self, bytes_max: usize) -> Result<Piece> {
        let (rows, last) = self.next_stored(bytes_max).await?;
        let kvs =
            if rows.is_compressed() { self.paced(|| rows.into_pairs()).await } else { rows.into_pairs() }?;
        Ok(Piece { kvs, last })
    }

    /// Waits for this read's turn at the pacer, runs `step`, and charges its time to the read's admission
    /// class.
    pub async fn paced<T>(&self, step: impl FnOnce() -> T) -> T {
        let _turn = self.pacer.turn().await;
        step()
    }

    /// Reads the next chunk of about `bytes_max` bytes without decompressing its values. Returns the rows,
    /// and [`Piece::last`].
    ///
    /// # Errors
    /// As [`RangePieces::next`].
    pub async fn next_stored(&mut self, bytes_max: usize) -> Result<(StoredRows, Option<bool>)> {
        let mut piece = StoredRows::new(&self.cursor.remote.engine, Vec::new());
        let mut bytes = 0;
        // The rows scanned ahead should take no more memory than the chunk.
        let keys = (bytes_max / ROW_BYTES).clamp(1, STEP_KEYS);
        loop {
            let turn = self.pacer.turn().await;
            if self.cursor.is_local() {
                let room = bytes_max.saturating_sub(bytes);
                let read = self.disk.clone().try_cached(|| self.step(keys, room, &mut piece.rows));
                drop(turn);
                match read {
                    Some(read) => bytes += read?,
                    None => self.load(keys).await?,
                }
            } else {
                drop(turn);
                bytes += self.fetch(bytes_max.saturating_sub(bytes), &mut piece.rows).await?;
            }
            if self.wanted == 0 {
                return Ok((piece, Some(self.measure(|_| 0).await?.1)));
            }
            if self.ahead.is_none() && self.cursor.has_ended() {
                return Ok((piece, Some(false)));
            }
            if bytes >= bytes_max {
                return Ok((piece, None));
            }
        }
    }

    /// The sum of `size` over the rows that [`RangePieces::next`] has yet to return, and whether the limit
    /// truncates the range. Reads the index but no values, and yields between steps.
    ///
    /// # Errors
    /// As [`RangePieces::next`].
    pub async fn measure(&self, size: impl Fn(&RowSize) -> usize) -> Result<(u64, bool)> {
        let (mut sum, mut wanted) = (0, self.wanted);
        // Returns whether there are more rows than wanted.
        let mut add = |rows: &[Row]| {
            for row in rows {
                if wanted == 0 {
                    return true;
                }
                sum += size(&self.size_of(row)) as u64;
                wanted -= 1;
            }
            false
        };
        let ahead = self.ahead.as_ref();
        let mut more = ahead.is_some_and(|ahead| add(ahead.rows.as_slice()));
        let mut cursor = ahead.map_or(&self.cursor, |ahead| &ahead.cursor).clone();
        let mut rows = Vec::new();
        while !more && !cursor.has_ended() {
            let turn = self.pacer.turn().await;
            rows.clear();
            if cursor.is_local() {
                let step = move || {
                    let (mut next, mut rows) = (cursor.clone(), Vec::new());
                    next.step(&EngineView::latest(&cursor.remote.engine), STEP_KEYS, &mut rows)?;
                    Ok((next, rows))
                };
                (cursor, rows) = self.disk.step(turn, step).await?;
            } else {
                drop(turn);
                let keys = if cursor.is_filtered() { STEP_KEYS } else { self.wanted.saturating_add(1) };
                rows.extend(cursor.fetch(Page::of_keys(keys)).await?.iter().map(Row::without_value));
            }
            more = add(&rows);
        }
        Ok((sum, more))
    }

    /// Appends wanted rows to `out` until they have `bytes_max` bytes; scans `keys` more keys if none is
    /// buffered. Returns the bytes read.
    fn step(&mut self, keys: usize, bytes_max: usize, out: &mut Vec<StoredRow>) -> Result<usize> {
        let engine = Arc::clone(&self.cursor.remote.engine);
        let view = EngineView::latest(&engine);
        let is_valid = |ahead: &Ahead| !matches!(ahead.values, Values::InFiles(time) if time != view.time());
        let ahead = match self.ahead.take().filter(is_valid) {
            None => self.look_ahead(&view, keys)?,
            ahead => ahead,
        };
        let Some(mut ahead) = ahead else { return Ok(0) };
        let (mut bytes, mut taken) = (0, 0);
        while taken < ahead.rows.len().min(self.wanted) && bytes < bytes_max {
            let size = self.size_of(&ahead.rows.as_slice()[taken]);
            bytes += size.key + size.value;
            taken += 1;
        }
        let values = match &mut ahead.values {
            Values::Loaded(values) => values.take(taken).collect(),
            Values::InFiles(_) if self.keys_only => vec![StoredValue::default(); taken],
            Values::InFiles(_) => {
                engine.stored_values(ahead.rows.as_slice()[..taken].iter().map(value_of))?
            }
        };
        let rows = values.into_iter().zip(&mut ahead.rows);
        out.extend(rows.map(|(value, row)| StoredRow { size: self.size_of(&row), key: row.key, value }));
        self.wanted -= taken;
        if ahead.rows.len() == 0 {
            self.cursor = ahead.cursor;
        } else {
            if let Some(last) = out.last().filter(|_| taken > 0) {
                self.cursor.go_behind(&last.key);
            }
            self.ahead = Some(ahead);
        }
        Ok(bytes)
    }

    /// Fetches one page from the replica set that holds the next keys, and appends the wanted rows to `out`.
    /// Returns the bytes read.
    fn fetch<'a>(&'a mut self, bytes_max: usize, out: &'a mut Vec<StoredRow>) -> Boxed<'a, Result<usize>> {
        boxed(async move {
            self.ahead = None;
            if self.wanted == 0 {
                return Ok(0);
            }
            let keys_max = if self.cursor.is_filtered() { STEP_KEYS } else { self.wanted.min(STEP_KEYS) };
            let bytes_max = if self.keys_only { usize::MAX } else { bytes_max };
            let mut cursor = self.cursor.clone();
            let mut rows = cursor
                .fetch(Page { is_descending: false, keys_max, bytes_max, has_values: !self.keys_only })
                .await?;
            if rows.len() > self.wanted {
                rows.truncate(self.wanted);
                self.cursor.go_behind(&rows[self.wanted - 1].key);
            } else {
                self.cursor = cursor;
            }
            self.wanted -= rows.len();
            let bytes = rows.iter().map(|row| row.key.len() + row.value.len()).sum();
            out.extend(
                rows.into_iter()
                    .map(|row| KeyValue { lease: if self.keys_only { 0 } else { row.lease }, ..row.into() })
                    .map(StoredRow::plain),
            );
            Ok(bytes)
        })
    }

    /// Scans `keys` more keys, or fewer if fewer are wanted. If none of them passes the filter, the cursor
    /// moves past them.
    fn look_ahead(&mut self, view: &EngineView<'_>, keys: usize) -> Result<Option<Ahead>> {
        let mut cursor = self.cursor.clone();
        let mut rows = Vec::new();
        cursor.step(view, self.keys_needed(keys), &mut rows)?;
        if rows.is_empty() {
            self.cursor = cursor;
            return Ok(None);
        }
        let bytes = rows.iter().map(|row| ROW_BYTES + row.key.len()).sum();
        let held = self.budget.hold(bytes);
        Ok(Some(Ahead { rows: rows.into_iter(), cursor, values: Values::InFiles(view.time()), _held: held }))
    }

    /// Reads ahead `keys` more keys and their values from disk, or more keys if the memory budget allows.
    fn load(&mut self, keys: usize) -> Boxed<'_, Result<()>> {
        boxed(async move {
            let bytes = self.budget.load_bytes();
            let _reserved = self.budget.hold(bytes);
            let keys = self.keys_needed(keys.max(bytes / LOAD_BYTES_PER_KEY));
            let limits =
                Limits { keys, bytes, keys_only: self.keys_only, range_keys: self.count.cast_unsigned() };
            let Loaded { rows, values, cursor, bytes } =
                cold::load(self.cursor.clone(), limits, self.pacer.clone()).await?;
            if rows.is_empty() {
                self.cursor = cursor;
            } else {
                let values = Values::Loaded(values.into_iter());
                self.ahead =
                    Some(Ahead { rows: rows.into_iter(), cursor, values, _held: self.budget.hold(bytes) });
            }
            Ok(())
        })
    }

    /// Caps a scan of `keys` keys at the number that the request can still use. A filtered read is not
    /// capped.
    fn keys_needed(&self, keys: usize) -> usize {
        // One extra key shows whether there are more.
        let wanted = self.wanted.saturating_add(self.behind).saturating_add(1);
        if self.cursor.is_filtered() { keys } else { keys.min(wanted) }
    }

    fn size_of(&self, row: &Row) -> RowSize {
        RowSize {
            key: row.key.len(),
            value: if self.keys_only { 0 } else { row.value.len() },
            create_revision: row.create,
            mod_revision: row.modified,
            version: row.version,
            lease: if self.keys_only { 0 } else { row.lease },
        }
    }
}
