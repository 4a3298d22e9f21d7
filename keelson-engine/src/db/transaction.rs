//! Transactions: everything or nothing, as if nobody else were there.
//!
//! Nothing is locked. A transaction reads a snapshot and keeps its changes to itself; at the commit it is decided whether somebody
//! got in its way.

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;

use super::Db;
use super::effects::{Writes, deletions};
use super::iter::{Iter, Keys};
use super::reads::Reads;
use super::sequencer::{Basis, Submitted};
use super::snapshot::Snapshot;
use crate::error::{Error, Result};
use crate::log::Ticket;
use crate::table::KeyRange;

/// From this many writes on, a transaction's short keys and values share allocations.
const CHUNKED_WRITES_MIN: usize = 256;
/// Small, because a key among the recent changes keeps its chunk after the commit.
const KEY_CHUNK_BYTES: usize = 1 << 10;
const VALUE_CHUNK_BYTES: usize = 8 << 10;

/// A transaction under way; dropped, it never was. See [`Db::begin`].
#[derive(Debug)]
#[must_use = "nothing happens before the commit"]
pub struct Transaction {
    snapshot: Snapshot,
    writes: Writes,
    /// The unused rest of the current chunks.
    key_chunk: BytesMut,
    value_chunk: BytesMut,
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
        Transaction {
            snapshot: db.snapshot(),
            writes: Writes::new(),
            key_chunk: BytesMut::new(),
            value_chunk: BytesMut::new(),
            reads,
        }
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

    /// As [`Transaction::range`], without reading the values.
    #[must_use]
    pub fn keys(&self, range: impl Into<KeyRange>) -> Keys<'_> {
        self.range(range).keys()
    }

    /// Gives a key a value.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        let (key, value) = (key.as_ref(), value.as_ref());
        if self.writes.len() < CHUNKED_WRITES_MIN {
            self.writes.insert(Bytes::copy_from_slice(key), Some(Bytes::copy_from_slice(value)));
        } else {
            let value = copy_to_chunk(&mut self.value_chunk, VALUE_CHUNK_BYTES, value);
            self.writes.insert(copy_to_chunk(&mut self.key_chunk, KEY_CHUNK_BYTES, key), Some(value));
        }
    }

    /// Removes a key, if it exists.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) {
        self.writes.insert(Bytes::copy_from_slice(key.as_ref()), None);
    }

    /// Removes the keys of `range` that this transaction sees, and returns their number.
    ///
    /// A key that another transaction adds to the range meanwhile is a conflict if this one is serializable, and otherwise stays.
    ///
    /// # Errors
    /// [`Error::Corrupt`], [`Error::Io`], and [`Error::TooLarge`] above 1 GiB of keys. Nothing is removed then.
    pub fn delete_range(&mut self, range: impl Into<KeyRange>) -> Result<u64> {
        let deletions = deletions(self.keys(range))?;
        let count = deletions.len() as u64;
        self.writes.extend(deletions);
        Ok(count)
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
        let Transaction { snapshot, writes, reads, .. } = self;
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

/// Copies `bytes` into `chunk`, which is replaced when it is full. Long ones get an allocation of their own.
fn copy_to_chunk(chunk: &mut BytesMut, chunk_bytes: usize, bytes: &[u8]) -> Bytes {
    if bytes.len() > chunk_bytes / 8 {
        return Bytes::copy_from_slice(bytes);
    }
    if chunk.capacity() < bytes.len() {
        *chunk = BytesMut::with_capacity(chunk_bytes);
    }
    chunk.extend_from_slice(bytes);
    chunk.split().freeze()
}
