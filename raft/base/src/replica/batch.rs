//! Defines the batch of changes that watches share, with its cached API encodings.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use crate::state::{KeyChange, LargeChange, Previous, PutChange};

/// Maximum number of changes in a batch that is merged from small ones.
const JOINED_CHANGES_MAX: usize = 64;

/// All changes of consecutive revisions.
#[derive(Debug, Default)]
pub struct Batch {
    /// The revision before the first change.
    pub after: i64,
    /// The revision of the last change.
    pub last: i64,
    /// The changes, in revision order.
    pub changes: Vec<KeyChange>,
    /// The only change, if it is a large one.
    pub large: Option<LargeChange>,
    /// The cached API encodings of the changes.
    pub encodings: Encodings,
}

impl Batch {
    /// Builds a batch from deep copies of `changes`, so that it does not keep their shared buffers alive.
    pub fn of_copies(changes: &[&KeyChange]) -> Batch {
        let value = |change: &KeyChange| change.put.as_ref().map(|put| put.value.clone()).unwrap_or_default();
        let bytes = changes.iter().map(|change| change.key.len() + value(change).len()).sum();
        let mut all = Vec::with_capacity(bytes);
        for change in changes {
            all.extend_from_slice(&change.key);
            all.extend_from_slice(&value(change));
        }
        let (all, mut at) = (Bytes::from(all), 0);
        let mut next = |len: usize| {
            at += len;
            all.slice(at - len..at)
        };
        let copy = |change: &&KeyChange| KeyChange {
            revision: change.revision,
            sub: change.sub,
            previous: change.previous.clone().map(|mut previous| {
                if let Previous::Pair(Some(pair)) = &mut *previous {
                    (pair.key, pair.value) = (pair.key.to_vec().into(), pair.value.to_vec().into());
                }
                previous
            }),
            key: next(change.key.len()),
            put: change.put.as_ref().map(|put| PutChange { value: next(put.value.len()), ..*put }),
        };
        let last = changes.last().map_or(0, |change| change.revision);
        let after = changes.first().map_or(last, |change| change.revision - 1);
        Batch { after, last, changes: changes.iter().map(copy).collect(), ..Batch::default() }
    }

    /// Merges small batches, since a watcher is notified once per batch.
    pub fn joined(batches: Vec<Arc<Batch>>) -> Vec<Arc<Batch>> {
        let mut joined: Vec<Arc<Batch>> = Vec::with_capacity(batches.len());
        let mut begin = 0;
        for end in 1..=batches.len() {
            let (part, next) = (&batches[begin..end], batches.get(end));
            let count: usize = part.iter().chain(next).map(|batch| batch.changes.len()).sum();
            let is_large = |batch: &Arc<Batch>| batch.large.is_some();
            if next.is_some_and(|next| count <= JOINED_CHANGES_MAX && !is_large(next) && !is_large(&part[0]))
            {
                continue;
            }
            joined.push(match part {
                [one] => Arc::clone(one),
                part => Arc::new(Batch {
                    after: part[0].after,
                    last: part[part.len() - 1].last,
                    changes: part.iter().flat_map(|batch| &batch.changes).cloned().collect(),
                    ..Batch::default()
                }),
            });
            begin = end;
        }
        joined
    }
}

/// Caches the API encoding of changes, so that each is encoded once for all its watchers. The encodings live as long as
/// their batch and take about as much memory again, or twice that if some watchers receive all changes and others only
/// some.
#[derive(Debug, Default)]
pub struct Encodings {
    wanted: AtomicBool,
    /// All changes, concatenated: most watchers that receive one change receive all.
    pub all: OnceLock<Bytes>,
    /// All changes, encoded as several responses if they do not fit into one. Each response is at the index of its first change.
    pub responses: OnceLock<Box<[OnceLock<EncodedResponse>]>>,
    /// The API encoding of each individual change.
    slots: OnceLock<Box<[OnceLock<Bytes>]>>,
}

/// One encoded watch response: the number of consecutive changes in it, and its bytes.
type EncodedResponse = (usize, Bytes);

impl Encodings {
    /// Marks that some change of the batch has several receivers.
    pub fn want(&self) {
        self.wanted.store(true, Ordering::Relaxed);
    }

    /// Whether the encodings are worth caching.
    pub fn are_wanted(&self) -> bool {
        self.wanted.load(Ordering::Relaxed)
    }

    /// The cache slots for the batch's `count` changes.
    pub fn slots(&self, count: usize) -> &[OnceLock<Bytes>] {
        self.slots.get_or_init(|| (0..count).map(|_| OnceLock::new()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(revision: i64) -> KeyChange {
        KeyChange { revision, sub: 0, key: Bytes::from_static(b"k"), put: None, previous: None }
    }

    #[test]
    fn small_batches_become_one() {
        let batch = |after: i64, changes: i64| {
            let changes = (1..=changes).map(|place| change(after + place)).collect::<Vec<_>>();
            Arc::new(Batch { after, last: after + changes.len() as i64, changes, ..Batch::default() })
        };
        let keys = (Bytes::from_static(b"a"), Bytes::from_static(b"z"));
        let large = Some(LargeChange { revision: 71, entries: 1..2, fence: (1, 1), keys });
        let large = Arc::new(Batch { after: 70, last: 71, large, ..Batch::default() });
        let joined =
            Batch::joined(vec![batch(0, 2), batch(2, 1), batch(3, 64), batch(67, 3), large, batch(71, 1)]);
        let told = joined.iter().map(|batch| (batch.after, batch.last, batch.changes.len()));
        assert_eq!(told.collect::<Vec<_>>(), [(0, 3, 3), (3, 67, 64), (67, 70, 3), (70, 71, 0), (71, 72, 1)]);
        let revisions = joined.iter().flat_map(|batch| &batch.changes).map(|change| change.revision);
        assert!(revisions.eq((1..=70).chain([72])), "each change once, in order");
        assert!(Batch::joined(Vec::new()).is_empty());
    }
}
