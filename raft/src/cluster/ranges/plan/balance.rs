//! Plans range moves between raft groups, to balance load and to satisfy pins (prefixes that the policy
//! assigns to a given group).
//!
//! A group is overloaded once its load is `move_above_mean_percent` above the mean, and sampling error cannot
//! explain the excess. When that has held long enough, the load is brought down to the AIM, which is half as
//! far above the mean, in the first of these ways that helps:
//!
//! 1. Its ranges go to the least loaded groups, if those stay within the aim.
//! 2. A range that is too hot for that is split.
//! 3. Ranges that cannot be split go to a group whose load then stays clearly below the sender's.
//!
//! Moves that together would change little are not made: the stray writes beside one hot key would otherwise
//! move ranges for ever.

use std::cmp::Reverse;

use engine::log::GroupId;
use sorted::DynSort as _;

use super::{Condition, LOAD_UNIT, Planner, seconds_left};
use crate::types::ranges::{Quoted, RangeAction};

/// A group counts as overloaded only if its sampled load is this many standard deviations above the mean.
const DEVIATIONS: u64 = 3;

impl Planner<'_> {
    pub(super) fn move_pinned(&mut self) {
        for (at, range) in self.layout.ranges.iter().enumerate() {
            let Some(to) = self.pins[at].filter(|to| *to != range.group && !self.is_taken[at]) else {
                continue;
            };
            if self.layout.is_divided && !self.layout.groups.contains_key(&to) {
                // It is to move to another set, and stays as it is until then.
                self.is_taken[at] = true;
                continue;
            }
            let reason = format!("range {} is pinned to group {to}", Quoted(&range.keys.start));
            match [to, range.group].into_iter().find(|group| !self.is_ready(*group)) {
                Some(group) => {
                    self.note(format!("{reason}, but group {group} is not active or has no leader"))
                }
                None => self.move_range(at, to, reason),
            }
        }
    }

    pub(super) fn balance(&mut self) {
        let (policy, mean, aim) = (self.policy, self.mean(), self.aim());
        let mut busiest_first: Vec<(GroupId, u64)> = self.loads.clone().into_iter().collect();
        busiest_first.dyn_sort_by_key(|(_, load)| Reverse(*load));
        for (group, load) in busiest_first {
            let condition = Condition::Overloaded(group);
            let held = self.held.get(&condition);
            let is_under_way =
                held.is_some_and(|held| seconds_left(*held, policy.move_after_seconds).is_none());
            let noise = DEVIATIONS * load.saturating_mul(self.layout.load_resolution).isqrt();
            let limit = if is_under_way { aim } else { mean + noise.max(2 * (aim - mean)) };
            if load <= limit.max(policy.move_writes_per_second * LOAD_UNIT) {
                continue;
            }
            let reason = format!(
                "group {group} has {} writes/s, and the mean of the groups is {}",
                load / LOAD_UNIT,
                mean / LOAD_UNIT
            );
            match self.must_hold(condition, policy.move_after_seconds) {
                Some(left) => self.note(format!("{reason}; ranges move if that holds for {left} s more")),
                None => self.relieve(group, &reason),
            }
        }
    }

    /// Whether ranges can move to and from a group.
    pub(super) fn is_ready(&self, group: GroupId) -> bool {
        self.layout.groups.get(&group).is_some_and(|group| group.leader != 0)
    }

    /// Whether a ready group can take the additional `load` without coming close to overload.
    pub(super) fn has_room(&self, group: GroupId, load: u64) -> bool {
        let floor = self.policy.move_writes_per_second * LOAD_UNIT / 2;
        load == 0 || self.loads[&group] + load <= self.aim().max(floor)
    }

    /// Plans the move of the range at index `at` to group `to`. Both groups must be ready.
    pub(super) fn move_range(&mut self, at: usize, to: GroupId, reason: String) {
        let range = &self.layout.ranges[at];
        self.is_taken[at] = true;
        self.loads.entry(range.group).and_modify(|load| *load -= range.load);
        self.loads.entry(to).and_modify(|load| *load += range.load);
        let (start, end) = (range.keys.start.clone(), range.keys.end.clone());
        self.act(RangeAction::Move { start, end, from: range.group, to }, range.keys.clone(), reason);
    }

    fn mean(&self) -> u64 {
        self.loads.values().sum::<u64>() / self.loads.len().max(1) as u64
    }

    fn aim(&self) -> u64 {
        self.mean() + self.mean() * u64::from(self.policy.move_above_mean_percent) / 200
    }

    fn relieve(&mut self, group: GroupId, reason: &str) {
        let (ranges, aim) = (&self.layout.ranges, self.aim());
        let owned = || (0..ranges.len()).filter(move |at| ranges[*at].group == group);
        if owned().any(|at| self.is_taken[at]) {
            // The next plan sees the result.
            return;
        }
        let others = self.loads.iter().filter(|(other, _)| **other != group && self.is_ready(**other));
        let Some(least) = others.map(|(_, load)| *load).min().filter(|_| self.is_ready(group)) else {
            return self.note(format!("{reason}, but it or all other groups have no leader"));
        };
        let mut movable: Vec<usize> =
            owned().filter(|at| self.pins[*at].is_none() && ranges[*at].load > 0).collect();
        movable.dyn_sort_by_key(|at| Reverse(ranges[*at].load));
        if self.try_moves(group, &movable, &|_| aim, reason) {
            return;
        }
        // Its halves must not be cold enough to merge again.
        let split_above = aim.saturating_sub(least).max(2 * self.policy.merge_writes_per_second * LOAD_UNIT);
        let mut too_hot = movable.iter().filter(|at| least < aim && ranges[**at].load > split_above);
        if let Some((at, key)) = too_hot.find_map(|at| Some((*at, self.load_split_key(*at)?))) {
            let name = Quoted(&ranges[at].keys.start);
            if self.try_split(at, Some(key), format!("{reason}; range {name} is too hot to move whole")) {
                return;
            }
        }
        let margin = aim - self.mean();
        if !self.try_moves(group, &movable, &|sender| sender.saturating_sub(margin), reason) {
            self.note(format!("{reason}, but no move would help: its load is pinned or cannot be divided"));
        }
    }

    /// Plans moves off `group`. `limit` maps the group's load to the maximum load of a target group. Returns
    /// whether any move was found, even if it must wait for a cooldown.
    fn try_moves(
        &mut self,
        group: GroupId,
        movable: &[usize],
        limit: &dyn Fn(u64) -> u64,
        reason: &str,
    ) -> bool {
        let ranges = &self.layout.ranges;
        let rested = movable.iter().copied().filter(|at| self.must_rest(ranges[*at].owner_age).is_none());
        let moves = self.choose_moves(group, rested.collect(), limit);
        if moves.is_empty() {
            let later = self.choose_moves(group, movable.to_vec(), limit);
            let rests = later.iter().filter_map(|(at, _)| self.must_rest(ranges[*at].owner_age));
            let Some(left) = rests.max() else { return false };
            self.note(format!("{reason}, but the ranges to move rest for {left} s more"));
        }
        for (at, to) in moves {
            self.move_range(at, to, format!("{reason}; the range has {}", ranges[at].load / LOAD_UNIT));
        }
        true
    }

    /// Chooses the ranges to move, each with its target group. Empty if the moves would barely reduce the
    /// load of `group`.
    fn choose_moves(
        &self,
        group: GroupId,
        mut movable: Vec<usize>,
        limit: &dyn Fn(u64) -> u64,
    ) -> Vec<(usize, GroupId)> {
        let (mean, aim, mut loads) = (self.mean(), self.aim(), self.loads.clone());
        let load_of = |at: usize| self.layout.ranges[at].load;
        loads.retain(|other, _| *other != group && self.is_ready(*other));
        let (mut own, mut moves) = (self.loads[&group], Vec::new());
        while own > aim
            && let Some((to, theirs)) = loads.iter_mut().min_by_key(|(_, load)| **load)
        {
            let (ideal, room) =
                ((own - mean).min(mean.saturating_sub(*theirs)), limit(own).saturating_sub(*theirs));
            let fitting = (0..movable.len()).filter(|place| load_of(movable[*place]) <= room);
            let Some(place) = fitting.min_by_key(|place| load_of(movable[*place]).abs_diff(ideal)) else {
                break;
            };
            let at = movable.remove(place);
            own -= load_of(at);
            *theirs += load_of(at);
            moves.push((at, *to));
        }
        if own <= aim || self.loads[&group] - own >= (aim - mean) / 2 { moves } else { Vec::new() }
    }
}
