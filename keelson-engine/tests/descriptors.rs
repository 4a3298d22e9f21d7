//! More files than the process may open. The limit applies to the whole process, so this is one test in a binary of its own.

#![cfg(test)]

use std::io::{ErrorKind, IoSlice};
use std::path::Path;
use std::sync::Arc;

use keelson_engine::disk::{DirDisk, Disk, File};
use keelson_engine::{Db, DbOptions, check};
use rustix::process::{Resource, Rlimit, setrlimit};

const LIMIT: u64 = 64;

#[test]
fn descriptors_are_bounded() {
    setrlimit(Resource::Nofile, Rlimit { current: Some(LIMIT), maximum: Some(LIMIT) }).unwrap();
    handles_keep_their_files(tempfile::tempdir().unwrap().path());
    a_store_has_more_segments_than_descriptors(tempfile::tempdir().unwrap().path());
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
