//! Ranges of keys, and sets of them.

use std::ops::{self, Bound, RangeBounds};

use bytes::Bytes;

/// The smallest key, since no key is empty. As the `range_end` of a request it means that there is no end.
const ZERO: Bytes = Bytes::from_static(b"\0");

/// A range of keys, in bytewise order. Rust's ranges of strings or bytes convert to it.
///
/// ```
/// # use keelson_client::KeyRange;
/// assert_eq!(KeyRange::prefix("jobs/"), KeyRange::from("jobs/".."jobs0"));
/// assert!(KeyRange::from("a"..="b").contains("b"));
///
/// let next_page = KeyRange::prefix("jobs/").after("jobs/17");
/// assert!(next_page.contains("jobs/18") && !next_page.contains("jobs/17"));
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRange {
    /// The inclusive start key. Never empty.
    start: Bytes,
    end: End,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    Before(Bytes),
    Unbounded,
}

impl KeyRange {
    /// All keys that begin with `prefix`.
    #[must_use]
    pub fn prefix(prefix: impl AsRef<[u8]>) -> KeyRange {
        let prefix = prefix.as_ref();
        let end = prefix.iter().rposition(|byte| *byte != 0xff).map_or(End::Unbounded, |last| {
            End::Before([&prefix[..last], &[prefix[last] + 1]].concat().into())
        });
        KeyRange { end, ..KeyRange::from(prefix..) }
    }

    /// The part of this range that follows `key`.
    #[must_use]
    pub fn after(self, key: impl AsRef<[u8]>) -> KeyRange {
        KeyRange { start: self.start.max(successor(key.as_ref())), end: self.end }
    }

    /// The part of this range that precedes `key`.
    #[must_use]
    pub fn before(self, key: impl AsRef<[u8]>) -> KeyRange {
        KeyRange { start: self.start, end: self.end.min(End::Before(Bytes::copy_from_slice(key.as_ref()))) }
    }

    /// Whether `key` is in this range.
    #[must_use]
    pub fn contains(&self, key: impl AsRef<[u8]>) -> bool {
        *self.start <= *key.as_ref() && self.end.is_after(key.as_ref())
    }

    /// Whether no key can be in this range, as when its bounds are reversed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.end.is_after(&self.start)
    }

    /// Splits the range into the part that a scan has read, up to and including `key`, and the part that it
    /// has yet to read.
    pub(crate) fn split_at(&self, key: &Bytes, is_reverse: bool) -> (KeyRange, KeyRange) {
        if is_reverse {
            (KeyRange { start: key.clone(), end: self.end.clone() }, self.clone().before(key))
        } else {
            (self.clone().before(successor(key)), self.clone().after(key))
        }
    }

    /// The bounds for `BTreeMap::range`, which panics if they are reversed.
    pub(crate) fn bounds(&self) -> (Bound<&Bytes>, Bound<&Bytes>) {
        let end = match &self.end {
            End::Before(end) => Bound::Excluded(end.max(&self.start)),
            End::Unbounded => Bound::Unbounded,
        };
        (Bound::Included(&self.start), end)
    }

    /// The `key` and `range_end` of a request.
    pub(crate) fn encode(&self) -> (Bytes, Bytes) {
        assert!(!self.is_empty(), "a request would misread the empty range {self:?}");
        match &self.end {
            End::Before(end) => (self.start.clone(), end.clone()),
            End::Unbounded => (self.start.clone(), ZERO),
        }
    }

    fn of<K: AsRef<[u8]>>(range: &impl RangeBounds<K>) -> KeyRange {
        let start = match range.start_bound() {
            Bound::Included(key) => Bytes::copy_from_slice(key.as_ref()).max(ZERO),
            Bound::Excluded(key) => successor(key.as_ref()),
            Bound::Unbounded => ZERO,
        };
        let end = match range.end_bound() {
            Bound::Included(key) => End::Before(successor(key.as_ref())),
            Bound::Excluded(key) => End::Before(Bytes::copy_from_slice(key.as_ref())),
            Bound::Unbounded => End::Unbounded,
        };
        KeyRange { start, end }
    }
}

macro_rules! from_bounds {
    ($($type:ty),*) => {$(
        impl<K: AsRef<[u8]>> From<$type> for KeyRange {
            fn from(range: $type) -> KeyRange {
                KeyRange::of::<K>(&range)
            }
        }
    )*};
}
from_bounds!(
    ops::Range<K>,
    ops::RangeInclusive<K>,
    ops::RangeFrom<K>,
    ops::RangeTo<K>,
    ops::RangeToInclusive<K>,
    (Bound<K>, Bound<K>)
);

impl From<ops::RangeFull> for KeyRange {
    fn from(_: ops::RangeFull) -> KeyRange {
        KeyRange { start: ZERO, end: End::Unbounded }
    }
}

impl End {
    fn is_after(&self, key: &[u8]) -> bool {
        !matches!(self, End::Before(end) if **end <= *key)
    }
}

/// A union of ranges. Invariant: they are sorted, none is empty, and no two touch.
#[derive(Debug, Clone, Default)]
pub(crate) struct RangeSet(Vec<KeyRange>);

impl RangeSet {
    pub(crate) fn insert(&mut self, mut range: KeyRange) {
        if range.is_empty() {
            return;
        }
        let first = self.0.partition_point(|other| other.end < End::Before(range.start.clone()));
        let last = self.0.partition_point(|other| End::Before(other.start.clone()) <= range.end);
        for other in self.0.drain(first..last) {
            range = KeyRange { start: range.start.min(other.start), end: range.end.max(other.end) };
        }
        self.0.insert(first, range);
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        let index = self.0.partition_point(|range| !range.end.is_after(key));
        self.0.get(index).is_some_and(|range| range.contains(key))
    }

    pub(crate) fn ranges(&self) -> &[KeyRange] {
        &self.0
    }

    /// Splits `range` into non-empty parts in ascending order. Each part comes with a flag that is `true` if
    /// this set contains it.
    pub(crate) fn divide(&self, range: &KeyRange) -> Vec<(KeyRange, bool)> {
        let (mut parts, mut rest) = (Vec::new(), Some(range.clone()));
        for own in &self.0 {
            let Some(KeyRange { start, end }) = rest else { break };
            let part = |from: &Bytes, to: &End| KeyRange {
                start: from.max(&start).clone(),
                end: to.min(&end).clone(),
            };
            parts.push((part(&start, &End::Before(own.start.clone())), false));
            parts.push((part(&own.start, &own.end), true));
            rest = match &own.end {
                End::Before(next) => Some(part(next, &end)),
                End::Unbounded => None,
            };
        }
        parts.extend(rest.map(|rest| (rest, false)));
        parts.retain(|(part, _)| !part.is_empty());
        parts
    }
}

/// The smallest key that is greater than `key`.
fn successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_encoded_as_etcd_reads_them() {
        for (range, key, end, why) in [
            (KeyRange::from(..), &b"\0"[..], &b"\0"[..], "all keys"),
            (KeyRange::prefix(""), b"\0", b"\0", "the empty prefix"),
            (KeyRange::prefix(b"a\xff"), b"a\xff", b"b", "the last byte overflows"),
            (KeyRange::prefix(b"\xff"), b"\xff", b"\0", "all bytes overflow"),
            (KeyRange::from(..="a"), b"\0", b"a\0", "an included end"),
            (KeyRange::from((Bound::Excluded("a"), Bound::Unbounded)), b"a\0", b"\0", "an excluded start"),
        ] {
            assert_eq!(range.encode(), (key.into(), end.into()), "{why}");
        }
        for (range, why) in [
            (KeyRange::from("b".."a"), "reversed"),
            (KeyRange::from(..""), "an empty `range_end` would mean one key"),
            (KeyRange::from(.."\0"), "this `range_end` would mean all keys"),
            (KeyRange::prefix("a").after("b"), "past its end"),
        ] {
            assert!(range.is_empty(), "{why}");
        }
    }

    #[test]
    fn a_set_merges_ranges_that_touch_and_divides_others() {
        let mut set = RangeSet::default();
        for range in ["f".."g", "b".."c", "d".."e", "c".."d", "z".."a"] {
            set.insert(range.into());
        }
        set.insert(("x"..).into());
        assert_eq!(set.ranges(), [("b".."e").into(), ("f".."g").into(), ("x"..).into()]);
        assert!(set.contains(b"b") && !set.contains(b"e") && set.contains(b"z"));
        let want = [("c".."e", true), ("e".."f", false), ("f".."g", true), ("g".."h", false)];
        assert_eq!(set.divide(&("c".."h").into()), want.map(|(range, is_in)| (range.into(), is_in)));
    }
}
