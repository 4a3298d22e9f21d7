//! The rows that a scan has read ahead. Only the embedded API reads this way.
//!
//! Keys and short values wait in one buffer, from which they are lent. The buffer is reused for the next
//! batch, so a scan of cached values allocates nothing per row.
//!
//! Reading ahead never fails. A value that it cannot get stays unread, and the read for its own key reports
//! the error.

use std::ops::Range;

use bytes::Bytes;

use super::Engine;
use super::value_cache::PREFETCHED_MAX;
use super::value_read::SHORT_BYTES_MAX;
use crate::disk::near::together;
use crate::error::Result;
use crate::log::Location;
use crate::table::key::owned;
use crate::types::{Pointer, Value};

/// Maximum stored size of a value that is read ahead, bytes. A longer value gains nothing from a shared read,
/// and is not copied through the buffer.
const VALUE_BYTES_MAX: u32 = 256 << 10;
/// Bytes of the buffer that are reserved for a row before its size is known.
const ROW_BYTES: usize = 256;

/// A scan's read-ahead queue: rows are pushed, their values are read together, and then each row becomes the
/// current one in turn.
#[derive(Debug, Default)]
pub(crate) struct ValueBatch {
    rows: Vec<Row>,
    /// Number of rows that [`ValueBatch::advance`] has reached. The last of them is the current row.
    reached: usize,
    buffer: Vec<u8>,
    /// The bytes of the last read from a file.
    scratch: Vec<u8>,
}

#[derive(Debug)]
struct Row {
    /// The key's bytes in the buffer.
    key: Range<usize>,
    value: Slot,
}

#[derive(Debug)]
enum Slot {
    Unread(Pointer),
    /// The verified stored bytes are in the buffer from this offset on.
    Buffered(Pointer, usize),
    /// The value itself, in its own allocation.
    Owned(Bytes),
}

impl ValueBatch {
    /// Drops all rows, and makes room for about `rows` new ones.
    #[inline]
    pub(crate) fn restart(&mut self, rows: usize) {
        self.rows.clear();
        self.reached = 0;
        self.buffer.clear();
        self.rows.reserve(rows);
        self.buffer.reserve(rows * ROW_BYTES);
    }

    #[inline(always)] // Spares a scan one copy of each pointer.
    pub(crate) fn push(&mut self, key: &[u8], value: Value) {
        let value = match value {
            Value::Inline(bytes) => Slot::Owned(bytes),
            Value::Pointer(pointer) => Slot::Unread(pointer),
        };
        self.buffer.extend_from_slice(key);
        self.rows.push(Row { key: self.buffer.len() - key.len()..self.buffer.len(), value });
    }

    /// Copies the values that the cache has, and returns the number of those that stay unread. Does no I/O.
    pub(crate) fn read_cached(&mut self, engine: &Engine) -> usize {
        let mut misses = 0;
        for rows in self.rows.chunks_mut(PREFETCHED_MAX) {
            let cache = engine.value_cache.read();
            if rows.len() > 1 {
                cache.prefetch(rows.iter().filter_map(Row::unread));
            }
            for row in rows {
                let Some(pointer) = row.unread() else { continue };
                if let Some(stored) = cache.get(pointer) {
                    row.value = Slot::Buffered(*pointer, self.buffer.len());
                    self.buffer.extend_from_slice(stored);
                } else {
                    misses += 1;
                }
            }
        }
        misses
    }

    /// Reads the unread values that can share a read with a neighbour in their file.
    pub(crate) fn read_neighbours(&mut self, engine: &Engine) {
        let ValueBatch { rows, buffer, scratch, .. } = self;
        let mut wanted = Vec::with_capacity(rows.len());
        wanted.extend(rows.iter().enumerate().filter_map(|(at, row)| match &row.value {
            Slot::Unread(pointer) if pointer.len <= VALUE_BYTES_MAX => Some(Wanted::new(pointer, at)),
            _ => None,
        }));
        wanted.sort_unstable_by_key(|wanted| wanted.place);
        for mut rest in wanted.chunk_by(|a, b| a.file() == b.file()) {
            while let Some(first) = rest.first() {
                let read = together(rest.iter().map(|next| (next.offset(), next.len.into())));
                let neighbours = rest.split_off(..read.count).expect("counted among them");
                if read.count == 1 {
                    continue;
                }
                let location = engine.values.locate(&Pointer::at(first.place, first.len, 0));
                let Some(Location::File { file, synced_len }) = location else { continue };
                let len = (read.end - first.offset()) as usize;
                scratch.resize(scratch.len().max(len), 0);
                if read.end > synced_len || file.read_at(first.offset(), &mut scratch[..len]).is_err() {
                    continue;
                }
                for next in neighbours {
                    let slot = &mut rows[next.at as usize].value;
                    let stored = &scratch[(next.offset() - first.offset()) as usize..][..next.len as usize];
                    if let Slot::Unread(pointer) = *slot
                        && pointer.leads_to(stored)
                    {
                        engine.value_cache.offer(&pointer, stored);
                        *slot = Slot::Buffered(pointer, buffer.len());
                        buffer.extend_from_slice(stored);
                    }
                }
            }
        }
    }

    /// Makes the next row the current one; `false` if there is none.
    #[inline]
    pub(crate) fn advance(&mut self) -> bool {
        let has_next = self.reached < self.rows.len();
        self.reached += usize::from(has_next);
        has_next
    }

    /// The current row's key.
    #[inline]
    pub(crate) fn key(&self) -> &[u8] {
        &self.buffer[self.rows[self.reached - 1].key.clone()]
    }

    /// Reads and decompresses the current row's value, as far as that is still to do. The cache is not
    /// searched again: call [`ValueBatch::read_cached`] first.
    ///
    /// # Errors
    /// As [`Engine::value`].
    #[inline]
    pub(crate) fn load_value(&mut self, engine: &Engine) -> Result<()> {
        match &self.rows[self.reached - 1].value {
            Slot::Buffered(pointer, _) if pointer.compression.is_none() => Ok(()),
            Slot::Owned(_) => Ok(()),
            _ => self.load_missing(engine),
        }
    }

    /// The current row's value, which must be loaded.
    #[inline]
    pub(crate) fn value(&self) -> &[u8] {
        match &self.rows[self.reached - 1].value {
            Slot::Buffered(pointer, at) => &self.buffer[*at..][..pointer.len as usize],
            Slot::Owned(bytes) => bytes,
            Slot::Unread(pointer) => unreachable!("the value at {pointer:?} was not loaded"),
        }
    }

    /// Takes the current row's value, which must be loaded, in an allocation of its own.
    #[inline]
    pub(crate) fn take_value(&mut self) -> Bytes {
        match &mut self.rows[self.reached - 1].value {
            Slot::Owned(bytes) => std::mem::take(bytes),
            _ => owned(self.value()),
        }
    }

    fn load_missing(&mut self, engine: &Engine) -> Result<()> {
        let (current, earlier) = self.rows[..self.reached].split_last_mut().expect("there is a current row");
        // Frees the previous value first, so that the allocator can reuse its memory.
        if let Some(Row { value: Slot::Owned(bytes), .. }) = earlier.last_mut() {
            *bytes = Bytes::new();
        }
        if let Slot::Unread(pointer) = current.value
            && pointer.len as usize <= SHORT_BYTES_MAX
        {
            let at = self.buffer.len();
            self.buffer.resize(at + pointer.len as usize, 0);
            current.value = match engine.read_stored(&pointer, &mut self.buffer[at..]) {
                true => Slot::Buffered(pointer, at),
                false => Slot::Owned(engine.reread(&pointer)?),
            };
        }
        let value = match &current.value {
            Slot::Unread(pointer) => Some(engine.missed_value(pointer)?),
            Slot::Buffered(pointer, at) => {
                engine.decompressed(pointer, &self.buffer[*at..][..pointer.len as usize])?
            }
            Slot::Owned(_) => None,
        };
        if let Some(value) = value {
            current.value = Slot::Owned(value);
        }
        Ok(())
    }
}

impl Row {
    #[inline]
    fn unread(&self) -> Option<&Pointer> {
        if let Slot::Unread(pointer) = &self.value { Some(pointer) } else { None }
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
}
