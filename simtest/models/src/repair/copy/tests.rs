//! Seeded histories, which show that the rules preserve the invariants, and that each rule is needed.

use std::collections::BTreeSet;

use fastrand::Rng;

use super::Violation::{self, CompactedValue, FetchedAgain, NeedlessFailure, WrongImage};
use super::source::{History, KEYS, Source};
use super::{Bug, World};

const MEMBERS: usize = 4;
const REVISIONS: usize = 24;
/// The last member's history differs after this revision.
const FORK: usize = 12;
const STEPS: usize = 100;

#[test]
fn copies_equal_their_base_and_combine_intact_parts() {
    let seeds = tiers::cases(2_000);
    let mut events = BTreeSet::new();
    for seed in 0..seeds {
        let world = run(seed, None).unwrap_or_else(|violation| panic!("seed {seed}: {violation:?}"));
        if world.is_finished {
            events.extend(world.events);
        }
    }
    assert_eq!(
        Vec::from_iter(events),
        ["discard", "failure", "page from another holder", "resume", "value by key"]
    );
}

#[test]
fn every_rule_is_needed() {
    for (bug, want) in [
        (Bug::IndexOfLaterRevision, WrongImage),
        (Bug::PagesOnlyFromBase, NeedlessFailure),
        (Bug::PageFromDivergedMember, WrongImage),
        (Bug::PagesAllOrNothing, NeedlessFailure),
        (Bug::ChecksumIgnored, WrongImage),
        (Bug::FallbackUnverified, WrongImage),
        (Bug::NoFallback, NeedlessFailure),
        (Bug::FallbackIgnoresPin, NeedlessFailure),
        (Bug::LocationSentToBase, WrongImage),
        (Bug::WholeFiles, CompactedValue),
        (Bug::ResumeByKey, WrongImage),
        (Bug::ResumeByRevision, WrongImage),
        (Bug::DifferingRowOverwritten, CompactedValue),
        (Bug::UnlistedRowsKept, WrongImage),
        (Bug::RowsAfterLastPageKept, WrongImage),
        (Bug::NoResume, FetchedAgain),
        (Bug::RestartAfterBrokenLink, FetchedAgain),
        (Bug::RequestsNotResent, WrongImage),
    ] {
        let is_caught = |seed| run(seed, Some(bug)).is_err_and(|found| found == want);
        assert!((0..50_000).any(is_caught), "{bug:?} never leads to {want:?}");
    }
}

/// Runs attempts until one finishes. After `STEPS` the faults stop, and the last attempt must come to an end.
fn run(seed: u64, bug: Option<Bug>) -> Result<World, Violation> {
    let mut rng = Rng::with_seed(seed);
    let mut world = World { bug, sources: sources(&mut rng), ..World::default() };
    let (faults, fault_one_in) = (rng.u16(..), rng.u8(2..10));
    for step in 0..2 * STEPS {
        if world.is_finished || step > STEPS && world.attempt.is_none() {
            return Ok(world);
        }
        if step < STEPS && rng.u8(..fault_one_in) == 0 {
            fault(&mut world, faults, &mut rng);
        } else if world.attempt.is_none() {
            world.start(rng.usize(..MEMBERS));
        } else {
            world.advance(rng.usize(..))?;
        }
        if rng.u8(..4) == 0 {
            world.flushed = world.store.clone();
        }
    }
    panic!("seed {seed}: an attempt without faults does not end: {:?}", world.attempt);
}

fn sources(rng: &mut Rng) -> Vec<Source> {
    let mut write = |value| (rng.u8(..KEYS), (rng.u8(..5) != 0).then_some(value));
    let history: History = (1..).take(REVISIONS).map(&mut write).collect();
    let diverged: History =
        history[..FORK].iter().copied().chain((101..).map(write)).take(REVISIONS).collect();
    let compacted = FORK + rng.usize(..4);
    let source = |n| {
        let has_diverged = n == MEMBERS - 1;
        let mut source =
            Source::new(if has_diverged { &diverged } else { &history }.clone(), has_diverged, rng);
        source.compact(compacted);
        source
    };
    (0..MEMBERS).map(source).collect()
}

/// Injects a fault, if `enabled` has the bit of the kind that it draws.
fn fault(world: &mut World, enabled: u16, rng: &mut Rng) {
    let (kind, source) = (rng.u8(..9), &mut world.sources[rng.usize(..MEMBERS)]);
    match kind {
        _ if enabled & (1 << kind) == 0 => {}
        0 => source.compact(source.compacted + 2),
        1 => source.reclaim(rng),
        2 => source.lose_pin(),
        3 => source.rot_value(rng),
        4 => source.corrupt_keys.extend([rng.u8(..KEYS)]),
        5 => source.is_unreachable ^= true,
        6 => world.break_link(),
        7 => world.attempt = None,
        _ => world.crash(),
    }
}
