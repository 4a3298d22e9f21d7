//! Buffers the uncommitted writes of a transaction.
//!
//! A scan must skip the transaction's own deletions. It records a long sequence of deleted keys as a *gap*,
//! and later scans seek past the gap. Without gaps, repeatedly finding and deleting the first key would take
//! quadratic time.
//!
//! A scan sees the buffer as it was when the scan was created. So each later write to its range first saves
//! the key's earlier state for it.
//!
//! INVARIANT: no key is ever removed from the buffer.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use super::effects::{SpaceWrites, Writes};
use super::key_set::KeySet;
use super::scope::Scope;
use super::write_key::WriteKey;
use crate::table::{Direction, KeyRange};
use crate::types::Space;

/// Maximum number of writes that a cursor takes from the buffer with one seek.
const CURSOR_WRITES_MAX: usize = 64;
/// Number of buffered writes at which a transaction starts to pack short keys and values into shared
/// allocations.
const CHUNKED_WRITES_MIN: usize = 256;
/// Size of a shared allocation (chunk). Keys and values use separate chunks, because keys are read more
/// often.
const CHUNK_BYTES: usize = 8 << 10;

#[derive(Debug, Default)]
pub(super) struct WriteBuffer {
    content: Arc<Mutex<Content>>,
    /// The unused remainder of the shared allocation for short keys.
    key_chunk: BytesMut,
    value_chunk: BytesMut,
}

/// The buffered writes of one range, as they were when this was created.
#[derive(Debug)]
pub(super) struct BufferSnapshot {
    content: Arc<Mutex<Content>>,
    id: u64,
    space: Space,
}

/// Iterates over the keys and values of a [`BufferSnapshot`]; `None` is a deletion.
#[derive(Debug)]
pub(super) struct BufferCursor {
    pub(super) snapshot: Arc<BufferSnapshot>,
    direction: Direction,
    ahead: VecDeque<(Bytes, Option<Bytes>)>,
    /// The range that follows `ahead`; `None` if it has no writes.
    rest: Option<KeyRange>,
    /// Number of writes to take with the next seek.
    batch_len: usize,
}

#[derive(Debug, Default)]
struct Content {
    writes: Writes,
    /// Ranges of deleted keys that scans can seek past. Invariant: the transaction sees no key in them. There
    /// are at most as many as writes.
    gaps: KeySet,
    /// One for each [`BufferSnapshot`], by its ID.
    saved: BTreeMap<u64, Saved>,
}

#[derive(Debug)]
struct Saved {
    space: Space,
    range: KeyRange,
    /// For each key of `range` that was written since the snapshot, its write at that time, if it had one.
    writes: BTreeMap<WriteKey, Option<Option<Bytes>>>,
}

impl WriteBuffer {
    /// Locks the buffer. Its cursors wait meanwhile.
    pub(super) fn writes(&self) -> MappedMutexGuard<'_, Writes> {
        MutexGuard::map(self.content.lock(), |content| &mut content.writes)
    }

    /// Buffers a put, or with `None` a deletion.
    pub(super) fn write(&mut self, scope: Scope<'_>, key: &[u8], value: Option<&[u8]>) {
        let (mut content, space, key) = (self.content.lock(), scope.space(), scope.key(key));
        if value.is_some() {
            content.gaps[space].remove(&key);
        }
        if content.writes[space].len() < CHUNKED_WRITES_MIN {
            content.insert(space, WriteKey::new(key.into_owned()), value.map(Bytes::copy_from_slice));
        } else {
            let value = value.map(|value| copy_to_chunk(&mut self.value_chunk, value));
            content.insert(space, WriteKey::new(copy_to_chunk(&mut self.key_chunk, &key)), value);
        }
    }

    /// Buffers deletions, and returns their number.
    pub(super) fn delete_all(&mut self, space: Space, deletions: SpaceWrites) -> u64 {
        let (mut content, count) = (self.content.lock(), deletions.len() as u64);
        deletions.into_keys().for_each(|key| content.insert(space, key, None));
        count
    }

    /// Takes a snapshot of the writes in `range`, without copying them; `None` if there are none.
    pub(super) fn snapshot(&self, space: Space, range: &KeyRange) -> Option<Arc<BufferSnapshot>> {
        let mut content = self.content.lock();
        range.within(&content.writes[space]).next()?;
        let id = content.saved.last_key_value().map_or(0, |(id, _)| id + 1);
        content.saved.insert(id, Saved { space, range: range.clone(), writes: BTreeMap::new() });
        Some(Arc::new(BufferSnapshot { content: Arc::clone(&self.content), id, space }))
    }
}

impl BufferSnapshot {
    /// Starts a cursor over `range`, which must lie within the snapshot's range.
    pub(super) fn cursor(self: &Arc<Self>, range: KeyRange, direction: Direction) -> BufferCursor {
        let snapshot = Arc::clone(self);
        BufferCursor { snapshot, direction, ahead: VecDeque::new(), rest: Some(range), batch_len: 2 }
    }

    pub(super) fn gap_around(&self, key: &[u8]) -> Option<KeyRange> {
        self.if_current()?.gaps[self.space].around(key)
    }

    /// Records that a scan of this snapshot has seen no key in `range`.
    pub(super) fn add_gap(&self, range: KeyRange) {
        if let Some(mut content) = self.if_current() {
            content.gaps[self.space].add_exactly(range);
        }
    }

    /// Locks the buffer, unless the snapshot's range was written since. Its gaps then do not apply.
    fn if_current(&self) -> Option<MutexGuard<'_, Content>> {
        Some(self.content.lock()).filter(|content| content.saved[&self.id].writes.is_empty())
    }
}

impl Drop for BufferSnapshot {
    fn drop(&mut self) {
        self.content.lock().saved.remove(&self.id);
    }
}

impl BufferCursor {
    fn refill(&mut self) {
        let Some(rest) = self.rest.take() else { return };
        let content = self.snapshot.content.lock();
        let saved = &content.saved[&self.snapshot.id].writes;
        let writes = rest.within(&content.writes[self.snapshot.space]).filter_map(|(key, value)| {
            let value = saved.get(key).map_or(Some(value), Option::as_ref)?;
            Some((key.bytes().clone(), value.clone()))
        });
        match self.direction {
            Direction::Forward => self.ahead.extend(writes.take(self.batch_len)),
            Direction::Backward => self.ahead.extend(writes.rev().take(self.batch_len)),
        }
        self.rest = self.ahead.get(self.batch_len - 1).map(|(last, _)| rest.after(last, self.direction));
        self.batch_len = CURSOR_WRITES_MAX.min(2 * self.batch_len);
    }
}

impl Iterator for BufferCursor {
    type Item = (Bytes, Option<Bytes>);

    fn next(&mut self) -> Option<Self::Item> {
        if self.ahead.is_empty() {
            self.refill();
        }
        self.ahead.pop_front()
    }
}

impl Content {
    fn insert(&mut self, space: Space, key: WriteKey, value: Option<Bytes>) {
        let writes = &mut self.writes[space];
        for saved in self.saved.values_mut() {
            if saved.space == space && saved.range.contains(key.bytes()) {
                saved.writes.entry(key.clone()).or_insert_with(|| writes.get(&key).cloned());
            }
        }
        writes.insert(key, value);
    }
}

/// Copies a buffered key or value that is short enough to be in a chunk, so that the result does not keep the
/// chunk in memory.
pub(super) fn unchunked(bytes: &Bytes) -> Bytes {
    if bytes.len() > CHUNK_BYTES / 8 { bytes.clone() } else { Bytes::copy_from_slice(bytes) }
}

/// Copies `bytes` into `chunk`, which is replaced when it is full. A long key or value gets its own
/// allocation.
fn copy_to_chunk(chunk: &mut BytesMut, bytes: &[u8]) -> Bytes {
    if bytes.len() > CHUNK_BYTES / 8 {
        return Bytes::copy_from_slice(bytes);
    }
    if chunk.capacity() < bytes.len() {
        *chunk = BytesMut::with_capacity(CHUNK_BYTES);
    }
    chunk.extend_from_slice(bytes);
    chunk.split().freeze()
}
