//! Finds intact copies of corrupt values without the index, which may be corrupt too. It scans the files that
//! hold values: log segments and runs.
//!
//! A candidate must match the value's length and 32-bit checksum, but in a large scan some bytes would do so
//! by accident. So the candidate must also be directly preceded by that checksum, as a value is in a log
//! entry, or have the same first or second half as the corrupt copy.

use std::sync::Arc;

use bytes::Bytes;
use engine::Pointer;
use engine::disk::{Disk, File};
use memchr::memmem;
use serde::{Deserialize, Serialize};

use super::io::{Io, STEP_BYTES};
use crate::types::Result;

/// Maximum number of values that one scan searches for.
pub(super) const CLUES_MAX: usize = 64;

/// Identifies a corrupt value for a search: its length, its checksum and its corrupt bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Clue {
    pub(super) len: u32,
    crc: u32,
    /// The corrupt copy; empty if it cannot be read.
    remains: Bytes,
}

impl Clue {
    pub(in crate::transfer) fn new(pointer: &Pointer, remains: Option<Bytes>) -> Clue {
        Clue { len: pointer.len, crc: pointer.crc, remains: remains.unwrap_or_default() }
    }

    pub(super) fn matches(&self, value: &[u8]) -> bool {
        value.len() == self.len as usize && crc32fast::hash(value) == self.crc
    }

    fn find_in(&self, bytes: &[u8]) -> Option<Bytes> {
        let (crc, (first, second)) = (self.crc.to_le_bytes(), self.remains.split_at(self.remains.len() / 2));
        // Zeros would match all unused space.
        let has_data = |half: &&[u8]| half.iter().any(|byte| *byte != 0);
        let by_first =
            Some(first).into_iter().filter(has_data).flat_map(|half| memmem::find_iter(bytes, half));
        let by_second =
            Some(second).into_iter().filter(has_data).flat_map(|half| memmem::rfind_iter(bytes, half));
        let starts = memmem::find_iter(bytes, &crc).map(|at| at + crc.len());
        let starts = starts.chain(by_first).chain(by_second.filter_map(|at| at.checked_sub(first.len())));
        let mut candidates = starts.filter_map(|at| bytes.get(at..at + self.len as usize));
        candidates.find(|value| self.matches(value)).map(Bytes::copy_from_slice)
    }
}

/// Scans the readable segments and runs of `disk` for the value that matches each clue; `None` for a value
/// that is not found.
pub(super) async fn search(
    disk: &Arc<dyn Disk>,
    io: &Io,
    mut clues: Vec<Clue>,
) -> Result<Vec<Option<Bytes>>> {
    clues.truncate(CLUES_MAX);
    let (mut found, clues) = (vec![None; clues.len()], Arc::new(clues));
    let listed = Arc::clone(disk);
    let names = io.run(move || listed.list()).await?.map_err(super::failed)?;
    for name in names.into_iter().filter(|name| name.ends_with(".seg") || name.ends_with(".run")) {
        let disk = Arc::clone(disk);
        let open = move || disk.open(&name).and_then(|file| Ok((file.len()?, file)));
        let Ok((len, file)) = io.run(open).await? else { continue };
        for offset in (0..len).step_by(STEP_BYTES as usize) {
            let (file, clues) = (Arc::clone(&file), Arc::clone(&clues));
            found = io.run(move || search_part(&*file, offset..len, &clues, found)).await?;
            if found.iter().all(Option::is_some) {
                return Ok(found);
            }
        }
    }
    Ok(found)
}

/// Searches `part` of the file for the values that `found` still lacks, and returns the updated `found`.
/// Covers values that start in the first [`STEP_BYTES`] of `part`.
fn search_part(
    file: &dyn File,
    part: std::ops::Range<u64>,
    clues: &[Clue],
    mut found: Vec<Option<Bytes>>,
) -> Vec<Option<Bytes>> {
    let overlap = clues.iter().map(|clue| u64::from(clue.len) + 4).max().unwrap_or(0);
    let mut bytes = vec![0; (part.end - part.start).min(STEP_BYTES + overlap) as usize];
    if file.read_at(part.start, &mut bytes).is_ok() {
        for (clue, value) in clues.iter().zip(&mut found).filter(|(_, value)| value.is_none()) {
            *value = clue.find_in(&bytes);
        }
    }
    found
}

#[test]
fn a_value_needs_more_evidence_than_its_checksum() {
    let crc = crc32fast::hash(b"abcdefgh");
    let (run, entry) = (b"abcd....abcdefgh..efgh".to_vec(), [&crc.to_le_bytes()[..], b"abcdefgh"].concat());
    for (file, remains, want, why) in [
        (&run, "abcdeXgh", true, "the first half"),
        (&run, "aXcdefgh", true, "the second half"),
        (&run, "aXcdeXgh", false, "neither"),
        (&entry, "", true, "the checksum precedes it"),
    ] {
        let found = Clue { len: 8, crc, remains: remains.into() }.find_in(file);
        assert_eq!(found, want.then(|| "abcdefgh".into()), "{why}");
    }
}
