//! Takes a block-level snapshot of the index of user keys, for estimating space usage from a sample.
//!
//! The tables' block indexes are in memory, and hold each block's number of versions and bytes, dead versions
//! included. The caller chooses blocks by those totals and reads them. Each version in them is then looked up
//! in the newer tables and memtables, to determine whether it is current, superseded but still readable, or
//! compacted. The memtables have no byte totals to sample by, so they are read completely.
//!
//! Choosing blocks and interpreting keys are left to the caller. No value is read.
//!
//! INVARIANT: the memtables and all blocks together yield each uncompacted version exactly once.

use std::sync::Arc;

use bytes::Bytes;

use super::Engine;
use crate::error::Result;
use crate::mvcc::view::View;
use crate::table::block::Interval;
use crate::table::reader::{Table, detached};
use crate::table::versions::Versions;
use crate::table::{Found, KeyMeta, KeyRange, Version};
use crate::types::{Space, Value};

/// Number of memtable versions to read per step: about as many as a table block has.
const STEP_VERSIONS: usize = 256;

/// A snapshot of the index, for estimating space usage from sampled blocks. It retains its tables and
/// memtables until dropped.
#[derive(Debug)]
pub struct Survey<'a> {
    engine: &'a Engine,
    view: Arc<View>,
    tables: Vec<Arc<Table>>,
    revision: i64,
    /// The compaction revision. Invariant: compacted <= revision.
    compacted: i64,
}

/// Names a block within its [`Survey`]. Ordered by table, then by key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct BlockId {
    table: usize,
    block: usize,
}

/// A block's totals, available without reading it.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct BlockSummary<'a> {
    /// The block's id, to pass to [`Survey::read_block`].
    pub id: BlockId,
    /// The block's first key.
    pub first_key: &'a Bytes,
    /// An inclusive upper bound on the block's keys; `None` if none is known.
    pub key_max: Option<&'a Bytes>,
    /// Number of versions, including compacted ones.
    pub versions: u64,
    /// Total size of the values of the block's versions, bytes.
    pub value_bytes: u64,
    /// The block's size on disk, with prefix-compressed keys, bytes.
    pub encoded_bytes: u64,
}

/// A version that is not compacted.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct KeptVersion<'a> {
    /// The key.
    pub key: &'a [u8],
    /// Length of the value, bytes; 0 for a deletion.
    pub value_bytes: usize,
    /// The number of puts since the key was created, as in etcd's `version`.
    pub version: i64,
    /// Whether a read at the survey's revision returns this version.
    pub is_live: bool,
}

/// The position of a scan of one memtable.
#[derive(Debug)]
pub struct MemtableCursor {
    /// The memtable's index in the view, newest first.
    position: usize,
    versions: Versions,
    last: Last,
}

/// The key and main revision of the previous version read from the same block or memtable.
#[derive(Debug, Default)]
struct Last {
    key: Vec<u8>,
    main: Option<i64>,
}

impl Engine {
    /// Takes a snapshot of the current index. Does no I/O.
    #[must_use]
    pub fn survey(&self) -> Survey<'_> {
        loop {
            // In the order of `view_at`.
            let (revision, view, compacted) = (self.revision(), self.view(), self.compacted());
            if compacted <= revision || self.revision() == revision {
                let tables = view.tables.iter().cloned().collect();
                return Survey { engine: self, view, tables, revision, compacted: compacted.min(revision) };
            }
        }
    }
}

impl Survey<'_> {
    /// The newest revision in this snapshot of the index.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The compaction revision; 0 if there was none.
    #[must_use]
    pub fn compacted(&self) -> i64 {
        self.compacted
    }

    /// Counts the live keys of `range`.
    ///
    /// # Errors
    /// [`crate::Error::Corrupt`] and [`crate::Error::Io`] from a table. The survey's other reads fail in the
    /// same way.
    pub fn count(&self, range: &KeyRange) -> Result<u64> {
        self.engine.count_in(&self.view, Space::Kv, range, self.revision)
    }

    /// For each table, its blocks that may have keys of `range`. Reads nothing.
    pub fn tables<'s>(
        &'s self,
        range: &'s KeyRange,
    ) -> impl Iterator<Item = impl Iterator<Item = BlockSummary<'s>>> {
        self.tables.iter().enumerate().map(move |(number, table)| {
            let (index, last) = (table.index(), &table.footer().last);
            let summary = move |at: usize| {
                let (block, own) = (&index.blocks[at], index.own(at));
                let next = index.blocks.get(at + 1).map(|next| (next.space, &next.first_key));
                let (space, key_max) = next.unwrap_or((last.0, &last.1));
                BlockSummary {
                    id: BlockId { table: number, block: at },
                    first_key: &block.first_key,
                    key_max: (space == Space::Kv).then_some(key_max),
                    versions: own.versions,
                    value_bytes: own.value_bytes,
                    encoded_bytes: block.len.into(),
                }
            };
            let blocks = index.meeting(Space::Kv, range).map(summary);
            blocks.filter(|block| block.key_max.is_none_or(|key| *key >= range.start))
        })
    }

    /// Calls `each` with the block's versions in `range`. Reads the block, bypassing the cache, and looks up
    /// each key in the newer tables.
    ///
    /// # Errors
    /// As [`Survey::count`].
    pub fn read_block(
        &self,
        id: BlockId,
        range: &KeyRange,
        mut each: impl FnMut(KeptVersion<'_>),
    ) -> Result<()> {
        let table = &self.tables[id.table];
        let first_key = &table.index().blocks[id.block].first_key;
        let is_replaced = |key: &[u8], version: &Version, main: i64| {
            if self.view.memtables().any(|memtable| memtable.version(Space::Kv, key, main).is_some()) {
                return Ok(true);
            }
            for newer in
                self.view.tables.of_key(Space::Kv, key).take_while(|other| !Arc::ptr_eq(other, table))
            {
                if newer.get(Space::Kv, key, main)?.is_some() {
                    return Ok(true);
                }
            }
            // The versions of the first key may begin in an earlier block.
            let newest = if key == first_key { table.find(Space::Kv, key, main)? } else { None };
            Ok(newest.is_some_and(|newest| newest.revision() > version.revision()))
        };
        let mut read = || {
            let block = table.read_block(id.block)?;
            let (mut interval, mut last) = (Interval::default(), Last::default());
            for at in 0..block.n_intervals() {
                block.interval(at, &mut interval).map_err(|reason| table.corrupt(id.block, reason))?;
                let entries = (0..interval.len()).map(|at| interval.entry(at));
                for (key, version) in entries.filter(|(key, _)| range.contains(key)) {
                    let kept = self.kept(key, version, &mut last, |main| is_replaced(key, version, main))?;
                    kept.into_iter().for_each(&mut each);
                }
            }
            Ok(())
        };
        self.engine.noted(read())
    }

    /// A cursor over `range` for each memtable.
    #[must_use]
    pub fn memtables(&self, range: &KeyRange) -> Vec<MemtableCursor> {
        let window = (i64::MIN, self.revision);
        let cursor = |(position, memtable)| MemtableCursor {
            position,
            versions: Versions::of_memtable(Arc::clone(memtable), Space::Kv, range.clone(), window),
            last: Last::default(),
        };
        self.view.memtables().enumerate().map(cursor).collect()
    }

    /// Calls `each` with the next versions of a memtable. Returns whether there may be more.
    ///
    /// # Errors
    /// As [`Survey::count`].
    pub fn read_memtable(
        &self,
        cursor: &mut MemtableCursor,
        mut each: impl FnMut(KeptVersion<'_>),
    ) -> Result<bool> {
        for _ in 0..STEP_VERSIONS {
            let Some((key, version)) = cursor.versions.peek() else { return Ok(false) };
            let newer = || self.view.memtables().take(cursor.position);
            let is_replaced =
                |main| Ok(newer().any(|memtable| memtable.version(Space::Kv, key, main).is_some()));
            self.kept(key, version, &mut cursor.last, is_replaced)?.into_iter().for_each(&mut each);
            cursor.versions.advance()?;
        }
        Ok(true)
    }

    /// The newest `limit` uncompacted versions of `key` up to revision `main`, newest first, including
    /// deletions. An adopted version has the revision of its origin.
    ///
    /// # Errors
    /// As [`Survey::count`].
    pub fn versions(&self, key: &[u8], main: i64, limit: usize) -> Result<Vec<KeyMeta>> {
        // Of the versions up to the compaction revision only the newest is left, even if it is above `main`.
        let (range, window) = (KeyRange::single(key), (i64::MIN, main.clamp(self.compacted, self.revision)));
        let read = || {
            let (mut merged, mut found) =
                (self.view.versions(Space::Kv, &range, window)?, Vec::<KeyMeta>::new());
            while let Some((_, version)) = merged.peek().filter(|_| found.len() < limit) {
                // A key that left and came back has the same version twice.
                let is_new = found.last().is_none_or(|last| last.modified != version.modified());
                if is_new && version.modified().main <= main && !self.is_hidden_deletion(version) {
                    found.push(Found { key: range.start.clone(), version: detached(version) }.into_meta());
                }
                if !version.is_after(self.compacted) {
                    break;
                }
                merged.advance()?;
            }
            Ok(found)
        };
        self.engine.noted(read())
    }

    /// Summarizes `version`; `None` if it is compacted or newer than the survey. `is_replaced` reports
    /// whether the key has a newer version up to a given revision, other than those that this read has
    /// already seen.
    fn kept<'k>(
        &self,
        key: &'k [u8],
        version: &Version,
        last: &mut Last,
        is_replaced: impl Fn(i64) -> Result<bool>,
    ) -> Result<Option<KeptVersion<'k>>> {
        let main = version.main;
        let newer = last.main.replace(main).filter(|_| last.key == key);
        last.key.clear();
        last.key.extend_from_slice(key);
        if main > self.revision || self.is_hidden_deletion(version) {
            return Ok(None);
        }
        let is_newest = |at: i64| Result::Ok(newer.is_none_or(|newer| newer > at) && !is_replaced(at)?);
        let is_live = !version.is_tombstone() && is_newest(self.revision)?;
        let is_kept = is_live || main > self.compacted || is_newest(self.compacted)?;
        let value_bytes = version.value.as_ref().map_or(0, Value::len);
        Ok(is_kept.then_some(KeptVersion { key, value_bytes, version: version.version, is_live }))
    }

    /// Whether `version` is a tombstone to omit: a compacted one, or one left by a transfer to another store.
    /// As in etcd, a deletion exactly at the compaction revision stays.
    fn is_hidden_deletion(&self, version: &Version) -> bool {
        version.is_tombstone() && (version.main < self.compacted || version.is_transfer())
    }
}
