//! What etcd keeps in the buckets of its database, and the HashKV checksum over it. Snapshots write these
//! records, and imports read them. `bolt` has the format of the file.

use engine::Revision;
use prost::Message;
use raft::PastChange;

use super::translate;

/// The name of the bbolt bucket in which etcd stores key versions.
const BUCKET: &[u8] = b"key";

/// The key in the bucket `meta` that has the policies as JSON, unless both are the default. etcd ignores it.
pub const POLICIES_KEY: &str = "keelsonPolicies";

/// A lease as etcd stores it.
#[derive(Clone, PartialEq, Message)]
pub struct StoredLease {
    #[prost(int64, tag = "1")]
    pub id: i64,
    #[prost(int64, tag = "2")]
    pub ttl: i64,
    /// The lease's remaining TTL in seconds; 0 means the full TTL.
    #[prost(int64, tag = "3")]
    pub remaining_ttl: i64,
}

/// The length of the key that [`put_stored_key`] appends.
pub fn stored_key_len(deleted: bool) -> usize {
    17 + usize::from(deleted)
}

/// Appends the key under which etcd stores a change: its revision, and a marker if it is a deletion.
pub fn put_stored_key(revision: Revision, deleted: bool, buffer: &mut Vec<u8>) {
    buffer.extend_from_slice(&revision.main.to_be_bytes());
    buffer.push(b'_');
    buffer.extend_from_slice(&i64::from(revision.sub).to_be_bytes());
    if deleted {
        buffer.push(b't');
    }
}

/// Computes HashKV incrementally, one change at a time.
pub struct Hasher {
    /// The checksum of the changes added so far.
    pub crc: u32,
    compacted: i64,
    /// Whether any key exists at the hashed revision. If none does, etcd skips nothing below the compaction
    /// revision: it treats an empty set of revisions to keep as no filter.
    live_keys: bool,
    buffer: Vec<u8>,
}

impl Hasher {
    pub fn new(compacted: i64, live_keys: bool) -> Hasher {
        Hasher { crc: crc32c::crc32c(BUCKET), compacted, live_keys, buffer: Vec::new() }
    }

    /// Adds the next change. Changes must come oldest first.
    pub fn add(&mut self, change: PastChange) {
        let PastChange { revision, pair, deleted, newest } = change;
        let visible = newest && !deleted;
        let given_up = revision.main <= self.compacted && self.live_keys && !visible;
        // Older versions of etcd remove such a tombstone, newer ones keep it; neither hashes it.
        let at_compaction = revision.main == self.compacted && deleted;
        if given_up || at_compaction {
            return;
        }
        let buffer = &mut self.buffer;
        buffer.clear();
        put_stored_key(revision, deleted, buffer);
        translate::pair(pair).encode_raw(buffer);
        self.crc = crc32c::crc32c_append(self.crc, buffer);
    }
}
