//! Space comes back: what compaction hides leaves the tables, segments without values are used again.

use super::world::{Wish, World, key};
use crate::disk::{Disk, MemoryDisk};
use crate::engine::{Engine, Options, Work};
use crate::log::{Kind, Record};
use crate::table::{Applied, KeyMeta, KeyRange};
use crate::types::{Space, Value};
use bytes::Bytes;
use std::sync::Arc;

/// Puts all of 60 keys, `len` bytes each.
fn put_all(world: &mut World, len: usize) {
    for first in (0..60).step_by(10) {
        let txn: Vec<Wish> = (first..first + 10).map(|key| (key, Some(len))).collect();
        world.batch(&[txn]);
    }
}

fn flush_and_purge(world: &mut World) {
    world.flush();
    world.purge();
    world.settle();
}

fn compact_and_purge(world: &mut World) {
    world.compact(world.model.revision);
    flush_and_purge(world);
}

/// The newest version of the key with this number.
fn latest(world: &World, number: u16) -> KeyMeta {
    world.engine.get(Space::Kv, &key(number), world.model.revision).unwrap().unwrap()
}

#[test]
fn overwritten_and_compacted_segments_are_released_and_used_again() {
    let mut world = World::new();
    let (mut files_max, mut size_max) = (0, 0);
    for round in 0..30 {
        put_all(&mut world, 2000);
        flush_and_purge(&mut world);
        compact_and_purge(&mut world);
        world.check(&KeyRange::all(), world.model.revision, 10);
        if round == 5 {
            files_max = world.disk.files(".seg").len();
            size_max = world.engine.stats().db_size_bytes;
        }
    }
    let stats = world.engine.stats();
    // 60 values of 2000 bytes lie in two or three segments of 64 KiB; 30 rounds wrote about 60.
    assert!(stats.segments_released >= 40, "{stats:?}");
    assert!(stats.sealed_segments <= 6, "{stats:?}");
    assert!(
        stats.table_versions <= 120 + 60,
        "versions of both spaces, hardly more than the keys: {stats:?}"
    );
    let files = world.disk.files(".seg").len();
    assert!(files <= files_max + 1, "files are used again: {files} after {files_max}");
    assert!(stats.db_size_bytes <= size_max * 2, "{size_max} grew: {stats:?}");
    world.restart(Some(7));
    world.check(&KeyRange::all(), world.model.revision, 10);
}

#[test]
fn the_log_of_an_ended_group_goes_once_no_watch_and_no_image_needs_it() {
    const OTHER: u32 = 9;
    let mut world = World::new();
    let record = |kind, index| Record { group: OTHER, kind, term: 1, index, body: vec![7; 9_000].into() };
    let vote = Record { body: Bytes::from_static(b"vote"), ..record(Kind::Vote, 0) };
    world
        .engine
        .log()
        .append([vote].into_iter().chain((1..=20).map(|index| record(Kind::Entry, index))))
        .unwrap();
    while world.engine.log().commit_step().unwrap().is_some() {}
    for _ in 0..2 {
        put_all(&mut world, 2000);
    }
    compact_and_purge(&mut world);
    let is_readable = |world: &mut World| {
        world.settle();
        !world.engine.log().entries(OTHER, 1, 2, 1).unwrap().is_empty()
    };
    world.engine.log().end_group(OTHER);
    assert!(is_readable(&mut world), "watches need it");
    let image = world.engine.image().unwrap();
    world.engine.set_history_floor(OTHER, u64::MAX);
    assert!(is_readable(&mut world), "an image needs it");
    drop(image);
    assert!(!is_readable(&mut world), "it was neither flushed nor purged, but it has ended");
    world.restart(Some(1));
    assert_eq!(world.engine.log().vote(OTHER), None);
    world.check(&KeyRange::all(), world.model.revision, 10);
}

#[test]
fn segments_with_little_left_in_them_are_emptied() {
    let mut world = World::new();
    let mut sizes = Vec::new();
    for round in 0..40 {
        // Ten hot keys, and a cold one in each round that stays: no segment is ever without a live value.
        for _ in 0..10 {
            world.batch(&[(0..10).map(|key| (key, Some(1500))).collect()]);
        }
        world.batch(&[vec![(100 + round, Some(1000))]]);
        compact_and_purge(&mut world);
        world.check(&KeyRange::all(), world.model.revision, 10);
        sizes.push(world.engine.stats().db_size_bytes);
    }
    let (stats, live) = (world.engine.stats(), 40 * 1000 + 10 * 1500);
    assert!(stats.moved_bytes >= 20 * 1000 && stats.runs > 0, "{stats:?}");
    // Two segments of 64 KiB: the one being filled, and the one that the history begins in.
    assert!(stats.db_size_bytes <= 2 * live + (128 << 10), "{live} live: {stats:?}, {sizes:?}");
    assert!(stats.moved_bytes <= 8 * live, "values are not moved again and again: {stats:?}");
    world.restart(Some(9));
    world.check(&KeyRange::all(), world.model.revision, 10);
}

#[test]
fn a_file_with_a_damaged_value_is_not_emptied_again_and_again() {
    let mut world = World::new();
    for round in 0..20 {
        for _ in 0..10 {
            world.batch(&[(0..10).map(|key| (key, Some(1500))).collect()]);
        }
        world.batch(&[vec![(100 + round, Some(1000))]]);
    }
    world.flush();
    let cold = latest(&world, 100);
    let Some(Value::Pointer(pointer)) = cold.value else { panic!("a long value lies in the log") };
    let segment = pointer.file.as_segment().expect("in the log");
    world.disk.flip_bit(&format!("{segment:08}.seg"), pointer.offset.into(), 0);
    world.compact(world.model.revision);
    assert!(world.freeze());
    world.purge();
    world.settle();
    let stats = world.engine.stats();
    assert!(stats.moved_bytes > 0, "the rest has moved: {stats:?}");
    assert_eq!(world.engine.take_damages().len(), 1, "it is told once");
}

#[test]
fn nothing_is_released_that_something_needs() {
    for (purge, floor, compact, overwrite, want, why) in [
        (true, true, true, true, true, "nobody needs it"),
        (false, true, true, true, false, "a follower may lag behind"),
        (true, false, true, true, false, "a watch may begin there"),
        (true, true, false, true, false, "old versions can be read"),
        (true, true, true, false, false, "the values are alive"),
    ] {
        let mut world = World::new();
        put_all(&mut world, 3000);
        world.flush();
        if overwrite {
            put_all(&mut world, 10);
        }
        if compact {
            world.compact(world.model.revision);
        }
        world.flush();
        if purge {
            world.engine.log().purge(4, 1, world.flushed);
        }
        if floor {
            world.engine.set_history_floor(4, world.flushed + 1);
        }
        world.settle();
        let released = world.engine.stats().segments_released;
        assert_eq!(released > 0, want, "{why}: {released} released");
        let stats = world.engine.stats();
        let is_held = !purge;
        assert_eq!(stats.log_held_bytes > 0, is_held, "{why}: {stats:?}");
        assert!(
            stats.db_size_bytes - stats.table_bytes < 64 << 10 || !is_held,
            "what is held does not count: {stats:?}"
        );
        world.check(&KeyRange::all(), world.model.revision, 10);
        world.restart(Some(3));
        world.check(&KeyRange::all(), world.model.revision, 10);
    }
}

#[test]
fn deleted_keys_leave_nothing() {
    let mut world = World::new();
    put_all(&mut world, 500);
    flush_and_purge(&mut world);
    world.batch(&[(0..60).map(|key| (key, None)).collect()]);
    flush_and_purge(&mut world);
    compact_and_purge(&mut world);
    let tombstones = world.engine.history(Space::Kv, &KeyRange::all(), 0, i64::MAX).unwrap();
    assert_eq!(tombstones.len(), 60, "tombstones exactly at the compaction revision stay");
    world.batch(&[vec![(61, Some(1))]]);
    compact_and_purge(&mut world);
    let stats = world.engine.stats();
    assert!(stats.table_versions <= 2, "the one key, and its lease if it has one: {stats:?}");
    world.check(&KeyRange::all(), world.model.revision, 10);
}

#[test]
fn a_reader_keeps_the_tables_it_reads() {
    let mut world = World::new();
    put_all(&mut world, 100);
    flush_and_purge(&mut world);
    let view = world.engine.view();
    let name = crate::table::writer::file_name(view.tables.iter().next().unwrap().record().uid);
    put_all(&mut world, 100);
    compact_and_purge(&mut world);
    assert!(world.disk.list().unwrap().contains(&name), "held");
    let revision = view.tables.iter().next().unwrap().footer().applied.revision;
    assert_eq!(view.count(Space::Kv, &KeyRange::all(), revision).unwrap(), 60);
    drop(view);
    world.settle();
    assert!(!world.disk.list().unwrap().contains(&name), "gone with its reader");
}

#[test]
fn a_value_outlives_its_segment_for_who_holds_a_pin() {
    let mut world = World::new();
    put_all(&mut world, 3000);
    flush_and_purge(&mut world);
    let pin = world.engine.pin();
    assert_eq!(world.engine.pin().time(), pin.time());
    let meta = latest(&world, 1);
    for _ in 0..4 {
        put_all(&mut world, 3000);
        compact_and_purge(&mut world);
    }
    assert!(world.engine.stats().segments_released > 0);
    assert_ne!(world.engine.pin().time(), pin.time(), "who held none in between has to look again");
    assert_eq!(world.engine.value(meta.value.as_ref().unwrap()).unwrap().len(), 3000);
    drop(pin);
    assert!(world.engine.value(meta.value.as_ref().unwrap()).is_err(), "never another value in its place");
}

#[test]
fn an_image_is_kept_whatever_is_compacted() {
    let mut world = World::new();
    put_all(&mut world, 3000);
    world.batch(&[vec![(7, None)]]);
    let revision = world.model.revision;
    world.compact(revision);
    flush_and_purge(&mut world);
    // The history that belongs to it.
    let first = world.flushed + 1;
    put_all(&mut world, 3000);
    let image = world.engine.image().unwrap();
    for _ in 0..4 {
        put_all(&mut world, 3000);
        compact_and_purge(&mut world);
    }
    let keys = |deleted| world.engine.keys_of(&image, &KeyRange::all(), deleted, 100).unwrap();
    assert_eq!((image.revision(), keys(false).len(), keys(true).len()), (revision, 59, 1));
    for meta in keys(false) {
        assert!(meta.modified.main < revision);
        assert_eq!(world.engine.value(&meta.value.unwrap()).unwrap()[..], [meta.modified.main as u8; 3000]);
    }
    let history = |world: &World| world.engine.log().entries(4, first, first + 1, 1).unwrap().len();
    assert_eq!(history(&world), 1);
    let before = world.engine.stats();
    assert!(before.log_held_bytes > 0, "what is held does not count: {before:?}");
    drop(image);
    world.settle();
    assert_eq!(history(&world), 0, "it goes with the image");
    assert!(world.engine.stats().segments_released > before.segments_released);
}

#[test]
fn there_is_no_image_before_what_was_compacted_is_applied_again() {
    let disk = MemoryDisk::new();
    let open = || Engine::open(Arc::new(disk.clone()), Options::default()).unwrap().engine;
    let engine = open();
    engine.apply(&[], 5);
    assert!(engine.freeze(Applied { revision: 5, ..Applied::default() }, Bytes::new()));
    // While that is flushed.
    engine.apply(&[], 15);
    engine.compact(12);
    while !matches!(engine.maintain_step(1 << 20).unwrap(), Work::Idle) {}
    drop(engine);
    let engine = open();
    assert_eq!((engine.revision(), engine.compacted()), (5, 12));
    assert!(engine.image().is_none());
    engine.apply(&[], 15);
    assert_eq!(engine.image().unwrap().revision(), 12);
}
