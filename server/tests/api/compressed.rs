//! Long responses whose values are stored compressed.

use engine::CompressionOptions;
use prost::Message as _;
use server_base::protocol::pb::etcdserverpb as pb;
use server_base::protocol::pb::mvccpb::KeyValue;

use crate::common::bolt::{items, number};
use crate::common::clients::etcdserverpb::kv_client::KvClient;
use crate::common::clients::etcdserverpb::maintenance_client::MaintenanceClient;
use crate::common::kv::range;
use crate::common::{Connection, served_with, settings, soon};

#[test]
fn lists_and_snapshots_have_the_original_values_in_order() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut settings = settings(dir.path());
    settings.compression = CompressionOptions::enabled().excluding("k1");
    served_with(settings, dir, async |running| {
        let connection = Connection::new(running.client).await;
        let mut kv = KvClient::new(connection.clone());
        let mut want = Vec::new();
        for n in 0..300 {
            // The values are empty, too short to be compressed, or long.
            let value = format!("value {n} ").repeat([0, 3, 900, 2500][n % 4]);
            let put =
                pb::PutRequest { key: format!("k{n:03}").into(), value: value.into(), ..Default::default() };
            let revision =
                kv.put(put.clone()).await.expect("put").into_inner().header.expect("a header").revision;
            want.push(KeyValue {
                key: put.key,
                value: put.value,
                create_revision: revision,
                mod_revision: revision,
                version: 1,
                lease: 0,
            });
        }
        for (limit, rows) in [(0, 300), (3, 3), (70, 70), (299, 299)] {
            let request = pb::RangeRequest { limit, ..range("k", "l") };
            let unary = kv.range(request.clone()).await.expect("a list").into_inner();
            assert!(unary.kvs == want[..rows], "limit {limit}");
            assert_eq!((unary.count, unary.more), (300, rows < 300));
            let mut chunks = kv.range_stream(request).await.expect("a stream").into_inner();
            let mut merged = pb::RangeResponse::default();
            while let Some(chunk) = soon(chunks.message()).await.expect("a chunk") {
                merged.merge(&chunk.range_response.expect("rows").encode_to_vec()[..]).expect("it decodes");
            }
            assert!(merged == unary, "limit {limit}");
        }

        let snapshot = MaintenanceClient::new(connection).snapshot(pb::SnapshotRequest {}).await;
        let (mut blobs, mut file) = (snapshot.expect("a snapshot").into_inner(), Vec::new());
        while let Some(message) = soon(blobs.message()).await.expect("a blob") {
            file.extend_from_slice(&message.blob);
        }
        let (mut buckets, mut changes) = (Vec::new(), Vec::new());
        items(&file, number(&file, 16 + 16, 8), &mut buckets);
        let (_, keys) = buckets.iter().find(|(name, _)| name[..] == *b"key").expect("the bucket of keys");
        items(&file, number(keys, 0, 8), &mut changes);
        assert!(changes.iter().map(|(_, pair)| KeyValue::decode(&pair[..]).expect("a pair")).eq(want));
    });
}
