//! The range map, which assigns each key range to the raft group that owns it.

use bytes::Bytes;
use engine::KeyRange;
use engine::log::GroupId;
use serde::{Deserialize, Serialize};

use super::automatic::Automatic;
use crate::types::{Error, HOME, Result};

/// Intervals that cover all keys, each with its owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ranges {
    /// First key and owner of each range, in order. Invariant: the first begins with the empty key, which is
    /// before all others.
    starts: Vec<(Bytes, GroupId)>,
    #[serde(default, skip_serializing_if = "Automatic::is_default")]
    pub automatic: Automatic,
}

impl Default for Ranges {
    /// The home group owns all keys.
    fn default() -> Self {
        Ranges { starts: vec![(Bytes::new(), HOME)], automatic: Automatic::default() }
    }
}

impl Ranges {
    /// The index of the range that contains `key`.
    fn at(&self, key: &[u8]) -> usize {
        self.starts.partition_point(|(start, _)| &start[..] <= key) - 1
    }

    /// The group that owns a key.
    pub fn owner(&self, key: &[u8]) -> GroupId {
        self.starts[self.at(key)].1
    }

    /// The group that owns all of `keys`; `None` if there are several owners. For an empty range, the owner
    /// of its start.
    pub fn owner_of(&self, keys: &KeyRange) -> Option<GroupId> {
        let first = self.at(&keys.start);
        let owner = self.starts[first].1;
        let rest = self.starts[first + 1..].iter();
        let mut inside = rest.take_while(|(start, _)| keys.end.as_ref().is_none_or(|end| start < end));
        inside.all(|(_, group)| *group == owner).then_some(owner)
    }

    /// Splits `keys` at the range boundaries, and returns each part with the group that owns it.
    pub fn parts(&self, keys: &KeyRange) -> Vec<(KeyRange, GroupId)> {
        let mut parts = Vec::new();
        if keys.is_empty() {
            return parts;
        }
        let mut start = keys.start.clone();
        for (place, (_, group)) in self.starts.iter().enumerate().skip(self.at(&keys.start)) {
            let next = self.starts.get(place + 1).map(|(next, _)| next);
            let ends_here = match (next, &keys.end) {
                (None, _) => true,
                (Some(next), Some(end)) => end <= next,
                (Some(_), None) => false,
            };
            let end = if ends_here { keys.end.clone() } else { next.cloned() };
            parts.push((KeyRange { start, end }, *group));
            if ends_here {
                break;
            }
            start = next.cloned().unwrap_or_default();
        }
        parts
    }

    /// Every interval with its owner, in order.
    pub fn all(&self) -> impl Iterator<Item = (KeyRange, GroupId)> {
        let ends = self.starts.iter().skip(1).map(|(start, _)| Some(start.clone())).chain([None]);
        let starts = self.starts.iter().cloned();
        starts.zip(ends).map(|((start, group), end)| (KeyRange { start, end }, group))
    }

    /// The owner of every interval, in order.
    pub fn owners(&self) -> impl Iterator<Item = GroupId> {
        self.starts.iter().map(|(_, group)| *group)
    }

    /// The range that contains `key`.
    pub fn around(&self, key: &[u8]) -> KeyRange {
        let at = self.at(key);
        KeyRange {
            start: self.starts[at].0.clone(),
            end: self.starts.get(at + 1).map(|(end, _)| end.clone()),
        }
    }

    /// Splits a range so that a new one starts at `key`.
    ///
    /// # Errors
    /// [`Error::RangeExists`].
    pub fn split(&mut self, key: &Bytes) -> Result<()> {
        let at = self.at(key);
        if self.starts[at].0 == *key {
            return Err(Error::RangeExists);
        }
        self.starts.insert(at + 1, (key.clone(), self.starts[at].1));
        Ok(())
    }

    /// Merges the range that starts at `key` into the preceding one.
    ///
    /// # Errors
    /// [`Error::RangeNotFound`], [`Error::RangeOwners`].
    pub fn merge(&mut self, key: &Bytes) -> Result<()> {
        let at = self.at(key);
        if at == 0 || self.starts[at].0 != *key {
            return Err(Error::RangeNotFound);
        }
        if self.starts[at - 1].1 != self.starts[at].1 {
            return Err(Error::RangeOwners);
        }
        self.starts.remove(at);
        self.automatic.boundaries.remove(key);
        Ok(())
    }

    /// Assigns a key range to a group.
    pub fn assign(&mut self, keys: &KeyRange, group: GroupId) {
        if keys.is_empty() {
            return;
        }
        // The split fails harmlessly if a range already starts there.
        for key in keys.end.iter().chain([&keys.start]) {
            let _ = self.split(key);
        }
        let inside = |start: &Bytes| keys.contains(start);
        for (_, owner) in self.starts.iter_mut().filter(|(start, _)| inside(start)) {
            *owner = group;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key(key: u8) -> Bytes {
        Bytes::copy_from_slice(&[key])
    }

    fn range(start: u8, end: Option<u8>) -> KeyRange {
        KeyRange { start: key(start), end: end.map(key) }
    }

    #[test]
    fn ranges_split_and_merge_where_that_makes_sense() {
        let mut ranges = Ranges::default();
        ranges.assign(&range(5, None), 1);
        for (merges, at, want, why) in [
            (false, 3, Ok(()), "within the first"),
            (false, 3, Err(Error::RangeExists), "twice"),
            (false, 5, Err(Error::RangeExists), "where the owner changes"),
            (true, 5, Err(Error::RangeOwners), "of two groups"),
            (true, 4, Err(Error::RangeNotFound), "within one"),
            (true, 3, Ok(()), "what was split"),
        ] {
            let done = if merges { ranges.merge(&key(at)) } else { ranges.split(&key(at)) };
            assert_eq!(done, want, "{at}: {why}");
        }
        assert_eq!(ranges.split(&Bytes::new()), Err(Error::RangeExists), "before all keys");
        assert_eq!(ranges.merge(&Bytes::new()), Err(Error::RangeNotFound), "the first of all");
        let first = KeyRange { start: Bytes::new(), end: Some(key(5)) };
        assert_eq!(ranges.all().collect::<Vec<_>>(), [(first.clone(), HOME), (range(5, None), 1)]);
        assert_eq!((ranges.around(&[4]), ranges.around(&[9])), (first, range(5, None)));
    }

    proptest! {
        #![proptest_config(tiers::proptest(256))]
        #[test]
        fn owners_are_those_that_keys_were_given_to(
            changes in proptest::collection::vec((0u8..8, proptest::option::of(0u8..9), 0u32..4), 0..12),
            (start, end) in (0u8..8, proptest::option::of(0u8..9)),
        ) {
            let mut ranges = Ranges::default();
            let mut plain = [HOME; 9];
            for (start, end, group) in changes {
                ranges.assign(&range(start, end), group);
                let end = usize::from(end.unwrap_or(9));
                if usize::from(start) < end {
                    plain[usize::from(start)..end].fill(group);
                }
            }
            for at in 0..9 {
                prop_assert_eq!(ranges.owner(&key(at)), plain[usize::from(at)]);
            }
            let keys = range(start, end);
            let inside = &plain[usize::from(start)..usize::from(end.unwrap_or(9)).max(usize::from(start) + 1)];
            let one = inside.iter().all(|group| *group == inside[0]).then_some(inside[0]);
            prop_assert_eq!(ranges.owner_of(&keys), one);
            let parts = ranges.parts(&keys);
            for at in 0..9 {
                let owners: Vec<_> = parts.iter().filter(|(part, _)| part.contains(&key(at))).collect();
                prop_assert_eq!(owners.len(), usize::from(keys.contains(&key(at))));
                prop_assert!(owners.iter().all(|(_, group)| *group == plain[usize::from(at)]));
            }
        }
    }
}
