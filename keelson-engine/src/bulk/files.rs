//! Reads many values that are not in the page cache with few requests to the disk.
//!
//! A cloud volume reaches its IOPS limit long before its throughput limit: one request costs as much as
//! transferring 40 to 200 KiB. So the values are sorted by file and offset, and read in EXTENTS: byte ranges
//! that cover several values and the gaps between them. These gaps may be far wider than would pay off in a
//! read from the page cache.
//!
//! A reader of a large share of the store also reads the surroundings of each value, since it will want them
//! later. For any other reader that would only use up the volume's bandwidth, and evict cached pages.
//!
//! The caller chooses the threads that read, and holds a [`crate::values::Pin`] so that the files are not removed.

use std::ops::Range;

use bytes::Bytes;

use crate::disk::near;
use crate::log::Location;
use crate::types::Pointer;
use crate::values::Values;

/// Alignment of extents, bytes. It avoids small holes in the page cache, each of which would cost another
/// disk read.
pub(super) const ALIGN: u64 = 64 << 10;
/// Maximum gap between neighboring values in one extent, after alignment, bytes.
const GAP_MAX: u64 = 64 << 10;
/// Maximum length of an extent that covers several values, bytes.
const EXTENT_MAX: u64 = 512 << 10;
/// About how many bytes a reader of a part of the store may read for each byte that it wants.
const READ_AMPLIFICATION_MAX: u64 = 16;
/// Bytes that a shorter value counts as in that ratio. Its own read would take a whole page.
const VALUE_BYTES_MIN: u64 = 1 << 10;

/// Number of values that [`is_cold`] tests.
pub(crate) const PROBES: usize = 64;
/// Values are cold if more than one in this many misses the page cache: at most 16 reads per MiB of pages.
const PROBES_PER_MISS: usize = 16;

/// The files that hold a store's values.
pub(crate) trait ValueFiles {
    /// Locates a value's stored bytes, in memory or in a file; `None` if its file is missing.
    fn locate(&self, pointer: &Pointer) -> Option<Location>;
}

impl ValueFiles for Values {
    fn locate(&self, pointer: &Pointer) -> Option<Location> {
        Values::locate(self, pointer)
    }
}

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
    pub fn plan(values: Vec<(usize, Pointer)>) -> Vec<Extent> {
        Extent::plan_with(values, ALIGN, GAP_MAX)
    }

    /// As [`Extent::plan`], for a reader that wants `total` such values from a store of `store_bytes`.
    pub(crate) fn plan_part(values: Vec<(usize, Pointer)>, total: u64, store_bytes: u64) -> Vec<Extent> {
        let bytes: u64 = values.iter().map(|(_, pointer)| u64::from(pointer.len)).sum();
        let mean_bytes = bytes.checked_div(values.len() as u64).unwrap_or(0).max(VALUE_BYTES_MIN);
        let allowed_bytes = mean_bytes * READ_AMPLIFICATION_MAX;
        if total.saturating_mul(allowed_bytes) >= store_bytes {
            Extent::plan(values)
        } else {
            Extent::plan_with(values, 1, allowed_bytes.min(GAP_MAX))
        }
    }

    /// As [`Extent::plan`], for values in the page cache: only close neighbours share an extent.
    pub(crate) fn plan_cached(values: Vec<(usize, Pointer)>) -> Vec<Extent> {
        Extent::plan_with(values, 1, near::GAP_MAX)
    }

    fn plan_with(mut values: Vec<(usize, Pointer)>, align: u64, gap_max: u64) -> Vec<Extent> {
        values.sort_unstable_by_key(|(_, pointer)| (pointer.file, pointer.offset));
        let mut extents: Vec<Extent> = Vec::new();
        for (number, pointer) in values {
            let offset = u64::from(pointer.offset);
            let bytes = offset / align * align..(offset + u64::from(pointer.len)).next_multiple_of(align);
            let joins = |last: &&mut Extent| {
                last.values[0].1.file == pointer.file
                    && bytes.start <= last.bytes.end + gap_max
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

    /// Reads the extent through `buffer`. Returns each of its values with the caller's index, and with its
    /// stored bytes unless they are in memory only, cannot be read, or fail their checksum.
    pub(crate) fn read<'a>(
        &'a self,
        files: &dyn ValueFiles,
        buffer: &'a mut Vec<u8>,
    ) -> impl Iterator<Item = (usize, &'a Pointer, Option<&'a [u8]>)> + use<'a> {
        let bytes = self.read_synced(files, buffer).unwrap_or_default();
        self.values.iter().map(move |(number, pointer)| {
            let from = (u64::from(pointer.offset) - self.bytes.start) as usize;
            let stored = bytes.get(from..from + pointer.len as usize);
            (*number, pointer, stored.filter(|stored| pointer.leads_to(stored)))
        })
    }

    /// Reads the synced part of the extent from its file; `None` if its first value is served from memory, or
    /// the read fails.
    fn read_synced<'a>(&self, files: &dyn ValueFiles, buffer: &'a mut Vec<u8>) -> Option<&'a [u8]> {
        let Location::File { file, synced_len } = files.locate(&self.values[0].1)? else { return None };
        let len = self.bytes.end.min(synced_len).checked_sub(self.bytes.start)? as usize;
        if buffer.len() < len {
            *buffer = vec![0; len];
        }
        file.read_at(self.bytes.start, &mut buffer[..len]).ok()?;
        Some(&buffer[..len])
    }
}

/// Reads the values of `pointers` in file order, and passes `each` the index and the stored bytes of every one
/// that its extent supplies intact. The caller reads the others one by one, which reports any corruption.
pub(crate) fn read_in_order(
    files: &dyn ValueFiles,
    pointers: &[Pointer],
    mut each: impl FnMut(usize, &[u8]),
) {
    let mut buffer = Vec::new();
    for extent in Extent::plan(pointers.iter().copied().enumerate().collect()) {
        for (number, _, stored) in extent.read(files, &mut buffer) {
            stored.inspect(|stored| each(number, stored));
        }
    }
}

/// The bytes at `pointer`, which may be corrupt; `None` if the store has no such place, or cannot read it.
pub(crate) fn unverified(files: &dyn ValueFiles, pointer: &Pointer) -> Option<Bytes> {
    match files.locate(pointer)? {
        Location::Memory(bytes) => Some(bytes),
        Location::File { synced_len, .. }
            if u64::from(pointer.offset) + u64::from(pointer.len) > synced_len =>
        {
            None
        }
        Location::File { file, .. } => {
            let mut bytes = vec![0; pointer.len as usize];
            file.read_at(pointer.offset.into(), &mut bytes).ok().map(|()| bytes.into())
        }
    }
}

/// Whether so many of `pointers` miss the page cache that reading them one by one would wait for the disk. It
/// tests the first byte of up to [`PROBES`] evenly spaced values, and does not block. On a file system that
/// cannot report a miss, nothing is cold.
pub(crate) fn is_cold(files: &dyn ValueFiles, pointers: &[Pointer]) -> bool {
    let probes = pointers.iter().step_by(pointers.len().div_ceil(PROBES).max(1));
    let misses = |pointer: &&Pointer| match files.locate(pointer) {
        Some(Location::File { file, .. }) => {
            matches!(file.read_cached_at(pointer.offset.into(), &mut [0]), Ok(false))
        }
        Some(Location::Memory(_)) | None => false,
    };
    let tolerated = probes.len() / PROBES_PER_MISS;
    probes.filter(misses).nth(tolerated).is_some()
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
            let pointer = |&(uid, offset_kib, len_kib): &(u32, u32, u32)| {
                Pointer::new(FileId::segment(uid), offset_kib << 10, len_kib << 10, 0)
            };
            let extents = Extent::plan(values.iter().map(pointer).enumerate().collect());
            let kib: Vec<_> = extents.iter().map(|it| (it.bytes.start >> 10, it.bytes.end >> 10)).collect();
            assert_eq!(kib, want, "{why}");
        }
    }
}
