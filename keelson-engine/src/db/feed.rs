//! What changed, revision by revision, read from the log: the past first, then whatever comes.
//!
//! A feed is a cursor. One that nobody reads costs nothing, and keeps nothing.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;

use super::Db;
use super::effects::{self, GROUP};
use crate::batch::{self, StoredOp};
use crate::error::{Error, Result};
use crate::log::Entry;

/// Bytes of the log that are read at once, but for a single longer transaction.
const READ_BYTES: usize = 256 << 10;

/// See [`Db::changes_after`].
#[derive(Debug)]
pub struct Feed {
    db: Db,
    /// The last revision that was told.
    revision: i64,
    /// What was read of those that follow.
    ahead: VecDeque<Entry>,
}

/// All that one revision changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Changes {
    /// The revision.
    pub revision: i64,
    /// Its changes, one of each key, in the order of the keys.
    pub keys: Vec<Change>,
}

/// What became of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The key.
    pub key: Bytes,
    /// Its new value; `None` if it was deleted.
    pub value: Option<Bytes>,
    /// How many values it has had since it was created; 0 if it was deleted.
    pub version: i64,
}

impl Feed {
    /// # Errors
    /// [`Error::Compacted`] and [`Error::Future`].
    pub(super) fn new(db: &Db, revision: i64) -> Result<Self> {
        let latest = db.revision();
        if revision > latest {
            return Err(Error::Future { asked: revision, latest });
        }
        let oldest = db.compacted();
        if revision < oldest {
            return Err(Error::Compacted { oldest });
        }
        Ok(Feed { db: db.clone(), revision, ahead: VecDeque::new() })
    }

    /// The last revision that was told: another feed goes on from there.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The changes of the next revision; waits for them for `most` at most, and returns `None` if there are none by then.
    ///
    /// # Errors
    /// [`Error::Compacted`] if they were given up: take a snapshot, and a new feed from its revision. [`Error::Corrupt`] and
    /// [`Error::Io`] from the log.
    pub fn next_within(&mut self, most: Duration) -> Result<Option<Changes>> {
        let next = self.revision + 1;
        if self.ahead.is_empty() {
            if !self.db.wait_for(next, most)? {
                return Ok(None);
            }
            self.read_ahead()?;
        }
        let entry = self.ahead.front().expect("a revision that can be read is in the log");
        assert!(effects::revision(entry) == next, "revision {next} is told as {}", effects::revision(entry));
        let engine = &self.db.sequencer().engine;
        let change = |StoredOp { op, compression }| match op.change {
            batch::Change::Delete => Ok(Change { key: op.key, value: None, version: 0 }),
            batch::Change::Put { mut value, version, .. } => {
                if let Some(compression) = compression {
                    value = engine.decompress(next, &value, compression)?;
                }
                Ok(Change { key: op.key, value: Some(value), version })
            }
        };
        let keys = effects::ops(entry)?.into_iter().map(change).collect::<Result<_>>()?;
        self.ahead.pop_front();
        self.revision = next;
        Ok(Some(Changes { revision: next, keys }))
    }

    fn read_ahead(&mut self) -> Result<()> {
        let engine = &self.db.sequencer().engine;
        let (next, end) = (self.revision + 1, engine.revision() + 1);
        let entries = engine.log().entries(GROUP, next.cast_unsigned(), end.cast_unsigned(), READ_BYTES);
        // Looked at after reading: what was not given up by then was there.
        let oldest = engine.compacted();
        if next <= oldest {
            return Err(Error::Compacted { oldest });
        }
        self.ahead.extend(entries?);
        Ok(())
    }
}
