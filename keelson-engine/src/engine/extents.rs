//! Reads many values that are not in the page cache with few requests to the disk.
//!
//! A cloud volume reaches its IOPS limit long before its throughput limit: one request costs as much as
//! transferring 40 to 200 KiB. So the values are sorted by file and offset, and read in EXTENTS: byte ranges
//! that cover several values and the gaps between them. These gaps may be far wider than would pay off in a
//! read from the page cache.
//!
//! The caller chooses the threads that read, and holds a [`crate::Pin`] so that the files are not removed.

use std::ops::Range;

use bytes::Bytes;

use super::Engine;
use crate::compression::StoredValue;
use crate::error::Result;
use crate::log::Location;
use crate::types::{Pointer, Value};

/// Alignment of extents, bytes. It avoids small holes in the page cache, each of which would cost another
/// disk read.
const ALIGN: u64 = 64 << 10;
/// Maximum gap between neighboring values in one extent, after alignment, bytes.
const GAP_MAX: u64 = 64 << 10;
/// Maximum length of an extent that covers several values, bytes.
const EXTENT_MAX: u64 = 512 << 10;

/// A byte range of a file that covers one or more values, and is fetched with one read.
#[derive(Debug)]
pub struct Extent {
    bytes: Range<u64>,
    /// The values in the extent, each with the caller's index for it. Never empty, and all in one file.
    values: Vec<(usize, Pointer)>,
}

impl Extent {
    /// Groups values, each tagged with the caller's index, into extents in file order.
    #[must_use]
    pub fn plan(mut values: Vec<(usize, Pointer)>) -> Vec<Extent> {
        values.sort_unstable_by_key(|(_, pointer)| (pointer.file, pointer.offset));
        let mut extents: Vec<Extent> = Vec::new();
        for (number, pointer) in values {
            let offset = u64::from(pointer.offset);
            let bytes = offset / ALIGN * ALIGN..(offset + u64::from(pointer.len)).next_multiple_of(ALIGN);
            let joins = |last: &&mut Extent| {
                last.values[0].1.file == pointer.file
                    && bytes.start <= last.bytes.end + GAP_MAX
                    && bytes.end <= last.bytes.start + EXTENT_MAX
            };
            if let Some(last) = extents.last_mut().filter(joins) {
                last.bytes.end = last.bytes.end.max(bytes.end);
                last.values.push((number, pointer));
            } else {
                extents.push(Extent { bytes, values: vec![(number, pointer)] });
            }
        }
        extents
    }
}

impl Engine {
    /// Reads and verifies the values of an extent, and returns each with the caller's index for it. They are
    /// copied, so that the gaps between them are not kept in memory.
    ///
    /// # Errors
    /// As [`Engine::value`].
    pub fn read_extent(&self, extent: &Extent) -> Result<Vec<(usize, StoredValue)>> {
        let (bytes, mut dictionary) = (self.extent_bytes(extent).unwrap_or_default(), None);
        let value = |(number, pointer): &(usize, Pointer)| {
            let from = (u64::from(pointer.offset) - extent.bytes.start) as usize;
            let stored = match bytes.get(from..from + pointer.len as usize) {
                Some(stored) if pointer.leads_to(stored) => Bytes::copy_from_slice(stored),
                // The value's own read finds it in the log's tail, passes a bad sector in a gap, or reports
                // the corruption.
                _ => self.values.stored(&Value::Pointer(*pointer))?,
            };
            let value = match pointer.compression() {
                None => StoredValue::plain(stored),
                Some(compression) => self.values.dictionaries.stored(stored, compression, &mut dictionary)?,
            };
            Ok((*number, value))
        };
        self.noted(extent.values.iter().map(value).collect())
    }

    /// Reads the synced part of an extent from its file; `None` if its first value is served from memory, or
    /// the read fails.
    fn extent_bytes(&self, extent: &Extent) -> Option<Vec<u8>> {
        let Location::File { file, synced_len } = self.values.locate(&extent.values[0].1)? else {
            return None;
        };
        let mut bytes = vec![0; extent.bytes.end.min(synced_len).checked_sub(extent.bytes.start)? as usize];
        file.read_at(extent.bytes.start, &mut bytes).ok()?;
        Some(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::FileId;

    #[test]
    fn extents_are_sorted_merged_and_bounded() {
        for (values, want, why) in [
            (&[(1, 130, 5), (1, 1, 5)][..], &[(0, 192)][..], "a narrow gap"),
            (&[(1, 200, 5), (1, 1, 5)], &[(0, 64), (192, 256)], "a wide gap"),
            (&[(2, 1, 5), (1, 70, 5)], &[(64, 128), (0, 64)], "two files"),
            (&[(1, 0, 500), (1, 500, 900)], &[(0, 512), (448, 1408)], "too long for one read"),
        ] {
            let pointer = |&(uid, offset_kib, len_kib): &(u32, u32, u32)| Pointer {
                file: FileId::segment(uid),
                offset: offset_kib << 10,
                len: len_kib << 10,
                crc: 0,
            };
            let extents = Extent::plan(values.iter().map(pointer).enumerate().collect());
            let kib: Vec<_> = extents.iter().map(|it| (it.bytes.start >> 10, it.bytes.end >> 10)).collect();
            assert_eq!(kib, want, "{why}");
        }
    }
}
