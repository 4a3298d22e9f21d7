//! [`Db`] is an embedded, transactional key-value store that keeps every revision. It needs no server and no async runtime.
//!
//! ```
//! use keelson_engine::{Db, DbOptions, KeyRange};
//!
//! # let directory = tempfile::tempdir()?;
//! let db = Db::open(directory.path(), DbOptions::default())?;
//! let revision = db.put("fruit/apple", "red")?;
//! db.delete_range(KeyRange::prefix("fruit/"))?;
//!
//! assert_eq!(db.get("fruit/apple")?, None);
//! assert_eq!(db.snapshot_at(revision)?.keys(..).collect::<Result<Vec<_>, _>>()?, ["fruit/apple"]);
//! # Ok::<_, Box<dyn std::error::Error>>(())
//! ```
//!
//! The module [`db`] is the guide.
//!
//! | To | Use |
//! | --- | --- |
//! | Change several keys atomically | [`Db::transact`], [`db::Transaction`] |
//! | Commit without a sync | [`Db::unsynced`], [`Db::sync`] |
//! | Keep separate sets of keys | [`Keyspace`] |
//! | Read consistently, now or in the past | [`db::Snapshot`] |
//! | List the versions of a key | [`Db::history`] |
//! | Follow changes | [`db::Feed`] |
//! | Discard history, which is kept by default | [`Db::compact`], [`DbOptions::keep_revisions`] |
//! | Open read-only, or without creating | [`OpenOptions`] |
//! | Call it from tokio | [`spawn_blocking`](db#async-code) |
//! | Test in memory | [`Db::open_on`], [`disk::MemoryDisk`] |
//! | Verify a closed store | [`check`] |

// The hidden items are the engine below `Db`, which Keelson's server drives itself: one log that is raft log, write-ahead log, value
// store and watch history at once, and an index from `(key, revision)` to metadata and a pointer into that log.
//
// READING ORDER (`layers` has the order of all modules, and checks it)
// 1. `disk`: the one seam to storage; real files, and a memory disk that gives crash images.
// 2. `log`: segments of checksummed frames, group commit, recovery.
// 3. `batch`: an entry of the log: transactions of effects. `compression`: values as zstd frames, and their dictionaries.
// 4. `run`: values that left the log. `values`: reading them, wherever they are. `bulk`: reading those of a whole store.
//    `table`: the sorted index.
// 5. `mvcc`: reads at a revision, counts, history, etcd's compaction rule. `merge`: writing tables. `space`: which files to empty.
// 6. `check`: offline verification. `engine`: opens all of it, applies batches, flushes, merges, releases segments.
// 7. `db`: the embedded API.
//
// WHAT IT DOES NOT KNOW: raft, etcd's API, clocks, threads. It is synchronous; its owner calls its steps (`Log::commit_step`,
// `Engine::maintain_step`) from threads or from simulated tasks. Only a `Db` has threads.

#[doc(hidden)]
pub mod batch;
mod bulk;
mod cached;
pub mod check;
#[doc(hidden)]
pub mod compression;
mod damages;
pub mod db;
pub mod disk;
mod encoding;
mod engine;
mod error;
mod file_names;
mod keep;
#[cfg(test)]
mod layers;
#[doc(hidden)]
pub mod log;
mod manifest;
mod merge;
mod mixture;
#[doc(hidden)]
pub mod mvcc;
mod run;
mod space;
#[doc(hidden)]
pub mod table;
mod types;
mod values;

#[doc(hidden)]
pub use self::{
    bulk::{Extent, Scratch, SortKey, Sorted, Sorter, Spool},
    cached::{Caches, Preloaded, cached_only, unless_cold},
    disk::sharing::CheckpointFile,
    engine::{
        BlockId, BlockSummary, Engine, Erasure, HeldCheckpoint, Holder, Image, IndexHole, KeptVersion,
        LiveValues, LostValue, LostValues, MemtableCursor, MissingFiles, Opened, Place, ReadBack, Remains,
        Saving, Scavenged, ScavengedIndex, ScavengedValues, ScrubStep, Survey, Zeros,
    },
    file_names::is_store_file,
    mvcc::{ChangeLimits, Digest, HistoryPages, PageStep, PastVersion},
    table::{Applied, Direction, Write},
    types::{FileId, Pointer, Space},
    values::{Pin, PinTime},
};
#[doc(inline)]
pub use self::{
    compression::CompressionOptions,
    db::{Db, DbOptions, Keyspace, OpenOptions},
    engine::{Options, Stats, Work},
    error::{Cause, Error, Refusal, Result},
    log::LogOptions,
    table::{KeyMeta, KeyRange},
    types::{Revision, Value},
};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
