//! The planner: a pure function from the policy and the measured ranges to actions, each with its reason.
//!
//! Actions that the policy's split rules and pinned prefixes require come first. Then `split` divides large
//! and hot ranges, at a key from `boundary`; `balance` evens out the groups' load; `merge` joins small cold
//! neighbours; `leaders` spreads the leaders. A range that one of these stages changes is left alone by the
//! later ones. `sets` plans the moves between replica sets.
//!
//! NO FLAPPING. The result of an action never triggers the opposite action:
//! * Ranges merge only below half of the split thresholds.
//! * Moves start when a group's load is `move_above_mean_percent` above the mean, and aim for half of that
//!   excess. A move that prepares a merge keeps the receiving group within that aim.
//! * A leader moves only if the leaders are spread more evenly afterwards.
//!
//! A load that changes could still undo an action, so a [`Condition`] must hold for a while, and each change
//! is followed by a cooldown (the rest period).

mod balance;
mod boundary;
mod leaders;
mod merge;
mod sets;
mod split;
#[cfg(test)]
mod tests;

pub(super) use boundary::split_key;
pub(super) use sets::{SetView, plan_sets};

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use engine::KeyRange;
use engine::log::GroupId;
use sorted::VecMap;

use crate::types::HOME;
use crate::types::ranges::{RangeAction, RangePolicy};

/// The fixed-point scale of load values: this value stands for one write per second.
pub(super) const LOAD_UNIT: u64 = 1000;
/// Maximum number of explanatory notes in a plan. Further notes are replaced by a single note with their
/// count.
const NOTES_MAX: usize = 100;

/// The measured ranges, groups and members: the planner's input.
#[derive(Debug, Clone)]
pub(super) struct Layout {
    /// All ranges, in key order.
    pub(super) ranges: Vec<RangeView>,
    /// Only the groups that may be given ranges.
    pub(super) groups: VecMap<GroupId, GroupView>,
    /// Whether the cluster has several replica sets. If so, the layout describes one set, and the home group
    /// takes no ranges.
    pub(super) is_divided: bool,
    /// The voters that are available.
    pub(super) members: BTreeSet<u64>,
    /// The voters that lead only at an operator's request.
    pub(super) tiebreakers: BTreeSet<u64>,
    /// The load that one sample stands for.
    pub(super) load_resolution: u64,
}

#[derive(Debug, Clone)]
pub(super) struct RangeView {
    pub(super) keys: KeyRange,
    pub(super) group: GroupId,
    pub(super) bytes: u64,
    /// The write rate, in [`LOAD_UNIT`]s.
    pub(super) load: u64,
    /// The distribution of the range's bytes, in key order. Needed only above `split_bytes`.
    pub(super) size_points: Vec<Point>,
    /// The distribution of the range's writes, in key order.
    pub(super) load_points: Vec<Point>,
    /// The range belongs to another replica set, or is moving to one: the planner skips it.
    pub(super) is_fixed: bool,
    /// Whether the reconciler made the boundary at the range's start.
    pub(super) is_automatic: bool,
    /// The age of the boundary at the range's start.
    pub(super) boundary_age: Duration,
    /// Time since any of the range's keys last moved.
    pub(super) owner_age: Duration,
}

#[derive(Debug, Clone)]
pub(super) struct GroupView {
    /// The leader's member ID; 0 for none.
    pub(super) leader: u64,
    /// The preferred leader's member ID; 0 unless one was set.
    pub(super) preferred: u64,
    pub(super) is_set_by_hand: bool,
    /// Time since its leader or its preferred leader last changed.
    pub(super) leader_age: Duration,
}

/// A share of a range's bytes or writes, at a key.
#[derive(Debug, Clone)]
pub(super) struct Point {
    pub(super) key: Bytes,
    pub(super) weight: u64,
    /// Whether the sample is from the later half of the periods in which the range was written. Always
    /// `false` for size points.
    pub(super) is_recent: bool,
}

/// A condition that must hold for some time before the planner acts on it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Condition {
    /// The range with this start and end has too many writes.
    Hot(Bytes, Option<Bytes>),
    /// The ranges on both sides of this boundary are small and cold.
    Cold(Bytes),
    Overloaded(GroupId),
    UnevenLeaders,
    UnevenSets(sets::Measure),
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) actions: Vec<Planned>,
    /// The reasons why actions were skipped.
    pub(super) notes: Vec<String>,
    /// The conditions that hold now.
    pub(super) conditions: BTreeSet<Condition>,
}

#[derive(Debug)]
pub(super) struct Planned {
    pub(super) action: RangeAction,
    /// The range to split or move, or the two to merge, as they are after the earlier actions.
    pub(super) span: KeyRange,
    pub(super) reason: String,
}

/// Computes a plan. `held` gives how long each condition of the last plan has held continuously.
pub(super) fn plan(policy: &RangePolicy, layout: &Layout, held: &VecMap<Condition, Duration>) -> Plan {
    let mut loads: VecMap<GroupId, u64> = layout
        .groups
        .keys()
        .filter(|group| **group != HOME || !layout.is_divided)
        .map(|group| (*group, 0))
        .collect();
    for range in &layout.ranges {
        loads.entry(range.group).and_modify(|load| *load += range.load);
    }
    let mut planner = Planner {
        policy,
        layout,
        held,
        required: policy.required_boundaries(),
        pins: layout.ranges.iter().map(|range| policy.pinned_to(&range.keys)).collect(),
        is_taken: layout.ranges.iter().map(|range| range.is_fixed).collect(),
        range_count: layout.ranges.len(),
        loads,
        plan: Plan::default(),
    };
    planner.split_at_rules();
    planner.move_pinned();
    planner.merge_at_rules();
    planner.split_large_and_hot();
    planner.balance();
    planner.merge_small_and_cold();
    planner.spread_leaders();
    let mut plan = planner.plan;
    if plan.notes.len() > NOTES_MAX {
        let more = plan.notes.drain(NOTES_MAX..).count();
        plan.notes.push(format!("{more} more notes are not shown"));
    }
    plan
}

/// The state of a plan being built. Ranges are identified by their index in the layout.
struct Planner<'a> {
    policy: &'a RangePolicy,
    layout: &'a Layout,
    held: &'a VecMap<Condition, Duration>,
    /// The boundaries that rules and pins need, each with its prefix.
    required: VecMap<Bytes, &'a str>,
    /// The group that each range is pinned to.
    pins: Vec<Option<GroupId>>,
    /// For each range, whether it is excluded from further actions: this plan changes it, the next one must,
    /// or it is fixed.
    is_taken: Vec<bool>,
    /// The number of ranges after the splits so far.
    range_count: usize,
    /// The load of each group after the moves so far.
    loads: VecMap<GroupId, u64>,
    plan: Plan,
}

impl Planner<'_> {
    fn act(&mut self, action: RangeAction, span: KeyRange, reason: String) {
        self.plan.actions.push(Planned { action, span, reason });
    }

    fn note(&mut self, note: String) {
        self.plan.notes.push(note);
    }

    /// Records that `condition` holds now. Returns the number of seconds until it will have held for
    /// `seconds`, or `None` if it already has.
    fn must_hold(&mut self, condition: Condition, seconds: u64) -> Option<u64> {
        let held = self.held.get(&condition).copied().unwrap_or_default();
        self.plan.conditions.insert(condition);
        seconds_left(held, seconds)
    }

    /// The remaining cooldown, in seconds, of a range or leader that last changed `age` ago; `None` if the
    /// cooldown is over.
    fn must_rest(&self, age: Duration) -> Option<u64> {
        seconds_left(age, self.policy.rest_seconds)
    }
}

fn seconds_left(passed: Duration, seconds: u64) -> Option<u64> {
    seconds.checked_sub(passed.as_secs()).filter(|left| *left > 0)
}
