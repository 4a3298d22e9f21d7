//! Holds the watch streams and watchers of one shard, and runs the tasks that deliver their events.
//!
//! There are two pipelines: `local` while the cluster has one replica set, and `merged` from its second set
//! on. This file has only what both need: it opens and frees streams, counts watchers, wakes once per applied
//! batch, and passes a stream to the pipeline that serves it.
//!
//! Only the tasks of its shard use a hub, so its lock is never contended.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::STEP_WATCHERS;
use super::delivery::rest_after;
use super::interest::Interest;
use super::merged::{Cohorts, Gateway, Scanner};
use super::messages::WatchAnswer;
use super::piece::PieceCache;
use super::queue::{Stamp, StreamState};
use super::sources::Sources;
use crate::admission::Lanes;
use crate::remote::Remote;
use crate::replica::{HubPort, Offload};
use crate::state::HistoryPoint;
use crate::types::Counters;

/// Watchers and queued responses that a stream frees as it is dropped. Few, since a connection drops all its streams at once.
const DROP_WATCHERS: usize = 64;

/// Names a watcher: its stream, and its id there.
pub(super) type WatcherId = (u64, i64);

/// The watchers of one shard.
pub(crate) struct Hub {
    pub(super) sources: Arc<Sources>,
    pub(super) gateway: Arc<Gateway>,
    port: Arc<HubPort>,
    pub(super) offload: Offload,
    inner: Mutex<Inner>,
    /// A stream was added to `Inner::closing`.
    closed: Notify,
}

pub(super) struct Inner {
    pub(super) streams: BTreeMap<u64, StreamState>,

    // The state of `local`.
    /// The revision up to which changes were offered.
    pub(super) position: i64,
    pub(super) live: Interest,
    /// Where the hub's last read of the log ended.
    pub(super) resume: Option<HistoryPoint>,
    /// The history that lagging watchers have read last.
    pub(super) cache: PieceCache,

    // The state of `merged`.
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
            let events = self.distribute().await;
            self.lock().settle(&self.sources);
            if let Some(rest) = rest_after(events) {
                rested = Instant::now() + rest;
            }
        }
    }

    pub(super) fn open_stream(&self, changed: Arc<Notify>) -> u64 {
        let mut inner = self.lock();
        inner.check_division(&self.sources);
        inner.next_stream += 1;
        let id = inner.next_stream;
        let mut state = StreamState::new(changed);
        state.merged = inner.is_merged().then(Box::default);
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
        let Some(watcher) = state.remove(id) else { return false };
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
    /// Whether `merged` serves the streams, rather than `local`.
    pub(super) fn is_merged(&self) -> bool {
        self.division.is_none()
    }

    /// Does the work that follows each applied batch, whichever pipeline has delivered it.
    fn settle(&mut self, sources: &Sources) {
        if self.is_merged() {
            self.position = sources.tail.last();
        }
        let gone = sources.tail.after();
        if gone >= self.look_after {
            self.let_go(sources, Stamp::at(gone));
        }
        self.check_moves(sources);
        self.give_progress(sources);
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
