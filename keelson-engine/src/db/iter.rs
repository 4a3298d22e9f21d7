//! Implements the embedded store's double-ended iterators over a key range.
//!
//! Each end seeks once and keeps its position in the index. It takes keys from the index in growing batches.
//! A short scan reads only the values that it returns from their files. A longer one reads ahead, so that
//! neighbours in a file share a read. Memory is bounded by one batch at each end.
//!
//! A step makes a row of the batch the current one. The lending methods return that row, and those of
//! [`Iterator`] copy it.

use std::cmp::Ordering;
use std::iter::FusedIterator;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::buffer::{BufferCursor, BufferSnapshot, WriteBuffer, unchunked};
use super::key_set::KeySet;
use super::scope::Scope;
use super::snapshot::Snapshot;
use crate::engine::{Engine, ValueBatch};
use crate::error::{Error, Result};
use crate::mvcc::live::LiveKeys;
use crate::mvcc::view::View;
use crate::table::key::owned;
use crate::table::visible::Question;
use crate::table::{Direction, KeyRange};
use crate::types::{Space, Value};

/// Number of keys that a scan returns in one direction before it starts to read values ahead from files.
const SHORT_SCAN_KEYS: usize = 16;
/// Keys per batch in a scan that does not read ahead yet, after its first key.
const SHORT_BATCH_KEYS: usize = 5;
/// Maximum keys of a batch that follows one without a cache miss. Only reads from files gain from more.
const CACHED_BATCH_KEYS_MAX: usize = 32;
const BATCH_KEYS_MAX: usize = 8192;
/// Size limit of a batch's keys and values, bytes. The batch ends once it reaches this size.
const BATCH_BYTES: usize = 1 << 20;
/// Minimum number of consecutive buffered deletions to record as a gap, which later scans seek past.
/// Iterating over this many costs about as much as a seek.
const GAP_DELETIONS_MIN: usize = 8;

/// An iterator over the keys and values of a range, in key order, at one revision. It is double-ended, and
/// ends after an error.
///
/// [`Iter::next_ref`] and [`Iter::next_back_ref`] lend each row instead of copying it, which is faster.
///
/// `last` seeks to the end. `nth`, `skip` and `count` do not read the values that they pass. `count` cannot
/// return an error, and counts it as the last item: prefer [`Snapshot::count`].
///
/// An iterator borrows nothing, so its lifetime parameter can always be `'static`.
///
/// ```
/// # use keelson_engine::{Db, DbOptions, Error, KeyRange, disk::MemoryDisk};
/// # let db = Db::open_on(std::sync::Arc::new(MemoryDisk::new()), DbOptions::default())?;
/// db.put("a", "1")?;
/// db.put("b", "2")?;
/// for pair in db.range("a".."z") {
///     let (key, value) = pair?;
///     println!("{key:?} = {value:?}");
/// }
/// let last = db.range(..).next_back().transpose()?;
/// assert_eq!(last, Some(("b".into(), "2".into())));
/// # Ok::<_, Error>(())
/// ```
pub struct Iter<'t> {
    snapshot: Snapshot,
    space: Space,
    /// The scanned range, as index keys (with the keyspace's prefix).
    range: KeyRange,
    /// Length of the keyspace's prefix, which is stripped from each returned key.
    prefix_len: usize,
    /// The transaction's own changes to `range` before the scan was created; `None` if there were none.
    buffer: Option<Arc<BufferSnapshot>>,
    /// The read set to which the scanned range is added; `None` unless the transaction is serializable.
    reads: Option<Arc<Mutex<KeySet>>>,
    front: Option<Box<End>>,
    back: Option<Box<End>>,
    is_keys_only: bool,
    fills_cache: bool,
    is_finished: bool,
    _lifetime: PhantomData<&'t ()>,
}

impl std::fmt::Debug for Iter<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Iter").field("revision", &self.snapshot.revision).finish_non_exhaustive()
    }
}

/// An iterator like [`Iter`] that returns only the keys, and reads no values.
///
/// ```
/// # use keelson_engine::{Db, DbOptions, Error, KeyRange, disk::MemoryDisk};
/// # let db = Db::open_on(std::sync::Arc::new(MemoryDisk::new()), DbOptions::default())?;
/// db.put("user/ann", "1")?;
/// let keys = db.keys(KeyRange::prefix("user/")).collect::<Result<Vec<_>, _>>()?;
/// assert_eq!(keys, ["user/ann"]);
/// # Ok::<_, Error>(())
/// ```
#[derive(Debug)]
pub struct Keys<'t>(Iter<'t>);

/// One end of a double-ended iterator: a cursor over the whole range in one direction.
#[derive(Debug)]
struct End {
    direction: Direction,
    stored: LiveKeys,
    /// The value of the current key of `stored`, held back while a buffered write that sorts before it is
    /// returned.
    deferred: Option<Value>,
    /// The current key, if it comes from the transaction's buffered writes. Otherwise `stored` has it.
    own_key: Option<Bytes>,
    own: Option<BufferCursor>,
    /// The transaction's next buffered write, peeked from `own`; `None` after the last.
    next_own: Option<(Bytes, Option<Bytes>)>,
    /// Its current row is the last that this cursor has passed. The opposite cursor stops there.
    batch: ValueBatch,
    /// The index error that ended `batch`. It is returned after the batch's keys.
    error: Option<Error>,
    /// Number of keys that this cursor has returned since it last skipped a row of a scan with values.
    count: usize,
    /// Whether a value of the last batch missed the cache.
    has_missed: bool,
}

/// The state of a key after the transaction's own changes.
enum Merged {
    Value(Value),
    Deleted(Bytes),
    End,
}

impl<'t> Iter<'t> {
    /// As [`Iterator::next`], but lends the key and the value until the next call, instead of allocating
    /// them. It can be mixed with all other methods.
    ///
    /// ```
    /// # use keelson_engine::{Db, DbOptions, Error, disk::MemoryDisk};
    /// # let db = Db::open_on(std::sync::Arc::new(MemoryDisk::new()), DbOptions::default())?;
    /// db.put("a", "one")?;
    /// db.put("b", "three")?;
    /// let (mut rows, mut bytes) = (db.range(..), 0);
    /// while let Some((key, value)) = rows.next_ref().transpose()? {
    ///     bytes += key.len() + value.len();
    /// }
    /// assert_eq!(bytes, 10);
    /// # Ok::<_, Error>(())
    /// ```
    #[inline]
    pub fn next_ref(&mut self) -> Option<Result<(&[u8], &[u8])>> {
        self.lend(Direction::Forward)
    }

    /// As [`Iter::next_ref`], from the back.
    #[inline]
    pub fn next_back_ref(&mut self) -> Option<Result<(&[u8], &[u8])>> {
        self.lend(Direction::Backward)
    }

    pub(super) fn new(
        snapshot: Snapshot,
        scope: Scope<'_>,
        range: KeyRange,
        buffer: Option<&WriteBuffer>,
        reads: Option<Arc<Mutex<KeySet>>>,
    ) -> Self {
        let is_finished = range.is_empty();
        let (space, range) = (scope.space(), scope.range(range));
        Iter {
            snapshot,
            space,
            buffer: buffer.and_then(|buffer| buffer.snapshot(space, &range)),
            range,
            prefix_len: scope.prefix.len(),
            reads,
            front: None,
            back: None,
            is_keys_only: false,
            fills_cache: true,
            is_finished,
            _lifetime: PhantomData,
        }
    }

    pub(super) fn keys(self) -> Keys<'t> {
        Keys(Iter { is_keys_only: true, ..self })
    }

    /// Iterates over the keys as they are in the index, including the keyspace's prefix, to delete them. Their
    /// blocks are of no later use, so they are not cached.
    pub(super) fn index_keys(self) -> Keys<'t> {
        Iter { prefix_len: 0, fills_cache: false, ..self }.keys()
    }

    /// Skips `skipped` keys at one end, and returns a copy of the next row. An error is never skipped.
    #[inline]
    pub(super) fn nth_from(
        &mut self,
        direction: Direction,
        skipped: usize,
    ) -> Option<Result<(Bytes, Bytes)>> {
        let prefix_len = self.prefix_len;
        let row = self.step_over(direction, skipped)?;
        Some(row.map(|row| (owned(&row.key()[prefix_len..]), row.take_value())))
    }

    #[inline]
    fn lend(&mut self, direction: Direction) -> Option<Result<(&[u8], &[u8])>> {
        let prefix_len = self.prefix_len;
        let row = self.step(direction, false)?;
        Some(row.map(|row| (&row.key()[prefix_len..], row.value())))
    }

    /// Counts the remaining keys from the index's weights, without scanning them. `None` if the transaction
    /// has written to the remaining range, or the index cannot be read.
    fn indexed_count(&self) -> Option<usize> {
        if self.is_finished {
            return Some(0);
        }
        let ends = self.front.iter().chain(&self.back);
        let rest = ends.fold(self.range.clone(), |rest, end| rest.after(end.batch.key(), end.direction));
        if self
            .buffer
            .as_ref()
            .is_some_and(|own| own.cursor(rest.clone(), Direction::Forward).next().is_some())
        {
            return None;
        }
        if let Some(reads) = &self.reads {
            reads.lock()[self.space].add(rest.clone());
        }
        let Snapshot { db, revision, .. } = &self.snapshot;
        db.sequencer()
            .engine
            .count_in(self.snapshot.view(), self.space, &rest, *revision)
            .ok()?
            .try_into()
            .ok()
    }

    /// Skips `skipped` keys without reading their values, and takes one more step.
    #[inline]
    fn step_over(&mut self, direction: Direction, skipped: usize) -> Option<Result<&mut ValueBatch>> {
        for _ in 0..skipped {
            if let Err(error) = self.step(direction, true)? {
                return Some(Err(error));
            }
        }
        self.step(direction, self.is_keys_only)
    }

    /// Moves one end to its next key, and returns the batch whose current row that is.
    #[inline]
    fn step(&mut self, direction: Direction, skips_value: bool) -> Option<Result<&mut ValueBatch>> {
        if self.is_finished {
            return None;
        }
        match self.advance(direction, skips_value) {
            Ok(true) => {}
            end => {
                self.finish();
                return end.err().map(Err);
            }
        }
        let end = match direction {
            Direction::Forward => &mut self.front,
            Direction::Backward => &mut self.back,
        };
        end.as_mut().map(|end| Ok(&mut end.batch))
    }

    fn finish(&mut self) {
        self.is_finished = true;
        if let Some(reads) = &self.reads {
            reads.lock()[self.space].add(self.range.clone());
        }
    }

    /// Moves one end to its next key; `false` if there is none.
    fn advance(&mut self, direction: Direction, skips_value: bool) -> Result<bool> {
        let (engine, view) = (&self.snapshot.db.sequencer().engine, self.snapshot.view());
        let (near, far) = match direction {
            Direction::Forward => (&mut self.front, &self.back),
            Direction::Backward => (&mut self.back, &self.front),
        };
        let near = match near {
            Some(near) => near,
            None => {
                let Self { space, fills_cache, .. } = *self;
                let (range, main) = (self.range.clone(), self.snapshot.revision);
                let question = Question { space, range, main, direction, fills_cache };
                near.insert(End::seek(&self.snapshot, question, self.buffer.as_ref())?)
            }
        };
        if !near.batch.advance() && !near.refill(engine, view, skips_value, self.is_keys_only)? {
            return Ok(false);
        }
        if far.as_ref().is_some_and(|far| near.order(near.batch.key(), far.batch.key()).is_ge()) {
            return Ok(false);
        }
        if !skips_value {
            near.batch.load_value(engine)?;
        }
        near.count += 1;
        if let Some(reads) = &self.reads {
            reads.lock()[self.space].add(self.range.up_to(near.batch.key(), direction));
        }
        Ok(true)
    }
}

impl Keys<'_> {
    /// As [`Iterator::next`], but lends the key until the next call, instead of allocating it.
    #[inline]
    pub fn next_ref(&mut self) -> Option<Result<&[u8]>> {
        self.lend(Direction::Forward, 0)
    }

    /// As [`Keys::next_ref`], from the back.
    #[inline]
    pub fn next_back_ref(&mut self) -> Option<Result<&[u8]>> {
        self.lend(Direction::Backward, 0)
    }

    #[inline]
    fn lend(&mut self, direction: Direction, skipped: usize) -> Option<Result<&[u8]>> {
        let prefix_len = self.0.prefix_len;
        Some(self.0.step_over(direction, skipped)?.map(|row| &row.key()[prefix_len..]))
    }
}

impl End {
    fn seek(
        snapshot: &Snapshot,
        question: Question,
        buffer: Option<&Arc<BufferSnapshot>>,
    ) -> Result<Box<Self>> {
        let direction = question.direction;
        let own = buffer.map(|buffer| buffer.cursor(question.range.clone(), direction));
        let mut end = Box::new(End {
            direction,
            stored: snapshot.db.sequencer().engine.live_keys(snapshot.view(), question)?,
            deferred: None,
            own_key: None,
            own,
            next_own: None,
            batch: ValueBatch::default(),
            error: None,
            count: 0,
            has_missed: false,
        });
        end.advance_own();
        Ok(end)
    }

    /// Replaces the used-up batch, and moves to the first row of the new one; `false` if there is none.
    fn refill(
        &mut self,
        engine: &Engine,
        view: &View,
        skips_value: bool,
        is_keys_only: bool,
    ) -> Result<bool> {
        if self.error.is_none() {
            if skips_value && !is_keys_only {
                // A batch of one row: later rows would lack the values that later calls may want.
                self.count = 0;
            }
            self.push_keys(engine, view);
            self.has_missed = !skips_value && self.read_values(engine);
            if self.batch.advance() {
                return Ok(true);
            }
        }
        self.error.take().map_or(Ok(false), Err)
    }

    #[inline]
    fn push_keys(&mut self, engine: &Engine, view: &View) {
        let keys = match self.count {
            0 => 1,
            1..SHORT_SCAN_KEYS => SHORT_BATCH_KEYS,
            count => (count / 2).min(if self.has_missed { BATCH_KEYS_MAX } else { CACHED_BATCH_KEYS_MAX }),
        };
        self.batch.restart(keys.max(SHORT_BATCH_KEYS));
        let mut bytes = 0;
        for _ in 0..keys {
            let value = match self.next_entry(engine, view) {
                Ok(Some(value)) => value,
                end => {
                    self.error = end.err();
                    break;
                }
            };
            let key = self.own_key.as_deref().unwrap_or_else(|| self.stored.key());
            bytes += key.len() + value.len();
            self.batch.push(key, value);
            if bytes >= BATCH_BYTES {
                break;
            }
        }
    }

    /// Reads values of the batch ahead, and returns whether any missed the cache.
    fn read_values(&mut self, engine: &Engine) -> bool {
        let misses = self.batch.read_cached(engine);
        if misses > 1 && self.count >= SHORT_SCAN_KEYS {
            self.batch.read_neighbours(engine);
        }
        misses > 0
    }

    /// Moves to the next key that exists, and returns its value. A value that the transaction has buffered is
    /// returned inline.
    #[inline]
    fn next_entry(&mut self, engine: &Engine, view: &View) -> Result<Option<Value>> {
        match self.next_merged(engine, view)? {
            Merged::Value(value) => Ok(Some(value)),
            Merged::Deleted(key) => self.pass_deletions(engine, view, key),
            Merged::End => Ok(None),
        }
    }

    /// Skips the transaction's buffered deletions that follow `first`, and returns the next existing key's
    /// value. Records many consecutive deletions as a gap.
    fn pass_deletions(&mut self, engine: &Engine, view: &View, first: Bytes) -> Result<Option<Value>> {
        let buffer = Arc::clone(&self.own.as_ref().expect("only a transaction has deletions").snapshot);
        let (mut last, mut passed) = (first.clone(), 1);
        let next = loop {
            if let Some(gap) = buffer.gap_around(&last) {
                self.seek_past(engine, view, gap)?;
            }
            match self.next_merged(engine, view)? {
                Merged::Value(value) => break Some(value),
                Merged::Deleted(key) => (last, passed) = (key, passed + 1),
                Merged::End => break None,
            }
        };
        if passed >= GAP_DELETIONS_MIN {
            buffer.add_gap(((&first).min(&last)..=(&first).max(&last)).into());
        }
        Ok(next)
    }

    /// Moves the cursor past `gap`, a range of buffered deletions that contains the current position.
    fn seek_past(&mut self, engine: &Engine, view: &View, gap: KeyRange) -> Result<()> {
        let mut question = self.stored.question().clone();
        let rest = &mut question.range;
        match self.direction {
            Direction::Forward => {
                rest.start = gap.end.into_iter().chain(rest.end.clone()).min().expect("a gap has an end")
            }
            Direction::Backward => rest.end = Some(gap.start.max(rest.start.clone())),
        }
        self.own = self.own.as_ref().map(|own| own.snapshot.cursor(rest.clone(), self.direction));
        self.advance_own();
        (self.stored, self.deferred) = (engine.live_keys(view, question)?, None);
        Ok(())
    }

    /// Moves to the next key that is stored or that the transaction has written.
    #[inline(always)] // Spares a scan one copy of each entry.
    fn next_merged(&mut self, engine: &Engine, view: &View) -> Result<Merged> {
        let stored = match self.deferred.take() {
            None => match self.stored.next(view) {
                Ok(version) => version.and_then(|version| version.value),
                Err(error) => return engine.noted(Err(error)),
            },
            deferred => deferred,
        };
        if let Some((key, _)) = &self.next_own
            && (stored.is_none() || self.order(key, self.stored.key()).is_le())
        {
            self.deferred = stored.filter(|_| self.stored.key() != key);
            return Ok(self.take_own());
        }
        self.own_key = None;
        Ok(stored.map_or(Merged::End, Merged::Value))
    }

    /// Moves to the transaction's next buffered write.
    fn take_own(&mut self) -> Merged {
        let (key, value) = self.next_own.take().expect("it was peeked");
        self.advance_own();
        let Some(value) = value else { return Merged::Deleted(key) };
        self.own_key = Some(key);
        Merged::Value(Value::Inline(unchunked(&value)))
    }

    fn advance_own(&mut self) {
        self.next_own = self.own.as_mut().and_then(Iterator::next);
    }

    /// Compares two keys in this cursor's scan direction.
    fn order(&self, a: &[u8], b: &[u8]) -> Ordering {
        match self.direction {
            Direction::Forward => a.cmp(b),
            Direction::Backward => b.cmp(a),
        }
    }
}

impl Iterator for Iter<'_> {
    type Item = Result<(Bytes, Bytes)>;

    fn next(&mut self) -> Option<Self::Item> {
        self.nth_from(Direction::Forward, 0)
    }

    fn nth(&mut self, n: usize) -> Option<Self::Item> {
        self.nth_from(Direction::Forward, n)
    }

    fn last(mut self) -> Option<Self::Item> {
        self.next_back()
    }

    fn count(mut self) -> usize {
        self.indexed_count()
            .unwrap_or_else(|| std::iter::from_fn(|| self.step(Direction::Forward, true).map(drop)).count())
    }
}

impl DoubleEndedIterator for Iter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.nth_from(Direction::Backward, 0)
    }

    fn nth_back(&mut self, n: usize) -> Option<Self::Item> {
        self.nth_from(Direction::Backward, n)
    }
}

impl FusedIterator for Iter<'_> {}

impl Iterator for Keys<'_> {
    type Item = Result<Bytes>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(self.lend(Direction::Forward, 0)?.map(owned))
    }

    fn nth(&mut self, n: usize) -> Option<Self::Item> {
        Some(self.lend(Direction::Forward, n)?.map(owned))
    }

    fn last(mut self) -> Option<Self::Item> {
        self.next_back()
    }

    fn count(self) -> usize {
        self.0.count()
    }
}

impl DoubleEndedIterator for Keys<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        Some(self.lend(Direction::Backward, 0)?.map(owned))
    }

    fn nth_back(&mut self, n: usize) -> Option<Self::Item> {
        Some(self.lend(Direction::Backward, n)?.map(owned))
    }
}

impl FusedIterator for Keys<'_> {}
