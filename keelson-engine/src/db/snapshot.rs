//! Snapshots: consistent, read-only views of the embedded store at one revision.

use std::sync::Arc;

use bytes::Bytes;

use super::iter::{Iter, Keys};
use super::scope::{self, Scope};
use super::{Db, History, Keyspace};
use crate::engine::{Engine, Reader};
use crate::error::{Error, Result};
use crate::mvcc::view::View;
use crate::table::{KeyMeta, KeyRange};
use crate::types::Value;

/// A consistent view of all keyspaces at one revision. It is cheap to take and to clone.
///
/// Later writes and compactions do not affect it. It keeps its files on disk and its memtables in memory
/// until it is dropped.
///
/// ```
/// # use keelson_engine::{Db, DbOptions, Error, KeyRange, disk::MemoryDisk};
/// # let db = Db::open_on(std::sync::Arc::new(MemoryDisk::new()), DbOptions::default())?;
/// db.put("color", "red")?;
/// let snapshot = db.snapshot();
/// db.delete("color")?;
/// assert_eq!(snapshot.get("color")?.unwrap(), "red");
/// assert_eq!(snapshot.count(..)?, 1);
/// # Ok::<_, Error>(())
/// ```
#[derive(Clone)]
pub struct Snapshot {
    pub(super) db: Db,
    pub(super) revision: i64,
    pub(super) reader: Arc<Reader>,
}

impl std::fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Snapshot").field("revision", &self.revision).finish_non_exhaustive()
    }
}

impl Snapshot {
    /// # Errors
    /// [`Error::Compacted`] and [`Error::Future`].
    pub(super) fn take(db: &Db, revision: i64) -> Result<Self> {
        let engine = &db.sequencer().engine;
        let latest = engine.revision();
        if revision > latest {
            return Err(Error::Future { asked: revision, latest });
        }
        Ok(Snapshot { db: db.clone(), revision, reader: engine.reader(revision)? })
    }

    /// Returns the revision that the snapshot reads.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Returns the value of a key, or `None` if it does not exist.
    ///
    /// # Errors
    /// [`Error::Corrupt`] and [`Error::Io`].
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        self.scoped_get(Scope::DEFAULT, key.as_ref())
    }

    /// As [`Snapshot::get`], but lends the value to `read`, as [`Db::get_with`] does.
    ///
    /// # Errors
    /// As [`Snapshot::get`].
    pub fn get_with<T>(&self, key: impl AsRef<[u8]>, read: impl FnOnce(&[u8]) -> T) -> Result<Option<T>> {
        self.scoped_get_with(Scope::DEFAULT, key.as_ref(), read)
    }

    /// Returns a key's revisions and version without reading its value, or `None` if it does not exist.
    ///
    /// # Errors
    /// [`Error::Corrupt`] and [`Error::Io`].
    pub fn meta(&self, key: impl AsRef<[u8]>) -> Result<Option<KeyMeta>> {
        self.scoped_meta(Scope::DEFAULT, key.as_ref())
    }

    /// Counts the keys in `range`. The cost does not depend on their number.
    ///
    /// # Errors
    /// [`Error::Corrupt`] and [`Error::Io`].
    pub fn count(&self, range: impl Into<KeyRange>) -> Result<u64> {
        self.scoped_count(Scope::DEFAULT, range.into())
    }

    /// Iterates over the keys and values in `range`.
    #[must_use]
    pub fn range(&self, range: impl Into<KeyRange>) -> Iter<'static> {
        Iter::new(self.clone(), Scope::DEFAULT, range.into(), None, None)
    }

    /// Iterates over the keys in `range`, without reading their values.
    #[must_use]
    pub fn keys(&self, range: impl Into<KeyRange>) -> Keys<'static> {
        self.range(range).keys()
    }

    /// As [`Db::history`], up to the snapshot's revision. A snapshot does not hold back the compaction of
    /// earlier versions: only the value that it sees is always listed.
    #[must_use]
    pub fn history(&self, key: impl AsRef<[u8]>) -> History {
        History::new(self, Scope::DEFAULT, key.as_ref())
    }

    /// As [`Snapshot::get`], in a named keyspace.
    ///
    /// # Errors
    /// As [`Snapshot::get`].
    pub fn get_in(&self, keyspace: &Keyspace, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        self.scoped_get(keyspace.scope(), key.as_ref())
    }

    /// As [`Snapshot::get_with`], in a named keyspace.
    ///
    /// # Errors
    /// As [`Snapshot::get`].
    pub fn get_with_in<T>(
        &self,
        keyspace: &Keyspace,
        key: impl AsRef<[u8]>,
        read: impl FnOnce(&[u8]) -> T,
    ) -> Result<Option<T>> {
        self.scoped_get_with(keyspace.scope(), key.as_ref(), read)
    }

    /// As [`Snapshot::meta`], in a named keyspace.
    ///
    /// # Errors
    /// As [`Snapshot::meta`].
    pub fn meta_in(&self, keyspace: &Keyspace, key: impl AsRef<[u8]>) -> Result<Option<KeyMeta>> {
        self.scoped_meta(keyspace.scope(), key.as_ref())
    }

    /// As [`Snapshot::count`], in a named keyspace.
    ///
    /// # Errors
    /// As [`Snapshot::count`].
    pub fn count_in(&self, keyspace: &Keyspace, range: impl Into<KeyRange>) -> Result<u64> {
        self.scoped_count(keyspace.scope(), range.into())
    }

    /// As [`Snapshot::range`], in a named keyspace.
    #[must_use]
    pub fn range_in(&self, keyspace: &Keyspace, range: impl Into<KeyRange>) -> Iter<'static> {
        Iter::new(self.clone(), keyspace.scope(), range.into(), None, None)
    }

    /// As [`Snapshot::keys`], in a named keyspace.
    #[must_use]
    pub fn keys_in(&self, keyspace: &Keyspace, range: impl Into<KeyRange>) -> Keys<'static> {
        self.range_in(keyspace, range).keys()
    }

    /// As [`Snapshot::history`], in a named keyspace.
    #[must_use]
    pub fn history_in(&self, keyspace: &Keyspace, key: impl AsRef<[u8]>) -> History {
        History::new(self, keyspace.scope(), key.as_ref())
    }

    /// Returns the sorted names of the keyspaces that have keys.
    ///
    /// # Errors
    /// [`Error::Corrupt`] and [`Error::Io`].
    pub fn keyspace_names(&self) -> Result<Vec<String>> {
        let prefixes = scope::prefixes(&self.db.sequencer().engine, self.view(), self.revision)?;
        let mut names: Vec<_> = prefixes.iter().map(|prefix| scope::name(prefix).to_owned()).collect();
        names.sort_unstable();
        Ok(names)
    }

    pub(super) fn scoped_get(&self, scope: Scope<'_>, key: &[u8]) -> Result<Option<Bytes>> {
        let engine = &self.db.sequencer().engine;
        let value = find(engine, self.view(), self.revision, scope, key)?;
        value.map(|value| engine.cached_value(value)).transpose()
    }

    pub(super) fn scoped_get_with<T>(
        &self,
        scope: Scope<'_>,
        key: &[u8],
        read: impl FnOnce(&[u8]) -> T,
    ) -> Result<Option<T>> {
        let engine = &self.db.sequencer().engine;
        let value = find(engine, self.view(), self.revision, scope, key)?;
        value.map(|value| engine.lend_value(&value, read)).transpose()
    }

    fn scoped_meta(&self, scope: Scope<'_>, key: &[u8]) -> Result<Option<KeyMeta>> {
        let found = self.view().get(scope.space(), &scope.key(key), self.revision);
        let found = self.db.sequencer().engine.noted(found)?;
        Ok(found.map(|meta| KeyMeta { key: meta.key.slice(scope.prefix.len()..), ..meta }))
    }

    fn scoped_count(&self, scope: Scope<'_>, range: KeyRange) -> Result<u64> {
        self.db.sequencer().engine.count_in(self.view(), scope.space(), &scope.range(range), self.revision)
    }

    pub(super) fn view(&self) -> &View {
        &self.reader.view
    }
}

/// Reads of the latest value take only a pin on the value files, which is cheaper than a snapshot.
impl Db {
    pub(super) fn scoped_get(&self, scope: Scope<'_>, key: &[u8]) -> Result<Option<Bytes>> {
        let engine = &self.sequencer().engine;
        let _pin = engine.pin();
        find_latest(engine, scope, key)?.map(|value| engine.cached_value(value)).transpose()
    }

    pub(super) fn scoped_get_with<T>(
        &self,
        scope: Scope<'_>,
        key: &[u8],
        read: impl FnOnce(&[u8]) -> T,
    ) -> Result<Option<T>> {
        let engine = &self.sequencer().engine;
        let pin = engine.pin();
        let read_unpinned = |value: &[u8]| {
            drop(pin);
            read(value)
        };
        find_latest(engine, scope, key)?.map(|value| engine.lend_value(&value, read_unpinned)).transpose()
    }
}

fn find_latest(engine: &Engine, scope: Scope<'_>, key: &[u8]) -> Result<Option<Value>> {
    loop {
        let revision = engine.revision();
        // It is compacted only if there is a newer one.
        if let Ok(view) = engine.view_at(revision) {
            return find(engine, &view, revision, scope, key);
        }
    }
}

/// Looks up the index entry of a key's value; `None` if the key does not exist at `revision`.
fn find(engine: &Engine, view: &View, revision: i64, scope: Scope<'_>, key: &[u8]) -> Result<Option<Value>> {
    let version = engine.noted(view.newest_version(scope.space(), &scope.key(key), revision))?;
    Ok(version.and_then(|version| version.value))
}
