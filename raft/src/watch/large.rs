//! The changes of a large deletion, as watches see them.
//!
//! They are never in memory as a whole. What is queued for a watcher is where the parts lie in the log; they are read from
//! there piece by piece, when the client has room. If the log lets go of them before, the watcher ends as one that was
//! compacted.

use std::collections::VecDeque;
use std::sync::Arc;

use engine::KeyRange;
use engine::batch::{Decoder, Item, Malformed};

use super::events::Event;
use super::sources::{Sources, before};
use crate::state::{KeyChange, LargeChange, Note};
use crate::types::{Counters, Error, HOME, Result};

/// Log read in one go, bytes.
const READ_BYTES: usize = 256 * 1024;

/// The events of one large deletion for one watcher, in order; read from the log as they are asked for.
#[derive(Clone)]
pub struct EventPieces {
    sources: Arc<Sources>,
    change: LargeChange,
    range: KeyRange,
    prev_kv: bool,
    /// The next entry to read.
    next: u64,
    /// Read and not given yet.
    read: VecDeque<KeyChange>,
}

impl std::fmt::Debug for EventPieces {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EventPieces").field("change", &self.change).finish_non_exhaustive()
    }
}

impl EventPieces {
    pub(super) fn new(sources: Arc<Sources>, change: LargeChange, range: KeyRange, prev_kv: bool) -> Self {
        let next = change.entries.start;
        EventPieces { sources, change, range, prev_kv, next, read: VecDeque::new() }
    }

    /// The next events, of about `bytes_max` bytes of keys and values; `None` after the last. Between steps other tasks have
    /// their turn.
    ///
    /// # Errors
    /// [`Error::Compacted`] if the log no longer has them, [`Error::Storage`].
    pub async fn next(&mut self, bytes_max: usize) -> Result<Option<Vec<Event>>> {
        let events = self.look(bytes_max).await?;
        let count = events.as_ref().map_or(0, Vec::len);
        Counters::add(&self.sources.counters.events, count as u64);
        Ok(events)
    }

    async fn look(&mut self, bytes_max: usize) -> Result<Option<Vec<Event>>> {
        loop {
            let events = self.step(bytes_max)?;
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
        while let Some(events) = ahead.look(READ_BYTES).await? {
            sum += events.into_iter().map(|event| size(event) as u64).sum::<u64>();
        }
        Ok(sum)
    }

    /// One step towards the next events: there may be none yet. `None` after the last.
    pub(super) fn step(&mut self, bytes_max: usize) -> Result<Option<Vec<Event>>> {
        if self.read.is_empty() {
            if self.next == self.change.entries.end {
                return Ok(None);
            }
            self.read_on()?;
        }
        let (mut events, mut bytes) = (Vec::new(), 0);
        while bytes < bytes_max
            && let Some(change) = self.read.front()
        {
            let prev_kv = if self.prev_kv { before(&self.sources, change)? } else { None };
            let event = Event { prev_kv, ..Event::of(change) };
            bytes += event.size();
            events.push(event);
            self.read.pop_front();
        }
        Ok(Some(events))
    }

    fn read_on(&mut self) -> Result<()> {
        let LargeChange { revision, entries, fence, .. } = &self.change;
        let read = self.sources.engine.log().entries(HOME, self.next, entries.end, READ_BYTES)?;
        if read.first().is_none_or(|entry| entry.index != self.next) {
            return Err(super::history::missing(&self.sources, *revision, self.next));
        }
        let mut ops = Vec::new();
        for entry in read {
            self.next = entry.index + 1;
            let Ok(mut decoder) = Decoder::new(entry.body) else { continue };
            let header = decoder.header();
            // Of the fence of a batch that counts, every batch before it counts too.
            if entry.term != fence.0 || (header.fence_term, header.fence_gen) != *fence {
                continue;
            }
            let malformed = |error: Malformed| Error::Storage(format!("entry {}: {error}", entry.index));
            let Some(Item::Note(note)) = decoder.next_item(&mut ops).map_err(malformed)? else { continue };
            if Note::decode(&note).map_err(malformed)? != Note::Part {
                continue;
            }
            decoder.next_item(&mut ops).map_err(malformed)?;
            let wanted = ops.iter().filter(|op| self.range.contains(&op.key));
            self.read.extend(wanted.map(|op| KeyChange::of(*revision, op)));
        }
        Ok(())
    }

    pub(super) fn revision(&self) -> i64 {
        self.change.revision
    }
}
