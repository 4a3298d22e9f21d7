//! Some runs in every test; `scripts/faults/models.sh` makes thousands.

use models::{Bug, Outcome, Plan, run};

const PLAN: Plan = Plan { seed: 0, steps: 4_000, bug: None, traced: false };

#[test]
fn promises_hold() {
    for seed in 0..60 {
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

/// Between one run in fifty and one in thousands shows these.
const RARE: &[Bug] = &[
    Bug::LockedBeforeCommit,
    Bug::LockAskedOnce,
    Bug::CutNamesTwice,
    Bug::ImageWithoutFlush,
    Bug::FeedBeyondFrontier,
    Bug::JustMovedMissed,
    Bug::DecideOpensNothing,
    Bug::MoveOfWholeRange,
    Bug::RetiredStaysOpen,
    Bug::CollectedEarly,
    Bug::ImageFloorOfPosition,
    Bug::ImageFloorIgnored,
];

fn missed(bugs: impl Iterator<Item = Bug>, seeds: u64) -> Vec<Bug> {
    let noticed = |bug, seed| run(Plan { seed, bug: Some(bug), ..PLAN }).broken.is_some();
    bugs.filter(|bug| !(0..seeds).any(|seed| noticed(*bug, seed))).collect()
}

#[test]
fn rules_left_out_are_noticed() {
    let often = Bug::ALL.iter().copied().filter(|bug| !RARE.contains(bug));
    assert_eq!(missed(often, 150), []);
}

#[test]
#[ignore = "a minute in a release build: cargo test --release -p models -- --ignored"]
fn rules_left_out_are_noticed_in_many_runs() {
    assert_eq!(missed(RARE.iter().copied(), 20_000), []);
}
