//! Tracks the applied raft membership (voters and learners) of each group. A removed member stays in it until
//! a configuration without it is committed.
//!
//! INVARIANT: a membership changes only while entries are being applied, when the home state is ahead of the
//! engine's index. So [`crate::replica::AppliedState::read_consistent`] sees memberships that match the
//! state. Code that needs both locks takes the state's lock first.

use engine::log::GroupId;
use parking_lot::Mutex;
use sorted::VecMap;

use super::group::Configuration;
use super::types::{StoredMembership, StoredState};
use crate::state::HomeState;
use crate::types::HOME;

/// The applied raft membership of each group.
pub struct Memberships {
    home: Mutex<StoredMembership>,
    /// The memberships of the groups other than home, each as of its last entry that has a revision.
    others: Mutex<VecMap<GroupId, StoredMembership>>,
}

impl Memberships {
    pub fn new(home: StoredMembership, others: VecMap<GroupId, StoredMembership>) -> Self {
        Memberships { home: Mutex::new(home), others: Mutex::new(others) }
    }

    /// Voters and learners of the home group.
    pub fn home(&self) -> Configuration {
        Configuration::of(&self.home.lock())
    }

    /// Whether `member` is the home group's only voter.
    pub fn is_only_voter(&self, member: u64) -> bool {
        self.home.lock().voter_ids().eq([member])
    }

    /// The state that the engine stores at a flush: `home` and the memberships.
    pub fn stored_with(&self, home: HomeState) -> StoredState {
        let membership = self.get(HOME);
        StoredState { home, membership, others: self.others.lock().clone() }
    }

    pub(super) fn get(&self, group: GroupId) -> StoredMembership {
        if group == HOME { self.home.lock().clone() } else { self.others.lock()[&group].clone() }
    }

    pub(super) fn remove(&self, group: GroupId) {
        self.others.lock().remove(&group);
    }

    pub(super) fn set(&self, group: GroupId, membership: StoredMembership) {
        if group == HOME {
            *self.home.lock() = membership;
        } else {
            self.others.lock().insert(group, membership);
        }
    }
}
