//! Chooses the table blocks to read for a space usage estimate: a stratified sample, with probabilities
//! proportional to the blocks' bytes.
//!
//! A STRATUM consists of the blocks whose keys all belong to one row of the report. Blocks that span rows are
//! POOLED in one extra stratum, and so are small strata if there are too many. Half of the read budget is
//! divided among the strata by size and half equally, so a small row beside a huge one is still read
//! completely.
//!
//! The bytes of a stratum's blocks are treated as one sequence, and divided into equal intervals (STEPS). One
//! byte is drawn from each step, and the block that contains it represents the whole step.
//!
//! Some blocks are always read: those at the ends of a range, those larger than a step, and those that most
//! exceed their stratum's median, which contain the largest keys.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use engine::{BlockId, BlockSummary, KeyRange};
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use sorted::DynSort as _;

/// Maximum number of strata that are sampled separately. The smaller strata are pooled into one more.
const STRATA_MAX: usize = 64;
/// Minimum number of draws from a stratum, however small the budget.
const DRAWS_MIN: usize = 8;
/// Up to `1 / OUTLIER_SHARE` of the block budget is spent in addition on unusually large blocks.
const OUTLIER_SHARE: usize = 8;

/// The table blocks that may contain a usage query's keys, from which the sample is drawn.
#[derive(Default)]
pub(super) struct Population {
    /// The blocks of each stratum, by the prefix that all their keys share. The pooled stratum has the empty
    /// prefix.
    strata: BTreeMap<Bytes, Vec<Block>>,
    /// The blocks at the ends of a range. Their totals may include keys outside it.
    at_ends: Vec<Block>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Block {
    pub(super) id: BlockId,
    /// The index of the key range that the block is read for.
    pub(super) range: usize,
    versions: u64,
    value_bytes: u64,
    /// The block's data size, including an estimate for its keys. Never 0.
    bytes: u64,
}

/// The sampling weight and position of a block that is read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Draw {
    /// The factor by which the block's sizes are scaled in the estimate.
    pub(super) scale: f64,
    /// The draw's sequence number, consecutive only for neighbours in a stratum. `None` for a block that is
    /// always read.
    pub(super) number: Option<usize>,
    /// The number of adjacent draws in the same stratum: 0 to 2.
    pub(super) neighbours: u8,
}

/// Extra variance for data that lies between the sampled blocks and resembles none of them. It is the square
/// of the sampling step, so three standard errors equal three steps; the probability of missing more data
/// than that is below 5 %.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Unseen {
    pub(super) keys: f64,
    pub(super) bytes: f64,
}

#[derive(Default)]
pub(super) struct Sample {
    pub(super) blocks: Vec<(Block, Draw)>,
    /// The upper bound on value sizes in the blocks that are not read.
    pub(super) unread_value_bytes_max: Option<u64>,
    /// The variance for unsampled data, for each stratum that is not read completely.
    unseen: Vec<(Bytes, Unseen)>,
}

impl Draw {
    pub(super) const CERTAIN: Draw = Draw { scale: 1.0, number: None, neighbours: 0 };
}

impl Population {
    /// Adds a block that overlaps `range`, whose index is `number`. `stratum` returns the length of the key
    /// prefix that names a key's stratum.
    pub(super) fn add(
        &mut self,
        summary: &BlockSummary<'_>,
        (number, range): (usize, &KeyRange),
        stratum: impl Fn(&[u8]) -> usize,
    ) {
        let BlockSummary { id, first_key, versions, value_bytes, .. } = *summary;
        let key_bytes = summary.encoded_bytes.max(versions * first_key.len() as u64);
        let block = Block { id, range: number, versions, value_bytes, bytes: value_bytes + key_bytes };
        let Some(key_max) = summary.key_max.filter(|key| range.contains(first_key) && range.contains(key))
        else {
            return self.at_ends.push(block);
        };
        let len = stratum(first_key);
        let shared = if first_key[..len] == key_max[..stratum(key_max)] { len } else { 0 };
        self.strata.entry(first_key.slice(..shared)).or_default().push(block);
    }

    /// Chooses blocks that hold about `versions` key versions in total, or all blocks if they hold no more
    /// than that.
    pub(super) fn sample(self, versions: u64) -> Sample {
        let mut sample = Sample::default();
        sample.take_all(self.at_ends);
        let all = || self.strata.values().flatten();
        let (count, all_versions) = (all().count(), all().map(|block| block.versions).sum::<u64>());
        if all_versions <= versions {
            sample.take_all(self.strata.into_values().flatten());
            return sample;
        }
        let mut budget = (count as f64 * versions as f64 / all_versions as f64) as usize;
        let mut strata = pooled(self.strata);
        sample.take_all(take_outliers(&mut strata, budget / OUTLIER_SHARE));
        // Fixed, so that an unchanged store gives the same result again.
        let mut random = SmallRng::seed_from_u64(0);
        let mut bytes_left: u64 = strata.iter().map(|(_, blocks)| bytes_of(blocks)).sum();
        // Budget that a small stratum does not need goes to the larger ones.
        strata.dyn_sort_by_key(|(_, blocks)| blocks.len());
        for (strata_left, (prefix, blocks)) in (1..=strata.len()).rev().zip(strata) {
            let bytes = bytes_of(&blocks);
            let share = f64::midpoint(bytes as f64 / bytes_left.max(1) as f64, 1.0 / strata_left as f64);
            let draws = ((budget as f64 * share) as usize).max(DRAWS_MIN).min(blocks.len());
            (budget, bytes_left) = (budget.saturating_sub(draws), bytes_left - bytes);
            sample.draw(prefix, blocks, draws, &mut random);
        }
        sample
    }
}

impl Sample {
    /// The variance for unsampled data among the keys with `prefix`.
    pub(super) fn unseen(&self, prefix: &[u8]) -> Unseen {
        let strata =
            self.unseen.iter().filter(|(other, _)| other.starts_with(prefix) || prefix.starts_with(other));
        strata.fold(Unseen::default(), |sum, (_, unseen)| Unseen {
            keys: sum.keys + unseen.keys,
            bytes: sum.bytes + unseen.bytes,
        })
    }

    fn take_all(&mut self, blocks: impl IntoIterator<Item = Block>) {
        self.blocks.extend(blocks.into_iter().map(|block| (block, Draw::CERTAIN)));
    }

    fn draw(&mut self, prefix: Bytes, mut blocks: Vec<Block>, mut draws: usize, random: &mut SmallRng) {
        if draws < blocks.len() {
            let (step, count) = (bytes_of(&blocks).div_ceil(draws as u64), blocks.len());
            self.take_all(blocks.extract_if(.., |block| block.bytes >= step));
            draws = (draws - (count - blocks.len())).max(DRAWS_MIN);
        }
        if draws >= blocks.len() {
            return self.take_all(blocks);
        }
        // Neighbours in a table are alike, which is what makes the error small.
        blocks.dyn_sort_by_key(|block| block.id);
        let step = bytes_of(&blocks) as f64 / draws as f64;
        let mut points = (0..draws).map(|at| (at as f64 + random.random::<f64>()) * step).peekable();
        let (first, mut end, mut keys_max) = (self.blocks.len(), 0, 0.0_f64);
        // A gap from the numbers of the stratum before.
        let first_number = first + self.unseen.len();
        for block in blocks {
            end += block.bytes;
            keys_max = keys_max.max(step * block.versions as f64 / block.bytes as f64);
            let hits = std::iter::from_fn(|| points.next_if(|point| *point < end as f64)).count();
            if hits == 0 {
                self.unread_value_bytes_max = self.unread_value_bytes_max.max(Some(block.value_bytes));
                continue;
            }
            let at = self.blocks.len() - first;
            if at > 0 {
                self.blocks[first + at - 1].1.neighbours += 1;
            }
            let scale = hits as f64 * step / block.bytes as f64;
            self.blocks
                .push((block, Draw { scale, number: Some(first_number + at), neighbours: u8::from(at > 0) }));
        }
        self.unseen.push((prefix, Unseen { keys: keys_max * keys_max, bytes: step * step }));
    }
}

/// Keeps the `STRATA_MAX` largest strata, and merges all others into one stratum with the empty prefix.
fn pooled(mut strata: BTreeMap<Bytes, Vec<Block>>) -> Vec<(Bytes, Vec<Block>)> {
    let mut pool = strata.remove(&Bytes::new()).unwrap_or_default();
    let mut strata = Vec::from_iter(strata);
    strata.sort_by_cached_key(|(_, blocks)| Reverse(bytes_of(blocks)));
    pool.extend(strata.drain(STRATA_MAX.min(strata.len())..).flat_map(|(_, blocks)| blocks));
    strata.push((Bytes::new(), pool));
    strata
}

/// Removes up to `count` blocks: those with the most bytes above the median of their stratum.
fn take_outliers(strata: &mut [(Bytes, Vec<Block>)], count: usize) -> Vec<Block> {
    let median = |(_, blocks): &mut (Bytes, Vec<Block>)| match blocks.len() {
        0 => 0,
        len => blocks.select_nth_unstable_by_key(len / 2, |block| block.bytes).1.bytes,
    };
    let medians: Vec<u64> = strata.iter_mut().map(median).collect();
    let mut excesses = Vec::new();
    for ((_, blocks), median) in strata.iter().zip(&medians) {
        excesses.extend(blocks.iter().map(|block| Reverse(block.bytes.saturating_sub(*median))));
    }
    // `count` is a fraction of the blocks.
    let Reverse(threshold) = *excesses.select_nth_unstable(count).1;
    let mut outliers = Vec::new();
    for ((_, blocks), median) in strata.iter_mut().zip(medians) {
        outliers.extend(blocks.extract_if(.., |block| block.bytes > median + threshold));
    }
    outliers
}

fn bytes_of(blocks: &[Block]) -> u64 {
    blocks.iter().map(|block| block.bytes).sum()
}
