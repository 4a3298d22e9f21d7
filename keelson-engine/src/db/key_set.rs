//! Defines sets of keys and key ranges, used for a transaction's read set and a thread's reservations. The
//! keys need not exist.
//!
//! Adjacent ranges are joined, so a scan of a million keys is one range, and it covers the keys that it did
//! not find.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use super::effects::Writes;
use super::scope::{PerSpace, SPACES};
use crate::table::{Direction, KeyRange};

/// Maximum number of ranges in a set. Beyond it, they are replaced by a single range that spans them all.
const RANGES_MAX: usize = 1 << 16;

/// A set of the index's keys.
pub(super) type KeySet = PerSpace<Ranges>;

impl KeySet {
    pub(super) fn all() -> Self {
        let mut all = KeySet::default();
        SPACES.into_iter().for_each(|space| all[space].add(KeyRange::all()));
        all
    }

    pub(super) fn add_writes(&mut self, writes: &Writes) {
        writes.keys().for_each(|(space, key)| self[space].add(KeyRange::single(key)));
    }

    pub(super) fn overlaps(&self, other: &KeySet) -> bool {
        SPACES.into_iter().any(|space| self[space].overlaps(&other[space]))
    }
}

/// A set of keys of one space.
#[derive(Debug, Clone, Default)]
pub(super) struct Ranges {
    /// Start and end of each range. No two ranges overlap or are adjacent.
    ranges: BTreeMap<Bytes, Option<Bytes>>,
}

impl Ranges {
    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.find(key).is_some()
    }

    fn find(&self, key: &[u8]) -> Option<(&Bytes, &Option<Bytes>)> {
        let before = self.ranges.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back();
        before.filter(|(_, end)| end.as_ref().is_none_or(|end| key < end))
    }

    /// The range that contains `key`.
    pub(super) fn around(&self, key: &[u8]) -> Option<KeyRange> {
        self.find(key).map(|(start, end)| KeyRange { start: start.clone(), end: end.clone() })
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        if let Some(range) = self.around(key) {
            self.ranges.remove(&range.start);
            self.add_exactly(range.after(key, Direction::Backward));
            self.add_exactly(range.after(key, Direction::Forward));
        }
    }

    /// Adds `range`. If there are then more than [`RANGES_MAX`] ranges, replaces them with a single range
    /// that spans them all.
    pub(super) fn add(&mut self, range: KeyRange) {
        self.add_exactly(range);
        if self.ranges.len() > RANGES_MAX {
            self.join();
        }
    }

    pub(super) fn add_exactly(&mut self, range: KeyRange) {
        if range.is_empty() {
            return;
        }
        let KeyRange { mut start, mut end } = range;
        let before = self.ranges.range::<Bytes, _>(..=&start).next_back();
        if let Some((from, to)) = before.filter(|(_, to)| to.as_ref().is_none_or(|to| *to >= start)) {
            start = from.clone();
            end = later(to.clone(), end);
        }
        while let Some((from, to)) = self.ranges.range::<Bytes, _>(&start..).next()
            && end.as_ref().is_none_or(|end| from <= end)
        {
            end = later(to.clone(), end);
            let from = from.clone();
            self.ranges.remove(&from);
        }
        self.ranges.insert(start, end);
    }

    pub(super) fn ranges(&self) -> impl Iterator<Item = KeyRange> {
        self.ranges.iter().map(|(start, end)| KeyRange { start: start.clone(), end: end.clone() })
    }

    fn overlaps(&self, other: &Ranges) -> bool {
        let (few, many) = if self.ranges.len() < other.ranges.len() { (self, other) } else { (other, self) };
        few.ranges().any(|range| many.contains(&range.start) || range.within(&many.ranges).next().is_some())
    }

    fn join(&mut self) {
        let (start, _) = self.ranges.pop_first().expect("there are too many");
        let end = self.ranges.pop_last().and_then(|(_, end)| end);
        self.ranges = BTreeMap::from([(start, end)]);
    }
}

/// The greater of two range ends, where `None` is unbounded.
fn later(one: Option<Bytes>, other: Option<Bytes>) -> Option<Bytes> {
    Some(one?.max(other?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn too_many_ranges_become_one_that_has_them_all() {
        let mut set = Ranges::default();
        for number in 0..=RANGES_MAX as u32 {
            set.add(KeyRange::single(&(2 * number).to_be_bytes()));
        }
        assert_eq!(set.ranges().count(), 1);
        for (number, want) in
            [(0, true), (7, true), (2 * RANGES_MAX as u32, true), (2 * RANGES_MAX as u32 + 1, false)]
        {
            assert_eq!(set.contains(&number.to_be_bytes()), want, "{number}");
        }
    }

    proptest! {
        #![proptest_config(tiers::proptest(256))]
        #[test]
        fn a_key_is_in_the_set_if_a_range_has_it(
            ranges in proptest::collection::vec((0u8..30, proptest::option::of(0u8..30)), 0..12),
        ) {
            let mut set = Ranges::default();
            let ranges: Vec<KeyRange> = ranges.iter().map(|(start, end)| KeyRange {
                start: Bytes::copy_from_slice(&[*start]),
                end: end.map(|end| Bytes::copy_from_slice(&[end])),
            }).collect();
            ranges.iter().for_each(|range| set.add(range.clone()));
            for key in 0..32u8 {
                prop_assert_eq!(set.contains(&[key]), ranges.iter().any(|range| range.contains(&[key])), "{}", key);
            }
            let found: Vec<KeyRange> = set.ranges().collect();
            let is_apart = |pair: &[KeyRange]| pair[0].end.as_ref().is_some_and(|end| *end < pair[1].start);
            prop_assert!(found.windows(2).all(is_apart), "{:?}", found);
        }
    }
}
