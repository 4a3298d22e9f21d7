//! Plans merges of adjacent ranges that are small and rarely written, or whose boundary lies inside a prefix
//! that the policy forbids to split (`never_inside`).
//!
//! A boundary is removed only if the reconciler created it and no split rule or pinned prefix of the policy
//! needs it. If the two ranges belong to different groups, one of them is moved first.

use engine::KeyRange;
use sorted::DynSort as _;

use super::{Condition, LOAD_UNIT, Planner};
use crate::types::ranges::{Quoted, RangeAction};

impl Planner<'_> {
    pub(super) fn merge_at_rules(&mut self) {
        for (at, range) in self.layout.ranges.iter().enumerate().skip(1) {
            let Some(prefix) = self.policy.divided_by(&range.keys.start) else { continue };
            let (name, prefix) = (Quoted(&range.keys.start), Quoted(prefix.as_bytes()));
            let reason = format!("boundary {name} is inside never_inside prefix {prefix}");
            if !range.is_automatic {
                self.note(format!("{reason}, but was not made automatically; merge it by hand"));
            } else if self.is_taken[at - 1] || self.is_taken[at] {
                // The next plan merges them, and would undo a move made now.
                self.is_taken[at - 1..=at].fill(true);
            } else {
                self.try_merge(at - 1, true, reason);
            }
        }
    }

    pub(super) fn merge_small_and_cold(&mut self) {
        let policy = self.policy;
        for (at, pair) in self.layout.ranges.windows(2).enumerate() {
            let (key, name) = (&pair[1].keys.start, Quoted(&pair[1].keys.start));
            let (bytes, load) = (pair[0].bytes + pair[1].bytes, pair[0].load + pair[1].load);
            let is_cold = bytes < policy.merge_bytes && load <= policy.merge_writes_per_second * LOAD_UNIT;
            if !is_cold
                || pair.iter().any(|range| range.is_fixed)
                || !pair[1].is_automatic
                || self.required.contains_key(key)
            {
                continue;
            }
            let reason = format!(
                "the ranges around {name} together have {bytes} bytes and {} writes/s",
                load / LOAD_UNIT
            );
            let hold = self.must_hold(Condition::Cold(key.clone()), policy.merge_after_seconds);
            match hold.max(self.must_rest(pair[1].boundary_age)) {
                Some(left) => self.note(format!("{reason}; they merge if that holds for {left} s more")),
                None => self.try_merge(at, false, reason),
            }
        }
    }

    /// Plans a merge of the range at `left` with the next range. If a policy rule requires the merge
    /// (`is_demanded`), the groups' load is ignored.
    fn try_merge(&mut self, left: usize, is_demanded: bool, reason: String) {
        let (ranges, right) = (&self.layout.ranges, left + 1);
        if self.is_taken[left] || self.is_taken[right] {
            return;
        }
        if ranges[left].group != ranges[right].group {
            let obstacle = |(at, other): (usize, usize)| {
                let (range, to) = (&ranges[at], ranges[other].group);
                if self.pins[at].is_some() {
                    Some("is pinned")
                } else if !self.is_ready(range.group) || !self.is_ready(to) {
                    Some("needs a group that is not active or has no leader")
                } else if self.must_rest(range.owner_age).is_some() {
                    Some("rests")
                } else {
                    (!is_demanded && !self.has_room(to, range.load))
                        .then_some("would overload the other group")
                }
            };
            let mut ways = [(right, left), (left, right)];
            ways.dyn_sort_by_key(|(at, _)| (ranges[*at].load, ranges[*at].bytes));
            let Some((at, other)) = ways.into_iter().find(|way| obstacle(*way).is_none()) else {
                let why = obstacle(ways[0]).unwrap_or_default();
                return self.note(format!("{reason}, but their groups differ, and the range to move {why}"));
            };
            self.move_range(at, ranges[other].group, format!("{reason}; a merge needs them in one group"));
        }
        (self.is_taken[left], self.is_taken[right]) = (true, true);
        let span = KeyRange { start: ranges[left].keys.start.clone(), end: ranges[right].keys.end.clone() };
        self.act(RangeAction::Merge { at: ranges[right].keys.start.clone() }, span, reason);
    }
}
