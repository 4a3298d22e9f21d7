//! Groups a shard's watchers into cohorts. The watchers of a cohort need events from the same replica sets,
//! so they share the requests that fetch those events.
//!
//! A live cohort holds caught-up watchers of any stream. Lagging watchers are in cohorts that are private to
//! their stream.
//!
//! INVARIANTS
//! * On a stream that merges the events of several sets, every watcher is in exactly one cohort.
//! * A watcher in a live cohort has been offered all changes up to the cohort's `position`, the last revision
//!   that the cohort has fetched.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use engine::KeyRange;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::feeds::Feeds;
use super::wants::Wants;
use crate::replica::EventHolders;
use crate::types::sets::SetId;
use crate::types::{Counters, Error, Held};
use crate::watch::hub::{Inner, WatcherId};
use crate::watch::interest::Interest;
use crate::watch::queue::Watcher;
use crate::watch::sources::Sources;

/// The cohorts of one shard: groups of watchers that read from the same replica sets together.
#[derive(Default)]
pub(in crate::watch) struct Cohorts {
    pub(super) all: BTreeMap<CohortId, Cohort>,
    /// The cohorts that are due to start a round.
    pub(super) due: BTreeSet<CohortId>,
    /// Wakes the task that runs the rounds.
    pub(super) changed: Arc<Notify>,
    /// Total bytes of changes in all rounds so far. `checked_bytes` is its value when the streams were last
    /// checked for old shared batches.
    pub(super) offered_bytes: u64,
    pub(super) checked_bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CohortId {
    /// The stream whose lagging watchers form the cohort; `None` for a live cohort.
    pub(super) stream: Option<u64>,
    /// The replica sets that the cohort reads from, ascending.
    pub(super) sets: Arc<[SetId]>,
}

#[derive(Default)]
pub(super) struct Cohort {
    /// The cohort's number, unique on this member.
    pub(super) number: u64,
    pub(super) watchers: BTreeSet<WatcherId>,
    pub(super) interest: Interest,
    /// The cohort's key filter. It covers the keys of all current watchers, and of former watchers, which
    /// `departed` counts.
    pub(super) wants: Arc<Wants>,
    pub(super) departed: usize,
    /// The revision that the cohort has reached. The next round reads the revisions above it. In a lagging
    /// cohort, each round first resets it to just below the lowest watcher cursor.
    pub(super) position: i64,
    /// The placement epoch by which the watchers were grouped. All moves up to this epoch are at or below
    /// `position`.
    pub(super) epoch: u32,
    /// [`EventHolders::is_assigned`] when the watchers were grouped.
    pub(super) is_assigned: bool,
    /// The revision to reach without long polling: no round waits for a change while `position` is below it.
    pub(super) target: i64,
    /// Watchers that are due a periodic progress notification, each with the revision that `position` must
    /// reach first.
    pub(super) idle: BTreeMap<WatcherId, i64>,
    /// The fetched but unmerged changes left by the last round. A lagging cohort keeps them until its client
    /// reads, so they are charged to the response budget.
    pub(super) feeds: Option<(Feeds, Option<Held>)>,
    pub(super) running: Option<Running>,
}

/// A round in progress.
pub(super) struct Running {
    pub(super) wants: Arc<Wants>,
    /// The newest placement epoch when the round began.
    pub(super) epoch: u32,
    /// The revision that the round is meant to reach. A joining watcher must not end the round earlier, or
    /// repeated joins could starve the existing watchers.
    pub(super) target: i64,
    /// The highest revision that the round may reach. It is lowered to just below the cursor of a watcher
    /// that joins during the round, if the round does not fetch that watcher's keys.
    pub(super) limit: i64,
    pub(super) hurry: Arc<Notify>,
}

/// A stream's additional state once the cluster has had several replica sets.
#[derive(Default)]
pub(in crate::watch) struct MergedStream {
    pub(super) cohort_of: BTreeMap<i64, CohortId>,
    /// Number of the stream's watchers in each cohort.
    pub(super) cohorts: BTreeMap<CohortId, usize>,
    /// The revision of a progress request that came while an earlier one was pending.
    pub(super) next_progress_at: Option<i64>,
    /// A revision and a deadline. Events above the revision are held back until the pending progress
    /// notification is queued, or the deadline passes.
    pub(super) barrier: Option<(i64, Instant)>,
    /// Bytes that one round reads for the stream's lagging watchers. The window doubles with each round, and
    /// is reset if the client does not read a round in time. So a fast client outruns the writes, and a slow
    /// client wastes little.
    pub(in crate::watch) window_bytes: usize,
    /// The error that prevents this member from reading a lagging watcher's history. It ends the stream.
    pub(in crate::watch) failure: Option<Error>,
}

impl Cohorts {
    /// Drops the read-ahead of a stream whose client is slow.
    pub(in crate::watch) fn reset_window(&mut self, stream: &mut MergedStream) {
        stream.window_bytes = 0;
        for id in stream.cohorts.keys().filter(|id| id.stream.is_some()) {
            self.all.get_mut(id).expect("a cohort with a watcher").feeds = None;
        }
    }
}

impl Cohort {
    /// Makes the cohort advance to `revision` without waiting for a change.
    pub(super) fn hurry(&mut self, revision: i64) {
        self.target = self.target.max(revision);
        if let Some(running) = &self.running {
            running.hurry.notify_one();
        }
    }

    /// Whether a watcher can join this live cohort without missing a change.
    fn admits(&self, watcher: &Watcher) -> bool {
        let is_served = |running: &Running| watcher.next > running.target || running.wants.covers(watcher);
        watcher.next > self.position && self.running.as_ref().is_none_or(is_served)
    }
}

impl Inner {
    /// Switches all streams to merged watches if the cluster has gained a second replica set since the last
    /// call. Call it after reading changes or the tail's revision, and before using them: a second set is
    /// published before it can hold any key.
    pub(in crate::watch) fn check_division(&mut self, sources: &Sources) {
        let division = sources.applied.division();
        if division == self.division {
            return;
        }
        self.division = division;
        let mut watchers = Vec::new();
        for (stream, state) in self.streams.iter_mut().filter(|(_, state)| state.merged.is_none()) {
            state.merged = Some(Box::default());
            for (id, watcher) in &mut state.watchers {
                let is_live = !state.lagging.contains(id);
                if is_live {
                    watcher.next = watcher.next.max(self.position + 1);
                }
                watchers.push(((*stream, *id), is_live));
            }
        }
        self.live = Interest::default();
        self.position = sources.tail.last();
        for (id, is_live) in watchers {
            self.place(sources, id, is_live);
        }
        self.give_progress(sources);
    }

    /// Puts a watcher into the live cohort for its source sets, or into a lagging cohort if it cannot join. A
    /// missing live cohort is created only if `keeps_up` is set or the watcher needs no history, so that
    /// watchers that join later do not wait for a catch-up.
    pub(in crate::watch) fn place(&mut self, sources: &Sources, id: WatcherId, keeps_up: bool) {
        let watcher = self.watcher(id);
        let live = CohortId { stream: None, sets: sources_of(&sources.applied.event_holders(), watcher) };
        let is_live = match self.cohorts.all.get(&live) {
            Some(cohort) => cohort.admits(watcher),
            None => keeps_up || watcher.next > sources.engine.revision(),
        };
        self.join(sources, id, CohortId { stream: (!is_live).then_some(id.0), ..live });
    }

    /// Moves a watcher to a lagging cohort of its stream, where it reads from its own cursor at the pace of
    /// its client.
    pub(in crate::watch) fn lag(&mut self, sources: &Sources, id: WatcherId) {
        let sets = sources_of(&sources.applied.event_holders(), self.watcher(id));
        self.join(sources, id, CohortId { stream: Some(id.0), sets });
    }

    /// Takes a watcher of a merged stream out of its cohort, if it is in one.
    pub(in crate::watch) fn leave(&mut self, id: WatcherId, keys: &KeyRange) {
        let merged = self.merged_mut(id.0);
        let Some(from) = merged.cohort_of.remove(&id.1) else { return };
        let count = merged.cohorts.get_mut(&from).expect("the watcher was counted");
        *count -= 1;
        if *count == 0 {
            merged.cohorts.remove(&from);
        }
        let cohort = self.cohorts.all.get_mut(&from).expect("a cohort with a watcher");
        cohort.watchers.remove(&id);
        cohort.idle.remove(&id);
        cohort.interest.remove(keys, id);
        cohort.departed += 1;
        if cohort.watchers.is_empty() && cohort.running.is_none() {
            self.cohorts.all.remove(&from);
            self.cohorts.due.remove(&from);
        }
    }

    pub(super) fn watcher(&self, id: WatcherId) -> &Watcher {
        &self.streams[&id.0].watchers[&id.1]
    }

    /// Moves a watcher's cursor past `revision`.
    pub(super) fn pass(&mut self, id: WatcherId, revision: i64) {
        self.streams.get_mut(&id.0).expect("an open stream").pass(id.1, revision);
    }

    pub(super) fn merged_mut(&mut self, stream: u64) -> &mut MergedStream {
        self.streams.get_mut(&stream).and_then(|state| state.merged.as_mut()).expect("a merged stream")
    }

    fn join(&mut self, sources: &Sources, id: WatcherId, to: CohortId) {
        if self.merged_mut(id.0).cohort_of.get(&id.1) == Some(&to) {
            return;
        }
        self.leave(id, &self.watcher(id).range.clone());
        let merged = self.merged_mut(id.0);
        merged.cohort_of.insert(id.1, to.clone());
        *merged.cohorts.entry(to.clone()).or_default() += 1;

        let state = self.streams.get_mut(&id.0).expect("an open stream");
        if to.stream.is_some() {
            let is_new = state.lagging.insert(id.1, state.watchers[&id.1].next);
            Counters::add(&sources.counters.slow_watchers, u64::from(is_new));
            state.changed.notify_one();
        } else if state.lagging.remove(&id.1) {
            sources.counters.slow_watchers.fetch_sub(1, Ordering::Relaxed);
        }
        let watcher = &state.watchers[&id.1];
        let cohort = self.cohorts.all.entry(to.clone()).or_insert_with(|| Cohort {
            number: sources.merged.cohorts.fetch_add(1, Ordering::Relaxed),
            position: sources.engine.revision().min(watcher.next - 1),
            ..Cohort::default()
        });
        cohort.watchers.insert(id);
        cohort.interest.insert(&watcher.range, id);
        if !cohort.wants.covers(watcher) {
            Arc::make_mut(&mut cohort.wants).add(watcher);
        }
        match &mut cohort.running {
            _ if to.stream.is_some() => {}
            Some(running) if running.wants.covers(watcher) => {}
            Some(running) => {
                running.limit = running.limit.min(watcher.next - 1);
                running.hurry.notify_one();
            }
            None => {
                self.cohorts.due.insert(to);
                self.cohorts.changed.notify_one();
            }
        }
    }
}

/// The sets that have the watcher's next events.
pub(super) fn sources_of(holders: &EventHolders, watcher: &Watcher) -> Arc<[SetId]> {
    holders.sets(&watcher.range, watcher.next).into_iter().collect()
}
