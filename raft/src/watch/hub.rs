//! One a shard: which live watcher wants which change.
//!
//! The hub's task wakes once per applied batch, takes it from the tail (or from the log, if it was slow), and
//! queues the changes with the streams that want them. A stream that nobody writes for is not woken.
//!
//! What a put costs with many watchers is not its event but the answer that brings it: a stream woken, a frame, a write to a
//! socket. So a hub that gives very many events rests a few milliseconds after it, and what came meanwhile goes in one answer.
//!
//! A hub is used by the tasks of one shard only; its lock is never waited for.
//!
//! INVARIANT: every change up to `position` has been offered to every live watcher of a stream that is not merged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use engine::KeyRange;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::STEP_WATCHERS;
use super::history::{self};
use super::history::{Piece, PieceCache};
use super::interest::Interest;
use super::merged::{Cohorts, Gateway, Scanner};
use super::messages::WatchAnswer;
use super::preload;
use super::queue::{Stamp, StreamState};
use super::sources::Sources;
use crate::admission::Lanes;
use crate::remote::Remote;
use crate::replica::{Batch, HubPort, LazyBatch, Offload, Recent};
use crate::state::HistoryPoint;
use crate::types::{Counters, Error, Result};

/// Entries read from the log in one go, bytes.
const READ_BYTES: usize = 1024 * 1024;

/// The same for a watcher that catches up.
const PIECE_BYTES: usize = 256 * 1024;

/// Watchers that are served before the hub yields, at the end of a batch. Each yield costs their streams a write to a socket.
const STEP_DELIVERIES: usize = 8 * STEP_WATCHERS;

/// Watchers and queued responses that a stream frees as it is dropped. Few, since a connection drops all its streams at once.
const DROP_WATCHERS: usize = 64;

/// Rest after each event given. So a hub that gives fewer than 50,000 a second does not rest at all.
const REST_PER_EVENT: Duration = Duration::from_micros(20);
/// The longest rest: what an event may come later for it.
const REST_MAX: Duration = Duration::from_millis(10);
/// The shortest: a timer cannot do less.
const REST_MIN: Duration = Duration::from_millis(1);

/// Names a watcher: its stream, and its id there.
pub(super) type WatcherId = (u64, i64);

/// The watchers of one shard.
pub(crate) struct Hub {
    pub(super) sources: Arc<Sources>,
    pub(super) gateway: Arc<Gateway>,
    port: Arc<HubPort>,
    offload: Offload,
    inner: Mutex<Inner>,
    /// A stream was added to `Inner::closing`.
    closed: Notify,
}

pub(super) struct Inner {
    /// Revision up to which changes were offered.
    pub(super) position: i64,
    pub(super) streams: BTreeMap<u64, StreamState>,
    pub(super) live: Interest,
    /// As [`crate::replica::AppliedState::division`], when it was last looked at. While it is `None`, all streams are merged.
    pub(super) division: Option<u64>,
    /// The watchers of merged streams.
    pub(super) cohorts: Cohorts,
    watchers: usize,
    next_stream: u64,
    /// Dropped streams that are still to be freed. Until then they are like streams without a reader.
    closing: BTreeSet<u64>,
    /// Streams that wait for a progress answer.
    pub(super) want_progress: BTreeSet<u64>,
    resume: Option<HistoryPoint>,
    /// History read for watchers that catch up.
    cache: PieceCache,
    /// Slow streams are looked at again once the tail has let go of everything up to this revision.
    look_after: i64,
}

impl Hub {
    /// Returns the hub, and the task that its shard must run. `remote`, `lanes` and `offload` are the shard's.
    pub(crate) fn new(
        sources: Arc<Sources>,
        port: Arc<HubPort>,
        remote: &Arc<Remote>,
        lanes: Arc<Lanes>,
        offload: Offload,
    ) -> (Arc<Self>, impl Future<Output = ()> + Send + use<>) {
        let (gateway, scanner) = Gateway::new(Arc::clone(&sources), remote, lanes);
        let inner = Inner {
            position: 0,
            streams: BTreeMap::new(),
            live: Interest::default(),
            division: sources.applied.division(),
            cohorts: Cohorts::default(),
            watchers: 0,
            next_stream: 0,
            closing: BTreeSet::new(),
            want_progress: BTreeSet::new(),
            resume: None,
            cache: PieceCache::default(),
            look_after: 0,
        };
        let hub = Arc::new(Hub {
            sources,
            gateway: Arc::new(gateway),
            port,
            offload,
            inner: Mutex::new(inner),
            closed: Notify::new(),
        });
        hub.sources.hubs.add(&hub);
        (Arc::clone(&hub), hub.run(scanner))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Offers changes to watchers for ever.
    async fn run(self: Arc<Self>, scanner: Scanner) {
        // Four tasks in one, each polled only when it is woken itself.
        let tasks = [
            self.follow_tail().boxed(),
            self.run_cohorts().boxed(),
            self.gateway.scan(scanner).boxed(),
            self.free_closed().boxed(),
        ];
        FuturesUnordered::from_iter(tasks).next().await;
    }

    async fn follow_tail(&self) {
        let mut rested = Instant::now();
        loop {
            self.port.woken().await;
            if rested > Instant::now() {
                tokio::time::sleep_until(rested).await;
            }
            if let Some(rest) = rest_after(self.distribute().await) {
                rested = Instant::now() + rest;
            }
        }
    }

    /// Offers what is new; how many events watchers were given.
    async fn distribute(&self) -> usize {
        let (mut events, mut deliveries) = (0, 0);
        // The newest revision at the first yield. Later ones wake the hub again, and must not postpone progress notifications.
        let mut until = None;
        loop {
            let (position, resume) = {
                let mut inner = self.lock();
                if inner.division.is_none() {
                    inner.position = self.sources.tail.last();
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
                    let read = history::read(&self.sources, position + 1, resume, READ_BYTES);
                    let mut inner = self.lock();
                    inner.check_division(&self.sources);
                    let piece = match read {
                        Ok(piece) => piece,
                        Err(error) => {
                            if error != Error::Compacted {
                                tracing::error!(%error, "failed to read events for watches");
                            }
                            inner.all_lag(&self.sources, upto);
                            continue;
                        }
                    };
                    inner.resume = Some(piece.resume);
                    if piece.batches.is_empty() {
                        inner.position = inner.position.max(upto.min(piece.resume.revision));
                    }
                    drop(inner);
                    piece.batches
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
        let gone = self.sources.tail.after();
        let mut inner = self.lock();
        if gone >= inner.look_after {
            inner.let_go(&self.sources, Stamp::at(gone));
        }
        inner.check_moves(&self.sources);
        inner.give_progress(&self.sources);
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

    /// The history from revision `from` on, as [`history::read`] gives it; out of memory if it was read just now, unless the
    /// log ended below `upto` then.
    pub(super) fn history(&self, from: i64, upto: i64, resume: Option<HistoryPoint>) -> Result<Arc<Piece>> {
        if from >= self.sources.applied.compacted()
            && let Some(piece) = self.lock().cache.find(from, upto)
        {
            return Ok(piece);
        }
        let piece = Arc::new(history::read(&self.sources, from, resume, PIECE_BYTES)?);
        self.lock().cache.keep(&piece);
        Ok(piece)
    }

    pub(super) fn open_stream(&self, changed: Arc<Notify>) -> u64 {
        let mut inner = self.lock();
        inner.check_division(&self.sources);
        inner.next_stream += 1;
        let id = inner.next_stream;
        let mut state = StreamState::new(changed);
        state.merged = inner.division.is_none().then(Box::default);
        inner.streams.insert(id, state);
        Counters::add(&self.sources.counters.watch_streams, 1);
        id
    }

    pub(super) fn close_stream(&self, stream: u64) {
        self.sources.counters.watch_streams.fetch_sub(1, Ordering::Relaxed);
        if !self.free(stream, DROP_WATCHERS) {
            self.lock().closing.insert(stream);
            self.closed.notify_one();
        }
    }

    async fn free_closed(&self) {
        loop {
            let Some(stream) = self.lock().closing.pop_first() else {
                self.closed.notified().await;
                continue;
            };
            if !self.free(stream, STEP_WATCHERS) {
                self.lock().closing.insert(stream);
            }
            tokio::task::yield_now().await;
        }
    }

    /// Frees up to `count` watchers and queued responses of a dropped stream. Returns whether the stream is gone.
    fn free(&self, stream: u64, count: usize) -> bool {
        let mut inner = self.lock();
        for _ in 0..count {
            let state = inner.streams.get_mut(&stream).expect("a stream is freed once");
            if let Some(id) = state.watchers.keys().next().copied() {
                self.remove_from(&mut inner, stream, id);
            } else if state.pop().is_none() {
                inner.streams.remove(&stream);
                inner.want_progress.remove(&stream);
                return true;
            }
        }
        false
    }

    /// Counts a new watcher; the hub runs while there is one. Gives the newest revision applied.
    pub(super) fn add(&self) -> i64 {
        let mut inner = self.lock();
        inner.watchers += 1;
        Counters::add(&self.sources.counters.watchers, 1);
        if inner.watchers == 1 {
            // First ask to be woken, then look: a change applied in between is seen by one of the two.
            self.sources.tail.want();
            self.port.set_active(true);
            // Not the index's revision: that may be ahead of the history, and what lies between would be told to nobody.
            inner.position = self.sources.tail.last();
            inner.resume = None;
        }
        inner.check_division(&self.sources);
        self.sources.engine.revision()
    }

    /// Ends a watcher; whether it was there. What is queued for it is still told.
    pub(super) fn remove(&self, stream: u64, id: i64) -> bool {
        self.remove_from(&mut self.lock(), stream, id)
    }

    /// Ends a watcher whose history is gone.
    pub(super) fn cancel_compacted(&self, inner: &mut Inner, (stream, id): WatcherId) {
        self.remove_from(inner, stream, id);
        inner.streams.get_mut(&stream).expect("an open stream").answer(self.compacted(id));
    }

    /// Tells that a watcher has ended because of a compaction. etcd gives no revision and no reason with this answer.
    pub(super) fn compacted(&self, watch_id: i64) -> WatchAnswer {
        let compact_revision = self.sources.compact_revision();
        WatchAnswer { watch_id, canceled: true, compact_revision, ..WatchAnswer::default() }
    }

    fn remove_from(&self, inner: &mut Inner, stream: u64, id: i64) -> bool {
        let Some(state) = inner.streams.get_mut(&stream) else { return false };
        let Some(watcher) = state.watchers.remove(&id) else { return false };
        state.future_starts.remove(&(watcher.start, id));
        let was_lagging = state.lagging.remove(&id);
        if was_lagging {
            self.sources.counters.slow_watchers.fetch_sub(1, Ordering::Relaxed);
        }
        if state.merged.is_some() {
            inner.leave((stream, id), &watcher.range);
        } else if !was_lagging {
            inner.live.remove(&watcher.range, (stream, id));
        }
        inner.watchers -= 1;
        self.sources.counters.watchers.fetch_sub(1, Ordering::Relaxed);
        if inner.watchers == 0 {
            self.port.set_active(false);
            self.sources.tail.unwant();
            inner.cache = PieceCache::default();
            if !self.sources.tail.is_wanted() {
                self.sources.previous.clear();
            }
        }
        true
    }
}

impl Inner {
    /// A watcher that has seen all up to `position` takes part in what comes.
    pub(super) fn go_live(&mut self, range: &KeyRange, id: WatcherId) {
        self.live.insert(range, id);
    }

    /// Queues what live watchers want of `batch`; how many events that is. Adds the watchers served to `deliveries`.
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

    /// Has the streams of slow clients release their shared batches, if one has waited since `gone`.
    pub(super) fn let_go(&mut self, sources: &Sources, gone: Stamp) {
        let (budget, mut merged) = (&sources.config.answers, Vec::new());
        for (stream, state) in self.streams.iter_mut().filter(|(_, state)| state.has_old(gone)) {
            if let Some(stream) = &mut state.merged {
                self.cohorts.reset_window(stream);
            }
            for watch_id in state.let_go(budget.piece_bytes(), budget) {
                if state.merged.is_some() {
                    merged.push((*stream, watch_id));
                } else {
                    self.live.remove(&state.watchers[&watch_id].range, (*stream, watch_id));
                }
                Counters::add(&sources.counters.slow_watchers, 1);
            }
            if state.wants_progress() {
                self.want_progress.insert(*stream);
            }
        }
        merged.into_iter().for_each(|id| self.lag(sources, id));
        self.look_after = self.position;
    }

    /// The hub goes on behind `upto`. Every live watcher reads the log itself from where the hub was, and tells its client what is
    /// wrong with it.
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

    /// Queues the progress answers that are due.
    pub(super) fn give_progress(&mut self, sources: &Sources) {
        if self.want_progress.is_empty() {
            return;
        }
        let mut waiting = std::mem::take(&mut self.want_progress);
        waiting.retain(|stream| {
            let state = self.streams.get_mut(stream).expect("an open stream");
            if state.merged.is_some() {
                !self.give_merged_progress(sources, *stream)
            } else {
                !state.give_progress(self.position)
            }
        });
        self.want_progress = waiting;
    }
}

/// How long to rest after giving so many events, if at all.
pub(super) fn rest_after(events: usize) -> Option<Duration> {
    let rest = REST_PER_EVENT.saturating_mul(u32::try_from(events).unwrap_or(u32::MAX));
    (rest >= REST_MIN).then(|| rest.min(REST_MAX))
}

/// The places of the changes above `position` that each of `watchers` wants, if it wants any.
pub(super) fn picks(
    watchers: &Interest,
    streams: &BTreeMap<u64, StreamState>,
    batch: &Batch,
    position: i64,
) -> BTreeMap<WatcherId, Vec<u32>> {
    // What watchers of the same keys are told differs only by what each has seen or does not want.
    let mut concerned: BTreeMap<WatcherId, (&BTreeSet<WatcherId>, Vec<u32>)> = BTreeMap::new();
    for (place, change) in batch.changes.iter().enumerate().filter(|(_, c)| c.revision > position) {
        let place = u32::try_from(place).expect("a batch of fewer than 4 Gi changes");
        let mut receivers = 0;
        watchers.each(&change.key, |same| {
            let first = same.first().expect("some watcher");
            concerned.entry(*first).or_insert_with(|| (same, Vec::new())).1.push(place);
            receivers += same.len();
        });
        if receivers > 1 {
            batch.encodings.want();
        }
    }
    let mut wanted: BTreeMap<WatcherId, Vec<u32>> = BTreeMap::new();
    for (same, places) in concerned.into_values() {
        for id in same {
            let watcher = &streams[&id.0].watchers[&id.1];
            let wants = |place: &u32| watcher.wants(&batch.changes[*place as usize]);
            let picks: Vec<u32> = places.iter().copied().filter(wants).collect();
            if !picks.is_empty() {
                wanted.insert(*id, picks);
            }
        }
    }
    wanted
}
