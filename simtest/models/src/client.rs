//! Clients, and what the members do with their requests: routing, and linearizable reads.
//!
//! A read needs only the home group's quorum. A write that a group's leader finds to have no effect is
//! executed as a read.

use crate::entry::{GROUPS, HOME, Index, KEYS, MemberId};
use crate::planted::Bug;
use crate::request::{Action, Command, Request, Write};
use crate::set::Set;
use crate::tally::Event;
use crate::world::{Stage, World};

/// Maximum number of client requests in flight.
const REQUESTS_MAX: usize = 12;

impl World {
    /// Requests that have no response and are in no batch.
    pub(crate) fn under_way(&self) -> usize {
        let at_home = self.members.iter().flat_map(|member| &member.home);
        let in_groups = self.members.iter().flat_map(|member| &member.evaluators).flatten();
        self.requests.len()
            + at_home.map(|home| home.inbox.len() + home.across.len()).sum::<usize>()
            + in_groups.map(|evaluator| evaluator.inbox.len()).sum::<usize>()
    }

    /// A client sends a request, unless too many are under way.
    pub(crate) fn send_any(&mut self) {
        if self.under_way() < REQUESTS_MAX {
            let command = self.any_command();
            self.submit(command);
        }
    }

    pub(crate) fn submit(&mut self, command: Command) {
        self.last_request += 1;
        let stage = if let Command::Read = command { Stage::Confirm } else { Stage::Route };
        self.requests.push((Request { id: self.last_request, seen: self.visible, command }, stage));
    }

    /// Advances a random request by one stage, at a random member.
    pub(crate) fn advance(&mut self) {
        if self.requests.is_empty() {
            return;
        }
        let (request, stage) = self.requests.swap_remove(self.probe.rng.usize(..self.requests.len()));
        let id = self.probe.rng.usize(..self.members.len());
        let next = match stage {
            Stage::Route => self.route(request, id, false),
            Stage::Across => self.route(request, id, true),
            Stage::Confirm => Some(self.read_index().map_or(stage, Stage::Read)),
            Stage::Read(index)
                if !self.members[id].serves(HOME) || self.members[id].state.index() < index =>
            {
                Some(stage)
            }
            Stage::Read(_) => self.read(&request, id),
        };
        self.requests.extend(next.map(|stage| (request, stage)));
    }

    /// Sends a request to an evaluator, by the ranges that a member has applied.
    fn route(&mut self, request: Request, id: MemberId, is_across: bool) -> Option<Stage> {
        let owners = match request.command {
            Command::Write(write) => self.members[id].state.owners_of(write.keys),
            _ => Set::of(HOME),
        };
        let is_across = is_across || owners.len() > 1;
        let group = owners.first().filter(|_| !is_across).unwrap_or(HOME);
        let leader = self.probe.pick(self.leaders(group)).map(|leader| &mut self.members[leader]);
        match leader.map(|member| (&mut member.home, &mut member.evaluators[group])) {
            Some((Some(home), _)) if group == HOME => home.inbox.push((request, is_across)),
            Some((_, Some(evaluator))) => evaluator.inbox.push(request),
            _ => return Some(if is_across { Stage::Across } else { Stage::Route }),
        }
        None
    }

    /// The commit index of a home leader that has committed in its term, and that a majority still follows.
    fn read_index(&mut self) -> Option<Index> {
        let id = self.probe.pick(self.leaders(HOME))?;
        let log = &self.members[id].logs[HOME];
        let followers =
            self.members_that(|member| member.serves(HOME) && member.logs[HOME].term <= log.term) - self.away;
        let is_confirmed = followers.has(id) && followers.len() >= self.majority();
        let is_current = log.committed().term == log.term;
        if !is_confirmed || !is_current {
            self.probe.count(Event::ReadRetried);
        }
        let has = |bug| self.probe.has(bug);
        ((is_confirmed || has(Bug::ReadUnconfirmed)) && (is_current || has(Bug::ReadBeforeFence)))
            .then_some(log.commit)
    }

    /// Responds from a member's state. A write that would have an effect by now is routed again.
    fn read(&mut self, request: &Request, id: MemberId) -> Option<Stage> {
        let state = &self.members[id].state;
        if let Command::Write(write) = request.command
            && write.lease().is_none_or(|lease| state.leases[lease].is_some())
            && !write.evaluate(request.id, &state.rows, state.permitted).is_empty()
        {
            return Some(Stage::Route);
        }
        self.checker.read(request, state, &mut self.probe);
        self.probe.count(Event::Read);
        None
    }

    fn any_command(&mut self) -> Command {
        let (latest, probe, shares) = (self.checker.latest(), &mut self.probe, self.mix.requests);
        let (key, lease) = (probe.rng.usize(..KEYS), probe.rng.usize(..self.mix.leases));
        let group = probe.pick(latest.targets()).unwrap_or(HOME);
        let mut roll = probe.rng.u32(..100);
        let mut draws = |share: u32| {
            let is_drawn = roll < share;
            roll = roll.wrapping_sub(share);
            is_drawn
        };
        if draws(shares.reads) {
            Command::Read
        } else if draws(shares.leases) {
            if latest.leases[lease].is_some() { Command::Revoke(lease) } else { Command::Grant(lease) }
        } else if draws(shares.moves) {
            Command::Move(Set::of(key), group)
        } else if draws(shares.permissions) {
            Command::Permit((0..KEYS).filter(|_| probe.chance(70)).collect())
        } else if draws(shares.compactions) {
            Command::Compact
        } else if draws(shares.groups) {
            match latest.groups().len() {
                ..3 if latest.born.len() < GROUPS => Command::AddGroup,
                _ if latest.draining.is_empty() => Command::Retire(group),
                _ => Command::Compact,
            }
        } else {
            let keys =
                Set::of(key) | Set::of(if draws(shares.two_keys) { probe.rng.usize(..KEYS) } else { key });
            let modified = keys.first().and_then(|key| latest.rows[key]).map_or(0, |row| row.modified);
            let action = match probe.rng.u32(..100) {
                0..10 => Action::Delete,
                _ if probe.chance(shares.keeping_lease) => Action::PutKeepingLease,
                _ => {
                    let is_usable = latest.leases[lease].is_some() || probe.chance(20);
                    Action::Put((is_usable && probe.chance(shares.with_lease)).then_some(lease))
                }
            };
            let (if_modified, by_user) = (
                probe.chance(shares.compares).then(|| modified + u32::from(probe.chance(40))),
                probe.chance(40),
            );
            Command::Write(Write { keys, if_modified, action, by_user })
        }
    }
}
