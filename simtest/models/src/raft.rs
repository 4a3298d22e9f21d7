//! Raft among the members' replicas. A request and its response are one step, and the response may be lost.
//!
//! A deposed leader goes on until it meets a higher term. The member list is fixed.
//!
//! PROMISES: a term has one leader, and every committed entry is on a majority of the members.

use std::rc::Rc;

use crate::entry::{Entry, Group, MemberId};
use crate::log::MEMBERS_MAX;
use crate::member::Member;
use crate::set::Set;
use crate::tally::Event;
use crate::world::World;

impl World {
    pub(crate) fn majority(&self) -> usize {
        self.members.len() / 2 + 1
    }

    /// The members that believe they lead a group.
    pub(crate) fn leaders(&self, group: Group) -> Set {
        self.members_that(|member| member.logs[group].leader.is_some())
    }

    /// The members that serve a group and can reach each other.
    pub(crate) fn reachable(&self, group: Group) -> Set {
        self.members_that(|member| member.serves(group)) - self.away
    }

    /// Whether the group has a leader that can commit.
    pub(crate) fn is_led(&self, group: Group) -> bool {
        let term = |id: MemberId| self.members[id].logs[group].term;
        let newest = self.reachable(group).iter().map(term).max();
        (self.leaders(group) - self.away).iter().any(|id| Some(term(id)) == newest)
    }

    /// A random majority elects one of its members, if the candidate's log is up to date.
    pub(crate) fn elect(&mut self, group: Group) {
        let mut voters = self.reachable(group);
        while voters.len() > self.majority() {
            voters = voters - self.probe.pick(voters).into_iter().collect();
        }
        let Some(candidate) = self.probe.pick(voters) else { return };
        let log = |id: MemberId| &self.members[id].logs[group];
        let last = |id| (log(id).last().term, log(id).last().index);
        if voters.len() < self.majority() || voters.iter().any(|voter| last(voter) > last(candidate)) {
            return;
        }
        let term = voters.iter().map(|voter| log(voter).term).max().unwrap_or(0) + 1;
        self.probe.require(
            term > self.terms[group],
            format_args!("raft: two leaders of group {group} in term {term}"),
        );
        self.terms[group] = term;
        voters.iter().for_each(|voter| self.members[voter].follow(group, term));
        self.members[candidate].logs[group].fence(0, [0; MEMBERS_MAX]);
        self.probe.note(format_args!("member {candidate} leads group {group} in term {term}"));
        self.probe.count(Event::Election);
    }

    /// A leader's log takes its proposals, or rejects one. Its evaluator learns of that later, and starts a
    /// new generation.
    pub(crate) fn append(&mut self, id: MemberId, group: Group) {
        let log = &mut self.members[id].logs[group];
        let Some(mut leader) = log.leader.take() else { return };
        while let Some(batch) = log.proposals.pop_front() {
            if self.has_faults && self.probe.chance(self.mix.rejections) {
                leader.is_rejected = true;
                self.probe.count(Event::ProposalRejected);
            } else {
                log.entries.push(Rc::new(Entry::after(log.last(), log.term, batch, &self.probe)));
            }
        }
        leader.matched[id] = log.last().index;
        if leader.is_rejected && self.probe.chance(30) {
            log.fence(leader.order.generation + 1, leader.matched);
            self.members[id].stop_evaluator(group);
        } else {
            log.leader = Some(leader);
        }
    }

    /// A leader sends entries and its commit index to a follower.
    pub(crate) fn replicate(&mut self, from: MemberId, to: MemberId, group: Group) {
        let Ok([sender, receiver]) = self.members.get_disjoint_mut([from, to]) else { return };
        let (term, theirs) = (sender.logs[group].term, receiver.logs[group].term);
        if sender.logs[group].leader.is_none() {
            return;
        } else if theirs > term {
            return sender.follow(group, theirs);
        }
        receiver.follow(group, term);
        let (source, log) = (&mut sender.logs[group], &mut receiver.logs[group]);
        let (common, last) = (log.common(&source.entries), source.last().index);
        if common < source.purged {
            return self.give_up(to, group);
        }
        let upto = if self.probe.chance(70) { last } else { self.probe.rng.usize(common..=last) };
        if upto > common {
            let applied = receiver.state.applied[group].index.max(log.commit).min(log.last().index);
            self.probe.require(
                common >= applied,
                format_args!("raft: member {to} truncates what it applied of group {group}"),
            );
            log.entries.truncate(common + 1);
            log.entries.extend_from_slice(&source.entries[common + 1..=upto]);
        }
        log.commit = log.commit.max(source.commit.min(upto)).min(log.last().index);
        if let Some(leader) = source.leader.as_mut().filter(|_| self.probe.chance(90)) {
            leader.matched[to] = upto;
            self.commit(from, group);
        }
    }

    /// Checks that a majority has each committed entry of a group. A member without a store has only those
    /// behind its base.
    pub(crate) fn check_durable(&mut self, group: Group) {
        let committed = &self.checker.committed[group];
        let deleted = |member: &Member| member.needs_image.map(|_| member.logs[group].purged);
        for index in
            self.members.iter().filter_map(deleted).chain([committed.len() - 1]).filter(|index| *index > 0)
        {
            let has = |member: &Member| {
                member.logs[group].has(committed[index].place) && deleted(member) < Some(index)
            };
            let copies = self.members_that(has).len();
            let violation =
                format_args!("raft: committed entry {index} of group {group} is on {copies} members");
            self.probe.require(copies >= self.majority(), violation);
        }
    }

    fn commit(&mut self, id: MemberId, group: Group) {
        let majority = self.majority();
        let log = &mut self.members[id].logs[group];
        let Some(mut matched) = log.leader.as_ref().map(|leader| leader.matched) else { return };
        matched.sort_unstable();
        let index = matched[MEMBERS_MAX - majority];
        if index > log.commit && log.entries[index].place.term == log.term {
            log.commit = index;
            self.checker.commit(group, &log.entries[..=index], &mut self.probe);
            self.check_durable(group);
        }
    }
}
