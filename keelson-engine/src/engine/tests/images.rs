//! Power cuts during random writes, flushes, merges and segment reuse. Before and after its operations, the
//! disk records a random crash image: what a power cut at that point could leave. Each image must open and
//! contain everything that was acknowledged, followed only by complete entries.

use std::sync::Arc;

use super::world::{Wish, World, options, small_log};
use crate::disk::MemoryDisk;
use crate::disk::cut::{CutDisk, Dice, Image};
use crate::engine::Options;
use crate::table::KeyRange;

/// The images of a full run.
const IMAGES: u64 = 400;
/// The maximum number of crash images checked per history.
const IMAGES_PER_HISTORY: u64 = 100;

/// Counts crash images by kind, to show that the test reaches each kind.
#[derive(Debug, Default)]
struct Coverage {
    images: u64,
    /// Images taken while written bytes were unsynced.
    at_stake: u64,
    /// Images in which unacknowledged entries survived.
    ahead: u64,
    /// Images taken during a flush or merge.
    of_tables: u64,
    of_manifest: u64,
    /// Images of stores that had reused segments.
    reused: u64,
    /// Images of stores that had moved values to runs.
    moved: u64,
    /// Images taken while a run was being written or removed.
    of_runs: u64,
    /// Images that took more writes after recovery, and crashed again.
    continued: u64,
}

fn random_txns(dice: &mut Dice) -> Vec<Vec<Wish>> {
    let wish = |dice: &mut Dice| {
        let len = match dice.below(8) {
            0 | 1 => None,
            2 | 3 => Some(dice.below(65)),
            7 => Some(dice.below(9000)),
            _ => Some(65 + dice.below(1500)),
        };
        (dice.below(40) as u16, len.map(|len| len as usize))
    };
    (0..=dice.below(2)).map(|_| (0..=dice.below(3)).map(|_| wish(dice)).collect()).collect()
}

/// Takes one random step. Calls `acknowledged` with the position up to which the log is durable.
fn step(world: &mut World, dice: &mut Dice, mut acknowledged: impl FnMut(u64)) {
    match dice.below(20) {
        0..10 => {
            for _ in 0..=dice.below(3) {
                let txns = random_txns(dice);
                world.append_batch(&txns);
            }
            world.commit(&mut acknowledged);
        }
        10 | 11 => {
            let (oldest, latest) = (world.model.compacted, world.model.revision);
            world.compact(oldest + (latest - oldest) * dice.below(5).cast_signed() / 4);
            acknowledged(world.index);
        }
        12..14 => drop(world.freeze()),
        14..18 => {
            for _ in 0..=dice.below(5) {
                world.step(1 + dice.below(40_000));
            }
        }
        18 => world.purge(),
        _ => world.settle(),
    }
}

/// Runs one history of about a hundred steps, and checks its crash images.
fn history(seed: u64, coverage: &mut Coverage) {
    let mut dice = Dice(seed);
    let memory = MemoryDisk::new();
    let disk = CutDisk::new(memory.clone(), !seed);
    let options = Options { log: small_log(), memtable_bytes_max: 32 << 10, ..options() };
    let mut world = World::on(memory, Arc::new(disk.clone()), options);
    let wanted = coverage.images + IMAGES_PER_HISTORY;
    for _ in 0..120 {
        step(&mut world, &mut dice, |acked| disk.acknowledge(acked));
        let images = disk.take_images();
        for image in images {
            // Sample the images, so that the early ones do not use up the history's limit.
            if coverage.images < wanted && dice.below(4) == 0 {
                look_at(&world, image, &mut dice, coverage);
            }
        }
    }
}

fn look_at(world: &World, image: Image, dice: &mut Dice, coverage: &mut Coverage) {
    coverage.images += 1;
    coverage.at_stake += u64::from(image.at_stake);
    coverage.of_tables += u64::from(image.operation.ends_with(".tab"));
    coverage.of_manifest += u64::from(image.operation.contains("MANIFEST"));
    coverage.moved += u64::from(world.engine.stats().moved_bytes > 0);
    coverage.of_runs += u64::from(image.operation.ends_with(".run"));
    coverage.reused += u64::from(world.engine.stats().segments_released > 0);
    let mut found = world.recovered(image.disk, image.acked);
    coverage.ahead += u64::from(found.index > image.acked);
    check(&found, dice);
    if dice.below(6) > 0 {
        return;
    }
    coverage.continued += 1;
    for _ in 0..6 {
        step(&mut found, dice, |_| {});
    }
    let (acked, disk) = (found.index, found.disk.crash(dice.below(u64::MAX)));
    check(&found.recovered(disk, acked), dice);
}

fn check(world: &World, dice: &mut Dice) {
    let latest = world.model.revision;
    let older = world.model.compacted + dice.below((latest - world.model.compacted) as u64 + 1).cast_signed();
    world.check(&KeyRange::all(), latest, usize::MAX);
    world.check(&KeyRange::all(), older, 7);
    world.engine.verify_tables().unwrap();
}

#[test]
fn every_image_of_a_power_cut_recovers_to_what_was_acknowledged() {
    let wanted = tiers::cases(IMAGES);
    let mut coverage = Coverage::default();
    let mut seed = 0;
    while coverage.images < wanted {
        seed += 1;
        let before = coverage.images;
        let run = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| history(seed, &mut coverage)));
        if let Err(panic) = run {
            eprintln!("history {seed}, image {}", coverage.images - before);
            std::panic::resume_unwind(panic);
        }
    }
    let Coverage { images, at_stake, ahead, of_tables, of_manifest, reused, moved, of_runs, continued } =
        coverage;
    assert!(at_stake * 3 > images && ahead * 50 > images, "{coverage:?}");
    assert!(of_tables * 20 > images && of_manifest * 40 > images, "{coverage:?}");
    assert!(reused * 10 > images && continued * 10 > images, "{coverage:?}");
    assert!(moved * 10 > images && of_runs * 50 > images, "{coverage:?}");
    println!("{coverage:?}");
}
