//! This test has a binary of its own, because all threads of a process share the working directory.

use std::env::set_current_dir;

use keelson_engine::db::{Db, DbOptions};

fn open(path: &str) -> Db {
    let mut options = DbOptions::default();
    options.engine.log.segment_bytes = 64 << 10;
    options.engine.log.frame_bytes_max = 8 << 10;
    options.engine.log.reserve_bytes = 64 << 10;
    options.engine.memtable_bytes_max = 4 << 10;
    Db::open(path, options).expect(path)
}

#[test]
fn a_store_stays_in_the_directory_that_was_opened() {
    let root = tempfile::tempdir().unwrap();
    let (first, second) = (root.path().join("first"), root.path().join("second"));
    std::fs::create_dir(&first).unwrap();
    std::fs::create_dir_all(second.join("data")).unwrap();
    set_current_dir(&first).unwrap();
    let db = open("data");
    let put = |number: u8| _ = db.put([number], [number; 4000]).unwrap();

    set_current_dir(&second).unwrap();
    (0..100).for_each(put);
    std::fs::rename(first.join("data"), first.join("renamed")).unwrap();
    std::fs::create_dir(first.join("data")).unwrap();
    (100..200).for_each(put);
    std::thread::scope(|scope| {
        let checkpoint = scope.spawn(|| db.checkpoint("copy").unwrap());
        // The working directory changes in the middle of the checkpoint, to one with the same name in it.
        std::fs::create_dir(first.join("copy")).unwrap();
        while !second.join("copy").exists() && !checkpoint.is_finished() {
            std::thread::yield_now();
        }
        set_current_dir(&first).unwrap();
    });
    drop(db);

    set_current_dir(&root).unwrap();
    for path in ["first/data", "first/copy", "second/data"] {
        assert_eq!(std::fs::read_dir(path).unwrap().count(), 0, "{path}");
    }
    for db in ["first/renamed", "second/copy"].map(open) {
        for number in 0..200 {
            assert_eq!(db.get([number]).unwrap().unwrap(), [number; 4000][..]);
        }
    }
}
