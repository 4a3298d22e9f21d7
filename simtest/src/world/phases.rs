//! Runs a scenario: the plan, the checks of its history, and the later phases.

use std::time::Duration;

use serde::Serialize;

use super::{Coverage, Scenario, Trace, World, panics, system};
use crate::checkers::{self, Judge, Judged, Violation};
use crate::history::History;
use crate::tally::Tally;
use crate::workload::REQUEST_BYTES_MAX;

/// The result of one simulated run.
#[derive(Debug, Serialize)]
pub struct Report {
    /// The plan's seed.
    pub seed: u64,
    /// The hash of the trace, which is equal for equal plans.
    pub digest: String,
    /// Number of lines in the trace.
    pub lines: u64,
    /// Simulated time, milliseconds.
    pub simulated_ms: u64,
    /// Counts of the clients' requests, outcomes and watch events.
    #[serde(flatten)]
    pub tally: Tally,
    /// How often each fault and notable event occurred.
    pub coverage: Coverage,
    /// The number of checks performed for each guarantee.
    pub judged: Judged,
    /// The violations that the checkers found.
    pub violations: Vec<Violation>,
    /// A failure outside the history checkers, such as a timeout, a panic or diverged members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// The last events of the trace; empty if the run passed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<String>,
}

impl Report {
    /// Whether the run passed, with no violation and no failure.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.violations.is_empty() && self.failure.is_none()
    }
}

/// Runs the scenario's plan and, if that passes, its phases: retention, copy, lease time, aimed rounds and
/// availability. A repair world runs its own rounds instead, and then its copy phase.
///
/// The calling thread must be new, and the process must have run no other world.
#[must_use]
pub fn run(scenario: &Scenario, trace: &Trace) -> Report {
    system::begin(scenario.plan.seed);
    panics::watch();
    let mut world = World::new(&scenario.plan, trace.clone());
    let Some(rounds) = &scenario.repair else { return run_phases(world, scenario, trace) };
    let checked = world.check_repair(rounds).and_then(|()| {
        let Some(phase) = &scenario.copy else { return Ok(()) };
        world.stop_members()?;
        world.check_copy(phase)
    });
    report(world, Vec::new(), or_panic(checked).err())
}

fn run_phases(mut world: World, scenario: &Scenario, trace: &Trace) -> Report {
    let plan = &scenario.plan;
    world.schedule_aims(&scenario.aims);
    let (history, remains, mut failure) = match world.run() {
        Ok((history, remains)) => (history, remains, None),
        Err(failure) => (History::default(), None, Some(failure)),
    };
    failure = panicked().or(failure);
    let options = checkers::Options {
        faults_end: Duration::from_millis(plan.calm_ms.max(world.replaced_ms)),
        several_members: plan.members > 1,
        full: [plan.full(), world.aims.full.clone()].concat(),
        has_quota: plan.quota_bytes.is_some(),
        members_change: plan.changes_members(),
        request_bytes_max: Some(plan.request_bytes_max.unwrap_or(REQUEST_BYTES_MAX)),
        ..checkers::Options::default()
    };
    let mut judge = Judge::new(options)
        .with_watch_headers()
        .with_noise(world.noise.as_ref().map(|noise| noise.facts(plan)));
    let mut violations =
        if failure.is_none() && !plan.recovers { judge.window(&history) } else { Vec::new() };
    let mut judged = judge.judged().clone();
    let recovered = std::mem::take(&mut *world.recovered.lock());
    violations.extend(checkers::recovery::check(&recovered.observations, &mut judged));
    world.coverage.count_many("rejected_unconfirmed", recovered.unconfirmed);
    for observation in &recovered.observations {
        trace.line("client", format_args!("{observation:?}"));
    }
    if let Some(remains) = remains
        && violations.is_empty()
        && let Err(wrong) = remains.judge(&history, &judge, &mut world.coverage)
    {
        failure = Some(wrong);
    }
    world.coverage.note(&history, &plan.full());
    if let Some(noise) = &world.noise {
        world.coverage.add(&noise.coverage(plan, &history));
    }
    if let Some(schedule) = &world.schedule {
        world.coverage.add(&schedule.sets.coverage(&history));
    }
    for operation in &history.operations {
        trace.line("client", format_args!("{operation:?}"));
    }
    if violations.is_empty() && failure.is_none() {
        failure = run_later_phases(&mut world, scenario, &mut judged, &mut violations).err();
    }
    let mut tally = Tally::default();
    tally.add(&history);
    Report { tally, judged, ..report(world, violations, failure) }
}

/// Runs the phases that follow the plan, up to the first failure. Only the last one finds `violations`.
fn run_later_phases(
    world: &mut World,
    scenario: &Scenario,
    judged: &mut Judged,
    violations: &mut Vec<Violation>,
) -> Result<(), String> {
    if let Some(phase) = &scenario.retention {
        or_panic(world.check_retention(phase))?;
    }
    if let Some(phase) = &scenario.copy {
        or_panic(world.check_copy(phase))?;
    }
    if let Some(phase) = &scenario.lease_time {
        or_panic(world.check_lease_time(phase))?;
    }
    if !scenario.rounds.is_empty() {
        or_panic(world.check_rounds(&scenario.rounds))?;
    }
    let Some(phase) = &scenario.availability else { return Ok(()) };
    or_panic(world.check_availability(phase, judged).map(|found| *violations = found))
}

/// The first panic, if there was one, and otherwise `result`.
fn or_panic(result: Result<(), String>) -> Result<(), String> {
    panicked().map_or(result, Err)
}

fn panicked() -> Option<String> {
    panics::first().map(|panic| format!("something panicked: {panic}"))
}

/// The report of a world that has ended, without the counts of its history.
fn report(world: World, violations: Vec<Violation>, failure: Option<String>) -> Report {
    let (digest, lines) = world.trace.digest();
    let is_good = violations.is_empty() && failure.is_none();
    Report {
        seed: world.plan.seed,
        digest: format!("{digest:016x}"),
        lines,
        simulated_ms: system::now_ms(),
        tally: Tally::default(),
        coverage: world.coverage,
        judged: Judged::new(),
        violations,
        failure,
        events: if is_good { Vec::new() } else { world.trace.recent() },
    }
}
