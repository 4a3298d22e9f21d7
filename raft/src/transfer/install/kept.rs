//! The log entries that a member carries over from its old store to the new one: the file `KEPT`.
//!
//! A member that is too far behind in one group may be ahead in another, and hold one of the few copies of a committed entry. So before
//! it discards its store it saves, for each group, the entries after a BASE: a position that a majority has applied. The image must
//! reach the base. Then Raft's rule for snapshots applies to each group: if the old log has the image's last entry, all entries after it
//! are kept. If not, they were never committed and never will be.
//!
//! LAYOUT (little-endian): chunks, by group and then by index. `JOINING` has the length of the file, which does not exist if that is 0.
//! ```text
//! | length u32 | crc u32 of the rest | postcard of (group, index of the first entry, [(term, body)]) |
//! ```
//!
//! INVARIANT: the file is durable before `JOINING` is written, and is removed only after `JOINING` is.

use std::io::{self, IoSlice};

use bytes::{Buf as _, Bytes};
use engine::disk::{Disk, File};
use engine::log::{GroupId, Kind, Log, Record};
use serde::{Deserialize, Serialize};

use super::copy::Failure;
use crate::consensus::lacks;
use crate::replica::Position;
use crate::transfer::loader::append_records;
use crate::types::{Error, HOME, Result, codec};

pub(super) const FILE: &str = "KEPT";
/// Bytes of entries in a chunk, unless it has only one.
const CHUNK_BYTES: usize = 1024 * 1024;
const HEAD_BYTES: usize = 8;

type Chunk = (GroupId, u64, Vec<(u64, Bytes)>);

/// What `JOINING` says of the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Kept {
    /// By group, the committed entry that the saved ones follow; zeros for a group that is created after the base.
    base: Position,
    /// Term and raft index in the home group that the image must reach: the base, and more than the old store had applied.
    pub(super) reach: (u64, u64),
    /// Length of the file.
    bytes: u64,
}

impl Kept {
    /// Durably saves the entries of `log` after the higher of two positions: the one that this member has `applied`, and one that a
    /// `majority` has, which may be empty.
    ///
    /// # Errors
    /// [`Error::Storage`] if the log cannot be read or the file cannot be written.
    pub(super) fn save(disk: &dyn Disk, log: &Log, applied: &Position, majority: &Position) -> Result<Kept> {
        let mut base = applied.max(majority).clone();
        let (term, index) = applied[&HOME];
        let reach = base[&HOME].max((term, index + 1));
        for group in log.groups() {
            // A restart may have taken the member back to before the creation of a group in which it has acknowledged entries.
            // Any other group that the base lacks no longer exists.
            if !applied.contains_key(&group) && log.bounds(group).is_some_and(|bounds| bounds.purged.1 == 0) {
                base.entry(group).or_default();
            }
        }
        remove(disk).map_err(failed)?;
        let bytes = write(disk, log, &base).inspect_err(|_| {
            // The old store goes on, and may need the space. The next start removes the file otherwise.
            let _ = remove(disk);
        })?;
        Ok(Kept { base, reach, bytes })
    }

    /// Appends to `log`, which ends at `image`, the saved entries that follow the image, except those of a group that `has_ended`.
    /// Returns how many they are.
    pub(super) fn restore(
        &self,
        disk: &dyn Disk,
        log: &Log,
        image: &Position,
        has_ended: impl Fn(GroupId) -> bool,
    ) -> std::result::Result<u64, Failure> {
        if self.bytes == 0 {
            return Ok(0);
        }
        let file = disk.open(FILE).map_err(unreadable)?;
        if file.len().map_err(unreadable)? != self.bytes {
            return Err(Failure::Kept("it has another length than was written"));
        }
        // The entry before the next one in the file, until that is one to be kept.
        let mut previous = self.base.clone();
        let (mut offset, mut restored) = (0, 0);
        while offset < self.bytes {
            let (group, first, entries) = read_chunk(&*file, &mut offset, self.bytes)?;
            let previous = previous.get_mut(&group).ok_or(Failure::Kept("it has an unknown group"))?;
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

/// Removes the file, if there is one.
pub(super) fn remove(disk: &dyn Disk) -> io::Result<()> {
    if disk.list()?.iter().any(|name| name == FILE) { disk.remove(FILE) } else { Ok(()) }
}

/// Writes the file; returns its length.
fn write(disk: &dyn Disk, log: &Log, base: &Position) -> Result<u64> {
    let (mut file, mut bytes) = (None, 0);
    for (&group, &(term, index)) in base {
        if lacks(log, group, (term, index)).map(|lacks| lacks && index > 0)? {
            continue;
        }
        let (mut next, last) = (index + 1, log.bounds(group).map_or(0, |bounds| bounds.last.1));
        while next <= last {
            let entries = log.entries(group, next, last + 1, CHUNK_BYTES)?;
            if entries.is_empty() {
                return Err(Error::Storage(format!("entry {next} of group {group} is not in the log")));
            }
            let chunk: Chunk = (group, next, entries.into_iter().map(|it| (it.term, it.body)).collect());
            next += chunk.2.len() as u64;
            let file = match &mut file {
                Some(file) => file,
                none => {
                    // The store that it was reserved for is about to be removed.
                    log.release_reserve();
                    none.insert(disk.create(FILE).map_err(failed)?)
                }
            };
            let body = codec::encode(&chunk);
            let length = u32::try_from(body.len()).expect("an entry has at most 1 GiB").to_le_bytes();
            let crc = crc32fast::hash(&body).to_le_bytes();
            file.write_at(bytes, &[&length[..], &crc, &body].map(IoSlice::new)).map_err(failed)?;
            bytes += (HEAD_BYTES + body.len()) as u64;
        }
    }
    if let Some(file) = file {
        file.sync().and_then(|()| disk.sync_dir()).map_err(failed)?;
    }
    Ok(bytes)
}

/// Reads the chunk at `offset` of a file of `bytes`, and advances `offset`.
fn read_chunk(file: &dyn File, offset: &mut u64, bytes: u64) -> std::result::Result<Chunk, Failure> {
    let mut read = |length: usize| {
        if *offset + length as u64 > bytes {
            return Err(Failure::Kept("a chunk is longer than the file"));
        }
        let mut buffer = vec![0; length];
        file.read_at(*offset, &mut buffer).map_err(unreadable)?;
        *offset += length as u64;
        Ok(Bytes::from(buffer))
    };
    let mut head = read(HEAD_BYTES)?;
    let body = read(head.get_u32_le() as usize)?;
    let is_intact = head.get_u32_le() == crc32fast::hash(&body);
    is_intact.then(|| codec::decode(&body)).flatten().ok_or(Failure::Kept("checksum mismatch"))
}

fn failed(error: io::Error) -> Error {
    Error::Storage(format!("{FILE}: {error}"))
}

fn unreadable(error: io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::NotFound => Failure::Kept("it is missing"),
        _ => Failure::Here(failed(error)),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use engine::disk::MemoryDisk;
    use engine::{Engine, Options};

    use super::*;

    fn empty() -> Engine {
        Engine::open(Arc::new(MemoryDisk::new()), Options::default()).expect("opens").engine
    }

    /// A store whose group 1 has entries 1 to 3 of term 1, and 4 and 5 of term 2; two of them fill a chunk.
    fn old() -> Engine {
        let engine = empty();
        let entry = |(term, index): (u64, u64)| {
            let body = vec![index as u8; CHUNK_BYTES / 2].into();
            Record { group: 1, kind: Kind::Entry, term, index, body }
        };
        append_records(engine.log(), [(1, 1), (1, 2), (1, 3), (2, 4), (2, 5)].map(entry)).expect("appended");
        engine
    }

    /// Home index `home`, with group 1 at `place` if it exists.
    fn at(home: u64, place: Option<(u64, u64)>) -> Position {
        std::iter::once((HOME, (1, home))).chain(place.map(|place| (1, place))).collect()
    }

    #[test]
    fn entries_are_kept_if_the_old_log_has_the_last_entry_of_the_image() {
        let old = old();
        for (applied, majority, image, want, why) in [
            (Some((1, 1)), None, Some((1, 1)), &[2, 3, 4, 5][..], "the image ends at the base"),
            (Some((1, 1)), None, Some((1, 3)), &[4, 5], "at the end of a chunk"),
            (Some((1, 1)), None, Some((2, 4)), &[5], "within a chunk"),
            (Some((1, 1)), None, Some((2, 5)), &[], "the image has all"),
            (Some((1, 1)), None, Some((2, 9)), &[], "the image has more"),
            (Some((1, 1)), None, Some((1, 4)), &[], "another entry was committed in the place of 4"),
            (Some((1, 1)), Some((1, 3)), Some((1, 3)), &[4, 5], "a majority has applied more"),
            (Some((1, 1)), Some((1, 4)), Some((1, 4)), &[], "the base is another entry than the log has"),
            (None, None, None, &[1, 2, 3, 4, 5], "the group is created after the image"),
            (None, None, Some((1, 2)), &[3, 4, 5], "the group is created after the base"),
            (Some((1, 1)), None, None, &[], "the group no longer exists"),
            (None, None, None, &[], "the group is created and retired after the base"),
        ] {
            let (disk, new) = (MemoryDisk::new(), empty());
            let has_ended = image.is_none() && want.is_empty();
            let majority = majority.map_or_else(Position::new, |place| at(8, Some(place)));
            let kept = Kept::save(&disk, old.log(), &at(5, applied), &majority).expect("saved");
            assert_eq!(kept.reach, (1, if majority.is_empty() { 6 } else { 8 }), "{why}");
            let restored = kept.restore(&disk.crash(1), new.log(), &at(9, image), |_| has_ended).ok();
            assert_eq!(restored, Some(want.len() as u64), "{why}");
            let first = want.first().copied().unwrap_or(6);
            let read = |engine: &Engine| {
                let entries = engine.log().entries(1, first, 6, usize::MAX).expect("read");
                entries.into_iter().map(|entry| (entry.term, entry.index, entry.body)).collect::<Vec<_>>()
            };
            assert!(read(&new) == read(&old), "{why}");
        }
    }

    #[test]
    fn the_file_has_the_bytes_of_format_version_3() {
        let (disk, old) = (MemoryDisk::new(), empty());
        let entry =
            |index| Record { group: 1, kind: Kind::Entry, term: 3, index, body: Bytes::from_static(b"ab") };
        append_records(old.log(), [1, 2].map(entry)).expect("appended");
        let kept = Kept::save(&disk, old.log(), &at(5, Some((3, 1))), &Position::new()).expect("saved");
        let mut bytes = vec![0; kept.bytes as usize];
        disk.open(FILE).and_then(|file| file.read_at(0, &mut bytes)).expect("read");
        assert_eq!(bytes, [7, 0, 0, 0, 99, 125, 216, 133, 1, 2, 1, 3, 2, 97, 98]);
    }

    #[test]
    fn a_corrupt_file_is_never_taken_for_a_shorter_one() {
        let old = old();
        let position = at(5, Some((1, 3)));
        let flip = |offset| move |disk: &MemoryDisk| disk.flip_bit(FILE, offset, 7);
        type Corrupt<'a> = &'a dyn Fn(&MemoryDisk);
        let faults: [(Corrupt<'_>, &str); 4] = [
            (&flip(3), "a chunk is longer than the file"),
            (&flip(100), "checksum mismatch"),
            (&|disk| disk.put_file(FILE, Vec::new()), "it has another length than was written"),
            (&|disk| remove(disk).expect("removed"), "it is missing"),
        ];
        for (corrupt, want) in faults {
            let disk = MemoryDisk::new();
            let kept = Kept::save(&disk, old.log(), &position, &Position::new()).expect("saved");
            corrupt(&disk);
            let restored = kept.restore(&disk, empty().log(), &position, |_| false);
            assert!(matches!(restored, Err(Failure::Kept(reason)) if reason == want), "{want}");
        }
    }
}
