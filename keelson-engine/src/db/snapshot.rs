//! Reading at one revision.

use std::sync::Arc;

use bytes::Bytes;

use super::Db;
use super::iter::{Iter, Keys};
use crate::error::{Error, Result};
use crate::mvcc::view::View;
use crate::table::{KeyMeta, KeyRange};
use crate::types::Space;
use crate::values::Pin;

/// Everything that there was at one revision; cheap to take and to clone.
///
/// It stays as it is, whatever is written or compacted meanwhile. What it costs is space: files that only it needs stay, and
/// so does a memtable, so one that lives for hours should be a revision that is kept instead, and be taken again with
/// [`Db::snapshot_at`].
#[derive(Debug, Clone)]
pub struct Snapshot {
    pub(super) db: Db,
    pub(super) revision: i64,
    moment: Arc<Moment>,
}

/// What keeps a snapshot readable.
#[derive(Debug)]
struct Moment {
    view: Arc<View>,
    _values: Pin,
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
        // Before the view: its pointers lead to files that are there by then.
        let values = engine.pin();
        let moment = Moment { view: engine.view_at(revision)?, _values: values };
        Ok(Snapshot { db: db.clone(), revision, moment: Arc::new(moment) })
    }

    /// The revision.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The value of a key; `None` if it does not exist. Two reads of the disk at most, if it was not used lately.
    ///
    /// # Errors
    /// [`Error::Corrupt`] and [`Error::Io`].
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        let engine = &self.db.sequencer().engine;
        let version = engine.noted(self.view().newest_version(Space::Kv, key.as_ref(), self.revision))?;
        version.and_then(|version| version.value).map(|value| engine.cached_value(value)).transpose()
    }

    /// When the key was created and changed, and how often; `None` if it does not exist. Its value is not read.
    ///
    /// # Errors
    /// [`Error::Corrupt`] and [`Error::Io`].
    pub fn meta(&self, key: impl AsRef<[u8]>) -> Result<Option<KeyMeta>> {
        let found = self.view().get(Space::Kv, key.as_ref(), self.revision);
        self.db.sequencer().engine.noted(found)
    }

    /// How many keys there are in `range`. It costs no more for many keys than for few.
    ///
    /// # Errors
    /// [`Error::Corrupt`] and [`Error::Io`].
    pub fn count(&self, range: impl Into<KeyRange>) -> Result<u64> {
        self.db.sequencer().engine.count_in(self.view(), Space::Kv, &range.into(), self.revision)
    }

    /// The keys of `range` with their values.
    #[must_use]
    pub fn range(&self, range: impl Into<KeyRange>) -> Iter<'static> {
        Iter::new(self.clone(), range.into(), None, None)
    }

    /// The keys of `range`, without reading their values.
    #[must_use]
    pub fn keys(&self, range: impl Into<KeyRange>) -> Keys<'static> {
        self.range(range).keys()
    }

    pub(super) fn view(&self) -> &View {
        &self.moment.view
    }
}
