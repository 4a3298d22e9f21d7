//! What a member that gets a new store must keep to: the file `JOINING`.
//!
//! While the file is there, the store is unfinished, and each start begins it anew. One that has never had a store has promised
//! nothing. One that was too far behind has voted, and has acknowledged entries: so its new store begins with its newest votes,
//! and reaches at least as far as the entry that it lacked. Everything that it may have acknowledged behind that entry was
//! written in its place and is void, or else it would have the entry.
//!
//! With several groups it may be ahead in the other groups, so it saves their last entries for the new store (`kept`). Without those, as
//! after corruption, the image must reach as far as the old store did, in every group.

use std::collections::BTreeMap;

use bytes::Bytes;
use engine::disk::Disk;
use engine::log::{GroupId, Log};
use serde::{Deserialize, Serialize};

use super::kept::Kept;
use crate::consensus::lacks;
use crate::local::sealed_json;
use crate::replica::Position;
use crate::state::HomeState;
use crate::types::request::Member;
use crate::types::{HOME, Result};

/// The file that has it.
pub(super) const FILE: &str = "JOINING";

/// Term and raft index of an entry of each group, up to which a store reaches.
pub(crate) type Reach = BTreeMap<GroupId, (u64, u64)>;

/// Up to where logs reach: everything that their member may have acknowledged.
pub(crate) fn reach_of(log: &Log) -> Reach {
    let last = |group| log.bounds(group).map(|bounds| (group, bounds.last));
    log.groups().into_iter().filter_map(last).collect()
}

/// Whether a state has everything that is committed up to there. An entry of a later term may be before the place by its index: who led then
/// had all that was committed.
pub(super) fn has_reached(state: &HomeState, reach: &Reach) -> bool {
    let place = |group: &GroupId| match group {
        &HOME => (state.term, state.index),
        group => state.groups.get(group).map_or((0, 0), |of| (of.numbered.term, of.numbered.index)),
    };
    reach.iter().all(|(group, to)| state.has_ended(*group) || place(group) >= *to)
}

/// See the module's text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Plan {
    /// The members of the cluster, as last known.
    pub(super) members: Vec<Member>,
    /// The newest vote in each group, as it stood in the log.
    pub(super) votes: BTreeMap<GroupId, Bytes>,
    /// Up to where the image must reach at least, unless `kept` makes up for the rest.
    pub(super) reach: Reach,
    /// The entries that were saved from the old store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) kept: Option<Kept>,
}

impl Plan {
    /// Whether the image at `state` is recent enough.
    pub(super) fn accepts(&self, state: &HomeState) -> bool {
        match &self.kept {
            Some(kept) => (state.term, state.index) >= kept.reach,
            None => has_reached(state, &self.reach),
        }
    }

    pub(super) fn load(disk: &dyn Disk) -> Result<Option<Plan>> {
        sealed_json::load(disk, FILE)
    }

    /// What a member must keep to that has this log: its votes, and all entries that it may have acknowledged.
    pub(super) fn keeping_to(log: &Log, members: Vec<Member>) -> Plan {
        let votes = log.groups().into_iter().filter_map(|group| Some((group, log.vote(group)?)));
        Plan { members, votes: votes.collect(), reach: reach_of(log), kept: None }
    }

    pub(super) fn store(&self, disk: &dyn Disk) -> Result<()> {
        sealed_json::store(disk, FILE, self)
    }
}

/// Gives a member of a plan further peer URLs, ahead of its own. None is dropped: their source may be the outdated one.
pub(super) fn add_urls(member: &mut Member, urls: &[String]) {
    let new = urls.iter().filter(|url| !member.peer_urls.contains(url));
    member.peer_urls = new.chain(&member.peer_urls).cloned().collect();
}

/// Marks the store in `disk`, whose raft has ended, as one to be made anew, if it still lacks the committed entry at `place`. There is one group
/// alone: everything else that the store has in it is void.
///
/// # Errors
/// [`crate::Error::Storage`].
pub(crate) fn give_up(disk: &dyn Disk, log: &Log, place: (u64, u64), members: Vec<Member>) -> Result<()> {
    if !lacks(log, HOME, place)? {
        return Ok(());
    }
    Plan { reach: [(HOME, place)].into(), ..Plan::keeping_to(log, members) }.store(disk)
}

/// The same with several groups, if the store still lacks the entry at `place` of `group`. First saves the entries that follow what this
/// member and a `majority` have applied.
///
/// # Errors
/// [`crate::Error::Storage`]; the store is then unchanged.
pub(crate) fn give_up_keeping(
    disk: &dyn Disk,
    log: &Log,
    (group, place): (GroupId, (u64, u64)),
    (applied, majority): (&Position, &Position),
    members: Vec<Member>,
) -> Result<()> {
    if !lacks(log, group, place)? {
        return Ok(());
    }
    let mut kept = Kept::save(disk, log, applied, majority)?;
    if group == HOME {
        // A peer that is below the log floor too would only hand on its lack.
        kept.reach = kept.reach.max(place);
    }
    Plan { kept: Some(kept), ..Plan::keeping_to(log, members) }.store(disk)
}

/// Marks a store, whose raft has ended, as one to be made anew because of its damage, to which the others have agreed.
///
/// # Errors
/// [`crate::Error::Storage`].
pub(crate) fn renew(disk: &dyn Disk, log: &Log, members: Vec<Member>) -> Result<()> {
    Plan::keeping_to(log, members).store(disk)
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
            kept: None,
        };
        plan.store(&disk).expect("stored");
        assert_eq!(Plan::load(&disk), Ok(Some(plan)));
    }
}
