//! Moves between replica sets: a pure function from their summaries to actions. Each set plans for its own groups by itself.
//!
//! A draining set gives all its ranges to the emptiest others. Pinned ranges go to their groups. Then a set that is
//! `move_above_mean_percent` above the mean, in live bytes or in writes, is brought down to half of that. A range that fits nowhere is
//! split first. Nothing is planned while a move is in progress, since the measurements are changing.
//!
//! NO FLAPPING. A receiver stays within that aim in both measures, or below the floor from which a measure counts.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use engine::log::GroupId;

use super::{Condition, Plan, Planned, seconds_left};
use crate::cluster::ranges::summary::{RangeSummary, SetSummary};
use crate::remote::Room;
use crate::types::ranges::{Quoted, RangeAction, RangePolicy};
use crate::types::sets::SetId;

/// Percent of its quota from which a set gives ranges away without waiting.
const URGENT_PERCENT: u64 = 60;
/// Percent of its quota up to which a set receives ranges.
const FULL_PERCENT: u64 = Room::START_PERCENT;

/// A set whose measurements are current.
pub(in crate::cluster::ranges) struct SetView<'a> {
    pub(in crate::cluster::ranges) summary: &'a SetSummary,
    /// Its groups that may be given ranges and have a leader.
    pub(in crate::cluster::ranges) groups: Vec<GroupId>,
    pub(in crate::cluster::ranges) is_draining: bool,
}

/// What sets are compared by.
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

/// Plans. With a paused policy, only draining goes on.
pub(in crate::cluster::ranges) fn plan_sets(
    policy: &RangePolicy,
    sets: &BTreeMap<SetId, SetView<'_>>,
    held: &BTreeMap<Condition, Duration>,
) -> Plan {
    let mut planner = SetPlanner { policy, sets, held, moved: Vec::new(), plan: Plan::default() };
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
    sets: &'a BTreeMap<SetId, SetView<'a>>,
    held: &'a BTreeMap<Condition, Duration>,
    /// The moves so far, each from a set to a set.
    moved: Vec<(&'a RangeSummary, SetId, SetId)>,
    plan: Plan,
}

impl<'a> SetPlanner<'a> {
    fn drain(&mut self) {
        for (&set, view) in self.sets.iter().filter(|(_, view)| view.is_draining) {
            let mut ranges: Vec<_> = view.summary.ranges.iter().collect();
            ranges.sort_by_key(|range| Reverse(range.bytes));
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
                    self.receivers(set, range).min_by_key(|to| self.total(*to, Measure::Bytes))
                {
                    self.move_range(range, set, to, None, reason);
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
        let (mean, aim) = (self.mean(measure), self.aim(measure));
        let Some(set) = self.active().max_by_key(|set| self.total(*set, measure)) else { return };
        let (total, summary) = (self.total(set, measure), self.sets[&set].summary);
        let is_urgent = measure == Measure::Bytes
            && summary.quota_bytes > 0
            && total * 100 > summary.quota_bytes * URGENT_PERCENT;
        let condition = Condition::UnevenSets(measure);
        let wait = seconds_left(
            self.held.get(&condition).copied().unwrap_or_default(),
            self.policy.move_after_seconds,
        );
        let is_under_way = wait.is_none() && self.held.contains_key(&condition);
        let limit = if is_under_way { aim } else { mean + 2 * (aim - mean) };
        if total <= limit || total <= self.floor(measure) && !is_urgent {
            return;
        }
        self.plan.conditions.insert(condition);
        let reason = format!("set {set} has {total} {}, and the mean of the sets is {mean}", measure.unit());
        match wait.filter(|_| !is_urgent) {
            Some(left) => {
                self.plan.notes.push(format!("{reason}; ranges move if that holds for {left} s more"))
            }
            None if self.plan.actions.is_empty() => self.relieve(set, measure, is_urgent, &reason),
            // The next plan sees the result.
            None => {}
        }
    }

    fn relieve(&mut self, set: SetId, measure: Measure, is_urgent: bool, reason: &str) {
        let aim = self.aim(measure);
        let is_movable =
            |range: &&RangeSummary| measure.of(range) > 0 && self.policy.pinned_to(&range.keys).is_none();
        let mut ranges: Vec<_> = self.sets[&set].summary.ranges.iter().filter(is_movable).collect();
        ranges.sort_by_key(|range| Reverse(measure.of(range)));
        let (mut too_large, mut rests) = (None, false);
        for range in ranges {
            if self.total(set, measure) <= aim {
                break;
            }
            let other = if measure == Measure::Bytes { Measure::Writes } else { Measure::Bytes };
            let fits = |to: &SetId| {
                self.total(*to, measure) + measure.of(range) <= aim
                    && (is_urgent
                        || self.total(*to, other) + other.of(range) <= self.aim(other).max(self.floor(other)))
            };
            let Some(to) = self.receivers(set, range).filter(fits).min_by_key(|to| self.total(*to, measure))
            else {
                too_large = too_large.or(measure.split_key(range).map(|key| (range, key)));
                continue;
            };
            // A new set need not wait for ranges to rest.
            if is_urgent
                || self.sets[&to].summary.ranges.is_empty()
                || seconds_left(range.owner_age, self.policy.rest_seconds).is_none()
            {
                self.move_range(range, set, to, None, reason.to_owned());
            } else {
                rests = true;
            }
        }
        let count: usize = self.sets.values().map(|view| view.summary.ranges.len()).sum();
        // A range that is small beside the gap is not what keeps it open.
        let is_worth_it = |(range, _): &(&RangeSummary, _)| {
            measure.of(range) > aim - self.mean(measure) && count < self.policy.ranges_max as usize
        };
        match too_large.filter(is_worth_it) {
            _ if !self.moved.is_empty() => {}
            _ if rests => self.plan.notes.push(format!("{reason}, but the ranges to move rest")),
            Some((range, at)) => {
                let reason =
                    format!("{reason}; range {} is too large to move whole", Quoted(&range.keys.start));
                self.plan.actions.push(Planned {
                    action: RangeAction::Split { at },
                    span: range.keys.clone(),
                    reason,
                });
            }
            None => self.plan.notes.push(format!(
                "{reason}, but no move would help: its ranges are pinned, cannot be divided or fit nowhere"
            )),
        }
    }

    /// To the set's group with the fewest ranges, unless one is given.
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
        self.active().filter(move |set| {
            let summary = self.sets[set].summary;
            let incoming: u64 =
                self.moved.iter().filter(|moved| moved.2 == *set).map(|moved| moved.0.bytes).sum();
            let after = summary.db_bytes + incoming + range.bytes;
            *set != from
                && (summary.quota_bytes == 0
                    || range.bytes == 0
                    || after * 100 <= summary.quota_bytes * FULL_PERCENT)
        })
    }

    fn active(&self) -> impl Iterator<Item = SetId> {
        self.sets.iter().filter(|(_, view)| !view.is_draining && !view.groups.is_empty()).map(|(set, _)| *set)
    }

    /// After the moves so far.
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

    fn mean(&self, measure: Measure) -> u64 {
        self.active().map(|set| self.total(set, measure)).sum::<u64>() / self.active().count().max(1) as u64
    }

    fn aim(&self, measure: Measure) -> u64 {
        self.mean(measure) + self.mean(measure) * u64::from(self.policy.move_above_mean_percent) / 200
    }

    /// Up to here a set is left alone, however uneven the sets are.
    fn floor(&self, measure: Measure) -> u64 {
        if measure == Measure::Bytes { self.policy.split_bytes } else { self.policy.move_writes_per_second }
    }
}

#[cfg(test)]
mod tests {
    use engine::KeyRange;

    use super::*;
    use crate::cluster::ranges::summary::GroupSummary;

    const LONG: Duration = Duration::from_secs(1_000_000);

    /// A range of keys from `start` to `end` with a set, and the bytes and writes of each key. Set N has group N + 1.
    type Model = Vec<(u8, u8, SetId, u64, u64)>;

    fn plan_for(
        model: &Model,
        sets: SetId,
        draining: Option<SetId>,
        quota_bytes: u64,
        age: Duration,
    ) -> Plan {
        let key = |number: u8| Bytes::copy_from_slice(&[number]);
        let summary = |set: SetId| {
            let ranges: Vec<_> = (model.iter().filter(|range| range.2 == set))
                .map(|&(start, end, _, bytes, writes)| {
                    let (count, middle) =
                        (u64::from(end - start), (end - start > 1).then(|| key(start.midpoint(end))));
                    RangeSummary {
                        keys: KeyRange { start: key(start), end: Some(key(end)) },
                        group: set + 1,
                        count,
                        bytes: bytes * count,
                        writes_per_second: writes * count,
                        write_bytes_per_second: 0,
                        owner_age: age,
                        split_keys: (middle.clone(), middle),
                    }
                })
                .collect();
            let groups =
                [(set + 1, GroupSummary { leader: 1, term: 1, voters: Vec::new(), committed: 0 })].into();
            SetSummary { db_bytes: ranges.iter().map(|range| range.bytes).sum(), ranges, groups, quota_bytes }
        };
        let summaries: Vec<_> = (0..sets).map(summary).collect();
        let view = |(set, summary)| {
            (set, SetView { summary, groups: vec![set + 1], is_draining: draining == Some(set) })
        };
        let held =
            [Measure::Bytes, Measure::Writes].map(|measure| (Condition::UnevenSets(measure), age)).into();
        let policy = RangePolicy { split_bytes: 100, move_writes_per_second: 100, ..RangePolicy::default() };
        plan_sets(&policy, &(0..).zip(&summaries).map(view).collect(), &held)
    }

    /// Takes plans until one is empty; returns the keys of each set.
    fn settle(
        mut model: Model,
        sets: SetId,
        draining: Option<SetId>,
        quota_bytes: u64,
        age: Duration,
    ) -> Vec<u8> {
        for _ in 0..100 {
            let actions = plan_for(&model, sets, draining, quota_bytes, age).actions;
            if actions.is_empty() {
                let keys =
                    |set| model.iter().filter(|range| range.2 == set).map(|range| range.1 - range.0).sum();
                return (0..sets).map(keys).collect();
            }
            for Planned { action, span, .. } in actions {
                let at = model.iter().position(|range| range.0 == span.start[0]).unwrap();
                match action {
                    RangeAction::Move { to, .. } => model[at].2 = to - 1,
                    RangeAction::Split { at: key } => {
                        model.insert(at, model[at]);
                        (model[at].1, model[at + 1].0) = (key[0], key[0]);
                    }
                    other => panic!("{other}"),
                }
            }
        }
        panic!("it never settles: {model:?}");
    }

    #[test]
    fn sets_even_out_and_then_nothing_moves() {
        for (bytes, writes, why) in [(10, 0, "by size"), (0, 10, "by load"), (10, 10, "by both")] {
            let keys = settle(vec![(0, 240, 0, bytes, writes)], 3, None, 0, LONG);
            assert!(keys.iter().all(|keys| *keys <= 90), "{why}: {keys:?}");
        }
    }

    #[test]
    fn size_and_load_do_not_undo_each_other() {
        let keys = settle(vec![(0, 100, 0, 100, 1), (100, 200, 1, 1, 100)], 2, None, 0, LONG);
        assert_eq!(keys, [100, 100]);
    }

    #[test]
    fn moves_wait_for_a_reason_and_for_room() {
        let (now, one) = (Duration::ZERO, |bytes| vec![(0, 100, 0, bytes, 0)]);
        let two = vec![(0, 50, 0, 10, 0), (50, 100, 1, 10, 0)];
        for (model, draining, quota, age, want, why) in [
            (one(1), None, 0, LONG, [100, 0], "below split_bytes"),
            (one(10), None, 0, now, [100, 0], "the condition has not held yet"),
            (one(10), None, 1500, now, [50, 50], "above 60 % of the quota nothing waits"),
            (two.clone(), Some(1), 0, now, [100, 0], "a draining set is emptied at once"),
            (two, Some(1), 1100, now, [50, 50], "the receiver would be above 80 % of its quota"),
        ] {
            assert_eq!(settle(model, 2, draining, quota, age), want, "{why}");
        }
    }
}
