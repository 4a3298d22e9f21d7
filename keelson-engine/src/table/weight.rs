//! Computes a table's contribution to a key count: the sum of the weights (+1 per creation, −1 per deletion)
//! of its versions in a range, up to a revision.
//!
//! A range covers a sequence of whole blocks, and a part of one at either end. The weight of the whole blocks
//! is a difference of two running totals: those of the block index, or at an older revision those of the
//! `timeline`. So the cost is three reads at most, however large the range is.

use std::ops::Range;

use super::reader::Table;
use super::{KeyRange, timeline};
use crate::error::Result;
use crate::types::Space;

impl Table {
    /// The net change in the key count of `range` (the sum of weights) from this table's versions at or below
    /// revision `main`. `main` must not be below the table's compaction revision.
    ///
    /// # Errors
    /// As [`Table::block`].
    pub(crate) fn weight(&self, space: Space, range: &KeyRange, main: i64) -> Result<i64> {
        let revisions = self.footer().revisions;
        if range.is_empty() || !revisions.may_weigh_at(main) {
            return Ok(0);
        }
        let (from, before_start) = self.bound(space, Some(&range.start), main)?;
        let (to, before_end) = self.bound(space, range.end.as_deref(), main)?;
        Ok(self.weight_of_blocks(from..to, main)? - before_start + before_end)
    }

    /// Locates the first entry at or after `key`, or the end of the key space if `key` is `None`. Returns the
    /// index of its block, and the sum of the weights of that block's earlier entries at revision `main`.
    fn bound(&self, space: Space, key: Option<&[u8]>, main: i64) -> Result<(usize, i64)> {
        let (footer, blocks) = (self.footer(), &self.index().blocks);
        let is_below =
            |of: Space, other: &[u8]| of < space || of == space && key.is_none_or(|key| other < key);
        if !is_below(footer.first.0, &footer.first.1) {
            return Ok((0, 0));
        }
        if is_below(footer.last.0, &footer.last.1) {
            return Ok((blocks.len(), 0));
        }
        let next = blocks.partition_point(|block| is_below(block.space, &block.first_key));
        let at = next.checked_sub(1).filter(|at| blocks[*at].space == space);
        let (Some(at), Some(key)) = (at, key) else { return Ok((next, 0)) };
        let revisions = blocks[at].revisions;
        if !revisions.may_weigh_at(main) {
            return Ok((at, 0));
        }
        let upto = (main < revisions.newest_weight).then_some(main);
        let weight = self.block(at)?.weight_below(key, upto).map_err(|reason| self.corrupt(at, reason))?;
        Ok((at, weight))
    }

    fn weight_of_blocks(&self, blocks: Range<usize>, main: i64) -> Result<i64> {
        let (footer, index) = (self.footer(), self.index());
        if blocks.is_empty() || footer.timeline.is_empty() || footer.revisions.newest_weight <= main {
            return Ok(index.totals_before(blocks.end).weight - index.totals_before(blocks.start).weight);
        }
        let at = footer.timeline.partition_point(|slice| slice.first <= main).saturating_sub(1);
        timeline::weight((footer.timeline[at].first, &self.slice(at)?), index.blocks.len(), blocks, main)
            .map_err(|reason| self.corrupt_slice(at, reason))
    }
}
