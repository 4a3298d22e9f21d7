//! Starts the rounds of a shard's cohorts, and queues what they have read.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::Instant;

use super::cohorts::{Cohort, CohortId, Running, sources_of};
use super::round::{Merged, Round};
use super::wants::Wants;
use crate::replica::{Batch, EventHolders};
use crate::state::KeyChange;
use crate::types::{Counters, Error, Result};
use crate::watch::hub::{Hub, Inner, WatcherId, picks, rest_after};
use crate::watch::sources::Sources;

/// Bytes of changes that a live cohort requests from each source in one round.
const LIVE_BYTES: usize = 1024 * 1024;
/// Streams that nobody reads give back their share of a round after so many bytes of later ones, or up to twice as many.
const SHARED_BYTES: usize = 8 * 1024 * 1024;
/// Pause after a round has failed for want of a source.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

impl Hub {
    /// Runs the rounds of this shard's cohorts for ever.
    pub(in crate::watch) async fn run_cohorts(&self) {
        let (sources, changed) = (&*self.sources, Arc::clone(&self.lock().cohorts.changed));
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
                        let merged = round.run(sources).await;
                        if let Err(Error::SetUnavailable(_) | Error::Stopped) = merged {
                            tokio::time::sleep(RETRY_PAUSE).await;
                        }
                        (id, merged)
                    });
                }
                inner.give_progress(sources);
                inner.first_barrier_end()
            };
            tokio::select! {
                biased;
                Some((id, merged)) = rounds.next() => {
                    if let Some(rest) = rest_after(self.end_round(&id, merged)) {
                        rested = Instant::now() + rest;
                    }
                    // A round of this member's own set need not wait for anything.
                    tokio::task::coop::consume_budget().await;
                }
                () = changed.notified() => {}
                () = async { tokio::time::sleep_until(barrier.expect("checked")).await }, if barrier.is_some() => {}
            }
        }
    }

    /// Returns how many events watchers were given.
    fn end_round(&self, id: &CohortId, merged: Result<Merged>) -> usize {
        let (sources, mut inner) = (&*self.sources, self.lock());
        let (mut events, mut compacted) = (0, Vec::new());
        let Cohort { position, watchers, .. } = &inner.cohorts.all[id];
        match (merged, id.stream, *position) {
            (Ok(merged), ..) => events = inner.advance(sources, id, merged),
            (Err(Error::SetUnavailable(_) | Error::Stopped), ..) => {}
            // Each finds out for itself, and tells its client.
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

    /// Whether [`Inner::catch_up`] has anything to do.
    pub(in crate::watch) fn can_catch_up(&self, stream: u64) -> bool {
        self.waiting_cohorts(stream).next().is_some()
    }

    /// Has the lagging watchers of a merged stream read on.
    pub(in crate::watch) fn catch_up(&mut self, stream: u64) {
        let waiting: Vec<CohortId> = self.waiting_cohorts(stream).cloned().collect();
        self.cohorts.due.extend(waiting);
        self.cohorts.changed.notify_one();
    }

    /// Ends the long polls that began before the last move: they may be waiting at the wrong set. To be called after each applied write.
    pub(in crate::watch) fn check_moves(&mut self, sources: &Sources) {
        if self.cohorts.all.is_empty() {
            return;
        }
        let epoch = sources.applied.event_holders().epoch();
        let live = self.cohorts.all.iter().take_while(|(id, _)| id.stream.is_none());
        for running in live.filter_map(|(_, cohort)| cohort.running.as_ref()) {
            if running.epoch != epoch {
                running.hurry.notify_one();
            }
        }
    }

    /// `None` if the cohort has no watcher left.
    fn start_round(&mut self, sources: &Sources, id: &CohortId) -> Option<Round> {
        let holders = sources.applied.event_holders();
        self.regroup(sources, id, &holders);
        self.cohorts.due.remove(id);
        let cohort = self.cohorts.all.get_mut(id)?;
        let watchers = cohort.watchers.iter().map(|id| &self.streams[&id.0].watchers[&id.1]);
        if id.stream.is_some() {
            cohort.position =
                watchers.clone().map(|watcher| watcher.next - 1).fold(sources.engine.revision(), i64::min);
        }
        cohort.epoch = holders.epoch_at(cohort.position);
        if cohort.departed * 2 > cohort.watchers.len() {
            let mut wants = Wants::default();
            watchers.for_each(|watcher| wants.add(watcher));
            (cohort.wants, cohort.departed) = (Arc::new(wants), 0);
        }
        let waits = id.stream.is_none()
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
            sets: Arc::clone(&id.sets),
            wants: Arc::clone(&running.wants),
            cohort: cohort.number,
            after: cohort.position,
            bytes_max: id.stream.map_or(LIVE_BYTES, |_| sources.config.answers.list_piece_bytes()),
            hurry: waits.then(|| Arc::clone(&running.hurry)),
        })
    }

    /// Moves the watchers whose sources have changed to other cohorts.
    fn regroup(&mut self, sources: &Sources, id: &CohortId, holders: &EventHolders) {
        let cohort = &self.cohorts.all[id];
        let (position, is_live) = (cohort.position, id.stream.is_none());
        if is_live && holders.epoch_at(position) == cohort.epoch {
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

    /// Queues what a round has read. Returns how many events that is.
    fn advance(&mut self, sources: &Sources, id: &CohortId, mut merged: Merged) -> usize {
        // This member has applied `merged.last`, so these are all moves below it.
        let holders = sources.applied.event_holders();
        let cohort = self.cohorts.all.get_mut(id).expect("a cohort stays while its round runs");
        let running = cohort.running.as_ref().expect("it has a round");
        let (after, target) = (cohort.position, running.target);
        let barrier = id.stream.and_then(|stream| self.streams.get(&stream)?.barrier());
        let limit = cohort.next_move(id, &holders).into_iter().chain(barrier).fold(running.limit, i64::min);
        // Several sources respond sooner if none of them waits, and more changes are likely.
        if limit < merged.last || id.sets.len() > 1 && !merged.changes.is_empty() {
            cohort.target = sources.engine.revision();
        }
        merged.truncate(limit);
        if merged.last <= after && id.stream.is_none() {
            return 0;
        }
        // Lagging watchers come and go, and are set back, while a round runs.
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
        self.cohorts.offered_bytes += batch.changes.iter().map(KeyChange::size).sum::<usize>();
        if self.cohorts.offered_bytes >= SHARED_BYTES {
            let gone = std::mem::replace(&mut self.cohorts.marked, sources.engine.revision());
            self.cohorts.offered_bytes = 0;
            self.let_go(sources, gone);
        }
        events
    }

    /// Offers a batch to the watchers that are not `behind`, and adds those that cannot take it.
    fn offer_round(
        &mut self,
        sources: &Sources,
        id: &CohortId,
        batch: &Arc<Batch>,
        behind: &mut BTreeSet<WatcherId>,
    ) -> usize {
        let mut events = 0;
        for (watcher, picks) in picks(&self.cohorts.all[id].interest, &self.streams, batch, batch.after) {
            if behind.contains(&watcher) {
                continue;
            }
            let (state, count) = (self.streams.get_mut(&watcher.0).expect("an open stream"), picks.len());
            if state.barrier().is_none_or(|barrier| batch.last <= barrier)
                && state.queue(watcher.1, batch, picks)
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

    /// The same for a revision that is read in pages.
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
    /// The revision of the first move after which a set that is not among its sources may have its events.
    fn next_move(&self, id: &CohortId, holders: &EventHolders) -> Option<i64> {
        let Some(mut moves) = holders.moves_since(self.epoch) else { return Some(self.position) };
        let leaves = moves.find(|moved| {
            id.sets.contains(&moved.from)
                && !id.sets.contains(&moved.to)
                && self.wants.keys.overlaps(&moved.keys)
        });
        leaves.map(|moved| moved.revision)
    }
}
