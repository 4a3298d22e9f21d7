//! Delivers this member's applied changes to a shard's live watchers, while the cluster has one replica set.
//! `merged` does the same for several sets.
//!
//! The hub takes each batch from the tail, or from the log if it was slow, and queues its changes with the
//! streams that want them. A stream without changes is not woken.
//!
//! INVARIANT: every change up to the hub's `position` has been offered to every live watcher of a stream that
//! is not merged.

use std::sync::Arc;

use engine::KeyRange;

use super::STEP_WATCHERS;
use super::delivery::picks;
use super::history;
use super::hub::{Hub, Inner, WatcherId};
use super::interest::Interest;
use super::piece::Origin;
use super::preload;
use super::queue::Stamp;
use super::sources::Sources;
use crate::replica::{Batch, LazyBatch, Recent};
use crate::types::{Counters, Error};

/// Bytes of log entries per read of the hub.
const READ_BYTES: usize = 1024 * 1024;

/// Bytes of the changes from the log that are offered at once.
const BATCH_BYTES: usize = 64 * 1024;

/// Watchers that are served before the hub yields, at the end of a batch. Each yield costs their streams a write to a socket.
const STEP_DELIVERIES: usize = 8 * STEP_WATCHERS;

impl Hub {
    /// Offers the changes above the hub's position to the live watchers. Returns the number of events queued.
    pub(super) async fn distribute(&self) -> usize {
        let (mut events, mut deliveries) = (0, 0);
        // The newest revision at the first yield. Later ones wake the hub again, and must not postpone progress notifications.
        let mut until = None;
        loop {
            let (position, resume) = {
                let inner = self.lock();
                if inner.is_merged() {
                    break;
                }
                (inner.position, inner.resume)
            };
            if until.is_some_and(|until| position >= until) {
                break;
            }
            let recent = match self.sources.tail.read(position) {
                Recent::Batches(batches) => {
                    let Some(last) = batches.last().map(|batch| batch.outline().last) else { break };
                    if self.lock().skip_unwatched(&self.sources, &batches) {
                        until.get_or_insert(last);
                        continue;
                    }
                    if self.preload(&batches).await {
                        until.get_or_insert(last);
                        if self.lock().position != position {
                            // A first watcher or a division has reset it.
                            continue;
                        }
                    }
                    let engine = &self.sources.engine;
                    batches.iter().map(|batch| batch.decompressed(engine).ok_or(last)).collect()
                }
                Recent::Gone(upto) => Err(upto),
            };
            let batches = match recent {
                Ok(batches) => Batch::joined(batches),
                Err(upto) => {
                    let read =
                        history::read(&self.sources, position + 1, resume, READ_BYTES).and_then(|piece| {
                            Ok((
                                piece.batches(&self.sources.engine, position + 1, BATCH_BYTES, |_| true)?,
                                piece.origin,
                            ))
                        });
                    let mut inner = self.lock();
                    inner.check_division(&self.sources);
                    let (batches, origin) = match read {
                        Ok(read) => read,
                        Err(error) => {
                            if error != Error::Compacted {
                                tracing::error!(%error, "failed to read events for watches");
                            }
                            inner.all_lag(&self.sources, upto);
                            continue;
                        }
                    };
                    let Origin::Log { resume, .. } = origin else { unreachable!("it was read from the log") };
                    inner.resume = Some(resume);
                    if batches.is_empty() {
                        inner.position = inner.position.max(upto.min(resume.revision));
                    }
                    batches
                }
            };
            let mut offered = position;
            for batch in batches {
                if deliveries >= STEP_DELIVERIES {
                    deliveries = 0;
                    until.get_or_insert_with(|| self.sources.tail.last());
                    tokio::task::yield_now().await;
                    if self.lock().position != offered {
                        // A first watcher or a division has reset it.
                        break;
                    }
                }
                let mut inner = self.lock();
                inner.check_division(&self.sources);
                events += inner.offer(&self.sources, &batch, &mut deliveries);
                offered = inner.position;
            }
        }
        events
    }

    /// Has the values of `batches` loaded on the least busy shards. Returns whether it may have yielded.
    async fn preload(&self, batches: &[Arc<LazyBatch>]) -> bool {
        let steps = {
            let inner = self.lock();
            preload::plan(batches, &inner.live, &inner.streams)
        };
        let Some(steps) = steps else { return false };
        preload::run(&self.sources, &self.offload, batches, steps).await;
        true
    }
}

impl Inner {
    /// Makes a watcher live. It must have all changes up to `position`.
    pub(super) fn go_live(&mut self, range: &KeyRange, id: WatcherId) {
        self.live.insert(range, id);
    }

    /// Moves the position past the first `batches` that concern no live watcher, so that their values are not decompressed. Returns whether
    /// there were any.
    fn skip_unwatched(&mut self, sources: &Sources, batches: &[Arc<LazyBatch>]) -> bool {
        self.check_division(sources);
        let is_unwatched = |batch: &&Batch| {
            batch.large.is_none() && !batch.changes.iter().any(|change| self.live.contains(&change.key))
        };
        let last = batches.iter().map(|batch| batch.outline()).take_while(is_unwatched).last();
        last.inspect(|batch| self.position = self.position.max(batch.last)).is_some()
    }

    /// Queues the changes of `batch` for the live watchers that want them, and returns the number of events. Adds
    /// the watchers served to `deliveries`.
    fn offer(&mut self, sources: &Sources, batch: &Arc<Batch>, deliveries: &mut usize) -> usize {
        if let Some(change) = batch.large.as_ref().filter(|change| change.revision > self.position) {
            for state in self.streams.values_mut().filter(|state| state.merged.is_none()) {
                let live = state.watchers.keys().filter(|id| !state.lagging.contains(id)).copied();
                for id in live.collect::<Vec<_>>() {
                    state.queue_large(id, change);
                    *deliveries += 1;
                }
            }
        }
        let mut events = 0;
        for ((stream, id), picks) in picks(&self.live, &self.streams, batch, self.position) {
            events += picks.len();
            *deliveries += 1;
            let state = self.streams.get_mut(&stream).expect("a live watcher has a stream");
            Counters::add(&sources.counters.events, picks.len() as u64);
            if !state.queue(id, batch, picks, Stamp::at(batch.last)) {
                // Its reader is slow: from here on it keeps a cursor only.
                let watcher = state.watchers.get_mut(&id).expect("a live watcher");
                watcher.next = watcher.next.max(batch.after.max(self.position) + 1);
                state.lagging.insert(id, watcher.next);
                let range = watcher.range.clone();
                self.live.remove(&range, (stream, id));
                Counters::add(&sources.counters.slow_watchers, 1);
            }
        }
        self.position = self.position.max(batch.last);
        events
    }

    /// Skips the changes up to `upto`, which the hub cannot read. Every live watcher then reads them from the log
    /// itself, and reports the error to its client.
    fn all_lag(&mut self, sources: &Sources, upto: i64) {
        let next = self.position + 1;
        self.position = self.position.max(upto);
        self.resume = None;
        for state in self.streams.values_mut().filter(|state| state.merged.is_none()) {
            for (id, watcher) in &mut state.watchers {
                if !state.lagging.contains(id) {
                    watcher.next = watcher.next.max(next);
                    state.lagging.insert(*id, watcher.next);
                    Counters::add(&sources.counters.slow_watchers, 1);
                }
            }
            state.changed.notify_one();
        }
        self.live = Interest::default();
    }
}
