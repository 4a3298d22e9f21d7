//! Reads the file `KEPT`, in which releases of formats 3 and 4 saved log entries before discarding a store
//! for a rebuild. A member that was upgraded during such a rebuild may still have the file.
//!
//! The file holds each group's entries after a committed BASE position, which the new store's raft snapshot
//! (image) must reach. If the old log contained the snapshot's last entry, the saved entries after that one
//! are appended to the new log. Otherwise they are dropped: they were never committed and never will be.
//!
//! LAYOUT (little-endian): chunks, by group and then by index. The marker file `JOINING` records the length
//! of `KEPT`; a length of 0 means that there is no such file.
//! ```text
//! | length u32 | crc u32 of the rest | postcard of (group, index of the first entry, [(term, body)]) |
//! ```

use std::io;

use bytes::{Buf as _, Bytes};
use engine::disk::{Disk, File};
use engine::log::{GroupId, Kind, Log, Record};
use serde::{Deserialize, Serialize};

use crate::replica::Position;
use crate::transfer::loader::append_records;
use crate::types::{Error, Result, codec};

pub(in crate::transfer) const FILE: &str = "KEPT";
const HEAD_BYTES: usize = 8;

type Chunk = (GroupId, u64, Vec<(u64, Bytes)>);

/// Describes the file of log entries that an earlier release saved from the old store. It is stored in
/// `JOINING`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::transfer) struct Kept {
    /// For each group, the committed entry just before its first saved entry; zeros for a group that was
    /// created later.
    base: Position,
    /// The minimum term and raft index of the raft snapshot in the home group: at least `base`, and beyond
    /// the old store's last applied entry.
    pub(in crate::transfer) reach: (u64, u64),
    /// Length of the file.
    bytes: u64,
}

impl Kept {
    /// Appends the saved entries that follow the raft snapshot to `log`, which ends at the snapshot's
    /// position `image`. Skips groups for which `has_ended` is true. Returns the number of entries appended.
    pub(in crate::transfer) fn restore(
        &self,
        disk: &dyn Disk,
        log: &Log,
        image: &Position,
        has_ended: impl Fn(GroupId) -> bool,
    ) -> Result<u64> {
        if self.bytes == 0 {
            return Ok(0);
        }
        let file = disk.open(FILE).map_err(unreadable)?;
        if file.len().map_err(unreadable)? != self.bytes {
            return Err(corrupt("it has another length than was written"));
        }
        // The entry before the next one in the file, until that is one to be kept.
        let mut previous = self.base.clone();
        let (mut offset, mut restored) = (0, 0);
        while offset < self.bytes {
            let (group, first, entries) = read_chunk(&*file, &mut offset, self.bytes)?;
            let previous = previous.get_mut(&group).ok_or_else(|| corrupt("it has an unknown group"))?;
            if has_ended(group) {
                continue;
            }
            // A group that the image lacks is yet to be created.
            let end = image.get(&group).copied().unwrap_or_default();
            let mut records = Vec::new();
            for ((term, body), index) in entries.into_iter().zip(first..) {
                if *previous == end {
                    records.push(Record { group, kind: Kind::Entry, term, index, body });
                } else {
                    *previous = (term, index);
                }
            }
            if !records.is_empty() {
                restored += records.len() as u64;
                append_records(log, records)?;
            }
        }
        Ok(restored)
    }
}

/// Reads the chunk at `offset` of a file of `bytes`, and advances `offset`.
fn read_chunk(file: &dyn File, offset: &mut u64, bytes: u64) -> Result<Chunk> {
    let mut read = |length: usize| {
        if *offset + length as u64 > bytes {
            return Err(corrupt("a chunk is longer than the file"));
        }
        let mut buffer = vec![0; length];
        file.read_at(*offset, &mut buffer).map_err(unreadable)?;
        *offset += length as u64;
        Ok(Bytes::from(buffer))
    };
    let mut head = read(HEAD_BYTES)?;
    let body = read(head.get_u32_le() as usize)?;
    let is_intact = head.get_u32_le() == crc32fast::hash(&body);
    is_intact.then(|| codec::decode(&body)).flatten().ok_or_else(|| corrupt("checksum mismatch"))
}

fn corrupt(reason: &str) -> Error {
    Error::Storage(reason.to_owned())
}

fn unreadable(error: io::Error) -> Error {
    corrupt(&error.to_string())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use engine::disk::MemoryDisk;
    use engine::{Engine, Options};

    use super::*;

    /// As format 3 wrote it: entry 2 of group 1, with term 3 and the body `ab`.
    const SAVED: [u8; 15] = [7, 0, 0, 0, 99, 125, 216, 133, 1, 2, 1, 3, 2, 97, 98];

    /// The bodies that are appended to an image that ends at `image`.
    fn restore(file: &[u8], image: (u64, u64), has_ended: bool) -> Result<Vec<Bytes>> {
        let disk = MemoryDisk::new();
        let engine = Engine::open(Arc::new(MemoryDisk::new()), Options::default()).expect("opens").engine;
        disk.put_file(FILE, file.to_vec());
        let kept = Kept { base: [(1, (3, 1))].into(), reach: (1, 6), bytes: SAVED.len() as u64 };
        kept.restore(&disk, engine.log(), &[(1, image)].into(), |_| has_ended)?;
        Ok(engine.log().intact_entries(1, 3, 2..9).expect("read"))
    }

    #[test]
    fn entries_are_kept_if_the_old_log_has_the_last_entry_of_the_image() {
        for (image, has_ended, want, why) in [
            ((3, 1), false, &["ab"][..], "the image ends at the base"),
            ((3, 2), false, &[], "the image has all"),
            ((4, 1), false, &[], "another entry was committed in the place of the base"),
            ((3, 1), true, &[], "the group no longer exists"),
        ] {
            assert_eq!(restore(&SAVED, image, has_ended).expect(why), want, "{why}");
        }
    }

    #[test]
    fn a_corrupt_file_is_never_taken_for_a_shorter_one() {
        for at in 0..SAVED.len() {
            let mut flipped = SAVED;
            flipped[at] ^= 4;
            restore(&flipped, (3, 1), false).expect_err("a flipped bit");
            restore(&SAVED[..at], (3, 1), false).expect_err("a truncation");
        }
    }
}
