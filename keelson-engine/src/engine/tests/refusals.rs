//! Foreign directories, full disks, rot, failing disks.

use std::sync::Arc;

use super::world::{World, options};
use crate::disk::{Disk, MemoryDisk};
use crate::engine::{Engine, Work};
use crate::error::Error;
use crate::table::KeyRange;

#[test]
fn foreign_directories_are_refused_and_left_alone() {
    for (names, want, why) in [
        (&["member"][..], "it belongs to etcd", "etcd's data"),
        (
            &["00000001.seg"],
            "CURRENT at offset 0: file is missing, but log segments exist",
            "CURRENT was lost",
        ),
        (&["00000001.tab"], "CURRENT at offset 0: file is missing, but tables exist", "CURRENT was lost"),
    ] {
        let disk = MemoryDisk::new();
        for name in names {
            disk.put_file(name, b"x".to_vec());
        }
        let before = disk.contents();
        let error = Engine::open(Arc::new(disk.clone()), options()).unwrap_err();
        assert!(error.to_string().contains(want), "{why}: {error}");
        assert_eq!(disk.contents(), before, "{why}");
    }
}

#[test]
fn a_full_disk_opens_with_an_edit_in_doubt() {
    let mut world = World::filled(6, 9);
    let manifest = |world: &World| {
        let names = world.disk.list().unwrap();
        names.into_iter().find(|name| name.starts_with("MANIFEST")).unwrap()
    };
    let torn = manifest(&world);
    world.disk.edit_file(&torn, |bytes| bytes.extend_from_slice(b"the beginning of an edit"));
    world.disk.put_file("00009999.tab", b"half a table".to_vec());
    world.disk.set_free_bytes(Some(0));
    world.restart(None);
    assert!(!world.disk.list().unwrap().contains(&"00009999.tab".to_owned()), "its name will be needed");
    world.check(&KeyRange::all(), world.model.revision, 10);
    world.disk.set_free_bytes(None);
    world.batch(&[vec![(1, Some(9))]]);
    world.freeze();
    world.settle();
    assert_ne!(manifest(&world), torn, "it is never appended to");
    world.restart(None);
    world.check(&KeyRange::all(), world.model.revision, 10);
}

#[test]
fn other_files_are_left_alone_and_orphans_removed() {
    let world = World::filled(6, 9);
    let disk = world.disk.clone();
    disk.put_file("lost+found", Vec::new());
    disk.put_file("99999999.tab", b"half a table".to_vec());
    disk.put_file("MANIFEST-00000077", b"half a manifest".to_vec());
    disk.put_file("CURRENT.new", b"?".to_vec());
    Engine::open(Arc::new(disk.clone()), options()).unwrap();
    let names = disk.list().unwrap();
    assert!(names.contains(&"lost+found".to_owned()));
    for gone in ["99999999.tab", "MANIFEST-00000077", "CURRENT.new"] {
        assert!(!names.contains(&gone.to_owned()), "{gone}");
    }
}

#[test]
fn rot_in_manifest_or_table_is_named_and_nothing_is_changed() {
    let world = World::filled(6, 9);
    let names = world.disk.list().unwrap();
    for name in names.iter().filter(|name| !name.ends_with(".seg")) {
        let len = world.disk.file_bytes(name).unwrap().len() as u64;
        for offset in (0..len).step_by(1 + len as usize / 60) {
            let disk = world.disk.crash(0);
            disk.flip_bit(name, offset, 3);
            let before = disk.contents();
            let found = Engine::open(Arc::new(disk.clone()), options()).and_then(|opened| {
                // Blocks are looked at when they are read.
                opened.engine.verify_tables()?;
                assert!(!name.ends_with(".tab"), "byte {offset} of {name}");
                Ok(())
            });
            match found {
                Err(Error::Corrupt { file, .. }) => assert_eq!(&file, name, "byte {offset}"),
                Err(other) => panic!("byte {offset} of {name}: {other}"),
                // The last edit's seal: the edit is whole, and the state that of before.
                Ok(()) => continue,
            }
            if name.ends_with(".tab") {
                continue;
            }
            assert_eq!(disk.contents(), before, "byte {offset} of {name}");
        }
    }
}

#[test]
fn a_full_disk_gives_up_the_table_and_nothing_else() {
    let mut world = World::filled(6, 9);
    world.batch(&[(0..60).map(|key| (key, Some(600))).collect()]);
    world.freeze();
    for free in [0, 10, 300, 3000, 20_000] {
        world.disk.set_free_bytes(Some(free));
        let before = (world.disk.files(".tab").len(), world.engine.stats().tables);
        let mut full = 0;
        for _ in 0..6 {
            match world.engine.maintain_step(1 << 20) {
                Err(Error::Full(_)) => full += 1,
                Err(other) => panic!("with {free} bytes: {other}"),
                Ok(work) => assert!(!matches!(work, Work::Flushed(_)), "with {free} bytes"),
            }
        }
        assert!(full > 1, "tried again with {free} bytes");
        assert_eq!(world.engine.stats().tables, before.1);
        assert!(world.disk.files(".tab").len() <= before.0 + 1, "no half tables pile up");
        world.check(&KeyRange::all(), world.model.revision, 10);
    }
    world.disk.set_free_bytes(None);
    world.settle();
    world.check(&KeyRange::all(), world.model.revision, 10);
    world.restart(Some(1));
    world.check(&KeyRange::all(), world.model.revision, 10);
}

#[test]
#[ignore = "slow"]
fn a_failed_sync_of_table_or_manifest_loses_nothing() {
    for syncs in 0.. {
        let mut world = World::filled(6, 9);
        world.batch(&[(0..60).map(|key| (key, Some(600))).collect()]);
        world.freeze();
        world.disk.fail_sync_after(syncs);
        let mut failed = false;
        for _ in 0..30 {
            match world.engine.maintain_step(20_000) {
                Err(Error::Io { .. }) => failed = true,
                Err(other) => panic!("{other}"),
                Ok(_) => {}
            }
            world.check(&KeyRange::all(), world.model.revision, 10);
        }
        if !failed {
            assert!(syncs > 3, "table, directory and manifest are synced, not {syncs} times in all");
            return;
        }
        world.flushed = 0;
        world.restart(Some(syncs.into()));
        world.check(&KeyRange::all(), world.model.revision, 10);
    }
}
