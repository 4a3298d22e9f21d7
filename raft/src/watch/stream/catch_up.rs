//! Reads past events from the log for a stream's lagging watchers, until they have caught up. They are then
//! live: the shard's watch hub queues new events for them directly.
//!
//! Each step serves a bounded number of watchers, those furthest behind first. Writes continue between steps,
//! so if more than [`STEP_SCANS`] watchers lag, they would never all be caught up at the same moment. In that
//! case a step reads up to the last revision that the hub has delivered, and each watcher goes live in the
//! step in which it reaches that revision.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::WatchStream;
use super::prefetch::{HistoryPrefetch, Prefetched};
use super::responses::ANSWER_BYTES;
use crate::state::KeyChange;
use crate::types::{Boxed, Counters, Error, Result, boxed};
use crate::watch::hub::Inner;
use crate::watch::{STEP_WATCHERS, history};

/// Maximum number of lagging watchers for which one catch-up step scans a chunk of history.
const STEP_SCANS: usize = 64;
/// Bytes of history to queue while reads of previous values miss the page cache, so that one prefetch covers many of those values.
const COLD_HISTORY_BYTES: usize = 1 << 20;

impl WatchStream {
    /// Whether any watchers lag, and the queue has room for more history.
    pub(super) fn may_catch_up(&mut self) -> bool {
        let inner = self.hub.lock();
        let state = &inner.streams[&self.id];
        if state.lagging.is_empty() {
            (self.pacer, self.is_replay, self.history_prefetch) = (None, false, None);
            return false;
        }
        state.has_room(self.history_bytes()) && (state.merged.is_none() || inner.can_catch_up(self.id))
    }

    /// Whether lagging watchers are waiting for this stream to read more history.
    ///
    /// # Errors
    /// The error of a failed round of those watchers.
    pub(super) fn must_catch_up(&self) -> Result<bool> {
        let mut inner = self.hub.lock();
        let state = inner.streams.get_mut(&self.id).expect("an open stream");
        match &mut state.merged {
            None => Ok(!state.lagging.is_empty()),
            Some(merged) => merged.failure.take().map_or_else(|| Ok(inner.can_catch_up(self.id)), Err),
        }
    }

    pub(super) fn catch_up_in_turn(&mut self) -> Boxed<'_, Result<bool>> {
        boxed(async move {
            let prefetched = HistoryPrefetch::wait(&mut self.history_prefetch).await;
            if !self.is_replay {
                self.hub.sources.gate.pressure().note_late_watcher();
            }
            let cursor = self.hub.lock().streams[&self.id].lagging.first();
            let left = cursor.map(|(next, _)| self.hub.sources.engine.revision() - next);
            let turn =
                self.pacer.get_or_insert_with(|| (self.new_pacer)(self.is_replay)).turn_with(left).await;
            self.lanes.note_late_watcher();
            let are_many = self.hub.lock().streams[&self.id].lagging.len() > STEP_SCANS;
            let has_stepped = self.catch_up(prefetched)?;
            drop(turn);
            // A few watchers continue until their time slice ends: with one step per round, they would never catch up on a
            // busy shard.
            if has_stepped && are_many {
                tokio::task::yield_now().await;
            }
            Ok(has_stepped)
        })
    }

    /// Bytes of history to queue. Usually one response's worth, since any excess would stay in memory while the client is not reading.
    fn history_bytes(&self) -> usize {
        let budget = &self.hub.sources.config.answers;
        if self.previous_prefetch.covers_next() && budget.allows_read_ahead() {
            COLD_HISTORY_BYTES
        } else {
            budget.piece_bytes().min(ANSWER_BYTES)
        }
    }

    /// Takes one catch-up step for the lagging watchers. Returns whether there was any work.
    fn catch_up(&mut self, prefetched: Option<Prefetched>) -> Result<bool> {
        let (from, position, are_many) = {
            let hub = Arc::clone(&self.hub);
            let mut inner = hub.lock();
            if inner.streams[&self.id].merged.is_some() {
                inner.catch_up(self.id);
                return Ok(false);
            }
            let position = inner.position;
            let lagging = &inner.streams[&self.id].lagging;
            let Some((from, _)) = lagging.first() else { return Ok(false) };
            if from > position {
                self.promote(&mut inner);
                return Ok(true);
            }
            (from, position, lagging.len() > STEP_SCANS)
        };
        let (sources, resume) = (&self.hub.sources, self.resume);
        let upto = if are_many { position } else { from };
        // An empty chunk would stand for all revisions up to `position`, which has advanced since its read.
        let is_usable = |prefetched: &Prefetched| {
            let is_empty = prefetched.piece.as_ref().is_ok_and(|piece| piece.last().is_none());
            prefetched.from == from && from >= sources.applied.compacted() && !is_empty
        };
        let prefetched = prefetched.filter(is_usable).map(|prefetched| prefetched.piece);
        let Some(piece) =
            prefetched.or_else(|| sources.disk.try_cached(|| self.hub.history(from, upto, resume)))
        else {
            let hub = Arc::clone(&self.hub);
            let piece = sources.disk.start(move || hub.history(from, upto, resume));
            self.history_prefetch = Some(HistoryPrefetch { from, piece });
            return Ok(true);
        };
        match piece {
            Ok(piece) => self.take_part(&piece, from, position, are_many),
            Err(Error::Compacted) => self.cancel_compacted(),
            Err(error) => return Err(error),
        }
        Ok(true)
    }

    /// Queues the lagging watchers' next events from a chunk of history, and advances their cursors.
    fn take_part(&mut self, piece: &history::Piece, from: i64, position: i64, are_many: bool) {
        let budget = &self.hub.sources.config.answers;
        let bytes = self.history_bytes();
        let reached = piece.last().unwrap_or(position).max(from);
        let hub = Arc::clone(&self.hub);
        let mut inner = hub.lock();
        inner.check_division(&self.hub.sources);
        let state = inner.streams.get_mut(&self.id).expect("an open stream");
        if state.merged.is_some() {
            // The chunk may lack the changes of other sets.
            return;
        }
        state.read_upto = state.read_upto.max(reached);
        // Serve the watchers that are furthest behind first: there may not be room for all.
        let behind = state.lagging.iter().take_while(|(next, _)| *next <= reached);
        let mut scans = 0;
        for (next, watch_id) in behind.take(STEP_WATCHERS).collect::<Vec<_>>() {
            if scans == STEP_SCANS || !state.has_room(bytes) {
                break;
            }
            let watcher = &state.watchers[&watch_id];
            assert_eq!(next, watcher.next, "indexed cursor of watcher {watch_id}");
            if piece.batches.is_empty() || are_many && !piece.may_concern(&watcher.range) {
                state.pass(watch_id, reached);
                continue;
            }
            scans += 1;
            let wants = |change: &KeyChange| watcher.wants(change) && watcher.range.contains(&change.key);
            let part = piece.part(next, bytes, wants);
            for told in part.told {
                match told {
                    history::Told::Changes(batch) => {
                        Counters::add(&self.hub.sources.counters.events, batch.changes.len() as u64);
                        state.queue_copies(watch_id, batch, budget);
                    }
                    history::Told::Large(change) => state.queue_large(watch_id, &change),
                }
            }
            state.pass(watch_id, part.next - 1);
        }
        let is_needed_again = state.lagging.first().is_some_and(|(next, _)| next <= reached);
        self.resume = Some(if is_needed_again { piece.start } else { piece.resume });
        if are_many || state.lagging.first().is_some_and(|(next, _)| next > position) {
            self.promote(&mut inner);
        }
    }

    /// Makes lagging watchers that have caught up live, at most `STEP_WATCHERS` per call.
    fn promote(&mut self, inner: &mut Inner) {
        let ahead =
            inner.streams[&self.id].lagging.iter().rev().take_while(|(next, _)| *next > inner.position);
        for (_, watch_id) in ahead.take(STEP_WATCHERS).collect::<Vec<_>>() {
            let state = inner.streams.get_mut(&self.id).expect("an open stream");
            state.lagging.remove(&watch_id);
            let range = state.watchers[&watch_id].range.clone();
            inner.go_live(&range, (self.id, watch_id));
            self.hub.sources.counters.slow_watchers.fetch_sub(1, Ordering::Relaxed);
        }
        if inner.streams[&self.id].lagging.is_empty() {
            self.resume = None;
            inner.give_progress(&self.hub.sources);
        }
    }

    /// Cancels lagging watchers whose history is compacted, at most `STEP_WATCHERS` per call.
    fn cancel_compacted(&mut self) {
        let compacted = self.hub.sources.applied.compacted();
        let gone: Vec<i64> = {
            let inner = self.hub.lock();
            let state = &inner.streams[&self.id];
            let gone = state.lagging.iter().take_while(|(next, _)| *next < compacted);
            gone.take(STEP_WATCHERS).map(|(_, watch_id)| watch_id).collect()
        };
        for watch_id in gone {
            self.hub.cancel_compacted(&mut self.hub.lock(), (self.id, watch_id));
        }
    }
}
