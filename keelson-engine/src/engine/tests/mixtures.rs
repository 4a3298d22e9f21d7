//! An older copy of the directory is copied over a store, stopped or open.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::sync::Arc;

use super::world::{World, options};
use crate::disk::{Disk, MemoryDisk};
use crate::engine::{Engine, Work};
use crate::error::Error;
use crate::log::LOG_END;
use crate::table::KeyRange;

type Files = BTreeMap<String, Vec<u8>>;

/// Gives each name a new file, as `rsync` does.
fn replace(disk: &MemoryDisk, files: &Files) {
    for (name, bytes) in files {
        disk.put_file(name, bytes.clone());
    }
}

/// Writes into the existing files, as `cp` does.
fn overwrite(disk: &MemoryDisk, files: &Files) {
    for (name, bytes) in files {
        let file = disk.open(name).unwrap();
        file.set_len(0).unwrap();
        file.write_at(0, &[IoSlice::new(bytes)]).unwrap();
        file.sync().unwrap();
    }
}

fn write_and_flush(world: &mut World, value_len: usize) {
    world.batch(&[vec![(1, Some(value_len)), (3, Some(9))]]);
    world.flush();
}

/// A store, and a copy of its files.
fn copied() -> (World, Files) {
    let mut world = World::new();
    write_and_flush(&mut world, 100);
    let old = world.disk.contents();
    (world, old)
}

/// Opens the store, and returns the file that is reported as corrupt, if any. Checks that a failed open
/// changes nothing, and that the offline check agrees with it.
fn rejected(disk: &MemoryDisk) -> Option<String> {
    let (before, seam): (_, Arc<dyn Disk>) = (disk.contents(), Arc::new(disk.clone()));
    let error = Engine::open(Arc::clone(&seam), options()).err()?;
    let Error::Corrupt { file, .. } = error else { panic!("{error}") };
    assert!(disk.contents() == before, "the start that rejected {file} changed the directory");
    let damages = crate::check::check(&seam, &mut |_| {}).unwrap().damages;
    assert!(damages.iter().any(|damage| damage.file == file), "{file} is not in {damages:?}");
    Some(file)
}

#[test]
fn every_mixture_is_rejected_or_recovered_with_all_writes() {
    for (flushes, value_len, why) in [
        (1, 100, "a new table"),
        (5, 100, "merged tables"),
        (2, 40_000, "a new segment"),
        (6, 40_000, "reused segments"),
    ] {
        let (mut world, mut old) = copied();
        for _ in 0..flushes {
            world.compact(world.model.revision);
            world.purge();
            write_and_flush(&mut world, value_len);
        }
        let new = world.disk.contents();
        old.retain(|name, bytes| new.get(name) != Some(bytes));
        for subset in 0..1u32 << old.len() {
            let disk = MemoryDisk::new();
            replace(&disk, &new);
            let chosen = old.clone().into_iter().enumerate().filter(|(bit, _)| subset & (1 << bit) != 0);
            replace(&disk, &chosen.map(|(_, file)| file).collect());
            match rejected(&disk) {
                Some(file) => assert_ne!(subset, 0, "{why}: {file} is rejected without an old file"),
                None => world.recovered(disk, world.index).check(&KeyRange::all(), world.model.revision, 10),
            }
        }
    }
}

#[test]
fn a_table_ahead_of_the_log_is_named() {
    let (mut world, old) = copied();
    write_and_flush(&mut world, 100);
    replace(&world.disk, &old);
    assert_eq!(rejected(&world.disk).as_deref(), Some("00000002.tab"));
}

#[test]
fn a_manifest_ahead_of_the_log_is_named() {
    let (mut world, old) = copied();
    // After a torn edit, a start writes a new manifest.
    world.disk.put_file("MANIFEST-00000001", [&old["MANIFEST-00000001"][..], b"torn"].concat());
    world.restart(None);
    world.compact(1);
    world.flush();
    replace(&world.disk, &old);
    assert_eq!(rejected(&world.disk).as_deref(), Some("MANIFEST-00000002"));
}

#[test]
fn the_table_of_an_interrupted_flush_is_no_mixture() {
    let mut unlisted = 0;
    for syncs in 0..6 {
        let (mut world, _) = copied();
        world.batch(&[vec![(1, Some(100))]]);
        assert!(world.freeze());
        world.disk.fail_sync_after(syncs);
        while matches!(world.engine.maintain_step(1 << 20), Ok(Work::More)) {}
        for seed in 0..20 {
            let disk = world.disk.crash(seed);
            let had_table = disk.file_bytes("00000002.tab").is_some();
            let recovered = world.recovered(disk, world.index);
            unlisted += u32::from(had_table && recovered.disk.file_bytes("00000002.tab").is_none());
        }
    }
    assert!(unlisted > 0, "no crash left an unlisted table");
}

#[test]
fn an_open_store_stops_and_the_next_start_is_rejected() {
    for copy in [overwrite, replace] {
        for is_stopping in [false, true] {
            let (mut world, old) = copied();
            world.batch(&[vec![(1, Some(100))]]);
            world.settle();
            copy(&world.disk, &old);
            let engine = &world.engine;
            let result = if is_stopping { engine.note_end() } else { engine.maintain_step(1).map(drop) };
            assert!(result.unwrap_err().to_string().contains("older copy"));
            assert!(engine.log().append([]).is_err());
            for seed in 0..8 {
                assert_eq!(rejected(&world.disk.crash(seed)).as_deref(), Some("00000001.seg"));
            }
        }
    }
}

#[test]
fn a_corrupt_record_is_no_older_copy() {
    for offset in [8, 4096 + 8] {
        let (mut world, _) = copied();
        world.disk.flip_bit(LOG_END, offset, 0);
        write_and_flush(&mut world, 100);
        assert!(world.engine.log().poisoned().is_none());
    }
}
