//! Keelson's storage engine: one log per node that is raft log, write-ahead log, value store and watch
//! history at once, and an index from `(key, revision)` to metadata and a pointer into that log.
//!
//! READING ORDER
//! 1. [`disk`]: the one seam to storage; real files, and a memory disk that gives crash images.
//! 2. [`log`]: segments of checksummed frames, group commit, recovery.
//! 3. [`batch`]: what an entry of the log says: transactions of effects. [`compression`]: values as zstd frames, and their dictionaries.
//! 4. [`table`]: memtable, blocks, tables, merging: the sorted index. `run`: values that left the log. `values`: reading
//!    them, wherever they are. `space`: which files are to be emptied.
//! 5. [`mvcc`]: reads at a revision, counts, history, etcd's compaction rule.
//! 6. [`Engine`]: opens all of it, applies batches, flushes, merges, hands segments back.
//! 7. [`check`]: whether a store that nobody uses is whole, and what is in it.
//! 8. [`db`]: all of it as a library for other programs; its text is their manual. **Whoever wants a store of their own
//!    begins there.** Nothing else here uses it.
//!
//! WHAT IT DOES NOT KNOW: raft, etcd's API, clocks, threads. It is synchronous; whoever owns it calls its
//! steps ([`log::Log::commit_step`], [`Engine::maintain_step`]) from threads or from simulated tasks. A [`Db`] alone has threads.

pub mod batch;
pub mod check;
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
pub mod log;
mod manifest;
mod merge;
mod mixture;
pub mod mvcc;
mod run;
mod space;
pub mod table;
mod types;
mod values;

pub use compression::CompressionOptions;
pub use db::{Db, DbOptions};
pub use disk::sharing::CheckpointFile;
pub use engine::{
    BlockId, BlockSummary, Engine, Erasure, HeldCheckpoint, Holder, Image, KeptVersion, LostValue,
    LostValues, MemtableCursor, Opened, Options, Place, Remains, Saving, ScrubStep, Stats, Survey, Work,
};
pub use error::{Error, Result};
pub use file_names::is_store_file;
pub use mvcc::{Digest, Direction, HistoryPages, KeyMeta, KeyRange, PageStep, PastVersion, Write};
pub use table::Applied;
pub use types::{FileId, Pointer, Revision, Space, Value};
pub use values::{Pin, PinTime};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
