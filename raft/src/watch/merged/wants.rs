//! Builds the key filter of a request for a replica set's watch events. The filter is a superset of the
//! watched ranges, so that its size is bounded. The requesting member discards the extra events.

use bytes::Bytes;
use engine::KeyRange;
use serde::{Deserialize, Serialize};

use crate::types::interval;
use crate::watch::queue::Watcher;

/// Maximum number of intervals in a cover. Beyond that, the closest two are merged.
const INTERVALS_MAX: usize = 128;
/// Maximum bytes of an interval's start or end. Longer ones are rounded outward.
const BOUND_BYTES_MAX: usize = 256;

/// The key filter of a watch request to a replica set.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Wants {
    pub(super) keys: Cover,
    /// The keys whose previous values are wanted too.
    pub(super) previous: Cover,
}

impl Wants {
    pub(super) fn add(&mut self, watcher: &Watcher) {
        self.keys.add(&watcher.range);
        if watcher.manner.prev_kv {
            self.previous.add(&watcher.range);
        }
    }

    pub(super) fn add_all(&mut self, other: &Wants) {
        for (cover, other) in [(&mut self.keys, &other.keys), (&mut self.previous, &other.previous)] {
            for keys in &other.0 {
                if !cover.covers(keys) {
                    cover.add(keys);
                }
            }
        }
    }

    pub(super) fn covers(&self, watcher: &Watcher) -> bool {
        self.keys.covers(&watcher.range) && (!watcher.manner.prev_kv || self.previous.covers(&watcher.range))
    }
}

/// A set of keys, as sorted intervals that neither overlap nor touch. It may be widened to stay within its
/// size limits.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Cover(#[serde(with = "interval::list")] Vec<KeyRange>);

impl Cover {
    pub(super) fn add(&mut self, keys: &KeyRange) {
        let mut keys = rounded(keys);
        let first = self.0.partition_point(|other| other.end.as_ref().is_some_and(|end| *end < keys.start));
        let last = self.0.partition_point(|other| keys.end.as_ref().is_none_or(|end| other.start <= *end));
        for other in self.0.drain(first..last) {
            keys.start = keys.start.min(other.start);
            keys.end = keys.end.zip(other.end).map(|(one, other)| one.max(other));
        }
        self.0.insert(first, keys);
        if self.0.len() > INTERVALS_MAX {
            let shared_bytes = |at: &usize| {
                let end = self.0[at - 1].end.iter().flatten();
                end.zip(&self.0[*at].start).take_while(|(one, other)| one == other).count()
            };
            let closest = (1..self.0.len()).max_by_key(shared_bytes).expect("several intervals");
            self.0[closest - 1].end = self.0.remove(closest).end;
        }
    }

    /// Whether a cover from a peer respects the size limit and the order.
    pub(super) fn is_valid(&self) -> bool {
        let has_gap = |pair: &[KeyRange]| pair[0].end.as_ref().is_some_and(|end| *end < pair[1].start);
        self.0.len() <= INTERVALS_MAX
            && !self.0.iter().any(KeyRange::is_empty)
            && self.0.windows(2).all(has_gap)
    }

    pub(super) fn intervals(&self) -> &[KeyRange] {
        &self.0
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.first_past(key).is_some_and(|found| found.contains(key))
    }

    pub(super) fn overlaps(&self, keys: &KeyRange) -> bool {
        self.first_past(&keys.start)
            .is_some_and(|found| keys.end.as_ref().is_none_or(|end| found.start < *end))
    }

    /// Whether the intervals include any key from `first` to `last`, inclusive.
    pub(super) fn touches(&self, (first, last): &(Bytes, Bytes)) -> bool {
        self.first_past(first).is_some_and(|found| found.start <= *last)
    }

    fn covers(&self, keys: &KeyRange) -> bool {
        self.first_past(&keys.start).is_some_and(|found| {
            let reaches = |end: &Bytes| keys.end.as_ref().is_some_and(|wanted| wanted <= end);
            found.start <= keys.start && found.end.as_ref().is_none_or(reaches)
        })
    }

    /// The first interval that ends after `key`.
    fn first_past(&self, key: &[u8]) -> Option<&KeyRange> {
        self.0.get(self.0.partition_point(|keys| keys.end.as_deref().is_some_and(|end| end <= key)))
    }
}

/// The smallest interval around `keys` whose bounds have at most `BOUND_BYTES_MAX` bytes.
fn rounded(keys: &KeyRange) -> KeyRange {
    let end = keys.end.clone().and_then(|end| {
        if end.len() <= BOUND_BYTES_MAX {
            return Some(end);
        }
        let last = end[..BOUND_BYTES_MAX].iter().rposition(|byte| *byte < u8::MAX)?;
        Some([&end[..last], &[end[last] + 1]].concat().into())
    });
    KeyRange { start: keys.start.slice(..keys.start.len().min(BOUND_BYTES_MAX)), end }
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{Rng as _, SeedableRng as _};

    use super::*;

    fn interval(start: u16, end: u16) -> KeyRange {
        KeyRange { start: start.to_be_bytes().to_vec().into(), end: Some(end.to_be_bytes().to_vec().into()) }
    }

    #[test]
    fn a_cover_is_exact_while_small_and_a_bounded_superset_after() {
        for (seed, count) in (0..20).zip([30, 1000].into_iter().cycle()) {
            let (mut random, mut cover) = (SmallRng::seed_from_u64(seed), Cover::default());
            let keys = count * 8;
            let starts: Vec<u16> = (0..count).map(|_| random.random_range(0..keys)).collect();
            let added: Vec<KeyRange> =
                starts.iter().map(|start| interval(*start, start + random.random_range(1..6))).collect();
            added.iter().for_each(|keys| cover.add(keys));
            assert!(cover.is_valid(), "seed {seed}");
            assert!(added.iter().all(|keys| cover.covers(keys) && cover.overlaps(keys)), "seed {seed}");
            for key in (0..keys).filter(|_| usize::from(count) < INTERVALS_MAX) {
                let want = added.iter().any(|keys| keys.contains(&key.to_be_bytes()));
                assert_eq!(cover.contains(&key.to_be_bytes()), want, "seed {seed}, key {key}");
                assert_eq!(cover.overlaps(&interval(key, key + 1)), want, "seed {seed}, key {key}");
            }
        }
    }

    #[test]
    fn long_bounds_are_rounded_outward() {
        for byte in [b'k', u8::MAX] {
            let keys = KeyRange { start: vec![byte; 1000].into(), end: Some(vec![byte; 1001].into()) };
            let mut cover = Cover::default();
            cover.add(&keys);
            assert!(cover.covers(&keys) && !cover.contains(b"k"), "{byte}");
            let KeyRange { start, end } = &cover.0[0];
            assert!([start].into_iter().chain(end).all(|bound| bound.len() <= BOUND_BYTES_MAX), "{byte}");
        }
    }
}
