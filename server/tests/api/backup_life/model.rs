//! What each revision and time held, and which backups were reported. It knows nothing of how a location is
//! organized.

use std::collections::BTreeMap;

use bytes::Bytes;
use server_tools::backup::Backup;

/// The value and the revision of each key.
pub(super) type Keys = BTreeMap<Bytes, (Bytes, i64)>;

/// A time at which the leader's clock was right, and the revision that was the newest then.
#[derive(Debug, Clone, Copy)]
pub(super) struct Moment {
    pub(super) history: usize,
    pub(super) revision: i64,
    pub(super) time_ms: u64,
}

/// A backup that reported success.
#[derive(Debug, Clone)]
pub(super) struct Taken {
    pub(super) backup: Backup,
    pub(super) history: usize,
    pub(super) had_quorum: bool,
    /// Whether the backup host's clock was right.
    pub(super) was_on_time: bool,
}

pub(super) struct Model {
    /// The keys at each revision of each history. The last is the current one.
    pub(super) histories: Vec<BTreeMap<i64, Keys>>,
    pub(super) compacted: i64,
    pub(super) moments: Vec<Moment>,
    /// The backups that were not pruned, oldest first.
    pub(super) taken: Vec<Taken>,
}

impl Model {
    pub(super) fn new() -> Model {
        Model {
            histories: vec![[(1, Keys::new())].into()],
            compacted: 1,
            moments: Vec::new(),
            taken: Vec::new(),
        }
    }

    pub(super) fn history(&self) -> usize {
        self.histories.len() - 1
    }

    pub(super) fn revision(&self) -> i64 {
        *self.histories[self.history()].keys().next_back().unwrap()
    }

    pub(super) fn keys(&self) -> &Keys {
        &self.histories[self.history()][&self.revision()]
    }

    /// Puts a key, or deletes it.
    pub(super) fn write(&mut self, key: Bytes, value: Option<Bytes>) {
        let (mut keys, revision) = (self.keys().clone(), self.revision() + 1);
        match value {
            Some(value) => keys.insert(key, (value, revision)),
            None => keys.remove(&key),
        };
        self.histories.last_mut().unwrap().insert(revision, keys);
    }

    /// Starts a new history from a revision of an old one.
    pub(super) fn branch(&mut self, history: usize, revision: i64, bump: i64) {
        let mut states = self.histories[history].clone();
        states.split_off(&(revision + 1));
        states.insert(revision + bump, states[&revision].clone());
        self.histories.push(states);
        self.compacted = revision + bump;
    }

    /// History and revision of the newest data in any backup.
    pub(super) fn newest(&self) -> (usize, i64) {
        self.taken.iter().map(|it| (it.history, it.backup.revision)).max().unwrap()
    }

    /// The first backup that has the moment's write, with its time, and what followed it.
    pub(super) fn covering(&self, Moment { history, revision, .. }: Moment) -> Option<&Taken> {
        self.taken.iter().find(|Taken { backup, history: own, had_quorum, .. }| {
            let is_later = backup.revision > revision || *had_quorum && backup.revision == revision;
            *own == history && !backup.is_clean() && backup.oldest < revision && is_later
        })
    }
}
