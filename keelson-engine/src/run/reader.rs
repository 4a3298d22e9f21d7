//! Reads a value run: single values by offset, or all blocks for verification.

use std::io::IoSlice;
use std::sync::Arc;

use bytes::Bytes;

use super::format::{Block, FORMAT, MAGIC, RunRecord, decode_footer, file_name};
use crate::cached;
use crate::disk::{Disk, File};
use crate::encoding::envelope::{HEADER_LEN, Section, TRAILER_LEN, decode_header, decode_trailer};
use crate::error::{Error, Result};
use crate::types::Pointer;

/// An open run.
#[derive(Debug)]
pub(crate) struct Run {
    record: RunRecord,
    name: String,
    file: Arc<dyn File>,
    /// The location of the run's footer, which starts where the values end.
    footer: Section,
}

impl Run {
    /// Opens the run that `record` describes; two short reads.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if its length, header or trailer is wrong, [`Error::Refused`] if it has another
    /// format, [`Error::Io`] if it cannot be read.
    pub(crate) fn open(disk: &dyn Disk, record: RunRecord) -> Result<Self> {
        let name = file_name(record.uid);
        let file = match disk.open_sealed(&name) {
            Err(source) if source.kind() == std::io::ErrorKind::NotFound => {
                let reason = "file is referenced by the manifest but missing";
                return Err(Error::Corrupt { file: name, offset: 0, reason });
            }
            opened => opened.map_err(|source| Error::io(&name, &source))?,
        };
        Run::of(file, record)
    }

    /// Validates the length, header and trailer of a run whose file is already open.
    ///
    /// # Errors
    /// As [`Run::open`].
    pub(crate) fn of(file: Arc<dyn File>, record: RunRecord) -> Result<Self> {
        let name = file_name(record.uid);
        let corrupt = |offset, reason| Error::Corrupt { file: name.clone(), offset, reason };
        let read = |offset, len| {
            let mut bytes = vec![0; len];
            file.read_at(offset, &mut bytes).map(|()| bytes).map_err(|source| Error::io(&name, &source))
        };
        let len = file.len().map_err(|source| Error::io(&name, &source))?;
        if len != record.len || len < (HEADER_LEN + TRAILER_LEN) as u64 {
            return Err(corrupt(len.min(record.len), "file size does not match the manifest"));
        }
        let header = decode_header(MAGIC, &read(0, HEADER_LEN)?).map_err(|reason| corrupt(0, reason))?;
        if header.format != FORMAT {
            let text =
                format!("{name} has run format {}, but this binary supports format {FORMAT}", header.format);
            return Err(Error::refused(text));
        }
        if header.uid != u64::from(record.uid) {
            return Err(corrupt(0, "file belongs to another run"));
        }
        let trailer_at = len - TRAILER_LEN as u64;
        let trailer = read(trailer_at, TRAILER_LEN)?;
        if crc32fast::hash(&trailer) != record.crc {
            return Err(corrupt(trailer_at, "trailer checksum mismatch"));
        }
        let footer = decode_trailer(&trailer).map_err(|reason| corrupt(trailer_at, reason))?;
        if footer.offset.checked_add(u64::from(footer.len)) != Some(trailer_at) {
            return Err(corrupt(trailer_at, "footer does not precede the trailer"));
        }
        Ok(Run { record, name, file, footer })
    }

    pub(crate) fn record(&self) -> RunRecord {
        self.record
    }

    /// Total bytes of the run's values, excluding its header, footer and trailer.
    pub(crate) fn value_bytes(&self) -> u64 {
        self.footer.offset.saturating_sub(HEADER_LEN as u64)
    }

    pub(crate) fn file(&self) -> &Arc<dyn File> {
        &self.file
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Returns `bytes` if they match the checksum in `pointer`.
    ///
    /// # Errors
    /// [`Error::Corrupt`].
    pub(crate) fn checked(&self, bytes: Bytes, pointer: &Pointer) -> Result<Bytes> {
        if crc32fast::hash(&bytes) == pointer.crc {
            return Ok(bytes);
        }
        Err(Error::Corrupt { file: self.name.clone(), offset: pointer.offset.into(), reason: "value" })
    }

    /// Overwrites a value in place; `false` if it does not match the pointer. Durable on return.
    ///
    /// # Errors
    /// [`Error::Io`] and [`Error::Full`].
    pub(crate) fn mend(&self, pointer: &Pointer, value: &[u8]) -> Result<bool> {
        if !pointer.leads_to(value) {
            return Ok(false);
        }
        let written = self.file.write_at(pointer.offset.into(), &[IoSlice::new(value)]);
        let durable = written.and_then(|()| self.file.sync());
        durable.map(|()| true).map_err(|source| Error::io(&self.name, &source))
    }

    /// Reads `len` bytes at `offset` without verifying them: each value's checksum is in its pointer.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the range is outside the run's values; [`Error::Io`].
    pub(crate) fn read(&self, offset: u64, len: usize) -> Result<Bytes> {
        if offset < HEADER_LEN as u64 || offset + len as u64 > self.footer.offset {
            let reason = "value offset is outside the run";
            return Err(Error::Corrupt { file: self.name.clone(), offset, reason });
        }
        let bytes = cached::read_part(&self.file, offset, len);
        bytes.map(Bytes::from).map_err(|source| Error::io(&self.name, &source))
    }
}

/// A sequential scan of a run that verifies each block.
#[derive(Debug)]
pub(crate) struct RunScan {
    run: Run,
    blocks: std::vec::IntoIter<Block>,
    position: u64,
}

impl RunScan {
    /// Reads the footer.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the footer is corrupt; [`Error::Io`].
    pub(crate) fn new(run: Run) -> Result<Self> {
        let Section { offset, len, crc } = run.footer;
        let corrupt = |reason| Error::Corrupt { file: run.name.clone(), offset, reason };
        let mut footer = vec![0; len as usize];
        run.file.read_at(offset, &mut footer).map_err(|source| Error::io(&run.name, &source))?;
        if crc32fast::hash(&footer) != crc {
            return Err(corrupt("footer checksum mismatch"));
        }
        let blocks = decode_footer(&footer).map_err(corrupt)?;
        let values: u64 = blocks.iter().map(|block| u64::from(block.len)).sum();
        if HEADER_LEN as u64 + values != offset {
            return Err(corrupt("block sizes do not match the run size"));
        }
        Ok(RunScan { run, blocks: blocks.into_iter(), position: HEADER_LEN as u64 })
    }

    /// Offset of the next block.
    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// Passes each block to `visit`, with its offset, without verifying it.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub(crate) fn blocks(mut self, mut visit: impl FnMut(u64, &[u8])) -> Result<()> {
        for block in self.blocks {
            visit(self.position, &self.run.read(self.position, block.len as usize)?);
            self.position += u64::from(block.len);
        }
        Ok(())
    }

    /// Verifies about `budget` bytes of blocks, and adds errors to `found`. Returns `true` at the end.
    pub(crate) fn step(&mut self, budget: u64, found: &mut Vec<Error>) -> bool {
        let end = self.position.saturating_add(budget);
        while self.position < end {
            let Some(block) = self.blocks.next() else { return true };
            let at = self.position;
            self.position += u64::from(block.len);
            match self.run.read(at, block.len as usize) {
                Ok(bytes) if crc32fast::hash(&bytes) == block.crc => {}
                Ok(_) => found.push(Error::Corrupt {
                    file: self.run.name.clone(),
                    offset: at,
                    reason: "value block checksum mismatch",
                }),
                Err(error) => found.push(error),
            }
        }
        self.blocks.len() == 0
    }
}
