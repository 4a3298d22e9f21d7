//! Implements the store's API for listing and draining replica sets, and for throttling or cancelling range
//! moves between them.

use super::Store;
use crate::state::Sets;
use crate::types::request::At;
use crate::types::sets::{MoveStatus, SetCommand, SetId, SetStatus, SetsStatus};
use crate::types::{Command, Error, Result};

impl Store {
    /// The replica sets and their moves, as this member has applied them. Requests statistics from one member
    /// of each other set.
    ///
    /// # Errors
    /// [`Error::PermissionDenied`] for all but root; [`Error::Storage`].
    pub async fn sets(&self) -> Result<At<SetsStatus>> {
        self.check_root()?;
        let summaries = self.parts.range_manager.summaries().await?;
        let mut status = self.sets_without_figures();
        for set in &mut status.answer.sets {
            let Some(summary) = summaries.get(&set.id) else { continue };
            set.responded = true;
            set.lacks_leader = summary.groups.values().any(|group| group.leader == 0);
            set.keys = summary.ranges.iter().map(|range| range.count).sum();
            set.live_bytes = summary.ranges.iter().map(|range| range.bytes).sum();
            set.writes_per_second = summary.ranges.iter().map(|range| range.writes_per_second).sum();
            (set.db_bytes, set.quota_bytes) = (summary.db_bytes, summary.quota_bytes);
        }
        Ok(status)
    }

    /// Like [`Store::sets`], but uses only the applied state, and so has no statistics. Meant for metrics: it
    /// sends no request and checks no permission.
    #[must_use]
    pub fn sets_without_figures(&self) -> At<SetsStatus> {
        let (placement, (revision, groups)) = (self.parts.applied.placement(), self.parts.applied.numbered());
        let sets = &placement.sets;
        let standbys = self.parts.applied.standbys();
        let set = |id: SetId| SetStatus {
            id,
            members: placement.members(id).to_vec(),
            standbys: standbys.iter().copied().filter(|standby| sets.of_member(*standby) == id).collect(),
            groups: groups
                .iter()
                .map(|(group, _)| *group)
                .filter(|group| sets.of_group(*group) == id)
                .collect(),
            is_draining: sets.is_draining(id),
            ranges: placement.ranges.owners().filter(|group| sets.of_group(*group) == id).count() as u64,
            history_until: sets
                .moved
                .iter()
                .rfind(|moved| moved.from == id || moved.to == id)
                .map(|moved| moved.revision),
            ..SetStatus::default()
        };
        let moves = sets.jobs.iter().map(|job| MoveStatus {
            start: job.keys.start.clone(),
            end: job.keys.end.clone(),
            next: job.rest.start.clone(),
            from_set: sets.of_group(placement.ranges.owner(&job.rest.start)),
            to_set: sets.of_group(job.to),
            to_group: job.to,
            moved_keys: job.moved_keys,
            moved_bytes: job.moved_bytes,
        });
        let answer = SetsStatus {
            own_set: placement.own_set,
            own_set_has_leaders: self.check_own_set().is_ok(),
            sets: sets.ids().map(set).collect(),
            moves: moves.collect(),
            pace: sets.pace,
            waits_for_compaction: sets.moved.len() >= Sets::MOVED_MAX,
            slices_moved: sets.epoch.into(),
        };
        At { revision, answer }
    }

    /// Checks that the groups of this member's set have leaders. Health checks need this, because local reads
    /// succeed even if those groups cannot accept writes.
    ///
    /// # Errors
    /// [`Error::SetUnavailable`] if the cluster has several sets, and a group of this member's set has no
    /// leader.
    pub fn check_own_set(&self) -> Result<()> {
        let lacks_leader =
            || self.parts.groups.others.all().iter().any(|(_, group)| group.reported_status().leader == 0);
        if self.parts.applied.is_divided() && lacks_leader() {
            Err(Error::SetUnavailable(self.own_set()))
        } else {
            Ok(())
        }
    }

    /// The sets with a group that has not responded to this member for longer than an election takes. It
    /// sends no request.
    #[must_use]
    pub fn unavailable_sets(&self) -> Vec<SetId> {
        self.parts.remote.outages.unavailable.lock().iter().copied().collect()
    }

    /// Pauses or resumes the moves between sets, or changes their rate. A slice that has started is finished.
    ///
    /// # Errors
    /// [`Error::PermissionDenied`] for all but root;
    /// [`Error::SetChange`]; [`Error::LeaderChanged`] if the outcome is unknown.
    pub async fn pace_moves(&self, paused: Option<bool>, bytes_per_second: Option<u64>) -> Result<()> {
        self.change_moves(SetCommand::Pace { paused, bytes_per_second }).await
    }

    /// Ends all moves between sets. The keys that have moved stay in their new set.
    ///
    /// # Errors
    /// As [`Store::pace_moves`].
    pub async fn cancel_moves(&self) -> Result<()> {
        self.change_moves(SetCommand::CancelMoves).await
    }

    /// Starts or stops draining a set: its ranges move to the other sets, and none moves to it.
    ///
    /// # Errors
    /// As [`Store::pace_moves`].
    pub async fn drain_set(&self, set: SetId, is_draining: bool) -> Result<()> {
        self.change_moves(SetCommand::Drain { set, is_draining }).await
    }

    async fn change_moves(&self, command: SetCommand) -> Result<()> {
        self.check_root()?;
        self.submit(Command::Set(command)).await.map(drop)
    }
}
