//! Writes a library store, and describes one. `scripts/upgrade/embedded-fixture.sh` also compiles this file
//! against a release.

use std::path::Path;

use engine::{Db, DbOptions, KeyRange, Result};

/// Creates a store with keyspaces, a compaction, tables, and commits that are only in its log.
pub(crate) fn create(path: &Path) -> Result<Db> {
    let mut options = DbOptions::default();
    (options.engine.log.segment_bytes, options.engine.log.reserve_bytes) = (1 << 20, 0);
    let db = Db::open(path, options)?;
    change(&db, "compacted")?;
    db.compact(db.revision())?;
    change(&db, "flushed")?;
    // It flushes the memtable.
    db.checkpoint(path.with_extension("checkpoint"))?;
    change(&db, "unflushed")?;
    Ok(db)
}

/// Makes every kind of change, with inline values and values in the log.
pub(crate) fn change(db: &Db, tag: &str) -> Result<()> {
    db.put(b"\0\xff", tag)?;
    let mut txn = db.begin();
    txn.put("k0", tag);
    for name in ["user", "users", "\u{e9}/emptied"] {
        for n in 0..4 {
            txn.put_in(&db.keyspace(name)?, format!("k{n}"), format!("{name}{tag}").repeat(n * n * n));
        }
    }
    txn.commit()?;
    db.keyspace("users")?.delete("k1")?;
    db.keyspace("\u{e9}/emptied")?.delete_range(KeyRange::all()).map(drop)
}

/// One line for each key at each retained revision.
pub(crate) fn record(db: &Db) -> Result<String> {
    let mut text = String::new();
    for revision in db.compacted()..=db.revision() {
        let snapshot = db.snapshot_at(revision)?;
        let mut scans = vec![(String::new(), snapshot.range(KeyRange::all()))];
        for name in snapshot.keyspace_names()? {
            scans.push((name.clone(), snapshot.range_in(&db.keyspace(&name)?, KeyRange::all())));
        }
        for (name, scan) in scans {
            for pair in scan {
                let (key, value) = pair?;
                text += &format!("{revision} [{name}] {} {}\n", key.escape_ascii(), value.escape_ascii());
            }
        }
    }
    Ok(text)
}
