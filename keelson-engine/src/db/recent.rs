//! What was changed lately, by key: what a new transaction has to know that the index does not tell yet, and whether
//! somebody else got in its way.
//!
//! INVARIANT Every change after the revision [`Recent::since`] is here.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;

use super::effects::{Latest, Writes};

/// Bytes of keys that are kept once the index has them.
const BYTES_MAX: usize = 16 << 20;

/// The latest changes, bounded in number and bytes.
#[derive(Debug)]
pub(super) struct Recent {
    since: i64,
    /// Changes that are kept once the index has them.
    changes_max: usize,
    /// The newest of the first `hashed` changes, by key. Filled on demand: a lone writer never needs it.
    keys: HashMap<Bytes, Latest>,
    hashed: usize,
    /// Oldest first.
    changes: VecDeque<(Bytes, Latest)>,
    /// Bytes of the keys in `changes`.
    bytes: usize,
}

impl Recent {
    /// Of a store whose index has everything up to `revision`.
    pub(super) fn new(revision: i64, changes_max: usize) -> Self {
        Recent {
            since: revision,
            changes_max,
            keys: HashMap::new(),
            hashed: 0,
            changes: VecDeque::new(),
            bytes: 0,
        }
    }

    pub(super) fn since(&self) -> i64 {
        self.since
    }

    /// Puts what is newer here in the place of what the index knew of each key; whether there was anything.
    /// Changes up to revision `checked` are known to the caller.
    pub(super) fn update(&mut self, checked: i64, writes: &Writes, latest: &mut [Latest]) -> bool {
        if self.changes.back().is_none_or(|(_, newest)| newest.modified <= checked) {
            return false;
        }
        self.keys.extend(self.changes.range(self.hashed..).cloned());
        self.hashed = self.changes.len();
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
        let later = self.changes.iter().rev().take_while(|(_, change)| change.modified > revision);
        { later }.any(|(key, _)| is_of_interest(key))
    }

    /// Takes in the newest change.
    pub(super) fn add(&mut self, key: &Bytes, latest: Latest) {
        self.bytes += key.len();
        self.changes.push_back((key.clone(), latest));
    }

    /// Forgets the oldest changes, if there are too many, of those that the index has: it reaches up to `applied`.
    pub(super) fn forget(&mut self, applied: i64) {
        while (self.changes.len() > self.changes_max || self.bytes > BYTES_MAX)
            && let Some((key, change)) = self.changes.pop_front_if(|(_, change)| change.modified <= applied)
        {
            self.since = change.modified;
            self.bytes -= key.len();
            if self.hashed > 0 && self.keys.get(&key) == Some(&change) {
                self.keys.remove(&key);
            }
            self.hashed = self.hashed.saturating_sub(1);
        }
    }
}
