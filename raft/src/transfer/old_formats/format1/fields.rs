//! Reads the files of format 1, and decodes their little-endian integers, varints and strings. No length that
//! a file states is trusted beyond the file's size.

use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use engine::disk::{Disk, File};
use engine::{Error, Result};

/// A cursor over bytes to decode. Every method returns `None` if the input ends too early.
pub(super) struct Fields(pub(super) Bytes);

impl Fields {
    /// Verifies that the first `len` bytes start with `magic` and end with their CRC-32, and returns the
    /// fields in between.
    pub(super) fn sealed(bytes: &Bytes, magic: &[u8; 4], len: usize) -> Option<Fields> {
        let (covered, crc) = bytes.get(..len)?.split_last_chunk()?;
        let is_intact = covered.starts_with(magic) && crc32fast::hash(covered) == u32::from_le_bytes(*crc);
        is_intact.then(|| Fields(bytes.slice(4..len - 4)))
    }

    pub(super) fn u8(&mut self) -> Option<u8> {
        self.0.try_get_u8().ok()
    }

    pub(super) fn u32(&mut self) -> Option<u32> {
        self.0.try_get_u32_le().ok()
    }

    pub(super) fn u64(&mut self) -> Option<u64> {
        self.0.try_get_u64_le().ok()
    }

    pub(super) fn i64(&mut self) -> Option<i64> {
        self.0.try_get_i64_le().ok()
    }

    /// Reads a LEB128 integer.
    pub(super) fn varint(&mut self) -> Option<u64> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.u8()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    pub(super) fn zigzag(&mut self) -> Option<i64> {
        self.varint().map(|value| (value >> 1).cast_signed() ^ -(value & 1).cast_signed())
    }

    pub(super) fn take(&mut self, len: u64) -> Option<Bytes> {
        let len = usize::try_from(len).ok().filter(|len| *len <= self.0.len())?;
        Some(self.0.split_to(len))
    }

    /// Reads a byte string with a varint length prefix.
    pub(super) fn string(&mut self) -> Option<Bytes> {
        let len = self.varint()?;
        self.take(len)
    }

    /// Reads an extent: a varint offset, a varint length and a CRC-32.
    pub(super) fn extent(&mut self) -> Option<Extent> {
        Some(Extent { offset: self.varint()?, len: self.varint()?, crc: self.u32()? })
    }
}

/// Part of a file, with its checksum.
#[derive(Debug, Clone, Copy)]
pub(super) struct Extent {
    pub(super) offset: u64,
    pub(super) len: u64,
    pub(super) crc: u32,
}

/// A file of the old store.
#[derive(Debug, Clone)]
pub(super) struct OldFile {
    pub(super) name: String,
    pub(super) len: u64,
    file: Arc<dyn File>,
}

impl OldFile {
    /// Opens a file that must exist.
    pub(super) fn open(disk: &dyn Disk, name: &str) -> Result<OldFile> {
        let failed = |error: std::io::Error| match error.kind() {
            std::io::ErrorKind::NotFound => corrupt(name, 0, "file is missing"),
            _ => Error::io(name, &error),
        };
        let file = disk.open(name).map_err(failed)?;
        Ok(OldFile { name: name.to_owned(), len: file.len().map_err(failed)?, file })
    }

    /// Reads `len` bytes, or fewer at the end of the file.
    pub(super) fn read(&self, offset: u64, len: u64) -> Result<Bytes> {
        let mut bytes = vec![0; len.min(self.len.saturating_sub(offset)) as usize];
        if !bytes.is_empty() {
            self.file.read_at(offset, &mut bytes).map_err(|error| Error::io(&self.name, &error))?;
        }
        Ok(bytes.into())
    }

    /// Reads an extent and verifies its checksum; `reason` is the error's text.
    pub(super) fn verified(&self, extent: Extent, reason: &'static str) -> Result<Bytes> {
        let bytes = self.read(extent.offset, extent.len)?;
        let is_intact = bytes.len() as u64 == extent.len && crc32fast::hash(&bytes) == extent.crc;
        if is_intact { Ok(bytes) } else { Err(self.corrupt(extent.offset, reason)) }
    }

    pub(super) fn corrupt(&self, offset: u64, reason: &'static str) -> Error {
        corrupt(&self.name, offset, reason)
    }
}

pub(super) fn corrupt(file: &str, offset: u64, reason: &'static str) -> Error {
    Error::Corrupt { file: file.to_owned(), offset, reason }
}
