//! What a serializable transaction has read: if anything of it changes before the commit, the transaction is void.
//!
//! Ranges that meet are one, so a scan of a million keys is one range, and it covers the keys that it did not find.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use crate::table::KeyRange;

/// Ranges that are told apart; beyond that they count as one, with all that is between them.
const RANGES_MAX: usize = 1 << 16;

/// A set of keys, there or not.
#[derive(Debug, Default)]
pub(super) struct Reads {
    /// Start and end of each range; they neither meet nor touch.
    ranges: BTreeMap<Bytes, Option<Bytes>>,
}

impl Reads {
    pub(super) fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        let before = self.ranges.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back();
        before.is_some_and(|(_, end)| end.as_ref().is_none_or(|end| key < end))
    }

    pub(super) fn add(&mut self, range: KeyRange) {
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
        if self.ranges.len() > RANGES_MAX {
            self.join();
        }
    }

    pub(super) fn ranges(&self) -> impl Iterator<Item = KeyRange> {
        self.ranges.iter().map(|(start, end)| KeyRange { start: start.clone(), end: end.clone() })
    }

    fn join(&mut self) {
        let (start, _) = self.ranges.pop_first().expect("there are too many");
        let end = self.ranges.pop_last().and_then(|(_, end)| end);
        self.ranges = BTreeMap::from([(start, end)]);
    }
}

/// The later of two ends.
fn later(one: Option<Bytes>, other: Option<Bytes>) -> Option<Bytes> {
    Some(one?.max(other?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn too_many_ranges_become_one_that_has_them_all() {
        let mut reads = Reads::default();
        for number in 0..=RANGES_MAX as u32 {
            reads.add(KeyRange::single(&(2 * number).to_be_bytes()));
        }
        assert_eq!(reads.ranges().count(), 1);
        for (number, want) in
            [(0, true), (7, true), (2 * RANGES_MAX as u32, true), (2 * RANGES_MAX as u32 + 1, false)]
        {
            assert_eq!(reads.contains(&number.to_be_bytes()), want, "{number}");
        }
    }

    proptest! {
        #[test]
        fn a_key_is_in_the_set_if_a_range_has_it(
            ranges in proptest::collection::vec((0u8..30, proptest::option::of(0u8..30)), 0..12),
        ) {
            let mut reads = Reads::default();
            let ranges: Vec<KeyRange> = ranges.iter().map(|(start, end)| KeyRange {
                start: Bytes::copy_from_slice(&[*start]),
                end: end.map(|end| Bytes::copy_from_slice(&[end])),
            }).collect();
            ranges.iter().for_each(|range| reads.add(range.clone()));
            for key in 0..32u8 {
                prop_assert_eq!(reads.contains(&[key]), ranges.iter().any(|range| range.contains(&[key])), "{}", key);
            }
            let found: Vec<KeyRange> = reads.ranges().collect();
            let is_apart = |pair: &[KeyRange]| pair[0].end.as_ref().is_some_and(|end| *end < pair[1].start);
            prop_assert!(found.windows(2).all(is_apart), "{:?}", found);
        }
    }
}
