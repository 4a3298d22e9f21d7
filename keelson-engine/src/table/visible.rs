//! One version per key, the newest at or below a revision, of a range in either direction: what a scan is
//! made of.
//!
//! A source gives tombstones too: they hide what an older source has. `merged` combines the sources.
//!
//! A memtable may have very many keys that are newer than what is asked for. It is searched no further than the merge has
//! come (see [`Next`]): else each step of a long list would look at all of them.

use std::sync::Arc;

use super::block::Cursor;
use super::memtable::{Chunk, Memtable};
use super::reader::{Table, detached};
use super::walker::Walker;
use super::{Direction, KeyRange, Version};
use crate::error::Result;
use crate::types::{Revision, Space};

/// A sentinel that sorts above every revision.
const TOP: Revision = Revision { main: i64::MAX, sub: u32::MAX };
/// A sentinel that sorts below every revision.
const BOTTOM: Revision = Revision { main: i64::MIN, sub: 0 };

/// Maximum keys copied from a memtable at once. Larger chunks waste copies if most of a scan's keys come from older sources; smaller chunks
/// cost more searches, one per chunk.
const COPIED: usize = 32;
/// Minimum keys in the first chunk copied from a memtable. Chunks double up to [`COPIED`].
const COPIED_MIN: usize = 6;
/// Number of consecutive skipped versions after which a scan seeks within its block. Decoding that many costs about as much as the seek.
const HIDDEN_WALKED: usize = 8;

/// The parameters of a scan, shared by its memtable and table iterators.
#[derive(Debug, Clone)]
pub(crate) struct Question {
    pub(crate) space: Space,
    pub(crate) range: KeyRange,
    /// The read revision: versions with a higher main revision are invisible.
    pub(crate) main: i64,
    pub(crate) direction: Direction,
    /// Whether a forward scan adds the blocks that it passes to the cache. The first of each table is always added.
    pub(crate) fills_cache: bool,
}

/// An iterator over a memtable or a sequence of tables that yields each key's newest version at the read revision.
#[derive(Debug)]
pub(crate) enum Visible {
    Memory(MemoryVisible),
    Tables(TablesVisible),
}

/// The visible versions of a row of non-overlapping tables.
#[derive(Debug)]
pub(crate) struct TablesVisible {
    current: InTable,
    /// The tables after the current one, in scan order.
    rest: std::vec::IntoIter<Arc<Table>>,
}

/// The visible versions of one table.
#[derive(Debug)]
enum InTable {
    Forward(ForwardVisible),
    Backward(BackwardVisible),
}

/// The visible versions of a memtable, copied out in chunks.
#[derive(Debug)]
pub(crate) struct MemoryVisible {
    memtable: Arc<Memtable>,
    /// The part of the key range that has not been copied from the memtable yet; `None` at the end.
    rest: Option<KeyRange>,
    chunk: Chunk,
    /// The key limit with which the last chunk was copied.
    chunk_keys: usize,
}

/// The visible versions of a table, keys ascending.
#[derive(Debug)]
struct ForwardVisible {
    table: Arc<Table>,
    block_at: usize,
    /// The position in the current block; `None` at the end.
    cursor: Option<Cursor>,
    /// Whether the iterator has returned a key. Its [`Next`] then holds that key, whose older versions are skipped.
    has_returned: bool,
}

/// The visible versions of a table, keys descending.
#[derive(Debug)]
struct BackwardVisible {
    walker: Walker,
    /// The scan continues with the entries before this position in the walker's interval; `None` at the end. The position never falls
    /// between two versions of one key.
    position: Option<usize>,
}

/// The next item of a source. It is updated in place, so a scan allocates nothing per key.
#[derive(Debug, Default)]
pub(super) struct Next {
    pub(super) key: Vec<u8>,
    /// The visible version of `key`, or `None` if the source has not found its next visible key yet. `key` then marks where the search
    /// resumes: at `key` in a forward scan, before it in a backward scan.
    pub(super) version: Option<Version>,
}

impl Visible {
    /// Creates an iterator over a memtable. `expected_keys` estimates how many keys the scan will read, and sizes the first chunk.
    pub(crate) fn of_memtable(memtable: Arc<Memtable>, question: &Question, expected_keys: usize) -> Self {
        let chunk_keys = expected_keys.saturating_add(1).clamp(COPIED_MIN, COPIED);
        let (Question { space, range, main, direction, .. }, mut chunk) = (question, Chunk::default());
        let rest = memtable.visible(*space, range, *main, *direction, chunk_keys, &mut chunk);
        Visible::Memory(MemoryVisible { memtable, rest, chunk, chunk_keys })
    }

    /// A source over a row of sorted, non-overlapping tables.
    ///
    /// # Errors
    /// As [`Table::block`].
    ///
    /// # Panics
    /// If the row is empty.
    pub(crate) fn of_tables(row: &[Arc<Table>], question: &Question) -> Result<Self> {
        let mut tables = row.to_vec();
        if question.direction == Direction::Backward {
            tables.reverse();
        }
        let mut rest = tables.into_iter();
        let current = InTable::new(rest.next().expect("a row has tables"), question)?;
        Ok(Visible::Tables(TablesVisible { current, rest }))
    }

    /// Advances the source, and stores its next item in `next`. Returns `false` at the end. The caller must not change `next.key` between
    /// calls.
    #[inline]
    pub(super) fn advance(&mut self, question: &Question, next: &mut Next) -> Result<bool> {
        match self {
            Visible::Memory(source) => Ok(source.advance(question, next)),
            Visible::Tables(source) => source.advance(question, next),
        }
    }
}

impl TablesVisible {
    #[inline(never)] // Its large stack frame would slow down the scan of a memtable.
    fn advance(&mut self, question: &Question, next: &mut Next) -> Result<bool> {
        while !self.current.advance(question, next)? {
            let Some(table) = self.rest.next() else { return Ok(false) };
            self.current = InTable::new(table, question)?;
        }
        Ok(true)
    }
}

impl InTable {
    fn new(table: Arc<Table>, question: &Question) -> Result<Self> {
        let (range, index) = (&question.range, table.index());
        let first = index.blocks[index.of(question.space)].first();
        let empty = range.is_empty() || first.is_none_or(|block| range.is_past(&block.first_key));
        match question.direction {
            Direction::Forward => {
                let block_at = index.seek(question.space, &range.start, TOP);
                let mut cursor = None;
                if !empty {
                    let cursor = cursor.insert(Cursor::new(table.block(block_at)?));
                    cursor.seek(&range.start, TOP).map_err(|reason| table.corrupt(block_at, reason))?;
                }
                Ok(InTable::Forward(ForwardVisible { table, block_at, cursor, has_returned: false }))
            }
            Direction::Backward => {
                let mut walker = Walker::new(table, question.space);
                let found = !empty
                    && match &range.end {
                        Some(end) => walker.seek(end, TOP)?,
                        None => walker.last()?,
                    };
                let position = found.then(|| match &range.end {
                    Some(end) => walker.interval().below(end),
                    None => walker.interval().len(),
                });
                Ok(InTable::Backward(BackwardVisible { walker, position }))
            }
        }
    }

    fn advance(&mut self, question: &Question, next: &mut Next) -> Result<bool> {
        match self {
            InTable::Forward(source) => source.advance(question, next),
            InTable::Backward(source) => source.advance(question, next),
        }
    }
}

impl MemoryVisible {
    #[inline]
    fn advance(&mut self, question: &Question, next: &mut Next) -> bool {
        let Some((key, version)) = self.chunk.pop_front() else { return self.refill(question, next) };
        next.set(key, Some(version));
        true
    }

    /// As [`MemoryVisible::advance`], once the chunk is empty.
    #[inline(never)]
    fn refill(&mut self, question: &Question, next: &mut Next) -> bool {
        let Question { space, main, direction, .. } = *question;
        if let Some(rest) = self.rest.take() {
            self.chunk_keys = (2 * self.chunk_keys).min(COPIED);
            self.rest =
                self.memtable.visible(space, &rest, main, direction, self.chunk_keys, &mut self.chunk);
        }
        if let Some((key, version)) = self.chunk.pop_front() {
            next.set(key, Some(version));
            return true;
        }
        let Some(rest) = &self.rest else { return false };
        let place = match direction {
            Direction::Forward => &rest.start,
            Direction::Backward => rest.end.as_ref().expect("it ends before a key that was looked at"),
        };
        next.set(place, None);
        true
    }
}

impl Next {
    #[inline(always)] // Spares a scan one copy of each version.
    fn set(&mut self, key: &[u8], version: Option<Version>) {
        self.key.clear();
        self.key.extend_from_slice(key);
        self.version = version;
    }
}

impl ForwardVisible {
    fn advance(&mut self, question: &Question, next: &mut Next) -> Result<bool> {
        let (given, mut hidden) = (self.has_returned.then_some(&next.key[..]), 0usize);
        while let Some(cursor) = &mut self.cursor {
            let Some(version) = cursor.next().map_err(|reason| self.table.corrupt(self.block_at, reason))?
            else {
                self.next_block(question, given)?;
                continue;
            };
            let key = cursor.key();
            if question.range.is_past(key) {
                self.cursor = None;
            } else if version.main <= question.main && given != Some(key) {
                next.set(key, Some(version));
                self.has_returned = true;
                return Ok(true);
            } else if hidden == 0
                && given == Some(key)
                && starts_block(&self.table, self.block_at + 1, question.space, key)
            {
                // The rest of this block is hidden, and so is the start of the one that follows.
                self.next_block(question, given)?;
                hidden = HIDDEN_WALKED - 1;
            } else {
                hidden += 1;
                if hidden.is_multiple_of(HIDDEN_WALKED) {
                    let wanted = wanted_revision(key, given, question.main);
                    cursor
                        .skip_versions(wanted)
                        .map_err(|reason| self.table.corrupt(self.block_at, reason))?;
                }
            }
        }
        Ok(false)
    }

    /// Moves to the next block, skipping blocks that cannot hold a visible version. `given` is the key last returned.
    fn next_block(&mut self, question: &Question, given: Option<&[u8]>) -> Result<()> {
        let Question { space, main, .. } = *question;
        let index = self.table.index();
        let key = self.cursor.as_ref().expect("a block has ended").key();
        // A key with many versions: those before the wanted one, or after it, may fill blocks.
        let wanted = wanted_revision(key, given, main);
        let from = index.seek(space, key, wanted).max(self.block_at + 1);
        match (from..index.of(space).end).find(|at| index.blocks[*at].revisions.min <= main) {
            Some(at) => {
                let block = self.table.block_filling(at, question.fills_cache)?;
                (self.block_at, self.cursor) = (at, Some(Cursor::new(block)));
            }
            None => self.cursor = None,
        }
        Ok(())
    }
}

/// Whether the block at `at` exists, and starts with a version of `key`.
fn starts_block(table: &Table, at: usize, space: Space, key: &[u8]) -> bool {
    table.index().blocks.get(at).is_some_and(|block| block.space == space && block.first_key == key)
}

/// The revision of `key` that a forward scan at revision `main` seeks to. If `key` equals `given`, the key last returned, this sorts after
/// all its versions.
fn wanted_revision(key: &[u8], given: Option<&[u8]>, main: i64) -> Revision {
    if given == Some(key) { BOTTOM } else { Revision { main, sub: u32::MAX } }
}

impl BackwardVisible {
    fn advance(&mut self, question: &Question, next: &mut Next) -> Result<bool> {
        while let Some(position) = self.position {
            let Some(last) = position.checked_sub(1) else {
                self.position = self.previous_interval(question)?.then(|| self.walker.interval().len());
                continue;
            };
            let interval = self.walker.interval();
            let (key, _) = interval.entry(last);
            if key < &question.range.start[..] {
                self.position = None;
                break;
            }
            let first = interval.below(key);
            next.set(key, None);
            let key = &next.key;
            next.version = if first > 0 {
                // All versions of the key are in this interval.
                self.position = Some(first);
                let mut versions = (first..position).map(|at| interval.entry(at).1);
                versions.find(|version| version.main <= question.main).map(detached)
            } else {
                let version = self.walker.find(key, question.main)?;
                self.position = self.walker.seek(key, TOP)?.then(|| self.walker.interval().below(key));
                version
            };
            if next.version.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Moves to the previous restart interval, skipping blocks whose versions are all above the read revision. Returns `false` if there is
    /// none.
    fn previous_interval(&mut self, question: &Question) -> Result<bool> {
        if self.walker.previous_in_block()? {
            return Ok(true);
        }
        let blocks = &self.walker.table().index().blocks;
        let first = self.walker.blocks().start;
        let hidden = |at: &usize| blocks[*at].revisions.min > question.main;
        match (first..self.walker.block_at()).rev().find(|at| !hidden(at)) {
            Some(at) => self.walker.go_to_end_of_block(at),
            None => Ok(false),
        }
    }
}
