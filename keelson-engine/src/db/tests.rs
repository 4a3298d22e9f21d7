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

use std::sync::Arc;

use super::{Db, DbOptions};
use crate::disk::{Disk, MemoryDisk};
use crate::engine::Options;
use crate::log::LogOptions;

/// A store without threads, whose segments, memtables and tables are so small that a few hundred writes fill
/// many.
fn small() -> DbOptions {
    let log = LogOptions {
        segment_bytes: 32 << 10,
        tail_bytes: 8 << 10,
        frame_bytes_max: 6 << 10,
        prepare_after_bytes: 48 << 10,
        reserve_bytes: 40 << 10,
        ..LogOptions::default()
    };
    let engine = Options {
        log,
        memtable_bytes_max: 4 << 10,
        log_bytes_max_since_flush: 128 << 10,
        block_cache_bytes: 128 << 10,
        table_bytes: 16 << 10,
        sort_bytes: 1 << 10,
    };
    DbOptions { engine, threads: false, recent_changes_max: 16, keep_revisions: None }
}

fn open(disk: &MemoryDisk) -> Db {
    open_on(Arc::new(disk.clone()))
}

fn open_on(disk: Arc<dyn Disk>) -> Db {
    Db::open_on(disk, small()).unwrap_or_else(|error| panic!("no start: {error}"))
}

/// Does upkeep until there is none.
fn settle(db: &Db) {
    while !matches!(db.upkeep_step(1 << 20).unwrap(), crate::engine::Work::Idle) {}
}
