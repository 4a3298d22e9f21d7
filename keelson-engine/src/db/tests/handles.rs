//! Opening read-only or without creating, closing, and printing handles.

use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::time::Duration;

use super::{flush, fresh, fresh_with_cuts, open, settle, small};
use crate::db::{Db, OpenOptions};
use crate::disk::{DirDisk, Disk, MemoryDisk};
use crate::error::{Error, Result};

fn kind<T: std::fmt::Debug>(result: Result<T>) -> Option<ErrorKind> {
    result.unwrap_err().io_kind()
}

fn submit(db: &Db) -> Result<i64> {
    Ok(super::submit(db, "submitted", "")?.revision())
}

#[test]
fn a_read_only_store_recovers_from_a_crash_without_writing() {
    let (disk, db) = fresh_with_cuts(1);
    disk.take_images();
    for number in 0..60 {
        db.put([number], [number; 900]).unwrap();
        settle(&db);
    }
    let images = disk.take_images();
    assert!(images.len() > 10);
    for disk in images.into_iter().map(|image| image.disk) {
        let files =
            || Vec::from_iter(disk.list().unwrap().into_iter().map(|name| (disk.file_bytes(&name), name)));
        let before = (files(), disk.syncs());
        let db = OpenOptions::new().read_only(true).open_on(Arc::new(disk.clone())).unwrap();
        let found: Vec<_> = db.range(..).map(Result::unwrap).collect();
        settle(&db);
        db.close().unwrap();
        assert!(before == (files(), disk.syncs()));
        assert!(open(&disk).range(..).map(Result::unwrap).eq(found));
    }
}

#[test]
fn readers_share_an_unwritable_directory_and_exclude_a_writer() {
    let root = tempfile::tempdir().unwrap();
    let (path, read_only) = (root.path(), OpenOptions::new().read_only(true));
    let writer = Db::open(path, small()).unwrap();
    writer.put("key", "value").unwrap();
    assert_eq!(kind(read_only.open(path)), Some(ErrorKind::WouldBlock));
    writer.close().unwrap();
    let chmod = |mode| {
        for path in path.read_dir().unwrap().map(|file| file.unwrap().path()).chain([path.to_owned()]) {
            std::fs::set_permissions(path, PermissionsExt::from_mode(mode)).unwrap();
        }
    };
    chmod(0o555);
    let directory = Arc::new(DirDisk::open_read_only(path).unwrap());
    let readers = [read_only.open(path).unwrap(), Db::open_on(directory, small()).unwrap()];
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o555);
    chmod(0o700);
    for db in readers {
        assert_eq!(kind(Db::open(path, small())), Some(ErrorKind::WouldBlock));
        let kinds = [
            kind(db.put("key", "")),
            kind(db.delete("key")),
            kind(db.delete_range(..)),
            kind(db.keyspace("users").unwrap().put("key", "")),
            kind(submit(&db)),
            kind(db.compact(1)),
            kind(db.checkpoint(path.join("copy"))),
        ];
        assert_eq!(kinds, [Some(ErrorKind::ReadOnlyFilesystem); 7]);
        assert_eq!(db.transact(|transaction| transaction.get("key")).unwrap().unwrap(), "value");
        assert!(db.changes_after(0).unwrap().next_within(Duration::ZERO).unwrap().is_some());
    }
    Db::open(path, small()).unwrap();
}

#[test]
fn a_missing_store_is_not_created() {
    for options in [OpenOptions::new().create(false), OpenOptions::new().read_only(true)] {
        let (root, disk) = (tempfile::tempdir().unwrap(), MemoryDisk::new());
        assert_eq!(kind(options.open(root.path().join("missing"))), Some(ErrorKind::NotFound));
        assert_eq!(kind(options.open(&root)), Some(ErrorKind::NotFound));
        assert_eq!(kind(options.open_on(Arc::new(disk.clone()))), Some(ErrorKind::NotFound));
        assert_eq!((root.path().read_dir().unwrap().count(), disk.list().unwrap().len()), (0, 0));
        Db::open(&root, small()).unwrap().put("key", "").unwrap();
        assert_eq!(options.open(&root).unwrap().revision(), 1);
        std::fs::remove_file(root.path().join("CURRENT")).unwrap();
        assert!(matches!(options.open(&root), Err(Error::Corrupt { .. })));
    }
}

#[test]
fn close_syncs_and_returns_errors() {
    let (disk, db) = fresh();
    submit(&db).unwrap();
    assert!(matches!(db.clone().close(), Err(Error::Refused(_))));
    assert_eq!(open(&disk.crash(0)).revision(), 1);
    submit(&db).unwrap();
    db.close().unwrap();
    for is_pending in [true, false] {
        let disk = disk.crash(0);
        let db = open(&disk);
        assert_eq!(if is_pending { submit(&db) } else { db.put("key", "") }.unwrap(), 3);
        if !is_pending {
            // So that the next sync is that of the log's end, and not of a table.
            flush(&db);
        }
        disk.fail_next_sync();
        assert!(matches!(db.close(), Err(Error::Io { .. })));
    }
    let db = open(&disk);
    db.put("key", "not flushed").unwrap();
    disk.fail_next_sync();
    db.close().expect("a failed flush is only logged");
    let db = open(&disk.crash(0));
    assert!(db.stats().memtable_bytes > 0);
    assert_eq!(db.get("key").unwrap().unwrap(), "not flushed");
}

#[test]
fn debug_output_is_short_and_has_no_data() {
    let (disk, db) = fresh();
    for number in 0..50 {
        db.put(format!("secret {number}"), "secret").unwrap();
    }
    let (mut transaction, mut iter, mut keys) = (db.begin_serializable(), db.range("secret"..), db.keys(..));
    let mut feed = db.changes_after(0).unwrap();
    transaction.put("secret", "secret");
    drop((iter.next(), keys.next(), feed.next_within(Duration::ZERO)));
    let (snapshot, keyspace, commit) = (db.snapshot(), db.keyspace("users"), db.begin().submit());
    let (engine, file) = (&db.sequencer().engine, disk.open("CURRENT"));
    let handles: [&dyn std::fmt::Debug; _] = [
        &db,
        &transaction,
        &iter,
        &keys,
        &feed,
        &snapshot,
        &keyspace,
        &commit,
        &disk,
        &file,
        engine,
        engine.log(),
    ];
    for text in handles.map(|handle| format!("{handle:?}")) {
        assert!(text.len() < 100 && !text.contains("secret"), "{text}");
    }
}
