//! Reads past events for a stream's lagging watchers, until they have caught up. They are then live: the
//! shard's watch hub queues new events for them directly. The watcher that is furthest behind decides what a
//! step reads: a cached piece, the index if it is [narrow], or else the log.
//!
//! Each step serves a bounded number of watchers, those furthest behind first. Writes continue between steps,
//! so if more than [`STEP_SCANS`] watchers lag, they would never all be caught up at the same moment. In that
//! case a step reads up to the last revision that the hub has delivered, and each watcher goes live in the
//! step in which it reaches that revision. So does a narrow watcher, which may have a step to itself.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use engine::KeyRange;

use super::WatchStream;
use super::prefetch::{HistoryPrefetch, Prefetched};
use super::responses::ANSWER_BYTES;
use crate::replica::Batch;
use crate::state::{HistoryPoint, KeyChange};
use crate::types::{Boxed, Counters, Error, Result, boxed};
use crate::watch::hub::{Hub, Inner};
use crate::watch::piece::{Origin, PIECE_BYTES, Piece};
use crate::watch::{STEP_WATCHERS, history, narrow};

/// Maximum number of lagging watchers for which one catch-up step scans a chunk of history.
const STEP_SCANS: usize = 64;
/// Bytes of history to queue while reads of previous values miss the page cache, so that one prefetch covers many of those values.
const COLD_HISTORY_BYTES: usize = 1 << 20;
/// The number of pieces that a stream reads from the log after a watcher was not narrow. A failed search of the index costs about as much
/// as two of them.
const LOG_READS: usize = 64;

/// The read of one step.
struct Read {
    from: i64,
    resume: Option<HistoryPoint>,
    /// The ranges and cursors of the watchers that are furthest behind, if the index is to be tried.
    watchers: Vec<(KeyRange, i64)>,
}

impl Read {
    fn run(&self, hub: &Hub) -> Result<Arc<Piece>> {
        let narrow = match self.watchers.split_first() {
            Some(((range, _), others)) => {
                narrow::read(&hub.sources, std::slice::from_ref(range), self.from, others)?
            }
            None => None,
        };
        let piece =
            narrow.map_or_else(|| history::read(&hub.sources, self.from, self.resume, PIECE_BYTES), Ok);
        let piece = Arc::new(piece?);
        hub.lock().cache.keep(&piece);
        Ok(piece)
    }
}

impl WatchStream {
    /// Whether any watchers lag, and the queue has room for more history.
    pub(super) fn may_catch_up(&mut self) -> bool {
        let inner = self.hub.lock();
        let state = &inner.streams[&self.id];
        if state.lagging.is_empty() {
            (self.pacer, self.is_replay, self.history_prefetch) = (None, false, None);
            self.log_reads_left = 0;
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
        let hub = Arc::clone(&self.hub);
        let sources = &hub.sources;
        // An empty chunk would stand for all revisions up to `position`, which has advanced since its read.
        let is_usable = |prefetched: &Prefetched| {
            let is_empty = prefetched.piece.as_ref().is_ok_and(|piece| piece.last().is_none());
            prefetched.from == from && from >= sources.applied.compacted() && !is_empty
        };
        let prefetched = prefetched.filter(is_usable).map(|prefetched| prefetched.piece);
        let upto = if are_many { position } else { from };
        let piece = match prefetched.or_else(|| self.cached(from, upto).map(Ok)) {
            Some(piece) => piece,
            None => {
                let read = self.next_read(from);
                let Some(piece) = sources.disk.try_cached(|| read.run(&hub)) else {
                    let shared = Arc::clone(&hub);
                    let piece = sources.disk.start(move || read.run(&shared));
                    self.history_prefetch = Some(HistoryPrefetch { from, piece });
                    return Ok(true);
                };
                piece
            }
        };
        match piece {
            Ok(piece) => self.take_part(&piece, from, position, are_many)?,
            Err(Error::Compacted) => self.cancel_compacted(),
            Err(error) => return Err(error),
        }
        Ok(true)
    }

    /// A cached piece for the watcher that is furthest behind, whose cursor is `from`. A partial one must reach `upto`.
    fn cached(&self, from: i64, upto: i64) -> Option<Arc<Piece>> {
        if from < self.hub.sources.applied.compacted() {
            return None;
        }
        let Inner { streams, cache, .. } = &mut *self.hub.lock();
        let state = &streams[&self.id];
        cache.find(std::slice::from_ref(&state.watchers[&state.lagging.first()?.1].range), from, upto)
    }

    /// Plans the read from revision `from` on. An attempt on the index counts as failed until its piece is taken.
    fn next_read(&mut self, from: i64) -> Read {
        let mut watchers = Vec::new();
        if self.log_reads_left > 0 {
            self.log_reads_left -= 1;
        } else if narrow::is_indexed(&self.hub.sources, from) {
            self.log_reads_left = LOG_READS;
            let inner = self.hub.lock();
            let state = &inner.streams[&self.id];
            let behind = state.lagging.iter().take(STEP_WATCHERS);
            watchers.extend(behind.map(|(next, watch_id)| (state.watchers[&watch_id].range.clone(), next)));
        }
        Read { from, resume: self.resume, watchers }
    }

    /// Queues the lagging watchers' next events from a chunk of history, and advances their cursors.
    fn take_part(&mut self, piece: &Piece, from: i64, position: i64, are_many: bool) -> Result<()> {
        let budget = &self.hub.sources.config.answers;
        let bytes = self.history_bytes();
        let reached = piece.last().unwrap_or(position).max(from);
        let hub = Arc::clone(&self.hub);
        let mut inner = hub.lock();
        inner.check_division(&self.hub.sources);
        let state = inner.streams.get_mut(&self.id).expect("an open stream");
        if state.merged.is_some() {
            // The chunk may lack the changes of other sets.
            return Ok(());
        }
        state.read_upto = state.read_upto.max(reached);
        // Serve the watchers that are furthest behind first: there may not be room for all.
        let (mut served, mut scans) = ((i64::MIN, 0), 0);
        for _ in 0..STEP_WATCHERS {
            let Some((next, watch_id)) = state.lagging.after(served).filter(|(next, _)| *next <= reached)
            else {
                break;
            };
            served = (next, watch_id);
            let watcher = &state.watchers[&watch_id];
            assert_eq!(next, watcher.next, "indexed cursor of watcher {watch_id}");
            if scans == STEP_SCANS || !state.has_room(bytes) || !piece.covers(&watcher.range, next) {
                break;
            }
            if piece.last().is_none() || are_many && !piece.may_concern(&watcher.range) {
                state.pass(watch_id, reached);
                continue;
            }
            scans += 1;
            let wants = |change: &KeyChange| watcher.wants(change) && watcher.range.contains(&change.key);
            let Batch { last, changes, large, .. } = piece.batch(&hub.sources.engine, next, bytes, wants)?;
            if let Some(change) = large {
                state.queue_large(watch_id, &change);
            } else if !changes.is_empty() {
                // The copies hold nothing of the piece.
                let batch = Batch { last, ..Batch::of_copies(&Vec::from_iter(&changes)) };
                Counters::add(&self.hub.sources.counters.events, batch.changes.len() as u64);
                state.queue_copies(watch_id, batch, budget);
            }
            state.pass(watch_id, last);
        }
        let first = state.lagging.first().map_or(i64::MAX, |(next, _)| next);
        let is_narrow = matches!(piece.origin, Origin::Index(_));
        match piece.origin {
            Origin::Log { start, resume, .. } => {
                self.resume = Some(if first <= reached { start } else { resume })
            }
            Origin::Index(_) => self.log_reads_left = 0,
        }
        if are_many || is_narrow || first > position {
            self.promote(&mut inner);
        }
        Ok(())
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
