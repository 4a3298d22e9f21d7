//! Reads and writes the marker files `REBUILD` and `JOINING`, which make a member begin or resume a rebuild
//! of its store at startup. Both are checksummed JSON (`sealed_json`). The field `swap` of `JOINING` is set
//! once the new store is verified. The new store's file names have a suffix until the stores are swapped.
//!
//! Together the markers show how far the rebuild has come:
//!
//! | `REBUILD` | `JOINING` | the files without a suffix are |
//! | --- | --- | --- |
//! | yes | no | the old store, unchanged. It has the member's votes |
//! | any | without `swap` | discarded, or none. `JOINING` has the votes, and the last positions of the old logs |
//! | yes | with `swap` | the rest of the old store. The new one is verified |
//! | no | with `swap` | a part of the new store |
//!
//! Releases below format 6 ignore `REBUILD`, and the fields `floor` and `swap` of `JOINING`. Such a release
//! starts on the old store, or copies a new one that preserves the same votes and acknowledged entries.

use bytes::Bytes;
use engine::disk::Disk;
use engine::log::{GroupId, Log, RESERVE};
use serde::{Deserialize, Serialize};
use sorted::VecMap;

use super::failed;
use super::kept::Kept;
use crate::local::identity::Identity;
use crate::local::sealed_json;
use crate::replica::Replacement;
use crate::state::HomeState;
use crate::types::request::Member;
use crate::types::{Error, HOME, Result};

pub(super) const JOINING: &str = "JOINING";
pub(super) const REBUILD: &str = "REBUILD";

/// For each group, the term and raft index of the last entry that a store has.
pub(crate) type Reach = VecMap<GroupId, (u64, u64)>;

/// The last entry of each group's log: an upper bound on the entries that this member may have acknowledged.
pub(crate) fn reach_of(log: &Log) -> Reach {
    let last = |group| log.bounds(group).map(|bounds| (group, bounds.last));
    log.groups().into_iter().filter_map(last).collect()
}

/// Whether a state includes all committed entries up to `reach`. An entry of a later term counts even at a
/// lower index, because that term's leader had all committed entries.
pub(super) fn has_reached(state: &HomeState, reach: &Reach) -> bool {
    let place = |group: &GroupId| match group {
        &HOME => (state.term, state.index),
        group => state.groups.get(group).map_or((0, 0), |of| (of.numbered.term, of.numbered.index)),
    };
    reach.iter().all(|(group, to)| state.has_ended(*group) || place(group) >= *to)
}

/// The content of the file `REBUILD`, which marks a store for replacement.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Mark {
    /// The members of the cluster, as last known.
    pub(super) members: Vec<Member>,
    pub(super) replacement: Replacement,
}

impl Mark {
    /// Reads the rebuild marker, if there is one. A corrupt file still marks the store; the original reason
    /// is detected again if it still holds.
    pub(super) fn load(disk: &dyn Disk) -> Result<Option<Mark>> {
        match sealed_json::read_optional(disk, REBUILD) {
            Err(error) if error.is_corruption() => {
                Ok(Some(Mark { members: Vec::new(), replacement: Replacement::corrupt(&error) }))
            }
            read => Ok(read?),
        }
    }

    pub(super) fn store(&self, disk: &dyn Disk) -> Result<()> {
        let write = || sealed_json::write(disk, REBUILD, self).map_err(failed);
        match write() {
            Err(Error::NoSpace) if disk.open(RESERVE).and_then(|file| file.set_len(0)).is_ok() => write(),
            written => written,
        }
    }
}

/// What a swap does with the old store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Swap {
    RemoveOld,
    KeepOld,
}

/// The durable state of a join or rebuild, stored in the file `JOINING`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Plan {
    /// The members of the cluster, as last known.
    pub(super) members: Vec<Member>,
    /// The newest vote in each group, as encoded in the log.
    pub(super) votes: VecMap<GroupId, Bytes>,
    /// The positions that the new logs must reach.
    pub(super) reach: Reach,
    /// The entries that an earlier release saved from the old store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) kept: Option<Kept>,
    /// The log positions that the new store must have applied; see [`Replacement::floor`].
    #[serde(default, skip_serializing_if = "Reach::is_empty")]
    pub(super) floor: Reach,
    /// What to do with the old store. Set once the new store is verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) swap: Option<Swap>,
}

impl Plan {
    /// Marks an empty directory as that of a new member, and then stores its identity.
    pub(super) fn begin(disk: &dyn Disk, identity: &Identity) -> Result<Plan> {
        let plan = Plan { members: identity.origin.members.clone(), ..Plan::default() };
        plan.store(disk)?;
        identity.store(disk).map(|()| plan)
    }

    pub(super) fn load(disk: &dyn Disk) -> Result<Option<Plan>> {
        sealed_json::read_optional(disk, JOINING).map_err(sealed_json::irreplaceable)
    }

    /// A plan that preserves the votes and acknowledgements of a member with this log.
    pub(super) fn keeping_to(log: &Log, members: Vec<Member>) -> Plan {
        let votes = log.groups().into_iter().filter_map(|group| Some((group, log.vote(group)?)));
        Plan { members, votes: votes.collect(), reach: reach_of(log), ..Plan::default() }
    }

    pub(super) fn store(&self, disk: &dyn Disk) -> Result<()> {
        sealed_json::write(disk, JOINING, self).map_err(failed)
    }
}

#[cfg(test)]
mod tests {
    use engine::disk::MemoryDisk;

    use super::*;
    use crate::state::Place;

    #[test]
    fn a_state_has_what_was_committed_before_its_place() {
        let mut state = HomeState::default();
        state.skip((3, 10));
        state.groups.entry(1).or_default().numbered = Place { term: 2, index: 5, ..Place::default() };
        for (reach, want, why) in [
            ([(HOME, (3, 10)), (1, (2, 5))], true, "right there"),
            ([(HOME, (3, 11)), (1, (2, 5))], false, "an entry more at home"),
            ([(HOME, (3, 10)), (1, (2, 6))], false, "an entry more in the other group"),
            ([(HOME, (2, 12)), (1, (1, 9))], true, "what is behind it was written in an older term"),
            ([(HOME, (1, 1)), (2, (1, 1))], false, "another group"),
        ] {
            assert_eq!(has_reached(&state, &reach.into()), want, "{why}");
        }
    }

    #[test]
    fn a_plan_is_read_back() {
        let disk = MemoryDisk::new();
        assert_eq!(Plan::load(&disk), Ok(None));
        let plan = Plan {
            members: vec![Member::default()],
            votes: [(HOME, Bytes::from_static(b"v"))].into(),
            reach: [(HOME, (2, 7)), (1, (1, 3))].into(),
            ..Plan::default()
        };
        plan.store(&disk).expect("stored");
        assert_eq!(Plan::load(&disk), Ok(Some(plan)));
    }
}
