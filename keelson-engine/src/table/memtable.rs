//! The newest versions: sorted, counted, in memory, metadata and pointers only.
//!
//! Per space a tree of three levels ([`leaves`]); each leaf has its keys in order. Leaves and branches know what they
//! weighed at each revision ([`totals`]): a count adds up branches, and looks into the two at its ends.
//!
//! One lock, taken once for each batch of writes, and by readers for one key or for a chunk of at most
//! [`CHUNK`] keys. A frozen memtable is the same value that gets no more writes.
//!
//! A transaction that comes in parts has a memtable of its own, filled before anybody knows its revision: its versions
//! have main revision 0, and once it is known, all of them get it at once, by [`Memtable::set_revision`].
//!
//! It does not hold the buffers it is given: keys and inline values are copied. The exception is a large deletion, which has a
//! memtable of its own that shares the log entry ([`tombstones`]).

mod chunk;
mod leaves;
mod node;
mod tombstones;
mod totals;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::RwLock;

pub(crate) use self::chunk::Chunk;
use self::leaves::{Leaves, PREFETCHED_KEYS, Slot};
use self::tombstones::Tombstones;
use self::totals::Totals;
use super::filter::MutableFilter;
use super::key::Key;
use super::{Direction, KeyRange, Version, Write};
use crate::batch::Deletions;
use crate::types::{FileId, Revision, Space, Value};

/// Maximum keys that a reader visits per acquisition of the memtable's lock.
pub(crate) const CHUNK: usize = 256;
/// The largest memtable size for which a filter is dimensioned, bytes.
const FILTERED_BYTES_MAX: u64 = 1 << 30;

/// A sorted set of versions.
#[derive(Default)]
pub(crate) struct Memtable {
    content: RwLock<Content>,
    /// Approximate memory use of the memtable, bytes.
    bytes: AtomicU64,
    /// The offset added to the main revisions in `content`: 0, except in the memtable of a staged transaction.
    origin: AtomicI64,
    /// If set, these are all the versions, and `content` has none.
    tombstones: Option<Box<Tombstones>>,
}

impl std::fmt::Debug for Memtable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Memtable").field("bytes", &self.bytes).finish_non_exhaustive()
    }
}

#[derive(Debug, Default)]
struct Content {
    kv: Leaves,
    lease: Leaves,
    /// Admits the keys of both spaces.
    filter: MutableFilter,
    /// The log segments that hold this memtable's values.
    files: BTreeSet<FileId>,
    last_file: Option<FileId>,
    /// Total bytes of the log values that this memtable's versions point to.
    log_bytes: u64,
    keys: u64,
}

/// The position at which a scan of all versions resumes.
#[derive(Debug, Clone)]
pub(crate) struct Resume {
    /// The key at which the scan resumes.
    key: Key,
    /// The scan resumes with the versions of `key` below this revision.
    below: Revision,
}

impl Memtable {
    /// Creates a memtable of about `bytes` with a filter, which spares most lookups of missing keys their search.
    pub(crate) fn with_filter(bytes: u64) -> Self {
        let filter = MutableFilter::new(bytes.min(FILTERED_BYTES_MAX) / size_of::<Slot>() as u64);
        Memtable { content: RwLock::new(Content { filter, ..Content::default() }), ..Memtable::default() }
    }

    /// Creates the memtable of a transaction that deletes existing keys. It must get no writes.
    pub(crate) fn of_deletions(space: Space, revision: i64, deletions: Deletions) -> Self {
        Memtable {
            content: RwLock::new(Content { keys: deletions.len() as u64, ..Content::default() }),
            bytes: AtomicU64::new(deletions.batch().len() as u64),
            origin: AtomicI64::new(0),
            tombstones: Some(Box::new(Tombstones { space, revision, deletions })),
        }
    }

    /// Inserts `writes` under one acquisition of the lock.
    ///
    /// # Panics
    /// If a write's revision is below that of the key's newest version.
    pub(crate) fn apply(&self, writes: &[Write]) {
        self.insert(writes, Version::of);
    }

    /// Inserts keys transferred from another store. Each write creates its key at `at`, but reads report the write's original revision.
    /// Like `apply`, it takes the lock once, and panics if the key already has a version newer than `at`.
    pub(crate) fn adopt(&self, writes: &[Write], at: Revision) {
        self.insert(writes, |write| {
            let origin = Some(Box::new(write.revision));
            Version { main: at.main, sub: at.sub, origin, weight: 1, ..Version::of(write) }
        });
    }

    fn insert(&self, writes: &[Write], version_of: impl Fn(&Write) -> Version) {
        let mut content = self.content.write();
        let mut added = 0;
        for writes in writes.chunks(PREFETCHED_KEYS) {
            // The keys of a lease are adjacent.
            let keys = writes.iter().filter(|write| write.space == Space::Kv);
            content.kv.prefetch(keys.map(|write| &write.key[..]));
            for write in writes {
                added += content.insert(write, version_of(write));
            }
        }
        self.bytes.fetch_add(added as u64, Ordering::Relaxed);
    }

    /// Assigns revision `main` to all versions, which were staged with main revision 0. The memtable must get no more writes.
    pub(crate) fn set_revision(&self, main: i64) {
        let before = self.origin.swap(main, Ordering::Release);
        assert!(before == 0, "a transaction of revision {before} gets {main}");
    }

    /// Copies a version for a reader, and makes the revision absolute by adding `origin`.
    #[inline(always)] // Spares a scan one copy of each version.
    fn copied(&self, version: &Version) -> Version {
        let (origin, value) = (version.origin.clone(), version.value.clone());
        Version { main: version.main + self.origin.load(Ordering::Acquire), origin, value, ..*version }
    }

    /// Converts `main` to the relative revision used in `content`, by subtracting `origin`; `None` if every version here is newer.
    fn inside(&self, main: i64) -> Option<i64> {
        let origin = self.origin.load(Ordering::Acquire);
        (main >= origin).then(|| main - origin)
    }

    /// Approximate memory use of the memtable, bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Number of keys in the memtable, over all key spaces.
    pub(crate) fn keys(&self) -> u64 {
        self.content.read().keys
    }

    /// Bytes of values in the log that versions here point to.
    pub(crate) fn log_bytes(&self) -> u64 {
        self.content.read().log_bytes
    }

    /// Adds the files that hold this memtable's values to `into`.
    pub(crate) fn add_files(&self, into: &mut BTreeSet<FileId>) {
        into.extend(&self.content.read().files);
    }

    /// The newest version of `key` at or below revision `main`.
    pub(crate) fn version(&self, space: Space, key: &[u8], main: i64) -> Option<Version> {
        if let Some(tombstones) = &self.tombstones {
            return tombstones.version(space, key, main);
        }
        let content = self.content.read();
        if !content.filter.may_contain(space, key) {
            return None;
        }
        Some(self.copied(content.leaves(space).slot(key)?.at(self.inside(main)?)?))
    }

    /// The net change in the key count of `range` (the sum of weights) from this memtable's versions at or below revision `main`.
    pub(crate) fn weight(&self, space: Space, range: &KeyRange, main: i64) -> i64 {
        if let Some(tombstones) = &self.tombstones {
            return tombstones.weight(space, range, main);
        }
        let Some(main) = self.inside(main).filter(|_| !range.is_empty()) else { return 0 };
        let content = self.content.read();
        content.leaves(space).weight(range, main)
    }

    /// Whether `range` has a version with a revision in the inclusive `window`. Transfers between stores do not count.
    pub(crate) fn has_changed(&self, space: Space, range: &KeyRange, window: (i64, i64)) -> bool {
        if let Some(tombstones) = &self.tombstones {
            return tombstones.has_changed(space, range, window);
        }
        let origin = self.origin.load(Ordering::Acquire);
        let window = (window.0.saturating_sub(origin), window.1.saturating_sub(origin));
        self.content.read().leaves(space).has_changed(range, window)
    }

    /// A key that splits the keys of `range` about evenly; `None` if they are in one leaf.
    pub(crate) fn middle(&self, space: Space, range: &KeyRange) -> Option<Bytes> {
        if let Some(tombstones) = &self.tombstones {
            return tombstones.middle(space, range);
        }
        self.content.read().leaves(space).middle(range)
    }

    /// Fills the empty `out` with each key's newest version at or below revision `main`, including tombstones. Stops after examining [`CHUNK`] keys,
    /// or once `out` has `limit` items. Returns the unscanned part of `range`; `None` if the scan is complete.
    pub(crate) fn visible(
        &self,
        space: Space,
        range: &KeyRange,
        main: i64,
        direction: Direction,
        limit: usize,
        out: &mut Chunk,
    ) -> Option<KeyRange> {
        if let Some(tombstones) = &self.tombstones {
            return tombstones.visible(space, range, main, direction, limit, out);
        }
        let main = self.inside(main).filter(|_| !range.is_empty())?;
        let content = self.content.read();
        let leaves = content.leaves(space);
        match direction {
            Direction::Forward => {
                let slots = leaves.slots_from(&range.start);
                prefetch(slots.clone(), range, limit);
                self.first_visible(slots.take_while(|slot| !range.is_past(&slot.key)), main, limit, out)
            }
            Direction::Backward => {
                let slots = leaves.slots_before(range.end.as_deref());
                self.first_visible(slots.take_while(|slot| slot.key[..] >= range.start), main, limit, out)
            }
        }
        .map(|last| range.after(last, direction))
    }

    /// Copies each slot's newest version at or below revision `main` to `out`, until `CHUNK` slots are examined or `out` has `limit` items.
    /// Returns the last key examined, if more slots remain.
    fn first_visible<'s>(
        &self,
        slots: impl Iterator<Item = &'s Slot>,
        main: i64,
        limit: usize,
        out: &mut Chunk,
    ) -> Option<&'s Key> {
        let mut last = None;
        for (looked_at, slot) in slots.enumerate() {
            if looked_at == 0 {
                out.restart(limit, slot.key.len());
            }
            if looked_at == CHUNK || out.len() >= limit {
                return last;
            }
            if let Some(version) = slot.at(main) {
                out.push(&slot.key, self.copied(version));
            }
            last = Some(&slot.key);
        }
        None
    }

    /// Fills the empty `out` with up to [`CHUNK`] versions in `range` with a revision in the inclusive `window`, keys ascending and revisions
    /// descending. Returns where to resume; `None` at the end.
    pub(crate) fn versions(
        &self,
        space: Space,
        range: &KeyRange,
        window: (i64, i64),
        resume: Option<&Resume>,
        out: &mut Chunk,
    ) -> Option<Resume> {
        if let Some(tombstones) = &self.tombstones {
            return tombstones.versions(space, range, window, resume, out);
        }
        let origin = self.origin.load(Ordering::Acquire);
        let window = (window.0.saturating_sub(origin), window.1.saturating_sub(origin));
        out.restart(0, 0);
        let content = self.content.read();
        let start = resume.map_or(&range.start[..], |resume| &resume.key);
        let slots = content.leaves(space).slots_since(start, range, window.0);
        if resume.is_some() {
            prefetch(slots.clone(), range, CHUNK);
        }
        for (looked_at, slot) in slots.enumerate() {
            if range.is_past(&slot.key) {
                return None;
            }
            if looked_at >= CHUNK {
                return Some(Resume { key: slot.key.clone(), below: TOP });
            }
            let below = resume.filter(|resume| resume.key == slot.key).map_or(TOP, |resume| resume.below);
            let upto = slot.versions.partition_point(|v| v.revision() < below && v.main <= window.1);
            for version in slot.versions[..upto].iter().rev() {
                if version.main < window.0 {
                    break;
                }
                if out.len() >= CHUNK {
                    let below = Revision { main: version.main, sub: version.sub.saturating_add(1) };
                    return Some(Resume { key: slot.key.clone(), below });
                }
                out.push(&slot.key, self.copied(version));
            }
        }
        None
    }
}

/// Prefetches the first `limit` slots into the CPU cache, unless `range` has no slots. Cache misses overlap in this tight loop, but would
/// not in the loop that copies the slots.
fn prefetch<'s>(mut slots: impl Iterator<Item = &'s Slot>, range: &KeyRange, limit: usize) {
    if slots.next().is_some_and(|slot| !range.is_past(&slot.key)) {
        slots.take(limit).for_each(|slot| {
            std::hint::black_box((
                slot.key.first().copied(),
                slot.versions.last().map(|version| (version.main, version.is_tombstone())),
            ));
        });
    }
}

/// A sentinel that sorts above every revision.
const TOP: Revision = Revision { main: i64::MAX, sub: u32::MAX };

impl Content {
    fn leaves(&self, space: Space) -> &Leaves {
        match space {
            Space::Kv => &self.kv,
            Space::Lease => &self.lease,
        }
    }

    /// Inserts a version, and returns the approximate bytes of memory added.
    fn insert(&mut self, write: &Write, version: Version) -> usize {
        if let Some((file, len)) = version.stored_bytes() {
            self.log_bytes += len;
            if self.last_file != Some(file) {
                self.files.insert(file);
                self.last_file = Some(file);
            }
        }
        let inline = match &version.value {
            Some(Value::Inline(bytes)) => bytes.len(),
            _ => 0,
        };
        let leaves = match write.space {
            Space::Kv => &mut self.kv,
            Space::Lease => &mut self.lease,
        };
        // A weight is recorded in both its leaf and its branch.
        let totals = if version.weight == 0 { 0 } else { 2 * Totals::STEP_BYTES };
        if leaves.insert(&write.key, version) {
            self.keys += 1;
            self.filter.insert(write.space, &write.key);
            size_of::<Slot>() + write.key.len() + inline + totals
        } else {
            size_of::<Version>() + inline + totals
        }
    }
}

#[cfg(test)]
mod tests;
