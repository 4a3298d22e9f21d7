//! Defines `Keyspace`, the handle of a named set of keys, like a column family. `scope` has the layout of its
//! keys.

use bytes::Bytes;

use super::scope::{self, Scope};
use super::{Db, Feed, History, Iter, Keys, Mismatch, write};
use crate::error::Result;
use crate::table::KeyRange;

/// A named set of keys, like a table or column family. It is separate from the default keyspace and from all
/// others.
///
/// A keyspace exists while it has keys: there is nothing to create, and `delete_range(..)` removes it. All
/// keyspaces of a store share its revisions, compaction and options.
///
/// Snapshots and transactions reach it through their methods that end in `_in`. These use only the handle's
/// name, and always act on their own store.
///
/// ```
/// # use keelson_engine::{Db, DbOptions, Error, KeyRange, disk::MemoryDisk};
/// # let db = Db::open_on(std::sync::Arc::new(MemoryDisk::new()), DbOptions::default())?;
/// let (users, emails) = (db.keyspace("users")?, db.keyspace("emails")?);
/// db.transact(|transaction| {
///     transaction.put_in(&users, "7", "Ann");
///     transaction.put_in(&emails, "ann@example.com", "7");
///     Ok::<_, Error>(())
/// })?;
/// assert_eq!(users.get("7")?.unwrap(), "Ann");
/// assert_eq!(db.get("7")?, None);
/// assert_eq!(db.keyspace_names()?, ["emails", "users"]);
/// # Ok::<_, Error>(())
/// ```
#[derive(Clone)]
#[non_exhaustive]
pub struct Keyspace {
    db: Db,
    prefix: Bytes,
}

impl std::fmt::Debug for Keyspace {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Keyspace").field("name", &self.name()).finish_non_exhaustive()
    }
}

impl Keyspace {
    pub(super) fn new(db: &Db, name: &str) -> Result<Self> {
        Ok(Keyspace { db: db.clone(), prefix: scope::prefix(name)? })
    }

    /// Returns the keyspace's name.
    #[must_use]
    pub fn name(&self) -> &str {
        scope::name(&self.prefix)
    }

    /// As [`Db::get`], in this keyspace.
    ///
    /// # Errors
    /// As [`Db::get`].
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        self.db.scoped_get(self.scope(), key.as_ref())
    }

    /// As [`Db::get_with`], in this keyspace.
    ///
    /// # Errors
    /// As [`Db::get`].
    pub fn get_with<T>(&self, key: impl AsRef<[u8]>, read: impl FnOnce(&[u8]) -> T) -> Result<Option<T>> {
        self.db.scoped_get_with(self.scope(), key.as_ref(), read)
    }

    /// As [`Db::range`], in this keyspace.
    #[must_use]
    pub fn range(&self, range: impl Into<KeyRange>) -> Iter<'static> {
        self.db.snapshot().range_in(self, range)
    }

    /// As [`Db::keys`], in this keyspace.
    #[must_use]
    pub fn keys(&self, range: impl Into<KeyRange>) -> Keys<'static> {
        self.range(range).keys()
    }

    /// As [`Db::history`], in this keyspace.
    #[must_use]
    pub fn history(&self, key: impl AsRef<[u8]>) -> History {
        self.db.snapshot().history_in(self, key)
    }

    /// As [`Db::put`], in this keyspace.
    ///
    /// # Errors
    /// As [`Db::put`].
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<i64> {
        write::one(&self.db, self.scope(), key.as_ref(), Some(value.as_ref()))
    }

    /// As [`Db::delete`], in this keyspace.
    ///
    /// # Errors
    /// As [`Db::delete`].
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Result<i64> {
        write::one(&self.db, self.scope(), key.as_ref(), None)
    }

    /// As [`Db::delete_range`], in this keyspace.
    ///
    /// # Errors
    /// As [`Db::delete_range`].
    pub fn delete_range(&self, range: impl Into<KeyRange>) -> Result<i64> {
        write::delete_range(&self.db, self.scope(), range.into())
    }

    /// As [`Db::compare_and_swap`], in this keyspace.
    ///
    /// # Errors
    /// As [`Db::compare_and_swap`].
    pub fn compare_and_swap(
        &self,
        key: impl AsRef<[u8]>,
        expected: Option<&[u8]>,
        new: Option<&[u8]>,
    ) -> Result<std::result::Result<i64, Mismatch>> {
        write::compare_and_swap(&self.db, self.scope(), key.as_ref(), expected, new)
    }

    /// As [`Db::changes_after`], in this keyspace.
    ///
    /// # Errors
    /// As [`Db::changes_after`].
    pub fn changes_after(&self, revision: i64) -> Result<Feed> {
        self.range_changes_after(.., revision)
    }

    /// As [`Db::range_changes_after`], in this keyspace.
    ///
    /// # Errors
    /// As [`Db::range_changes_after`].
    pub fn range_changes_after(&self, range: impl Into<KeyRange>, revision: i64) -> Result<Feed> {
        Feed::new(&self.db, self.scope(), range.into(), revision)
    }

    pub(super) fn scope(&self) -> Scope<'_> {
        Scope { prefix: &self.prefix }
    }
}
