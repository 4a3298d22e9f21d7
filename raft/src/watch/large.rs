//! Streams the watch events of a large deletion, which are never all in memory.
//!
//! A watcher's queue holds only the log positions of the deletion's parts. The events are read from the log
//! in chunks, as the client accepts them. If the log is reclaimed first, the watcher is cancelled as
//! compacted. With several replica sets the events are fetched from the sets that store the keys instead, as
//! for any other revision of that size.

use std::collections::VecDeque;
use std::sync::Arc;

use engine::KeyRange;
use engine::batch::{Decoder, Item, Malformed, Op};

use super::events::Event;
use super::merged::{Gateway, Pages};
use super::sources::{Sources, before};
use crate::state::{KeyChange, LargeChange, Note};
use crate::types::{Boxed, Counters, Error, HOME, Result, boxed};

/// Number of bytes of a large revision that are read at a time.
const READ_BYTES: usize = 256 * 1024;
/// Maximum number of changes whose previous values one job of a disk reader thread reads.
const COLD_CHANGES_MAX: usize = 256;

/// A revision whose events are not all in memory.
#[derive(Debug, Clone)]
pub(super) enum Large {
    /// A large deletion that is read from this member's log. All its keys were in this member's replica set.
    Logged(LargeChange),
    /// A revision that is fetched from its sources in pages, with the watcher's filters.
    Paged { revision: i64, no_put: bool, no_delete: bool },
    /// A revision whose changes are in memory, but not their previous values.
    Previous { revision: i64 },
}

/// The events of one large revision for one watcher, in order. They are read on demand.
#[derive(Clone)]
pub struct EventPieces {
    gateway: Arc<Gateway>,
    change: Large,
    range: KeyRange,
    prev_kv: bool,
    /// For `Large::Logged`: the raft index to read next; `None` before the first read.
    next: Option<u64>,
    /// For `Large::Paged`: the page reader; `None` before the first read.
    pages: Option<Box<Pages>>,
    /// Changes that were read but not returned yet.
    read: VecDeque<KeyChange>,
}

impl std::fmt::Debug for EventPieces {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EventPieces").field("change", &self.change).finish_non_exhaustive()
    }
}

impl EventPieces {
    pub(super) fn new(gateway: Arc<Gateway>, change: Large, range: KeyRange, prev_kv: bool) -> Self {
        EventPieces { gateway, change, range, prev_kv, next: None, pages: None, read: VecDeque::new() }
    }

    /// Creates a reader of the events for `changes`, which are all at `revision`. It reads their previous
    /// values on demand.
    pub(super) fn with_previous(gateway: Arc<Gateway>, revision: i64, changes: VecDeque<KeyChange>) -> Self {
        EventPieces {
            read: changes,
            ..Self::new(gateway, Large::Previous { revision }, KeyRange::all(), true)
        }
    }

    /// The next events, with about `bytes_max` bytes of keys and values; `None` after the last. Yields
    /// between steps.
    ///
    /// # Errors
    /// [`Error::Compacted`] if the log no longer has them, [`Error::SetUnavailable`], [`Error::Storage`].
    pub async fn next(&mut self, bytes_max: usize) -> Result<Option<Vec<Event>>> {
        let events = self.read_events(bytes_max).await?;
        let count = events.as_ref().map_or(0, Vec::len);
        // Changes in memory were counted when they were queued.
        if !matches!(self.change, Large::Previous { .. }) {
            Counters::add(&self.gateway.sources.counters.events, count as u64);
        }
        Ok(events)
    }

    async fn read_events(&mut self, bytes_max: usize) -> Result<Option<Vec<Event>>> {
        loop {
            let events = self.step(bytes_max).await?;
            tokio::task::yield_now().await;
            if events.as_ref().is_none_or(|events| !events.is_empty()) {
                return Ok(events);
            }
        }
    }

    /// The sum of `size` over all events that are still to come.
    ///
    /// # Errors
    /// As [`EventPieces::next`].
    pub async fn measure(&self, size: impl Fn(Event) -> usize) -> Result<u64> {
        let (mut ahead, mut sum) = (self.clone(), 0);
        while let Some(events) = ahead.read_events(READ_BYTES).await? {
            sum += events.into_iter().map(|event| size(event) as u64).sum::<u64>();
        }
        Ok(sum)
    }

    /// Reads at most one chunk of changes, and returns the next events, possibly none. `None` after the last
    /// event. Cancel safe.
    pub(super) async fn step(&mut self, bytes_max: usize) -> Result<Option<Vec<Event>>> {
        if self.read.is_empty() && !self.read_on().await? {
            return Ok(None);
        }
        let (sources, prev_kv) = (&self.gateway.sources, self.prev_kv);
        let events = match sources.disk.try_cached(|| events_of(sources, &self.read, prev_kv, bytes_max)) {
            Some(events) => events?,
            None => {
                let changes = Vec::from_iter(self.read.iter().take(COLD_CHANGES_MAX).cloned());
                let shared = Arc::clone(sources);
                sources.disk.run(move || events_of(&shared, &changes, prev_kv, bytes_max)).await?
            }
        };
        self.read.drain(..events.len());
        Ok(Some(events))
    }

    /// Reads more changes. Returns `false` if none are left.
    fn read_on(&mut self) -> Boxed<'_, Result<bool>> {
        boxed(async move {
            match self.change {
                Large::Previous { .. } => return Ok(false),
                Large::Logged(ref change) => {
                    let index = self.next.unwrap_or(change.entries.start);
                    if index == change.entries.end {
                        return Ok(false);
                    }
                    let (sources, large) = (Arc::clone(&self.gateway.sources), change.clone());
                    let read = move || read_parts(&sources, &large, index);
                    let (parts, next) = self.gateway.sources.disk.step((), read).await?;
                    self.next = Some(next);
                    let wanted =
                        parts.iter().flat_map(|(_, ops)| ops).filter(|op| self.range.contains(&op.key));
                    // Nothing is merged with them, so they need no sub revision.
                    self.read.extend(wanted.map(|op| KeyChange::of(change.revision, 0, op)));
                }
                Large::Paged { revision, no_put, no_delete } => {
                    let pages = match &mut self.pages {
                        Some(pages) => pages,
                        none => none.insert(Box::new(Pages::new(
                            &self.gateway.sources,
                            revision,
                            &self.range,
                            self.prev_kv,
                        )?)),
                    };
                    let Some(changes) = pages.next(&self.gateway).await? else { return Ok(false) };
                    self.read.extend(changes.into_iter().filter(|change| {
                        let is_filtered = if change.put.is_some() { no_put } else { no_delete };
                        !is_filtered && self.range.contains(&change.key)
                    }));
                }
            }
            Ok(true)
        })
    }

    pub(super) fn revision(&self) -> i64 {
        self.change.revision()
    }
}

impl Large {
    pub(super) fn revision(&self) -> i64 {
        match self {
            Large::Logged(LargeChange { revision, .. })
            | Large::Paged { revision, .. }
            | Large::Previous { revision } => *revision,
        }
    }
}

/// The events of the first `changes`, with about `bytes_max` bytes of keys and values.
fn events_of<'a>(
    sources: &Sources,
    changes: impl IntoIterator<Item = &'a KeyChange>,
    prev_kv: bool,
    bytes_max: usize,
) -> Result<Vec<Event>> {
    let (mut events, mut bytes) = (Vec::new(), 0);
    for change in changes {
        if bytes >= bytes_max {
            break;
        }
        let prev_kv = if prev_kv && !change.is_creation() { before(sources, change)? } else { None };
        let event = Event { prev_kv, ..Event::of(change) };
        bytes += event.size();
        events.push(event);
    }
    Ok(events)
}

/// A part of a large deletion: its raft index and its changes.
type Part = (u64, Vec<Op>);

/// Reads some parts of a large deletion, from raft index `next` on. Returns them, and the index at which to
/// continue.
///
/// # Errors
/// [`Error::Compacted`], [`Error::Storage`].
pub(super) fn read_parts(sources: &Sources, change: &LargeChange, mut next: u64) -> Result<(Vec<Part>, u64)> {
    let LargeChange { revision, entries, fence, .. } = change;
    let read = sources.engine.log().entries(HOME, next, entries.end, READ_BYTES)?;
    if read.first().is_none_or(|entry| entry.index != next) {
        return Err(super::history::missing(sources, *revision, next));
    }
    let mut parts = Vec::new();
    for entry in read {
        next = entry.index + 1;
        let Ok(mut decoder) = Decoder::new(entry.body) else { continue };
        let header = decoder.header();
        // If a batch is valid, so are all earlier batches with the same fence.
        if entry.term != fence.0 || (header.fence_term, header.fence_gen) != *fence {
            continue;
        }
        let mut ops = Vec::new();
        let malformed = |error: Malformed| Error::Storage(format!("entry {}: {error}", entry.index));
        if !decoder.is_at_note() {
            continue;
        }
        let Some(Item::Note(note)) = decoder.next_item(&mut ops).map_err(malformed)? else { continue };
        if Note::decode(&note).map_err(malformed)? != Note::Part {
            continue;
        }
        decoder.next_item(&mut ops).map_err(malformed)?;
        parts.push((entry.index, ops));
    }
    Ok((parts, next))
}
