//! Tracks the watchers of a stream that are still catching up, indexed by watch ID and by the next revision
//! that each needs.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

/// A stream's lagging watchers, ordered by cursor. Invariant: each cursor equals its watcher's `next`.
#[derive(Default)]
pub(super) struct Lagging {
    cursors: BTreeMap<i64, i64>,
    by_cursor: BTreeSet<(i64, i64)>,
}

impl Lagging {
    /// Adds a watcher, or moves its cursor. Returns whether it is new.
    pub(super) fn insert(&mut self, watch_id: i64, next: i64) -> bool {
        let old = self.cursors.insert(watch_id, next);
        if let Some(old) = old {
            self.by_cursor.remove(&(old, watch_id));
        }
        self.by_cursor.insert((next, watch_id));
        old.is_none()
    }

    /// Removes a watcher. Returns whether it was lagging.
    pub(super) fn remove(&mut self, watch_id: &i64) -> bool {
        self.cursors.remove(watch_id).is_some_and(|next| self.by_cursor.remove(&(next, *watch_id)))
    }

    pub(super) fn contains(&self, watch_id: &i64) -> bool {
        self.cursors.contains_key(watch_id)
    }

    pub(super) fn len(&self) -> usize {
        self.cursors.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.cursors.is_empty()
    }

    /// The cursor and id of the watcher that is furthest behind.
    pub(super) fn first(&self) -> Option<(i64, i64)> {
        self.by_cursor.first().copied()
    }

    /// The cursor and id that follow `previous`.
    pub(super) fn after(&self, previous: (i64, i64)) -> Option<(i64, i64)> {
        self.by_cursor.range((Excluded(previous), Unbounded)).next().copied()
    }

    /// Cursors and watch ids, ascending.
    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = (i64, i64)> {
        self.by_cursor.iter().copied()
    }
}
