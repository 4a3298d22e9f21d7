//! Estimates the share of the stored bytes that belongs to compacted versions, by sampling the index.
//! Ordinary table merges are triggered by the number of such versions, not by their size, and so overlook a
//! few large values among many small ones.

use crate::error::Result;
use crate::mvcc::view::View;
use crate::table::block::Interval;
use crate::table::reader::Table;
use crate::types::Value;

/// Maximum number of blocks that an estimate samples.
const SAMPLES: u64 = 64;

/// Estimates the percentage of table and value bytes that a compaction at `revision` makes obsolete.
/// Tombstones after revision `held_above` cannot be dropped yet, and count as live.
pub(crate) fn dead_percent(view: &View, revision: i64, held_above: i64) -> Result<u64> {
    let blocks = view.tables.iter().flat_map(|table| {
        let index = table.index();
        (0..index.blocks.len())
            .map(move |at| (table, at, index.own(at).value_bytes + u64::from(index.blocks[at].len)))
    });
    let stride = blocks.clone().map(|(_, _, bytes)| bytes).sum::<u64>().div_ceil(SAMPLES).max(1);
    let (mut position, mut sum) = (stride / 2, 0);
    for (table, at, bytes) in blocks {
        let samples = (position + bytes) / stride - position / stride;
        position += bytes;
        if samples > 0 {
            sum += samples * dead_percent_of_block(view, table, at, revision, held_above)?;
        }
    }
    Ok(sum / SAMPLES)
}

/// Whether a sample of `table` has a tombstone at or below `revision` that shadows no version. Merges keep
/// such tombstones for open transactions.
pub(crate) fn has_leftover_tombstones(table: &Table, revision: i64) -> Result<bool> {
    let (index, mut interval) = (table.index(), Interval::default());
    let may_have = |at: &usize| {
        let sums = index.own(*at);
        index.blocks[*at].revisions.min <= revision && sums.versions.cast_signed() > sums.weight
    };
    let blocks: Vec<usize> = (0..index.blocks.len()).filter(may_have).collect();
    for &number in blocks.iter().step_by(blocks.len().div_ceil(SAMPLES as usize).max(1)) {
        let block = table.read_block(number)?;
        for at in 0..block.n_intervals() {
            block.interval(at, &mut interval).map_err(|reason| table.corrupt(number, reason))?;
            let mut versions = (0..interval.len()).map(|at| interval.entry(at).1);
            if versions.any(|it| it.is_tombstone() && it.weight == 0 && it.main <= revision) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

fn dead_percent_of_block(
    view: &View,
    table: &Table,
    number: usize,
    revision: i64,
    held_above: i64,
) -> Result<u64> {
    let (block, space) = (table.read_block(number)?, table.index().blocks[number].space);
    let (mut interval, mut total, mut dead) = (Interval::default(), 0, 0);
    for at in 0..block.n_intervals() {
        block.interval(at, &mut interval).map_err(|reason| table.corrupt(number, reason))?;
        for (key, version) in (0..interval.len()).map(|at| interval.entry(at)) {
            let bytes = (key.len() + version.value.as_ref().map_or(0, Value::len)) as u64;
            total += bytes;
            if version.main <= revision
                && view.newest_version(space, key, revision)?.is_some_and(|newest| {
                    newest.main > version.main || newest.is_tombstone() && newest.main <= held_above
                })
            {
                dead += bytes;
            }
        }
    }
    Ok(100 * dead / total.max(1))
}
