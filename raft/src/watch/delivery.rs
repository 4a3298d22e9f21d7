//! The steps of a delivery that `local` and `merged` share: matching a batch against watchers, and resting.
//!
//! With many watchers, a put's main cost is not its event but each response: a stream's wake-up, a frame and a
//! write to a socket. So after very many events a hub rests for a few milliseconds, and the changes that
//! arrive meanwhile share one response.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::hub::WatcherId;
use super::interest::Interest;
use super::queue::StreamState;
use crate::replica::Batch;

/// The rest per delivered event. A hub that delivers fewer than 50,000 a second does not rest.
const REST_PER_EVENT: Duration = Duration::from_micros(20);
/// The longest rest, and so the most that an event is delayed.
const REST_MAX: Duration = Duration::from_millis(10);
/// The shortest rest: the resolution of a timer.
const REST_MIN: Duration = Duration::from_millis(1);

/// How long to rest after delivering so many events, if at all.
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
    // Watchers of the same keys differ only in their cursors and filters.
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
