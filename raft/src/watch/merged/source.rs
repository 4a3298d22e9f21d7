//! Serves a [`WatchRequest`], with which a member fetches watch events from this member's replica set. A
//! change is returned if the set stored its key at the revision of the change. Every member of the set
//! returns the same changes.
//!
//! Recent changes in memory (the tail) are served even below the compaction revision, so a compaction between
//! two requests does not cancel a watcher that keeps up.
//!
//! Only such a watcher's read of the tail runs at once. All other steps take turns with the shard's own
//! lagging watchers. If its turn does not come in time, a response ends where it is: the gateway must not
//! time out, and repeat the work at another member.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use super::parked::ParkedPolls;
use super::wants::{Cover, Wants};
use super::wire::{CATCH_UP, End, PageStart, Subject, WatchRequest, WatchResponse};
use crate::admission::{Gate, Lanes, Pacer, Sender, Turn};
use crate::replica::{Batch, Recent};
use crate::state::{KeyChange, LargeChange, Previous};
use crate::types::{Error, Result};
use crate::watch::large::read_parts;
use crate::watch::piece::{PIECE_BYTES, PieceCache};
use crate::watch::sources::{Sources, before};
use crate::watch::{history, narrow};

/// A revision with more bytes of wanted changes than this is read in pages. Also the cap on a request's
/// `bytes_max`.
const REVISION_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Maximum number of tail batches that one step reads. It decompresses about [`PIECE_BYTES`] at most.
const STEP_BATCHES: usize = 1024;
/// Maximum number of read steps for one response. The response ends after that many, even if it has no
/// changes.
const STEPS_MAX: usize = 8;

/// A member's state for merged watches, as a source and as a gateway.
pub(crate) struct SourceState {
    parked: ParkedPolls,
    cache: Mutex<PieceCache>,
    /// Number of cohorts ever created.
    pub(super) cohorts: AtomicU64,
    /// The highest compaction revision that a source has reported. It can be ahead of this member's.
    compacted: AtomicI64,
}

/// The member that has sent a request, and the shard that serves it.
#[derive(Clone, Copy)]
pub(crate) struct Requester<'a> {
    pub(crate) member: u64,
    pub(crate) lanes: &'a Lanes,
}

impl Default for SourceState {
    fn default() -> Self {
        SourceState {
            parked: ParkedPolls::default(),
            cache: Mutex::default(),
            cohorts: AtomicU64::new(0),
            compacted: AtomicI64::new(-1),
        }
    }
}

impl Sources {
    /// Wakes parked long polls as changes arrive. Never returns.
    pub(crate) async fn wake_polls(self: Arc<Self>) {
        self.merged.parked.run(&self.tail).await;
    }

    /// Serves a peer's request. `None` if the peer should try another member: this one is behind, or cannot
    /// read its log. A member that `lags` neither waits to catch up, nor for changes, which it would deliver late.
    pub(crate) async fn serve(
        self: &Arc<Self>,
        requester: Requester<'_>,
        mut request: WatchRequest,
        lags: bool,
    ) -> Option<WatchResponse> {
        if request.revision < 1 || !request.wants.keys.is_valid() || !request.wants.previous.is_valid() {
            tracing::warn!(
                member = format_args!("{:x}", requester.member),
                "rejected malformed watch request"
            );
            return None;
        }
        let deadline = self.poll_deadline();
        timeout_at(if lags { Instant::now() } else { deadline }, self.tail.until(request.revision))
            .await
            .ok()?;
        let mut declines_to_wait = false;
        if lags && let Subject::Changes { waits, .. } = &mut request.subject {
            declines_to_wait = std::mem::take(waits);
        }
        let response = self.respond(requester, request, deadline).await;
        let response =
            response.inspect_err(|error| tracing::warn!(%error, "failed to read events for a peer")).ok()?;
        let would_wait = response.changes.is_empty() && matches!(response.end, End::At(_));
        (!(declines_to_wait && would_wait)).then_some(response)
    }

    /// The revision to report with a watcher that is cancelled as compacted.
    pub(in crate::watch) fn compact_revision(&self) -> i64 {
        self.applied.compacted().max(self.merged.compacted.load(Ordering::Relaxed))
    }

    /// Records the compaction revision of a source.
    pub(super) fn note_compaction(&self, revision: i64) {
        self.merged.compacted.fetch_max(revision, Ordering::Relaxed);
    }

    /// The deadline for responding to a request that arrives now: half the timeout after which the gateway
    /// tries another member.
    pub(super) fn poll_deadline(&self) -> Instant {
        Instant::now() + Duration::from_millis(self.config.election_ms) / 2
    }

    pub(super) async fn respond(
        self: &Arc<Self>,
        requester: Requester<'_>,
        request: WatchRequest,
        deadline: Instant,
    ) -> Result<WatchResponse> {
        let wants = Arc::new(request.wants);
        let mut found = Found::new(self, &wants, request.bytes_max.clamp(1, REVISION_BYTES_MAX));
        let is_live = matches!(request.subject, Subject::Changes { cohort, .. } if cohort != CATCH_UP);
        let mut pace = Pace { gate: &self.gate, requester, is_live, deadline, pacer: None };
        let end = match request.subject {
            Subject::Changes { after, cohort, waits } => {
                let (id, parked) = ((requester.member, cohort.cast_signed()), &self.merged.parked);
                parked.release(id);
                match found.read(after, &mut pace).await {
                    Ok(End::At(at)) if waits && found.changes.is_empty() && at >= request.revision => {
                        let timeout = tokio::time::sleep_until(deadline);
                        found
                            .read(parked.wait(&self.tail, id, &wants.keys, at, timeout).await, &mut pace)
                            .await
                    }
                    end => end,
                }
            }
            Subject::Page(start) => {
                let Some(turn) = pace.turn(None).await else {
                    return Ok(self.response(Vec::new(), End::Page(Some(start))));
                };
                found
                    .step(Some(turn), move |found| found.read_page(request.revision, start))
                    .await
                    .map(End::Page)
            }
        };
        Ok(match end {
            Err(Error::Compacted) => self.response(Vec::new(), End::Compacted),
            end => self.response(found.changes, end?),
        })
    }

    fn response(&self, changes: Vec<KeyChange>, end: End) -> WatchResponse {
        WatchResponse { compacted: self.applied.compacted(), changes, end }
    }

    /// Reads the next batches with revisions above `after`, from the tail, the history cache, the index if `tries_index`, or the log. They
    /// have at least the changes of `keys`, and perhaps no values of others. Empty if `after` is the newest revision.
    fn batches_after(&self, after: i64, keys: &Cover, tries_index: bool) -> Result<Vec<Arc<Batch>>> {
        let (from, wants) = (after + 1, |change: &KeyChange| keys.contains(&change.key));
        if let Recent::Batches(batches) = self.tail.read_first(after, STEP_BATCHES) {
            let mut bytes = 0;
            let step = batches.iter().map_while(|batch| {
                let outline = batch.outline();
                if bytes >= PIECE_BYTES {
                    return None;
                }
                if batch.is_decompressed() {
                    return Some(batch.decompressed(&self.engine));
                }
                bytes += batch.bytes;
                if outline.changes.iter().any(wants) {
                    return Some(batch.decompressed(&self.engine));
                }
                Some(Some(Arc::new(Batch { after: outline.after, last: outline.last, ..Batch::default() })))
            });
            if let Some(batches) = step.collect() {
                return Ok(batches);
            }
        }
        let (cache, ranges) = (&self.merged.cache, keys.intervals());
        let cached =
            (from >= self.applied.compacted()).then(|| cache.lock().find(ranges, from, from)).flatten();
        let piece = match cached {
            Some(piece) => piece,
            None => {
                let is_tried = tries_index && narrow::is_indexed(self, from);
                let narrow = if is_tried { narrow::read(self, ranges, from, &[])? } else { None };
                let piece =
                    Arc::new(narrow.map_or_else(|| history::read(self, from, None, PIECE_BYTES), Ok)?);
                cache.lock().keep(&piece);
                piece
            }
        };
        piece.batches(&self.engine, from, PIECE_BYTES, wants)
    }
}

/// Schedules the steps of one request.
struct Pace<'a> {
    gate: &'a Gate,
    requester: Requester<'a>,
    /// The request is that of a live cohort.
    is_live: bool,
    deadline: Instant,
    pacer: Option<Pacer>,
}

impl Pace<'_> {
    /// Waits until the pacer allows the next step. `left` is the number of revisions still to read. `None` if
    /// the deadline passes first.
    async fn turn(&mut self, left: Option<i64>) -> Option<Turn> {
        let Requester { member, lanes } = self.requester;
        let pacer = self
            .pacer
            .get_or_insert_with(|| self.gate.watch_pacer(!self.is_live, Sender::peer(member), lanes));
        timeout_at(self.deadline, pacer.turn_with(left)).await.ok()
    }
}

/// Accumulates the changes of a response.
struct Found<'a> {
    sources: &'a Arc<Sources>,
    wants: &'a Arc<Wants>,
    bytes_max: usize,
    changes: Vec<KeyChange>,
    bytes: usize,
}

impl<'a> Found<'a> {
    fn new(sources: &'a Arc<Sources>, wants: &'a Arc<Wants>, bytes_max: usize) -> Self {
        Found { sources, wants, bytes_max, changes: Vec::new(), bytes: 0 }
    }

    /// Runs `read`, and adds the changes that it finds to the response. If `read` misses the page cache, it
    /// is run again on a disk reader thread.
    async fn step<T: Send + 'static>(
        &mut self,
        turn: Option<Turn>,
        read: impl Fn(&mut Found<'_>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (sources, wants, bytes_max) =
            (Arc::clone(self.sources), Arc::clone(self.wants), self.bytes_max.saturating_sub(self.bytes));
        let step = move || {
            let mut found = Found::new(&sources, &wants, bytes_max);
            Ok((read(&mut found)?, found.changes, found.bytes))
        };
        let (end, changes, bytes) = self.sources.disk.step(turn, step).await?;
        self.changes.extend(changes);
        self.bytes += bytes;
        Ok(end)
    }

    /// Adds the wanted changes above `after` to the response, in complete revisions. Returns where the
    /// response ends.
    async fn read(&mut self, after: i64, pace: &mut Pace<'_>) -> Result<End> {
        // Revision 1 is the empty store.
        let mut at = after.max(1);
        for step in 0..STEPS_MAX {
            let tail = &self.sources.tail;
            let turn = if pace.is_live && at >= tail.after() {
                None
            } else if let Some(turn) = pace.turn(Some(tail.last() - at)).await {
                Some(turn)
            } else {
                break;
            };
            match self.step(turn, move |found| found.add_batches(at, step == 0)).await? {
                ControlFlow::Break(end) => return Ok(end),
                ControlFlow::Continue(last) => at = last,
            }
            if at >= self.sources.tail.last() {
                break;
            }
            if pace.pacer.is_none() {
                tokio::task::yield_now().await;
            }
        }
        Ok(End::At(at))
    }

    /// Adds the wanted changes of the next batches above `at`. Returns `Break` if the response ends within
    /// them, and otherwise `Continue` with the last revision read.
    fn add_batches(&mut self, mut at: i64, tries_index: bool) -> Result<ControlFlow<End, i64>> {
        for batch in self.sources.batches_after(at, &self.wants.keys, tries_index)? {
            if let Some(end) = self.add_batch(&batch, at)? {
                return Ok(ControlFlow::Break(end));
            }
            at = batch.last;
        }
        Ok(ControlFlow::Continue(at))
    }

    /// Adds a batch's wanted changes above `after`. Returns the end of the response, if that is within the
    /// batch.
    fn add_batch(&mut self, batch: &Batch, after: i64) -> Result<Option<End>> {
        let keys = &self.wants.keys;
        let changes = &batch.changes[batch.changes.partition_point(|change| change.revision <= after)..];
        for changes in changes.chunk_by(|one, other| one.revision == other.revision) {
            let (revision, count, bytes) = (changes[0].revision, self.changes.len(), self.bytes);
            if bytes >= self.bytes_max {
                return Ok(Some(End::At(revision - 1)));
            }
            let wanted = changes.iter().filter(|change| keys.contains(&change.key));
            for change in wanted.clone() {
                self.add(change.clone())?;
                if self.bytes - bytes > REVISION_BYTES_MAX {
                    self.changes.truncate(count);
                    let bounds = wanted.fold((&change.key, &change.key), |(lowest, highest), change| {
                        (lowest.min(&change.key), highest.max(&change.key))
                    });
                    return Ok(Some(End::Large(revision, (bounds.0.clone(), bounds.1.clone()))));
                }
            }
        }
        let large = batch.large.as_ref().filter(|large| large.revision > after && keys.touches(&large.keys));
        Ok(large.map(|large| End::Large(large.revision, large.keys.clone())))
    }

    /// Adds one page of a revision's changes, from `start` on. Returns the start of the next page; `None`
    /// after the last page.
    fn read_page(&mut self, revision: i64, start: PageStart) -> Result<Option<PageStart>> {
        let batches = self.sources.batches_after(revision - 1, &self.wants.keys, false)?;
        let batch =
            batches.first().ok_or_else(|| Error::Storage(format!("no history of revision {revision}")))?;
        if let Some(large) = batch.large.as_ref().filter(|large| large.revision == revision) {
            return self.read_parts(large, start);
        }
        for change in &batch.changes {
            if change.revision == revision && change.sub >= start.sub && self.wants.keys.contains(&change.key)
            {
                if self.bytes >= self.bytes_max {
                    return Ok(Some(PageStart { sub: change.sub, part: None }));
                }
                self.add(change.clone())?;
            }
        }
        Ok(None)
    }

    fn read_parts(&mut self, large: &LargeChange, start: PageStart) -> Result<Option<PageStart>> {
        let holders = self.sources.applied.event_holders();
        if !holders.knows(large.revision) {
            return Err(Error::Compacted);
        }
        let (index, mut sub) = start.part.unwrap_or((large.entries.start, 0));
        let (parts, next) = read_parts(self.sources, large, index)?;
        for (index, ops) in parts {
            let part = Some((index, sub));
            for op in ops {
                if sub >= start.sub
                    && self.wants.keys.contains(&op.key)
                    && holders.is_own(&op.key, large.revision)
                {
                    if self.bytes >= self.bytes_max {
                        return Ok(Some(PageStart { sub, part }));
                    }
                    self.add(KeyChange::of(large.revision, sub, &op))?;
                }
                sub += 1;
            }
        }
        Ok((next < large.entries.end)
            .then_some(PageStart { sub: sub.max(start.sub), part: Some((next, sub)) }))
    }

    fn add(&mut self, mut change: KeyChange) -> Result<()> {
        if !change.is_creation() && self.wants.previous.contains(&change.key) {
            change.previous = Some(Box::new(match before(self.sources, &change) {
                Err(Error::Compacted) => Previous::Compacted,
                pair => Previous::Pair(pair?),
            }));
        }
        self.bytes += change.size();
        self.changes.push(change);
        Ok(())
    }
}
