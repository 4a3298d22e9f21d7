//! Runs the loop that fetches watch events from replica sets, and queues them for a shard's watchers. Each
//! fetch (a round) serves one cohort: the watchers that read from the same sets.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::Instant;

use super::cohorts::{Cohort, CohortId, Running, sources_of};
use super::feeds::Feeds;
use super::round::Round;
use super::wants::Wants;
use crate::replica::{Batch, EventHolders};
use crate::state::KeyChange;
use crate::types::{Counters, Error, Result};
use crate::watch::delivery::{picks, rest_after};
use crate::watch::hub::{Hub, Inner, WatcherId};
use crate::watch::queue::{BURST_QUEUE_BYTES_MAX, Stamp};
use crate::watch::sources::Sources;

/// Maximum bytes of changes in one round of a live cohort, and in the rounds of all lagging cohorts of a
/// shard together. To keep up, a round must carry more than all sets write during one round trip between busy
/// members. A stream's queue holds two rounds, so that it can send one while it waits for the next.
const ROUND_BYTES_MAX: usize = BURST_QUEUE_BYTES_MAX / 2;
/// A stream must release a round's shared batch once later rounds have fetched this many bytes. The check
/// runs once per this many bytes, so a batch may be held for twice as long.
const SHARED_BYTES: usize = BURST_QUEUE_BYTES_MAX;
/// Pause after a round has failed because a source is unavailable.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

impl Hub {
    /// Runs the rounds of this shard's cohorts for ever.
    pub(in crate::watch) async fn run_cohorts(&self) {
        let (sources, changed) = (&self.sources, Arc::clone(&self.lock().cohorts.changed));
        let (mut rounds, mut rested) = (FuturesUnordered::new(), Instant::now());
        loop {
            let barrier = {
                let mut inner = self.lock();
                while let Some(id) = inner.cohorts.due.pop_first() {
                    let Some(round) = inner.start_round(sources, &id) else { continue };
                    rounds.push(async move {
                        if rested > Instant::now() {
                            tokio::time::sleep_until(rested).await;
                        }
                        let began = Instant::now();
                        let feeds = round.run(&self.gateway).await;
                        if let Err(Error::SetUnavailable(_) | Error::Stopped) = feeds {
                            tokio::time::sleep(RETRY_PAUSE).await;
                        }
                        (id, feeds, began.elapsed())
                    });
                }
                inner.give_progress(sources);
                inner.first_barrier_end()
            };
            tokio::select! {
                biased;
                Some((id, feeds, waited)) = rounds.next() => {
                    if let Some(rest) = rest_after(self.end_round(&id, feeds)) {
                        // Time spent waiting for the sources counts toward the pause.
                        rested = Instant::now() + rest.saturating_sub(waited);
                    }
                    // A round of this member's own set need not wait for anything.
                    tokio::task::coop::consume_budget().await;
                }
                () = changed.notified() => {}
                () = async { tokio::time::sleep_until(barrier.expect("checked")).await }, if barrier.is_some() => {}
            }
        }
    }

    /// Handles the result of a round. Returns the number of events queued for watchers.
    fn end_round(&self, id: &CohortId, feeds: Result<Feeds>) -> usize {
        let (sources, mut inner) = (&*self.sources, self.lock());
        let (mut events, mut compacted) = (0, Vec::new());
        let Cohort { position, watchers, .. } = &inner.cohorts.all[id];
        match (feeds, id.stream, *position) {
            (Ok(feeds), ..) => events = inner.advance(sources, id, feeds),
            (Err(Error::SetUnavailable(_) | Error::Stopped), ..) => {}
            // Each watcher retries on its own, and reports any error to its client.
            (Err(_), None, position) => {
                for watcher in watchers.clone() {
                    inner.pass(watcher, position);
                    inner.lag(sources, watcher);
                }
            }
            (Err(Error::Compacted), Some(_), position) => {
                compacted.extend(watchers.iter().filter(|id| inner.watcher(**id).next == position + 1));
            }
            (Err(_), Some(_), _) if watchers.is_empty() => {}
            (Err(error), Some(stream), _) => inner.merged_mut(stream).failure = Some(error),
        }
        let cohort = inner.cohorts.all.get_mut(id).expect("a cohort stays while its round runs");
        cohort.running = None;
        if cohort.watchers.is_empty() {
            inner.cohorts.all.remove(id);
        } else if let Some(stream) = id.stream {
            inner.streams[&stream].changed.notify_one();
        } else {
            inner.cohorts.due.insert(id.clone());
        }
        for watcher in compacted {
            self.cancel_compacted(&mut inner, watcher);
        }
        events
    }
}

impl Inner {
    /// The cohorts of a stream's lagging watchers that could start a round.
    fn waiting_cohorts(&self, stream: u64) -> impl Iterator<Item = &CohortId> {
        let merged = self.streams[&stream].merged.as_ref().expect("a merged stream");
        merged.cohorts.keys().filter(move |id| {
            let cohort = &self.cohorts.all[*id];
            let is_below = |barrier| cohort.watchers.iter().any(|id| self.watcher(*id).next <= barrier);
            id.stream.is_some()
                && cohort.running.is_none()
                && !self.cohorts.due.contains(*id)
                && merged.barrier.is_none_or(|(barrier, _)| is_below(barrier))
        })
    }

    /// Whether the stream has a lagging cohort for which [`Inner::catch_up`] would schedule a round.
    pub(in crate::watch) fn can_catch_up(&self, stream: u64) -> bool {
        self.waiting_cohorts(stream).next().is_some()
    }

    /// Schedules a round for the lagging watchers of a merged stream.
    pub(in crate::watch) fn catch_up(&mut self, stream: u64) {
        let waiting: Vec<CohortId> = self.waiting_cohorts(stream).cloned().collect();
        self.cohorts.due.extend(waiting);
        self.cohorts.changed.notify_one();
    }

    /// Ends the long polls that began before the last move or assignment of keys: they may be waiting at the
    /// wrong set. Call it after each applied write.
    pub(in crate::watch) fn check_moves(&mut self, sources: &Sources) {
        if self.cohorts.all.is_empty() {
            return;
        }
        let holders = sources.applied.event_holders();
        let is_assigned = holders.is_assigned();
        let live = self.cohorts.all.iter().take_while(|(id, _)| id.stream.is_none());
        for (_, cohort) in live {
            if let Some(running) = &cohort.running
                && (running.epoch != holders.epoch() || cohort.is_assigned != is_assigned)
            {
                running.hurry.notify_one();
            }
        }
    }

    /// Prepares a cohort's next round of reads; `None` if the cohort has no watcher left.
    fn start_round(&mut self, sources: &Sources, id: &CohortId) -> Option<Round> {
        let holders = sources.applied.event_holders();
        self.regroup(sources, id, &holders);
        self.cohorts.due.remove(id);
        self.cohorts.all.get(id)?;
        let bytes_max = match id.stream {
            None => ROUND_BYTES_MAX / id.sets.len(),
            Some(stream) => self.grow_window(sources, stream, id.sets.len()),
        };
        let cohort = self.cohorts.all.get_mut(id)?;
        let watchers = cohort.watchers.iter().map(|id| &self.streams[&id.0].watchers[&id.1]);
        if id.stream.is_some() {
            cohort.position =
                watchers.clone().map(|watcher| watcher.next - 1).fold(sources.engine.revision(), i64::min);
        }
        cohort.epoch = holders.epoch_at(cohort.position);
        cohort.is_assigned = holders.is_assigned();
        if cohort.departed * 2 > cohort.watchers.len() {
            let mut wants = Wants::default();
            watchers.for_each(|watcher| wants.add(watcher));
            (cohort.wants, cohort.departed) = (Arc::new(wants), 0);
        }
        let feeds = (cohort.feeds.take().map(|(feeds, _)| feeds))
            .filter(|feeds| feeds.after == cohort.position && Arc::ptr_eq(&feeds.wants, &cohort.wants))
            .unwrap_or_else(|| Feeds::new(&id.sets, Arc::clone(&cohort.wants), cohort.position));
        let waits = id.stream.is_none()
            && feeds.is_empty()
            && cohort.target <= cohort.position
            && cohort.next_move(id, &holders).is_none();
        let running = cohort.running.insert(Running {
            wants: Arc::clone(&cohort.wants),
            epoch: holders.epoch(),
            target: if waits { cohort.position } else { sources.engine.revision() },
            limit: i64::MAX,
            hurry: Arc::default(),
        });
        Some(Round {
            feeds,
            cohort: id.stream.is_none().then_some(cohort.number),
            bytes_max,
            hurry: waits.then(|| Arc::clone(&running.hurry)),
        })
    }

    /// Doubles a stream's [window](super::MergedStream::window_bytes) for a round of its lagging watchers.
    /// Returns the byte limit for each source set; `sets` is their number.
    fn grow_window(&mut self, sources: &Sources, stream: u64, sets: usize) -> usize {
        let lagging =
            self.cohorts.all.len() - self.cohorts.all.keys().take_while(|id| id.stream.is_none()).count();
        let least = sources.config.answers.list_piece_bytes();
        let window = &mut self.merged_mut(stream).window_bytes;
        *window = (*window * 2).max(least).min(ROUND_BYTES_MAX / lagging);
        least.max(*window / sets)
    }

    /// Moves the watchers whose sources have changed to other cohorts.
    fn regroup(&mut self, sources: &Sources, id: &CohortId, holders: &EventHolders) {
        let cohort = &self.cohorts.all[id];
        let (position, is_live) = (cohort.position, id.stream.is_none());
        if is_live
            && holders.epoch_at(position) == cohort.epoch
            && holders.is_assigned() == cohort.is_assigned
        {
            return;
        }
        for watcher in cohort.watchers.clone() {
            if is_live {
                self.pass(watcher, position);
            }
            if sources_of(holders, self.watcher(watcher)) != id.sets {
                self.place(sources, watcher, is_live);
            }
        }
    }

    /// Queues the changes that a round has read. Returns the number of events.
    fn advance(&mut self, sources: &Sources, id: &CohortId, mut feeds: Feeds) -> usize {
        // This member has applied the feeds' position, so these are all moves below it.
        let holders = sources.applied.event_holders();
        let cohort = self.cohorts.all.get_mut(id).expect("a cohort stays while its round runs");
        let running = cohort.running.as_ref().expect("it has a round");
        let (after, target) = (cohort.position, running.target);
        let barrier = id.stream.and_then(|stream| self.streams.get(&stream)?.barrier());
        let limit = cohort.next_move(id, &holders).into_iter().chain(barrier).fold(running.limit, i64::min);
        // Several sources respond sooner if none of them waits, and more changes are likely.
        if limit < feeds.position() || id.sets.len() > 1 && !feeds.is_empty() {
            cohort.target = sources.engine.revision();
        }
        let (merged, budget) = (feeds.merge(limit), &sources.config.answers);
        if id.stream.is_none() || budget.allows_read_ahead() {
            let held = id.stream.map(|_| budget.hold(feeds.bytes()));
            cohort.feeds = Some((feeds, held));
        }
        if merged.last <= after && id.stream.is_none() {
            return 0;
        }
        // Lagging watchers can be added, removed or rewound while a round runs.
        let is_unserved = |watcher: &&WatcherId| {
            let watcher = &self.streams[&watcher.0].watchers[&watcher.1];
            watcher.next <= after
                || !running.wants.covers(watcher)
                || sources_of(&holders, watcher) != id.sets
        };
        let mut behind = BTreeSet::new();
        if id.stream.is_some() {
            behind.extend(cohort.watchers.iter().filter(is_unserved));
        }

        let (last, whole) = (merged.last, merged.last_whole());
        let batch = Arc::new(Batch { after, last: whole, changes: merged.changes, ..Batch::default() });
        self.cohorts.offered_bytes += batch.changes.iter().map(KeyChange::size).sum::<usize>() as u64;
        let events = self.offer_round(sources, id, &batch, &mut behind);
        if let Some(keys) = merged.large {
            self.offer_large(id, last, &keys, &mut behind);
        }
        let cohort = self.cohorts.all.get_mut(id).expect("a cohort stays while its round runs");
        if id.stream.is_none() {
            cohort.position = last;
            behind.into_iter().for_each(|watcher| self.lag(sources, watcher));
            self.notify_idle(id);
        } else {
            for watcher in &cohort.watchers - &behind {
                self.pass(watcher, last);
                self.place(sources, watcher, last >= target);
            }
        }
        let offered_bytes = self.cohorts.offered_bytes;
        if offered_bytes >= self.cohorts.checked_bytes + SHARED_BYTES as u64 {
            self.cohorts.checked_bytes = offered_bytes;
            let gone =
                Stamp { revision: sources.tail.after(), offered_bytes: offered_bytes - SHARED_BYTES as u64 };
            self.let_go(sources, gone);
        }
        events
    }

    /// Queues a batch's changes for the cohort's watchers, except those in `behind`. A watcher whose stream
    /// is full or has a barrier below the batch's end is added to `behind`. Returns the number of events
    /// queued.
    fn offer_round(
        &mut self,
        sources: &Sources,
        id: &CohortId,
        batch: &Arc<Batch>,
        behind: &mut BTreeSet<WatcherId>,
    ) -> usize {
        let mut events = 0;
        let now = Stamp { revision: sources.engine.revision(), offered_bytes: self.cohorts.offered_bytes };
        for (watcher, picks) in picks(&self.cohorts.all[id].interest, &self.streams, batch, batch.after) {
            if behind.contains(&watcher) {
                continue;
            }
            let (state, count) = (self.streams.get_mut(&watcher.0).expect("an open stream"), picks.len());
            if state.barrier().is_none_or(|barrier| batch.last <= barrier)
                && state.queue(watcher.1, batch, picks, now)
            {
                events += count;
            } else {
                self.pass(watcher, batch.after);
                behind.insert(watcher);
            }
        }
        Counters::add(&sources.counters.events, events as u64);
        events
    }

    /// Queues a paged revision for the cohort's watchers, except those in `behind`. A watcher whose stream
    /// has a barrier below `revision` is added to `behind`.
    fn offer_large(
        &mut self,
        id: &CohortId,
        revision: i64,
        keys: &(Bytes, Bytes),
        behind: &mut BTreeSet<WatcherId>,
    ) {
        for watcher in &self.cohorts.all[id].watchers - behind {
            let state = self.streams.get_mut(&watcher.0).expect("an open stream");
            if state.barrier().is_none_or(|barrier| revision <= barrier) {
                state.queue_pages(watcher.1, revision, keys);
            } else {
                self.pass(watcher, revision - 1);
                behind.insert(watcher);
            }
        }
    }
}

impl Cohort {
    /// The revision of the next move that takes watched keys from one of the cohort's source sets to a set
    /// outside them. Returns the cohort's position if its sources may be outdated already.
    fn next_move(&self, id: &CohortId, holders: &EventHolders) -> Option<i64> {
        if self.is_assigned != holders.is_assigned() {
            return Some(self.position);
        }
        let Some(mut moves) = holders.moves_since(self.epoch) else { return Some(self.position) };
        let leaves = moves.find(|moved| {
            id.sets.contains(&moved.from)
                && !id.sets.contains(&moved.to)
                && self.wants.keys.overlaps(&moved.keys)
        });
        leaves.map(|moved| moved.revision)
    }
}
