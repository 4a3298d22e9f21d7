//! When the home leader cuts the other groups' logs, and how far.
//!
//! Every entry costs each member a sync and some messages, whatever it holds. So a cut is the last item of any batch that is proposed
//! anyway, and gets an entry of its own only if no other cut is in flight. Under load such entries are also paced.
//!
//! INVARIANT: a cut names only entries that are committed, and that this member's log has.

use std::time::Duration;

use engine::log::GroupId;
use tokio::time::Instant;

use super::HomeEvaluator;
use super::batch::{BUSY_REQUESTS, Building};
use crate::state::{Cut, Note, Place};
use crate::types::{FormatVersion, Result};

/// Time between two busy cuts, for each member: about what an entry costs a member in CPU.
const PACE_PER_MEMBER: Duration = Duration::from_micros(250);

/// What the next cut waits for.
#[derive(Default)]
pub(super) struct CutPacing {
    /// Some group may have committed entries since the last cut.
    pub(super) is_wanted: bool,
    /// Set after a busy cut.
    not_before: Option<Instant>,
}

impl HomeEvaluator {
    /// Whether a cut is to be proposed now, even if no request is waiting.
    pub(super) fn is_cut_due(&self) -> bool {
        self.may_cut() && self.paced_cut_at().is_none()
    }

    /// When the pause ends, if a cut waits for nothing else.
    pub(super) fn paced_cut_at(&self) -> Option<Instant> {
        self.cuts.not_before.filter(|at| self.may_cut() && *at > Instant::now())
    }

    /// Proposes `batch`, with a cut at its end if there is anything to cut.
    pub(super) async fn propose_with_cut(&mut self, mut batch: Building) -> Result<()> {
        if !self.cuts.is_wanted {
            return self.propose(batch).await;
        }
        if batch.encoder.is_empty() || self.io.applied.cluster_version() < FormatVersion::V3 {
            // Up to version 2, a cut is the only item of its batch.
            let is_due = self.is_cut_due();
            self.propose(batch).await?;
            if !is_due {
                return Ok(());
            }
            batch = self.new_batch(0);
        }
        self.add_cut(&mut batch);
        self.propose(batch).await
    }

    fn may_cut(&self) -> bool {
        self.cuts.is_wanted && !self.in_flight.iter().any(|batch| batch.is_cut || batch.is_busy)
    }

    fn add_cut(&mut self, batch: &mut Building) {
        self.cuts.is_wanted = false;
        let advanced = |(group, from): (&GroupId, &Place)| {
            let to = self.committed(*group).filter(|to| to.index > from.index)?;
            Some(Cut { group: *group, from: *from, to })
        };
        let cuts: Vec<Cut> = self.groups.iter().filter_map(advanced).collect();
        if cuts.is_empty() {
            return;
        }
        self.groups.extend(cuts.iter().map(|cut| (cut.group, cut.to)));
        let revisions: i64 = cuts.iter().map(Cut::revisions).sum();
        self.revision += revisions;
        batch.cut = Some(usize::try_from(revisions).expect("a count"));
        self.cuts.not_before = batch.cut.is_some_and(|txns| txns >= BUSY_REQUESTS).then(|| {
            let members = u32::try_from(self.io.applied.member_count()).expect("a few");
            Instant::now() + PACE_PER_MEMBER * members
        });
        batch.encoder.note(&Note::Cuts(cuts).encode());
    }

    /// How far a group's log may be cut. `None` if the group has not started on this member.
    fn committed(&self, group: GroupId) -> Option<Place> {
        let progress = self.io.other_groups.progress.get(group)?;
        let own = *progress.committed.borrow();
        let last = || self.io.engine.log().bounds(group).map_or((0, 0), |bounds| bounds.last);
        Some(progress.reported.within(last).filter(|reported| reported.index > own.index).unwrap_or(own))
    }
}
