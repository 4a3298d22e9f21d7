//! Runs a sample of seeds of the model of groups. `scripts/tests/faults/models.sh` runs thousands.

use models::{Bug, Outcome, Plan, run};

const PLAN: Plan = Plan { seed: 0, steps: 4_000, bug: None, traced: false };

#[test]
fn promises_hold() {
    for seed in 0..200 {
        let Outcome { broken, .. } = run(Plan { seed, ..PLAN });
        assert_eq!(broken, None, "seed {seed}");
    }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in 0..5 {
        let [first, second] = [0; 2].map(|_| run(Plan { seed, traced: true, ..PLAN }).trace);
        assert!(first.lines().count() > 50, "seed {seed} did next to nothing:\n{first}");
        assert_eq!(first, second, "seed {seed}");
    }
}

/// Bugs that few runs show, each with the first seed that does. If the model changes, the search goes on from
/// there, and is slow until the seed is updated: `scripts/tests/faults/models.sh --bug NAME` lists seeds.
const RARE: &[(Bug, u64)] = &[
    (Bug::ReadBeforeFence, 136),
    (Bug::FailureFromEvaluator, 10),
    (Bug::ReportBeforeCommit, 9),
    (Bug::CutWithoutTerm, 20),
    (Bug::KeptLeaseOpened, 1_300),
    (Bug::FirstPhaseNotLive, 19),
    (Bug::InstallDropsTail, 20),
    (Bug::InstallForgetsVotes, 167),
    (Bug::OlderImageInstalled, 19),
    (Bug::RetiredWhileTarget, 14),
    (Bug::RetiredByOldReport, 18),
];

#[test]
fn rules_left_out_are_noticed() {
    let is_noticed = |bug: Bug| {
        let first = RARE.iter().find(|(rare, _)| *rare == bug).map_or(0, |(_, seed)| *seed);
        (first..first + 5_000).any(|seed| run(Plan { seed, bug: Some(bug), ..PLAN }).broken.is_some())
    };
    let missed: Vec<Bug> = Bug::ALL.iter().copied().filter(|bug| !is_noticed(*bug)).collect();
    assert_eq!(missed, []);
}
