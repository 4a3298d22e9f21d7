//! Computes a user's effective permissions: those of all its roles, merged into sorted key intervals so that
//! a check is one search.
//!
//! Overlapping and adjacent intervals are merged, as in etcd: a user that may read `[a, c)` and `[c, e)` may
//! read `[b, d)`.

use std::sync::Arc;

use bytes::Bytes;
use engine::KeyRange;
use parking_lot::RwLock;

use crate::types::auth::{Access, Permission};

/// Number of permission versions (`Epoch`) for which a user's key ranges are cached. The applied state and
/// the leader's copy share users, but may be at different versions.
const EPOCHS_MAX: usize = 2;

/// A token for one version of all roles' permissions, compared by address. The auth revision cannot serve: a
/// leader's copy can have changes that never commit.
#[derive(Debug, Clone, Default)]
pub(super) struct Epoch(Arc<()>);

/// A cache of the key ranges that a user may read and write, filled on first use. A clone starts empty, since
/// it is made to be modified.
#[derive(Debug, Default)]
pub(super) struct Reach(RwLock<Vec<(Epoch, Intervals)>>);

/// A user's readable and writable key ranges, merged and sorted.
#[derive(Debug)]
pub(super) struct Intervals {
    pub(super) read: Vec<KeyRange>,
    pub(super) write: Vec<KeyRange>,
}

impl Clone for Reach {
    fn clone(&self) -> Self {
        Reach::default()
    }
}

impl Reach {
    /// Runs `query` on the merged `permissions`. They are cached by `epoch`, so every call with the same `epoch`
    /// must pass the same permissions.
    pub(super) fn query<'a, P: Iterator<Item = &'a Permission>, T>(
        &self,
        epoch: &Epoch,
        permissions: impl FnOnce() -> P,
        query: impl FnOnce(&Intervals) -> T,
    ) -> T {
        if let Some((_, intervals)) = self.0.read().iter().find(|(of, _)| Arc::ptr_eq(&of.0, &epoch.0)) {
            return query(intervals);
        }
        let intervals = Intervals::new(permissions());
        let result = query(&intervals);
        let mut cached = self.0.write();
        cached.truncate(EPOCHS_MAX - 1);
        cached.insert(0, (epoch.clone(), intervals));
        result
    }
}

impl Intervals {
    pub(super) fn new<'a>(permissions: impl Iterator<Item = &'a Permission>) -> Intervals {
        let (mut read, mut write) = (Vec::new(), Vec::new());
        for permission in permissions {
            let keys = interval(permission);
            if permission.access.includes(Access::Read) {
                read.push(keys.clone());
            }
            if permission.access.includes(Access::Write) {
                write.push(keys);
            }
        }
        Intervals { read: merged(read), write: merged(write) }
    }

    /// The first key after `key` for which `access` is denied, if any. It must be allowed for `key`.
    pub(super) fn end(&self, access: Access, key: &[u8]) -> Option<Bytes> {
        let end = |of: &[KeyRange]| of[of.partition_point(|interval| interval.start <= key) - 1].end.clone();
        let needed = [(Access::Read, &self.read), (Access::Write, &self.write)].into_iter();
        needed.filter(|(kind, _)| access.includes(*kind)).filter_map(|(_, intervals)| end(intervals)).min()
    }

    pub(super) fn covers(&self, access: Access, key: &[u8], range_end: &[u8]) -> bool {
        match access {
            Access::Read => has(&self.read, key, range_end),
            Access::Write => has(&self.write, key, range_end),
            Access::ReadWrite => has(&self.read, key, range_end) && has(&self.write, key, range_end),
        }
    }
}

fn interval(permission: &Permission) -> KeyRange {
    match &permission.range_end[..] {
        [] => KeyRange::single(&permission.key),
        [0] => KeyRange { start: permission.key.clone(), end: None },
        _ => KeyRange { start: permission.key.clone(), end: Some(permission.range_end.clone()) },
    }
}

fn merged(mut ranges: Vec<KeyRange>) -> Vec<KeyRange> {
    ranges.sort_unstable_by(|a, b| a.start.cmp(&b.start));
    let mut merged: Vec<KeyRange> = Vec::with_capacity(ranges.len());
    for range in ranges {
        match merged.last_mut() {
            Some(last) if last.end.as_ref().is_none_or(|end| *end >= range.start) => {
                let is_farther =
                    last.end.as_ref().is_some_and(|end| range.end.as_ref().is_none_or(|new| new > end));
                if is_farther {
                    last.end = range.end;
                }
            }
            _ => merged.push(range),
        }
    }
    merged.shrink_to_fit();
    merged
}

/// Whether a single interval covers `key` to `range_end`. As in etcd, an end at or before the key means the
/// key alone.
fn has(intervals: &[KeyRange], key: &[u8], range_end: &[u8]) -> bool {
    let after = intervals.partition_point(|interval| interval.start <= key);
    let Some(interval) = after.checked_sub(1).map(|at| &intervals[at]) else { return false };
    let Some(end) = &interval.end else { return true };
    key < end
        && match range_end {
            [] => true,
            [0] => false,
            _ => range_end <= end,
        }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn permission(access: Access, key: &str, range_end: &str) -> Permission {
        Permission { access, key: Bytes::from(key.to_owned()), range_end: Bytes::from(range_end.to_owned()) }
    }

    fn covers(permissions: &[Permission], access: Access, key: &str, range_end: &str) -> bool {
        Intervals::new(permissions.iter()).covers(access, key.as_bytes(), range_end.as_bytes())
    }

    #[test]
    fn one_merged_interval_must_have_it_all() {
        let permissions = [
            permission(Access::Read, "a", "c"),
            permission(Access::ReadWrite, "c", "e"),
            permission(Access::Read, "f", ""),
            permission(Access::Write, "g", "h"),
            permission(Access::Read, "x", "\0"),
        ];
        for (access, key, range_end, want, why) in [
            (Access::Read, "a", "", true, "the first key"),
            (Access::Read, "0", "", false, "before all"),
            (Access::Read, "b", "d", true, "over two that touch"),
            (Access::Read, "a", "e", true, "all of both"),
            (Access::Read, "a", "f", false, "a gap"),
            (Access::Read, "e", "", false, "an end is not in it"),
            (Access::Read, "f", "", true, "a key alone"),
            (Access::Read, "f", "f\0", true, "the same as an interval"),
            (Access::Read, "f", "f\0\0", false, "the next key too"),
            (Access::Read, "f0", "", false, "a longer key"),
            (Access::Read, "g", "", false, "who writes need not read"),
            (Access::Write, "g", "", true, "but write"),
            (Access::Write, "b", "", false, "who reads need not write"),
            (Access::Write, "c", "e", true, "both"),
            (Access::ReadWrite, "c", "e", true, "both at once"),
            (Access::ReadWrite, "a", "e", false, "a part of it"),
            (Access::Read, "a", "\0", false, "from a key on, of an interval with an end"),
            (Access::Read, "f", "\0", false, "from a key on, of one key"),
            (Access::Read, "x", "\0", true, "from a key on"),
            (Access::Read, "y", "z", true, "within what has no end"),
            (Access::Read, "b", "a", true, "nothing, from a key that may be read"),
            (Access::Read, "e", "a", false, "nothing, from one that may not"),
        ] {
            assert_eq!(
                covers(&permissions, access, key, range_end),
                want,
                "{access:?} {key:?} {range_end:?}: {why}"
            );
        }
    }

    /// Keys of two letters at most: few enough that intervals meet.
    fn key() -> impl Strategy<Value = String> {
        "[abc]{1,2}"
    }

    fn end() -> impl Strategy<Value = String> {
        prop_oneof![Just(String::new()), Just("\0".to_owned()), "[abcd]{1,2}"]
    }

    proptest! {
        #![proptest_config(tiers::proptest(256))]
        /// The model merges nothing: an interval is covered if its first key is, and the first key behind
        /// each permission that ends within it.
        #[test]
        fn what_is_merged_allows_what_its_parts_do(
            granted in proptest::collection::vec((key(), end()), 0..6),
            (key, range_end) in (key(), end()),
        ) {
            let permissions: Vec<Permission> = granted
                .iter()
                .filter(|(key, end)| end.is_empty() || end == "\0" || key < end)
                .map(|(key, end)| permission(Access::Read, key, end))
                .collect();
            let ranges: Vec<KeyRange> = permissions.iter().map(interval).collect();
            let wanted = interval(&permission(Access::Read, &key, &range_end));
            let ends = ranges.iter().filter_map(|range| range.end.clone()).filter(|end| wanted.contains(end));
            let want = std::iter::once(wanted.start.clone())
                .chain(ends)
                .all(|point| ranges.iter().any(|range| range.contains(&point)));
            prop_assert_eq!(covers(&permissions, Access::Read, &key, &range_end), want);
        }
    }
}
