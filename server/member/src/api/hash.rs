//! The HashKV and Hash RPCs. HashKV equals etcd's for the same history and compactions. Hash also covers
//! state other than keys.
//!
//! HashKV is a CRC-32C over the name of etcd's bucket and then, for each change in revision order, the key
//! and value that etcd stores for it: the main and sub revision, and the `KeyValue` as protobuf. Versions at
//! or below the compaction revision count only if they are visible at the hashed revision, so the progress of
//! their physical removal does not matter.
//!
//! When etcd compacts to a revision, it hashes that revision over the uncompacted history, and serves that
//! hash until it restarts. Keelson does not scan the store for a compaction. But it caches the hashes that
//! clients have requested ([`AskedHashes`]), so that a repeated request gets the same hash after the
//! compaction. Without a cached hash it returns the hash that etcd would after a restart. The response's
//! `compact_revision` shows which case applies.

use std::collections::VecDeque;

use parking_lot::Mutex;
use prost::Message as _;
use raft::{HistoryRead, Store};

use super::Readers;
use crate::protocol::stored::Hasher;
use crate::protocol::translate;

/// Number of cached hashes, as in etcd.
const REMEMBERED_MAX: usize = 10;

/// A hash, and the revisions that it covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct HashOfRevision {
    pub(super) hash: u32,
    pub(super) revision: i64,
    /// The store's compaction revision at the time the hash was computed.
    pub(super) compacted: i64,
}

/// A cache of the most recently requested hashes, newest last.
#[derive(Debug, Default)]
pub(crate) struct AskedHashes(Mutex<VecDeque<HashOfRevision>>);

impl AskedHashes {
    /// Caches a hash, and evicts the oldest if the cache is full.
    pub(super) fn remember(&self, hash: HashOfRevision) {
        let mut known = self.0.lock();
        known.push_back(hash);
        if known.len() > REMEMBERED_MAX {
            known.pop_front();
        }
    }

    /// If the store was compacted at exactly `revision`, returns the hash of that revision that was cached
    /// before the compaction, if any.
    pub(super) fn before_compaction(&self, revision: i64, compacted: i64) -> Option<HashOfRevision> {
        let known = self.0.lock();
        let before = |hash: &&HashOfRevision| hash.revision == revision && hash.compacted < revision;
        if revision == compacted { known.iter().rev().find(before).copied() } else { None }
    }
}

/// Hashes all changes in `history`. Returns the hash and the exhausted reader.
///
/// # Errors
/// As [`HistoryRead::next`].
pub(super) async fn hash_kv(mut history: HistoryRead) -> raft::Result<(u32, HistoryRead)> {
    let (compacted, live_keys) = (history.compacted(), history.has_live_keys());
    let mut hasher = Hasher::new(compacted, live_keys);
    while let Some(changes) = history.next().await? {
        changes.into_iter().for_each(|change| hasher.add(change));
    }
    Ok((hasher.crc, history))
}

/// A checksum of the history, leases, alarms and members, and the newest revision that it covers. etcd hashes
/// the bytes of its database, which cannot be reproduced here; like etcd's hash, this one shows whether
/// anything changed.
///
/// # Errors
/// As [`HistoryRead::next`] and [`Store::leases`].
pub(super) async fn hash_all(store: &Store, readers: &Readers) -> raft::Result<(u32, i64)> {
    let history = store.open_history(0).await?;
    let mut leases = store.leases().await?.answer;
    let hash = async move {
        let (crc, history) = hash_kv(history).await?;
        leases.sort_unstable();
        Ok((leases.iter().fold(crc, |crc, id| crc32c::crc32c_append(crc, &id.to_be_bytes())), history))
    };
    let (mut crc, history) = readers.read(hash).await?;
    for alarm in store.alarms() {
        crc = crc32c::crc32c_append(crc, &alarm.member.to_be_bytes());
        crc = crc32c::crc32c_append(crc, &[alarm.kind as u8]);
    }
    for member in store.members() {
        crc = crc32c::crc32c_append(crc, &translate::member(member).encode_to_vec());
    }
    Ok((crc, history.newest()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compaction_does_not_change_a_hash_that_was_told() {
        let asked = AskedHashes::default();
        let hash = |hash, revision, compacted| HashOfRevision { hash, revision, compacted };
        asked.remember(hash(1, 7, -1));
        for (revision, compacted, want, why) in [
            (7, 7, Some(hash(1, 7, -1)), "compacted to it since"),
            (7, -1, None, "not compacted: it is computed anew"),
            (7, 5, None, "compacted to an older one"),
            (8, 8, None, "never asked for"),
            (0, 7, None, "the newest is not asked for by its number"),
        ] {
            assert_eq!(asked.before_compaction(revision, compacted), want, "{why}");
        }
        asked.remember(hash(2, 7, 7));
        assert_eq!(asked.before_compaction(7, 7), Some(hash(1, 7, -1)), "what came after does not count");
        for revision in 10..20 {
            asked.remember(hash(3, revision, 7));
        }
        assert_eq!(asked.before_compaction(7, 7), None, "forgotten");
    }
}
