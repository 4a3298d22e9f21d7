//! Enforces the hard limits of quotas by prefix.
//!
//! A write is rejected only if it makes a prefix grow beyond a limit, so deletions, and updates that do not grow, always work. The size
//! that counts is the applied one plus the changes that this evaluator has in flight. It does not see those of other groups.

use std::collections::{BTreeMap, VecDeque};

use engine::batch::{Change, Op};

use crate::eval::View;
use crate::replica::{Size, Usage};
use crate::types::{Error, Result};

/// The changes in flight of one evaluator, under quotas with hard limits.
#[derive(Default)]
pub(super) struct QuotaGuard {
    /// Mark, prefix and change, oldest first.
    changes: VecDeque<(u64, String, Size)>,
    /// Their sums, by prefix.
    sums: BTreeMap<String, Size>,
}

/// What one write does to one quota.
struct Demand {
    change: Size,
    /// As applied.
    used: Size,
    hard_bytes: Option<u64>,
    hard_keys: Option<u64>,
}

impl QuotaGuard {
    /// Checks the changes `ops` of a write that was evaluated on `view`, and counts them as in flight. Marks order an evaluator's writes:
    /// this one has `mark`, and all up to `applied_mark` are in `usage`.
    ///
    /// # Errors
    /// [`Error::NoSpace`]; [`Error::Storage`].
    pub(super) fn admit(
        &mut self,
        usage: &Usage,
        view: &impl View,
        ops: &[Op],
        applied_mark: u64,
        mark: u64,
    ) -> Result<()> {
        self.settle(applied_mark);
        let demands = demands(usage, view, ops)?;
        for (prefix, Demand { change, used, hard_bytes, hard_keys }) in &demands {
            let after = *used + self.sums.get(prefix).copied().unwrap_or_default() + *change;
            let exceeds = |change: i64, after: i64, limit: &Option<u64>| {
                change > 0 && limit.is_some_and(|limit| after.max(0).cast_unsigned() > limit)
            };
            if exceeds(change.bytes, after.bytes, hard_bytes) || exceeds(change.keys, after.keys, hard_keys) {
                return Err(Error::NoSpace);
            }
        }
        for (prefix, Demand { change, .. }) in demands {
            self.add(&prefix, change);
            self.changes.push_back((mark, prefix, change));
        }
        Ok(())
    }

    fn settle(&mut self, applied_mark: u64) {
        while let Some((_, prefix, change)) = self.changes.pop_front_if(|(mark, ..)| *mark <= applied_mark) {
            self.add(&prefix, Size::default() - change);
        }
    }

    fn add(&mut self, prefix: &str, change: Size) {
        let sum = self.sums.remove(prefix).unwrap_or_default() + change;
        if sum != Size::default() {
            self.sums.insert(prefix.to_owned(), sum);
        }
    }
}

/// By prefix.
fn demands(usage: &Usage, view: &impl View, ops: &[Op]) -> Result<BTreeMap<String, Demand>> {
    let (mut demands, mut prefixes) = (BTreeMap::new(), Vec::new());
    // A nested transaction may change a key twice.
    let mut written: BTreeMap<&[u8], Size> = BTreeMap::new();
    for Op { key, change, .. } in ops {
        usage.for_quotas_of(key, |quota, used| {
            let (hard_bytes, hard_keys) = (quota.hard_bytes, quota.hard_keys);
            if hard_bytes.or(hard_keys).is_some() {
                demands.entry(quota.prefix.clone()).or_insert(Demand {
                    change: Size::default(),
                    used,
                    hard_bytes,
                    hard_keys,
                });
                prefixes.push(quota.prefix.clone());
            }
        });
        if prefixes.is_empty() {
            continue;
        }
        let after =
            Size::of(key, if let Change::Put { value, .. } = change { Some(value.len()) } else { None });
        let before = match written.insert(key, after) {
            Some(before) => before,
            None if change.weight() > 0 => Size::default(),
            None => Size::of(key, view.get(key, view.revision())?.map(|row| row.value.len())),
        };
        for prefix in prefixes.drain(..) {
            demands
                .entry(prefix)
                .and_modify(|demand: &mut Demand| demand.change = demand.change + after - before);
        }
    }
    Ok(demands)
}
