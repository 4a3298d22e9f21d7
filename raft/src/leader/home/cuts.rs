//! Builds cuts: the notes in the home log that assign revisions to the other groups' committed entries. This
//! module decides how far a cut reaches, and the batcher decides when it is proposed.
//!
//! INVARIANT: a cut covers only committed entries. For a group of this member's replica set, they are also in
//! the local log.

use engine::log::GroupId;
use tokio::time::Instant;

use super::HomeEvaluator;
use super::batch::Building;
use crate::state::{Cut, Note, Place, SetNote};
use crate::types::Result;
use crate::types::sets::FIRST_SET;

impl HomeEvaluator {
    /// Proposes `batch`, with a cut at its end if there is anything to cut.
    pub(super) async fn propose_with_cut(&mut self, mut batch: Building) -> Result<()> {
        if !self.batcher.is_cut_wanted() {
            return self.propose(batch).await;
        }
        if batch.encoder.is_empty() {
            let is_due = self.batcher.is_cut_due(Instant::now());
            self.propose(batch).await?;
            if !is_due {
                return Ok(());
            }
            batch = self.new_batch(0);
        }
        self.add_cut(&mut batch);
        self.propose(batch).await
    }

    /// Whether every recently active group has committed entries since its last cut, so that the next cut
    /// need not wait any longer.
    pub(super) fn has_all_commits(&self) -> bool {
        let has_commits = |group| !self.layout.groups.contains_key(group) || self.next_cut(*group).is_some();
        self.batcher.active().iter().all(has_commits)
    }

    fn next_cut(&self, group: GroupId) -> Option<Cut> {
        let from = self.layout.groups[&group];
        self.committed(group).filter(|to| to.index > from.index).map(|to| Cut { group, from, to })
    }

    fn add_cut(&mut self, batch: &mut Building) {
        let cuts: Vec<Cut> = self.layout.groups.keys().filter_map(|group| self.next_cut(*group)).collect();
        self.batcher.note_cuts(&cuts);
        if cuts.is_empty() {
            return;
        }
        self.layout.groups.extend(cuts.iter().map(|cut| (cut.group, cut.to)));
        let revisions: i64 = cuts.iter().map(Cut::revisions).sum();
        self.revision += revisions;
        batch.cut = Some(usize::try_from(revisions).expect("a count"));
        if self.layout.sets.is_divided() {
            self.commit_slice(&cuts, batch);
            for cut in cuts.iter().filter(|cut| self.layout.sets.of_group(cut.group) != FIRST_SET) {
                for txn in self.io.other_groups.reports.locks_in(cut) {
                    batch.encoder.note(&Note::Set(SetNote::Locked { group: cut.group, txn }).encode());
                }
            }
        }
        batch.encoder.note(&Note::Cuts(cuts).encode());
    }

    /// The position up to which a cut may cover a group's log: its highest known commit. `None` if the group
    /// has not started on this member.
    fn committed(&self, group: GroupId) -> Option<Place> {
        if self.layout.sets.of_group(group) != FIRST_SET {
            return self.io.other_groups.reports.committed(group);
        }
        let progress = self.io.other_groups.progress.get(group)?;
        let own = *progress.committed.borrow();
        let last = || self.io.engine.log().bounds(group).map_or((0, 0), |bounds| bounds.last);
        Some(progress.reported.within(last).filter(|reported| reported.index > own.index).unwrap_or(own))
    }
}
