//! Adds and removes replica sets. These commands read the applied state, so no batch may be in flight.
//!
//! A set is added with its members in one batch, and has no group yet: its members have to copy only the
//! replicated state, and no keys. The home leader creates the set's first group once all of them are up to
//! date. That step depends only on the replicated state, so a new leader can take it.
//!
//! A set that holds no keys at any readable revision is removed in one batch, with its groups and members.
//! Those members need not be reachable.

use engine::log::GroupId;
use sorted::VecSet;

use super::HomeEvaluator;
use crate::local::identity::Division;
use crate::state::{Note, SetNote};
use crate::types::auth::Caller;
use crate::types::request::Member;
use crate::types::sets::{FIRST_SET, SET_SIZES, SetCommand, SetId};
use crate::types::{Command, Error, HOME, Response, Result};

impl HomeEvaluator {
    /// Adds a replica set. While the home group still owns keys, or the first set has no other group, changes
    /// nothing and responds with [`Response::Home`].
    pub(super) fn add_set(&mut self, members: Vec<Member>, notes: &mut Vec<Note>) -> Result<Response> {
        if self.is_added(&members) {
            return Ok(Response::Done);
        }
        self.check_new_members(&members)?;
        let needs_group = self.layout.running_groups(FIRST_SET).next().is_none();
        if self.layout.free_groups() < 1 + usize::from(needs_group) {
            return Err(Error::SetChange(format!(
                "a new replica set needs a raft group, but the limit of {} is reached; retire a group first",
                Division::GROUPS_MAX
            )));
        }
        self.layout
            .check_unpinned(|group| group == HOME, "with several replica sets the home group owns no keys")?;
        if needs_group || self.layout.ranges.all().any(|(_, owner)| owner == HOME) {
            return Ok(Response::Home);
        }
        let set = self.layout.sets.highest + 1;
        tracing::info!(set, "adding replica set");
        notes.push(self.change_sets(SetNote::Add(set)));
        for Member { id, peer_urls, .. } in members {
            notes.push(self.change_sets(SetNote::Member { member: id, set }));
            notes.push(Note::MemberUpdate(Member { id, peer_urls, ..Member::default() }));
        }
        Ok(Response::Done)
    }

    /// The command that creates the first group of a new replica set, if there is a new set whose members are
    /// all ready.
    pub(super) fn first_group_due(&self) -> Option<Command> {
        let is_due = |set: &SetId| {
            !self.layout.has_group(*set)
                && !self.layout.sets.is_draining(*set)
                && self.io.applied.serving_members_of(*set).values().all(|member| !member.name.is_empty())
                && self.is_up_to_date(*set)
        };
        let set = self.layout.sets.others.keys().copied().find(is_due)?;
        Some(Command::Set(SetCommand::AddGroup(set)).by(Caller::Member))
    }

    pub(super) fn remove_set(&mut self, set: SetId, notes: &mut Vec<Note>) -> Result<()> {
        self.check_removable(set)?;
        tracing::info!(set, "removing replica set");
        for group in self.layout.groups_of(set).collect::<Vec<_>>() {
            notes.push(self.layout.end_group(group));
        }
        for member in self.io.applied.members_of(set).into_keys() {
            self.alarms.retain(|alarm| alarm.member != member);
            notes.push(Note::MemberRemove { member });
        }
        notes.push(self.change_sets(SetNote::Remove(set)));
        Ok(())
    }

    /// Whether exactly these members already form a set, which means that the request is a retry.
    fn is_added(&self, members: &[Member]) -> bool {
        let Some(set) = members.first().map(|member| self.layout.sets.of_member(member.id)) else {
            return false;
        };
        let wanted: VecSet<_> = members.iter().map(|member| (member.id, &member.peer_urls)).collect();
        let known = self.io.applied.serving_members_of(set);
        set != FIRST_SET && known.values().map(|member| (member.id, &member.peer_urls)).eq(wanted)
    }

    fn check_new_members(&self, members: &[Member]) -> Result<()> {
        if !SET_SIZES.contains(&members.len()) {
            return Err(Error::SetChange(format!(
                "a replica set needs 3 or 5 members, not {}",
                members.len()
            )));
        }
        let mut known: Vec<Member> = self.io.applied.logged_members().into_values().collect();
        for member in members {
            if member.is_learner || member.peer_urls.is_empty() {
                return Err(Error::SetChange(
                    "each member of a new replica set needs a peer URL, and cannot be a learner".into(),
                ));
            }
            if known.iter().flat_map(|other| &other.peer_urls).any(|url| member.peer_urls.contains(url)) {
                return Err(Error::PeerUrlTaken);
            }
            if self.io.applied.is_removed(member.id) {
                return Err(Error::MemberNotFound);
            }
            if known.iter().any(|other| other.id == member.id) {
                return Err(Error::MemberExists);
            }
            known.push(member.clone());
        }
        Ok(())
    }

    fn check_removable(&self, set: SetId) -> Result<()> {
        let refused = |reason: String| Err(Error::SetChange(format!("replica set {set} {reason}")));
        self.layout.check_set(set)?;
        if set == FIRST_SET {
            return refused("cannot be removed: it runs the home group; remove another set".into());
        }
        let is_ours = |group: GroupId| self.layout.sets.of_group(group) == set;
        self.layout.check_unpinned(is_ours, &format!("replica set {set} cannot be removed"))?;
        let ranges = self.layout.ranges.all().filter(|(_, owner)| is_ours(*owner)).count();
        if ranges > 0 {
            return refused(format!(
                "still owns keys, in {ranges} of the ranges; drain it first: keelson sets drain {set}"
            ));
        }
        if self.layout.groups_of(set).any(|group| self.is_move_target(group)) {
            return refused(format!(
                "is the target of a move; cancel the moves, or drain it: keelson sets drain {set}"
            ));
        }
        let Some(last) = self.layout.sets.moved.iter().rfind(|moved| moved.from == set || moved.to == set)
        else {
            return Ok(());
        };
        let needed = last.revision + 1;
        let write = if needed > self.revision {
            "write any key, since that revision does not exist yet, and then "
        } else {
            ""
        };
        refused(format!(
            "still has history up to revision {}, which a compaction at {needed} or above ends; {write}run: etcdctl compact {needed}",
            last.revision
        ))
    }
}
