//! Publishes the placement of keys among replica sets, as this member has applied it.
//!
//! With a single replica set, a read uses only the local index. It compares [`AppliedState::division`] before
//! and after reading, to detect that a set was added meanwhile. That suffices because a second set is
//! published before any key can leave the index.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use engine::Engine;
use engine::log::GroupId;
use parking_lot::RwLock;
use sorted::VecMap;

use super::applied::AppliedState;
use super::event_holders::EventHolders;
use crate::local::Identity;
use crate::state::{HomeState, Lease, Placement, Sets};
use crate::types::HOME;
use crate::types::request::Member;
use crate::types::sets::{FIRST_SET, SetId};

/// The copy of the placement that readers use. It is updated after the engine's index.
pub(super) struct PublishedPlacement {
    placement: RwLock<Arc<Placement>>,
    event_holders: RwLock<Arc<EventHolders>>,
    /// A copy of the `division` counter of `placement`.
    division: AtomicU64,
    own_set: SetId,
}

/// A consistent view of a lease, taken from one applied state.
pub struct LeaseView {
    pub revision: i64,
    pub epoch: u32,
    pub lease: Option<Lease>,
    /// The sets that may hold keys attached to the lease.
    pub sets: BTreeSet<SetId>,
}

impl PublishedPlacement {
    pub(super) fn new(state: &HomeState) -> Self {
        PublishedPlacement {
            placement: RwLock::new(Arc::new(Placement::of(state))),
            event_holders: RwLock::new(Arc::new(EventHolders::new(Placement::of(state), state.compacted))),
            division: AtomicU64::new(state.sets.division),
            own_set: state.own_set,
        }
    }

    pub(super) fn set(&self, placement: Placement) {
        let division = placement.sets.division;
        let event_holders = self.event_holders.read().then(placement.clone());
        *self.event_holders.write() = Arc::new(event_holders);
        *self.placement.write() = Arc::new(placement);
        self.division.store(division, Ordering::SeqCst);
    }
}

impl AppliedState {
    pub fn placement(&self) -> Arc<Placement> {
        Arc::clone(&self.placement.placement.read())
    }

    pub fn event_holders(&self) -> Arc<EventHolders> {
        Arc::clone(&self.placement.event_holders.read())
    }

    pub fn own_set(&self) -> SetId {
        self.placement.own_set
    }

    /// The members of `set` according to the applied log, by ID.
    pub fn members_of(&self, set: SetId) -> VecMap<u64, Member> {
        let state = self.state.lock();
        let members = state.members.iter().filter(|(id, _)| state.sets.of_member(**id) == set);
        members.map(|(id, member)| (*id, member.clone())).collect()
    }

    /// The members of `set` that serve clients, or will after their promotion: all but its standbys.
    pub fn serving_members_of(&self, set: SetId) -> VecMap<u64, Member> {
        let mut members = self.members_of(set);
        members.retain(|_, member| !member.is_standby());
        members
    }

    /// The IDs of a set's voters.
    pub fn voters_of(&self, set: SetId) -> BTreeSet<u64> {
        let state = self.state.lock();
        let votes = |member: &&Member| !member.is_learner && state.sets.of_member(member.id) == set;
        state.members.values().filter(votes).map(|member| member.id).collect()
    }

    /// The members that store a local group: all members for the home group, otherwise the members of this
    /// member's set.
    pub fn replicas_of(&self, group: GroupId) -> BTreeSet<u64> {
        let state = self.state.lock();
        let stores = |id: &u64| group == HOME || state.sets.of_member(*id) == state.own_set;
        state.members.keys().copied().filter(stores).collect()
    }

    /// The replicas of a group, each with its raft role. Members outside the first set are learners of the
    /// home group.
    pub fn roles_in(&self, group: GroupId) -> VecMap<u64, Member> {
        if group != HOME {
            return self.members_of(self.own_set());
        }
        let state = self.state.lock();
        let mut members = state.members.clone();
        members
            .values_mut()
            .for_each(|member| member.is_learner |= state.sets.of_member(member.id) != FIRST_SET);
        members
    }

    /// Whether the cluster was founded with several replica sets, but the notes that create them are not
    /// applied yet.
    pub fn awaits_initial_sets(&self, identity: &Identity) -> bool {
        identity.replication_factor().is_some() && self.state.lock().sets.highest == FIRST_SET
    }

    /// The sets that have a group other than home.
    pub fn sets_with_groups(&self) -> BTreeSet<SetId> {
        self.state.lock().sets_with_groups()
    }

    /// The other members of this member's set.
    pub fn set_peers(&self) -> Vec<u64> {
        self.members_of(self.own_set()).into_keys().filter(|id| *id != self.member).collect()
    }

    /// Whether the cluster has several sets.
    pub fn is_divided(&self) -> bool {
        self.division().is_none()
    }

    /// `None` if the cluster has several replica sets. Otherwise a generation counter: two calls return the
    /// same value only if the cluster had a single set throughout.
    pub fn division(&self) -> Option<u64> {
        let division = self.placement.division.load(Ordering::SeqCst);
        (division.is_multiple_of(2) && self.own_set() == FIRST_SET).then_some(division)
    }

    /// Runs a read on this member's own index. Returns `None` if the index does not have all keys, or may
    /// have lost some during the read.
    pub fn read_undivided<T>(&self, read: impl FnOnce() -> T) -> Option<T> {
        let division = self.division()?;
        Some(read()).filter(|_| self.division() == Some(division))
    }

    /// Waits until the engine's index has reached `revision`, and the placement has reached `epoch`.
    pub async fn until_at(&self, engine: &Engine, revision: i64, epoch: u32) {
        let is_there = || engine.revision() >= revision && self.placement().sets.epoch >= epoch;
        loop {
            let index = self.index();
            if is_there() {
                return;
            }
            self.until_index(index + 1).await;
        }
    }

    /// The current placement epoch, if a move after `epoch` may have changed the keys that this member's set
    /// holds at `revision`; otherwise `None`.
    pub fn moved_since(&self, revision: i64, epoch: u32) -> Option<u32> {
        let state = self.state.lock();
        // A compaction may have dropped the move from the list.
        let is_unknown = revision < state.compacted && epoch < state.sets.epoch;
        (is_unknown || !state.sets.is_unchanged(state.own_set, revision, epoch)).then_some(state.sets.epoch)
    }

    /// The applied revision, the compaction revision and the replica sets, read atomically. The engine's
    /// index may briefly lag behind them.
    pub fn sets_view(&self) -> (i64, i64, Sets) {
        let state = self.state.lock();
        (state.revision, state.compacted, state.sets.clone())
    }

    /// Waits until the state has a compaction at or above `revision`.
    pub async fn until_compacted(&self, revision: i64) {
        loop {
            let index = self.index();
            if self.compacted() >= revision {
                return;
            }
            self.until_index(index + 1).await;
        }
    }

    pub fn lease_view(&self, id: i64) -> LeaseView {
        let state = self.state.lock();
        let open = state.open_leases.groups(id).map(|group| state.sets.of_group(group));
        LeaseView {
            revision: state.revision,
            epoch: state.sets.epoch,
            lease: state.leases.get(id).copied(),
            sets: open.chain([FIRST_SET]).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use engine::KeyRange;

    use super::*;
    use crate::replica::StateWriter;
    use crate::state::Moved;

    #[test]
    fn a_move_that_is_being_indexed_invalidates_reads_before_its_epoch_is_published() {
        let writer = StateWriter::new(HomeState::default(), 1, Vec::new());
        {
            let mut state = writer.lock();
            state.sets.epoch = 1;
            state.sets.moved.push_back(Moved {
                keys: KeyRange::all(),
                from: 0,
                to: 1,
                revision: 1,
                epoch: 1,
            });
        }
        let applied = writer.reader();
        assert_eq!((applied.moved_since(1, 0), applied.placement().sets.epoch), (Some(1), 0));
        writer.publish_ranges();
        assert_eq!(applied.placement().sets.epoch, 1);
    }
}
