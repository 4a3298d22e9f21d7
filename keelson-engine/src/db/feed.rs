//! Implements the change feed, which reads committed changes from the log in revision order. A feed keeps no
//! history. While it waits, commits to other keys do not wake it (see `waiters`).

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::Db;
use super::effects::{self, GROUP};
use super::scope::{Scope, prefix_len};
use super::threads::now;
use super::waiters::{Waiter, Waiters};
use crate::batch::{self, StoredOp};
use crate::error::{Error, Result};
use crate::log::Entry;
use crate::table::KeyRange;

/// Maximum bytes per log read, unless a single transaction is larger.
const READ_BYTES: usize = 256 << 10;

/// The changes to a keyspace or to one range of it, in revision order.
///
/// A feed reads the log, so it can start at any retained revision, and a slow one delays no writer. It does
/// not hold back compaction.
///
/// ```
/// # use keelson_engine::{Db, DbOptions, Error, KeyRange, disk::MemoryDisk};
/// # let db = Db::open_on(std::sync::Arc::new(MemoryDisk::new()), DbOptions::default())?;
/// use std::time::Duration;
///
/// let mut feed = db.range_changes_after(KeyRange::prefix("jobs/"), db.revision())?;
/// db.put("users/ann", "admin")?;
/// db.put("jobs/1", "ready")?;
/// let changes = feed.next_within(Duration::from_secs(1))?.unwrap();
/// assert_eq!(changes.keys[0].key, "jobs/1");
/// assert_eq!(feed.next_within(Duration::ZERO)?, None);
/// # Ok::<_, Error>(())
/// ```
pub struct Feed {
    db: Db,
    waiter: Arc<Waiter>,
    /// The last revision that was returned or skipped.
    revision: i64,
    /// Log entries that were read ahead and not yet processed.
    ahead: VecDeque<Entry>,
}

/// Ends a [`Feed`] from another thread. It does not keep the store open.
///
/// ```
/// # use keelson_engine::{Db, DbOptions, Error, disk::MemoryDisk};
/// # let db = Db::open_on(std::sync::Arc::new(MemoryDisk::new()), DbOptions::default())?;
/// let mut feed = db.changes_after(db.revision())?;
/// let canceller = feed.canceller();
/// let consumer = std::thread::spawn(move || feed.next_within(std::time::Duration::MAX));
/// canceller.cancel();
/// assert!(matches!(consumer.join().unwrap(), Err(Error::Cancelled)));
/// db.close()?;
/// # Ok::<_, Error>(())
/// ```
#[derive(Debug, Clone)]
pub struct FeedCanceller {
    waiter: Arc<Waiter>,
    waiters: Arc<Waiters>,
}

impl FeedCanceller {
    /// Makes a waiting [`Feed::next_within`] and all later calls return [`Error::Cancelled`]. A new feed can
    /// resume after [`Feed::revision`].
    pub fn cancel(&self) {
        self.waiters.cancel(&self.waiter);
    }
}

impl std::fmt::Debug for Feed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Feed").field("revision", &self.revision).finish_non_exhaustive()
    }
}

/// The changes that one commit made to the keys of a [`Feed`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Changes {
    /// The commit's revision.
    pub revision: i64,
    /// One change per key, in key order.
    pub keys: Vec<Change>,
}

/// A put or deletion of one key.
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
    pub(super) fn new(db: &Db, scope: Scope<'_>, range: KeyRange, revision: i64) -> Result<Self> {
        let latest = db.revision();
        if revision > latest {
            return Err(Error::Future { asked: revision, latest });
        }
        let oldest = db.compacted();
        if revision < oldest {
            return Err(Error::Compacted { oldest });
        }
        Ok(Feed {
            db: db.clone(),
            waiter: Waiter::new(scope.space(), scope.range(range)),
            revision,
            ahead: VecDeque::new(),
        })
    }

    /// Returns the last revision that the feed has returned or skipped. A new feed can resume after it.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Returns a handle that ends this feed, even while it waits.
    #[must_use]
    pub fn canceller(&self) -> FeedCanceller {
        FeedCanceller {
            waiter: Arc::clone(&self.waiter),
            waiters: Arc::clone(&self.db.sequencer().turns.feeds),
        }
    }

    /// Returns the next revision that changed one of the feed's keys. Waits for up to `most`, and returns
    /// `None` if there is none by then. Revisions that were committed before the call are searched even if
    /// that takes longer.
    ///
    /// # Errors
    /// [`Error::Compacted`] if compaction has overtaken the feed: take a snapshot, and start a new feed after
    /// its revision. [`Error::Corrupt`] and [`Error::Io`] from the log. [`Error::Cancelled`] after
    /// [`FeedCanceller::cancel`].
    pub fn next_within(&mut self, most: Duration) -> Result<Option<Changes>> {
        let (began, committed) = (now(), self.db.revision());
        let mut left = most;
        loop {
            self.check_cancelled()?;
            if self.ahead.is_empty() {
                if !self.wait(left)? {
                    return Ok(None);
                }
                self.read_ahead()?;
            }
            let next = self.revision + 1;
            let entry = self.ahead.front().expect("a revision that can be read is in the log");
            assert_eq!(effects::revision(entry), next, "the log has a gap");
            let keys = self.changes_in(entry)?;
            self.ahead.pop_front();
            self.revision = next;
            if !keys.is_empty() {
                return Ok(Some(Changes { revision: next, keys }));
            }
            left = most.saturating_sub(now() - began);
            if left.is_zero() && next >= committed {
                return Ok(None);
            }
        }
    }

    /// Waits for up to `most` until there is a revision to read, and returns whether there is. Skips the
    /// revisions that change none of the feed's keys meanwhile.
    fn wait(&mut self, most: Duration) -> Result<bool> {
        let sequencer = self.db.sequencer();
        let engine = &sequencer.engine;
        if engine.revision() > self.revision {
            return Ok(true);
        }
        let (began, after, mut result) = (now(), self.revision, Ok(()));
        self.revision = sequencer.turns.feeds.wait(engine, &self.waiter, after, || {
            // A store without threads writes a submitted commit only if a caller waits for it.
            result = if sequencer.submitted() > after {
                sequencer.sync().map(drop)
            } else {
                engine.log().poisoned().map_or(Ok(()), Err)
            };
            if result.is_ok() { most.saturating_sub(now() - began) } else { Duration::ZERO }
        });
        sequencer.turns.check();
        self.check_cancelled()?;
        if engine.revision() > self.revision {
            return Ok(true);
        }
        result?;
        engine.log().poisoned().map_or(Ok(false), Err)
    }

    fn check_cancelled(&self) -> Result<()> {
        if self.waiter.is_cancelled() { Err(Error::Cancelled) } else { Ok(()) }
    }

    /// Decodes the changes to the feed's keys in `entry`. Keys and values are copied, because a slice would
    /// keep the whole commit in memory.
    fn changes_in(&self, entry: &Entry) -> Result<Vec<Change>> {
        let (engine, mut changes) = (&self.db.sequencer().engine, Vec::new());
        for stored in effects::ops(entry)? {
            let (space, StoredOp { op, compression }) = stored?;
            if space != self.waiter.space || !self.waiter.range.contains(&op.key) {
                continue;
            }
            let key = Bytes::copy_from_slice(&op.key[prefix_len(space, &op.key)..]);
            changes.push(match op.change {
                batch::Change::Delete => Change { key, value: None, version: 0 },
                batch::Change::Put { value, version, .. } => {
                    let value = match compression {
                        Some(compression) => {
                            engine.decompress(effects::revision(entry), &value, compression)?
                        }
                        None => Bytes::copy_from_slice(&value),
                    };
                    Change { key, value: Some(value), version }
                }
            });
        }
        Ok(changes)
    }

    fn read_ahead(&mut self) -> Result<()> {
        let engine = &self.db.sequencer().engine;
        let (next, end) = (self.revision + 1, engine.revision() + 1);
        let entries = engine.log().entries(GROUP, next.cast_unsigned(), end.cast_unsigned(), READ_BYTES);
        // Checked after the read: entries that are not compacted now were present during it.
        let oldest = engine.compacted();
        if next <= oldest {
            return Err(Error::Compacted { oldest });
        }
        self.ahead.extend(entries?);
        Ok(())
    }
}
