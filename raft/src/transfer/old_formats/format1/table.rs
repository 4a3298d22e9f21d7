//! Reads the versions of user keys from a table file of format 1. A table also holds an index of keys by
//! lease. That index can be derived from the versions, so it is verified but not returned.

use bytes::Bytes;
use engine::disk::Disk;
use engine::{Result, Revision};

use super::fields::{Extent, Fields, OldFile};

const HEADER_LEN: usize = 20;
const TRAILER_LEN: u64 = 20;
const SPACE_KV: u8 = 1;
/// The restart interval of a block: once in this many entries, the key and revision are written in full.
const INTERVAL_ENTRIES: usize = 16;
const TOMBSTONE: u8 = 1;
const INLINE: u8 = 1 << 1;
const SUB: u8 = 1 << 2;
const LEASE: u8 = 1 << 3;

/// One version of a key.
#[derive(Debug)]
pub(super) struct Version {
    pub(super) key: Bytes,
    pub(super) revision: Revision,
    pub(super) create: i64,
    pub(super) version: i64,
    pub(super) lease: i64,
    /// The version's contribution to the key count, including that of the older versions that merges dropped.
    pub(super) weight: i64,
    pub(super) value: Value,
}

#[derive(Debug)]
pub(super) enum Value {
    Tombstone,
    Inline(Bytes),
    /// The value is at this extent of the log segment with this uid.
    InLog(u32, Extent),
}

/// The location and revision range of a table block that holds user keys.
#[derive(Debug)]
pub(super) struct Block {
    extent: Extent,
    /// The lowest and the highest main revision in the block.
    pub(super) revisions: (i64, i64),
}

/// A table file of format 1.
#[derive(Debug)]
pub(super) struct Table {
    pub(super) file: OldFile,
    pub(super) blocks: Vec<Block>,
}

impl Table {
    /// Opens table `uid`, whose length and trailer checksum come from the manifest. Verifies every part
    /// except the key blocks in [`Table::blocks`].
    pub(super) fn open(disk: &dyn Disk, uid: u64, (len, crc): (u64, u32)) -> Result<Table> {
        let file = OldFile::open(disk, &format!("{uid:08}.tab"))?;
        let header = Fields::sealed(&file.read(0, HEADER_LEN as u64)?, b"KTAB", HEADER_LEN);
        if header.and_then(|mut header| header.u32().zip(header.u64())) != Some((1, uid)) {
            return Err(file.corrupt(0, "invalid format 1 table header"));
        }
        let trailer = Extent { offset: len.saturating_sub(TRAILER_LEN), len: TRAILER_LEN, crc };
        let malformed = |extent: Extent| file.corrupt(extent.offset, "failed to decode");
        let mut it = Fields(file.verified(trailer, "trailer checksum mismatch")?);
        let footer = (|| Some(Extent { offset: it.u64()?, len: it.u32()?.into(), crc: it.u32()? }))();
        let footer = footer.ok_or_else(|| malformed(trailer))?;
        let mut it = Fields(file.verified(footer, "footer checksum mismatch")?);
        let parts = it.varint().and_then(|_uid| it.extent().zip(it.extent()));
        let (filter, index) = parts.ok_or_else(|| malformed(footer))?;
        file.verified(filter, "filter checksum mismatch")?;
        let listed = block_index(Fields(file.verified(index, "block index checksum mismatch")?));
        let mut blocks = Vec::new();
        for (space, block) in listed.ok_or_else(|| malformed(index))? {
            if space == SPACE_KV {
                blocks.push(block);
            } else {
                file.verified(block.extent, "block checksum mismatch")?;
            }
        }
        Ok(Table { file, blocks })
    }

    /// Reads a block. The versions share no memory with it.
    pub(super) fn versions(&self, block: &Block) -> Result<Vec<Version>> {
        let bytes = self.file.verified(block.extent, "block checksum mismatch")?;
        entries(&bytes).ok_or_else(|| self.file.corrupt(block.extent.offset, "failed to decode block"))
    }
}

fn block_index(mut it: Fields) -> Option<Vec<(u8, Block)>> {
    let mut blocks = Vec::new();
    for _ in 0..it.u32()? {
        let space = it.u8()?;
        let _first = (it.string()?, it.zigzag()?, it.varint()?);
        let extent = it.extent()?;
        let _totals = (it.zigzag()?, it.varint()?, it.varint()?);
        blocks.push((space, Block { extent, revisions: (it.zigzag()?, it.zigzag()?) }));
        let _newest_weight = it.zigzag()?;
    }
    it.0.is_empty().then_some(blocks)
}

fn entries(block: &Bytes) -> Option<Vec<Version>> {
    let (rest, intervals) = block.split_last_chunk()?;
    let len = rest.len().checked_sub((u32::from_le_bytes(*intervals) as usize).checked_mul(4)?)?;
    let mut it = Fields(block.slice(..len));
    let mut versions: Vec<Version> = Vec::new();
    while !it.0.is_empty() {
        let previous = versions.last().filter(|_| !versions.len().is_multiple_of(INTERVAL_ENTRIES));
        let (last_key, last_main) = previous.map_or((&[][..], 0), |it| (&it.key[..], it.revision.main));
        let shared = last_key.get(..usize::try_from(it.varint()?).ok()?)?;
        let key = [shared, &it.string()?[..]].concat().into();
        let flags = it.u8()?;
        let main = last_main.wrapping_add(it.zigzag()?);
        let sub = if flags & SUB == 0 { 0 } else { it.varint()?.try_into().ok()? };
        let (create, version) = (main.wrapping_sub(it.zigzag()?), it.varint()?.cast_signed());
        let lease = if flags & LEASE == 0 { 0 } else { it.zigzag()? };
        let weight = match flags >> 4 {
            0 => 0,
            1 => 1,
            2 => -1,
            3 => it.zigzag()?,
            _ => return None,
        };
        let value = match flags & (TOMBSTONE | INLINE) {
            0 => Value::InLog(it.varint()?.try_into().ok()?, it.extent()?),
            TOMBSTONE => Value::Tombstone,
            INLINE => Value::Inline(Bytes::copy_from_slice(&it.string()?)),
            _ => return None,
        };
        versions.push(Version {
            key,
            revision: Revision { main, sub },
            create,
            version,
            lease,
            weight,
            value,
        });
    }
    Some(versions)
}
