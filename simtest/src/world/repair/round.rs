//! One round: corruption of a quiet cluster, then writes, crashes and a replacement until the members have
//! repaired it.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Serialize;

use super::clients::{Pace, WRITERS};
use super::copies::{self, Copies};
use super::ledger::{key, value};
use super::plan::{Crash, FileKind, Round, Shape, Trigger, Victim};
use super::{Driver, files};
use crate::world::SCRUB;
use crate::world::disk::{Cut, Ordered};
use crate::world::operator::Replacement;
use crate::world::plan::Outage;

/// Time for `LOG-END` to record the last frame. Until then its corruption looks like a torn write, which only
/// `divergence` stages.
const QUIET_MS: u64 = 300;
/// Time for a scrub to start and end.
const NOTICE_MS: u64 = SCRUB.as_millis() as u64 * 3 / 2;
/// Number of puts that must succeed after a repair.
const PUTS: usize = 24;
/// Free space on a disk without room for two stores: one segment.
const ROOM_BYTES: u64 = 64 << 10;

impl Driver<'_> {
    pub(super) fn run_round(&mut self, round: &Round) -> Result<(), String> {
        self.world.coverage.count(&format!("rounds_{}", name(round.shape)));
        // A member that was down may still need a new store.
        self.audit()?;
        self.wait(|it| it.unfinished_repair())?;
        if round.shape == Shape::Divergence {
            self.diverge(round)?;
        } else {
            self.corrupt(round)?;
            self.repair(round)?;
        }
        self.clients.set_focus(None);
        self.write(PUTS)?;
        self.audit()
    }

    /// Runs the round's faults, and waits for the repair.
    pub(super) fn repair(&mut self, round: &Round) -> Result<(), String> {
        self.crashes.clone_from(&round.crashes);
        self.clients.set_pace(Pace::Slow);
        let replace_ms = self.dice.between(0, NOTICE_MS / 2);
        self.sleep(replace_ms)?;
        if let Some(member) = round.replaces {
            self.world.coverage.count("replacements_in_a_repair");
            self.replace(member);
        }
        self.sleep(NOTICE_MS - replace_ms)?;
        if round.shape == Shape::Destroyed {
            return self.sleep(NOTICE_MS);
        }
        self.wait_until_intact()?;
        self.crashes.clear();
        for member in &mut self.world.members {
            member.disk.calm();
            member.disk.set_room(None);
            member.set_corrupt_identity(false);
        }
        Ok(())
    }

    pub(super) fn trigger_crashes(&mut self) {
        let (members, coverage) = (&self.world.members, &mut self.world.coverage);
        self.crashes.retain(|&Crash { member, trigger, after, loses_power, down_ms }| {
            let is_due = match trigger {
                Trigger::Corruption => true,
                Trigger::Copy => members.iter().any(|member| files::is_copying(&*member.disk.contents())),
                Trigger::Mark => files::is_marked(&*members[member].disk.contents()),
            };
            if is_due {
                coverage.count(&format!("crashes_aimed_at_{}", name(trigger)));
                let cut = if loses_power { Cut::Power } else { Cut::Kill };
                members[member].disk.order(Ordered::new(cut, after, down_ms));
            }
            !is_due
        });
    }

    /// Applies the manual's remedy to a member that has exited because of its `IDENTITY`.
    pub(super) fn replace_unidentified(&mut self) {
        if self.world.operator.is_none()
            && let Some(at) = self.world.members.iter().position(|member| member.has_rejected_identity())
        {
            self.world.coverage.count("identities_rejected");
            self.world.members[at].set_corrupt_identity(false);
            self.replace(at);
        }
    }

    /// The live values that a member stores, oldest first.
    pub(super) fn values_of(&self, member: usize) -> Vec<usize> {
        let stored = copies::search(&*self.world.members[member].disk.contents());
        let stored = BTreeSet::from_iter(stored.iter().map(|copy| copy.id));
        self.clients.ledger.lock().live().into_iter().filter(|id| stored.contains(id)).collect()
    }

    fn replace(&mut self, at: usize) {
        self.promises.release(at);
        self.world.members[at].part();
        let (as_learner, away) = (self.dice.one_in(2), Duration::from_millis(self.dice.between(0, 500)));
        self.world.employ(Replacement { host: at + 1, noticed: Duration::ZERO, as_learner, away });
    }

    fn corrupt(&mut self, round: &Round) -> Result<(), String> {
        let with = |outage| {
            Vec::from_iter(round.victims.iter().filter(|it| it.outage == Some(outage)).map(|it| it.member))
        };
        // A victim's peers must have all of its data, also in the groups of a later set.
        self.sleep(QUIET_MS)?;
        self.take_down(&with(Outage::Stop), Outage::Stop)?;
        self.sleep(QUIET_MS)?;
        self.world.members.iter().for_each(|member| files::write_back(&*member.disk.contents()));
        for outage in [Outage::Kill, Outage::Power] {
            self.take_down(&with(outage), outage)?;
        }
        let (first, size) = (round.victims[0].member, self.world.plan.set_size());
        self.promises.record(&self.world.members[first / size * size..][..size])?;

        // Pick values from different raft entries. Otherwise an entry could end up corrupt on every member.
        let mut values = Vec::from_iter(self.values_of(first).into_iter().step_by(WRITERS));
        values.sort_by_cached_key(|_| self.dice.draw());
        for victim in &round.victims {
            self.corrupt_values(
                victim.member,
                &Vec::from_iter(victim.values.iter().filter_map(|n| values.get(*n).copied())),
            );
            self.corrupt_files(victim);
            let member = &mut self.world.members[victim.member];
            if round.shape == Shape::NoRoom {
                // Remove the reserve, if it still exists: in a simulation it is large enough for a whole
                // store.
                let _ = member.disk.contents().remove(engine::log::RESERVE);
                files::write_back(&*member.disk.contents());
                member.disk.set_room(Some(ROOM_BYTES));
            }
            if victim.outage.is_some() {
                member.start_at(self.world.now_ms + victim.down_ms);
            }
        }
        let destroyed = values.first().copied().filter(|_| round.shape == Shape::Destroyed);
        self.clients.set_focus(destroyed);
        let mut ledger = self.clients.ledger.lock();
        ledger.destroyed = destroyed;
        self.copies =
            Copies::find(&self.world.members, ledger.live().into_iter().filter(|id| Some(*id) != destroyed))?;
        Ok(())
    }

    fn corrupt_values(&mut self, at: usize, ids: &[usize]) {
        let disk = self.world.members[at].disk.contents();
        for copy in copies::search(&*disk).into_iter().filter(|copy| ids.contains(&copy.id)) {
            let offset = copy.offset + self.dice.between(0, value(copy.id).len() as u64 - 1) as usize;
            files::flip_bit(&*disk, &copy.file, offset, &mut self.dice);
            self.world.trace.event(
                "fault",
                format_args!("member {at}: value of {} in {} at {offset}", key(copy.id), copy.file),
            );
            self.world.coverage.count("corrupt_value");
        }
    }

    fn corrupt_files(&mut self, victim: &Victim) {
        let (at, state) = (victim.member, if victim.outage.is_some() { "stopped" } else { "running" });
        let disk = self.world.members[at].disk.contents();
        for &(kind, effect) in &victim.files {
            let Some(file) = files::choose(&*disk, kind, &mut self.dice) else { continue };
            let offset = files::corrupt(&*disk, &file, effect, &mut self.dice);
            self.world
                .trace
                .event("fault", format_args!("member {at}, {state}: {kind:?} {file} {effect:?} at {offset}"));
            self.world.coverage.count(&format!("corrupt_{}", name(kind)));
            self.world.coverage.count(&format!("{}_{state}", name(effect)));
            if kind == FileKind::Identity {
                self.world.members[at].set_corrupt_identity(true);
            }
        }
    }
}

/// A variant's name in a plan file.
fn name(variant: impl Serialize) -> String {
    serde_json::json!(variant).as_str().expect("a variant without fields").to_owned()
}
