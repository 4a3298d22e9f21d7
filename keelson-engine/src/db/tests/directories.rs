//! Stores in real directories.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::db::{Db, DbOptions};
use crate::disk::DirDisk;
use crate::disk::os::BOTH;
use crate::disk::permissions::tests::{chmod, mode};

fn files(path: &Path) -> impl Iterator<Item = PathBuf> {
    std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path())
}

fn assert_private(path: &Path) {
    assert_eq!(mode(path), 0o700, "{path:?}");
    assert!(files(path).count() > 3, "{path:?} holds a store");
    files(path).for_each(|file| assert_eq!(mode(&file), 0o600, "{file:?}"));
}

#[test]
fn only_generated_names_are_removed() {
    let foreign = "names.sort export.tab installer.run video.seg 2024.sort 2024.tab 7.run 1.seg +0000099.tab 000000099.run .tab MANIFEST-1";
    let leftovers = ["00000000.sort", "00000099.tab", "00000099.run"];
    let root = tempfile::tempdir().unwrap();
    let write = |name| std::fs::write(root.path().join(name), name).unwrap();
    foreign.split(' ').for_each(write);
    Db::open(&root, super::small()).unwrap().put("key", "value").unwrap();
    leftovers.into_iter().for_each(write);
    assert_eq!(Db::open(&root, super::small()).unwrap().get("key").unwrap().unwrap(), "value");
    for name in foreign.split(' ') {
        assert_eq!(std::fs::read_to_string(root.path().join(name)).expect(name), name);
    }
    assert_eq!(leftovers.map(|name| root.path().join(name).exists()), [false; 3]);
}

#[test]
fn the_library_keeps_stores_and_checkpoints_private() {
    let root = tempfile::tempdir().unwrap();
    let [store, new, existing] = ["parent/store", "new", "existing"].map(|name| root.path().join(name));
    let db = Db::open(&store, DbOptions::default()).unwrap();
    db.put("key", "secret").unwrap();
    db.checkpoint(&new).unwrap();
    drop(db);
    assert_private(&store);
    assert_private(&new);

    // The modes that earlier versions left.
    chmod(&store, 0o755);
    files(&store).for_each(|file| chmod(&file, 0o644));
    std::fs::create_dir(&existing).unwrap();
    chmod(&existing, 0o755);
    Db::open(&store, DbOptions::default()).unwrap().checkpoint(&existing).unwrap();
    assert_private(&store);
    assert_private(&existing);
}

#[test]
fn a_store_written_with_native_or_portable_calls_opens_with_the_other() {
    let value = |n: usize| vec![n as u8; n * n * 1000];
    for [writer, reader] in [BOTH, [BOTH[1], BOTH[0]]] {
        let directory = tempfile::tempdir().unwrap();
        let open = |os| {
            let disk = DirDisk::open(directory.path()).unwrap().with_os(os);
            Db::open_on(Arc::new(disk), DbOptions::default()).unwrap()
        };
        let db = open(writer);
        for n in 0..20 {
            db.put(format!("key{n}"), value(n)).unwrap();
        }
        drop(db);
        let db = open(reader);
        for n in 0..20 {
            assert!(db.get(format!("key{n}")).unwrap().unwrap() == value(n), "{writer:?}: key{n}");
        }
    }
}
