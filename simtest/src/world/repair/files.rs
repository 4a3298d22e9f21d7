//! Reads and corrupts a member's files from outside its process. Changes are durable, and open handles see
//! them.

use std::io::{self, IoSlice};
use std::sync::Arc;

use engine::disk::{Disk, MemoryDisk};

use super::plan::{Effect, FileKind};
use crate::world::dice::Dice;

const PAGE_BYTES: usize = 4096;
/// Number of random offsets to try in search of a nonzero byte.
const TRIES: usize = 256;
const NO_FAULTS: &str = "the world's own disk operations do not fail";

pub(super) fn names(disk: &dyn Disk) -> Vec<String> {
    disk.list().expect(NO_FAULTS)
}

pub(super) fn read(disk: &dyn Disk, name: &str) -> Vec<u8> {
    let file = disk.open(name).expect(NO_FAULTS);
    let mut bytes = vec![0; file.len().expect(NO_FAULTS) as usize];
    file.read_at(0, &mut bytes).expect(NO_FAULTS);
    bytes
}

/// Whether the store is marked to be replaced.
pub(super) fn is_marked(disk: &dyn Disk) -> bool {
    disk.open("REBUILD").is_ok() || disk.open("JOINING").is_ok()
}

/// Whether there is neither an old store nor a new one.
pub(super) fn is_discarded(disk: &dyn Disk) -> bool {
    ["REBUILD", "CURRENT", "CURRENT.copy"].iter().all(|name| disk.open(name).is_err())
}

/// Whether a new store is being built.
pub(super) fn is_copying(disk: &dyn Disk) -> bool {
    is_marked(disk) || names(disk).iter().any(|name| name.ends_with(".copy"))
}

/// Syncs everything, as the kernel does in time.
pub(super) fn write_back(disk: &dyn Disk) {
    names(disk)
        .iter()
        .try_for_each(|name| disk.open(name)?.sync())
        .and_then(|()| disk.sync_dir())
        .expect(NO_FAULTS);
}

pub(super) fn snapshot(disk: &dyn Disk) -> Arc<dyn Disk> {
    let copy = MemoryDisk::new();
    names(disk).iter().for_each(|name| copy.put_file(name, read(disk, name)));
    Arc::new(copy)
}

/// Undoes all changes since `snapshot`. The member must be down.
pub(super) fn roll_back(disk: &dyn Disk, snapshot: &dyn Disk) {
    names(disk).iter().try_for_each(|name| disk.remove(name)).expect(NO_FAULTS);
    for name in names(snapshot) {
        disk.create(&name).and_then(|_| write(disk, &name, 0, &read(snapshot, &name))).expect(NO_FAULTS);
    }
    write_back(disk);
}

/// Draws a file of this kind, if there is one that is not empty.
pub(super) fn choose(disk: &dyn Disk, kind: FileKind, dice: &mut Dice) -> Option<String> {
    let mut names = names(disk);
    let newest = names
        .iter()
        .filter(|name| name.ends_with(".seg"))
        .max_by_key(|name| segment_uid(disk, name))
        .cloned();
    names.retain(|name| match kind {
        FileKind::NewestSegment => Some(name) == newest.as_ref(),
        FileKind::OtherSegment => name.ends_with(".seg") && Some(name) != newest.as_ref(),
        FileKind::LogEnd => name == "LOG-END",
        FileKind::Run => name.ends_with(".run"),
        FileKind::Table => name.ends_with(".tab"),
        FileKind::Manifest => name.starts_with("MANIFEST-") && !name.contains('.'),
        FileKind::Current => name == "CURRENT",
        FileKind::Committed => name == "COMMITTED",
        FileKind::Peers => name == "PEERS",
        FileKind::Reserve => name == "RESERVE",
        FileKind::Identity => name == "IDENTITY",
    });
    names.into_iter().filter(|name| !read(disk, name).is_empty()).min_by_key(|_| dice.draw())
}

/// Applies `effect` to a file, and returns the affected offset. Avoids zeros, which are mostly unused space.
pub(super) fn corrupt(disk: &dyn Disk, name: &str, effect: Effect, dice: &mut Dice) -> usize {
    let bytes = read(disk, name);
    let mut offsets = (0..TRIES).map(|_| dice.between(0, bytes.len() as u64 - 1) as usize);
    let offset = offsets.find(|offset| bytes[*offset] != 0).unwrap_or(0);
    let page = offset / PAGE_BYTES * PAGE_BYTES;
    match effect {
        Effect::FlippedBit => flip_bit(disk, name, offset, dice),
        Effect::ZeroedPage => {
            write(disk, name, page, &vec![0; PAGE_BYTES.min(bytes.len() - page)]).expect(NO_FAULTS)
        }
        Effect::Truncated => disk.open(name).and_then(|file| file.set_len(offset as u64)).expect(NO_FAULTS),
        Effect::Deleted => disk.remove(name).expect(NO_FAULTS),
    }
    write_back(disk);
    offset
}

pub(super) fn flip_bit(disk: &dyn Disk, name: &str, offset: usize, dice: &mut Dice) {
    write(disk, name, offset, &[read(disk, name)[offset] ^ (1 << dice.between(0, 7))]).expect(NO_FAULTS);
}

fn write(disk: &dyn Disk, name: &str, offset: usize, bytes: &[u8]) -> io::Result<()> {
    let file = disk.open(name)?;
    file.write_at(offset as u64, &[IoSlice::new(bytes)])?;
    file.sync()
}

/// Reads the uid from the segment header; see `docs/reference/file-format.md`.
fn segment_uid(disk: &dyn Disk, name: &str) -> Option<u32> {
    Some(u32::from_le_bytes(read(disk, name).strip_prefix(b"KLSG")?.get(4..8)?.try_into().ok()?))
}
