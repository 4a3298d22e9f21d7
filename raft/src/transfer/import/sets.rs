//! Imports data into a new cluster with several replica sets.
//!
//! Every initial member (founder) reads all changes, but indexes only those of its own set. No history is
//! kept, because it would have to be in the home group's log, which the members of all sets store. Instead,
//! every change is loaded as if it were compacted, and the store ends compacted at the last revision.
//!
//! INVARIANT: whatever their set, all founders end with the same replicated state, the same unpurged entries
//! in the home group's log, and the same checksum of the input.

use super::{Import, ImportedChange, TERM};
use crate::local::identity::Identity;
use crate::state::{HomeState, SetNote};
use crate::types::sets::FIRST_SET;
use crate::types::{Error, HOME, Result};

/// Initializes a new state with the replica sets and range owners that the founder's identity specifies. The
/// first leader creates the groups.
pub(super) fn found(home: &mut HomeState, identity: &Identity) {
    home.own_set = identity.set();
    for note in SetNote::founding(identity.founding_sets(), identity.initial_groups()) {
        home.sets.apply(&note, home.revision);
    }
    for (keys, group) in identity.initial_intervals() {
        home.ranges.assign(&keys, group);
    }
}

/// The first voters of the home group.
pub(super) fn home_voters(identity: &Identity) -> Vec<u64> {
    match identity.replication_factor() {
        Some(_) => identity.initial_voters(HOME).collect(),
        None => identity
            .origin
            .members
            .iter()
            .filter(|member| !member.is_learner)
            .map(|member| member.id)
            .collect(),
    }
}

impl Import {
    pub(super) fn is_divided(&self) -> bool {
        self.identity.replication_factor().is_some()
    }

    /// Adds a change to an import into several replica sets, and stores it only if this member's set owns the
    /// key. `previous` is the revision of the preceding change.
    pub(super) fn add_to_set(&mut self, change: ImportedChange, previous: i64) -> Result<()> {
        if self.has_history {
            return Err(Error::SetChange(
                "an import into several replica sets takes no change after it has settled".to_owned(),
            ));
        }
        let (home, pair) = (&mut self.stored.home, &change.pair);
        let (next, revision) = (previous.max(home.compacted).max(1) + 1, change.revision.main);
        if revision > next {
            return Err(Error::Malformed(format!("revision {next} is missing before {revision}")));
        }
        let group = home.ranges.owner(&pair.key);
        let set = home.sets.of_group(group);
        // A revocation finds keys outside the first set only in open groups. The key may leave the lease
        // later; an opening does no harm.
        if set != FIRST_SET && home.leases.get(pair.lease).is_some() {
            home.open_leases.open(pair.lease, group);
        }
        self.add_to_checksum(&change);
        // In every set, for the dictionaries, the checksum and the sizes.
        let compressed = self.compress(&pair.key, &pair.value);
        if let Some(sizes) = &mut self.set_sizes {
            let stored = compressed.as_ref().map_or(pair.value.len(), |(frame, _)| frame.len());
            sizes.record(set, &pair.key, (!change.deleted).then_some(stored));
        }
        if set == self.identity.set() { self.add_below(change, compressed) } else { Ok(()) }
    }

    /// Advances the compaction revision and the raft index to values that are the same in every set. Call it
    /// after the last change.
    pub(super) fn align_with_other_sets(&mut self) {
        let home = &mut self.stored.home;
        if self.changes > 0 {
            home.compacted = home.compacted.max(self.last.main);
        }
        // No set has written more entries of values than there are changes.
        home.skip((TERM, self.changes + 1));
    }
}
