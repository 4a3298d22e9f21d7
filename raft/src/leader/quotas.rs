//! Enforces the hard limits of quotas by prefix.
//!
//! A write is rejected only if it makes a prefix grow beyond a limit, so deletions, and updates that do not
//! grow, always work. The checked size is the applied usage, plus the usage that other replica sets report,
//! plus this evaluator's changes that neither includes yet. Writes in flight in other groups are not counted.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use engine::batch::{Change, Op};
use sorted::VecMap;

use crate::eval::{Changed, Outcome, Touched};
use crate::replica::{Shares, Size, Usage};
use crate::types::sets::SetId;
use crate::types::{Error, Result, Write};

/// Enforces the hard limits of prefix quotas for one evaluator, counting its writes in flight.
#[derive(Default)]
pub(super) struct QuotaGuard {
    /// The usage changes in flight in this member's set, oldest first: the write's mark (see `admit`), the
    /// quota's prefix and the change.
    changes: VecDeque<(u64, String, Size)>,
    /// The sum of `changes` for each prefix.
    sums: BTreeMap<String, Size>,
    /// The usage changes in other sets, by prefix: the write's mark, the set and the change. Only the home
    /// evaluator has any, and its marks are revisions.
    elsewhere: BTreeMap<String, Vec<(u64, SetId, Size)>>,
}

/// The effect of one write on one quota.
struct Demand {
    /// The change in usage in each replica set, where `None` is this member's.
    changes: VecMap<Option<SetId>, Size>,
    /// The applied usage, including `shares`.
    used: Size,
    shares: Shares,
    hard_bytes: Option<u64>,
    hard_keys: Option<u64>,
}

/// For each other replica set, the prefixes with a hard limit whose usage `write` may increase there. The
/// write depends on those sets anyway.
pub(super) fn shares_needed(
    usage: &Usage,
    write: &Write,
    set_of: impl Fn(&[u8]) -> SetId,
) -> BTreeMap<SetId, BTreeSet<String>> {
    let mut needed = BTreeMap::<_, BTreeSet<_>>::new();
    if !usage.is_active() || matches!(write, Write::DeleteRange(_)) {
        return needed;
    }
    for keys in Touched::by(write).keys.iter().filter(|keys| !keys.is_empty()) {
        let set = set_of(&keys.start);
        usage.for_hard_quotas_of(&keys.start, |quota, _, shares| {
            if shares.contains_key(&set) {
                needed.entry(set).or_default().insert(quota.prefix.clone());
            }
        });
    }
    needed
}

impl QuotaGuard {
    /// Checks the changes of a write against the hard quotas, and counts them as in flight. Marks order
    /// an evaluator's writes: `mark` is this write's, and all writes up to `applied_mark` are applied on this
    /// member. `other_set` returns a key's replica set, if that is not this member's.
    ///
    /// # Errors
    /// [`Error::NoSpace`] if a hard limit would be exceeded.
    pub(super) fn admit(
        &mut self,
        usage: &Usage,
        other_set: impl Fn(&[u8]) -> Option<SetId>,
        outcome: &Outcome,
        applied_mark: u64,
        mark: u64,
    ) -> Result<()> {
        self.settle(applied_mark);
        let demands = demands(usage, other_set, outcome);
        for (prefix, Demand { changes, used, shares, hard_bytes, hard_keys }) in &demands {
            let change = changes.values().fold(Size::default(), |sum, change| sum + *change);
            let in_flight = self.sums.get(prefix).copied().unwrap_or_default();
            let after = *used + in_flight + self.unreported(prefix, shares) + change;
            let exceeds = |change: i64, after: i64, limit: &Option<u64>| {
                change > 0 && limit.is_some_and(|limit| after.max(0).cast_unsigned() > limit)
            };
            if exceeds(change.bytes, after.bytes, hard_bytes) || exceeds(change.keys, after.keys, hard_keys) {
                return Err(Error::NoSpace);
            }
        }
        for (prefix, demand) in demands {
            for (other_set, change) in demand.changes {
                if let Some(set) = other_set {
                    self.elsewhere.entry(prefix.clone()).or_default().push((mark, set, change));
                } else {
                    self.add(&prefix, change);
                    self.changes.push_back((mark, prefix.clone(), change));
                }
            }
        }
        Ok(())
    }

    /// Sums the usage changes under `prefix` that other replica sets have not reported yet. Discards changes
    /// already reported, and those of sets without a report.
    fn unreported(&mut self, prefix: &str, shares: &Shares) -> Size {
        let Some(changes) = self.elsewhere.get_mut(prefix) else { return Size::default() };
        changes.retain(|(mark, set, _)| {
            shares.get(set).copied().flatten().is_some_and(|share| share.revision.cast_unsigned() < *mark)
        });
        changes.iter().fold(Size::default(), |sum, (.., change)| sum + *change)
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

/// The effects of a write on the hard quotas, by prefix.
fn demands(
    usage: &Usage,
    other_set: impl Fn(&[u8]) -> Option<SetId>,
    outcome: &Outcome,
) -> BTreeMap<String, Demand> {
    let (mut demands, mut prefixes) = (BTreeMap::new(), Vec::new());
    for (Op { key, change, .. }, Changed { old_value_bytes, .. }) in outcome.ops.iter().zip(&outcome.rows) {
        usage.for_hard_quotas_of(key, |quota, used, shares| {
            demands.entry(quota.prefix.clone()).or_insert_with(|| Demand {
                changes: VecMap::new(),
                used,
                shares: shares.clone(),
                hard_bytes: quota.hard_bytes,
                hard_keys: quota.hard_keys,
            });
            prefixes.push(quota.prefix.clone());
        });
        if prefixes.is_empty() {
            continue;
        }
        let after =
            Size::of(key, if let Change::Put { value, .. } = change { Some(value.len()) } else { None });
        let (before, other_set) = (Size::of(key, *old_value_bytes), other_set(key));
        for prefix in prefixes.drain(..) {
            let sum = demands.get_mut(&prefix).expect("added above").changes.entry(other_set).or_default();
            *sum = *sum + after - before;
        }
    }
    demands
}
