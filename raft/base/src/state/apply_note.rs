//! Applies notes to the [`HomeState`]. A note is a logged change of state other than keys, such as a lease or
//! a user.

use engine::KeyRange;

use super::effects::Effects;
use super::home::HomeState;
use super::note::Note;
use super::sets::assign;
use crate::old_formats::default_policy;
use crate::types::request::{Alarm, AlarmKind};

impl HomeState {
    /// Applies a simple note, which needs no validation and so cannot fail.
    pub(super) fn note(&mut self, note: Note, effects: &mut Effects) {
        match note {
            Note::Fence => {}
            // It starts a segment. With a history point after it, a later compaction frees the segments before it.
            Note::Mark => self.history_bytes = super::apply::HISTORY_STEP_BYTES,
            Note::Part
            | Note::PartsEnd { .. }
            | Note::Auth(_)
            | Note::Cuts(_)
            | Note::Lock(_)
            | Note::LeaseLock { .. }
            | Note::Set(_)
            | Note::Dictionary(_)
            | Note::Split(_)
            | Note::Merge(_) => unreachable!("they can be malformed"),
            Note::Compact(revision) => {
                assert!(revision > self.compacted && revision <= self.revision, "compaction at {revision}");
                self.compacted = revision;
                effects.compacted = Some(revision);
                effects.compacted_at_ms = self.wall_time_ms;
                effects.ranges |= self.sets.compact(revision);
                // A watch from `revision` on needs the point before it.
                while self.history.get(1).is_some_and(|second| second.point.revision < revision) {
                    self.history.pop_front();
                }
            }
            // The history starts again after this batch, so nothing that counts revisions along the log meets the gap.
            Note::Bump(revision) => {
                assert!(revision > self.revision, "bump from {} to {revision}", self.revision);
                self.revision = revision;
                self.note(Note::Compact(revision), effects);
            }
            Note::LeaseGrant { id, ttl_seconds } => {
                self.leases.start(id, ttl_seconds, self.lease_time_ms);
                effects.granted_ttls.push(ttl_seconds);
            }
            Note::LeaseRenew { id } => unreachable!("lease {id} is renewed at the end of the batch"),
            Note::LeaseRevoke { id } => {
                self.leases.end(id);
                effects.revoked_leases += 1;
                self.open_leases.close(id);
            }
            Note::LeaseOpen { id, group } => _ = self.open_leases.open(id, group),
            Note::AlarmRaise(alarm) => {
                self.alarms.insert(alarm);
                self.forget_short(alarm);
            }
            Note::AlarmClear(alarm) => {
                self.alarms.remove(&alarm);
                self.forget_short(alarm);
            }
            // A removed leader continues until it is replaced. Ignore its alarm, which would belong to no member.
            Note::Short { member } if self.removed.contains_key(&member) => {}
            Note::Short { member } => {
                self.alarms.insert(Alarm { member, kind: AlarmKind::NoSpace });
                self.short.insert(member);
            }
            Note::MemberUpdate(member) => {
                self.members.insert(member.id, member);
                effects.members = true;
            }
            Note::MemberRemove { member } => {
                if let Some(gone) = self.members.remove(&member) {
                    self.removed.insert(member, gone.peer_urls);
                }
                // Clear the member's alarms, since no other member would.
                self.alarms.retain(|alarm| alarm.member != member);
                self.short.remove(&member);
                effects.members = true;
            }
            Note::MemberStore { member, store } => {
                self.stores.entry(member).or_insert(store);
            }
            Note::ClusterVersion(version) => {
                self.cluster_version = self.cluster_version.max(version);
                effects.members = true;
            }
            Note::Policy(policy) => {
                // The default one is not stored, so that it follows later releases.
                let default = default_policy(self.cluster_version);
                self.policy = Some(policy).filter(|policy| **policy != default);
                effects.policy = true;
            }
            Note::RangePolicy(policy) => {
                self.ranges.automatic.set_policy(policy);
                effects.ranges = true;
            }
            Note::Placed(placed) => {
                self.ranges.automatic.record(placed);
                effects.ranges = true;
            }
            Note::LogFloor(index) => self.log_floor = self.log_floor.max(index),
            Note::GroupLogFloor { group, index } => {
                if let Some(group) = self.groups.get_mut(&group) {
                    group.log_floor = group.log_floor.max(index);
                }
            }
            Note::Lead { group, member } => {
                effects.ranges |= self.ranges.automatic.leaders.remove(&group);
                if let Some(group) = self.groups.get_mut(&group) {
                    group.leader = member;
                }
            }
            Note::Born(group) => {
                self.groups.entry(group).or_default();
                if self.is_local(group) {
                    effects.born.push(group);
                }
            }
            Note::Drain(group) => self.drain(group),
            Note::Retire(group) => self.retire(group, effects),
            Note::Assign { start, end, group } => {
                assign(&self.sets, &mut self.ranges, &mut self.open_leases, &KeyRange { start, end }, group);
                effects.ranges = true;
            }
            Note::Decide { number, live } => {
                self.locks.end(number, live);
                effects.frees = true;
            }
        }
    }

    fn forget_short(&mut self, alarm: Alarm) {
        if alarm.kind == AlarmKind::NoSpace {
            self.short.remove(&alarm.member);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::request::Member;

    #[test]
    fn a_member_that_goes_takes_its_alarms_along() {
        let mut state = HomeState::default();
        let mut note = |note| state.note(note, &mut Effects::default());
        for id in [1, 2] {
            note(Note::MemberUpdate(Member {
                id,
                peer_urls: vec![format!("http://m{id}")],
                ..Member::default()
            }));
            note(Note::Short { member: id });
            note(Note::AlarmRaise(Alarm { member: id, kind: AlarmKind::Corrupt }));
        }
        note(Note::MemberRemove { member: 2 });
        // It may have been leading, and short of space, a moment longer.
        note(Note::Short { member: 2 });
        assert_eq!(state.members.keys().collect::<Vec<_>>(), [&1]);
        assert_eq!(state.removed, [(2, vec!["http://m2".to_owned()])].into());
        assert!(state.alarms.iter().all(|alarm| alarm.member == 1), "{:?}", state.alarms);
        assert_eq!((state.alarms.len(), state.short), (2, [1].into()), "those of others stay");
    }
}
