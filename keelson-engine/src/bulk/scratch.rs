//! The temporary files of a job, and the limits on its memory and disk space.
//!
//! A file is unlinked right after its creation, so it disappears with its last block or with the process. It
//! is never synced. The position and the checksum of each block stay in memory.

use std::io::IoSlice;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

use crate::disk::{Disk, File};
use crate::encoding::fields::Reason;
use crate::error::{Error, Result};

/// Suffix of temporary files. Any such file at startup was left by a killed process.
pub(crate) const FILE_END: &str = ".sort";
/// Maximum number of readers of a store that stage values at a time. Each takes memory and descriptors.
const READERS_MAX: usize = 2;

/// The place and the limits of one job's temporary files; see [`Engine::scratch`](crate::Engine::scratch).
#[derive(Debug, Clone)]
pub struct Scratch {
    pub(crate) disk: Arc<dyn Disk>,
    /// The name that each file has until it is unlinked. No other job uses it.
    pub(crate) name: String,
    /// Bytes to buffer in memory before spilling to a file.
    pub(crate) memory_bytes: usize,
    /// Free disk space that a sort leaves for other writers, bytes.
    pub(crate) free_bytes_min: u64,
    /// Free disk space that staged values leave, bytes. Unlike a sort, a job can do without them.
    pub(crate) margin_bytes: u64,
    /// Whether the job is the only writer to the disk.
    pub(crate) is_exclusive: bool,
    /// Number of the store's readers that hold a [`Permit`].
    pub(crate) readers: Arc<AtomicUsize>,
}

/// A reader's permission to stage values, until it is dropped.
#[derive(Debug)]
pub(crate) struct Permit(Arc<AtomicUsize>);

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A temporary file that is being appended to.
#[derive(Debug)]
pub(super) struct ScratchFile {
    file: Arc<dyn File>,
    len: u64,
}

/// Bytes that are in memory, or in a temporary file.
#[derive(Debug, Clone)]
pub(super) enum Block {
    Memory(Bytes),
    File { file: Arc<dyn File>, at: u64, len: usize, crc: u32 },
}

impl Scratch {
    /// Lets the job use most of the free space. For a job that writes a new store to the same disk, and so
    /// replaces each temporary file by about as many bytes of that store.
    #[must_use]
    pub fn exclusive(self) -> Scratch {
        Scratch { is_exclusive: true, ..self }
    }

    /// Permits a reader to stage values; `None` while too many others do.
    pub(crate) fn permit(&self) -> Option<Permit> {
        let (others, permit) =
            (self.readers.fetch_add(1, Ordering::Relaxed), Permit(Arc::clone(&self.readers)));
        (self.is_exclusive || others < READERS_MAX).then_some(permit)
    }

    /// Bytes of values that may be staged.
    pub(super) fn room_bytes(&self) -> Result<u64> {
        let spare = self.free_bytes()?.saturating_sub(self.margin_bytes);
        // The new store grows by a whole temporary file before that one is freed.
        Ok(if self.is_exclusive { spare / 8 * 7 } else { spare / 2 })
    }

    /// Fails with [`Error::Full`] unless `bytes` are free.
    pub(super) fn require_free(&self, bytes: u64) -> Result<()> {
        if self.free_bytes()? < bytes { Err(Error::Full(self.name.clone())) } else { Ok(()) }
    }

    pub(super) fn create(&self) -> Result<ScratchFile> {
        let file = self.disk.create(&self.name).map_err(|source| self.failed(&source))?;
        self.disk.remove(&self.name).map_err(|source| self.failed(&source))?;
        Ok(ScratchFile { file, len: 0 })
    }

    /// Appends each of `parts` to `file` as a block.
    pub(super) fn append(&self, file: &mut ScratchFile, parts: &[&[u8]]) -> Result<Vec<Block>> {
        let slices: Vec<_> = parts.iter().map(|part| IoSlice::new(part)).collect();
        file.file.write_at(file.len, &slices).map_err(|source| self.failed(&source))?;
        let block = |part: &&[u8]| {
            let (at, len) = (file.len, part.len());
            file.len += len as u64;
            Block::File { file: Arc::clone(&file.file), at, len, crc: crc32fast::hash(part) }
        };
        Ok(parts.iter().map(block).collect())
    }

    /// Reads and verifies a block.
    pub(super) fn read(&self, block: &Block) -> Result<Bytes> {
        match block {
            Block::Memory(bytes) => Ok(bytes.clone()),
            Block::File { file, at, len, crc } => {
                let mut bytes = vec![0; *len];
                file.read_at(*at, &mut bytes).map_err(|source| self.failed(&source))?;
                let is_intact = crc32fast::hash(&bytes) == *crc;
                if is_intact { Ok(bytes.into()) } else { Err(self.corrupt("checksum mismatch")) }
            }
        }
    }

    pub(crate) fn corrupt(&self, reason: Reason) -> Error {
        Error::Corrupt { file: self.name.clone(), offset: 0, reason }
    }

    fn free_bytes(&self) -> Result<u64> {
        self.disk.free_bytes().map_err(|source| self.failed(&source))
    }

    fn failed(&self, source: &std::io::Error) -> Error {
        Error::io(&self.name, source)
    }
}
