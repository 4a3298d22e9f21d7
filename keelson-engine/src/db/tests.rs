//! The library on disks that are slow, fail, fill up and lose power; in the order of its manual.

mod bulk;
mod cache;
mod checkpoints;
mod closing;
mod commits;
mod compression;
mod costs;
mod damage;
mod deletions;
mod directories;
mod feeds;
mod handles;
mod histories;
mod history;
mod hot_set;
mod keyspaces;
mod lending;
mod progress;
mod queues;
mod ranges;
mod space;
mod together;
mod tombstones;
mod transactions;
mod unsynced;
mod upkeep;
mod versions;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{Commit, Db, DbOptions};
use crate::disk::cut::CutDisk;
use crate::disk::{Disk, MemoryDisk};
use crate::engine::Options;
use crate::engine::tests::world::small_log;
use crate::error::Result;

/// A store without threads, whose segments, memtables and tables are so small that a few hundred writes fill
/// many.
fn small() -> DbOptions {
    let engine = Options {
        log: small_log(),
        memtable_bytes_max: 4 << 10,
        log_bytes_max_since_flush: 128 << 10,
        block_cache_bytes: 128 << 10,
        table_bytes: 16 << 10,
        sort_bytes: 1 << 10,
    };
    DbOptions { engine, threads: false, recent_changes_max: 16, keep_revisions: None }
}

/// A store of the usual sizes, without threads.
fn unthreaded() -> DbOptions {
    DbOptions { threads: false, ..DbOptions::default() }
}

fn open(disk: &(impl Disk + Clone + 'static)) -> Db {
    open_with(disk, small())
}

fn open_with(disk: &(impl Disk + Clone + 'static), options: DbOptions) -> Db {
    Db::open_on(Arc::new(disk.clone()), options).unwrap_or_else(|error| panic!("no start: {error}"))
}

/// A new small store, and its disk.
fn fresh() -> (MemoryDisk, Db) {
    let disk = MemoryDisk::new();
    (disk.clone(), open(&disk))
}

/// The same on a disk that captures crash images.
fn fresh_with_cuts(seed: u64) -> (CutDisk, Db) {
    let disk = CutDisk::new(MemoryDisk::new(), seed);
    (disk.clone(), open(&disk))
}

/// Does upkeep until there is none.
fn settle(db: &Db) {
    while !matches!(db.upkeep_step(1 << 20).unwrap(), crate::engine::Work::Idle) {}
}

/// Moves the memtable into a table, and does the maintenance that follows.
fn flush(db: &Db) {
    db.sequencer().engine.request_flush();
    settle(db);
}

/// Puts all the pairs in one commit.
fn put_all(db: &Db, pairs: impl Iterator<Item = (impl AsRef<[u8]>, impl AsRef<[u8]>)>) {
    let mut transaction = db.begin();
    pairs.for_each(|(key, value)| transaction.put(key, value));
    transaction.commit().unwrap();
}

/// Submits a put and does not wait for its sync.
fn submit(db: &Db, key: &str, value: &str) -> Result<Commit> {
    let mut transaction = db.begin();
    transaction.put(key, value);
    transaction.submit()
}

/// What the offline check finds.
fn damages(disk: &MemoryDisk) -> Vec<String> {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    crate::check::check(&disk, &mut |_| {}).unwrap().damages.iter().map(ToString::to_string).collect()
}

/// The directory `tests/golden/<name>`. If it is missing, `UPDATE_GOLDENFILES=1` saves there what `write`
/// leaves on a disk. It is never written again: a store that was once written must keep opening.
#[allow(clippy::disallowed_methods, reason = "the fixture is in the repository")]
fn golden_directory(name: &str, write: impl FnOnce(&MemoryDisk)) -> PathBuf {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name);
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() && std::fs::create_dir(&directory).is_ok() {
        let disk = MemoryDisk::new();
        write(&disk);
        for name in disk.list().unwrap().into_iter().filter(|name| name != crate::log::RESERVE) {
            std::fs::write(directory.join(&name), disk.file_bytes(&name).unwrap()).unwrap();
        }
    }
    directory
}
