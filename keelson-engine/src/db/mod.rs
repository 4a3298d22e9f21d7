//! The engine as a library: a store that a program has for itself, without raft, a server or an async runtime.
//!
//! # A first program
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
//! // Nothing is overwritten: each change is a revision, and earlier ones can be read.
//! let past = db.snapshot_at(before)?;
//! assert_eq!(past.get("hello")?.as_deref(), Some(&b"world"[..]));
//! drop((past, db));
//!
//! // Another start finds all of it.
//! let db = Db::open(&path, DbOptions::default())?;
//! assert_eq!(db.revision(), 2);
//! # Ok(())
//! # }
//! ```
//!
//! # Transactions
//!
//! A transaction reads a snapshot, sees its own changes, and makes all of them at once. Nothing is locked: if another one got in its
//! way, its commit is an [`Error::Conflict`], and it begins again. [`Db::transact`] does that by itself.
//!
//! ```
//! # use keelson_engine::{Db, DbOptions, Error, disk::MemoryDisk};
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let db = Db::open_on(std::sync::Arc::new(MemoryDisk::new()), DbOptions::default())?;
//! db.put("stock/apples", "3")?;
//! // Two take an apple at the same time.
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
//! # Time travel, and its price
//!
//! Every revision stays readable until it is given up, with [`Db::compact`] or by [`DbOptions::keep_revisions`]. Until then every value
//! that a key ever had takes space. Then upkeep takes it back, in the background.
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
//! # Being told of changes
//!
//! A [`Feed`] tells of all changes after a revision, all of one revision together. It is a cursor in the log: it can begin in the past,
//! and one that is slow costs nothing.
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
//! [`Db::open_compressed`] compresses new values with zstd. Upkeep trains a dictionary for each busy key prefix, such as `jobs/ready/`, so
//! similar values shrink even if they are short. Reads return the original bytes, also after a [`Db::open`] without compression.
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
//! What [`Db::put`] and [`Db::delete`] return for is on the disk, synced, and every later start finds it, after a power cut
//! too. What they did not return for is there or is not, whole in any case. Readers see nothing that a power cut can take back.
//!
//! Many writers share a sync: what comes in while one frame of the log is being synced makes the next one. So a program that
//! writes much does it from many threads.
//!
//! Every block and value has a checksum. Damage is an [`Error::Corrupt`], never a false answer.
//!
//! [`Db::checkpoint`] makes a second store of this one in milliseconds: to copy it elsewhere, or to try something.
//!
//! # Threads
//!
//! All of it blocks, and can be called from any thread; a [`Db`] is a handle, and cheap to clone. An open store has two threads
//! of its own: one writes the log when many write, one does the upkeep. They end with the last handle. With
//! [`DbOptions::threads`] off there is none: a test or a simulation calls [`Db::upkeep_step`] itself, and everything happens in
//! an order that it decides.
//!
//! # Larger programs
//!
//! `keelson-engine/examples` has a queue of jobs (`jobs`), a bank (`bank`), and settings that services follow (`settings`).

// READING ORDER
// 1. `effects`: what a transaction is in the log and in the index.
// 2. `recent`, `order`, `turn`, `sequencer`: how transactions get their revisions, become durable and can be read. `compression`: when
//    dictionaries change.
// 3. `snapshot`, `iter`: reading. `transaction`, `reads`: changing much at once, on the ground of what was read.
// 4. `feed`: being told of changes.
// 5. `threads`: who does the work that nobody waits for.
//
// WHAT IT DOES NOT KNOW: raft, whose store has groups and leases that this one does not; neither opens the other's.

mod compression;
mod effects;
mod feed;
mod iter;
mod order;
mod reads;
mod recent;
mod sequencer;
mod snapshot;
#[cfg(test)]
mod tests;
mod threads;
mod transaction;
mod turn;

use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use self::effects::Writes;
use self::sequencer::Sequencer;
use self::threads::Threads;
use crate::compression::CompressionOptions;
use crate::disk::{DirDisk, Disk};
use crate::engine::{Options, Stats, Work};
use crate::error::{Error, Result};
use crate::table::KeyRange;
pub use feed::{Change, Changes, Feed};
pub use iter::{Iter, Keys};
pub use snapshot::Snapshot;
pub use transaction::{Commit, Transaction};

/// How a store is opened.
#[derive(Debug, Clone)]
pub struct DbOptions {
    /// Sizes of the log and of the index. With threads, a seed of 0 stands for one drawn by chance.
    pub engine: Options,
    /// Whether the store has threads of its own.
    pub threads: bool,
    /// Changes that are kept in memory, by key, to tell whether transactions got in each other's way. One during which there were
    /// more has to look into the index.
    pub recent_changes_max: usize,
    /// How many revisions before the newest stay readable at least: upkeep gives up older ones, once they are a thousand, or a
    /// quarter of this. `None`: all stay, but for those given up with [`Db::compact`].
    pub keep_revisions: Option<u64>,
}

impl Default for DbOptions {
    fn default() -> Self {
        DbOptions {
            engine: Options::default(),
            threads: true,
            recent_changes_max: 1 << 16,
            keep_revisions: None,
        }
    }
}

/// Why [`Db::compare_and_swap`] changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the key does not have the expected value")]
#[non_exhaustive]
pub struct Mismatch {
    /// The key's value; `None` if it does not exist.
    pub current: Option<Bytes>,
}

/// An open store; clones are the same one. The [guide](self) has examples.
#[derive(Debug, Clone)]
pub struct Db {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    threads: Option<Threads>,
    sequencer: Arc<Sequencer>,
}

impl Db {
    /// Opens the store in the directory `path`, or makes both. The directory is for this store alone, and for one process at a
    /// time.
    ///
    /// It takes as long as reading the log behind the last flush: 256 MiB at most, unless the options say otherwise.
    ///
    /// The store's files get mode 0600 and the directory 0700, also if they exist. A directory that is shared or that another user owns
    /// keeps its mode, with a warning through the `log` crate. A directory on ZFS or btrfs gets one too: see [`DirDisk::reserve_warning`].
    ///
    /// # Errors
    /// [`Error::Refused`] if another process has it, or if it holds anything else; [`Error::Corrupt`] if durable bytes are
    /// damaged or gone: nothing was changed then. [`Error::Full`] and [`Error::Io`] from the disk.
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
        let disk = Arc::new(DirDisk::open_or_create(path.as_ref())?);
        let db = Db::open_compressed_on(Arc::clone(&disk) as Arc<dyn Disk>, options, compression)?;
        for warning in disk.restrict_permissions(&crate::file_names::is_store_file) {
            ::log::warn!("{warning}");
        }
        if let Some(warning) = disk.reserve_warning() {
            ::log::warn!("{warning}");
        }
        Ok(db)
    }

    /// As [`Db::open`], on any disk: on a [`MemoryDisk`](crate::disk::MemoryDisk) a store in memory.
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
        mut options: DbOptions,
        compression: CompressionOptions,
    ) -> Result<Self> {
        if options.threads && options.engine.log.seed == 0 {
            options.engine.log.seed = RandomState::new().hash_one(());
        }
        let has_threads = options.threads;
        let sequencer = Arc::new(Sequencer::open(disk, options, compression)?);
        let threads = has_threads.then(|| Threads::start(&sequencer)).transpose()?;
        Ok(Db { shared: Arc::new(Shared { threads, sequencer }) })
    }

    /// The newest value of a key; `None` if it does not exist. For more than one key take a [`Db::snapshot`].
    ///
    /// # Errors
    /// [`Error::Corrupt`] and [`Error::Io`].
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        self.snapshot().get(key)
    }

    /// Gives a key a value. Returns the revision that this made, once it is durable.
    ///
    /// # Errors
    /// [`Error::Full`] if the disk has hardly any room left; [`Error::Io`] if it failed: then the store takes nothing more, and
    /// whether it has this is told by the next start.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<i64> {
        self.change(key.as_ref(), Some(Bytes::copy_from_slice(value.as_ref())))
    }

    /// Removes a key. Returns the revision that this made, once it is durable; one that was there already if the key did not exist.
    ///
    /// # Errors
    /// As [`Db::put`], but that a full disk takes deletions.
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Result<i64> {
        self.change(key.as_ref(), None)
    }

    /// Removes all keys of `range` atomically. Returns the revision as [`Db::delete`] does.
    ///
    /// Time and memory grow with the number of keys, and other writers wait meanwhile. Readers do not wait for the scan.
    ///
    /// # Errors
    /// As [`Db::delete`]; [`Error::TooLarge`] from about 1 GiB of keys on: delete smaller ranges.
    pub fn delete_range(&self, range: impl Into<KeyRange>) -> Result<i64> {
        let range = range.into();
        let submitted =
            self.sequencer().submit_exclusively(|| effects::deletions(self.snapshot().keys(range)))?;
        self.sequencer().settle(submitted.ticket)?;
        Ok(submitted.revision)
    }

    /// Sets a key to `new` if its value is `expected`, atomically. In both, `None` means that the key does not exist.
    ///
    /// Returns the revision once it is durable, or a [`Mismatch`] with the current value.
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
        loop {
            let mut transaction = self.begin();
            let current = transaction.get(&key)?;
            if current.as_deref() != expected {
                return Ok(Err(Mismatch { current }));
            }
            match new {
                Some(value) => transaction.put(&key, value),
                None => transaction.delete(&key),
            }
            match transaction.commit() {
                Err(Error::Conflict) => {}
                committed => return committed.map(Ok),
            }
        }
    }

    fn change(&self, key: &[u8], value: Option<Bytes>) -> Result<i64> {
        let submitted =
            self.sequencer().submit(&Writes::from([(Bytes::copy_from_slice(key), value)]), None)?;
        self.sequencer().settle(submitted.ticket)?;
        Ok(submitted.revision)
    }

    /// The newest revision that can be read: how many transactions have changed something since the store was made.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.sequencer().engine.revision()
    }

    /// Waits until `revision` can be read, for `most` at most; whether it can.
    ///
    /// # Errors
    /// [`Error::Io`] and [`Error::Full`] if the log failed: it will never come.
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

    /// Everything that there is now.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        loop {
            // The newest revision is compacted only once there is a newer one.
            if let Ok(snapshot) = Snapshot::take(self, self.revision()) {
                return snapshot;
            }
        }
    }

    /// Everything that there was at `revision`.
    ///
    /// # Errors
    /// [`Error::Compacted`] if it was given up, [`Error::Future`] if it is still to come.
    pub fn snapshot_at(&self, revision: i64) -> Result<Snapshot> {
        Snapshot::take(self, revision)
    }

    /// Begins a transaction that reads what there is now, and is committed unless another one changed the same keys meanwhile: the
    /// first committer wins (snapshot isolation).
    ///
    /// Two such transactions that each read what the other one writes can both be committed. If that is wrong, take
    /// [`Db::begin_serializable`].
    pub fn begin(&self) -> Transaction {
        Transaction::begin(self, false)
    }

    /// As [`Db::begin`]; but what the transaction has read, keys that were not there too, must not have changed either. All that
    /// are committed did what they would have done one after the other, in the order of their revisions.
    pub fn begin_serializable(&self) -> Transaction {
        Transaction::begin(self, true)
    }

    /// Runs `run` in a serializable transaction and commits it; again from the beginning if another one got in the way. Each time
    /// that happens, another one was committed.
    ///
    /// # Errors
    /// What `run` returns, and then nothing is changed; those of [`Transaction::commit`], but [`Error::Conflict`].
    pub fn transact<T, E: From<Error>>(
        &self,
        mut run: impl FnMut(&mut Transaction) -> std::result::Result<T, E>,
    ) -> std::result::Result<T, E> {
        loop {
            let mut transaction = self.begin_serializable();
            let result = run(&mut transaction)?;
            match transaction.commit() {
                Err(Error::Conflict) => {}
                committed => return committed.map(|_| result).map_err(E::from),
            }
        }
    }

    /// Gives up revisions below `revision`: they cannot be read any more, and what only they had gives its space back, by and by.
    /// `revision` itself stays readable, and snapshots and transactions that are there go on. Durable on return.
    ///
    /// # Errors
    /// [`Error::Future`] if `revision` is still to come; [`Error::Io`] and [`Error::Full`] if the log failed.
    pub fn compact(&self, revision: i64) -> Result<()> {
        self.sequencer().compact(revision)
    }

    /// The oldest revision that can be read.
    #[must_use]
    pub fn compacted(&self) -> i64 {
        self.sequencer().engine.compacted()
    }

    /// Tells of every change after `revision`, in order: those that were, then those to come. With a [`Db::snapshot`] and a feed
    /// after its revision nothing is missed, and nothing told twice.
    ///
    /// # Errors
    /// [`Error::Compacted`] if changes after `revision` were given up; [`Error::Future`] if it is still to come.
    pub fn changes_after(&self, revision: i64) -> Result<Feed> {
        Feed::new(self, revision)
    }

    /// Makes a store in the new directory `path`, with everything that was acknowledged before the call and
    /// perhaps some that came later. It takes milliseconds, whatever the size: files get a second name. It can be opened at once,
    /// or copied elsewhere, and this store goes on; what the two have in common takes its space once, until one gives it up.
    /// On another file system, or one without hard links, the files are copied.
    ///
    /// # Errors
    /// [`Error::Io`], also if there is something at `path`; [`Error::Full`]. There is no store at
    /// `path` then.
    pub fn checkpoint(&self, path: impl AsRef<Path>) -> Result<()> {
        self.sequencer().checkpoint(path.as_ref())
    }

    /// What the store holds, and what it did since it was opened.
    #[must_use]
    pub fn stats(&self) -> Stats {
        self.sequencer().engine.stats()
    }

    /// Bytes of all files in the store's directory, including the reserve, preallocated files and files that only snapshots need.
    /// Costs one `stat` per file.
    ///
    /// # Errors
    /// [`Error::Io`] if the directory cannot be read.
    pub fn directory_bytes(&self) -> Result<u64> {
        self.sequencer().engine.directory_bytes()
    }

    /// What went wrong in the background since this was last asked: damage that was found, and why upkeep failed last. It is
    /// tried again; what can be read and written still can.
    #[must_use]
    pub fn take_troubles(&self) -> Vec<Error> {
        self.sequencer().take_troubles()
    }

    /// Does one bounded step of upkeep, of about `budget_bytes`: flushes, merges, gives space back. For a store without threads.
    ///
    /// # Errors
    /// [`Error::Full`] and [`Error::Io`] if something could not be written: nothing is lost, and a later step tries again.
    pub fn upkeep_step(&self, budget_bytes: u64) -> Result<Work> {
        self.sequencer().upkeep_step(budget_bytes)
    }

    fn sequencer(&self) -> &Sequencer {
        &self.shared.sequencer
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.threads = None;
        if !self.sequencer.turns.is_broken() {
            // What was acknowledged is safe already, and nobody is left to be told.
            let _ = self.sequencer.end();
        }
    }
}
