//! Going through a space of one table, interval by interval, in both directions.

use std::ops::Range;
use std::sync::Arc;

use super::Version;
use super::block::{Block, Interval};
use super::reader::Table;
use crate::error::Result;
use crate::types::{Revision, Space};

/// A position in a table: one interval, decoded. Before the first move it holds none.
#[derive(Debug)]
pub(crate) struct Walker {
    table: Arc<Table>,
    space: Space,
    /// The blocks of the space.
    blocks: Range<usize>,
    block_at: usize,
    block: Option<Block>,
    interval_at: usize,
    interval: Interval,
    cached: bool,
}

impl Walker {
    /// A walker that uses the block cache.
    pub(crate) fn new(table: Arc<Table>, space: Space) -> Self {
        let blocks = table.index().of(space);
        let block_at = blocks.start;
        Walker {
            table,
            space,
            blocks,
            block_at,
            block: None,
            interval_at: 0,
            interval: Interval::default(),
            cached: true,
        }
    }

    /// A walker that leaves the block cache to others, for those who read everything once.
    pub(crate) fn uncached(table: Arc<Table>, space: Space) -> Self {
        Walker { cached: false, ..Walker::new(table, space) }
    }

    /// A walker like this one for another table.
    pub(crate) fn on(&self, table: Arc<Table>) -> Self {
        Walker { cached: self.cached, ..Walker::new(table, self.space) }
    }

    pub(crate) fn table(&self) -> &Arc<Table> {
        &self.table
    }

    pub(crate) fn blocks(&self) -> Range<usize> {
        self.blocks.clone()
    }

    /// Position of the block that the interval is in.
    pub(crate) fn block_at(&self) -> usize {
        self.block_at
    }

    pub(crate) fn interval(&self) -> &Interval {
        &self.interval
    }

    /// Goes to the last interval; `false` if the space is empty.
    pub(crate) fn last(&mut self) -> Result<bool> {
        let Some(at) = self.blocks.end.checked_sub(1).filter(|at| *at >= self.blocks.start) else {
            return Ok(false);
        };
        self.go_to_end_of_block(at)
    }

    /// Goes to the last interval that begins at or before `(key, revision)`, or to the first; `false` if the
    /// space is empty.
    pub(crate) fn seek(&mut self, key: &[u8], revision: Revision) -> Result<bool> {
        if self.blocks.is_empty() {
            return Ok(false);
        }
        let at = self.table.index().seek(self.space, key, revision);
        let block = self.load(at)?;
        let interval_at = block.seek((key, revision)).map_err(|reason| self.table.corrupt(at, reason))?;
        self.decode(interval_at)?;
        Ok(true)
    }

    /// Goes to the next interval; `false` after the last.
    pub(crate) fn next(&mut self) -> Result<bool> {
        if self.is_last_of_block() {
            return self.go_to_block(self.block_at + 1);
        }
        self.decode(self.interval_at + 1)?;
        Ok(true)
    }

    /// As [`Walker::next`], but skips the blocks that have no revision in the inclusive `window`.
    pub(crate) fn next_in(&mut self, window: (i64, i64)) -> Result<bool> {
        if !self.is_last_of_block() {
            return self.next();
        }
        let blocks = &self.table.index().blocks;
        let next = (self.block_at + 1..self.blocks.end).find(|at| blocks[*at].revisions.meet(window));
        self.go_to_block(next.unwrap_or(self.blocks.end))
    }

    /// Whether the next interval is in another block.
    pub(crate) fn is_last_of_block(&self) -> bool {
        self.block.as_ref().is_none_or(|block| self.interval_at + 1 >= block.n_intervals())
    }

    /// Goes to the interval before within the block; `false` at the block's first.
    pub(crate) fn previous_in_block(&mut self) -> Result<bool> {
        if self.interval_at == 0 {
            return Ok(false);
        }
        self.decode(self.interval_at - 1)?;
        Ok(true)
    }

    /// Goes to the first interval of the block at `at`; `false` if there is none in the space.
    pub(crate) fn go_to_block(&mut self, at: usize) -> Result<bool> {
        if !self.blocks.contains(&at) {
            return Ok(false);
        }
        self.load(at)?;
        self.decode(0)?;
        Ok(true)
    }

    /// Goes to the last interval of the block at `at`; `false` if there is none in the space.
    pub(crate) fn go_to_end_of_block(&mut self, at: usize) -> Result<bool> {
        if !self.blocks.contains(&at) {
            return Ok(false);
        }
        let last = self.load(at)?.n_intervals() - 1;
        self.decode(last)?;
        Ok(true)
    }

    /// The newest version of `key` at or below `main`. The walker does not move, and its current block is not read again.
    pub(super) fn find(&self, key: &[u8], main: i64) -> Result<Option<Version>> {
        self.table.find_with(self.space, key, main, |at| self.read(at))
    }

    fn load(&mut self, at: usize) -> Result<Block> {
        let block = self.read(at)?;
        if self.block.is_none() || self.block_at != at {
            (self.block, self.block_at) = (Some(block.clone()), at);
        }
        Ok(block)
    }

    fn read(&self, at: usize) -> Result<Block> {
        match &self.block {
            Some(block) if self.block_at == at => Ok(block.clone()),
            _ if self.cached => self.table.block(at),
            _ => self.table.read_block(at),
        }
    }

    fn decode(&mut self, interval_at: usize) -> Result<()> {
        let block = self.block.as_ref().expect("a block was loaded");
        self.interval_at = interval_at;
        let decoded = block.interval(interval_at, &mut self.interval);
        decoded.map_err(|reason| self.table.corrupt(self.block_at, reason))
    }
}
