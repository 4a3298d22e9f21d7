//! Buffers the uncommitted writes of a transaction.
//!
//! A scan must skip the transaction's own deletions. It records a long sequence of deleted keys as a *gap*,
//! and later scans seek past the gap. Without gaps, repeatedly finding and deleting the first key would take
//! quadratic time.

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;

use super::effects::{SpaceWrites, Writes};
use super::key_set::KeySet;
use super::scope::Scope;
use super::write_key::WriteKey;
use crate::table::KeyRange;
use crate::types::Space;

/// Number of buffered writes at which a transaction starts to pack short keys and values into shared
/// allocations.
const CHUNKED_WRITES_MIN: usize = 256;
/// Size of a shared allocation (chunk). Keys and values use separate chunks, because keys are read more
/// often.
const CHUNK_BYTES: usize = 8 << 10;

#[derive(Debug, Default)]
pub(super) struct WriteBuffer {
    writes: Writes,
    /// Ranges of deleted keys that scans can seek past. Invariant: the transaction sees no key in them. There
    /// are at most as many as writes.
    gaps: Mutex<KeySet>,
    /// The unused remainder of the shared allocation for short keys.
    key_chunk: BytesMut,
    value_chunk: BytesMut,
}

impl WriteBuffer {
    pub(super) fn writes(&self) -> &Writes {
        &self.writes
    }

    /// Buffers a put, or with `None` a deletion.
    pub(super) fn write(&mut self, scope: Scope<'_>, key: &[u8], value: Option<&[u8]>) {
        let (writes, key) = (&mut self.writes[scope.space()], scope.key(key));
        if value.is_some() {
            self.gaps.get_mut()[scope.space()].remove(&key);
        }
        if writes.len() < CHUNKED_WRITES_MIN {
            writes.insert(WriteKey::new(key.into_owned()), value.map(Bytes::copy_from_slice));
        } else {
            let value = value.map(|value| copy_to_chunk(&mut self.value_chunk, value));
            writes.insert(WriteKey::new(copy_to_chunk(&mut self.key_chunk, &key)), value);
        }
    }

    /// Buffers deletions, and returns their number.
    pub(super) fn delete_all(&mut self, space: Space, deletions: SpaceWrites) -> u64 {
        let count = deletions.len() as u64;
        self.writes[space].extend(deletions);
        count
    }

    pub(super) fn gap_around(&self, space: Space, key: &[u8]) -> Option<KeyRange> {
        self.gaps.lock()[space].around(key)
    }

    /// Records that the transaction sees no key in `range`.
    pub(super) fn add_gap(&self, space: Space, range: KeyRange) {
        self.gaps.lock()[space].add_exactly(range);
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
