//! After an erasure, a search of the files finds no compacted value. Nor does one of a zeroed copy.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::world::{World, options};
use crate::disk::{Disk as _, MemoryDisk};
use crate::engine::{Engine, Holder, LiveValues, Work};
use crate::table::KeyRange;

/// A store with dead values in tables, runs, live segments and spare files. The first revision is above the
/// bytes that keys repeat.
fn used() -> World {
    let (disk, mut options) = (MemoryDisk::new(), options());
    options.log.prepare_after_bytes = 0;
    let mut world = World::on(disk.clone(), Arc::new(disk), options);
    world.batch(&vec![vec![(61, Some(0))]; 64]);
    for round in 0..180u16 {
        let len = [Some(60), Some(5000), Some(9000), None][usize::from(round * 5 % 7 % 4)];
        world.batch(&[vec![(if round < 120 { round * round / 7 % 60 } else { round % 9 }, len)]]);
        if round % 20 == 19 {
            world.compact(world.model.revision - 10);
            flush(&mut world);
            world.settle();
        }
    }
    world.compact(world.model.revision);
    world
}

fn flush(world: &mut World) {
    assert!(world.freeze());
    while !matches!(world.step(1 << 20), Work::Flushed(_)) {}
    world.purge();
}

/// The revisions whose values, which repeat that number, are in a file but not live.
fn dead_values(world: &World) -> BTreeSet<u8> {
    let mut found = BTreeSet::new();
    for name in world.disk.list().unwrap() {
        let bytes = world.disk.file_bytes(&name).unwrap();
        found.extend(bytes.chunk_by(u8::eq).filter(|run| run.len() >= 60).map(|run| run[0]));
    }
    let live = world.engine.history(crate::types::Space::Kv, &KeyRange::all(), 0, i64::MAX).unwrap();
    found.retain(|byte| {
        (65..255).contains(byte) && live.iter().all(|key| key.modified.main != i64::from(*byte))
    });
    found
}

/// Starts an erasure that outlives the borrow of `world`, and does the owner's part.
fn start(world: &mut World) {
    std::mem::forget(world.engine.erase().unwrap());
    world.compact(world.model.revision);
    flush(world);
}

fn holders(engine: &Engine) -> Option<Vec<Holder>> {
    engine.erasure.lock().as_ref()?.holders.clone().map(Vec::from_iter)
}

#[test]
fn no_compacted_value_stays_once_readers_have_ended() {
    let mut world = used();
    assert!(dead_values(&world).len() > 20 && world.engine.stats().runs > 0);
    let pin = world.engine.pin();
    start(&mut world);
    let size = world.engine.retained_bytes();
    while !matches!(world.step(10_000), Work::Idle) {
        assert!(world.engine.retained_bytes() < size + 4096, "copies do not count towards the quota");
    }
    assert_eq!(holders(&world.engine), Some(vec![Holder::Reader]));
    drop(pin);
    world.settle();
    assert_eq!(holders(&world.engine), Some(vec![]));
    world.restart(Some(1));
    assert_eq!(dead_values(&world), BTreeSet::new());
    world.check(&KeyRange::all(), world.model.revision, usize::MAX);

    start(&mut world);
    world.settle();
    assert_eq!(
        (holders(&world.engine), world.engine.stats().moved_bytes),
        (Some(vec![]), 0),
        "nothing is dead"
    );
}

#[test]
fn a_zeroed_copy_has_the_checksums_and_no_compacted_value() {
    for history in [0, 5] {
        let mut world = used();
        for len in [60, 5000, 60, 5000, 60, 5000, 60, 5000] {
            world.batch(&[vec![(u16::from(len == 60), Some(len))]]);
        }
        world.compact(world.model.revision - history);
        flush(&mut world);
        // Only the log has these.
        world.batch(&[vec![(62, Some(60)), (63, Some(5000))]]);
        let checkpoint = world.engine.hold_checkpoint("checkpoint".as_ref()).unwrap();
        let (live, copy) = (LiveValues::of(&checkpoint).unwrap(), MemoryDisk::new());
        for file in checkpoint.files() {
            let mut bytes = vec![0; file.bytes as usize];
            checkpoint.open(&file.name).unwrap().read_at(0, &mut bytes).unwrap();
            let (crc, zeros) = (crc32fast::hash(&bytes), live.zeros(&file.name).unwrap());
            (0..).step_by(7).zip(bytes.chunks_mut(7)).for_each(|(at, chunk)| zeros.apply(at, chunk));
            assert_eq!(crc32fast::hash(&bytes), crc, "{}", file.name);
            copy.put_file(&file.name, bytes);
        }
        let verifier = crate::check::FileVerifier::open(Arc::new(copy.clone())).unwrap();
        for name in copy.list().unwrap() {
            verifier.verify(&name, copy.open(&name).unwrap()).unwrap();
        }
        let restored = world.recovered(copy, world.index);
        assert!(dead_values(&world).len() > 20);
        assert_eq!(dead_values(&restored), BTreeSet::new());
        for revision in world.model.compacted..=world.model.revision {
            restored.check(&KeyRange::all(), revision, usize::MAX);
        }
    }
}

#[test]
fn a_power_cut_at_any_step_loses_nothing() {
    let mut world = used();
    start(&mut world);
    for seed in 0.. {
        let recovered = world.recovered(world.disk.crash(seed), world.index);
        recovered.check(&KeyRange::all(), world.model.revision, usize::MAX);
        if matches!(world.step(100_000), Work::Idle) {
            break;
        }
    }
}
