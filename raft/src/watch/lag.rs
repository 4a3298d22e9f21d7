//! Finds the watchers of this member that are furthest behind.
//!
//! Lag is not tracked during event delivery; the streams are inspected when a report is requested. The
//! inspection locks a shard's watch state (its hub) for only [`STEP_WATCHERS`] watchers at a time, so it
//! barely delays the shard. Events that were handed to a connection count as sent.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, Weak};

use engine::KeyRange;
use parking_lot::Mutex;
use sorted::DynSort as _;

use super::STEP_WATCHERS;
use super::hub::Hub;
use super::queue::StreamState;
use crate::types::auth::Caller;

/// The watch hubs of all shards.
#[derive(Default)]
pub(crate) struct Hubs(Mutex<Vec<Weak<Hub>>>);

/// The client that opened a stream.
#[derive(Debug, Clone, Default)]
pub(crate) struct Owner {
    pub(crate) connection: u64,
    pub(crate) caller: Caller,
}

/// One watcher's lag; see [`crate::activity::WatcherLag`].
pub(crate) struct Lag {
    pub(crate) owner: Arc<Owner>,
    pub(crate) range: KeyRange,
    pub(crate) revisions: u64,
    pub(crate) queued_bytes: usize,
    pub(crate) reads_history: bool,
}

/// The result of [`Hubs::survey`].
#[derive(Default)]
pub(crate) struct Survey {
    pub(crate) watchers: u64,
    pub(crate) lagging: u64,
    /// The watchers with the most lag, highest first.
    pub(crate) furthest_behind: Vec<Lag>,
}

impl Hubs {
    pub(super) fn add(&self, hub: &Arc<Hub>) {
        self.0.lock().push(Arc::downgrade(hub));
    }

    /// Wakes all streams.
    pub(crate) fn wake_streams(&self) {
        let hubs: Vec<Arc<Hub>> = self.0.lock().iter().filter_map(Weak::upgrade).collect();
        for hub in hubs {
            hub.lock().streams.values().for_each(|state| state.changed.notify_one());
        }
    }

    /// The number of events that are queued for all streams.
    pub(crate) fn queued_events(&self) -> u64 {
        let hubs: Vec<Arc<Hub>> = self.0.lock().iter().filter_map(Weak::upgrade).collect();
        let of_hub = |hub: &Arc<Hub>| -> usize {
            let inner = hub.lock();
            inner
                .streams
                .values()
                .flat_map(StreamState::changes)
                .map(|queued| queued.picks.len() - queued.told)
                .sum()
        };
        hubs.iter().map(of_hub).sum::<usize>() as u64
    }

    /// Counts the watchers of any key with `prefix`, and returns the `limit` watchers that lag most.
    pub(crate) async fn survey(&self, prefix: &[u8], limit: usize) -> Survey {
        let hubs: Vec<Arc<Hub>> = self.0.lock().iter().filter_map(Weak::upgrade).collect();
        let mut survey = Survey::default();
        for hub in hubs {
            let mut next = Some((0, i64::MIN));
            while let Some(from) = next {
                next = survey.step(&hub, from, prefix);
                survey.furthest_behind.dyn_sort_by_key(|lag| Reverse((lag.revisions, lag.queued_bytes)));
                survey.furthest_behind.truncate(limit);
                tokio::task::yield_now().await;
            }
        }
        survey
    }
}

impl Survey {
    /// Surveys a bounded number of watchers, starting at the stream and watch ID `from`. Returns where to
    /// continue.
    fn step(&mut self, hub: &Hub, from: (u64, i64), prefix: &[u8]) -> Option<(u64, i64)> {
        let newest = hub.sources.engine.revision();
        let inner = hub.lock();
        let mut visited = 0;
        for (stream, state) in inner.streams.range(from.0..) {
            let first = if *stream == from.0 { from.1 } else { i64::MIN };
            let last = state.watchers.range(first..).nth(STEP_WATCHERS).map_or(i64::MAX, |(id, _)| *id);
            let queued = queued(state, first..=last);
            for (id, watcher) in state.watchers.range(first..) {
                if visited == STEP_WATCHERS {
                    return Some((*stream, *id));
                }
                visited += 1;
                if !overlaps(&watcher.range, prefix) {
                    continue;
                }
                let reads_history = state.lagging.contains(id);
                let (oldest_queued, queued_bytes) = queued.get(id).copied().unwrap_or((i64::MAX, 0));
                let oldest = if reads_history { oldest_queued.min(watcher.next) } else { oldest_queued };
                let revisions = u64::try_from((newest + 1).saturating_sub(oldest)).unwrap_or(0);
                self.watchers += 1;
                self.lagging += u64::from(revisions > 0);
                let (owner, range) = (Arc::clone(&state.owner), watcher.range.clone());
                self.furthest_behind.push(Lag { owner, range, revisions, queued_bytes, reads_history });
            }
        }
        None
    }
}

/// For each watch ID in `ids` with queued changes: its oldest queued revision, and its queued bytes.
fn queued(state: &StreamState, ids: RangeInclusive<i64>) -> BTreeMap<i64, (i64, usize)> {
    let mut queued = BTreeMap::new();
    for (watch_id, revision, bytes) in state.backlog().filter(|(id, ..)| ids.contains(id)) {
        queued.entry(watch_id).or_insert((revision, 0)).1 += bytes;
    }
    queued
}

fn overlaps(range: &KeyRange, prefix: &[u8]) -> bool {
    range.start.starts_with(prefix) || range.contains(prefix)
}
