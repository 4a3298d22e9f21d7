//! Ranges that split, merge and move by themselves, under the range policy.
//!
//! Every member of a cluster with several groups measures the ranges and plans, ten times in a load window. Only the home leader acts.
//! So any member can show the plan, and a new leader already knows how long each condition has held and each range has rested.
//!
//! * `size`: the live bytes of a range. `load`: its writes. `survey`: both for all ranges, with the times since they changed.
//! * `plan`: a pure function from the survey to actions. `reconciler`: takes them, one at a time.
//!
//! The reconciler keeps nothing that a crash could lose: each action is one home entry, and the next plan starts from the log's result.

mod load;
mod plan;
mod reconciler;
mod size;
mod survey;

use std::collections::BTreeSet;
use std::sync::Arc;

use engine::Engine;
use engine::log::GroupId;
use parking_lot::Mutex;

use super::router::Router;
use crate::consensus::GroupSet;
use crate::replica::{AppliedState, LoadSampler};
use crate::transport::Links;
use crate::types::ranges::{ActionCounts, PlannedAction, RangeAction, RangePlan, RangePolicy, RangeStats};
use crate::types::request::RetirementStage;
use crate::types::{FormatVersion, HOME, Result};
use survey::{Report, Survey};

/// Ranges whose size is measured again for a request, beside those that need it.
const REQUEST_MEASUREMENTS: usize = 64;

/// What a [`RangeManager`] works with.
pub(crate) struct RangeInputs {
    pub(crate) engine: Arc<Engine>,
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) load: Arc<LoadSampler>,
    pub(crate) groups: Arc<GroupSet>,
    pub(crate) links: Arc<Links>,
    pub(crate) router: Arc<Router>,
}

/// See the module's text.
pub(crate) struct RangeManager {
    io: RangeInputs,
    /// Held while the index is read, which yields to other tasks.
    survey: tokio::sync::Mutex<Survey>,
    last_stats: Mutex<Arc<[RangeStats]>>,
    counts: Mutex<[ActionCounts; RangeAction::KINDS.len()]>,
}

impl RangeManager {
    pub(crate) fn new(io: RangeInputs) -> RangeManager {
        let counts = RangeAction::KINDS.map(|kind| ActionCounts { kind, ..ActionCounts::default() });
        RangeManager {
            io,
            survey: Default::default(),
            last_stats: Mutex::default(),
            counts: Mutex::new(counts),
        }
    }

    /// The groups that may be given ranges.
    pub(crate) fn usable_groups(&self) -> BTreeSet<GroupId> {
        let others = self.io.applied.numbered().1.into_iter().map(|(group, _)| group);
        let retiring = self.io.applied.retirements();
        others.filter(|group| !retiring.contains_key(group)).chain([HOME]).collect()
    }

    /// # Errors
    /// [`crate::Error::Storage`].
    pub(crate) async fn stats(&self) -> Result<Vec<RangeStats>> {
        Ok(self.report(REQUEST_MEASUREMENTS).await?.stats)
    }

    /// # Errors
    /// [`crate::Error::Storage`].
    pub(crate) async fn plan(&self) -> Result<RangePlan> {
        if !self.has_groups() {
            let inactive = Some("the cluster has one raft group".to_owned());
            return Ok(RangePlan { inactive, ..RangePlan::default() });
        }
        let Report { policy, plan, .. } = self.report(REQUEST_MEASUREMENTS).await?;
        let retirements = self.io.applied.retirements().into_iter();
        let draining = retirements.filter(|(_, stage)| *stage == RetirementStage::Draining).map(|(group, _)| {
            format!("group {group} is draining; it is retired once its ranges have moved and every member has its log")
        });
        let actions = plan.actions.into_iter();
        Ok(RangePlan {
            inactive: self.why_inactive(&policy).map(str::to_owned),
            actions: actions
                .map(|planned| PlannedAction { action: planned.action, reason: planned.reason })
                .collect(),
            notes: draining.chain(plan.notes).collect(),
        })
    }

    pub(crate) fn last_stats(&self) -> Arc<[RangeStats]> {
        Arc::clone(&self.last_stats.lock())
    }

    pub(crate) fn counts(&self) -> Vec<ActionCounts> {
        self.counts.lock().to_vec()
    }

    fn has_groups(&self) -> bool {
        !self.io.applied.numbered().1.is_empty()
    }

    fn why_inactive(&self, policy: &RangePolicy) -> Option<&'static str> {
        if self.io.applied.cluster_version() < FormatVersion::V3 {
            Some("the cluster version is below 3")
        } else {
            policy.paused.then_some("the range policy is paused")
        }
    }

    async fn report(&self, measurements: usize) -> Result<Report> {
        self.survey.lock().await.report(&self.io, &self.usable_groups(), measurements).await
    }
}
