//! Verifies a whole table block by block, for the offline check and the scrub.

use std::sync::Arc;

use super::block::Interval;
use super::index::{Revisions, Sums};
use super::reader::Table;
use super::timeline;
use crate::error::{Error, Result};

/// An incremental verification of a table's blocks and timeline. The file's other sections were verified when
/// the table was opened.
#[derive(Debug)]
pub(crate) struct Verification {
    table: Arc<Table>,
    /// Index of the next part: first the blocks, then the slices of the timeline.
    at: usize,
    /// Total weight, version count and value bytes of the blocks verified so far.
    sums: Sums,
    /// Whether a block has failed verification. `sums` is then incomplete, and is no longer checked.
    damaged: bool,
}

impl Verification {
    pub(crate) fn new(table: Arc<Table>) -> Self {
        Verification { table, at: 0, sums: Sums::default(), damaged: false }
    }

    /// File offset of the next block or timeline slice to verify.
    pub(crate) fn position(&self) -> u64 {
        self.due().map_or(self.table.record().len, |(offset, _)| offset)
    }

    /// Verifies about `budget` bytes, and adds corruption to `found`. Returns `true` at the end.
    ///
    /// # Errors
    /// [`Error::Io`] if a part cannot be read; the next step continues after it.
    pub(crate) fn step(&mut self, budget: u64, found: &mut Vec<Error>) -> Result<bool> {
        let (mut left, n_blocks) = (budget, self.table.index().blocks.len());
        while let Some((_, len)) = self.due() {
            if left == 0 {
                return Ok(false);
            }
            let at = self.at;
            self.at += 1;
            left = left.saturating_sub(u64::from(len));
            match if at < n_blocks { self.block(at) } else { self.slice(at - n_blocks) } {
                Ok(()) => {}
                Err(error @ Error::Corrupt { .. }) => {
                    self.damaged = true;
                    found.push(error);
                }
                Err(error) => {
                    self.damaged = true;
                    return Err(error);
                }
            }
        }
        if !self.damaged && self.sums != self.table.footer().sums {
            found.push(self.table.corrupt(n_blocks.saturating_sub(1), "versions do not match the footer"));
        }
        Ok(true)
    }

    /// Offset and length of the next block or timeline slice to verify; `None` at the end.
    fn due(&self) -> Option<(u64, u32)> {
        let blocks = self.table.index().blocks.iter().map(|block| (block.offset, block.len));
        let slices =
            self.table.footer().timeline.iter().map(|slice| (slice.section.offset, slice.section.len));
        blocks.chain(slices).nth(self.at)
    }

    fn slice(&self, at: usize) -> Result<()> {
        let (footer, n_blocks) = (self.table.footer(), self.table.index().blocks.len());
        let corrupt = |reason| self.table.corrupt_slice(at, reason);
        let slice = self.table.read_slice(at)?;
        let weight = timeline::weight((footer.timeline[at].first, &slice), n_blocks, 0..n_blocks, i64::MAX);
        if weight.map_err(corrupt)? != footer.sums.weight && at + 1 == footer.timeline.len() {
            return Err(corrupt("timeline total does not match the footer's weight"));
        }
        Ok(())
    }

    fn block(&mut self, at: usize) -> Result<()> {
        let block = self.table.read_block(at)?;
        let mut interval = Interval::default();
        let mut revisions = Revisions::NONE;
        let before = self.sums.weight;
        for interval_at in 0..block.n_intervals() {
            if block.weight_before(interval_at) != self.sums.weight - before {
                return Err(self.table.corrupt(at, "block weights do not match its entries"));
            }
            block.interval(interval_at, &mut interval).map_err(|reason| self.table.corrupt(at, reason))?;
            for position in 0..interval.len() {
                let (_, version) = interval.entry(position);
                self.sums.add(version);
                revisions.add(version);
            }
        }
        let entry = &self.table.index().blocks[at];
        if !self.damaged && (self.sums, revisions) != (entry.totals, entry.revisions) {
            return Err(self.table.corrupt(at, "block totals do not match the index"));
        }
        Ok(())
    }
}
