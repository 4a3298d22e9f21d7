//! Retiring a group: it is drained, then retired, then dropped.
//!
//! The leader of a draining group reports the last cut up to which every member has its log. Each report
//! makes the home leader move the group's keys away or, once nothing needs the group, retire it. A member
//! that applies this stops the group's raft, and drops its log after a later compaction.
//!
//! PROMISE: a member keeps the log of a retired group while a watch can start at one of its revisions.

use crate::entry::{Group, HOME, Index, Item, MemberId};
use crate::home::Turn;
use crate::planted::Bug;
use crate::request::{Command, Request};
use crate::set::Set;
use crate::tally::Event;
use crate::world::{Message, World};

impl World {
    /// Sends the report of a draining group's leader. The drain waits for all members, including unreachable
    /// ones.
    pub(crate) fn report_drained(&mut self, id: MemberId, group: Group) {
        let member = &self.members[id];
        let Some(leader) = &member.logs[group].leader else { return };
        let cut = member.state.applied[group].index;
        let all_have_it = leader.matched[..self.members.len()].iter().all(|matched| *matched >= cut);
        if member.state.draining.has(group) {
            let is_complete = all_have_it || self.probe.has(Bug::RetiredWhileLagging);
            self.send(id, Message::Draining(group, is_complete.then_some(cut)));
        }
    }

    /// Drops the log of a retired group, once a flushed compaction has passed its last cut.
    pub(crate) fn drop_log(&mut self, id: MemberId, group: Group) {
        let (member, probe) = (&mut self.members[id], &mut self.probe);
        let durable = if probe.has(Bug::DroppedBeforeFlush) { &member.state } else { &member.flushed };
        let (newest, compacted) = (self.checker.newest[group], durable.compacted);
        let is_compacted = compacted > durable.last_cut[group] || probe.has(Bug::DroppedBeforeCompaction);
        if durable.retired.has(group) && is_compacted && !member.logs[group].is_dropped {
            let violation =
                format_args!("retiring: revision {newest} is dropped, and compaction is at {compacted}");
            probe.require(newest == 0 || newest < compacted, violation);
            probe.note(format_args!("member {id} drops the log of group {group}"));
            probe.count(Event::LogDropped);
            member.logs[group].is_dropped = true;
        }
    }
}

impl Turn<'_> {
    pub(crate) fn drain(&mut self, group: Group) {
        if group != HOME && self.home.ahead.targets().has(group) {
            self.push(Item::Drain(group));
        }
    }

    /// Takes the report of a draining group: every member has its log up to `complete`.
    pub(crate) fn advance_drain(&mut self, group: Group, complete: Option<Index>) {
        let (home, has) = (&*self.home, |bug| self.probe.has(bug));
        if !home.ahead.draining.has(group) {
            return;
        }
        // A revoke needs a lock from a group that owns nothing, if its lease is open there.
        let is_locking = home
            .locks()
            .any(|lock| lock.group == group && !(lock.keys.is_empty() && has(Bug::RetiredWhileLeaseLocked)));
        let is_target =
            home.across.iter().any(|txn| txn.moves_to() == Some(group)) && !has(Bug::RetiredWhileTarget);
        let covers = |index| index >= home.ahead.applied[group].index || has(Bug::RetiredByOldReport);
        let keys = home.ahead.keys_of(group);
        if keys.is_empty() && !is_locking && !is_target && complete.is_some_and(covers) {
            self.probe.count(Event::Retired);
            self.push(Item::Retire(group));
        } else if !keys.is_empty() && home.across.iter().all(|txn| txn.moves_to().is_none()) {
            let to = self.probe.pick(home.ahead.targets() - Set::of(group)).unwrap_or(HOME);
            self.queue(Request { id: 0, seen: 0, command: Command::Move(keys, to) }, keys);
        }
    }
}
