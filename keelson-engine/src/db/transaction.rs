//! Transactions: everything or nothing, as if nobody else were there.
//!
//! Nothing is locked. A transaction reads a snapshot and keeps its changes to itself; at the commit it is decided whether somebody
//! got in its way.

use bytes::Bytes;
use parking_lot::Mutex;

use super::Db;
use super::effects::Writes;
use super::iter::Iter;
use super::reads::Reads;
use super::sequencer::{Basis, Submitted};
use super::snapshot::Snapshot;
use crate::error::{Error, Result};
use crate::log::Ticket;
use crate::table::KeyRange;

/// A transaction under way; dropped, it never was. See [`Db::begin`].
#[derive(Debug)]
#[must_use = "nothing happens before the commit"]
pub struct Transaction {
    snapshot: Snapshot,
    writes: Writes,
    /// What it has read, if that is to hold until the commit.
    reads: Option<Mutex<Reads>>,
}

/// A committed transaction that may not be durable yet. Dropped, it becomes so all the same, soon.
#[derive(Debug)]
pub struct Commit {
    db: Db,
    submitted: Submitted,
}

impl Transaction {
    pub(super) fn begin(db: &Db, is_serializable: bool) -> Self {
        let reads = is_serializable.then(Mutex::default);
        Transaction { snapshot: db.snapshot(), writes: Writes::new(), reads }
    }

    /// The revision that it reads.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.snapshot.revision()
    }

    /// The value of a key, as this transaction has left it; `None` if it does not exist.
    ///
    /// # Errors
    /// [`Error::Corrupt`](Error::Corrupt) and [`Error::Io`](Error::Io).
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        let key = key.as_ref();
        if let Some(value) = self.writes.get(key) {
            return Ok(value.clone());
        }
        if let Some(reads) = &self.reads {
            reads.lock().add(KeyRange::single(key));
        }
        self.snapshot.get(key)
    }

    /// The keys of `range` with their values, as this transaction has left them.
    #[must_use]
    pub fn range(&self, range: impl Into<KeyRange>) -> Iter<'_> {
        Iter::new(self.snapshot.clone(), range.into(), Some(&self.writes), self.reads.as_ref())
    }

    /// Gives a key a value.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        let value = Bytes::copy_from_slice(value.as_ref());
        self.writes.insert(Bytes::copy_from_slice(key.as_ref()), Some(value));
    }

    /// Removes a key, if it exists.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) {
        self.writes.insert(Bytes::copy_from_slice(key.as_ref()), None);
    }

    /// Makes all changes at once, in one revision, and returns that once it is durable. If there are none, it returns the
    /// revision that was read.
    ///
    /// # Errors
    /// [`Error::Conflict`](Error::Conflict) if another transaction got in the way: nothing has changed, begin again.
    /// [`Error::TooLarge`](Error::TooLarge) from 1 GiB on; the others are those of [`Db::put`].
    pub fn commit(self) -> Result<i64> {
        self.place()?.wait()
    }

    /// As [`Transaction::commit`], but does not wait for the disk: a thread can commit many transactions and wait for the last.
    /// They become durable in the order in which they were submitted, and are seen by readers, and by transactions that begin,
    /// once they are.
    ///
    /// # Errors
    /// As there.
    pub fn submit(self) -> Result<Commit> {
        let commit = self.place()?;
        commit.db.sequencer().turns.ring(commit.submitted.ticket);
        Ok(commit)
    }

    /// Gives the transaction its place in the order.
    fn place(self) -> Result<Commit> {
        let Transaction { snapshot, writes, reads } = self;
        let (db, revision) = (snapshot.db.clone(), snapshot.revision());
        if writes.is_empty() {
            return Ok(Commit { db, submitted: Submitted { revision, ticket: Ticket::default() } });
        }
        let reads = reads.map(Mutex::into_inner).unwrap_or_default();
        match db.sequencer().submit(&writes, Some(&Basis { revision, reads })) {
            Ok(submitted) => Ok(Commit { db, submitted }),
            Err(Error::Conflict) => {
                // Whoever begins again is to see what got in the way.
                db.sequencer().sync()?;
                Err(Error::Conflict)
            }
            Err(error) => Err(error),
        }
    }
}

impl Commit {
    /// The revision that the transaction made.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.submitted.revision
    }

    /// Waits until the transaction is durable and can be read; returns its revision.
    ///
    /// # Errors
    /// [`Error::Io`](Error::Io) and [`Error::Full`](Error::Full) if the log failed: whether it is there is told by
    /// the next start.
    pub fn wait(self) -> Result<i64> {
        self.db.sequencer().settle(self.submitted.ticket)?;
        Ok(self.submitted.revision)
    }
}
