//! Reads the records of one etcd WAL file, in order.
//!
//! LAYOUT of a frame (little-endian): the record's length in 56 bits; a byte that is 0x80 plus the length of
//! the padding, or 0; the record; padding to 8 bytes. Files are preallocated, so zeros follow the last frame.
//!
//! A TORN WRITE is an invalid record with a whole sector of zeros, in the last file only. It was never
//! acknowledged, and ends the log. But if two records with chained checksums follow it, data in the middle
//! was lost, which is corruption. So is a frame that extends beyond its file. This is stricter than etcd,
//! which treats both cases as the end of the log.

use std::sync::Arc;

use engine::disk::File;
use prost::Message as _;

use super::record::{Kind, Stored};
use super::{LogError, Result};

/// The size of a frame header, and the alignment of frames.
pub(super) const HEAD_BYTES: u64 = 8;
/// The mask of the record's length in a frame header.
const LENGTH: u64 = (1 << 56) - 1;
/// The longest record that is accepted, bytes: far above etcd's request size limit.
const RECORD_BYTES_MAX: u64 = 1 << 29;
/// Bytes that a disk writes at once.
const SECTOR_BYTES: u64 = 512;
/// The minimum size of a read.
const READ_BYTES: u64 = 1024 * 1024;
/// Limits the search for intact records after an apparent end of the log: it may read and decode this many
/// times the file's length (taken as at least [`READ_BYTES`]). A torn write needs one pass; only data crafted
/// to look like many overlapping records needs more.
const SEARCH_PASSES_MAX: u64 = 16;

/// An intact record.
pub(super) struct Record {
    pub(super) kind: Kind,
    pub(super) data: Vec<u8>,
    /// Its encoded length, bytes.
    pub(super) len: u64,
    /// Where its frame begins.
    pub(super) frame_at: u64,
}

/// The result of reading a frame at an offset.
enum Found {
    /// A frame: its record, the record's encoded length, and where the frame ends.
    Frame { stored: Stored, len: u64, end: u64 },
    /// A frame whose record does not decode.
    Garbled { end: u64 },
    /// The header of a frame that is too long, or extends beyond the file.
    Cut,
    /// Zeros, or the end of the file.
    Nothing,
}

/// A sequential reader of one WAL file.
pub(super) struct Frames {
    name: String,
    file: Arc<dyn File>,
    len: u64,
    is_last: bool,
    at: u64,
    /// The running checksum of the records' data, across files.
    crc: u32,
    /// The read buffer: the bytes of the file from offset `window_at` on.
    window: Vec<u8>,
    window_at: u64,
    /// Bytes read from the file plus bytes decoded.
    work_bytes: u64,
}

impl Frames {
    /// Opens a WAL file for reading. `crc` is the final checksum of the previous file, or 0 for the first.
    pub(super) fn open(name: String, file: Arc<dyn File>, crc: u32, is_last: bool) -> Result<Frames> {
        let len = file.len().map_err(|error| LogError::Io(error.to_string()))?;
        Ok(Frames { name, file, len, is_last, at: 0, crc, window: Vec::new(), window_at: 0, work_bytes: 0 })
    }

    /// The checksum so far.
    pub(super) fn crc(&self) -> u32 {
        self.crc
    }

    /// A corruption error for the frame at offset `at`.
    pub(super) fn damaged(&self, at: u64, reason: &'static str) -> LogError {
        LogError::Damaged { file: self.name.clone(), at, reason }
    }

    /// The next record; `None` at the end of the file's records.
    ///
    /// # Errors
    /// [`LogError::Damaged`], [`LogError::Io`].
    pub(super) fn next(&mut self) -> Result<Option<Record>> {
        let frame_at = self.at;
        let (stored, len, end) = match self.find(frame_at)? {
            Found::Frame { stored, len, end } => (stored, len, end),
            Found::Garbled { end } => return self.torn(frame_at, end, "failed to decode record"),
            Found::Cut => return Err(self.damaged(frame_at, "file is truncated")),
            Found::Nothing => return self.end(frame_at),
        };
        let Stored { kind, crc, data } = stored;
        let kind = i32::try_from(kind).ok().and_then(|kind| Kind::try_from(kind).ok());
        if kind == Some(Kind::Crc) {
            if self.crc != 0 && self.crc != crc {
                return Err(self.damaged(frame_at, "checksum does not continue from the previous file"));
            }
            self.crc = crc;
        } else {
            let sum = crc32c::crc32c_append(self.crc, &data);
            if sum != crc {
                return self.torn(frame_at, end, "checksum mismatch");
            }
            self.crc = sum;
        }
        let kind = kind.ok_or_else(|| self.damaged(frame_at, "unknown record type"))?;
        self.at = end;
        Ok(Some(Record { kind, data, len, frame_at }))
    }

    /// Treats `at` as the end of the file's records, unless intact ones follow.
    fn end(&mut self, at: u64) -> Result<Option<Record>> {
        if self.goes_on_after(at)? {
            return Err(self.damaged(at, "data is missing here, but intact records follow"));
        }
        Ok(None)
    }

    /// Classifies the invalid frame from `at` to `end` as a torn write or as corruption.
    fn torn(&mut self, at: u64, end: u64, reason: &'static str) -> Result<Option<Record>> {
        if self.is_last && self.has_empty_sector(at, end)? {
            self.end(at)
        } else {
            Err(self.damaged(at, reason))
        }
    }

    fn find(&mut self, at: u64) -> Result<Found> {
        let head = self.head(at)?;
        if head == 0 {
            return Ok(Found::Nothing);
        }
        let len = head & LENGTH;
        let padding = if head >> 63 == 1 { head >> 56 & 0x7 } else { 0 };
        let end = at + HEAD_BYTES + len + padding;
        if len > RECORD_BYTES_MAX || end > self.len {
            return Ok(Found::Cut);
        }
        self.work_bytes += len;
        Ok(match Stored::decode(self.read(at + HEAD_BYTES, len)?) {
            Ok(stored) => Found::Frame { stored, len, end },
            Err(_) => Found::Garbled { end },
        })
    }

    /// The frame header at `at`; 0 if the file ends before it.
    fn head(&mut self, at: u64) -> Result<u64> {
        if at + HEAD_BYTES > self.len {
            return Ok(0);
        }
        Ok(u64::from_le_bytes(self.read(at, HEAD_BYTES)?.try_into().expect("8 bytes")))
    }

    /// Whether a sector of the frame between `at` and `end` has nothing but zeros.
    fn has_empty_sector(&mut self, at: u64, end: u64) -> Result<bool> {
        let mut from = at + HEAD_BYTES;
        while from < end {
            let to = end.min((from / SECTOR_BYTES + 1) * SECTOR_BYTES);
            if self.is_zero(from, to)? {
                return Ok(true);
            }
            from = to;
        }
        Ok(false)
    }

    fn is_zero(&mut self, from: u64, to: u64) -> Result<bool> {
        Ok(self.read(from, to - from)?.iter().all(|byte| *byte == 0))
    }

    /// Whether two consecutive records with chained checksums follow offset `at`.
    fn goes_on_after(&mut self, at: u64) -> Result<bool> {
        let work_bytes_max = self.work_bytes + SEARCH_PASSES_MAX * self.len.max(READ_BYTES);
        let mut from = at + HEAD_BYTES;
        while from + HEAD_BYTES <= self.len {
            let to = self.len.min((from / SECTOR_BYTES + 1) * SECTOR_BYTES);
            if self.is_zero(from, to)? {
                from = to;
                continue;
            }
            while from < to {
                if self.begins_record(from)? && self.is_followed(from)? {
                    return Ok(true);
                }
                if self.work_bytes > work_bytes_max {
                    return Err(self.damaged(
                        at,
                        "too much record-like data follows to treat this as the end of the log",
                    ));
                }
                from += HEAD_BYTES;
            }
        }
        Ok(false)
    }

    fn is_followed(&mut self, at: u64) -> Result<bool> {
        let Found::Frame { stored: first, end, .. } = self.find(at)? else { return Ok(false) };
        let Found::Frame { stored: second, .. } = self.find(end)? else { return Ok(false) };
        Ok(second.crc == crc32c::crc32c_append(first.crc, &second.data))
    }

    /// Whether the bytes after the header at `at` look like a record, whose first field is its type.
    fn begins_record(&mut self, at: u64) -> Result<bool> {
        if at + HEAD_BYTES + 3 > self.len {
            return Ok(false);
        }
        let bytes = self.read(at + HEAD_BYTES, 3)?;
        Ok(bytes[0] == 0x08 && (1..=5).contains(&bytes[1]) && bytes[2] == 0x10)
    }

    /// Reads `len` bytes at `at`, which must be within the file.
    fn read(&mut self, at: u64, len: u64) -> Result<&[u8]> {
        let end = self.window_at + self.window.len() as u64;
        if at < self.window_at || at + len > end {
            let wanted = len.max(READ_BYTES).min(self.len - at);
            self.window.resize(usize::try_from(wanted).expect("at most 512 MiB"), 0);
            self.window_at = at;
            self.work_bytes += wanted;
            let read = self.file.read_at(at, &mut self.window);
            read.map_err(|error| LogError::Io(error.to_string()))?;
        }
        let from = usize::try_from(at - self.window_at).expect("it lies in the window");
        Ok(&self.window[from..from + usize::try_from(len).expect("it lies in the window")])
    }
}
