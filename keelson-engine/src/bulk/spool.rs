//! A first-in, first-out queue of blocks in a temporary file.

use std::collections::VecDeque;

use bytes::Bytes;

use super::scratch::{Block, Scratch, ScratchFile};
use crate::error::{Error, Result};

/// Blocks that wait on disk for a slow consumer. Their space is freed when the spool is dropped.
#[derive(Debug)]
pub struct Spool {
    scratch: Scratch,
    file: ScratchFile,
    blocks: VecDeque<Block>,
}

impl Spool {
    /// Creates an empty spool, if the disk can spare `bytes`.
    ///
    /// # Errors
    /// [`Error::Full`] if it cannot; [`Error::Io`].
    pub fn create(scratch: Scratch, bytes: u64) -> Result<Spool> {
        if scratch.room_bytes()? < bytes {
            return Err(Error::Full(scratch.name));
        }
        Ok(Spool { file: scratch.create()?, scratch, blocks: VecDeque::new() })
    }

    /// Appends a block, with one write.
    ///
    /// # Errors
    /// [`Error::Full`], [`Error::Io`].
    pub fn push(&mut self, block: &[u8]) -> Result<()> {
        self.blocks.extend(self.scratch.append(&mut self.file, &[block])?);
        Ok(())
    }

    /// Removes the oldest block, with one read; `None` if there is none.
    ///
    /// # Errors
    /// [`Error::Corrupt`], [`Error::Io`].
    pub fn pop(&mut self) -> Option<Result<Bytes>> {
        self.blocks.pop_front().map(|block| self.scratch.read(&block))
    }
}
