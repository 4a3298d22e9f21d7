//! Keeps the most recent changes in memory, indexed by key. A commit checks them for conflicts, and for
//! versions that are not in the index yet.
//!
//! INVARIANT Every change after the revision [`Recent::since`] is here.

use std::collections::{HashMap, VecDeque};

use super::effects::{Latest, Writes};
use super::key_set::KeySet;
use super::scope::PerSpace;
use crate::batch::Deletions;
use crate::table::key::Key;
use crate::types::Space;

/// Maximum bytes of keys that are retained after they are applied to the index.
const BYTES_MAX: usize = 16 << 20;

/// The most recent key changes, kept in memory for conflict checks. Bounded in number and bytes.
#[derive(Debug)]
pub(super) struct Recent {
    since: i64,
    /// Maximum number of changes that are retained after they are applied to the index.
    changes_max: usize,
    /// Each key's newest change among the first `hashed` entries of `changes`. Filled on demand: a single
    /// writer never needs it.
    keys: PerSpace<HashMap<Key, Latest>>,
    hashed: usize,
    /// The retained changes, oldest first.
    changes: VecDeque<(Space, Key, Latest)>,
    /// Bytes of the keys in `changes`.
    bytes: usize,
    /// The range deletions with more than `changes_max` keys, and their revisions, oldest first. Their keys are
    /// not in `changes`.
    deletions: VecDeque<(i64, Space, Deletions)>,
    /// For each commit being evaluated, the revision after which it needs all changes. Those changes are kept
    /// even beyond the size limits.
    pins: Vec<i64>,
}

impl Recent {
    /// An empty history for a store whose index is applied up to `revision`.
    pub(super) fn new(revision: i64, changes_max: usize) -> Self {
        Recent {
            since: revision,
            changes_max,
            keys: PerSpace::default(),
            hashed: 0,
            changes: VecDeque::new(),
            bytes: 0,
            deletions: VecDeque::new(),
            pins: Vec::new(),
        }
    }

    pub(super) fn since(&self) -> i64 {
        self.since
    }

    /// Keeps all changes after `revision` until [`Recent::unpin`].
    pub(super) fn pin(&mut self, revision: i64) {
        assert!(self.since <= revision, "pin at {revision}, but changes up to {} are gone", self.since);
        self.pins.push(revision);
    }

    pub(super) fn unpin(&mut self, revision: i64) {
        let at = self.pins.iter().position(|pin| *pin == revision).expect("it was pinned");
        self.pins.swap_remove(at);
    }

    /// Updates `latest` with the changes made since the written keys were looked up, at revision `checked` or
    /// later. Returns whether any entry changed.
    pub(super) fn update(&mut self, checked: i64, writes: &Writes, latest: &mut [Latest]) -> bool {
        if self.changes.back().is_none_or(|(_, _, newest)| newest.modified <= checked)
            && self.deletions.back().is_none_or(|(revision, _, _)| *revision <= checked)
        {
            return false;
        }
        for (space, key, change) in self.changes.range(self.hashed..) {
            self.keys[*space].insert(key.clone(), *change);
        }
        self.hashed = self.changes.len();
        let mut is_outdated = false;
        for ((space, key), latest) in writes.keys().zip(latest) {
            if let Some(newer) =
                self.keys[space].get(&key[..]).filter(|newer| newer.modified > latest.modified)
            {
                *latest = *newer;
                is_outdated = true;
            }
            for (revision, of, deletions) in &self.deletions {
                if *revision > latest.modified && *of == space && deletions.find(key).is_some() {
                    *latest = latest.after(*revision, false);
                    is_outdated = true;
                }
            }
        }
        is_outdated
    }

    /// Whether any of `keys` changed after `revision`. `revision` must not be below [`Recent::since`].
    pub(super) fn has_changed(&self, revision: i64, keys: &KeySet) -> bool {
        let mut later = self.changes.iter().rev().take_while(|(_, _, change)| change.modified > revision);
        let mut deleted = self.deletions.iter().filter(|(at, _, _)| *at > revision);
        later.any(|(space, key, _)| keys[*space].contains(key))
            || deleted.any(|(_, space, deletions)| {
                let mut ranges = keys[*space].ranges();
                ranges.any(|range| !deletions.positions(&range.start, range.end.as_deref()).is_empty())
            })
    }

    /// Records a change of `key`. Changes must be added in revision order.
    pub(super) fn add(&mut self, space: Space, key: &[u8], latest: Latest) {
        self.bytes += key.len();
        self.changes.push_back((space, Key::from_slice(key), latest));
    }

    /// As [`Recent::add`], for all keys of a range deletion.
    pub(super) fn add_deletions(&mut self, space: Space, deletions: &Deletions, revision: i64) {
        if deletions.len() > self.changes_max {
            self.deletions.push_back((revision, space, deletions.clone()));
        } else {
            let deleted = Latest::default().after(revision, false);
            deletions.keys(0..deletions.len()).for_each(|key| self.add(space, key, deleted));
        }
    }

    /// Drops the oldest changes while there are too many, except pinned ones and those after `applied`, the
    /// index's revision.
    pub(super) fn forget(&mut self, applied: i64) {
        let upto = self.pins.iter().copied().fold(applied, i64::min);
        while let Some((revision, _, _)) = self.deletions.pop_front_if(|(revision, _, _)| *revision <= upto) {
            self.since = revision;
        }
        // A change from before a dropped deletion could pass for the newest of its key.
        let deleted_at = self.since;
        let is_due = |recent: &Self| {
            recent.changes.len() > recent.changes_max
                || recent.bytes > BYTES_MAX
                || recent.changes.front().is_some_and(|(_, _, change)| change.modified < deleted_at)
        };
        while is_due(self)
            && let Some((space, key, change)) =
                self.changes.pop_front_if(|(_, _, change)| change.modified <= upto)
        {
            self.since = self.since.max(change.modified);
            self.bytes -= key.len();
            if self.hashed > 0 && self.keys[space].get(&key) == Some(&change) {
                self.keys[space].remove(&key);
            }
            self.hashed = self.hashed.saturating_sub(1);
        }
        // Frees the memory of a large commit.
        if self.changes.capacity() / 8 > self.changes.len().max(self.changes_max) {
            self.changes.shrink_to_fit();
            (self.keys, self.hashed) = (PerSpace::default(), 0);
        }
    }
}
