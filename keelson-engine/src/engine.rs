//! The engine's face: log, index and manifest as one store.
//!
//! PROTOCOL for its owner
//! 1. [`Engine::open`] gives the boundary that the tables hold exactly. Every log entry after it is applied
//!    again, each once: weights are not idempotent.
//! 2. One applier calls [`Engine::apply`] and, between batches, [`Engine::freeze`] when
//!    [`Engine::wants_flush`]. Reads come from any thread. A transaction too large for one batch is given in parts:
//!    [`Engine::stage`] for each, then [`Engine::join`].
//! 3. One thread calls [`Engine::maintain_step`] again and again: it flushes, merges, hands segments back and
//!    prepares new ones, each step bounded.
//!
//! WHAT IT DOES NOT KNOW: what is in the log's entries; it is told what they change.
//!
//! INVARIANTS
//! * A revision is published after the writes that it stands for can be read.
//! * The compaction revision is published before anything that it hides is dropped, and a reader looks at it
//!   after taking its view: a read never misses a version silently.
//! * The manifest is changed by the maintaining thread alone, and a view is replaced only after the edit
//!   that it shows is durable.

mod checkpoint;
mod dictionaries;
mod extents;
mod fit;
mod idle;
mod image;
mod maintenance;
mod mend;
mod missing;
mod open;
mod readers;
mod scavenged;
mod scavenged_index;
mod scavenged_values;
mod scrub;
mod survey;
mod tombstones;
mod transfer;
mod value_batch;
mod value_cache;
mod value_read;
mod zeroing;

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use crate::batch::Deletions;
use crate::bulk::Scratch;
use crate::damages::Damages;
use crate::disk::Disk;
use crate::error::{Error, Result};
use crate::log::{GroupId, Log, LogOptions};
use crate::manifest::Edit;
use crate::mvcc::live::LiveKeys;
use crate::mvcc::view::View;
use crate::mvcc::{ChangeLimits, Digest, Direction, HistoryPages, KeyMeta, KeyRange, Write};
use crate::table::Applied;
use crate::table::choice::NEWEST_MAX;
use crate::table::memtable::Memtable;
use crate::table::reader::BlockCache;
use crate::table::visible::Question;
use crate::types::{FileId, Space, Value};
use crate::values::{Pin, Values};
pub use checkpoint::HeldCheckpoint;
use image::History;
pub use image::Image;
pub use maintenance::{Erasure, Holder};
use maintenance::{ErasureProgress, Frozen, Maintenance};
pub use mend::{LostValue, LostValues, Place};
pub use missing::MissingFiles;
pub(crate) use readers::Reader;
pub use scavenged::Scavenged;
#[doc(hidden)]
pub use scavenged_index::{IndexHole, ScavengedIndex};
#[doc(hidden)]
pub use scavenged_values::ScavengedValues;
use scrub::Scrub;
pub use scrub::{ReadBack, ScrubStep};
pub use survey::{BlockId, BlockSummary, KeptVersion, MemtableCursor, Survey};
pub(crate) use tombstones::TombstoneHold;
pub(crate) use value_batch::ValueBatch;
pub use zeroing::{LiveValues, Zeros};

/// Maximum number of memtables that await a flush. Every read searches each of them.
const WAITING_MAX: usize = 8;
/// A flush is overdue once a memtable exceeds its size by this many bytes: a few seconds of writes at full speed.
const OVERDUE_BYTES: u64 = 64 << 20;

/// The engine's size limits and memory budgets.
#[derive(Debug, Clone)]
pub struct Options {
    /// The log's options.
    pub log: LogOptions,
    /// Memtable size that triggers a flush, bytes.
    pub memtable_bytes_max: u64,
    /// Number of log bytes appended since the last flush that triggers the next flush. Bounds the log replay at startup.
    pub log_bytes_max_since_flush: u64,
    /// Bytes of table blocks kept in memory. A [`Db`](crate::Db) also caches short values within this budget.
    pub block_cache_bytes: u64,
    /// Target size of a table below level 0, bytes. This is the least that one merge rewrites.
    pub table_bytes: u64,
    /// Memory for sorting the history by revision, bytes. The excess is sorted in a file, at about 70 bytes per version. Also the least
    /// memory for reordering values that are not in the page cache.
    pub sort_bytes: usize,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            log: LogOptions::default(),
            memtable_bytes_max: 64 << 20,
            log_bytes_max_since_flush: 128 << 20,
            block_cache_bytes: 64 << 20,
            table_bytes: 16 << 20,
            sort_bytes: 12 << 20,
        }
    }
}

/// A newly opened engine, with the state from which the caller resumes.
#[derive(Debug)]
pub struct Opened {
    /// The opened engine.
    pub engine: Engine,
    /// The caller's state as of the last flush; `None` if there never was one.
    pub state: Option<Bytes>,
    /// The last log position that was flushed to the tables. The caller resumes applying entries after it.
    pub applied: Applied,
}

/// The usable parts of a store whose index is corrupt.
#[derive(Debug)]
pub struct Remains {
    /// The caller's state as of the last flush; `None` if there never was one.
    pub state: Option<Bytes>,
    /// The store's log, which opened without error.
    pub log: Log,
}

/// What a step of maintenance did.
#[derive(Debug, Clone)]
pub enum Work {
    /// No maintenance is due.
    Idle,
    /// The step made progress, and more work may be due.
    More,
    /// A flush completed: a restart would now replay the log after this position. More work may be due.
    Flushed(Applied),
    /// A table is corrupt, and is skipped from now on. Reads that need the corrupt part fail. There may be more to do.
    Damaged(Error),
}

/// The engine's sizes and counters, for metrics and quotas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Stats {
    /// Total size of the retained log records, runs and tables, bytes. Excludes files that await reuse, and [`Stats::log_held_bytes`].
    pub db_size_bytes: u64,
    /// The part of `db_size_bytes` that is in use: the index, and the values that it points to.
    pub db_size_in_use_bytes: u64,
    /// Bytes of the log that are kept only because another member may lack them. Updated at each flush, merge and reclamation.
    pub log_held_bytes: u64,
    /// Bytes of the memtables.
    pub memtable_bytes: u64,
    /// Number of tables.
    pub tables: u64,
    /// Bytes of the tables.
    pub table_bytes: u64,
    /// Number of versions in the tables, including compacted ones that no merge has dropped yet.
    pub table_versions: u64,
    /// Number of live log segments that are sealed.
    pub sealed_segments: u64,
    /// Number of runs: files of values that were moved out of the log.
    pub runs: u64,
    /// Total size of the runs, bytes.
    pub run_bytes: u64,
    /// Number of flushes since the engine was opened.
    pub flushes: u64,
    /// Number of table merges since the engine was opened.
    pub merges: u64,
    /// Bytes written to the log since the engine was opened.
    pub logged_bytes: u64,
    /// Bytes of tables written by flushes since the engine was opened.
    pub flushed_bytes: u64,
    /// Bytes of tables written by merges since the engine was opened.
    pub merged_bytes: u64,
    /// Bytes of values moved by merges since the engine was opened.
    pub moved_bytes: u64,
    /// Number of log segments released for reuse or removal since the engine was opened.
    pub segments_released: u64,
}

/// While this guard exists, maintenance reclaims all the space that it can, however small the gain.
#[derive(Debug, Clone)]
pub struct Saving(#[expect(dead_code, reason = "counted")] Arc<()>);

/// The storage engine of one node: its log, LSM index and manifest.
pub struct Engine {
    disk: Arc<dyn Disk>,
    options: Options,
    log: Arc<Log>,
    /// Reads values, from the log and from runs.
    values: Values,
    cache: Arc<BlockCache>,
    /// Stays empty unless [`Engine::enable_value_cache`] was called.
    value_cache: value_cache::ValueCache,
    /// The current memtables and tables, which new reads use.
    view: RwLock<Arc<View>>,
    /// Revision after the last applied batch.
    revision: AtomicI64,
    /// Compaction revision; 0 if there was none.
    compacted: AtomicI64,
    /// Held while a batch is applied or the memtable is frozen, so that a frozen memtable gets no write.
    applying: Mutex<()>,
    /// Staged parts of an incomplete transaction. No view includes them.
    staged: Mutex<Option<Arc<Memtable>>>,
    /// The frozen memtables and their applied log position, until their flush completes.
    frozen: Mutex<Option<Frozen>>,
    /// The count of appended log bytes at which the next flush is due.
    flush_due_at: AtomicU64,
    /// Compaction revision when the memtable was last frozen.
    compacted_at_freeze: AtomicI64,
    history: Mutex<History>,
    tombstone_holds: tombstones::Holds,
    /// Whether to keep tombstones exactly at the compaction revision. etcd's watches and hashes need them; the embedded library does not.
    pub(crate) keeps_last_tombstones: bool,
    /// Maximum entries of a new table block. Short blocks make a cache miss cheaper, and the block index larger.
    pub(crate) block_entries: usize,
    /// Whether new memtables get a filter. It costs each write a hash.
    filters_memtables: bool,
    maintenance: Mutex<Maintenance>,
    idle: Mutex<idle::Idle>,
    readers: readers::Readers,
    /// The scrub's position.
    scrub: Mutex<Scrub>,
    /// Whether a flush was requested, regardless of the memtable's size.
    flush_asked: AtomicBool,
    /// Whether the disk is nearly full.
    is_short: AtomicBool,
    /// Shared with every `Saving` guard, so that the reference count shows whether any guard exists.
    savers: Arc<()>,
    /// The progress of the running [`Erasure`]; `None` if there is none.
    erasure: Mutex<Option<ErasureProgress>>,
    /// Total size of the runs, minus the dead bytes in runs and in segments that are kept only for their values. Moving a value leaves it
    /// unchanged.
    run_bytes_less_dead: AtomicI64,
    /// The compaction revision when maintenance was last idle.
    reclaimed_upto: AtomicI64,
    /// Bytes of values that tables point to.
    pointed_to: AtomicU64,
    /// See [`Stats::log_held_bytes`].
    held_bytes: AtomicU64,
    /// Corruption that maintenance or a reader has found. The log records its own.
    damages: Damages,
    /// Value files that were repaired and are readable again.
    mended: Mutex<Vec<FileId>>,
    /// Whether a scrub found wrong sums of weights. Counts then scan the keys.
    sums_wrong: AtomicBool,
    counters: Counters,
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Engine")
            .field("disk", &self.disk)
            .field("revision", &self.revision)
            .finish_non_exhaustive()
    }
}

/// Maintenance counters since the engine was opened.
#[derive(Debug, Default)]
struct Counters {
    flushes: AtomicU64,
    merges: AtomicU64,
    flushed_bytes: AtomicU64,
    merged_bytes: AtomicU64,
    moved_bytes: AtomicU64,
    segments_released: AtomicU64,
    sorts: AtomicU64,
    staging_readers: Arc<AtomicUsize>,
    warmed_bytes: AtomicU64,
    /// Reads of short values since one last missed the system's page cache.
    warm_reads: AtomicU64,
}

impl Engine {
    /// Opens the store in `disk`, or makes a new one if there is none. Reads the manifest, the tables' footers,
    /// indexes and filters, and the log behind its checkpoint; removes files that an interrupted flush or
    /// merge left.
    ///
    /// # Errors
    /// [`Error::Refused`] if the directory holds etcd's data or another format; [`Error::Corrupt`] with the file and offset of the
    /// corruption. In both cases nothing was changed. [`Error::Full`] and [`Error::Io`] from the disk.
    pub fn open(disk: Arc<dyn Disk>, options: Options) -> Result<Opened> {
        open::open(disk, options)
    }

    /// Opens the usable parts of a store that [`Engine::open`] rejects because of a corrupt table or run.
    ///
    /// # Errors
    /// Those of [`Engine::open`], if the manifest or the log is corrupt too.
    pub fn salvage(disk: &Arc<dyn Disk>, options: &Options) -> Result<Remains> {
        open::salvage(disk, options)
    }

    /// The options in effect.
    #[must_use]
    pub fn options(&self) -> &Options {
        &self.options
    }

    /// The data directory. The caller may keep small files of its own there.
    #[must_use]
    pub fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    /// The log, which holds the entries and the values written with them.
    #[must_use]
    pub fn log(&self) -> &Arc<Log> {
        &self.log
    }

    /// Adds a batch of writes to the memtable, and makes `revision` the latest. Tombstones with a transfer's sub-revision remove keys that
    /// move to another store; see [`Engine::adopt`].
    ///
    /// # Panics
    /// If `revision` goes back, or a key's write comes after a newer one of the same key.
    pub fn apply(&self, writes: &[Write], revision: i64) {
        let _applying = self.applying.lock();
        let before = self.revision.load(Ordering::Acquire);
        assert!(revision >= before, "revision went back from {before} to {revision}");
        if !writes.is_empty() {
            let active = Arc::clone(&self.view.read().active);
            active.apply(writes);
        }
        self.revision.store(revision, Ordering::Release);
    }

    /// Stages one part of a transaction, which is invisible until [`Engine::join`]. No memtable is frozen meanwhile, because a flush
    /// guarantees that all entries up to its applied position are in the tables.
    ///
    /// # Panics
    /// If a write's main revision is not 0. The transaction's revision is unknown until `join`.
    pub fn stage(&self, writes: &[Write]) {
        let known = writes.iter().find(|write| write.revision.main != 0);
        assert!(known.is_none(), "a part that knows its revision: {known:?}");
        self.staged.lock().get_or_insert_default().apply(writes);
    }

    /// Publishes all staged writes atomically as `revision`, which becomes the latest. Writes applied since the first part must be to other
    /// keys.
    ///
    /// # Panics
    /// If nothing is staged, or `revision` is not new.
    pub fn join(&self, revision: i64) {
        let _applying = self.applying.lock();
        let staged = self.staged.lock().take().expect("something is staged");
        staged.set_revision(revision);
        self.publish_memtable(staged, revision);
    }

    /// Publishes the deletion of existing keys as `revision`, which becomes the latest, and requests a flush. The keys are not
    /// copied.
    ///
    /// # Panics
    /// If `revision` is not new.
    pub(crate) fn apply_deletions(&self, space: Space, deletions: Deletions, revision: i64) {
        let _applying = self.applying.lock();
        self.publish_memtable(Arc::new(Memtable::of_deletions(space, revision, deletions)), revision);
        self.request_flush();
    }

    /// Adds the memtable of one transaction as the newest immutable one. The caller holds `applying`.
    fn publish_memtable(&self, memtable: Arc<Memtable>, revision: i64) {
        let before = self.revision.load(Ordering::Acquire);
        assert!(revision > before, "a transaction joined at {revision}, the latest is {before}");
        let mut view = self.view.write();
        let is_new = view.active.keys() == 0;
        let (active, older) =
            if is_new { (Arc::clone(&view.active), None) } else { (self.new_memtable(), Some(&view.active)) };
        let waiting =
            std::iter::once(memtable).chain(older.into_iter().chain(&view.waiting).cloned()).collect();
        *view = Arc::new(View { active, waiting, tables: view.tables.clone() });
        drop(view);
        self.revision.store(revision, Ordering::Release);
    }

    /// Discards the staged writes of an aborted transaction.
    pub fn unstage(&self) {
        *self.staged.lock() = None;
    }

    /// The revision after the last applied batch; 0 for an empty store.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision.load(Ordering::Acquire)
    }

    /// Raises the compaction revision: reads below it fail from now on, and later merges drop the compacted versions. It is durable with
    /// the next flush or merge; until then the caller must apply it again after a restart.
    pub fn compact(&self, revision: i64) {
        self.compacted.fetch_max(revision, Ordering::AcqRel);
    }

    /// The compaction revision; 0 if there was none.
    #[must_use]
    pub fn compacted(&self) -> i64 {
        self.compacted.load(Ordering::Acquire)
    }

    /// Declares that watches need no log entries of `group` below `index`. Until the first call, all entries are kept.
    pub fn set_history_floor(&self, group: GroupId, index: u64) {
        self.history.lock().set_floor(group, index);
    }

    /// Whether a flush can begin and is due, because of the memtables' size, the log's size or a compaction. After a compaction, earlier
    /// tombstones must reach the tables before the versions that they hide can be reclaimed.
    #[must_use]
    pub fn wants_flush(&self) -> bool {
        let (bytes, waiting) = {
            let view = self.view.read();
            (view.memtable_bytes(), view.waiting.len())
        };
        (bytes >= self.options.memtable_bytes_max
            || waiting >= WAITING_MAX
            || self.log.appended_bytes() >= self.flush_due_at.load(Ordering::Acquire)
            || self.flush_asked.load(Ordering::Acquire)
            || self.compacted() > self.compacted_at_freeze.load(Ordering::Acquire))
            && self.frozen.lock().is_none()
            && self.staged.lock().is_none()
    }

    /// Returns only [`Stats::memtable_bytes`].
    pub(crate) fn memtable_bytes(&self) -> u64 {
        self.view.read().memtable_bytes()
    }

    /// Whether the memtable is far over its size limit because the previous flush is still running. The caller should then delay writes
    /// that are not urgent. The condition clears when that flush ends, even if no further write arrives.
    #[must_use]
    pub fn is_flush_overdue(&self) -> bool {
        let bytes_max = self.options.memtable_bytes_max.saturating_add(OVERDUE_BYTES);
        self.view().active.bytes() >= bytes_max && self.frozen.lock().is_some()
    }

    /// Freezes the memtable and starts a new one. The maintenance thread flushes the frozen one.
    ///
    /// `applied` is the exact applied position, and `state` is the caller's state to store with it. Returns `false` and does nothing if
    /// another flush is running, a part is staged, or the log is poisoned. Freezing an empty memtable still advances the boundary.
    ///
    /// # Panics
    /// If `applied` has another revision than [`Engine::revision`].
    pub fn freeze(&self, applied: Applied, state: Bytes) -> bool {
        self.freeze_with(applied, Box::new(|| state))
    }

    /// Freezes the memtable like [`Engine::freeze`], but defers encoding the state: the maintenance thread calls `encode`.
    pub fn freeze_with(&self, applied: Applied, encode: Box<dyn FnOnce() -> Bytes + Send>) -> bool {
        let state = Arc::new(LazyLock::new(encode));
        let _applying = self.applying.lock();
        let revision = self.revision();
        assert!(applied.revision == revision, "boundary at {} frozen at {revision}", applied.revision);
        let mut frozen = self.frozen.lock();
        if frozen.is_some() || self.staged.lock().is_some() {
            return false;
        }
        // Drawn from an empty row of records: the last ticket given so far.
        let Ok(ticket) = self.log.append([]) else { return false };
        let mut view = self.view.write();
        let memtables: Vec<_> = view.memtables().cloned().collect();
        *view = Arc::new(View {
            active: self.new_memtable(),
            waiting: memtables.clone(),
            tables: view.tables.clone(),
        });
        self.flush_asked.store(false, Ordering::Release);
        // After a restart, only a part of the unflushed log may have been applied yet.
        let behind = open::sealed_bytes_behind(&self.log, &applied.groups);
        let due_at =
            self.log.appended_bytes() + self.options.log_bytes_max_since_flush.saturating_sub(behind);
        self.flush_due_at.store(due_at, Ordering::Release);
        self.compacted_at_freeze.store(self.compacted(), Ordering::Release);
        *frozen =
            Some(Frozen { memtables, applied, state, ticket, retired: self.values.dictionaries.retired() });
        true
    }

    /// Gives all memtables a filter. Call it before anything is applied.
    pub(crate) fn enable_memtable_filters(&mut self) {
        self.filters_memtables = true;
        let active = self.new_memtable();
        let view = Arc::make_mut(self.view.get_mut());
        assert!(view.active.keys() == 0, "{} keys were applied without a filter", view.active.keys());
        view.active = active;
    }

    fn new_memtable(&self) -> Arc<Memtable> {
        let bytes = self.filters_memtables.then_some(self.options.memtable_bytes_max);
        Arc::new(bytes.map(Memtable::with_filter).unwrap_or_default())
    }

    /// Durably replaces the caller's state in the last flush and in any pending flush. Waits for a running maintenance step to end.
    pub(crate) fn replace_state(&self, state: &'static [u8]) -> Result<()> {
        let manifest = &mut self.maintenance.lock().manifest;
        if let Some(frozen) = &mut *self.frozen.lock() {
            frozen.state = Arc::new(LazyLock::new(Box::new(move || state.into())));
        }
        if manifest.state().state.as_deref() == Some(state) {
            return manifest.settle();
        }
        let boundary = Some((manifest.state().applied.clone(), state.into()));
        manifest.commit(&Edit { boundary, ..Edit::default() })
    }

    /// Ends the current log segment and memtable before they are full, so that their dead data can be reclaimed. The next entry starts a
    /// new segment, and [`Engine::wants_flush`] becomes true.
    pub fn end_early(&self) {
        self.log.end_segment();
        self.request_flush();
    }

    /// Makes [`Engine::wants_flush`] true.
    pub(crate) fn request_flush(&self) {
        self.flush_asked.store(true, Ordering::Release);
    }

    /// Whether a flush is due or in progress.
    #[must_use]
    pub fn is_flush_pending(&self) -> bool {
        self.wants_flush() || self.frozen.lock().is_some()
    }

    /// Makes maintenance reclaim all the space that it can, until the returned [`Saving`] is dropped.
    #[must_use]
    pub fn save_space(&self) -> Saving {
        Saving(Arc::clone(&self.savers))
    }

    /// Whether maintenance should reclaim all the space that it can.
    fn is_saving(&self) -> bool {
        Arc::strong_count(&self.savers) > 1 || self.is_short_of_space()
    }

    /// Whether the disk was nearly full at the last maintenance step. Only writes that free space should then be accepted.
    #[must_use]
    pub fn is_short_of_space(&self) -> bool {
        self.is_short.load(Ordering::Acquire)
    }

    /// Does one bounded step of background work: about `budget_bytes` of reading and writing, and at most one sync per completed file.
    ///
    /// # Errors
    /// [`Error::Full`] and [`Error::Io`] if a write failed: the work is aborted, no data is lost, and a later step retries. If the log
    /// itself failed, [`Log::poisoned`] returns the error.
    pub fn maintain_step(&self, budget_bytes: u64) -> Result<Work> {
        maintenance::step(self, budget_bytes)
    }

    /// Returns and clears the corruption that maintenance or readers have found, one error per file. The data is not repaired, and reads of
    /// it fail.
    pub fn take_damages(&self) -> Vec<Error> {
        let mut damages = self.log.take_damages();
        damages.extend(self.damages.take());
        damages.into_values().collect()
    }

    /// The share of a core that maintenance should get. It is a quarter, and grows with the backlog: memtables that await a flush, tables
    /// that await a merge, and space beyond twice the live data.
    #[must_use]
    pub fn upkeep_share(&self) -> f64 {
        const LEAST: f64 = 0.25;
        let memory_waits =
            self.frozen.lock().is_some() && self.view().active.bytes() > self.options.memtable_bytes_max / 2;
        let reads_wait = self.view().tables.level(0).len() > NEWEST_MAX;
        if memory_waits || reads_wait || self.is_saving() {
            return 1.0;
        }
        let live = self.pointed_to.load(Ordering::Relaxed) + 2 * u64::from(self.options.log.segment_bytes);
        let excess = self.db_size_bytes().saturating_sub(2 * live);
        #[allow(clippy::cast_precision_loss, reason = "a share need not be exact")]
        let share = LEAST + excess as f64 / live as f64;
        share.min(1.0)
    }

    /// Records the end of the log at a clean shutdown; call it once all appends are committed. Recovery can then distinguish a corrupt tail
    /// from a write torn by a power failure.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn note_end(&self) -> Result<()> {
        self.log.note_end()
    }

    /// Does one scrub step of about `budget_bytes`. A full pass reads every file, bypassing the page cache, and then checks the weights of
    /// all versions. The caller sets the pace, and [`Engine::maintain_step`] can run meanwhile. Repairs nothing.
    ///
    /// # Errors
    /// [`Error::Io`] if a read failed without [corruption](Error::is_corruption): the next step continues after the unread part.
    /// [`Error::Refused`] for a table of another format.
    pub fn scrub_step(&self, budget_bytes: u64) -> Result<ScrubStep> {
        let mut step = scrub::step(self, budget_bytes)?;
        let failure = step.damages.iter().find_map(crate::check::Damage::failed_call);
        step.damages.retain(|damage| damage.failed_call().is_none());
        match failure {
            Some(error) if step.damages.is_empty() && !step.round_ended => return Err(error),
            Some(error) => ::log::warn!("scrub failed to read a file: {error}"),
            None => {}
        }
        Ok(step)
    }

    /// Returns the metadata of `key` as of `revision`; `None` if it did not exist then. Reads at most one block from each table whose
    /// filter matches the key, and no block if the memtable has the key.
    ///
    /// # Errors
    /// [`Error::Compacted`] if `revision` is below the compaction revision; [`Error::Corrupt`] and
    /// [`Error::Io`] from a table.
    ///
    /// # Panics
    /// If `revision` is above [`Engine::revision`]. The engine's other reads panic in the same case.
    pub fn get(&self, space: Space, key: &[u8], revision: i64) -> Result<Option<KeyMeta>> {
        self.damages.noted(self.view_at(revision)?.get(space, key, revision))
    }

    /// Returns a guard that keeps value files readable. Hold it from before reading a key's metadata until its value is read.
    #[must_use]
    pub fn pin(&self) -> Pin {
        self.values.pin()
    }

    /// Reads a value and decompresses it, with at most one disk read. The caller must have held a [`Pin`] since before it read the value's
    /// pointer.
    ///
    /// # Errors
    /// [`Error::Corrupt`] and [`Error::Io`] from the file that stores the value.
    pub fn value(&self, value: &Value) -> Result<Bytes> {
        self.damages.noted(self.values.one(value))
    }

    /// Reads and decompresses many values, and returns them in input order. Adjacent values share a disk read.
    ///
    /// # Errors
    /// As [`Engine::value`].
    pub fn values<'v>(&self, values: impl Iterator<Item = &'v Value> + Clone) -> Result<Vec<Bytes>> {
        self.damages.noted(self.values.all(values))
    }

    /// Counts the keys of `range` that exist at `revision`, from the totals stored per table block and memtable leaf. Scans only the ends
    /// of the range, and the parts with later creations or deletions.
    ///
    /// # Errors
    /// As [`Engine::get`].
    pub fn count(&self, space: Space, range: &KeyRange, revision: i64) -> Result<u64> {
        self.count_in(&*self.view_at(revision)?, space, range, revision)
    }

    /// Whether a key of `range` was put or deleted after revision `since`, up to `revision`. Transfers between stores do not count. Skips
    /// the tables, blocks and leaves that have no such revision.
    ///
    /// # Errors
    /// As [`Engine::get`] at `since`.
    pub fn has_changed(&self, space: Space, range: &KeyRange, since: i64, revision: i64) -> Result<bool> {
        if since >= revision {
            return Ok(false);
        }
        self.damages.noted(self.view_at(since)?.has_changed(space, range, (since + 1, revision)))
    }

    /// Counts the keys of `range` that exist at `revision`. `view` must hold all writes up to that revision.
    pub(crate) fn count_in(&self, view: &View, space: Space, range: &KeyRange, revision: i64) -> Result<u64> {
        if self.sums_wrong.load(Ordering::Acquire) {
            return self.count_one_by_one(view, space, range, revision);
        }
        let count = self.damages.noted(view.count(space, range, revision))?;
        assert!(count >= 0, "{count} keys of {space:?} in {range:?} at revision {revision}");
        Ok(count.cast_unsigned())
    }

    /// Counts by scanning the keys, for when the stored sums are wrong.
    fn count_one_by_one(&self, view: &View, space: Space, range: &KeyRange, revision: i64) -> Result<u64> {
        let (mut rest, mut count, mut keys) = (range.clone(), 0, Vec::new());
        loop {
            keys.clear();
            let question = Question {
                space,
                range: rest.clone(),
                main: revision,
                direction: Direction::Forward,
                fills_cache: true,
            };
            self.damages.noted(view.scan(question, 1000, false, &mut keys))?;
            let Some(last) = keys.last() else { return Ok(count) };
            count += keys.len() as u64;
            rest = rest.after(&last.key, Direction::Forward);
        }
    }

    /// Appends to `out` the first `limit` keys of `range`, in `direction`, that exist as of `revision`. For the next page, pass the range
    /// [`KeyRange::after`] the last key.
    ///
    /// # Errors
    /// As [`Engine::get`].
    pub fn scan(
        &self,
        space: Space,
        range: &KeyRange,
        revision: i64,
        direction: Direction,
        limit: usize,
        out: &mut Vec<KeyMeta>,
    ) -> Result<()> {
        let question = Question { space, range: range.clone(), main: revision, direction, fills_cache: true };
        let trusts_counts = !self.sums_wrong.load(Ordering::Acquire);
        self.damages.noted(self.view_at(revision)?.scan(question, limit, trusts_counts, out))
    }

    /// Starts a scan of unknown length in `view`.
    pub(crate) fn live_keys(&self, view: &View, question: Question) -> Result<LiveKeys> {
        self.damages.noted(LiveKeys::new(view, question, 1, !self.sums_wrong.load(Ordering::Acquire)))
    }

    /// All versions in `range` with `from <= main revision <= to`, including tombstones, sorted by revision. Omits transfers and compacted
    /// versions, even those that no merge has dropped yet.
    ///
    /// # Errors
    /// [`Error::Corrupt`] and [`Error::Io`] from a table.
    pub fn history(&self, space: Space, range: &KeyRange, from: i64, to: i64) -> Result<Vec<KeyMeta>> {
        let view = self.view();
        // Taken after the view: no merge in it has applied a later one.
        let compacted = self.compacted();
        self.damages.noted(view.history(space, range, (from, to), compacted))
    }

    /// The puts and deletions of the user keys in `ranges` with a revision from `from` to `to`, in no order. `None` if they exceed `limits`,
    /// or `from` is not above the compaction revision. Transfers between stores do not count.
    ///
    /// # Errors
    /// [`Error::Corrupt`] and [`Error::Io`] from a table.
    pub fn changes(
        &self,
        ranges: &[KeyRange],
        (from, to): (i64, i64),
        limits: &mut ChangeLimits,
    ) -> Result<Option<Vec<KeyMeta>>> {
        let view = self.view();
        // Read after the view, so that no merge in the view has applied a later compaction.
        if from <= self.compacted() {
            return Ok(None);
        }
        self.damages.noted(view.changes(ranges, (from, to), limits))
    }

    /// As [`Engine::history`] for all user keys from the first revision on, oldest first and in pages. The caller must already hold a
    /// [`Pin`]. The current tables and memtables are retained until the sort is complete.
    ///
    /// # Errors
    /// [`Error::Compacted`] if `to` is below the compaction revision; [`Error::Corrupt`] and [`Error::Io`] from a table.
    pub fn history_pages(&self, to: i64) -> Result<HistoryPages> {
        self.history_pages_in(to, self.scratch())
    }

    /// As [`Engine::history_pages`], with its temporary files in `scratch`.
    ///
    /// # Errors
    /// As [`Engine::history_pages`].
    pub fn history_pages_in(&self, to: i64, scratch: Scratch) -> Result<HistoryPages> {
        let view = self.view();
        // Read after the view, so that no merge in the view has applied a later compaction.
        let compacted = self.compacted();
        if to < compacted {
            return Err(Error::Compacted { oldest: compacted });
        }
        self.damages.noted(HistoryPages::new(&view, compacted, to, scratch))
    }

    /// Starts a checksum of the history up to main revision `to`, for comparing stores. Nothing is read yet. As with
    /// [`Engine::history_pages`], the current tables are retained until it is dropped.
    ///
    /// # Errors
    /// [`Error::Compacted`] if `to` is below the compaction revision; [`Error::Corrupt`] and [`Error::Io`] from a table.
    pub fn digest(&self, to: i64) -> Result<Digest> {
        let view = self.view();
        // Read after the view, so that no merge in the view has applied a later compaction.
        let compacted = self.compacted();
        if to < compacted {
            return Err(Error::Compacted { oldest: compacted });
        }
        self.damages.noted(Digest::new(&view, compacted, to))
    }

    /// Reads and verifies every block of every table.
    ///
    /// # Errors
    /// [`Error::Corrupt`] for the first corrupt block; [`Error::Io`] if a block cannot be read.
    pub fn verify_tables(&self) -> Result<()> {
        self.view().tables.iter().try_for_each(|table| table.verify())
    }

    /// Approximate stored size of the values that the index points to, bytes.
    #[must_use]
    pub fn value_bytes(&self) -> u64 {
        self.value_bytes_in(&self.view())
    }

    fn value_bytes_in(&self, view: &View) -> u64 {
        self.pointed_to.load(Ordering::Relaxed)
            + view.memtables().map(|memtable| memtable.log_bytes()).sum::<u64>()
    }

    /// Current sizes, and counters since the engine was opened.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let view = self.view();
        let footers = || view.tables.iter().map(|table| table.footer());
        let table_bytes = view.table_bytes();
        let run_bytes = self.values.runs.bytes();
        let db_size_bytes = self.db_size_bytes();
        let memtable_bytes = view.memtable_bytes();
        let pointed_to = self.value_bytes_in(&view)
            + self.dictionaries().iter().map(|kept| kept.encoded().len() as u64).sum::<u64>();
        Stats {
            db_size_bytes,
            db_size_in_use_bytes: db_size_bytes.min(table_bytes + memtable_bytes + pointed_to),
            log_held_bytes: self.log_held_bytes(),
            memtable_bytes,
            tables: view.tables.len() as u64,
            table_bytes,
            table_versions: footers().map(|footer| footer.sums.versions).sum(),
            sealed_segments: self.log.sealed().len() as u64,
            runs: self.values.runs.live().len() as u64,
            run_bytes,
            flushes: self.counters.flushes.load(Ordering::Relaxed),
            merges: self.counters.merges.load(Ordering::Relaxed),
            logged_bytes: self.log.metrics().bytes_written,
            flushed_bytes: self.counters.flushed_bytes.load(Ordering::Relaxed),
            merged_bytes: self.counters.merged_bytes.load(Ordering::Relaxed),
            moved_bytes: self.counters.moved_bytes.load(Ordering::Relaxed),
            segments_released: self.counters.segments_released.load(Ordering::Relaxed),
        }
    }

    /// Returns only [`Stats::log_held_bytes`]; cheap enough for frequent calls.
    #[must_use]
    pub fn log_held_bytes(&self) -> u64 {
        self.held_bytes.load(Ordering::Relaxed)
    }

    /// Returns only [`Stats::db_size_bytes`]; cheap enough for frequent calls.
    #[must_use]
    pub fn db_size_bytes(&self) -> u64 {
        self.log_and_table_bytes() + self.values.runs.bytes()
    }

    /// Bytes of all files in the directory. Unlike [`Engine::db_size_bytes`], this includes the reserve, preallocated segments, and
    /// files that only readers or other members need. Costs one `stat` per file, and takes none of the engine's locks.
    ///
    /// # Errors
    /// [`Error::Io`] if the directory cannot be read.
    pub fn directory_bytes(&self) -> Result<u64> {
        self.disk.used_bytes().map_err(|source| Error::io("data directory", &source))
    }

    /// [`Engine::db_size_bytes`] without the dead bytes that maintenance can free by moving values.
    #[must_use]
    pub fn retained_bytes(&self) -> u64 {
        self.log_and_table_bytes().saturating_add_signed(self.run_bytes_less_dead.load(Ordering::Relaxed))
    }

    /// Whether maintenance has not been idle since the last compaction. [`Engine::retained_bytes`] may then still decrease.
    #[must_use]
    pub fn is_reclaiming(&self) -> bool {
        self.reclaimed_upto.load(Ordering::Relaxed) < self.compacted()
    }

    /// Free bytes that optional work leaves, so that it causes no NOSPACE alarm: the next two segments and one run.
    fn margin_bytes(&self) -> u64 {
        2 * self.options.log.low_bytes() + 3 * u64::from(self.options.log.segment_bytes)
    }

    fn log_and_table_bytes(&self) -> u64 {
        // Held bytes may have been released since they were counted.
        self.log.live_bytes().saturating_sub(self.log_held_bytes()) + self.view().table_bytes()
    }

    /// Records the error of `result` if it is corruption, and returns `result`.
    pub(crate) fn noted<T>(&self, result: Result<T>) -> Result<T> {
        self.damages.noted(result)
    }

    /// The current view. Together with a [`Pin`] taken earlier, it stays readable across later compactions.
    pub(crate) fn view(&self) -> Arc<View> {
        Arc::clone(&self.view.read())
    }

    /// Returns a view for reads at `revision`. Fails if the revision was compacted, and panics if it has not been applied yet.
    pub(crate) fn view_at(&self, revision: i64) -> Result<Arc<View>> {
        // Before the view is taken: what was published by then is in it.
        let latest = self.revision();
        assert!(revision <= latest, "read at revision {revision}, the latest is {latest}");
        let view = self.view();
        // After it: a merge in it may have dropped what this hides.
        let oldest = self.compacted();
        if revision < oldest {
            return Err(Error::Compacted { oldest });
        }
        Ok(view)
    }
}

#[cfg(test)]
pub(crate) mod tests;
