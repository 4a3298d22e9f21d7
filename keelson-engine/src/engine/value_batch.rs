//! The keys and values that a scan has read ahead. Only the embedded API reads this way.
//!
//! Short values wait in one buffer, and get their own allocation when they are returned. The allocator can then reuse the memory of the
//! previous value, which is much cheaper than a thousand allocations at once.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

use super::Engine;
use super::value_cache::{Window, unshared};
use crate::error::Result;
use crate::types::{Pointer, Value};

/// Longest value that waits in the buffer. For longer ones, the second copy costs more than the allocation.
const BUFFERED_BYTES_MAX: usize = 512;
/// Files whose last page a read remembers. A commit's values are in key order, so a scan's next value in a file is often in that page.
const WINDOWS: usize = 31;

/// A queue that is filled, read, and then emptied.
#[derive(Debug, Default)]
pub(crate) struct ValueBatch {
    pairs: VecDeque<(Bytes, Slot)>,
    buffer: Vec<u8>,
}

#[derive(Debug)]
enum Slot {
    Unread(Pointer),
    Buffered(Range<usize>),
    Owned(Bytes),
}

impl ValueBatch {
    pub(crate) fn is_empty(&self) -> bool {
        self.pairs.is_empty()
    }

    #[inline]
    pub(crate) fn push(&mut self, key: Bytes, value: Value) {
        if self.is_empty() {
            self.buffer.clear();
        }
        let slot = match value {
            Value::Inline(bytes) => Slot::Owned(bytes),
            Value::Pointer(pointer) => Slot::Unread(pointer),
        };
        self.pairs.push_back((key, slot));
    }

    /// Reads the pushed values. Neighbours that are not cached share a read.
    ///
    /// # Errors
    /// As [`Engine::values`].
    pub(crate) fn read(&mut self, engine: &Engine) -> Result<()> {
        let (mut windows, mut uncached) = ([const { None::<Window> }; WINDOWS], Vec::new());
        let mut buffer = |value: &[u8]| {
            (value.len() <= BUFFERED_BYTES_MAX).then(|| {
                self.buffer.extend_from_slice(value);
                Slot::Buffered(self.buffer.len() - value.len()..self.buffer.len())
            })
        };
        for (_, slot) in &mut self.pairs {
            let Slot::Unread(pointer) = *slot else { continue };
            let window = &mut windows[pointer.file.encode() as usize % WINDOWS];
            let Some(stored) = engine.stored_if_cached(&pointer, window) else {
                uncached.push((slot, Value::Pointer(pointer)));
                continue;
            };
            *slot = if pointer.compression().is_none()
                && let Some(buffered) = buffer(stored)
            {
                buffered
            } else {
                Slot::Owned(engine.copy_or_decompress(&pointer, stored)?)
            };
        }
        // All slices of a read live to the end, so that the last one does not look unique.
        let values = engine.values(uncached.iter().map(|(_, value)| value))?;
        for ((slot, _), value) in uncached.into_iter().zip(&values) {
            *slot = buffer(value).unwrap_or_else(|| Slot::Owned(unshared(value)));
        }
        Ok(())
    }

    /// # Panics
    /// If the value was not read.
    #[inline]
    pub(crate) fn pop(&mut self) -> Option<(Bytes, Bytes)> {
        self.pairs.pop_front().map(|(key, slot)| match slot {
            Slot::Unread(pointer) => panic!("{pointer:?} was not read"),
            Slot::Buffered(range) => (key, Bytes::copy_from_slice(&self.buffer[range])),
            Slot::Owned(value) => (key, value),
        })
    }

    pub(crate) fn pop_key(&mut self) -> Option<Bytes> {
        self.pairs.pop_front().map(|(key, _)| key)
    }
}
