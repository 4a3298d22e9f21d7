//! Evaluates membership changes, and commands that depend on all members, such as raising the cluster
//! version. They read the applied state, so no batch may be in flight.

use std::collections::BTreeSet;

use super::HomeEvaluator;
use crate::leader::member_rules::{Situation, judge, set_without_quorum};
use crate::local::MemberRules;
use crate::state::{Note, SetNote};
use crate::types::request::{Member, MemberChange};
use crate::types::sets::{FIRST_SET, SET_SIZES, SetId};
use crate::types::{Error, FormatVersion, Internal, Response, Result};

impl HomeEvaluator {
    /// The requests that record the founding members, if the log has no members yet. The first call after
    /// `--force-new-cluster` also returns the requests that remove all other members, so members that are
    /// added later stay.
    pub(super) fn initial_members(&mut self) -> Vec<Internal> {
        let (me, members) = (self.group.member(), self.io.applied.logged_members());
        let mut requests = Vec::new();
        if members.is_empty() {
            requests.extend(self.io.config.identity.origin.members.iter().cloned().map(Internal::AddFounder));
        }
        if std::mem::take(&mut self.forces_new_cluster) {
            requests.extend(self.io.applied.forced_after.get().copied().map(Internal::Fork));
            requests.extend(members.keys().copied().filter(|member| *member != me).map(Internal::RemoveLost));
            if let Some(learner) = members.get(&me).filter(|member| member.is_learner) {
                requests.push(Internal::AddFounder(Member { is_learner: false, ..learner.clone() }));
            }
        }
        requests
    }

    pub(super) fn remove_lost_member(&mut self, member: u64, notes: &mut Vec<Note>) -> Response {
        tracing::warn!(member = format!("{member:x}"), "removing a lost member to force a new cluster");
        self.alarms.retain(|alarm| alarm.member != member);
        notes.push(Note::MemberRemove { member });
        Response::Done
    }

    /// Evaluates a membership change, and responds with the resulting member list.
    pub(super) fn change_members(
        &mut self,
        change: &MemberChange,
        notes: &mut Vec<Note>,
    ) -> Result<Response> {
        let set = match change {
            MemberChange::Add(_) => self.set_lacking_member()?,
            MemberChange::Remove(id) | MemberChange::Promote(id) | MemberChange::Move { id, .. } => {
                self.layout.sets.of_member(*id)
            }
        };
        self.change_members_of(set, change, notes)
    }

    /// Changes the members of a given set, and responds with the members after the change.
    pub(super) fn change_members_of(
        &mut self,
        set: SetId,
        change: &MemberChange,
        notes: &mut Vec<Note>,
    ) -> Result<Response> {
        let (mut members, links) = (self.io.applied.logged_members(), &self.io.to_groups.links);
        let rules = self.io.config.member_rules;
        if let MemberChange::Remove(id) = change
            && set != FIRST_SET
            && self.io.applied.voters_of(set).into_iter().eq([*id])
        {
            return Err(Error::SetChange(format!(
                "member {id:x} is the last voter of replica set {set}; drain the set and remove it instead"
            )));
        }
        let needs_quorum = match change {
            MemberChange::Add(_) => true,
            MemberChange::Remove(id) | MemberChange::Promote(id) => members.contains_key(id),
            // New peer URLs may be what restores the quorum.
            MemberChange::Move { .. } => false,
        };
        // A set's leader still responds to the gateway's probe for a moment after it has lost its quorum.
        if needs_quorum
            && set != FIRST_SET
            && self.layout.has_group(set)
            && (self.io.remote.is_unavailable(set) || !self.io.remote.reaches_majority(set))
        {
            return Err(set_without_quorum(set));
        }
        let situation = Situation {
            members: &self.io.applied.members_of(set),
            all: &members,
            removed: &self.io.applied.removed_members(),
            leader: self.group.member(),
            connected_for: &|member| links.connected_since(member).map(|since| since.elapsed()),
            progress: &|member| self.group.progress(member),
            // A set without a group has no quorum to lose.
            rules: MemberRules { strict: rules.strict && self.layout.has_group(set), ..rules },
        };
        let note = judge(&situation, change)?;
        tracing::info!(change = %format_args!("{change:x?}"), "changing cluster membership");
        match &note {
            Note::MemberRemove { member } => {
                members.remove(member);
                self.alarms.retain(|alarm| alarm.member != *member);
            }
            Note::MemberUpdate(member) => {
                if members.insert(member.id, member.clone()).is_none() && set != FIRST_SET {
                    notes.push(self.change_sets(SetNote::Member { member: member.id, set }));
                }
            }
            _ => unreachable!("a change of members is one of these"),
        }
        notes.push(note);
        Ok(Response::Members(members.into_values().collect()))
    }

    /// Chooses the replica set for a new member if the request names no set: the smallest set whose member
    /// count is below three or even.
    fn set_lacking_member(&self) -> Result<SetId> {
        if !self.layout.sets.is_divided() {
            return Ok(FIRST_SET);
        }
        let sizes = self.layout.sets.ids().map(|set| (self.io.applied.serving_members_of(set).len(), set));
        let lacking = sizes.filter(|(size, _)| *size < SET_SIZES[0] || size.is_multiple_of(2)).min();
        lacking.map(|(_, set)| set).ok_or_else(|| {
            Error::SetChange(
                "no replica set lacks a member; first remove the member that is replaced, or name the set with `keelson sets add-member`".into(),
            )
        })
    }

    /// Records the name, client URLs and store ID that a member publishes. Its peer URLs and learner status
    /// stay as the cluster set them. A standby's client URLs are left out, since clients and `etcdctl --cluster`
    /// would send it requests that it rejects.
    pub(super) fn publish_member(&self, member: Member, store: u64, notes: &mut Vec<Note>) -> Result<()> {
        let Member { peer_urls, is_learner, .. } =
            self.io.applied.member(member.id).ok_or(Error::MemberNotFound)?;
        notes.push(Note::MemberStore { member: member.id, store });
        let mut member = Member { peer_urls, is_learner, ..member };
        if member.is_standby() {
            member.client_urls.clear();
        }
        notes.push(Note::MemberUpdate(member));
        Ok(())
    }

    pub(super) fn raise_version(
        &self,
        version: FormatVersion,
        prepared: &BTreeSet<u64>,
        notes: &mut Vec<Note>,
    ) -> Result<()> {
        let (applied, origin) = (&self.io.applied, &self.io.config.identity.origin);
        let is_unprepared = |id: &u64| !prepared.contains(id) && !applied.is_unstarted_founder(origin, *id);
        if let Some(added) = applied.member_ids().into_iter().find(is_unprepared) {
            return Err(Error::Version(format!("member {added:x} was added or started concurrently")));
        }
        if version > self.io.applied.cluster_version() {
            notes.push(Note::ClusterVersion(version));
        }
        Ok(())
    }
}
