//! Aggregates sampled blocks into the named rows of a space usage report, with error estimates, in bounded
//! memory.
//!
//! Each sampled block is a DRAW. A row's variance is the sum of (a - b)² / 2 over neighbouring draws, where a
//! and b are their contributions to the row, or 0 if they have none. In expanded form, the sum needs only the
//! draws that contribute.
//!
//! When there are too many rows the smaller half is evicted, as in lossy counting. A row that appears later
//! may have been evicted before, so the most that it can have lost is added to its error.

use std::collections::BTreeMap;

use super::sample::{Draw, Unseen};
use crate::types::space::{Size, Table};

/// Maximum number of rows in a tally. Beyond it, the smaller half is evicted.
pub(super) const ROWS_MAX: usize = 8192;
/// The reported margin of error is this many standard errors.
const STANDARD_ERRORS: f64 = 3.0;

/// An estimate of key count, live bytes and history bytes, in that order.
pub(super) type Amount = [f64; 3];

/// Sums sampled blocks into named rows, with error estimates.
#[derive(Default)]
pub(super) struct Tally {
    rows: BTreeMap<Vec<u8>, Row>,
    /// The amounts of the current draw. Keys come in order, so a name usually repeats the previous one.
    runs: Vec<(Vec<u8>, Amount)>,
    /// An upper bound on what evictions have dropped from any one row. `None` before the first eviction.
    evicted: Option<Size>,
}

#[derive(Default)]
struct Row {
    sum: Amount,
    variance: Amount,
    /// The sequence number and the scaled amount of the last sampled block that contributed to this row.
    last: Option<(usize, Amount)>,
    /// The value of [`Tally::evicted`] when this row was created.
    evicted: Size,
}

impl Tally {
    pub(super) fn add(&mut self, name: &[u8], amount: Amount) {
        match self.runs.last_mut() {
            Some((last, sum)) if last == name => *sum = plus(*sum, amount),
            _ => self.runs.push((name.to_vec(), amount)),
        }
    }

    /// Ends one sampled block: scales the amounts added since the last call, and adds them to the rows' sums
    /// and variances.
    pub(super) fn end_draw(&mut self, draw: Draw) {
        let mut amounts: BTreeMap<Vec<u8>, Amount> = BTreeMap::new();
        for (name, amount) in self.runs.drain(..) {
            let sum = amounts.entry(name).or_default();
            *sum = plus(*sum, amount);
        }
        let evicted = self.evicted.unwrap_or_default();
        for (name, amount) in amounts {
            let row = self.rows.entry(name).or_insert_with(|| Row { evicted, ..Row::default() });
            let scaled = amount.map(|part| part * draw.scale);
            row.sum = plus(row.sum, scaled);
            let Some(number) = draw.number else { continue };
            let before = row.last.replace((number, scaled)).filter(|(last, _)| last + 1 == number);
            let before = before.map_or_else(Amount::default, |(_, amount)| amount);
            let share = f64::from(draw.neighbours) / 2.0;
            row.variance =
                plus(row.variance, std::array::from_fn(|at| scaled[at] * (scaled[at] * share - before[at])));
        }
        if self.rows.len() > ROWS_MAX {
            self.evict();
        }
    }

    /// The `limit` largest rows. `unseen_of` gives the variance for data that the sample may have missed in a
    /// row, and `unseen` that for unlisted names.
    pub(super) fn finish(self, limit: usize, unseen: Unseen, unseen_of: impl Fn(&[u8]) -> Unseen) -> Table {
        let missed = (unseen != Unseen::default()).then(|| Row::default().size(unseen));
        let unlisted = [missed, self.evicted].into_iter().flatten().reduce(|a, b| a + b);
        let sized = |(name, row): (Vec<u8>, Row)| {
            let size = row.size(unseen_of(&name));
            (name.into(), size)
        };
        let mut table = Table { rows: self.rows.into_iter().map(sized).collect(), unlisted };
        table.truncate(limit);
        table
    }

    fn evict(&mut self) {
        let bytes = |row: &Row| (row.sum[1] + row.sum[2]) as u64;
        let mut all: Vec<u64> = self.rows.values().map(bytes).collect();
        let median = *all.select_nth_unstable(self.rows.len() - ROWS_MAX / 2).1;
        let evicted = self.evicted.get_or_insert_default();
        self.rows.retain(|_, row| {
            if bytes(row) > median {
                return true;
            }
            let size = row.size(Unseen::default());
            evicted.keys_error = evicted.keys_error.max(size.keys + row.evicted.keys_error);
            evicted.bytes_error = evicted.bytes_error.max(size.bytes() + row.evicted.bytes_error);
            false
        });
    }
}

impl Row {
    fn size(&self, unseen: Unseen) -> Size {
        let [keys, live_bytes, history_bytes] = self.sum.map(|sum| sum.round() as u64);
        // Rounding can leave a variance just below 0.
        let error = |variance: f64, unseen: f64| {
            (STANDARD_ERRORS * (variance.max(0.0) + unseen).sqrt()).ceil() as u64
        };
        let keys_error = error(self.variance[0], unseen.keys);
        let bytes_error = error(self.variance[1].max(self.variance[2]), unseen.bytes);
        Size { keys, live_bytes, history_bytes, keys_error, bytes_error } + self.evicted
    }
}

fn plus(a: Amount, b: Amount) -> Amount {
    std::array::from_fn(|at| a[at] + b[at])
}
