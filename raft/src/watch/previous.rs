//! A cache of the previous key-value pairs of recent changes, shared by all watchers of a member.
//!
//! Every API server watches with `prev_kv`, and a previous pair takes an index lookup, a read and a
//! decompression. The pair before a revision never changes, so nothing is invalidated.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::types::request::KeyValue;

/// Maximum memory of the cached key-value pairs. Beyond it, the lowest revisions are evicted, so a replay
/// displaces nothing that live watchers need. It covers a full queue: a pair that is preloaded and then evicted
/// is decompressed twice.
pub(super) const BYTES_MAX: usize = super::queue::BURST_QUEUE_BYTES_MAX;
/// Memory overhead of a cache entry beyond its key and value, in bytes, assuming half-full B-tree nodes.
const ENTRY_BYTES: usize = 2 * size_of::<(i64, u32, KeyValue)>();

/// A cache of previous key-value pairs (`prev_kv`), by the revision and key of the change.
#[derive(Default)]
pub(crate) struct PreviousPairs(Mutex<Cached>);

#[derive(Default)]
struct Cached {
    /// Cached previous key-value pairs, by revision and the checksum of the key.
    pairs: BTreeMap<(i64, u32), KeyValue>,
    bytes: usize,
}

impl PreviousPairs {
    pub(super) fn get(&self, revision: i64, key: &Bytes) -> Option<KeyValue> {
        let wanted = (revision, crc32fast::hash(key));
        self.0.lock().pairs.get(&wanted).filter(|pair| pair.key == *key).cloned()
    }

    /// Caches the key-value pair that the change at `revision` replaced. `pair` must not be a part of a
    /// larger buffer.
    pub(super) fn insert(&self, revision: i64, pair: KeyValue) {
        let (key, bytes) = (crc32fast::hash(&pair.key), size(&pair));
        let mut cached = self.0.lock();
        cached.bytes += bytes;
        if let Some(replaced) = cached.pairs.insert((revision, key), pair) {
            cached.bytes -= size(&replaced);
        }
        while cached.bytes > BYTES_MAX {
            let (_, oldest) = cached.pairs.pop_first().expect("it has bytes");
            cached.bytes -= size(&oldest);
        }
    }

    pub(super) fn clear(&self) {
        *self.0.lock() = Cached::default();
    }
}

fn size(pair: &KeyValue) -> usize {
    ENTRY_BYTES + pair.key.len() + pair.value.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_revisions_stay_within_the_limit() {
        let cache = PreviousPairs::default();
        let pair = KeyValue { key: "a".into(), value: vec![0; BYTES_MAX / 3].into(), ..KeyValue::default() };
        for revision in [5, 6, 7, 7, 2] {
            cache.insert(revision, pair.clone());
        }
        assert_eq!(
            Vec::from_iter((0..9).filter(|revision| cache.get(*revision, &pair.key).is_some())),
            [6, 7]
        );
        assert!(cache.get(7, &"b".into()).is_none(), "another key of the transaction");
    }
}
