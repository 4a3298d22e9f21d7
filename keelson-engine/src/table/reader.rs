//! A table as readers see it: opened by its footer, read by block.
//!
//! Open reads trailer, footer, index and filter and keeps the last two in memory. A block is read when it is
//! needed, checked against the index's checksum, and kept in the cache that all tables share.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use quick_cache::Weighter;

use super::Version;
use super::block::{Block, Cursor};
use super::filter::{Filter, hash};
use super::footer::{FORMAT, FORMAT_EXTENDED, Footer, MAGIC};
use super::index::BlockIndex;
use super::verify::Verification;
use super::writer::{BLOCK_BYTES, TableRecord, file_name};
use crate::cached;
use crate::disk::{Disk, File};
use crate::encoding::envelope::{HEADER_LEN, Section, TRAILER_LEN, decode_header, decode_trailer};
use crate::error::{Error, Result};
use crate::types::{Revision, Space};

/// Misses of short blocks per insertion into a full cache. Prime, so that a periodic pattern of reads rarely excludes a block.
const MISSES_PER_INSERT: u32 = 7;

/// Parts of all tables, by table and offset, weighed by their bytes.
pub(crate) type BlockCache = quick_cache::sync::Cache<(u64, u64), Cached, ByBytes>;

/// A part of a table whose checksum was verified.
#[derive(Debug, Clone)]
pub(crate) enum Cached {
    Block(Block),
    /// Of the timeline.
    Slice(Bytes),
}

/// Weighs a part by its bytes.
#[derive(Debug, Clone)]
pub(crate) struct ByBytes;

impl Weighter<(u64, u64), Cached> for ByBytes {
    fn weight(&self, _: &(u64, u64), part: &Cached) -> u64 {
        match part {
            Cached::Block(block) => block.len() as u64,
            Cached::Slice(bytes) => bytes.len() as u64,
        }
    }
}

/// A cache for `bytes` of blocks.
pub(crate) fn new_cache(bytes: u64) -> Arc<BlockCache> {
    let blocks = usize::try_from(bytes >> 14).unwrap_or(usize::MAX).max(16);
    Arc::new(BlockCache::with_weighter(blocks, bytes, ByBytes))
}

/// An open table.
pub(crate) struct Table {
    record: TableRecord,
    name: String,
    file: Arc<dyn File>,
    cache: Arc<BlockCache>,
    footer: Footer,
    index: BlockIndex,
    filter: Filter,
    /// Short blocks that missed the cache.
    misses: AtomicU32,
}

impl std::fmt::Debug for Table {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Table")
            .field("record", &self.record)
            .field("footer", &self.footer)
            .finish_non_exhaustive()
    }
}

impl Table {
    /// Opens the table that the manifest knows as `record`.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if its length, header, trailer, footer, index or filter is not what was written,
    /// [`Error::Refused`] if it has another format, [`Error::Io`] if it cannot be read.
    pub(crate) fn open(disk: &dyn Disk, record: TableRecord, cache: Arc<BlockCache>) -> Result<Self> {
        let name = file_name(record.uid);
        let corrupt = |offset, reason| Error::Corrupt { file: name.clone(), offset, reason };
        let file = match disk.open_sealed(&name) {
            Err(source) if source.kind() == std::io::ErrorKind::NotFound => {
                return Err(corrupt(0, "file is referenced by the manifest but missing"));
            }
            opened => opened.map_err(|source| Error::io(&name, &source))?,
        };
        Table::of(file, record, cache)
    }

    /// Opens a table that the manifest does not list, relying on the table's own checksums.
    ///
    /// # Errors
    /// As [`Table::open`].
    pub(crate) fn open_unlisted(disk: &dyn Disk, uid: u64) -> Result<Self> {
        let name = file_name(uid);
        let file = disk.open_sealed(&name).map_err(|source| Error::io(&name, &source))?;
        let len = file.len().map_err(|source| Error::io(&name, &source))?;
        let Some(trailer_at) = len.checked_sub(TRAILER_LEN as u64) else {
            return Err(Error::Corrupt { file: name, offset: len, reason: "file is truncated" });
        };
        let crc = crc32fast::hash(&read(&file, &name, trailer_at, TRAILER_LEN)?);
        Table::of(file, TableRecord { uid, len, crc, level: 0 }, new_cache(0))
    }

    /// As [`Table::open`], from the file that it is in.
    ///
    /// # Errors
    /// As there.
    pub(crate) fn of(file: Arc<dyn File>, record: TableRecord, cache: Arc<BlockCache>) -> Result<Self> {
        let name = file_name(record.uid);
        let corrupt = |offset, reason| Error::Corrupt { file: name.clone(), offset, reason };
        let len = file.len().map_err(|source| Error::io(&name, &source))?;
        if len != record.len || len < (HEADER_LEN + TRAILER_LEN) as u64 {
            return Err(corrupt(len.min(record.len), "file size does not match the manifest"));
        }
        let header = read(&file, &name, 0, HEADER_LEN)?;
        let header = decode_header(MAGIC, &header).map_err(|reason| corrupt(0, reason))?;
        if !matches!(header.format, FORMAT | FORMAT_EXTENDED) {
            return Err(Error::refused(format!(
                "{name} has table format {}, but this binary supports formats {FORMAT} and {FORMAT_EXTENDED}",
                header.format
            )));
        }
        let trailer_at = len - TRAILER_LEN as u64;
        let trailer = read(&file, &name, trailer_at, TRAILER_LEN)?;
        if crc32fast::hash(&trailer) != record.crc {
            return Err(corrupt(trailer_at, "trailer checksum mismatch"));
        }
        let section = decode_trailer(&trailer).map_err(|reason| corrupt(trailer_at, reason))?;
        let footer = read_section(&file, &name, section, trailer_at)?;
        let footer = Footer::decode(&footer).map_err(|reason| corrupt(section.offset, reason))?;
        if footer.uid != record.uid || header.uid != record.uid {
            return Err(corrupt(section.offset, "file belongs to another table"));
        }
        let filter = read_section(&file, &name, footer.filter, trailer_at)?;
        let filter = Filter::decode(filter).map_err(|reason| corrupt(footer.filter.offset, reason))?;
        let index = read_section(&file, &name, footer.index, trailer_at)?;
        let index = BlockIndex::decode(&index, HEADER_LEN as u64, footer.filter.offset)
            .map_err(|reason| corrupt(footer.index.offset, reason))?;
        if index.totals_before(index.blocks.len()) != footer.sums {
            return Err(corrupt(footer.index.offset, "index totals do not match the footer"));
        }
        Ok(Table { record, name, file, cache, footer, index, filter, misses: AtomicU32::new(0) })
    }

    pub(crate) fn record(&self) -> TableRecord {
        self.record
    }

    pub(crate) fn footer(&self) -> &Footer {
        &self.footer
    }

    pub(super) fn filter(&self) -> &Filter {
        &self.filter
    }

    pub(crate) fn index(&self) -> &BlockIndex {
        &self.index
    }

    /// The block at `at`, from the cache or the file.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if it fails its checksum, [`Error::Io`] if it cannot be read.
    pub(crate) fn block(&self, at: usize) -> Result<Block> {
        self.block_filling(at, true)
    }

    /// As [`Table::block`], but a block that misses the cache is added to it only if `fills_cache`.
    pub(super) fn block_filling(&self, at: usize, fills_cache: bool) -> Result<Block> {
        let place = (self.record.uid, self.index.blocks[at].offset);
        if let Some(Cached::Block(block)) = self.cache.get(&place) {
            return Ok(block);
        }
        let block = self.read_block(at)?;
        if fills_cache && self.admits(&block) {
            self.cache.insert(place, Cached::Block(block.clone()));
        }
        Ok(block)
    }

    /// Whether to cache a block after a miss. Evicting another block costs about as much as reading a short one again, so a full cache
    /// takes only a sample of those. A popular block is still cached soon.
    fn admits(&self, block: &Block) -> bool {
        block.len() > BLOCK_BYTES / 2
            || self.misses.fetch_add(1, Ordering::Relaxed).is_multiple_of(MISSES_PER_INSERT)
            || self.cache.weight() < self.cache.capacity() / 16 * 15
    }

    /// As [`Table::block`], always from the file, for those who read all of it once.
    pub(crate) fn read_block(&self, at: usize) -> Result<Block> {
        let entry = &self.index.blocks[at];
        let section = Section { offset: entry.offset, len: entry.len, crc: entry.crc };
        let bytes = read_section(&self.file, &self.name, section, self.record.len)?;
        Block::new(bytes).map_err(|reason| self.corrupt(at, reason))
    }

    /// Removes the table's parts from the cache, where they would displace those of live tables.
    pub(crate) fn evict(&self) {
        let slices = self.footer.timeline.iter().map(|slice| slice.section.offset);
        for offset in self.index.blocks.iter().map(|block| block.offset).chain(slices) {
            self.cache.remove(&(self.record.uid, offset));
        }
    }

    /// The error of a block that does not decode.
    pub(crate) fn corrupt(&self, block: usize, reason: &'static str) -> Error {
        Error::Corrupt { file: self.name.clone(), offset: self.index.blocks[block].offset, reason }
    }

    /// As [`Table::block`], of the timeline's slice at `at`.
    pub(super) fn slice(&self, at: usize) -> Result<Bytes> {
        let place = (self.record.uid, self.footer.timeline[at].section.offset);
        if let Some(Cached::Slice(bytes)) = self.cache.get(&place) {
            return Ok(bytes);
        }
        let bytes = self.read_slice(at)?;
        self.cache.insert(place, Cached::Slice(bytes.clone()));
        Ok(bytes)
    }

    /// As [`Table::slice`], always from the file.
    pub(super) fn read_slice(&self, at: usize) -> Result<Bytes> {
        read_section(&self.file, &self.name, self.footer.timeline[at].section, self.record.len)
    }

    /// The error of a slice that does not decode.
    pub(super) fn corrupt_slice(&self, at: usize, reason: &'static str) -> Error {
        Error::Corrupt { file: self.name.clone(), offset: self.footer.timeline[at].section.offset, reason }
    }

    /// The newest version of `key` at or below `main`. No read if the filter knows that there is none.
    ///
    /// # Errors
    /// As [`Table::block`].
    pub(crate) fn get(&self, space: Space, key: &[u8], main: i64) -> Result<Option<Version>> {
        if self.footer.revisions.min > main || !self.filter.may_contain(hash(space, key)) {
            return Ok(None);
        }
        self.find(space, key, main)
    }

    /// As [`Table::get`], without the filter: for a key that is known to be here.
    pub(crate) fn find(&self, space: Space, key: &[u8], main: i64) -> Result<Option<Version>> {
        self.find_with(space, key, main, |at| self.block(at))
    }

    /// As [`Table::find`], where `block` reads the block at a position.
    pub(super) fn find_with(
        &self,
        space: Space,
        key: &[u8],
        main: i64,
        mut block: impl FnMut(usize) -> Result<Block>,
    ) -> Result<Option<Version>> {
        let newest = Revision { main, sub: u32::MAX };
        let of = self.index.of(space);
        if of.is_empty() {
            return Ok(None);
        }
        let mut at = self.index.seek(space, key, newest);
        loop {
            let corrupt = |reason| self.corrupt(at, reason);
            let mut cursor = Cursor::new(block(at)?);
            cursor.seek(key, newest).map_err(corrupt)?;
            while let Some(version) = cursor.next().map_err(corrupt)? {
                if cursor.key() != key {
                    return Ok(None);
                }
                if version.main <= main {
                    return Ok(Some(version));
                }
            }
            at += 1;
            if at == of.end || self.index.blocks[at].first_key != key {
                return Ok(None);
            }
        }
    }

    /// About how many versions here are at or below `compacted`, without tombstones that a merge would keep,
    /// and what their weights sum to; exact if the table was written at that revision. No read.
    pub(crate) fn base(&self, compacted: i64) -> (u64, i64) {
        if compacted == self.footer.compacted {
            (self.footer.base_versions, self.footer.base_weight)
        } else {
            self.index.about_upto(compacted)
        }
    }

    /// About how many versions here the compaction rule would give up if the table were written anew alone, without a
    /// look at others; no read.
    pub(crate) fn superfluous(&self, compacted: i64) -> u64 {
        if compacted <= self.footer.compacted {
            return 0;
        }
        self.index.about_upto(compacted).0.saturating_sub(self.footer.keys)
    }

    /// Reads every block and checks that they hold what index and footer say.
    ///
    /// # Errors
    /// [`Error::Corrupt`] at the first block that does not, [`Error::Io`] if one cannot be read.
    pub(crate) fn verify(self: &Arc<Self>) -> Result<()> {
        let mut verification = Verification::new(Arc::clone(self));
        let mut found = Vec::new();
        while !verification.step(u64::MAX, &mut found)? {}
        found.into_iter().next().map_or(Ok(()), Err)
    }
}

/// A version that does not hold its block's memory.
#[inline]
pub(crate) fn detached(version: &Version) -> Version {
    let mut version = version.clone();
    if let Some(crate::types::Value::Inline(bytes)) = &mut version.value {
        *bytes = Bytes::copy_from_slice(bytes);
    }
    version
}

fn read(file: &Arc<dyn File>, name: &str, offset: u64, len: usize) -> Result<Vec<u8>> {
    cached::read_part(file, offset, len).map_err(|source| Error::io(name, &source))
}

fn read_section(file: &Arc<dyn File>, name: &str, section: Section, end: u64) -> Result<Bytes> {
    let corrupt = |reason| Error::Corrupt { file: name.to_owned(), offset: section.offset, reason };
    let within = section.offset.checked_add(u64::from(section.len)).is_some_and(|to| to <= end);
    if !within {
        return Err(corrupt("section extends beyond the table"));
    }
    let bytes = read(file, name, section.offset, section.len as usize)?;
    if crc32fast::hash(&bytes) != section.crc {
        return Err(corrupt("checksum mismatch"));
    }
    Ok(bytes.into())
}
