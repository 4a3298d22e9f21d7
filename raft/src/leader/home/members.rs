//! Commands that change the members, or depend on all of them. They read the applied state, so no batch may be in flight.

use std::collections::BTreeSet;

use super::HomeEvaluator;
use crate::leader::member_rules::{Situation, judge};
use crate::state::Note;
use crate::types::request::{Member, MemberChange};
use crate::types::{Error, FormatVersion, Internal, Response, Result};

impl HomeEvaluator {
    /// The requests that record the founders, if the log has no members yet; and, once, those that leave this member as the only one,
    /// if it was started for that. Members that are added later stay.
    pub(super) fn initial_members(&mut self) -> Vec<Internal> {
        let (me, members) = (self.group.member(), self.io.applied.logged_members());
        let mut requests = Vec::new();
        if members.is_empty() {
            requests.extend(self.io.config.identity.origin.members.iter().cloned().map(Internal::AddFounder));
        }
        if std::mem::take(&mut self.forces_new_cluster) {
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

    /// Responds with the members after the change.
    pub(super) fn change_members(
        &mut self,
        change: &MemberChange,
        notes: &mut Vec<Note>,
    ) -> Result<Response> {
        let (mut members, links) = (self.io.applied.logged_members(), &self.io.to_groups.links);
        let situation = Situation {
            members: &members,
            removed: &self.io.applied.removed_members(),
            leader: self.group.member(),
            connected_for: &|member| links.connected_since(member).map(|since| since.elapsed()),
            progress: &|member| self.group.progress(member),
            rules: self.io.config.member_rules,
        };
        let note = judge(&situation, change)?;
        tracing::info!(change = %format_args!("{change:x?}"), "changing cluster membership");
        match &note {
            Note::MemberRemove { member } => {
                members.remove(member);
                self.alarms.retain(|alarm| alarm.member != *member);
            }
            Note::MemberUpdate(member) => _ = members.insert(member.id, member.clone()),
            _ => unreachable!("a change of members is one of these"),
        }
        notes.push(note);
        Ok(Response::Members(members.into_values().collect()))
    }

    /// A member sets its own name and client URLs; the rest is the cluster's decision.
    pub(super) fn publish_member(&self, member: Member, store: u64, notes: &mut Vec<Note>) -> Result<()> {
        let Member { peer_urls, is_learner, .. } =
            self.io.applied.member(member.id).ok_or(Error::MemberNotFound)?;
        notes.push(Note::MemberStore { member: member.id, store });
        notes.push(Note::MemberUpdate(Member { peer_urls, is_learner, ..member }));
        Ok(())
    }

    pub(super) fn raise_version(
        &self,
        version: FormatVersion,
        prepared: &BTreeSet<u64>,
        notes: &mut Vec<Note>,
    ) -> Result<()> {
        if let Some(added) = self.io.applied.member_ids().difference(prepared).next() {
            return Err(Error::Version(format!("member {added:x} was added concurrently")));
        }
        if version > self.io.applied.cluster_version() {
            notes.push(Note::ClusterVersion(version));
        }
        Ok(())
    }
}
