//! More files than the process may open. The limit applies to the whole process, so this is one test in a
//! binary of its own.

#![cfg(test)]

use std::io::{ErrorKind, IoSlice};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use keelson_engine::disk::{DirDisk, Disk, File};
use keelson_engine::{Db, DbOptions, Engine, Error, Options, Work, check};
use rustix::process::{Resource, Rlimit, setrlimit};

const LIMIT: u64 = 64;

#[test]
fn descriptors_are_bounded() {
    many_tiny_stores_fit(tempfile::tempdir().unwrap().path());
    set_limit(LIMIT);
    handles_keep_their_files(tempfile::tempdir().unwrap().path());
    a_store_has_more_segments_than_descriptors(tempfile::tempdir().unwrap().path());
    removed_tables_take_no_descriptors(tempfile::tempdir().unwrap().path());
    #[cfg(target_os = "linux")]
    std::thread::scope(|scope| _ = scope.spawn(a_write_protected_file_is_reopened_for_reading));
    for threads in [false, true] {
        the_log_outlasts_a_shortage(tempfile::tempdir().unwrap().path(), threads);
    }
    maintenance_outlasts_a_shortage(tempfile::tempdir().unwrap().path());
}

fn many_tiny_stores_fit(path: &Path) {
    setrlimit(Resource::Nofile, Rlimit { current: Some(1024), maximum: Some(1024) }).unwrap();
    for round in 1..=2 {
        let open = |number: u32| {
            let db = Db::open(path.join(number.to_string()), DbOptions::default()).unwrap();
            db.put("key", "value").unwrap();
            db.compact(round).unwrap();
            while !matches!(db.upkeep_step(1 << 20).unwrap(), Work::Idle) {}
            db
        };
        let stores: Vec<Db> = (0..80).map(open).collect();

        for db in stores {
            assert!(db.take_troubles().is_empty());
            db.close().unwrap();
        }
    }
}

/// Ascending keys make tables change their level while snapshots hold them. A merge then retires all of them
/// at once.
fn removed_tables_take_no_descriptors(path: &Path) {
    let mut options = DbOptions { threads: false, ..DbOptions::default() };
    (options.engine.memtable_bytes_max, options.engine.table_bytes) = (1, 64);
    let db = Db::open(path, options).unwrap();
    let settle = || while !matches!(db.upkeep_step(1 << 20).unwrap(), Work::Idle) {};
    let mut snapshots = Vec::new();
    for key in 0..2 * LIMIT {
        db.put(key.to_be_bytes(), "value").unwrap();
        settle();
        snapshots.push(db.snapshot());
    }
    assert!(db.stats().tables > LIMIT);
    db.compact(db.delete_range(..).unwrap()).unwrap();
    db.reclaim_space().unwrap();
    while let Some(snapshot) = snapshots.pop() {
        assert_eq!(snapshot.keys(..).map(Result::unwrap).count(), snapshots.len() + 1);
        drop(snapshot);
        settle();
        // The remaining snapshots are released at once.
        snapshots.truncate(if snapshots.len() as u64 > LIMIT + 32 { usize::MAX } else { 0 });
    }
    settle();
    assert!(
        !path.read_dir().unwrap().any(|file| file.unwrap().path().extension().is_some_and(|it| it == "tab"))
    );
}

fn set_limit(limit: u64) {
    setrlimit(Resource::Nofile, Rlimit { current: Some(limit), maximum: Some(LIMIT) }).unwrap();
}

/// Runs `work` while no file can be opened, after the cache has closed every descriptor that it may.
fn during_shortage<T>(db: &Db, work: impl FnOnce() -> T) -> T {
    set_limit(0);
    db.directory_bytes().unwrap_err();
    let result = work();
    set_limit(LIMIT);
    result
}

fn assert_intact(path: &Path) {
    let disk = Arc::new(DirDisk::open_read_only(path).unwrap());
    assert_eq!(check::check(&(disk as _), &mut |_| {}).unwrap().damages, []);
}

fn the_log_outlasts_a_shortage(path: &Path, threads: bool) {
    let mut options = DbOptions { threads, ..DbOptions::default() };
    options.engine.log.segment_bytes = 16 << 10;
    let db = Db::open(path, options.clone()).unwrap();
    db.put("before", "").unwrap();
    let mut feed = db.changes_after(1).unwrap();
    during_shortage(&db, || {
        db.put("active", [1; 8000]).expect("the active segment stays open");
        for key in ["queued", "rejected"] {
            let error = db.put(key, [2; 8000]).unwrap_err();
            assert!(matches!(error, Error::Io { .. }) && !error.is_corruption(), "{error}");
        }
    });
    if threads {
        while db.revision() < 3 {
            feed.next_within(Duration::from_secs(30)).unwrap().expect("maintenance retries the frame");
        }
    }
    drop(feed);
    assert_eq!(db.put("after", "").unwrap(), 4);
    db.close().unwrap();
    assert_intact(path);
    let db = Db::open(path, options).unwrap();
    assert_eq!(db.keys(..).map(Result::unwrap).collect::<Vec<_>>(), ["active", "after", "before", "queued"]);
}

/// Each step of maintenance is first tried during a shortage.
fn maintenance_outlasts_a_shortage(path: &Path) {
    let mut options = DbOptions { threads: false, ..DbOptions::default() };
    options.engine.log.segment_bytes = 16 << 10;
    options.engine.log.tail_bytes = 0;
    options.engine.memtable_bytes_max = 1 << 10;
    options.engine.block_cache_bytes = 0;
    let db = Db::open(path, options).unwrap();
    // One value in ten stays live, so values move to runs.
    for round in 0..12u8 {
        db.put([round], [round; 1000]).unwrap();
        for _ in 0..9 {
            db.put("hot", [round; 1000]).unwrap();
        }
        db.compact(db.revision()).unwrap();
        let is_idle = (0..1000).any(|_| {
            let (_read, work) = during_shortage(&db, || (db.get([0]), db.upkeep_step(1 << 20)));
            assert!(!matches!(work, Ok(Work::Damaged(_))), "{work:?}");
            // Two steps, because the log and the tables take turns.
            (0..2).any(|_| matches!(db.upkeep_step(1 << 20).unwrap(), Work::Idle))
        });
        let troubles = db.take_troubles();
        assert!(is_idle && troubles.is_empty(), "{troubles:?}");
    }
    let stats = db.stats();
    assert!(stats.merges > 0 && stats.runs > 0 && stats.sealed_segments < 5, "{stats:?}");
    assert!((0..12).all(|key| db.get([key]).unwrap().unwrap() == [key; 1000][..]));
    db.close().unwrap();
    assert_intact(path);
    the_scrub_reports_no_damage_in_a_shortage(path);
}

fn the_scrub_reports_no_damage_in_a_shortage(path: &Path) {
    let engine = Engine::open(Arc::new(DirDisk::open(path).unwrap()), Options::default()).unwrap().engine;
    set_limit(0);
    let steps: Vec<_> = (0..50).map(|_| engine.scrub_step(1 << 20)).collect();
    set_limit(LIMIT);
    assert!(steps.iter().any(Result::is_err));
    assert!(steps.iter().flatten().all(|step| step.damages.is_empty()), "{steps:?}");
}

fn handles_keep_their_files(path: &Path) {
    let disk = DirDisk::open(path).unwrap();
    let create = |name: &str, byte: u8| {
        let file = disk.create(name).unwrap();
        file.write_at(0, &[IoSlice::new(&[byte])]).unwrap();
        file
    };
    let read = |file: &Arc<dyn File>| {
        let mut byte = [0];
        file.read_at(0, &mut byte).map(|()| byte[0]).map_err(|error| error.kind())
    };
    let unsynced = create("unsynced", 200);
    let files = (0..100).map(|number| create(&number.to_string(), number));
    let files: Vec<_> = files.inspect(|file| file.sync().unwrap()).collect();
    disk.remove("1").unwrap();
    disk.rename("2", "3").unwrap();
    std::fs::remove_file(path.join("unsynced")).unwrap();
    std::fs::write(path.join("other"), "other").unwrap();
    std::fs::rename(path.join("other"), path.join("0")).unwrap();
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for number in (1..100).cycle().take(2000) {
                    assert_eq!(read(&files[usize::from(number)]), Ok(number));
                }
            });
        }
    });
    assert_eq!(read(&unsynced), Ok(200), "it was never closed");
    assert_eq!(read(&files[0]), Err(ErrorKind::NotFound), "another file has its name");
    let _all_others: Vec<_> = std::iter::from_fn(|| tempfile::tempfile().ok()).collect();
    assert!(files[1..].iter().all(|file| read(file).is_ok()), "the cache reuses its own descriptors");
}

fn a_store_has_more_segments_than_descriptors(path: &Path) {
    let mut options = DbOptions::default();
    options.engine.log.segment_bytes = 8 << 10;
    let db = Db::open(path.join("store"), options.clone()).unwrap();
    for number in 0..200u8 {
        db.put([number], [number; 3000]).unwrap();
    }
    assert!(db.stats().sealed_segments > 3 * LIMIT);
    db.checkpoint(path.join("copy")).unwrap();
    drop(db);
    for name in ["store", "copy"] {
        check::inspect(&(Arc::new(DirDisk::open_read_only(&path.join(name)).unwrap()) as _)).unwrap();
        let db = Db::open(path.join(name), options.clone()).unwrap();
        assert!((0..200u8).all(|number| db.get([number]).unwrap().unwrap() == [number; 3000][..]));
    }
}

#[cfg(target_os = "linux")]
fn a_write_protected_file_is_reopened_for_reading() {
    use std::os::unix::fs::PermissionsExt;
    // SAFETY: the call takes no pointer. Under root, it makes permissions apply to this thread.
    unsafe { libc::setfsuid(65534) };
    let directory = tempfile::tempdir().unwrap();
    let disk = DirDisk::open(directory.path()).unwrap();
    let file = disk.create("sealed").unwrap();
    file.set_len(1).and_then(|()| file.sync()).unwrap();
    std::fs::set_permissions(directory.path().join("sealed"), PermissionsExt::from_mode(0o400)).unwrap();
    // A shortage closes the file's descriptor.
    set_limit(0);
    disk.list().unwrap_err();
    set_limit(LIMIT);
    file.read_at(0, &mut [0]).unwrap();
    assert_eq!(file.set_len(0).unwrap_err().kind(), ErrorKind::PermissionDenied);
}
