//! One version per key, the newest at or below a revision, of a range in either direction: what a scan is
//! made of.
//!
//! A source gives tombstones too: they hide what an older source has. [`MergedVisible`] takes, for each key,
//! the version of the newest source that has one, since sources are cut by time.
//!
//! A memtable may have very many keys that are newer than what is asked for. It is searched no further than the merge has
//! come ([`Next::Unknown`]): else each step of a long list would look at all of them.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use super::block::Cursor;
use super::memtable::Memtable;
use super::reader::{Table, detached};
use super::walker::Walker;
use super::{Direction, Found, KeyRange};
use crate::error::Result;
use crate::types::{Revision, Space};

/// Above every revision.
const TOP: Revision = Revision { main: i64::MAX, sub: u32::MAX };
/// Below every revision.
const BOTTOM: Revision = Revision { main: i64::MIN, sub: 0 };

/// Maximum keys copied from a memtable at once. A scan needs fewer if the memtable has few keys among many older ones, while a long
/// sequence costs one search per chunk.
const COPIED: usize = 32;
/// Keys of the first chunk at least. Chunks double up to [`COPIED`].
const COPIED_MIN: usize = 6;
/// Hidden versions in a row after which a scan seeks within its block. Decoding them costs about as much as the seek.
const HIDDEN_WALKED: usize = 8;

/// What is asked of each source.
#[derive(Debug, Clone)]
pub(crate) struct Question {
    pub(crate) space: Space,
    pub(crate) range: KeyRange,
    /// Only versions at or below this main revision exist.
    pub(crate) main: i64,
    pub(crate) direction: Direction,
}

/// The visible versions of one source.
#[derive(Debug)]
pub(crate) enum Visible {
    Memory(MemoryVisible),
    Tables(Box<TablesVisible>),
}

/// The visible versions of a row of non-overlapping tables.
#[derive(Debug)]
pub(crate) struct TablesVisible {
    question: Question,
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

/// Those of a memtable, copied out in chunks.
#[derive(Debug)]
pub(crate) struct MemoryVisible {
    memtable: Arc<Memtable>,
    question: Question,
    /// What is not copied out yet.
    rest: Option<KeyRange>,
    chunk: VecDeque<Found>,
    /// Keys of the next chunk.
    chunk_keys: usize,
}

/// Those of a table, keys ascending.
#[derive(Debug)]
struct ForwardVisible {
    table: Arc<Table>,
    question: Question,
    block_at: usize,
    /// Position in that block; `None` at the end.
    cursor: Option<Cursor>,
    /// The key given last.
    given: Option<Vec<u8>>,
}

/// Those of a table, keys descending.
#[derive(Debug)]
struct BackwardVisible {
    walker: Walker,
    question: Question,
    /// Entries of the walker's interval before this position are still to come; `None` at the end. The
    /// entry at the position, if any, has another key than the one before it.
    position: Option<usize>,
}

/// The next item of a source.
#[derive(Debug)]
enum Next {
    Found(Found),
    /// No visible key yet. The source has not been searched beyond this key: from it on in a forward scan, before it in a backward scan.
    Unknown(Bytes),
    End,
}

impl Visible {
    /// A source over a memtable, for a scan that expects to take `expected_keys`.
    pub(crate) fn of_memtable(memtable: Arc<Memtable>, question: Question, expected_keys: usize) -> Self {
        let chunk_keys = expected_keys.saturating_add(1).clamp(COPIED_MIN, COPIED);
        let rest = Some(question.range.clone());
        Visible::Memory(MemoryVisible {
            memtable,
            question,
            rest,
            chunk: VecDeque::with_capacity(COPIED_MIN),
            chunk_keys,
        })
    }

    /// A source over a row of sorted, non-overlapping tables.
    ///
    /// # Errors
    /// As [`Table::block`].
    ///
    /// # Panics
    /// If the row is empty.
    pub(crate) fn of_tables(row: &[Arc<Table>], question: Question) -> Result<Self> {
        let mut tables = row.to_vec();
        if question.direction == Direction::Backward {
            tables.reverse();
        }
        let mut rest = tables.into_iter();
        let current = InTable::new(rest.next().expect("a row has tables"), question.clone())?;
        Ok(Visible::Tables(Box::new(TablesVisible { question, current, rest })))
    }

    fn next(&mut self) -> Result<Next> {
        match self {
            Visible::Memory(source) => Ok(source.next()),
            Visible::Tables(source) => Ok(source.next()?.map_or(Next::End, Next::Found)),
        }
    }
}

impl TablesVisible {
    fn next(&mut self) -> Result<Option<Found>> {
        loop {
            if let Some(found) = self.current.next()? {
                return Ok(Some(found));
            }
            let Some(table) = self.rest.next() else { return Ok(None) };
            self.current = InTable::new(table, self.question.clone())?;
        }
    }
}

impl InTable {
    fn new(table: Arc<Table>, question: Question) -> Result<Self> {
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
                Ok(InTable::Forward(ForwardVisible { table, question, block_at, cursor, given: None }))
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
                Ok(InTable::Backward(BackwardVisible { walker, question, position }))
            }
        }
    }

    fn next(&mut self) -> Result<Option<Found>> {
        match self {
            InTable::Forward(source) => source.next(),
            InTable::Backward(source) => source.next(),
        }
    }
}

impl MemoryVisible {
    fn next(&mut self) -> Next {
        if self.chunk.is_empty() {
            let Some(rest) = self.rest.take() else { return Next::End };
            let Question { space, main, direction, .. } = self.question;
            self.rest =
                self.memtable.visible(space, &rest, main, direction, self.chunk_keys, &mut self.chunk);
            self.chunk_keys = (2 * self.chunk_keys).min(COPIED);
        }
        match (self.chunk.pop_front(), &self.rest) {
            (Some(found), _) => Next::Found(found),
            (None, None) => Next::End,
            (None, Some(rest)) => Next::Unknown(match self.question.direction {
                Direction::Forward => rest.start.clone(),
                Direction::Backward => rest.end.clone().expect("it ends before a key that was looked at"),
            }),
        }
    }
}

impl ForwardVisible {
    fn next(&mut self) -> Result<Option<Found>> {
        let mut hidden = 0usize;
        while let Some(cursor) = &mut self.cursor {
            let Some(version) = cursor.next().map_err(|reason| self.table.corrupt(self.block_at, reason))?
            else {
                self.next_block()?;
                continue;
            };
            let key = cursor.key();
            if self.question.range.is_past(key) {
                self.cursor = None;
            } else if version.main <= self.question.main && self.given.as_deref() != Some(key) {
                let given = self.given.get_or_insert_default();
                given.clear();
                given.extend_from_slice(key);
                return Ok(Some(Found { key: Bytes::copy_from_slice(key), version }));
            } else {
                hidden += 1;
                if hidden.is_multiple_of(HIDDEN_WALKED) {
                    let wanted = wanted_revision(key, self.given.as_deref(), self.question.main);
                    cursor
                        .skip_versions(wanted)
                        .map_err(|reason| self.table.corrupt(self.block_at, reason))?;
                }
            }
        }
        Ok(None)
    }

    /// Goes to the next block, past those that hold nothing but hidden versions.
    fn next_block(&mut self) -> Result<()> {
        let Question { space, main, .. } = self.question;
        let index = self.table.index();
        let key = self.cursor.as_ref().expect("a block has ended").key();
        // A key with many versions: those before the wanted one, or after it, may fill blocks.
        let wanted = wanted_revision(key, self.given.as_deref(), main);
        let from = index.seek(space, key, wanted).max(self.block_at + 1);
        match (from..index.of(space).end).find(|at| index.blocks[*at].revisions.min <= main) {
            Some(at) => (self.block_at, self.cursor) = (at, Some(Cursor::new(self.table.block(at)?))),
            None => self.cursor = None,
        }
        Ok(())
    }
}

/// Where a forward scan at `main` continues among the versions of `key`, if it returned the key `given` last.
fn wanted_revision(key: &[u8], given: Option<&[u8]>, main: i64) -> Revision {
    if given == Some(key) { BOTTOM } else { Revision { main, sub: u32::MAX } }
}

impl BackwardVisible {
    fn next(&mut self) -> Result<Option<Found>> {
        while let Some(position) = self.position {
            let Some(last) = position.checked_sub(1) else {
                self.position = self.previous_interval()?.then(|| self.walker.interval().len());
                continue;
            };
            let interval = self.walker.interval();
            let (key, _) = interval.entry(last);
            if key < &self.question.range.start[..] {
                self.position = None;
                break;
            }
            let first = interval.below(key);
            let key = Bytes::copy_from_slice(key);
            let version = if first > 0 {
                // All versions of the key are in this interval.
                self.position = Some(first);
                let mut versions = (first..position).map(|at| interval.entry(at).1);
                versions.find(|version| version.main <= self.question.main).map(detached)
            } else {
                let Question { space, main, .. } = self.question;
                let version = self.walker.table().find(space, &key, main)?;
                self.position = self.walker.seek(&key, TOP)?.then(|| self.walker.interval().below(&key));
                version
            };
            if let Some(version) = version {
                return Ok(Some(Found { key, version }));
            }
        }
        Ok(None)
    }

    /// Goes to the interval before, past blocks that hold nothing but hidden versions.
    fn previous_interval(&mut self) -> Result<bool> {
        if self.walker.previous_in_block()? {
            return Ok(true);
        }
        let blocks = &self.walker.table().index().blocks;
        let first = self.walker.blocks().start;
        let hidden = |at: &usize| blocks[*at].revisions.min > self.question.main;
        match (first..self.walker.block_at()).rev().find(|at| !hidden(at)) {
            Some(at) => self.walker.go_to_end_of_block(at),
            None => Ok(false),
        }
    }
}

/// The visible versions over all sources.
#[derive(Debug)]
pub(crate) struct MergedVisible {
    direction: Direction,
    /// Newest first, each with what it gives next.
    sources: Vec<(Visible, Next)>,
}

impl MergedVisible {
    /// Merges `sources`, which stand from the newest to the oldest.
    ///
    /// # Errors
    /// As [`Table::block`].
    pub(crate) fn new(direction: Direction, sources: Vec<Visible>) -> Result<Self> {
        let with_next = |mut source: Visible| source.next().map(|next| (source, next));
        let mut sources: Vec<_> = sources.into_iter().map(with_next).collect::<Result<_>>()?;
        sources.retain(|(_, next)| !matches!(next, Next::End));
        Ok(MergedVisible { direction, sources })
    }

    /// The next key with its version, which may be a tombstone.
    ///
    /// # Errors
    /// As [`Table::block`].
    #[inline(always)] // Spares a scan one copy of each version.
    pub(crate) fn next(&mut self) -> Result<Option<Found>> {
        let (due, shared) = loop {
            if let [(_, Next::Found(_))] = self.sources[..] {
                break (0, false);
            }
            let (due, shared) = self.due();
            let key = due.map(|(_, key)| key);
            let unknown = self.sources.iter().position(|(_, next)| match (next, key) {
                (Next::Unknown(place), Some(key)) => match self.direction {
                    Direction::Forward => key >= place,
                    Direction::Backward => key < place,
                },
                (Next::Unknown(_), None) => true,
                _ => false,
            });
            match (unknown, due) {
                (Some(at), _) => {
                    let (source, next) = &mut self.sources[at];
                    *next = source.next()?;
                }
                (None, Some((due, _))) => break (due, shared),
                (None, None) => return Ok(None),
            }
        };
        let (source, next) = &mut self.sources[due];
        let Next::Found(found) = std::mem::replace(next, source.next()?) else {
            unreachable!("it has a key")
        };
        if shared {
            for (source, next) in &mut self.sources[due + 1..] {
                if matches!(next, Next::Found(next) if next.key == found.key) {
                    *next = source.next()?;
                }
            }
        }
        Ok(Some(found))
    }

    /// The next of the keys found, with the newest source that has it, and whether others have it too.
    fn due(&self) -> (Option<(usize, &Bytes)>, bool) {
        let mut due: Option<(usize, &Bytes)> = None;
        let mut shared = false;
        for (at, (_, next)) in self.sources.iter().enumerate() {
            let Next::Found(found) = next else { continue };
            let order = due.map_or(Ordering::Less, |(_, best)| match self.direction {
                Direction::Forward => found.key.cmp(best),
                Direction::Backward => best.cmp(&found.key),
            });
            match order {
                Ordering::Less => (due, shared) = (Some((at, &found.key)), false),
                Ordering::Equal => shared = true,
                Ordering::Greater => {}
            }
        }
        (due, shared)
    }
}
