//! The timeline of a table: its weights (+1 per creation, −1 per deletion) in revision order, for key counts
//! at an older revision.
//!
//! The block index has the running total of the weights up to each block, but only as of the table's newest
//! revision. The timeline has those totals for every revision. It is cut into *slices*: each begins with the
//! totals as they were before it, and goes on with the changes that follow. So the weight of any sequence of
//! adjacent blocks at any revision costs one read, and a pass over one slice at most.
//!
//! Only creations and deletions above the table's compaction revision are recorded, at about five bytes each.
//! A table without any has no timeline.
//!
//! LAYOUT of a slice (`varint` is LEB128, `zigzag` a varint of the zig-zag form)
//! ```text
//! | total i32, for each block | change ... |
//! change: | main varint, above that of the change before or the slice's first | block * 4 + code varint | weight zigzag, if code is 0 |
//! code: 1 is a weight of +1, 2 one of -1
//! ```
//!
//! INVARIANT: changes are sorted by revision across all slices; one revision may span slices.

use std::ops::Range;

use bytes::BufMut;

use crate::batch::{put_varint, zigzag};
use crate::encoding::fields::{Fields, Reason};

/// Number of changes that a timeline slice holds per block of the table. The slice's 4-byte total for each
/// block then costs two bytes per change.
const CHANGES_PER_BLOCK: usize = 2;
/// Minimum changes per slice, so that a small table has few slices. Lower in tests, to produce many.
const CHANGES_MIN: usize = if cfg!(test) { 4 } else { 1024 };
const TOTAL_BYTES: usize = size_of::<i32>();

/// The net change in key count (weight) that one revision makes in one block.
#[derive(Debug, Clone, Copy)]
struct Change {
    main: i64,
    block: u32,
    weight: i32,
}

/// Builds a table's timeline from its versions' weights, block by block. Uses 16 bytes of memory per change.
#[derive(Debug)]
pub(super) struct Builder {
    compacted: i64,
    /// For each block, the net change in key count (weight) up to revision `compacted`.
    base: Vec<i32>,
    changes: Vec<Change>,
}

impl Builder {
    /// A timeline builder for a table that is never read below revision `compacted`.
    pub(super) fn new(compacted: i64) -> Self {
        Builder { compacted, base: Vec::new(), changes: Vec::new() }
    }

    /// Adds a version of `block`, which must be the latest block.
    pub(super) fn add(&mut self, block: u32, main: i64, weight: i32) {
        self.base.resize(block as usize + 1, 0);
        match self.changes.last_mut() {
            _ if weight == 0 => {}
            _ if main <= self.compacted => self.base[block as usize] += weight,
            // Deleting many keys in one revision yields one change per block.
            Some(last) if (last.main, last.block) == (main, block) => last.weight += weight,
            _ => self.changes.push(Change { main, block, weight }),
        }
    }

    /// Returns the encoded timeline slices, each with the revision of its first change. Leaves the builder
    /// empty.
    pub(super) fn finish(&mut self) -> impl Iterator<Item = (i64, Vec<u8>)> + use<> {
        let (mut weights, mut changes) = (std::mem::take(&mut self.base), std::mem::take(&mut self.changes));
        // The sort is stable, so the changes of one revision stay in block order.
        changes.sort_by_key(|change| change.main);
        changes.dedup_by(|next, kept| {
            let is_same = (next.main, next.block) == (kept.main, kept.block);
            kept.weight += if is_same { next.weight } else { 0 };
            is_same
        });
        let len = (CHANGES_PER_BLOCK * weights.len()).max(CHANGES_MIN);
        (0..changes.len()).step_by(len).map(move |from| {
            let changes = &changes[from..changes.len().min(from + len)];
            (changes[0].main, encode(&mut weights, changes))
        })
    }
}

/// The net change in key count (weight) in `blocks` up to revision `main`, in a table with `n_blocks` blocks.
/// `slice` starts at revision `first`. It must be the last slice that starts at or below `main`, or the
/// table's first slice if none does.
pub(super) fn weight(
    (first, slice): (i64, &[u8]),
    n_blocks: usize,
    blocks: Range<usize>,
    main: i64,
) -> Result<i64, Reason> {
    let mut fields = Fields::new(slice, 0);
    let totals = fields.take(n_blocks * TOTAL_BYTES)?;
    let before = |block: usize| match block.checked_sub(1) {
        None => Ok(0),
        Some(last) => {
            Fields::new(totals, last * TOTAL_BYTES).u32().map(|total| i64::from(total.cast_signed()))
        }
    };
    let (mut sum, mut at) = (before(blocks.end)? - before(blocks.start)?, first);
    while fields.left() > 0 {
        at = at.checked_add_unsigned(fields.varint()?).ok_or("revision out of range")?;
        if at > main {
            break;
        }
        let coded = fields.varint32()?;
        let weight = match coded % 4 {
            0 => i32::try_from(fields.zigzag()?).map_err(|_| "weight out of range")?,
            1 => 1,
            2 => -1,
            _ => return Err("unknown weight code"),
        };
        sum += i64::from(weight) * i64::from(blocks.contains(&(coded as usize / 4)));
    }
    Ok(sum)
}

/// Encodes a timeline slice. `weights` has each block's weight before the slice, and is updated with the
/// slice's `changes`.
fn encode(weights: &mut [i32], changes: &[Change]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(TOTAL_BYTES * (weights.len() + changes.len()));
    let mut total = 0;
    for weight in &*weights {
        total += weight;
        bytes.put_i32_le(total);
    }
    let mut last = changes[0].main;
    for &Change { main, block, weight } in changes {
        let code = match weight {
            1 => 1,
            -1 => 2,
            _ => 0,
        };
        put_varint(&mut bytes, main.abs_diff(last));
        put_varint(&mut bytes, u64::from(block) * 4 + code);
        if code == 0 {
            put_varint(&mut bytes, zigzag(weight.into()));
        }
        weights[block as usize] += weight;
        last = main;
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(tiers::proptest(256))]
        #[test]
        fn any_blocks_weigh_what_their_versions_do(
            blocks in vec(vec((1i64..20, -2i32..3), 1..30), 1..6),
            compacted in 0i64..10,
        ) {
            let mut builder = Builder::new(compacted);
            for (block, versions) in (0..).zip(&blocks) {
                versions.iter().for_each(|(main, weight)| builder.add(block, *main, *weight));
            }
            let slices: Vec<_> = builder.finish().collect();
            let has_changes = blocks.iter().flatten().any(|(main, weight)| *main > compacted && *weight != 0);
            prop_assert_eq!(!slices.is_empty(), has_changes);
            for main in (compacted..21).filter(|_| has_changes) {
                let (first, slice) = slices.iter().rfind(|(first, _)| *first <= main).unwrap_or(&slices[0]);
                for row in (0..=blocks.len()).flat_map(|end| (0..=end).map(move |start| start..end)) {
                    let older = blocks[row.clone()].iter().flatten().filter(|(at, _)| *at <= main);
                    let want = older.map(|(_, weight)| i64::from(*weight)).sum();
                    prop_assert_eq!(weight((*first, slice), blocks.len(), row, main), Ok(want));
                }
            }
        }

        #[test]
        fn any_bytes_are_refused_or_read_without_panic(bytes in vec(any::<u8>(), 0..100), first: i64) {
            let _ = weight((first, &bytes), 3, 1..3, i64::MAX);
        }
    }
}
