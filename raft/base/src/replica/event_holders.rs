//! Finds the replica set that has a key's watch events. For revision R, that is the set that stored the key
//! at R − 1.
//!
//! The replicated state forgets a move of keys between sets once its revision is compacted. Even a watcher
//! that keeps up may still be just below that revision, so this module also remembers the most recently
//! forgotten moves.

use std::collections::BTreeSet;

use engine::KeyRange;
use engine::log::GroupId;

use crate::state::{Moved, Placement};
use crate::types::HOME;
use crate::types::sets::{FIRST_SET, SetId};

/// Maximum number of moves that are remembered below the compaction revision.
const PASSED_MAX: usize = 1024;

/// Maps a key and a revision to the replica set that has the event.
pub struct EventHolders {
    /// The current placement, extended by the remembered moves.
    placement: Placement,
    /// The first revision whose events have known holders. At most the compaction revision.
    first: i64,
    /// The placement epoch after the newest move that was dropped from `placement`; 0 if this process never
    /// saw that move.
    forgotten_epoch: u32,
}

impl EventHolders {
    pub(super) fn new(placement: Placement, compacted: i64) -> Self {
        let first = if placement.sets.epoch == 0 { 0 } else { compacted };
        EventHolders { placement, first, forgotten_epoch: 0 }
    }

    /// Returns the holders for a newer `placement`, keeping up to `PASSED_MAX` moves that compaction has
    /// dropped from it. The caller must not skip a move: each must appear in some placement passed here.
    pub(super) fn then(&self, mut placement: Placement) -> Self {
        let (mut first, mut forgotten_epoch) = (self.first, self.forgotten_epoch);
        let (known, listed) = (&self.placement.sets.moved, &mut placement.sets.moved);
        // A compaction drops all moves of a revision or none.
        let passed =
            known.partition_point(|moved| listed.front().is_none_or(|next| moved.revision < next.revision));
        let forgotten = passed.saturating_sub(PASSED_MAX);
        if let Some(last) = known.range(..forgotten).next_back() {
            (first, forgotten_epoch) = (last.revision + 1, last.epoch);
        }
        known.range(forgotten..passed).rev().for_each(|moved| listed.push_front(moved.clone()));
        EventHolders { placement, first, forgotten_epoch }
    }

    /// Whether the holders of events are known for `revision` and all later revisions.
    pub fn knows(&self, revision: i64) -> bool {
        revision >= self.first
    }

    /// The sets that have the events of `keys` at `revision`.
    pub fn sets(&self, keys: &KeyRange, revision: i64) -> BTreeSet<SetId> {
        self.placement.holders(keys, revision - 1).into_iter().map(|(_, set)| set).collect()
    }

    /// Whether this member has the event of `key` at `revision`.
    pub fn is_own(&self, key: &[u8], revision: i64) -> bool {
        self.placement.sets.highest == FIRST_SET
            || self.placement.holder(key, revision - 1) == self.placement.own_set
    }

    /// Whether this member has the log of `group`. Valid only for a group that is not dropped.
    pub fn has_group(&self, group: GroupId) -> bool {
        self.placement.is_own(group)
    }

    /// Whether the keys are assigned to groups other than home. The first leader of a cluster that is founded
    /// with several sets assigns them all at once. That changes their holders without a move or a new epoch.
    pub fn is_assigned(&self) -> bool {
        self.placement.ranges.owner(b"") != HOME
    }

    /// The newest epoch.
    pub fn epoch(&self) -> u32 {
        self.placement.sets.epoch
    }

    /// The placement epoch after the last known move at or below `revision`.
    pub fn epoch_at(&self, revision: i64) -> u32 {
        let moves = &self.placement.sets.moved;
        let last = moves.range(..moves.partition_point(|moved| moved.revision <= revision)).next_back();
        last.map_or(self.forgotten_epoch, |moved| moved.epoch)
    }

    /// The moves after `epoch`, oldest first; `None` if some are forgotten.
    pub fn moves_since(&self, epoch: u32) -> Option<impl Iterator<Item = &Moved>> {
        let moves = &self.placement.sets.moved;
        (epoch >= self.forgotten_epoch)
            .then(|| moves.range(moves.partition_point(|moved| moved.epoch <= epoch)..))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::HomeState;

    #[test]
    fn moves_are_remembered_after_a_compaction_up_to_a_limit() {
        let mut state = HomeState::default();
        let mut holders = EventHolders::new(Placement::of(&state), -1);
        // All keys go to set 1 at odd revisions, and back at even ones.
        let last = PASSED_MAX as u32 + 2;
        for epoch in 1..=last {
            let (revision, to) = (i64::from(epoch), epoch % 2);
            state.sets.moved.push_back(Moved { keys: KeyRange::all(), from: 1 - to, to, revision, epoch });
        }
        holders = holders.then(Placement::of(&state));
        assert!(holders.knows(1));
        state.sets.compact(i64::from(last) + 1);
        holders = holders.then(Placement::of(&state));
        assert!(!holders.knows(2) && holders.knows(3), "the first two moves are forgotten");
        assert_eq!([3, 4].map(|revision| holders.sets(&KeyRange::all(), revision)), [[0].into(), [1].into()]);
        assert_eq!([2, 3].map(|revision| holders.epoch_at(revision)), [2, 3]);
        assert_eq!(
            [1, 2].map(|epoch| holders.moves_since(epoch).map(Iterator::count)),
            [None, Some(PASSED_MAX)]
        );
    }
}
