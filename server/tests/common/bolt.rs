//! Helpers to save and parse snapshots in etcd's bbolt format, and to compare the content of stores.

use super::clients::etcdserverpb::kv_client::KvClient;
use super::clients::etcdserverpb::lease_client::LeaseClient;
use super::clients::etcdserverpb::maintenance_client::MaintenanceClient;
use super::{Connection, soon};
use server_base::protocol::pb::etcdserverpb as pb;

/// bbolt's page size.
pub const PAGE_BYTES: usize = 4096;

/// Reads a little-endian integer of `len` bytes at offset `at`.
pub fn number(bytes: &[u8], at: usize, len: usize) -> usize {
    bytes[at..at + len].iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte))
}

/// Appends the keys and values of the subtree at page `id` to `out`.
pub fn items(file: &[u8], id: usize, out: &mut Vec<(Vec<u8>, Vec<u8>)>) {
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
    let asked = MaintenanceClient::new(connection).snapshot(pb::SnapshotRequest {}).await;
    let (mut told, mut bytes) = (asked.expect("taken").into_inner(), Vec::new());
    while let Some(part) = soon(told.message()).await.expect("told") {
        bytes.extend_from_slice(&part.blob);
    }
    bytes
}

/// What clients can read at the current and some past revisions, as text for comparison.
pub async fn seen(connection: Connection) -> Vec<String> {
    let mut kv = KvClient::new(connection.clone());
    let mut seen = Vec::new();
    for revision in [0, 30, 45, 10] {
        let all =
            pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), revision, ..Default::default() };
        let answer = kv.range(all).await.map(|answer| (answer.into_inner().kvs, revision));
        seen.push(format!("{:?}", answer.map_err(|status| status.message().to_owned())));
    }
    let mut maintenance = MaintenanceClient::new(connection.clone());
    let hash = maintenance.hash_kv(pb::HashKvRequest { revision: 0 }).await.expect("hashed").into_inner();
    seen.push(format!("{:?}", (hash.hash, hash.compact_revision, hash.hash_revision)));
    let asked = pb::LeaseTimeToLiveRequest { id: 7, keys: true };
    let lease = LeaseClient::new(connection).lease_time_to_live(asked).await.expect("told").into_inner();
    seen.push(format!("{:?}", (lease.granted_ttl, lease.keys)));
    seen
}
