//! Plans range splits: where a split rule or pinned prefix of the policy needs a boundary, and where a range
//! is too large or too hot.
//!
//! A split takes no lock and changes no owner, so it need not wait for the cooldown (`rest_seconds`) that
//! follows a range's last change.

use bytes::Bytes;
use engine::KeyRange;

use super::RangeView;
use super::boundary::split_key;
use super::{Condition, LOAD_UNIT, Planner};
use crate::types::ranges::RangePolicy;
use crate::types::ranges::{Quoted, RangeAction};

/// The minimum share of the writes on each side of a split by load, in percent. Otherwise the range of one
/// hot key would be split repeatedly.
const LOAD_PERCENT_MIN: u64 = 10;

impl RangeView {
    pub(in crate::cluster::ranges) fn load_split_key(&self, policy: &RangePolicy) -> Option<Bytes> {
        split_key(policy, &self.keys, &self.load_points, LOAD_PERCENT_MIN)
    }
}

impl Planner<'_> {
    pub(super) fn split_at_rules(&mut self) {
        let ranges = &self.layout.ranges;
        // From the last key down, so that the range to split keeps its start.
        let mut later: Option<(usize, Bytes)> = None;
        for (key, prefix) in self.required.clone().into_iter().rev() {
            let at = ranges.partition_point(|range| range.keys.start <= key) - 1;
            let KeyRange { start, end } = ranges[at].keys.clone();
            if start == key || ranges[at].is_fixed {
                continue;
            }
            let end =
                later.replace((at, key.clone())).filter(|(of, _)| *of == at).map(|(_, key)| key).or(end);
            let reason =
                format!("a rule or pin gives prefix {} ranges of its own", Quoted(prefix.as_bytes()));
            self.split(at, KeyRange { start, end }, key, reason);
        }
    }

    pub(super) fn split_large_and_hot(&mut self) {
        let policy = self.policy;
        for (at, range) in self.layout.ranges.iter().enumerate() {
            if self.is_taken[at] {
                continue;
            }
            let name = Quoted(&range.keys.start);
            if range.bytes > policy.split_bytes {
                let reason = format!(
                    "range {name} has {} bytes, above split_bytes ({})",
                    range.bytes, policy.split_bytes
                );
                if self.try_split(at, split_key(policy, &range.keys, &range.size_points, 0), reason) {
                    continue;
                }
            }
            if range.load > policy.split_writes_per_second * LOAD_UNIT {
                let reason = format!(
                    "range {name} has {} writes/s, above split_writes_per_second ({})",
                    range.load / LOAD_UNIT,
                    policy.split_writes_per_second
                );
                let hot = Condition::Hot(range.keys.start.clone(), range.keys.end.clone());
                match self.must_hold(hot, policy.split_after_seconds) {
                    Some(left) => self.note(format!("{reason}; it is split if that holds for {left} s more")),
                    None => _ = self.try_split(at, self.load_split_key(at), reason),
                }
            }
        }
    }

    pub(super) fn load_split_key(&self, at: usize) -> Option<Bytes> {
        self.layout.ranges[at].load_split_key(self.policy)
    }

    /// Plans a split at `key`, if there is one and the limit on ranges allows it; otherwise adds the reason
    /// to the plan's notes.
    pub(super) fn try_split(&mut self, at: usize, key: Option<Bytes>, reason: String) -> bool {
        let ranges_max = self.policy.ranges_max;
        match key {
            None => self.note(format!("{reason}, but no boundary that the rules allow divides that")),
            Some(_) if self.range_count >= ranges_max as usize => {
                self.note(format!("{reason}, but the cluster has reached ranges_max ({ranges_max})"));
            }
            Some(key) => self.split(at, self.layout.ranges[at].keys.clone(), key, reason),
        }
        self.is_taken[at]
    }

    fn split(&mut self, at: usize, span: KeyRange, key: Bytes, reason: String) {
        self.is_taken[at] = true;
        self.range_count += 1;
        self.act(RangeAction::Split { at: key }, span, reason);
    }
}
