//! What was changed lately, by key: what a new transaction has to know that the index does not tell yet, and whether
//! somebody else got in its way.
//!
//! INVARIANT Every change after the revision [`Recent::since`] is here.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;

use super::effects::{Latest, Writes};

/// Bytes of keys that are kept once the index has them.
const BYTES_MAX: usize = 16 << 20;

/// See the module's text.
#[derive(Debug)]
pub(super) struct Recent {
    since: i64,
    /// Changes that are kept once the index has them.
    changes_max: usize,
    /// What is known of each key that was changed.
    keys: HashMap<Bytes, Latest>,
    /// Revision and key of each change, oldest first.
    changes: VecDeque<(i64, Bytes)>,
    /// Bytes of the keys in `changes`.
    bytes: usize,
}

impl Recent {
    /// Of a store whose index has everything up to `revision`.
    pub(super) fn new(revision: i64, changes_max: usize) -> Self {
        Recent { since: revision, changes_max, keys: HashMap::new(), changes: VecDeque::new(), bytes: 0 }
    }

    pub(super) fn since(&self) -> i64 {
        self.since
    }

    /// Puts what is newer here in the place of what the index knew of each key; whether there was anything.
    pub(super) fn update(&self, writes: &Writes, latest: &mut [Latest]) -> bool {
        let mut is_outdated = false;
        for (key, latest) in writes.keys().zip(latest) {
            if let Some(newer) = self.keys.get(key).filter(|newer| newer.modified > latest.modified) {
                *latest = *newer;
                is_outdated = true;
            }
        }
        is_outdated
    }

    /// Whether a key that `is_of_interest` was changed after `revision`, which is not before [`Recent::since`].
    pub(super) fn has_changed(&self, revision: i64, is_of_interest: impl Fn(&[u8]) -> bool) -> bool {
        let later = self.changes.iter().rev().take_while(|(at, _)| *at > revision);
        { later }.any(|(_, key)| is_of_interest(key))
    }

    /// Takes in the newest change.
    pub(super) fn add(&mut self, key: &Bytes, latest: Latest) {
        self.bytes += key.len();
        self.changes.push_back((latest.modified, key.clone()));
        self.keys.insert(key.clone(), latest);
    }

    /// Forgets the oldest changes, if there are too many, of those that the index has: it reaches up to `applied`.
    pub(super) fn forget(&mut self, applied: i64) {
        while (self.changes.len() > self.changes_max || self.bytes > BYTES_MAX)
            && let Some((revision, key)) = self.changes.pop_front_if(|(revision, _)| *revision <= applied)
        {
            self.since = revision;
            self.bytes -= key.len();
            if self.keys.get(&key).is_some_and(|latest| latest.modified == revision) {
                self.keys.remove(&key);
            }
        }
    }
}
