//! Optimistic transactions: each reads a snapshot, buffers its writes, and is checked for conflicts when it
//! commits.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::buffer::{WriteBuffer, unchunked};
use super::effects::deletions;
use super::iter::{Iter, Keys};
use super::key_set::KeySet;
use super::scope::{SPACES, Scope};
use super::sequencer::{Basis, Durability, Submitted};
use super::snapshot::Snapshot;
use super::{Db, Keyspace};
use crate::engine::TombstoneHold;
#[cfg(doc)]
use crate::error::Error;
use crate::error::Result;

use crate::table::{Direction, KeyRange};

/// Reads and writes that commit atomically, in any number of keyspaces.
///
/// A transaction reads a snapshot plus its own writes, which stay in memory until it commits. Dropping it
/// discards them. Start one with [`Db::begin`] or [`Db::begin_serializable`], or use [`Db::transact`], which
/// retries after conflicts.
///
/// ```
/// # use keelson_engine::{Db, DbOptions, Error, KeyRange, disk::MemoryDisk};
/// # let db = Db::open_on(std::sync::Arc::new(MemoryDisk::new()), DbOptions::default())?;
/// let mut transaction = db.begin();
/// transaction.put("color", "red");
/// assert_eq!(transaction.get("color")?.unwrap(), "red");
/// assert_eq!(db.get("color")?, None);
/// transaction.commit()?;
/// assert_eq!(db.get("color")?.unwrap(), "red");
/// # Ok::<_, Error>(())
/// ```
#[must_use = "nothing happens before the commit"]
pub struct Transaction {
    snapshot: Snapshot,
    buffer: WriteBuffer,
    /// The read set, if the transaction is serializable.
    reads: Option<Arc<Mutex<KeySet>>>,
    _tombstones: TombstoneHold,
}

impl std::fmt::Debug for Transaction {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Transaction")
            .field("revision", &self.revision())
            .field("serializable", &self.reads.is_some())
            .field("writes", &self.buffer.writes().len())
            .finish_non_exhaustive()
    }
}

/// A commit that has its revision but may not be durable yet. Dropping it does not cancel the commit.
///
/// ```
/// # use keelson_engine::{Db, DbOptions, Error, KeyRange, disk::MemoryDisk};
/// # let db = Db::open_on(std::sync::Arc::new(MemoryDisk::new()), DbOptions::default())?;
/// let (mut first, mut second) = (db.begin(), db.begin());
/// first.put("a", "1");
/// second.put("b", "2");
/// first.submit()?;
/// assert_eq!(second.submit()?.wait()?, 2); // Both are durable now.
/// # Ok::<_, Error>(())
/// ```
pub struct Commit {
    db: Db,
    submitted: Submitted,
}

impl std::fmt::Debug for Commit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Commit").field("revision", &self.revision()).finish_non_exhaustive()
    }
}

impl Transaction {
    pub(super) fn begin(db: &Db, is_serializable: bool) -> Self {
        let reads = is_serializable.then(Arc::default);
        Transaction {
            // Before the snapshot, so that it covers every later change.
            _tombstones: db.sequencer().engine.hold_tombstones(),
            snapshot: db.snapshot(),
            buffer: WriteBuffer::default(),
            reads,
        }
    }

    /// Returns the revision of the transaction's snapshot.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.snapshot.revision()
    }

    /// Returns the value of a key, or `None` if it does not exist. It sees the transaction's own writes.
    ///
    /// # Errors
    /// [`Error::Corrupt`] and [`Error::Io`].
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        self.scoped_get(Scope::DEFAULT, key.as_ref())
    }

    /// As [`Transaction::get`], but lends the value to `read`, as [`Db::get_with`] does.
    ///
    /// # Errors
    /// As [`Transaction::get`].
    pub fn get_with<T>(&self, key: impl AsRef<[u8]>, read: impl FnOnce(&[u8]) -> T) -> Result<Option<T>> {
        self.scoped_get_with(Scope::DEFAULT, key.as_ref(), read)
    }

    /// Iterates over the keys and values in `range`, including the transaction's earlier writes.
    ///
    /// The transaction can write while the iterator exists. The iterator sees none of those writes, in any
    /// keyspace. Rows that it returns after the commit are not checked for conflicts.
    ///
    /// ```
    /// # use keelson_engine::{Db, DbOptions, Error, disk::MemoryDisk};
    /// # let db = Db::open_on(std::sync::Arc::new(MemoryDisk::new()), DbOptions::default())?;
    /// let (users, by_name) = (db.keyspace("users")?, db.keyspace("by name")?);
    /// users.put("7", "Ann")?;
    /// db.transact(|transaction| {
    ///     for row in transaction.range_in(&users, ..) {
    ///         let (id, name) = row?;
    ///         transaction.put_in(&by_name, name, id);
    ///     }
    ///     Ok::<_, Error>(())
    /// })?;
    /// assert_eq!(by_name.get("Ann")?.unwrap(), "7");
    /// # Ok::<_, Error>(())
    /// ```
    #[must_use]
    pub fn range(&self, range: impl Into<KeyRange>) -> Iter<'static> {
        self.scoped_range(Scope::DEFAULT, range.into())
    }

    /// As [`Transaction::range`], without reading the values.
    #[must_use]
    pub fn keys(&self, range: impl Into<KeyRange>) -> Keys<'static> {
        self.range(range).keys()
    }

    /// Sets the value of a key.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.write(Scope::DEFAULT, key.as_ref(), Some(value.as_ref()));
    }

    /// Removes a key, if it exists.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) {
        self.write(Scope::DEFAULT, key.as_ref(), None);
    }

    /// Removes the keys of `range` that this transaction sees, and returns their number.
    ///
    /// A key that another transaction adds to the range meanwhile is a conflict if this one is serializable,
    /// and otherwise stays.
    ///
    /// # Errors
    /// [`Error::Corrupt`], [`Error::Io`], and [`Error::TooLarge`] above 1 GiB of keys. Nothing is removed
    /// then.
    pub fn delete_range(&mut self, range: impl Into<KeyRange>) -> Result<u64> {
        self.scoped_delete_range(Scope::DEFAULT, range.into())
    }

    /// Calls `keep` with each key and value of `range` in order, and removes the keys for which it returns
    /// `false`. Returns their number.
    ///
    /// # Errors
    /// As [`Transaction::delete_range`].
    pub fn retain(
        &mut self,
        range: impl Into<KeyRange>,
        keep: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<u64> {
        self.scoped_retain(Scope::DEFAULT, range.into(), keep)
    }

    /// Removes the first key of `range`, and returns it with its value. Of two transactions that take the
    /// same key, only one commits.
    ///
    /// ```
    /// # use keelson_engine::{Db, DbOptions, Error, KeyRange, disk::MemoryDisk};
    /// # let db = Db::open_on(std::sync::Arc::new(MemoryDisk::new()), DbOptions::default())?;
    /// db.put("jobs/1", "build")?;
    /// let job = db.transact(|transaction| transaction.pop_first(KeyRange::prefix("jobs/")))?;
    /// assert_eq!(job, Some(("jobs/1".into(), "build".into())));
    /// assert_eq!(db.transact(|transaction| transaction.pop_first(..))?, None);
    /// # Ok::<_, Error>(())
    /// ```
    ///
    /// # Errors
    /// As [`Transaction::get`].
    pub fn pop_first(&mut self, range: impl Into<KeyRange>) -> Result<Option<(Bytes, Bytes)>> {
        self.pop(Scope::DEFAULT, range.into(), Direction::Forward)
    }

    /// As [`Transaction::pop_first`], for the last key.
    ///
    /// # Errors
    /// As [`Transaction::get`].
    pub fn pop_last(&mut self, range: impl Into<KeyRange>) -> Result<Option<(Bytes, Bytes)>> {
        self.pop(Scope::DEFAULT, range.into(), Direction::Backward)
    }

    /// As [`Transaction::get`], in a named keyspace.
    ///
    /// # Errors
    /// As [`Transaction::get`].
    pub fn get_in(&self, keyspace: &Keyspace, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        self.scoped_get(keyspace.scope(), key.as_ref())
    }

    /// As [`Transaction::get_with`], in a named keyspace.
    ///
    /// # Errors
    /// As [`Transaction::get`].
    pub fn get_with_in<T>(
        &self,
        keyspace: &Keyspace,
        key: impl AsRef<[u8]>,
        read: impl FnOnce(&[u8]) -> T,
    ) -> Result<Option<T>> {
        self.scoped_get_with(keyspace.scope(), key.as_ref(), read)
    }

    /// As [`Transaction::range`], in a named keyspace.
    #[must_use]
    pub fn range_in(&self, keyspace: &Keyspace, range: impl Into<KeyRange>) -> Iter<'static> {
        self.scoped_range(keyspace.scope(), range.into())
    }

    /// As [`Transaction::keys`], in a named keyspace.
    #[must_use]
    pub fn keys_in(&self, keyspace: &Keyspace, range: impl Into<KeyRange>) -> Keys<'static> {
        self.range_in(keyspace, range).keys()
    }

    /// As [`Transaction::put`], in a named keyspace.
    pub fn put_in(&mut self, keyspace: &Keyspace, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.write(keyspace.scope(), key.as_ref(), Some(value.as_ref()));
    }

    /// As [`Transaction::delete`], in a named keyspace.
    pub fn delete_in(&mut self, keyspace: &Keyspace, key: impl AsRef<[u8]>) {
        self.write(keyspace.scope(), key.as_ref(), None);
    }

    /// As [`Transaction::delete_range`], in a named keyspace.
    ///
    /// # Errors
    /// As [`Transaction::delete_range`].
    pub fn delete_range_in(&mut self, keyspace: &Keyspace, range: impl Into<KeyRange>) -> Result<u64> {
        self.scoped_delete_range(keyspace.scope(), range.into())
    }

    /// As [`Transaction::retain`], in a named keyspace.
    ///
    /// # Errors
    /// As [`Transaction::delete_range`].
    pub fn retain_in(
        &mut self,
        keyspace: &Keyspace,
        range: impl Into<KeyRange>,
        keep: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<u64> {
        self.scoped_retain(keyspace.scope(), range.into(), keep)
    }

    /// As [`Transaction::pop_first`], in a named keyspace.
    ///
    /// # Errors
    /// As [`Transaction::get`].
    pub fn pop_first_in(
        &mut self,
        keyspace: &Keyspace,
        range: impl Into<KeyRange>,
    ) -> Result<Option<(Bytes, Bytes)>> {
        self.pop(keyspace.scope(), range.into(), Direction::Forward)
    }

    /// As [`Transaction::pop_last`], in a named keyspace.
    ///
    /// # Errors
    /// As [`Transaction::get`].
    pub fn pop_last_in(
        &mut self,
        keyspace: &Keyspace,
        range: impl Into<KeyRange>,
    ) -> Result<Option<(Bytes, Bytes)>> {
        self.pop(keyspace.scope(), range.into(), Direction::Backward)
    }

    /// Applies all writes in one revision, and returns it once it is durable, unless the handle is
    /// [unsynced](Db::unsynced). Without writes, it returns the snapshot's revision.
    ///
    /// # Errors
    /// [`Error::Conflict`] if a concurrent commit conflicts with this one: nothing was written, so retry with
    /// a new transaction. [`Error::TooLarge`] above 1 GiB. Otherwise as [`Db::put`].
    pub fn commit(self) -> Result<i64> {
        self.into_commit()?.complete()
    }

    /// As [`Transaction::commit`], but waits for the sync only if 64 MiB are pending. Commits become durable
    /// in the order of submission, so it is enough to wait for the last. Reads and new transactions see a
    /// commit once it is durable, or once it or a later one is made through an [unsynced](Db::unsynced)
    /// handle.
    ///
    /// # Errors
    /// As [`Transaction::commit`].
    pub fn submit(self) -> Result<Commit> {
        let commit = self.into_commit()?;
        let (sequencer, ticket) = (commit.db.sequencer(), commit.submitted.ticket);
        match commit.db.durability {
            Durability::Synced => sequencer.settle_later(ticket)?,
            Durability::Unsynced => sequencer.complete(ticket, Durability::Unsynced)?,
        }
        Ok(commit)
    }

    /// Checks for conflicts, assigns a revision and appends the writes to the log. The transaction must not
    /// be used again after a success.
    pub(super) fn place(&mut self) -> Result<Commit> {
        let (db, revision) = (self.snapshot.db.clone(), self.revision());
        // An iterator on another thread takes one of these locks at a time, and waits for the commit. If that
        // thread has reserved one of the keys, its reservation expires.
        let (reads, writes) = (self.reads.as_ref().map(|reads| reads.lock()), self.buffer.writes());
        let submitted = match writes.len() {
            // The caller may rely on the values that it has read, as after "put unless present".
            0 => Submitted { revision, ticket: db.sequencer().unsynced_ticket().unwrap_or_default() },
            _ => db.sequencer().submit(
                &writes,
                Some(&Basis { revision, reads: reads.as_deref() }),
                db.durability,
            )?,
        };
        Ok(Commit { db, submitted })
    }

    /// Calls [`Transaction::place`] and drops the transaction, so that its buffered writes are freed before
    /// they are applied to the index.
    fn into_commit(mut self) -> Result<Commit> {
        self.place()
    }

    /// Adds the keys that the transaction has read or written to `keys`.
    pub(super) fn add_used_keys(self, keys: &mut KeySet) {
        if let Some(reads) = &self.reads {
            let reads = reads.lock();
            for space in SPACES {
                reads[space].ranges().for_each(|range| keys[space].add(range));
            }
        }
        keys.add_writes(&self.buffer.writes());
    }

    pub(super) fn scoped_get(&self, scope: Scope<'_>, key: &[u8]) -> Result<Option<Bytes>> {
        match self.own_write(scope, key) {
            Some(value) => Ok(value.as_ref().map(unchunked)),
            None => self.snapshot.scoped_get(scope, key),
        }
    }

    fn scoped_get_with<T>(
        &self,
        scope: Scope<'_>,
        key: &[u8],
        read: impl FnOnce(&[u8]) -> T,
    ) -> Result<Option<T>> {
        match self.own_write(scope, key) {
            Some(value) => Ok(value.as_deref().map(read)),
            None => self.snapshot.scoped_get_with(scope, key, read),
        }
    }

    /// The transaction's buffered write of a key. If there is none, the key is added to the read set.
    fn own_write(&self, scope: Scope<'_>, key: &[u8]) -> Option<Option<Bytes>> {
        let index_key = scope.key(key);
        let write = self.buffer.writes()[scope.space()].get(&*index_key).cloned();
        if let (None, Some(reads)) = (&write, &self.reads) {
            reads.lock()[scope.space()].add(KeyRange::single(&index_key));
        }
        write
    }

    fn scoped_range(&self, scope: Scope<'_>, range: KeyRange) -> Iter<'static> {
        Iter::new(self.snapshot.clone(), scope, range, Some(&self.buffer), self.reads.clone())
    }

    /// Buffers a put, or with `None` a deletion.
    pub(super) fn write(&mut self, scope: Scope<'_>, key: &[u8], value: Option<&[u8]>) {
        self.buffer.write(scope, key, value);
    }

    fn scoped_delete_range(&mut self, scope: Scope<'_>, range: KeyRange) -> Result<u64> {
        let deletions = deletions(self.scoped_range(scope, range).index_keys())?;
        Ok(self.buffer.delete_all(scope.space(), deletions))
    }

    fn scoped_retain(
        &mut self,
        scope: Scope<'_>,
        range: KeyRange,
        mut keep: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<u64> {
        let rejected = self
            .scoped_range(scope, range)
            .filter(|pair| !pair.as_ref().is_ok_and(|(key, value)| keep(key, value)));
        let deletions = deletions(rejected.map(|pair| Ok(scope.key(&pair?.0).into_owned().into())))?;
        Ok(self.buffer.delete_all(scope.space(), deletions))
    }

    fn pop(
        &mut self,
        scope: Scope<'_>,
        range: KeyRange,
        direction: Direction,
    ) -> Result<Option<(Bytes, Bytes)>> {
        let pair = self.scoped_range(scope, range).nth_from(direction, 0).transpose()?;
        Ok(pair.inspect(|(key, _)| self.write(scope, key, None)))
    }
}

impl Commit {
    /// Waits until the commit is visible, and as durable as its handle requires.
    pub(super) fn complete(self) -> Result<i64> {
        self.db.sequencer().complete(self.submitted.ticket, self.db.durability)?;
        Ok(self.submitted.revision)
    }

    /// Returns the commit's revision.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.submitted.revision
    }

    /// Waits until the commit is durable and visible, and returns its revision.
    ///
    /// # Errors
    /// [`Error::Io`] or [`Error::Full`] if writing the log failed. Reopen the store to see whether it has the
    /// commit. After a shortage of descriptors, the commit stays queued instead, and is durable once
    /// [`Db::wait_for`] its revision succeeds.
    pub fn wait(self) -> Result<i64> {
        self.db.sequencer().settle(self.submitted.ticket)?;
        Ok(self.submitted.revision)
    }
}
