//! Reads history for the watchers of a stream that lag, until they are live.

use std::sync::atomic::Ordering;

use super::WatchStream;
use super::responses::ANSWER_BYTES;
use crate::state::KeyChange;
use crate::types::{Counters, Error, Result};
use crate::watch::history;

impl WatchStream {
    /// Whether watchers lag, and have room to read on.
    pub(super) fn may_catch_up(&mut self) -> bool {
        let inner = self.hub.lock();
        let state = &inner.streams[&self.id];
        if state.lagging.is_empty() {
            self.pacer = None;
            return false;
        }
        state.has_room(self.history_bytes()) && (state.merged.is_none() || inner.can_catch_up(self.id))
    }

    /// Whether lagging watchers wait for this stream to read on.
    ///
    /// # Errors
    /// What a round of theirs has failed with.
    pub(super) fn must_catch_up(&self) -> Result<bool> {
        let mut inner = self.hub.lock();
        let state = inner.streams.get_mut(&self.id).expect("an open stream");
        match &mut state.merged {
            None => Ok(!state.lagging.is_empty()),
            Some(merged) => merged.failure.take().map_or_else(|| Ok(inner.can_catch_up(self.id)), Err),
        }
    }

    pub(super) async fn catch_up_in_turn(&mut self) -> Result<bool> {
        let _turn = self.pacer.get_or_insert_with(&self.new_pacer).turn().await;
        self.catch_up()
    }

    /// How much of the history is read for the next answer, bytes: what does not go with that would stay in memory for as long as
    /// nobody reads.
    fn history_bytes(&self) -> usize {
        self.hub.sources.config.answers.piece_bytes().min(ANSWER_BYTES)
    }

    /// One step of the lagging watchers; whether there was anything to do.
    fn catch_up(&mut self) -> Result<bool> {
        let (from, position) = {
            let mut inner = self.hub.lock();
            if inner.streams[&self.id].merged.is_some() {
                inner.catch_up(self.id);
                return Ok(false);
            }
            let position = inner.position;
            let id = self.id;
            let state = inner.streams.get_mut(&id).expect("an open stream");
            let cursor = |watch_id: &i64| state.watchers[watch_id].next;
            let Some(from) = state.lagging.iter().map(cursor).min() else { return Ok(false) };
            if from > position {
                let caught_up: Vec<i64> = state.lagging.iter().copied().collect();
                state.lagging.clear();
                for watch_id in caught_up {
                    let range = inner.streams[&id].watchers[&watch_id].range.clone();
                    inner.go_live(&range, (id, watch_id));
                    self.hub.sources.counters.slow_watchers.fetch_sub(1, Ordering::Relaxed);
                }
                self.resume = None;
                inner.give_progress(&self.hub.sources);
                return Ok(true);
            }
            (from, position)
        };
        match self.hub.history(from, self.resume) {
            Ok(piece) => self.take_part(&piece, from, position),
            Err(Error::Compacted) => self.cancel_compacted(),
            Err(error) => return Err(error),
        }
        Ok(true)
    }

    /// Queues the next of what lagging watchers want of a piece of history, and moves their cursors on.
    fn take_part(&mut self, piece: &history::Piece, from: i64, position: i64) {
        let budget = &self.hub.sources.config.answers;
        let bytes = self.history_bytes();
        let reached = piece.last().unwrap_or(position).max(from);
        let mut inner = self.hub.lock();
        inner.check_division(&self.hub.sources);
        let state = inner.streams.get_mut(&self.id).expect("an open stream");
        if state.merged.is_some() {
            // The piece may lack the changes of other sets.
            return;
        }
        // Whoever is furthest behind comes first: there may not be room for all.
        let cursors = state.lagging.iter().map(|watch_id| (state.watchers[watch_id].next, *watch_id));
        let mut behind: Vec<(i64, i64)> = cursors.filter(|(next, _)| *next <= reached).collect();
        behind.sort_unstable();
        self.resume = Some(piece.resume);
        for (next, watch_id) in behind {
            if !state.has_room(bytes) {
                self.resume = Some(piece.start);
                break;
            }
            let watcher = &state.watchers[&watch_id];
            let wants = |change: &KeyChange| watcher.wants(change) && watcher.range.contains(&change.key);
            let part = piece.part(next, bytes, wants);
            for told in part.told {
                match told {
                    history::Told::Changes(batch) => {
                        Counters::add(&self.hub.sources.counters.events, batch.changes.len() as u64);
                        state.queue_copies(watch_id, batch, position, budget);
                    }
                    history::Told::Large(change) => state.queue_large(watch_id, &change),
                }
            }
            let next = if piece.batches.is_empty() { reached + 1 } else { part.next };
            if next <= reached {
                self.resume = Some(piece.start);
            }
            state.watchers.get_mut(&watch_id).expect("a lagging watcher").next = next;
        }
    }

    /// Ends the lagging watchers whose history is gone.
    fn cancel_compacted(&mut self) {
        let compacted = self.hub.sources.applied.compacted();
        let gone: Vec<i64> = {
            let inner = self.hub.lock();
            let state = &inner.streams[&self.id];
            state.lagging.iter().copied().filter(|id| state.watchers[id].next < compacted).collect()
        };
        for watch_id in gone {
            self.hub.cancel_compacted(&mut self.hub.lock(), (self.id, watch_id));
        }
    }
}
