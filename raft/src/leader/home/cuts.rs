//! When the home leader cuts the other groups' logs, and how far.
//!
//! Every entry costs each member a sync and some messages, whatever it holds. So a cut is the last item of the next batch of requests
//! or decisions, and gets an entry of its own only if no other cut is in flight.
//!
//! PACING. Once a busy batch is applied, the groups in its cut propose what they have gathered. The home leader pauses until they have
//! committed that, so that one entry serves them all and its own requests. A group that misses a pause is not waited for until its next cut.
//!
//! INVARIANT: a cut names only entries that are committed, and that this member's log has if the group is of its set.

use std::collections::BTreeSet;
use std::time::Duration;

use engine::log::GroupId;
use tokio::time::Instant;

use super::HomeEvaluator;
use super::batch::Building;
use crate::state::SetNote;
use crate::state::{Cut, Note, Place};
use crate::types::sets::FIRST_SET;
use crate::types::{FormatVersion, Result};

/// The longest pause, for each member, since each pays for an entry. A group needs about one sync and one round trip.
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(1);
/// With several sets, a pause may last as long as the last commit took, which grows with the members' load; but no longer than this.
const LOADED_PAUSE_MAX: Duration = Duration::from_millis(40);

/// What the next cut waits for.
#[derive(Default)]
pub(super) struct CutPacing {
    /// Some group may have committed entries since the last cut.
    pub(super) is_wanted: bool,
    pub(super) paused_until: Option<Instant>,
    /// The groups that a pause waits for.
    active: BTreeSet<GroupId>,
}

impl HomeEvaluator {
    /// Whether a cut is to be proposed now, even if no request is waiting.
    pub(super) fn is_cut_due(&self) -> bool {
        self.cuts.is_wanted
            && self.cuts.paused_until.is_none()
            && !self.in_flight.iter().any(|batch| batch.is_cut || batch.is_busy)
    }

    /// A busy batch has been applied.
    pub(super) fn start_pause(&mut self) {
        if self.in_flight.is_empty() && !self.has_all_commits() {
            let members = u32::try_from(self.io.applied.member_count()).expect("a few");
            let mut pause = PAUSE_PER_MEMBER * members;
            if self.sets.is_divided() {
                pause = pause.max(self.last_proposal.elapsed().min(LOADED_PAUSE_MAX));
            }
            self.cuts.paused_until = Some(Instant::now() + pause);
        }
    }

    /// Some group may have committed entries.
    pub(super) fn note_commits(&mut self) {
        self.cuts.is_wanted = true;
        if self.cuts.paused_until.is_some() && self.has_all_commits() {
            self.cuts.paused_until = None;
        }
    }

    /// The pause has lasted its full time. The next cut tells which groups are active.
    pub(super) fn end_pause(&mut self) {
        self.cuts.paused_until = None;
        self.cuts.active.clear();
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

    fn has_all_commits(&self) -> bool {
        self.cuts
            .active
            .iter()
            .all(|group| !self.groups.contains_key(group) || self.next_cut(*group).is_some())
    }

    fn next_cut(&self, group: GroupId) -> Option<Cut> {
        let from = self.groups[&group];
        self.committed(group).filter(|to| to.index > from.index).map(|to| Cut { group, from, to })
    }

    fn add_cut(&mut self, batch: &mut Building) {
        self.cuts.is_wanted = false;
        let cuts: Vec<Cut> = self.groups.keys().filter_map(|group| self.next_cut(*group)).collect();
        if cuts.is_empty() {
            return;
        }
        self.groups.extend(cuts.iter().map(|cut| (cut.group, cut.to)));
        self.cuts.active.extend(cuts.iter().filter(|cut| cut.revisions() > 0).map(|cut| cut.group));
        let revisions: i64 = cuts.iter().map(Cut::revisions).sum();
        self.revision += revisions;
        batch.cut = Some(usize::try_from(revisions).expect("a count"));
        if self.sets.is_divided() {
            self.commit_slice(&cuts, batch);
            for cut in cuts.iter().filter(|cut| self.sets.of_group(cut.group) != FIRST_SET) {
                for txn in self.io.other_groups.reports.locks_in(cut) {
                    batch.encoder.note(&Note::Set(SetNote::Locked { group: cut.group, txn }).encode());
                }
            }
        }
        batch.encoder.note(&Note::Cuts(cuts).encode());
    }

    /// How far a group's log may be cut. `None` if the group has not started on this member.
    fn committed(&self, group: GroupId) -> Option<Place> {
        if self.sets.of_group(group) != FIRST_SET {
            return self.io.other_groups.reports.committed(group);
        }
        let progress = self.io.other_groups.progress.get(group)?;
        let own = *progress.committed.borrow();
        let last = || self.io.engine.log().bounds(group).map_or((0, 0), |bounds| bounds.last);
        Some(progress.reported.within(last).filter(|reported| reported.index > own.index).unwrap_or(own))
    }
}
