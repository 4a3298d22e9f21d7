//! Writes values to a new run file, and syncs it once it is complete.

use std::io::IoSlice;
use std::sync::Arc;

use crc32fast::Hasher;

use super::format::{BLOCK_BYTES, Block, FORMAT, MAGIC, RunRecord, encode_footer, file_name};
use crate::disk::{Disk, File};
use crate::encoding::envelope::{HEADER_LEN, Section, encode_header, encode_trailer};
use crate::error::{Error, Result};

/// Size of the write buffer, bytes.
const WRITE_BYTES: usize = 1 << 20;

/// A run being written.
#[derive(Debug)]
pub(crate) struct RunWriter {
    uid: u32,
    name: String,
    file: Arc<dyn File>,
    /// Number of bytes written to the file so far.
    written: u64,
    /// Buffered bytes, to be written at file offset `written`.
    buffer: Vec<u8>,
    block: Hasher,
    block_len: u64,
    blocks: Vec<Block>,
}

impl RunWriter {
    /// Starts run `uid`.
    ///
    /// # Errors
    /// [`Error::Full`] and [`Error::Io`] from the disk.
    pub(crate) fn create(disk: &dyn Disk, uid: u32) -> Result<Self> {
        let name = file_name(uid);
        let file = disk.create(&name).map_err(|source| Error::io(&name, &source))?;
        let buffer = encode_header(MAGIC, FORMAT, u64::from(uid));
        let (block, blocks) = (Hasher::new(), Vec::new());
        Ok(RunWriter { uid, name, file, written: 0, buffer, block, block_len: 0, blocks })
    }

    pub(crate) fn uid(&self) -> u32 {
        self.uid
    }

    /// The run's current size, bytes.
    pub(crate) fn len(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    /// Whether a value of `len` bytes fits in a run of at most `bytes_max`. The first value always does.
    pub(crate) fn has_room(&self, len: usize, bytes_max: u64) -> bool {
        self.len() <= HEADER_LEN as u64 || self.len() + len as u64 <= bytes_max
    }

    /// Appends a value; returns its offset.
    ///
    /// # Errors
    /// [`Error::Full`] and [`Error::Io`] from the disk. After an error, only [`RunWriter::abort`] may be
    /// called.
    pub(crate) fn add(&mut self, value: &[u8]) -> Result<u32> {
        let offset = u32::try_from(self.len()).expect("a run is below 4 GiB");
        self.buffer.extend_from_slice(value);
        self.block.update(value);
        self.block_len += value.len() as u64;
        if self.block_len >= BLOCK_BYTES {
            self.end_block();
        }
        if self.buffer.len() >= WRITE_BYTES {
            self.write()?;
        }
        Ok(offset)
    }

    /// Writes the buffered values, the footer and the trailer, and syncs the file. Its name is durable only
    /// after a directory sync.
    ///
    /// # Errors
    /// [`Error::Full`] and [`Error::Io`] from the disk. After an error, only [`RunWriter::abort`] may be
    /// called.
    pub(crate) fn finish(&mut self) -> Result<RunRecord> {
        if self.block_len > 0 {
            self.end_block();
        }
        let footer = encode_footer(&self.blocks);
        let section = Section {
            offset: self.len(),
            len: u32::try_from(footer.len()).expect("a run is below 4 GiB"),
            crc: crc32fast::hash(&footer),
        };
        let trailer = encode_trailer(section);
        self.buffer.extend_from_slice(&footer);
        self.buffer.extend_from_slice(&trailer);
        self.write()?;
        self.file.sync().map_err(|source| Error::io(&self.name, &source))?;
        Ok(RunRecord { uid: self.uid, len: self.written, crc: crc32fast::hash(&trailer) })
    }

    /// Removes the file. Errors are ignored, because startup removes leftovers.
    pub(crate) fn abort(self, disk: &dyn Disk) {
        let _ = disk.remove(&self.name);
    }

    fn end_block(&mut self) {
        let len = u32::try_from(self.block_len).expect("a value is below 4 GiB");
        let crc = std::mem::replace(&mut self.block, Hasher::new()).finalize();
        self.blocks.push(Block { len, crc });
        self.block_len = 0;
    }

    fn write(&mut self) -> Result<()> {
        let written = self.file.write_at(self.written, &[IoSlice::new(&self.buffer)]);
        written.map_err(|source| Error::io(&self.name, &source))?;
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}
