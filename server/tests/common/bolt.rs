//! Helpers to save and parse snapshots in etcd's bbolt format, and to compare the content of stores.

use super::kv::range;
use super::{Connection, soon};
use server_base::protocol::pb::etcdserverpb as pb;

/// bbolt's page size.
pub const PAGE_BYTES: usize = 4096;

/// Reads a little-endian integer of `len` bytes at offset `at`.
pub fn number(bytes: &[u8], at: usize, len: usize) -> usize {
    bytes[at..at + len].iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte))
}

/// Keys with their values.
type Items = Vec<(Vec<u8>, Vec<u8>)>;

/// The names of a database's buckets, each with the header that points to its items.
pub fn buckets(file: &[u8]) -> Items {
    let mut buckets = Vec::new();
    items(file, number(file, 16 + 16, 8), &mut buckets);
    buckets
}

/// The items of the bucket `name`.
pub fn bucket(file: &[u8], name: &str) -> Items {
    let (_, header) = buckets(file).into_iter().find(|(key, _)| key == name.as_bytes()).expect(name);
    let mut found = Vec::new();
    items(file, number(&header, 0, 8), &mut found);
    found
}

/// The database in `snapshot`, with the index and term of its last entry.
pub fn etcd_database(snapshot: &[u8]) -> (Vec<u8>, u64, u64) {
    let database = snapshot[..snapshot.len() - 32].to_vec();
    let [index, term] = ["consistent_index", "term"].map(|name| {
        let (_, value) =
            bucket(&database, "meta").into_iter().find(|(key, _)| key == name.as_bytes()).expect(name);
        u64::from_be_bytes(value.try_into().expect("8 bytes"))
    });
    (database, index, term)
}

/// Appends the keys and values of the subtree at page `id` to `out`.
fn items(file: &[u8], id: usize, out: &mut Items) {
    let page = &file[id * PAGE_BYTES..];
    for item in 0..number(page, 10, 2) {
        let at = 16 + item * 16;
        if number(page, 8, 2) == 1 {
            items(file, number(page, at + 8, 8), out);
        } else {
            let key = at + number(page, at + 4, 4);
            let value = key + number(page, at + 8, 4);
            out.push((page[key..value].to_vec(), page[value..value + number(page, at + 12, 4)].to_vec()));
        }
    }
}

/// Downloads a snapshot, as `etcdctl snapshot save` does.
pub async fn saved(connection: Connection) -> Vec<u8> {
    let asked = connection.maintenance().snapshot(pb::SnapshotRequest {}).await;
    let (mut told, mut bytes) = (asked.expect("taken").into_inner(), Vec::new());
    while let Some(part) = soon(told.message()).await.expect("told") {
        bytes.extend_from_slice(&part.blob);
    }
    bytes
}

/// What clients can read at the current and some past revisions, as text for comparison.
pub async fn seen(connection: Connection) -> Vec<String> {
    let mut kv = connection.kv();
    let mut seen = Vec::new();
    for revision in [0, 30, 45, 10] {
        let all = pb::RangeRequest { revision, ..range("\0", "\0") };
        let answer = kv.range(all).await.map(|answer| (answer.into_inner().kvs, revision));
        seen.push(format!("{:?}", answer.map_err(|status| status.message().to_owned())));
    }
    let hash = connection.hash(0).await;
    seen.push(format!("{:?}", (hash.hash, hash.compact_revision, hash.hash_revision)));
    let asked = pb::LeaseTimeToLiveRequest { id: 7, keys: true };
    let lease = connection.lease().lease_time_to_live(asked).await.expect("told").into_inner();
    seen.push(format!("{:?}", (lease.granted_ttl, lease.keys)));
    seen
}
