//! A store of each released library, in format 5, opens with all its history and takes more commits.

#![allow(clippy::disallowed_methods, reason = "reads files of the repository for tests")]

mod fixture;

use engine::{Db, DbOptions};

use crate::release_file;

#[test]
fn a_store_with_keyspaces_opens_and_continues() {
    crate::RELEASES[4..].iter().copied().for_each(opens_and_continues);
}

fn opens_and_continues(release: &str) {
    let (dir, archive) = (tempfile::tempdir().unwrap(), release_file(release, "embedded.tar.gz"));
    crate::archive::unpack(archive, &dir);
    let open = || Db::open(dir.path().join("store"), DbOptions::default()).unwrap();
    let (db, recorded) = (open(), std::fs::read_to_string(dir.path().join("record.txt")).unwrap());
    assert_eq!(db.keyspace_names().unwrap(), ["user", "users"]);
    assert_eq!(fixture::record(&db).unwrap(), recorded);

    let current = fixture::create(&dir.path().join("current")).unwrap();
    for db in [&db, &current] {
        fixture::change(db, "later").unwrap();
    }
    db.close().unwrap();
    assert_eq!(fixture::record(&open()).unwrap(), fixture::record(&current).unwrap());
}
