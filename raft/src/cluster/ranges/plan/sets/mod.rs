//! Plans range moves between replica sets: a pure function from the sets' measurements to actions. Each set
//! plans for its own groups by itself.
//!
//! A draining set gives all its ranges to the emptiest others. Pinned ranges go to their groups. Then a set
//! that is above its limit, in live bytes or in writes, is brought down to a lower target, its AIM (see
//! `shares`). A range that fits nowhere is split first. Nothing is planned while a move is in progress, since
//! the measurements are changing.
//!
//! NO FLAPPING. In both bytes and writes, a receiving set stays within its aim, or below the minimum at which
//! balancing starts. So receiving a range does not make it give one away.

mod shares;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::time::Duration;

use bytes::Bytes;
use engine::log::GroupId;
use sorted::{DynSort as _, VecMap};

use super::{Condition, Plan, Planned, seconds_left};
use crate::cluster::ranges::summary::{RangeSummary, SetSummary};
use crate::remote::Room;
use crate::types::ranges::{Quoted, RangeAction, RangePolicy};
use crate::types::sets::SetId;
use shares::{Share, shares};

/// A replica set receives ranges only up to this percentage of its quota.
const FULL_PERCENT: u64 = Room::START_PERCENT;

/// The planner's view of a replica set for which it has current measurements.
pub(in crate::cluster::ranges) struct SetView<'a> {
    pub(in crate::cluster::ranges) summary: &'a SetSummary,
    /// The set's groups that may be given ranges and have a leader.
    pub(in crate::cluster::ranges) groups: Vec<GroupId>,
    pub(in crate::cluster::ranges) is_draining: bool,
}

/// The quantity by which sets are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::cluster::ranges) enum Measure {
    Bytes,
    Writes,
}

impl Measure {
    fn of(self, range: &RangeSummary) -> u64 {
        match self {
            Measure::Bytes => range.bytes,
            Measure::Writes => range.writes_per_second,
        }
    }

    fn split_key(self, range: &RangeSummary) -> Option<Bytes> {
        if self == Measure::Bytes { range.split_keys.0.clone() } else { range.split_keys.1.clone() }
    }

    fn unit(self) -> &'static str {
        if self == Measure::Bytes { "bytes" } else { "writes/s" }
    }
}

/// Plans the moves between sets. While the policy is paused, only draining continues.
pub(in crate::cluster::ranges) fn plan_sets(
    policy: &RangePolicy,
    sets: &VecMap<SetId, SetView<'_>>,
    held: &VecMap<Condition, Duration>,
) -> Plan {
    let shares = [Measure::Bytes, Measure::Writes].map(|measure| shares(policy, sets, measure));
    let mut planner = SetPlanner { policy, sets, held, shares, moved: Vec::new(), plan: Plan::default() };
    planner.drain();
    if planner.plan.actions.is_empty() && !policy.paused {
        planner.move_pinned();
        for measure in [Measure::Bytes, Measure::Writes] {
            planner.balance(measure);
        }
    }
    planner.plan
}

struct SetPlanner<'a> {
    policy: &'a RangePolicy,
    sets: &'a VecMap<SetId, SetView<'a>>,
    held: &'a VecMap<Condition, Duration>,
    /// The balancing thresholds of each set that may receive ranges, indexed by [`Measure`].
    shares: [VecMap<SetId, Share>; 2],
    /// The moves planned so far: range, source set and target set.
    moved: Vec<(&'a RangeSummary, SetId, SetId)>,
    plan: Plan,
}

impl<'a> SetPlanner<'a> {
    fn drain(&mut self) {
        for (&set, view) in self.sets.iter().filter(|(_, view)| view.is_draining) {
            let mut ranges: Vec<_> = view.summary.ranges.iter().collect();
            ranges.dyn_sort_by_key(|range| Reverse(range.bytes));
            for range in ranges {
                let (reason, name) = (format!("set {set} is draining"), Quoted(&range.keys.start));
                if self
                    .policy
                    .pinned_to(&range.keys)
                    .is_some_and(|group| view.summary.groups.contains_key(&group))
                {
                    self.plan
                        .notes
                        .push(format!("{reason}, but range {name} is pinned to it; change the range policy"));
                } else if let Some(to) =
                    self.receivers(set, range).min_by_key(|to| self.excess(*to, Measure::Bytes))
                {
                    self.move_range(range, set, to, None, reason);
                } else if let Some(at) = range.split_keys.0.clone()
                    && self.active().map(|to| self.room(to)).fold(0, u64::saturating_add)
                        >= self.total(set, Measure::Bytes)
                {
                    self.split(range, at, &reason);
                } else {
                    let why = format!("is available and stays below {FULL_PERCENT} % of its quota");
                    self.plan
                        .notes
                        .push(format!("{reason}, but range {name} fits into no other set that {why}"));
                }
            }
        }
    }

    fn move_pinned(&mut self) {
        for (&set, view) in self.sets {
            for range in &view.summary.ranges {
                let Some(group) = self
                    .policy
                    .pinned_to(&range.keys)
                    .filter(|group| !view.summary.groups.contains_key(group))
                else {
                    continue;
                };
                let reason = format!("range {} is pinned to group {group}", Quoted(&range.keys.start));
                let to = self.receivers(set, range).find(|to| self.sets[to].groups.contains(&group));
                match to {
                    Some(to) => self.move_range(range, set, to, Some(group), reason),
                    None => self
                        .plan
                        .notes
                        .push(format!("{reason}, but its set is unavailable, draining or nearly full")),
                }
            }
        }
    }

    fn balance(&mut self, measure: Measure) {
        let condition = Condition::UnevenSets(measure);
        let held = self.held.get(&condition).copied();
        let wait = seconds_left(held.unwrap_or_default(), self.policy.move_after_seconds);
        let is_under_way = wait.is_none() && held.is_some();
        let mut fullest_first = Vec::from_iter(self.active());
        fullest_first.dyn_sort_by_key(|set| Reverse(self.excess(*set, measure)));
        for set in fullest_first {
            let (total, share) = (self.total(set, measure), self.share(set, measure));
            let is_urgent = total > share.urgent;
            if total <= if is_under_way { share.aim } else { share.limit }
                || total <= share.floor && !is_urgent
            {
                continue;
            }
            self.plan.conditions.insert(condition.clone());
            let reason = format!("set {set} has {total} {}, and its share is {}", measure.unit(), share.even);
            match wait.filter(|_| !is_urgent) {
                Some(left) => {
                    self.plan.notes.push(format!("{reason}; ranges move if that holds for {left} s more"))
                }
                None if self.plan.actions.is_empty() => self.relieve(set, measure, is_urgent, &reason),
                // The next plan sees the result.
                None => {}
            }
        }
    }

    fn relieve(&mut self, set: SetId, measure: Measure, is_urgent: bool, reason: &str) {
        let aim = self.share(set, measure).aim;
        let is_movable =
            |range: &&RangeSummary| measure.of(range) > 0 && self.policy.pinned_to(&range.keys).is_none();
        let mut ranges: Vec<_> = self.sets[&set].summary.ranges.iter().filter(is_movable).collect();
        ranges.dyn_sort_by_key(|range| Reverse(measure.of(range)));
        let (mut too_large, mut rests) = (None, false);
        for range in ranges {
            if self.total(set, measure) <= aim {
                break;
            }
            let other = if measure == Measure::Bytes { Measure::Writes } else { Measure::Bytes };
            let fits = |to: &SetId| {
                let Share { aim, floor, .. } = self.share(*to, other);
                self.total(*to, measure) + measure.of(range) <= self.share(*to, measure).aim
                    && (is_urgent
                        || other.of(range) == 0
                        || self.total(*to, other) + other.of(range) <= aim.max(floor))
            };
            let Some(to) = self.receivers(set, range).filter(fits).min_by_key(|to| self.excess(*to, measure))
            else {
                too_large = too_large.or(measure.split_key(range).map(|key| (range, key)));
                continue;
            };
            // A new set need not wait for the ranges' cooldown.
            if is_urgent
                || self.sets[&to].summary.ranges.is_empty()
                || seconds_left(range.owner_age, self.policy.rest_seconds).is_none()
            {
                self.move_range(range, set, to, None, reason.to_owned());
            } else {
                rests = true;
            }
        }
        // A range that is smaller than every margin is not the cause of the imbalance.
        let margin = self.shares[measure as usize].values().map(|share| share.aim - share.even).min();
        match too_large.filter(|(range, _)| Some(measure.of(range)) > margin) {
            _ if !self.moved.is_empty() => {}
            _ if rests => self.plan.notes.push(format!("{reason}, but the ranges to move rest")),
            Some((range, at)) => self.split(range, at, reason),
            None => self.plan.notes.push(format!(
                "{reason}, but no move would help: its ranges are pinned, cannot be divided or fit nowhere"
            )),
        }
    }

    /// Splits a range that fits nowhere, unless the number of ranges is at its limit.
    fn split(&mut self, range: &RangeSummary, at: Bytes, reason: &str) {
        let reason = format!("{reason}; range {} is too large to move whole", Quoted(&range.keys.start));
        let count: usize = self.sets.values().map(|view| view.summary.ranges.len()).sum();
        if count + self.plan.actions.len() - self.moved.len() < self.policy.ranges_max as usize {
            self.plan.actions.push(Planned {
                action: RangeAction::Split { at },
                span: range.keys.clone(),
                reason,
            });
        } else {
            self.plan.notes.push(format!("{reason}, but the cluster has reached ranges_max"));
        }
    }

    /// Plans a move to `group` or, by default, to the target set's group with the fewest ranges.
    fn move_range(
        &mut self,
        range: &'a RangeSummary,
        from: SetId,
        to: SetId,
        group: Option<GroupId>,
        reason: String,
    ) {
        let view = &self.sets[&to];
        let ranges_of =
            |group: &GroupId| view.summary.ranges.iter().filter(|range| range.group == *group).count();
        let group = group
            .or_else(|| view.groups.iter().copied().min_by_key(ranges_of))
            .expect("a receiver has a group");
        let (start, end) = (range.keys.start.clone(), range.keys.end.clone());
        let action = RangeAction::Move { start, end, from: range.group, to: group };
        self.plan.actions.push(Planned { action, span: range.keys.clone(), reason });
        self.moved.push((range, from, to));
    }

    /// The other sets that have room for a range.
    fn receivers(&self, from: SetId, range: &RangeSummary) -> impl Iterator<Item = SetId> {
        self.active().filter(move |set| *set != from && range.bytes <= self.room(*set))
    }

    /// The bytes that a set can receive, after the moves so far.
    fn room(&self, set: SetId) -> u64 {
        let summary = self.sets[&set].summary;
        let incoming: u64 = self.moved.iter().filter(|moved| moved.2 == set).map(|moved| moved.0.bytes).sum();
        match summary.quota_bytes {
            0 => u64::MAX,
            capacity => {
                (capacity.saturating_mul(FULL_PERCENT) / 100).saturating_sub(summary.db_bytes + incoming)
            }
        }
    }

    fn active(&self) -> impl Iterator<Item = SetId> {
        self.shares[0].keys().copied()
    }

    /// A set's total bytes or write rate, depending on `measure`, after the moves planned so far.
    fn total(&self, set: SetId, measure: Measure) -> u64 {
        let sum = |is_counted: &dyn Fn(SetId, SetId) -> bool| -> u64 {
            self.moved
                .iter()
                .filter(|(_, from, to)| is_counted(*from, *to))
                .map(|(range, ..)| measure.of(range))
                .sum()
        };
        let own: u64 = self.sets[&set].summary.ranges.iter().map(|range| measure.of(range)).sum();
        own + sum(&|_, to| to == set) - sum(&|from, _| from == set)
    }

    fn share(&self, set: SetId, measure: Measure) -> Share {
        self.shares[measure as usize][&set]
    }

    /// How far a set is above its even share, after the moves so far.
    fn excess(&self, set: SetId, measure: Measure) -> i128 {
        i128::from(self.total(set, measure)) - i128::from(self.share(set, measure).even)
    }
}
