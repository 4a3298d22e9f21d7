//! The embedded store: [`Db`] and its handles. Keys and values are bytes, and keys are sorted bytewise.
//!
//! # Getting started
//!
//! ```
//! use keelson_engine::{Db, DbOptions};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let directory = tempfile::tempdir()?;
//! # let path = directory.path().join("greetings");
//! let db = Db::open(&path, DbOptions::default())?;
//! db.put("hello", "world")?;
//! let before = db.revision();
//! db.put("hello", "moon")?;
//! assert_eq!(db.get("hello")?.as_deref(), Some(&b"moon"[..]));
//!
//! // Each commit gets a revision, and earlier revisions stay readable.
//! let past = db.snapshot_at(before)?;
//! assert_eq!(past.get("hello")?.as_deref(), Some(&b"world"[..]));
//! drop((past, db));
//!
//! // The data is there after reopening.
//! let db = Db::open(&path, DbOptions::default())?;
//! assert_eq!(db.revision(), 2);
//! # Ok(())
//! # }
//! ```
//!
//! # Transactions
//!
//! A [`Transaction`] reads a snapshot and commits all its writes atomically, also across
//! [keyspaces](Keyspace). If it conflicts with a concurrent commit, it fails with [`Error::Conflict`].
//! [`Db::transact`] retries until it succeeds.
//!
//! ```
//! # use keelson_engine::{Db, DbOptions, Error, disk::MemoryDisk};
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let db = Db::open_on(std::sync::Arc::new(MemoryDisk::new()), DbOptions::default())?;
//! db.put("stock/apples", "3")?;
//! // Two concurrent transactions write the same key.
//! let (mut one, mut other) = (db.begin(), db.begin());
//! one.put("stock/apples", "2");
//! other.put("stock/apples", "2");
//! one.commit()?;
//! assert!(matches!(other.commit(), Err(Error::Conflict)));
//!
//! let left = db.transact(|transaction| {
//!     let apples = transaction.get("stock/apples")?.map_or(0, |text| text[0] - b'0');
//!     let left = apples.saturating_sub(1);
//!     transaction.put("stock/apples", left.to_string());
//!     Ok::<_, Error>(left)
//! })?;
//! assert_eq!(left, 1);
//! # Ok(())
//! # }
//! ```
//!
//! # History and compaction
//!
//! Every revision stays readable, and every old value takes disk space, until it is compacted. Call
//! [`Db::compact`], or set [`DbOptions::keep_revisions`]. The space is then reclaimed in the background, or
//! at once by [`Db::reclaim_space`]. [`Db::history`] lists the versions of one key.
//!
//! ```
//! # use keelson_engine::{Db, DbOptions, Error, disk::MemoryDisk};
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let db = Db::open_on(std::sync::Arc::new(MemoryDisk::new()), DbOptions::default())?;
//! for day in ["monday", "tuesday", "wednesday"] {
//!     db.put("today", day)?;
//! }
//! assert_eq!(db.snapshot_at(1)?.get("today")?.as_deref(), Some(&b"monday"[..]));
//!
//! db.compact(2)?;
//! assert!(matches!(db.snapshot_at(1), Err(Error::Compacted { oldest: 2 })));
//! # Ok(())
//! # }
//! ```
//!
//! # Change feeds
//!
//! A [`Feed`] returns the changes after a revision, grouped by commit. It can start in the past, and can be
//! limited to a range.
//!
//! ```
//! # use keelson_engine::{Db, DbOptions, disk::MemoryDisk};
//! # use std::time::Duration;
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let db = Db::open_on(std::sync::Arc::new(MemoryDisk::new()), DbOptions::default())?;
//! db.put("color", "red")?;
//! let now = db.snapshot();
//! let mut feed = db.changes_after(now.revision())?;
//! db.put("color", "blue")?;
//! let changes = feed.next_within(Duration::from_secs(1))?.expect("there is one");
//! assert_eq!((changes.revision, changes.keys[0].value.as_deref()), (2, Some(&b"blue"[..])));
//! assert_eq!(feed.next_within(Duration::ZERO)?, None);
//! # Ok(())
//! # }
//! ```
//!
//! # Compression
//!
//! [`Db::open_compressed`] compresses new values with zstd. The store trains a dictionary for each busy key
//! prefix, such as `jobs/ready/`, so similar values shrink even if they are short. Reads return the original
//! bytes, also after a [`Db::open`] without compression.
//!
//! ```
//! # use keelson_engine::{CompressionOptions, Db, DbOptions};
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let directory = tempfile::tempdir()?;
//! # let path = directory.path().join("pages");
//! let compression = CompressionOptions::enabled().excluding("passwords/");
//! let db = Db::open_compressed(&path, DbOptions::default(), compression)?;
//! let page = "All work and no play. ".repeat(10_000);
//! db.put("pages/1", &page)?;
//! assert_eq!(db.get("pages/1")?.as_deref(), Some(page.as_bytes()));
//! assert!(db.stats().db_size_in_use_bytes < 10_000);
//! # Ok(())
//! # }
//! ```
//!
//! # Durability
//!
//! A write is synced before it returns, so it survives a crash or power loss. An interrupted commit is
//! applied completely or not at all. Reads see only durable data, unless the program makes unsynced commits.
//!
//! Concurrent commits share a sync. For throughput, write from several threads, batch writes in a
//! transaction, or use [`Transaction::submit`]. Imports and caches can also skip the sync, with
//! [`Db::unsynced`].
//!
//! Every block and value has a checksum, and a mismatch returns [`Error::Corrupt`]. [`Db::checkpoint`] makes
//! an online backup.
//!
//! # Threads
//!
//! Calls block, and any thread can make them. A store has two background threads: one writes the log under
//! load, and one does maintenance. They stop when the store is closed. A test or simulation can turn
//! [`DbOptions::threads`] off and call [`Db::upkeep_step`] itself.
//!
//! # Async code
//!
//! Move a clone of the handle to the runtime's blocking pool. That applies to reads, opening and closing too.
//! Concurrent tasks share syncs like threads. A call that has started completes even if its future is
//! dropped.
//!
//! ```
//! # use keelson_engine::{Db, DbOptions, disk::MemoryDisk};
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let db = Db::open_on(std::sync::Arc::new(MemoryDisk::new()), DbOptions::default())?;
//! let handle = db.clone();
//! let revision = tokio::task::spawn_blocking(move || handle.put("hello", "world")).await??;
//! assert_eq!(revision, 1);
//! # Ok(())
//! # }
//! ```
//!
//! # Examples
//!
//! The crate's `examples` directory has a job queue (`jobs`), a bank (`bank`), live configuration
//! (`settings`), and async tasks with a change feed (`tokio`).

// READING ORDER
// 1. `scope`, `effects`, `format`: keys and transactions in the log and in the index.
// 2. `recent`, `key_set`, `reservations`, `order`, `waiters`, `turn`, `apply`, `sequencer`: how commits are
//    checked, ordered, synced and applied. `compression`: when dictionaries change.
// 3. `snapshot`, `iter`, `history`, `feed`: reads. `write_key`, `buffer`, `transaction`, `retry`, `write`:
//    writes. `keyspace`: both, by name.
// 4. `threads`, `open`: background threads, and opening a store. `space`: automatic compaction, and shrinking
//    when idle.
//
// This module does not depend on raft. A server's store has groups and leases, which this one lacks; neither
// opens the other's files.

mod apply;
mod buffer;
mod compression;
mod effects;
mod feed;
mod format;
mod history;
mod iter;
mod key_set;
mod keyspace;
mod open;
mod order;
mod recent;
mod reservations;
mod retry;
mod scope;
mod sequencer;
mod snapshot;
mod space;
#[cfg(test)]
mod tests;
mod threads;
mod transaction;
mod turn;
mod waiters;
mod write;
mod write_key;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use self::scope::Scope;
use self::sequencer::{Durability, Sequencer};
use self::threads::Threads;
use crate::compression::CompressionOptions;
use crate::disk::Disk;
use crate::engine::{Options, Stats, Work};
use crate::error::{Error, Result};
use crate::table::KeyRange;
pub use feed::{Change, Changes, Feed, FeedCanceller};
pub use history::{History, KeyVersion};
pub use iter::{Iter, Keys};
pub use keyspace::Keyspace;
pub use open::OpenOptions;
pub use snapshot::Snapshot;
pub use transaction::{Commit, Transaction};

/// Sizes, threads and retention of a store. They can differ each time it is opened. See also [`OpenOptions`].
///
/// ```
/// let mut options = keelson_engine::DbOptions::default();
/// options.keep_revisions = Some(0); // Keep no history.
/// options.engine.block_cache_bytes = 16 << 20;
/// ```
#[derive(Debug, Clone)]
pub struct DbOptions {
    /// Sizes of the log, index and cache. With threads, a seed of 0 is replaced by a random one.
    pub engine: Options,
    /// Whether to start background threads. Without them, call [`Db::upkeep_step`] regularly.
    pub threads: bool,
    /// How many changed keys are kept in memory for conflict checks. Older transactions are checked against
    /// the index, which is slower.
    pub recent_changes_max: usize,
    /// Minimum number of revisions before the newest that stay readable. Older revisions are compacted in
    /// batches of 1,000 revisions or four log segments, or a quarter of the retained history if that is more;
    /// sooner when the store is idle. While maintenance is behind, only the log size triggers a compaction.
    /// With `None`, only [`Db::compact`] compacts.
    pub keep_revisions: Option<u64>,
}

impl Default for DbOptions {
    fn default() -> Self {
        DbOptions {
            engine: space::default_options(),
            threads: true,
            recent_changes_max: 1 << 16,
            keep_revisions: None,
        }
    }
}

/// The result of a [`Db::compare_and_swap`] that changed nothing because the key did not have the expected
/// value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the key does not have the expected value")]
#[non_exhaustive]
pub struct Mismatch {
    /// The key's value; `None` if it does not exist.
    pub current: Option<Bytes>,
}

/// A handle of an open store. Clones are cheap, share the store, and can be used from any thread. See the
/// [guide](self).
///
/// Methods that take keys act on the default keyspace; [`Db::keyspace`] gives others.
///
/// ```
/// use keelson_engine::{Db, DbOptions};
///
/// # let path = tempfile::tempdir()?;
/// let db = Db::open(&path, DbOptions::default())?;
/// db.put("hello", "world")?;
/// assert_eq!(db.get("hello")?.unwrap(), "world");
/// db.close()?;
/// # Ok::<_, Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Db {
    shared: Arc<Shared>,
    durability: Durability,
}

impl std::fmt::Debug for Db {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Db")
            .field("revision", &self.revision())
            .field("compacted", &self.compacted())
            .field("read_only", &self.sequencer().is_read_only)
            .finish_non_exhaustive()
    }
}

#[derive(Debug)]
struct Shared {
    threads: Option<Threads>,
    sequencer: Arc<Sequencer>,
    is_closed: bool,
    /// Keeps the directory locked. The engine of a read-only store holds only the files, and not the lock.
    _disk: Arc<dyn Disk>,
}

impl Db {
    /// Opens the store in the directory `path`, and creates both if they are missing. The directory is locked
    /// until the store is closed. [`OpenOptions`] has other modes.
    ///
    /// Opening replays the log since the last flush: with default options at most 256 MiB after a crash, and
    /// about 1 MiB after [`Db::close`].
    ///
    /// The store's files get mode 0600 and the directory 0700, even if they already exist. A directory that
    /// is shared or that another user owns keeps its mode, and a warning is logged through the `log` crate. A
    /// warning is also logged for a directory on ZFS or btrfs: see
    /// [`DirDisk::reserve_warning`](crate::disk::DirDisk::reserve_warning).
    ///
    /// # Errors
    /// [`Error::Refused`] if the directory is locked or has another kind of store, and [`Error::Corrupt`] if
    /// synced data is corrupt or missing. [`Error::Full`] and [`Error::Io`] from the disk.
    pub fn open(path: impl AsRef<Path>, options: DbOptions) -> Result<Self> {
        Db::open_compressed(path, options, CompressionOptions::default())
    }

    /// As [`Db::open`], and new values are [compressed](self#compression).
    ///
    /// # Errors
    /// As [`Db::open`].
    pub fn open_compressed(
        path: impl AsRef<Path>,
        options: DbOptions,
        compression: CompressionOptions,
    ) -> Result<Self> {
        OpenOptions::new().options(options).compression(compression).open(path)
    }

    /// As [`Db::open`], on any disk, such as a [`MemoryDisk`](crate::disk::MemoryDisk). If
    /// [the disk is read-only](Disk::is_read_only), so is the store.
    ///
    /// # Errors
    /// As [`Db::open`].
    pub fn open_on(disk: Arc<dyn Disk>, options: DbOptions) -> Result<Self> {
        Db::open_compressed_on(disk, options, CompressionOptions::default())
    }

    /// As [`Db::open_compressed`], on any disk.
    ///
    /// # Errors
    /// As [`Db::open`].
    pub fn open_compressed_on(
        disk: Arc<dyn Disk>,
        options: DbOptions,
        compression: CompressionOptions,
    ) -> Result<Self> {
        OpenOptions::new().options(options).compression(compression).open_on(disk)
    }

    /// Returns the value of a key, or `None` if it does not exist. To read several keys consistently, use a
    /// [`Db::snapshot`].
    ///
    /// # Errors
    /// [`Error::Corrupt`] and [`Error::Io`].
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        self.scoped_get(scope::Scope::DEFAULT, key.as_ref())
    }

    /// As [`Db::get`], but lends the value to `read` instead of allocating it, and returns what `read` returns.
    /// No lock is held meanwhile, so `read` may use the store.
    ///
    /// ```
    /// # use keelson_engine::{Db, DbOptions, disk::MemoryDisk};
    /// # let db = Db::open_on(std::sync::Arc::new(MemoryDisk::new()), DbOptions::default())?;
    /// db.put("color", "red")?;
    /// assert_eq!(db.get_with("color", |value| value.len())?, Some(3));
    /// assert_eq!(db.get_with("shape", |value| value.len())?, None);
    /// # Ok::<_, keelson_engine::Error>(())
    /// ```
    ///
    /// # Errors
    /// As [`Db::get`].
    pub fn get_with<T>(&self, key: impl AsRef<[u8]>, read: impl FnOnce(&[u8]) -> T) -> Result<Option<T>> {
        self.scoped_get_with(Scope::DEFAULT, key.as_ref(), read)
    }

    /// Iterates over the keys and values in `range`, in a new snapshot.
    #[must_use]
    pub fn range(&self, range: impl Into<KeyRange>) -> Iter<'static> {
        Iter::new(self.snapshot(), Scope::DEFAULT, range.into(), None, None)
    }

    /// As [`Db::range`], without reading the values.
    #[must_use]
    pub fn keys(&self, range: impl Into<KeyRange>) -> Keys<'static> {
        self.range(range).keys()
    }

    /// Iterates over the puts and deletions of a key that are not compacted, oldest first. It reads the index
    /// and the values that it returns, and does not search the log.
    #[must_use]
    pub fn history(&self, key: impl AsRef<[u8]>) -> History {
        self.snapshot().history(key)
    }

    /// Sets the value of a key. Returns the new revision once it is durable, unless the handle is
    /// [unsynced](Db::unsynced).
    ///
    /// # Errors
    /// [`Error::Full`] if the disk is nearly full, [`Error::TooLarge`] above 1 GiB, and [`Error::Refused`] if
    /// the store is read-only. [`Error::Io`] if the disk fails. After a failure of the log, all writes fail:
    /// reopen the store to see whether it has this one. After a shortage of descriptors, writes resume by
    /// themselves, and this one may still commit, ahead of any later write.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<i64> {
        write::one(self, Scope::DEFAULT, key.as_ref(), Some(value.as_ref()))
    }

    /// Removes a key. Returns the new revision as [`Db::put`] does, or the current one if the key did not
    /// exist.
    ///
    /// # Errors
    /// As [`Db::put`], except that deletions are accepted on a full disk.
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Result<i64> {
        write::one(self, Scope::DEFAULT, key.as_ref(), None)
    }

    /// Removes all keys of `range` atomically. Returns the revision as [`Db::delete`] does.
    ///
    /// The keys form one log entry, which stays in memory until it is flushed. It has each key, with the name
    /// of its keyspace and about four more bytes. Writers to the range wait while it is built.
    /// [`Transaction::delete_range`] takes several times as much memory.
    ///
    /// # Errors
    /// As [`Db::delete`]; [`Error::TooLarge`] from about 1 GiB of keys on: delete smaller ranges.
    pub fn delete_range(&self, range: impl Into<KeyRange>) -> Result<i64> {
        write::delete_range(self, Scope::DEFAULT, range.into())
    }

    /// Sets a key to `new` if its value is `expected`, atomically. In both, `None` means that the key does
    /// not exist.
    ///
    /// Returns the revision as [`Db::put`] does, or a [`Mismatch`] with the current value.
    ///
    /// ```
    /// # use keelson_engine::{Db, DbOptions, disk::MemoryDisk};
    /// # let db = Db::open_on(std::sync::Arc::new(MemoryDisk::new()), DbOptions::default())?;
    /// assert!(db.compare_and_swap("owner", None, Some(b"ann"))?.is_ok());
    /// let mismatch = db.compare_and_swap("owner", None, Some(b"bob"))?.unwrap_err();
    /// assert_eq!(mismatch.current.as_deref(), Some(&b"ann"[..]));
    /// # Ok::<_, keelson_engine::Error>(())
    /// ```
    ///
    /// # Errors
    /// Those of [`Db::get`] and [`Db::put`].
    pub fn compare_and_swap(
        &self,
        key: impl AsRef<[u8]>,
        expected: Option<&[u8]>,
        new: Option<&[u8]>,
    ) -> Result<std::result::Result<i64, Mismatch>> {
        write::compare_and_swap(self, Scope::DEFAULT, key.as_ref(), expected, new)
    }

    /// Returns a handle of the keyspace `name`, without reading or writing anything.
    ///
    /// The first put into a named keyspace raises the store to format 5, which releases before 0.1.1 cannot
    /// open.
    ///
    /// # Errors
    /// [`Error::Refused`] unless the name has 1 to 255 bytes.
    pub fn keyspace(&self, name: &str) -> Result<Keyspace> {
        Keyspace::new(self, name)
    }

    /// Returns the sorted names of the keyspaces that have keys.
    ///
    /// # Errors
    /// [`Error::Corrupt`] and [`Error::Io`].
    pub fn keyspace_names(&self) -> Result<Vec<String>> {
        self.snapshot().keyspace_names()
    }

    /// Returns a handle of the same store whose commits return without a sync, as do those of its clones,
    /// keyspaces and transactions.
    ///
    /// All handles and feeds see such a commit at once, with all commits before it. It becomes durable with
    /// the next [`Db::sync`], synced commit, checkpoint or [`Db::upkeep_step`], and when the store is closed.
    /// An idle store with threads starts a sync every 100 ms. A commit waits for the disk if 64 MiB are
    /// pending, if flushes have fallen behind, or after a shortage of descriptors.
    ///
    /// Until then the commit is only in memory. After a crash of the process or the machine, the store is
    /// intact at an earlier revision, and at least at the last sync. New commits then reuse the lost
    /// revisions.
    ///
    /// ```
    /// # use keelson_engine::{Db, DbOptions, disk::MemoryDisk};
    /// # let db = Db::open_on(std::sync::Arc::new(MemoryDisk::new()), DbOptions::default())?;
    /// let import = db.unsynced();
    /// for number in 0..1000u32 {
    ///     import.put(number.to_be_bytes(), "row")?;
    /// }
    /// assert_eq!(db.snapshot().count(..)?, 1000);
    /// assert_eq!(db.sync()?, 1000);
    /// # Ok::<_, keelson_engine::Error>(())
    /// ```
    #[must_use = "this handle keeps syncing; write through the returned one"]
    pub fn unsynced(&self) -> Db {
        Db { shared: Arc::clone(&self.shared), durability: Durability::Unsynced }
    }

    /// Makes all earlier commits of all handles durable, and returns the last one's revision.
    ///
    /// # Errors
    /// [`Error::Io`] or [`Error::Full`] if one of them could not be written, now or in the background. Reopen
    /// the store to see its revision. After a shortage of descriptors, however, the commits stay queued: call
    /// this again before closing.
    pub fn sync(&self) -> Result<i64> {
        self.sequencer().sync()
    }

    /// Returns the latest revision: the number of commits that have changed the store.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.sequencer().engine.revision()
    }

    /// Waits for up to `most` until `revision` is readable, and returns whether it is. A revision that was
    /// committed before the call is also synced.
    ///
    /// # Errors
    /// [`Error::Io`] or [`Error::Full`] if writing the log failed.
    pub fn wait_for(&self, revision: i64, most: Duration) -> Result<bool> {
        let sequencer = self.sequencer();
        if sequencer.submitted() >= revision {
            sequencer.sync()?;
            return Ok(true);
        }
        let poisoned = || sequencer.engine.log().poisoned();
        let is_there = || sequencer.engine.revision() >= revision;
        sequencer.turns.wait_until(most, || is_there() || poisoned().is_some());
        if is_there() { Ok(true) } else { poisoned().map_or(Ok(false), Err) }
    }

    /// Returns a snapshot of the latest revision.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        loop {
            // The newest revision is compacted only once there is a newer one.
            if let Ok(snapshot) = Snapshot::take(self, self.revision()) {
                return snapshot;
            }
        }
    }

    /// Returns a snapshot of `revision`.
    ///
    /// # Errors
    /// [`Error::Compacted`] if it was compacted, and [`Error::Future`] if it does not exist yet.
    pub fn snapshot_at(&self, revision: i64) -> Result<Snapshot> {
        Snapshot::take(self, revision)
    }

    /// Starts a transaction with snapshot isolation. It conflicts only if another commit changes a key that
    /// it writes.
    ///
    /// This allows write skew: two transactions can both commit although each read what the other wrote.
    /// [`Db::begin_serializable`] does not.
    pub fn begin(&self) -> Transaction {
        Transaction::begin(self, false)
    }

    /// Starts a serializable transaction. It also conflicts if another commit changes what it has read,
    /// including missing keys and scanned ranges.
    ///
    /// More than 65,536 separate reads count as one scan from the lowest key to the highest.
    pub fn begin_serializable(&self) -> Transaction {
        Transaction::begin(self, true)
    }

    /// Calls `run` with a serializable transaction and commits it. After a conflict, it calls `run` again
    /// with a new one.
    ///
    /// After 100 ms of conflicts (3 to 256 attempts), the keys that `run` has used are reserved, or all keys
    /// if that is not enough. Other threads that write them wait for the commit, in order of arrival. They
    /// stop waiting for `run` after 100 ms plus twice its longest earlier call. Reads never wait.
    ///
    /// `run` may use the `Db`, also through other threads. Such writes are not part of the transaction, and
    /// are repeated with each attempt.
    ///
    /// # Errors
    /// The error of `run`, which discards the transaction. Those of [`Transaction::commit`], except
    /// [`Error::Conflict`].
    ///
    /// [`Error::Refused`] if `run` keeps invalidating its own reads: after 32 attempts with a reservation, or
    /// 4 in which writers stopped waiting for it.
    pub fn transact<T, E: From<Error>>(
        &self,
        run: impl FnMut(&mut Transaction) -> std::result::Result<T, E>,
    ) -> std::result::Result<T, E> {
        retry::transact(self, run).map(|(result, _)| result)
    }

    /// Durably discards the revisions below `revision`. Their space is reclaimed in the background. Open
    /// snapshots and transactions are not affected.
    ///
    /// # Errors
    /// [`Error::Future`] if `revision` does not exist yet. Otherwise as [`Db::delete`].
    pub fn compact(&self, revision: i64) -> Result<()> {
        self.sequencer().compact(revision)
    }

    /// Frees the disk space of compacted revisions and preallocated files now, and returns when that is done.
    /// It first applies [`DbOptions::keep_revisions`].
    ///
    /// This can rewrite the whole index and move live values. Reads and writes go on meanwhile; under heavy
    /// writes, some work may be left to background maintenance. Open snapshots and transactions keep their
    /// files.
    ///
    /// # Errors
    /// As [`Db::upkeep_step`]; [`Error::Corrupt`] if a table cannot be merged, and [`Error::Refused`] if the
    /// store is read-only.
    pub fn reclaim_space(&self) -> Result<()> {
        self.sequencer().reclaim_space()
    }

    /// Returns the oldest readable revision.
    #[must_use]
    pub fn compacted(&self) -> i64 {
        self.sequencer().engine.compacted()
    }

    /// Returns a feed of all past and future changes to the default keyspace after `revision`. A snapshot and
    /// a feed after its revision together show every change exactly once.
    ///
    /// # Errors
    /// As [`Db::snapshot_at`].
    pub fn changes_after(&self, revision: i64) -> Result<Feed> {
        self.range_changes_after(.., revision)
    }

    /// As [`Db::changes_after`], for the keys in `range`. The feed skips revisions that change none of them.
    ///
    /// # Errors
    /// As [`Db::changes_after`].
    pub fn range_changes_after(&self, range: impl Into<KeyRange>, revision: i64) -> Result<Feed> {
        Feed::new(self, Scope::DEFAULT, range.into(), revision)
    }

    /// Makes an independent copy of the store in the new directory `path`, with at least the commits
    /// acknowledged before the call.
    ///
    /// Files are hard-linked, so this takes milliseconds and little space. Where that is not possible, they
    /// are copied.
    ///
    /// # Errors
    /// [`Error::Io`], also if `path` is not empty; [`Error::Full`]; [`Error::Refused`] if the store is
    /// read-only. No partial store is left.
    pub fn checkpoint(&self, path: impl AsRef<Path>) -> Result<()> {
        self.sequencer().checkpoint(path.as_ref())
    }

    /// Returns current sizes, and counters since the store was opened.
    #[must_use]
    pub fn stats(&self) -> Stats {
        self.sequencer().engine.stats()
    }

    /// Bytes of all files in the store's directory, including the reserve, preallocated files and files that
    /// only snapshots need. Costs one `stat` per file.
    ///
    /// # Errors
    /// [`Error::Io`] if the directory cannot be read.
    pub fn directory_bytes(&self) -> Result<u64> {
        self.sequencer().engine.directory_bytes()
    }

    /// Returns and clears the background errors: corruption that was found, and the last failure of
    /// maintenance, which is retried.
    #[must_use]
    pub fn take_troubles(&self) -> Vec<Error> {
        self.sequencer().take_troubles()
    }

    /// Does about `budget_bytes` of maintenance: flushing, merging or reclaiming space. Only a store without
    /// threads needs this.
    ///
    /// # Errors
    /// [`Error::Full`] or [`Error::Io`] if a write failed. No data is lost, and a later step retries.
    pub fn upkeep_step(&self, budget_bytes: u64) -> Result<Work> {
        self.sequencer().upkeep_step(budget_bytes)
    }

    /// Syncs all submitted commits, stops the background threads and unlocks the directory. Dropping the last
    /// handle does the same, but can only log an error.
    ///
    /// It flushes the index, so that the next start is fast, unless little was written. It also does
    /// maintenance that is due, so that short runs reclaim space too, but starts no further merge once that
    /// has written 32 MiB. A failure of either loses no data, and is only logged.
    ///
    /// # Errors
    /// [`Error::Io`] or [`Error::Full`] if writing the log failed, now or earlier. Synced commits are safe
    /// regardless, unless the error reports that the store's files were deleted.
    ///
    /// [`Error::Refused`] if other handles exist: clones, keyspaces, snapshots, iterators, transactions,
    /// commits or feeds. Submitted commits are synced, and the store stays open until the last handle is
    /// closed or dropped.
    pub fn close(self) -> Result<()> {
        self.sequencer().sync()?;
        match Arc::into_inner(self.shared) {
            Some(mut shared) => shared.close(),
            None => Err(Error::refused(
                "the store stays open: drop its other handles, keyspaces, snapshots, iterators, transactions and feeds first".to_owned(),
            )),
        }
    }

    fn sequencer(&self) -> &Sequencer {
        &self.shared.sequencer
    }
}

impl Shared {
    fn close(&mut self) -> Result<()> {
        self.threads = None;
        if std::mem::replace(&mut self.is_closed, true) || self.sequencer.is_read_only {
            return Ok(());
        }
        if self.sequencer.turns.is_broken() {
            return Err(Error::refused("a thread panicked while it wrote to the store".to_owned()));
        }
        self.sequencer.end()
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        if let Err(error) = self.close() {
            ::log::warn!("failed to close the store: {error}");
        }
    }
}
