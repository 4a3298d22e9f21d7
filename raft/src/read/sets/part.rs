//! Reads this replica set's part of the cluster's change history from the local index, in pages.
//!
//! A request names the position after which its page begins. Sequential pages share one scan, and any other
//! position restarts it. A reader pins the tables and values that existed when it was opened, until it is
//! dropped. Its steps run on the disk reader threads, since a failed step cannot be repeated.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engine::{Engine, HistoryPages, Image, PageStep, PastVersion, Value};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::protocol::{LOOKUP_KEYS_MAX, Opening, Position, SentChange, Span, Step, Stepped};
use crate::admission::Pacer;
use crate::read::history::{STEP_VALUES, STEP_VERSIONS};
use crate::read::stored::original;
use crate::remote::Remote;
use crate::replica::DiskReads;
use crate::types::sets::SentRow;
use crate::types::{Error, Result};

/// Maximum number of changes in a page.
const PAGE_CHANGES: usize = 4096;
/// Bytes of keys and values after which a page ends.
const PAGE_BYTES: usize = 1024 * 1024;
/// A page ends after this time even if it is empty, so that the gateway does not mistake a long sort for a
/// failure.
const PAGE_TIME: Duration = Duration::from_millis(100);
/// The CPU time charged for each step, in microseconds.
const STEP_COST_US: u64 = 200;

/// A reader of this replica set's part of the history.
pub(super) struct Part {
    disk: DiskReads,
    pacer: Pacer,
    /// A queued step holds the lock, so a cancelled one cannot run among the steps of the next request.
    scan: Arc<Mutex<Scan>>,
}

/// The position of a [`Part`]. Its methods block on the disk.
struct Scan {
    engine: Arc<Engine>,
    revision: i64,
    image: Image,
    pages: HistoryPages,
    /// The main revision and sub-revision of the last change that `pages` returned.
    position: Option<Position>,
}

/// A page of changes that is being filled for a response.
#[derive(Default)]
struct Page {
    changes: Vec<SentChange>,
    bytes: usize,
    is_last: bool,
}

impl Part {
    /// Opens this set's part of the history, after waiting without a time limit until this member has applied
    /// `span`. The part is `Some` if the response is [`Opening::Open`].
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub(super) async fn open(remote: &Remote, pacer: Pacer, span: Span) -> Result<(Opening, Option<Part>)> {
        let Remote { engine, applied, .. } = remote;
        let image = loop {
            let index = applied.index();
            if engine.revision() >= span.revision
                && engine.compacted() >= span.compacted
                && let Some(image) = engine.image()
            {
                break image;
            }
            applied.until_index(index + 1).await;
        };
        let engine = Arc::clone(engine);
        let open = move || {
            let pages = match engine.history_pages(span.revision) {
                Ok(pages) if pages.compacted() == span.compacted => pages,
                Ok(_) | Err(engine::Error::Compacted { .. }) => {
                    return Ok((Opening::Compacted(engine.compacted()), None));
                }
                Err(error) => return Err(Error::from(error)),
            };
            let has_keys = engine.has_keys(&image, span.revision)?;
            let scan = Scan { engine, revision: span.revision, image, pages, position: None };
            Ok((Opening::Open { has_keys }, Some(scan)))
        };
        let (opening, scan) = remote.disk.run(open).await?;
        let part = |scan| Part { disk: remote.disk.clone(), pacer, scan: Arc::new(Mutex::new(scan)) };
        Ok((opening, scan.map(part)))
    }

    /// Executes one request of a history session. Reads the disk, and yields periodically.
    ///
    /// # Errors
    /// [`Error::Storage`]; [`Error::NoSpace`] if there is no room to sort so many changes. The part is
    /// unusable afterwards.
    pub(super) async fn step(&mut self, step: &Step) -> Result<Stepped> {
        match step {
            Step::Page { after, has_values } => self.page(*after, *has_values).await,
            Step::LastChanges(keys) => self.last_changes(&keys[..keys.len().min(LOOKUP_KEYS_MAX)]).await,
            Step::KeepAlive | Step::Close => Ok(Stepped::Done),
        }
    }

    async fn page(&self, after: Option<Position>, has_values: bool) -> Result<Stepped> {
        let (mut page, mut is_first, deadline) = (Page::default(), true, Instant::now() + PAGE_TIME);
        loop {
            let step = move |scan: &mut Scan| {
                if is_first && scan.position > after {
                    scan.pages.restart()?;
                    scan.position = None;
                }
                if scan.pages.is_sorted() {
                    scan.fill(&mut page, after, has_values)?;
                } else {
                    scan.pages.step(STEP_VERSIONS)?;
                }
                Ok(page)
            };
            (page, is_first) = (self.run(step).await?, false);
            let is_full = page.changes.len() >= PAGE_CHANGES || page.bytes >= PAGE_BYTES;
            if page.is_last || is_full || Instant::now() >= deadline {
                return Ok(Stepped::Page { changes: page.changes, is_last: page.is_last });
            }
        }
    }

    async fn last_changes(&self, keys: &[Bytes]) -> Result<Stepped> {
        let mut found = Vec::with_capacity(keys.len());
        for keys in keys.chunks(STEP_VALUES).map(<[_]>::to_vec) {
            let look_up = move |scan: &mut Scan| {
                let last_change = |key: &Bytes| {
                    let last = scan.engine.last_change(&scan.image, key, scan.revision)?;
                    Ok(last.map(|last| (last.main, last.sub)))
                };
                keys.iter().map(last_change).collect::<Result<Vec<_>>>()
            };
            found.extend(self.run(look_up).await?);
        }
        Ok(Stepped::LastChanges(found))
    }

    /// Waits for a turn, and runs `step` on a disk reader thread.
    async fn run<T: Send + 'static>(
        &self,
        step: impl FnOnce(&mut Scan) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.pacer.charge(STEP_COST_US).await;
        let mut scan = Arc::clone(&self.scan).lock_owned().await;
        let result = self.disk.run(move || step(&mut scan)).await;
        tokio::task::yield_now().await;
        result
    }
}

impl Scan {
    /// Appends a bounded number of the changes after `after` to `page`.
    fn fill(&mut self, page: &mut Page, after: Option<Position>, has_values: bool) -> Result<()> {
        if has_values && self.position >= after && !self.engine.prepare_values(&mut self.pages) {
            return Ok(());
        }
        let mut taken = Vec::new();
        for _ in 0..if has_values { STEP_VALUES } else { STEP_VERSIONS } {
            let PageStep::Page(mut next) = self.pages.step(1)? else {
                page.is_last = true;
                break;
            };
            let past = next.pop().expect("a page is not empty");
            self.position = Some((past.meta.modified.main, past.meta.modified.sub));
            if self.position > after {
                let value = past.meta.value.as_ref().filter(|_| has_values);
                page.bytes += past.meta.key.len() + value.map_or(0, Value::len);
                taken.push(past);
            }
            if page.bytes >= PAGE_BYTES {
                break;
            }
        }
        let stored = self.engine.history_values(&self.pages, if has_values { &taken } else { &[] })?;
        let values: Result<Vec<_>> = stored.iter().map(|value| original(&self.engine, value)).collect();
        let mut values = values?.into_iter();
        page.changes.extend(taken.into_iter().map(|PastVersion { meta, newest }| {
            SentChange {
                is_deleted: meta.value.is_none(),
                is_newest: newest,
                row: SentRow {
                    value_bytes: u32::try_from(meta.value.as_ref().map_or(0, Value::len))
                        .expect("a value lies in one batch"),
                    value: values.next().unwrap_or_default(),
                    key: meta.key,
                    create: meta.create,
                    modified: (meta.modified.main, meta.modified.sub),
                    version: meta.version,
                    lease: meta.lease,
                },
            }
        }));
        Ok(())
    }
}
