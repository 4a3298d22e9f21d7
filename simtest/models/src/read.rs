//! Whatever does not write is read at a position that the home group's quorum has just confirmed, on any
//! member that has applied it. No leader of another group is asked.

use crate::entry::{HOME, Key, Member, Pos, Revision};
use crate::lead::leases;
use crate::planted::Bug;
use crate::request::{Outcome, Request, Write};
use crate::tally::Event;
use crate::world::World;

impl World {
    /// A position that no acknowledged write is beyond. `None` if nobody could confirm one.
    fn confirm(&mut self) -> Option<Pos> {
        let log = &self.logs[HOME];
        let fenced = self.home(log.committed).fence.term == log.term;
        let (known, committed) = (self.known, log.committed);
        // Whoever is asked may still believe that it leads; no quorum confirms it.
        if let Some(deposed) = self.deposed
            && self.chance(20)
        {
            self.count(Event::DeposedAsked);
            if self.chance(20) {
                self.deposed = None;
            }
            return self.planted.is(Bug::ReadUnconfirmed).then_some(deposed);
        }
        // A new leader learns what is committed when its own fence is.
        if !fenced {
            self.count(Event::NewLeaderAsked);
            return self.planted.is(Bug::ReadBeforeFence).then_some(known);
        }
        Some(committed)
    }

    /// A member, and the position at which it can read the keys now, at or after the one given.
    fn reader(&mut self, keys: &[Key], confirmed: Pos) -> Option<(usize, Pos)> {
        let member = self.rng.usize(..self.members.len());
        let state = &self.members[member].now;
        let pos = state.applied;
        (pos >= confirmed && self.owners.frontier(state, keys) >= pos).then_some((member, pos))
    }

    /// A read that may be old: at the position up to which this member has all of the keys. Always answered.
    pub(crate) fn read_locally(&mut self, keys: &[Key], at: Option<Revision>) -> bool {
        let member = self.rng.usize(..self.members.len());
        let pos = self.owners.frontier(&self.members[member].now, keys);
        let newest = self.home(pos).revision;
        self.read_at(member, keys, at.unwrap_or(newest).min(newest), 0);
        self.count(Event::ReadLocally);
        true
    }

    /// Reads what the member has at a revision, unless that is compacted.
    fn read_at(&mut self, member: Member, keys: &[Key], revision: Revision, acked: Revision) {
        let compacted = self.home_of(member).compacted;
        let floor = self.members[member].now.floor(keys);
        let hidden = if self.planted.is(Bug::ImageFloorIgnored) { compacted } else { compacted.max(floor) };
        if revision < hidden {
            return self.count(Event::ReadCompacted);
        }
        for &key in keys {
            let held = self.members[member].now.get(key, revision);
            let read = self.plain.read(revision, acked, key, held.as_ref());
            self.check(read);
        }
    }

    /// Returns whether a member could answer.
    pub(crate) fn read(&mut self, request: &Request, keys: &[Key], at: Option<Revision>) -> bool {
        let Some(confirmed) = self.confirm() else { return false };
        let Some((member, pos)) = self.reader(keys, confirmed) else { return false };
        // A read in the past promises nothing about what is newer.
        let acked = if at.is_some() { 0 } else { request.acked };
        self.read_at(member, keys, at.unwrap_or(self.home(pos).revision), acked);
        self.count(Event::Read);
        true
    }

    /// Answers a write that an evaluator found to change nothing. Returns false if it would write now.
    pub(crate) fn answer_as_read(&mut self, request: &Request, write: &Write) -> bool {
        let Some(confirmed) = self.confirm() else { return false };
        let Some((member, pos)) = self.reader(&write.keys, confirmed) else { return false };
        let home = self.home(pos);
        let state = &self.members[member].now;
        match write.evaluate(request.id, |key| state.get(key, home.revision)) {
            Outcome::Nothing => {
                let nothing = self.plain.nothing(home.revision, request, write);
                self.check(nothing);
            }
            Outcome::Writes(ops) if leases(&ops).any(|lease| !home.leases.contains(&lease)) => {}
            Outcome::Writes(_) => return false,
            Outcome::Waits => unreachable!("tables know every revision"),
        }
        for &key in &write.keys {
            let held = self.members[member].now.get(key, home.revision);
            let read = self.plain.read(home.revision, request.acked, key, held.as_ref());
            self.check(read);
        }
        self.count(Event::AnsweredAsRead);
        true
    }
}
