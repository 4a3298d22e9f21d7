//! The keys and values that a scan has read ahead. Only the embedded API reads this way.
//!
//! Keys and short values wait in one buffer, and get their own allocation when they are returned. The
//! allocator can then reuse the memory of the previous ones, which is much cheaper than a thousand
//! allocations at once.
//!
//! Reading ahead never fails. A value that it cannot get stays unread, and the read for its own key reports
//! the error.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

use super::Engine;
use super::value_cache::{Source, Window};
use crate::disk::near::together;
use crate::error::Result;
use crate::table::key::{owned, prefetch};
use crate::types::{Pointer, Value};

/// Maximum stored size of a value that is read ahead, bytes. A longer value gains nothing from a shared read,
/// and is not copied through the buffer.
const VALUE_BYTES_MAX: u32 = 256 << 10;

/// A scan's read-ahead queue: keys are pushed, their values are read together, and then the pairs are popped.
#[derive(Debug, Default)]
pub(crate) struct ValueBatch {
    /// The queued pairs: each key's byte range in `buffer`, and the state of its value.
    pairs: VecDeque<(Range<usize>, Slot)>,
    buffer: Vec<u8>,
    /// The bytes of the last read from a file.
    scratch: Vec<u8>,
}

#[derive(Debug)]
enum Slot {
    /// A value that has not been read yet, with its location if that was looked up.
    Unread(Pointer, Option<Source>),
    /// The verified stored bytes are in the buffer from this offset on.
    Buffered(Pointer, usize),
    Inline(Bytes),
}

impl ValueBatch {
    pub(crate) fn is_empty(&self) -> bool {
        self.pairs.is_empty()
    }

    /// Prepares the empty queue for about `keys` pushes.
    pub(crate) fn restart(&mut self, keys: usize) {
        self.buffer.clear();
        self.buffer.reserve(keys * 64);
        self.pairs.reserve(keys);
    }

    #[inline]
    pub(crate) fn push(&mut self, key: &[u8], value: Value) {
        let slot = match value {
            Value::Inline(bytes) => Slot::Inline(bytes),
            Value::Pointer(pointer) => Slot::Unread(pointer, None),
        };
        self.buffer.extend_from_slice(key);
        self.pairs.push_back((self.buffer.len() - key.len()..self.buffer.len(), slot));
    }

    /// Prefetches the in-memory values into the CPU cache, so that their cache misses overlap. Does no I/O.
    pub(crate) fn prefetch(&mut self, engine: &Engine) {
        for (_, slot) in &mut self.pairs {
            if let Slot::Unread(pointer, source) = slot {
                *source = engine.source(pointer);
            }
        }
        for (_, slot) in &self.pairs {
            if let Slot::Unread(pointer, Some(Source::Memory(window))) = slot {
                prefetch(window.get(pointer).unwrap_or_default());
            }
        }
    }

    /// Reads the values in file order. Neighbours share a lookup in the cache, or a read.
    pub(crate) fn read(&mut self, engine: &Engine) {
        let ValueBatch { pairs, buffer, scratch } = self;
        let unread = pairs.iter().enumerate().filter_map(|(at, (_, slot))| match slot {
            Slot::Unread(pointer, _) if pointer.len <= VALUE_BYTES_MAX => Some(Wanted::new(pointer, at)),
            _ => None,
        });
        let mut wanted = Vec::with_capacity(pairs.len());
        unread.for_each(|unread| wanted.push(unread));
        wanted.sort_unstable_by_key(|wanted| wanted.place);
        for mut rest in wanted.chunk_by(|a, b| a.file() == b.file()) {
            while let Some(first) = rest.first() {
                let Slot::Unread(pointer, _) = pairs[first.at as usize].1 else {
                    unreachable!("it is wanted once")
                };
                let source = engine.source(&pointer).map(|source| engine.admit(&pointer, source));
                let (start, bytes, count) = match &source {
                    Some(Source::Memory(Window { start, bytes })) => {
                        let end = start + bytes.len() as u64;
                        (*start, &bytes[..], rest.iter().take_while(|next| next.end() <= end).count().max(1))
                    }
                    Some(Source::File { file, synced_len }) => {
                        let read = together(rest.iter().map(|next| (next.offset(), next.len.into())));
                        // A lone value is read straight into its own allocation later.
                        let is_shared = read.count > 1 && read.end <= *synced_len;
                        let len = if is_shared { (read.end - first.offset()) as usize } else { 0 };
                        scratch.resize(scratch.len().max(len), 0);
                        let is_read = is_shared && file.read_at(first.offset(), &mut scratch[..len]).is_ok();
                        (first.offset(), &scratch[..if is_read { len } else { 0 }], read.count)
                    }
                    None => (0, &[][..], 1),
                };
                for next in rest.split_off(..count).expect("counted among them") {
                    let slot = &mut pairs[next.at as usize].1;
                    if let Slot::Unread(pointer, _) = *slot
                        && let Some(stored) =
                            bytes.get((next.offset() - start) as usize..(next.end() - start) as usize)
                        && pointer.leads_to(stored)
                    {
                        *slot = Slot::Buffered(pointer, buffer.len());
                        buffer.extend_from_slice(stored);
                    }
                }
            }
        }
    }

    /// Removes the first pair, and reads its value if that is unread.
    ///
    /// # Errors
    /// As [`Engine::value`].
    #[inline]
    pub(crate) fn pop(&mut self, engine: &Engine) -> Result<Option<(Bytes, Bytes)>> {
        let Some((key, slot)) = self.pairs.pop_front() else { return Ok(None) };
        let value = match slot {
            Slot::Unread(pointer, source) => {
                engine.value_from(&pointer, source.or_else(|| engine.source(&pointer)))?
            }
            Slot::Buffered(pointer, at) => {
                engine.copy_or_decompress(&pointer, &self.buffer[at..][..pointer.len as usize])?
            }
            Slot::Inline(value) => value,
        };
        Ok(Some((owned(&self.buffer[key]), value)))
    }

    #[inline]
    pub(crate) fn pop_key(&mut self) -> Option<Bytes> {
        self.pairs.pop_front().map(|(key, _)| owned(&self.buffer[key]))
    }
}

/// The location of an unread value, packed so that sorting into file order is fast.
struct Wanted {
    /// The file ID in the upper 32 bits, and the offset in the lower 32 bits.
    place: u64,
    len: u32,
    /// Position in the batch.
    at: u32,
}

impl Wanted {
    fn new(pointer: &Pointer, at: usize) -> Self {
        Wanted { place: pointer.location(), len: pointer.len, at: at as u32 }
    }

    fn file(&self) -> u64 {
        self.place >> 32
    }

    fn offset(&self) -> u64 {
        self.place & u64::from(u32::MAX)
    }

    fn end(&self) -> u64 {
        self.offset() + u64::from(self.len)
    }
}
