//! Tracks the ranges over time, as input for the planner: their sizes and load, when they last changed, and
//! how long each condition for an action, such as an overload, has held.
//!
//! None of it is persisted. A member that starts takes every boundary, owner and leader as new, so it waits a
//! whole cooldown (rest period) before it changes one.
//!
//! Each update of the survey counts the keys. It measures bytes only for the few ranges with the oldest
//! measurements, and for ranges that are new, have changed much or are to be split. The other sizes are
//! extrapolated from the number of keys.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use engine::KeyRange;
use engine::log::GroupId;
use sorted::{DynSort as _, VecMap};
use tokio::time::Instant;

use super::RangeInputs;
use super::load::LoadWindow;
use super::plan::{Condition, GroupView, LOAD_UNIT, Layout, Plan, RangeView, plan, split_key};
use super::size::{IndexReader, Size};
use super::summary::RangeSummary;
use crate::cluster::Tiebreakers;
use crate::remote::Remote;
use crate::state::{Placement, Ranges, meet};
use crate::types::ranges::{RangePolicy, RangeStats};
use crate::types::sets::FIRST_SET;
use crate::types::{HOME, Result};

/// The measurements and ages of the ranges, as input for the planner.
#[derive(Default)]
pub(super) struct Survey {
    pub(super) load: LoadWindow,
    /// The tracked ranges, in key order.
    ranges: Vec<Tracked>,
    /// Each group's leader and preferred leader, and the time at which either last changed.
    leaders: VecMap<GroupId, ((u64, u64), Instant)>,
    conditions: Conditions,
}

/// Since when each condition of the last plan has held.
#[derive(Default)]
pub(super) struct Conditions(VecMap<Condition, Instant>);

impl Conditions {
    pub(super) fn held(&self) -> VecMap<Condition, Duration> {
        self.0.iter().map(|(condition, since)| (condition.clone(), since.elapsed())).collect()
    }

    pub(super) fn follow(&mut self, plan: &Plan) {
        let since = |condition: &Condition| {
            (condition.clone(), self.0.get(condition).copied().unwrap_or_else(Instant::now))
        };
        self.0 = plan.conditions.iter().map(since).collect();
    }
}

/// The ranges at one moment, and the plan for them.
pub(super) struct Report {
    pub(super) policy: RangePolicy,
    pub(super) policy_version: u64,
    pub(super) stats: Vec<RangeStats>,
    pub(super) plan: Plan,
    /// The ranges of this member's set.
    pub(super) own: Vec<RangeSummary>,
}

struct Tracked {
    keys: KeyRange,
    group: GroupId,
    /// When the boundary at the range's start was first seen.
    boundary_since: Instant,
    /// The time since which the range's group has owned all of its keys.
    owner_since: Instant,
    /// The number of live keys, and the revision at which they were counted; the revision is 0 before the
    /// first count.
    count: (u64, i64),
    /// The last size measurement and its revision, which is 0 before the first measurement. The size
    /// distribution is kept only if the range is too large.
    size: (Size, i64),
    /// The key at which the policy would split the range in half, according to `size`.
    middle: Option<Bytes>,
}

impl Survey {
    /// Updates the survey, and computes a plan. Measures the `measurements` ranges with the oldest sizes, and
    /// ranges that are too large or whose key count has changed by over a quarter.
    ///
    /// # Errors
    /// [`crate::Error::Storage`].
    pub(super) async fn report(
        &mut self,
        io: &RangeInputs,
        usable: &BTreeSet<GroupId>,
        measurements: usize,
    ) -> Result<Report> {
        let placement = io.applied.placement();
        let map = &placement.ranges;
        let (policy, now) = (map.automatic.policy(), Instant::now());
        self.follow(map, now);
        self.measure(&io.remote, &policy, measurements).await?;
        let (stats, ranges): (Vec<_>, Vec<_>) =
            self.ranges.iter().map(|range| self.view(range, &placement, &policy, now)).unzip();
        let own = self
            .ranges
            .iter()
            .zip(&stats)
            .zip(&ranges)
            .filter(|((range, _), _)| placement.is_own(range.group));
        let summary = |((range, stats), view): ((&Tracked, &RangeStats), &RangeView)| RangeSummary {
            keys: range.keys.clone(),
            group: range.group,
            count: stats.keys,
            bytes: stats.bytes,
            writes_per_second: stats.writes_per_second,
            write_bytes_per_second: stats.write_bytes_per_second,
            owner_age: view.owner_age,
            split_keys: (
                range.middle.clone(),
                placement.sets.is_divided().then(|| view.load_split_key(&policy)).flatten(),
            ),
        };
        let own = own.map(summary).collect();
        let mut own_groups: BTreeSet<GroupId> = usable.iter().copied().chain([HOME]).collect();
        own_groups.retain(|group| placement.is_own(*group));
        let layout = Layout {
            ranges,
            groups: self.groups(io, map, &own_groups, now),
            is_divided: placement.sets.is_divided(),
            members: available_voters(io),
            tiebreakers: Tiebreakers::find(&io.applied, &io.links).members,
            load_resolution: self.load.resolution(),
        };
        let plan = plan(&policy, &layout, &self.conditions.held());
        self.conditions.follow(&plan);
        Ok(Report { policy, policy_version: map.automatic.policy_version, stats, plan, own })
    }

    /// Updates the tracked ranges to match the range map. A range inherits its times from the ranges that had
    /// its keys.
    fn follow(&mut self, map: &Ranges, now: Instant) {
        let old = std::mem::take(&mut self.ranges);
        for (keys, group) in map.all() {
            let first = old.partition_point(|range| range.keys.start <= keys.start).saturating_sub(1);
            let overlaps = |range: &&Tracked| keys.end.as_ref().is_none_or(|end| range.keys.start < *end);
            let owners = old[first..].iter().take_while(overlaps);
            let owner_since =
                owners.map(|range| if range.group == group { range.owner_since } else { now }).max();
            let same_start = old.get(first).filter(|range| range.keys.start == keys.start);
            // A move between sets changes the size without a new revision.
            let same = same_start.filter(|range| range.keys == keys && range.group == group);
            self.ranges.push(Tracked {
                group,
                boundary_since: same_start.map_or(now, |range| range.boundary_since),
                owner_since: owner_since.unwrap_or(now),
                count: same.map(|range| range.count).unwrap_or_default(),
                middle: same.and_then(|range| range.middle.clone()),
                size: same.map(|range| range.size.clone()).unwrap_or_default(),
                keys,
            });
        }
    }

    async fn measure(&mut self, remote: &Remote, policy: &RangePolicy, measurements: usize) -> Result<()> {
        let split_bytes = policy.split_bytes;
        let (mut index, revision) =
            (IndexReader::new(&remote.engine, &remote.disk), remote.engine.revision());
        let mut oldest_first: Vec<&mut Tracked> = self.ranges.iter_mut().collect();
        oldest_first.dyn_sort_by_key(|range| range.size.1);
        for (place, range) in oldest_first.into_iter().enumerate() {
            if range.count.1 != revision {
                range.count = (index.count(&range.keys).await?, revision);
            }
            let (count, (size, measured_at)) = (range.count.0, &range.size);
            let is_too_large = range.bytes() > split_bytes;
            let is_due = place < measurements || is_too_large || count.abs_diff(size.keys) > size.keys / 4;
            if is_due && *measured_at != revision || is_too_large && size.points.is_empty() {
                let mut size = index.measure(&range.keys, count).await?;
                range.middle = split_key(policy, &range.keys, &size.points, 0);
                if size.bytes <= split_bytes {
                    size.points = Vec::new();
                }
                range.size = (size, revision);
            }
        }
        Ok(())
    }

    fn view(
        &self,
        range: &Tracked,
        placement: &Placement,
        policy: &RangePolicy,
        now: Instant,
    ) -> (RangeStats, RangeView) {
        let (keys, load) = (&range.keys, self.load.of(&range.keys));
        let is_automatic = placement.ranges.automatic.boundaries.contains(&keys.start);
        let stats = RangeStats {
            start: keys.start.clone(),
            end: keys.end.clone(),
            group: range.group,
            keys: range.count.0,
            bytes: range.bytes(),
            writes_per_second: (load.writes + LOAD_UNIT / 2) / LOAD_UNIT,
            write_bytes_per_second: load.bytes_per_second,
            is_automatic,
            pinned_to: policy.pinned_to(keys),
        };
        let view = RangeView {
            keys: keys.clone(),
            group: range.group,
            bytes: stats.bytes,
            load: load.writes,
            size_points: range.size.0.points.clone(),
            load_points: load.points,
            is_fixed: !placement.is_own(range.group)
                || placement.sets.jobs.iter().any(|job| meet(&job.keys, keys)),
            is_automatic,
            boundary_age: now - range.boundary_since,
            owner_age: now - range.owner_since,
        };
        (stats, view)
    }

    fn groups(
        &mut self,
        io: &RangeInputs,
        map: &Ranges,
        usable: &BTreeSet<GroupId>,
        now: Instant,
    ) -> VecMap<GroupId, GroupView> {
        self.leaders.retain(|id, _| usable.contains(id));
        let view = |&id: &GroupId| {
            let leader = io.groups.get(id).map_or(0, |group| group.status().leader);
            let preferred = io.applied.group(id).map_or(0, |group| group.leader);
            let known = self.leaders.entry(id).or_insert(((leader, preferred), now));
            if known.0 != (leader, preferred) {
                *known = ((leader, preferred), now);
            }
            let is_set_by_hand = preferred != 0 && !map.automatic.leaders.contains(&id);
            (id, GroupView { leader, preferred, is_set_by_hand, leader_age: now - known.1 })
        };
        usable.iter().map(view).collect()
    }
}

impl Tracked {
    fn bytes(&self) -> u64 {
        let size = &self.size.0;
        let scaled = u128::from(size.bytes) * u128::from(self.count.0) / u128::from(size.keys.max(1));
        u64::try_from(scaled).unwrap_or(u64::MAX)
    }
}

fn available_voters(io: &RangeInputs) -> BTreeSet<u64> {
    let home = &io.groups.home;
    let placement = io.applied.placement();
    let mut voters = match placement.own_set {
        FIRST_SET => &home.configuration().voters & &io.applied.member_ids(),
        set => placement.members(set).iter().copied().collect(),
    };
    voters.retain(|voter| *voter == home.member() || io.links.connected_since(*voter).is_some());
    voters
}
