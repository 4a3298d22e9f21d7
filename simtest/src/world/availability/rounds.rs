//! A phase of rounds under a light load. Each provokes one protocol event, and aims a fault at it.
//!
//! INVARIANTS
//! * While at most one member has a fault, every other completes a cycle of `probes` within [`FAILOVER_MS`]. A
//!   lasting fault does not end before they all have. A replacement in progress suspends both rules, since the
//!   quorum may then need the faulty member.
//! * A member that has had a fault completes one within [`RETURN_MS`]. So do all after two faults, since the
//!   quorum may need such a member.
//! * In the end, every member has the keys of every acknowledged write.
//!
//! In some worlds the last fault is a stall or a partition of an hour, with few requests and some changes of
//! the leader. A queue that fills slowly shows only then.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::PARTIAL_ELECTIONS;
use super::copy::COPY_MS;
use super::probes::{ATTEMPT_MS, Order, Probes};
use crate::world::aim::{Aims, Event, Pair, Strike};
use crate::world::dice::Dice;
use crate::world::member::TELL_MS;
use crate::world::operator::Replacement;
use crate::world::plan::{Outage, Times};
use crate::world::process::Process;
use crate::world::{END_MS, Plan, RESTART_MS, World};

/// The time for a partial fault to settle, and for an attempt from before that to be given up.
const FAILOVER_MS: u64 = PARTIAL_ELECTIONS * 1_000 + ATTEMPT_MS;
/// The time to copy the store, which a member may need after its fault.
const RETURN_MS: u64 = COPY_MS + ATTEMPT_MS;
/// How long an aim waits for its event.
const EVENT_MS: u64 = 6_000;
const ROUNDS: usize = 6;

const HOUR_MS: u64 = 60 * 60 * 1_000;
/// The part at each end of a long fault that has the usual load and ticks.
const BUSY_MS: u64 = 5_000;
/// The length of a tick in between, which saves most of the CPU time. It is well below a heartbeat interval.
const QUIET_TICK_MS: u64 = 10;
/// The interval at which the leader changes in between.
const QUIET_TRANSFER_MS: u64 = 20 * 60 * 1_000;

/// One aimed fault, or two.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::world) struct Round {
    /// Whether all members restart first, so that their logs are on disk only.
    #[serde(default)]
    is_cold: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cause: Option<Cause>,
    pair: Pair,
    /// Whether the faults go on until the other members serve.
    #[serde(default)]
    is_lasting: bool,
}

/// An action that provokes an event which the load does not. Members are counted from the home leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Cause {
    MoveLeader(usize),
    KillLeader,
    KillAll,
    Replace(usize),
    /// A learner is added, and never starts. It is removed after the round.
    AddLearner,
}

impl Round {
    /// Draws the rounds of `plan`. One world in 25 has a fault of an hour.
    pub(super) fn draw(plan: &Plan) -> Vec<Round> {
        use Event::{Election, FirstCommit, Membership, Transfer, Vote};
        let (mut dice, events) = (Dice::new(plan.seed).apart(27), Event::all_of(plan));
        // The session of a recovery world's clients would expire.
        let has_hour = dice.one_in(25) && !plan.recovers;
        let count = if plan.members >= 3 { ROUNDS } else { usize::from(has_hour) };
        let mut rounds = Vec::from_iter((1..=count).map(|number| {
            let (event, member) = (dice.pick(&events), dice.between(0, 2) as usize);
            let transfer = Cause::MoveLeader(1 + member % 2);
            let cause = match event {
                Vote | Election | FirstCommit => {
                    Some(dice.pick(&[transfer, transfer, Cause::KillLeader, Cause::KillAll]))
                }
                Transfer => Some(transfer),
                Membership => {
                    let can_replace = Cause::Replace(member).fits(plan) && !(has_hour && number == count);
                    Some(if can_replace && dice.one_in(2) {
                        Cause::Replace(member)
                    } else {
                        Cause::AddLearner
                    })
                }
                _ => None,
            };
            let (is_cold, is_lasting) = (dice.one_in(2), !dice.one_in(4));
            let mut pair = Pair::draw(plan, event, &mut dice);
            if cause == Some(Cause::AddLearner) {
                // It may take only one entry.
                pair.first.skips = 0;
            }
            Round { is_cold, cause, pair, is_lasting }
        }));
        if let Some(Round { pair, .. }) = rounds.last_mut().filter(|_| has_hour) {
            let links = Strike::CutLinks { deaf: true, mute: dice.one_in(2) };
            let strike = if plan.members > 1 && dice.one_in(2) { links } else { Strike::StalledDisk };
            (pair.first.strike, pair.first.ms) = (strike, HOUR_MS);
            pair.second = pair.second.filter(|second| second.event.is_none());
        }
        rounds
    }

    /// The rule that this round breaks, if any.
    pub(super) fn problem(&self, plan: &Plan) -> Option<&'static str> {
        if self.cause.is_some_and(|cause| !cause.fits(plan)) {
            return Some(
                "the member of its `cause` must exist, and `replace` needs one set of three or more",
            );
        }
        self.pair.problem()
    }
}

impl Cause {
    fn fits(self, plan: &Plan) -> bool {
        match self {
            Cause::MoveLeader(member) => member < plan.set_size(),
            Cause::Replace(member) => member < plan.members && plan.members >= 3 && plan.sets == 1,
            Cause::KillLeader | Cause::KillAll | Cause::AddLearner => true,
        }
    }
}

impl World {
    /// Runs the phase. All members are stopped before and after it.
    pub(in crate::world) fn check_rounds(&mut self, rounds: &[Round]) -> Result<(), String> {
        // A sync takes a tick at least, so that a fault can precede it.
        let disk = Times { min_ms: self.plan.disk.min_ms.max(1), max_ms: self.plan.disk.max_ms.max(1) };
        self.restart_with_short_logs((self.plan.network, disk), |engine| {
            // The load must cause a flush every few seconds, and few entries stay in memory.
            (engine.memtable_bytes_max, engine.log.tail_bytes) = (4 << 10, 4 << 10);
        })?;
        let probes = Probes::new(self.access.clone(), self.members.len());
        self.clients = Process::start(self.now_ms, Arc::clone(&probes).run());
        for round in rounds {
            self.trace.event("world", format_args!("{round:?}"));
            self.aims = Aims::new(self.plan.set_size(), Vec::new(), None);
            self.limit_ms = self.now_ms + END_MS + round.pair.total_ms();
            self.run_round(round, &probes)?;
            if round.pair.first.ms >= HOUR_MS && self.aims.strikes > 0 {
                self.coverage.count("faults_of_an_hour");
            }
            if round.cause == Some(Cause::AddLearner) {
                probes.order(Order::RemoveLearner);
                self.wait("the learner is removed", |_| probes.is_idle())?;
            }
        }
        probes.finish();
        self.until("the acknowledged writes are read", |_| probes.verdict())??;
        self.stop_members()
    }

    fn run_round(&mut self, round: &Round, probes: &Probes) -> Result<(), String> {
        if round.is_cold {
            self.kill_all();
        }
        let leader = self.until("all members serve", |world| {
            let is_ready = world.members.iter().all(|it| it.has_served() && it.told().leader != 0);
            world.home_leader().filter(|_| is_ready).map(|(leader, _)| leader)
        })?;
        self.aims.arm(round.pair, self.now_ms + EVENT_MS);
        // The aim first learns the members' state.
        self.tick()?;
        self.provoke(round.cause, leader, probes);
        // The time limits count from `since_ms`: the last begin or end of a fault, the last transfer in a long one,
        // or the last time when the members did not have to serve.
        let (mut since_ms, mut returning) = (self.now_ms, Vec::new());
        // The number of transfers before the quiet part, which includes the round's cause.
        let mut earlier_transfers = None;
        loop {
            let mut victims = Vec::from_iter(self.aims.victims());
            victims.dedup();
            returning.extend(victims.iter().filter(|it| !returning.contains(*it)).collect::<Vec<&usize>>());
            // A replacement takes a voter away too.
            let must_serve =
                self.operator.is_none() && victims.len() <= usize::from(self.plan.set_size() >= 3);
            since_ms = if must_serve { since_ms.max(self.aims.changed_ms) } else { self.now_ms };
            let mut has_served = must_serve;
            for member in (0..self.members.len()).filter(|member| !victims.contains(member)) {
                let is_slow = returning.contains(&member)
                    || self.aims.strikes > 1
                    || matches!(round.cause, Some(Cause::Replace(_)));
                probes.check(member, since_ms, if is_slow { RETURN_MS } else { FAILOVER_MS })?;
                has_served &= probes.has_served_since(member, since_ms);
            }
            if has_served && self.aims.is_idle() {
                self.coverage.count_if("rounds_without_their_event", self.aims.strikes == 0);
                if let Some(earlier) = earlier_transfers {
                    self.coverage.count_many("transfers_in_an_hour", probes.transfers() - earlier);
                }
                return Ok(());
            }
            self.aims.is_held = round.is_lasting && must_serve && !has_served;
            let lasted_ms = self.now_ms - self.aims.changed_ms;
            let is_quiet = !victims.is_empty()
                && self.aims.strikes == 1
                && (BUSY_MS..round.pair.first.ms.saturating_sub(BUSY_MS)).contains(&lasted_ms);
            probes.set_quiet(is_quiet);
            if is_quiet {
                earlier_transfers.get_or_insert(probes.transfers());
            }
            if is_quiet && must_serve && lasted_ms % QUIET_TRANSFER_MS < TELL_MS {
                self.move_leader_among_others(victims[0], probes);
                since_ms = self.now_ms;
            }
            let next_ms = self.now_ms + if is_quiet { TELL_MS } else { 1 };
            self.wait("the round ends", |world| {
                if is_quiet {
                    world.now_ms = world.now_ms.next_multiple_of(QUIET_TICK_MS).min(next_ms);
                }
                world.now_ms >= next_ms
            })?;
        }
    }

    fn provoke(&mut self, cause: Option<Cause>, leader: usize, probes: &Probes) {
        let (now_ms, set_size) = (self.now_ms, self.plan.set_size());
        let after = |places| (leader + places) % set_size;
        match cause {
            Some(Cause::MoveLeader(to)) => {
                probes.order(Order::MoveLeader { leader, to: self.members[after(to)].told().id })
            }
            Some(Cause::AddLearner) => probes.order(Order::AddLearner { leader }),
            Some(Cause::KillLeader) => {
                self.members[leader].black_out(Outage::Kill, now_ms, RESTART_MS, &mut self.coverage);
            }
            Some(Cause::KillAll) => self.kill_all(),
            Some(Cause::Replace(member)) => {
                self.members[after(member)].part();
                self.employ(Replacement::at_once(after(member) + 1, true));
            }
            None => {}
        }
    }

    fn kill_all(&mut self) {
        for member in &mut self.members {
            member.black_out(Outage::Kill, self.now_ms, RESTART_MS, &mut self.coverage);
        }
    }

    fn move_leader_among_others(&self, victim: usize, probes: &Probes) {
        let Some((leader, _)) = self.home_leader() else { return };
        if let Some(to) = (0..self.plan.set_size()).find(|member| ![victim, leader].contains(member)) {
            self.trace.event("world", format_args!("move-leader from member {leader} to {to}"));
            probes.order(Order::MoveLeader { leader, to: self.members[to].told().id });
        }
    }
}
