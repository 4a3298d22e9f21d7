//! Runs a sample of seeds of the model of replica sets. `scripts/tests/faults/models.sh` runs thousands.

use models::sets::{Bug, Outcome, Plan, Tally, run};

const PLAN: Plan = Plan { seed: 0, steps: 10_000, bug: None, traced: false };

#[test]
fn promises_hold() {
    let (mut sum, runs) = (Tally::default(), 300);
    for seed in 0..runs {
        let Outcome { broken, tally, .. } = run(Plan { seed, ..PLAN });
        assert_eq!(broken, None, "seed {seed}");
        sum.add(&tally);
    }
    let rare: Vec<_> = sum.lines(runs).filter(|(_, count, floor)| count < floor).collect();
    assert_eq!(rare, []);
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
    (Bug::EpochPublishedEarly, 115),
    (Bug::PageRoutedAfterCompaction, 1_131),
    (Bug::WatchRoutedAfterCompaction, 160),
    (Bug::AttachmentsAtNewest, 2_792),
];

#[test]
fn rules_left_out_are_noticed() {
    let is_noticed = |bug: Bug| {
        let first = RARE.iter().find(|(rare, _)| *rare == bug).map_or(0, |(_, seed)| *seed);
        (first..first + 10_000).any(|seed| run(Plan { seed, bug: Some(bug), ..PLAN }).broken.is_some())
    };
    let missed: Vec<Bug> = Bug::ALL.iter().copied().filter(|bug| !is_noticed(*bug)).collect();
    assert_eq!(missed, []);
}
