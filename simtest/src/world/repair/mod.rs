//! Repair worlds: rounds of corruption that the world never undoes, with crashes and replacements while the
//! members repair it.
//!
//! They replace the usual clients and faults, since the checks must find values on the disks: nothing is
//! compressed, and no range moves.
//!
//! A round corrupts one replica set, of at least three members; `plan` lists the shapes. A file gets a
//! flipped bit or a zeroed page, or is truncated or deleted, while its member is running, stopped, killed or
//! without power. Writes pause before that, so only a divergence looks like a torn write. Crashes follow,
//! most of them aimed at a copy or a swap. A member may exit only over its `IDENTITY`.
//!
//! INVARIANTS
//! * A value that corruption has left on some disk stays on some disk (`copies`).
//! * A rebuilt store keeps the votes and the acknowledged entries of the old one (`promises`).
//! * Reads are linearizable (`ledger`).
//! * After each round all members serve every value that has a copy, from intact files, within [`REPAIR_MS`].
//!
//! READING ORDER: `plan`: the rounds as data. `ledger`, `clients`: the workload. `files`: corruption.
//! `copies`, `promises`: checks of the disks. This file: the loop. `round`, `divergence`: the steps of a
//! round.

mod clients;
mod copies;
mod divergence;
mod files;
mod ledger;
mod plan;
mod promises;
mod round;

use std::sync::Arc;

use super::computer::{Computer, FOREVER_MS};
use super::dice::Dice;
use super::plan::Outage;
use super::process::Process;
use super::{World, settings_of};
use clients::{Clients, Pace};
use copies::Copies;
use plan::Crash;
pub(super) use plan::{Round, check_rounds};
use promises::Promises;

/// The limit of every wait: several scrubs, elections and restarts, each of a few seconds.
const REPAIR_MS: u64 = 40_000;
/// The interval between checks of the copies. A value that is gone does not return, so none is missed.
const COPIES_MS: u64 = 250;
/// The interval between full checks of the stores, while one is corrupt.
const CHECK_MS: u64 = 1_000;
/// Puts for each set before the first round: several segments.
const FIRST_PUTS: usize = 160;

struct Driver<'a> {
    world: &'a mut World,
    clients: Arc<Clients>,
    copies: Copies,
    promises: Promises,
    /// The crashes of this round that wait for their trigger.
    crashes: Vec<Crash>,
    dice: Dice,
}

impl World {
    /// Runs `rounds` in a world that has not started yet.
    pub(super) fn check_repair(&mut self, rounds: &[Round]) -> Result<(), String> {
        self.members.iter_mut().for_each(|member| member.duties.sets = None);
        let dice = Dice::new(self.plan.seed).apart(21);
        let clients = Clients::new(self.access.clone(), self.plan.members);
        self.clients = Process::start(self.now_ms, Arc::clone(&clients).run(dice.apart(1)));
        let promises = Promises::new(settings_of(&self.plan, 1).engine);
        Driver { world: self, clients, copies: Copies::default(), promises, crashes: Vec::new(), dice }
            .run(rounds)
    }
}

impl Driver<'_> {
    fn run(&mut self, rounds: &[Round]) -> Result<(), String> {
        self.audit()?;
        self.write(FIRST_PUTS * self.world.plan.sets as usize)?;
        for round in rounds {
            self.world.trace.event("world", format_args!("repair: {round:?}"));
            self.run_round(round)?;
        }
        if self.clients.ledger.lock().destroyed.is_none() {
            // Restart all members, because some files are read only at startup.
            let all = Vec::from_iter(0..self.world.plan.members);
            self.take_down(&all, Outage::Stop)?;
            if let Some(problem) = self.corruption() {
                return Err(format!("corruption is left at the end: {problem}"));
            }
            self.start(&all);
            self.audit()?;
        }
        self.world.coverage.count_many("repair_reads_checked", self.clients.ledger.lock().reads);
        self.copies.check(&self.world.members)
    }

    /// Runs the world and its checks until `pending` returns no reason to wait.
    fn wait(&mut self, mut pending: impl FnMut(&mut Self) -> Option<String>) -> Result<(), String> {
        let limit_ms = self.world.now_ms + REPAIR_MS;
        while let Some(reason) = pending(self) {
            if self.world.now_ms >= limit_ms {
                return Err(format!("no recovery within {REPAIR_MS} ms: {reason}"));
            }
            self.sleep(10)?;
        }
        Ok(())
    }

    fn sleep(&mut self, ms: u64) -> Result<(), String> {
        for _ in 0..ms {
            self.world.tick()?;
            self.trigger_crashes();
            self.replace_unidentified();
            self.promises.check(&self.world.members, &mut self.world.coverage)?;
            if self.world.now_ms.is_multiple_of(COPIES_MS) {
                self.copies.check(&self.world.members)?;
            }
            if let Some(violation) = self.clients.ledger.lock().violation.take() {
                return Err(violation);
            }
        }
        Ok(())
    }

    /// Waits for `puts` more acknowledged puts, and pauses the writers.
    fn write(&mut self, puts: usize) -> Result<(), String> {
        let goal = self.clients.ledger.lock().puts + puts;
        self.clients.set_pace(Pace::Fast);
        self.wait(|it| (it.clients.ledger.lock().puts < goal).then(|| "puts fail".to_owned()))?;
        self.clients.set_pace(Pace::Paused);
        self.wait(|it| it.clients.is_writing().then(|| "a write is under way".to_owned()))
    }

    /// Waits until every member has served all keys.
    fn audit(&mut self) -> Result<(), String> {
        self.clients.start_audit();
        self.wait(|it| it.clients.audit_problem())
    }

    fn wait_until_intact(&mut self) -> Result<(), String> {
        let (mut due_ms, mut problem) = (0, None);
        self.wait(|it| {
            if it.world.now_ms >= due_ms {
                due_ms = it.world.now_ms + CHECK_MS;
                problem = it.unfinished_repair().or_else(|| it.corruption());
            }
            problem.clone()
        })
    }

    fn unfinished_repair(&self) -> Option<String> {
        let is_busy = |member: &Computer| !member.has_served() || files::is_copying(&*member.disk.contents());
        let busy = self
            .world
            .members
            .iter()
            .position(is_busy)
            .map(|at| format!("member {at} is down or rebuilding"));
        busy.or_else(|| {
            self.world.operator.as_ref().map(|it| format!("member {} is being replaced", it.host - 1))
        })
    }

    fn corruption(&self) -> Option<String> {
        self.world.members.iter().enumerate().find_map(|(at, member)| {
            match engine::check::check(&member.disk.contents(), &mut |_| {}) {
                Ok(report) => report.damages.first().map(|damage| format!("member {at}: {damage:?}")),
                Err(error) => Some(format!("member {at}: {error}")),
            }
        })
    }

    fn take_down(&mut self, members: &[usize], outage: Outage) -> Result<(), String> {
        for at in members {
            self.world.members[*at].black_out(
                outage,
                self.world.now_ms,
                FOREVER_MS,
                &mut self.world.coverage,
            );
        }
        self.wait(|it| {
            members
                .iter()
                .find(|at| !it.world.members[**at].is_off())
                .map(|at| format!("member {at} does not stop"))
        })
    }

    fn start(&mut self, members: &[usize]) {
        members.iter().for_each(|at| self.world.members[*at].start_at(self.world.now_ms));
    }
}
