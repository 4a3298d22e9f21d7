//! How logs stay bounded: log floors, purges, and installs for the members that these leave behind.
//!
//! A floor may pass an abandoned member only where a majority has applied. Such a member gives up its store,
//! keeps its votes and its entries behind a BASE position, and copies another member's store. The server
//! replicates floors in the home log; here all know them.
//!
//! PROMISES
//! * A member that was never abandoned needs no install.
//! * A floor passes no member that a majority of the reachable ones needs.

use crate::entry::{GROUPS, Group, HOME, Index, MemberId};
use crate::planted::Bug;
use crate::state::State;
use crate::tally::Event;
use crate::world::World;

impl World {
    /// Raises a group's floor to the index that all members have. Unreachable or slow members may be left
    /// behind, if the others are a majority.
    pub(crate) fn raise_floor(&mut self, group: Group) {
        let committed = &self.checker.committed[group];
        let has = |id: MemberId| self.members[id].logs[group].common(committed);
        let mut abandoned = self.away | self.slow[group];
        if (self.everyone() - abandoned).len() < self.majority() {
            abandoned = self.away;
        }
        let mut floor = (self.everyone() - abandoned).iter().map(has).min().unwrap_or(0);
        if !self.probe.has(Bug::FloorWithoutMajority) {
            floor = floor.min(self.applied_by_majority().applied[group].index);
        }
        let floor = floor.max(self.everyone().iter().map(has).min().unwrap_or(0));
        let remaining = (self.everyone() - self.away).iter().filter(|id| has(*id) >= floor).count();
        let has_quorum = remaining >= self.majority();
        let violation =
            format_args!("logs: the floor of group {group} passes a member that the quorum needs");
        self.probe.require(has_quorum, violation);
        self.floors[group] = self.floors[group].max(floor);
        self.abandoned = self.abandoned | abandoned.iter().filter(|id| has(*id) < floor).collect();
    }

    /// Purges the entries of `group` on member `id` that are both below the floor and flushed.
    pub(crate) fn purge(&mut self, id: MemberId, group: Group) {
        let member = &mut self.members[id];
        let durable = if self.probe.has(Bug::PurgedBeforeFlush) { &member.state } else { &member.flushed };
        let log = &mut member.logs[group];
        let upto = self.floors[group].min(durable.applied[group].index).min(log.commit);
        if upto > log.purged {
            log.purged = upto;
            self.probe.count(Event::Purge);
        }
    }

    /// A member lacks entries that a group's leader has purged. It stops raft in all groups, and deletes its
    /// store.
    pub(crate) fn give_up(&mut self, id: MemberId, group: Group) {
        let violation =
            format_args!("logs: member {id} was never abandoned, and lacks entries of group {group}");
        self.probe.require(self.abandoned.has(id), violation);
        if group != HOME && self.probe.has(Bug::InstallForHomeOnly) {
            return;
        }
        let knows_majority = self.probe.chance(50);
        let own = &self.members[id].state;
        let learned = match self.probe.has(Bug::BaseOfOneMember) {
            true => self.checker.latest(),
            false => self.applied_by_majority(),
        };
        let base = if knows_majority && learned.index() > own.index() { learned } else { own }.applied;
        let image_min = base[HOME].index.max(own.index() + 1);
        let member = &mut self.members[id];
        member.restart();
        for (log, base) in member.logs.iter_mut().zip(base) {
            if !log.has(base) {
                log.entries.truncate(1);
            }
            (log.purged, log.commit) = (base.index, 0);
        }
        member.needs_image = Some(image_min);
        self.probe.note(format_args!("member {id} gives up its store, with base {}", base[HOME].index));
        (0..GROUPS).for_each(|group| self.check_durable(group));
    }

    /// Gives a member the image of `source`: its state, and its logs up to that state.
    ///
    /// The member keeps its votes, and the entries behind the image if its log leads up to them. That
    /// includes groups which the image does not know yet.
    pub(crate) fn install(&mut self, id: MemberId, source: MemberId, image_min: Index) {
        let Ok([member, source]) = self.members.get_disjoint_mut([id, source]) else { return };
        let (image, probe) = (&source.state, &mut self.probe);
        if source.needs_image.is_some() || image.index() < image_min && !probe.has(Bug::OlderImageInstalled) {
            return;
        }
        for (group, (log, theirs)) in member.logs.iter_mut().zip(&source.logs).enumerate() {
            let end = image.applied[group];
            if log.has(end) && log.purged <= end.index && !probe.has(Bug::InstallDropsTail) {
                probe.tally.add_to(Event::TailKept, u64::from(log.last().index > end.index));
            } else {
                log.entries = theirs.entries[..=end.index].to_vec();
            }
            let vote = if probe.has(Bug::InstallForgetsVotes) { 0 } else { log.term };
            log.term = vote.max(log.last().term);
            (log.purged, log.is_dropped) = (theirs.purged, theirs.is_dropped);
        }
        (member.flushed, member.needs_image) = (image.clone(), None);
        member.restart();
        probe.note(format_args!("member {id} installs an image at home entry {}", image.index()));
        probe.count(Event::Install);
        (0..GROUPS).for_each(|group| self.check_durable(group));
    }

    /// The highest position that a majority of the members has applied.
    fn applied_by_majority(&self) -> &State {
        let reached =
            |index| self.members_that(|member| member.needs_image.is_none() && member.state.index() >= index);
        let indexes = self.members.iter().map(|member| member.state.index());
        self.checker.at(indexes.filter(|index| reached(*index).len() >= self.majority()).max().unwrap_or(0))
    }
}
