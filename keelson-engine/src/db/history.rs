//! Lists the versions of one key, by point lookups in the index.
//!
//! The index finds a key's newest version at or below a revision. That is one step backwards. A step forwards
//! bisects the revisions, and remembers the versions that it meets: a few lookups per version on average.

use std::iter::FusedIterator;
use std::sync::Arc;

use bytes::Bytes;

use super::scope::Scope;
use super::{Db, Snapshot};
use crate::engine::Reader;
use crate::error::Result;
use crate::table::{Direction, Version};
use crate::types::Space;

/// An iterator over the puts and deletions of one key, oldest first. It is double-ended, and ends after an
/// error.
///
/// It starts with the value that the key has at the [oldest readable revision](Db::compacted), if any. Later
/// writes and compactions do not affect it: it keeps the files of all versions on disk until it is dropped.
///
/// ```
/// # use keelson_engine::{Db, DbOptions, Error, disk::MemoryDisk};
/// # let db = Db::open_on(std::sync::Arc::new(MemoryDisk::new()), DbOptions::default())?;
/// db.put("color", "red")?;
/// db.delete("color")?;
/// let mut history = db.history("color").rev();
/// let (deletion, put) = (history.next().unwrap()?, history.next().unwrap()?);
/// assert_eq!((deletion.revision, deletion.value), (2, None));
/// assert_eq!((put.revision, put.value), (1, Some("red".into())));
/// # Ok::<_, Error>(())
/// ```
pub struct History {
    reader: Arc<Reader>,
    db: Db,
    space: Space,
    /// The index key (with the keyspace's prefix).
    key: Vec<u8>,
    /// The versions that remain have a revision in `after + 1..=upto`.
    after: i64,
    upto: i64,
    /// Until this is set, `after` is the compaction revision, and excludes the value that the key had then.
    has_started: bool,
    /// Some of the versions above `after`, newest first.
    ahead: Vec<Version>,
}

impl std::fmt::Debug for History {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("History").finish_non_exhaustive()
    }
}

/// A put or deletion in a key's [`History`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyVersion {
    /// The commit's revision.
    pub revision: i64,
    /// The key's new value; `None` if it was deleted.
    pub value: Option<Bytes>,
    /// How many values it has had since it was created; 0 if it was deleted.
    pub version: i64,
}

impl History {
    pub(super) fn new(snapshot: &Snapshot, scope: Scope<'_>, key: &[u8]) -> Self {
        let (engine, upto) = (&snapshot.db.sequencer().engine, snapshot.revision);
        // If the snapshot's revision is compacted, only the version that it sees remains.
        let reader = engine.history_reader(upto).unwrap_or_else(|_| Arc::clone(&snapshot.reader));
        History {
            reader,
            db: snapshot.db.clone(),
            space: scope.space(),
            key: scope.key(key).into_owned(),
            // After the view was taken, so that no merge in it has applied a later compaction.
            after: engine.compacted().min(upto),
            upto,
            has_started: false,
            ahead: Vec::new(),
        }
    }

    /// Skips `skipped` versions at one end without reading their values, and returns the next.
    fn nth_from(&mut self, direction: Direction, skipped: usize) -> Option<Result<KeyVersion>> {
        let next = self.try_nth_from(direction, skipped).transpose();
        if !matches!(next, Some(Ok(_))) {
            (self.after, self.has_started, self.ahead) = (self.upto, true, Vec::new());
        }
        next
    }

    fn try_nth_from(&mut self, direction: Direction, skipped: usize) -> Result<Option<KeyVersion>> {
        if !std::mem::replace(&mut self.has_started, true)
            && let Some(first) = self.look_up(self.after)?.filter(|first| !first.is_tombstone())
        {
            self.after = first.main - 1;
        }
        for _ in 0..skipped {
            if self.pop(direction)?.is_none() {
                return Ok(None);
            }
        }
        let Some(Version { main, version, value, .. }) = self.pop(direction)? else { return Ok(None) };
        let value = value.map(|value| self.db.sequencer().engine.cached_value(value)).transpose()?;
        Ok(Some(KeyVersion { revision: main, value, version }))
    }

    fn pop(&mut self, direction: Direction) -> Result<Option<Version>> {
        Ok(match direction {
            Direction::Forward => self.oldest()?.inspect(|oldest| self.after = oldest.main),
            Direction::Backward => self.newest(self.upto)?.inspect(|newest| self.upto = newest.main - 1),
        })
    }

    /// The oldest version that remains.
    fn oldest(&mut self) -> Result<Option<Version>> {
        loop {
            let upto = self.ahead.last().map_or(self.upto, |known| known.main - 1);
            let Some(older) = self.newest(upto)? else {
                return Ok(self.ahead.pop().filter(|oldest| oldest.main <= self.upto));
            };
            let middle = self.newest(self.after + (older.main - self.after) / 2)?;
            self.ahead.push(older);
            self.ahead.extend(middle);
        }
    }

    /// The newest version above `after`, up to revision `upto`.
    fn newest(&self, upto: i64) -> Result<Option<Version>> {
        if upto <= self.after {
            return Ok(None);
        }
        Ok(self.look_up(upto)?.filter(|version| version.main > self.after))
    }

    fn look_up(&self, revision: i64) -> Result<Option<Version>> {
        self.db.sequencer().engine.noted(self.reader.view.newest_version(self.space, &self.key, revision))
    }
}

impl Iterator for History {
    type Item = Result<KeyVersion>;

    fn next(&mut self) -> Option<Self::Item> {
        self.nth_from(Direction::Forward, 0)
    }

    fn nth(&mut self, n: usize) -> Option<Self::Item> {
        self.nth_from(Direction::Forward, n)
    }

    fn last(mut self) -> Option<Self::Item> {
        self.next_back()
    }
}

impl DoubleEndedIterator for History {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.nth_from(Direction::Backward, 0)
    }

    fn nth_back(&mut self, n: usize) -> Option<Self::Item> {
        self.nth_from(Direction::Backward, n)
    }
}

impl FusedIterator for History {}
