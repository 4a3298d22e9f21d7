//! Streams all uncompacted changes in revision order, for hashes and snapshots.
//!
//! The index entries are first sorted by revision, and the values are then read in batches. If they are not
//! in the page cache, the engine first reorders them in temporary files. A reader pins the
//! log segments that existed when it was opened, until it is dropped. With several replica sets, each set
//! reads its own part in this way ([`super::sets`]).

use std::sync::Arc;

use bytes::Bytes;
use engine::{Engine, HistoryPages, KeyMeta, PageStep, PastVersion, Pin, Revision};

use super::pieces::RowSize;
use super::sets::{Histories, Merged};
use super::stored::{StoredRow, StoredRows};
use crate::admission::Pacer;
use crate::eval::{EngineView, View};
use crate::replica::AppliedState;
use crate::types::request::KeyValue;
use crate::types::{Boxed, Error, Result, boxed};

/// Number of versions scanned between yields.
pub(crate) const STEP_VERSIONS: usize = 1024;
/// Number of values read between yields.
pub(super) const STEP_VALUES: usize = 64;

/// A change of a key that is not compacted yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PastChange {
    /// The revision of the change.
    pub revision: Revision,
    /// The key-value pair after the change; only the key for a deletion.
    pub pair: KeyValue,
    /// Whether the change deleted the key.
    pub deleted: bool,
    /// Whether this is the key's newest change up to the history's last revision.
    pub newest: bool,
}

/// A history opened for reading.
pub struct HistoryRead {
    engine: Arc<Engine>,
    revision: i64,
    newest: i64,
    compacted: i64,
    live_keys: bool,
    changes: Changes,
}

enum Changes {
    /// An empty history, as for a negative revision.
    None,
    Own(OwnChanges),
    OfSets(Merged),
}

/// The changes in this member's index.
struct OwnChanges {
    engine: Arc<Engine>,
    pacer: Pacer,
    pages: HistoryPages,
    _pin: Pin,
}

impl std::fmt::Debug for HistoryRead {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HistoryRead").field("revision", &self.revision).finish_non_exhaustive()
    }
}

impl HistoryRead {
    /// Opens the history up to `revision`. As in etcd's HashKV, 0 means the newest revision, and a negative
    /// revision yields an empty history.
    ///
    /// # Errors
    /// [`Error::FutureRevision`], [`Error::Compacted`], [`Error::Storage`]; with several sets, as
    /// [`Merged::open`].
    pub(crate) fn open<'a>(
        histories: &'a Arc<Histories>,
        pacer: &'a Pacer,
        revision: i64,
    ) -> Boxed<'a, Result<Self>> {
        boxed(async move {
            let remote = &histories.remote;
            let (engine, applied, own_pacer) =
                (Arc::clone(&remote.engine), Arc::clone(&remote.applied), pacer.clone());
            let open = move || HistoryRead::of_one_set(&engine, &applied, &own_pacer, revision).transpose();
            if let Some(own) = remote.disk.step((), open).await? {
                return Ok(own);
            }
            let merged = Merged::open(histories, pacer, revision).await?;
            let Merged { revision, newest, compacted, has_keys, .. } = merged;
            Ok(HistoryRead {
                engine: Arc::clone(&remote.engine),
                revision,
                newest,
                compacted,
                live_keys: has_keys,
                changes: Changes::OfSets(merged),
            })
        })
    }

    /// Opens the history up to `revision` from the local index; may block on the disk. `None` if other replica sets
    /// hold part of the history.
    fn of_one_set(
        engine: &Arc<Engine>,
        applied: &AppliedState,
        pacer: &Pacer,
        revision: i64,
    ) -> Option<Result<Self>> {
        let own = || HistoryRead::of_index(Arc::clone(engine), applied, pacer.clone(), revision);
        if revision < 0 { Some(own()) } else { applied.read_undivided(own) }
    }

    fn of_index(engine: Arc<Engine>, applied: &AppliedState, pacer: Pacer, revision: i64) -> Result<Self> {
        let view = EngineView::latest(&engine);
        let newest = view.revision();
        let never = applied.compacted().min(0);
        let revision = if revision == 0 { newest } else { revision };
        if revision > newest {
            return Err(Error::FutureRevision);
        }
        let pages = if revision < 0 { None } else { Some(engine.history_pages(revision)?) };
        let compacted = pages.as_ref().map_or(engine.compacted(), HistoryPages::compacted);
        let all = engine::KeyRange { start: Bytes::new(), end: None };
        let live_keys = pages.is_some() && view.count(&all, revision)? > 0;
        let pin = engine.pin();
        drop(view);
        Ok(HistoryRead {
            engine: Arc::clone(&engine),
            revision,
            newest,
            compacted: if compacted > 0 { compacted } else { never },
            live_keys,
            changes: pages
                .map_or(Changes::None, |pages| Changes::Own(OwnChanges { engine, pacer, pages, _pin: pin })),
        })
    }

    /// The history's last revision.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The newest revision when the history was opened.
    #[must_use]
    pub fn newest(&self) -> i64 {
        self.newest
    }

    /// The compaction revision when the history was opened; -1 if there was none.
    #[must_use]
    pub fn compacted(&self) -> i64 {
        self.compacted
    }

    /// Whether any key exists at the history's last revision.
    #[must_use]
    pub fn has_live_keys(&self) -> bool {
        self.live_keys
    }

    /// Calls `each` with the revision and sizes of every change that [`HistoryRead::next`] will return, from
    /// the beginning; a deleted key has no revisions. Sorts the index, reads no values, and yields between
    /// steps.
    ///
    /// # Errors
    /// [`Error::Storage`]; [`Error::NoSpace`] if there is no room to sort so many changes. With several
    /// replica sets also [`Error::SetUnavailable`], and [`Error::Timeout`] if a member fails and a compaction
    /// keeps others from taking over.
    pub async fn measure(&mut self, each: impl FnMut(Revision, bool, &RowSize)) -> Result<()> {
        match &mut self.changes {
            Changes::None => Ok(()),
            Changes::Own(own) => own.measure(each).await,
            Changes::OfSets(merged) => merged.measure(each).await,
        }
    }

    /// The next changes, oldest first; `None` at the end. Sorts the index if necessary, reads values from
    /// disk, and yields between steps.
    ///
    /// # Errors
    /// As [`HistoryRead::measure`].
    pub async fn next(&mut self) -> Result<Option<Vec<PastChange>>> {
        match &mut self.changes {
            Changes::None => Ok(None),
            Changes::Own(own) => {
                own.next(|engine, rows| rows.into_iter().map(|row| past_change(engine, row)).collect()).await
            }
            Changes::OfSets(merged) => merged.next().await,
        }
    }

    /// Reads the next changes without decompressing their values; `None` at the end. Returns the rows, and
    /// for each its revision and whether it is a deletion.
    ///
    /// # Errors
    /// As [`HistoryRead::measure`].
    pub async fn next_stored(&mut self) -> Result<Option<(StoredRows, Vec<(Revision, bool)>)>> {
        let read: Option<(Vec<_>, Vec<_>)> = if let Changes::Own(own) = &mut self.changes {
            let split =
                |(past, row): (PastVersion, _)| (row, (past.meta.modified, past.meta.value.is_none()));
            own.next(move |_, rows| Ok(rows.into_iter().map(split).unzip())).await?
        } else {
            let split =
                |change: PastChange| (StoredRow::plain(change.pair), (change.revision, change.deleted));
            self.next().await?.map(|changes| changes.into_iter().map(split).unzip())
        };
        Ok(read.map(|(rows, revisions)| (StoredRows::new(&self.engine, rows), revisions)))
    }
}

impl OwnChanges {
    async fn measure(&mut self, mut each: impl FnMut(Revision, bool, &RowSize)) -> Result<()> {
        let pages = &mut self.pages;
        loop {
            let turn = self.pacer.turn().await;
            match pages.step(STEP_VERSIONS)? {
                PageStep::Sorting => {}
                PageStep::Page(page) => {
                    for PastVersion { meta, .. } in page {
                        each(meta.modified, meta.value.is_none(), &row_size(&meta));
                    }
                }
                PageStep::End => return Ok(pages.restart()?),
            }
            drop(turn);
            tokio::task::yield_now().await;
        }
    }

    async fn next<T>(
        &mut self,
        read: impl Fn(&Engine, Vec<(PastVersion, StoredRow)>) -> Result<T>,
    ) -> Result<Option<T>> {
        loop {
            let turn = self.pacer.turn().await;
            let Some(rows) = next_rows(&self.engine, &mut self.pages)? else { return Ok(None) };
            let read = (!rows.is_empty()).then(|| read(&self.engine, rows)).transpose()?;
            drop(turn);
            tokio::task::yield_now().await;
            if read.is_some() {
                return Ok(read);
            }
        }
    }
}

/// Does one bounded step of reading a history with its values. Returns the next versions with their rows, which
/// are none while it sorts or reads ahead; `None` at the end.
///
/// # Errors
/// [`Error::Storage`]; [`Error::NoSpace`] if there is no room to sort so many changes.
pub(crate) fn next_rows(
    engine: &Engine,
    pages: &mut HistoryPages,
) -> Result<Option<Vec<(PastVersion, StoredRow)>>> {
    if !engine.prepare_values(pages) {
        return Ok(Some(Vec::new()));
    }
    let versions = match pages.step(if pages.is_sorted() { STEP_VALUES } else { STEP_VERSIONS })? {
        PageStep::Sorting => Vec::new(),
        PageStep::Page(versions) => versions,
        PageStep::End => return Ok(None),
    };
    let values = engine.history_values(pages, &versions)?;
    let row = |(past, value): (PastVersion, _)| {
        let row = StoredRow { key: past.meta.key.clone(), size: row_size(&past.meta), value };
        (past, row)
    };
    Ok(Some(versions.into_iter().zip(values).map(row).collect()))
}

/// Converts a version and its row to a change, which decompresses its value.
///
/// # Errors
/// [`Error::Storage`].
pub(crate) fn past_change(engine: &Engine, (past, row): (PastVersion, StoredRow)) -> Result<PastChange> {
    let PastVersion { meta, newest } = past;
    Ok(PastChange {
        revision: meta.modified,
        pair: row.into_pair(engine)?,
        deleted: meta.value.is_none(),
        newest,
    })
}

/// The size fields of a change's row. A deletion has only its key.
fn row_size(meta: &KeyMeta) -> RowSize {
    let key = meta.key.len();
    meta.value.as_ref().map_or(RowSize { key, ..RowSize::default() }, |value| RowSize {
        key,
        value: value.len(),
        create_revision: meta.create,
        mod_revision: meta.modified.main,
        version: meta.version,
        lease: meta.lease,
    })
}
