//! Records each use of `--force-new-cluster` (a fork of the history) in the replicated state. A forced
//! cluster keeps its IDs but may issue revisions again, so backups need this record to tell the two histories
//! apart.
//!
//! A fork is an entry of [`HomeState::stores`] under a reserved ID, which every release replicates and
//! otherwise ignores.

use sorted::VecMap;

use super::{HomeState, Note};

/// IDs from this value up identify forced new clusters (forks). A member's ID is a hash, and lies in this
/// range with a probability of 2^-40.
const FIRST_ID: u64 = u64::MAX << 24;

/// Whether an ID in the map of members' stores records a forced new cluster instead.
#[must_use]
pub fn is_fork_id(id: u64) -> bool {
    id >= FIRST_ID
}

impl Note {
    /// Records a fork whose history is that of the old cluster up to `revision`. `seed` differs for each
    /// forced start.
    pub fn fork(seed: u64, revision: i64) -> Note {
        let member = FIRST_ID | u64::from(crc32fast::hash(&seed.to_le_bytes()));
        Note::MemberStore { member, store: revision.cast_unsigned() }
    }
}

impl HomeState {
    /// The store ID of each member that has ever started.
    pub fn member_stores(&self) -> VecMap<u64, u64> {
        self.stores
            .iter()
            .filter(|(id, _)| !is_fork_id(**id))
            .map(|(member, store)| (*member, *store))
            .collect()
    }

    /// The number of forks in the upper half, and a checksum of their IDs in the lower; 0 without a fork. It
    /// is equal on all members of one history, and grows with each fork.
    pub fn fork_digest(&self) -> u64 {
        let ids: Vec<_> =
            self.stores.keys().filter(|id| is_fork_id(**id)).map(|id| id.to_le_bytes()).collect();
        ((ids.len() as u64) << 32) | u64::from(crc32fast::hash(ids.as_flattened()))
    }

    /// Each fork, with the last revision that it shares with the history before it.
    pub fn forks(&self) -> VecMap<u64, i64> {
        let forks = self.stores.iter().filter(|(id, _)| is_fork_id(**id));
        forks.map(|(id, revision)| (*id, revision.cast_signed())).collect()
    }
}
