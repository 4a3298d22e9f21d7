//! Long responses whose values are stored compressed.

use engine::CompressionOptions;
use prost::Message as _;
use server_base::protocol::pb::etcdserverpb as pb;
use server_base::protocol::pb::mvccpb::KeyValue;
use server_base::settings::Settings;

use crate::common::bolt::{bucket, saved};
use crate::common::kv::{put, range};
use crate::common::{served_as, soon};

#[test]
fn lists_and_snapshots_have_the_original_values_in_order() {
    let adjust =
        |settings: &mut Settings| settings.compression = CompressionOptions::enabled().excluding("k1");
    served_as(adjust, async |running| {
        let connection = running.connect().await;
        let mut kv = connection.kv();
        let mut want = Vec::new();
        for n in 0..300 {
            // The values are empty, too short to be compressed, or long.
            let value = format!("value {n} ").repeat([0, 3, 900, 2500][n % 4]);
            let key = format!("k{n:03}");
            let revision = put(&kv, &key, &value).await;
            want.push(KeyValue {
                key: key.into(),
                value: value.into(),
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

        let changes = bucket(&saved(connection).await, "key");
        assert!(changes.iter().map(|(_, pair)| KeyValue::decode(&pair[..]).expect("a pair")).eq(want));
    });
}
