//! Stores in real directories.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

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

/// Runs `test` on a thread that file permissions apply to, even under root.
#[cfg(target_os = "linux")]
fn unprivileged(test: fn()) {
    std::thread::scope(|scope| {
        scope.spawn(|| {
            // SAFETY: the call takes no pointer. It affects only this thread, and only under root.
            unsafe { libc::setfsuid(65534) };
            test();
        });
    });
}

#[cfg(target_os = "linux")]
#[test]
fn a_write_protected_checkpoint_does_not_affect_its_store() {
    unprivileged(|| {
        for reopens in [true, false] {
            let root = tempfile::tempdir().unwrap();
            let [store, first, second] = ["store", "first", "second"].map(|name| root.path().join(name));
            let open = || Db::open(&store, super::small()).unwrap();
            let churn = |db: &Db| {
                for number in 0..60u8 {
                    db.put([if number % 8 == 0 { number } else { 0 }], [number; 4000]).unwrap();
                }
                db.compact(db.revision() - 20).unwrap();
                super::settle(db);
            };
            let mut db = open();
            churn(&db);
            assert!(db.stats().runs > 0 && db.stats().sealed_segments > 0);
            db.checkpoint(&first).unwrap();
            files(&first).for_each(|file| chmod(&file, 0o400));
            assert_eq!(
                Db::open(&first, super::small()).unwrap_err().io_kind(),
                Some(ErrorKind::PermissionDenied)
            );
            assert_eq!(crate::db::OpenOptions::new().read_only(true).open(&first).unwrap().revision(), 60);
            if reopens {
                db.close().unwrap();
                db = open();
            }
            db.checkpoint(&second).unwrap();
            Db::open(&second, super::small()).unwrap().put("key", "").unwrap();
            // The files stay write-protected without their other names, and must not be reused.
            [first, second].iter().for_each(|path| std::fs::remove_dir_all(path).unwrap());
            (0..2).for_each(|_| churn(&db));
            let segments = || files(&store).filter(|file| file.extension().is_some_and(|it| it == "seg"));
            assert!(segments().all(|file| mode(&file) == 0o600));
            db.close().unwrap();
            assert_eq!(open().get([8]).unwrap().unwrap(), [8; 4000][..]);

            segments().for_each(|file| chmod(&file, 0o400));
            let error = Db::open(&store, super::small()).expect_err("the newest segment needs write access");
            assert_eq!(error.io_kind(), Some(ErrorKind::PermissionDenied));
        }
    });
}

#[test]
fn a_deleted_directory_fails_feeds_writes_and_close() {
    for threads in [true, false] {
        let root = tempfile::tempdir().unwrap();
        let db = Db::open(&root, DbOptions { threads, ..DbOptions::default() }).unwrap();
        db.put("key", "value").unwrap();
        super::settle(&db);
        std::fs::remove_dir_all(&root).unwrap();
        let _successor = Db::open(&root, super::small()).unwrap();
        let mut errors = Vec::new();
        if threads {
            errors.push(db.changes_after(1).unwrap().next_within(Duration::from_secs(60)).unwrap_err());
            errors.push(db.put("key", "lost").unwrap_err());
            errors.push(db.checkpoint(tempfile::tempdir().unwrap()).unwrap_err());
        }
        errors.push(db.close().unwrap_err());
        for error in errors {
            assert!(error.to_string().contains("was deleted while the store was open"), "{error}");
            assert_eq!(error.io_kind(), Some(ErrorKind::NotFound));
        }
    }
}

#[test]
fn a_rejected_checkpoint_leaves_its_target_unchanged() {
    let (store, target) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    std::fs::write(target.path().join("notes"), "").unwrap();
    let error = Db::open(&store, super::small()).unwrap().checkpoint(&target).unwrap_err();
    assert_eq!(error.io_kind(), Some(ErrorKind::AlreadyExists));
    assert_eq!(files(target.path()).count(), 1);
}

#[test]
fn a_regular_file_is_not_a_directory_whatever_its_name() {
    let directory = tempfile::tempdir().unwrap();
    for name in ["file", "a (os error 5)"] {
        let path = directory.path().join(name);
        std::fs::write(&path, "text").unwrap();
        for (path, is_read_only) in [(path.clone(), false), (path.clone(), true), (path.join("below"), false)]
        {
            let error = crate::db::OpenOptions::new().read_only(is_read_only).open(path).unwrap_err();
            assert_eq!(
                (error.io_kind(), error.is_corruption()),
                (Some(std::io::ErrorKind::NotADirectory), false),
                "{error}"
            );
        }
    }
}
