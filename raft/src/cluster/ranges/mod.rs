//! Splits, merges and moves key ranges automatically, according to the range policy.
//!
//! Every member of a cluster with several groups measures the ranges and computes a plan, ten times per
//! `load_window_seconds`. Only the home leader executes the plan. So any member can show it, and a new leader
//! already knows how long each range has been unchanged and how long each condition, such as an overload, has
//! held.
//!
//! * `size` estimates a range's live bytes, and `load` its write rate.
//! * `survey` tracks both for all ranges, and records when each range last changed.
//! * `plan` is a pure function from the survey to actions. `reconciler` executes the actions one at a time.
//! * `summary` defines the measurements that replica sets exchange. Each set measures and plans for its own
//!   groups; the home leader also plans the moves between sets.
//! * `fit` checks that every member of a set has room for a range.
//!
//! The reconciler keeps nothing that a crash could lose: each action is one entry in the home log, and the
//! next plan starts from the applied state.

mod fit;
mod load;
mod plan;
mod reconciler;
mod size;
mod summary;
mod survey;

#[cfg(test)]
pub(crate) use summary::SetSummary;

use std::collections::BTreeSet;
use std::sync::Arc;

use engine::Engine;
use engine::log::GroupId;
use parking_lot::Mutex;
use sorted::VecMap;

use super::router::Router;
use crate::consensus::GroupSet;
use crate::remote::Remote;
use crate::replica::OtherGroups;
use crate::replica::{AppliedState, Availability, LoadSampler};
use crate::transport::Links;
use crate::types::ranges::{ActionCounts, PlannedAction, RangeAction, RangePlan, RangePolicy, RangeStats};
use crate::types::request::RetirementStage;
use crate::types::{Boxed, Error, boxed};
use crate::types::{HOME, Result};
use engine::KeyRange;
use plan::{Plan, SetView, plan_sets};
use summary::RangeSummary;
use survey::Conditions;
use survey::{Report, Survey};

/// Number of least recently measured ranges that a request for statistics or a plan measures again. Ranges
/// that are too large, or whose key count has changed much, are measured in addition.
const REQUEST_MEASUREMENTS: usize = 64;

/// The dependencies of a [`RangeManager`].
pub(crate) struct RangeInputs {
    pub(crate) engine: Arc<Engine>,
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) availability: Arc<Availability>,
    pub(crate) load: Arc<LoadSampler>,
    pub(crate) other_groups: Arc<OtherGroups>,
    pub(crate) remote: Arc<Remote>,
    /// The backend quota; 0 for none.
    pub(crate) quota_bytes: u64,
    pub(crate) groups: Arc<GroupSet>,
    pub(crate) links: Arc<Links>,
    pub(crate) router: Arc<Router>,
}

/// Measures the ranges, and plans and executes splits, merges and moves.
pub(crate) struct RangeManager {
    io: RangeInputs,
    /// The measurements of the ranges. The mutex is async because it is held across yields while the index is
    /// read.
    survey: tokio::sync::Mutex<Survey>,
    set_conditions: Mutex<Conditions>,
    last_stats: Mutex<Arc<[RangeStats]>>,
    counts: Mutex<[ActionCounts; RangeAction::KINDS.len()]>,
}

impl RangeManager {
    pub(crate) fn new(io: RangeInputs) -> RangeManager {
        let counts = RangeAction::KINDS.map(|kind| ActionCounts { kind, ..ActionCounts::default() });
        RangeManager {
            io,
            survey: Default::default(),
            set_conditions: Mutex::default(),
            last_stats: Mutex::default(),
            counts: Mutex::new(counts),
        }
    }

    /// The groups that may be given ranges.
    pub(crate) fn usable_groups(&self) -> BTreeSet<GroupId> {
        let others = self.io.applied.numbered().1.into_iter().map(|(group, _)| group);
        let retiring = self.io.applied.retirements();
        let home = (!self.io.applied.is_divided()).then_some(HOME);
        others.filter(|group| !retiring.contains_key(group)).chain(home).collect()
    }

    /// Returns the statistics of each range.
    ///
    /// # Errors
    /// [`crate::Error::Storage`].
    pub(crate) fn stats(&self) -> Boxed<'_, Result<Vec<RangeStats>>> {
        boxed(async move {
            let Report { mut stats, own, .. } = self.report(REQUEST_MEASUREMENTS).await?;
            let (summaries, placement) =
                (self.with_other_sets(own, false).await, self.io.applied.placement());
            for stats in stats.iter_mut().filter(|stats| !placement.is_own(stats.group)) {
                let set = placement.sets.of_group(stats.group);
                let summary = summaries.get(&set).ok_or(Error::SetUnavailable(set))?;
                // A range that has only just changed is not measured yet.
                if let Some(range) =
                    summary.range(&KeyRange { start: stats.start.clone(), end: stats.end.clone() })
                {
                    (stats.keys, stats.bytes) = (range.count, range.bytes);
                    (stats.writes_per_second, stats.write_bytes_per_second) =
                        (range.writes_per_second, range.write_bytes_per_second);
                }
            }
            Ok(stats)
        })
    }

    /// Computes the current plan of splits, merges and moves, without executing it.
    ///
    /// # Errors
    /// [`crate::Error::Storage`].
    pub(crate) fn plan(&self) -> Boxed<'_, Result<RangePlan>> {
        boxed(async move {
            if !self.has_groups() {
                let inactive = Some("the cluster has one raft group".to_owned());
                return Ok(RangePlan { inactive, ..RangePlan::default() });
            }
            let Report { policy, mut plan, own, .. } = self.report(REQUEST_MEASUREMENTS).await?;
            let between = self.plan_between_sets(&policy, own).await;
            plan.actions.extend(between.actions);
            plan.notes.extend(between.notes);
            plan.notes.extend(self.io.applied.placement().sets.abandoned.values().cloned());
            let retirements = self.io.applied.retirements().into_iter();
            let draining = retirements.filter(|(_, stage)| *stage == RetirementStage::Draining).map(|(group, _)| {
            format!("group {group} is draining; it is retired once its ranges have moved and every member has its log")
        });
            let actions = plan.actions.into_iter();
            Ok(RangePlan {
                inactive: policy.paused.then(|| "the range policy is paused".to_owned()),
                actions: actions
                    .map(|planned| PlannedAction { action: planned.action, reason: planned.reason })
                    .collect(),
                notes: draining.chain(plan.notes).collect(),
            })
        })
    }

    pub(crate) fn last_stats(&self) -> Arc<[RangeStats]> {
        Arc::clone(&self.last_stats.lock())
    }

    pub(crate) fn counts(&self) -> Vec<ActionCounts> {
        self.counts.lock().to_vec()
    }

    /// Plans the moves between replica sets, based on every set's summary. `own` has the ranges of this
    /// member's set.
    async fn plan_between_sets(&self, policy: &RangePolicy, own: Vec<RangeSummary>) -> Plan {
        if !self.io.applied.is_divided() {
            return Plan::default();
        }
        let summaries = self.summaries_for_placement(own).await;
        let (placement, usable) = (self.io.applied.placement(), self.usable_groups());
        if !placement.sets.jobs.is_empty() {
            let note = format!(
                "{} ranges are moving between sets; no further such move is planned until then",
                placement.sets.jobs.len()
            );
            return Plan { notes: vec![note], ..Plan::default() };
        }
        let (mut sets, mut notes) = (VecMap::new(), Vec::new());
        for set in placement.sets.ids() {
            let owned = placement
                .ranges
                .all()
                .filter(|(_, group)| placement.sets.of_group(*group) == set)
                .map(|(keys, _)| keys);
            match summaries.get(&set) {
                Some(summary) if owned.eq(summary.ranges.iter().map(|range| range.keys.clone())) => {
                    let groups =
                        summary.groups.iter().filter(|(id, group)| usable.contains(id) && group.leader != 0);
                    let groups = groups.map(|(id, _)| *id).collect();
                    sets.insert(
                        set,
                        SetView { summary, groups, is_draining: placement.sets.is_draining(set) },
                    );
                }
                // Its ranges have only just changed.
                Some(_) => return Plan::default(),
                None => notes.push(format!("set {set} does not respond; no range moves to or from it")),
            }
        }
        let mut conditions = self.set_conditions.lock();
        let mut plan = plan_sets(policy, &sets, &conditions.held());
        conditions.follow(&plan);
        plan.notes.extend(notes);
        plan
    }

    fn has_groups(&self) -> bool {
        !self.io.applied.numbered().1.is_empty()
    }

    async fn report(&self, measurements: usize) -> Result<Report> {
        self.survey.lock().await.report(&self.io, &self.usable_groups(), measurements).await
    }
}
