//! Narrows a search among sorted keys, without reading those keys.
//!
//! For each key it stores the [`head`] that follows the prefix common to all. Keys that are paths differ in
//! a few places that lie far apart, so many still have the same head. Such a GROUP gets heads of its own,
//! which follow its longer prefix.

use std::ops::Range;

use super::key::{Key, candidates, common, head};

/// Minimum number of keys in a group. Fewer are compared in full.
const GROUP_KEYS_MIN: usize = 6;
/// Maximum depth of groups within groups.
const DEPTH_MAX: usize = 2;

/// The search structure of a fixed list of sorted keys.
#[derive(Debug, Default)]
pub(super) struct Heads {
    prefix: Key,
    heads: Vec<u64>,
    /// The position of each group's first key, ascending.
    group_starts: Vec<usize>,
    groups: Vec<Heads>,
}

impl Heads {
    /// Builds the structure for `items`, whose keys must not descend.
    pub(super) fn of<T>(items: &[T], key: fn(&T) -> &[u8]) -> Self {
        Heads::at_depth(items, key, 0)
    }

    /// The positions that need a full comparison with `key`: earlier keys are smaller, and later ones greater.
    #[inline]
    pub(super) fn candidates(&self, key: &[u8]) -> Range<usize> {
        let (mut heads, mut start) = (self, 0);
        loop {
            let same = candidates(&heads.prefix, &heads.heads, key);
            if same.len() >= GROUP_KEYS_MIN
                && let Ok(group) = heads.group_starts.binary_search(&same.start)
            {
                (heads, start) = (&heads.groups[group], start + same.start);
            } else {
                return start + same.start..start + same.end;
            }
        }
    }

    fn at_depth<T>(items: &[T], key: fn(&T) -> &[u8], depth: usize) -> Self {
        let Some((first, last)) = items.first().zip(items.last()) else { return Heads::default() };
        let prefix = Key::from_slice(&key(first)[..common(key(first), key(last))]);
        let heads: Vec<u64> = items.iter().map(|item| head(&key(item)[prefix.len()..])).collect();
        let (mut group_starts, mut groups, mut start) = (Vec::new(), Vec::new(), 0);
        for same in heads.chunk_by(|a, b| a == b) {
            if depth < DEPTH_MAX && (GROUP_KEYS_MIN..items.len()).contains(&same.len()) {
                group_starts.push(start);
                groups.push(Heads::at_depth(&items[start..][..same.len()], key, depth + 1));
            }
            start += same.len();
        }
        Heads { prefix, heads, group_starts, groups }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// Keys that have long parts in common, end in zeros, or begin another one.
    fn path() -> impl Strategy<Value = Vec<u8>> {
        let part = proptest::sample::select(vec!["\0", "a/long-part/", "b/long-part/"]);
        vec(part, 0..6).prop_map(|parts| parts.concat().into_bytes())
    }

    proptest! {
        #![proptest_config(tiers::proptest(32))]
        #[test]
        fn only_candidates_need_a_comparison(mut keys in vec(path(), 0..300), wanted in vec(path(), 40)) {
            keys.sort();
            let heads = Heads::of(&keys, |key| key);
            for key in wanted {
                let found = heads.candidates(&key);
                prop_assert!(keys[..found.start].iter().all(|other| *other < key));
                prop_assert!(keys[found.end..].iter().all(|other| *other > key));
            }
        }
    }

    #[test]
    fn a_path_has_one_candidate() {
        let path = |number: usize| {
            format!("/pods/{}/a-long-name/{}/another-name/{}", number / 100, number / 10 % 10, number % 10)
        };
        let keys: Vec<String> = (0..1000).map(path).collect();
        let heads = Heads::of(&keys, |key| key.as_bytes());
        for (at, key) in keys.iter().enumerate() {
            assert_eq!(heads.candidates(key.as_bytes()), at..at + 1);
        }
    }
}
