//! The log: every group's entries, votes and truncations in one row of checksummed frames, which is raft
//! log, write-ahead log, value store and watch history at once. It knows no raft: groups, terms and indexes
//! are numbers to it, bodies are bytes.
//!
//! READING ORDER
//! 1. `format`, `footer`, `checkpoint`: the bytes; docs/reference/file-format.md in prose.
//! 2. `frame`, `segment`, `pool`: a group commit, a file in use, files waiting for use.
//! 3. `index`, `tail`, `state`: what is where, and what is still in memory.
//! 4. `commit`, `prepare`: writing; `read`, `window`: reading; `survey`, `scan`, `recover`: opening.
//! 5. `witness`: how far the log is known to reach, told by a file of its own. `reserve`: space for a full disk. `verify`:
//!    reading all of it. `link`: a second log with the same segments. `erase`: deleting files instead of reusing them.
//!    `trim`: truncating segments that ended early. `shrink`: an idle log. `admission`: whether a record fits on the disk.
//! 6. Corruption. `positions`: each group's vote and last entry. `intact`, `scavenge`: reading around it. `mend`: rewriting it.
//!
//! HOW A RECORD TRAVELS. [`Log::append`] lays it out at its final place, in memory; it can be read at once.
//! [`Log::commit_step`] writes and syncs the oldest frame while the next one fills; no lock that appending or
//! reading needs is held meanwhile. When its segment is full, the next one starts, in a file from the pool
//! whose bytes were all written before, so that a sync changes no metadata. Once nobody needs a segment the
//! owner gives it back with [`Log::release`], and its file is used again under a new uid and incarnation.
//!
//! INVARIANTS
//! * A frame is written only after the one before it was synced: a power cut tears the last one at most.
//! * Frame headers of one incarnation were only ever written at or before the durable end, so a valid one
//!   further on proves that what is missing before it was durable.
//! * Torn or rot: a bad frame is a torn tail if nothing valid of this incarnation, and no later segment, mark
//!   or checkpoint tells that it was synced; recovery cuts there, and overwrites its header so that no later
//!   tear can revive it. Otherwise it is [`Error::Corrupt`] and nothing is changed.
//! * What the file `LOG-END` says was durable must be found: a missing or shortened file is no torn tail.
//! * After a failed write or sync nothing more is accepted. What recovery found and cannot know to be synced
//!   it writes again before it counts on it: a page that only the cache holds is no durable page.
//!
//! LOCKS, in the order in which they nest: `preparation`, `committing`, `witness`, `state`, the pool's. Only
//! the first three are held over I/O; append and reads take only `state`.

mod admission;
mod checkpoint;
mod commit;
mod erase;
mod footer;
mod format;
mod frame;
mod index;
mod intact;
mod link;
mod mend;
mod pool;
mod positions;
mod prepare;
mod read;
mod recover;
mod reserve;
mod scan;
mod scavenge;
mod segment;
mod shrink;
mod state;
mod survey;
mod tail;
#[cfg(test)]
mod tests;
mod trim;
pub(crate) mod verify;
mod window;
mod witness;

use self::commit::GROWTH;
use crate::damages::Damages;
use crate::disk::Disk;
use crate::error::{Error, Result};
use crate::keep::Keeper;
use crate::types::Pointer;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

pub use checkpoint::LogCheckpoint;
pub(crate) use link::HeldSegments;
pub use positions::{GroupPosition, Positions, TermStart};
pub(crate) use read::Location;
pub(crate) use recover::LogExtent;
pub use recover::TornTail;
pub use reserve::RESERVE;
pub use scavenge::EntryVisitor;
pub(crate) use scavenge::{ScavengedLog, unless_corrupt};
pub use segment::{SegmentInfo, SegmentPin};
pub use verify::{LogContent, SegmentContent};
pub use witness::LOG_END;

/// Number of a raft group on this node.
pub type GroupId = u32;

/// Longest body that a record may have, bytes: places in a segment are 32 bits wide.
pub const BODY_BYTES_MAX: usize = 1 << 30;

/// Length from which a frame is a bulk frame, bytes: writing it takes longer than the fixed cost of its sync.
pub(crate) const BULK_BYTES: u64 = GROWTH;

/// What a record is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[repr(u8)]
pub enum Kind {
    /// A whole entry of a group's log.
    Entry = 1,
    /// An entry whose effects are void without those that follow it.
    Part = 2,
    /// A group's vote; the latest counts. The body is the caller's affair, index is 0.
    Vote = 3,
    /// Entries of the group with an index of at least `index` are dead. No body.
    Truncate = 4,
}

impl Kind {
    /// Whether it has a place in its group's log.
    #[must_use]
    pub fn is_entry(self) -> bool {
        matches!(self, Kind::Entry | Kind::Part)
    }

    fn decode(byte: u8) -> Option<Self> {
        [Kind::Entry, Kind::Part, Kind::Vote, Kind::Truncate].into_iter().find(|kind| *kind as u8 == byte)
    }
}

/// What is appended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// Whose it is.
    pub group: GroupId,
    /// What it is.
    pub kind: Kind,
    /// Term of an entry; of the others for the caller's information.
    pub term: u64,
    /// Index of an entry. One that is taken already is replaced, and what follows it dies.
    pub index: u64,
    /// At most [`BODY_BYTES_MAX`] bytes.
    pub body: Bytes,
}

/// An entry and where it lies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Whose it is.
    pub group: GroupId,
    /// [`Kind::Entry`] or [`Kind::Part`].
    pub kind: Kind,
    /// Its term.
    pub term: u64,
    /// Its index.
    pub index: u64,
    /// Its bytes.
    pub body: Bytes,
    /// Uid of the segment that it lies in, or will once it is written.
    pub segment: u32,
    /// Offset of the body's first byte in that segment.
    pub body_offset: u32,
}

/// How far a group's log reaches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Bounds {
    /// Term and index of the last purged entry; (0, 0) if none was.
    pub purged: (u64, u64),
    /// Term and index of the last entry, or of the purge mark if that is higher; (0, 0) if there is none.
    pub last: (u64, u64),
}

/// Order of records: each one's ticket is higher than those before it. Counted anew with each opening.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Ticket(pub u64);

/// Settings of the log.
#[derive(Debug, Clone)]
pub struct LogOptions {
    /// Size of a segment's file, bytes; a longer record gets a file of its own.
    pub segment_bytes: u32,
    /// Bytes of recent entries kept in memory once they are durable.
    pub tail_bytes: u64,
    /// Bytes of records in one frame; a longer record makes a frame of its own.
    pub frame_bytes_max: u64,
    /// Live bytes from which the next files are preallocated, so that a small store stays small. `u64::MAX` disables that.
    pub prepare_after_bytes: u64,
    /// Files that wait for reuse at most, unless a tenth of the live segments is more.
    pub pool_files: usize,
    /// Bytes set aside for when the disk is full; less while the store is small.
    pub reserve_bytes: u64,
    /// Where incarnations are drawn from; random at each opening, but in a simulation.
    pub seed: u64,
}

impl Default for LogOptions {
    fn default() -> Self {
        LogOptions {
            segment_bytes: 64 << 20,
            tail_bytes: 32 << 20,
            frame_bytes_max: 16 << 20,
            prepare_after_bytes: 32 << 20,
            pool_files: 8,
            reserve_bytes: 128 << 20,
            seed: 0,
        }
    }
}

impl LogOptions {
    /// Free bytes of the disk below which there are hardly any: what the log may take before somebody looks again.
    pub(crate) fn low_bytes(&self) -> u64 {
        self.reserve_bytes / 2 + u64::from(self.segment_bytes.min(1 << 20))
    }
}

/// What the log did since it was opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LogMetrics {
    /// Syncs by the committer.
    pub syncs: u64,
    /// Bytes written by the committer.
    pub bytes_written: u64,
    /// Frames made durable.
    pub frames: u64,
    /// How often entries were given up for others in their place.
    pub cuts: u64,
}

#[derive(Debug, Default)]
struct Counters {
    syncs: AtomicU64,
    bytes_written: AtomicU64,
    frames: AtomicU64,
}

/// The log of one node. Appended to by one or more threads, committed by one, read by any.
pub struct Log {
    disk: Arc<dyn Disk>,
    options: LogOptions,
    pool: Arc<pool::Pool>,
    state: Mutex<state::State>,
    /// Segments that were given up, while somebody reads them.
    released: Keeper<Arc<segment::Segment>>,
    /// Held by whoever writes at the log's end.
    committing: Mutex<commit::Written>,
    /// The file that tells how far the log reaches.
    witness: Mutex<witness::Witness>,
    preparation: Mutex<prepare::Preparation>,
    reserve: reserve::Reserve,
    /// Ticket of the last durable record.
    durable: AtomicU64,
    /// The first failure of a write or sync.
    poison: OnceLock<Error>,
    counters: Counters,
    /// Damage that readers have met.
    damages: Damages,
    torn_tail: Option<TornTail>,
}

impl std::fmt::Debug for Log {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Log")
            .field("durable", &self.durable)
            .field("poison", &self.poison.get())
            .finish_non_exhaustive()
    }
}

impl Log {
    /// Makes what [`Log::open`] needs in a directory without a log; durable on return.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if there was a log whose segments are gone; [`Error::Io`] and [`Error::Full`].
    pub fn create(disk: &dyn Disk) -> Result<()> {
        witness::create(disk)
    }

    /// Opens the log in `disk`. `checkpoint` is what the manifest last recorded of it, `None` if it never did.
    ///
    /// Reads the footers of sealed segments and the frames of what has none. Writes only after all checks
    /// have passed, and at most the last frame again, and a mark behind it.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if durable bytes are damaged or gone; [`Error::Refused`] for a segment of another
    /// format version; [`Error::Io`] and [`Error::Full`].
    pub fn open(disk: Arc<dyn Disk>, options: LogOptions, checkpoint: Option<&LogCheckpoint>) -> Result<Log> {
        recover::open(disk, options, checkpoint).inspect(|log| log.keep_newest_open(true))
    }

    /// The write that [`Log::open`] discarded from the end of the log, if any.
    #[must_use]
    pub fn torn_tail(&self) -> Option<&TornTail> {
        self.torn_tail.as_ref()
    }

    /// Takes records, in this order, into the frame being filled. Memory only; entries can be read at once.
    /// Bodies are not copied. Returns the ticket of the last one; see [`Log::durable`].
    ///
    /// The log's lock is held while the records are drawn from the iterator: it must not use the log.
    ///
    /// # Errors
    /// What poisoned the log, if it is.
    ///
    /// # Panics
    /// If a body is longer than [`BODY_BYTES_MAX`].
    pub fn append(&self, records: impl IntoIterator<Item = Record>) -> Result<Ticket> {
        self.check_poison()?;
        let mut state = self.state.lock();
        records.into_iter().for_each(|record| state.append(record));
        Ok(Ticket(state.ticket()))
    }

    /// As [`Log::append`], for one entry; gives it back with its place. Asked for afterwards it may be durable, and no longer in
    /// memory.
    ///
    /// # Errors
    /// As [`Log::append`].
    ///
    /// # Panics
    /// As [`Log::append`], and if the record is no entry.
    pub fn append_entry(&self, record: Record) -> Result<(Ticket, Entry)> {
        assert!(record.kind.is_entry(), "{:?} is no entry", record.kind);
        self.check_poison()?;
        let mut state = self.state.lock();
        state.append(record);
        let entry = state.tail.newest().expect("it was just appended").clone();
        Ok((Ticket(state.ticket()), entry))
    }

    /// Ends the segment being filled: the next record begins another one, so that this one can be released once that is
    /// durable. Nothing is written. Nothing happens while the disk has no room for another one: the log could not go on.
    pub fn end_segment(&self) {
        let needed = GROWTH.min(u64::from(self.options.segment_bytes));
        let has_room = || self.disk.free_bytes().is_ok_and(|free| free >= needed);
        if self.pool.ready() > 0 || self.reserve.has_some() || has_room() {
            self.state.lock().end_segment();
        }
    }

    /// Gives up what was set aside for a full disk, but for what the log itself may need; whether there was anything. It is set
    /// aside again by [`Log::prepare_step`] once there is room.
    pub fn release_reserve(&self) -> bool {
        self.reserve.release()
    }

    /// Ticket up to which all records are durable.
    #[must_use]
    pub fn durable(&self) -> Ticket {
        Ticket(self.durable.load(Ordering::Acquire))
    }

    /// The failure of a write or sync after which nothing more is accepted, if there was one.
    #[must_use]
    pub fn poisoned(&self) -> Option<Error> {
        self.poison.get().cloned()
    }

    /// How far the group's log reaches, durable or not; `None` for a group never heard of.
    #[must_use]
    pub fn bounds(&self, group: GroupId) -> Option<Bounds> {
        self.state.lock().index.bounds(group)
    }

    /// The group's latest vote, durable or not.
    #[must_use]
    pub fn vote(&self, group: GroupId) -> Option<Bytes> {
        self.state.lock().index.vote(group).cloned()
    }

    /// Live entries with `from <= index < to`, in order, from memory or disk; stops before the bodies become
    /// more than `bytes_max`, but gives one at least. A missing index (never written, or reclaimed) ends the
    /// list; the purge mark does not.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if an entry fails its checksum; [`Error::Io`].
    pub fn entries(&self, group: GroupId, from: u64, to: u64, bytes_max: usize) -> Result<Vec<Entry>> {
        let plan = read::Plan::new(&self.state.lock(), group, from, to, bytes_max)?;
        self.damages.noted(plan.read(bytes_max))
    }

    /// As [`Log::entries`], but only what is in memory; `None` if the first of them is not.
    #[must_use]
    pub fn recent_entries(&self, group: GroupId, from: u64, to: u64, bytes_max: usize) -> Option<Vec<Entry>> {
        read::recent(&self.state.lock().tail, group, from, to, bytes_max)
    }

    /// Entries up to `upto`, of that `term`, are no longer needed as raft log. In memory, and in the next
    /// checkpoint; they stay readable until their segments are released. The mark never goes back.
    pub fn purge(&self, group: GroupId, term: u64, upto: u64) {
        self.state.lock().index.purge(group, term, upto);
    }

    /// The bytes of a value; from memory or with one read.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if they do not hash to `pointer.crc`, or are gone; [`Error::Io`].
    pub fn value(&self, pointer: Pointer) -> Result<Bytes> {
        let mut out = Vec::with_capacity(1);
        self.values(&[pointer], &mut out)?;
        Ok(out.pop().expect("one pointer, one value"))
    }

    /// Appends the bytes of many values to `out`, in the order of `pointers`. Neighbours on disk are read
    /// together, up to 256 KiB at once.
    ///
    /// # Errors
    /// As [`Log::value`]; `out` is then as it was.
    pub fn values(&self, pointers: &[Pointer], out: &mut Vec<Bytes>) -> Result<()> {
        let mut found = vec![Bytes::new(); pointers.len()];
        let plan = read::ValuePlan::new(&self.state.lock(), pointers, &mut found)?;
        self.damages.noted(plan.read(&mut found))?;
        for (pointer, value) in pointers.iter().zip(&found) {
            if crc32fast::hash(value) != pointer.crc {
                let offset = u64::from(pointer.offset);
                let file = plan.file_name(*pointer);
                return self.damages.noted(Err(Error::Corrupt { file, offset, reason: "value" }));
            }
        }
        out.append(&mut found);
        Ok(())
    }

    /// Where a value is; `None` if its segment is missing. The caller holds a [`SegmentPin`] while it reads the file.
    pub(crate) fn locate(&self, pointer: &Pointer) -> Option<Location> {
        let (uid, state) = (pointer.file.as_segment()?, self.state.lock());
        if let Some(bytes) = state.tail.bytes_at(uid, pointer.offset, pointer.len) {
            return Some(Location::Memory(bytes));
        }
        let segment = state.segment(uid, pointer.offset).ok()?;
        drop(state);
        Some(Location::File { file: Arc::clone(&segment.place()?.file), synced_len: segment.durable_end() })
    }

    /// Damage that readers have met since this was last asked, one of each file.
    pub(crate) fn take_damages(&self) -> BTreeMap<String, Error> {
        self.damages.take()
    }

    /// State for the manifest, as of the durable end.
    #[must_use]
    pub fn checkpoint(&self) -> LogCheckpoint {
        self.state.lock().checkpoint()
    }

    /// Segments that are full and durable, oldest first: those that may be released.
    #[must_use]
    pub fn sealed(&self) -> Vec<SegmentInfo> {
        self.state.lock().sealed()
    }

    /// Durable bytes of the log from the entry `index` on, with up to 64 KiB before it; 0 if there is no such entry.
    pub(crate) fn bytes_from(&self, group: GroupId, index: u64) -> u64 {
        let state = self.state.lock();
        let Some(run) = state.index.run(group, index) else { return 0 };
        let bytes: u64 = state.segments.range(run.segment..).map(|(_, segment)| segment.durable_end()).sum();
        bytes.saturating_sub(run.point(index).offset.into())
    }

    pub(crate) fn segment_bytes(&self) -> u64 {
        self.options.segment_bytes.into()
    }

    /// A reference that keeps a segment's values readable after its release, and the segment's bytes.
    pub(crate) fn hold_segment(&self, uid: u32) -> Result<(Arc<dyn std::fmt::Debug + Send + Sync>, u64)> {
        let segment = self.state.lock().segment(uid, 0)?;
        let bytes = segment.durable_end();
        Ok((segment, bytes))
    }

    /// Uid of the youngest of [`Log::sealed`]; cheap.
    pub(crate) fn last_sealed(&self) -> Option<u32> {
        self.state.lock().last_sealed()
    }

    /// Gives segments up. First a checkpoint without them ([`LogCheckpoint::remove_segments`]) must have
    /// become durable. Their entries are gone at once; each file goes to the pool when its last pin is
    /// dropped. A uid that is not live is passed over.
    ///
    /// # Errors
    /// None today: files are removed later, by [`Log::prepare_step`].
    ///
    /// # Panics
    /// If a segment is not among [`Log::sealed`].
    pub fn release(&self, uids: &[u32]) -> Result<()> {
        let released = self.state.lock().release(uids);
        self.released.give_up(released);
        Ok(())
    }

    /// Keeps the files of all segments readable and un-recycled while held, also of those that begin meanwhile;
    /// costs one counter.
    #[must_use]
    pub fn pin(&self) -> SegmentPin {
        SegmentPin(self.released.hold())
    }

    /// Says that a group gets no further record, and that neither a start nor another node needs its entries. They stay readable until
    /// their segments are released; its vote and its purge mark are left out of later checkpoints. In memory only: a group that still
    /// has records in a segment is known again after a start.
    pub fn end_group(&self, group: GroupId) {
        self.state.lock().index.end(group);
    }

    /// Groups for which [`Log::end_group`] was called.
    pub(crate) fn ended_groups(&self) -> Vec<GroupId> {
        self.state.lock().index.ended().collect()
    }

    /// Groups that the log knows, except those that have ended.
    #[must_use]
    pub fn groups(&self) -> Vec<GroupId> {
        self.state.lock().index.purged().map(|(group, _)| group).collect()
    }

    /// Bytes of the live segments: kept records, no pool.
    #[must_use]
    pub fn live_bytes(&self) -> u64 {
        self.state.lock().live_bytes()
    }

    /// Bytes of all records appended since the log was opened.
    #[must_use]
    pub fn appended_bytes(&self) -> u64 {
        self.state.lock().appended_bytes()
    }

    /// Bytes of the records that are not durable yet.
    pub(crate) fn pending_bytes(&self) -> u64 {
        self.state.lock().pending_bytes()
    }

    /// What the committer did so far.
    #[must_use]
    pub fn metrics(&self) -> LogMetrics {
        LogMetrics {
            syncs: self.counters.syncs.load(Ordering::Relaxed),
            bytes_written: self.counters.bytes_written.load(Ordering::Relaxed),
            frames: self.counters.frames.load(Ordering::Relaxed),
            cuts: self.state.lock().cuts(),
        }
    }
}
